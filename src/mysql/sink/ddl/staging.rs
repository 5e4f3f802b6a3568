//! Staging tables: a table that is copied again is filled next to the live one, and the two are swapped atomically.
//!
//! Readers of the target always see a complete table. Until the swap, they see the data as it was when the new copy started.
//! Every function can be repeated after a crash (docs/algorithms/copy.md#staging).

use tracing::warn;

use crate::core::table::foreign_key::{constraint_of, with_lines};
use crate::core::table::mapping::{retired_name, staging_name};
use crate::core::table::schema::{TableName, TableSchema};
use crate::core::table::{definition, reshape};
use crate::mysql::error::Error;
use crate::mysql::quote;
use crate::mysql::schema::inspect::{self, table_exists};
use crate::mysql::session::Session;
use crate::mysql::sink::ownership::meta::Meta;
use crate::mysql::sink::tables::{create, ddl_session};

/// Creates the empty staging table for `table`. If `keeps_form` is true, the staging table gets the live table's columns and
/// indexes, which may include some that the source lacks. `present` lists the job's tables on the target.
pub(super) async fn create(
    session: &mut Session,
    meta: &Meta,
    table: &TableSchema,
    keeps_form: bool,
    present: &[TableSchema],
) -> Result<(), Error> {
    let mut wanted = table.live_target_definition().into_owned();
    let staging = staging_name(&wanted.name);
    create::drop_table(session, meta, &staging).await?;
    if table_exists(session, &wanted.name).await? {
        let live = inspect::create_sql(session, &wanted.name).await?.unwrap_or_default();
        release_constraints(session, &wanted, &live).await?;
        if keeps_form {
            wanted.create_sql = with_constraints_of(&live, &wanted.create_sql);
        }
    }
    create::create_table(session, &reshape::renamed(&wanted, &staging), present).await
}

/// Drops constraints from a live table that is about to be replaced. This frees their names for the staging table, because
/// constraint names must be unique in a schema. It also prevents the stale table's foreign keys from blocking changes to their
/// parent tables.
pub(super) async fn release_constraints(session: &mut Session, wanted: &TableSchema, live: &str) -> Result<(), Error> {
    let needed = definition::constraints(&wanted.create_sql);
    let drop = |line: &str| {
        let (name, body) = constraint_of(line)?;
        let kind = if body.starts_with("CHECK") {
            needed.contains(&name).then_some("CHECK")?
        } else {
            "FOREIGN KEY"
        };
        Some(format!("DROP {kind} {}", quote::identifier(&name)))
    };
    let drops: Vec<String> = definition::definition_lines(live).into_iter().filter_map(drop).collect();
    if drops.is_empty() {
        return Ok(());
    }
    run(
        session,
        &format!("ALTER TABLE {} {}", quote::table(&wanted.name), drops.join(", ")),
    )
    .await
}

fn with_constraints_of(live: &str, wanted: &str) -> String {
    let constraints = definition::definition_lines(wanted)
        .into_iter()
        .filter(|line| constraint_of(line).is_some());
    let constraints: String = constraints.flat_map(|line| [",\n", line]).collect();
    let mut merged = with_lines(live, |line| constraint_of(line).is_none().then(|| line.to_owned()));
    merged.insert_str(merged.rfind("\n)").unwrap_or(merged.len()), &constraints);
    merged
}

/// Replaces the live table with its complete staging table.
pub(crate) async fn swap(session: &mut Session, meta: &Meta, live: &TableName) -> Result<(), Error> {
    let staging = staging_name(live);
    let retired = retired_name(live);
    if table_exists(session, &staging).await? {
        let retire = if table_exists(session, live).await? {
            format!("{} TO {}, ", quote::table(live), quote::table(&retired))
        } else {
            String::new()
        };
        run(
            session,
            &format!("RENAME TABLE {retire}{} TO {}", quote::table(&staging), quote::table(live)),
        )
        .await?;
    }
    discard(session, meta, live, &retired).await
}

/// Drops the staging table of a table that leaves the job.
pub(super) async fn abandon(session: &mut Session, meta: &Meta, live: &TableName) -> Result<(), Error> {
    discard(session, meta, live, &staging_name(live)).await
}

/// Drops the staging table of a table that leaves the job but stays on the target, and restores the live table's constraints.
pub(super) async fn detach(session: &mut Session, meta: &Meta, table: &TableSchema) -> Result<(), Error> {
    let table = table.live_target_definition();
    abandon(session, meta, &table.name).await?;
    let Some(live) = inspect::create_sql(session, &table.name).await? else {
        return Ok(());
    };
    let present = definition::constraints(&live);
    for line in definition::definition_lines(&table.create_sql) {
        let Some((name, _)) = constraint_of(line).filter(|(name, _)| !present.contains(name)) else {
            continue;
        };
        match run(session, &format!("ALTER TABLE {} ADD {line}", quote::table(&table.name))).await {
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
async fn discard(session: &mut Session, meta: &Meta, live: &TableName, other: &TableName) -> Result<(), Error> {
    create::drop_table(session, meta, other).await?;
    let sql = format!(
        "SELECT 1 FROM information_schema.REFERENTIAL_CONSTRAINTS WHERE UNIQUE_CONSTRAINT_SCHEMA = {} AND REFERENCED_TABLE_NAME = {} LIMIT 1",
        quote::text(&other.schema),
        quote::text(&other.table)
    );
    if session.first::<u32>(sql).await?.is_none() || !table_exists(session, live).await? {
        return Ok(());
    }
    run(
        session,
        &format!("RENAME TABLE {0} TO {1}, {1} TO {0}", quote::table(live), quote::table(other)),
    )
    .await
}

async fn run(session: &mut Session, sql: &str) -> Result<(), Error> {
    ddl_session::statement(session, sql.as_bytes()).await
}
