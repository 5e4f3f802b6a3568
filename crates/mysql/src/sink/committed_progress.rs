//! The committed state of a job: its progress, its recorded conflicts, and the transactions that an operator skipped.
//!
//! `committer` holds this state. It mirrors the rows on the target, and changes only when a commit is confirmed. It also supplies
//! any statements that a commit must run in addition to the progress update. For example, committing a skipped transaction also
//! writes a record of the skip.

use peer_replication::apply::Group;
use peer_replication::ids::Seq;
use peer_replication::job::skip::Skips;
use peer_replication::stream::{
    BinlogPosition, Chunk, CopyRow, Fingerprint, Origin, Position, Progress, ProgressEdit, TransactionId, TransactionSet,
};
use peer_schema::sql::name::TableName;
use peer_schema::table::{SchemaId, SourceTable, TargetTable};

use crate::error::Error;
use crate::sink::owner::Owner;
use crate::sink::ownership::conflict_store::{self, RecordedConflicts};
use crate::sink::ownership::progress_commit::{ProgressCommit, origin_mark};
use crate::sink::ownership::progress_store;
use crate::sink::target_tables::unknown_table;

#[derive(Clone, Debug, Default)]
pub(crate) struct NextProgress {
    pub seq: Seq,
    pub executed: Position,
    pub fingerprint: Fingerprint,
    pub position: BinlogPosition,
    /// The servers that the rows passed through before they reached the source.
    origin: Origin,
    acknowledged: Option<TransactionSet>,
    /// The copy progress rows that this commit changes, each with its index.
    pub copied: Vec<(usize, CopyRow)>,
    /// The changes to tables, copy rows and catalog that a schema change makes.
    pub edit: Option<Box<ProgressEdit>>,
    /// The complete new progress, set when a job starts or its scope changes. `None` if the tables and copy rows are not
    /// replaced.
    replaced: Option<Box<Progress>>,
}

impl NextProgress {
    pub(crate) fn replace(progress: Progress) -> Self {
        Self {
            seq: progress.seq,
            executed: progress.executed.clone(),
            fingerprint: progress.fingerprint.clone(),
            position: progress.position.clone(),
            acknowledged: progress.acknowledged.clone(),
            replaced: Some(Box::new(progress)),
            ..Self::default()
        }
    }

    /// Returns the progress for the commit after this one. It starts at the same position and has no edits yet.
    pub(crate) fn following(&self) -> Self {
        Self {
            seq: self.seq.next(),
            executed: self.executed.clone(),
            fingerprint: self.fingerprint.clone(),
            position: self.position.clone(),
            acknowledged: self.acknowledged.clone(),
            ..Self::default()
        }
    }

    pub(crate) fn add(&mut self, group: &Group) {
        self.executed.union(&group.added);
        self.fingerprint.append(&group.fingerprint);
        self.position.clone_from(&group.position);
        self.origin.clone_from(&group.origin);
        self.acknowledged = group.acknowledged.as_deref().cloned();
    }
}

/// The progress as stored on the target.
#[derive(Debug)]
pub(crate) struct CommittedProgress {
    progress: Progress,
    conflicts: RecordedConflicts,
    skips: Skips,
    /// Whether the stream has yet to reach a transaction that was skipped or that paused the job. Committing such a transaction
    /// also writes conflict records.
    has_pending_records: bool,
    /// Whether some table is fully copied and may still lack indexes.
    is_index_due: bool,
}

impl CommittedProgress {
    pub(crate) async fn read(owner: &mut Owner) -> Result<Self, Error> {
        let meta = owner.meta().clone();
        let job = owner.job().clone();
        let epoch = owner.epoch();
        let progress = progress_store::read(&mut *owner.control().await?, &meta, &job, epoch).await?;
        let conflicts = conflict_store::recorded(&mut *owner.control().await?, &meta, &job).await?;
        let mut read = Self {
            is_index_due: progress.is_index_due(),
            progress,
            conflicts,
            skips: Skips::new(),
            has_pending_records: false,
        };
        read.refresh_pending_records();
        Ok(read)
    }

    pub(crate) fn get(&self) -> &Progress {
        &self.progress
    }

    /// Conflicts of this incarnation so far.
    pub(crate) fn conflicts(&self) -> &RecordedConflicts {
        &self.conflicts
    }

    /// Returns whether some table is fully copied and may still lack indexes.
    pub(crate) fn is_index_due(&self) -> bool {
        self.is_index_due
    }

    /// Returns a copy of the committed progress with the commit number incremented, as the starting point for the next commit.
    pub(crate) fn next(&self) -> NextProgress {
        let progress = &self.progress;
        NextProgress {
            seq: progress.seq.next(),
            executed: progress.executed.clone(),
            fingerprint: progress.fingerprint.clone(),
            position: progress.position.clone(),
            acknowledged: progress.acknowledged.clone(),
            ..NextProgress::default()
        }
    }

