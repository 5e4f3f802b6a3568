//! Puts what the merger emits into the form the target gets: other columns, fewer rows, fewer kinds of change.
//!
//! It runs after the merger and before the sender, because ordering and the copy need whole source rows.
//! `core::scope::projection` decides what happens to a row. Filters that only the source server can evaluate are sent to it
//! first, for all rows of an item at once (`mysql::source::chunks::filter_oracle`).

use std::collections::HashMap;

use crate::core::job::spec::DatabaseSpec;
use crate::core::row::change::Row;
use crate::core::row::layout::RowError;
use crate::core::scope::projection::{Projection, ProjectionError};
use crate::core::stream::gtid_set::Gtid;
use crate::core::stream::item::{Chunk, Item, TxnPart};
use crate::core::table::schema::{SchemaId, TableSchema};
use crate::flow::error::FlowError;
use crate::mysql::error::Error;
use crate::mysql::error_fix::COPY_AGAIN;
use crate::mysql::source::chunks::filter_oracle::{FilterOracle, FilterQuestion};
use crate::mysql::stages::source_start::schema_id;

#[derive(Debug)]
pub struct Projector {
    /// Tables whose rows do not travel as they are.
    tables: HashMap<SchemaId, Mapped>,
    oracle: FilterOracle,
}

#[derive(Debug)]
struct Mapped {
    name: String,
    projection: Projection,
}

impl Projector {
    /// `SchemaId` n is element n of `tables`; `source` judges what cannot be judged here.
    ///
    /// # Errors
    /// A filter does not fit its table: it was made for another one.
    pub fn new(source: DatabaseSpec, tables: &[TableSchema]) -> Result<Self, Error> {
        let mut mapped = HashMap::new();
        for (at, table) in tables.iter().enumerate() {
            let name = table.name.to_string();
            let projection = Projection::of(table).map_err(|reason| Error::bad_row(&name, reason))?;
            if let Some(projection) = projection {
                mapped.insert(schema_id(at), Mapped { name, projection });
            }
        }
        Ok(Self {
            tables: mapped,
            oracle: FilterOracle::new(source),
        })
    }

    /// The item as the target gets it. A transaction stays one, also when nothing of it is left.
    ///
    /// # Errors
    /// A row does not fit its table, or the server could not be asked.
    pub async fn project(&mut self, item: Item) -> Result<Item, FlowError> {
        if self.tables.is_empty() {
            return Ok(item);
        }
        let questions = questions(&self.tables, &item)?;
        if !questions.is_empty() {
            self.oracle.ask(questions).await?;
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
        for change in part.changes {
            let (id, place) = (change.table(), places.next());
            let projected = match self.tables.get(&id) {
                Some(table) => {
                    let projected = table.projection.change(change, |row| self.passes(id, table, row));
                    projected.map_err(|error| not_projected(table, error, &part.gtid))?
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
        let mut rows = Vec::with_capacity(chunk.rows.len());
        for row in chunk.rows {
            let projected = match self.passes(chunk.table, table, &row) {
                Ok(true) => table.projection.row(row).map(|row| rows.push(row)),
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
        match filter.decides(row)? {
            Some(passes) => Ok(passes),
            None => Ok(self
                .oracle
                .answer(id, filter.constants(row)?)
                .expect("every row that is not decided was asked before")),
        }
    }
}

/// The rows of an item that only the server can judge.
fn questions<'a>(tables: &'a HashMap<SchemaId, Mapped>, item: &Item) -> Result<Vec<FilterQuestion<'a>>, Error> {
    let mut questions = Vec::new();
    let mut judge = |id: SchemaId, row: &Row| {
        let Some(table) = tables.get(&id) else { return Ok(()) };
        let Some(filter) = table.projection.filter() else {
            return Ok(());
        };
        let asked = match filter.decides(row) {
            Ok(Some(_)) => return Ok(()),
            Ok(None) => filter.constants(row),
            Err(error) => Err(error),
        };
        questions.push(FilterQuestion {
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
                let judged = table.projection.judged(change);
                for row in judged.map_err(|error| not_projected(table, error, &part.gtid))? {
                    judge(change.table(), &row)?;
                }
            }
        }
        Item::Chunk(chunk) => chunk.rows.iter().try_for_each(|row| judge(chunk.table, row))?,
        Item::Start { .. } | Item::Table { .. } | Item::Reset { .. } | Item::Ddl(_) | Item::Scope(_) => {}
    }
    Ok(questions)
}

fn not_projected(table: &Mapped, error: ProjectionError, gtid: &Gtid) -> Error {
    match error {
        ProjectionError::Row(error) => Error::bad_row(&table.name, error),
        error @ (ProjectionError::Lacks { .. } | ProjectionError::Enters) => Error::NotReplicable {
            gtid: gtid.to_string(),
            found: format!("{}: {error}", table.name).into(),
            expected: "all columns of a table with a filter".into(),
            fix: format!(
                "set binlog_row_image = FULL and binlog_row_value_options = '' on the source for all sessions, or remove `where` from the job; then {COPY_AGAIN}"
            ),
        },
        error @ ProjectionError::Cascades => Error::NotReplicable {
            gtid: gtid.to_string(),
            found: format!("{}: {error}", table.name).into(),
            expected: "a table that is carried as it is, as all that refer to it".into(),
            fix: format!(
                "remove `where`, `columns`, `to`, `merge` and `filter.skip` from the tables with this foreign key, and {COPY_AGAIN}"
            ),
        },
    }
}
