//! `[sink]` of job.toml with `kind = "kafka"`: brokers, login, topics and transactions (docs/guides/kafka.md).
//!
//! Called by `config::job`. What the records look like is read by `config::job_format`.

use peer_replication::job::database::{DatabaseSpec, TlsMode};
use peer_replication::job::kafka::{KafkaSink, LargeTransactionPolicy, RecordCompression, SaslMechanism, TopicSettings};
use peer_replication::job::{SinkSpec, SinkTaskSpec};
use peer_replication::text::{TIME_FORM, parse_time_ms};

use crate::config::document::Section;
use crate::config::fault_list::FaultList;
use crate::config::job_endpoint::{CA_EXAMPLE, PEM_BEGIN, address_list, ca_fix, named_secret, password};
use crate::config::job_format::{self, record_spec};
use crate::config::job_placement::{constraints, preferences};

const KEYS: [&str; 17] = [
    "kind",
    "brokers",
    "user",
    "password",
    "sasl",
    "tls",
    "ca",
    "client_certificate",
    "meta_topic",
    "transactional_id_prefix",
    "transaction_timeout",
    "large_transactions",
    "compression",
    "topics",
    "constraint",
    "affinity",
    "spread",
];
const TLS_MODES: [(&str, TlsMode); 3] = [
    ("verify-identity", TlsMode::VerifyIdentity),
    ("required", TlsMode::Required),
    ("disabled", TlsMode::Disabled),
];
const MECHANISMS: [(&str, SaslMechanism); 3] = [
    ("scram-sha-512", SaslMechanism::ScramSha512),
    ("scram-sha-256", SaslMechanism::ScramSha256),
    ("plain", SaslMechanism::Plain),
];
const CODECS: [(&str, RecordCompression); 5] = [
    ("lz4", RecordCompression::Lz4),
    ("zstd", RecordCompression::Zstd),
    ("snappy", RecordCompression::Snappy),
    ("gzip", RecordCompression::Gzip),
    ("none", RecordCompression::None),
];

/// Bounds of `transaction_timeout`. Brokers also enforce their own maximum, which is 15 minutes by default. `TIMEOUT_MS_DEFAULT`
/// matches the default of Kafka's own clients.
const TIMEOUT_MS: std::ops::RangeInclusive<u64> = 3_000..=86_400_000;
const TIMEOUT_MS_DEFAULT: u64 = 60_000;
/// The longest name of a topic in Kafka.
const NAME_BYTES_MAX: usize = 249;

pub(crate) fn is_kafka(root: &Section<'_, '_>) -> bool {
    root.node("sink")
        .and_then(|sink| sink.get_ref().as_table()?.get("kind")?.get_ref().as_str())
        == Some("kafka")
}

/// Reads `[sink]`; `None` if it has a fault.
pub(crate) fn sink(root: &Section<'_, '_>, job: &str, faults: &mut FaultList) -> Option<SinkTaskSpec> {
    let section = root.section("sink", &[&KEYS[..], &job_format::KEYS].concat(), faults);
    if section.node("brokers").is_none() {
        faults.missing(
            "sink.brokers",
            section.location().1,
            "a list of HOST:PORT",
            "brokers = [\"kafka1:9092\"]",
        );
    }
    let brokers = address_list(&section, "brokers", ["kafka1:9092", "kafka2:9092"], faults);
    let to_ms = |text: &str| parse_time_ms(text).filter(|ms| TIMEOUT_MS.contains(ms));
    let timeout = section.unit(
        "transaction_timeout",
        to_ms,
        &format!("{TIME_FORM}, from 3 s to 24 h"),
        "60 s",
        faults,
    );
    Some(SinkTaskSpec {
        constraints: constraints(&section, faults),
        preferences: preferences(&section, faults),
        kind: SinkSpec::Kafka(Box::new(KafkaSink {
            sasl: section
                .choice("sasl", &MECHANISMS, faults)
                .unwrap_or(SaslMechanism::ScramSha512),
            meta_topic: name(&section, "meta_topic", faults).unwrap_or_else(|| format!("peer.{job}")),
            transactional_id_prefix: name(&section, "transactional_id_prefix", faults).unwrap_or_default(),
            transaction_timeout_ms: timeout.map_or(TIMEOUT_MS_DEFAULT, |found| found.value),
            large_transactions: section.choice_or_default("large_transactions", LargeTransactionPolicy::ALL, faults),
            compression: section
                .choice("compression", &CODECS, faults)
                .unwrap_or(RecordCompression::Lz4),
            topics: topics(&section, faults),
            records: record_spec(&section, job, faults),
            is_stdout: false,
            endpoint: endpoint(&section, brokers.first(), faults)?,
            other_brokers: brokers.into_iter().skip(1).collect(),
        })),
    })
}

