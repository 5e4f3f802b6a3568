//! `[[tables]]`, `[[exclude]]` and `[filter]` of job.toml: which tables are replicated, and how they are mapped.
//!
//! Called by `config::job`. Tables that are named exactly and replicated unchanged stay a plain list; everything else becomes a
//! `Selection`. Only the source can tell whether the tables and columns exist.

use std::collections::{BTreeMap, BTreeSet};

use itertools::Itertools;
use peer_replication::scope::selection::{NAME_PATTERNS_MAX, Selection, too_many_patterns};
use peer_replication::scope::{NamePattern, ProtectedSchemas, Renaming, TablePattern, TableRule};
use peer_replication::stream::DdlKind;
use peer_schema::filter::FILTER_BYTES_MAX;
use peer_schema::filter::parse::parse;
use peer_schema::sql::name::TableName;
use peer_schema::table::RowKind;
use strum::VariantArray;

use crate::config::document::Section;
use crate::config::fault_list::{FaultList, Located};
use crate::config::identifier::check_identifier;
use crate::config::job_transforms::transforms;

/// Reads which tables the job replicates. The default is every table of the source.
pub(crate) fn table_selection(
    root: &Section<'_, '_>,
    meta_schema: &str,
    skip: Vec<RowKind>,
    faults: &mut FaultList,
) -> (Vec<TableName>, Selection) {
    let known = [
        "schema",
        "table",
        "where",
        "columns",
        "to",
        "merge",
        "add",
        "mask",
        "on_delete",
    ];
    let blocks = root.sections("tables", &known, faults);
    let exclude_blocks = root.sections("exclude", &["schema", "table"], faults);
    let patterns = patterns(&blocks) + patterns(&exclude_blocks);
    if patterns > NAME_PATTERNS_MAX {
        // There are too many patterns, so refuse the job before compiling any of them.
        faults.add_external(
            root.key_at("tables").unwrap_or_default(),
            "tables",
            too_many_patterns(patterns),
        );
        return (Vec::new(), Selection::default());
    }
    let mut seen = BTreeSet::new();
    let mut rules = Vec::new();
    for block in &blocks {
        let Some((rule, place)) = rule(block, meta_schema, faults) else {
            continue;
        };
        if !seen.insert(rule.which.to_string()) {
            let found = format!("duplicate table `{}`", rule.which);
            faults.value(&place, &found, "each table listed once", "remove this [[tables]] entry");
        }
        rules.push(rule);
    }
    let mut selection = Selection {
        rules: Vec::new(),
        excludes: excludes(&exclude_blocks, faults),
        skip,
        former: Vec::new(),
    };
    match rules.iter().map(plain).collect::<Option<Vec<_>>>() {
        Some(tables) => (tables, selection),
        None => {
            selection.rules = rules;
            (Vec::new(), selection)
        }
    }
}

/// How many patterns are written in these blocks.
fn patterns(blocks: &[Section<'_, '_>]) -> usize {
    let names = blocks.iter().flat_map(|block| ["schema", "table"].map(|key| block.node(key)));
    let texts = names.flatten().filter_map(|node| node.get_ref().as_str());
    texts
        .filter(|text| matches!(NamePattern::from((*text).to_owned()), NamePattern::Regex(_)))
        .count()
}

/// Returns the rule's table if the rule names it exactly and replicates it unchanged.
fn plain(rule: &TableRule) -> Option<TableName> {
    match (&rule.which.schema, rule.which.table.as_ref()?) {
        (NamePattern::Exact(schema), NamePattern::Exact(table)) if rule.is_plain() => {
            Some(TableName::new(schema.clone(), table.clone()))
        }
        _ => None,
    }
}

/// Reads one `[[tables]]` block. Also returns the position of the name that identifies the rule, for error messages.
fn rule(block: &Section<'_, '_>, meta_schema: &str, faults: &mut FaultList) -> Option<(TableRule, Located<()>)> {
    let which = table_selector(block, faults);
    if let Some(NameSelector { schema, .. }) = &which
        && let NamePattern::Exact(name) = &schema.value
    {
        refuse_reserved(schema, name, meta_schema, faults);
    }
    let filter = filter(block, faults);
    let columns = columns(block, faults);
    let groups = which.as_ref().map_or(usize::MAX, NameSelector::groups);
    let to = renaming(block, groups, meta_schema, faults);
    let transforms = transforms(block, faults);
    let which = which?;
    let place = which.place();
    let rule = TableRule {
        which: which.pattern(),
        filter,
        columns,
        to,
        merge: block.flag_or("merge", false, faults),
        transforms,
    };
    Some((rule, place))
}

