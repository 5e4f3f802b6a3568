//! Puts an offset in the place of a time zone that the target may read otherwise, or not know.
//!
//! Used by `reader` for statements that are run again on the target. `time_zone = SYSTEM` is the zone of the host, which only the source
//! can tell; named zones need tables that the target may lack. The source is asked once for each such statement, a few milliseconds.

use std::collections::BTreeSet;

use crate::core::ddl::time_zone::{Moment, ZoneUse, offset_text};
use crate::core::job::spec::DatabaseSpec;
use crate::core::stream::catalog::CatalogChange;
use crate::core::stream::schema_change::{Ddl, DdlStep, RowEffect};
use crate::core::table::schema::{TableName, TableSchema};
use crate::mysql::error::Error;
use crate::mysql::quote;
use crate::mysql::session::Session;
use crate::mysql::source::session;

/// Seconds between the moments at which the offset is looked at: no summer time is as short.
const STEP_S: u32 = 30 * 24 * 3600;
/// The last of them: 2037, where TIMESTAMP ends.
const LAST_S: u32 = 2_145_000_000;

/// What takes the zone's place in a statement.
#[derive(Debug)]
pub(crate) struct Settled {
    statement: Vec<u8>,
    time_zone: Option<String>,
    gap: Option<ZoneGap>,
}

/// What another server cannot reproduce with a single offset.
#[derive(Clone, Copy, Debug)]
enum ZoneGap {
    Rows,
    Definition,
}

impl Settled {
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

/// The statement is run again, in a zone that has a name.
pub(crate) fn is_needed(ddl: &Ddl) -> bool {
    let is_named = |zone: &String| !zone.starts_with(['+', '-']);
    ddl.session.time_zone.as_ref().is_some_and(is_named) && ddl.defined_table().is_some()
}

/// Asks the source what the zone is to the statement about this table.
pub(crate) async fn settle(database: &DatabaseSpec, ddl: &Ddl, table: Option<&TableSchema>) -> Result<Settled, Error> {
    let mut session = session::connect(database).await?;
    let name = ddl.session.time_zone.clone().unwrap_or_default();
    session
        .execute(format!("SET SESSION time_zone = {}", quote::text(&name)))
        .await?;
    let found = settled(&mut session, ddl, table, name).await;
    session.close().await;
    found
}

async fn settled(session: &mut Session, ddl: &Ddl, table: Option<&TableSchema>, name: String) -> Result<Settled, Error> {
    let as_it_is = |time_zone: Option<String>| Settled {
        statement: ddl.statement.clone(),
        time_zone,
        gap: None,
    };
    if let Some(offset) = steady_offset(session).await? {
        return Ok(as_it_is(Some(offset)));
    }
    let unsettled = || Settled {
        gap: (name == "SYSTEM").then_some(ZoneGap::Definition),
        ..as_it_is(Some(name.clone()))
    };
    let new_table = TableSchema::new(TableName::new("", ""), Vec::new(), 0);
    let found = ZoneUse::of(&ddl.statement, ddl.session.reading(), table.unwrap_or(&new_table));
    let Some(found) = found.filter(|found| !found.converts_rows || name == "SYSTEM") else {
        return Ok(unsettled());
    };
    let mut statement = ddl.statement.clone();
    let mut offsets = BTreeSet::new();
    // From the end on: what stands before keeps its place.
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
        Some(offset) => Settled {
            statement,
            gap: found.converts_rows.then_some(ZoneGap::Rows),
            ..as_it_is(Some(offset))
        },
        None => unsettled(),
    })
}

/// The offset of the session's zone; `None` if it is not the same in all years that a TIMESTAMP can have.
pub(crate) async fn steady_offset(session: &mut Session) -> Result<Option<String>, Error> {
    session.execute("SET SESSION cte_max_recursion_depth = 1000").await?;
    let sql = format!(
        "WITH RECURSIVE moments (at) AS (SELECT 0 UNION ALL SELECT at + {STEP_S} FROM moments WHERE at < {LAST_S}) \
         SELECT DISTINCT {} FROM moments LIMIT 2",
        offset_sql("FROM_UNIXTIME(at)", "at")
    );
    let offsets: Vec<i64> = session.rows(sql).await?;
    Ok(match offsets[..] {
        [offset] => offset_text(offset),
        _ => None,
    })
}

/// Seconds since the epoch, as the server writes them, and the offset at that moment; `None` if the text is no moment.
async fn at(session: &mut Session, moment: &Moment) -> Result<Option<(String, i64)>, Error> {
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

/// How far a local time is ahead of its moment.
fn offset_sql(local: &str, seconds: &str) -> String {
    format!("CAST(TIMESTAMPDIFF(SECOND, '1970-01-01 00:00:00', {local}) - FLOOR({seconds}) AS SIGNED)")
}
