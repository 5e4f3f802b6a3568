//! Lists the statements that may have changed a table's definition between two points in the source's binlog.

use std::collections::BTreeMap;

use peer_replication::ddl::{ReplicatedNames, TableImpact};
use peer_replication::stream::{BinlogPosition, TransactionSet, is_at_or_after};
use peer_schema::sql::name::TableName;

use crate::error::Error;
use crate::session::Session;
use crate::source::binlog::event::Verb;
use crate::source::binlog::listing::{EventListing, files, last_file_within};
use crate::source::binlog::positions::binlog_end;

/// Maximum total size of the collected statements, so that a server cannot exhaust a peer's memory.
const STATEMENTS_BYTES_MAX: usize = 64 << 20;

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

    /// Whether the statement may have added or removed a column with this name, provided that it concerns the column's table.
    pub(crate) fn may_affect_column(&self, name: &str) -> bool {
        let text = String::from_utf8_lossy(&self.text).to_lowercase();
        let keeps_table = ["alter ", "truncate ", "create index ", "drop index "]
            .iter()
            .any(|verb| text.starts_with(verb))
            && !text.contains("rename");
        !keeps_table || !text.is_ascii() || name.contains('`') || text.contains(&name.to_lowercase())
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

/// Returns the position of the last statement that may have changed each table. A table may be absent if that statement is in
/// `executed`. `hint` is the probable position of `executed`, and only shortens the search.
pub(crate) async fn last_changes(
    session: &mut Session,
    tables: &[TableName],
    executed: &TransactionSet,
    hint: &BinlogPosition,
) -> Result<BTreeMap<TableName, BinlogPosition>, Error> {
    if tables.is_empty() || session.ignores_binlog() {
        return Ok(BTreeMap::new());
    }
    let changes = last_changes_from(session, tables, EventListing::from(hint.clone())).await?;
    if changes.len() == tables.len() {
        return Ok(changes);
    }
    let oldest = match last_file_within(session, executed).await {
        Err(error @ Error::Lost { .. }) => files(session).await?.into_iter().next().ok_or(error)?.0,
        start => return last_changes_from(session, tables, EventListing::from(start?)).await,
    };
    // The stream begins in the relay log, which may be the only place that still has the statement.
    let mut changes = last_changes_from(session, tables, EventListing::for_file(&oldest)).await?;
    for table in tables {
        changes.entry(table.clone()).or_insert_with(|| BinlogPosition {
            file: oldest.clone(),
            offset: 0,
        });
    }
    Ok(changes)
}

async fn last_changes_from(
    session: &mut Session,
    tables: &[TableName],
    mut listing: EventListing,
) -> Result<BTreeMap<TableName, BinlogPosition>, Error> {
    let end = binlog_end(session).await?;
    let mut changes = BTreeMap::new();
    while !listing.has_reached(&end)
        && let Some(events) = listing.next_page_towards(session, &end).await?
    {
        for event in events {
            let Some(statement) = event.statement().and_then(LoggedDdl::read) else {
                continue;
            };
            let position = BinlogPosition {
                file: listing.file().to_owned(),
                offset: event.offset,
            };
            let changed = tables.iter().filter(|table| statement.may_change([*table]));
            changes.extend(changed.map(|table| (table.clone(), position.clone())));
        }
    }
    Ok(changes)
}

/// Returns the statements from `start` up to at least `end`, except those in `processed`.
/// `None` means that any definition may have changed: the server cannot show
/// the statements, there are too many, or `start` is not a position of this server.
///
/// # Errors
/// Same as `EventListing::next_page_towards`.
pub(crate) async fn between(
    session: &mut Session,
    start: &BinlogPosition,
    end: &BinlogPosition,
    processed: &TransactionSet,
) -> Result<Option<Vec<LoggedDdl>>, Error> {
    let form = session.flavor().form_of(processed);
    let mut is_processed = false;
    let mut listing = EventListing::from(start.clone());
    let mut statements = Vec::new();
    let mut bytes = 0;
    while !listing.has_reached(end) {
        let Some(events) = listing.next_page_towards(session, end).await? else {
            return Ok(None);
        };
        for event in events {
            if event.begins_transaction() {
                is_processed = event
                    .transaction(listing.file(), form)
                    .is_some_and(|id| processed.contains(&id));
            } else if !is_processed && let Some(statement) = event.statement().and_then(LoggedDdl::read) {
                bytes += statement.text.len();
                statements.push(statement);
            }
        }
        if bytes > STATEMENTS_BYTES_MAX {
            return Ok(None);
        }
    }
    Ok(is_at_or_after(end, start).then_some(statements))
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
}