/// `schema` and `table` of a block.
struct NameSelector {
    schema: Located<NamePattern>,
    table: Option<Located<NamePattern>>,
}

impl NameSelector {
    fn pattern(self) -> TablePattern {
        TablePattern {
            schema: self.schema.value,
            table: self.table.map(|found| found.value),
        }
    }

    fn place(&self) -> Located<()> {
        self.table.as_ref().unwrap_or(&self.schema).location()
    }

    /// Returns the largest number of capture groups in the schema and table patterns.
    fn groups(&self) -> usize {
        let groups = |found: &Located<NamePattern>| match &found.value {
            NamePattern::Exact(_) => 0,
            NamePattern::Regex(regex) => regex.regex().map_or(0, |regex| regex.captures_len() - 1),
        };
        groups(&self.schema).max(self.table.as_ref().map_or(0, groups))
    }
}

fn table_selector(block: &Section<'_, '_>, faults: &mut FaultList) -> Option<NameSelector> {
    let schema = block.required_text("schema", "shop", faults);
    let has_table = block.node("table").is_some();
    let table = block.non_empty_text("table", "orders", faults);
    let schema = schema.and_then(|found| pattern(found, faults));
    let table = table.and_then(|found| pattern(found, faults));
    if has_table && table.is_none() {
        return None;
    }
    Some(NameSelector { schema: schema?, table })
}

/// Parses an exact name, or a regular expression between slashes.
fn pattern(found: Located<String>, faults: &mut FaultList) -> Option<Located<NamePattern>> {
    let key = found.key.rsplit('.').next().unwrap_or_default();
    let fix = format!("{key} = \"orders\"");
    let pattern = NamePattern::from(found.value.clone());
    let is_valid = match &pattern {
        NamePattern::Exact(_) => check_identifier(&found, &fix, faults),
        NamePattern::Regex(regex) if !faults.admit_pattern(&found.key, found.at, regex.text()) => false,
        NamePattern::Regex(regex) => match regex.regex() {
            Ok(_) => true,
            Err(reason) => {
                let shown = format!("`{}`: {}", found.value, reason.lines().last().unwrap_or_default());
                faults.value(&found, &shown, "a regular expression between slashes", &fix);
                false
            }
        },
    };
    let Located { key, at, .. } = found;
    is_valid.then_some(Located { value: pattern, key, at })
}

/// Reads `where` and checks its syntax. Its columns are resolved later, on the source.
fn filter(block: &Section<'_, '_>, faults: &mut FaultList) -> Option<String> {
    let filter = block.non_empty_text("where", "id < 10", faults)?;
    let problem = if filter.value.len() > FILTER_BYTES_MAX {
        Some((
            format!("{} bytes", filter.value.len()),
            format!("at most {FILTER_BYTES_MAX} bytes"),
        ))
    } else {
        parse(&filter.value)
            .err()
            .map(|error| (format!("{} at character {}", error.found, error.at), error.expected))
    };
    if let Some((found, expected)) = problem {
        faults.value(&filter, &found, &expected, "where = \"id < 10 AND status <> 'draft'\"");
    }
    Some(filter.value)
}

fn columns(block: &Section<'_, '_>, faults: &mut FaultList) -> Vec<String> {
    let columns = block.texts("columns", "id", faults);
    if let (Some([]), Some(at)) = (columns.as_deref(), block.key_at("columns")) {
        faults.value_at(
            &block.full_key("columns"),
            at,
            "an empty list",
            "at least one column",
            "columns = [\"id\"]",
        );
    }
    columns.unwrap_or_default().into_iter().map(|found| found.value).collect()
}

