//! One job's sink. All that survives a crash is in the target's `JobRecord`.

use std::collections::{BTreeMap, HashSet};

use peer_replication::copy::unbuilt_indexes;
use peer_replication::ddl::takeover::ApprovalReason;
use peer_replication::ddl::{DdlAction, DdlPolicy};
use peer_replication::diagnostic::{Diagnostic, ErrorCode, Remedy};
use peer_replication::fixtures;
use peer_replication::ids::{Incarnation, JobId, JobName, Seq};
use peer_replication::job::ExistingTable;
use peer_replication::job::skip::ddl_without_effect;
use peer_replication::planner::{
    Clearing, DdlMode, DdlRequest, RowComparison, SchemaChange, StagingEnd, StagingStart, TableSetChange, TargetFacts,
    TargetSettings, lost_rows_diagnostic,
};
use peer_replication::scope::selection::Selection;
use peer_replication::scope::{JobScope, with_map};
use peer_replication::stream::{
    CopyPlan, Ddl, NewPosition, Position, Progress, Replacement, ScopeChange, TransactionId, TransactionSet,
};
use peer_schema::definition::ServerVersion;
use peer_schema::table::{SchemaId, SourceTable};

use super::super::scenario::Setup;
use super::executor::{Interruption, Target, refusal};
use super::rows;
use super::source::{Logged, Source, gtid};

pub struct Sink {
    settings: TargetSettings,
    selection: Selection,
    resyncs: BTreeMap<String, u64>,
    needs_new_position: bool,
    pub restarts: u64,
    pub skipped: HashSet<TransactionId>,
    /// The position of the next entry in the source's log.
    pub position: usize,
}

impl Sink {
    pub fn new(number: usize, setup: &Setup) -> Self {
        let mut spec = fixtures::spec("job").require_mysql("").unwrap().clone();
        let document: BTreeMap<String, DdlPolicy> = toml::from_str(&format!("on_ddl = {}", setup.on_ddl)).unwrap();
        spec.on_ddl = document["on_ddl"].clone();
        spec.has_loop_guard = setup.is_two_way;
        let job = JobId::new(JobName(format!("job{number}")), Incarnation(1));
        Self {
            settings: TargetSettings {
                on_ddl: spec.on_ddl.clone(),
                existing_rows: spec.history_of_existing_rows(),
                ..TargetSettings::new(job, ServerVersion::default(), spec.target_role())
            },
            selection: Selection::default(),
            resyncs: BTreeMap::new(),
            needs_new_position: false,
            restarts: 0,
            skipped: HashSet::new(),
            position: 0,
        }
    }

    pub fn update(&mut self, setup: &Setup, rules: &[String]) {
        if setup.syncs_existing_tables {
            self.settings.existing_table = ExistingTable::Sync;
        }
        self.selection.rules = rules.iter().map(|rule| toml::from_str(rule).unwrap()).collect();
    }

    /// `table` is a source table's qualified name, or `ALL_TABLES`.
    pub fn request_resync(&mut self, table: &str, needs_new_position: bool) {
        let version = self.resyncs.values().max().unwrap_or(&0) + 1;
        self.resyncs.insert(table.to_owned(), version);
        self.needs_new_position |= needs_new_position;
    }

    fn scope(&self) -> JobScope {
        JobScope::new(Vec::new(), self.selection.clone(), self.resyncs.clone())
    }

    fn progress(&self, target: &mut Target) -> Progress {
        target.record(&self.settings.job).progress.clone()
    }

    /// Does what a new owner of the job does, until it has caught up.
    pub fn run(&mut self, source: &Source, target: &mut Target, completes_copies: bool) -> Result<(), Interruption> {
        if self.progress(target).is_fresh() {
            self.start(source, target)?;
        } else if self.needs_new_position || self.progress(target).scope.as_deref() != Some(&self.scope()) {
            self.change_scope(source, target)?;
        }
        let record = target.record(&self.settings.job);
        if let Some(table) = record
            .progress
            .tables
            .iter()
            .find(|table| record.lost_tables.contains(&table.name))
        {
            return Err(Interruption::Stop(lost_rows_diagnostic(table)));
        }
        if self.position < source.purged {
            return Err(Interruption::Stop(Diagnostic::stating(
                ErrorCode::BinlogPurged,
                "source",
                "the log is purged",
                Remedy::Resync,
            )));
        }
        self.clear_tables(target)?;
        while let Some(entry) = source.log.get(self.position) {
            self.apply(entry, source, target)?;
            target.record(&self.settings.job).progress.executed.add(&gtid(self.position));
            self.position += 1;
            self.clear_tables(target)?;
        }
        if completes_copies {
            self.copy_tables(source, target)
        } else {
            Ok(())
        }
    }

