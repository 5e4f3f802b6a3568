//! The statements that create a rebuilt table, swap it in, and remove it (docs/algorithms/ddl.md#rebuild).
//!
//! `online_changes` decides when they run, except for the swap, which is a step of a plan.

use itertools::Itertools;
use peer_replication::ddl::online_change::REBUILD_COMMENT;
use peer_replication::ddl::rebuild::RebuildDefinitions;
use peer_replication::ddl::takeover::definition_hash;
use peer_replication::diagnostic::{Disposition, Remedy};
use peer_replication::planner::TableAlteration;
use peer_schema::definition::{ChangeIntent, TableChange, TableDefinition};
use peer_schema::quote;
use peer_schema::sql::name::{TableName, has_name};
use peer_schema::table::target_table::{rebuilt_name, replaced_name};
use tracing::{info, warn};

use crate::error::Error;
use crate::schema::inspect;
use crate::session::{LockTimeout, Session};
use crate::sink::ddl::staging;
use crate::sink::ownership::meta::Meta;
use crate::sink::tables::{counters, create, ddl_session};

/// A table that is built next to a live table, with the definition that an `ALTER TABLE` would give the live one.
#[derive(Debug)]
pub(super) struct RebuiltTable<'a> {
    live: RebuildDefinitions<'a>,
    intent: &'a ChangeIntent,
    name: TableName,
}

impl<'a> RebuiltTable<'a> {
    pub(super) fn new(alteration: &'a TableAlteration) -> Self {
        Self {
            name: rebuilt_name(&alteration.table),
            live: alteration.for_rebuild(),
            intent: &alteration.intent,
        }
    }

    pub(super) fn live_hash(&self) -> String {
        definition_hash(self.live.current)
    }

    /// Creates the empty table without foreign keys, which could block others' changes to their parents. Returns the columns to copy;
    /// `None` if the server can alter the live table instantly, so that the new table is not needed.
    pub(super) async fn create(&self, session: &mut Session, meta: &Meta) -> Result<Option<Vec<String>>, Error> {
        session.set_lock_timeout(LockTimeout::Brief).await?;
        create::drop_table(session, meta, &self.name).await?;
        let sql = format!(
            "CREATE {REBUILD_COMMENT} TABLE {} LIKE {}",
            quote::table(&self.name),
            quote::table(self.live.name)
        );
        ddl_session::statement(session, &sql, &[&self.name, self.live.name]).await?;
        // The server has renamed the checks, so they are added again at the end.
        let created = self.definition(session).await?;
        let bare = without_constraints(&created);
        self.alter(session, &created, &bare).await?;
        let change = TableChange {
            before: &without_constraints(self.live.before),
            after: &without_constraints(self.live.after),
            intent: self.intent,
        };
        if let Some(clauses) = change.clauses(&self.name, &bare, session.flavor().server()) {
            match ddl_session::alter(session, &self.name, &format!("ALGORITHM = INSTANT, {clauses}")).await {
                Ok(()) => return Ok(None),
                Err(error) if is_refusal(&error) => ddl_session::alter(session, &self.name, &clauses).await?,
                Err(error) => return Err(error),
            }
        }
        let altered = self.definition(session).await?;
        let checked = TableDefinition {
            checks: self.live.for_rebuilt_table(&self.name).checks,
            ..altered.clone()
        };
        self.alter(session, &altered, &checked).await?;
        let is_copied = |name: &String| self.live.current.column(name).is_some() && !has_name(&self.intent.dropped_columns, name);
        let written = altered.columns.into_iter().filter(|column| column.generated.is_none());
        Ok(Some(written.map(|column| column.name).filter(is_copied).collect()))
    }

