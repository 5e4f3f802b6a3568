//! Triggers on the job's tables of the target: refused, or dropped when the job says so (`[sink] drop_triggers = true`).
//!
//! What a trigger of the source wrote arrives as rows; one of the target would write it once more. Looked for when the job starts, each
//! time an owner takes it over, and while it runs (`maintenance`). A dropped one is kept as text in `dropped_trigger` of peer's own
//! schema, which a purge leaves.

use tracing::warn;

use crate::core::table::schema::TableName;
use crate::mysql::error::Error;
use crate::mysql::grants::Grants;
use crate::mysql::quote;
use crate::mysql::session::Session;
use crate::mysql::sink::owner::Owner;

const DROPPED: &str = "dropped_trigger";
/// Somebody else dropped it.
const NO_SUCH_TRIGGER: u16 = 1360;

struct Trigger {
    table: TableName,
    name: String,
}

impl Trigger {
    fn quoted(&self) -> String {
        quote::qualified(&self.table.schema, &self.name)
    }
}

/// Refuses to begin with an account that would not see triggers. A job that goes on is not ended for it.
///
/// # Errors
/// `Unsuitable` with the statement that grants the right; or a query failed.
pub(crate) async fn require_right(owner: &mut Owner, tables: &[TableName]) -> Result<(), Error> {
    let Some(fix) = Grants::read(owner.control()).await?.lacking(&["TRIGGER"], tables) else {
        return Ok(());
    };
    Err(Error::Unsuitable {
        object: "triggers of the target".into(),
        found: "not visible to this account".into(),
        expected: "the right to see triggers, which would write the rows of the source's triggers a second time".into(),
        fix,
    })
}

/// Warns in the log when a job goes on with an account that does not see triggers: the privilege was revoked after the job began.
pub(crate) async fn warn_if_hidden(owner: &mut Owner, tables: &[TableName]) -> Result<(), Error> {
    if let Some(fix) = Grants::read(owner.control()).await?.lacking(&["TRIGGER"], tables) {
        warn!(job = %owner.job(), %fix, "triggers of the target are not visible to its account: what they write, they may write twice");
    }
    Ok(())
}

/// Looks for triggers on these tables, and drops them if `are_dropped`.
///
/// # Errors
/// `Unsuitable` names those of the first table that has some and is to keep them; or a statement failed.
pub(crate) async fn check(owner: &mut Owner, tables: &[TableName], are_dropped: bool) -> Result<(), Error> {
    let triggers = triggers(owner.control(), tables).await?;
    let Some(first) = triggers.first() else { return Ok(()) };
    if !are_dropped {
        return Err(refused(&first.table, &triggers));
    }
    let sql = format!(
        "CREATE TABLE IF NOT EXISTS {} (id BIGINT UNSIGNED NOT NULL AUTO_INCREMENT PRIMARY KEY, job VARCHAR(64) NOT NULL, dropped_at \
         TIMESTAMP(6) NOT NULL DEFAULT CURRENT_TIMESTAMP(6), schema_name VARCHAR(64) NOT NULL, table_name VARCHAR(64) NOT NULL, \
         trigger_name VARCHAR(64) NOT NULL, sql_mode TEXT NOT NULL, definition MEDIUMTEXT NOT NULL) ENGINE=InnoDB CHARACTER SET utf8mb4 \
         COLLATE utf8mb4_bin",
        owner.meta().table(DROPPED)
    );
    owner.control().execute(sql).await?;
    for trigger in &triggers {
        drop_trigger(owner, trigger).await?;
    }
    Ok(())
}

/// Keeps the trigger's text, then drops it.
async fn drop_trigger(owner: &mut Owner, trigger: &Trigger) -> Result<(), Error> {
    let sql = format!("SHOW CREATE TRIGGER {}", trigger.quoted());
    let row = match owner.control().first::<mysql_async::Row>(sql).await {
        Err(error) if error.server_code() == Some(NO_SUCH_TRIGGER) => return Ok(()),
        other => other?,
    };
    let text = |at: usize| {
        row.as_ref()
            .and_then(|row| row.get_opt::<String, usize>(at))
            .and_then(Result::ok)
    };
    let Some((sql_mode, definition)) = text(1).zip(text(2)) else {
        return Err(owner.control().unexpected(
            format!("no definition of trigger {}", trigger.quoted()),
            "its text, so that it can be made again",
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
    owner.control().execute(sql).await?;
    let sql = format!("DROP TRIGGER IF EXISTS {}", trigger.quoted());
    owner.control().execute(sql).await?;
    warn!(job = %owner.job(), object = %trigger.quoted(), "trigger of the target dropped");
    Ok(())
}

async fn triggers(session: &mut Session, tables: &[TableName]) -> Result<Vec<Trigger>, Error> {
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
        tables.iter().any(is_it).then_some(Trigger { table: found, name })
    };
    Ok(rows.into_iter().filter_map(of_job).collect())
}

fn refused(table: &TableName, triggers: &[Trigger]) -> Error {
    let own: Vec<&Trigger> = triggers.iter().filter(|trigger| trigger.table == *table).collect();
    let names: Vec<&str> = own.iter().map(|trigger| trigger.name.as_str()).collect();
    let quoted: Vec<String> = own.iter().map(|trigger| trigger.quoted()).collect();
    Error::Unsuitable {
        object: format!("table {table} of the target"),
        found: format!("triggers: {}", names.join(", ")).into(),
        expected: "none: the rows that the source's triggers write come from the source".into(),
        fix: format!(
            "DROP TRIGGER {} on the target, then `peer restart`; or write drop_triggers = true in [sink]",
            quoted.join("; DROP TRIGGER ")
        ),
    }
}
