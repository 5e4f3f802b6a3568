//! The last result of `peer verify`. It is stored in the job's record, so the `verify` rule needs no database and survives a
//! takeover.

use serde::{Deserialize, Serialize};

use crate::core::job::record::JobRecord;
use crate::core::job::register::Register;
use crate::core::verify::report::VerifyReport;

/// Whether source and target are known to differ. Any comparison can find a difference, but only a full comparison can clear it.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct VerifyVerdict {
    version: u64,
    differs: bool,
}

impl VerifyVerdict {
    /// Whether a comparison has found a difference in this job that has not been cleared since.
    pub(crate) fn differs(record: &JobRecord) -> bool {
        Self::of(record).is_some_and(|verdict| verdict.differs)
    }

    /// Returns the new verdict after a finished comparison; `None` if the verdict is unchanged.
    #[must_use]
    pub(crate) fn after(&self, report: &VerifyReport) -> Option<Self> {
        let is_of_all = report.order.tables.is_empty() && report.order.one_of <= 1;
        let is_complete = is_of_all && report.is_done && report.tables.iter().all(|table| table.failure.is_none());
        let differs = report.differences() > 0 || (self.differs && !is_complete);
        (differs != self.differs).then_some(Self {
            version: self.version + 1,
            differs,
        })
    }
}

impl Register for VerifyVerdict {
    const FIELD: &'static str = "verdict";

    fn version(&self) -> u64 {
        self.version
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_verification_does_not_clear_difference() {
        let is_cleared = |(is_done, one_of)| {
            let mut report = VerifyReport {
                is_done,
                ..VerifyReport::default()
            };
            report.order.one_of = one_of;
            VerifyVerdict {
                version: 1,
                differs: true,
            }
            .after(&report)
            .is_some()
        };
        assert_eq!([(true, 1), (true, 20), (false, 1)].map(is_cleared), [true, false, false]);
    }
}
