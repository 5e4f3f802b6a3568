//! Runs a schema change of the source on the target exactly once, even if the owner dies on the way (docs/algorithms/ddl.md).
//!
//! `applier` drives the steps once all earlier groups are committed: `begin` opens a session and reads the journal, `predict`
//! works out the result, `record_intent` commits the intent, `run` executes, and `commit` stores the new definitions and the
//! GTID. Both commits are fenced. `predict` and `run` use only their own session, so the caller can keep the owner's others
//! alive. The definitions or a marker show whether an earlier owner executed the statement's first step; all other steps can be
//! repeated.

use std::collections::BTreeSet;

use crate::core::ddl::takeover::{Attempt, TakeoverDecision};
use crate::core::disposition::Disposition;
use crate::core::ids::{JobId, Seq};
use crate::core::redactable::redactable;
use crate::core::scope::protected_schemas::ProtectedSchemas;
use crate::core::scope::wanted::Wanted;
use crate::core::stream::gtid_set::GtidSet;
use crate::core::stream::progress::Progress;
use crate::core::stream::schema_change::{
    Ddl, DdlKind, DdlOutcome, DdlSession, DdlStep, Replacement, has_other_key, progress_after,
};
use crate::core::table::definition;
use crate::core::table::fit;
use crate::core::table::schema::{TableName, TableSchema};
use crate::mysql::error::Error;
use crate::mysql::quote;
use crate::mysql::session::Session;
use crate::mysql::sink::committed_progress::NextProgress;
use crate::mysql::sink::ddl::expectation::{self, DdlExpectation};
use crate::mysql::sink::ddl::foreign_indexes;
use crate::mysql::sink::ddl::journal::{self, Intent, Marker};
use crate::mysql::sink::ddl::mapped;
use crate::mysql::sink::ownership::meta::Meta;
use crate::mysql::sink::tables::create;
use crate::mysql::sink::tables::ddl_session;
use crate::mysql::sink::tables::shared;
use crate::mysql::sink::writer::TransactionWriter;
use crate::mysql::source::schema::inspect;

#[derive(Debug)]
pub(crate) struct DdlRun {
    session: Session,
    marker: Marker,
    meta: Meta,
    protected: ProtectedSchemas,
    job: JobId,
    ddl: Ddl,
    wanted: Wanted,
    /// Group of the intent; 0 if there is none yet.
    seq: Seq,
    attempt: Attempt,
    /// What comes of a statement that gives a table another definition; `None` until `predict`, and for other statements.
    expectation: Option<DdlExpectation>,
    /// The target answered with an error: the statement was not run.
    is_refused: bool,
    /// The statement was on this target before it came to the source: nothing is to be done here.
    is_returning: bool,
    /// See `DdlContext::has_loop_guard`.
    has_loop_guard: bool,
    /// The table that another job made on the source with this statement; `None` if none did, or this job has no loop guard.
    made_by_peer: Option<TableSchema>,
    /// Progress before.
    progress: Progress,
}

