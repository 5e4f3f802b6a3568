//! Turns a DDL statement into the steps that a job must perform (docs/algorithms/ddl.md#steps).
//!
//! `peer_mysql::source::binlog::scope` calls it with a statement that `ddl::statement` read. Table definitions are normally
//! derived from the logged statements. If that is impossible, for example when an unreplicated table is renamed into the job, the
//! table is looked up on the source and copied.

use std::collections::{BTreeMap, BTreeSet};

use peer_schema::definition::{SqlCollation, Unsupported, collation_name, database_collation};
use peer_schema::sql::name::TableName;
use peer_schema::table::reshape::name_after;

use crate::ddl::online_change;
use crate::ddl::position::{DdlPosition, TableRole};
use crate::ddl::statement::{DdlStatement, TableBody};
use crate::stream::catalog::CatalogChange;
use crate::stream::schema_change::DdlStep;

/// Returns the steps; none if the statement does not concern the job.
pub fn steps(statement: DdlStatement, at: &DdlPosition<'_>) -> Vec<DdlStep> {
    online_change::steps(&statement, at).unwrap_or_else(|| {
        let mut steps = online_change::abandoned(&statement, at);
        let is_dropped = |table: &TableName| steps.contains(&DdlStep::Drop { table: table.clone() });
        let role = |table: &TableName| {
            if is_dropped(table) {
                TableRole::Missing
            } else {
                (at.role)(table)
            }
        };
        let ordinary = table_steps(statement, at, &role);
        steps.extend(ordinary);
        steps
    })
}

fn table_steps(statement: DdlStatement, at: &DdlPosition<'_>, role: &impl Fn(&TableName) -> TableRole) -> Vec<DdlStep> {
    let known = |table: TableName| Some(table).filter(|table| role(table) == TableRole::Known);
    let drop_known = |tables: Vec<TableName>| tables.into_iter().filter_map(known).map(|table| DdlStep::Drop { table });
    match statement {
        DdlStatement::CreateTable {
            table, replaces: true, ..
        } if role(&table) == TableRole::Known => vec![replace(table)],
        // Either the job ignores this table here, or the table already exists and `IF NOT EXISTS` made the statement a no-op.
        DdlStatement::CreateTable { table, .. } if role(&table) != TableRole::Missing => Vec::new(),
        DdlStatement::CreateTable {
            table,
            is_optional: true,
            ..
        } if at.catalog.is_skipped(&table) => vec![replace(table)],
        DdlStatement::CreateTable { table, body, .. } => vec![create(table, body, role)],
        DdlStatement::AlterTable { table, renamed, .. } => {
            let renaming = renamed.map(|to| rename(&[(table.clone(), to)], role, at.is_parent));
            let execute = known(table).map(|table| DdlStep::Execute { table });
            execute.into_iter().chain(renaming.into_iter().flatten()).collect()
        }
        DdlStatement::CreateIndex(table) | DdlStatement::DropIndex(table) => {
            known(table).map(|table| DdlStep::Execute { table }).into_iter().collect()
        }
        DdlStatement::ExchangePartition { table, partition, with } => match (known(table), known(with)) {
            (Some(table), Some(with)) => vec![DdlStep::Exchange { table, partition, with }],
            (table, with) => table.or(with).map(|table| DdlStep::Recopy { table }).into_iter().collect(),
        },
        DdlStatement::Truncate(table) => known(table).map(|table| DdlStep::Truncate { table }).into_iter().collect(),
        DdlStatement::DropTable(tables) => drop_known(tables).collect(),
        DdlStatement::RenameTable(pairs) => rename(&pairs, role, at.is_parent),
        DdlStatement::DropDatabase(schema) => match (at.tables_in)(&schema) {
            Some(tables) => drop_known(tables).chain([collation_step(schema, None)]).collect(),
            None => Vec::new(),
        },
        DdlStatement::CreateDatabase {
            schema,
            is_optional: true,
        } if at.catalog.collation(&schema).is_some() => Vec::new(),
        DdlStatement::CreateDatabase { schema, .. } => create_database(schema, at).into_iter().collect(),
        DdlStatement::AlterDatabase(schema) => alter_database(schema, at).into_iter().collect(),
        DdlStatement::CreateTrigger { .. } | DdlStatement::DropTrigger(_) => Vec::new(),
    }
}

fn create(table: TableName, body: TableBody, role: &impl Fn(&TableName) -> TableRole) -> DdlStep {
    let has_rows = body == TableBody::ColumnsAndRows;
    match body {
        TableBody::Columns | TableBody::ColumnsAndRows => DdlStep::Create {
            table,
            like: None,
            has_rows,
        },
        TableBody::Like(model) if role(&model) == TableRole::Known => DdlStep::Create {
            table,
            like: Some(model),
            has_rows,
        },
        TableBody::Like(_) | TableBody::Query => replace(table),
    }
}

