//! Replaces the time zone of a schema change with UTC offsets, because the target might not know the zone.
//!
//! `time_zone = SYSTEM` is the zone of the source's host, which only the source knows; named zones need time zone tables that the
//! target may lack. Each such statement costs a few queries on the source.

use itertools::Itertools;
use peer_schema::definition::{Cursor, DdlSession};
use peer_schema::quote;

use crate::error::Error;
use crate::session::Session;

/// Seconds between the moments at which the offset is sampled. No daylight saving period is this short.
const STEP_S: u32 = 30 * 24 * 3600;
/// The last sampled moment: 2037, near the end of the TIMESTAMP range.
const LAST_S: u32 = 2_145_000_000;

/// Sets the time zone of `source` to its UTC offset at the time of the statement `text`. If the offset varies, also records the offset
/// at each date in the statement.
pub(crate) async fn resolve(session: &mut Session, text: &[u8], source: &mut DdlSession) -> Result<(), Error> {
    let Some(name) = source.time_zone.as_ref().filter(|zone| !zone.starts_with(['+', '-'])) else {
        return Ok(());
    };
    let sql = format!("SET SESSION time_zone = {}", quote::text(name));
    session.execute(sql).await?;
    read_offsets(session, text, source).await?;
    session.execute("SET SESSION time_zone = '+00:00'").await.map(drop)
}

async fn read_offsets(session: &mut Session, text: &[u8], source: &mut DdlSession) -> Result<(), Error> {
    if let Some(offset) = fixed_offset(session).await? {
        source.time_zone = Some(offset);
        return Ok(());
    }
    let seconds = source.timestamp_us / 1_000_000;
    let sql = format!(
        "SELECT {}",
        offset_sql(&format!("FROM_UNIXTIME({seconds})"), &seconds.to_string())
    );
    source.time_zone = offset_text(session.first(sql).await?.unwrap_or(0));
    source.has_varying_offset = true;
    let dates = Cursor::new(text, source).map(Cursor::date_literals).unwrap_or_default();
    for date in dates {
        let text = quote::text(&date);
        let sql = format!("SELECT {}", offset_sql(&text, &format!("UNIX_TIMESTAMP({text})")));
        let offset = session.first::<Option<i64>>(sql).await?.flatten();
        source.literal_offsets.extend(offset.map(|offset| (date, offset)));
    }
    Ok(())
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

/// Formats a UTC offset as a value for `time_zone`; `None` if it is not a whole number of minutes.
fn offset_text(seconds: i64) -> Option<String> {
    let minutes = seconds.abs() / 60;
    let sign = if seconds < 0 { '-' } else { '+' };
    (seconds % 60 == 0).then(|| format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60))
}

/// Returns SQL that computes the UTC offset from a local time and the corresponding Unix timestamp.
fn offset_sql(local: &str, seconds: &str) -> String {
    format!("CAST(TIMESTAMPDIFF(SECOND, '1970-01-01 00:00:00', {local}) - FLOOR({seconds}) AS SIGNED)")
}
