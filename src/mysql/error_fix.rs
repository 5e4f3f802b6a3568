//! What an operator can do about each way a database can fail us.
//!
//! Read with `mysql::error::Error`: shown behind its text. Decides nothing.

use crate::core::apply::conflict::ConflictKind;
use crate::core::disposition::Disposition;
use crate::core::ownership::fence::LostFence;
use crate::core::redactable::{Redactable, redactable};
use crate::core::table::schema::TableName;
use crate::mysql::error::{Error, REGISTER};
use crate::mysql::quote;
use crate::mysql::server_message;

/// Completes a sentence about where the right fingerprint of a certificate comes from.
pub(crate) const PRINT_FINGERPRINT: &str =
    "`openssl x509 -noout -fingerprint -sha256 -in server-cert.pem` prints in the data folder of the server";

/// The last resort. The tables are dropped because their definitions may have changed, too.
pub(crate) const COPY_AGAIN: &str =
    "copy the tables again: run `peer purge JOB`, and submit the job with existing_table = \"drop\" under [sink]";

impl Error {
    pub fn fix(&self) -> Redactable {
        match self {
            Self::Unreachable { .. } => {
                "check host, port, firewall and that mysqld runs; the task moves to a peer that reaches it".into()
            }
            Self::Lost { .. } | Self::TimedOut { .. } => "No action needed: it will be retried. Check the server if this persists.".into(),
            // The server says "access denied" to an account that may log in and lacks the privilege.
            Self::Server {
                code: 1045,
                operation: REGISTER,
                ..
            } => "grant the account REPLICATION SLAVE".into(),
            Self::Server {
                code, message, table, ..
            } => message.map(|message| match way_out(*code, message, table.as_deref()) {
                way_out if table.is_some() && self.disposition() == Disposition::Fatal => format!("{way_out}; then `peer restart`"),
                way_out => way_out,
            }),
            Self::Refused(fault) => fault.fix.clone(),
            Self::Secret { reason, .. } => reason.fix().into(),
            Self::Tls { .. } | Self::TlsNotOffered { .. } => {
                "look at the server's certificate and its `tls_version`; `peer check` with tls = \"required\" prints the line that pins a certificate".into()
            }
            Self::TlsWithdrawn { .. } => {
                "give the server its certificates back; if it shall have none: tls = \"disabled\" in the job, and everybody on the way can read".into()
            }
            Self::PinMismatch { certificate, secret, .. } => prove_fix(certificate.as_deref(), Some(secret)).into(),
            Self::UnprovenServer { certificate, secret, .. } => prove_fix(certificate.as_deref(), secret.as_deref()).into(),
            Self::Unexpected { .. } | Self::BadRow { .. } => "this is a bug or an unsupported server: report it with the version of the server".into(),
            Self::FenceLost { .. } => LostFence::FIX.into(),
            Self::FencedOut { .. } => {
                "No action needed: this peer learns of the stop when it reaches the others. If all peers know of it and `peer resume` does not start the job, run `peer stop JOB --fence` and `peer resume JOB` once more."
                    .into()
            }
            Self::WrongPredecessor { .. } => "No action needed: the progress will be read again. If this persists, the target was restored while the job ran.".into(),
            Self::RowMismatch { row, .. } if row.kind == ConflictKind::Concurrent => {
                "`peer conflicts JOB` shows both rows; if `on_conflict` is `pause`, set it for both jobs and resume them. No policy resolves a change that cascades or lacks columns: see docs/two-way.md".into()
            }
            Self::RowMismatch { gtid, .. } => mismatch_fix(gtid).into(),
            Self::InTransaction { gtid, error } => redactable!(
                "{}; `peer skip JOB {gtid} --reason TEXT` and `peer restart JOB` skip the transaction",
                error.fix()
            ),
            Self::Unsuitable { fix, .. } | Self::Waiting { fix, .. } | Self::Failover { fix, .. } | Self::NotReplicable { fix, .. } => fix.into(),
            Self::DdlFailed { .. } => {
                "do by hand on the target what the statement asks, in any way that gives its tables the definition they have on the source, or take away what is in its way; then `peer restart`".into()
            }
            Self::DdlUnclear { table, .. } => redactable!(
                "give {table} on the target the definition that is expected, or the one it had before; then `peer restart`, which goes on behind the statement or runs it"
            ),
            Self::DdlWaits { .. } => {
                "`peer resume` carries it out; or do by hand on the target what it asks and then `peer resume`, which finds it done".into()
            }
            Self::ShardsDisagree { .. } => {
                "on the target, give the column a type that holds the values of both shards, and correct the existing rows of the changed shard; then `peer resume` keeps that column as it is".into()
            }
            Self::NotSkippable { .. } => {
                "`peer restart JOB` carries it out all the same; or do by hand on the target what it asks, in any way that gives its tables the definition they have on the source, and then `peer restart JOB`, which finds it done".into()
            }
            Self::BrokenStream { .. } => "No action needed: it will be read again. If this persists, the binlog file on the source is damaged.".into(),
            Self::ForeignProgress { .. } => "resume from it with `peer submit FILE --adopt`, or forget it with `peer purge JOB --target`".into(),
        }
    }
}

