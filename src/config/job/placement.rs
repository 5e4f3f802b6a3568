//! Rules for `[[constraint]]`, `[[affinity]]` and `[[spread]]` at one level of a job file: the job, its source or its sink.

use std::collections::BTreeSet;

use itertools::Itertools;
use peer_cluster::placement::constraint::{self, CONSTRAINTS_MAX};
use peer_replication::diagnostic::Diagnostic;
use peer_replication::job::{Constraint, OPERATORS};

use crate::config::fault_list::FaultList;
use crate::config::job::entry::Entry;

pub(super) fn check(level: &Entry, faults: &mut FaultList) {
    for block in limited_blocks(level, "constraint", faults) {
        if let Some(condition) = read_condition(block, faults) {
            report(block, constraint::check(&condition), faults);
        }
    }
    for block in limited_blocks(level, "affinity", faults) {
        if let Some(weight) = block.get("weight").filter(|_| block.is("weight", 0)) {
            faults.value(
                &weight.place(),
                "`0`",
                "a nonzero whole number from -100 to 100",
                "weight = 50",
            );
        }
        if let Some(condition) = read_condition(block, faults) {
            report(block, constraint::check_affinity(&condition), faults);
        }
    }
    for block in limited_blocks(level, "spread", faults) {
        check_spread_attribute(block, faults);
        check_spread_targets(block, faults);
    }
}

/// Returns the blocks under `key`. If there are too many, it reports a fault and returns no blocks, so that no time is spent
/// compiling their regular expressions.
fn limited_blocks<'a>(level: &'a Entry, key: &str, faults: &mut FaultList) -> &'a [Entry] {
    let blocks = level.items(key);
    match level.get(key) {
        Some(list) if blocks.len() > CONSTRAINTS_MAX => {
            let expected = format!("at most {CONSTRAINTS_MAX} of them");
            let fix = "combine several values in one constraint with `regexp` or `set_contains_any`";
            faults.value(&list.key_place(), &blocks.len().to_string(), &expected, fix);
            &[]
        }
        _ => blocks,
    }
}

fn report(block: &Entry, found: impl IntoIterator<Item = Diagnostic>, faults: &mut FaultList) {
    for fault in found {
        faults.add_external(block.place().at, block.path(), fault);
    }
}

/// Reads the condition of a constraint or affinity, in short or long form; `None` if it cannot be compiled.
fn read_condition(block: &Entry, faults: &mut FaultList) -> Option<Constraint> {
    let short_forms = block.entries().filter(|(name, _)| OPERATORS.contains(&name.as_str()));
    let short_forms = short_forms.sorted_by_key(|(_, entry)| entry.at()).collect_vec();
    let is_well_formed = match short_forms[..] {
        [] => true,
        [(operator, operand)] => check_short_form(block, operator, operand, faults),
        [(first, _), (second, _), ..] => {
            refuse_together(block, second, first, faults);
            return None;
        }
    };
    let needs_attribute =
        !block.has("distinct_hosts") && !block.is("operator", "distinct_hosts") && !block.has("distinct_property");
    if needs_attribute && !block.has("attribute") && block.is_valid() {
        let key = format!("{}.attribute", block.path());
        faults.missing(&key, block.at(), "a string", "attribute = \"${node.datacenter}\"");
        return None;
    }
    if !is_well_formed || block.entries().any(|(name, entry)| name != "weight" && !entry.is_valid()) {
        return None;
    }
    let condition: Constraint = block.deserialize()?;
    let is_admitted = condition.operator != "regexp" || faults.admit_pattern(block.path(), block.place().at, &condition.value);
    is_admitted.then_some(condition)
}

/// Checks a condition such as `version = ">= 1"`, and returns whether its operand is valid.
fn check_short_form(block: &Entry, operator: &str, operand: &Entry, faults: &mut FaultList) -> bool {
    // The operand of `distinct_property` is the attribute, and that of any other operator is the value.
    let replaced = if operator == "distinct_property" {
        "attribute"
    } else {
        "value"
    };
    for key in ["operator", replaced] {
        refuse_together(block, key, operator, faults);
    }
    let opposite = match operator {
        "is_set" => "is_not_set",
        "is_not_set" => "is_set",
        _ => return true,
    };
    let is_negated = block.is(operator, false);
    if is_negated {
        faults.value(&operand.place(), "`false`", "`true`", &format!("{opposite} = true"));
    }
    !is_negated
}

/// Reports `key` if the block has it, because the short form `operator` already says what it would.
fn refuse_together(block: &Entry, key: &str, operator: &str, faults: &mut FaultList) {
    if let Some(entry) = block.get(key) {
        faults.value(
            &entry.key_place(),
            &format!("`{key}` together with `{operator}`"),
            "one operator in each block",
            "move one operator to a separate block",
        );
    }
}

fn check_spread_attribute(block: &Entry, faults: &mut FaultList) {
    let Some(attribute) = block.text("attribute") else { return };
    if attribute.value.starts_with("${") && attribute.value.ends_with('}') {
        let shown = Constraint {
            attribute: attribute.value.clone(),
            operator: "spread".into(),
            value: String::new(),
        };
        report(block, constraint::check_name(&shown, &attribute.value), faults);
    } else {
        let found = format!("`{}`, a literal", attribute.value);
        faults.value(&attribute, &found, "a variable in `${…}`", "attribute = \"${meta.rack}\"");
    }
}

fn check_spread_targets(block: &Entry, faults: &mut FaultList) {
    let mut values = BTreeSet::new();
    let mut total = 0;
    for target in block.items("target") {
        let (Some(value), Some(share)) = (target.text("value"), target.get("percent")) else {
            continue;
        };
        let Some(percent) = share.deserialize::<u64>() else { continue };
        if !values.insert(value.value.clone()) {
            let found = format!("duplicate value `{}`", value.value);
            faults.value(&value, &found, "each value listed once", "remove this target");
        }
        if total <= 100 && total + percent > 100 {
            let found = format!("a total of {}", total + percent);
            faults.value(
                &share.place(),
                &found,
                "a total of at most 100",
                &format!("percent = {}", 100 - total),
            );
        }
        total += percent;
    }
}

#[cfg(test)]
#[path = "placement_tests.rs"]
mod tests;