/// Reads `to`, the names on the target. `groups` is the largest number of capture groups in the rule's patterns.
fn renaming(block: &Section<'_, '_>, groups: usize, meta_schema: &str, faults: &mut FaultList) -> Renaming {
    let to = block.section("to", &["schema", "table", "columns", "plain_columns"], faults);
    let schema = to.non_empty_text("schema", "shop_dr", faults).map(without_braces);
    let table = to.non_empty_text("table", "orders", faults).map(without_braces);
    for found in [&schema, &table].into_iter().flatten() {
        target_name(found, groups, faults);
    }
    if let Some(found) = &schema {
        refuse_reserved(found, &found.value, meta_schema, faults);
    }
    let columns = to.text_map("columns", "{ total = \"amount\" }", faults).unwrap_or_default();
    for found in columns.values() {
        check_identifier(found, "columns = { total = \"amount\" }", faults);
    }
    Renaming {
        schema: schema.map(|found| found.value),
        table: table.map(|found| found.value),
        columns: columns
            .into_iter()
            .map(|(name, found)| (name, found.value))
            .collect::<BTreeMap<_, _>>(),
        plain_columns: to
            .texts("plain_columns", "email_hash", faults)
            .unwrap_or_default()
            .into_iter()
            .map(|found| found.value)
            .collect(),
    }
}

/// Rewrites `${1}` as `$1`, unless a digit follows.
fn without_braces(mut found: Located<String>) -> Located<String> {
    let mut parts = found.value.split("${");
    let mut name = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.split_once('}') {
            Some((group, rest)) if group.parse::<u8>().is_ok() && !rest.starts_with(|c: char| c.is_ascii_digit()) => {
                name.extend(["$", group, rest])
            }
            _ => name.extend(["${", part]),
        }
    }
    found.value = name;
    found
}

/// Validates a target name, in which `$1` refers to a capture group of a pattern.
fn target_name(found: &Located<String>, groups: usize, faults: &mut FaultList) {
    if found.value.contains("${") {
        faults.invalid_text(
            found,
            "a capture group number such as $1, without braces and not followed by a digit",
            "to = { table = \"o_$1\" }",
        );
    }
    let mut numbers = found.value.split('$').skip(1).map(|rest| {
        let digits = rest.len() - rest.trim_start_matches(|c: char| c.is_ascii_digit()).len();
        rest[..digits].parse::<usize>().unwrap_or(0)
    });
    if let Some(number) = numbers.find(|number| *number > groups) {
        let shown = format!("`${number}` in `{}`", found.value);
        let expected =
            format!("a group number up to {groups}, the number of capture groups in the `schema` and `table` patterns");
        faults.value(
            found,
            &shown,
            &expected,
            "table = \"/orders_(.*)/\" with to = { table = \"o_$1\" }",
        );
    }
    check_identifier(found, "to = { schema = \"shop_dr\" }", faults);
}

fn excludes(blocks: &[Section<'_, '_>], faults: &mut FaultList) -> Vec<TablePattern> {
    let excludes = blocks.iter().filter_map(|block| table_selector(block, faults));
    excludes.map(NameSelector::pattern).collect()
}

/// Reads `filter.skip`. Returns the kinds of row change to skip, and the kinds of DDL to skip with their positions.
pub(crate) fn skipped(root: &Section<'_, '_>, faults: &mut FaultList) -> (Vec<RowKind>, Vec<(DdlKind, Located<String>)>) {
    let filter = root.section("filter", &["skip"], faults);
    let mut rows = Vec::new();
    let mut definitions = Vec::new();
    for kind in filter.texts("skip", "dml.delete", faults).unwrap_or_default() {
        let row_kind = match kind.value.as_str() {
            "dml.insert" => Some(RowKind::Insert),
            "dml.update" => Some(RowKind::Update),
            "dml.delete" => Some(RowKind::Delete),
            _ => None,
        };
        let ddl_kind = kind.value.strip_prefix("ddl.").and_then(|word| word.parse().ok());
        match (row_kind, ddl_kind) {
            (Some(row_kind), _) if rows.contains(&row_kind) => {}
            (Some(row_kind), _) => rows.push(row_kind),
            (None, Some(ddl_kind)) => definitions.push((ddl_kind, kind)),
            (None, None) => {
                let skippable = DdlKind::VARIANTS.iter().filter(|kind| kind.can_be_skipped());
                let words = skippable.map(|kind| format!("ddl.{}", kind.as_str())).join(", ");
                let expected = format!("dml.insert, dml.update, dml.delete, {words}");
                faults.invalid_text(&kind, &expected, "skip = [\"dml.delete\"]");
            }
        }
    }
    (rows, definitions)
}

fn refuse_reserved<T>(place: &Located<T>, schema: &str, meta_schema: &str, faults: &mut FaultList) {
    if ProtectedSchemas::for_job(meta_schema).contains(schema) {
        let expected = "a user schema; system schemas and peer's own schemas are never replicated";
        faults.value(place, &format!("`{schema}`"), expected, "schema = \"shop\"");
    }
}