impl DdlRun {
    /// Opens the session, ends the session of an earlier owner, and reads how far that owner came. `asks` is set if the change
    /// needs an operator's approval. It holds the number of restarts so far, which must have grown since the job paused at this
    /// change.
    pub(crate) async fn begin(
        ddl: &Ddl,
        asks: Option<u64>,
        wanted: &Wanted,
        writer: &mut TransactionWriter,
    ) -> Result<Self, Error> {
        let (meta, job) = (writer.owner().meta().clone(), writer.owner().job().clone());
        let mut session = writer.owner().connect_for_schema_change().await?;
        let progress = writer.committed().get().clone();
        let has_loop_guard = writer.owner().has_loop_guard();
        if has_loop_guard {
            session.set_origin(ddl.origin.through(&progress.source_uuid));
        }
        let is_returning = writer.is_returning(&ddl.origin);
        if !is_returning {
            refuse_shared(&mut session, &meta, &job, &progress.tables, ddl, has_loop_guard).await?;
        }
        let pending = journal::pending(&mut session, &meta, &job).await?;
        let (seq, attempt) = match pending {
            Some(intent) if intent.gtid != ddl.gtid.to_string() => return Err(other_intent(&intent, ddl)),
            Some(Intent {
                attempt: Attempt::Asked { restarts, .. },
                ..
            }) if asks.is_some_and(|asks| asks <= restarts) => return Err(waits(ddl)),
            Some(intent) => (intent.seq, intent.attempt),
            None => (Seq(0), Attempt::None),
        };
        if let (Attempt::None, Some(restarts)) = (&attempt, asks) {
            let before = expectation::hash_now(&mut session, ddl, &progress.tables).await?;
            write_intent(ddl, &Attempt::Asked { restarts, before }, writer).await?;
            return Err(waits(ddl));
        }
        Ok(Self {
            session,
            marker: Marker::of(&meta, &job),
            meta,
            protected: writer.tables().protected().clone(),
            job,
            ddl: ddl.clone(),
            wanted: wanted.clone(),
            seq,
            attempt,
            expectation: None,
            is_refused: false,
            is_returning,
            has_loop_guard,
            made_by_peer: ddl.table_made_by_peer().filter(|_| has_loop_guard),
            progress,
        })
    }

    /// Commits the intent, unless one is there.
    pub(crate) async fn record_intent(&mut self, writer: &mut TransactionWriter) -> Result<(), Error> {
        if self.is_returning || self.attempt.is_begun() || self.is_executed() {
            return Ok(());
        }
        if let Some(DdlStep::Rename { .. }) = self.ddl.steps.first() {
            self.marker.lay_out(&mut self.session).await?;
        }
        self.attempt = self.expectation.as_ref().map_or_else(
            || Attempt::Begun {
                before: String::new(),
                after: None,
            },
            DdlExpectation::attempt,
        );
        self.seq = write_intent(&self.ddl, &self.attempt, writer).await?;
        Ok(())
    }

    /// Notes that the target refused the statement, if that is why it failed: whoever tries again need not guess whether it was run.
    pub(crate) async fn record_refusal(&self, writer: &mut TransactionWriter) -> Result<(), Error> {
        if !self.is_refused {
            return Ok(());
        }
        let refused = journal::refused_statement(&self.meta, &self.job, self.seq);
        let next = writer.committed().next();
        writer.commit(&[refused], next, 0).await.map(drop)
    }

    /// Commits that it is done: the new definitions, the copy, and progress with its GTID.
    pub(crate) async fn commit(mut self, outcome: &DdlOutcome, writer: &mut TransactionWriter) -> Result<Seq, Error> {
        let next = next_progress(writer, &self.ddl, outcome);
        let inside = journal::done_statements(&self.meta, &self.job, self.seq, &self.ddl.gtid);
        let seq = writer.commit(&inside, next, self.ddl.commit_us).await?;
        if let Some(DdlStep::Rename { .. }) = self.ddl.steps.first() {
            self.marker.remove(&mut self.session).await?;
        }
        let conn_id = self.session.connection_id();
        self.session.close().await;
        writer.owner().forget(conn_id).await?;
        writer.name_tables().await?;
        Ok(seq)
    }

    /// Finds out what comes of it and whether it was run already; the tables of the job stay as they are.
    pub(crate) async fn predict(&mut self) -> Result<(), Error> {
        let Some(DdlStep::Execute { table }) = self.ddl.steps.first() else {
            return Ok(());
        };
        let Some(before) = self.known(table).cloned() else {
            return Err(unknown_table(&self.ddl, table));
        };
        if self.is_returning {
            return Ok(());
        }
        let is_shared = before.map.is_some() && self.has_other_writer(&before).await?;
        let is_wider = self.is_wider(&before).await?;
        let at = expectation::DdlContext {
            meta: &self.meta,
            ddl: &self.ddl,
            before: &before,
            wanted: &self.wanted,
            is_shared,
            is_wider,
            has_loop_guard: self.has_loop_guard,
        };
        let expectation = expectation::predict(&mut self.session, &at, &self.attempt).await;
        self.expectation = Some(expectation.map_err(|error| self.explain(error))?);
        Ok(())
    }

