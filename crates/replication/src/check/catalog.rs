//! The schemas and tables of a source from which a new job may choose, as `peer browse` lists them.

use itertools::Itertools;
use peer_schema::sql::name::TableName;
use serde::{Deserialize, Serialize};

/// Maximum size of a catalog as JSON, so that it fits in a message between peers.
const CATALOG_BYTES_MAX: usize = 900 << 10;

/// A schema or a table. The sizes are the server's estimates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogEntry {
    pub name: String,
    pub rows: u64,
    /// Data and indexes.
    pub bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogSchema {
    #[serde(flatten)]
    pub total: CatalogEntry,
    pub table_count: usize,
    /// Empty if the tables did not fit in the catalog.
    pub tables: Vec<CatalogEntry>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceCatalog {
    /// Sorted by name, as are their tables.
    pub schemas: Vec<CatalogSchema>,
    /// Number of further schemas, which did not fit.
    pub omitted_schemas: usize,
}

impl SourceCatalog {
    /// Takes each table with its rows and bytes. If not everything fits, schemas take precedence over their tables.
    pub fn new(tables: impl IntoIterator<Item = (TableName, u64, u64)>) -> Self {
        let mut bytes_left = CATALOG_BYTES_MAX;
        let mut reserve = |bytes: usize| bytes_left.checked_sub(bytes).map(|left| bytes_left = left).is_some();
        let sorted = tables.into_iter().sorted().chunk_by(|(name, ..)| name.schema.clone());
        let mut catalog = Self::default();
        let mut lists = Vec::new();
        for (name, tables) in &sorted {
            let entry = |(name, rows, bytes): (TableName, u64, u64)| CatalogEntry {
                name: name.table,
                rows,
                bytes,
            };
            let tables: Vec<CatalogEntry> = tables.map(entry).collect();
            let sum = |size: fn(&CatalogEntry) -> u64| tables.iter().map(size).fold(0, u64::saturating_add);
            let schema = CatalogSchema {
                total: CatalogEntry {
                    name,
                    rows: sum(|table| table.rows),
                    bytes: sum(|table| table.bytes),
                },
                table_count: tables.len(),
                tables: Vec::new(),
            };
            if reserve(json_bytes(&schema) + 1) {
                catalog.schemas.push(schema);
                lists.push(tables);
            } else {
                catalog.omitted_schemas += 1;
            }
        }
        for (schema, tables) in catalog.schemas.iter_mut().zip(lists) {
            if reserve(json_bytes(&tables)) {
                schema.tables = tables;
            }
        }
        catalog
    }
}

fn json_bytes(value: &impl Serialize) -> usize {
    serde_json::to_vec(value).expect("names and numbers serialize").len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tables(schema: &str, count: usize) -> impl Iterator<Item = (TableName, u64, u64)> {
        (0..count).map(move |number| (TableName::new(schema, format!("table_{number}")), 10, 16_384))
    }

    #[test]
    fn p7_schema_whose_tables_do_not_fit_is_listed_without_them() {
        let catalog = SourceCatalog::new(tables("b", 5000).chain(tables("a", 50_000)));
        let listed = |schema: &CatalogSchema| (schema.total.rows, schema.table_count, schema.tables.len());
        assert_eq!(
            catalog.schemas.iter().map(listed).collect_vec(),
            [(500_000, 50_000, 0), (50_000, 5000, 5000)]
        );
    }

    #[test]
    fn p7_catalog_of_very_many_schemas_is_bounded() {
        let catalog = SourceCatalog::new((0..30_000).map(|number| (TableName::new(format!("tenant_{number}"), "t"), 1, 1)));
        assert_eq!(catalog.schemas.len() + catalog.omitted_schemas, 30_000);
        assert!(json_bytes(&catalog) < CATALOG_BYTES_MAX + 100);
    }
}
