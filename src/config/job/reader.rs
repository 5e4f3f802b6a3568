//! Checks each value of a job file against its key, and reports every unknown, missing or invalid key with its position.
//!
//! A fault about a value of the wrong type never shows the value, which may be a password.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use itertools::Itertools;
use peer_replication::job::job_file::inline;
use peer_replication::job::{JobKey, KeyTable, KeyType};
use peer_replication::serialization::TextFormat;
use serde_json::{Value, json};
use toml::de::{DeArray, DeTable, DeValue};

use crate::config::fault_list::{FaultList, Located, Node};
use crate::config::job::entry::{Entry, EntryOffsets, EntryValue};
use crate::config::job::formats;
use crate::config::suggestion::suggest_keyword;

pub(super) fn read_file(file: &DeTable<'_>, faults: &mut FaultList) -> Entry {
    let keys = JobKey::root().table(None).expect("a job file is a table");
    let content = Reader {
        path: "",
        fix: "",
        faults,
    }
    .table(file, keys, None);
    Entry::new(String::new(), None, content)
}

/// Reads one value. `fix` is a line that sets the key correctly.
pub(super) fn read_value(node: &Node<'_>, key: &JobKey, path: &str, fix: &str, faults: &mut FaultList) -> EntryValue {
    Reader { path, fix, faults }.value(node, key)
}

/// Returns a valid value of a key, to show in a fault; `None` if the schema has none.
///
/// Users paste this value, so it is the default where that is meaningful. An example, such as `start = "now"`, may do something
/// that they did not ask for.
pub(super) fn sample_value(key: &JobKey) -> Option<Value> {
    let default = key.default.clone().filter(|default| *default != "");
    match key.types.first()? {
        KeyType::Integer(_) | KeyType::Text { .. } => default.or(key.example.clone()),
        KeyType::Keyword(keywords) => default.or(key.example.clone()).or(Some(json!(keywords[0]))),
        KeyType::Array { .. } if matches!(key.format, Some(TextFormat::SkippedKind)) => Some(json!([])),
        KeyType::Array { .. } => Some(json!([key.example.as_ref()?.get(0)?])),
        KeyType::Boolean => Some(json!(true)),
        KeyType::Quantity(_) | KeyType::Map(_) | KeyType::Table(_) => key.example.clone(),
    }
}

/// Reads the value of the key `path`.
struct Reader<'a> {
    path: &'a str,
    fix: &'a str,
    faults: &'a mut FaultList,
}

