//! Placement rules: `[[constraint]]`, `[[affinity]]` and `[[spread]]` at one level of job.toml.
//!
//! Called by `config::job` for the job, its source and its sink. It accepts Nomad's short forms (`version = ">= 1"`) as well as
//! `operator` and `value`. `peer_cluster::placement::constraint` defines what the tests mean.

use peer_cluster::placement::constraint::{CONSTRAINTS_MAX, check, check_affinity, check_name};
use peer_replication::job::{Affinity, Constraint, Preferences, Spread, SpreadTarget};
use toml::de::DeValue;

use crate::config::document::Section;
use crate::config::fault_list::FaultList;

/// Operators that have a short form, in which the operator is the key and its operand is the value: `version = ">= 1"`.
const SHORT_FORMS: [&str; 10] = [
    "version",
    "semver",
    "regexp",
    "set_contains",
    "set_contains_all",
    "set_contains_any",
    "is_set",
    "is_not_set",
    "distinct_hosts",
    "distinct_property",
];
/// Default weight of an affinity or spread, as in Nomad.
const WEIGHT: i32 = 50;

/// Reads the constraints of one level, and reports each invalid constraint.
pub(crate) fn constraints(section: &Section<'_, '_>, faults: &mut FaultList) -> Vec<Constraint> {
    let blocks = limited_blocks(
        section,
        "constraint",
        section.sections("constraint", &keys(&[]), faults),
        faults,
    );
    let mut list = Vec::new();
    for block in &blocks {
        let Some(constraint) = condition(block, faults) else {
            continue;
        };
        note(block, check(&constraint), faults);
        list.push(constraint);
    }
    list
}

pub(crate) fn preferences(section: &Section<'_, '_>, faults: &mut FaultList) -> Preferences {
    let mut wishes = Preferences::default();
    let affinities = section.sections("affinity", &keys(&["weight"]), faults);
    for block in limited_blocks(section, "affinity", affinities, faults) {
        let weight = affinity_weight(&block, faults);
        let Some(test) = condition(&block, faults) else { continue };
        note(&block, check_affinity(&test), faults);
        wishes.affinities.push(Affinity { test, weight });
    }
    let spreads = section.sections("spread", &["attribute", "weight", "target"], faults);
    for block in limited_blocks(section, "spread", spreads, faults) {
        wishes.spreads.extend(spread(&block, faults));
    }
    wishes
}

/// Enforces the limit on the number of blocks under `key`. If there are too many, it reports a fault and returns no blocks, so
/// that no time is spent compiling their regular expressions.
fn limited_blocks<'t, 'a>(
    section: &Section<'t, 'a>,
    key: &str,
    blocks: Vec<Section<'t, 'a>>,
    faults: &mut FaultList,
) -> Vec<Section<'t, 'a>> {
    if blocks.len() <= CONSTRAINTS_MAX {
        return blocks;
    }
    let at = section.key_at(key).unwrap_or_default();
    let found = blocks.len().to_string();
    let expected = format!("at most {CONSTRAINTS_MAX} of them");
    let fix = "combine several values in one constraint with `regexp` or `set_contains_any`";
    faults.value_at(&section.full_key(key), at, &found, &expected, fix);
    Vec::new()
}

