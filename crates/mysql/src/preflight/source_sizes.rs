//! Estimates the amount of data that a copy reads, and checks for old row versions that slow down every read.
//!
//! Free disk space is not checked, because no server reports it over SQL.

use peer_replication::check::finding::Check;
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode};
use peer_replication::job::{JobSpec, StartPoint};
use peer_schema::sql::name::TableName;

use crate::error::Error;
use crate::preflight::source_tables::schema_list;
use crate::server::activity;
use crate::server::grants::Grants;
use crate::session::Session;

/// History list length (unpurged transactions) above which the check warns. MySQL has no default limit
/// (`innodb_max_purge_lag` is off), so this is an estimate: an idle server has less than a thousand, and one forgotten
/// transaction can cause a million within about an hour.
const HISTORY_MAX: u64 = 1_000_000;
const HISTORY: Check<'static> = Check::new(ErrorCode::SourcePurgeBacklog, "history list of the source");

fn is_copy(spec: &JobSpec) -> bool {
    matches!(spec.source.start, StartPoint::Snapshot | StartPoint::SnapshotOnly)
}

/// Returns the server's estimate of the tables' total data size in bytes.
pub(super) async fn table_bytes(session: &mut Session, tables: &[TableName]) -> Result<u64, Error> {
    let Some(schemas) = schema_list(tables) else {
        return Ok(0);
    };
    let sql = format!(
        "SELECT TABLE_SCHEMA, TABLE_NAME, COALESCE(DATA_LENGTH, 0) FROM information_schema.{} WHERE TABLE_SCHEMA IN ({schemas})",
        session.flavor().table_statistics()
    );
    let sizes = session.rows::<(String, String, u64)>(sql).await?;
    let sizes = sizes
        .into_iter()
        .map(|(schema, table, bytes)| (TableName { schema, table }, bytes));
    Ok(sizes.filter(|(name, _)| tables.contains(name)).map(|(_, bytes)| bytes).sum())
}

/// Checks for unpurged old row versions, which slow down every chunk read of a copy.
pub(super) async fn check_history(session: &mut Session, spec: &JobSpec, grants: &Grants) -> Result<Diagnostic, Error> {
    if !grants.has_global("PROCESS") {
        return Ok(HISTORY.ok("not visible to this account, which lacks PROCESS"));
    }
    let sql = "SELECT CAST(MAX(COUNT) AS UNSIGNED) FROM information_schema.INNODB_METRICS WHERE NAME = 'trx_rseg_history_len'";
    let length = session.first::<Option<u64>>(sql).await?.flatten().unwrap_or(0);
    let transactions = activity::transactions(session).await?.unwrap_or_default();
    let oldest = transactions
        .iter()
        .map(|transaction| transaction.connection_id)
        .find(|id| *id > 0);
    Ok(history_finding(length, oldest, is_copy(spec)))
}

fn history_finding(length: u64, oldest: Option<u64>, is_copy: bool) -> Diagnostic {
    let found = format!("{length} transactions to purge");
    if !is_copy || length < HISTORY_MAX {
        return HISTORY.ok(found);
    }
    let fix = match oldest {
        Some(thread) => Action::sql(format!(
            "SELECT * FROM information_schema.INNODB_TRX WHERE trx_mysql_thread_id = {thread}"
        ))
        .note("This shows the oldest transaction. Ask its owner to end it."),
        None => "wait for the purge to catch up; SHOW ENGINE INNODB STATUS lists any open transactions that delay it".into(),
    };
    HISTORY.warn(
        found,
        format!("fewer than {HISTORY_MAX}, because old row versions slow down the copy"),
        fix,
    )
}

#[cfg(test)]
mod tests {
    use peer_replication::diagnostic::Severity;

    use super::*;

    #[test]
    fn long_undo_history_warns_only_before_copy() {
        let long = history_finding(HISTORY_MAX, Some(7), true);
        assert_eq!(long.severity, Severity::Warn);
        assert!(
            long.found.contains("1000000") && long.fix.sentence().contains("thread_id = 7;"),
            "{long:?}"
        );
        assert!(
            long.fix.sentence().starts_with("SELECT ") && !long.fix.sentence().contains("KILL"),
            "{long:?}"
        );
        assert_eq!(history_finding(HISTORY_MAX - 1, Some(7), true).severity, Severity::Ok);
        assert_eq!(history_finding(HISTORY_MAX, Some(7), false).severity, Severity::Ok);
        assert!(history_finding(HISTORY_MAX, None, true).fix.sentence().starts_with("wait"));
    }
}