    fn current_tables(&self, source: &Source) -> Vec<SourceTable> {
        source
            .database
            .tables
            .keys()
            .filter_map(|name| source.look_up(name, &self.scope().selector()))
            .collect()
    }

    fn start(&mut self, source: &Source, target: &mut Target) -> Result<(), Interruption> {
        let first = Progress {
            seq: Seq(1),
            executed: position_after(source),
            tables: self.current_tables(source),
            scope: Some(Box::new(self.scope())),
            ..Progress::default()
        };
        let copy: Vec<CopyPlan> = (0..)
            .take(first.tables.len())
            .map(|id| CopyPlan {
                table: SchemaId(id),
                rows_estimate: None,
            })
            .collect();
        self.commit_table_set(TableSetChange::start(first, &copy).unwrap(), target)?;
        self.position = source.log.len();
        Ok(())
    }

    fn change_scope(&mut self, source: &Source, target: &mut Target) -> Result<(), Interruption> {
        let progress = self.progress(target);
        let scope = self.scope();
        let mut change = ScopeChange {
            scope: scope.clone(),
            leaving: Vec::new(),
            copied: Vec::new(),
            collations: BTreeMap::new(),
            restart: None,
        };
        let tables = if self.needs_new_position {
            let tables = self.current_tables(source);
            let known = progress.tables.iter().map(|table| table.name.clone());
            change.leaving = known.filter(|name| tables.iter().all(|table| table.name != *name)).collect();
            change.restart = Some(NewPosition {
                executed: position_after(source),
                fingerprint: Default::default(),
                source_uuid: String::new(),
                catalog: Default::default(),
            });
            tables
        } else {
            // The tables keep their definitions, so that the backlog still applies to them.
            let is_affected = |table: &&SourceTable| progress.scope.as_ref().unwrap().may_copy_again(&scope, &table.name);
            let remapped = |table: &SourceTable| with_map(table.clone(), &scope.selector(), &[]).unwrap();
            progress.tables.iter().filter(is_affected).map(remapped).collect()
        };
        change.copied = tables
            .into_iter()
            .map(|table| Replacement {
                table,
                since: TransactionSet::default(),
                rows_estimate: None,
            })
            .collect();
        let planned = TableSetChange::update(&self.settings, progress, &change, self.restarts).map_err(Interruption::Stop)?;
        self.commit_table_set(planned, target)?;
        let record = target.record(&self.settings.job);
        record.lost_tables.retain(|name| !change.affects(name));
        if std::mem::take(&mut self.needs_new_position) {
            record.journal = None;
            self.position = source.log.len();
        }
        Ok(())
    }

    fn commit_table_set(&self, mut change: TableSetChange, target: &mut Target) -> Result<(), Interruption> {
        let mut facts = TargetFacts::default();
        while !change.is_complete() {
            let prepared = target.run(&self.settings, &change, &mut facts)?;
            change.advance(prepared);
        }
        let (progress, departure) = change.finish();
        *target.commit(&self.settings.job) = progress;
        target.run(&self.settings, &departure, &mut facts)
    }

    fn apply(&self, entry: &Logged, source: &Source, target: &mut Target) -> Result<(), Interruption> {
        let progress = &target.jobs[&self.settings.job].progress;
        match entry {
            Logged::Filled(_) => Ok(()),
            Logged::Ddl(sql) => match source.schema_change(self.position, sql, progress, &self.scope().selector()) {
                Some(ddl) => self.change_schema(ddl, target),
                None => Ok(()),
            },
            Logged::Row { table, before, after } => {
                let copy = progress.copy.iter().find(|row| row.table == *table);
                let is_ignored =
                    copy.is_some_and(|row| row.since.contains(&gtid(self.position)) || !row.is_done && !row.is_compared());
                let Some(table) = progress.tables.iter().find(|known| known.name == *table && !is_ignored) else {
                    return Ok(());
                };
                let written = target
                    .database
                    .table(&table.on_target().name)
                    .map_err(|code| refusal(code, "write a row"))?;
                rows::apply(
                    table,
                    written,
                    (before.as_ref(), after.as_ref()),
                    copy.is_some_and(|row| !row.is_done),
                )
            }
        }
    }