    /// The statement that gives a table another definition was run already.
    fn is_executed(&self) -> bool {
        self.expectation
            .as_ref()
            .is_some_and(|expectation| expectation.verdict == TakeoverDecision::Done)
    }

    /// Does what is to be done; may take as long as the server needs.
    pub(crate) async fn run(&mut self) -> Result<DdlOutcome, Error> {
        if let Some(made) = self.made_by_peer.take() {
            let followed = self.follow_made_table(&made).await;
            return followed.map_err(|error| self.explain(error));
        }
        if self.is_returning {
            let followed = self.follow_source().await;
            return followed.map_err(|error| self.explain(error));
        }
        let steps = self.ddl.steps.clone();
        let mut tables = Vec::new();
        for step in &steps {
            let done = self.step(step).await;
            tables.extend(done.map_err(|error| self.explain(error))?);
        }
        if steps.is_empty() {
            let followed = self.follow_schemas().await;
            followed.map_err(|error| self.explain(error))?;
        }
        let emptied = self.empty_what_cannot_go_on(&steps, &tables).await?;
        Ok(DdlOutcome {
            tables,
            emptied,
            needs_no_copy: false,
        })
    }

    /// Takes a table into the job as it was made, empty. Its rows follow in the stream with their origins, which a copy would lose.
    async fn follow_made_table(&mut self, made: &TableSchema) -> Result<DdlOutcome, Error> {
        self.ddl.steps.clear();
        if self.protected.allow(&made.name).is_err() {
            // It is one of the other job's own tables.
            return Ok(DdlOutcome::default());
        }
        let mut table = mapped::schema_from_create(&mut self.session, &self.meta, &self.ddl, made, &self.wanted).await?;
        table.schema_collation.clone_from(&made.schema_collation);
        let by = Replacement {
            table,
            since: GtidSet::default(),
            rows_estimate: None,
        };
        if !self.is_returning {
            self.replace(&made.name, Some(&by)).await?;
        }
        self.ddl.steps.push(DdlStep::Replace {
            table: made.name.clone(),
            by: Some(Box::new(by)),
        });
        Ok(DdlOutcome {
            needs_no_copy: true,
            ..DdlOutcome::default()
        })
    }

    /// Works out the definitions that the source has after a statement which the target has had already.
    async fn follow_source(&mut self) -> Result<DdlOutcome, Error> {
        let (meta, ddl, wanted) = (&self.meta, &self.ddl, &self.wanted);
        let known = |name: &TableName| self.progress.tables.iter().find(|table| table.name == *name);
        let mut tables = Vec::new();
        match ddl.steps.first() {
            Some(DdlStep::Execute { table }) => {
                let before = known(table).ok_or_else(|| unknown_table(ddl, table))?;
                tables.push(mapped::schema_after(&mut self.session, meta, ddl, before, wanted).await?);
            }
            Some(DdlStep::Rename { moved, .. }) => {
                for (from, to) in moved {
                    if let (Some(before), Some(to)) = (known(from), to) {
                        tables.push(mapped::renamed(&mut self.session, meta, ddl, before, to, wanted).await?);
                    }
                }
            }
            _ => {}
        }
        Ok(DdlOutcome {
            tables,
            emptied: Vec::new(),
            needs_no_copy: true,
        })
    }

