//! Converts `TwoWaySync`. DTLE runs both directions in one job. Here, the file is converted once for each direction, and the two
//! jobs form a pair (docs/guides/dtle.md#two-way-jobs).

use serde_json::json;

use crate::dtle::conversion::Conversion;
use crate::dtle::document::Fields;

/// DTLE stores the position of the reverse direction under the job's name with this suffix.
pub(crate) const REVERSE_SUFFIX: &str = "_dtrev";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    Forward,
    /// From the file's target to its source.
    Reverse,
}

impl Direction {
    /// Returns the name of this direction's job, given the name of the DTLE job.
    pub(super) fn job_name(self, name: &str) -> String {
        match self {
            Self::Forward => name.to_owned(),
            Self::Reverse => format!("{name}{REVERSE_SUFFIX}"),
        }
    }
}

/// One direction of a file that has `TwoWaySync = true`.
pub(super) struct TwoWay<'a> {
    pub id: &'a str,
    pub direction: Direction,
    /// The line of `TwoWaySync`.
    pub line: usize,
}

impl TwoWay<'_> {
    /// Writes `start` for the reverse job, which never copies.
    pub(super) fn write_reverse_start(&self, options: &mut Fields<'_>, conversion: &mut Conversion) {
        match options.text("TwoWaySyncGtid", conversion) {
            Some(gtid) if !gtid.value.eq_ignore_ascii_case("auto") => {
                let set: String = gtid.value.split_whitespace().collect();
                conversion.file.at(gtid.line).key("start", json!({ "gtid": set }));
            }
            _ => conversion.file.at(self.line).key("start", "now"),
        }
    }

    /// Writes the loop guard and the conflict policy under `[sink]`. The tables must have been written.
    pub(super) fn write_sink(&self, makes_copy: bool, conversion: &mut Conversion) {
        if let Some(line) = conversion.file.origin_of(&["to", "columns"]) {
            conversion.refuse(
                line,
                "Tables",
                "a rename or a column map in a job with TwoWaySync, which uses the same table rules in both directions",
                "write a job.toml for each direction (docs/guides/two-way.md)",
            );
        }
        let reverse = Direction::Reverse.job_name(self.id);
        // `reverse_job` cannot be combined with filters. Without it, no policy keeps the two sites equal.
        let is_filtered = conversion.file.origin_of(&["where", "skip"]).is_some();
        let file = conversion.file.at(self.line);
        file.key("loop", "guard");
        let outcome = if is_filtered {
            "the jobs pause, because conflicts cannot be resolved with Where or SqlFilter"
        } else {
            let is_forward = self.direction == Direction::Forward;
            file.key("reverse_job", if is_forward { &reverse } else { self.id });
            file.key("on_conflict", "newest");
            "the later commit wins on both"
        };
        let mut note = format!(
            "runs as two jobs, {} and {reverse}. If both sites change a row concurrently, {outcome}",
            self.id
        );
        if makes_copy {
            note.push_str(". Do not write to the target until the copy has finished");
        }
        conversion.ignore(self.line, "TwoWaySync", &note);
    }

    /// Refuses `TwoWaySync` together with another option.
    pub(super) fn refuse(&self, option: &str, conversion: &mut Conversion) {
        let found = format!("two-way replication together with {option}");
        conversion.refuse(self.line, "TwoWaySync", &found, "remove one of them");
    }
}