fn create_database(schema: String, at: &DdlPosition<'_>) -> Option<DdlStep> {
    (at.tables_in)(&schema)?;
    let of_server = at.session.collations.and_then(|ids| collation_name(ids[2]));
    let named = stated_collation(at, of_server.as_deref()).ok();
    Some(collation_step(schema, named.and_then(|named| named.or(of_server))))
}

fn alter_database(schema: String, at: &DdlPosition<'_>) -> Option<DdlStep> {
    let has_tables = !(at.tables_in)(&schema)?.is_empty();
    Some(match stated_collation(at, at.catalog.collation(&schema)).transpose()? {
        Ok(collation) if has_tables => DdlStep::AlterSchema { schema, collation },
        collation => collation_step(schema, collation.ok()),
    })
}

fn stated_collation(at: &DdlPosition<'_>, inherited: Option<&str>) -> Result<Option<String>, Unsupported> {
    let inherited = inherited.map(SqlCollation::named).transpose()?.unwrap_or_default();
    Ok(database_collation(at.text, at.session, &inherited)?.map(|collation| collation.to_string()))
}

fn collation_step(schema: String, collation: Option<String>) -> DdlStep {
    DdlStep::Catalog(CatalogChange::Collation { schema, collation })
}

fn replace(table: TableName) -> DdlStep {
    DdlStep::Replace { table, by: None }
}

/// Returns the steps of a `RENAME TABLE` by following each replicated table through the statement's (from, to) pairs. If an
/// unreplicated table ends up under a name that the job selects, it replaces the table that had this name.
fn rename(
    pairs: &[(TableName, TableName)],
    role: &impl Fn(&TableName) -> TableRole,
    is_parent: &dyn Fn(&TableName) -> bool,
) -> Vec<DdlStep> {
    // Maps each current name to the original name of the replicated table, or to `None` for an unreplicated table.
    let mut now: BTreeMap<TableName, Option<TableName>> = BTreeMap::new();
    let mut moving: Vec<(TableName, TableName, TableName)> = Vec::new();
    for (from, to) in pairs.iter().cloned() {
        let before = match now.remove(&from) {
            Some(before) => before,
            None => (role(&from) == TableRole::Known).then(|| from.clone()),
        };
        if let Some(before) = &before {
            moving.push((before.clone(), from.clone(), to.clone()));
        }
        now.insert(to, before);
    }
    let is_foreign = |name: &TableName| now.get(name) == Some(&None);
    // Whether another replicated table takes this name partway through the statement. If so, the table that had the name must be
    // renamed on the target too, or the two would collide.
    let is_passed_through = |name: &TableName| moving.iter().any(|(table, _, to)| to == name && table != name);
    let mut steps = Vec::new();
    let mut moved = Vec::new();
    let mut leaving = Vec::new();
    for (to, before) in now.iter().filter_map(|(to, before)| Some((to, before.as_ref()?))) {
        match role(to) {
            _ if to == before => moved.push((before.clone(), Some(to.clone()))),
            TableRole::Known | TableRole::Missing => moved.push((before.clone(), Some(to.clone()))),
            // In two cases, the table is not renamed on the target. Either it leaves the job and an unreplicated table takes its
            // old name, or the table under its new name was copied after this statement and so already has its rows.
            TableRole::Outside if is_foreign(before) && !is_passed_through(before) => leaving.push(before.clone()),
            TableRole::Covered => leaving.push(before.clone()),
            TableRole::Outside => moved.push((before.clone(), None)),
        }
    }
    let kept: Vec<_> = moving
        .into_iter()
        .filter(|(before, _, _)| !leaving.contains(before))
        .map(|(_, from, to)| (from, to))
        .collect();
    if !kept.is_empty() {
        steps.push(DdlStep::Rename { pairs: kept, moved });
    }
    let is_replaced = |name: &TableName| is_foreign(name) && matches!(role(name), TableRole::Known | TableRole::Missing);
    let is_renamed_on_source_only = |name: &&TableName| role(name) != TableRole::Known || leaving.contains(name);
    let parents: BTreeSet<&TableName> = pairs
        .iter()
        .map(|(from, _)| from)
        .filter(is_renamed_on_source_only)
        .filter(|name| is_parent(name))
        .collect();
    let repointed = parents.into_iter().map(|name| (name.clone(), name_after(name, pairs)));
    let repointed: Vec<_> = repointed.filter(|(from, to)| from != to).collect();
    let gone = leaving.into_iter().filter(|name| !is_replaced(name));
    steps.extend(gone.map(|table| DdlStep::Drop { table }));
    let replaced = now.keys().filter(|name| is_replaced(name));
    steps.extend(replaced.cloned().map(replace));
    steps.extend((!repointed.is_empty()).then_some(DdlStep::Repoint { pairs: repointed }));
    steps
}