    /// Gives the target's schemas the default collations that the source's have, unless tables from other schemas are in them too.
    async fn follow_schemas(&mut self) -> Result<(), Error> {
        for (schema, collation) in &self.ddl.schemas {
            let pair = |table: &TableSchema| (table.on_target().name.schema.clone(), table.name.schema == *schema);
            let pairs: BTreeSet<(String, bool)> = self.progress.tables.iter().map(pair).collect();
            let is_shared = |target: &String| pairs.contains(&(target.clone(), false));
            let of_schema = pairs.iter().filter(|(_, is_of_schema)| *is_of_schema);
            for (target, _) in of_schema.filter(|(target, _)| !is_shared(target)) {
                create::set_collation(&mut self.session, target, collation).await?;
            }
        }
        Ok(())
    }

    /// Definitions of tables that are others now and stay in the job.
    async fn step(&mut self, step: &DdlStep) -> Result<Vec<TableSchema>, Error> {
        match step {
            DdlStep::Execute { table } => return self.execute(table).await.map(|schema| vec![schema]),
            DdlStep::Rename { moved, .. } => return self.rename(moved).await,
            DdlStep::Drop { table } => self.drop_table(&self.on_target(table)).await?,
            DdlStep::Truncate { table } => self.truncate(&self.on_target(table)).await?,
            DdlStep::Replace { table, by } => self.replace(table, by.as_deref()).await?,
        }
        Ok(Vec::new())
    }

    async fn execute(&mut self, table: &TableName) -> Result<TableSchema, Error> {
        let Some(expectation) = self.expectation.take() else {
            return Err(unknown_table(&self.ddl, table));
        };
        if let Some(text) = expectation.text.filter(|_| expectation.verdict == TakeoverDecision::Run) {
            let there = self.on_target(table);
            let mut outcome = self.as_source(&text, &expectation.session).await;
            if let Err(error) = &outcome
                && foreign_indexes::make_way(&mut self.session, &there, error).await?
            {
                outcome = self.as_source(&text, &expectation.session).await;
            }
            self.is_refused = matches!(&outcome, Err(error @ Error::Server { .. }) if error.disposition() == Disposition::Fatal);
            outcome?;
            ddl_session::prepare(&mut self.session).await?;
            if self.ddl.indexed_table().is_some() {
                foreign_indexes::follow(&mut self.session, &there, self.ddl.indexes.as_deref()).await?;
            }
            if text.to_ascii_lowercase().windows(5).any(|word| word == b"check") {
                self.loosen_checks(&there).await?;
            }
        }
        match expectation.table {
            Some(schema) => Ok(schema),
            None => self.inspected(table).await,
        }
    }

    /// Keeps CHECK constraints on a TIMESTAMP unenforced, as `create` makes them: the job writes in another time zone than the
    /// sessions whose rows passed them.
    async fn loosen_checks(&mut self, there: &TableName) -> Result<(), Error> {
        let schema = self.inspected(there).await?;
        let checks = definition::speaking_of(&schema.create_sql, &create::zoned_columns(&schema.columns));
        for check in checks.iter().filter(|check| check.is_enforced_check()) {
            let (table, name) = (quote::table(there), quote::identifier(&check.name));
            let sql = format!("ALTER TABLE {table} ALTER CHECK {name} NOT ENFORCED");
            self.session.execute(sql).await?;
        }
        Ok(())
    }

    /// Runs a text as a session of the source ran it.
    async fn as_source(&mut self, text: &[u8], source: &DdlSession) -> Result<(), Error> {
        ddl_session::become_source(&mut self.session, source).await?;
        ddl_session::statement(&mut self.session, text).await
    }

