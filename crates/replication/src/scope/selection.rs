//! Which source tables a job replicates, and how each is mapped to the target.
//!
//! The selection is part of the job's spec. It is resolved against the source's actual tables when the task
//! starts (`peer_mysql::source::tables`) and for `peer plan`. This module does no I/O. Columns are mapped by
//! `scope::table_map`.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::LazyLock;

use peer_schema::sql::name::{TableName, is_helper_table};
use peer_schema::table::{Mask, RowKind, combined_masks};
use serde::{Deserialize, Serialize};

use crate::diagnostic::error_code::ErrorCode;
use crate::diagnostic::{Action, Diagnostic, Diagnostics};
use crate::scope::fan_in::collisions;
use crate::scope::matcher::Matcher;
use crate::scope::name_regex::NameRegex;
use crate::scope::online_tool::{base_tables, is_working_table};
use crate::scope::pattern::{NamePattern, TablePattern};
use crate::scope::rule::{SelectedTable, TableRule};

/// Schemas that belong to the server: never replicated.
pub const SYSTEM_SCHEMAS: [&str; 4] = ["mysql", "information_schema", "performance_schema", "sys"];

/// Maximum number of patterns in a job, including excludes, to bound memory (an estimate). A job that needs more can combine
/// names in one pattern, such as `/a|b/`.
pub const NAME_PATTERNS_MAX: usize = 200;

/// A job's table rules and excludes. If there are no rules and the job spec lists no tables by exact name, every table
/// outside the system schemas is selected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    /// Rules in job file order. The first rule that matches a table applies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<TableRule>,
    /// Tables that are excluded even if a rule matches them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub excludes: Vec<TablePattern>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skip: Vec<RowKind>,
    /// The selections that updates have replaced, oldest first, while their masks still apply
    /// (docs/algorithms/transforms.md#updates). Always empty in a job's spec.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former: Vec<FormerSelection>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerSelection {
    pub exact: Vec<TableName>,
    pub selection: Selection,
}

impl Selection {
    /// Compiles every pattern in advance. This can take several seconds in the worst case, so do not call it on a thread that
    /// must stay responsive.
    ///
    /// # Errors
    /// A pattern cannot be compiled, or there are too many.
    pub fn compile(&self) -> Result<(), Diagnostics> {
        let which = self.rules.iter().map(|rule| &rule.which).chain(&self.excludes);
        let patterns = which.clone().flat_map(|which| [Some(&which.schema), which.table.as_ref()]);
        let count = patterns
            .flatten()
            .filter(|name| matches!(name, NamePattern::Regex(_)))
            .count();
        if count > NAME_PATTERNS_MAX {
            return Err(too_many_patterns(count).into());
        }
        which.map(matcher).try_for_each(|matcher| matcher.map(drop))?;
        self.former.iter().try_for_each(|former| former.selection.compile())
    }

    /// Returns the masks that the former selections have for a table; `None` if they do not select it, or mask it as its rule does.
    pub(crate) fn former_masks(&self, table: &SelectedTable) -> Option<BTreeMap<String, Mask>> {
        let rules = (self.former.iter()).filter_map(|former| choose_one(&former.exact, &former.selection, &table.name)?.rule);
        let masks = rules.map(|rule| rule.transforms.mask).reduce(combined_masks)?;
        (masks != table.rule.as_ref()?.transforms.mask).then_some(masks)
    }

    /// Returns the names of the secrets that the rules' masks use, without duplicates.
    pub fn mask_secrets(&self) -> BTreeSet<&str> {
        self.rules.iter().flat_map(|rule| rule.transforms.secrets()).collect()
    }

    pub fn is_empty(&self) -> bool {
        self.rules.is_empty() && self.excludes.is_empty() && self.skip.is_empty() && self.former.is_empty()
    }
}