#[cfg(test)]
mod tests {
    use peer_schema::definition::DdlSession;
    use peer_schema::table::{SourceTable, TableSchema};
    use proptest::prelude::*;

    use super::*;
    use crate::stream::catalog::{Catalog, GhostTable, OnlineTool};

    fn name(table: &str) -> TableName {
        TableName::new("s", table)
    }

    /// Tables `a`, `b` and `c` are `Known`, `m` is `Missing`, and `v` is `Covered`.
    fn role(table: &TableName) -> TableRole {
        match (table.schema.as_str(), table.table.as_str()) {
            ("s", "a" | "b" | "c") => TableRole::Known,
            ("s", "m") => TableRole::Missing,
            ("s", "v") => TableRole::Covered,
            _ => TableRole::Outside,
        }
    }

    fn plan(statement: DdlStatement) -> Vec<DdlStep> {
        plan_text("", statement, &Catalog::default())
    }

    fn plan_text(text: &str, statement: DdlStatement, catalog: &Catalog) -> Vec<DdlStep> {
        let position = DdlPosition {
            text: text.as_bytes(),
            session: &DdlSession::default(),
            catalog,
            role: &role,
            is_parent: &|table| table.table == "c",
            tables_in: &|schema| (schema == "s").then(|| vec![name("a"), name("b"), name("c")]),
        };
        steps(statement, &position)
    }

    fn plan_sql(text: &str, catalog: &Catalog) -> Vec<DdlStep> {
        let session = DdlSession {
            default_schema: "s".into(),
            ..DdlSession::default()
        };
        let statement = crate::ddl::statement::read(text.as_bytes(), &session);
        plan_text(text, statement.expect(text), catalog)
    }

    fn with_ghost(tool: Option<OnlineTool>, is_original_gone: bool) -> Catalog {
        let mut catalog = Catalog::default();
        catalog.add_ghost(GhostTable {
            definition: SourceTable::from(TableSchema::new(name("_a_gho"), Vec::new(), 0)),
            original: name("a"),
            tool,
            touched_columns: Vec::new(),
            alterations: Vec::new(),
            is_outdated: false,
            is_original_gone,
        });
        catalog
    }

    fn pairs(text: &[(&str, &str)]) -> Vec<(TableName, TableName)> {
        text.iter().map(|(from, to)| (name(from), name(to))).collect()
    }

    #[test]
    fn unrelated_statement_has_no_steps() {
        for text in [
            "CREATE TABLE x (a INT)",
            "CREATE TABLE IF NOT EXISTS a (a INT)",
            "ALTER TABLE x ADD c INT, RENAME y",
            "ALTER TABLE v ADD c INT",
            "CREATE INDEX i ON m (a)",
            "DROP TABLE x, m, v",
            "TRUNCATE x",
            "DROP DATABASE t",
            "RENAME TABLE x TO y, y TO v",
            "ALTER TABLE x EXCHANGE PARTITION p WITH TABLE v",
        ] {
            assert_eq!(plan_sql(text, &Catalog::default()), [], "{text}");
        }
    }

    #[test]
    fn new_table_is_looked_up_only_if_needed() {
        let mut catalog = Catalog::default();
        let create = |like| {
            [DdlStep::Create {
                table: name("m"),
                like,
                has_rows: false,
            }]
        };
        assert_eq!(plan_sql("CREATE TABLE IF NOT EXISTS m (a INT)", &catalog), create(None));
        assert_eq!(plan_sql("CREATE TABLE m LIKE a", &catalog), create(Some(name("a"))));
        assert_eq!(plan_sql("CREATE TABLE m LIKE x", &catalog), [replace(name("m"))]);
        catalog.add_skipped(&name("m"));
        assert_eq!(
            plan_sql("CREATE TABLE IF NOT EXISTS m (a INT)", &catalog),
            [replace(name("m"))]
        );
    }

    #[test]
    fn multi_table_drop_affects_only_job_tables() {
        let dropped = plan(DdlStatement::DropTable(vec![name("x"), name("b"), name("a")]));
        assert_eq!(dropped, ["b", "a"].map(|table| DdlStep::Drop { table: name(table) }));
        assert_eq!(plan(DdlStatement::DropDatabase("s".into())).len(), 4);
    }

    #[test]
    fn only_a_known_ghost_table_is_swapped_in_without_a_lookup() {
        let text = "RENAME /* gh-ost */ TABLE a TO _a_del, _a_gho TO a";
        let detach = DdlStep::Repoint {
            pairs: pairs(&[("a", "_a_del")]),
        };
        let swap = DdlStep::Swap {
            table: name("a"),
            ghost: name("_a_gho"),
        };
        assert_eq!(plan_sql(text, &Catalog::default()), [replace(name("a"))]);
        assert_eq!(plan_sql(text, &with_ghost(Some(OnlineTool::GhOst), false)), [detach, swap]);
    }

