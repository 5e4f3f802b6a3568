//! Decides how a topic catches up with a table whose rows have changed without records (docs/algorithms/reconciliation.md).
//!
//! `table_changes` finds the changes, and `event_plan` combines the decisions for all tables of an event.

use peer_replication::stream::{CopyRow, ExistingRowsAction, RowEffect, TopicRepair};
use peer_schema::sql::name::TableName;

use crate::format::error::FormatError;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChangeCause {
    /// The table has joined the job, and is to be copied.
    Joined,
    /// Like `Joined`, for a table with a key whose topic has rows from the job or its predecessor.
    Rejoined,
    /// A statement has created the table, whose topic may have the rows of a predecessor.
    Created,
    /// `peer resync`.
    Requested,
    /// An update of the table's rule, or of the encoding.
    Updated,
    /// A statement, or the changes before the start of a job without a copy.
    Statement,
    /// A statement that may have given some rows other key values.
    ConvertedKey,
    Truncated,
    /// The table's rows now belong in another topic, or under another name.
    Moved,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UnloggedChange {
    /// The table's name on the source after the event.
    pub table: TableName,
    pub cause: ChangeCause,
    pub effect: RowEffect,
    /// The table's copy before the event.
    pub earlier: Option<CopyRow>,
    /// Whether the record key identifies a row after the event.
    pub has_key: bool,
    /// Whether the topic's records of the table, if there are any, have such a key.
    pub had_key: bool,
    /// Why consumers would misread the topic, if it has records and the job has not accepted that.
    pub fault: Option<FormatError>,
}

/// What the decision needs to know about the job and the table's topic.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TopicCircumstances {
    pub job_has_copy: bool,
    pub has_records: bool,
    /// Whether the job could delete none of the topic's keys anyway, because it keeps deleted rows.
    pub keeps_rows: bool,
    pub is_shared: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Treatment {
    Nothing,
    /// All rows are published, as for a new table.
    Copy,
    /// Like `Copy`, after a record that tells consumers to discard the table's rows.
    Replace,
    /// The table is marked for a reconciliation, or as stale.
    Reconcile(TopicRepair),
}

impl UnloggedChange {
    /// Whether consumers have rows that no delete can reach.
    pub(crate) fn strands_rows(&self, on: TopicCircumstances) -> bool {
        let is_new = self.is_first_copy() || self.cause == ChangeCause::Created;
        on.has_records && !on.keeps_rows && !(self.has_key && self.had_key) && !(is_new && on.is_shared)
    }

    pub(crate) fn treatment(&self, on: TopicCircumstances) -> Treatment {
        let earlier = self.earlier.as_ref();
        let is_first_copy = self.is_first_copy();
        let is_partial = !on.job_has_copy
            && !matches!(
                self.cause,
                ChangeCause::Joined | ChangeCause::Rejoined | ChangeCause::Created | ChangeCause::Requested
            )
            && earlier.is_none_or(|row| row.reconciliation.is_partial);
        if is_first_copy && (!on.has_records || on.is_shared && self.cause != ChangeCause::Rejoined) {
            return Treatment::Copy;
        }
        if self.cause == ChangeCause::Created && (!on.has_records || on.is_shared || on.keeps_rows || !self.has_key) {
            return Treatment::Nothing;
        }
        let is_copying = earlier.is_some_and(|row| !row.is_done && row.old_rows.is_none());
        if self.cause == ChangeCause::Truncated && (on.keeps_rows || !self.has_key) {
            return Treatment::Nothing;
        }
        if !self.has_key {
            return match (is_partial, on.has_records) {
                (true, _) => Treatment::Nothing,
                (false, true) => Treatment::Replace,
                (false, false) => Treatment::Copy,
            };
        }
        let open = earlier.filter(|row| row.is_reconciling() || row.reconciliation.is_stale);
        let open = open.map(|row| row.reconciliation);
        let effect = open.map_or(self.effect, |open| open.effect.max(self.effect));
        let is_requested = matches!(
            self.cause,
            ChangeCause::Joined | ChangeCause::Rejoined | ChangeCause::Requested | ChangeCause::Updated
        ) || is_copying
            || open.is_some_and(|open| open.is_requested && !open.is_stale);
        // The old keys would be deleted, and their rows would count as missing under the new ones.
        let would_lose_rows =
            is_partial && (effect == RowEffect::Keys || matches!(self.cause, ChangeCause::Moved | ChangeCause::ConvertedKey));
        let stays_stale = open.is_some_and(|open| open.is_stale) && (is_partial || !is_requested);
        Treatment::Reconcile(TopicRepair {
            effect,
            is_requested,
            is_partial,
            is_stale: would_lose_rows || stays_stale,
            is_deferred: true,
        })
    }

    /// Whether the job has yet to publish the table's first row.
    fn is_first_copy(&self) -> bool {
        let has_not_begun = |row: &CopyRow| !row.is_done && row.old_rows.is_none() && row.rows == 0 && row.cursor.is_none();
        matches!(self.cause, ChangeCause::Joined | ChangeCause::Rejoined) || self.earlier.as_ref().is_some_and(has_not_begun)
    }
}

impl Treatment {
    /// Returns the table's copy with this treatment; `None` if it stays as it is.
    pub(crate) fn apply(self, table: &TableName, current: Option<&CopyRow>) -> Option<CopyRow> {
        let mut row = CopyRow::started(table.clone(), current.and_then(|row| row.rows_estimate));
        row.since = current.map(|row| row.since.clone()).unwrap_or_default();
        match self {
            Self::Nothing => return None,
            Self::Copy | Self::Replace => {}
            Self::Reconcile(reconciliation) => {
                row.old_rows = ExistingRowsAction::Published;
                row.is_done = reconciliation.is_stale;
                row.reconciliation = reconciliation;
            }
        }
        Some(row)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const USUAL: TopicCircumstances = TopicCircumstances {
        job_has_copy: true,
        has_records: true,
        keeps_rows: false,
        is_shared: false,
    };

    fn change(cause: ChangeCause, effect: RowEffect, earlier: Option<CopyRow>) -> UnloggedChange {
        UnloggedChange {
            table: TableName::new("s", "t"),
            cause,
            effect,
            earlier,
            has_key: true,
            had_key: true,
            fault: None,
        }
    }

    /// Returns the table's copy after these events, of which none has been reconciled.
    fn after(events: &[(ChangeCause, RowEffect)], on: TopicCircumstances) -> CopyRow {
        let next = |earlier: Option<CopyRow>, (cause, effect): &(ChangeCause, RowEffect)| {
            let change = change(*cause, *effect, earlier.clone());
            change.treatment(on).apply(&change.table, earlier.as_ref())
        };
        events.iter().fold(None, next).unwrap()
    }

    #[test]
    fn later_event_does_not_weaken_an_open_reconciliation() {
        let row = after(
            &[
                (ChangeCause::Requested, RowEffect::Keys),
                (ChangeCause::Statement, RowEffect::Values),
            ],
            USUAL,
        );
        assert!(row.is_reconciling() && row.reconciliation.is_requested);
        assert_eq!(row.reconciliation.effect, RowEffect::Keys);
    }

    #[test]
    fn job_without_a_copy_publishes_missing_rows_only_on_request() {
        let on = TopicCircumstances {
            job_has_copy: false,
            ..USUAL
        };
        assert!(
            after(&[(ChangeCause::Updated, RowEffect::Rows)], on)
                .reconciliation
                .is_partial
        );
        let rekeyed = [
            (ChangeCause::Statement, RowEffect::Keys),
            (ChangeCause::Updated, RowEffect::Rows),
            (ChangeCause::Requested, RowEffect::Rows),
        ];
        assert!(after(&rekeyed[..2], on).reconciliation.is_stale);
        let requested = after(&rekeyed, on);
        assert!(requested.is_reconciling() && !requested.reconciliation.is_partial);
    }

    #[test]
    fn copy_into_a_topic_with_records_is_a_reconciliation() {
        let joined = change(ChangeCause::Joined, RowEffect::Rows, None);
        assert!(matches!(joined.treatment(USUAL), Treatment::Reconcile(_)));
        assert_eq!(
            joined.treatment(TopicCircumstances {
                has_records: false,
                ..USUAL
            }),
            Treatment::Copy
        );
        assert_eq!(
            joined.treatment(TopicCircumstances {
                is_shared: true,
                ..USUAL
            }),
            Treatment::Copy
        );
    }

    #[test]
    fn table_without_a_key_strands_only_rows_that_were_published() {
        let keyless = UnloggedChange {
            has_key: false,
            ..change(ChangeCause::Statement, RowEffect::Values, None)
        };
        assert!(keyless.strands_rows(USUAL));
        assert!(!keyless.strands_rows(TopicCircumstances {
            has_records: false,
            ..USUAL
        }));
        assert_eq!(keyless.treatment(USUAL), Treatment::Replace);
    }
}
