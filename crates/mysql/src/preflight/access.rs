//! Checks of access: login, TLS, server version, and the account's privileges.

use futures_util::future::BoxFuture;
use itertools::Itertools;
use peer_replication::check::finding::Check;
use peer_replication::check::{BINLOG_PRIVILEGES, ConnectFailure, DEFINITION_PRIVILEGES, ROW_PRIVILEGES};
use peer_replication::diagnostic::{Action, Diagnostic, Disposition, ErrorCode, Severity};
use peer_replication::job::JobSpec;
use peer_replication::job::database::DatabaseSpec;
use peer_replication::job::database::is_loopback;
use peer_replication::redactable;
use peer_schema::sql::name::TableName;

use crate::connector::Database;
use crate::error::Error;
use crate::error::error_fix::pin_fix;
use crate::flavor::hosting::Hosting;
use crate::flavor::{NEWEST_TESTED, SUPPORTED};
use crate::protocol::authentication::Identity;
use crate::server::grants::Grants;
use crate::session::Session;
use crate::source::binlog::positions::binlog_end;

/// Connects to the database. On failure, adds a finding and returns `None`.
pub(crate) async fn connect_checked(endpoint: &Database, side: &str, findings: &mut Vec<Diagnostic>) -> Option<Session> {
    let object = format!("{side} {}:{}", endpoint.host, endpoint.port);
    let check = Check::new(ErrorCode::DatabaseLogin, &object);
    let session = match Session::connect(endpoint).await {
        Ok(session) => session,
        Err(Error::Unsuitable(refusal)) => {
            findings.push(check.ok("the server responds"));
            findings.push(unsupported(side, &refusal.found));
            return None;
        }
        Err(error) => {
            let expected = format!("a login as `{}`", endpoint.user);
            findings.push(Diagnostic {
                code: ErrorCode::DatabaseLogin,
                object: object.clone(),
                expected,
                ..error.diagnostic()
            });
            return None;
        }
    };
    findings.push(check.ok(format!("server {}", session.server_uuid())));
    Some(session)
}

/// Returns why the database cannot be reached from this peer; `None` if it can.
pub fn probe(endpoint: &Database) -> BoxFuture<'_, Option<ConnectFailure>> {
    Box::pin(async move {
        match Session::connect(endpoint).await {
            Ok(session) => {
                session.close().await;
                None
            }
            Err(error) => Some(connect_failure(&error)),
        }
    })
}

/// Converts an error into the form that is reported to other peers.
pub fn connect_failure(error: &Error) -> ConnectFailure {
    ConnectFailure {
        fault: error.diagnostic(),
        is_refused: error.disposition() == Disposition::Fatal || error.code().is_fixable_on_server(),
    }
}

/// Reports whether the connection is encrypted.
pub(crate) async fn check_tls(session: &mut Session, endpoint: &DatabaseSpec, side: &str) -> Result<Diagnostic, Error> {
    let object = format!("connection to the {side}");
    let check = Check::new(ErrorCode::UnencryptedConnection, &object);
    let status = session
        .first::<(String, String)>("SHOW SESSION STATUS LIKE 'Ssl_version'")
        .await?;
    let protocol = status.map(|(_, value)| value).unwrap_or_default();
    if !protocol.is_empty() {
        return Ok(check.ok(protocol));
    }
    if is_loopback(&endpoint.host) || matches!(session.identity(), Some(Identity::Socket { .. })) {
        return Ok(check.ok("not encrypted, but on the same machine"));
    }
    // Without that consent, the login would have failed.
    Ok(check.ok("not encrypted, which the job accepts"))
}

/// Checks that the server's identity is verified. An unverified server is not sent the actual password, so logins fail as soon as
/// the server asks for it, which happens after each restart. Returns `None` if no password is in use.
pub(crate) fn check_identity(session: &Session, side: &str) -> Option<Diagnostic> {
    let object = format!("identity of the {side}");
    let check = Check::new(ErrorCode::ServerIdentity, &object);
    let has_public_key = || (session.database().credentials()).is_ok_and(|login| !login.trust.public_keys.is_empty());
    Some(match session.identity()? {
        Identity::Proven => check.ok("verified by its certificate"),
        Identity::Socket { .. } => check.ok("reached through its Unix socket"),
        Identity::Unproven { certificate: None, .. } if has_public_key() => check.warn(
            "not verified: a pinned RSA key protects the password, but not the connection",
            "a pinned certificate",
            pin_fix(None, None),
        ),
        Identity::Unproven { certificate, secret } => check.warn(
            "not verified: after a restart the server will ask for the actual password, which peer will not send",
            "a pinned certificate (in the secret, or in the job if the job contains the password)",
            pin_fix(certificate.as_deref(), secret.as_deref()),
        ),
    })
}

/// Reports the server's version and its managed service, if any. Later findings phrase their fixes for that service.
pub(crate) async fn check_version(side: &str, session: &mut Session) -> Result<Diagnostic, Error> {
    session.detect_hosting().await?;
    let found = match session.flavor().hosting() {
        Hosting::SelfManaged => session.version().to_owned(),
        hosting => format!("{} on {hosting}", session.version()),
    };
    let object = format!("version of {side}");
    let check = Check::new(ErrorCode::ServerVersion, &object);
    if !session.flavor().is_newer_than_tested() {
        return Ok(check.ok(found));
    }
    Ok(check.warn(
        format!("{found}, which is newer than the servers that peer was tested with"),
        format!("at most {NEWEST_TESTED}"),
        "upgrade peer if there is a newer release",
    ))
}

