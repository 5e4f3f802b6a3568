//! Checks that the tables that a transaction has written still fit their rows (docs/algorithms/fenced-commit.md#execute).
//!
//! The check follows the writes, whose metadata locks keep the definitions unchanged until the transaction ends.

use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hasher};
use std::sync::{Arc, Weak};

use itertools::Itertools;
use mysql_async::Row;
use mysql_async::prelude::Queryable;
use peer_replication::apply::GroupTable;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode, Remedy};
use peer_schema::definition::TableDefinition;
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_schema::table::compatibility::{rounds_floats, stores_or_rejects};
use peer_schema::table::{Column, TargetTable};

use crate::error::Error;
use crate::schema::inspect::{self, TABLES_PER_BATCH};
use crate::schema::labels;
use crate::session::{CALL_TIMEOUT, Session};
use crate::sink::rows::row_events::have_same_layout;
use crate::sink::start_over::{StartOver, WriteHalt};

/// Later variants require more of a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WriteFormat {
    Sql,
    /// The server does not convert the character sets of loaded strings.
    LoadData,
    /// Events address columns by position, and fire no triggers.
    RowEvents,
}

/// The address of a `GroupTable`. A name is not enough, because shards with different definitions write to the same table.
type TableAddress = usize;

/// The tables of one session's open transaction.
#[derive(Debug, Default)]
pub(super) struct WrittenTables {
    open: BTreeMap<TableAddress, WrittenTable>,
    /// Outlasts the transaction, so that an unchanged definition is not parsed again.
    accepted: HashMap<TableAddress, AcceptedDefinition>,
}

#[derive(Debug)]
struct WrittenTable {
    table: Arc<GroupTable>,
    format: WriteFormat,
    is_checked: bool,
}

#[derive(Debug)]
struct AcceptedDefinition {
    /// Prevents the reuse of the address.
    table: Weak<GroupTable>,
    hash: u64,
    format: WriteFormat,
}

impl WrittenTables {
    pub(super) fn record(&mut self, table: &Arc<GroupTable>, format: WriteFormat) {
        let address = Arc::as_ptr(table).addr();
        if self.open.get(&address).is_none_or(|written| written.format < format) {
            self.open.insert(
                address,
                WrittenTable {
                    table: Arc::clone(table),
                    format,
                    is_checked: false,
                },
            );
        }
    }

    pub(super) fn end_transaction(&mut self) {
        self.open.clear();
    }

    /// Checks each table once per transaction.
    ///
    /// # Errors
    /// `StartOver` if a table must be written with SQL instead, and `Unsuitable` if even SQL could change its values.
    pub(super) async fn check(&mut self, session: &mut Session) -> Result<(), WriteHalt> {
        let unchecked: Vec<TableAddress> = self
            .open
            .iter()
            .filter(|(_, written)| !written.is_checked)
            .map(|(address, _)| *address)
            .collect();
        for batch in unchecked.chunks(TABLES_PER_BATCH) {
            self.check_triggers(session, batch).await?;
            self.check_columns(session, batch).await?;
        }
        for written in self.open.values_mut() {
            written.is_checked = true;
        }
        Ok(())
    }

    fn name(&self, address: TableAddress) -> &TableName {
        &self.open[&address].table.schema.name
    }

    async fn check_triggers(&self, session: &mut Session, batch: &[TableAddress]) -> Result<(), WriteHalt> {
        let bypassed = batch
            .iter()
            .filter(|address| self.open[address].format == WriteFormat::RowEvents);
        let names: Vec<&TableName> = bypassed.map(|address| self.name(*address)).unique().collect();
        match inspect::with_tool_triggers(session, &names).await?.pop() {
            Some(table) => Err(StartOver::OnlineChangeBegan(table.clone()).into()),
            None => Ok(()),
        }
    }

