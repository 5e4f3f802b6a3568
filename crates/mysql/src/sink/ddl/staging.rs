//! Staging tables: a table whose key changes is filled next to the live one, and the two are swapped atomically.
//!
//! Readers of the target always see a complete table. Until the swap, they see the data as it was when the new copy started.
//! Every function can be repeated after a crash (docs/algorithms/copy.md#staging).

use peer_replication::diagnostic::{Action, Disposition};
use peer_replication::planner::RowGuard;
use peer_schema::definition::{CheckConstraint, ForeignKey, TableDefinition};
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_schema::table::target_table::{retired_name, staging_name};
use peer_schema::table::{Column, ColumnKind, TargetTable};
use tracing::warn;

use crate::error::Error;
use crate::schema::inspect::{self, table_exists};
use crate::session::Session;
use crate::sink::ddl::foreign_keys;
use crate::sink::ownership::meta::Meta;
use crate::sink::tables::facts::has_rows_where;
use crate::sink::tables::{create, ddl_session};

/// Creates the staging table for the target table `wanted`. See `Step::CreateStagingTable`.
pub(super) async fn create(
    session: &mut Session,
    wanted: &TargetTable,
    foreign_indexes: &[String],
    related: &[TargetTable],
) -> Result<(), Error> {
    let staging = staging_name(&wanted.name);
    let live = inspect::definition(session, &wanted.name).await?.unwrap_or_default();
    drop_constraints(session, wanted, &live).await?;
    create::create_table(session, &wanted.staging_table(), related).await?;
    for index in foreign_indexes.iter().filter_map(|name| live.index(name)) {
        match ddl_session::alter(session, &staging, &format!("ADD {}", index.sql(live.server.family))).await {
            Err(error @ Error::Server { .. }) if error.disposition() == Disposition::Fatal => {
                warn!(table = %wanted.name, index = %index.name, %error, "an index of the target does not fit the new definition")
            }
            outcome => outcome?,
        }
    }
    Ok(())
}

/// See `Step::ReleaseConstraints`.
pub(super) async fn release_constraints(
    session: &mut Session,
    table: &TargetTable,
    only: Option<&[String]>,
) -> Result<(), Error> {
    let mut live = inspect::definition(session, &table.name).await?.unwrap_or_default();
    if let Some(names) = only {
        live.foreign_keys.retain(|key| names.contains(&key.name));
        live.checks.retain(|check| names.contains(&check.name));
    }
    drop_constraints(session, table, &live).await
}

/// Drops constraints from a live table that is about to be replaced. This frees their names for the staging table, because
/// constraint names must be unique in a schema. It also prevents the stale table's foreign keys from blocking changes to their
/// parent tables.
async fn drop_constraints(session: &mut Session, wanted: &TargetTable, live: &TableDefinition) -> Result<(), Error> {
    let server = session.flavor().server();
    let needed = wanted.translated(server).checks;
    // In MariaDB, the name of a check is unique only in its table.
    let checks = live
        .checks
        .iter()
        .filter(|check| !server.is_mariadb() && needed.iter().any(|own| own.name == check.name));
    let checks = checks.map(|check| format!("DROP CHECK {}", quote::identifier(&check.name)));
    let keys = live
        .foreign_keys
        .iter()
        .map(|key| format!("DROP FOREIGN KEY {}", quote::identifier(&key.name)));
    let drops: Vec<String> = keys.chain(checks).collect();
    if drops.is_empty() {
        return Ok(());
    }
    ddl_session::alter(session, &wanted.name, &drops.join(", ")).await
}

/// Replaces the live table with its complete staging table.
pub(super) async fn swap(session: &mut Session, meta: &Meta, live: &TableName, guard: Option<&RowGuard>) -> Result<(), Error> {
    let staging = staging_name(live);
    let retired = retired_name(live);
    if table_exists(session, &staging).await? {
        prepare_children(session, live).await?;
        let retire = if table_exists(session, live).await? {
            format!("{} TO {}, ", quote::table(live), quote::table(&retired))
        } else {
            String::new()
        };
        let sql = format!("RENAME TABLE {retire}{} TO {}", quote::table(&staging), quote::table(live));
        ddl_session::statement(session, &sql, &[live]).await?;
    }
    if let Some(guard) = guard
        && table_exists(session, &retired).await?
        && has_rows_where(session, &retired, &guard.rows.sql()).await?
    {
        return Err(Error::stopped(guard.stop.clone()));
    }
    discard(session, meta, live, &retired).await
}

/// Prepares the foreign keys that refer to the live table for the swap. MySQL 8.0 renames a table only if they fit its definition.
async fn prepare_children(session: &mut Session, live: &TableName) -> Result<(), Error> {
    let server = session.flavor().server();
    if server.is_mariadb() || !server.is_after_mysql_5_7() {
        return Ok(());
    }
    let old = inspect::definition(session, live).await?.unwrap_or_default();
    let new = inspect::definition(session, &staging_name(live)).await?.unwrap_or_default();
    for (name, child) in children(session, live).await? {
        for key in child.foreign_keys.iter().filter(|key| key.parent == *live) {
            if !can_refer(&child, key, &new) {
                return Err(Error::unsuitable(
                    format!("table {name} on the target"),
                    format!("foreign key `{}`, which does not fit the new definition of {live}", key.name),
                    "foreign keys that can refer to the new copy of that table",
                    Action::sql(format!(
                        "ALTER TABLE {} DROP FOREIGN KEY {}",
                        quote::table(&name),
                        quote::identifier(&key.name)
                    )),
                ));
            }
            if !can_refer(&child, key, &old) {
                let moved = ForeignKey {
                    parent: staging_name(live),
                    ..key.clone()
                };
                foreign_keys::replace(session, &name, &key.name, Some(&moved)).await?;
            }
        }
    }
    Ok(())
}

