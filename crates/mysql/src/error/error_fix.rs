//! What an operator can do about the errors that a server returns.

use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::diagnostic::{Action, Remedy, Side};
use peer_replication::redactable;
use peer_schema::quote;
use peer_schema::sql::name::TableName;

use crate::error::server_message;

/// End of a sentence that tells the operator how to get the correct fingerprint of a key.
pub const PRINT_KEY_FINGERPRINT: &str =
    "`openssl pkey -pubin -in public_key.pem -outform der | sha256sum` prints in the server's data directory";

/// Errors that the expression of a generated column raises for an unsuitable value.
pub(crate) const NOT_COMPUTABLE: [u16; 9] = [1292, 1365, 1366, 1411, 1690, 3140, 3141, 3156, 3751];

/// End of a sentence that tells the operator how to get the correct fingerprint of a certificate.
pub const PRINT_FINGERPRINT: &str =
    "`openssl x509 -noout -fingerprint -sha256 -in server-cert.pem` prints in the server's data directory";

/// The fix for a generated column whose values the job needs but the source does not log.
pub(crate) const GENERATE_ON_TARGET: &str =
    "create the table on the target yourself, with an equivalent expression for the generated column";

/// The fix for a lock whose holder the job cannot see.
const END_LOCK_HOLDER: &str = "end the session that holds the lock: look for an old transaction with locked rows in \
    information_schema.INNODB_TRX, or for a backup in SHOW PROCESSLIST";

/// The fix for a row image that lacks columns.
pub(crate) fn log_full_rows() -> Action {
    Action::sql("SET GLOBAL binlog_row_image = FULL")
        .on(Side::Source)
        .then(Remedy::Resync)
        .note("Clients must reconnect to use the setting.")
}

/// The fix for a generated column that the target cannot compute.
pub(crate) fn store_plainly(column: &Redactable, table: &str) -> Action {
    Action::edit_job(redactable!(
        "set to = {{ plain_columns = [\"{}\"] }} in the [[tables]] entry of {table}",
        column
    ))
    .note("The target then stores the source's values in an ordinary column.")
}

/// Returns the action that pins a server's certificate. `secret` names the secret that the job logs in with.
pub(crate) fn pin_fix(certificate: Option<&str>, secret: Option<&str>) -> Action {
    match (certificate, secret) {
        (Some(digits), Some(secret)) => Action::manual(format!("check that sha256:{digits} is what {PRINT_FINGERPRINT}"))
            .then(Action::shell(format!("peer secret trust {secret}")))
            .note("Repeat on each machine; behind a proxy, with --add."),
        (Some(digits), None) => Action::edit_job(format!(
            "set certificate = \"sha256:{digits}\" next to `host`, if that is what {PRINT_FINGERPRINT}"
        )),
        (None, _) => Action::manual("enable TLS on the server, and do not connect with tls = \"disabled\"")
            .note("Behind MySQL Router, set client_ssl_mode and server_ssl_mode to PREFERRED."),
    }
}

/// The fix for an RSA key that a secret does not pin.
pub(crate) fn key_fix(digits: &str, secret: &str) -> Action {
    Action::manual(format!("check that {digits} is what {PRINT_KEY_FINGERPRINT}"))
        .then(Action::shell(format!("peer secret trust {secret} --add")))
        .note("Repeat on each machine.")
}

/// Returns the fix for a server error. `table` is the affected table, if known. Names that are taken from the server's message are as
/// sensitive as the message.
pub(crate) fn suggested_fix(code: u16, message: &Redactable, table: Option<&TableName>) -> Action {
    let quoted = table.map_or_else(|| "the table".to_owned(), quote::table);
    let specific = match code {
        1049 | 1054 | 1146 if table.is_some() => Some(Remedy::ResyncTable.into()),
        1526 => Some(format!("on the target, add a partition for this value to {quoted}").into()),
        1236 if server_message::is_anonymous_refused(message) => Some(
            Action::sql("SET GLOBAL gtid_mode = ON_PERMISSIVE")
                .on(Side::Source)
                .note("Set it to ON again when the job has caught up."),
        ),
        _ => server_fix(code)
            .or_else(|| definition_fix(code, message, &quoted))
            .or_else(|| row_fix(code, message, &quoted)),
    };
    specific.unwrap_or_else(|| "remove the cause of this error on the server".into())
}

/// Returns the fix for a schema change of the source that the target has refused.
pub(crate) fn schema_change_fix(code: u16, message: &Redactable) -> Action {
    let named = name_in(message, server_message::first_quoted);
    let rename = |kind: &str| redactable!("on the target, rename the {kind} `{}`, which is in the way", named).into();
    match code {
        1050 => rename("table"),
        1060 => rename("column"),
        1061 => rename("index"),
        1062 => "on the target, save and then delete the duplicate rows that the source does not have".into(),
        1054 | 1072 | 1091 => redactable!("on the target, add `{}` to the table again, as it was on the source", named).into(),
        _ => server_fix(code).unwrap_or_else(|| "make this change manually on the target, in a form that it accepts".into()),
    }
}

fn name_in(message: &Redactable, extract: fn(&str) -> Option<&str>) -> Redactable {
    message.map(|message| extract(message).unwrap_or("…").to_owned())
}

