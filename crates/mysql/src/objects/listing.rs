//! Lists the contents of schemas. A server silently omits what an account may not see, so the listing also says what may be missing.

use std::collections::HashMap;

use peer_replication::objects::{ItemKind, ItemName, ObjectNeed, UNLISTED};
use peer_replication::scope::selection::SYSTEM_SCHEMAS;
use peer_schema::quote;
use peer_schema::sql::name::TableName;

use crate::error::Error;
use crate::meta::meta_schema::own_schemas;
use crate::objects::programs::{self, ListedProgram};
use crate::schema::base_table;
use crate::server::grants::Grants;
use crate::session::Session;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedTable {
    pub name: TableName,
    /// Whether this is one of MariaDB's sequences.
    pub is_sequence: bool,
    /// The next `AUTO_INCREMENT` value.
    pub counter: Option<u64>,
    /// When the table was last written, in seconds since 1970. `None` if the server does not remember.
    pub written_at: Option<u64>,
}

#[derive(Clone, Debug, Default)]
pub struct Listing {
    pub tables: Vec<ListedTable>,
    /// In the order in which they must be created.
    pub programs: Vec<ListedProgram>,
    /// Routines that are neither functions nor procedures.
    pub packages: Vec<TableName>,
    /// The kinds of object that the account cannot see completely, by schema.
    pub unlisted: Vec<ItemName>,
}

impl Listing {
    pub async fn read(session: &mut Session, grants: &Grants, schemas: &[String]) -> Result<Self, Error> {
        let condition = format!("IN ({})", quote::text_list(schemas));
        let sql = format!(
            "SELECT ROUTINE_SCHEMA, ROUTINE_NAME FROM information_schema.ROUTINES \
             WHERE ROUTINE_TYPE NOT IN ('FUNCTION', 'PROCEDURE') AND ROUTINE_SCHEMA {condition}"
        );
        let packages = session.rows(sql).await?.into_iter();
        Ok(Self {
            packages: packages.map(|(schema, table)| TableName { schema, table }).collect(),
            tables: tables(session, schemas).await?,
            programs: programs::list(session, &condition).await?,
            unlisted: schemas.iter().flat_map(|schema| unlisted(grants, schema)).collect(),
        })
    }

    /// Returns each item of the inventory, with the table that it belongs to.
    pub fn items(&self) -> Vec<(ItemName, Option<&str>)> {
        let named = |kind, name: &TableName| ItemName::new(kind, &name.schema, &name.table);
        let mut items = Vec::new();
        for table in &self.tables {
            let kind = if table.is_sequence {
                ItemKind::Sequence
            } else {
                ItemKind::Table
            };
            items.push((named(kind, &table.name), None));
            if table.counter.is_some() {
                items.push((named(ItemKind::Counter, &table.name), Some(table.name.table.as_str())));
            }
        }
        for program in &self.programs {
            items.push((program.item(), program.object.table.as_ref().map(|name| name.table.as_str())));
        }
        items.extend(self.packages.iter().map(|name| (named(ItemKind::Package, name), None)));
        items.extend(self.unlisted.iter().map(|name| (name.clone(), None)));
        items
    }
}

/// Returns the schemas that the account can see, except those of the server and of `peer` itself.
pub async fn user_schemas(session: &mut Session) -> Result<Vec<String>, Error> {
    let own = own_schemas(session).await?;
    let sql = "SELECT SCHEMA_NAME FROM information_schema.SCHEMATA ORDER BY 1";
    let mut schemas = session.rows::<String>(sql).await?;
    schemas.retain(|schema| !SYSTEM_SCHEMAS.contains(&schema.as_str()) && !own.contains(schema));
    Ok(schemas)
}

/// Returns the tables and sequences of these schemas.
async fn tables(session: &mut Session, schemas: &[String]) -> Result<Vec<ListedTable>, Error> {
    let mut tables = Vec::new();
    for schema in schemas {
        let sql = format!(
            "SELECT TABLE_NAME, TABLE_TYPE = 'SEQUENCE' FROM information_schema.TABLES WHERE TABLE_TYPE <> 'VIEW' AND TABLE_SCHEMA = {}",
            quote::text(schema)
        );
        let listed = session.rows::<(String, bool)>(sql).await?;
        let names: Vec<TableName> = listed.iter().map(|(table, _)| TableName::new(schema, table)).collect();
        // For Aria, the time is that of the last checkpoint.
        let select = "SELECT TABLE_NAME, AUTO_INCREMENT, IF(ENGINE = 'Aria', NULL, CAST(UNIX_TIMESTAMP(UPDATE_TIME) AS UNSIGNED)) \
            FROM information_schema.TABLES WHERE";
        let statistics: HashMap<String, (Option<u64>, Option<u64>)> = base_table::describe_each(session, &names, select)
            .await?
            .into_iter()
            .map(|(table, counter, written_at)| (table, (counter, written_at)))
            .collect();
        for (name, (table, is_sequence)) in names.into_iter().zip(listed) {
            let (counter, written_at) = statistics.get(&table).copied().unwrap_or_default();
            tables.push(ListedTable {
                name,
                is_sequence,
                counter,
                written_at,
            });
        }
    }
    Ok(tables)
}

/// Returns the next `AUTO_INCREMENT` value of each table that has one.
pub async fn counters(session: &mut Session, schemas: &[String]) -> Result<Vec<(TableName, u64)>, Error> {
    let tables = tables(session, schemas).await?.into_iter();
    Ok(tables.filter_map(|table| Some((table.name, table.counter?))).collect())
}

/// Returns the kinds of object in a schema that the account cannot see completely.
pub(crate) fn unlisted(grants: &Grants, schema: &str) -> Vec<ItemName> {
    let may = |privilege: &str| grants.has(privilege, schema);
    let meets = |kind| grants.lacking(ObjectNeed::to_read(kind).iter().copied(), schema).is_none();
    let sees_routines = meets(ItemKind::Function) || ["EXECUTE", "ALTER ROUTINE", "CREATE ROUTINE"].into_iter().any(may);
    let kinds = [
        (ItemKind::Table, may("SELECT")),
        (ItemKind::Function, sees_routines),
        (ItemKind::Procedure, sees_routines),
        (ItemKind::Trigger, meets(ItemKind::Trigger)),
        (ItemKind::Event, meets(ItemKind::Event)),
    ];
    let hidden = kinds.into_iter().filter(|(_, is_visible)| !is_visible);
    hidden.map(|(kind, _)| ItemName::new(kind, schema, UNLISTED)).collect()
}
