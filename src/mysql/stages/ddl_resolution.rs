//! Finds out what a schema change made of the job's tables, for a sink that has no server to execute it (docs/algorithms/kafka.md#definitions).
//!
//! Used by `merge_stage` in place of `ddl_item`, to which it leaves the tables that have to be copied.

use crate::core::ddl::statement::{self, DdlStatement};
use crate::core::ddl::table_history::{PastDefinition, TableHistory};
use crate::core::fault::Faults;
use crate::core::job::spec::JobSpec;
use crate::core::scope::selection::choose_one;
use crate::core::scope::table_map::map_of;
use crate::core::stream::gtid_set::GtidSet;
use crate::core::stream::schema_change::{Ddl, DdlKind, DdlResolution, DdlStep, Replacement};
use crate::core::table::reshape;
use crate::core::table::schema::{TableName, TableSchema};
use crate::mysql::error::Error;
use crate::mysql::source::binlog::reader::ReaderOptions;
use crate::mysql::source::schema::lookahead::Lookahead;
use crate::mysql::source::schema::tables;
use crate::mysql::stages::ddl_item;

#[derive(Debug)]
pub(crate) struct DdlResolver<'a> {
    pub spec: &'a JobSpec,
    /// Its tables before the change.
    pub tables: &'a [TableSchema],
    pub source_uuid: &'a str,
    /// For a reader that begins right behind the change.
    pub lookahead: ReaderOptions,
}

impl DdlResolver<'_> {
    /// Sets `ddl.resolution`, and completes the steps.
    ///
    /// # Errors
    /// The source cannot be asked, or a table no longer fits the job's rules.
    pub(crate) async fn resolve(&self, ddl: &mut Ddl) -> Result<(), Error> {
        if let Some(table) = swapped_by_gh_ost(ddl).filter(|table| self.before(table).is_some()) {
            ddl.steps = vec![DdlStep::Execute { table }];
        }
        ddl.resolution = Some(match ddl.steps.first().cloned() {
            Some(DdlStep::Execute { table }) => self.altered(ddl, table).await?,
            _ => DdlResolution::Known([self.renamed(ddl)?, self.replaced(ddl).await?].concat()),
        });
        ddl_item::complete(ddl, self.spec, self.source_uuid).await
    }

    async fn altered(&self, ddl: &mut Ddl, table: TableName) -> Result<DdlResolution, Error> {
        // The statement is about this table, however it spells the name.
        let event =
            TableHistory::new(table.clone(), self.before(&table)).event_of(&ddl.statement, &ddl.session, &|_| table.clone());
        if event.is_none() && ddl.kind != DdlKind::RenameTable {
            return Ok(DdlResolution::Known(Vec::new()));
        }
        Ok(match self.look_ahead(ddl, &table).await? {
            PastDefinition::Known(after) => DdlResolution::Known(vec![self.mapped(*after)?]),
            PastDefinition::NotNeeded => DdlResolution::Known(Vec::new()),
            PastDefinition::Unknown => {
                ddl.steps = vec![DdlStep::Replace {
                    table: table.clone(),
                    by: None,
                }];
                DdlResolution::Unknown(table)
            }
        })
    }

    fn renamed(&self, ddl: &Ddl) -> Result<Vec<TableSchema>, Error> {
        let Some(DdlStep::Rename { moved, .. }) = ddl.steps.first() else {
            return Ok(Vec::new());
        };
        let renamed = moved
            .iter()
            .filter_map(|(from, to)| Some(reshape::renamed(self.before(from)?, to.as_ref()?)));
        renamed.map(|table| self.mapped(table)).collect()
    }

    /// Gives tables that come with the statement the definition that they had then, so that none of their changes is left out. Where that is
    /// not known, they are copied as they are now.
    async fn replaced(&self, ddl: &mut Ddl) -> Result<Vec<TableSchema>, Error> {
        let (mut steps, mut known) = (ddl.steps.clone(), Vec::new());
        for step in steps.iter_mut().filter(|_| !has_rows(ddl)) {
            if let DdlStep::Replace { table, by } = step
                && let PastDefinition::Known(table) = self.look_ahead(ddl, table).await?
            {
                let table = self.mapped(*table)?;
                known.push(table.clone());
                *by = Some(Box::new(Replacement {
                    table,
                    since: GtidSet::default(),
                    rows_estimate: None,
                }));
            }
        }
        ddl.steps = steps;
        Ok(known)
    }

    async fn look_ahead(&self, ddl: &Ddl, table: &TableName) -> Result<PastDefinition, Error> {
        let mut session = ddl_item::session_behind(ddl, self.spec, self.source_uuid).await?;
        let found = match tables::is_of_peer(&mut session, &table.schema).await? {
            true => PastDefinition::NotNeeded,
            false => {
                Lookahead::new(&mut session, self.spec, &self.lookahead)
                    .await?
                    .definition(table, self.before(table))
                    .await?
            }
        };
        session.close().await;
        Ok(found)
    }

    fn before(&self, name: &TableName) -> Option<&TableSchema> {
        self.tables.iter().find(|table| table.name == *name)
    }

    /// Returns the table with what the job's rules make of it.
    fn mapped(&self, mut table: TableSchema) -> Result<TableSchema, Error> {
        if let Some(chosen) = choose_one(&self.spec.tables, &self.spec.selection, &table.name) {
            let map = map_of(&table, &chosen, &self.spec.selection.skip);
            table.map = map.map_err(|faults| tables::first(Faults(faults)))?.map(Box::new);
        }
        Ok(table)
    }
}

/// The server logs CREATE TABLE … SELECT as a definition that ends with START TRANSACTION.
fn has_rows(ddl: &Ddl) -> bool {
    ddl.statement.trim_ascii_end().ends_with(b"START TRANSACTION")
}

/// Returns the table that gh-ost replaces with this statement; `None` if it is another statement. The table keeps its
/// rows, so to consumers this is an ALTER TABLE. The names of pt-online-schema-change prove no such thing: people use them for tables with other rows.
fn swapped_by_gh_ost(ddl: &Ddl) -> Option<TableName> {
    let statement = statement::read(&ddl.statement, ddl.session.reading(), &ddl.session.default_schema)?;
    let ([DdlStep::Replace { table, .. }], DdlStatement::RenameTable(pairs)) = (&ddl.steps[..], statement) else {
        return None;
    };
    matches!(&pairs[..], [(_, old), (new, _)] if old.table.ends_with("_del") && new.table == format!("_{}_gho", table.table))
        .then(|| table.clone())
}