    pub(crate) fn after(&self, group: &Group) -> NextProgress {
        let mut next = self.next();
        next.add(group);
        next
    }

    pub(crate) fn after_chunk(&self, chunk: &Chunk) -> Result<NextProgress, Error> {
        let at = self.copy_at(chunk.table)?;
        let mut next = self.next();
        next.copied.push((at, copied(&self.progress.copy[at], chunk)));
        Ok(next)
    }

    /// Returns the table that is being resynchronized into the target table of `id`, if any. That is `id` itself if possible, or else another
    /// shard.
    pub(crate) fn resyncing(&self, id: SchemaId) -> Option<SchemaId> {
        let own = self.table(id).ok()?;
        let rows = self.progress.copy.iter().filter(|row| row.is_resyncing());
        if rows.clone().any(|row| row.table == own.name) {
            return Some(id);
        }
        let target = own.target_name();
        let mut tables = rows.filter_map(|row| self.named(&row.table).ok());
        let (at, _) = tables.find(|(_, table)| table.target_name() == target)?;
        Some(SchemaId(u32::try_from(at).ok()?))
    }

    /// Returns the tables whose resynchronization has not passed any row yet. That is unknown for a keyless table, which has no cursor.
    pub(crate) fn uncompared_tables(&self) -> Vec<SchemaId> {
        let rows = self
            .progress
            .copy
            .iter()
            .filter(|row| row.is_resyncing() && row.cursor.is_none());
        let tables = rows.filter_map(|row| self.named(&row.table).ok());
        let keyed = tables.filter(|(_, table)| table.key.is_some());
        keyed.filter_map(|(at, _)| u32::try_from(at).ok()).map(SchemaId).collect()
    }

    /// Returns the index of a table's copy row.
    pub(crate) fn copy_at(&self, id: SchemaId) -> Result<usize, Error> {
        let name = &self.table(id)?.name;
        let at = self.progress.copy.iter().position(|row| row.table == *name);
        at.ok_or_else(|| Error::bad_row(name, "expected a copy row, found none"))
    }

    pub(crate) fn table(&self, id: SchemaId) -> Result<&SourceTable, Error> {
        self.progress.tables.get(id.0 as usize).ok_or_else(|| unknown_table(id))
    }

    /// Returns the target's definition of the table with this source name.
    pub(crate) fn on_target(&self, name: &TableName) -> Result<TargetTable, Error> {
        Ok(self.named(name)?.1.on_target())
    }

    /// Returns the table with this source name, and its index.
    pub(crate) fn named(&self, name: &TableName) -> Result<(usize, &SourceTable), Error> {
        let found = self.progress.tables.iter().enumerate().find(|(_, table)| table.name == *name);
        found.ok_or_else(|| Error::bad_row(name, "expected a definition of each copied table, found none"))
    }

    /// Records a commit that the target has confirmed. `conflicts` is the value that `statements` returned for it.
    pub(crate) fn commit(&mut self, next: NextProgress, conflicts: RecordedConflicts) -> Seq {
        let has_other_tables = !next.copied.is_empty() || next.replaced.is_some() || next.edit.is_some();
        if let Some(edit) = next.edit {
            edit.apply(&mut self.progress);
        }
        match next.replaced {
            Some(progress) => self.progress = *progress,
            None => {
                (self.progress.seq, self.progress.executed) = (next.seq, next.executed);
                self.progress.fingerprint = next.fingerprint;
                (self.progress.position, self.progress.acknowledged) = (next.position, next.acknowledged);
            }
        }
        for (at, row) in next.copied {
            self.progress.copy[at] = row;
        }
        if has_other_tables {
            self.is_index_due = self.progress.is_index_due();
        }
        self.conflicts = conflicts;
        self.refresh_pending_records();
        self.progress.seq
    }

    /// Sets the transactions that an operator skipped. Each skip is recorded when its transaction becomes part of progress.
    pub(crate) fn set_skips(&mut self, skips: Skips) {
        self.skips = skips;
        self.refresh_pending_records();
    }

    pub(crate) fn is_skipped(&self, gtid: &TransactionId) -> bool {
        !self.skips.is_empty() && self.skips.contains_key(&gtid.to_string())
    }

    /// Returns whether an upcoming commit must also write skip or conflict records. If so, each commit has to be checked with
    /// `has_records_for`.
    pub(crate) fn has_pending_records(&self) -> bool {
        self.has_pending_records
    }

    /// Returns whether committing any of these transactions also writes skip or conflict records.
    pub(crate) fn has_records_for(&self, transactions: &TransactionSet) -> bool {
        self.has_pending_records && self.skipped_or_paused().any(|gtid| transactions.contains(&gtid))
    }

