//! Getting in: login, TLS, the kind of server, and what the account may do.

use crate::config::secrets;
use crate::core::check::finding::{Finding, Severity};
use crate::core::check::grants::{BINLOG_PRIVILEGES, DEFINITION_PRIVILEGES, ROW_PRIVILEGES};
use crate::core::check::report::NotReached;
use crate::core::disposition::Disposition;
use crate::core::error_code::ErrorCode;
use crate::core::job::spec::{DatabaseSpec, JobSpec, Secret};
use crate::core::redactable::{Redactable, redactable};
use crate::core::scope::protected_schemas::shadow_schema;
use crate::core::table::schema::TableName;
use crate::mysql::error::Error;
use crate::mysql::error_fix::prove_fix;
use crate::mysql::grants::Grants;
use crate::mysql::login::Identity;
use crate::mysql::quote;
use crate::mysql::session::{SUPPORTED, Session, is_supported};
use crate::mysql::source::chunks::chunk_reader::binlog_end;

/// Number and object of a check.
pub(super) type CheckName = (ErrorCode, &'static str);

/// Connects; None with a finding when that is not possible.
pub(in crate::mysql) async fn enter(endpoint: &DatabaseSpec, side: &str, findings: &mut Vec<Finding>) -> Option<Session> {
    let object = format!("{side} {}:{}", endpoint.host, endpoint.port);
    let session = match Session::connect(endpoint).await {
        Ok(session) => session,
        Err(Error::Unsuitable { found, .. }) => {
            findings.push(Finding::ok(ErrorCode::DatabaseLogin, &object, "a server answers"));
            findings.push(check_version(side, &found));
            return None;
        }
        Err(error) => {
            let expected = format!("a login as `{}`", endpoint.user);
            let (found, fix) = (error.message(), error.fix());
            findings.push(Finding::bad(
                Severity::Fail,
                ErrorCode::DatabaseLogin,
                object,
                found,
                expected,
                fix,
            ));
            return None;
        }
    };
    findings.push(Finding::ok(
        ErrorCode::DatabaseLogin,
        &object,
        format!("server {}", session.server_uuid()),
    ));
    Some(session)
}

/// Why the database is not reached from here; None: it is.
pub async fn reach(endpoint: &DatabaseSpec) -> Option<NotReached> {
    match Session::connect(endpoint).await {
        Ok(session) => {
            session.close().await;
            None
        }
        Err(error) => Some(not_reached(&error)),
    }
}

/// An error as what it means for other peers.
pub fn not_reached(error: &Error) -> NotReached {
    NotReached {
        fault: error.fault(),
        is_refused: error.disposition() == Disposition::Fatal || error.code().is_fixable_on_server(),
    }
}

/// The connection is encrypted, or goes no further than this machine.
pub(in crate::mysql) async fn check_tls(session: &mut Session, endpoint: &DatabaseSpec, side: &str) -> Result<Finding, Error> {
    let object = format!("connection to the {side}");
    let status = session
        .first::<(String, String)>("SHOW SESSION STATUS LIKE 'Ssl_version'")
        .await?;
    let protocol = status.map(|(_, value)| value).unwrap_or_default();
    if !protocol.is_empty() {
        return Ok(Finding::ok(ErrorCode::UnencryptedConnection, object, protocol));
    }
    if is_loopback(&endpoint.host) {
        return Ok(Finding::ok(
            ErrorCode::UnencryptedConnection,
            object,
            "not encrypted, within one machine",
        ));
    }
    let fix = format!(
        "tls = \"required\" under [{}] in the job, on a server with TLS",
        section(side)
    );
    Ok(Finding::bad(
        Severity::Warn,
        ErrorCode::UnencryptedConnection,
        object,
        "not encrypted",
        "TLS: rows and the password's hash cross the network",
        fix,
    ))
}

/// The server proves who it is. Without that it is let in as long as it does not ask for the password itself, which it does after each
/// restart; `None` if no password is in use.
pub(in crate::mysql) fn check_identity(session: &Session, side: &str) -> Option<Finding> {
    let object = format!("identity of the {side}");
    Some(match session.identity()? {
        Identity::Proven => Finding::ok(ErrorCode::ServerIdentity, object, "proven by its certificate"),
        Identity::Unproven { certificate, secret } => Finding::bad(
            Severity::Warn,
            ErrorCode::ServerIdentity,
            object,
            "not proven: after a restart it will ask for the password itself, and not get it",
            "a certificate that the secret knows, or the job where the password stands in it",
            prove_fix(certificate.as_deref(), secret.as_deref()),
        ),
    })
}

pub fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|address| address.is_loopback())
}