impl Reader<'_> {
    fn value(&mut self, node: &Node<'_>, key: &JobKey) -> EntryValue {
        let at = node.span().start;
        for key_type in &key.types {
            let scalar = match (key_type, node.get_ref()) {
                (KeyType::Table(_), DeValue::Table(table)) => {
                    let kind = table.get("kind").and_then(|kind| kind.get_ref().as_str());
                    return key
                        .table(kind)
                        .map_or(EntryValue::Invalid, |keys| self.table(table, keys, Some(at)));
                }
                (KeyType::Map(item), DeValue::Table(table)) => return self.map(table, item),
                (KeyType::Array { item, length, is_unique }, DeValue::Array(items)) => {
                    if !length.contains(&items.len()) {
                        self.report_length(at, items.len(), length);
                        return EntryValue::Invalid;
                    }
                    return self.array(items, item, *is_unique);
                }
                (KeyType::Boolean, DeValue::Boolean(flag)) => Some(json!(flag)),
                (KeyType::Integer(bounds), DeValue::Integer(number)) => {
                    let value = i64::from_str_radix(number.as_str(), number.radix()).ok();
                    self.accept(value.filter(|value| bounds.contains(value)), number, at, key)
                }
                (KeyType::Quantity(quantity), DeValue::Integer(number)) => {
                    self.accept(quantity.normalize(&number.to_string()), number, at, key)
                }
                (KeyType::Quantity(quantity), DeValue::String(text)) => self.accept(quantity.normalize(text), text, at, key),
                (KeyType::Text { may_be_empty: false }, DeValue::String(text)) if text.is_empty() => {
                    self.report(at, "an empty string", "a non-empty string");
                    None
                }
                (KeyType::Text { .. }, DeValue::String(text)) => self.text(text, at, key).map(Value::from),
                (KeyType::Keyword(keywords), DeValue::String(text)) => self.keyword(text, keywords, at, key),
                _ => continue,
            };
            return scalar.map_or(EntryValue::Invalid, EntryValue::Scalar);
        }
        let lacks_brackets = node.get_ref().is_str() && key.item().is_some_and(|item| item.table(None).is_none());
        let fix = if lacks_brackets {
            "enclose the value in square brackets"
        } else {
            self.fix
        };
        self.faults.wrong_type(self.path, node, &expected(key), fix);
        EntryValue::Invalid
    }

    /// Returns `value`, or reports `written` as invalid if there is none.
    fn accept(
        &mut self,
        value: Option<impl Into<Value>>,
        written: impl std::fmt::Display,
        at: usize,
        key: &JobKey,
    ) -> Option<Value> {
        if value.is_none() {
            self.report(at, &format!("`{written}`"), &expected(key));
        }
        value.map(Into::into)
    }

    fn text(&mut self, text: &str, at: usize, key: &JobKey) -> Option<String> {
        let text = Located {
            value: text.to_owned(),
            key: self.path.to_owned(),
            at,
        };
        match key.format {
            Some(format) => formats::check(format, &text, self.fix, self.faults),
            None => Some(text.value),
        }
    }

    fn keyword(&mut self, text: &str, keywords: &[String], at: usize, key: &JobKey) -> Option<Value> {
        let word = self.text(text, at, key)?;
        if keywords.contains(&word) {
            return Some(word.into());
        }
        let fix = match suggest_keyword(&word, &keywords.iter().map(String::as_str).collect_vec()) {
            Some(keyword) => format!("did you mean `{keyword}`?"),
            // The default may be the opposite of what was meant.
            None => "use one of the expected values".to_owned(),
        };
        self.faults
            .value_at(self.path, at, &format!("`{}`", word.escape_debug()), &expected(key), &fix);
        None
    }

    fn array(&mut self, items: &DeArray<'_>, key: &JobKey, is_unique: bool) -> EntryValue {
        let mut entries: Vec<Entry> = Vec::new();
        for (index, item) in items.iter().enumerate() {
            let path = format!("{}[{}]", self.path, index + 1);
            let entry = read_entry(item, item.span().start, key, path, self.fix, self.faults);
            if is_unique
                && let Some(text) = entry.as_text()
                && entries.iter().any(|earlier| earlier.scalar() == entry.scalar())
            {
                self.faults
                    .invalid_escaped(&text, "each value listed once", "remove this duplicate");
            }
            entries.push(entry);
        }
        EntryValue::Array(entries)
    }

    fn map(&mut self, table: &DeTable<'_>, key: &JobKey) -> EntryValue {
        let mut entries = BTreeMap::new();
        for (name, node) in table {
            let path = self.path_of(name.get_ref());
            let entry = read_entry(node, name.span().start, key, path, self.fix, self.faults);
            entries.insert(name.get_ref().to_string(), entry);
        }
        EntryValue::Table {
            entries,
            is_complete: true,
        }
    }

    /// `at` is the position of the table; `None` for the file itself, and for a required table that it lacks.
    fn table(&mut self, table: &DeTable<'_>, keys: &KeyTable, at: Option<usize>) -> EntryValue {
        let mut entries = BTreeMap::new();
        for (name, node) in table {
            let name_at = name.span().start;
            let name = name.get_ref().to_string();
            let path = self.path_of(&name);
            if let Some(key) = keys.keys.get(&name) {
                let fix = self.fix_for(&name, key);
                entries.insert(name, read_entry(node, name_at, key, path, &fix, self.faults));
            } else {
                self.faults
                    .unknown(&path, name_at, &keys.keys.keys().map(String::as_str).collect_vec());
            }
        }
        let mut is_complete = self.has_one_choice(&entries, keys, at);
        for (name, key) in keys.keys.iter().filter(|(_, key)| key.is_required) {
            let entry = entries.entry(name.clone()).or_insert_with(|| self.missing(name, key, at));
            is_complete &= entry.is_valid();
        }
        EntryValue::Table { entries, is_complete }
    }

    /// Reports a missing key. For a missing table, it reports the keys that the table needs.
    fn missing(&mut self, name: &str, key: &JobKey, at: Option<usize>) -> Entry {
        let path = self.path_of(name);
        let fix = self.fix_for(name, key);
        let content = if let Some(keys) = key.table(None) {
            Reader {
                path: &path,
                fix: &fix,
                faults: self.faults,
            }
            .table(&DeTable::new(), keys, None)
        } else {
            self.faults.missing(&path, at, &expected(key), &fix);
            EntryValue::Invalid
        };
        Entry::new(path, None, content)
    }

    /// Returns whether a table that has a choice of keys has exactly one, with valid values.
    fn has_one_choice(&mut self, entries: &BTreeMap<String, Entry>, keys: &KeyTable, at: Option<usize>) -> bool {
        if keys.choices.is_empty() {
            return true;
        }
        let present = keys
            .choices
            .iter()
            .flatten()
            .filter(|name| entries.contains_key(*name))
            .collect_vec();
        if keys.choices.iter().any(|choice| choice.iter().eq(present.iter().copied())) {
            return present.iter().all(|name| entries[*name].is_valid());
        }
        let is_begun = |choice: &&Vec<String>| !present.is_empty() && present.iter().all(|name| choice.contains(name));
        let found = match keys.choices.iter().find(is_begun) {
            Some(choice) => {
                let mut missing = choice.iter().filter(|name| !entries.contains_key(*name));
                format!("`{}` without `{}`", present.iter().join("`, `"), missing.join("`, `"))
            }
            None => format!("{} of these keys", present.len()),
        };
        self.report(
            at.unwrap_or_default(),
            &found,
            &format!("exactly one of {}", list_choices(keys)),
        );
        false
    }

    fn report_length(&mut self, at: usize, actual: usize, length: &RangeInclusive<usize>) {
        let found = match actual {
            0 => "an empty list".to_owned(),
            _ => format!("{actual} values"),
        };
        let expected = match (length.start(), *length.end()) {
            (1, usize::MAX) => "at least one value".to_owned(),
            (min, usize::MAX) => format!("at least {min} values"),
            (min, max) => format!("{min} to {max} values"),
        };
        self.report(at, &found, &expected);
    }

    fn report(&mut self, at: usize, found: &str, expected: &str) {
        self.faults.value_at(self.path, at, found, expected, self.fix);
    }

    fn path_of(&self, name: &str) -> String {
        match self.path {
            "" => name.to_owned(),
            table => format!("{table}.{name}"),
        }
    }

    /// Returns a line that sets the key `name` of this table.
    fn fix_for(&self, name: &str, key: &JobKey) -> String {
        match sample_value(key) {
            Some(value) => format!("{name} = {}", inline(&value)),
            None if key.item().is_some() => format!("[[{}]]", self.path_of(name)),
            None if key.table(None).is_some() => format!("[{}]", self.path_of(name)),
            None => self.fix.to_owned(),
        }
    }
}

