//! The keys of `[sink]` that say how rows become Kafka records (docs/reference/kafka-formats.md).
//!
//! Called for a sink of the kind `kafka`. Whether tables have the named columns is checked by `peer_kafka::format::encoder`.

use std::collections::BTreeSet;
use std::time::Duration;

use peer_replication::job::kafka::topic::{TopicTemplate, is_topic_name};
use peer_replication::job::kafka::{
    BinaryMode, CanalSpec, ColumnLists, ContextHeaders, DebeziumSpec, DebeziumVersion, DecimalMode, EnumMode, MaxwellSpec,
    NameAdjustment, Oversized, Partitioning, RecordFormat, RecordSpec, TimeMode, UnsignedMode, ZeroDates,
};

use crate::config::document::Section;
use crate::config::fault_list::FaultList;

/// The keys of `[sink]` that `record_spec` reads.
pub(crate) const KEYS: [&str; 10] = [
    "format",
    "topic_prefix",
    "topic",
    "partition",
    "partition_columns",
    "key_columns",
    "oversized",
    "debezium",
    "canal",
    "maxwell",
];

const DEBEZIUM_KEYS: [&str; 19] = [
    "compat",
    "schemas",
    "tombstones",
    "truncates",
    "schema_changes",
    "transactions",
    "heartbeat",
    "query",
    "comments",
    "source_types",
    "headers",
    "names",
    "decimal",
    "unsigned",
    "binary",
    "time",
    "tinyint1_as_bool",
    "null_as_default",
    "lossy_times",
];

/// Bounds of `debezium.heartbeat`. The minimum is set by the cost of a heartbeat: in an idle job, each needs its own Kafka
/// transaction, which takes up to 25 ms.
const HEARTBEAT: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(86_400));

const TOPIC_CHARACTERS: &str = "up to 249 letters, digits, `.`, `_` and `-`";

/// Reads the options of records. The name of the job is the default prefix of its topics.
pub(crate) fn record_spec(sink: &Section<'_, '_>, job: &str, faults: &mut FaultList) -> RecordSpec {
    let format = sink.choice_or_default("format", RecordFormat::ALL, faults);
    refuse_other_formats(sink, format, faults);
    let parse = |text: &str| is_topic_name(text).then(|| text.to_owned());
    let prefix = sink.unit("topic_prefix", parse, TOPIC_CHARACTERS, "shop", faults);
    let expected = format!("{TOPIC_CHARACTERS}, with any of {{prefix}}, {{schema}} and {{table}}");
    let topic = sink.unit("topic", TopicTemplate::parse, &expected, "{prefix}.{schema}.{table}", faults);
    RecordSpec {
        topic_prefix: prefix.map_or_else(|| job.to_owned(), |found| found.value),
        format,
        topic: topic.map(|found| found.value).unwrap_or_default(),
        partition: sink.choice_or_default("partition", Partitioning::ALL, faults),
        partition_columns: column_lists(sink, "partition_columns", faults),
        key_columns: column_lists(sink, "key_columns", faults),
        oversized: sink.choice_or_default("oversized", Oversized::ALL, faults),
        debezium: debezium(sink, faults),
        canal: canal(sink, faults),
        maxwell: maxwell(sink, faults),
    }
}

/// Refuses options that belong to a different format. They would have no effect, so they are probably a mistake.
fn refuse_other_formats(sink: &Section<'_, '_>, format: RecordFormat, faults: &mut FaultList) {
    for (word, _) in RecordFormat::ALL.iter().filter(|(_, other)| *other != format) {
        let key = word.trim_end_matches("-json");
        if let Some(node) = sink.node(key) {
            let found = format!("options for `{word}`");
            let expected = format!("options for `{}`", format.as_str());
            faults.value(&sink.found(key, node, ()), &found, &expected, &format!("format = \"{word}\""));
        }
    }
}

fn debezium(sink: &Section<'_, '_>, faults: &mut FaultList) -> DebeziumSpec {
    let section = &sink.section("debezium", &DEBEZIUM_KEYS, faults);
    let default = DebeziumSpec::default();
    DebeziumSpec {
        compat: section.choice_or_default("compat", DebeziumVersion::ALL, faults),
        schemas: section.flag_or("schemas", default.schemas, faults),
        tombstones: section.flag_or("tombstones", default.tombstones, faults),
        truncates: section.flag_or("truncates", default.truncates, faults),
        schema_changes: section.flag_or("schema_changes", default.schema_changes, faults),
        transactions: section.flag_or("transactions", default.transactions, faults),
        heartbeat_ms: heartbeat_ms(section, faults),
        query: section.flag_or("query", default.query, faults),
        comments: section.flag_or("comments", default.comments, faults),
        source_types: section.flag_or("source_types", default.source_types, faults),
        headers: section.choice_or_default("headers", ContextHeaders::ALL, faults),
        names: section.choice_or_default("names", NameAdjustment::ALL, faults),
        decimal: section.choice_or_default("decimal", DecimalMode::ALL, faults),
        unsigned: section.choice_or_default("unsigned", UnsignedMode::ALL, faults),
        binary: section.choice_or_default("binary", BinaryMode::ALL, faults),
        time: section.choice_or_default("time", TimeMode::ALL, faults),
        tinyint1_as_bool: section.flag_or("tinyint1_as_bool", default.tinyint1_as_bool, faults),
        null_as_default: section.flag_or("null_as_default", default.null_as_default, faults),
        lossy_times: section.flag_or("lossy_times", default.lossy_times, faults),
    }
}

