//! A Kafka consumer that folds records by key, and knows no schema changes.
//!
//! The job writes Canal's format, so values are MySQL's text. Every table has the key `id`. A missing column counts as NULL.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use crate::differential::session::Session;

type Row = Map<String, Value>;

/// Rows by `schema.table` and `id`.
#[derive(Default)]
pub struct Consumer {
    tables: BTreeMap<String, BTreeMap<String, Row>>,
}

impl Consumer {
    /// Fails if the record has a row without a key.
    pub fn apply(&mut self, record: &Value) -> Result<(), String> {
        let text = |field: &str| record[field].as_str().unwrap_or_default();
        let Some(values) = record["data"][0].as_object() else {
            return Ok(());
        };
        let rows = self
            .tables
            .entry(format!("{}.{}", text("database"), text("table")))
            .or_default();
        let id = record["data"][0]["id"]
            .as_str()
            .ok_or_else(|| format!("record without an id: {record}"))?;
        match text("type") {
            "DELETE" => rows.remove(id),
            _ => rows.insert(id.to_owned(), without_nulls(values.clone())),
        };
        Ok(())
    }

    /// Describes the first difference from the tables that the source has in these schemas.
    pub fn difference(mut self, source: &mut Session, schemas: &[(&str, String)]) -> Option<String> {
        for (_, schema) in schemas {
            for table in source.tables(schema) {
                let name = format!("{schema}.{table}");
                let rows = self.tables.entry(name.clone()).or_default();
                let columns = source.column(&format!("SHOW COLUMNS FROM {name}"));
                for values in source.try_rows(&format!("SELECT * FROM {name}")).unwrap() {
                    let expected = without_nulls(columns.iter().cloned().zip(values.into_iter().map(Value::from)).collect());
                    let found = rows.remove(expected["id"].as_str().unwrap());
                    if found.as_ref() != Some(&expected) {
                        let (expected, found) = (Value::from(expected), Value::from(found));
                        return Some(format!("rows of {name}:\n  expected {expected}\n  found {found}"));
                    }
                }
            }
        }
        let (name, rows) = self.tables.iter().find(|(_, rows)| !rows.is_empty())?;
        Some(format!("rows of {name}: the consumer has extra ids {:?}", rows.keys()))
    }
}

fn without_nulls(mut row: Row) -> Row {
    row.retain(|_, value| !value.is_null());
    row
}
