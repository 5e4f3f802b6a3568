//! One change of a row that may not fit: tries it, looks at what is in its way, puts the source's row in its place.
//!
//! Used by `replay` inside an open transaction, row by row in the order of the source. What is in the way is read with locks, so that
//! it is still so when the decision commits. Decides nothing but what the policy says, commits nothing.

use std::time::Duration;

use mysql_async::Value;
use mysql_async::prelude::Queryable;
use tracing::warn;

use crate::core::apply::concurrent::{KeyChange, Resolution};
use crate::core::apply::conflict::{ConflictKind, ConflictPolicy, OnConflict, RowCheck, RowDisplay, SourceChange};
use crate::core::apply::group::GroupTables;
use crate::core::apply::net_effect::{NetEffect, TableEffect};
use crate::core::disposition::Disposition;
use crate::core::redactable::Redactable;
use crate::core::row::change::{Change, Row};
use crate::core::table::schema::{SchemaId, TableName};
use crate::mysql::error::{Error, MismatchedRow};
use crate::mysql::quote;
use crate::mysql::session::Session;
use crate::mysql::sink::conflicts::local_writes::ResolvedChange;
use crate::mysql::sink::conflicts::row_display::{display, unreadable};
use crate::mysql::sink::rows::apply_session::{ApplySession, GroupFailure};
use crate::mysql::sink::rows::generated_zone::COMPARISON;
use crate::mysql::sink::rows::row_events::is_row_event;
use crate::mysql::sink::rows::statement::{CheckedStatement, TableSql};
use crate::mysql::sink::target_tables::{PREFER_SQL, TargetTable};
use crate::mysql::source::chunks::canonical::{self, RowEncoder};

/// Rows in the way that are shown: a row can clash on every unique key.
const FOUND_MAX: usize = 3;
/// Longest search for them: without a usable index the table is read.
const INSPECTION_TIME_MAX: Duration = Duration::from_secs(60);
/// A unique value is there already.
const DUPLICATE: u16 = 1062;
/// A row event did not find its row.
const NOT_FOUND: u16 = 1032;

/// The outcome of writing one change; it is rolled back unless it was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Attempt {
    Applied,
    /// A statement did not find its row, or did not change it.
    WrongCount,
    Duplicate,
    /// A generated column got another value than on the source.
    WrongZone,
}

#[derive(Debug)]
pub(crate) struct RowConflict {
    pub kind: ConflictKind,
    pub table: TableName,
    pub key: String,
    /// The key with the names of its columns, for a condition: `id = 17`.
    pub condition: String,
    pub incoming: SourceChange,
    pub found: Vec<RowDisplay>,
    /// The rows in its way have other keys, and one of its unique values.
    pub is_unique_clash: bool,
    pub resolution: Resolution,
}

impl RowConflict {
    /// The conflict as the error that pauses the job; `others` more are in its transaction.
    pub(crate) fn error(&self, gtid: &str, others: u64) -> Error {
        let row = MismatchedRow {
            table: self.table.to_string(),
            kind: self.kind,
            is_unique_clash: self.is_unique_clash,
            operation: self.incoming.operation.clone(),
            key: Redactable::sensitive(&self.key),
            condition: Redactable::sensitive(&self.condition),
        };
        Error::RowMismatch {
            row: Box::new(row),
            gtid: gtid.to_owned(),
            others,
        }
    }
}

/// Writes the changes of one table one by one, and looks at what is in their way.
pub(crate) struct RowWriter<'a> {
    pub apply: &'a mut ApplySession,
    /// For questions about the table.
    pub control: &'a mut Session,
    pub table: &'a TargetTable,
    pub sql: &'a TableSql,
    pub tables: &'a GroupTables,
    pub policy: ConflictPolicy,
    /// The job has paused at this transaction before, so an operator may have applied the change by hand.
    pub has_paused: bool,
}

struct Obstacles {
    /// The row of the change's key, and whether all of it is as it was on the source.
    own: Option<(RowDisplay, bool)>,
    /// Other rows with a unique value of the new row.
    clashes: Vec<RowDisplay>,
    /// One of those has the key of the new row.
    is_key_taken: bool,
    /// The condition that finds those; `None` if no unique value is known.
    clash_condition: Option<String>,
}

