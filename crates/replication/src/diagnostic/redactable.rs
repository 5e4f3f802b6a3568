//! Text that may contain values from rows: keys, statements with literals, and the messages of a database server or broker.
//!
//! A value is marked with [`Redactable::sensitive`] where it enters the program. From then on `Display`, `Debug` and `Deref` show
//! `[redacted]` in its place, so code that formats the text by accident cannot leak the value. Both the redacted and the full
//! form are stored on disk and sent between peers. `rendered` selects one form when a response is sent to a user.

use std::fmt;
use std::ops::Deref;

use serde::{Deserialize, Serialize};
use serde_json::Value;

const PLACEHOLDER: &str = "[redacted]";

/// Like `format!`, but returns a [`Redactable`]. Positional arguments must be `Redactable` and keep their sensitive parts.
/// Arguments captured by name are formatted with `Display`.
#[macro_export]
macro_rules! redactable {
    ($format:literal $(, $part:expr)* $(,)?) => {
        $crate::diagnostic::redactable::Redactable::new(format!($format $(, $part)*), format!($format $(, $part.reveal())*))
    };
}

/// Text that is redacted unless it is revealed explicitly. Text without sensitive parts is a plain string in JSON.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Redactable(Forms);

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
enum Forms {
    Plain(String),
    /// Boxed, so that an error is no larger than with a `String`.
    Sensitive(Box<BothForms>),
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct BothForms {
    #[serde(rename = "$redacted")]
    redacted: String,
    #[serde(rename = "$revealed")]
    revealed: String,
}

impl Redactable {
    /// Marks the whole text as sensitive.
    pub fn sensitive(text: impl Into<String>) -> Self {
        Self::new(PLACEHOLDER.to_owned(), text.into())
    }

    /// Pairs the form that anyone may see with the full text.
    pub fn new(redacted: String, revealed: String) -> Self {
        if redacted == revealed {
            return redacted.into();
        }
        Self(Forms::Sensitive(Box::new(BothForms { redacted, revealed })))
    }

    /// Returns the full text. It must not reach a log, a metric, an alert, the audit or a viewer.
    pub fn reveal(&self) -> &str {
        match &self.0 {
            Forms::Plain(text) => text,
            Forms::Sensitive(forms) => &forms.revealed,
        }
    }

    /// Returns the redacted text.
    pub fn as_str(&self) -> &str {
        match &self.0 {
            Forms::Plain(text) => text,
            Forms::Sensitive(forms) => &forms.redacted,
        }
    }

    /// Applies `edit` to the redacted and the full text separately, so that `edit` cannot leak sensitive parts into the redacted
    /// text.
    #[must_use]
    pub fn map(&self, edit: impl Fn(&str) -> String) -> Self {
        Self::new(edit(self.as_str()), edit(self.reveal()))
    }

    pub fn join(parts: &[Self], separator: &str) -> Self {
        let joined = |form: fn(&Self) -> &str| parts.iter().map(form).collect::<Vec<_>>().join(separator);
        Self::new(joined(Self::as_str), joined(Self::reveal))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    Viewer,
    /// Operators and admins, who may see values from rows.
    Operator,
}

/// Serializes `value` as JSON, replacing each [`Redactable`] with the text that `audience` may see. Returns `None` if `value` has
/// no sensitive parts.
pub fn rendered(value: &impl Serialize, audience: Audience) -> Option<Value> {
    let mut json = serde_json::to_value(value).ok()?;
    render(&mut json, audience).then_some(json)
}

/// Returns whether anything was replaced.
fn render(json: &mut Value, audience: Audience) -> bool {
    let form = match audience {
        Audience::Viewer => "$redacted",
        Audience::Operator => "$revealed",
    };
    // Require exactly these two fields, because rows are also JSON objects and a column could have one of these names.
    let is_marked = ["$redacted", "$revealed"]
        .iter()
        .all(|key| json.get(key).is_some_and(Value::is_string));
    if is_marked && json.as_object().is_some_and(|fields| fields.len() == 2) {
        *json = json[form].take();
        return true;
    }
    let render_next = |replaced: bool, json: &mut Value| replaced | render(json, audience);
    match json {
        Value::Array(items) => items.iter_mut().fold(false, render_next),
        Value::Object(fields) => fields.values_mut().fold(false, render_next),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => false,
    }
}

/// The redacted form.
impl Deref for Redactable {
    type Target = str;

    fn deref(&self) -> &str {
        self.as_str()
    }
}

impl fmt::Display for Redactable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self.as_str(), f)
    }
}

impl fmt::Debug for Redactable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

impl PartialEq<&str> for Redactable {
    fn eq(&self, text: &&str) -> bool {
        self.as_str() == *text
    }
}

impl From<String> for Redactable {
    fn from(text: String) -> Self {
        Self(Forms::Plain(text))
    }
}

impl From<&str> for Redactable {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl From<&String> for Redactable {
    fn from(text: &String) -> Self {
        text.clone().into()
    }
}

impl From<&Self> for Redactable {
    fn from(text: &Self) -> Self {
        text.clone()
    }
}

impl Default for Redactable {
    fn default() -> Self {
        String::new().into()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn column_named_like_marker_is_unchanged() {
        let row = serde_json::json!({ "id": "1", "$revealed": "x" });
        assert_eq!(rendered(&row, Audience::Operator), None);
    }

    fn conflict() -> Redactable {
        let table = "s.t";
        redactable!("row {} of {table}", Redactable::sensitive("id = 17"))
    }

    #[test]
    fn every_implicit_conversion_is_redacted() {
        let text = conflict();
        assert_eq!(text.reveal(), "row id = 17 of s.t");
        assert_eq!(text.to_string(), "row [redacted] of s.t");
        assert_eq!(format!("{text:?}"), "\"row [redacted] of s.t\"");
        assert_eq!(&*text, "row [redacted] of s.t");
        assert_eq!(redactable!("failed: {text}").reveal(), "failed: row [redacted] of s.t");
    }

    #[test]
    fn sensitive_parts_stay_marked_between_peers() {
        let sent = serde_json::to_string(&[conflict(), "plain".into()]).expect("serializes");
        let received: Vec<Redactable> = serde_json::from_str(&sent).expect("deserializes");
        assert_eq!(received, [conflict(), "plain".into()]);
    }

    #[test]
    fn renders_plain_strings_per_audience() {
        let answer = json!({"errors": [{"text": conflict()}], "name": "orders"});
        let with = |text: &str| Some(json!({"errors": [{"text": text}], "name": "orders"}));
        assert_eq!(rendered(&answer, Audience::Viewer), with("row [redacted] of s.t"));
        assert_eq!(rendered(&answer, Audience::Operator), with("row id = 17 of s.t"));
        assert_eq!(rendered(&Redactable::from("plain"), Audience::Viewer), None);
    }

    #[test]
    fn derived_text_inherits_sensitivity() {
        let described = redactable!("paused: {}", conflict());
        let joined = Redactable::join(&[described, conflict().map(str::to_uppercase)], "; ");
        assert_eq!(joined, "paused: row [redacted] of s.t; ROW [REDACTED] OF S.T");
        assert_eq!(joined.reveal(), "paused: row id = 17 of s.t; ROW ID = 17 OF S.T");
    }
}