    async fn rename(&mut self, moved: &[(TableName, Option<TableName>)]) -> Result<Vec<TableSchema>, Error> {
        let mut tables = Vec::new();
        for (from, to) in moved {
            let Some(to) = to else { continue };
            let Some(before) = self.known(from).cloned() else { continue };
            if self.has_loop_guard || before.map.is_some() || self.wanted.is_changed(to) || self.is_wider(&before).await? {
                let ddl = &self.ddl;
                tables.push(mapped::renamed(&mut self.session, &self.meta, ddl, &before, to, &self.wanted).await?);
            }
        }
        let pairs = mapped::renames(&self.ddl, &self.progress.tables, &self.wanted);
        for (_, to) in &pairs {
            self.protected.allow(to).map_err(Error::unsuitable)?;
        }
        let is_renamed = self.attempt.is_begun() && self.marker.is_renamed(&mut self.session).await?;
        if !is_renamed {
            for (_, to) in &pairs {
                let collation = self.ddl.schemas.get(&to.schema).map(String::as_str);
                create::ensure_schema(&mut self.session, &to.schema, collation).await?;
            }
            let sql = self.marker.rename_statement(&pairs);
            ddl_session::statement(&mut self.session, sql.as_bytes()).await?;
        }
        for to in moved.iter().filter_map(|(_, to)| to.as_ref()) {
            if !tables.iter().any(|table| table.name == *to) {
                tables.push(self.inspected(to).await?);
            }
        }
        Ok(tables)
    }

    /// A table that is on the target as it is on the source.
    async fn inspected(&mut self, table: &TableName) -> Result<TableSchema, Error> {
        let mut tables = inspect::tables(&mut self.session, std::slice::from_ref(table)).await?;
        ddl_session::prepare(&mut self.session).await?;
        Ok(tables.pop().expect("one name, one table"))
    }

    /// Returns whether the target's table is wider than the source's. If so, the source's definition cannot be read from the
    /// target.
    async fn is_wider(&mut self, table: &TableSchema) -> Result<bool, Error> {
        let there = table.on_target();
        let mut found = inspect::known_columns(&mut self.session, std::slice::from_ref(&there.name)).await?;
        Ok(found
            .remove(&there.name)
            .is_some_and(|found| fit::is_wider(&there.columns, &found)))
    }

    /// Another table of a source goes into the same one of the target, and may have brought the same change there.
    async fn has_other_writer(&mut self, table: &TableSchema) -> Result<bool, Error> {
        let others = shared::others(&mut self.session, &self.meta, &self.job, &self.progress.tables, table).await?;
        Ok(!others.is_empty())
    }

    fn known(&self, name: &TableName) -> Option<&TableSchema> {
        self.progress.tables.iter().find(|table| table.name == *name)
    }

    async fn drop_table(&mut self, table: &TableName) -> Result<(), Error> {
        self.protected.allow(table).map_err(Error::unsuitable)?;
        create::drop_table(&mut self.session, &self.meta, table).await
    }

    async fn truncate(&mut self, table: &TableName) -> Result<(), Error> {
        self.protected.allow(table).map_err(Error::unsuitable)?;
        let sql = format!("TRUNCATE TABLE {}", quote::table(table));
        ddl_session::statement(&mut self.session, sql.as_bytes()).await
    }

    async fn replace(&mut self, table: &TableName, by: Option<&Replacement>) -> Result<(), Error> {
        let is_ours = self.progress.tables.iter().any(|schema| schema.name == *table);
        if is_ours {
            self.drop_table(&self.on_target(table)).await?;
        }
        let Some(by) = by else { return Ok(()) };
        let schema = by.table.on_target();
        let name = &schema.name;
        self.protected.allow(name).map_err(Error::unsuitable)?;
        self.refuse_taken(table, name)?;
        create::refuse_rows(&mut self.session, name).await?;
        self.drop_table(name).await?;
        create::ensure_schema(&mut self.session, &name.schema, schema.schema_collation.as_deref()).await?;
        let there: Vec<TableSchema> = self
            .progress
            .tables
            .iter()
            .map(|schema| schema.on_target().into_owned())
            .collect();
        create::make(&mut self.session, &schema, &there).await
    }

    fn on_target(&self, table: &TableName) -> TableName {
        self.known(table)
            .map_or_else(|| table.clone(), |schema| schema.on_target().name.clone())
    }

