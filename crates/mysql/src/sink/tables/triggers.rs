//! Triggers on the job's target tables are rejected, or dropped if the job has `[sink] drop_triggers = true`.
//!
//! The writes of the source's triggers arrive as rows, so a trigger on the target would repeat them. The job checks for triggers
//! when it starts, at each takeover, and while it runs (`maintenance`). The definition of a dropped trigger is saved in
//! `dropped_trigger` in the meta schema, and survives a purge.
//!
//! The triggers of pt-online-schema-change are the exception. They copy each write into the tool's new table, so they must stay,
//! and they must fire for the job's writes too. Row events fire no triggers, so such a table is written with SQL.

use peer_replication::diagnostic::Action;
use peer_replication::scope::is_tool_trigger;
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use tracing::warn;

use crate::error::Error;
use crate::server::grants::Grants;
use crate::session::Session;
use crate::sink::owner::Owner;

const DROPPED: &str = "dropped_trigger";
const DROPPED_DEFINITION: &str = "(id BIGINT UNSIGNED NOT NULL AUTO_INCREMENT PRIMARY KEY, job VARCHAR(64) NOT NULL, \
    dropped_at TIMESTAMP(6) NOT NULL DEFAULT CURRENT_TIMESTAMP(6), schema_name VARCHAR(64) NOT NULL, \
    table_name VARCHAR(64) NOT NULL, trigger_name VARCHAR(64) NOT NULL, sql_mode TEXT NOT NULL, \
    definition MEDIUMTEXT NOT NULL) ENGINE=InnoDB CHARACTER SET utf8mb4 COLLATE utf8mb4_bin";
/// Error code for a missing trigger, which somebody else may have dropped.
const NO_SUCH_TRIGGER: u16 = 1360;

pub struct Trigger {
    pub table: TableName,
    pub name: String,
}

impl Trigger {
    pub fn quoted(&self) -> String {
        quote::qualified(&self.table.schema, &self.name)
    }
}

/// Fails if the account cannot see triggers. This is enforced only when a job first starts, not when it resumes.
///
/// # Errors
/// `Unsuitable` with the statement that grants the privilege; or a query failed.
pub(crate) async fn require_privilege(owner: &mut Owner, tables: &[TableName]) -> Result<(), Error> {
    let Some(fix) = Grants::read(&mut *owner.control().await?)
        .await?
        .missing_grants(&["TRIGGER"], tables)
    else {
        return Ok(());
    };
    Err(Error::unsuitable(
        "triggers on the target",
        "not visible to this account",
        "the privilege to see triggers, because a trigger on the target would duplicate the rows that are replicated \
            from the source's triggers",
        fix,
    ))
}

/// Logs a warning if the account cannot see triggers, which means that the privilege was revoked after the job started.
pub(crate) async fn warn_if_hidden(owner: &mut Owner, tables: &[TableName]) -> Result<(), Error> {
    if let Some(fix) = Grants::read(&mut *owner.control().await?)
        .await?
        .missing_grants(&["TRIGGER"], tables)
    {
        warn!(job = %owner.job(), %fix, "the job's account cannot see triggers on the target; if any triggers exist, the rows \
            that they write may be written twice");
    }
    Ok(())
}

/// Finds the triggers on these tables, and drops them if `are_dropped`.
///
/// # Errors
/// `Unsuitable` if there are triggers that may not be dropped; the error names the triggers of the first affected table. Also
/// fails if a statement fails.
pub(crate) async fn check(owner: &mut Owner, tables: &[TableName], are_dropped: bool) -> Result<(), Error> {
    let triggers = triggers(&mut *owner.control().await?, tables).await?;
    let Some(first) = triggers.first() else { return Ok(()) };
    if !are_dropped {
        return Err(refused(&first.table, &triggers));
    }
    let table = owner.meta().table(DROPPED);
    let sql = format!("CREATE TABLE IF NOT EXISTS {table} {DROPPED_DEFINITION}");
    owner.control().await?.execute(sql).await?;
    // A control session is not fenced, and the triggers of a target that has been promoted must stay (P4).
    let mut session = owner.connect_for_ddl().await?;
    for trigger in &triggers {
        drop_trigger(&mut session, owner, trigger).await?;
    }
    owner.close_session(session).await
}

