//! Checks every prerequisite of a job on its Kafka cluster, and gives a fix for each (`peer check`).
//!
//! Called by `actors::targets` with the tables that were found on the source. The check creates no topic and does not disturb a
//! running job. It writes a single record and aborts it. The record goes to the meta topic, because in a data topic it would be
//! visible to `read_uncommitted` consumers.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::BoxFuture;
use peer_flow::login::checks::check_secret;
use peer_replication::check::finding::Check;
use peer_replication::check::{CheckRequest, TableFacts, overlap};
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode};
use peer_replication::job::Risk;
use peer_replication::job::database::TlsMode;
use peer_replication::job::database::is_loopback;
use peer_replication::job::kafka::KafkaSink;
use peer_replication::job::kafka::commands::acl_commands;
use peer_schema::sql::name::TableName;
use tokio::time::timeout;

use crate::client::cluster::{KafkaClient, TopicFacts};
use crate::client::error::ClientError;
use crate::connection::{KafkaConnector, producer_settings};
use crate::error::KafkaError;
use crate::format::encoder::Encoder;
use crate::format::error::FormatError;
use crate::state::fence::FenceRefusal;
use crate::state::ledger::Ledger;
use crate::topics::{self, ClusterDefaults, RequiredTopic};
use crate::{brokers, inherited, meta_topic};

/// The time for reading earlier records. It is well within the limit of the whole check.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(5);

pub fn check<'a>(connector: &'a KafkaConnector, question: &'a CheckRequest) -> BoxFuture<'a, Vec<Diagnostic>> {
    Box::pin(async move {
        let mut check = ClusterCheck {
            connector,
            sink: connector.sink(),
            question,
            findings: Vec::new(),
        };
        let outcome = check.run().await;
        check.note(outcome);
        check.findings
    })
}

struct ClusterCheck<'a> {
    connector: &'a KafkaConnector,
    sink: &'a KafkaSink,
    question: &'a CheckRequest,
    findings: Vec<Diagnostic>,
}

