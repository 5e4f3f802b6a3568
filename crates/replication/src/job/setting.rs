//! The settings that may change while a job runs: `peer set JOB link.rate="10 MB/s"`.
//!
//! Parsed by `config::job_set`, and applied to a spec by `operations::set`. Values have the same bounds as in job.toml.

use std::fmt;
use std::time::Duration;

use serde_json::{Map, Value};

use crate::apply::conflict::{OnConflict, RowCheck};
use crate::text::size::{format_rate, format_size, format_time};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Setting {
    /// `link.rate` in bytes per second; 0: unlimited.
    Rate(u64),
    /// `link.batch_bytes`.
    BatchBytes(u64),
    /// `link.batch_delay` in milliseconds.
    BatchDelayMs(u64),
    /// `apply.group_transactions`.
    GroupTransactions(u64),
    /// `apply.group_bytes`.
    GroupBytes(u64),
    /// `apply.connections`.
    Connections(u64),
    /// `apply.check`.
    Check(RowCheck),
    /// `sink.on_conflict`.
    OnConflict(OnConflict),
}

impl Setting {
    /// Returns the section, field name and value of this setting in the stored spec.
    fn parts(self) -> (&'static str, &'static str, Value) {
        match self {
            Self::Rate(value) => ("link", "rate_bytes", value.into()),
            Self::BatchBytes(value) => ("link", "batch_bytes", value.into()),
            Self::BatchDelayMs(value) => ("link", "batch_delay_ms", value.into()),
            Self::GroupTransactions(value) => ("apply", "group_transactions", value.into()),
            Self::GroupBytes(value) => ("apply", "group_bytes", value.into()),
            Self::Connections(value) => ("apply", "connections", value.into()),
            Self::Check(value) => ("apply", "check", word(&value)),
            Self::OnConflict(value) => ("sink", "on_conflict", word(&value)),
        }
    }

    /// Whether the setting affects how conflicts are detected or resolved.
    pub fn affects_conflicts(self) -> bool {
        matches!(self, Self::Check(_) | Self::OnConflict(_))
    }

    /// Writes the value into a spec, preserving fields that this version does not know.
    pub fn apply_to(self, spec: &mut Value) {
        let (section, field, value) = self.parts();
        let Some(fields) = spec.as_object_mut() else { return };
        let section = fields.entry(section.to_owned()).or_insert_with(|| Value::Object(Map::new()));
        if let Some(section) = section.as_object_mut() {
            // Stored specs omit default values.
            match (self, value) {
                (Self::Check(RowCheck::Key) | Self::OnConflict(OnConflict::Pause), _) => drop(section.remove(field)),
                (_, value) => drop(section.insert(field.to_owned(), value)),
            }
        }
    }
}

/// Serializes an enum value as the stored spec represents it.
fn word(value: &impl serde::Serialize) -> Value {
    serde_json::to_value(value).expect("a word is text")
}

impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rate(bytes) => write!(f, "link.rate = {}", format_rate(*bytes)),
            Self::BatchBytes(bytes) => write!(f, "link.batch_bytes = {}", format_size(*bytes)),
            Self::BatchDelayMs(ms) => write!(f, "link.batch_delay = {}", format_time(Duration::from_millis(*ms))),
            Self::Connections(count) => write!(f, "apply.connections = {count}"),
            Self::GroupTransactions(count) => write!(f, "apply.group_transactions = {count}"),
            Self::GroupBytes(bytes) => write!(f, "apply.group_bytes = {}", format_size(*bytes)),
            Self::Check(check) => write!(f, "apply.check = {}", word(check)),
            Self::OnConflict(what) => write!(f, "sink.on_conflict = {}", word(what)),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn setting_changes_its_field_and_nothing_else() {
        let mut spec = json!({"name": "orders", "link": {"rate_bytes": 0, "later": true}});
        Setting::Rate(10_000_000).apply_to(&mut spec);
        Setting::GroupBytes(1 << 20).apply_to(&mut spec);
        let expected = json!({
            "name": "orders", "link": {"rate_bytes": 10_000_000, "later": true}, "apply": {"group_bytes": 1 << 20}
        });
        assert_eq!(spec, expected);
    }

    #[test]
    fn default_value_is_not_stored() {
        let mut spec = json!({"sink": {}, "apply": {}});
        Setting::OnConflict(OnConflict::SourceWins).apply_to(&mut spec);
        Setting::Check(RowCheck::Image).apply_to(&mut spec);
        assert_eq!(
            spec,
            json!({"sink": {"on_conflict": "source-wins"}, "apply": {"check": "image"}})
        );
        Setting::OnConflict(OnConflict::Pause).apply_to(&mut spec);
        Setting::Check(RowCheck::Key).apply_to(&mut spec);
        assert_eq!(spec, json!({"sink": {}, "apply": {}}));
    }
}
