//! Rules for the keys of `[sink]` with `kind = "kafka"` (docs/guides/kafka.md).

use itertools::Itertools;
use peer_replication::job::kafka::RecordFormat;
use peer_replication::job::kafka::topic::is_topic_name;
use strum::VariantArray;

use crate::config::fault_list::FaultList;
use crate::config::job::entry::Entry;

pub(super) fn check(sink: &Entry, faults: &mut FaultList) {
    check_login(sink, faults);
    check_format_options(sink, faults);
    check_column_lists(sink, "partition_columns", faults);
    check_column_lists(sink, "key_columns", faults);
    check_missing_deletes(sink, faults);
}

fn check_missing_deletes(sink: &Entry, faults: &mut FaultList) {
    for topic in sink.items("missing_deletes") {
        if let Some(name) = topic
            .as_text()
            .filter(|name| name.value != "*" && !is_topic_name(&name.value))
        {
            faults.value(
                &topic.place(),
                &format!("{:?}", name.value),
                "the whole name of a topic, or \"*\" for all topics",
                "missing_deletes = [\"orders.shop.events\"]",
            );
        }
    }
}

fn check_login(sink: &Entry, faults: &mut FaultList) {
    let has_login = ["user", "password", "sasl"].iter().any(|key| sink.has(key));
    if has_login && !sink.has("user") {
        faults.missing("sink.user", sink.at(), "a string", "user = \"peer\"");
    }
    if let Some(ca) = sink.get("ca")
        && ca.is_valid()
        && sink.text("tls").is_some_and(|mode| mode.value != "verify-identity")
    {
        faults.value(
            &ca.place(),
            "`ca` with a `tls` mode that does not verify certificates",
            "tls = verify-identity",
            "tls = \"verify-identity\"",
        );
    }
    match sink.get("client_certificate") {
        Some(certificate) if has_login => faults.value(
            &certificate.place(),
            "`client_certificate` together with a SASL login",
            "one secret for both the password and the certificate",
            "remove `client_certificate`, and add the certificate to the password's secret with `peer secret set NAME --for \
             HOST:PORT --client-cert FILE --client-key FILE`",
        ),
        Some(certificate) if sink.is("tls", "disabled") => {
            faults.value(
                &certificate.place(),
                "`client_certificate` without TLS",
                "a TLS connection",
                "remove `tls`",
            );
        }
        _ => {}
    }
}

/// Refuses options that belong to a different format. They would have no effect, so they are probably a mistake.
fn check_format_options(sink: &Entry, faults: &mut FaultList) {
    let format: RecordFormat = sink.get("format").and_then(Entry::deserialize).unwrap_or_default();
    for other in RecordFormat::VARIANTS.iter().filter(|other| **other != format) {
        let name = other.as_str();
        if let Some(options) = sink.get(name.trim_end_matches("-json")) {
            let expected = format!("options for `{}`", format.as_str());
            faults.value(
                &options.place(),
                &format!("options for `{name}`"),
                &expected,
                &format!("format = \"{name}\""),
            );
        }
    }
}

/// Checks `{ "schema.table" = ["column", …], … }`.
fn check_column_lists(sink: &Entry, key: &str, faults: &mut FaultList) {
    let fix = format!("{key} = {{ \"shop.orders\" = [\"customer_id\"] }}");
    for (table, list) in sink.get(key).into_iter().flat_map(Entry::entries) {
        if !table.contains('.') {
            faults.value(&list.place(), &format!("`{table}`"), "`\"schema.table\"`, in quotes", &fix);
        } else if let Some(columns) = list.deserialize::<Vec<String>>()
            && (columns.is_empty() || !columns.iter().map(|name| name.to_lowercase()).all_unique())
        {
            faults.value(
                &list.place(),
                &format!("`{columns:?}`"),
                "at least one column, without duplicates",
                &fix,
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use peer_replication::job::document::to_document;
    use peer_replication::job::kafka::RecordSpec;
    use peer_replication::job::{JobSpec, SinkSpec};

    use crate::config::job::parse_job;

    /// Parses a job whose `[sink]` has these further keys.
    fn job(keys: &str) -> Result<JobSpec, String> {
        let head = "name = 'orders'\nsource = { host = 'h', user = 'u' }\n[sink]\nkind = 'kafka'\nbrokers = ['k:1']\n";
        parse_job(&format!("{head}{}", keys.replace("\n[", "\n[sink."))).map_err(|faults| faults.to_string())
    }

    fn read(keys: &str) -> Result<RecordSpec, String> {
        match job(keys)?.sink.kind {
            SinkSpec::Kafka(sink) => Ok(sink.records),
            SinkSpec::Mysql(_) => panic!("the sink is not Kafka"),
        }
    }

    #[test]
    fn default_options_are_not_stored() {
        let sink = &to_document(&job("partition = 'key'\n[debezium]\ntombstones = true").unwrap())["sink"];
        assert_eq!(*sink, to_document(&job("").unwrap())["sink"]);
        assert!(sink.get("partition").is_none() && sink.get("debezium").is_none(), "{sink}");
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
            let stored = to_document(&job(&text).unwrap());
            for (key, value) in written.as_object().unwrap() {
                assert_eq!(stored["sink"][key], *value, "{key}");
            }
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
            ("missing_deletes = ['*', 'orders.shop.*']", "the whole name of a topic"),
            ("missing_deletes = ['']", "the whole name of a topic"),
            ("key_columns = { s.t = ['a'] }", "in quotes"),
            ("key_columns = { 's.t' = [] }", "at least one column"),
            ("partition_columns = { 's.t' = ['a', 'A'] }", "without duplicates"),
        ] {
            let found = read(text).unwrap_err();
            assert!(found.contains(expected), "{text}: {found}");
        }
    }
}
