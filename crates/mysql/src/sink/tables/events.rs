//! Enabled events in the job's schemas on the target are refused, because the rows that the source's events write are replicated.
//!
//! A new job is refused for any enabled event. A job that has started checks again with each stream and while it runs
//! (`maintenance`), and stops once such an event can run. In two-way replication, the target's events are ordinary writers.

use std::collections::BTreeSet;

use itertools::Itertools;
use peer_replication::check::finding::Check;
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode, Remedy, Severity, Side};
use peer_replication::job::{JobSpec, Risk};
use peer_replication::objects::AccountName;
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_schema::table::{SourceTable, TargetRole};

use crate::error::Error;
use crate::preflight::source_tables::list;
use crate::server::grants::Grants;
use crate::session::Session;
use crate::sink::owner::Owner;

const EVENTS: Check<'_> = Check::new(ErrorCode::TargetEvents, "events on the target");
const EXPECTED: &str = "no enabled events, because the rows that the source's events write are already replicated";

struct EnabledEvents {
    /// The events and the state of the scheduler, for a message.
    found: String,
    can_run: bool,
    disable: Action,
}

/// Checks the schemas of a new job's target tables.
pub(crate) async fn check(
    session: &mut Session,
    spec: &JobSpec,
    tables: &[TableName],
    grants: &Grants,
) -> Result<Diagnostic, Error> {
    if spec.target_role() == TargetRole::Active {
        return Ok(EVENTS.ok("allowed in two-way replication"));
    }
    if let Some(events) = enabled(session, tables.iter()).await? {
        return Ok(EVENTS.risk(spec, Risk::TargetEvents, events.found, EXPECTED, events.disable));
    }
    let Some(fix) = grants.missing_grants(&["EVENT"], tables) else {
        return Ok(EVENTS.ok("none is enabled"));
    };
    let expected = "the privilege to see events, which may write to the job's tables";
    Ok(EVENTS.risk(spec, Risk::TargetEvents, "not visible to this account", expected, fix))
}

/// Repeats `check` before a job creates its first tables.
pub(crate) async fn require_none(owner: &mut Owner, spec: &JobSpec, tables: &[SourceTable]) -> Result<(), Error> {
    let names: Vec<TableName> = tables.iter().map(|table| table.target_name().clone()).collect();
    let session = &mut *owner.control().await?;
    let grants = Grants::read(session).await?;
    let finding = check(session, spec, &names, &grants).await?;
    if finding.severity == Severity::Fail {
        return Err(Error::refused(finding));
    }
    Ok(())
}

/// Stops a job that has started if an event can run beside it. The event may already have changed rows.
pub(crate) async fn require_none_running(owner: &mut Owner, spec: &JobSpec, tables: &[SourceTable]) -> Result<(), Error> {
    if spec.target_role() == TargetRole::Active || spec.accepts(Risk::TargetEvents) {
        return Ok(());
    }
    let events = enabled(&mut *owner.control().await?, tables.iter().map(SourceTable::target_name)).await?;
    let Some(events) = events.filter(|events| events.can_run) else {
        return Ok(());
    };
    let fix = Risk::TargetEvents.or_accept(events.disable.then(Remedy::ResyncKeepingPosition));
    Err(Error::refused(EVENTS.fail(events.found, EXPECTED, fix)))
}

async fn enabled(session: &mut Session, tables: impl Iterator<Item = &TableName>) -> Result<Option<EnabledEvents>, Error> {
    let schemas: BTreeSet<&str> = tables.map(|table| table.schema.as_str()).collect();
    if schemas.is_empty() {
        return Ok(None);
    }
    let sql = format!(
        "SELECT EVENT_SCHEMA, EVENT_NAME, DEFINER, COLLATION_CONNECTION, @@GLOBAL.event_scheduler FROM information_schema.EVENTS \
         WHERE STATUS = 'ENABLED' AND EVENT_SCHEMA IN ({}) ORDER BY EVENT_SCHEMA, EVENT_NAME",
        schemas.into_iter().map(quote::text).join(", ")
    );
    let rows = session.rows::<(String, String, String, String, String)>(sql).await?;
    let Some((.., scheduler)) = rows.first() else {
        return Ok(None);
    };
    let mut names = Vec::new();
    let mut statements = Vec::new();
    let mut last_collation = None;
    for (schema, name, definer, collation, _) in &rows {
        names.push(TableName::new(schema, name).to_string());
        // `ALTER EVENT` would otherwise give the event the session's account and collation.
        if last_collation.replace(collation) != Some(collation) {
            statements.push(format!("SET collation_connection = {}", quote::text(collation)));
        }
        let definer = AccountName::parse(definer).quoted(session.flavor().server());
        let event = quote::qualified(schema, name);
        statements.push(format!("ALTER DEFINER = {definer} EVENT {event} DISABLE"));
    }
    Ok(Some(EnabledEvents {
        found: format!("{} enabled, event_scheduler = {scheduler}", list(&names)),
        can_run: !matches!(scheduler.as_str(), "OFF" | "DISABLED"),
        disable: statements.into_iter().map(Action::sql).collect::<Action>().on(Side::Target),
    }))
}