    fn change_schema(&self, mut ddl: Ddl, target: &mut Target) -> Result<(), Interruption> {
        let progress = self.progress(target);
        let mut action = if ddl.is_preparatory() {
            DdlAction::Apply
        } else {
            self.settings.on_ddl.action(ddl.kind)
        };
        if self.skipped.contains(&ddl.gtid) {
            ddl = ddl_without_effect(&ddl, &progress.tables).expect("the fix has advised skipping it");
            action = DdlAction::Skip;
        }
        let request = DdlRequest {
            mode: if action == DdlAction::Skip {
                DdlMode::Skip
            } else {
                DdlMode::Apply
            },
            approval: (action == DdlAction::Pause).then_some(ApprovalReason::Policy),
            restarts: self.restarts,
            is_paired: false,
            wanted: self.scope().selector(),
            counted_rows: None,
        };
        let event = SchemaChange {
            progress: &progress,
            ddl: &ddl,
            request: &request,
        };
        let edit = target.run(&self.settings, &event, &mut TargetFacts::default())?;
        edit.apply(target.commit(&self.settings.job));
        target
            .record(&self.settings.job)
            .journal
            .take_if(|entry| entry.gtid == ddl.gtid.to_string());
        Ok(())
    }

    fn clear_tables(&self, target: &mut Target) -> Result<(), Interruption> {
        while let Some(index) = target
            .record(&self.settings.job)
            .progress
            .copy
            .iter()
            .position(|row| row.old_rows.needs_clearing())
        {
            let mut progress = self.progress(target);
            let row = &mut progress.copy[index];
            let position = progress.tables.iter().position(|table| table.name == row.table).unwrap();
            let table = &progress.tables[position];
            let mut facts = TargetFacts::default();
            *row = target.run(&self.settings, &Clearing::new(&progress.tables, table, row), &mut facts)?;
            progress.tables[position] = target.run(&self.settings, &StagingStart(table), &mut facts)?;
            *target.commit(&self.settings.job) = progress;
        }
        Ok(())
    }

    fn copy_tables(&self, source: &Source, target: &mut Target) -> Result<(), Interruption> {
        while let Some(index) = target
            .record(&self.settings.job)
            .progress
            .copy
            .iter()
            .position(|row| !row.is_complete())
        {
            let mut progress = self.progress(target);
            let row = &mut progress.copy[index];
            let position = progress.tables.iter().position(|table| table.name == row.table).unwrap();
            let table = &progress.tables[position];
            let event = RowComparison {
                tables: &progress.tables,
                table,
            };
            let limits = row
                .is_compared()
                .then(|| target.run(&self.settings, &event, &mut TargetFacts::default()))
                .transpose()?;
            let on_target = table.on_target();
            let written = target
                .database
                .table(&on_target.name)
                .map_err(|code| refusal(code, "copy a table"))?;
            rows::copy(table, &source.database.tables[&table.name].rows, written, limits.as_ref())?;
            if row.lacks_indexes {
                let wanted = on_target.translated(self.settings.server);
                let unbuilt: Vec<_> = unbuilt_indexes(&wanted, &written.definition).into_iter().cloned().collect();
                written.definition.indexes.extend(unbuilt);
            }
            (row.is_done, row.lacks_indexes) = (true, false);
            if row.is_compared() {
                progress.tables[position].end_resync(false);
            }
            *target.commit(&self.settings.job) = progress;
        }
        while let Some(position) = target
            .record(&self.settings.job)
            .progress
            .tables
            .iter()
            .position(|table| table.state.is_staged)
        {
            let staged = self.progress(target).tables.swap_remove(position);
            let table = target.run(&self.settings, &StagingEnd(&staged), &mut TargetFacts::default())?;
            target.commit(&self.settings.job).tables[position] = table;
        }
        Ok(())
    }
}

fn position_after(source: &Source) -> Position {
    let mut position = Position::default();
    position.union(&source.executed());
    position
}