    #[test]
    fn foreign_keys_follow_a_parent_that_is_replaced() {
        let steps = plan_sql("RENAME TABLE c TO y, x TO c", &Catalog::default());
        assert_eq!(
            steps,
            [
                replace(name("c")),
                DdlStep::Repoint {
                    pairs: pairs(&[("c", "y")])
                }
            ]
        );
    }

    #[test]
    fn dropping_ghost_also_drops_missing_original() {
        let dropped = DdlStep::Catalog(CatalogChange::GhostDropped { ghost: name("_a_gho") });
        let steps = plan_sql("DROP TABLE _a_gho", &with_ghost(Some(OnlineTool::GhOst), true));
        assert_eq!(steps, [dropped, DdlStep::Drop { table: name("a") }]);
    }

    #[test]
    fn renamed_tables_keep_their_rows() {
        let swap = pairs(&[("a", "tmp"), ("b", "a"), ("tmp", "b")]);
        let moved = vec![(name("b"), Some(name("a"))), (name("a"), Some(name("b")))];
        let expected = DdlStep::Rename {
            pairs: swap.clone(),
            moved,
        };
        assert_eq!(plan(DdlStatement::RenameTable(swap)), [expected]);
        let out = pairs(&[("a", "x")]);
        let expected = DdlStep::Rename {
            pairs: out.clone(),
            moved: vec![(name("a"), None)],
        };
        assert_eq!(plan(DdlStatement::RenameTable(out)), [expected]);
    }

    #[test]
    fn alter_with_rename_keeps_rows() {
        let steps = plan_sql("ALTER TABLE a ADD c INT, RENAME m", &Catalog::default());
        assert!(
            matches!(&steps[..], [DdlStep::Execute { .. }, DdlStep::Rename { .. }]),
            "{steps:?}"
        );
        assert_eq!(
            plan_sql("ALTER TABLE x ADD c INT, RENAME m", &Catalog::default()),
            [replace(name("m"))]
        );
    }

    #[test]
    fn rename_chain_can_reuse_replaced_name() {
        let held = simulate(&plan(DdlStatement::RenameTable(pairs(&[
            ("b", "z"),
            ("c", "b"),
            ("b", "c"),
            ("x", "b"),
        ]))));
        assert_eq!(held.values().collect::<Vec<_>>(), ["a", "new", "c"]);
    }

    #[test]
    fn rename_to_an_already_copied_name_drops_the_old_table() {
        let moved = plan(DdlStatement::RenameTable(pairs(&[("a", "v")])));
        assert_eq!(moved, [DdlStep::Drop { table: name("a") }]);
    }

    /// Returns the table that each selected name refers to after the steps: a known table's original name, or `new`.
    fn simulate(steps: &[DdlStep]) -> BTreeMap<String, String> {
        let mut held: BTreeMap<String, String> = ["a", "b", "c"].map(|name| (name.to_owned(), name.to_owned())).into();
        for step in steps {
            match step {
                DdlStep::Rename { pairs, .. } => {
                    for (from, to) in pairs {
                        let table = held.remove(&from.table).expect("a table of this name");
                        assert!(held.insert(to.table.clone(), table).is_none(), "{to} is taken");
                    }
                }
                DdlStep::Drop { table } => assert!(held.remove(&table.table).is_some(), "{table} is there"),
                DdlStep::Replace { table, .. } => drop(held.insert(table.table.clone(), "new".into())),
                _ => {}
            }
        }
        held.retain(|name, _| ["a", "b", "c", "m"].contains(&name.as_str()));
        held
    }

    proptest! {
        /// After any sequence of renames, each selected name refers to the same table as on the source.
        #[test]
        fn random_renames_map_every_table_correctly(choices in prop::collection::vec((0..8usize, 0..8usize), 1..8)) {
            let all = ["a", "b", "c", "m", "x", "y", "z", "w"];
            let mut source: BTreeMap<&str, String> = ["a", "b", "c", "x", "y"].into_iter().map(|name| (name, name.to_owned())).collect();
            let mut pairs = Vec::new();
            for (from, to) in choices {
                let (from, to) = (all[from], all[to]);
                if source.contains_key(from) && !source.contains_key(to) {
                    let table = source.remove(from).unwrap();
                    source.insert(to, table);
                    pairs.push((name(from), name(to)));
                }
            }
            let expected: BTreeMap<String, String> = source
                .into_iter()
                .filter(|(name, _)| ["a", "b", "c", "m"].contains(name))
                .map(|(name, table)| (name.to_owned(), if ["x", "y"].contains(&table.as_str()) { "new".to_owned() } else { table }))
                .collect();
            prop_assert_eq!(simulate(&plan(DdlStatement::RenameTable(pairs))), expected);
        }
    }
}
