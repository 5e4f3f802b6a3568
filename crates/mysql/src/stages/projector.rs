//! Transforms the interleaver's output for the target: maps columns, filters rows, and drops skipped kinds of change.
//!
//! It runs after the interleaver and before the sender, because ordering and the copy need whole source rows.
//! `peer_replication::scope::projection` decides what happens to a row. If only the source server can evaluate a filter, the server is
//! queried first, for all rows of an item at once (`source::chunks::filter_oracle`). Before that, it computes
//! the generated values that MariaDB did not log (`source::chunks::generated_values`).

use std::collections::HashMap;

use peer_flow::error::FlowError;
use peer_replication::diagnostic::{Action, Diagnostic, Remedy};
use peer_replication::scope::{Projection, ProjectionError};
use peer_replication::stream::{Chunk, Item, TransactionId, TxnPart};
use peer_schema::row::{Change, Row, RowError};
use peer_schema::table::{SchemaId, SourceTable, is_computable};

use crate::connector::Database;
use crate::error::Error;
use crate::error::error_fix::log_full_rows;
use crate::source::chunks::filter_oracle::{FilterOracle, FilterQuery};
use crate::source::chunks::generated_values::fill;
use crate::source::clearance::{Clearance, Withheld};
use crate::stages::source_start::schema_id;
use crate::{connector::credentials, unix_us};

#[derive(Debug)]
pub struct Projector {
    /// Tables whose rows are transformed or filtered.
    tables: HashMap<SchemaId, Mapped>,
    /// Tables with generated values that the source may have to compute, and the ordinals of those columns.
    computed: HashMap<SchemaId, (SourceTable, Vec<usize>)>,
    oracle: FilterOracle,
    withheld: HashMap<SchemaId, Withheld>,
}

#[derive(Debug)]
struct Mapped {
    name: String,
    projection: Projection,
    /// Set if this peer's mask keys are not the target's. No row may then be sent, but a resynchronization may still begin.
    wrong_key: Option<Diagnostic>,
}

impl Mapped {
    fn require_key(&self) -> Result<(), Error> {
        self.wrong_key.clone().map_or(Ok(()), |fault| Err(Error::refused(fault)))
    }
}

impl Projector {
    /// `SchemaId` n is element n of `tables`; `source` evaluates the filters that cannot be evaluated locally.
    ///
    /// # Errors
    /// The key of a mask is missing, or a filter does not match its table because it was built for a different one.
    pub fn new(source: Database, tables: &[SourceTable]) -> Result<Self, Error> {
        let (mut mapped, mut computed) = (HashMap::new(), HashMap::new());
        let keys = credentials::mask_keys(&source, tables)?;
        for (at, table) in tables.iter().enumerate() {
            let is_wanted = |at: &usize| is_computable(table, *at) && !table.omitted_columns().contains(&table.columns[*at].name);
            let wanted: Vec<usize> = (0..table.columns.len()).filter(is_wanted).collect();
            if !wanted.is_empty() {
                computed.insert(schema_id(at), (table.clone(), wanted));
            }
            let name = table.name.to_string();
            let projection = Projection::new(table, &keys).map_err(|reason| Error::bad_row(&name, reason))?;
            if let Some(projection) = projection {
                let wrong_key = keys.require_same(table).err();
                mapped.insert(
                    schema_id(at),
                    Mapped {
                        name,
                        projection,
                        wrong_key,
                    },
                );
            }
        }
        Ok(Self {
            tables: mapped,
            computed,
            oracle: FilterOracle::new(source),
            withheld: HashMap::new(),
        })
    }

    /// Makes `project` fail at the first change that is not cleared. Until then, a change of scope may still replace its table.
    #[must_use]
    pub(crate) fn with_clearance(mut self, clearance: &Clearance, tables: &[SourceTable]) -> Self {
        for (at, table) in tables.iter().enumerate() {
            if let Some(withheld) = clearance.withheld().get(&table.name) {
                self.withheld.insert(schema_id(at), withheld.clone());
            }
        }
        self
    }

    fn require_clearance(&self, item: &Item) -> Result<(), Error> {
        let withheld = match item {
            _ if self.withheld.is_empty() => None,
            Item::Txn(part) => {
                let mut tables = part.changes.iter().filter_map(|change| self.withheld.get(&change.table()));
                tables.find(|table| !table.allows_event_at(&part.position))
            }
            _ => None,
        };
        withheld.map_or(Ok(()), |table| Err(table.error()))
    }

    pub(crate) fn close_idle_session(&mut self) {
        self.oracle.close_idle();
    }

    /// Returns the item as the target receives it. A transaction is kept even if none of its changes remain.
    ///
    /// # Errors
    /// A row does not match its table's definition, or a query to the source failed.
    pub(crate) async fn project(&mut self, mut item: Item) -> Result<Item, FlowError> {
        self.require_clearance(&item)?;
        for (id, (table, wanted)) in &self.computed {
            let rows = match &mut item {
                Item::Txn(part) => {
                    let changes = part.changes.iter_mut().filter(|change| change.table() == *id);
                    changes.flat_map(|change| whole_rows(change, table.columns.len())).collect()
                }
                Item::Chunk(chunk) if chunk.table == *id => chunk.rows.iter_mut().collect(),
                _ => Vec::new(),
            };
            if !rows.is_empty() {
                Box::pin(fill(&mut self.oracle, table, wanted, rows)).await?;
            }
        }
        if self.tables.is_empty() {
            return Ok(item);
        }
        let queries = filter_queries(&self.tables, &item)?;
        if !queries.is_empty() {
            Box::pin(self.oracle.evaluate(queries)).await?;
        }
        Ok(match item {
            Item::Txn(part) => Item::Txn(self.part(part)?),
            Item::Chunk(chunk) => Item::Chunk(self.chunk(chunk)?),
            other => other,
        })
    }