fn canal(sink: &Section<'_, '_>, faults: &mut FaultList) -> CanalSpec {
    let section = &sink.section("canal", &["schema_changes", "enum_as", "zero_dates"], faults);
    let default = CanalSpec::default();
    CanalSpec {
        schema_changes: section.flag_or("schema_changes", default.schema_changes, faults),
        enum_as: section.choice_or_default("enum_as", EnumMode::ALL, faults),
        zero_dates: section.choice_or_default("zero_dates", ZeroDates::ALL, faults),
    }
}

fn maxwell(sink: &Section<'_, '_>, faults: &mut FaultList) -> MaxwellSpec {
    let keys = [
        "schema_changes",
        "bootstrap",
        "query",
        "position",
        "primary_key",
        "zero_dates",
    ];
    let section = &sink.section("maxwell", &keys, faults);
    let default = MaxwellSpec::default();
    MaxwellSpec {
        schema_changes: section.flag_or("schema_changes", default.schema_changes, faults),
        bootstrap: section.flag_or("bootstrap", default.bootstrap, faults),
        query: section.flag_or("query", default.query, faults),
        position: section.flag_or("position", default.position, faults),
        primary_key: section.flag_or("primary_key", default.primary_key, faults),
        zero_dates: section.choice_or_default("zero_dates", ZeroDates::ALL, faults),
    }
}

fn heartbeat_ms(section: &Section<'_, '_>, faults: &mut FaultList) -> Option<u64> {
    let found = section.time("heartbeat", HEARTBEAT, "10 s", faults)?;
    found.value.as_millis().try_into().ok()
}

/// Reads `{ "schema.table" = ["column", …], … }`.
fn column_lists(sink: &Section<'_, '_>, key: &str, faults: &mut FaultList) -> ColumnLists {
    let entries = sink.node(key).and_then(|node| node.get_ref().as_table());
    let entries = entries.into_iter().flat_map(|table| table.iter());
    let (tables, nodes): (Vec<&str>, Vec<_>) = entries.map(|(name, node)| (&**name.get_ref(), node)).unzip();
    let section = sink.section(key, &tables, faults);
    let fix = format!("{key} = {{ \"shop.orders\" = [\"customer_id\"] }}");
    let mut lists = ColumnLists::new();
    for (table, node) in tables.into_iter().zip(nodes) {
        let place = section.found(table, node, ());
        if !table.contains('.') {
            faults.value(&place, &format!("`{table}`"), "`\"schema.table\"`, in quotes", &fix);
        } else if let Some(columns) = section.texts(table, "customer_id", faults) {
            let columns: Vec<String> = columns.into_iter().map(|found| found.value).collect();
            let distinct: BTreeSet<String> = columns.iter().map(|name| name.to_lowercase()).collect();
            if columns.is_empty() || distinct.len() < columns.len() {
                faults.value(
                    &place,
                    &format!("`{columns:?}`"),
                    "at least one column, without duplicates",
                    &fix,
                );
            }
            lists.insert(table.to_owned(), columns);
        }
    }
    lists
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::document::parse;
    use crate::config::fault_list::JOB;

    fn read(text: &str) -> Result<RecordSpec, String> {
        let (table, mut faults) = parse(text, JOB);
        let spec = record_spec(&Section::root(&table, &KEYS, &mut faults), "orders", &mut faults);
        faults.finish(Some(spec)).map_err(|faults| faults.to_string())
    }

    #[test]
    fn defaults_use_job_name_as_topic_prefix() {
        assert_eq!(read(""), Ok(RecordSpec::new("orders")));
    }

    #[test]
    fn all_options_are_preserved() {
        let texts = [
            "topic = '{prefix}-{table}'\npartition = 'table'\noversized = 'truncate'\n\
             key_columns = { 's.t' = ['b', 'a'] }\npartition_columns = { 's.u' = ['c'] }",
            "[debezium]\ncompat = '2.5'\nschemas = true\ntombstones = false\ntruncates = true\nschema_changes = false\n\
             transactions = true\nquery = true\ncomments = true\nsource_types = true\nheaders = 'debezium'\nnames = 'avro'\n\
             decimal = 'string'\nunsigned = 'precise'\nbinary = 'hex'\ntime = 'connect'\ntinyint1_as_bool = true\n\
             null_as_default = true\nlossy_times = true",
            "format = 'canal-json'\n[canal]\nschema_changes = false\nenum_as = 'label'\nzero_dates = 'null'",
            "format = 'maxwell-json'\n[maxwell]\nschema_changes = true\nbootstrap = false\nquery = true\nposition = true\n\
             primary_key = true\nzero_dates = 'null'",
        ];
        for text in texts.map(|text| format!("topic_prefix = 'p'\n{text}")) {
            let written: serde_json::Value = toml::from_str(&text).unwrap();
            assert_eq!(serde_json::to_value(read(&text).unwrap()).unwrap(), written);
        }
        let spec = read("debezium.heartbeat = '2 s'").unwrap();
        assert_eq!(spec.heartbeat_interval(), Some(Duration::from_secs(2)));
    }

    #[test]
    fn invalid_format_options_are_rejected() {
        for (text, expected) in [
            ("format = 'avro'", "one of debezium-json, canal-json, maxwell-json"),
            ("topic = '{database}'", "any of {prefix}"),
            ("topic_prefix = 'a b'", "letters, digits"),
            ("canal.enum_as = 'label'", "options for `canal-json`"),
            ("debezium.heartbeat = '1 ms'", "from 100 ms"),
            ("key_columns = { s.t = ['a'] }", "in quotes"),
            ("key_columns = { 's.t' = [] }", "at least one column"),
            ("partition_columns = { 's.t' = ['a', 'A'] }", "without duplicates"),
        ] {
            let found = read(text).unwrap_err();
            assert!(found.contains(expected), "{text}: {found}");
        }
    }
}
