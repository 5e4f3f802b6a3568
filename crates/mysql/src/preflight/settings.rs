//! Checks the source variables that determine what the binary log contains. Each finding includes the statement that corrects the
//! variable.

use peer_replication::check::finding::Check;
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode, Severity, Side};
use peer_replication::job::{JobSpec, Risk, SinkSpec};
use peer_replication::stream::PositionForm;

use crate::error::Error;
use crate::flavor::Flavor;
use crate::flavor::hosting::Hosting;
use crate::session::Session;
use crate::source::binlog::positions;

/// A server variable and the value a source must have.
struct Setting {
    id: ErrorCode,
    name: &'static str,
    expected: &'static str,
    severity: Severity,
}

const fn fatal(id: ErrorCode, name: &'static str, expected: &'static str) -> Setting {
    Setting {
        id,
        name,
        expected,
        severity: Severity::Fail,
    }
}

/// Returns a setting for which a different value causes only a warning. The documentation of the error code describes the
/// drawbacks.
const fn recommended(id: ErrorCode, name: &'static str, expected: &'static str) -> Setting {
    Setting {
        severity: Severity::Warn,
        ..fatal(id, name, expected)
    }
}

const SOURCE_SETTINGS: [Setting; 5] = [
    fatal(ErrorCode::BinlogDisabled, "log_bin", "ON"),
    fatal(ErrorCode::BinlogFormat, "binlog_format", "ROW"),
    recommended(ErrorCode::BinlogRowImage, "binlog_row_image", "FULL"),
    recommended(ErrorCode::BinlogPartialJson, "binlog_row_value_options", ""),
    // If this is off, transactions may become visible in a different order than they are logged (docs/algorithms/copy.md).
    fatal(ErrorCode::BinlogCommitOrder, "binlog_order_commits", "ON"),
];

/// Full row images are required for Kafka, whose records hold whole rows, and for MariaDB, whose partial images cannot be
/// completed.
const FULL_ROW_IMAGE: [Setting; 1] = [fatal(ErrorCode::BinlogRowImage, "binlog_row_image", "FULL")];

/// Checks the settings that a job cannot start without.
pub(super) async fn check(session: &mut Session, spec: &JobSpec) -> Result<Vec<Diagnostic>, Error> {
    let form = positions::preferred_form(session).await?;
    let mut findings = vec![check_gtid_features(spec, session.flavor(), form)];
    let of_sink: &[Setting] = match spec.sink.kind {
        SinkSpec::Mysql(_) if session.flavor().has_usable_minimal_images() => &[],
        SinkSpec::Mysql(_) | SinkSpec::Kafka(_) => &FULL_ROW_IMAGE,
    };
    let is_replaced = |setting: &Setting| of_sink.iter().any(|own| own.id == setting.id);
    for setting in SOURCE_SETTINGS.iter().filter(|setting| !is_replaced(setting)).chain(of_sink) {
        findings.push(check_setting(session, setting).await?);
    }
    findings.extend(check_storage(global(session, "binlog_storage_engine").await?));
    Ok(findings)
}

/// MariaDB 12.3 can store its binary log in a storage engine, where events have no file offsets. `engine` is `None` if the server
/// lacks the variable, and empty for ordinary files.
fn check_storage(engine: Option<String>) -> Option<Diagnostic> {
    Some(Check::new(ErrorCode::BinlogFormat, "binlog_storage_engine").fail(
        engine.filter(|engine| !engine.is_empty())?,
        "none, because peer reads only the traditional binary log format",
        "restart the server without binlog_storage_engine",
    ))
}

/// Checks that binlog checksums are enabled. Without them, a corrupted event could be applied.
pub(super) async fn check_checksum(session: &mut Session, spec: &JobSpec) -> Result<Diagnostic, Error> {
    let name = "binlog_checksum";
    let check = Check::new(ErrorCode::BinlogChecksum, name);
    let found = global(session, name).await?.unwrap_or_default();
    Ok(if found == "CRC32" {
        check.ok(found)
    } else {
        check.risk(
            spec,
            Risk::NoChecksums,
            found,
            "CRC32",
            session.flavor().advice(name, "CRC32"),
        )
    })
}

async fn check_setting(session: &mut Session, setting: &Setting) -> Result<Diagnostic, Error> {
    let Setting { id, name, expected, .. } = *setting;
    let check = Check::new(id, name);
    // If the server lacks the variable, it behaves as if the variable had the expected value. That value was the default when the
    // variable was introduced.
    let Some(found) = global(session, name).await? else {
        return Ok(check.ok("not known to this server"));
    };
    if found.eq_ignore_ascii_case(expected) {
        return Ok(check.ok(if found.is_empty() { "none" } else { expected }));
    }
    let fix = fix(setting, session.flavor());
    let expected = if expected.is_empty() { "none" } else { expected };
    Ok(check.finding(setting.severity, found, expected, fix))
}

