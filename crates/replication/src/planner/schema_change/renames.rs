//! Plans `RENAME TABLE`, and the changes to foreign keys that the server does not make by itself.

use std::collections::BTreeMap;

use peer_schema::definition::ForeignKey;
use peer_schema::sql::name::TableName;
use peer_schema::table::SourceTable;
use peer_schema::table::reshape::name_after;
use peer_schema::table::target_table::staging_name;

use crate::ddl::DdlOutcome;
use crate::planner::draft::Draft;
use crate::planner::plan::Planned;
use crate::planner::schema_change::statement::{DdlMode, PlannedStatement};
use crate::planner::step::Step;

/// Plans `DdlStep::Rename`.
pub(super) fn rename(
    draft: &mut Draft<'_>,
    statement: &mut PlannedStatement<'_>,
    pairs: &[(TableName, TableName)],
    moved: &[(TableName, Option<TableName>)],
) -> Planned<()> {
    let mut after = statement.outcome.clone();
    after
        .rename(pairs, moved, &statement.request.wanted)
        .map_err(|faults| statement.violates_rules(&faults))?;
    if statement.applies() && !statement.is_renamed {
        let mut departures = BTreeMap::new();
        for (from, _) in moved.iter().filter(|(_, to)| to.is_none()) {
            departures.insert(
                from,
                release(draft, statement.known(from)?, &name_after(from, pairs), &after)?,
            );
        }
        let mut renames = Vec::new();
        for (from, to) in target_pairs(statement, pairs, moved, &departures) {
            let owner = after.tables().find(|table| table.target_name().schema == to.schema);
            let collation = owner.and_then(|table| after.catalog().collation(&table.name.schema));
            draft.push(Step::CreateSchema {
                table: to.clone(),
                collation: collation.map(str::to_owned),
            })?;
            // An earlier step of the same statement may have decided on a staging table that does not exist yet.
            let is_staging = statement
                .outcome
                .tables()
                .any(|table| staging_name(table.target_name()) == from);
            if !is_staging || draft.exists(&from)? {
                renames.push((from, to));
            }
        }
        draft.push(Step::Rename(renames))?;
    }
    // The server updates the foreign keys that refer to a renamed table. That is wrong for a child whose definition was read from the
    // source after the renames, and so has already used the final names.
    for child in after
        .tables()
        .filter(|child| statement.applies() && after.is_ahead(&child.name))
    {
        let child = child.on_target();
        for key in &child.definition.foreign_keys {
            draft.push(Step::RestoreForeignKey {
                table: child.name.clone(),
                key: referring(statement, key),
            })?;
        }
    }
    statement.outcome = after;
    statement.is_renamed = false;
    Ok(())
}

/// Prepares a table that leaves the job under the name `new`, and returns an unused name for it in its present schema. Its constraints
/// are dropped, because they could block the job's tables, and the job will not see a later `DROP TABLE`.
fn release(draft: &mut Draft<'_>, table: &SourceTable, new: &TableName, after: &DdlOutcome) -> Planned<TableName> {
    let live = table.target_name();
    if table.state.is_staged {
        draft.push(Step::DropStagingTable(live.clone()))?;
    }
    draft.push(Step::ReleaseConstraints {
        table: Box::new(table.live_target_definition()),
        only: None,
    })?;
    let stem: String = new.table.chars().take(50).collect();
    let mut number = u32::from(new.schema != table.name.schema);
    loop {
        let name = if number == 0 {
            new.table.clone()
        } else {
            format!("{stem}_peer{number}")
        };
        let name = TableName::new(&live.schema, name);
        if after.tables().all(|other| *other.target_name() != name) && !draft.exists(&name)? {
            let message = "a renamed table is no longer part of the job, but remains on the target";
            draft.inform(live, message, Some(format!("its new name is {name}").into()));
            return Ok(name);
        }
        number += 1;
    }
}

