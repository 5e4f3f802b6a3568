//! Rules for `[[tables]]` and `[[exclude]]`. Only the source can tell whether the tables and columns exist.

use std::collections::{BTreeMap, BTreeSet};

use peer_replication::scope::selection::{NAME_PATTERNS_MAX, Selection, too_many_patterns};
use peer_replication::scope::{META_SCHEMA_DEFAULT, NamePattern, ProtectedSchemas, TablePattern};
use peer_replication::serialization::TextFormat;
use peer_schema::table::ADDED_TEXT_CHARS;

use crate::config::fault_list::{FaultList, Located};
use crate::config::job::entry::Entry;
use crate::config::job::formats;

/// Returns the valid patterns of all blocks, with their regular expressions compiled.
pub(super) fn check(file: &Entry, faults: &mut FaultList) -> Vec<TablePattern> {
    let blocks = file.items("tables").iter().chain(file.items("exclude"));
    let names = blocks
        .flat_map(|block| ["schema", "table"].map(|key| block.text(key)))
        .flatten();
    let patterns = names
        .filter(|name| matches!(NamePattern::from(name.value.clone()), NamePattern::Regex(_)))
        .count();
    if patterns > NAME_PATTERNS_MAX {
        // Refuse the job before compiling any of them.
        faults.add_external(file.key_at("tables"), "tables", too_many_patterns(patterns));
        return Vec::new();
    }
    let meta_schema = file.table("sink").and_then(|sink| sink.text("meta_schema"));
    let protected = ProtectedSchemas::for_job(meta_schema.as_ref().map_or(META_SCHEMA_DEFAULT, |schema| &schema.value));
    let mut listed = BTreeSet::new();
    let mut compiled = Vec::new();
    for block in file.items("tables") {
        let selected = read_pattern(block, faults);
        if let Some(selected) = &selected {
            check_selected_tables(block, selected, &protected, &mut listed, faults);
        }
        if let Some(to) = block.table("to") {
            check_renaming(to, selected.as_ref().map_or(usize::MAX, capture_groups), &protected, faults);
        }
        for (name, column) in block.table("add").into_iter().flat_map(Entry::entries) {
            check_added_column(name, column, faults);
        }
        compiled.extend(selected);
    }
    compiled.extend(file.items("exclude").iter().filter_map(|block| read_pattern(block, faults)));
    compiled
}

/// Replaces the patterns of a selection with their compiled copies. Compiling takes up to seconds, and the next user of the spec
/// may run on a thread that must stay responsive.
pub(super) fn reuse_compiled(selection: &mut Selection, compiled: &[TablePattern]) {
    let by_text: BTreeMap<String, &TablePattern> = compiled.iter().map(|pattern| (pattern.to_string(), pattern)).collect();
    for pattern in selection
        .rules
        .iter_mut()
        .map(|rule| &mut rule.which)
        .chain(&mut selection.excludes)
    {
        if let Some(copy) = by_text.get(&pattern.to_string()).filter(|copy| ***copy == *pattern) {
            pattern.clone_from(copy);
        }
    }
}

/// Compiles `schema` and `table` of a block; `None` if one of them is invalid.
fn read_pattern(block: &Entry, faults: &mut FaultList) -> Option<TablePattern> {
    let [schema, table] = ["schema", "table"].map(|key| read_name(key, &block.text(key)?, faults));
    if block.has("table") && table.is_none() {
        return None;
    }
    Some(TablePattern { schema: schema?, table })
}

/// Reads an exact name, or a regular expression between slashes.
fn read_name(key: &str, text: &Located<String>, faults: &mut FaultList) -> Option<NamePattern> {
    let fix = format!("{key} = \"orders\"");
    let pattern = NamePattern::from(text.value.clone());
    let is_valid = match &pattern {
        NamePattern::Exact(_) => formats::check(TextFormat::Identifier, text, &fix, faults).is_some(),
        NamePattern::Regex(regex) if !faults.admit_pattern(&text.key, text.at, regex.text()) => false,
        NamePattern::Regex(regex) => match regex.regex() {
            Ok(_) => true,
            Err(reason) => {
                let found = format!("`{}`: {}", text.value, reason.lines().last().unwrap_or_default());
                faults.value(text, &found, "a regular expression between slashes", &fix);
                false
            }
        },
    };
    is_valid.then_some(pattern)
}

/// `listed` has the patterns of the earlier blocks.
fn check_selected_tables(
    block: &Entry,
    selected: &TablePattern,
    protected: &ProtectedSchemas,
    listed: &mut BTreeSet<String>,
    faults: &mut FaultList,
) {
    let Some(schema) = block.text("schema") else { return };
    if matches!(selected.schema, NamePattern::Exact(_)) {
        check_user_schema(&schema, protected, faults);
    }
    if !listed.insert(selected.to_string()) {
        let name = block.text("table").unwrap_or(schema);
        let found = format!("duplicate table `{selected}`");
        faults.value(&name, &found, "each table listed once", "remove this [[tables]] entry");
    }
}

/// Returns the largest number of capture groups in the schema and table patterns.
fn capture_groups(selected: &TablePattern) -> usize {
    let groups = |name: &NamePattern| match name {
        NamePattern::Exact(_) => 0,
        NamePattern::Regex(regex) => regex.regex().map_or(0, |regex| regex.captures_len() - 1),
    };
    groups(&selected.schema).max(selected.table.as_ref().map_or(0, groups))
}

/// Checks `to`, in whose names `$1` refers to one of `groups` capture groups.
fn check_renaming(to: &Entry, groups: usize, protected: &ProtectedSchemas, faults: &mut FaultList) {
    for name in ["schema", "table"].iter().filter_map(|key| to.text(key)) {
        let mut numbers = name.value.split('$').skip(1).map(|rest| {
            let digits = rest.len() - rest.trim_start_matches(|c: char| c.is_ascii_digit()).len();
            rest[..digits].parse::<usize>().unwrap_or(0)
        });
        if let Some(number) = numbers.find(|number| *number > groups) {
            faults.value(
                &name,
                &format!("`${number}` in `{}`", name.value),
                &format!("a group number up to {groups}, the number of capture groups in the `schema` and `table` patterns"),
                "table = \"/orders_(.*)/\" with to = { table = \"o_$1\" }",
            );
        }
    }
    if let Some(schema) = to.text("schema") {
        check_user_schema(&schema, protected, faults);
    }
}

fn check_user_schema(schema: &Located<String>, protected: &ProtectedSchemas, faults: &mut FaultList) {
    if protected.contains(&schema.value) {
        let expected = "a user schema; system schemas and peer's own schemas are never replicated";
        faults.invalid_text(schema, expected, "schema = \"shop\"");
    }
}

fn check_added_column(name: &str, column: &Entry, faults: &mut FaultList) {
    const FIX: &str = "add = { shard = { from = \"schema\", origin = true } }";
    let Located { key, at, .. } = column.key_place();
    let name = Located {
        value: name.to_owned(),
        key,
        at,
    };
    formats::check(TextFormat::Identifier, &name, FIX, faults);
    if column.is("from", "commit-time") && column.is("origin", true) {
        let expected = "an origin that is the same for all rows of a table";
        faults.value(&name, "the commit time as an origin", expected, FIX);
    }
    if let Some(Located { value: text, .. }) = column.text("value")
        && (text.chars().count() > ADDED_TEXT_CHARS as usize || text.ends_with(' '))
    {
        let expected = format!("a value of at most {ADDED_TEXT_CHARS} characters, not ending in a space");
        faults.value(&name, &format!("`{}`", text.escape_debug()), &expected, "value = \"eu\"");
    }
}
