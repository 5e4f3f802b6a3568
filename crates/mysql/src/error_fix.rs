//! What an operator can do about each database error.
//!
//! These texts are shown after the message of a `error::Error`. A text omits the commands of the error's `Remedy`, which
//! `peer status` appends.

use peer_replication::apply::ConflictKind;
use peer_replication::diagnostic::Disposition;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::job::Remedy;
use peer_replication::ownership::{FenceRow, LostFence};
use peer_replication::redactable;
use peer_replication::scope::ORIGIN_FIX;
use peer_schema::quote;
use peer_schema::sql::name::TableName;

use crate::error::{Error, REGISTER};
use crate::server_message;

/// Errors that the expression of a generated column raises for an unsuitable value.
pub(crate) const NOT_COMPUTABLE: [u16; 9] = [1292, 1365, 1366, 1411, 1690, 3140, 3141, 3156, 3751];

/// End of a sentence that tells the operator how to get the correct fingerprint of a certificate.
pub const PRINT_FINGERPRINT: &str =
    "`openssl x509 -noout -fingerprint -sha256 -in server-cert.pem` prints in the server's data directory";

/// The last step of a fix that begins with a manual step.
pub(crate) const RESYNC: &str = "run `peer resync JOB`";

/// The fix for a generated column whose values the job needs but the source does not log.
pub(crate) const GENERATE_OR_OMIT: &str = "create the table on the target yourself, with an equivalent expression for the generated column, \
    or omit the column from `columns` in the table's [[tables]] entry";

impl Error {
    /// Returns what makes the job continue without a manual step, if anything does.
    pub(crate) fn remedy(&self) -> Option<Remedy> {
        let resync = |table: &TableName| Remedy::ResyncTable {
            target: Box::new(table.clone()),
        };
        match self {
            Self::BinlogPurged { .. } | Self::Server { code: 1236, .. } => Some(Remedy::Resync),
            Self::Server {
                code: 1054 | 1146,
                table: Some(table),
                ..
            } => Some(resync(table)),
            // A conflict in a copied row would recur, and only a policy can decide between concurrent changes.
            Self::RowMismatch { row, gtid, .. }
                if !gtid.is_empty() && row.kind != ConflictKind::Concurrent && row.shards.is_none() =>
            {
                Some(resync(&row.table))
            }
            Self::DdlFailed { missing_table, .. } => missing_table.as_deref().map(resync),
            Self::InTransaction { error, .. } => error.remedy(),
            Self::NotReplicable { fix, .. } => fix.remedy.clone(),
            Self::DdlWaits { .. } | Self::NotSkippable { .. } => Some(Remedy::Approve),
            _ => None,
        }
    }