/// Adds to a fault about masks that former masks may be its cause. Its new code lets `peer resync` leave the job's position.
pub(crate) fn blame_former_masks(fault: Diagnostic) -> Diagnostic {
    if !matches!(fault.code, ErrorCode::InvalidTransform | ErrorCode::MaskAtRisk) {
        return fault;
    }

    Diagnostic {
        code: ErrorCode::InvalidTransform,
        fix: fault
            .fix
            .note("The previous masks still apply to the backlog, which only `peer resync` skips."),
        ..fault
    }
}

pub fn too_many_patterns(count: usize) -> Diagnostic {
    Diagnostic::new(
        ErrorCode::TooManyPatterns,
        "patterns in [[tables]] and [[exclude]]",
        count.to_string(),
        format!("at most {NAME_PATTERNS_MAX} in one job"),
        "combine several names in one pattern, as in table = \"/a|b|tmp_.*/\", or split the job",
    )
}

/// Whether a rule that selects no table is an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EmptyRules {
    /// The rule is rejected. Used for a job that ends after its copy, because such a job would never see a table that is
    /// created later.
    Refused,
    /// Allowed. Used for a job that streams changes, because a matching table may be created later.
    Accepted,
}

/// Selects the job's tables from `found`, the tables that exist on a server. A pattern skips working tables. A table listed by exact name is included even if
/// it does not exist; the error is reported later, when its definition is read.
///
/// # Errors
/// A pattern is invalid, two tables collide on the target, or `empty` is `Refused` and a rule selects no table.
pub fn choose(
    exact: &[TableName],
    selection: &Selection,
    found: &[TableName],
    empty: EmptyRules,
) -> Result<Vec<SelectedTable>, Diagnostics> {
    let rules = rules_of(exact, selection);
    let excludes: Vec<Matcher<'_>> = selection.excludes.iter().map(matcher).collect::<Result<_, _>>()?;
    let is_excluded = |name: &TableName| excludes.iter().any(|exclude| exclude.captures(name).is_some());
    let mut chosen = Vec::new();
    let mut faults = Vec::new();
    let mut taken = HashSet::new();
    let existing: HashSet<&TableName> = found.iter().collect();
    for rule in rules.iter() {
        let matcher = matcher(&rule.which)?;
        let candidates: Vec<TableName> = match matcher.exact() {
            Some(name) => vec![name],
            None => found.to_vec(),
        };
        let mut is_of_use = false;
        for name in candidates {
            let Some(groups) = matcher.captures(&name) else { continue };
            let is_skipped = !names_table(rule) && is_working_table(&name, |base| existing.contains(base));
            if is_skipped || is_excluded(&name) || !may_select(selection, &rules, rule, &name) {
                continue;
            }
            is_of_use = true;
            if !taken.insert(name.clone()) {
                continue;
            }
            let to = groups.renamed(&name, &rule.to);
            chosen.push(SelectedTable {
                to,
                name,
                rule: Some(rule.clone()),
                apart: Vec::new(),
            });
        }
        if !is_of_use && empty == EmptyRules::Refused {
            faults.push(Diagnostic::new(
                ErrorCode::NoTableSelected,
                format!("tables {}", rule.which),
                "no matching table on the source (excluded tables do not count)",
                "at least one table",
                Action::edit_job("correct the names in [[tables]] and [[exclude]]"),
            ));
        }
    }
    faults.extend(collisions(&mut chosen));
    Diagnostics(faults).or(chosen)
}

/// Returns the rules that match none of the chosen tables.
pub fn unused_rules(exact: &[TableName], selection: &Selection, chosen: &[SelectedTable]) -> Vec<TablePattern> {
    let is_used = |which: &TablePattern| {
        Matcher::new(which).is_ok_and(|matcher| chosen.iter().any(|table| matcher.captures(&table.name).is_some()))
    };
    rules_of(exact, selection)
        .iter()
        .map(|rule| rule.which.clone())
        .filter(|which| !is_used(which))
        .collect()
}