/// Plans `DdlStep::Repoint`: the keys of child tables refer to the same names as on the source, even if the target lacks those tables.
pub(super) fn repoint(
    draft: &mut Draft<'_>,
    statement: &mut PlannedStatement<'_>,
    pairs: &[(TableName, TableName)],
) -> Planned<()> {
    let is_repointed = |key: &ForeignKey| pairs.iter().any(|(from, _)| *from == key.parent);
    let is_child = |child: &&SourceTable| child.definition.foreign_keys.iter().any(is_repointed);
    let children: Vec<SourceTable> = statement.outcome.tables().filter(is_child).cloned().collect();
    let repointed = statement.outcome.repoint(pairs, &statement.request.wanted);
    repointed.map_err(|faults| statement.violates_rules(&faults))?;
    if statement.request.mode == DdlMode::Returning {
        return Ok(());
    }
    for child in &children {
        let before = child.on_target();
        let after = statement.known(&child.name)?.on_target();
        let wanted = &after.definition.foreign_keys;
        for old in before.definition.foreign_keys.iter().filter(|key| !wanted.contains(key)) {
            draft.push(Step::RepointForeignKey {
                table: before.name.clone(),
                old: Box::new(old.clone()),
                new: wanted
                    .iter()
                    .find(|new| new.name == old.name)
                    .map(|new| referring(statement, new)),
            })?;
        }
    }
    Ok(())
}

fn referring(statement: &PlannedStatement<'_>, key: &ForeignKey) -> Box<ForeignKey> {
    Box::new(ForeignKey {
        parent: statement.referenced_name(&key.parent),
        ..key.clone()
    })
}

/// Returns the renames to run atomically on the target, including those of staging tables. `departures` gives the new target name
/// of each table that leaves the job.
fn target_pairs(
    statement: &PlannedStatement<'_>,
    pairs: &[(TableName, TableName)],
    moved: &[(TableName, Option<TableName>)],
    departures: &BTreeMap<&TableName, TableName>,
) -> Vec<(TableName, TableName)> {
    let wanted = &statement.request.wanted;
    let on_target = |name: &TableName| statement.outcome.table(name).map_or(name, SourceTable::target_name).clone();
    let to = |before: &TableName, after: &Option<TableName>| match after {
        Some(after) => wanted.choice(after).map_or_else(|| after.clone(), |chosen| chosen.to),
        None => departures[before].clone(),
    };
    let all: Vec<(TableName, TableName)> = moved
        .iter()
        .map(|(before, after)| (on_target(before), to(before, after)))
        .collect();
    let has_source_names = |((before, _), (from, to)): (&(TableName, Option<TableName>), &(TableName, TableName))| {
        before == from && *to == name_after(before, pairs)
    };
    let is_own_schema = |name: &TableName| {
        all.iter()
            .any(|(from, to)| from.schema == name.schema || to.schema == name.schema)
    };
    let is_plain = moved.iter().zip(&all).all(has_source_names) && pairs.iter().all(|(_, to)| is_own_schema(to));
    let is_staged = |name: &TableName| statement.outcome.table(name).is_some_and(|table| table.state.is_staged);
    let staged = moved
        .iter()
        .zip(&all)
        .filter(|((before, after), _)| is_staged(before) && after.is_some());
    let staged: Vec<_> = staged.map(|(_, (from, to))| (staging_name(from), staging_name(to))).collect();
    if is_plain && staged.is_empty() {
        return pairs.to_vec();
    }
    let moving: Vec<_> = all.into_iter().chain(staged).filter(|(from, to)| from != to).collect();
    let is_taken = |name: &TableName| moving.iter().any(|(from, _)| from == name);
    if !moving.iter().any(|(_, to)| is_taken(to)) {
        return moving;
    }
    let between = |index: usize, to: &TableName| TableName::new(&to.schema, format!("peer_rename_{index}"));
    let out = moving
        .iter()
        .enumerate()
        .map(|(index, (from, to))| (from.clone(), between(index, to)));
    let back = moving
        .iter()
        .enumerate()
        .map(|(index, (_, to))| (between(index, to), to.clone()));
    out.chain(back).collect()
}
