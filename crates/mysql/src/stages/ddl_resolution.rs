//! Computes the definition that a schema change gives its table, for every kind of sink (docs/algorithms/ddl.md#definitions).
//!
//! If the statement is not understood with certainty, its table is looked up on the source and copied again instead.

use crate::source::session::SpareSession;
use peer_replication::ddl::mask_guard;
use peer_replication::ddl::online_change::swap_intent;
use peer_replication::diagnostic::Diagnostics;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::job::JobSpec;
use peer_replication::scope::with_map;
use peer_replication::stream::{Catalog, CatalogChange, Ddl, DdlResolution, DdlStep};
use peer_schema::definition::{
    ChangeIntent, Cursor, IndexOrigin, PRIMARY, SqlCollation, StatementContext, TableChange, TableDefinition, Unsupported,
};
use peer_schema::sql::name::TableName;
use peer_schema::table::{ColumnKind, SourceTable, TableSchema, reshape};
use tracing::warn;

use crate::connector::Database;
use crate::connector::credentials;
use crate::error::Error;
use crate::schema::{defaults, inspect, labels};
use crate::server::grants::Grants;
use crate::session::Session;
use crate::source::binlog::system_zone;
use crate::source::{clearance, tables};
use crate::stages::ddl_item;

/// Resolves a schema change, using the job's tables and catalog as they were before the change.
#[derive(Debug)]
pub(crate) struct DdlResolver<'a> {
    pub spec: &'a JobSpec,
    pub source: &'a Database,
    pub spare_session: &'a SpareSession,
    pub tables: &'a [SourceTable],
    pub catalog: &'a Catalog,
    pub source_uuid: &'a str,
}