    pub fn fix(&self) -> Redactable {
        match self {
            Self::Unreachable { .. } => {
                "check the host, the port and the firewall, and that mysqld is running; the task moves to a peer that can reach \
                 the server"
                    .into()
            }
            Self::Lost { .. } | Self::TimedOut { .. } => {
                "No action needed: the operation will be retried. Check the server if this persists.".into()
            }
            // The server also reports "access denied" when the login succeeded but the account lacks the replication
            // privilege.
            Self::Server {
                code: 1045,
                operation: REGISTER,
                ..
            } => "grant the account REPLICATION SLAVE".into(),
            Self::Server {
                code, message, table, ..
            } => message.map(|message| match suggested_fix(*code, message, table.as_deref()) {
                suggestion if table.is_some() && self.disposition() == Disposition::Fatal => {
                    format!("{suggestion}; then `peer restart`")
                }
                suggestion => suggestion,
            }),
            Self::Refused(fault) => fault.fix.clone(),
            Self::Secret(error) => error.reason.fix().into(),
            Self::Tls { .. } | Self::TlsNotOffered { .. } => {
                "check the server's certificate and its `tls_version`. To get the line that pins a certificate, run `peer check` \
                 with tls = \"required\". TLS 1.2 is required, which MySQL Community Server supports as of 5.7.28. If the server \
                 is older, upgrade it, or set tls = \"disabled\" on a trusted network"
                    .into()
            }
            Self::TlsWithdrawn { .. } => {
                "restore the server's certificates; to run without TLS, set tls = \"disabled\" in the job, which lets anyone on \
                 the network path read the traffic"
                    .into()
            }
            Self::PinMismatch { certificate, secret, .. } => pin_fix(certificate.as_deref(), Some(secret)).into(),
            Self::UnprovenServer { certificate, secret, .. } => pin_fix(certificate.as_deref(), secret.as_deref()).into(),
            Self::Unexpected { .. } | Self::BadRow { .. } => "this is a bug or an unsupported server: report it, \
                and include the server version"
                .into(),
            Self::FenceLost { .. } => LostFence::FIX.into(),
            Self::FencedOut { .. } => {
                "No action needed: this peer learns that the job was stopped as soon as it reaches the other peers. If all peers \
                 are up to date and `peer resume` does not start the job, run `peer stop JOB --fence` and then `peer resume JOB` \
                 again."
                    .into()
            }
            Self::WrongPredecessor { .. } => {
                "No action needed: the progress will be read again. If this persists, the target was restored while the job ran."
                    .into()
            }
            Self::RowMismatch { row, .. } if row.kind == ConflictKind::Concurrent => {
                "`peer conflicts JOB` shows both rows; if `on_conflict` is `pause`, choose a different policy for both jobs and \
                 resume them. No policy resolves a change that cascades or lacks columns: see docs/guides/two-way.md"
                    .into()
            }
            Self::RowMismatch { row, .. } if row.shards.is_some() => format!(
                "`peer conflicts JOB` shows both rows. If the shards' keys overlap, do not overwrite either row: remove `merge` and \
                 {ORIGIN_FIX}. Then drop the target table, and run `peer submit --update`. If the existing row belongs to no \
                 shard, delete it and run `peer resume JOB`"
            )
            .into(),
            Self::RowMismatch { gtid, .. } => mismatch_fix(gtid).into(),
            Self::InTransaction { gtid, error } => redactable!(
                "{}; to skip the transaction, run `peer skip JOB {gtid} --reason TEXT` and `peer restart JOB`",
                error.fix()
            ),
            Self::Unsuitable { fix, .. } | Self::Waiting { fix, .. } | Self::Failover { fix, .. } => fix.into(),
            Self::NotReplicable { fix, .. } => fix.text.as_str().into(),
            Self::BinlogPurged { is_skippable, .. } => {
                let skip = if *is_skippable {
                    ". If these transactions changed no table of the job, you can run `peer skip JOB GTID --reason TEXT` for each \
                     of them, and then `peer restart JOB`"
                } else {
                    ""
                };
                format!("keep the binary logs for longer than the job's longest pause{skip}").into()
            }
            Self::DdlFailed { missing_table: Some(table), .. } => format!("the target has lost table {table}").into(),
            Self::DdlFailed { .. } => {
                "remove the cause of the error, or change the tables on the target manually so that their definitions match the \
                 source; then run `peer restart`"
                    .into()
            }
            Self::DdlUnclear { table, .. } => redactable!(
                "change {table} on the target to either the expected or the previous definition, then run `peer restart`. The \
                 job skips the statement if the table has the expected definition, and otherwise runs it again"
            ),
            Self::DdlWaits { .. } => {
                "review the statement. If you make the change on the target manually, the job detects that when it continues"
                    .into()
            }
            Self::ShardsDisagree { .. } => {
                "on the target, change the column to a type that can store the values of both shards. Then run `peer resume`, \
                 which leaves the column unchanged and resynchronizes the altered shard"
                    .into()
            }
            Self::NotSkippable { .. } => {
                "let the job apply the statement anyway. If you alter the tables on the target manually to match the source, the \
                 job detects that when it continues"
                    .into()
            }
            Self::BrokenStream { .. } => {
                "No action needed: the binary log will be read again. If this persists, the binlog file on the source is \
                 damaged."
                    .into()
            }
            Self::ForeignProgress { .. } => FenceRow::FOREIGN_PROGRESS_FIX.into(),
        }
    }
}

/// Returns the configuration line that pins a server's certificate. `secret` names the secret that the job logs in with.
pub(crate) fn pin_fix(certificate: Option<&str>, secret: Option<&str>) -> String {
    match (certificate, secret) {
        (Some(digits), Some(secret)) => format!(
            "peer secret trust {secret}\nFirst check that sha256:{digits} is the fingerprint that {PRINT_FINGERPRINT}. Then run \
             the `peer secret trust` command on each machine that may run the task. Add `--server-ca FILE` to accept renewed \
             certificates too"
        ),
        (Some(digits), None) => format!(
            "certificate = \"sha256:{digits}\"\nFirst check that this is the fingerprint that {PRINT_FINGERPRINT}. Then add the \
             line next to `host` in the job"
        ),
        (None, _) => "enable TLS on the server (MySQL creates its own certificates with auto_generate_certs) and remove tls = \
            \"disabled\" from the job; `peer check` then prints the line that pins the server's certificate"
            .into(),
    }
}

