//! The two forms of a line of the log, and what `log_output` has to do differently for each.

use std::borrow::Cow;

use serde_json::{Map, Value, json};

use crate::core::redaction::redact;

/// The form of a line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// For people.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

impl LogFormat {
    /// Returns a line without the values of rows.
    pub(super) fn redact(self, line: &str) -> Cow<'_, str> {
        if self == Self::Text {
            return redact(line);
        }
        let mut fields: Map<String, Value> = serde_json::from_str(line).unwrap_or_default();
        for field in fields.values_mut() {
            if let Value::String(text) = field {
                *text = redact(text).into_owned();
            }
        }
        Value::Object(fields).to_string().into()
    }

    /// Returns the line that stands for lines that were lost.
    pub(super) fn gap(self, lines: u64) -> String {
        let message = format!("{lines} lines of the log are missing here: they could not be written");
        match self {
            Self::Text => message + "\n",
            Self::Json => format!("{}\n", json!({"level": "WARN", "message": message})),
        }
    }
}