/// The line that lets a server prove who it is; `secret` names the one that the job logs in with.
pub(super) fn prove_fix(certificate: Option<&str>, secret: Option<&str>) -> String {
    match (certificate, secret) {
        (Some(digits), Some(secret)) => format!(
            "peer secret trust {secret}\non each machine that may run the task, if it is sha256:{digits} that {PRINT_FINGERPRINT}"
        ),
        (Some(digits), None) => format!(
            "certificate = \"sha256:{digits}\"\nbeside `host` in the job, if that is what {PRINT_FINGERPRINT}"
        ),
        (None, _) => "turn on TLS at the server (MySQL makes its own certificates with auto_generate_certs) and leave out tls = \"disabled\"; `peer check` then prints the line that proves the server".into(),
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

/// What lets the server take what it refused: SQL for the target where there is some, ` -- ` and words behind it. `table` is the one it
/// was about, if that is known; the server's text names columns and constraints.
pub(crate) fn way_out(code: u16, message: &str, table: Option<&TableName>) -> String {
    let table = table.map_or_else(|| "the table".to_owned(), quote::table);
    let named = server_message::first_quoted(message).unwrap_or("…");
    let constraint = server_message::constraint(message).unwrap_or("…");
    let tablespace = server_message::tablespace(message).unwrap_or("…");
    let by_hand = |without: &str| {
        format!("make {table} on the target yourself, without {without}: the job takes a table that has the same columns and key")
    };
    let plain = |column: &str| {
        format!(
            "to = {{ plain_columns = [\"{column}\"] }} in the [[tables]] of {table}, in a job that is submitted anew: the target gets \
             the source's values in a plain column"
        )
    };
    match code {
        1045 | 1698 => "check `user` and `password` of this database in the job, or the secret that it names, and that the account may log in from the peer's host".into(),
        1820 | 1862 => "the password of the account has expired: set a new one with ALTER USER".into(),
        3118 | 3955 => "the account is locked: unlock it with ALTER USER … ACCOUNT UNLOCK".into(),
        1044 | 1142 | 1143 | 1227 | 1370 => "grant the account the privilege the text names".into(),
        1049 => "create the database, or correct its name in the job".into(),
        1040 | 1203 => "raise max_connections, or wait: it will be retried".into(),
        1129 | 1130 => "allow this peer's host for the account; the task moves to a peer that is let in".into(),
        1205 | 1213 => "No action needed: it will be retried. If this persists, find who holds the locks on the target.".into(),
        1290 | 1836 => "the server is read only: point the endpoint at the writable one, or wait for the switch to end".into(),
        1021 | 1114 => "make room on the server's disk: it will be retried".into(),
        1153 | 1301 | 3068 => "SET PERSIST max_allowed_packet = 1073741824 -- on the target".into(),
        1220 => "the binary log has an event larger than max_allowed_packet: SET PERSIST max_allowed_packet = 1073741824 -- on the source".into(),
        1236 => format!("the source's binary log was purged, reset or restored, so {COPY_AGAIN}"),

        // Definitions.
        1064 => format!(
            "this server does not know a word of it, because it is older than the source: replicate to a server that is no older (VECTOR \
             needs 9.0), or name the other columns of {table} in `columns` of its [[tables]]"
        ),
        1067 => by_hand("the default that it does not take"),
        1071 | 1072 | 1170 => by_hand("the index that the text names, or shorten that index on the source"),
        1118 | 1139 => {
            format!("ALTER TABLE {table} ROW_FORMAT = DYNAMIC -- on the source, or make its longest columns TEXT or BLOB there")
        }
        1005 | 1215 | 1822 | 3734 | 3780 | 6125 => format!(
            "give both tables of foreign key `{constraint}` the same types, character sets and a unique key of the parent's columns, on the \
             source; or {}",
            by_hand("that foreign key")
        ),
        1826 | 3822 => format!(
            "another table of the schema has a constraint `{constraint}`: drop that constraint there, or the table if it is an old copy"
        ),
        1273 | 1115 => by_hand("the collation that it does not know, or give the source's table one that both servers have"),
        1291 => format!("give the labels of column `{named}` of {table} different texts on the source"),
        1478 | 1031 | 1911 => by_hand("the option that the text names"),
        1503 => format!(
            "add the columns of the partitioning to every unique key of {table} on the source, or {}",
            by_hand("partitions")
        ),
        3185 => "set up a keyring on the target, or make the table without ENCRYPTION on the source".into(),
        3121 => "name the folder in innodb_directories of the target, and start it again".into(),
        3510 => format!(
            "CREATE TABLESPACE {} ADD DATAFILE {} ENGINE = InnoDB -- on the target",
            quote::identifier(tablespace),
            quote::text(&format!("{tablespace}.ibd"))
        ),
        3763 => plain(named),
        3758 => by_hand("the index of an expression that it does not take"),
        3770 => by_hand(&format!(
            "the default of column `{named}`, which the source has put into its rows already"
        )),
        3814 => by_hand(&format!("the check `{constraint}`, which the source's rows have passed")),
        3730 => format!("drop the foreign key `{constraint}` on the target, whose table is not in the job"),

        // Rows.
        1146 => format!("restore {table} on the target with the rows that it had, or {COPY_AGAIN}"),
        1054 => format!("bring the column `{named}` of {table} back on the target"),
        1048 | 1364 => format!("let column `{named}` of {table} on the target be NULL, or give it a default, as on the source"),
        1264 | 1265 | 1406 => format!("give column `{named}` of {table} the type on the target that it has on the source"),
        1292 | 1365 | 1366 | 1411 | 1690 | 3140 | 3141 | 3156 | 3751 => match server_message::column(message) {
            Some(column) => plain(column),
            None => plain("…").replacen(
                "to = ",
                "the server cannot make the value of a generated column from this row. Name that column: to = ",
                1,
            ),
        },
        1419 => "SET PERSIST log_bin_trust_function_creators = ON -- on the target".into(),
        1436 => "start the target with thread_stack = 1M or more".into(),
        1451 | 1452 => format!("bring the parent's row to the target, or take the parent of {table} into the job"),
        3105 => format!("make column `{named}` of {table} a plain one on the target, as it is on the source"),
        3819 => format!(
            "ALTER TABLE {table} ALTER CHECK {} NOT ENFORCED -- on the target",
            quote::identifier(constraint)
        ),
        _ => format!(
            "change on the target what the server's text names, or carry {table} otherwise (docs/tables.md) or not at all: [[exclude]]"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fix(code: u16, message: &str) -> String {
        let name = TableName::new("s", "t");
        way_out(code, message, Some(&name))
    }

    #[test]
    fn common_errors_of_a_target_have_a_way_out_that_names_the_table() {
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
    fn columns_and_constraints_are_taken_from_the_servers_text() {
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
