//! Whether all rows in a job's target tables belong to jobs. Only then may someone other than an admin decide what is written to
//! those tables.
//!
//! A sink starts to write to a table only if the table is empty, or if the meta schema records another writer for it. The sink
//! checks this whenever it takes on a table, which may be long after the job was submitted. A job that waives the check may meet
//! rows that no job owns, and so may every job that later shares a table with it.

use peer_replication::job::{ExistingTable, JobSpec, MysqlSink, StartPoint};

/// What a job does with a target table that has rows of its own. A variant holds the setting that is responsible.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExistingRows {
    /// The job stops, and the table is unchanged.
    Refused,
    /// The job removes what the table has, and then owns all of its rows.
    Removed(&'static str),
    /// The job writes among the rows.
    Kept(&'static str),
}

impl ExistingRows {
    pub fn of(spec: &JobSpec) -> Self {
        spec.sink.as_mysql().map_or(Self::Refused, |sink| Self::of_mysql(spec, sink))
    }

    fn of_mysql(spec: &JobSpec, sink: &MysqlSink) -> Self {
        if spec.selection.rules.iter().any(|rule| rule.merge) {
            return Self::Kept("`merge`");
        }
        if spec
            .selection
            .rules
            .iter()
            .any(|rule| rule.transforms.add.values().any(|column| column.is_origin))
        {
            return Self::Kept("an origin column");
        }
        if !matches!(spec.source.start, StartPoint::Snapshot | StartPoint::SnapshotOnly) {
            return Self::Kept("a `start` that skips the copy");
        }
        match sink.existing_table {
            // A resynchronization leaves the rows that the job does not own.
            ExistingTable::Merge | ExistingTable::Sync => Self::Kept("`existing_table`"),
            ExistingTable::Truncate | ExistingTable::Drop => Self::Removed("`existing_table`"),
            ExistingTable::Empty if sink.drop_triggers => Self::Removed("`drop_triggers`"),
            ExistingTable::Empty => Self::Refused,
        }
    }

    /// Whether the job's tables may hold rows that no job has written.
    pub fn may_remain(self) -> bool {
        matches!(self, Self::Kept(_))
    }
}
