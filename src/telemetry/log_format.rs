//! The two forms of a line of the log, and what `log_output` has to do differently for each.

use std::borrow::Cow;

use serde_json::{Value, json};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    #[default]
    Text,
    Json,
}

impl LogFormat {
    pub(super) fn normalize(self, line: &str) -> Cow<'_, str> {
        if self == Self::Text {
            return line.into();
        }
        let mut fields = Value::Object(serde_json::from_str(line).unwrap_or_default());
        // Tasks name their job with its incarnation, and one search for the name must find all lines.
        if let Some((name, number)) = fields["job"].as_str().and_then(|job| job.split_once('#')) {
            (fields["job"], fields["incarnation"]) = (json!(name), json!(number.parse::<u64>().ok()));
        }
        fields.to_string().into()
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