    /// Replaces the live table, which gets its `replaced_name`. After a crash, the live table's definition shows whether it was replaced.
    pub(super) async fn swap(&self, session: &mut Session) -> Result<(), Error> {
        let table = self.live.name;
        let error = match self.try_swap(session).await {
            Ok(None) => {
                info!(%table, "the rebuilt table has replaced the table");
                return Ok(());
            }
            Ok(Some(obstacle)) => Error::unsuitable(format!("the rebuilt table of {table}"), obstacle, "", Remedy::Automatic),
            Err(error) if is_refusal(&error) => error,
            Err(error) => return Err(error),
        };
        warn!(%table, reason = %error.message(), "the rebuilt table cannot be used, so the table is altered in place");
        Err(error)
    }

    /// Returns the obstacle, if there is one.
    async fn try_swap(&self, session: &mut Session) -> Result<Option<&'static str>, Error> {
        let live = self.live.name;
        let filled = self.definition(session).await?;
        let complete = TableDefinition {
            foreign_keys: self.live.for_rebuilt_table(&self.name).foreign_keys,
            ..filled.clone()
        };
        let change = TableChange {
            before: self.live.before,
            after: self.live.after,
            intent: self.intent,
        };
        if filled.columns.is_empty() || !change.unmet(&complete).is_empty() {
            return Ok(Some("it does not have the expected definition"));
        }
        let triggers = format!(
            "SELECT 1 FROM information_schema.TRIGGERS WHERE EVENT_OBJECT_SCHEMA = {} AND EVENT_OBJECT_TABLE = {}",
            quote::text(&live.schema),
            quote::text(&live.table)
        );
        if session.exists(triggers).await? {
            return Ok(Some("the table has triggers"));
        }
        for (_, child) in staging::children(session, live).await? {
            let mut keys = child.foreign_keys.iter().filter(|key| key.parent == *live);
            if !keys.all(|key| staging::can_refer(&child, key, &complete) && staging::can_refer(&child, key, self.live.current)) {
                return Ok(Some("a foreign key of another table does not fit both definitions"));
            }
        }
        if let Some(next) = self.live.current.counter {
            counters::raise_once(session, &self.name, next).await?;
        }
        let name = quote::table(&self.name);
        ddl_session::statement(session, &format!("ANALYZE NO_WRITE_TO_BINLOG TABLE {name}"), &[&self.name]).await?;
        self.alter(session, &filled, &complete).await?;
        let sql = format!(
            "RENAME {REBUILD_COMMENT} TABLE {0} TO {1}, {name} TO {0}",
            quote::table(live),
            quote::table(&replaced_name(live))
        );
        ddl_session::statement(session, &sql, &[live]).await?;
        Ok(None)
    }

    async fn definition(&self, session: &mut Session) -> Result<TableDefinition, Error> {
        Ok(inspect::definition(session, &self.name).await?.unwrap_or_default())
    }

    async fn alter(&self, session: &mut Session, current: &TableDefinition, wanted: &TableDefinition) -> Result<(), Error> {
        let change = TableChange {
            before: current,
            after: wanted,
            intent: &ChangeIntent::default(),
        };
        match change.statement(&self.name, current, session.flavor().server()) {
            Some(sql) => ddl_session::statement(session, &sql, &wanted.references().chain([&self.name]).collect_vec()).await,
            None => Ok(()),
        }
    }
}

/// Drops whatever a rebuild of the target table `live` has left, before or after its swap. It is safe to repeat.
pub(super) async fn remove(session: &mut Session, meta: &Meta, live: &TableName) -> Result<(), Error> {
    if inspect::table_exists(session, &rebuilt_name(live)).await? {
        session.set_lock_timeout(LockTimeout::Brief).await?;
        return create::drop_table(session, meta, &rebuilt_name(live)).await;
    }
    staging::discard(session, meta, live, &replaced_name(live)).await
}

/// Whether the server has rejected a statement, and would do so again.
fn is_refusal(error: &Error) -> bool {
    error.server_code().is_some() && error.disposition() == Disposition::Fatal
}

fn without_constraints(table: &TableDefinition) -> TableDefinition {
    TableDefinition {
        foreign_keys: Vec::new(),
        checks: Vec::new(),
        ..table.clone()
    }
}