/// Saves the trigger's definition, then drops the trigger.
async fn drop_trigger(session: &mut Session, owner: &Owner, trigger: &Trigger) -> Result<(), Error> {
    let sql = format!("SHOW CREATE TRIGGER {}", trigger.quoted());
    let row = match session.first::<mysql_async::Row>(sql).await {
        Err(error) if error.server_code() == Some(NO_SUCH_TRIGGER) => return Ok(()),
        other => other?,
    };
    let text = |at: usize| {
        row.as_ref()
            .and_then(|row| row.get_opt::<String, usize>(at))
            .and_then(Result::ok)
    };
    let Some((sql_mode, definition)) = text(1).zip(text(2)) else {
        return Err(owner.unexpected(
            format!("no definition of trigger {}", trigger.quoted()),
            "the definition needed to recreate the trigger",
        ));
    };
    let sql = format!(
        "INSERT INTO {} (job, schema_name, table_name, trigger_name, sql_mode, definition) VALUES ({}, {}, {}, {}, {}, {})",
        owner.meta().table(DROPPED),
        quote::text(&owner.job().name.0),
        quote::text(&trigger.table.schema),
        quote::text(&trigger.table.table),
        quote::text(&trigger.name),
        quote::text(&sql_mode),
        quote::text(&definition)
    );
    session.execute(sql).await?;
    session
        .execute(format!("DROP TRIGGER IF EXISTS {}", trigger.quoted()))
        .await?;
    warn!(job = %owner.job(), object = %trigger.quoted(), "dropped a trigger on the target");
    Ok(())
}

/// Returns the triggers of these tables that the account can see, except those of an online schema change.
pub async fn triggers(session: &mut Session, tables: &[TableName]) -> Result<Vec<Trigger>, Error> {
    let mut schemas: Vec<String> = tables.iter().map(|table| quote::text(&table.schema)).collect();
    schemas.sort();
    schemas.dedup();
    if schemas.is_empty() {
        return Ok(Vec::new());
    }
    let sql = format!(
        "SELECT EVENT_OBJECT_SCHEMA, EVENT_OBJECT_TABLE, TRIGGER_NAME, @@lower_case_table_names <> 0 FROM information_schema.TRIGGERS \
         WHERE EVENT_OBJECT_SCHEMA IN ({}) ORDER BY EVENT_OBJECT_SCHEMA, EVENT_OBJECT_TABLE, TRIGGER_NAME",
        schemas.join(", ")
    );
    let rows = session.rows::<(String, String, String, bool)>(sql).await?;
    let of_job = |(schema, table, name, is_folding): (String, String, String, bool)| {
        let found = TableName { schema, table };
        let is_it =
            |own: &TableName| *own == found || (is_folding && own.to_string().to_lowercase() == found.to_string().to_lowercase());
        (tables.iter().any(is_it) && !is_tool_trigger(&name)).then_some(Trigger { table: found, name })
    };
    Ok(rows.into_iter().filter_map(of_job).collect())
}

fn refused(table: &TableName, triggers: &[Trigger]) -> Error {
    let own: Vec<&Trigger> = triggers.iter().filter(|trigger| trigger.table == *table).collect();
    let names: Vec<&str> = own.iter().map(|trigger| trigger.name.as_str()).collect();
    let quoted: Vec<String> = own.iter().map(|trigger| trigger.quoted()).collect();
    Error::unsuitable(
        format!("table {table} on the target"),
        format!("triggers: {}", names.join(", ")),
        "no triggers, because the rows that the source's triggers write are already replicated",
        quoted
            .iter()
            .map(|name| Action::sql(format!("DROP TRIGGER {name}")))
            .collect::<Action>()
            .note("First save the definitions with SHOW CREATE TRIGGER."),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropped_triggers_table_matches_golden_file() {
        let golden = include_str!("../../../../../tests/golden/v1/peer_meta.sql");
        assert!(golden.contains(&format!("`{DROPPED}` {DROPPED_DEFINITION};")));
    }
}
