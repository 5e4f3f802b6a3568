//! One line of `peer check`: what was checked, what was found, what was expected, and the SQL that fixes it.
//!
//! Created by `peer_mysql::preflight`, sent to the peer that requested the check, and printed by `commands::job::check`.

use serde::{Deserialize, Serialize};

use crate::diagnostic::error_code::ErrorCode;
use crate::diagnostic::fault::{Fault, Faults};
use crate::diagnostic::redactable::Redactable;

/// The severity of a finding, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Severity {
    Ok,
    /// The job can run, but an operator should know about the finding.
    Warn,
    #[strum(serialize = "FAIL")]
    Fail,
}

impl Severity {
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    pub id: ErrorCode,
    pub severity: Severity,
    pub object: String,
    pub found: Redactable,
    pub expected: String,
    /// The statement or change that fixes the problem; empty if the check passed.
    pub fix: Redactable,
    /// A warning that nobody has to act on. `peer check` prints it, and `peer submit` does not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_advice: bool,
}

/// What is being checked: the code and the object that all outcomes of one check share.
#[derive(Clone, Copy, Debug)]
pub struct Check<'a> {
    id: ErrorCode,
    object: &'a str,
}

impl<'a> Check<'a> {
    pub const fn new(id: ErrorCode, object: &'a str) -> Self {
        Self { id, object }
    }

    pub fn ok(self, found: impl Into<String>) -> Finding {
        let found: String = found.into();
        self.finding(Severity::Ok, &found, &found, "")
    }

    pub fn warn(self, found: impl Into<Redactable>, expected: impl Into<String>, fix: impl Into<Redactable>) -> Finding {
        self.finding(Severity::Warn, found, expected, fix)
    }

    pub fn fail(self, found: impl Into<Redactable>, expected: impl Into<String>, fix: impl Into<Redactable>) -> Finding {
        self.finding(Severity::Fail, found, expected, fix)
    }

    pub fn finding(
        self,
        severity: Severity,
        found: impl Into<Redactable>,
        expected: impl Into<String>,
        fix: impl Into<Redactable>,
    ) -> Finding {
        Finding {
            id: self.id,
            severity,
            object: self.object.to_owned(),
            found: found.into(),
            expected: expected.into(),
            fix: fix.into(),
            is_advice: false,
        }
    }
}

impl Finding {
    #[must_use]
    pub fn into_advice(self) -> Self {
        Self { is_advice: true, ..self }
    }

    /// Converts a fault into a failed finding.
    pub fn from_fault(fault: Fault) -> Self {
        Check::new(fault.code, &fault.object).fail(fault.found, fault.expected, fault.fix)
    }

    pub fn fault(&self) -> Fault {
        Fault::new(self.id, &self.object, &self.found, &self.expected, &self.fix)
    }
}

/// Converts the findings with a severity of at least `least` into faults.
pub fn faults(findings: &[Finding], least: Severity) -> Faults {
    let bad = findings.iter().filter(|finding| finding.severity >= least);
    Faults(bad.map(Finding::fault).collect())
}