fn server_fix(code: u16) -> Option<Action> {
    let largest_packet = || Action::sql("SET GLOBAL max_allowed_packet = 1073741824");
    Some(match code {
        1045 | 1698 => Action::manual("check the user and the password, and that the account may log in from this host")
            .then(Remedy::Password),
        1820 | 1862 => Action::from(Remedy::Password).note("First give the account a new password with ALTER USER."),
        3118 | 3955 | 4151 => "unlock the account with ALTER USER … ACCOUNT UNLOCK".into(),
        1044 | 1142 | 1143 | 1227 | 1370 => "grant the account the privilege named in the error message".into(),
        1049 => "create the database".into(),
        1040 => "raise max_connections on the server".into(),
        1203 | 1226 => "raise the account's limit that the error message names".into(),
        1129 | 1130 => "allow the account to connect from this host".into(),
        1047 | 1053 | 3168 => Action::nothing("The server is tried until it is available."),
        3032 => Action::sql("SET GLOBAL offline_mode = OFF").note("Do this only when the maintenance has ended."),
        1205 => END_LOCK_HOLDER.into(),
        1213 => Action::nothing("The operation is retried."),
        1290 | 1836 => Action::sql("SET GLOBAL read_only = OFF").note("Do this only if the server is still meant to be written, and not during a switchover."),
        3098 => Action::manual("on the source, give the table a primary key, which Group Replication requires").then(Remedy::ResyncTable),
        3100 => "raise group_replication_transaction_size_limit on every member, if the server's error log says that a transaction exceeds it".into(),
        1021 | 1114 => "free up disk space on the server".into(),
        1153 | 1301 | 3068 => largest_packet(),
        1220 => largest_packet().on(Side::Source),
        1236 => Remedy::Resync.into(),
        1419 => Action::sql("SET GLOBAL log_bin_trust_function_creators = ON").on(Side::Target),
        1436 => "start the target with thread_stack = 1M or more".into(),
        _ => return None,
    })
}

fn definition_fix(code: u16, message: &Redactable, table: &str) -> Option<Action> {
    let named = name_in(message, server_message::first_quoted);
    let constraint = name_in(message, server_message::constraint);
    let create_without =
        |feature: Redactable| Action::manual(redactable!("create {table} on the target manually, without {}", feature));
    Some(match code {
        1064 => format!("upgrade the target to a version that supports the definition of {table} (VECTOR needs 9.0)").into(),
        1067 => create_without("the rejected default value".into()),
        1071 | 1170 => create_without("the index named in the error message".into()),
        1118 | 1139 => Action::sql(format!("ALTER TABLE {table} ROW_FORMAT = DYNAMIC")).on(Side::Source),
        1005 | 1215 | 1822 | 3734 | 3780 | 6125 => create_without(redactable!("foreign key `{}`", constraint)),
        1826 | 3822 => redactable!(
            "drop the constraint `{}` from the other table in the target's schema that has it",
            constraint
        )
        .into(),
        1273 | 1115 => create_without("the unsupported collation".into()),
        1291 => redactable!(
            "on the source, rename the duplicate ENUM or SET members of column `{}` of {table}",
            named
        )
        .into(),
        1478 | 1031 | 1911 => create_without("the option named in the error message".into()),
        1503 => create_without("partitions".into()),
        3185 => "set up a keyring on the target".into(),
        3121 => "add the directory to innodb_directories on the target, and restart the target".into(),
        3510 => Action::sql(name_in(message, server_message::tablespace).map(|name| {
            let file = quote::text(&format!("{name}.ibd"));
            format!(
                "CREATE TABLESPACE {} ADD DATAFILE {file} ENGINE = InnoDB",
                quote::identifier(name)
            )
        }))
        .on(Side::Target),
        3763 => store_plainly(&named, table),
        3758 => create_without("the rejected functional index".into()),
        3770 => create_without(redactable!("the default of column `{}`", named)),
        3814 => create_without(redactable!("the CHECK constraint `{}`", constraint)),
        3730 => redactable!(
            "drop the foreign key `{}` on the target, whose table is not replicated",
            constraint
        )
        .into(),
        _ => return None,
    })
}

fn row_fix(code: u16, message: &Redactable, table: &str) -> Option<Action> {
    let named = name_in(message, server_message::first_quoted);
    Some(match code {
        1048 | 1364 => redactable!("make column `{}` of {table} nullable on the target", named).into(),
        1264 | 1265 | 1406 => redactable!(
            "change column `{}` of {table} on the target to the same type as on the source",
            named
        )
        .into(),
        _ if NOT_COMPUTABLE.contains(&code) => store_plainly(&name_in(message, server_message::column), table),
        3105 => redactable!("change column `{}` of {table} on the target to a non-generated column", named).into(),
        3819 => {
            let constraint = name_in(message, server_message::constraint).map(quote::identifier);
            Action::sql(redactable!("ALTER TABLE {table} ALTER CHECK {} NOT ENFORCED", constraint)).on(Side::Target)
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fix(code: u16, message: &str) -> String {
        let name = TableName::new("s", "t");
        suggested_fix(code, &message.into(), Some(&name)).to_string()
    }

    #[test]
    fn common_errors_suggest_fix_with_table_name() {
        let general = fix(9_999, "");
        for code in [
            1005, 1064, 1067, 1071, 1118, 1215, 1292, 1364, 1366, 1406, 1478, 1503, 3105, 3780, 3819, 6125,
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
