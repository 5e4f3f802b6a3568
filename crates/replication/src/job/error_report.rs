//! An occurrence of an error in a running job: its diagnostics, its time and its count.

use serde::{Deserialize, Serialize};

use crate::diagnostic::redactable::Redactable;
use crate::diagnostic::{Action, Diagnostic, Diagnostics, Disposition, ErrorCode};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "ReportJson", into = "ReportJson")]
pub struct ErrorReport {
    /// When the error occurred, by the reporting peer's wall clock, as RFC 3339 UTC.
    pub at: String,
    pub class: Disposition,
    /// Never empty. Preflight checks may find several problems at once.
    pub diagnostics: Diagnostics,
    /// How often the error has occurred; `None` if only once.
    pub repeated: Option<ErrorRepetition>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorRepetition {
    pub times: u64,
    pub since: String,
}

impl ErrorReport {
    pub fn new(at: String, class: Disposition, diagnostics: impl Into<Diagnostics>) -> Self {
        Self {
            at,
            class,
            diagnostics: diagnostics.into(),
            repeated: None,
        }
    }

    pub fn code(&self) -> ErrorCode {
        self.diagnostics.primary().code
    }

    /// Describes all problems on one line.
    pub fn text(&self) -> Redactable {
        self.diagnostics.one_line()
    }

    /// Whether both reports describe the same error. The copy in a job's record may be abridged.
    pub fn is_same(&self, other: &Self) -> bool {
        self.code() == other.code() && (self.diagnostics == other.diagnostics || self.at == other.at)
    }

    pub fn since(&self) -> &str {
        self.repeated.as_ref().map_or(&self.at, |repeated| &repeated.since)
    }

    pub fn times(&self) -> u64 {
        self.repeated.as_ref().map_or(1, |repeated| repeated.times)
    }

    /// Appends this error to `errors`. If the list already contains the same error, the existing entry moves to the end and its
    /// count increases.
    pub fn add_to(mut self, errors: &mut Vec<Self>) {
        if let Some(at) = errors.iter().position(|known| known.diagnostics == self.diagnostics) {
            let known = errors.remove(at);
            self.repeated = Some(ErrorRepetition {
                times: known.times() + self.times(),
                since: known.since().min(self.since()).to_owned(),
            });
            self.at = known.at.max(self.at);
        }
        errors.push(self);
    }
}

/// The JSON form, which renders the diagnostics for clients that only display them.
#[derive(Serialize, Deserialize)]
struct ReportJson {
    at: String,
    class: Disposition,
    code: ErrorCode,
    text: Redactable,
    /// The first sentence of `text`, if it has more.
    #[serde(skip_serializing_if = "Option::is_none")]
    summary: Option<Redactable>,
    #[serde(skip_serializing_if = "Option::is_none")]
    gtid: Option<String>,
    #[serde(flatten)]
    fix: Action,
    /// Absent if `code`, `text` and `fix` are all that is known.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    faults: Vec<Diagnostic>,
    #[serde(skip_serializing_if = "Option::is_none")]
    repeated: Option<ErrorRepetition>,
}

impl ReportJson {
    fn plain_diagnostic(&self) -> Diagnostic {
        Diagnostic::stating(self.code, "job", &self.text, self.fix.clone())
    }
}

impl From<ErrorReport> for ReportJson {
    fn from(report: ErrorReport) -> Self {
        let primary = report.diagnostics.primary();
        let has_more = report.diagnostics.0.len() > 1 || !primary.detail.is_empty();
        let mut json = Self {
            text: report.text(),
            at: report.at,
            class: report.class,
            code: primary.code,
            summary: has_more.then(|| primary.sentence()),
            gtid: primary.subjects.transaction.clone(),
            fix: primary.fix.clone(),
            faults: Vec::new(),
            repeated: report.repeated,
        };
        if report.diagnostics.0 != [json.plain_diagnostic()] {
            json.faults = report.diagnostics.0;
        }
        json
    }
}

impl From<ReportJson> for ErrorReport {
    fn from(mut json: ReportJson) -> Self {
        if json.faults.is_empty() {
            json.faults.push(json.plain_diagnostic());
        }
        Self {
            repeated: json.repeated,
            ..Self::new(json.at, json.class, Diagnostics(json.faults))
        }
    }
}
