//! Decides when `peer resync JOB` or an update of the job skips a backlog instead of applying it (docs/algorithms/resync.md#backlog).

use peer_schema::table::{OnDelete, SourceTable};

use crate::contract::holds_only_current_rows;
use crate::diagnostic::error_code::ErrorCode;
use crate::diagnostic::{Action, Diagnostic, Remedy};
use crate::job::spec::JobSpec;
use crate::scope::rule::TableRule;
use crate::scope::{JobScope, with_map};
use crate::stream::{Progress, ScopeChange, TransactionSet};

/// The errors that lie in the binary log or in the job's position, so that a job can continue only from a new position. After any
/// other, it keeps its position, because an archive or Kafka needs the changes in between.
const NEEDS_NEW_POSITION: [ErrorCode; 18] = [
    ErrorCode::InvalidTransform,
    ErrorCode::TargetPositionMoved,
    ErrorCode::UnreadableRow,
    ErrorCode::NotReplicable,
    ErrorCode::BrokenBinlogStream,
    ErrorCode::DdlFailed,
    ErrorCode::DdlPaused,
    ErrorCode::DdlNotSkippable,
    ErrorCode::HistoryChanged,
    ErrorCode::ProgressLost,
    ErrorCode::StatementForbidden,
    ErrorCode::SourceTable,
    ErrorCode::RowTooLarge,
    ErrorCode::XaTooLarge,
    ErrorCode::KafkaRejected,
    ErrorCode::KafkaFormat,
    ErrorCode::KafkaTransactionTooLarge,
    ErrorCode::KafkaDdlResultUnknown,
];

/// Whether an operator who resynchronizes a job that has stopped with this error thereby gives up its position.
pub fn needs_new_position(code: ErrorCode, remedy: Option<Remedy>) -> bool {
    match remedy {
        Some(Remedy::Resync) => true,
        Some(Remedy::ResyncTable | Remedy::ResyncKeepingPosition) => false,
        Some(Remedy::Automatic | Remedy::Approve | Remedy::Confirm | Remedy::Password | Remedy::Skip | Remedy::Unknown)
        | None => NEEDS_NEW_POSITION.contains(&code),
    }
}

/// Whether a job that meets this error in the backlog of `peer resync JOB` skips the rest of that backlog instead of stopping. No
/// operator has seen the error, so it must not be one that protects a mask or asks for a decision.
pub fn is_skipped_after(code: ErrorCode, remedy: Option<Remedy>, spec: &JobSpec, tables: &[SourceTable]) -> bool {
    let is_obstacle = match code {
        // Both sites must resolve concurrent changes in the same way.
        ErrorCode::RowConflict => !spec.has_loop_guard() || remedy.is_some(),
        ErrorCode::StatementRefused
        | ErrorCode::TargetTableMissing
        | ErrorCode::BinlogPurged
        | ErrorCode::Unsuitable
        | ErrorCode::UnreadableRow
        | ErrorCode::NotReplicable
        | ErrorCode::BrokenBinlogStream
        | ErrorCode::DdlFailed
        | ErrorCode::SourceTable
        | ErrorCode::RowTooLarge
        | ErrorCode::XaTooLarge => !remedy.is_some_and(Remedy::is_consent),
        _ => false,
    };
    // Only the statements in the backlog reveal where the values of a masked column have gone.
    is_obstacle && !spec.scope().has_masks() && is_replaceable(spec, tables)
}

/// A table whose backlog an update of the job would skip, although no operator has asked to resynchronize it.
#[derive(Debug)]
pub struct UpdateGap<'a> {
    pub known: &'a SourceTable,
    /// The source's current definition, under the new rules.
    pub present: &'a SourceTable,
    old_scope: &'a JobScope,
}

impl<'a> UpdateGap<'a> {
    pub fn all(change: &'a ScopeChange, before: &'a Progress) -> Vec<Self> {
        let Some(old_scope) = before.scope.as_ref().filter(|_| change.restart.is_none()) else {
            return Vec::new();
        };
        change
            .copied
            .iter()
            .filter(|by| !by.since.is_subset_of(before.executed.gtids()) && !old_scope.is_older(&change.scope, &by.table.name))
            .filter_map(|by| {
                Some(Self {
                    known: before.tables.iter().find(|known| known.name == by.table.name)?,
                    present: &by.table,
                    old_scope,
                })
            })
            .collect()
    }

