//! One line of `peer check`: what was looked at, what was found, what would be right, and the SQL that makes it so.
//!
//! Made by `mysql::preflight`, travels to whoever asked, printed by `admin`.

use serde::{Deserialize, Serialize};

use crate::core::error_code::ErrorCode;
use crate::core::fault::{Fault, Faults};
use crate::core::redactable::Redactable;

/// How bad it is, the mildest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    Ok,
    /// The job runs; an operator should know.
    Warn,
    Fail,
}

impl Severity {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warn => "warn",
            Self::Fail => "FAIL",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    pub id: ErrorCode,
    pub severity: Severity,
    pub object: String,
    pub found: Redactable,
    pub expected: String,
    /// The statement or the change that makes it right; empty when it is.
    pub fix: Redactable,
}

impl Finding {
    pub fn ok(id: ErrorCode, object: impl Into<String>, found: impl Into<String>) -> Self {
        let found: String = found.into();
        Self {
            id,
            severity: Severity::Ok,
            object: object.into(),
            expected: found.clone(),
            found: found.into(),
            fix: Redactable::default(),
        }
    }

    pub fn bad(
        severity: Severity,
        id: ErrorCode,
        object: impl Into<String>,
        found: impl Into<Redactable>,
        expected: impl Into<String>,
        fix: impl Into<Redactable>,
    ) -> Self {
        Self {
            id,
            severity,
            object: object.into(),
            found: found.into(),
            expected: expected.into(),
            fix: fix.into(),
        }
    }

    /// A refusal of the job as a finding that fails.
    pub fn of_fault(fault: Fault) -> Self {
        Self::bad(
            Severity::Fail,
            fault.code,
            fault.object,
            fault.found,
            fault.expected,
            fault.fix,
        )
    }

    pub fn fault(&self) -> Fault {
        Fault {
            code: self.id,
            object: self.object.clone(),
            found: self.found.clone(),
            expected: self.expected.clone(),
            fix: self.fix.clone(),
        }
    }
}

/// The findings of at least this severity, as a refusal.
pub fn faults(findings: &[Finding], least: Severity) -> Faults {
    let bad = findings.iter().filter(|finding| finding.severity >= least);
    Faults(bad.map(Finding::fault).collect())
}
