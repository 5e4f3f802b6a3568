//! A user-facing error: the rejected object, what was found, what was expected, and how to fix it.
//!
//! Created wherever something is refused (config, preflight, effect errors), and collected in `Faults` so that all errors are
//! reported together. `Display` prints a fault on a terminal, and HTTP responses carry it as JSON. A fault contains no secrets:
//! its creator replaces any password with `***`.

use std::fmt;

use itertools::Itertools;
use serde::{Deserialize, Serialize, Serializer};

use crate::diagnostic::error_code::ErrorCode;
use crate::diagnostic::redactable::Redactable;
use crate::redactable;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    pub code: ErrorCode,
    /// The rejected object: a key with its line and column, a table, a peer or a server.
    pub object: String,
    pub found: Redactable,
    pub expected: String,
    /// How to fix the fault, including a working value or statement.
    pub fix: Redactable,
}

impl Fault {
    pub fn new(
        code: ErrorCode,
        object: impl Into<String>,
        found: impl Into<Redactable>,
        expected: impl Into<String>,
        fix: impl Into<Redactable>,
    ) -> Self {
        Self {
            code,
            object: object.into(),
            found: found.into(),
            expected: expected.into(),
            fix: fix.into(),
        }
    }

    /// Formats the fault on one line, without its code and fix.
    pub fn one_line(&self) -> Redactable {
        let Self { object, expected, .. } = self;
        if expected.is_empty() {
            redactable!("{object}: {}", self.found)
        } else {
            redactable!("{object}: found {}, expected {expected}", self.found)
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.code, self.object)?;
        let finding = if self.expected.is_empty() { "problem" } else { "found" };
        for (label, text) in [(finding, &*self.found), ("expected", &*self.expected), ("fix", &*self.fix)] {
            if !text.is_empty() {
                write!(f, "\n  {:<9} {}", format!("{label}:"), text.replace('\n', "\n            "))?;
            }
        }
        Ok(())
    }
}

impl std::error::Error for Fault {}

/// All faults of one object, in the order in which they were found. Never empty when used as an error.
#[derive(Clone, Debug, Default, PartialEq, Eq, thiserror::Error)]
#[error("{}", .0.iter().format("\n"))]
pub struct Faults(pub Vec<Fault>);

impl Faults {
    pub fn push(&mut self, fault: Fault) {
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

impl From<Fault> for Faults {
    fn from(fault: Fault) -> Self {
        Self(vec![fault])
    }
}

/// The inner object of an HTTP error response. `Fault::object` is named `what` here.
#[derive(Serialize, Deserialize)]
struct ErrorBody {
    code: ErrorCode,
    what: String,
    found: Redactable,
    expected: String,
    fix: Redactable,
    #[serde(default)]
    faults: Vec<Fault>,
}

/// Writes the `error` object of an HTTP response: the first fault's fields, plus all faults under `faults`.
impl Serialize for Faults {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let none = || Fault::new(ErrorCode::Unknown(0), "", "", "", "");
        let first = self.0.first().cloned().unwrap_or_else(none);
        ErrorBody {
            code: first.code,
            what: first.object,
            found: first.found,
            expected: first.expected,
            fix: first.fix,
            faults: self.0.clone(),
        }
        .serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Faults {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let body = ErrorBody::deserialize(deserializer)?;
        if !body.faults.is_empty() {
            return Ok(Self(body.faults));
        }
        Ok(Fault::new(body.code, body.what, body.found, body.expected, body.fix).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> Faults {
        Faults(vec![
            Fault::new(
                ErrorCode::JobFileSyntax,
                "`link.rat` at 3:1",
                "unknown key",
                "one of `rate`",
                "write `rate`",
            ),
            Fault::new(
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
        let back: Faults = serde_json::from_value(json).expect("reads back");
        assert_eq!(back, example());
    }

    #[test]
    fn fault_without_expected_value_shows_problem() {
        let fault = Fault::new(ErrorCode::SecretMissing, "secret `a`", "it does not exist", "", "create it");
        assert_eq!(
            fault.to_string(),
            "PEER2082 secret `a`\n  problem:  it does not exist\n  fix:      create it"
        );
    }
}
