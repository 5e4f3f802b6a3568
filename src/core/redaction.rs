//! Takes the values of rows out of a text for the log or for a viewer: keys of conflicts, statements of the source, and messages of MySQL.
//!
//! Operators need them in `peer status`, and errors travel between peers as text. So they are removed at the end, where a line is
//! written or a command answers. A value may contain any quote, so everything behind the place where one can begin is dropped.

use std::borrow::Cow;
use std::sync::LazyLock;

use regex::Regex;
use serde_json::Value;

/// MySQL errors whose messages name only accounts, objects and limits. Any other may quote a value, as "Duplicate entry" does.
const HARMLESS_CODES: [u16; 21] = [
    1021, 1040, 1044, 1045, 1049, 1053, 1114, 1129, 1130, 1142, 1143, 1146, 1153, 1203, 1205, 1213, 1226, 1227, 1236, 1290, 1317,
];

/// The key in the text of a conflict. The match is greedy, because a key may contain the words behind it.
static CONFLICT_KEY: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"(?s)row .* of (.+ on the target; the source's )").expect("the pattern is valid"));

/// What stands in front of text that may hold values.
static LEAD_IN: LazyLock<Regex> = LazyLock::new(|| {
    let patterns = [
        r"(?:error|ERROR) (?<code>[0-9]+)[^:]*:",
        r"transaction [^ ]* on the source(?:,|: found)",
        r"outside of a transaction:",
        r", row key",
        r"panicked with message",
        r"`(?i-u:insert|replace|update|delete|create|alter) ",
        // A conflict whose text was shortened. The name of a column may contain any character, and ordinary sentences must not match.
        r"row (?:\(|[^=\[:;]+ =|[^ ]+ =)",
        r"(?<row>row) (?s:.+ = .* of .+ on the target)",
    ];
    Regex::new(&patterns.join("|")).expect("the patterns are valid")
});

/// Returns the text without the parts that may hold values of rows.
#[must_use]
pub fn redact(text: &str) -> Cow<'_, str> {
    let text = CONFLICT_KEY.replace(text, "row [redacted] of $1");
    let is_harmless = |code: &str| code.parse().is_ok_and(|code| HARMLESS_CODES.contains(&code));
    let end = LEAD_IN
        .captures_iter(&text)
        .find(|found| !found.name("code").is_some_and(|code| is_harmless(code.as_str())))
        .and_then(|found| Some(found.name("row").or(found.get(0))?.end()));
    match end {
        Some(end) => format!("{} [redacted; operators see it in `peer status`]", &text[..end]).into(),
        None => text,
    }
}

/// Redacts all texts in a JSON value, and returns whether one of them changed.
pub fn redact_json(value: &mut Value) -> bool {
    match value {
        Value::String(text) => {
            let Cow::Owned(redacted) = redact(text) else { return false };
            *text = redacted;
            true
        }
        Value::Array(values) => values.iter_mut().fold(false, |changed, value| changed | redact_json(value)),
        Value::Object(fields) => fields.values_mut().fold(false, |changed, value| changed | redact_json(value)),
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}