    /// No other table of the job has this name on the target.
    fn refuse_taken(&self, table: &TableName, name: &TableName) -> Result<(), Error> {
        let mut others = self.progress.tables.iter().filter(|schema| schema.name != *table);
        let Some(other) = others.find(|schema| schema.on_target().name == *name) else {
            return Ok(());
        };
        let found = format!("the table that {} is replicated to", other.name);
        Err(Error::Unsuitable {
            object: format!("table {name} of the target"),
            found: found.into(),
            expected: format!("a name of its own for {table}"),
            fix: "give the table another name on the target, or leave it out of the job".into(),
        })
    }

    /// Empties tables whose key changed during their copy, which must then start again.
    async fn empty_what_cannot_go_on(&mut self, steps: &[DdlStep], tables: &[TableSchema]) -> Result<Vec<TableName>, Error> {
        let mut emptied = Vec::new();
        for table in tables {
            let before = name_before(steps, &table.name);
            let known = self.progress.tables.iter().find(|known| known.name == before);
            let is_copying = self.progress.copy.iter().any(|row| row.table == before && !row.is_done);
            if is_copying && known.is_some_and(|known| has_other_key(known, table)) {
                let other = shared::other_owner(&mut self.session, &self.meta, &self.job, &self.progress.tables, table).await?;
                if let Some(other) = other {
                    return Err(shared::whole_table(&self.ddl, table, &other));
                }
                self.truncate(&table.on_target().name).await?;
                emptied.push(table.name.clone());
            }
        }
        Ok(emptied)
    }

    fn explain(&self, error: Error) -> Error {
        explained(&self.ddl, error)
    }
}

fn name_before(steps: &[DdlStep], name: &TableName) -> TableName {
    let Some(DdlStep::Rename { moved, .. }) = steps.first() else {
        return name.clone();
    };
    let pair = moved.iter().find(|(_, to)| to.as_ref() == Some(name));
    pair.map_or(name, |(from, _)| from).clone()
}

/// A bug: steps are made for tables that the job knows.
fn unknown_table(ddl: &Ddl, table: &TableName) -> Error {
    Error::Unsuitable {
        object: format!("transaction {} on the source", ddl.gtid),
        found: redactable!(
            "table {table} in `{}`, of which the target holds no definition",
            ddl.excerpt()
        ),
        expected: "a table of the job".into(),
        fix: "this is a bug: report it with the job's file".into(),
    }
}

fn next_progress(writer: &TransactionWriter, ddl: &Ddl, outcome: &DdlOutcome) -> NextProgress {
    let mut progress = writer.committed().get().clone();
    progress.seq = progress.seq.next();
    NextProgress::replace(progress_after(progress, ddl, outcome))
}

/// Commits that the schema change is skipped: the target stays as it is, and rows go on with the columns that both sides have. One that was
/// begun before counts as done. What the source has afterwards must be known all the same, or its rows could not be read: `ddl_mapped` reads it
/// from a shadow table.
pub(crate) async fn skip(ddl: &Ddl, wanted: &Wanted, writer: &mut TransactionWriter) -> Result<Seq, Error> {
    let (meta, job) = (writer.owner().meta().clone(), writer.owner().job().clone());
    let mut ddl = ddl.clone();
    let mut outcome = DdlOutcome::default();
    // A table that is not made on the target is none of the job's.
    let is_made = ddl.kind == DdlKind::CreateTable;
    ddl.steps.retain(|step| !(is_made && matches!(step, DdlStep::Replace { .. })));
    match ddl.steps.first() {
        Some(DdlStep::Execute { table }) => {
            let before = writer.committed().get().tables.iter().find(|known| known.name == *table);
            let before = before.cloned().ok_or_else(|| other_rows(&ddl))?;
            let mut session = writer.owner().connect_for_schema_change().await?;
            let skipped = mapped::skipped(&mut session, &meta, &ddl, &before, wanted).await;
            outcome.tables.push(skipped.map_err(|error| explained(&ddl, error))?);
            let conn_id = session.connection_id();
            session.close().await;
            writer.owner().forget(conn_id).await?;
        }
        Some(DdlStep::Replace { .. } | DdlStep::Rename { .. }) => return Err(other_rows(&ddl)),
        Some(DdlStep::Drop { .. } | DdlStep::Truncate { .. }) | None => {}
    }
    let next = next_progress(writer, &ddl, &outcome);
    let mut inside = Vec::new();
    let pending = journal::pending(writer.owner().control(), &meta, &job).await?;
    if let Some(intent) = pending.filter(|intent| intent.gtid == ddl.gtid.to_string()) {
        inside.extend(journal::done_statements(&meta, &job, intent.seq, &ddl.gtid));
    }
    let seq = writer.commit(&inside, next, ddl.commit_us).await?;
    writer.name_tables().await?;
    Ok(seq)
}

