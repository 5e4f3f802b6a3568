//! The state of a conversion: the job.toml being generated, and the warnings and faults found in the DTLE file.

use peer_replication::check::finding::Check;
use peer_replication::diagnostic::{Diagnostic, Diagnostics, ErrorCode};
use peer_replication::job::job_file::JobFile;

/// Maximum number of faults to list. A file with more warnings than this is refused.
const FINDINGS_MAX: usize = 1000;

#[derive(Debug, Default)]
pub(super) struct Conversion {
    pub file: JobFile,
    /// The options that have no effect, each as its line, its name and the reason.
    ignored: Vec<(usize, String, String)>,
    faults: Vec<(usize, Diagnostic)>,
    /// Whether messages include line numbers. False for a one-line job, because the `nomad` command sends a job as one line of
    /// JSON, whose line number says nothing about the user's file.
    cites_lines: bool,
}

impl Conversion {
    pub(super) fn new(text: &str) -> Self {
        Self {
            cites_lines: text.trim_end().contains('\n'),
            ..Self::default()
        }
    }

    /// Reports an option that has no effect.
    pub(super) fn ignore(&mut self, line: usize, option: &str, reason: &str) {
        if self.ignored.len() < FINDINGS_MAX {
            self.ignored.push((line, option.to_owned(), reason.to_owned()))
        } else {
            self.refuse(line, option, reason, "remove the options that have no effect")
        }
    }

    /// Refuses the job because of an unsupported option. Ignoring the option would make the job replicate different data or run
    /// on different peers.
    pub(super) fn refuse(&mut self, line: usize, option: &str, found: &str, fix: &str) {
        self.fault(ErrorCode::JobFileInvalidValue, line, option, found, fix);
    }

    pub(super) fn fault(&mut self, code: ErrorCode, line: usize, option: &str, found: &str, fix: &str) {
        if self.faults.len() >= FINDINGS_MAX {
            return;
        }
        let object = option_at(option, line, self.cites_lines);
        self.faults.push((line, Diagnostic::new(code, object, found, "", fix)));
    }

    /// Returns the generated job.toml, a mapping from its lines to those of the DTLE file, and the warnings.
    pub(super) fn finish(mut self) -> Result<(String, Vec<usize>, Vec<Diagnostic>), Diagnostics> {
        if self.file.is_full() {
            self.refuse(
                1,
                "job",
                "the job has too many names, or its names are too long",
                "split the job",
            );
        }
        self.faults.sort_by_key(|(line, _)| *line);
        Diagnostics(self.faults.into_iter().map(|(_, fault)| fault).collect()).or(())?;
        self.ignored.sort();
        self.ignored.dedup();
        let mut head = JobFile::default();
        let mut notes = Vec::new();
        head.comment(
            "Converted from a DTLE job file. If another job also writes to one of these tables, add merge = true to that table's \
             [[tables]] entry.",
        );
        for (line, option, reason) in self.ignored {
            head.comment(&format!("Line {line}, {option}: {reason}."));
            notes.push(
                Check::new(ErrorCode::ImportedJobDiffers, &option_at(&option, line, self.cites_lines)).warn(reason, "", ""),
            );
        }
        let (head, head_origins) = head.render();
        let (body, origins) = self.file.render();
        let mut origins = [head_origins, origins].concat();
        if !self.cites_lines {
            origins.fill(0);
        }
        Ok((head + &body, origins, notes))
    }
}

fn option_at(option: &str, line: usize, cites_lines: bool) -> String {
    if cites_lines {
        format!("`{option}` at line {line}")
    } else {
        format!("`{option}`")
    }
}