fn unsupported(side: &str, version: &str) -> Diagnostic {
    let fix = "upgrade the server";
    Check::new(ErrorCode::ServerVersion, &format!("version of {side}")).fail(version, SUPPORTED, fix)
}

/// Checks that the account may read the binlog. If XA is used, also checks that the account may list prepared transactions,
/// because a copy would otherwise miss their rows.
pub(crate) fn check_replication(grants: &Grants, endpoint: &DatabaseSpec, is_xa_used: bool) -> Diagnostic {
    let object = format!("privileges of `{}` on the source", endpoint.user);
    let check = Check::new(ErrorCode::SourcePrivileges, &object);
    let of_xa = is_xa_used.then_some("XA_RECOVER_ADMIN");
    let needed: Vec<&str> = BINLOG_PRIVILEGES.into_iter().chain(of_xa).collect();
    let missing: Vec<_> = needed
        .iter()
        .copied()
        .filter(|privilege| !grants.has_global(privilege))
        .collect();
    if missing.is_empty() {
        return check.ok(needed.join(", "));
    }
    let missing = missing.join(", ");
    let fix = grant(&missing, "*.*", grants);
    check.fail(format!("no {missing}"), needed.join(", "), fix)
}

/// Checks that the account can read the current binlog position.
pub(super) async fn check_position(session: &mut Session, grants: &Grants) -> Diagnostic {
    let check = Check::new(ErrorCode::SourcePrivileges, "binlog position of the source");
    match binlog_end(session).await {
        Ok(end) => check.ok(format!("{}:{}", end.file, end.offset)),
        Err(error) => refused(check, &error, grant("REPLICATION CLIENT", "*.*", grants)),
    }
}

/// Checks the account's privileges on a target schema. `tables` are the job's tables in that schema.
pub(crate) fn check_schema_grants(grants: &Grants, schema: &str, tables: &[&TableName], spec: &JobSpec) -> Diagnostic {
    let endpoint = spec.sink.endpoint();
    let object = format!("privileges of `{}` on schema `{schema}` of the target", endpoint.user);
    let check = Check::new(ErrorCode::TargetPrivileges, &object);
    let lacks = |privilege: &&str| {
        let is_on_all = grants.has(privilege, schema);
        let is_on_each = !tables.is_empty() && tables.iter().all(|table| grants.has_on_table(privilege, table));
        !is_on_all && !is_on_each
    };
    let rows: Vec<&str> = ROW_PRIVILEGES.into_iter().filter(lacks).collect();
    let definitions: Vec<&str> = DEFINITION_PRIVILEGES.into_iter().filter(lacks).collect();
    if rows.is_empty() && definitions.is_empty() {
        return check.ok("all required privileges");
    }
    // If only TRIGGER and EVENT are missing, their own checks report it. If others are missing too, they are included here, so that a
    // single GRANT fixes everything.
    let is_meta_schema = schema == spec.sink.meta_schema();
    let programs = ["TRIGGER", "EVENT"]
        .into_iter()
        .filter(|privilege| !is_meta_schema && lacks(privilege));
    let missing: Vec<&str> = rows.iter().copied().chain(definitions).chain(programs).collect();
    let missing = missing.join(", ");
    // Report an error only if the account lacks a privilege for writing rows and has no table-level grants in the schema.
    // Otherwise its privileges may turn out to be sufficient, so a warning is enough.
    let is_certain = !rows.is_empty() && !grants.has_any_on_tables(schema);
    let severity = if is_certain { Severity::Fail } else { Severity::Warn };
    let expected = [ROW_PRIVILEGES.as_slice(), &DEFINITION_PRIVILEGES].concat().join(", ");
    let fix = grant(&missing, &grants.scope(schema), grants);
    check.finding(severity, format!("no {missing}"), expected, fix)
}

/// Returns the finding for a check that is inconclusive, because a missing privilege may hide objects from the account.
pub(crate) fn inconclusive(check: Check<'_>, severity: Severity, hidden: &str, fix: Action) -> Diagnostic {
    let expected = format!("the privilege to see {hidden}");
    check.finding(severity, "not visible to this account", expected, fix)
}

/// Returns the `GRANT` statement that gives the session's account the missing privileges.
pub(crate) fn grant(privileges: &str, on: &str, grants: &Grants) -> Action {
    let privileges = privileges.split(", ").map(|privilege| grants.name_of(privilege)).join(", ");
    Action::sql(format!("GRANT {privileges} ON {on} TO {}", grants.account()))
}

/// Converts the error of a refused statement into a finding.
pub(crate) fn refused(check: Check<'_>, error: &Error, fix: impl Into<Action>) -> Diagnostic {
    let (found, expected) = match error {
        Error::Unsuitable(refusal) => (refusal.found.clone(), refusal.expected.clone()),
        other => (other.message(), "a successful response".to_owned()),
    };
    check.fail(found, expected, fix)
}

/// Handles the outcome of a check that needs extra privileges: a refusal by the server becomes a warning instead of an error.
pub(super) fn tolerate_denied(check: Check<'_>, outcome: Result<Vec<Diagnostic>, Error>) -> Result<Vec<Diagnostic>, Error> {
    match outcome {
        Err(error) if error.disposition() == Disposition::Fatal => Ok(vec![check.warn(
            redactable!("the check could not be run: {}", error.message()),
            "a check that runs without errors",
            error.fix(),
        )]),
        other => other,
    }
}
