//! The jobs that a token applies to: comma-separated names, which may contain `*` and `?`.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ids::JobName;
use crate::text::glob::matches_glob;

/// Maximum length of a pattern, enough for a dozen names. The limit is low because each token stores a pattern, and all tokens
/// must fit in one message between peers.
const CHARS_MAX: usize = 200;

/// A pattern of job names. The default covers every job.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct JobPattern(String);

impl JobPattern {
    /// Parses a pattern. Returns `None` if any part could never match a valid job name.
    pub fn parse(text: &str) -> Option<Self> {
        let parts: Vec<&str> = text.split(',').map(str::trim).collect();
        let is_of_names = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '*' | '?');
        let is_fit = text.len() <= CHARS_MAX && parts.iter().all(|part| !part.is_empty() && part.chars().all(is_of_names));
        is_fit.then(|| Self(if parts == ["*"] { String::new() } else { parts.join(",") }))
    }

    /// Whether the pattern covers all jobs, including future ones.
    pub fn is_everything(&self) -> bool {
        self.0.is_empty()
    }

    pub fn covers(&self, job: &JobName) -> bool {
        self.is_everything() || self.0.split(',').any(|part| matches_glob(part, &job.0))
    }

    /// Returns `text`, which describes `job`, or a placeholder if the pattern does not cover that job.
    pub(crate) fn reveal<'a>(&self, job: &str, text: &'a str) -> &'a str {
        if self.covers(&JobName(job.to_owned())) {
            text
        } else {
            "(hidden)"
        }
    }
}

/// The pattern that covers every job is serialized as an empty string.
impl TryFrom<String> for JobPattern {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(if text.is_empty() { "*" } else { &text }).ok_or("invalid pattern of job names")
    }
}

impl fmt::Display for JobPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_everything() { "*" } else { &self.0 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_covers_only_matching_jobs() {
        let pattern = JobPattern::parse("shop-*, billing").expect("a pattern");
        for (job, expected) in [("shop-eu", true), ("billing", true), ("billing-2", false), ("shop", false)] {
            assert_eq!(pattern.covers(&JobName(job.into())), expected, "{job}");
        }
        assert_eq!(pattern.to_string(), "shop-*,billing");
        assert!(JobPattern::parse("*").expect("a pattern").is_everything());
        for bad in ["", "a,,b", "sh.op", "a b", "/x/"] {
            assert_eq!(JobPattern::parse(bad), None, "{bad}");
        }
    }
}