/// Returns how a table with this name is replicated; `None` if the job does not select it. If the name is that of a working table, the
/// caller must still find out whether it is one (`SelectedTable::may_be_working_table`).
pub fn choose_one(exact: &[TableName], selection: &Selection, name: &TableName) -> Option<SelectedTable> {
    if is_excluded(selection, name) {
        return None;
    }
    let rules = rules_of(exact, selection);
    let rule = (rules.iter()).find(|rule| fits(&rule.which, name) && may_select(selection, &rules, rule, name))?;
    let to = Matcher::new(&rule.which).ok()?.captures(name)?.renamed(name, &rule.to);
    Some(SelectedTable {
        name: name.clone(),
        to,
        rule: Some(rule.clone()),
        apart: Vec::new(),
    })
}

/// Returns the source tables that the job writes to `target`; empty if a pattern may select others, which only the source knows.
pub(crate) fn source_names(exact: &[TableName], selection: &Selection, target: &TableName) -> Vec<TableName> {
    let mut candidates = vec![target.clone()];
    for rule in selection.rules.iter().filter(|rule| !rule.to.is_empty()) {
        candidates.push(match (&rule.which.schema, &rule.which.table) {
            (NamePattern::Exact(schema), Some(NamePattern::Exact(table))) => TableName::new(schema, table),
            (NamePattern::Exact(schema), _) if rule.to.table.is_none() => TableName::new(schema, &target.table),
            _ => return Vec::new(),
        });
    }
    candidates.sort();
    candidates.dedup();
    candidates.retain(|name| choose_one(exact, selection, name).is_some_and(|chosen| chosen.to == *target));
    candidates
}

/// Whether only a pattern of the job matches the table, and its name is that of a working table.
pub fn matches_working_name(exact: &[TableName], selection: &Selection, name: &TableName) -> bool {
    if !is_helper_table(&name.table) || is_excluded(selection, name) {
        return false;
    }
    let rules = rules_of(exact, selection);
    let matching: Vec<&TableRule> = rules.iter().filter(|rule| fits(&rule.which, name)).collect();
    !matching.is_empty() && !matching.into_iter().any(names_table)
}

pub(super) fn fits(pattern: &TablePattern, name: &TableName) -> bool {
    Matcher::new(pattern).is_ok_and(|matcher| matcher.captures(name).is_some())
}

fn is_excluded(selection: &Selection, name: &TableName) -> bool {
    SYSTEM_SCHEMAS.contains(&name.schema.as_str()) || selection.excludes.iter().any(|exclude| fits(exclude, name))
}

fn names_table(rule: &TableRule) -> bool {
    matches!(rule.which.table, Some(NamePattern::Exact(_)))
}

/// Whether `rule`, which matches the name, may select the table. A table that is named like a working table may hold the rows of its
/// base table, so a pattern selects it only if that reveals no more than the job would of the base table.
fn may_select(selection: &Selection, rules: &[TableRule], rule: &TableRule, name: &TableName) -> bool {
    if names_table(rule) || !needs_exact_name(name) {
        return true;
    }
    let is_named = rules.iter().any(|other| names_table(other) && fits(&other.which, name));
    let has_masks = rules.iter().any(|other| !other.transforms.mask.is_empty());
    let has_same_rule =
        |base: &TableName| !is_excluded(selection, base) && rules.iter().find(|other| fits(&other.which, base)) == Some(rule);
    let bases = base_tables(name);
    !is_named && !has_masks && !bases.is_empty() && bases.iter().all(has_same_rule)
}

/// Whether only its exact name is certain to select the table. That applies to pt-table-checksum's table, and to the names of working
/// tables.
pub fn needs_exact_name(name: &TableName) -> bool {
    name.schema == "percona" && name.table == "checksums" || is_helper_table(&name.table)
}

fn matcher(pattern: &TablePattern) -> Result<Matcher<'_>, Diagnostics> {
    Matcher::new(pattern).map_err(|bad| {
        Diagnostics(vec![Diagnostic::new(
            ErrorCode::NoTableSelected,
            format!("pattern `/{}/`", bad.pattern),
            bad.reason,
            "a regular expression",
            "correct the pattern in the job file",
        )])
    })
}

