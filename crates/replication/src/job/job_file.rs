//! Writes job files: the inverse of `config::job`. `peer show`, `peer history` and `peer convert` use it.

use std::time::Duration;

use itertools::Itertools;
use peer_schema::table::RowKind;
use serde::Serialize;
use serde_json::{Value, json};

use crate::ddl::policy::DdlAction;
use crate::job::database::{DatabaseSpec, REDACTED, Secret, TlsMode, address};
use crate::job::kafka::sink::{KafkaSink, LargeTransactionPolicy, RecordCompression};
use crate::job::spec::{
    ApplySpec, Compression, ConnectionLimit, Constraint, CopySpec, ExistingTable, JobSpec, LinkSpec, MysqlSink, Preferences,
    SinkSpec, SourceSpec, StartPoint, ThreadLimit,
};
use crate::scope::protected_schemas::META_SCHEMA_DEFAULT;
use crate::serialization::default_value::is_default;
use crate::text::size::{format_rate, format_size, format_time};
use crate::text::wall_time::rfc3339;

/// Maximum output size. `peer convert` repeats names in its output, so a small input could otherwise produce a huge file. A job
/// file of this size is rejected anyway.
const BYTES_MAX: usize = 4 << 20;

/// A TOML document, built from top to bottom.
#[derive(Clone, Debug, Default)]
pub struct JobFile {
    lines: Vec<FileLine>,
    /// Line number in the input file from which the next lines are converted.
    origin: usize,
    bytes: usize,
}

#[derive(Clone, Debug)]
struct FileLine {
    content: Content,
    origin: usize,
}

#[derive(Clone, Debug)]
enum Content {
    /// `[name]`, which is omitted if no key follows.
    Table(String),
    /// `[[name]]`.
    Item(String),
    Key(String, Value),
    Comment(String),
}

impl JobFile {
    /// Returns the file of a job. Defaults are omitted, and passwords are replaced by [`REDACTED`].
    pub fn new(spec: &JobSpec) -> Self {
        let mut file = Self::default();
        file.key("name", &spec.name.0);
        file.key_if("datacenters", &spec.datacenters, !spec.datacenters.is_empty());
        file.placement("", &spec.constraints, &spec.preferences);
        file.source(&spec.source);
        file.tables(spec);
        file.table("sink");
        match &spec.sink.kind {
            SinkSpec::Mysql(sink) => file.mysql_sink(sink),
            SinkSpec::Kafka(sink) => file.kafka_sink(sink),
        }
        file.placement("sink.", &spec.sink.constraints, &spec.sink.preferences);
        file.tuning(spec);
        file.policies(spec);
        file
    }

    /// Whether the size limit is exceeded, so that further keys are dropped.
    pub fn is_full(&self) -> bool {
        self.bytes > BYTES_MAX
    }

    pub fn at(&mut self, origin: usize) -> &mut Self {
        self.origin = origin;
        self
    }

    pub fn table(&mut self, name: &str) {
        self.push(Content::Table(name.to_owned()));
    }

    pub fn item(&mut self, name: &str) {
        self.push(Content::Item(name.to_owned()));
    }

    /// Adds a key, unless its value is `None`.
    pub fn key(&mut self, key: &str, value: impl Serialize) {
        if self.is_full() {
            return;
        }
        let value = json!(value);
        if !value.is_null() {
            self.bytes += key.len() + inline(&value).len();
            self.push(Content::Key(key.to_owned(), value));
        }
    }

    pub fn key_if(&mut self, key: &str, value: impl Serialize, is_needed: bool) {
        self.key(key, is_needed.then_some(value));
    }

    pub fn comment(&mut self, text: &str) {
        self.push(Content::Comment(text.replace(char::is_control, " ")));
    }

    /// Returns the origin of the first line that sets one of these keys, in any table.
    pub fn origin_of(&self, keys: &[&str]) -> Option<usize> {
        let sets_key = |line: &&FileLine| matches!(&line.content, Content::Key(key, _) if keys.contains(&key.as_str()));
        self.lines.iter().find(sets_key).map(|line| line.origin)
    }