fn mismatch_fix(gtid: &str) -> String {
    let decide = match gtid {
        "" => String::new(),
        gtid => format!(
            "Decide with `peer resolve JOB --keep source` or `--keep target`, or skip the transaction with `peer skip JOB {gtid} --reason TEXT`. "
        ),
    };
    format!(
        "`peer conflicts JOB` shows both rows. {decide}You can also make the target's row identical to the source's, and run `peer resume JOB`"
    )
}

/// Returns the fix for a server error: SQL for the target where possible, followed by ` -- ` and an explanation. `table` is the
/// affected table, if known; column and constraint names come from the server's message.
pub(crate) fn suggested_fix(code: u16, message: &str, table: Option<&TableName>) -> String {
    let table = table.map_or_else(|| "the table".to_owned(), quote::table);
    let named = server_message::first_quoted(message).unwrap_or("…");
    let constraint = server_message::constraint(message).unwrap_or("…");
    let tablespace = server_message::tablespace(message).unwrap_or("…");
    let by_hand = |without: &str| {
        format!(
            "create {table} on the target manually, without {without} (the job uses an existing table that has the same \
            columns and key)"
        )
    };
    let plain = |column: &str| {
        format!(
            "set to = {{ plain_columns = [\"{column}\"] }} in the [[tables]] entry of {table} and submit the job again: the \
             target then stores the source's values in an ordinary column"
        )
    };
    match code {
        1045 | 1698 => "check this database's `user` and `password` in the job or in its secret, and that the account may log in \
            from the peer's host".into(),
        1820 | 1862 => "the password of the account has expired: set a new one with ALTER USER".into(),
        3118 | 3955 => "the account is locked: unlock it with ALTER USER … ACCOUNT UNLOCK".into(),
        1044 | 1142 | 1143 | 1227 | 1370 => "grant the account the privilege named in the error message".into(),
        1049 => "create the database, or correct its name in the job".into(),
        1040 | 1203 => "raise max_connections, or wait until the connection is retried".into(),
        1129 | 1130 => "allow the account to connect from this peer's host; the task moves to a peer from which the account may \
            connect".into(),
        1205 | 1213 => "No action needed: the operation will be retried. If this persists, find out which session holds the \
            locks on the target.".into(),
        1290 | 1836 => "the server is read-only: point the job at the writable server, or wait for the switch to finish".into(),
        1021 | 1114 => "free up disk space on the server; the operation is retried automatically".into(),
        1153 | 1301 | 3068 => "SET PERSIST max_allowed_packet = 1073741824 -- on the target".into(),
        1220 => "the binary log has an event larger than max_allowed_packet: SET PERSIST max_allowed_packet = 1073741824 -- on the source".into(),
        1236 => "if the server refuses an anonymous transaction, set gtid_mode = ON_PERMISSIVE until the job has caught up, and run \
            `peer restart JOB`. Otherwise the source's binary log was purged, reset or restored".into(),

        // Errors in table definitions.
        1064 => format!(
            "the target does not support this syntax, because it is older than the source. Replicate to a server of the same or \
             a later version (VECTOR needs 9.0), or omit the unsupported column from `columns` in the [[tables]] entry of {table}"
        ),
        1067 => by_hand("the rejected default value"),
        1071 | 1170 => by_hand("the index named in the error message, or shorten that index on the source"),
        1118 | 1139 => {
            format!("ALTER TABLE {table} ROW_FORMAT = DYNAMIC -- on the source, or make its longest columns TEXT or BLOB there")
        }
        1005 | 1215 | 1822 | 3734 | 3780 | 6125 => format!(
            "on the source, give the columns of foreign key `{constraint}` the same types and character sets in both tables, and \
             add a unique key on the parent's columns; or {}",
            by_hand("that foreign key")
        ),
        1826 | 3822 => format!(
            "another table in the schema already has a constraint `{constraint}`. Drop that constraint, or drop the other table \
             if it is an old copy"
        ),
        1273 | 1115 => by_hand("the unsupported collation, or convert the source table to a collation that both servers support"),
        1291 => format!("on the source, rename the duplicate ENUM or SET members of column `{named}` of {table}"),
        1478 | 1031 | 1911 => by_hand("the option named in the error message"),
        1503 => format!(
            "add the partitioning columns to every unique key of {table} on the source, or {}",
            by_hand("partitions")
        ),
        3185 => "set up a keyring on the target, or remove ENCRYPTION from the table on the source".into(),
        3121 => "add the directory to innodb_directories on the target, and restart the target".into(),
        3510 => format!(
            "CREATE TABLESPACE {} ADD DATAFILE {} ENGINE = InnoDB -- on the target",
            quote::identifier(tablespace),
            quote::text(&format!("{tablespace}.ibd"))
        ),
        3763 => plain(named),
        3758 => by_hand("the rejected functional index"),
        3770 => by_hand(&format!(
            "the default of column `{named}`, because the replicated rows already contain the column's values"
        )),
        3814 => by_hand(&format!("the CHECK constraint `{constraint}`, which the source has already enforced")),
        3730 => format!("drop the foreign key `{constraint}` on the target; this foreign key belongs to a table that is not in \
            the job"),

        // Errors in rows.
        1146 => format!(
            "if {table} was renamed or has a current backup, restore it on the target, including its rows. Otherwise every job that \
             writes to it must resynchronize it"
        ),
        1054 => format!("if someone has renamed column `{named}` of {table} on the target, rename it back"),
        1048 | 1364 => format!("make column `{named}` of {table} nullable on the target, or give it a default, as on the source"),
        1264 | 1265 | 1406 => format!("change column `{named}` of {table} on the target to the same type as on the source"),
        _ if NOT_COMPUTABLE.contains(&code) => match server_message::column(message) {
            Some(column) => plain(column),
            None => format!("the target cannot compute a generated column for this row. For that column, {}", plain("…")),
        },
        1419 => "SET PERSIST log_bin_trust_function_creators = ON -- on the target".into(),
        1436 => "start the target with thread_stack = 1M or more".into(),
        1451 | 1452 => format!("insert the parent row on the target, or add the parent table of {table} to the job"),
        3105 => format!("change column `{named}` of {table} on the target to a non-generated column, as on the source"),
        3819 => format!(
            "ALTER TABLE {table} ALTER CHECK {} NOT ENFORCED -- on the target",
            quote::identifier(constraint)
        ),
        _ => format!(
            "on the target, fix the problem that the error message describes. Alternatively, change how {table} is replicated \
             (docs/guides/tables.md), or exclude the table with [[exclude]]"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fix(code: u16, message: &str) -> String {
        let name = TableName::new("s", "t");
        suggested_fix(code, message, Some(&name))
    }

    #[test]
    fn common_errors_suggest_fix_with_table_name() {
        let general = fix(9_999, "");
        for code in [
            1005, 1064, 1067, 1071, 1118, 1146, 1215, 1292, 1364, 1366, 1406, 1452, 1478, 1503, 3105, 3780, 3819, 6125,
        ] {
            let fix = fix(code, "column 'c'");
            assert!(fix.contains("`s`.`t`") && fix != general, "{code}: {fix}");
        }
        for code in [1153, 1419, 1436, 3730] {
            assert_ne!(fix(code, ""), general, "{code}");
        }
    }

    #[test]
    fn extracts_column_and_constraint_from_message() {
        for (code, message, expected) in [
            (
                3763,
                "Expression of generated column 'h' contains a disallowed function: `md5`.",
                "plain_columns = [\"h\"]",
            ),
            (
                1366,
                "Incorrect integer value: 'abc' for column 'n' at row 1",
                "plain_columns = [\"n\"]",
            ),
            (
                3819,
                "Check constraint 'q' is violated.",
                "ALTER TABLE `s`.`t` ALTER CHECK `q` NOT ENFORCED",
            ),
            (
                3510,
                "Tablespace gen doesn't exist.",
                "CREATE TABLESPACE `gen` ADD DATAFILE 'gen.ibd'",
            ),
            (
                3730,
                "Cannot drop table 'p' referenced by a foreign key constraint 'f' on table 'c'.",
                "the foreign key `f`",
            ),
        ] {
            let found = fix(code, message);
            assert!(found.contains(expected), "{code}: {found}");
        }
    }
}