fn section(side: &str) -> &'static str {
    if side == "source" { "source" } else { "sink" }
}

/// A job's text is in the table of every peer, on its disk too.
pub fn check_secret(endpoint: &DatabaseSpec, side: &str) -> Finding {
    let object = format!("password for the {side}");
    match &endpoint.password {
        Secret::Text(text) if !text.is_empty() => Finding::bad(
            Severity::Warn,
            ErrorCode::PasswordInJob,
            object,
            "it stands in the job's text, which every peer keeps",
            "a secret of the machines that log in",
            format!(
                "password = {{ secret = \"{side}\" }} under [{}], and on each of them: peer secret set {side} --for {}{}",
                section(side),
                secrets::endpoint(&endpoint.host, endpoint.port),
                if section(side) == "sink" { " --use write" } else { "" }
            ),
        ),
        Secret::Text(_) => Finding::bad(
            Severity::Warn,
            ErrorCode::PasswordInJob,
            object,
            format!("`{}` has none", endpoint.user),
            "an account with a password",
            format!("ALTER USER {} IDENTIFIED BY '…'", quote::text(&endpoint.user)),
        ),
        Secret::Named(_) => Finding::ok(ErrorCode::PasswordInJob, object, "not in the job's text"),
    }
}

pub(in crate::mysql) fn check_version(object: &str, version: &str) -> Finding {
    let object = format!("version of {object}");
    if !is_supported(version) {
        let fix = "point the endpoint at such a server, or upgrade this one";
        return Finding::bad(Severity::Fail, ErrorCode::ServerVersion, object, version, SUPPORTED, fix);
    }
    Finding::ok(ErrorCode::ServerVersion, object, version)
}

/// The account may read the binlog, and list prepared transactions where there are such: a copy would miss their rows.
pub(in crate::mysql) fn check_replication(grants: &Grants, endpoint: &DatabaseSpec, is_xa_used: bool) -> Finding {
    let object = format!("privileges of `{}` on the source", endpoint.user);
    let of_xa = is_xa_used.then_some("XA_RECOVER_ADMIN");
    let needed: Vec<&str> = BINLOG_PRIVILEGES.into_iter().chain(of_xa).collect();
    let missing: Vec<_> = needed
        .iter()
        .copied()
        .filter(|privilege| !grants.has_global(privilege))
        .collect();
    if missing.is_empty() {
        return Finding::ok(ErrorCode::SourcePrivileges, object, needed.join(", "));
    }
    let missing = missing.join(", ");
    let fix = grant(&missing, "*.*", grants);
    Finding::bad(
        Severity::Fail,
        ErrorCode::SourcePrivileges,
        object,
        format!("no {missing}"),
        needed.join(", "),
        fix,
    )
}

/// The end of the binlog can be asked for.
pub(super) async fn check_position(session: &mut Session, grants: &Grants) -> Finding {
    let object = "binlog position of the source";
    match binlog_end(session).await {
        Ok(end) => Finding::ok(ErrorCode::BinlogPosition, object, format!("{}:{}", end.file, end.offset)),
        Err(error) => refused(
            ErrorCode::BinlogPosition,
            object,
            &error,
            grant("REPLICATION CLIENT", "*.*", grants),
        ),
    }
}

