//! `add`, `mask` and `on_delete` of a `[[tables]]` entry. Only the source can tell whether they fit the table.

use std::collections::BTreeMap;

use peer_flow::login::secrets::{NAME_FORM, is_name};
use peer_schema::table::{ADDED_TEXT_CHARS, AddedColumn, AddedFrom, AddedValue, Constant, Mask, OnDelete, Transforms};

use crate::config::document::Section;
use crate::config::fault_list::{FaultList, Located};
use crate::config::identifier::check_identifier;

const ADD_EXAMPLE: &str = "add = { shard = { from = \"schema\", origin = true } }";
const MASK_EXAMPLE: &str = "mask = { email = { hash = { secret = \"pii\" } }, phone = { keep_last = 4 } }";

pub(crate) fn transforms(block: &Section<'_, '_>, faults: &mut FaultList) -> Transforms {
    let mut add = BTreeMap::new();
    for (name, section) in block.named_sections("add", &["value", "from", "origin"], faults) {
        check_identifier(&name, ADD_EXAMPLE, faults);
        add.extend(added_column(&name, &section, faults).map(|column| (name.value, column)));
    }
    let names = block.node("mask").and_then(|node| node.get_ref().as_table());
    let names: Vec<&str> = names.into_iter().flatten().map(|(name, _)| name.get_ref().as_ref()).collect();
    let masks = block.section("mask", &names, faults);
    let mask = names
        .iter()
        .filter_map(|name| Some(((*name).to_owned(), mask(&masks, name, faults)?)));
    Transforms {
        add,
        mask: mask.collect(),
        on_delete: on_delete(block, faults).unwrap_or_default(),
    }
}

fn added_column(name: &Located<String>, section: &Section<'_, '_>, faults: &mut FaultList) -> Option<AddedColumn> {
    let choices = [
        ("schema", AddedFrom::Schema),
        ("table", AddedFrom::Table),
        ("commit-time", AddedFrom::CommitTime),
    ];
    let value = match only_key(name, section, &["value", "from"], ADD_EXAMPLE, faults)? {
        "value" => AddedValue::Value(constant(section, faults)?),
        _ => AddedValue::From(section.choice("from", &choices, faults)?),
    };
    let is_origin = section.flag_or("origin", false, faults);
    match &value {
        AddedValue::From(AddedFrom::CommitTime) if is_origin => {
            let expected = "an origin that is the same for all rows of a table";
            faults.value(name, "the commit time as an origin", expected, ADD_EXAMPLE);
        }
        AddedValue::Value(Constant::Text(text)) if text.chars().count() > ADDED_TEXT_CHARS as usize || text.ends_with(' ') => {
            let expected = format!("a value of at most {ADDED_TEXT_CHARS} characters, not ending in a space");
            faults.value(name, &format!("`{}`", text.escape_debug()), &expected, "value = \"eu\"");
        }
        _ => {}
    }
    Some(AddedColumn { value, is_origin })
}

fn mask(masks: &Section<'_, '_>, column: &str, faults: &mut FaultList) -> Option<Mask> {
    let node = masks.node(column)?;
    let place = masks.found(column, node, ());
    let kinds = ["value", "keep_last", "hash"];
    match node.get_ref().as_str() {
        Some("null") => return Some(Mask::Null),
        Some(other) => {
            let expected = "\"null\", or a table with `value`, `keep_last` or `hash`";
            faults.value(&place, &format!("`{}`", other.escape_debug()), expected, MASK_EXAMPLE);
            return None;
        }
        None => {}
    }
    let section = masks.section(column, &kinds, faults);
    match only_key(&place, &section, &kinds, MASK_EXAMPLE, faults)? {
        "value" => constant(&section, faults).map(Mask::Value),
        "keep_last" => {
            let count = section.number("keep_last", (1, 255), 4, faults)?;
            Some(Mask::KeepLast(count.value as u16))
        }
        _ if section.node("hash")?.get_ref().as_table().is_none() => {
            // The value is not shown, because it may be the key itself.
            faults.value(&place, "a `hash` that names no secret", "the name of a secret", MASK_EXAMPLE);
            None
        }
        _ => {
            let secret = section
                .section("hash", &["secret"], faults)
                .required_text("secret", "pii", faults)?;
            if !is_name(&secret.value) {
                faults.invalid_text(&secret, NAME_FORM, MASK_EXAMPLE);
            }
            Some(Mask::Hash { secret: secret.value })
        }
    }
}

fn on_delete(block: &Section<'_, '_>, faults: &mut FaultList) -> Option<OnDelete> {
    const EXAMPLE: &str = "on_delete = { set = \"deleted_at\" }";
    let node = block.node("on_delete")?;
    match node.get_ref().as_str() {
        Some("apply") => Some(OnDelete::Apply),
        Some("skip") => Some(OnDelete::Skip),
        Some(other) => {
            let expected = "\"apply\", \"skip\", or a table that names the column to set";
            let place = block.found("on_delete", node, ());
            faults.value(&place, &format!("`{}`", other.escape_debug()), expected, EXAMPLE);
            None
        }
        None => {
            let column = block
                .section("on_delete", &["set"], faults)
                .required_text("set", "deleted_at", faults)?;
            check_identifier(&column, EXAMPLE, faults).then_some(OnDelete::Set(column.value))
        }
    }
}

/// Returns the one key of `keys` that the section has.
fn only_key<'k, T>(
    place: &Located<T>,
    section: &Section<'_, '_>,
    keys: &[&'k str],
    example: &str,
    faults: &mut FaultList,
) -> Option<&'k str> {
    let present: Vec<&str> = keys.iter().copied().filter(|key| section.node(key).is_some()).collect();
    if let [key] = present[..] {
        return Some(key);
    }
    let expected = format!("exactly one of `{}`", keys.join("`, `"));
    faults.value(place, &format!("{} of these keys", present.len()), &expected, example);
    None
}

fn constant(section: &Section<'_, '_>, faults: &mut FaultList) -> Option<Constant> {
    let node = section.node("value")?;
    let integer = node.get_ref().as_integer();
    if let Some(number) = integer.and_then(|number| i64::from_str_radix(number.as_str(), number.radix()).ok()) {
        return Some(Constant::Integer(number));
    }
    section.text("value", "eu", faults).map(|found| Constant::Text(found.value))
}
