//! Replaces a time zone with a UTC offset if the target might not know the zone or might interpret it differently.
//!
//! `reader` uses this for statements that are run again on the target. `time_zone = SYSTEM` is the zone of the source's host,
//! which only the source knows; named zones need time zone tables that the target may lack. Each such statement costs one query
//! on the source, a few milliseconds.

use std::collections::BTreeSet;

use itertools::Itertools;

use crate::core::ddl::time_zone::{TimeLiteral, ZoneUse, offset_text};
use crate::core::job::spec::DatabaseSpec;
use crate::core::stream::catalog::CatalogChange;
use crate::core::stream::schema_change::{Ddl, DdlStep, RowEffect};
use crate::core::table::schema::{TableName, TableSchema};
use crate::mysql::error::Error;
use crate::mysql::quote;
use crate::mysql::session::Session;
use crate::mysql::source::session;

/// Seconds between the moments at which the offset is sampled. No daylight saving period is this short.
const STEP_S: u32 = 30 * 24 * 3600;
/// The last sampled moment: 2037, near the end of the TIMESTAMP range.
const LAST_S: u32 = 2_145_000_000;

/// A schema change's statement and time zone, after a named zone has been replaced with a UTC offset where possible.
#[derive(Debug)]
pub(crate) struct ResolvedZone {
    statement: Vec<u8>,
    time_zone: Option<String>,
    gap: Option<ZoneGap>,
}

/// The part of a schema change that another server cannot reproduce with a fixed UTC offset.
#[derive(Clone, Copy, Debug)]
enum ZoneGap {
    Rows,
    Definition,
}

impl ResolvedZone {
    pub(crate) fn apply(self, ddl: &mut Ddl) {
        ddl.statement = self.statement;
        ddl.session.time_zone = self.time_zone;
        let Some(gap) = self.gap else { return };
        match (&mut ddl.steps[..], gap) {
            ([DdlStep::Execute { table, .. }] | [.., DdlStep::Create { table, .. }], ZoneGap::Definition) => {
                ddl.steps = vec![DdlStep::Replace {
                    table: table.clone(),
                    by: None,
                }];
            }
            ([DdlStep::Execute { rows, .. }, ..], _) => *rows = RowEffect::Unpredictable,
            (
                [DdlStep::Catalog(CatalogChange::GhostAltered { ghost } | CatalogChange::GhostCreated { ghost, .. })],
                ZoneGap::Definition,
            ) => {
                ddl.steps = vec![DdlStep::Catalog(CatalogChange::GhostDropped { ghost: ghost.clone() })];
            }
            _ => {}
        }
    }
}

/// Whether the statement is run again on the target, in a named time zone.
pub(crate) fn is_needed(ddl: &Ddl) -> bool {
    let is_named = |zone: &String| !zone.starts_with(['+', '-']);
    ddl.session.time_zone.as_ref().is_some_and(is_named) && ddl.defined_table().is_some()
}

/// Asks the source how the time zone affects the statement on this table.
pub(crate) async fn resolve(database: &DatabaseSpec, ddl: &Ddl, table: Option<&TableSchema>) -> Result<ResolvedZone, Error> {
    let mut session = session::connect(database).await?;
    let name = ddl.session.time_zone.clone().unwrap_or_default();
    session
        .execute(format!("SET SESSION time_zone = {}", quote::text(&name)))
        .await?;
    let found = resolve_on(&mut session, ddl, table, name).await;
    session.close().await;
    found
}

async fn resolve_on(session: &mut Session, ddl: &Ddl, table: Option<&TableSchema>, name: String) -> Result<ResolvedZone, Error> {
    let as_it_is = |time_zone: Option<String>| ResolvedZone {
        statement: ddl.statement.clone(),
        time_zone,
        gap: None,
    };
    if let Some(offset) = fixed_offset(session).await? {
        return Ok(as_it_is(Some(offset)));
    }
    let unsettled = || ResolvedZone {
        gap: (name == "SYSTEM").then_some(ZoneGap::Definition),
        ..as_it_is(Some(name.clone()))
    };
    let new_table = TableSchema::new(TableName::new("", ""), Vec::new(), 0);
    let found = ZoneUse::new(&ddl.statement, ddl.session.parse_mode(), table.unwrap_or(&new_table));
    let Some(found) = found.filter(|found| !found.converts_rows || name == "SYSTEM") else {
        return Ok(unsettled());
    };
    let mut statement = ddl.statement.clone();
    let mut offsets = BTreeSet::new();
    // Replace from the end, so that the byte ranges of earlier calls stay valid.
    for moment in found.moments.iter().rev() {
        let Some((seconds, offset)) = at(session, moment).await? else {
            continue;
        };
        if let Some(call) = &moment.call {
            drop(statement.splice(call.clone(), seconds.into_bytes()));
        } else {
            offsets.insert(offset);
        }
    }
    if found.uses_present || offsets.is_empty() {
        offsets.insert(offset_at(session, ddl.session.timestamp_us / 1_000_000).await?);
    }
    let only = offsets.first().filter(|_| offsets.len() == 1);
    Ok(match only.and_then(|seconds| offset_text(*seconds)) {
        Some(offset) => ResolvedZone {
            statement,
            gap: found.converts_rows.then_some(ZoneGap::Rows),
            ..as_it_is(Some(offset))
        },
        None => unsettled(),
    })
}

/// Returns the UTC offset of the session's time zone; `None` if the offset varies anywhere within the TIMESTAMP range.
pub(crate) async fn fixed_offset(session: &mut Session) -> Result<Option<String>, Error> {
    // Sample the whole TIMESTAMP range in 30 × 30 steps. Second 0 is avoided, because MariaDB cannot convert it.
    let numbers = (0..30).map(|number| format!("SELECT {number} AS n")).join(" UNION ALL ");
    let sql = format!(
        "SELECT DISTINCT {} FROM (SELECT 1 + (a.n * 30 + b.n) * {STEP_S} AS at FROM ({numbers}) a, ({numbers}) b) moments WHERE at <= {LAST_S} LIMIT 2",
        offset_sql("FROM_UNIXTIME(at)", "at")
    );
    let offsets: Vec<i64> = session.rows(sql).await?;
    Ok(match offsets[..] {
        [offset] => offset_text(offset),
        _ => None,
    })
}

/// Returns a time as seconds since the epoch, in the server's text form, and the UTC offset at that time; `None` if the text
/// is not a valid time.
async fn at(session: &mut Session, moment: &TimeLiteral) -> Result<Option<(String, i64)>, Error> {
    let text = quote::text(&moment.text);
    let seconds = format!("UNIX_TIMESTAMP({text})");
    let sql = format!("SELECT CAST({seconds} AS CHAR), {}", offset_sql(&text, &seconds));
    let found: Option<(Option<String>, Option<i64>)> = session.first(sql).await?;
    Ok(found.and_then(|(seconds, offset)| Some((seconds?, offset?))))
}

async fn offset_at(session: &mut Session, seconds: u64) -> Result<i64, Error> {
    let sql = format!(
        "SELECT {}",
        offset_sql(&format!("FROM_UNIXTIME({seconds})"), &seconds.to_string())
    );
    Ok(session.first::<i64>(sql).await?.unwrap_or(0))
}

/// Returns SQL that computes the UTC offset from a local time and the corresponding Unix timestamp.
fn offset_sql(local: &str, seconds: &str) -> String {
    format!("CAST(TIMESTAMPDIFF(SECOND, '1970-01-01 00:00:00', {local}) - FLOOR({seconds}) AS SIGNED)")
}