fn read_entry(node: &Node<'_>, key_at: usize, key: &JobKey, path: String, fix: &str, faults: &mut FaultList) -> Entry {
    let content = read_value(node, key, &path, fix, faults);
    let position = EntryOffsets {
        key: key_at,
        value: node.span().start,
    };
    Entry::new(path, Some(position), content)
}

/// Describes the values of a key, for the `expected` field of a fault.
fn expected(key: &JobKey) -> String {
    let describe = |key_type: &KeyType| match key_type {
        KeyType::Boolean => "true or false".to_owned(),
        KeyType::Integer(bounds) => match (*bounds.start(), *bounds.end()) {
            (i64::MIN, i64::MAX) => "a whole number".to_owned(),
            (min, i64::MAX) => format!("a whole number of at least {min}"),
            (min, max) => format!("a whole number from {min} to {max}"),
        },
        KeyType::Quantity(quantity) => quantity.expected(),
        KeyType::Text { .. } => "a string".to_owned(),
        KeyType::Keyword(keywords) if keywords.len() == 1 => format!("\"{}\"", keywords[0]),
        KeyType::Keyword(keywords) => format!("one of {}", keywords.join(", ")),
        KeyType::Array { item, .. } if item.table(None).is_some() => "an array of tables".to_owned(),
        KeyType::Array { .. } => "an array of strings".to_owned(),
        KeyType::Table(table) if !table.choices.is_empty() => format!("a table with {}", list_choices(table)),
        KeyType::Table(table) if table.keys.len() == 1 => format!("a table with `{}`", table.keys.keys().join("")),
        KeyType::Table(_) | KeyType::Map(_) => "a table".to_owned(),
    };
    key.types.iter().map(describe).unique().join(", or ")
}

/// Lists the choices of a table, as in "`gtid`, `file` with `position` or `time`".
fn list_choices(table: &KeyTable) -> String {
    let choices = table
        .choices
        .iter()
        .map(|choice| format!("`{}`", choice.join("` with `")))
        .collect_vec();
    match choices.split_last() {
        Some((last, others)) if !others.is_empty() => format!("{} or {last}", others.join(", ")),
        _ => choices.concat(),
    }
}