    async fn check_columns(&mut self, session: &mut Session, batch: &[TableAddress]) -> Result<(), WriteHalt> {
        let names: Vec<&TableName> = batch.iter().map(|address| self.name(*address)).collect();
        let hashes = definition_hashes(session, &names).await?;
        let is_new = |(address, hash): &(TableAddress, u64)| {
            self.accepted
                .get(address)
                .is_none_or(|accepted| accepted.hash != *hash || accepted.format < self.open[address].format)
        };
        let new: Vec<_> = batch.iter().copied().zip(hashes).filter(is_new).collect();
        if new.is_empty() {
            return Ok(());
        }
        let names: Vec<&TableName> = new.iter().map(|(address, _)| self.name(*address)).collect();
        let definitions = inspect::printed_definitions(session, &names).await?;
        self.accepted.retain(|_, accepted| accepted.table.strong_count() > 0);
        for ((address, hash), printed) in new.into_iter().zip(definitions) {
            let WrittenTable { table, format, .. } = &self.open[&address];
            // The hash does not cover such characters, so they are read in every transaction if the server reveals them.
            let exact = if table
                .schema
                .definition
                .columns
                .iter()
                .any(labels::have_supplementary_characters)
            {
                inspect::known_definitions(session, std::slice::from_ref(&table.schema.name))
                    .await?
                    .into_values()
                    .next()
            } else {
                None
            };
            let is_hashed = exact.is_none();
            let mut actual = exact.unwrap_or(printed);
            for column in &mut actual.columns {
                if let Some(wanted) = table.schema.definition.column(&column.name) {
                    labels::correct_misprints(session, column, wanted).await?;
                }
            }
            check_definition(&table.schema, &actual, *format)?;
            if !is_hashed {
                continue;
            }
            self.accepted.insert(
                address,
                AcceptedDefinition {
                    table: Arc::downgrade(table),
                    hash,
                    format: *format,
                },
            );
        }
        Ok(())
    }
}

/// Returns a hash of each table's definition, in one round trip. It omits the table options, which include the auto-increment counter.
async fn definition_hashes(session: &mut Session, names: &[&TableName]) -> Result<Vec<u64>, Error> {
    const OPTIONS: &[u8] = b"\n) ENGINE=";
    let sql = names
        .iter()
        .map(|name| format!("SHOW CREATE TABLE {}", quote::table(name)))
        .join(";");
    let reading = session.with_timeout(CALL_TIMEOUT, "the check of the written tables", async |conn| {
        let mut results = conn.query_iter(sql).await?;
        let mut hashes = Vec::new();
        for _ in 0..names.len() {
            let row = results.collect::<Row>().await?.pop();
            let text: Option<Vec<u8>> = row.and_then(|mut row| row.take_opt(1)?.ok());
            hashes.push(text.map(|text| {
                let end = text.windows(OPTIONS.len()).rposition(|window| window == OPTIONS);
                let mut hasher = DefaultHasher::new();
                hasher.write(&text[..end.unwrap_or(text.len())]);
                hasher.finish()
            }));
        }
        Ok(hashes)
    });
    let hashes: Option<Vec<u64>> = reading.await?.into_iter().collect();
    hashes.ok_or_else(|| session.unexpected("no definition of a written table", "a result of SHOW CREATE TABLE"))
}

fn check_definition(table: &TargetTable, actual: &TableDefinition, format: WriteFormat) -> Result<(), WriteHalt> {
    if format == WriteFormat::RowEvents && !have_same_layout(&Column::all(actual), &table.columns) {
        return Err(StartOver::ColumnsAltered(table.name.clone()).into());
    }
    for wanted in table.columns.iter().filter(|column| !column.is_generated) {
        // A statement that needs a missing column fails.
        let Some(column) = actual.column(&wanted.name) else { continue };
        let stored = Column::from(column);
        if format == WriteFormat::LoadData && wanted.charset.is_some() && stored.charset != wanted.charset {
            return Err(StartOver::ColumnsAltered(table.name.clone()).into());
        }
        let is_rounded = table
            .definition
            .column(&wanted.name)
            .is_some_and(|wanted| rounds_floats(column, wanted));
        if is_rounded || !stores_or_rejects(&stored.kind, &wanted.kind) {
            return Err(lossy_column_error(&table.name, &column.sql(&actual.collation, actual.server.family), wanted).into());
        }
    }
    Ok(())
}

fn lossy_column_error(table: &TableName, actual: &str, wanted: &Column) -> Error {
    let diagnostic = Diagnostic::new(
        ErrorCode::Unsuitable,
        format!("table {table} on the target"),
        Redactable::sensitive(format!(
            "column {actual}, although the source's values are of type {}",
            wanted.kind
        )),
        "a column that stores them unchanged",
        Action::from(Remedy::ResyncTable).note("To keep the target's type, first make the same change on the source."),
    );
    Error::refused(diagnostic.with_table(table))
}