    /// Returns the error that refuses the gap. `at_risk` describes what could be lost.
    pub fn error(&self, at_risk: &str) -> Diagnostic {
        // Undoing a new mask would send the values that it is meant to hide.
        let can_undo = self.known.transforms().mask == self.present.transforms().mask
            && with_map(self.present.clone(), &self.old_scope.selector(), &[]).is_ok();
        let fix = if can_undo {
            Action::edit_job("undo the change to this table's entry")
                .note("Repeat it after catching up. If this error recurs, resynchronize the table.")
        } else {
            Action::from(Remedy::ResyncTable).note("This skips the table's backlog. First save what only the target has.")
        };
        Diagnostic::new(
            ErrorCode::IncompatibleUpdate,
            format!("table {}", self.present.name),
            "that the update needs the source's current definition of the table, and so would skip the table's backlog",
            format!("no gap, because it could lose {at_risk}"),
            fix,
        )
        .with_table(self.present.target_name())
    }
}

/// Tells a corrupt binary log file from a faulty connection: only the file fails at the same place each time.
#[derive(Debug, Default)]
pub struct RepeatedDamage {
    last: Option<(Diagnostic, TransactionSet)>,
    reads: u32,
}

impl RepeatedDamage {
    const READS_MAX: u32 = 3;

    /// Counts an error that has ended a stream after the job had applied `position`.
    ///
    /// # Errors
    /// The log cannot be read beyond that position, so the job must stop.
    pub fn observe(&mut self, error: Diagnostic, position: &TransactionSet) -> Result<(), Diagnostic> {
        let current = Some((error.clone(), position.clone()));
        self.reads = match error.code {
            ErrorCode::BrokenBinlogStream if self.last == current => self.reads + 1,
            ErrorCode::BrokenBinlogStream => 1,
            _ => 0,
        };
        self.last = current;
        if self.reads < Self::READS_MAX {
            return Ok(());
        }
        Err(Diagnostic {
            fix: Remedy::Resync.into(),
            ..error
        })
    }
}

/// Whether the target only mirrors the source's current rows, so that a comparison has the same result as the backlog. The rules count
/// as well as `tables`, because the backlog may create tables.
fn is_replaceable(spec: &JobSpec, tables: &[SourceTable]) -> bool {
    let is_mirror = |rule: &TableRule| !rule.merge && rule.transforms.on_delete == OnDelete::Apply;
    spec.sink.as_mysql().is_some_and(|sink| sink.on_ddl.applies_all())
        && spec.selection.skip.is_empty()
        && spec.selection.rules.iter().all(is_mirror)
        && tables
            .iter()
            .all(|table| holds_only_current_rows(table) && table.transforms().mask.is_empty())
}

#[cfg(test)]
mod tests {
    use peer_schema::table::RowKind;

    use super::*;
    use crate::fixtures::spec;

    #[test]
    fn masks_and_approvals_still_stop_the_job() {
        let is_skipped = |code, remedy| is_skipped_after(code, remedy, &spec("orders"), &[]);
        assert!(is_skipped(ErrorCode::NotReplicable, Some(Remedy::Resync)));
        assert!(!is_skipped(ErrorCode::NotReplicable, Some(Remedy::Approve)));
        assert!(!is_skipped(ErrorCode::NotReplicable, Some(Remedy::Confirm)));
        for code in [ErrorCode::MaskAtRisk, ErrorCode::InvalidTransform, ErrorCode::DdlPaused] {
            assert!(!is_skipped(code, None), "{code:?}");
        }
    }

    #[test]
    fn only_three_identical_failures_in_a_row_mean_a_corrupt_log() {
        let first_stop = |reads: &[(ErrorCode, &str, u64)]| {
            let mut damage = RepeatedDamage::default();
            reads.iter().position(|&(code, found, last_applied)| {
                let error = Diagnostic::new(code, "binary log", found, "", "");
                let applied = format!("00000000-0000-0000-0000-000000000001:1-{last_applied}");
                let position = TransactionSet::parse(&applied).unwrap();
                damage.observe(error, &position).is_err()
            })
        };
        let broken = ErrorCode::BrokenBinlogStream;
        let same = (broken, "a wrong checksum", 5);
        let other_code = (ErrorCode::NotReplicable, "a wrong checksum", 5);
        let other_damage = (broken, "a short event", 5);
        let after_progress = (broken, "a wrong checksum", 6);
        assert_eq!(first_stop(&[same; 3]), Some(2));
        assert_eq!(first_stop(&[other_code; 3]), None);
        for other in [other_code, other_damage, after_progress] {
            assert_eq!(first_stop(&[same, same, other, same]), None, "{other:?}");
        }
    }

    #[test]
    fn archive_keeps_its_backlog() {
        let mut archive = spec("orders");
        archive.selection.skip.push(RowKind::Delete);
        assert!(!is_skipped_after(ErrorCode::NotReplicable, None, &archive, &[]));
    }
}