    /// Returns the text, and the origin of each of its lines.
    pub fn render(&self) -> (String, Vec<usize>) {
        let mut text = String::new();
        let mut origins = Vec::new();
        for (at, line) in self.lines.iter().enumerate() {
            let has_keys = matches!(
                self.lines.get(at + 1).map(|next| &next.content),
                Some(Content::Key(..) | Content::Comment(_))
            );
            let rendered = match &line.content {
                Content::Table(_) if !has_keys => continue,
                Content::Table(name) => format!("\n[{name}]\n"),
                Content::Item(name) => format!("\n[[{name}]]\n"),
                Content::Key(key, value) => format!("{key} = {}\n", inline(value)),
                Content::Comment(comment) => format!("# {comment}\n"),
            };
            origins.extend(rendered.lines().map(|_| line.origin));
            text.push_str(&rendered);
        }
        (text, origins)
    }

    /// Returns the values of a fully qualified key as inline TOML: a single value, or one for each `[[item]]`.
    pub(crate) fn values_of(&self, full_key: &str) -> Vec<String> {
        let mut found = Vec::<Vec<String>>::new();
        let mut section = "";
        let mut plain = Vec::new();
        for line in &self.lines {
            match &line.content {
                Content::Table(name) | Content::Item(name) => {
                    section = name;
                    found.extend((name == full_key).then(Vec::new));
                }
                Content::Key(key, value) if section == full_key => {
                    if let Some(item) = found.last_mut() {
                        item.push(format!("{key} = {}", inline(value)));
                    }
                }
                Content::Key(key, value) if format!("{section}.{key}") == full_key => plain.push(inline(value)),
                Content::Key(..) | Content::Comment(_) => {}
            }
        }
        plain.extend(found.iter().map(|item| format!("{{ {} }}", item.join(", "))));
        plain
    }

    fn push(&mut self, content: Content) {
        self.lines.push(FileLine {
            content,
            origin: self.origin,
        });
    }

    fn unless_default<T: Serialize + PartialEq>(&mut self, key: &str, value: T, default: T) {
        self.key_if(key, &value, value != default);
    }

    fn source(&mut self, source: &SourceSpec) {
        self.table("source");
        if source.standbys.is_empty() {
            self.host(&source.endpoint)
        } else {
            self.key("hosts", source.servers().iter().map(address).collect::<Vec<_>>())
        }
        self.login(&source.endpoint, TlsMode::Preferred);
        self.key("start", start_value(&source.start));
        self.key_if("binlog", false, source.endpoint.ignores_binlog);
        self.key("relay", source.relay_bytes.map(format_size));
        let snapshot = source.snapshot;
        let default = CopySpec::default();
        self.table("source.snapshot");
        self.unless_default("parallel", snapshot.parallel, default.parallel);
        self.unless_default("chunk_rows", snapshot.chunk_rows, default.chunk_rows);
        self.unless_default(
            "max_threads_running",
            snapshot.max_threads_running,
            default.max_threads_running,
        );
        self.placement("source.", &source.constraints, &source.preferences);
    }

    fn host(&mut self, database: &DatabaseSpec) {
        self.key("host", &database.host);
        self.key_if("port", database.port, database.group().is_none());
    }

    fn login(&mut self, database: &DatabaseSpec, default_tls: TlsMode) {
        self.key_if("user", &database.user, !database.user.is_empty());
        match &database.password {
            Secret::Text(text) => self.key_if("password", REDACTED, !text.is_empty()),
            Secret::CommandLine(_) => self.key("password", REDACTED),
            Secret::Named(name) if database.certificate_secret().is_some() => {
                self.key("client_certificate", json!({ "secret": name }));
            }
            Secret::Named(name) => self.key("password", json!({ "secret": name })),
        }
        self.key_if(
            "tls",
            database.tls,
            database.tls != default_tls && database.tls_certificate.is_none(),
        );
        self.key("ca", &database.tls_ca);
        self.key(
            "certificate",
            database.tls_certificate.as_ref().map(|digits| format!("sha256:{digits}")),
        );
    }

