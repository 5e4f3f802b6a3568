//! The one type for failures, refusals, warnings and the findings of `peer check`, and its rendering.
//!
//! A diagnostic contains no secrets: its creator replaces any password with `***`. Programs decide by its code, its subjects and its
//! remedy, never by its text.

use std::fmt;
use std::sync::LazyLock;

use itertools::Itertools;
use peer_schema::sql::name::TableName;
use serde::{Deserialize, Serialize, Serializer};

use crate::diagnostic::action::{Action, ActionLine, joined};
use crate::diagnostic::error_code::ErrorCode;
use crate::diagnostic::redactable::Redactable;
use crate::redactable;
use crate::serialization::is_default;

/// In ascending order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Severity {
    /// A check has passed.
    Ok,
    /// The job can run, but an operator should know about the finding.
    Warn,
    #[default]
    #[strum(serialize = "FAIL")]
    Fail,
}

impl Severity {
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// What a diagnostic is about, as far as that is known.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subjects {
    /// `host:port` of a database.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server: Option<String>,
    /// Named as on the server where the problem occurred.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub table: Option<TableName>,
    /// The source table that is replicated into `table`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_table: Option<TableName>,
    /// The GTID of a source transaction.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transaction: Option<String>,
    /// The name of the peer whose source task reported the problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_peer: Option<String>,
    /// The name of the sink task's peer, if the problem lies on that machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sink_peer: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Diagnostic {
    pub code: ErrorCode,
    #[serde(default)]
    pub severity: Severity,
    /// A heading for people: a key with its line and column, a table, a peer or a server.
    pub object: String,
    pub found: Redactable,
    /// Empty if `found` alone describes the problem.
    pub expected: String,
    /// A clause with further facts; may be empty.
    #[serde(default, skip_serializing_if = "str::is_empty")]
    pub detail: Redactable,
    #[serde(flatten)]
    pub fix: Action,
    #[serde(default, skip_serializing_if = "is_default")]
    pub subjects: Box<Subjects>,
    /// Whether `found` is a sentence that names the object itself.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_sentence: bool,
    /// A warning that nobody has to act on. `peer check` prints it, and `peer submit` does not.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_advice: bool,
}

impl Diagnostic {
    /// Creates a failure that reads "OBJECT: found FOUND, expected EXPECTED".
    pub fn new(
        code: ErrorCode,
        object: impl Into<String>,
        found: impl Into<Redactable>,
        expected: impl Into<String>,
        fix: impl Into<Action>,
    ) -> Self {
        Self {
            code,
            severity: Severity::Fail,
            object: object.into(),
            found: found.into(),
            expected: expected.into(),
            detail: Redactable::default(),
            fix: fix.into(),
            subjects: Box::default(),
            is_sentence: false,
            is_advice: false,
        }
    }

    /// Creates the failure for a source transaction that the job cannot repeat.
    pub fn not_replicable(gtid: &str, found: impl Into<Redactable>, expected: impl Into<String>, fix: impl Into<Action>) -> Self {
        let object = format!("transaction {gtid} on the source");
        Self::new(ErrorCode::NotReplicable, object, found, expected, fix).with_transaction(gtid)
    }

    /// Creates a failure from a sentence that can be understood without the heading `object`.
    pub fn stating(code: ErrorCode, object: impl Into<String>, sentence: impl Into<Redactable>, fix: impl Into<Action>) -> Self {
        Self {
            is_sentence: true,
            ..Self::new(code, object, sentence, "", fix)
        }
    }

    /// Adds a clause to the detail.
    #[must_use]
    pub fn with_detail(mut self, clause: impl Into<Redactable>) -> Self {
        self.detail = joined([self.detail, clause.into()], "; ");
        self
    }

    #[must_use]
    pub fn with_fix(self, fix: impl Into<Action>) -> Self {
        Self { fix: fix.into(), ..self }
    }

    #[must_use]
    pub fn with_server(mut self, address: &str) -> Self {
        self.subjects.server = Some(address.to_owned());
        self
    }

    #[must_use]
    pub fn with_table(mut self, table: &TableName) -> Self {
        self.subjects.table = Some(table.clone());
        self
    }

    #[must_use]
    pub(crate) fn with_source_table(mut self, table: &TableName) -> Self {
        self.subjects.source_table = Some(table.clone());
        self
    }

    #[must_use]
    pub fn with_transaction(mut self, gtid: &str) -> Self {
        self.subjects.transaction = Some(gtid.to_owned());
        self
    }

    #[must_use]
    pub fn into_advice(self) -> Self {
        Self { is_advice: true, ..self }
    }

    /// Says what was found, and where.
    pub fn finding(&self) -> Redactable {
        let object = &self.object;
        if self.is_sentence {
            self.found.clone()
        } else {
            redactable!("{object}: {}", self.found)
        }
    }

    /// Like [`Self::finding`], but also says what was expected.
    pub fn sentence(&self) -> Redactable {
        let Self { object, expected, .. } = self;
        if self.is_sentence || expected.is_empty() {
            return self.finding();
        }
        redactable!("{object}: found {}, expected {expected}", self.found)
    }