impl RowWriter<'_> {
    /// Applies one change. Returns the conflict if it did not fit: that was decided as the policy says. With a pause it goes on as if the source
    /// won, so that what follows meets the rows of the source.
    pub(crate) async fn apply_one(&mut self, change: &Change) -> Result<Option<RowConflict>, Error> {
        let mut effect = NetEffect::default();
        effect
            .push(self.tables, change.clone())
            .map_err(|error| Error::bad_row(self.sql.name(), error))?;
        let Some(effect) = effect.finish().pop() else {
            return Ok(None);
        };
        let attempt = self.attempt(&effect, self.policy.check).await?;
        if attempt == Attempt::Applied || self.has_paused && self.has_result(change).await? {
            return Ok(None);
        }
        let (before, after) = change.images();
        let exactly = self.exactly(change)?;
        let obstacles = self.find_obstacles(before, after, &exactly).await?;
        let Some(kind) = self.kind(before.is_some(), &obstacles, attempt == Attempt::Duplicate) else {
            // The row is as expected. The count was 0 only because the server sees no difference between the old row and the new
            // one.
            self.put_change(change, &obstacles).await?;
            return Ok(None);
        };
        let conflict = self.conflict(kind, change, &obstacles)?;
        if self.policy.on_conflict != OnConflict::TargetWins {
            self.put_change(change, &obstacles).await?;
        }
        Ok(Some(conflict))
    }

    /// Whether the target already has exactly the row that an insert or update leads to. That is unknown without a key, and for a cascade.
    async fn has_result(&mut self, change: &Change) -> Result<bool, Error> {
        let is_known = self.has_key() && !matches!(change, Change::Partial { .. } | Change::Cascade(_));
        let (true, (before, Some(after))) = (is_known, change.images()) else {
            return Ok(false);
        };
        let keys = before.into_iter().chain([after]).map(|row| self.sql.key_condition(row));
        let keys: Vec<String> = keys.collect::<Result<_, _>>()?;
        let found = self
            .select(&format!("({})", keys.join(" OR ")), &self.sql.exactly(after)?)
            .await?;
        Ok(matches!(found[..], [(_, true)]))
    }

    /// Writes the effect of one change. If the server refuses a row event, SQL is tried, whose errors say more. A cascade is not
    /// retried, because SQL may not complete it.
    async fn attempt(&mut self, effect: &TableEffect, check: RowCheck) -> Result<Attempt, Error> {
        let limits = self.apply.limits().row_by_row();
        let may_retry = self.table.needs_row_events() && !matches!(effect.in_order.first(), Some(Change::Cascade(_)));
        match self.run_in_source_zone(effect, check).await {
            Err(error) if may_retry && error.server_code().is_some() && error.disposition() == Disposition::Fatal => {
                self.apply.session().execute("ROLLBACK TO SAVEPOINT one").await?;
                self.run(self.sql.effect(effect, limits, check)?).await
            }
            outcome => outcome,
        }
    }

    /// Writes an effect in a time zone in which its generated columns get the source's values (`rows::generated_zone`).
    async fn run_in_source_zone(&mut self, effect: &TableEffect, check: RowCheck) -> Result<Attempt, Error> {
        let (table, limits) = (self.table, self.apply.limits().row_by_row());
        let statements = || table.statements(effect, PREFER_SQL, limits, check);
        let first = self.run(statements()?).await?;
        let zone = table.events.as_ref().and_then(|events| events.zone());
        let Some(zone) =
            zone.filter(|zone| first == Attempt::WrongZone || (first != Attempt::Applied && zone.may_cause_conflicts()))
        else {
            return Ok(first);
        };
        let (offset, mut conflict) = (zone.offset(), Some(first).filter(|first| *first != Attempt::WrongZone));
        for candidate in zone.candidates() {
            zone.set_offset(candidate);
            match self.run(statements()?).await? {
                Attempt::Applied => return Ok(Attempt::Applied),
                Attempt::WrongZone => {}
                other => conflict = conflict.or(Some(other)),
            }
        }
        zone.set_offset(offset);
        if let Some(conflict) = conflict {
            return Ok(conflict);
        }
        warn!(table = %self.sql.name(), "no time zone reproduces the source's generated values; they may differ on the target (PEER2046)");
        zone.abandon();
        self.run(statements()?).await
    }

    async fn run(&mut self, mut statements: Vec<CheckedStatement>) -> Result<Attempt, Error> {
        if statements.is_empty() {
            return Ok(Attempt::Applied);
        }
        statements.insert(0, self.savepoint("SAVEPOINT one"));
        let attempt = match self.apply.execute(&statements).await {
            Ok(()) => return Ok(Attempt::Applied),
            Err(GroupFailure::Statement { at, error: None, .. }) if statements[at].operation == COMPARISON => Attempt::WrongZone,
            Err(GroupFailure::Statement { error: None, .. }) => Attempt::WrongCount,
            Err(
                GroupFailure::Statement { error: Some(error), .. } | GroupFailure::Commit(error) | GroupFailure::Other(error),
            ) => match error.server_code() {
                Some(NOT_FOUND) => Attempt::WrongCount,
                Some(DUPLICATE) => Attempt::Duplicate,
                _ => return Err(error.about_table(self.sql.name())),
            },
        };
        self.apply.session().execute("ROLLBACK TO SAVEPOINT one").await?;
        Ok(attempt)
    }

    /// Writes one change unfolded, finding its row by key.
    async fn write(&mut self, change: Change) -> Result<Attempt, Error> {
        let effect = TableEffect {
            in_order: vec![change.clone()],
            ..TableEffect::new(change.table())
        };
        self.attempt(&effect, RowCheck::Key).await
    }

    /// Updates the row with the key of `before`, whatever it holds, so that the target's binlog has an update. Returns false if the
    /// row has to be deleted and inserted instead.
    async fn overwrite(&mut self, table: SchemaId, before: &Row, after: &Row) -> Result<bool, Error> {
        let effect = TableEffect {
            in_order: vec![Change::Update {
                table,
                before: before.clone(),
                after: after.clone(),
            }],
            ..TableEffect::new(table)
        };
        let statements = self
            .table
            .statements(&effect, PREFER_SQL, self.apply.limits(), RowCheck::Key)?;
        let attempt = match statements.iter().any(is_row_event) {
            true => self.run_in_source_zone(&effect, RowCheck::Key).await?,
            // The SQL of an effect skips an update whose images are identical.
            false => self.run(vec![self.sql.overwrite(before, after, RowCheck::Key)?]).await?,
        };
        Ok(attempt == Attempt::Applied)
    }

    /// Locks a key until the transaction ends, whether or not a row has it. A gap lock would keep the inserts of others waiting, so a missing
    /// row is made and deleted again. Returns whether the key was taken or free as the change expects.
    pub(crate) async fn lock(&mut self, table: SchemaId, change: &KeyChange) -> Result<bool, Error> {
        let row = change.before.as_ref().unwrap_or_else(|| change.row());
        let select = format!(
            "SELECT 1 FROM {} WHERE {} FOR UPDATE",
            self.sql.quoted_name(),
            self.sql.key_condition(row)?
        );
        if self.apply.session().first::<u8>(select).await?.is_some() || !change.is_whole {
            return Ok(change.before.is_some());
        }
        // A failed insert has locked the row that it collided with. If that row has another key, `put_resolved` notices any
        // concurrent change.
        if !self.try_insert(table, change.row()).await? {
            return Ok(false);
        }
        let before = change.row().clone();
        self.write(Change::Delete { table, before }).await?;
        Ok(change.before.is_none())
    }

    /// Gives a key that both sites changed at once the row that won. If another row has one of its unique values, the job is to pause.
    pub(crate) async fn put_resolved(
        &mut self,
        table: SchemaId,
        change: &KeyChange,
        resolved: ResolvedChange,
    ) -> Result<RowConflict, Error> {
        let condition = self.sql.key_condition(change.row())?;
        let mut obstacles = Obstacles {
            own: self.select(&condition, "TRUE").await?.pop(),
            clashes: Vec::new(),
            is_key_taken: false,
            clash_condition: None,
        };
        let (mut kind, mut resolution) = (ConflictKind::Concurrent, resolved.resolution);
        let is_there = obstacles.own.is_some();
        if resolution.outcome != OnConflict::Pause && !self.holds_one_of(&condition, is_there, &resolved.expected).await? {
            // A cascade, a TRUNCATE, or a key that is equal only by its collation: the other site does not know what would be overwritten.
            (kind, resolution.outcome) = (
                if is_there {
                    ConflictKind::Different
                } else {
                    ConflictKind::Missing
                },
                OnConflict::Pause,
            );
            resolution.reason = "both sites changed the row, and something else has changed it since".into();
        }
        if change.is_whole
            && !self
                .holds_one_of(&condition, is_there, std::slice::from_ref(&resolved.winner))
                .await?
            && !self.replace(table, change.row(), is_there, resolved.winner.as_ref()).await?
        {
            let winner = resolved.winner.as_ref();
            obstacles = self.find_obstacles(None, winner, "TRUE").await?;
            (kind, resolution.outcome) = (ConflictKind::Duplicate, OnConflict::Pause);
        }
        Ok(RowConflict {
            resolution,
            ..self.conflict(kind, &change.to_change(table), &obstacles)?
        })
    }

    /// Gives the key of `row` the row `winner`, or none. Returns false if another row has one of the winner's unique values.
    async fn replace(&mut self, table: SchemaId, row: &Row, is_there: bool, winner: Option<&Row>) -> Result<bool, Error> {
        if let Some(winner) = winner
            && is_there
            && self.overwrite(table, row, winner).await?
        {
            return Ok(true);
        }
        let before = row.clone();
        self.write(Change::Delete { table, before }).await?;
        match winner {
            Some(winner) => self.try_insert(table, winner).await,
            None => Ok(true),
        }
    }

    /// Whether the key of `condition` holds exactly one of these rows. `is_there`: it holds a row at all.
    async fn holds_one_of(&mut self, condition: &str, is_there: bool, rows: &[Option<Row>]) -> Result<bool, Error> {
        let images: Vec<String> = rows
            .iter()
            .flatten()
            .map(|row| self.sql.exactly(row))
            .collect::<Result<_, _>>()?;
        if !is_there || images.is_empty() {
            return Ok(!is_there && rows.contains(&None));
        }
        let sql = format!(
            "SELECT 1 FROM {} WHERE {condition} AND ({})",
            self.sql.quoted_name(),
            images.join(" OR ")
        );
        Ok(self.apply.session().first::<u8>(sql).await?.is_some())
    }

    /// Returns false if a row is there that has one of its unique values.
    async fn try_insert(&mut self, table: SchemaId, row: &Row) -> Result<bool, Error> {
        let after = row.clone();
        Ok(self.write(Change::Insert { table, after }).await? == Attempt::Applied)
    }

    /// The condition that an old row meets which is as it was on the source, as far as that is known.
    fn exactly(&self, change: &Change) -> Result<String, Error> {
        match change {
            Change::Insert { .. } => Ok("TRUE".into()),
            Change::Update { before, .. } | Change::Delete { before, .. } => self.sql.exactly(before),
            Change::Partial { before, .. } => self.sql.this_image(before, RowCheck::Image),
            Change::Cascade(change) => self.exactly(change),
        }
    }

    fn savepoint(&self, sql: &str) -> CheckedStatement {
        CheckedStatement {
            sql: sql.into(),
            expected: 0,
            table: std::sync::Arc::clone(self.sql.table()),
            operation: "savepoint",
            key: None,
        }
    }

    fn has_key(&self) -> bool {
        self.sql.table().schema.key.is_some()
    }

    /// Returns how the change does not fit; `None` if nothing is wrong with it.
    fn kind(&self, has_before: bool, obstacles: &Obstacles, is_duplicate: bool) -> Option<ConflictKind> {
        let is_compared = self.policy.check == RowCheck::Image;
        match &obstacles.own {
            None if has_before && (self.has_key() || !is_duplicate) => Some(ConflictKind::Missing),
            Some((_, false)) if is_compared => Some(ConflictKind::Different),
            _ if is_duplicate || !obstacles.clashes.is_empty() => Some(ConflictKind::Duplicate),
            // Its values are those of the new row already: the count was wrong.
            Some((_, is_same)) => (!is_same).then_some(ConflictKind::Different),
            None => Some(ConflictKind::Duplicate),
        }
    }

    async fn find_obstacles(&mut self, before: Option<&Row>, after: Option<&Row>, exactly: &str) -> Result<Obstacles, Error> {
        let own = match before {
            Some(before) if self.has_key() => {
                let key = self.sql.key_condition(before)?;
                self.select(&key, exactly).await?.into_iter().next()
            }
            _ => None,
        };
        let mut clash_condition = match after {
            Some(after) => self.clash_condition(after).await?,
            None => None,
        };
        if let (Some(condition), Some(before)) = (&mut clash_condition, before)
            && self.has_key()
        {
            *condition = format!("({condition}) AND NOT {}", self.sql.key_condition(before)?);
        }
        let same_key = match after.filter(|_| self.has_key()) {
            Some(after) => self.sql.key_condition(after)?,
            None => "FALSE".to_owned(),
        };
        let clashes = match &clash_condition {
            Some(condition) => self.select(condition, &same_key).await?,
            None => Vec::new(),
        };
        Ok(Obstacles {
            own,
            is_key_taken: clashes.iter().any(|(_, has_same_key)| *has_same_key),
            clashes: clashes.into_iter().map(|(image, _)| image).collect(),
            clash_condition,
        })
    }

    fn conflict(&self, kind: ConflictKind, change: &Change, obstacles: &Obstacles) -> Result<RowConflict, Error> {
        let (before, after) = change.images();
        let table = self.sql.table();
        let operation = match (before, after) {
            (None, _) => "insert",
            (Some(_), None) => "delete",
            (Some(_), Some(_)) => "update",
        };
        let row = before.or(after);
        let own = obstacles
            .own
            .iter()
            .filter(|_| matches!(kind, ConflictKind::Different | ConflictKind::Concurrent));
        let own = own.map(|(image, _)| image);
        // The source cannot win with a row that is missing and came with some of its columns only.
        let is_stuck = self.policy.on_conflict == OnConflict::SourceWins
            && obstacles.own.is_none()
            && matches!(change.plain(), Change::Partial { after: Some(_), .. });
        Ok(RowConflict {
            kind,
            table: table.schema.name.clone(),
            key: row.map(|row| self.sql.key_text(row)).transpose()?.unwrap_or_default(),
            condition: row.map(|row| self.sql.key_equation(row)).transpose()?.unwrap_or_default(),
            incoming: SourceChange {
                operation: operation.into(),
                before: before.map(|row| display(table, row)),
                after: after.map(|row| display(table, row)),
            },
            is_unique_clash: kind == ConflictKind::Duplicate && (before.is_some() || !obstacles.is_key_taken),
            found: own.chain(&obstacles.clashes).cloned().collect(),
            resolution: Resolution {
                outcome: if is_stuck {
                    OnConflict::Pause
                } else {
                    self.policy.on_conflict
                },
                reason: String::new(),
            },
        })
    }

    /// Puts the source's row in the place of whatever is in its way.
    async fn put_change(&mut self, change: &Change, obstacles: &Obstacles) -> Result<(), Error> {
        let (before, after) = change.images();
        let is_whole = !matches!(change.plain(), Change::Partial { after: Some(_), .. });
        // An existing row is changed in place, so that the engine cascades as it did on the source; a delete and an insert would
        // not.
        let is_cascading = matches!(change, Change::Cascade(_)) && obstacles.own.is_some();
        if is_whole && !is_cascading {
            return self.put(change.table(), before, after, obstacles).await;
        }
        if obstacles.own.is_none() {
            // A row cannot be made anew of some of its columns, and the job pauses.
            return Ok(());
        }
        self.delete_clashes(obstacles).await?;
        // The count may be wrong, because the row may already hold the new values.
        match self.write(change.clone()).await? {
            Attempt::Applied | Attempt::WrongCount => Ok(()),
            Attempt::Duplicate | Attempt::WrongZone => Err(self.cannot_put()),
        }
    }

    async fn delete_clashes(&mut self, obstacles: &Obstacles) -> Result<(), Error> {
        if let Some(condition) = &obstacles.clash_condition {
            let sql = format!("DELETE FROM {} WHERE {condition}", self.sql.quoted_name());
            self.apply.session().execute(sql).await?;
        }
        Ok(())
    }

    async fn put(
        &mut self,
        table: SchemaId,
        before: Option<&Row>,
        after: Option<&Row>,
        obstacles: &Obstacles,
    ) -> Result<(), Error> {
        // Without a key, the clashes may include the old row, so they are deleted after it.
        if self.has_key() {
            self.delete_clashes(obstacles).await?;
        }
        if let (Some(before), Some(after), Some(_)) = (before, after, &obstacles.own)
            && self.overwrite(table, before, after).await?
        {
            return Ok(());
        }
        if let Some(before) = before.filter(|_| obstacles.own.is_some() || !self.has_key()).cloned() {
            self.write(Change::Delete { table, before }).await?;
        }
        let Some(after) = after.cloned() else { return Ok(()) };
        if !self.has_key() {
            self.delete_clashes(obstacles).await?;
        }
        match self
            .write(Change::Insert {
                table,
                after: after.clone(),
            })
            .await?
        {
            Attempt::Applied => Ok(()),
            Attempt::WrongCount | Attempt::WrongZone => Err(self.cannot_put()),
            // A unique key of expressions, which no condition here finds.
            Attempt::Duplicate => {
                for insert in self.sql.insert([&after].into_iter(), self.apply.limits())? {
                    self.apply
                        .session()
                        .execute(insert.sql.replacen("INSERT", "REPLACE", 1))
                        .await?;
                }
                Ok(())
            }
        }
    }

    fn cannot_put(&self) -> Error {
        self.control.unexpected(
            format!(
                "a row of {} that conflicts on a unique key over expressions",
                self.sql.quoted_name()
            ),
            "the source's row put in its place",
        )
    }

    /// Rows that meet a condition, locked, and whether `exactly` holds for each.
    async fn select(&mut self, condition: &str, exactly: &str) -> Result<Vec<(RowDisplay, bool)>, Error> {
        let table = std::sync::Arc::clone(self.sql.table());
        let sql = format!(
            "SELECT {}, ({exactly}) FROM {} WHERE {condition} LIMIT {FOUND_MAX} FOR UPDATE",
            canonical::select_list(&table.schema),
            self.sql.quoted_name()
        );
        let session = self.apply.session();
        // Strings as they are stored, which is what an image is made of.
        session.execute("SET SESSION character_set_results = NULL").await?;
        let found = session
            .within(INSPECTION_TIME_MAX, "the search for the row in the way", async |conn| {
                conn.exec::<mysql_async::Row, _, _>(sql, ()).await
            })
            .await?;
        session.execute("SET SESSION character_set_results = utf8mb4").await?;
        let mut encoder = RowEncoder::new(&table.schema);
        let image = |row: mysql_async::Row| {
            let mut values = row.unwrap();
            let is_exact = matches!(values.pop(), Some(Value::Int(1) | Value::UInt(1)));
            match encoder.encode(&values) {
                Ok(row) => (display(&table, &row), is_exact),
                Err(error) => (unreadable(&error.to_string()), is_exact),
            }
        };
        Ok(found.into_iter().map(image).collect())
    }

    /// Finds rows that have one of the new row's unique values; a key of expressions is not looked at.
    async fn clash_condition(&mut self, after: &Row) -> Result<Option<String>, Error> {
        let schema = &self.sql.table().schema;
        let sql = format!(
            "SELECT index_name, column_name, sub_part FROM information_schema.statistics WHERE table_schema = {} AND table_name = {} \
             AND non_unique = 0 ORDER BY index_name, seq_in_index",
            quote::text(&schema.name.schema),
            quote::text(&schema.name.table)
        );
        let parts: Vec<(String, Option<String>, Option<u64>)> = self.control.rows(sql).await?;
        let mut keys: Vec<(String, Option<Vec<String>>)> = Vec::new();
        for (index, column, prefix) in parts {
            let condition = match column {
                Some(column) => self.equals(after, &column, prefix)?,
                None => None,
            };
            match keys.last_mut().filter(|(known, _)| *known == index) {
                Some((_, conditions)) => {
                    *conditions = conditions.take().zip(condition).map(|(mut all, one)| {
                        all.push(one);
                        all
                    });
                }
                None => keys.push((index, condition.map(|one| vec![one]))),
            }
        }
        let keys = keys.into_iter().filter_map(|(_, conditions)| conditions);
        let keys: Vec<String> = keys.map(|conditions| format!("({})", conditions.join(" AND "))).collect();
        Ok((!keys.is_empty()).then(|| format!("({})", keys.join(" OR "))))
    }

    /// Returns the condition for one part of a unique key, as the server compares it; `None` if the value is NULL, which clashes with nothing, or the
    /// column is none of the source's.
    fn equals(&self, row: &Row, column: &str, prefix: Option<u64>) -> Result<Option<String>, Error> {
        let columns = &self.sql.table().schema.columns;
        let same_name = |at: &usize| columns[*at].name.to_lowercase() == column.to_lowercase();
        let Some(at) = (0..columns.len()).find(same_name) else {
            return Ok(None);
        };
        let Some(value) = self.sql.value(row, at)? else {
            return Ok(None);
        };
        let name = self.sql.quoted_column(at);
        Ok(Some(match prefix {
            None => format!("{name} = {value}"),
            Some(length) => format!("LEFT({name}, {length}) = LEFT({value}, {length})"),
        }))
    }
}