    fn placement(&mut self, prefix: &str, constraints: &[Constraint], preferences: &Preferences) {
        for constraint in constraints {
            self.item(&format!("{prefix}constraint"));
            self.condition(constraint);
        }
        for affinity in &preferences.affinities {
            self.item(&format!("{prefix}affinity"));
            self.condition(&affinity.test);
            self.key("weight", affinity.weight);
        }
        for spread in &preferences.spreads {
            self.item(&format!("{prefix}spread"));
            self.key("attribute", &spread.attribute);
            self.key("weight", spread.weight);
            self.key_if("target", &spread.targets, !spread.targets.is_empty());
        }
    }

    pub fn condition(&mut self, test: &Constraint) {
        self.key_if("attribute", &test.attribute, !test.attribute.is_empty());
        self.key_if("operator", &test.operator, test.operator != "=");
        self.key_if("value", &test.value, !test.value.is_empty());
    }

    fn tables(&mut self, spec: &JobSpec) {
        for name in &spec.tables {
            self.item("tables");
            self.key("schema", &name.schema);
            self.key("table", &name.table);
        }
        for rule in &spec.selection.rules {
            self.item("tables");
            self.key("schema", &rule.which.schema);
            self.key("table", &rule.which.table);
            self.key("where", &rule.filter);
            self.key_if("columns", &rule.columns, !rule.columns.is_empty());
            self.key_if("to", &rule.to, !rule.to.is_empty());
            self.key_if("merge", true, rule.merge);
            let transforms = &rule.transforms;
            self.key_if("add", &transforms.add, !transforms.add.is_empty());
            self.key_if("mask", &transforms.mask, !transforms.mask.is_empty());
            self.key_if("on_delete", &transforms.on_delete, !transforms.on_delete.is_apply());
        }
        for pattern in &spec.selection.excludes {
            self.item("exclude");
            self.key("schema", &pattern.schema);
            self.key("table", &pattern.table);
        }
        let rows = spec.selection.skip.iter().map(|kind| match kind {
            RowKind::Insert => "dml.insert".to_owned(),
            RowKind::Update => "dml.update".to_owned(),
            RowKind::Delete => "dml.delete".to_owned(),
        });
        let policy = spec
            .sink
            .as_mysql()
            .map(|sink| &sink.on_ddl)
            .filter(|policy| policy.default != DdlAction::Apply);
        let definitions = policy
            .into_iter()
            .flat_map(|policy| policy.kinds.keys())
            .map(|kind| format!("ddl.{}", kind.as_str()));
        let skipped: Vec<_> = rows.chain(definitions).collect();
        self.table("filter");
        self.key_if("skip", &skipped, !skipped.is_empty());
    }

    fn mysql_sink(&mut self, sink: &MysqlSink) {
        self.host(&sink.endpoint);
        self.login(&sink.endpoint, TlsMode::Preferred);
        self.unless_default("meta_schema", &*sink.meta_schema, META_SCHEMA_DEFAULT);
        self.key("on_conflict", sink.on_conflict);
        self.unless_default("existing_table", sink.existing_table, ExistingTable::default());
        // `on_ddl` is either one action for all kinds of DDL or a table of per-kind actions. A job file can combine the two only
        // by using `filter.skip`.
        match sink.on_ddl.default {
            DdlAction::Apply => self.key_if("on_ddl", &sink.on_ddl.kinds, !sink.on_ddl.kinds.is_empty()),
            default => self.key("on_ddl", default),
        }
        self.key_if("drop_triggers", true, sink.drop_triggers);
        self.key_if("loop", "guard", sink.has_loop_guard);
        self.key("reverse_job", &sink.reverse_job);
        self.key("newest_column", &sink.newest_column);
    }

