//! A Kafka consumer that rebuilds the tables from their records.
//!
//! The job writes Canal's format into one partition, so rows and schema changes are in a single order and values are MySQL's text.
//! Every table has the key `id`. A schema change gives existing rows values that no record shows; the generator never reuses a column
//! name, so such rows are compared in the columns that they still share with the table.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use crate::differential::session::Session;

#[derive(Debug)]
struct Row {
    values: Map<String, Value>,
    predates_schema_change: bool,
}

/// Rows by `schema.table` and `id`.
#[derive(Default)]
pub struct Consumer {
    tables: BTreeMap<String, BTreeMap<String, Row>>,
    /// The latest statement, and the tables for which it was published. A statement has one record per table.
    statement: (String, BTreeSet<String>),
}

impl Consumer {
    /// Fails if the record contradicts the earlier ones.
    pub fn apply(&mut self, record: &Value) -> Result<(), String> {
        let text = |field: &str| record[field].as_str().unwrap_or_default();
        let table = format!("{}.{}", text("database"), text("table"));
        if record["isDdl"] == true {
            self.schema_change(table, text("type"), text("sql"));
            return Ok(());
        }
        self.statement = Default::default();
        let Some(values) = record["data"][0].as_object() else {
            return Ok(());
        };
        let rows = self.tables.entry(table).or_default();
        let id = |row: &Value| row["id"].as_str().map(str::to_owned);
        let new_id = id(&record["data"][0]).ok_or_else(|| format!("record without an id: {record}"))?;
        // While a table is being copied again, changes can precede the copied row.
        rows.remove(&id(&record["old"][0]).unwrap_or_else(|| new_id.clone()));
        if text("type") != "DELETE" {
            let row = Row {
                values: values.clone(),
                predates_schema_change: false,
            };
            rows.insert(new_id, row);
        }
        Ok(())
    }

    fn schema_change(&mut self, table: String, kind: &str, sql: &str) {
        let is_repeated = self.statement.0 == sql && self.statement.1.insert(table.clone());
        if !is_repeated {
            self.statement = (sql.to_owned(), BTreeSet::from([table.clone()]));
        }
        let sql = sql.replace('`', "");
        let words: Vec<_> = sql.split([' ', ',']).filter(|word| !word.is_empty()).collect();
        match words[..] {
            _ if kind == "TRUNCATE" => drop(self.tables.remove(&table)),
            ["DROP", "TABLE", ..] => drop(self.tables.remove(&table)),
            ["DROP", "DATABASE", .., schema] => self.tables.retain(|name, _| !name.starts_with(&format!("{schema}."))),
            // The swap of an online schema change tool keeps the rows under their name.
            ["RENAME", "TABLE", ref pairs @ ..] if !is_repeated && !sql.contains("._") => {
                pairs.chunks(3).for_each(|pair| self.rename(pair[0], pair[2]));
            }
            ["ALTER", "TABLE", from, .., "RENAME", "TO", to] if !is_repeated => self.rename(from, to),
            _ => {}
        }
        for row in self.tables.entry(table).or_default().values_mut() {
            row.predates_schema_change = true;
            for clause in words.windows(5) {
                if let ["RENAME", "COLUMN", from, "TO", to] | ["CHANGE", "COLUMN", from, to, _] = clause
                    && let Some(value) = row.values.remove(*from)
                {
                    row.values.insert((*to).to_owned(), value);
                }
            }
        }
    }

    fn rename(&mut self, from: &str, to: &str) {
        let rows = self.tables.remove(from).unwrap_or_default();
        self.tables.insert(to.to_owned(), rows);
    }

    /// Describes the first difference from the tables that the source has in these schemas.
    pub fn difference(mut self, source: &mut Session, schemas: &[(&str, String)]) -> Option<String> {
        for (_, schema) in schemas {
            for table in source.tables(schema) {
                let name = format!("{schema}.{table}");
                let mut rows = self.tables.remove(&name).unwrap_or_default();
                let columns = source.column(&format!("SHOW COLUMNS FROM {name}"));
                for values in source.try_rows(&format!("SELECT * FROM {name}")).unwrap() {
                    let expected = Map::from_iter(columns.iter().cloned().zip(values.into_iter().map(Value::from)));
                    let found = rows.remove(expected["id"].as_str().unwrap());
                    if !found.as_ref().is_some_and(|row| row.matches(&expected)) {
                        let found = found.map_or(Value::Null, |row| row.values.into());
                        return Some(format!(
                            "rows of {name}:\n  expected {}\n  found {found}",
                            Value::from(expected)
                        ));
                    }
                }
                self.tables.insert(name, rows);
            }
        }
        let (name, rows) = self.tables.iter().find(|(_, rows)| !rows.is_empty())?;
        Some(format!("rows of {name}: the consumer has extra ids {:?}", rows.keys()))
    }
}

impl Row {
    fn matches(&self, expected: &Map<String, Value>) -> bool {
        let agrees = |(column, value): (&String, &Value)| self.values.get(column).is_none_or(|own| own == value);
        self.values == *expected || (self.predates_schema_change && expected.iter().all(agrees))
    }
}
