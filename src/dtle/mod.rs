//! Converts DTLE's job files, which are Nomad jobs in HCL or JSON, to job.toml (docs/guides/dtle.md).
//!
//! `hcl` and `document` parse the two syntaxes into one tree, which has the structure of Nomad's JSON. `placement` and `options`
//! generate job.toml from that tree, and `config::job` validates the result like any other job file. Nothing here opens a file or
//! a connection.

mod conversion;
mod document;
mod hcl;
mod options;
mod placement;
mod tables;
#[cfg(test)]
mod tests;
mod two_way;

use std::sync::LazyLock;

use peer_replication::diagnostic::{Diagnostic, Diagnostics};
use peer_replication::job::{JobSpec, StartPoint};
use regex::Regex;
use tokio_util::sync::CancellationToken;

use crate::config::job::parse_converted_job;
use crate::dtle::conversion::Conversion;
use crate::dtle::document::{DocumentNode, Fields};
pub(crate) use crate::dtle::placement::side_of;
use crate::dtle::two_way::Direction;
pub(crate) use crate::dtle::two_way::REVERSE_SUFFIX;

/// A DTLE job, converted to a `peer` job.
#[derive(Debug)]
pub(crate) struct ImportedJob {
    pub spec: JobSpec,
    /// job.toml, with a comment wherever the meaning differs. It contains the passwords of the original.
    pub text: String,
    /// The options that have no effect, each with its line.
    pub notes: Vec<Diagnostic>,
    /// The name under which DTLE stores the job's position.
    pub dtle_name: String,
    /// The job in the opposite direction; `None` unless the file has `TwoWaySync`.
    pub reverse: Option<Box<ImportedJob>>,
}

/// Whether a text is a Nomad job instead of TOML.
pub(crate) fn is_nomad_job(text: &str) -> bool {
    static JOB_BLOCK: LazyLock<Regex> = LazyLock::new(|| Regex::new(r#"(?m)^\s*job\s+("|\w)"#).expect("a valid pattern"));
    is_json(text) || JOB_BLOCK.is_match(strip_bom(text)) && text.parse::<toml::Table>().is_err()
}

/// Returns the ID of a Nomad job, whether or not the rest can be converted.
pub(crate) fn job_id(text: &str) -> Option<String> {
    let job = read(text).ok()?;
    ["ID", "Name"].into_iter().find_map(|key| job.get(key)?.as_text())
}

/// Converts a job. `start` replaces the starting point in the file, in both directions of a two-way job.
///
/// # Errors
/// Every fault of the file, with its line.
pub(crate) fn import(text: &str, start: Option<&StartPoint>) -> Result<ImportedJob, Diagnostics> {
    import_until(text, start, &CancellationToken::new())
}

/// Like [`import`], but fails early once `cancel` is cancelled.
pub(crate) fn import_until(
    text: &str,
    start: Option<&StartPoint>,
    cancel: &CancellationToken,
) -> Result<ImportedJob, Diagnostics> {
    let job = read(text)?;
    let mut forward = convert(text, &job, Direction::Forward, start, cancel)?;
    if forward.spec.has_loop_guard() {
        forward.reverse = Some(Box::new(convert(text, &job, Direction::Reverse, start, cancel)?));
    }
    Ok(forward)
}

fn convert(
    text: &str,
    job: &DocumentNode,
    direction: Direction,
    start: Option<&StartPoint>,
    cancel: &CancellationToken,
) -> Result<ImportedJob, Diagnostics> {
    let mut conversion = Conversion::new(text);
    let mut fields = Fields::new(job, &mut conversion);
    let id = fields.text("ID", &mut conversion);
    let name = fields.text("Name", &mut conversion);
    let Some(id) = id.or(name.clone()) else {
        return Err(document::syntax_fault(job.line, "the job has neither `ID` nor `Name`").into());
    };
    conversion.file.at(id.line).key("name", direction.job_name(&id.value));
    let tasks = placement::convert_job(&mut fields, &mut conversion);
    if let Some(tasks) = tasks {
        options::convert(tasks, &id.value, direction, start, &mut conversion);
    }
    let (text, origins, notes) = conversion.finish()?;
    let spec = parse_converted_job(&text, origins, cancel).map_err(with_key_note)?;
    let imported = match direction {
        Direction::Forward => placement::stored_form(job, &id.value),
        Direction::Reverse => id.value.as_str().into(),
    };
    Ok(ImportedJob {
        spec: JobSpec {
            imported: Some(imported),
            ..spec
        },
        text,
        notes,
        dtle_name: direction.job_name(&name.unwrap_or(id).value),
        reverse: None,
    })
}

/// Adds a note to faults found in the converted job. The note explains that they refer to job.toml keys, which do not appear in
/// the user's DTLE file.
fn with_key_note(faults: Diagnostics) -> Diagnostics {
    faults
        .map(|fault| fault.with_detail("keys are shown as in job.toml; docs/guides/dtle.md lists the corresponding DTLE options"))
}

fn read(text: &str) -> Result<DocumentNode, Diagnostic> {
    if is_json(text) {
        document::read_json(strip_bom(text))
    } else {
        hcl::read(strip_bom(text))
    }
}

fn is_json(text: &str) -> bool {
    strip_bom(text).trim_start().starts_with('{')
}

/// Removes the byte order mark that Windows editors write.
fn strip_bom(text: &str) -> &str {
    text.trim_start_matches('\u{feff}')
}