/// How a step gives a table its definition.
#[derive(Clone, Copy)]
enum Derivation<'a> {
    Create,
    Like(&'a SourceTable),
    Alter(&'a SourceTable),
}

impl<'a> DdlResolver<'a> {
    /// Sets `ddl.resolution` and `ddl.intent`, and completes the steps.
    ///
    /// # Errors
    /// The source cannot be asked, the new definition does not match the job's rules, or it could reveal masked values.
    pub(crate) async fn resolve(&self, ddl: &mut Ddl) -> Result<(), Error> {
        ddl_item::adopt_working_tables(ddl, self.source, self.spec, self.tables, self.source_uuid).await?;
        self.define(ddl).await?;
        mask_guard::check_ddl(ddl, self.tables, &self.spec.scope().selector()).map_err(Error::refused)
    }

    async fn define(&self, ddl: &mut Ddl) -> Result<(), Error> {
        ddl_item::complete(ddl, self.source, self.spec, self.tables, self.source_uuid).await?;
        ddl.resolution = Some(DdlResolution::Known(None));
        if let Some(DdlStep::Swap { table, ghost }) = ddl.steps.last()
            && let Some((before, ghost)) = self.known(table).zip(self.catalog.ghost(ghost))
        {
            ddl.intent = swap_intent(ghost, before);
            return self.finish(ddl, ghost.definition.renamed(&before.name));
        }
        let Some((name, derivation)) = ddl.steps.iter().find_map(|step| self.derivation(step)) else {
            return Ok(());
        };
        let mut session = self.spare_session.take_or_connect(self.source).await?;
        ddl_item::await_visible(&mut session, ddl, self.source_uuid).await?;
        if ddl.steps.iter().any(|step| matches!(step, DdlStep::Create { .. })) {
            let grants = Grants::read(&mut session).await?;
            if let Some(fault) = clearance::select_fault(&mut session, &grants, &name).await? {
                return Err(Error::refused(fault));
            }
        }
        let derived = self.derive(&mut session, ddl, &name, derivation).await?;
        match derived {
            Ok(table) => {
                self.spare_session.keep(session);
                self.finish(ddl, table)
            }
            Err(reason) => {
                session.close().await;
                warn!(gtid = %ddl.gtid, table = %name, reason = %Redactable::sensitive(reason.0), "cannot interpret a schema change, so the table will be resynchronized");
                let children: Vec<_> = self
                    .tables_with_affected_keys(ddl, &name)
                    .filter(|table| *table != name && self.spec.sink.executes_ddl())
                    .collect();
                copy_instead(ddl, &children);
                ddl_item::complete(ddl, self.source, self.spec, self.tables, self.source_uuid).await
            }
        }
    }

    fn known(&self, name: &TableName) -> Option<&'a SourceTable> {
        self.tables.iter().find(|table| table.name == *name)
    }

    /// Returns the tables whose foreign keys may be lost, or left with the old name of their parent, if the statement rebuilds the
    /// table `name`. MariaDB and MySQL 5.7 do that if they copy and rename a table in one statement.
    fn tables_with_affected_keys(&self, ddl: &Ddl, name: &TableName) -> impl Iterator<Item = TableName> {
        let is_affected = move |table: &&SourceTable| {
            let mut keys = table.definition.foreign_keys.iter();
            may_lose_foreign_keys(ddl) && keys.any(|key| table.name == *name || key.parent == *name)
        };
        self.tables.iter().filter(is_affected).map(|table| table.name.clone())
    }

    /// Returns why the definition that the model computed for `name` may not be the source's; `None` if it is.
    fn doubt(&self, ddl: &Ddl, name: &TableName, after: &TableDefinition) -> Option<&'static str> {
        // The server itself prints the statement for CREATE TABLE … SELECT, with `?` in place of a four-byte character.
        if ddl.has_rows() && after.columns.iter().any(|column| !labels::doubtful(column).is_empty()) {
            return Some("a label that the server may have printed incompletely");
        }
        let has_keys = !after.foreign_keys.is_empty() || self.tables_with_affected_keys(ddl, name).next().is_some();
        (may_lose_foreign_keys(ddl) && has_keys && self.spec.sink.executes_ddl())
            .then_some("foreign keys of a table that is altered and renamed")
    }

    /// Returns the table that the step defines, and how; `None` if the step defines no table.
    fn derivation(&self, step: &DdlStep) -> Option<(TableName, Derivation<'a>)> {
        let (name, derivation) = match step {
            DdlStep::Create { table, like, .. } | DdlStep::Catalog(CatalogChange::GhostCreated { ghost: table, like, .. }) => {
                match like {
                    Some(model) => (table, Derivation::Like(self.known(model)?)),
                    None => (table, Derivation::Create),
                }
            }
            DdlStep::Execute { table } => (table, Derivation::Alter(self.known(table)?)),
            DdlStep::Catalog(CatalogChange::GhostAltered { ghost }) => {
                (ghost, Derivation::Alter(&self.catalog.ghost(ghost)?.definition))
            }
            _ => return None,
        };
        Some((name.clone(), derivation))
    }

    /// Applies the statement to the model. The source is asked for what the binary log does not say.
    async fn derive(
        &self,
        session: &mut Session,
        ddl: &mut Ddl,
        name: &TableName,
        derivation: Derivation<'_>,
    ) -> Result<Result<SourceTable, Unsupported>, Error> {
        let text = ddl.executed_text.as_ref().unwrap_or(&ddl.statement);
        system_zone::resolve(session, text, &mut ddl.session).await?;
        if ddl.session.server.is_mariadb_at_least(100_600)
            && Cursor::new(text, &ddl.session).is_ok_and(|cursor| cursor.mentions_utf8())
        {
            let old_mode = session.first::<String>("SELECT @@GLOBAL.old_mode").await?.unwrap_or_default();
            if !old_mode.contains("UTF8_IS_UTF8MB3") {
                return Ok(Err(Unsupported("the name utf8 for utf8mb4".into())));
            }
        }
        let has_unknown_origin = |table: &SourceTable| {
            table
                .definition
                .indexes
                .iter()
                .any(|index| index.origin == IndexOrigin::Unknown)
        };
        let current = match derivation {
            Derivation::Alter(before) if has_unknown_origin(before) => match inspect::definition(session, name).await {
                Err(Error::Unsuitable(_)) => None,
                found => found?,
            },
            _ => None,
        };
        // The collation is unknown only if the schema is gone from the source, and so are its tables.
        let collation = ddl
            .schema_collation
            .as_deref()
            .and_then(|name| SqlCollation::named(name).ok());
        let context = StatementContext {
            text,
            session: &ddl.session,
            table: name,
            schema_collation: &collation.unwrap_or_default(),
            current_indexes: &current.unwrap_or_default().indexes,
        };
        let (old, applied) = match derivation {
            Derivation::Create => (
                None,
                TableDefinition::create(context).map(|table| (table, ChangeIntent::default())),
            ),
            Derivation::Like(model) => (
                Some(model),
                Ok((model.definition.create_like(&name.table), ChangeIntent::default())),
            ),
            Derivation::Alter(before) => (Some(before), before.definition.alter(context)),
        };
        let (mut definition, intent) = match applied {
            Ok(applied) => applied,
            Err(reason) => return Ok(Err(reason)),
        };
        if !definition.foreign_keys.is_empty() {
            let folds_names = inspect::folds_names(session).await?;
            if let Err(reason) = self.resolve_parents(&mut definition, name, folds_names) {
                return Ok(Err(reason));
            }
        }
        ddl.intent = intent;
        if let Some(reason) = self.doubt(ddl, name, &definition) {
            return Ok(Err(Unsupported(reason.into())));
        }
        let mut table = SourceTable::defined(name.clone(), definition);
        if session.flavor().has_usable_minimal_images() {
            table.defaults = Some(defaults::of_statement(session, &table).await?);
            old.into_iter()
                .for_each(|old| keep_float_defaults(old, &mut table, &ddl.intent));
        }
        Ok(Ok(table))
    }

    /// Gives the parents of foreign keys the server's spelling, and fills in the parent columns that a statement omits.
    fn resolve_parents(&self, definition: &mut TableDefinition, name: &TableName, folds_names: bool) -> Result<(), Unsupported> {
        let primary_key = |table: &TableDefinition| Some(table.index(PRIMARY)?.columns().map(str::to_owned).collect::<Vec<_>>());
        let own_key = primary_key(definition);
        for key in &mut definition.foreign_keys {
            if folds_names {
                let folded = key.parent.folded();
                let mut names = self.tables.iter().map(|table| &table.name).chain([name]);
                key.parent = names.find(|known| known.folded() == folded).cloned().unwrap_or(folded);
            }
            if key.parent_columns.is_empty() {
                let found = if key.parent == *name {
                    own_key.clone()
                } else {
                    self.known(&key.parent).and_then(|parent| primary_key(&parent.definition))
                };
                key.parent_columns =
                    found.ok_or_else(|| Unsupported("a foreign key to the primary key of an unknown table".into()))?;
            }
        }
        Ok(())
    }

    fn finish(&self, ddl: &mut Ddl, mut table: SourceTable) -> Result<(), Error> {
        let before = self.known(&table.name);
        let has_other_keys =
            |new: &SourceTable| before.is_none_or(|old| old.transforms().secrets().ne(new.transforms().secrets()));
        // A mask that an update has added may begin with the statement that adds its column.
        table.mask_fingerprint = match with_map(table.clone(), &self.spec.scope().selector(), &[]) {
            Ok(new) if has_other_keys(&new) => credentials::mask_keys(self.source, [&new])?.fingerprint(&new),
            _ => before.and_then(|old| old.mask_fingerprint.clone()),
        };
        // A MySQL sink adds the mapping itself, because it knows the columns that skipped statements have added.
        if !self.spec.sink.executes_ddl() {
            table.cascades.clear();
        }
        // A ghost table is mapped only when it replaces its original.
        if !self.spec.sink.executes_ddl() && !ddl.is_preparatory() {
            table = with_map(table, &self.spec.scope().selector(), &[]).map_err(|faults| tables::first(Diagnostics(faults)))?;
        }
        ddl.resolution = Some(DdlResolution::Known(Some(Box::new(table))));
        Ok(())
    }
}

