//! A consumer that only folds records by key and knows no DDL, as a search index does. It shares no code with the sink.

use std::collections::BTreeMap;

use itertools::Itertools;
use mysql_async::prelude::Queryable;
use peer_replication::stream::TransactionSet;
use serde_json::Value;

use crate::support::broker::ConsumedRecord;
use crate::support::cluster::TestCluster;

/// The columns that are not NULL, each as text.
pub type TextRow = BTreeMap<String, String>;

/// Returns the rows that remain after these records of any format, sorted.
pub fn fold(records: &[ConsumedRecord]) -> Vec<TextRow> {
    let mut rows = BTreeMap::new();
    for record in records {
        let value = record.value.get("payload").unwrap_or(&record.value);
        let mut key = record.raw_key.as_deref().map(|key| String::from_utf8_lossy(key).into_owned());
        let row = match value["op"].as_str().or(value["type"].as_str()) {
            None | Some("d" | "delete") => None,
            Some("c" | "r" | "u") => Some(&value["after"]),
            Some("insert" | "update" | "bootstrap-insert") => Some(&value["data"]),
            Some(kind @ ("INSERT" | "UPDATE" | "DELETE")) => {
                let row = &value["data"][0];
                let names = value["pkNames"].as_array().expect("a table with a key");
                key = Some(
                    names
                        .iter()
                        .map(|name| format!("{name}={}", row[name.as_str().unwrap()]))
                        .join(","),
                );
                (kind != "DELETE").then_some(row)
            }
            Some(_) => continue,
        };
        let key = key.expect("a record with a key");
        match row {
            Some(row) => rows.insert(key, text_row(row)),
            None => rows.remove(&key),
        };
    }
    rows.into_values().sorted().collect()
}

fn text_row(row: &Value) -> TextRow {
    let columns = row.as_object().expect("a row").iter().filter(|(_, value)| !value.is_null());
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    columns
        .map(|(name, value)| (name.clone(), normalized(&text(value))))
        .collect()
}

/// Spells a number without trailing zeros, and a date and time as MySQL does.
fn normalized(text: &str) -> String {
    if text.contains('.') && text.parse::<f64>().is_ok() {
        return text.trim_end_matches('0').trim_end_matches('.').to_owned();
    }
    match text.split_once('T') {
        Some((date, time)) if date.len() == 10 && date.starts_with(|first: char| first.is_ascii_digit()) => {
            format!("{date} {time}")
        }
        _ => text.to_owned(),
    }
}

impl TestCluster {
    /// Returns the rows that a consumer of the table's topic has.
    pub fn consumed(&self, table: &str) -> Vec<TextRow> {
        fold(&self.read_topic(&format!("{{}}.{{}}.{table}")))
    }

    /// Returns one column of those rows.
    pub fn consumed_column(&self, table: &str, column: &str) -> Vec<String> {
        self.consumed(table).iter().map(|row| row[column].clone()).sorted().collect()
    }

    /// Returns the result of a query on the source, sorted.
    pub fn source_rows(&self, sql: &str) -> Vec<TextRow> {
        let sql = self.expand(sql);
        let rows: Vec<mysql_async::Row> = self
            .runtime
            .block_on(async { self.source.conn().await.query(sql).await.unwrap() });
        let text_row = |row: mysql_async::Row| {
            let text = |index: usize| Some(normalized(&row.get::<Option<String>, _>(index).unwrap()?));
            let columns = row.columns_ref().iter().enumerate();
            columns
                .filter_map(|(index, column)| Some((column.name_str().into_owned(), text(index)?)))
                .collect()
        };
        rows.into_iter().map(text_row).sorted().collect()
    }

    /// Waits until the job says that it is up to date with all that the source has now. It must not need a person for that.
    pub fn await_up_to_date(&self) -> Value {
        let executed = self.runtime.block_on(self.source.executed());
        self.await_status("the job is up to date", |status| {
            let is_stopped = status["failure"].is_object() || status["problem"]["code"] == "PEER1514";
            assert!(!is_stopped, "{}: {:#}", self.job.name, status["problem"]);
            let applied = TransactionSet::parse(status["position"]["applied"].as_str().unwrap_or_default()).unwrap();
            status["state"] == "streaming" && status["caught_up"] == true && executed.is_subset_of(&applied)
        })
    }

    /// Checks that a consumer has the table's rows as soon as the job says that it is up to date.
    pub fn assert_topic_equal(&self, table: &str) {
        self.await_up_to_date();
        assert_eq!(self.consumed(table), self.source_rows(&format!("SELECT * FROM {{}}.{table}")));
    }

    /// Like `kafka_job_file`, for a job that accepts these risks.
    pub fn accepting_job_file(&self, risks: &str, sink: &str) -> String {
        let path = self.kafka_job_file(sink);
        let text = std::fs::read_to_string(&path).unwrap();
        std::fs::write(&path, format!("accept = [{risks}]\n{text}")).unwrap();
        path
    }

    /// Runs `peer resync` to its end.
    pub fn resync_topics(&self) {
        self.try_cli(&["resync", "{}", "--yes", "--wait"]).unwrap();
    }
}
