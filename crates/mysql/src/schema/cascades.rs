//! Determines whether the server logs the changes that foreign keys cascade. If it does not, the job receives
//! only the change to the parent row, and this module decides whether the tables can still be replicated.
//!
//! The rules are applied by preflight, by `source::tables` when a job starts or resumes, and by
//! `stages::source_flow` after a schema change. This module changes nothing.

use peer_replication::contract::repeats_cascades;
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode, Remedy};
use peer_replication::job::{JobSpec, Risk, StartPoint};
use peer_schema::definition::{ForeignKey, ReferenceAction};
use peer_schema::sql::name::{TableName, has_name, is_helper_table};
use peer_schema::table::{Cascade, SourceTable, TableSchema};

use crate::error::Error;
use crate::session::Session;

/// Returns an `Unsuitable` for each foreign key of `children` whose cascades the target cannot repeat, which matters only if the
/// source does not log them. The target can repeat a cascade only if it has all rows of both tables, and the foreign
/// key's columns unchanged. `is_chosen` reports whether the job selects a table.
pub(crate) fn unsupported<'a>(
    children: impl IntoIterator<Item = &'a SourceTable>,
    tables: &[SourceTable],
    is_chosen: impl Fn(&TableName) -> bool,
) -> Vec<Error> {
    let mut errors = Vec::new();
    for child in children {
        for cascade in &child.cascades {
            let reason = unsupported_reason(child, cascade, tables, &is_chosen);
            errors.extend(reason.map(|reason| refused(child, cascade, &reason)));
        }
    }
    errors
}

/// Why the target cannot repeat the cascade; `None` if it can.
pub(crate) fn unsupported_reason(
    child: &SourceTable,
    cascade: &Cascade,
    tables: &[SourceTable],
    is_chosen: impl Fn(&TableName) -> bool,
) -> Option<String> {
    // An online schema change tool has renamed the parent table, and is about to point the foreign key at the new table.
    let parent = tables.iter().find(|table| table.name == cascade.parent);
    if is_helper_table(&cascade.parent.table) && parent.is_none() {
        return None;
    }
    // An index that also covers an omitted column does not exist on the target.
    let has_referenced_columns = |parent: &SourceTable| {
        let has_index = |table: &TableSchema| {
            let mut indexes = table.definition.indexes.iter();
            indexes.any(|index| index.serves(cascade.columns.iter().map(String::as_str)))
        };
        cascade.columns.iter().all(|name| parent.is_unchanged(name))
            && (parent.map.is_none() || has_index(&parent.on_target()) || !has_index(parent))
    };
    match parent {
        Some(parent) if !repeats_cascades(parent) || !has_referenced_columns(parent) => Some(format!(
            "the job does not replicate the rows and the key of {} unchanged",
            parent.name
        )),
        None if !is_chosen(&cascade.parent) => Some(format!("{} is not in the job", cascade.parent)),
        _ if !repeats_cascades(child) || child.map.as_ref().is_some_and(|map| map.parent(&cascade.parent).is_none()) => {
            Some("the job does not replicate the table's rows and that key unchanged".into())
        }
        Some(_) | None => key_obstacle(
            child,
            child.definition.cascading_keys().find(|key| key.name == cascade.constraint)?,
        ),
    }
}

/// Why a key of a table that is replicated with all its rows cannot be followed; `None` if it can.
fn key_obstacle(child: &SourceTable, key: &ForeignKey) -> Option<String> {
    if let Some(column) = key.columns.iter().find(|name| !child.is_unchanged(name)) {
        return Some(format!("the job does not replicate column `{column}` unchanged"));
    }
    let sets_null = key.effects().contains(&Some(ReferenceAction::SetNull));
    // The result would depend on InnoDB's internal order of indexes, and on its version.
    let competes =
        |other: &&ForeignKey| !other.is_equivalent(key) && other.columns.iter().any(|name| has_name(&key.columns, name));
    if sets_null && let Some(other) = child.definition.cascading_keys().find(competes) {
        return Some(format!(
            "its SET NULL competes with foreign key `{}` for a column",
            other.name
        ));
    }
    let updates_rows = sets_null || key.effects()[1].is_some();
    let mut derived = key.columns.iter().flat_map(|name| child.definition.derived_columns(name));
    let stale = derived.find(|name| updates_rows && child.is_plain(name) && child.is_replicated(name))?;
    Some(format!(
        "the target cannot compute column `{stale}` from the key's new values"
    ))
}

/// Adapts a result of `unsupported` to a foreign key that the source had at the job's position. Changing that key now does not help,
/// unless the job also leaves the position.
pub(crate) fn in_backlog(error: Error) -> Error {
    if !matches!(error, Error::Unsuitable(_)) {
        return error;
    }
    let fault = error.diagnostic();
    Error::refused(Diagnostic {
        code: ErrorCode::SourceTable,
        fix: fault.fix.then(Remedy::Resync),
        ..fault
    })
}

fn refused(child: &SourceTable, cascade: &Cascade, why: &str) -> Error {
    Error::unsuitable(
        child.name.to_string(),
        format!(
            "foreign key `{}` to {}; this server does not log the changes that the foreign key cascades, and {why}",
            cascade.constraint, cascade.parent
        ),
        "one of the following: both tables replicated with all rows and operations and the key's columns, so that the target performs the \
             cascade itself; a foreign key with RESTRICT; or MySQL 9.6 or later, which logs cascaded changes",
        format!("change foreign key `{}` to RESTRICT on the source", cascade.constraint),
    )
}

/// Returns the fault of a table that receives cascades, in a job whose target cannot repeat them. It applies if the source does not
/// log them.
pub(crate) fn unpublished(table: &SourceTable, spec: &JobSpec) -> Option<Diagnostic> {
    let is_affected =
        !spec.sink.replays_cascades() && !spec.source.endpoint.ignores_binlog && spec.source.start != StartPoint::SnapshotOnly;
    let key = table.definition.cascading_keys().next()?;
    (is_affected && !spec.accepts(Risk::UnloggedCascades)).then(|| {
        Diagnostic::new(
            ErrorCode::CascadesToKafka,
            format!("table {} of the source", table.name),
            format!(
                "foreign key `{}` cascades from {}, but the server does not log the rows that it changes, so consumers would keep them",
                key.name, key.parent
            ),
            "a foreign key with RESTRICT, or MySQL 9.6 or later",
            Action::edit_job(format!("add \"{}\" to `accept`", Risk::UnloggedCascades))
                .note("Consumers must then repeat the cascade, or `peer resync` removes the orphans."),
        )
    })
}

/// Whether the binary log omits the row changes made by foreign key cascades. They are omitted before MySQL 9.6, and also when
/// the server uses InnoDB's native foreign keys.
pub(crate) async fn has_unlogged_cascades(session: &mut Session) -> Result<bool, Error> {
    let native = session
        .first::<(String, String)>("SHOW GLOBAL VARIABLES LIKE 'innodb_native_foreign_keys'")
        .await?;
    Ok(native.is_none_or(|(_, value)| value != "OFF"))
}
