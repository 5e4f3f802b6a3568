//! Converts what a target records about a job's tables: their definitions and contracts, the catalog, and the scope.
//!
//! A contract depends on the job's settings, which only its owner has. A definition in `peer_meta` therefore first gets a contract
//! that claims no row, and is marked. `settle_contract` completes it under the job's fence.

use peer_replication::job::MysqlSink;
use peer_replication::scope::{JobScope, hides_filter};
use peer_replication::stream::Catalog;
use peer_schema::definition::{ServerVersion, TableDefinition};
use peer_schema::table::{RowHistory, RowProvenance, SourceTable, TargetRole};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::fields::EditFields;
use crate::unreadable::Unreadable;

/// The field that marks a definition whose contract is provisional. Readers of definitions ignore it.
pub const PROVISIONAL_FIELD: &str = "has_provisional_contract";

/// The fields of `state` in formats 3 and 4 that are now elsewhere.
#[derive(Default, Deserialize)]
#[serde(default)]
struct FormerState {
    keeps_rows: bool,
    was_shared: bool,
    is_resync_requested: bool,
    has_other_engine: bool,
    retired_columns: Vec<String>,
}

/// Formats 1 to 4 called the definition `create_sql`.
pub(crate) fn is_outdated(stored: &Value) -> bool {
    stored.get("create_sql").is_some()
}

/// Converts an outdated definition, without a contract.
pub(crate) fn upgrade(mut stored: Value) -> Result<SourceTable, Unreadable> {
    let object = format!("the definition of {}.{}", stored["name"]["schema"], stored["name"]["table"]);
    let invalid = |error| Unreadable::json(&object, &error);
    let text = stored["create_sql"].as_str().unwrap_or_default().to_owned();
    stored.rename(&[("create_sql", "definition")]);
    stored.set_default("state", json!({}));
    let former = FormerState::deserialize(&stored["state"]).map_err(invalid)?;
    if former.is_resync_requested {
        stored["state"].set("resync_command", "explicit");
    }
    let mut table: SourceTable = serde_json::from_value(stored).map_err(invalid)?;
    // Until format 4, the text came from SHOW CREATE TABLE, which omits a parent's schema and does not say which indexes are implicit.
    if table.definition.server == ServerVersion::default() {
        let printed = TableDefinition::from_server(&text, &table.name.schema, ServerVersion::default());
        *table.definition_mut() = printed.map_err(|_| Unreadable::damaged(&object, "its SQL is not understood"))?;
    }
    // Format 3 recorded only that the engine is not InnoDB. All other engines are treated alike.
    if former.has_other_engine {
        table.definition_mut().engine = Some("MyISAM".to_owned());
    }
    if let Some(mut map) = table.map.take() {
        map.is_filter_hidden = hides_filter(&map, &table);
        table.map = Some(map);
    }
    Ok(table)
}

/// Converts a definition in `peer_meta`; `None` if it is current.
///
/// # Errors
/// The definition has an unknown shape.
pub fn upgrade_definition(stored: &str) -> Result<Option<String>, Unreadable> {
    let stored: Value = serde_json::from_str(stored).map_err(|error| Unreadable::json("a definition", &error))?;
    if !is_outdated(&stored) {
        return Ok(None);
    }
    let former = FormerState::deserialize(&stored["state"]).unwrap_or_default();
    let mut table = upgrade(stored)?;
    let is_mixed = former.was_shared && table.contract().boundary().is_none();
    let history = RowHistory {
        provenance: if is_mixed {
            RowProvenance::Mixed
        } else {
            RowProvenance::Unconfirmed
        },
        has_truncated_rows: former.keeps_rows,
        retired_columns: former.retired_columns,
        ..RowHistory::default()
    };
    table.set_contract(TargetRole::Replica, history);
    let mut converted = json!(table);
    converted.set(PROVISIONAL_FIELD, true);
    Ok(Some(converted.to_string()))
}

/// Replaces a provisional contract. `has_copied` says whether the job has copied this table, which it does only into an empty one
/// unless its settings say otherwise.
pub fn settle_contract(table: &mut SourceTable, sink: &MysqlSink, has_copied: bool) {
    let existing = sink.history_of_existing_rows();
    let contract = table.contract().into_owned();
    let has_hidden_filter = table.map.as_ref().is_some_and(|map| map.filter.is_some()) && contract.boundary().is_none();
    let mut history = contract.history().clone();
    history.provenance = match (history.provenance, existing.provenance) {
        (RowProvenance::Mixed, _) => RowProvenance::Mixed,
        (_, RowProvenance::Unconfirmed) if has_copied && !has_hidden_filter => RowProvenance::Own,
        (_, declared) => declared,
    };
    history.may_have_missed_truncate = existing.may_have_missed_truncate;
    table.set_contract(sink.target_role(), history);
}

/// Converts a catalog in place. A catalog of formats 3 and 4 omitted its empty fields.
///
/// # Errors
/// The catalog has an unknown shape.
pub fn upgrade_catalog(catalog: &mut Value) -> Result<(), Unreadable> {
    for (name, empty) in json!(Catalog::default()).as_object().into_iter().flatten() {
        catalog.set_default(name, empty.clone());
    }
    for ghost in catalog.children("ghosts") {
        if is_outdated(&ghost["definition"]) {
            ghost["definition"] = json!(upgrade(ghost["definition"].take())?);
            // Its alterations were not recorded, so the table is copied again if the ghost replaces it.
            ghost.set("is_outdated", true);
        }
    }
    Catalog::deserialize(&*catalog).map_err(|error| Unreadable::json("the catalog", &error))?;
    Ok(())
}