/// Reads the login and TLS settings. If the job sets a user, a client certificate or a CA, the brokers' certificates are verified by default.
fn endpoint(section: &Section<'_, '_>, broker: Option<&(String, u16)>, faults: &mut FaultList) -> Option<DatabaseSpec> {
    let has_login = ["user", "password", "sasl"].iter().any(|key| section.node(key).is_some());
    let user = has_login.then(|| section.required_text("user", "peer", faults)).flatten();
    let ca = section.text("ca", CA_EXAMPLE, faults);
    let certificate = section.node("client_certificate");
    let usual = if has_login || certificate.is_some() || ca.is_some() {
        TlsMode::VerifyIdentity
    } else {
        TlsMode::Disabled
    };
    let tls = section.choice("tls", &TLS_MODES, faults).unwrap_or(usual);
    match &ca {
        Some(ca) if tls != TlsMode::VerifyIdentity => faults.value(
            ca,
            "`ca` with a `tls` mode that does not verify certificates",
            "tls = verify-identity",
            "tls = \"verify-identity\"",
        ),
        Some(ca) if !ca.value.contains(PEM_BEGIN) => faults.value(
            ca,
            "text that contains no certificate",
            "the certificate itself, as PEM text",
            &ca_fix(),
        ),
        _ => {}
    }
    match certificate.map(|node| (section.full_key("client_certificate"), node.span().start)) {
        Some((key, at)) if has_login => faults.value_at(
            &key,
            at,
            "`client_certificate` together with a SASL login",
            "one secret for both the password and the certificate",
            "remove `client_certificate`, and add the certificate to the password's secret with `peer secret set NAME --for \
             HOST:PORT --client-cert FILE --client-key FILE`",
        ),
        Some((key, at)) if tls == TlsMode::Disabled => {
            faults.value_at(
                &key,
                at,
                "`client_certificate` without TLS",
                "a TLS connection",
                "remove `tls`",
            );
        }
        _ => {}
    }
    // A sink has one secret, so placement and the secret's policy treat a certificate exactly like a password.
    let secret = match certificate {
        Some(_) => named_secret(section, "client_certificate", "kafka", faults),
        None => password(section, faults),
    };
    let (host, port) = broker?.clone();
    Some(DatabaseSpec {
        password: secret?,
        host,
        port,
        user: user.map(|user| user.value).unwrap_or_default(),
        tls,
        tls_ca: ca.map(|ca| ca.value),
        tls_certificate: None,
        ignores_binlog: false,
    })
}

fn topics(sink: &Section<'_, '_>, faults: &mut FaultList) -> TopicSettings {
    let section = sink.section("topics", &["create", "partitions", "replication", "config"], faults);
    let config = section
        .text_map("config", "{ \"cleanup.policy\" = \"compact\" }", faults)
        .unwrap_or_default();
    TopicSettings {
        create: section.flag_or("create", true, faults),
        partitions: section
            .number("partitions", (1, 10_000), 6, faults)
            .and_then(|found| found.value.try_into().ok()),
        replication: section
            .number("replication", (1, 100), 3, faults)
            .and_then(|found| found.value.try_into().ok()),
        config: config.into_iter().map(|(key, found)| (key, found.value)).collect(),
    }
}

/// Reads a name that is valid in a Kafka topic. Kafka reserves names that begin with two underscores.
fn name(section: &Section<'_, '_>, key: &str, faults: &mut FaultList) -> Option<String> {
    let found = section.non_empty_text(key, "team.peer", faults)?;
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    if found.value.len() > NAME_BYTES_MAX || found.value.starts_with("__") || !found.value.chars().all(is_allowed) {
        let expected = format!("at most {NAME_BYTES_MAX} letters, digits, `.`, `_` and `-`, not beginning with `__`");
        faults.invalid_escaped(&found, &expected, &format!("{key} = \"team.peer\""));
    }
    Some(found.value)
}