    /// Renders everything except the code and the action.
    pub fn one_line(&self) -> Redactable {
        let reporter = self.reporter();
        redactable!("{}{reporter}", joined([self.sentence(), self.detail.clone()], "; "))
    }

    fn reporter(&self) -> String {
        match (&self.subjects.source_peer, &self.subjects.sink_peer) {
            (Some(peer), _) => format!(" (source task on `{peer}`)"),
            (None, Some(peer)) => format!(" (sink task on `{peer}`)"),
            (None, None) => String::new(),
        }
    }
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}{}", self.code, self.object, self.reporter())?;
        let finding = if self.expected.is_empty() { "problem" } else { "found" };
        let fix = self
            .fix
            .lines()
            .into_iter()
            .map(|(ActionLine::Prose(line) | ActionLine::Command(line))| line)
            .join("\n");
        for (label, text) in [
            (finding, &*self.found),
            ("expected", &*self.expected),
            ("detail", &*self.detail),
            ("fix", &*fix),
        ] {
            if !text.is_empty() {
                write!(f, "\n  {:<9} {}", format!("{label}:"), text.lines().format("\n            "))?;
            }
        }
        Ok(())
    }
}

impl std::error::Error for Diagnostic {}

/// All faults of one object, in the order in which they were found. Never empty when used as an error.
#[derive(Clone, Debug, Default, PartialEq, Eq, thiserror::Error)]
#[error("{}", .0.iter().format("\n"))]
pub struct Diagnostics(pub Vec<Diagnostic>);

impl Diagnostics {
    /// Returns the first diagnostic, or a blank one if there is none.
    pub fn primary(&self) -> &Diagnostic {
        static BLANK: LazyLock<Diagnostic> = LazyLock::new(|| Diagnostic::new(ErrorCode::Unknown(0), "", "", "", ""));
        self.0.first().unwrap_or(&BLANK)
    }

    pub fn one_line(&self) -> Redactable {
        joined(self.0.iter().map(Diagnostic::one_line), "; ")
    }

    #[must_use]
    pub fn map(self, change: impl FnMut(Diagnostic) -> Diagnostic) -> Self {
        Self(self.0.into_iter().map(change).collect())
    }

    pub fn push(&mut self, fault: Diagnostic) {
        self.0.push(fault);
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns `value` if there are no faults, and otherwise all faults as the error.
    pub fn or<T>(self, value: T) -> Result<T, Self> {
        if self.is_empty() { Ok(value) } else { Err(self) }
    }
}

impl From<Diagnostic> for Diagnostics {
    fn from(fault: Diagnostic) -> Self {
        Self(vec![fault])
    }
}

/// The inner object of an HTTP error response. `Diagnostic::object` is named `what` here.
#[derive(Serialize, Deserialize)]
struct ErrorBody {
    code: ErrorCode,
    what: String,
    found: Redactable,
    expected: String,
    fix: Redactable,
    #[serde(default)]
    faults: Vec<Diagnostic>,
}

/// Writes the `error` object of an HTTP response: the first fault's fields, plus all faults under `faults`.
impl Serialize for Diagnostics {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let first = self.primary().clone();
        ErrorBody {
            code: first.code,
            what: first.object,
            found: first.found,
            expected: first.expected,
            fix: first.fix.sentence(),
            faults: self.0.clone(),
        }
        .serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Diagnostics {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let body = ErrorBody::deserialize(deserializer)?;
        if !body.faults.is_empty() {
            return Ok(Self(body.faults));
        }
        Ok(Diagnostic::new(body.code, body.what, body.found, body.expected, body.fix).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> Diagnostics {
        Diagnostics(vec![
            Diagnostic::new(
                ErrorCode::JobFileSyntax,
                "`link.rat` at 3:1",
                "unknown key",
                "one of `rate`",
                "write `rate`",
            ),
            Diagnostic::new(
                ErrorCode::JobFileUnknownKey,
                "`source.port` at 9:8",
                "`0`",
                "1 to 65535",
                "port = 3306",
            ),
        ])
    }

    #[test]
    fn displays_one_fault_per_line() {
        assert_eq!(
            example().to_string(),
            "PEER1101 `link.rat` at 3:1\n  found:    unknown key\n  expected: one of `rate`\n  fix:      write `rate`\n\
             PEER1102 `source.port` at 9:8\n  found:    `0`\n  expected: 1 to 65535\n  fix:      port = 3306"
        );
    }

    #[test]
    fn json_error_body_round_trips() {
        let json = serde_json::to_value(example()).unwrap();
        assert_eq!(json["code"], "PEER1101");
        assert_eq!(json["what"], "`link.rat` at 3:1");
        assert_eq!(json["faults"].as_array().map(Vec::len), Some(2));
        let back: Diagnostics = serde_json::from_value(json).expect("reads back");
        assert_eq!(back, example());
    }

    #[test]
    fn fault_without_expected_value_shows_problem() {
        let fault = Diagnostic::new(ErrorCode::SecretMissing, "secret `a`", "it does not exist", "", "create it");
        assert_eq!(
            fault.to_string(),
            "PEER2082 secret `a`\n  problem:  it does not exist\n  fix:      create it"
        );
    }
}