    fn part(&self, mut part: TxnPart) -> Result<TxnPart, Error> {
        let mut changes = Vec::with_capacity(part.changes.len());
        let places = part.details.as_mut().map(|details| std::mem::take(&mut details.places));
        let mut places = places.unwrap_or_default().into_iter();
        for mut change in part.changes {
            let id = change.table();
            let place = places.next();
            let projected = match self.tables.get(&id) {
                Some(table) => {
                    table.require_key()?;
                    let project = |change| {
                        let projected = table
                            .projection
                            .change(change, part.commit_us, |row| self.passes(id, table, row));
                        projected.map_err(|error| projection_error(table, error, &part.gtid))
                    };
                    let split = table.projection.split_key_update(&mut change);
                    if let Some(delete) = split.map_err(|error| Error::bad_row(&table.name, error))? {
                        changes.extend(project(delete)?);
                    }
                    project(change)?
                }
                None => Some(change),
            };
            if let (Some(details), Some(_)) = (&mut part.details, &projected) {
                details.places.extend(place);
            }
            changes.extend(projected);
        }
        part.changes = changes;
        Ok(part)
    }

    /// Projects a chunk. The SELECT has filtered the rows that it read, but rows that the stream folded in must still be
    /// filtered.
    fn chunk(&self, mut chunk: Chunk) -> Result<Chunk, Error> {
        let Some(table) = self.tables.get(&chunk.table) else {
            return Ok(chunk);
        };
        table.require_key()?;
        let now = Some(unix_us());
        let mut rows = Vec::with_capacity(chunk.rows.len());
        for row in chunk.rows {
            let projected = match self.passes(chunk.table, table, &row) {
                Ok(true) => table.projection.row(row, now).map(|row| rows.push(row)),
                Ok(false) => Ok(()),
                Err(error) => Err(error),
            };
            projected.map_err(|error| Error::bad_row(&table.name, error))?;
        }
        chunk.rows = rows;
        Ok(chunk)
    }

    fn passes(&self, id: SchemaId, table: &Mapped, row: &Row) -> Result<bool, RowError> {
        let Some(filter) = table.projection.filter() else {
            return Ok(true);
        };
        match filter.evaluate(row)? {
            Some(passes) => Ok(passes),
            None => Ok(self
                .oracle
                .cached(id, filter.constants(row)?)
                .expect("every row that is not decided was asked before")),
        }
    }
}

/// The images of a change that have all `columns`.
fn whole_rows(change: &mut Change, columns: usize) -> Vec<&mut Row> {
    match change {
        Change::Insert { after: row, .. } | Change::Delete { before: row, .. } => vec![row],
        Change::Update { before, after, .. } => vec![before, after],
        Change::Partial { after: Some(after), .. } if (0..columns).all(|at| after.has(at)) => vec![&mut after.row],
        Change::Partial { .. } => Vec::new(),
        Change::Cascade(change) => whole_rows(change, columns),
    }
}

/// The rows of an item for which only the server can evaluate the filter.
fn filter_queries<'a>(tables: &'a HashMap<SchemaId, Mapped>, item: &Item) -> Result<Vec<FilterQuery<'a>>, Error> {
    let mut queries = Vec::new();
    let mut judge = |id: SchemaId, row: &Row| -> Result<(), Error> {
        let Some(table) = tables.get(&id) else { return Ok(()) };
        let Some(filter) = table.projection.filter() else {
            return Ok(());
        };
        let asked = match filter.evaluate(row) {
            Ok(Some(_)) => return Ok(()),
            Ok(None) => filter.constants(row),
            Err(error) => Err(error),
        };
        queries.push(FilterQuery {
            table: id,
            filter,
            constants: asked.map_err(|error| Error::bad_row(&table.name, error))?,
        });
        Ok(())
    };
    match item {
        Item::Txn(part) => {
            for change in &part.changes {
                let Some(table) = tables.get(&change.table()) else { continue };
                let judged = table.projection.rows_to_filter(change);
                for row in judged.map_err(|error| projection_error(table, error, &part.gtid))? {
                    judge(change.table(), &row)?;
                }
            }
        }
        Item::Chunk(chunk) => chunk.rows.iter().try_for_each(|row| judge(chunk.table, row))?,
        _ => {}
    }
    Ok(queries)
}

fn projection_error(table: &Mapped, error: ProjectionError, gtid: &TransactionId) -> Error {
    match error {
        ProjectionError::Row(error) => Error::bad_row(&table.name, error),
        error @ (ProjectionError::Lacks { .. } | ProjectionError::Enters) => Error::not_replicable(
            gtid.to_string(),
            format!("{}: {error}", table.name),
            "row images with all columns, because the table has a filter",
            log_full_rows().note("Also unset binlog_row_value_options, and let clients reconnect."),
        ),
        error @ ProjectionError::Cascades => Error::not_replicable(
            gtid.to_string(),
            format!("{}: {error}", table.name),
            "a job that does not filter or transform this table or any table that references this table",
            Action::edit_job(
                "remove `where`, `add`, `on_delete`, `merge` and `filter.skip` from the tables with this foreign key",
            )
            .then(Remedy::Resync),
        ),
    }
}