/// Keeps the known value of each FLOAT default that the statement does not change. A definition from a server has only six digits of it.
fn keep_float_defaults(old: &TableSchema, new: &mut TableSchema, intent: &ChangeIntent) {
    let change = TableChange {
        before: &old.definition,
        after: &new.definition,
        intent,
    };
    for (at, column) in change.after.columns.iter().enumerate() {
        let origin = change
            .origin(&column.name)
            .filter(|origin| origin.literal_default().is_some() && origin.default == column.default);
        let from = origin.and_then(|origin| old.columns.iter().position(|own| own.name == origin.name));
        let is_float = |from: &usize| old.columns[*from].kind == ColumnKind::Float && new.columns[at].kind == ColumnKind::Float;
        let value = from
            .filter(is_float)
            .and_then(|from| old.defaults.as_ref()?.get(&from).cloned());
        if let Some((value, defaults)) = value.zip(new.defaults.as_mut()) {
            defaults.insert(at, value);
        }
    }
}

fn may_lose_foreign_keys(ddl: &Ddl) -> bool {
    !ddl.session.server.is_mysql_at_least(80_000)
        && matches!(ddl.steps[..], [DdlStep::Execute { .. }, DdlStep::Rename { .. }, ..])
}

/// Replaces the step that creates or alters a table with one that looks the table up on the source. If the statement also renames
/// the table, `children` are looked up too.
fn copy_instead(ddl: &mut Ddl, children: &[TableName]) {
    ddl.intent = ChangeIntent::default();
    let replace = |table: &TableName| DdlStep::Replace {
        table: table.clone(),
        by: None,
    };
    match &ddl.steps.clone()[..] {
        [earlier @ .., DdlStep::Create { table, .. }] => ddl.steps = [earlier, &[replace(table)]].concat(),
        [DdlStep::Execute { table }, DdlStep::Rename { pairs, moved }, rest @ ..] => {
            ddl.resolution = Some(DdlResolution::Unknown(table.clone()));
            let stays = moved.iter().any(|(_, to)| to.is_some());
            ddl.steps = vec![ddl.steps[1].clone()];
            ddl.steps.extend(stays.then(|| replace(&reshape::name_after(table, pairs))));
            ddl.steps.extend(children.iter().map(replace));
            ddl.steps.extend_from_slice(rest);
        }
        steps => {
            for (at, step) in steps.iter().enumerate() {
                if let DdlStep::Execute { table } = step {
                    ddl.resolution = Some(DdlResolution::Unknown(table.clone()));
                    ddl.steps[at] = replace(table);
                }
            }
        }
    }
}
