//! Computes a table's definition after a DDL statement. This is for sinks that have no database server on which to execute the
//! statement (docs/algorithms/kafka.md#definitions).

use tracing::warn;

use crate::core::ddl::interpreter::{self, Unsupported};
use crate::core::fault::Faults;
use crate::core::job::spec::JobSpec;
use crate::core::redactable::Redactable;
use crate::core::scope::table_map::with_map;
use crate::core::stream::catalog::{Catalog, CatalogChange};
use crate::core::stream::schema_change::{Ddl, DdlResolution, DdlSession, DdlStep};
use crate::core::table::reshape;
use crate::core::table::schema::{TableName, TableSchema};
use crate::mysql::error::Error;
use crate::mysql::flavor::Flavor;
use crate::mysql::schema::defaults;
use crate::mysql::source::tables;
use crate::mysql::stages::ddl_item;

/// Fallback default collation of a schema. It is used if the job never saw the schema being created and the schema no longer
/// exists on the source.
const DEFAULT_COLLATION: &str = "utf8mb4_0900_ai_ci";

/// Resolves a schema change, using the job's tables and catalog as they were before the change.
#[derive(Debug)]
pub(crate) struct DdlResolver<'a> {
    pub spec: &'a JobSpec,
    pub tables: &'a [TableSchema],
    pub catalog: &'a Catalog,
    pub source_uuid: &'a str,
}

impl DdlResolver<'_> {
    /// Sets `ddl.resolution`, and completes the steps.
    ///
    /// # Errors
    /// The source cannot be asked, or the new definition does not match the job's rules.
    pub(crate) async fn resolve(&self, ddl: &mut Ddl) -> Result<(), Error> {
        ddl_item::complete(ddl, self.spec, self.tables, self.source_uuid).await?;
        let error = match ddl.steps.iter().find_map(|step| self.definition(step, ddl)).transpose() {
            Ok(table) => {
                let table = match table {
                    Some(table) => Some(Box::new(self.completed(table, ddl).await?)),
                    None => None,
                };
                ddl.resolution = Some(DdlResolution::Known(table));
                return Ok(());
            }
            Err(error) => error,
        };
        warn!(gtid = %ddl.gtid, reason = %Redactable::sensitive(error.0), "cannot interpret a schema change");
        ddl.resolution = Some(DdlResolution::Known(None));
        let replace = |table: &TableName| DdlStep::Replace {
            table: table.clone(),
            by: None,
        };
        match &ddl.steps.clone()[..] {
            [earlier @ .., DdlStep::Create { table, .. }] => ddl.steps = [earlier, &[replace(table)]].concat(),
            [DdlStep::Execute { table, .. }, rest @ ..] => {
                ddl.resolution = Some(DdlResolution::Unknown(table.clone()));
                ddl.steps = match rest {
                    [DdlStep::Rename { pairs, .. }] => vec![
                        DdlStep::Drop { table: table.clone() },
                        replace(&reshape::name_after(table, pairs)),
                    ],
                    _ => vec![replace(table)],
                };
            }
            _ => {}
        }
        ddl_item::complete(ddl, self.spec, self.tables, self.source_uuid).await
    }

    /// Returns the table definition that results from a step; `None` if the step defines no table.
    fn definition(&self, step: &DdlStep, ddl: &Ddl) -> Option<Result<TableSchema, Unsupported>> {
        // Translate the statement first, because the interpreter understands only MySQL's dialect.
        let mysql = Flavor::default();
        let is_mariadb = ddl.session.is_mariadb;
        let text = ddl.executed_text.as_ref().unwrap_or(&ddl.statement);
        let text = &mysql.translated(text, ddl.session.parse_mode(), is_mariadb);
        let collation = &mysql.collation(ddl.schema_collation.as_deref().unwrap_or(DEFAULT_COLLATION));
        let translated = |table: &TableSchema| {
            let text = mysql.translated(table.create_sql.as_bytes(), DdlSession::default().parse_mode(), is_mariadb);
            TableSchema {
                create_sql: String::from_utf8_lossy(&text).into_owned(),
                ..table.clone()
            }
        };
        let known = |name: &TableName| self.tables.iter().find(|table| table.name == *name).map(translated);
        let ghost = |name: &TableName| Some(translated(&self.catalog.ghost(name)?.definition));
        Some(match step {
            DdlStep::Create { table, like, .. } | DdlStep::Catalog(CatalogChange::GhostCreated { ghost: table, like, .. }) => {
                match like {
                    Some(model) => Ok(interpreter::created_like(table, &known(model)?)),
                    None => interpreter::created(table, text, &ddl.session, collation),
                }
            }
            DdlStep::Execute { table, .. } => interpreter::altered(&known(table)?, text, &ddl.session, collation),
            DdlStep::Catalog(CatalogChange::GhostAltered { ghost: name }) => {
                interpreter::altered(&ghost(name)?, text, &ddl.session, collation)
            }
            DdlStep::Swap { table, ghost: name } => Ok(reshape::renamed(&ghost(name)?, table)),
            _ => return None,
        })
    }

    /// Adds the column defaults and the job's mapping to a table definition.
    async fn completed(&self, mut table: TableSchema, ddl: &Ddl) -> Result<TableSchema, Error> {
        let mut session = ddl_item::session_after(ddl, self.spec, self.source_uuid).await?;
        table.defaults = Some(defaults::from_definition(&mut session, &table.columns, &table.create_sql).await?);
        session.close().await;
        with_map(table, &self.spec.scope().selector(), &[]).map_err(|faults| tables::first(Faults(faults)))
    }
}
