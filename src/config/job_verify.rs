//! `[verify]` of job.toml: continuous verification.
//!
//! Called by `config::job`, and implemented by `actors::verify::continuous`.

use std::time::Duration;

use peer_replication::verify::ContinuousSpec;

use crate::config::document::Section;
use crate::config::fault_list::FaultList;
use crate::config::job_policy::ms_or;

/// Bounds of `verify.rate`, in rows per second. The maximum keeps continuous verification a light background load. A manual
/// `peer verify` has no such limit.
const ROWS_PER_S: (u64, u64) = (10, 100_000);
/// Bounds of `verify.full_pass`.
const FULL_PASS: (Duration, Duration) = (Duration::from_secs(60), Duration::from_secs(90 * 86_400));

const MODES: [&str; 2] = ["continuous", "manual"];

/// Reads `[verify]`, or its short form `verify = "continuous"`. `None` if the job has neither, or says `manual`.
pub(crate) fn verify(root: &Section<'_, '_>, faults: &mut FaultList) -> Option<ContinuousSpec> {
    if root.node("verify")?.get_ref().as_str().is_some() {
        let mode = root.word("verify", &MODES, faults)?;
        return (mode.value == "continuous").then(ContinuousSpec::default);
    }
    let section = root.section("verify", &["mode", "rate", "full_pass"], faults);
    let mode = section.word("mode", &MODES, faults);
    let default = ContinuousSpec::default();
    let expected = format!(
        "rows per second from {} to {}, such as `5000 rows/s`",
        ROWS_PER_S.0, ROWS_PER_S.1
    );
    let parse = |text: &str| {
        let rows = text.trim().strip_suffix("rows/s")?.trim().parse().ok()?;
        (ROWS_PER_S.0..=ROWS_PER_S.1).contains(&rows).then_some(rows)
    };
    let rate = section.unit("rate", parse, &expected, "5000 rows/s", faults);
    let full_pass = section.time("full_pass", FULL_PASS, "7 d", faults);
    let spec = ContinuousSpec {
        rows_per_s: rate.as_ref().map_or(default.rows_per_s, |found| found.value),
        full_pass_ms: ms_or(full_pass.as_ref(), default.full_pass_ms),
    };
    mode.is_none_or(|mode| mode.value == "continuous").then_some(spec)
}
