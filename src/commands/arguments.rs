//! Arguments that several commands have: the name of a job, of a peer, of a table, and the text of a job.
//!
//! clap and serde read them with the same functions, so that the command line, the shell and HTTP refuse the same values.

use std::time::Duration;

use clap::Args;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

use crate::commands::error::CommandError;
use crate::config::cluster_rules::{LABEL_FORM, is_label};
use crate::config::job::parse_job;
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::ids::JobName;
use crate::core::job::spec::{DatabaseSpec, JobSpec};
use crate::core::size::parse_time;
use crate::core::table::schema::TableName;

/// Most bytes of a job's text. Guess: 256 KiB is some five thousand tables, and the job table keeps the text in memory.
pub const JOB_TEXT_BYTES_MAX: usize = 256 * 1024;

/// Longest part of a wrong name that an error repeats.
const SHOWN_CHARS_MAX: usize = 80;

/// Reads a field of an HTTP request with the value parser of its command-line argument, for `#[serde(deserialize_with)]`.
pub(crate) fn parse_field<'de, D: Deserializer<'de>, T>(
    deserializer: D,
    parse: fn(&str) -> Result<T, CommandError>,
) -> Result<T, D::Error> {
    parse(&String::deserialize(deserializer)?).map_err(|error| {
        let describe = |fault: &Fault| format!("invalid {}: {}, expected {}", fault.object, fault.found, fault.expected);
        D::Error::custom(String::from_iter(error.faults.0.first().map(describe)))
    })
}

/// Reads the name of a job.
///
/// # Errors
/// No job can be called so; the error has the rule.
pub fn job_name(name: &str) -> Result<JobName, CommandError> {
    let job = JobName(name.to_owned());
    if job.is_valid() {
        return Ok(job);
    }
    let (found, expected) = (format!("`{name:.SHOWN_CHARS_MAX$}`"), "[a-z0-9][a-z0-9_-]{0,63}");
    Err(CommandError::usage("job name", &found, expected, "see `jobs` for the names"))
}

/// Reads the name or id of a peer.
///
/// # Errors
/// No peer can be called so; the error has the rule.
pub fn peer_name(name: &str) -> Result<String, CommandError> {
    label_of("peer name", name, "see `members` for the names")
}

/// Reads a name that has the form of a label; `what` and `fix` go into the error.
pub(crate) fn label_of(what: &str, name: &str, fix: &str) -> Result<String, CommandError> {
    let unfit = || CommandError::usage(what, &format!("`{name:.SHOWN_CHARS_MAX$}`"), LABEL_FORM, fix);
    is_label(name).then(|| name.to_owned()).ok_or_else(unfit)
}

/// Reads the name of a table of a source, as it is called there.
///
/// # Errors
/// It has no schema.
pub fn table_name(text: &str) -> Result<TableName, CommandError> {
    match text.split_once('.') {
        Some((schema, table)) if !schema.is_empty() && !table.is_empty() => Ok(TableName::new(schema, table)),
        _ => Err(CommandError::usage(
            "--table",
            &format!("`{text}`"),
            "SCHEMA.TABLE",
            "name the table as it is called on the source",
        )),
    }
}

/// The text of a job.toml, and where it comes from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args, Serialize, Deserialize)]
#[serde(transparent)]
pub struct JobText {
    /// The job.toml; - reads standard input. In the shell <<EOF, then the text and a line EOF
    #[arg(value_name = "FILE")]
    #[serde(skip)]
    pub from: String,
    /// The text; empty until whoever read the arguments has read it too.
    #[arg(skip)]
    pub text: String,
    /// Source and target that count instead of those in the text, see `known_databases`.
    #[arg(skip)]
    #[serde(skip)]
    databases: Option<Box<(DatabaseSpec, DatabaseSpec)>>,
}

impl JobText {
    /// A text that is still to be read from there.
    pub fn from_argument(from: &str) -> Self {
        Self {
            from: from.to_owned(),
            ..Self::default()
        }
    }

    /// Lets the job have the databases of this one, whose passwords the caller need not know.
    pub fn take_databases_of(&mut self, spec: &JobSpec) {
        self.databases = Some(Box::new((spec.source.endpoint.clone(), spec.sink.endpoint().clone())));
    }

    /// The line that ends the text in the shell: `EOF` for `<<EOF`. `None` if the text is not typed there.
    pub fn end_line(&self) -> Option<&str> {
        let end = self.from.strip_prefix("<<")?.trim_matches(['\'', '"']);
        (!end.is_empty()).then_some(end)
    }

    /// The name that the text gives its job, whether or not the rest is one; `None` if it gives none.
    pub fn job_name(&self) -> Option<JobName> {
        let table: toml::Table = self.text.parse().ok()?;
        job_name(table.get("name")?.as_str()?).ok()
    }

    /// Reads the job, on a thread for what blocks: its patterns are compiled, which may take a while.
    ///
    /// # Errors
    /// Everything that is wrong with the text.
    pub async fn parse(self) -> Result<JobSpec, CommandError> {
        let text = self.text;
        let read = tokio::task::spawn_blocking(move || parse_job(&text)).await;
        let read = read.expect("reading does not panic, and nobody cancels it");
        let mut spec = read.map_err(CommandError::invalid)?;
        if let Some(databases) = self.databases {
            (spec.source.endpoint, *spec.sink.endpoint_mut()) = *databases;
        }
        Ok(spec)
    }

    pub fn unfit(what: &str, found: String) -> CommandError {
        let expected = format!("a job.toml of at most {JOB_TEXT_BYTES_MAX} bytes");
        CommandError::invalid(Fault::new(
            ErrorCode::InvalidJobText,
            what,
            found,
            expected,
            "send the text of job.toml",
        ))
    }
}

pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    parse_time(text).ok_or_else(|| format!("`{text}` is not a time, expected one like `30 s` or `10m`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn job_names_keep_to_the_rule() {
        for good in ["a", "0", "orders-2_x", &"a".repeat(64)] {
            assert_eq!(job_name(good).expect(good).0, good);
        }
        for bad in ["", "-a", "Orders", "a/b", "ä", &"a".repeat(65)] {
            assert!(job_name(bad).is_err(), "{bad}");
        }
    }
}