/// Returns a scope that selects exactly these tables, as they are mapped. Format 1 recorded no scope.
///
/// The job then changes to the scope of its definition as after an update, which copies only what differs from this one.
///
/// # Errors
/// A mapping cannot be expressed as a rule.
pub fn derive_scope(tables: &[SourceTable]) -> Result<JobScope, Unreadable> {
    let rules: Vec<Value> = tables.iter().map(rule_of).collect();
    let skipped = tables.iter().find_map(|table| Some(table.map.as_ref()?.skip.clone()));
    // A job that only names its tables has the first form, and must find its own scope equal to the stored one.
    let scope = match skipped {
        None => json!({ "tables": rules }),
        Some(skipped) => json!({"selection": {"rules": rules, "skip": skipped}}),
    };
    JobScope::deserialize(scope).map_err(|error| Unreadable::json("the mapping of a table", &error))
}

fn rule_of(table: &SourceTable) -> Value {
    let mut rule = json!(table.name);
    let Some(map) = &table.map else { return rule };
    let names = || {
        map.columns
            .iter()
            .map(|column| (&table.columns[column.at].name, &column.name))
    };
    let renamed = names()
        .filter(|(old, new)| old != new)
        .map(|(old, new)| (old.clone(), json!(new)));
    rule.set(
        "to",
        json!({"schema": map.to.schema, "table": map.to.table, "columns": Value::Object(renamed.collect())}),
    );
    rule.set("where", map.filter.clone());
    rule.set("merge", map.merge);
    if map.columns.len() + map.left_out.len() < table.columns.len() {
        rule.set("columns", names().map(|(old, _)| old.clone()).collect::<Vec<_>>());
    }
    rule
}

#[cfg(test)]
mod tests {
    use peer_replication::job::ExistingTable;
    use peer_replication::job::document::from_document;
    use peer_schema::table::TableKind;

    use super::*;
    use crate::job_document;

    fn converted(edit: impl FnOnce(&mut Value)) -> SourceTable {
        let column = |name| json!({"name": name, "kind": {"int": {"bytes": 4, "unsigned": false}}, "is_nullable": false, "is_generated": false});
        let mut old = json!({
            "name": {"schema": "s", "table": "t"}, "columns": [column("id"), column("p")], "has_secondary_unique": false,
            "key": {"index": "PRIMARY", "columns": [0]},
            "create_sql": "CREATE TABLE `t` (`id` int NOT NULL, `p` int NOT NULL, PRIMARY KEY (`id`), KEY `p` (`p`), \
                CONSTRAINT `f` FOREIGN KEY (`p`) REFERENCES `parent` (`id`)) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4",
        });
        edit(&mut old);
        let text = upgrade_definition(&old.to_string()).expect("converts").expect("is outdated");
        assert_eq!(upgrade_definition(&text), Ok(None));
        serde_json::from_str(&text).expect("is current")
    }

    fn settled(mut table: SourceTable, existing_table: ExistingTable, has_copied: bool) -> (TableKind, RowProvenance) {
        let mut document = job_document::tests::old_document();
        job_document::upgrade(&mut document).expect("converts");
        let mut sink = from_document(&document)
            .expect("reads")
            .sink
            .as_mysql()
            .expect("MySQL")
            .clone();
        sink.existing_table = existing_table;
        settle_contract(&mut table, &sink, has_copied);
        (table.contract().kind(), table.contract().history().provenance)
    }

    #[test]
    fn parent_in_the_same_schema_is_qualified() {
        assert_eq!(converted(|_| {}).definition.foreign_keys[0].parent.schema, "s");
    }

    #[test]
    fn job_owns_only_rows_that_it_has_copied_into_an_empty_table() {
        let table = || converted(|_| {});
        assert_eq!(table().contract().history().provenance, RowProvenance::Unconfirmed);
        assert_eq!(settled(table(), ExistingTable::Empty, true).1, RowProvenance::Own);
        assert_eq!(settled(table(), ExistingTable::Empty, false).1, RowProvenance::Unconfirmed);
        assert_eq!(settled(table(), ExistingTable::Merge, true).1, RowProvenance::Mixed);
    }

    #[test]
    fn kept_and_shared_rows_stay_protected() {
        let kind = |flag: &str| {
            settled(
                converted(|old| old["state"] = json!({ flag: true })),
                ExistingTable::Empty,
                true,
            )
            .0
        };
        assert_eq!(
            [kind("keeps_rows"), kind("was_shared")],
            [TableKind::Archive, TableKind::Shared]
        );
    }

    #[test]
    fn filter_on_an_omitted_column_is_no_boundary() {
        let map = json!({"to": {"schema": "s", "table": "t"}, "columns": [{"at": 0, "name": "id"}], "filter": "p = 1"});
        let table = converted(|old| old["map"] = map);
        assert_eq!(table.contract().boundary(), None);
        assert_eq!(settled(table, ExistingTable::Empty, true).1, RowProvenance::Unconfirmed);
    }
}