fn keys(more: &[&'static str]) -> Vec<&'static str> {
    ["attribute", "operator", "value"]
        .iter()
        .chain(&SHORT_FORMS)
        .chain(more)
        .copied()
        .collect()
}

fn note(block: &Section<'_, '_>, found: Vec<peer_replication::diagnostic::Fault>, faults: &mut FaultList) {
    let (key, at) = block.location();
    for fault in found {
        faults.add_external(at.unwrap_or_default(), &key, fault);
    }
}

/// Reads the condition of a constraint or affinity, in short or long form; `None` if it is invalid.
fn condition(block: &Section<'_, '_>, faults: &mut FaultList) -> Option<Constraint> {
    let short: Vec<&'static str> = SHORT_FORMS.into_iter().filter(|key| block.node(key).is_some()).collect();
    let constraint = match short[..] {
        [] => long_form(block, faults),
        [key] => short_form(block, key, faults),
        [first, second, ..] => {
            let found = format!("`{second}` together with `{first}`");
            duplicate_operator(block, second, &found, faults);
            None
        }
    }?;
    let (key, at) = block.location();
    let is_admitted = constraint.operator != "regexp" || faults.admit_pattern(&key, at.unwrap_or_default(), &constraint.value);
    is_admitted.then_some(constraint)
}

/// Reports a block that has two operators.
fn duplicate_operator(block: &Section<'_, '_>, key: &str, found: &str, faults: &mut FaultList) {
    let at = block.key_at(key).unwrap_or_default();
    faults.value_at(
        &block.full_key(key),
        at,
        found,
        "one operator in each block",
        "move one operator to a separate block",
    );
}

fn long_form(block: &Section<'_, '_>, faults: &mut FaultList) -> Option<Constraint> {
    let operator = block.text("operator", "=", faults);
    let has_bad_operator = block.node("operator").is_some() && operator.is_none();
    let operator = operator.map_or_else(|| "=".to_owned(), |found| found.value);
    let attribute = attribute(block, &operator, faults);
    let value = value(block, "value", faults);
    let attribute = attribute?;
    let value = value?;
    (!has_bad_operator).then_some(Constraint {
        attribute,
        operator,
        value,
    })
}

fn short_form(block: &Section<'_, '_>, key: &'static str, faults: &mut FaultList) -> Option<Constraint> {
    let takes_value = key == "distinct_property";
    for crowd in ["operator", "value"].into_iter().filter(|word| block.node(word).is_some()) {
        if !(takes_value && crowd == "value") {
            duplicate_operator(block, crowd, &format!("`{crowd}` together with `{key}`"), faults);
        }
    }
    let (attribute, value) = match key {
        "is_set" | "is_not_set" => (attribute(block, key, faults), boolean_operator(block, key, faults)),
        "distinct_hosts" => (attribute(block, key, faults), value(block, key, faults)),
        "distinct_property" => {
            let name = block.required_text(key, "${meta.rack}", faults).map(|found| found.value);
            if block.node("attribute").is_some() {
                duplicate_operator(block, "attribute", "`attribute` together with `distinct_property`", faults);
            }
            (name, value(block, "value", faults))
        }
        _ => (attribute(block, key, faults), value(block, key, faults)),
    };
    Some(Constraint {
        attribute: attribute?,
        operator: key.to_owned(),
        value: value?,
    })
}

/// Reads `attribute`, which every operator except `distinct_hosts` requires.
fn attribute(block: &Section<'_, '_>, operator: &str, faults: &mut FaultList) -> Option<String> {
    if operator == "distinct_hosts" && block.node("attribute").is_none() {
        return Some(String::new());
    }
    let found = block.required_text("attribute", "${node.datacenter}", faults);
    found.map(|found| found.value)
}

/// Reads a boolean operator such as `is_set = true`. `false` is refused, because the negation is a separate operator.
fn boolean_operator(block: &Section<'_, '_>, key: &str, faults: &mut FaultList) -> Option<String> {
    let found = block.flag(key, faults)?;
    if found.value {
        return Some(String::new());
    }
    let opposite = if key == "is_set" { "is_not_set" } else { "is_set" };
    faults.value(&found, "`false`", "`true`", &format!("{opposite} = true"));
    None
}

/// Reads a string, integer or boolean as text. A missing value is returned as an empty string.
fn value(block: &Section<'_, '_>, key: &str, faults: &mut FaultList) -> Option<String> {
    let Some(node) = block.node(key) else {
        return Some(String::new());
    };
    match node.get_ref() {
        DeValue::String(text) => Some(text.to_string()),
        DeValue::Integer(number) => Some(number.to_string()),
        DeValue::Boolean(flag) => Some(flag.to_string()),
        _ => {
            faults.wrong_type(&block.full_key(key), node, "a string", &format!("{key} = \"shanghai\""));
            None
        }
    }
}

fn affinity_weight(block: &Section<'_, '_>, faults: &mut FaultList) -> i32 {
    const EXPECTED: &str = "a nonzero whole number from -100 to 100";
    let Some(node) = block.node("weight") else { return WEIGHT };
    let Some(number) = node.get_ref().as_integer() else {
        faults.wrong_type(&block.full_key("weight"), node, EXPECTED, "weight = 50");
        return WEIGHT;
    };
    match i32::from_str_radix(number.as_str(), number.radix()) {
        Ok(weight) if weight != 0 && (-100..=100).contains(&weight) => weight,
        _ => {
            let place = block.found("weight", node, ());
            faults.value(&place, &format!("`{number}`"), EXPECTED, "weight = 50");
            WEIGHT
        }
    }
}

fn spread(block: &Section<'_, '_>, faults: &mut FaultList) -> Option<Spread> {
    let attribute = block.required_text("attribute", "${meta.rack}", faults);
    let weight = block.number("weight", (1, 100), 50, faults).map_or(50, |found| found.value);
    let targets = targets(block, faults);
    let attribute = attribute?;
    if attribute.value.starts_with("${") && attribute.value.ends_with('}') {
        let shown = Constraint {
            attribute: attribute.value.clone(),
            operator: "spread".into(),
            value: String::new(),
        };
        note(block, check_name(&shown, &attribute.value).into_iter().collect(), faults);
    } else {
        let found = format!("`{}`, a literal", attribute.value);
        faults.value(&attribute, &found, "a variable in `${…}`", "attribute = \"${meta.rack}\"");
    }
    Some(Spread {
        attribute: attribute.value,
        weight: u32::try_from(weight).expect("the bounds were checked"),
        targets,
    })
}

fn targets(block: &Section<'_, '_>, faults: &mut FaultList) -> Vec<SpreadTarget> {
    let mut targets: Vec<SpreadTarget> = Vec::new();
    let mut percent_sum = 0;
    for target in block.sections("target", &["value", "percent"], faults) {
        let value = target.required_text("value", "shanghai", faults);
        if target.node("percent").is_none() && target.is_present() {
            let at = target.location().1;
            faults.missing(
                &target.full_key("percent"),
                at,
                "a whole number from 0 to 100",
                "percent = 50",
            );
        }
        let percent = target.number("percent", (0, 100), 50, faults);
        let (Some(value), Some(percent)) = (value, percent) else {
            continue;
        };
        if targets.iter().any(|known| known.value == value.value) {
            let found = format!("duplicate value `{}`", value.value);
            faults.value(&value, &found, "each value listed once", "remove this target");
        }
        percent_sum += percent.value;
        if percent_sum > 100 && percent_sum - percent.value <= 100 {
            let fix = format!("percent = {}", percent.value - (percent_sum - 100));
            faults.value(&percent, &format!("a total of {percent_sum}"), "a total of at most 100", &fix);
        }
        targets.push(SpreadTarget {
            value: value.value,
            percent: u32::try_from(percent.value).expect("the bounds were checked"),
        });
    }
    targets
}

#[cfg(test)]
#[path = "job_placement_tests.rs"]
mod tests;
