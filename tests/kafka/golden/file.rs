//! The golden files, each with the settings under which peer must write the same.

use std::collections::BTreeMap;

use peer_replication::job::kafka::topic::TopicTemplate;
use peer_replication::job::kafka::{ContextHeaders, RecordSpec, ValueModes};
use peer_schema::sql::name::TableName;

use super::comparison::{TextRecord, members};

pub const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/kafka/golden");

/// Each file with its own fields of `DebeziumSpec`.
const FILES: [(&str, &str); 12] = [
    ("3.7.1/default", ""),
    (
        "3.7.1/extras",
        "transactions=true heartbeat='1s' truncates=true query=true comments=true tombstones=false",
    ),
    (
        "3.7.1/modes-string",
        "decimal='string' unsigned='precise' binary='base64' time='connect' lossy_times=true",
    ),
    (
        "3.7.1/modes-double",
        "decimal='double' binary='hex' time='isostring' lossy_times=true",
    ),
    ("3.7.1/modes-micro", "binary='base64-url-safe' time='microseconds'"),
    ("3.7.1/modes-nano", "time='nanoseconds' lossy_times=true"),
    ("3.7.1/modes-structured", "time='structured'"),
    ("3.7.1/nulls-kept", ""),
    ("3.7.1/names-avro", "names='avro'"),
    ("3.7.1/source-types", "source_types=true"),
    ("3.3.0/default", "compat='3.3'"),
    ("2.5.4/default", "compat='2.5'"),
];

pub struct GoldenFile {
    name: &'static str,
    settings: &'static str,
    /// The records without schemas, and with them.
    records: [Vec<TextRecord>; 2],
}

impl GoldenFile {
    pub fn all() -> impl Iterator<Item = Self> {
        FILES.iter().map(|(name, _)| Self::read(name))
    }

    /// Reads a file such as `3.7.1/default`.
    pub fn read(name: &str) -> Self {
        let (name, settings) = FILES.into_iter().find(|(known, _)| *known == name).unwrap();
        let (lines, schemas) = (unpack(name), unpack(&format!("{}/schemas", name.split_once('/').unwrap().0)));
        let schemas = schemas
            .lines()
            .map(members)
            .map(|line| (line["id"], line["schema"]))
            .collect();
        let records = [None, Some(&schemas)].map(|schemas| lines.lines().map(|line| record(line, schemas)).collect());
        Self { name, settings, records }
    }

    pub fn name(&self) -> &'static str {
        self.name
    }

    pub fn records(&self, schemas: bool) -> &[TextRecord] {
        &self.records[usize::from(schemas)]
    }

    pub fn spec(&self, schemas: bool) -> RecordSpec {
        let mut spec = RecordSpec::new("dbz");
        spec.debezium = toml::from_str(&self.settings.replace(' ', "\n")).unwrap();
        spec.debezium.schemas = schemas;
        spec.debezium.keep_modes(ValueModes::default());
        spec.debezium.headers = ContextHeaders::Debezium;
        spec.debezium.null_as_default = !self.name.ends_with("nulls-kept");
        spec.debezium.schema_changes = self.streams("4-ddl");
        if self.name.ends_with("extras") {
            spec.key_columns = toml::from_str("'g.k_none' = ['w']\n'g.gens' = ['a', 'id']").unwrap();
        }
        spec
    }

    /// Tells whether a script ran after the copy.
    pub fn streams(&self, script: &str) -> bool {
        match self.name.split_once('/').unwrap().1 {
            "default" | "extras" => true,
            "nulls-kept" => script != "4-ddl",
            _ => ["2-rows", "6-done"].contains(&script),
        }
    }

    /// Tells whether Debezium was told to capture a table. `ev3` is the only one that never gets a row.
    pub fn has_table(&self, name: &TableName) -> bool {
        self.first_row_at(name).is_some() || (self.name.ends_with("default") && *name == TableName::new("g", "ev3"))
    }

    pub fn first_row_at(&self, name: &TableName) -> Option<usize> {
        let topic = TopicTemplate::default().render("dbz", name);
        self.records(false).iter().position(|record| record.topic == topic)
    }
}

fn unpack(name: &str) -> String {
    let file = std::fs::File::open(format!("{FOLDER}/{name}.jsonl.zst")).unwrap();
    String::from_utf8(zstd::decode_all(file).unwrap()).unwrap()
}

fn record(line: &str, schemas: Option<&BTreeMap<&str, &str>>) -> TextRecord {
    let line = members(line);
    let part = |name: &str| {
        let payload = *line.get(name).filter(|payload| **payload != "null")?;
        Some(match schemas.map(|schemas| schemas[line[&format!("{name}_schema")]]) {
            Some(schema) => format!(r#"{{"schema":{schema},"payload":{payload}}}"#),
            None => payload.to_owned(),
        })
    };
    let headers: Vec<serde_json::Value> = serde_json::from_str(line.get("headers").unwrap_or(&"[]")).unwrap();
    let header = |header: &serde_json::Value| ["key", "simple"].map(|name| header[name].as_str().unwrap().to_owned()).into();
    TextRecord {
        topic: serde_json::from_str(line["topic"]).unwrap(),
        key: part("key"),
        value: part("value"),
        headers: headers.iter().map(header).collect(),
    }
}