impl ClusterCheck<'_> {
    /// Runs all checks. An error stops the run and becomes the last finding.
    async fn run(&mut self) -> Result<(), KafkaError> {
        self.check_login();
        let client = self.connector.connect().await?;
        let found = format!("cluster {}, brokers: {}", client.cluster_id(), client.broker_count());
        self.findings.push(Check::new(ErrorCode::KafkaUnreachable, "Kafka").ok(found));
        brokers::require_version(&client).await?;
        brokers::require_transactions(&client).await?;
        let encoder = self.check_format();
        let defaults = ClusterDefaults::read(&client).await?;
        let mut needed = RequiredTopic::for_format(self.sink, defaults, encoder.as_ref().map_or(&[], Encoder::topics));
        needed.push(RequiredTopic::meta(self.sink, defaults));
        let found = topics::describe(&client, &needed).await?;
        self.check_topics(&client, &needed, &found).await?;
        let ledger = self.check_meta_topic(&client).await?;
        if encoder.is_some() {
            let outcome = self.check_inherited_topics(&client, &found, &ledger).await;
            self.note(outcome);
        }
        self.check_transaction(&client, found.contains_key(&self.sink.meta_topic))
            .await
    }

    fn check_login(&mut self) {
        let endpoint = &self.sink.endpoint;
        if !endpoint.user.is_empty() {
            self.findings.push(check_secret(&self.question.spec, endpoint, "target"));
        }
        if endpoint.tls != TlsMode::VerifyIdentity && !is_loopback(&endpoint.host) {
            self.warn(
                ErrorCode::KafkaDeliveryRisk,
                "connection to Kafka",
                "the identity of the brokers is not verified",
                "TLS with a verified certificate",
                "tls = \"verify-identity\" under [sink]",
            );
        }
    }

    /// Returns the encoder of the job's tables; `None` if they are not known, or the format refuses them.
    fn check_format(&mut self) -> Option<Encoder> {
        let source = self.question.source.as_ref()?;
        let tables = source.job_tables(&self.question.spec);
        for shard in tables
            .iter()
            .filter(|table| (table.is_merged || table.rows.has_origin()) && table.key.as_ref().is_some_and(Vec::is_empty))
        {
            self.findings.push(
                FormatError::KeylessShard {
                    table: shard.target.clone(),
                }
                .diagnostic(self.sink),
            );
        }
        self.findings
            .extend(overlap::findings(&tables, &self.question.writers, &self.question.visible));
        // The facts do not say which column is an origin, so a shard's key is checked only when the job starts.
        let mut accepted = self.question.spec.accept.clone();
        accepted.extend(tables.iter().any(|table| table.rows.has_origin()).then_some(Risk::SharedKeys));
        let encoder = Encoder::new(
            &self.sink.records,
            &source.tables.iter().map(TableFacts::on_target).collect::<Vec<_>>(),
        )
        .and_then(|encoder| encoder.exact(&accepted));
        let encoder = self.note(encoder.map_err(|error| error.diagnostic(self.sink).into()))?;
        for (table, found, fix) in encoder.warnings() {
            self.warn(
                ErrorCode::KafkaFormat,
                &format!("records of {table}"),
                &found,
                "records that preserve every source value",
                &fix,
            );
        }
        Some(encoder)
    }

    async fn check_topics(
        &mut self,
        client: &KafkaClient,
        needed: &[RequiredTopic<'_>],
        found: &BTreeMap<String, TopicFacts>,
    ) -> Result<(), KafkaError> {
        let unfit = needed
            .iter()
            .filter(|topic| self.note(topic.validate(found.get(topic.name()))).is_none())
            .count();
        let missing = topics::missing(needed, found);
        if unfit == 0 {
            client.create_topics(&missing, true).await?;
            let found = format!("{} exist, {} will be created", found.len(), missing.len());
            self.findings.push(Check::new(ErrorCode::KafkaTopic, "topics").ok(found));
        }
        if let Some((name, _)) = found
            .iter()
            .find(|(name, facts)| !facts.is_writable || !facts.is_readable && !self.sink.lists_missing_deletes(name))
        {
            return Err(ClientError::Denied(
                format!(
                    "the user lacks the Read or Write permission on topic \
                `{name}`"
                )
                .into(),
            )
            .into());
        }
        let of_existing = found
            .iter()
            .find(|(_, facts)| facts.replicas.min(facts.min_insync_replicas) < 2)
            .map(|(name, _)| name);
        let of_new = missing.first().filter(|topic| topic.replicas < 3).map(|topic| &topic.name);
        if let Some(name) = of_existing.or(of_new) {
            self.warn(
                ErrorCode::KafkaDeliveryRisk,
                "replicas of the topics",
                &format!("a commit to `{name}` may be stored on only one broker, and is lost if that broker fails"),
                "3 replicas and min.insync.replicas=2",
                "run three brokers, and give existing topics three replicas",
            );
        }
        Ok(())
    }

    /// Returns what the job, or its purged predecessor, has recorded about the topics.
    async fn check_meta_topic(&mut self, client: &KafkaClient) -> Result<Ledger, KafkaError> {
        let content = meta_topic::read(client, self.sink).await?;
        if let Some(other) = content
            .fence()?
            .filter(|fence| !fence.is_purged() && !fence.has_progress_of(&self.question.spec.name))
        {
            return Err(FenceRefusal::OtherJob(other.job().name).into());
        }
        Ok(content.ledger()?)
    }

    /// Finds early what would stop the job's start. A job reconciles the topics in its `ledger` by itself.
    async fn check_inherited_topics(
        &mut self,
        client: &KafkaClient,
        found: &BTreeMap<String, TopicFacts>,
        ledger: &Ledger,
    ) -> Result<(), KafkaError> {
        let CheckRequest {
            spec, source, is_known, ..
        } = self.question;
        let Some(source) = source.as_ref().filter(|_| !is_known && !spec.source.start.has_copy()) else {
            return Ok(());
        };
        let records = &self.sink.records;
        let is_inherited = |table: &TableName| {
            let topic = records.topic.render(&records.topic_prefix, table);
            found.contains_key(&topic) && !ledger.topics.contains_key(&topic)
        };
        let described = inherited::described_tables(source, spec);
        let tables: Vec<_> = described.iter().filter(|table| is_inherited(&table.name)).collect();
        let sampled = timeout(
            SAMPLE_TIMEOUT,
            inherited::require_continuity(client, spec, self.sink, &tables, FormatError::diagnostic),
        )
        .await;
        let all = source.left_out + source.tables.iter().filter(|table| is_inherited(&table.target)).count();
        let unchecked = all - if sampled.is_ok() { tables.len() } else { 0 };
        if unchecked > 0 {
            self.warn(
                ErrorCode::KafkaFormat,
                "earlier records in the topics",
                &format!("for {unchecked} of the tables, they are checked only when the job starts"),
                "the keys and partitions that the job chooses",
                "submit the job with `--wait`, which shows whether it has started",
            );
        }
        sampled.unwrap_or(Ok(()))
    }

    async fn check_transaction(&mut self, client: &KafkaClient, has_meta_topic: bool) -> Result<(), KafkaError> {
        let mut settings = producer_settings(self.sink);
        // Using the job's own transactional id would fence its owner.
        settings.transactional_id.push_str(":check");
        let trying = async {
            let mut producer = client.producer(settings).await?;
            if has_meta_topic {
                producer
                    .send(
                        &self.sink.meta_topic.as_str().into(),
                        0,
                        Some("check".into()),
                        None,
                        Vec::new(),
                    )
                    .await?;
                producer.abort().await?;
            }
            Ok(())
        };
        match trying.await {
            // Only a concurrent check of the same job can have fenced this producer, and that check has the same permissions.
            Ok(()) | Err(ClientError::Fenced(_)) => {}
            Err(error) => return Err(error.into()),
        }
        self.findings.push(
            Check::new(ErrorCode::KafkaNotAuthorized, "transactions")
                .ok("allowed; consumers need isolation.level=read_committed to see each row once"),
        );
        Ok(())
    }

    /// Returns the value on success. On failure, records the error as a finding and returns `None`.
    fn note<T>(&mut self, outcome: Result<T, KafkaError>) -> Option<T> {
        let mut finding = match outcome {
            Ok(value) => return Some(value),
            Err(error) => error.diagnostic(),
        };
        if finding.code == ErrorCode::KafkaNotAuthorized {
            finding.fix = acl_commands(self.sink).into_iter().map(Action::shell).collect();
        }
        if !self.findings.contains(&finding) {
            self.findings.push(finding);
        }
        None
    }

    fn warn(&mut self, code: ErrorCode, object: &str, found: &str, expected: &str, fix: &str) {
        self.findings.push(Check::new(code, object).warn(found, expected, fix));
    }
}