/// The schema change cannot be skipped.
fn other_rows(ddl: &Ddl) -> Error {
    Error::NotReplicable {
        gtid: ddl.gtid.to_string(),
        found: redactable!(
            "`{}`, which the policy skips and after which the table has other rows",
            ddl.excerpt()
        ),
        expected: format!("{} that leaves the rows as they are", ddl.kind.as_str()),
        fix: format!(
            "take {} out of `on_ddl` and `filter.skip`, then `peer restart`",
            ddl.kind.as_str()
        ),
    }
}

async fn write_intent(ddl: &Ddl, attempt: &Attempt, writer: &mut TransactionWriter) -> Result<Seq, Error> {
    let next = writer.committed().next();
    let owner = writer.owner();
    let intent = journal::intent_statements(owner.meta(), owner.job(), next.seq, ddl, attempt);
    writer.commit(&intent, next, 0).await
}

/// Refuses a statement that acts on a whole table of the target if that table also has rows of other writers.
async fn refuse_shared(
    session: &mut Session,
    meta: &Meta,
    job: &JobId,
    tables: &[TableSchema],
    ddl: &Ddl,
    has_loop_guard: bool,
) -> Result<(), Error> {
    for step in &ddl.steps {
        let names: Vec<&TableName> = match step {
            DdlStep::Execute { .. } => continue,
            DdlStep::Drop { table } | DdlStep::Truncate { table } | DdlStep::Replace { table, .. } => vec![table],
            DdlStep::Rename { moved, .. } => moved.iter().map(|(from, _)| from).collect(),
        };
        for known in tables.iter().filter(|table| names.contains(&&table.name)) {
            let other = shared::other_owner(session, meta, job, tables, known).await?;
            // Rows outside of the filter are those of the target's own site.
            if has_loop_guard && (other.is_some() || known.map.as_ref().is_some_and(|map| map.filter.is_some())) {
                return Err(shared::whole_table_of_two_sites(ddl, known));
            }
            if let Some(other) = other {
                return Err(shared::whole_table(ddl, known, &other));
            }
        }
    }
    Ok(())
}

/// A statement that the target refuses stops the job with both texts.
fn explained(ddl: &Ddl, error: Error) -> Error {
    match error {
        Error::Server { code, ref message, .. } if error.disposition() == Disposition::Fatal => Error::DdlFailed {
            gtid: ddl.gtid.to_string(),
            statement: ddl.excerpt(),
            reason: redactable!("error {code}: {}", message),
        },
        other => other,
    }
}

fn waits(ddl: &Ddl) -> Error {
    Error::DdlWaits {
        gtid: ddl.gtid.to_string(),
        statement: ddl.excerpt(),
        kind: ddl.kind.as_str(),
    }
}

fn other_intent(intent: &Intent, ddl: &Ddl) -> Error {
    Error::Unsuitable {
        object: "the journal of schema changes on the target".into(),
        found: intent
            .statement
            .map(|statement| format!("transaction {}, `{statement}`, begun and not done", intent.gtid)),
        expected: format!("transaction {}, which comes next on this source", ddl.gtid),
        fix: "point the job at the source it had, or copy again".into(),
    }
}