/// Returns the target schemas that are known without querying the source.
pub fn target_schemas(exact: &[TableName], selection: &Selection) -> BTreeSet<String> {
    let of_rule = |rule: &TableRule| match (&rule.to.schema, &rule.which.schema) {
        (Some(name), _) => (!name.contains('$')).then(|| name.clone()),
        (None, NamePattern::Exact(name)) => Some(name.clone()),
        (None, NamePattern::Regex(_)) => None,
    };
    let rules = selection.rules.iter().filter_map(of_rule);
    exact.iter().map(|name| name.schema.clone()).chain(rules).collect()
}

/// Returns the selection as a list of rules, with exact tables expressed as rules. If the job names no tables, the result matches
/// every table.
pub fn rules_of<'a>(exact: &[TableName], selection: &'a Selection) -> Cow<'a, [TableRule]> {
    if !selection.rules.is_empty() {
        return Cow::Borrowed(&selection.rules);
    }
    if exact.is_empty() {
        static EVERY_NAME: LazyLock<NameRegex> = LazyLock::new(|| NameRegex::new(".*"));
        let schema = NamePattern::Regex(EVERY_NAME.clone());
        return Cow::Owned(vec![TableRule::plain(TablePattern { schema, table: None })]);
    }
    Cow::Owned(exact.iter().map(TableRule::exact).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scope::pattern::Renaming;

    fn name(text: &str) -> TableName {
        let (schema, table) = text.split_once('.').expect("schema.table");
        TableName::new(schema, table)
    }

    fn pattern(text: &str) -> TablePattern {
        let (schema, table) = text.split_once(' ').map_or((text, None), |(s, t)| (s, Some(t)));
        TablePattern {
            schema: NamePattern::from(schema.to_owned()),
            table: table.map(|table| NamePattern::from(table.to_owned())),
        }
    }

    fn rule(which: &str, schema: Option<&str>, table: Option<&str>) -> TableRule {
        TableRule {
            to: Renaming {
                schema: schema.map(str::to_owned),
                table: table.map(str::to_owned),
                ..Renaming::default()
            },
            ..TableRule::plain(pattern(which))
        }
    }

    #[test]
    fn source_names_are_listed_only_if_all_are_known() {
        let names = |rules: Vec<TableRule>| {
            let selection = Selection {
                rules,
                ..Selection::default()
            };
            source_names(&[], &selection, &name("dr.t"))
        };
        assert_eq!(names(Vec::new()), [name("dr.t")]);
        assert_eq!(names(vec![rule("shop", Some("dr"), None)]), [name("shop.t")]);
        let shard = |which| rule(which, Some("dr"), Some("t"));
        assert_eq!(
            names(vec![shard("shop a"), shard("shop b")]),
            [name("shop.a"), name("shop.b")]
        );
        assert_eq!(names(vec![shard("shop a"), shard("shop /b.*/")]), []);
    }

    fn chosen(rules: Vec<TableRule>, excludes: &[&str]) -> Result<Vec<String>, String> {
        let found: Vec<TableName> = ["shop.orders", "shop.orders_2", "shop._tmp_1", "shop_old.orders", "crm.people"]
            .map(name)
            .into();
        let selection = Selection {
            rules,
            excludes: excludes.iter().map(|text| pattern(text)).collect(),
            skip: Vec::new(),
            ..Selection::default()
        };
        let chosen = choose(&[], &selection, &found, EmptyRules::Refused).map_err(|faults| faults.to_string())?;
        Ok(chosen.iter().map(|table| format!("{} -> {}", table.name, table.to)).collect())
    }

    #[test]
    fn default_selection_includes_all_but_excluded_tables() {
        let all = chosen(vec![], &["shop /_tmp_.*/", "shop_old"]).expect("chooses");
        assert_eq!(
            all,
            [
                "shop.orders -> shop.orders",
                "shop.orders_2 -> shop.orders_2",
                "crm.people -> crm.people"
            ]
        );
    }

    #[test]
    fn pattern_matches_whole_name() {
        let found = chosen(vec![rule("shop /orders/", None, None)], &[]);
        assert_eq!(found, Ok(vec!["shop.orders -> shop.orders".to_owned()]));
        let found = chosen(vec![rule("/shop/ /a|orders/", None, None)], &[]);
        assert_eq!(found, Ok(vec!["shop.orders -> shop.orders".to_owned()]));
    }

    #[test]
    fn capture_groups_expand_in_target_names() {
        let rules = vec![
            rule("shop /orders_(\\d+)/", Some("s$1"), Some("o_$1_x$")),
            rule("/(sh)op(.*)/", Some("$1$2"), None),
        ];
        let found = chosen(rules, &["shop /_tmp.*/"]).expect("chooses");
        assert_eq!(
            found,
            [
                "shop.orders_2 -> s2.o_2_x$",
                "shop.orders -> sh.orders",
                "shop_old.orders -> sh_old.orders"
            ]
        );
    }

    #[test]
    fn target_collision_names_both_sources() {
        let text = chosen(vec![rule("/shop.*/ orders", Some("shop"), None)], &[]).expect_err("refused");
        assert!(
            text.contains("PEER1122") && text.contains("shop.orders and shop_old.orders"),
            "{text}"
        );
    }

    #[test]
    fn shared_target_needs_merge_or_disjoint_keys() {
        let merged = TableRule {
            merge: true,
            ..rule("/shop.*/ orders", Some("shop"), None)
        };
        assert_eq!(chosen(vec![merged], &[]).map(|all| all.len()), Ok(2));
        let part = |which: &str, filter: &str| TableRule {
            filter: Some(filter.to_owned()),
            ..rule(which, Some("shop"), Some("all"))
        };
        let low = part("shop orders", "id < 10");
        let high = part("shop_old orders", "id >= 10");
        assert_eq!(chosen(vec![low.clone(), high], &[]).map(|all| all.len()), Ok(2));
        let text = chosen(vec![low, part("shop_old orders", "id >= 9")], &[]).expect_err("refused");
        assert!(text.contains("PEER1122") && text.contains("merge = true"), "{text}");
    }

    #[test]
    fn unused_rule_is_rejected() {
        let text = chosen(vec![rule("shop /x.*/", None, None)], &[]).expect_err("refused");
        assert!(text.contains("PEER1121") && text.contains("shop./x.*/"), "{text}");
        let text = chosen(vec![rule("shop orders", None, None)], &["shop /o.*/"]).expect_err("refused");
        assert!(text.contains("PEER1121"), "{text}");
    }

    #[test]
    fn pattern_skips_a_working_table_only_while_its_base_table_exists() {
        let found = ["shop.t", "shop._t_gho", "shop._t_old", "shop._u_old"].map(name);
        let of = |rules: Vec<TableRule>, excludes: &[&str]| {
            let selection = Selection {
                rules,
                excludes: excludes.iter().copied().map(pattern).collect(),
                ..Selection::default()
            };
            let chosen = choose(&[], &selection, &found, EmptyRules::Accepted).expect("chooses");
            let names: Vec<&str> = chosen.iter().map(|table| table.name.table.as_str()).collect();
            names.join(" ")
        };
        let all = || rule("shop /.*/", None, None);
        assert_eq!(of(vec![], &[]), "t _u_old");
        assert_eq!(of(vec![all(), rule("shop _t_old", None, None)], &[]), "t _u_old _t_old");
        // The table may be a copy of one that the job excludes, or sends differently.
        assert_eq!(of(vec![all()], &["shop u"]), "t");
        assert_eq!(of(vec![rule("shop u", None, None), all()], &[]), "u t");
    }

    #[test]
    fn selection_round_trips_through_json() {
        let selection = Selection {
            rules: vec![rule("shop /a/", Some("b"), None), rule("shop", None, None)],
            excludes: vec![pattern("/x/ y")],
            skip: vec![RowKind::Delete],
            ..Selection::default()
        };
        let json = serde_json::to_string(&selection).expect("writes");
        assert!(
            json.contains(r#""schema":"shop","table":"/a/","to":{"schema":"b"}"#),
            "{json}"
        );
        assert_eq!(serde_json::from_str::<Selection>(&json).expect("reads"), selection);
    }
}