/// Returns the tables that have a foreign key to `parent`, with their definitions.
pub(super) async fn children(session: &mut Session, parent: &TableName) -> Result<Vec<(TableName, TableDefinition)>, Error> {
    let sql = format!(
        "SELECT DISTINCT CONSTRAINT_SCHEMA, TABLE_NAME FROM information_schema.REFERENTIAL_CONSTRAINTS \
         WHERE UNIQUE_CONSTRAINT_SCHEMA = {} AND REFERENCED_TABLE_NAME = {}",
        quote::text(&parent.schema),
        quote::text(&parent.table)
    );
    let mut children = Vec::new();
    for (schema, name) in session.rows::<(String, String)>(sql).await? {
        let name = TableName::new(schema, name);
        let definition = inspect::definition(session, &name).await?.unwrap_or_default();
        children.push((name, definition));
    }
    Ok(children)
}

pub(super) fn can_refer(child: &TableDefinition, key: &ForeignKey, parent: &TableDefinition) -> bool {
    let is_compatible = |(own, referenced): (&String, &String)| {
        let columns = child
            .column(own)
            .map(Column::from)
            .zip(parent.column(referenced).map(Column::from));
        columns.is_some_and(|(own, other)| {
            own.collation == other.collation && (own.kind == other.kind || !matches!(own.kind, ColumnKind::Int { .. }))
        })
    };
    key.columns.iter().zip(&key.parent_columns).all(is_compatible)
        && parent
            .indexes
            .iter()
            .any(|index| index.serves(key.parent_columns.iter().map(String::as_str)))
}

/// Drops the staging table of a table that leaves the job.
pub(super) async fn abandon(session: &mut Session, meta: &Meta, live: &TableName) -> Result<(), Error> {
    discard(session, meta, live, &staging_name(live)).await
}

/// Restores the constraints that a table has given up for its staging table.
pub(super) async fn restore_constraints(session: &mut Session, table: &TargetTable) -> Result<(), Error> {
    let Some(live) = inspect::definition(session, &table.name).await? else {
        return Ok(());
    };
    let wanted = table.translated(session.flavor().server());
    let tables: Vec<&TableName> = wanted.references().chain([&table.name]).collect();
    let clauses = wanted
        .foreign_keys
        .iter()
        .map(|key| key.sql(""))
        .chain(wanted.checks.iter().map(CheckConstraint::sql));
    let missing = wanted
        .constraint_names()
        .zip(clauses)
        .filter(|(name, _)| !live.constraint_names().any(|own| own == *name));
    for (name, clause) in missing.collect::<Vec<_>>() {
        let sql = format!("ALTER TABLE {} ADD {clause}", quote::table(&table.name));
        match ddl_session::statement(session, &sql, &tables).await {
            // The live table may have an older definition.
            Err(error @ Error::Server { .. }) => {
                warn!(table = %table.name, constraint = %name, %error, "a constraint cannot be restored")
            }
            outcome => outcome?,
        }
    }
    Ok(())
}

/// Drops `other`, and redirects the foreign keys that referenced it to `live`. To do so, it atomically renames `live` to `other`
/// and back. A table that is renamed takes over any dangling foreign keys that reference its new name, and those keys follow it
/// through the second rename.
pub(super) async fn discard(session: &mut Session, meta: &Meta, live: &TableName, other: &TableName) -> Result<(), Error> {
    let was_referenced = table_exists(session, other).await? && drop_parent(session, meta, other).await?;
    // An earlier attempt may have dropped the table.
    let sql = format!(
        "SELECT 1 FROM information_schema.REFERENTIAL_CONSTRAINTS WHERE UNIQUE_CONSTRAINT_SCHEMA = {} AND REFERENCED_TABLE_NAME = {} LIMIT 1",
        quote::text(&other.schema),
        quote::text(&other.table)
    );
    if !(was_referenced || session.exists(sql).await?) || !table_exists(session, live).await? {
        return Ok(());
    }
    let sql = format!("RENAME TABLE {0} TO {1}, {1} TO {0}", quote::table(live), quote::table(other));
    ddl_session::statement(session, &sql, &[live]).await
}

/// Drops a table, and returns whether a foreign key referenced it. The server's own check also finds the keys of tables that the job's
/// account cannot see.
async fn drop_parent(session: &mut Session, meta: &Meta, table: &TableName) -> Result<bool, Error> {
    /// `ER_ROW_IS_REFERENCED`, `ER_ROW_IS_REFERENCED_2` and `ER_FK_CANNOT_DROP_PARENT`.
    const IS_REFERENCED: [u16; 3] = [1217, 1451, 3730];
    session.execute("SET SESSION foreign_key_checks = ON").await?;
    let dropped = create::drop_table(session, meta, table).await;
    if !dropped.as_ref().is_err_and(Error::is_connection_gone) {
        session.execute("SET SESSION foreign_key_checks = OFF").await?;
    }
    match dropped {
        Err(error) if error.server_code().is_some_and(|code| IS_REFERENCED.contains(&code)) => {
            create::drop_table(session, meta, table).await.map(|()| true)
        }
        dropped => dropped.map(|()| false),
    }
}