fn fix(setting: &Setting, flavor: Flavor) -> Action {
    let Setting { name, expected, .. } = *setting;
    match name {
        "log_bin" => enable_binlog(flavor),
        "binlog_order_commits" => flavor.advice(name, expected),
        _ => flavor
            .advice(name, format!("'{expected}'"))
            .note("Clients must reconnect for this to take effect."),
    }
}

pub(crate) fn enable_binlog(flavor: Flavor) -> Action {
    match flavor.hosting() {
        Hosting::SelfManaged => "start the server with log_bin and binlog_format = ROW".into(),
        _ => flavor.advice("log_bin", "ON"),
    }
}

/// Returns instructions for enabling GTIDs. `gtid_mode` can change only one step at a time, and can be set to ON only when no
/// anonymous transaction is left.
pub(crate) fn enable_gtids(flavor: Flavor) -> Action {
    let steps = ["OFF_PERMISSIVE", "ON_PERMISSIVE", "ON"].map(|mode| flavor.advice("gtid_mode", mode));
    flavor
        .advice("enforce_gtid_consistency", "ON")
        .then(Action::from_iter(steps))
        .note(
            "Run the last statement only when ongoing_anonymous_transaction_count is 0 and every job and replica has caught up.",
        )
}

/// Fails if the job uses a feature that its form of position does not support. Only a failover also works with MariaDB's GTIDs.
pub(crate) fn check_gtid_features(spec: &JobSpec, flavor: Flavor, form: PositionForm) -> Diagnostic {
    let features = [
        (
            "failover (`hosts`, or a group)",
            spec.source.may_fail_over() && form == PositionForm::File,
        ),
        ("two-way replication (`loop`)", spec.has_loop_guard()),
        ("a relay log (`relay`)", spec.source.relay_bytes.is_some()),
    ];
    let used: Vec<_> = features
        .into_iter()
        .filter_map(|(name, is_used)| is_used.then_some(name))
        .collect();
    gtid_finding("source", &used, flavor, form)
}

/// For a job with a loop guard, checks that the target has MySQL GTIDs, because the target is also the source of the reverse job.
pub(crate) fn check_two_way_target(flavor: Flavor, form: PositionForm) -> Diagnostic {
    gtid_finding("target", &["two-way replication (`loop`)"], flavor, form)
}

fn gtid_finding(side: &str, features: &[&str], flavor: Flavor, form: PositionForm) -> Diagnostic {
    let object = format!("positions of the {side}");
    let check = Check::new(ErrorCode::GtidMode, &object);
    let (found, fix) = match form {
        PositionForm::Gtids => return check.ok("GTIDs"),
        PositionForm::Domains => ("MariaDB's GTIDs", Action::edit_job("remove that feature from the job")),
        PositionForm::File => ("file and offset, without GTIDs", enable_gtids(flavor)),
    };
    if features.is_empty() {
        return check.ok(found);
    }
    let expected = format!(
        "MySQL GTIDs from the start of the job, which are required for {}",
        features.join(" and ")
    );
    check.fail(format!("{found}, on {flavor}"), expected, fix)
}

/// Returns a global variable as text; `None` if the server does not have it.
pub(crate) async fn global(session: &mut Session, name: &str) -> Result<Option<String>, Error> {
    let sql = format!("SHOW GLOBAL VARIABLES LIKE '{}'", name.replace('_', "\\_"));
    let row = session.first::<(String, String)>(sql).await?;
    Ok(row.map(|(_, value)| value))
}

/// Returns a numeric global variable.
pub(crate) async fn global_number(session: &mut Session, name: &str) -> Result<Option<u64>, Error> {
    Ok(global(session, name).await?.and_then(|value| value.parse().ok()))
}

/// Checks that the job's sessions can declare TIMESTAMP columns exactly. MySQL 5.7 reserves that setting for `SUPER`.
pub(crate) async fn check_timestamp_defaults(session: &mut Session) -> Result<Option<Diagnostic>, Error> {
    const VARIABLE: &str = "explicit_defaults_for_timestamp";
    if !session.flavor().has_variable(VARIABLE) {
        return Ok(None);
    }
    match session.ensure_settings(&[(VARIABLE, "ON")]).await {
        Err(error) if error.is_missing_privilege() => {}
        outcome => return outcome.map(|()| None),
    }
    let fix = session.flavor().advice(VARIABLE, "ON").on(Side::Target);
    Ok(Some(
        Check::new(ErrorCode::TargetPrivileges, "session settings on the target").fail(
            format!("{VARIABLE} = OFF, which this account may not change"),
            "ON: otherwise the target changes the defaults of TIMESTAMP columns",
            fix.note("Or grant the account SUPER, which lets it write to every schema."),
        ),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_log_in_a_storage_engine_is_refused() {
        assert!(check_storage(None).is_none() && check_storage(Some(String::new())).is_none());
        assert_eq!(check_storage(Some("innodb".into())).unwrap().severity, Severity::Fail);
    }
}