    fn kafka_sink(&mut self, sink: &KafkaSink) {
        let has_login = !sink.endpoint.user.is_empty();
        self.key("kind", "kafka");
        self.key("brokers", sink.brokers().iter().map(address).collect::<Vec<_>>());
        let is_verified = has_login || sink.endpoint.certificate_secret().is_some() || sink.endpoint.tls_ca.is_some();
        self.login(
            &sink.endpoint,
            if is_verified {
                TlsMode::VerifyIdentity
            } else {
                TlsMode::Disabled
            },
        );
        self.key_if("sasl", sink.sasl, has_login);
        self.key("meta_topic", &sink.meta_topic);
        self.unless_default("transactional_id_prefix", &*sink.transactional_id_prefix, "");
        self.key("transaction_timeout", format_ms(sink.transaction_timeout_ms));
        self.unless_default("large_transactions", sink.large_transactions, LargeTransactionPolicy::Split);
        self.unless_default("compression", sink.compression, RecordCompression::Lz4);
        // The stored record options use the same names as the job file, and omit defaults.
        let mut records = json!(sink.records);
        if let Some(debezium) = records.get_mut("debezium").and_then(Value::as_object_mut)
            && let Some(ms) = debezium.remove("heartbeat_ms")
        {
            debezium.insert("heartbeat".into(), json!(ms.as_u64().map(format_ms)));
        }
        for (key, value) in records.as_object().into_iter().flatten() {
            self.key(key, value);
        }
        self.table("sink.topics");
        self.unless_default("create", sink.topics.create, true);
        self.key("partitions", sink.topics.partitions);
        self.key("replication", sink.topics.replication);
        self.key_if("config", &sink.topics.config, !sink.topics.config.is_empty());
    }

    fn tuning(&mut self, spec: &JobSpec) {
        let link = &spec.link;
        let apply = &spec.apply;
        self.table("link");
        self.unless_default("compression", link.compression, Compression::Lz4);
        self.key_if("rate", format_rate(link.rate_bytes), link.rate_bytes > 0);
        self.key_if(
            "batch_bytes",
            format_size(link.batch_bytes),
            link.batch_bytes != LinkSpec::BATCH_BYTES,
        );
        self.key_if("batch_delay", format_ms(link.batch_delay_ms), link.batch_delay_ms > 0);
        let (transactions, bytes) = ApplySpec::default_group(spec.sink.as_mysql().is_none());
        self.table("apply");
        self.unless_default("group_transactions", apply.group_transactions, transactions);
        self.key_if("group_bytes", format_size(apply.group_bytes), apply.group_bytes != bytes);
        self.key_if("check", apply.check, !is_default(&apply.check) || spec.has_loop_guard());
        self.unless_default("connections", apply.connections, ConnectionLimit::default());
        self.unless_default("max_threads_running", apply.max_threads_running, ThreadLimit::default());
    }

    fn policies(&mut self, spec: &JobSpec) {
        if !is_default(&spec.restart) {
            self.table("restart");
            self.key("attempts", spec.restart.attempts);
            self.key("interval", format_ms(spec.restart.interval_ms));
            self.key("delay", format_ms(spec.restart.delay_ms));
            self.key("max_delay", format_ms(spec.restart.delay_max_ms));
        }
        if let Some(attempts) = spec.reschedule.attempts {
            self.table("reschedule");
            self.key("attempts", attempts);
            self.key("interval", format_ms(spec.reschedule.interval_ms));
        }
        if let Some(verify) = &spec.verify {
            self.table("verify");
            self.key("rate", format!("{} rows/s", verify.rows_per_s));
            self.key("full_pass", format_ms(verify.full_pass_ms));
        }
    }
}

/// Returns the value of `source.start`.
pub fn start_value(start: &StartPoint) -> Value {
    match start {
        StartPoint::Snapshot | StartPoint::SnapshotOnly | StartPoint::Now => json!(start),
        StartPoint::Gtid(set) => json!({ "gtid": set.to_string() }),
        StartPoint::File(place) => json!({ "file": place.file, "position": place.offset }),
        StartPoint::Time(seconds) => json!({ "time": format!("{:.19}Z", rfc3339(seconds * 1000)) }),
    }
}

pub fn format_ms(ms: u64) -> String {
    format_time(Duration::from_millis(ms))
}

/// Returns a value as TOML. Only a string with line breaks takes more than one line.
pub fn inline(value: &Value) -> String {
    match value {
        Value::String(text) => toml::Value::from(text.as_str()).to_string(),
        Value::Array(items) => format!("[{}]", items.iter().map(inline).join(", ")),
        Value::Object(fields) => {
            let entry = |(key, value): (&String, &Value)| {
                let is_bare = !key.is_empty() && key.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c));
                format!(
                    "{} = {}",
                    if is_bare { key.clone() } else { json!(key).to_string() },
                    inline(value)
                )
            };
            format!(
                "{{ {} }}",
                fields.iter().filter(|(_, value)| !value.is_null()).map(entry).join(", ")
            )
        }
        other => other.to_string(),
    }
}
