//! Lists the statements that may have changed a table's definition between two points in the source's binlog.
//!
//! `definitions` calls it after reading definitions. It uses SHOW BINLOG EVENTS, which takes no locks, and keeps only the
//! statements. If no transaction ended between the two points, it requests no events.

use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{DriverError, FromRowError};
use tokio::time::{Instant, sleep};

use crate::core::ddl::scope::{ReplicatedNames, TableImpact};
use crate::core::stream::position::{BinlogPosition, is_at_or_after};
use crate::core::table::schema::TableName;
use crate::mysql::error::Error;
use crate::mysql::quote;
use crate::mysql::session::Session;
use crate::mysql::source::binlog::event::Verb;
use crate::mysql::source::binlog::listing::{EVENTS_NOT_SHOWN, full_offset};
use crate::mysql::source::binlog::positions::binlog_end;

/// Maximum total size of the statements collected from one binlog file, so that a server cannot exhaust a peer's memory.
const STATEMENTS_BYTES_MAX: usize = 64 << 20;
/// Timeout for reading all new events, including the wait for events that the server has written but does not show yet. The value
/// is an estimate.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// Polling interval for events that are written but not shown yet. The server shows them once they are on disk.
const QUERY_INTERVAL: Duration = Duration::from_millis(5);

/// A cursor in the binlog that advances with each call.
#[derive(Debug)]
pub(crate) struct SchemaChanges {
    at: BinlogPosition,
}

/// A statement other than the start or end of a transaction.
#[derive(Debug)]
pub(crate) struct LoggedDdl {
    default_schema: String,
    text: Vec<u8>,
}

impl LoggedDdl {
    /// Whether the statement may have changed the definition of one of these tables.
    pub(crate) fn may_change<'a>(&self, tables: impl IntoIterator<Item = &'a TableName>) -> bool {
        let touch = ReplicatedNames::new(tables).touched_by(&self.text, &self.default_schema);
        matches!(touch, TableImpact::Definition | TableImpact::Unclear)
    }

    /// Parses an event's `Info` text, in which the server prefixes the default schema: ``use `shop`; ALTER …``.
    fn read(info: &[u8]) -> Option<Self> {
        let (schema, text) = match info.strip_prefix(b"use `") {
            Some(rest) => {
                let end = rest.windows(3).position(|part| part == b"`; ")?;
                (&rest[..end], &rest[end + 3..])
            }
            None => (&[][..], info),
        };
        (Verb::of(text) == Verb::Other).then(|| Self {
            default_schema: String::from_utf8_lossy(schema).replace("``", "`"),
            text: text.to_vec(),
        })
    }
}

impl SchemaChanges {
    /// Starts at the current end of the binlog.
    ///
    /// # Errors
    /// The server has no binlog, or the account may not see it.
    pub(crate) async fn from_now(session: &mut Session) -> Result<Self, Error> {
        Ok(Self {
            at: binlog_end(session).await?,
        })
    }

    pub(crate) fn after(at: BinlogPosition) -> Self {
        Self { at }
    }

    /// Returns the statements since the last call; `None` if the server cannot show them, so any definition may have changed.
    ///
    /// # Errors
    /// The connection failed, or the server did not return all events up to the end of its binlog in time.
    pub(crate) async fn next(&mut self, session: &mut Session) -> Result<Option<Vec<LoggedDdl>>, Error> {
        let end = binlog_end(session).await?;
        let deadline = Instant::now() + READ_TIMEOUT;
        let mut statements = Vec::new();
        while !is_at_or_after(&self.at, &end) {
            let before = self.at.clone();
            match self.read_to_end(session, &mut statements).await {
                Err(error) if error.server_code() == Some(EVENTS_NOT_SHOWN) => {
                    self.at = end;
                    return Ok(None);
                }
                other => other?,
            }
            if self.at == before {
                if Instant::now() >= deadline {
                    return Err(session.unexpected(
                        format!("no event after {}:{}", before.file, before.offset),
                        format!("events up to the end of the binary log at {}:{}", end.file, end.offset),
                    ));
                }
                sleep(QUERY_INTERVAL).await;
            }
        }
        Ok(Some(statements))
    }

    /// Reads the events that the server currently shows, from the cursor to the end of its file, and advances the cursor.
    async fn read_to_end(&mut self, session: &mut Session, statements: &mut Vec<LoggedDdl>) -> Result<(), Error> {
        type Columns = (String, u64, String, u32, u64, Vec<u8>);
        let sql = format!("SHOW BINLOG EVENTS IN {} FROM {}", quote::text(&self.at.file), self.at.offset);
        let at = &mut self.at;
        let mut bytes = 0;
        let reading = session.scan(READ_TIMEOUT, "the binlog's latest events", async |conn| {
            let mut events = conn.query_iter(sql).await?;
            while let Some(event) = events.next().await? {
                let (_, position, kind, _, end, info): Columns =
                    mysql_async::from_row_opt(event).map_err(|FromRowError(row)| DriverError::FromRow { row })?;
                // MariaDB reports an end position of 0 for events inside a transaction.
                at.offset = if end == 0 { position } else { full_offset(position, end) };
                match kind.as_str() {
                    "Query" | "Query_compressed" => {
                        let statement = LoggedDdl::read(&info);
                        bytes += statement.as_ref().map_or(0, |statement| statement.text.len());
                        if bytes > STATEMENTS_BYTES_MAX {
                            return Err(DriverError::PacketTooLarge.into());
                        }
                        statements.extend(statement);
                    }
                    "Rotate" => *at = next_file(&info).unwrap_or_else(|| at.clone()),
                    _ => {}
                }
            }
            events.drop_result().await
        });
        reading.await
    }
}

/// Parses the `Info` text of a rotate event, such as `binlog.000002;pos=4`.
fn next_file(info: &[u8]) -> Option<BinlogPosition> {
    let (file, offset) = std::str::from_utf8(info).ok()?.split_once(";pos=")?;
    Some(BinlogPosition::new(file, offset.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(schema: &str, table: &str) -> TableName {
        TableName::new(schema, table)
    }

    #[test]
    fn names_resolve_in_default_schema() {
        let alter = LoggedDdl::read(b"use `shop`; ALTER TABLE orders ADD c INT /* xid=7 */").unwrap();
        assert!(alter.may_change([&table("shop", "orders")]));
        assert!(!alter.may_change([&table("other", "orders")]) && !alter.may_change([&table("shop", "users")]));
        let rename = LoggedDdl::read(b"RENAME TABLE `shop`.`new` TO `shop`.`orders`").unwrap();
        assert!(rename.may_change([&table("shop", "orders")]));
    }

    #[test]
    fn transaction_control_is_ignored() {
        assert!(LoggedDdl::read(b"BEGIN").is_none() && LoggedDdl::read(b"use `shop`; SAVEPOINT `a`").is_none());
    }

    #[test]
    fn reconstructs_offsets_beyond_four_gigabytes() {
        assert_eq!(full_offset(100, 200), 200);
        assert_eq!(full_offset((1 << 32) + 100, 200), (1 << 32) + 200);
        assert_eq!(full_offset((1 << 32) - 10, 20), (1 << 32) + 20);
    }

    #[test]
    fn rotation_names_the_next_file() {
        let next = next_file(b"binlog.000002;pos=4").unwrap();
        assert_eq!((next.file.as_str(), next.offset), ("binlog.000002", 4));
    }
}