/// What the account may do in a schema of the target; `tables` are those of the job there.
pub(in crate::mysql) fn check_schema_grants(grants: &Grants, schema: &str, tables: &[&TableName], spec: &JobSpec) -> Finding {
    let endpoint = spec.sink.endpoint();
    let object = format!("privileges of `{}` on schema `{schema}` of the target", endpoint.user);
    let lacks = |privilege: &&str| {
        let is_on_all = grants.has(privilege, schema);
        let is_on_each = !tables.is_empty() && tables.iter().all(|table| grants.has_on_table(privilege, table));
        !is_on_all && !is_on_each
    };
    let rows: Vec<&str> = ROW_PRIVILEGES.into_iter().filter(lacks).collect();
    let definitions: Vec<&str> = DEFINITION_PRIVILEGES.into_iter().filter(lacks).collect();
    if rows.is_empty() && definitions.is_empty() {
        return Finding::ok(ErrorCode::TargetPrivileges, object, "all that is needed");
    }
    // Alone, it is told by the check of triggers. Beside others it belongs into the same GRANT, so that nobody has to run two.
    let triggers = (schema != spec.sink.meta_schema()).then_some("TRIGGER").filter(lacks);
    let missing: Vec<&str> = rows.iter().copied().chain(definitions).chain(triggers).collect();
    let missing = missing.join(", ");
    // On some tables only, or before their names are known, the account may still do all that is needed.
    let is_certain = !rows.is_empty() && !grants.has_any_on_tables(schema);
    let severity = if is_certain { Severity::Fail } else { Severity::Warn };
    let expected = [ROW_PRIVILEGES.as_slice(), &DEFINITION_PRIVILEGES].concat().join(", ");
    let fix = grant(&missing, &grants.scope(schema), grants);
    Finding::bad(
        severity,
        ErrorCode::TargetPrivileges,
        object,
        format!("no {missing}"),
        expected,
        fix,
    )
}

/// What the account may do in the schema of empty tables, on which a schema change is tried before it is carried out.
pub(in crate::mysql) fn check_shadow_grants(grants: &Grants, spec: &JobSpec) -> Finding {
    let schema = shadow_schema(spec.sink.meta_schema());
    let object = format!(
        "privileges of `{}` on schema `{schema}` of the target",
        spec.sink.endpoint().user
    );
    let lacks = |privilege: &&str| !grants.has(privilege, &schema);
    let missing: Vec<&str> = DEFINITION_PRIVILEGES.into_iter().filter(lacks).collect();
    if missing.is_empty() {
        return Finding::ok(ErrorCode::TargetPrivileges, object, "all that is needed");
    }
    let missing = missing.join(", ");
    let fix = grant(&missing, &grants.scope(&schema), grants);
    let expected = format!("{}: else a schema change ends the job", DEFINITION_PRIVILEGES.join(", "));
    Finding::bad(
        Severity::Warn,
        ErrorCode::TargetPrivileges,
        object,
        format!("no {missing}"),
        expected,
        fix,
    )
}

/// What a missing privilege hides: that nothing was found does not say that there is nothing.
pub(in crate::mysql) fn unseen(severity: Severity, id: ErrorCode, object: &str, hidden: &str, fix: String) -> Finding {
    let expected = format!("the right to see {hidden}");
    Finding::bad(severity, id, object, "not visible to this account", expected, fix)
}

/// The statement that gives the session's account what it lacks.
pub(in crate::mysql) fn grant(privileges: &str, on: &str, grants: &Grants) -> String {
    format!("GRANT {privileges} ON {on} TO {}", grants.account())
}

/// A statement that the server refused, as a finding.
pub(in crate::mysql) fn refused(id: ErrorCode, object: &str, error: &Error, fix: impl Into<Redactable>) -> Finding {
    let (found, expected) = match error {
        Error::Unsuitable { found, expected, .. } => (found.clone(), expected.clone()),
        other => (other.message(), "an answer".to_owned()),
    };
    Finding::bad(Severity::Fail, id, object, found, expected, fix)
}

/// What came of a check that asks for more than every account may see: what the server refuses is told, not a reason to stop.
pub(super) fn settle((id, object): CheckName, outcome: Result<Vec<Finding>, Error>) -> Result<Vec<Finding>, Error> {
    match outcome {
        Err(error) if error.disposition() == Disposition::Fatal => Ok(vec![Finding::bad(
            Severity::Warn,
            id,
            object,
            redactable!("it could not be looked at: {}", error.message()),
            "a look at it",
            error.fix(),
        )]),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_is_too_old_or_another_product_fails() {
        for version in ["5.7.44-log", "10.11.6-MariaDB"] {
            assert_eq!(check_version("source", version).severity, Severity::Fail, "{version}");
        }
        for version in ["8.0.30", "8.4.2-commercial", "9.7.0"] {
            assert_eq!(check_version("source", version).severity, Severity::Ok, "{version}");
        }
    }
}