    /// The transactions that an operator skipped, and those that caused the job to pause.
    fn skipped_or_paused(&self) -> impl Iterator<Item = TransactionId> {
        let paused = self.conflicts.paused.iter().map(|(text, _)| text);
        paused
            .chain(self.skips.keys())
            .filter_map(|text| TransactionId::parse(text).ok())
    }

    fn refresh_pending_records(&mut self) {
        let is_to_come = |gtid: TransactionId| !self.progress.executed.contains(&gtid);
        let has_pending_records = self.skipped_or_paused().any(is_to_come);
        self.has_pending_records = has_pending_records;
    }

    /// Returns the statements that write the origin mark, which must run first in any transaction that changes rows. Returns
    /// `None` if the job has no loop guard.
    pub(crate) fn origin_mark(&self, owner: &Owner, next: &NextProgress) -> Option<String> {
        let origin = || next.origin.through(&self.progress.source_uuid);
        owner
            .has_loop_guard()
            .then(|| origin_mark(owner.meta(), owner.job(), &origin()))
    }

    pub(crate) fn row(&self, next: &NextProgress, commit_us: u64) -> ProgressCommit {
        let progress = next.replaced.as_deref().unwrap_or(&self.progress);
        ProgressCommit {
            seq: next.seq,
            executed: next.executed.to_string(),
            fingerprint: next.fingerprint.to_string(),
            source_uuid: progress.source_uuid.clone(),
            origin: next.origin.through(&progress.source_uuid),
            position: next.position.clone(),
            commit_us,
        }
    }

    /// Returns the statements to run together with the progress update, and the state of the conflicts after the commit. The
    /// statements store changed definitions and copy rows, and record skipped transactions and transactions that paused the job.
    /// `conflicts` is the state so far, including the conflicts that this commit records.
    pub(crate) fn statements(
        &self,
        owner: &Owner,
        conflicts: RecordedConflicts,
        next: &NextProgress,
    ) -> (Vec<String>, RecordedConflicts) {
        let meta = owner.meta();
        let job = owner.job();
        let replaced = next
            .replaced
            .as_ref()
            .map(|after| ProgressEdit::between(&self.progress, after));
        let edit = replaced.as_ref().or(next.edit.as_deref());
        let mut statements = edit.map_or_else(Vec::new, |edit| {
            progress_store::edit_statements(meta, job, next.seq, &self.progress, edit)
        });
        let scope = next
            .replaced
            .as_ref()
            .and_then(|after| after.scope.as_ref().filter(|_| after.scope != self.progress.scope));
        statements.extend(scope.map(|scope| progress_store::json_statement(meta, job, "scope", scope)));
        for (at, row) in &next.copied {
            statements.push(progress_store::copy_statement(meta, job, *at, row));
        }
        if next.acknowledged != self.progress.acknowledged {
            statements.push(progress_store::acknowledged_statement(meta, job, next.acknowledged.as_ref()));
        }
        let (notes, conflicts) = self.notes(owner, conflicts, next);
        statements.extend(notes);
        (statements, conflicts)
    }

    fn notes(&self, owner: &Owner, mut conflicts: RecordedConflicts, next: &NextProgress) -> (Vec<String>, RecordedConflicts) {
        let joins = |text: &String| {
            let gtid = TransactionId::parse(text).ok()?;
            (next.executed.contains(&gtid) && !self.progress.executed.contains(&gtid)).then_some(gtid)
        };
        let meta = owner.meta();
        let job = owner.job();
        let mut statements = Vec::new();
        conflicts.paused.retain(|(text, _)| {
            let has_joined = joins(text).is_some();
            if has_joined {
                statements.push(match self.skips.get(text) {
                    Some(skip) => conflict_store::skipped_statement(meta, job, text, skip),
                    None => conflict_store::resolved_statement(meta, job, text),
                });
            }
            !has_joined
        });
        let is_recorded = |text: &String| self.conflicts.paused.iter().any(|(paused, _)| paused == text);
        for (text, skip) in self.skips.iter().filter(|(text, _)| !is_recorded(text)) {
            if let Some(gtid) = joins(text) {
                conflicts.last += 1;
                let record = conflict_store::skip_record(conflicts.last, &gtid, skip);
                statements.push(conflict_store::record_statement(meta, job, next.seq, &record));
            }
        }
        (statements, conflicts)
    }
}

/// Returns a table's copy row as it will be after this chunk is committed.
pub(crate) fn copied(before: &CopyRow, chunk: &Chunk) -> CopyRow {
    CopyRow {
        cursor: chunk.high.clone().or_else(|| before.cursor.clone()),
        rows: before.rows + chunk.rows.len() as u64,
        is_done: chunk.is_last,
        ..before.clone()
    }
}
