//! A TOML document as a tree that records the position of every key and value, together with a list of faults.
//!
//! `config::cluster` reads its keys through `Section`. Each getter records a fault instead of failing, so that
//! one pass finds all faults. This module does not interpret the keys. Diagnostics never include the values of secret keys.

use std::collections::BTreeMap;

use peer_replication::text::{SIZE_FORM, format_size, parse_size};
use toml::de::{DeTable, DeValue};

use crate::config::fault_list::{Codes, FaultList, Located, Node};

/// Parses TOML text. Syntax errors are recorded as faults, and the part that could be parsed is still returned.
pub(crate) fn parse<'a>(text: &'a str, codes: Codes) -> (DeTable<'a>, FaultList) {
    let mut faults = FaultList::new(text, codes);
    let (table, errors) = DeTable::parse_recoverable(text);
    for error in errors {
        let at = error.span().map_or(text.len(), |span| span.start);
        faults.syntax(at, error.message());
    }
    (table.into_inner(), faults)
}

pub(crate) struct Section<'t, 'a> {
    path: String,
    at: Option<usize>,
    table: Option<&'t DeTable<'a>>,
}

impl<'t, 'a> Section<'t, 'a> {
    /// Opens the top-level table, and reports keys that are not in `known`.
    pub(crate) fn root(table: &'t DeTable<'a>, known: &[&str], faults: &mut FaultList) -> Self {
        Self::open(String::new(), None, Some(table), known, faults)
    }

    fn open(path: String, at: Option<usize>, table: Option<&'t DeTable<'a>>, known: &[&str], faults: &mut FaultList) -> Self {
        let section = Self { path, at, table };
        for (key, _) in section.table.into_iter().flat_map(DeTable::iter) {
            if !known.contains(&key.get_ref().as_ref()) {
                faults.unknown(&section.full_key(key.get_ref()), key.span().start, known);
            }
        }
        section
    }

    /// Opens a subtable. A missing table is treated as empty.
    pub(crate) fn section(&self, key: &str, known: &[&str], faults: &mut FaultList) -> Self {
        let path = self.full_key(key);
        match self.node(key) {
            None => Self::open(path, None, None, known, faults),
            Some(node) => Self::new(path, node, known, faults),
        }
    }

    /// Opens each subtable of a table with user-defined keys, and returns it with its name and position.
    pub(crate) fn named_sections(&self, key: &str, known: &[&str], faults: &mut FaultList) -> Vec<(Located<String>, Self)> {
        let Some(node) = self.node(key) else { return Vec::new() };
        let path = self.full_key(key);
        let fix = format!("[{path}.NAME]");
        let expected = format!("a table for each name, `{fix}`");
        let Some(tables) = node.get_ref().as_table() else {
            faults.wrong_type(&path, node, &expected, &fix);
            return Vec::new();
        };
        let mut sections = Vec::new();
        for (name, item) in tables.iter() {
            let value = name.get_ref().to_string();
            let at = name.span().start;
            let key = format!("{path}.{value}");
            match item.get_ref().as_table() {
                Some(table) => {
                    let section = Self::open(key.clone(), Some(at), Some(table), known, faults);
                    sections.push((Located { value, key, at }, section));
                }
                None => faults.wrong_type(&key, item, &expected, &fix),
            }
        }
        sections
    }

    /// Opens a node that must be a table.
    pub(crate) fn new(path: String, node: &'t Node<'a>, known: &[&str], faults: &mut FaultList) -> Self {
        let table = node.get_ref().as_table();
        if table.is_none() {
            faults.wrong_type(&path, node, "a table", &format!("[{path}]"));
        }
        Self::open(path, Some(node.span().start), table, known, faults)
    }

    pub(crate) fn full_key(&self, key: &str) -> String {
        if self.path.is_empty() {
            key.to_owned()
        } else {
            format!("{}.{key}", self.path)
        }
    }

    pub(crate) fn node(&self, key: &str) -> Option<&'t Node<'a>> {
        self.table?.get(key)
    }

    /// Returns the byte offset of the key, as opposed to that of its value.
    pub(crate) fn key_at(&self, key: &str) -> Option<usize> {
        self.table?.get_key_value(key).map(|(key, _)| key.span().start)
    }

    /// Reads a string. `example` is a valid value to show in errors.
    pub(crate) fn text(&self, key: &str, example: &str, faults: &mut FaultList) -> Option<Located<String>> {
        let fix = format!("{key} = \"{example}\"");
        self.text_of(key, self.node(key)?, &fix, faults)
    }

    /// Reads a node that must be a string.
    fn text_of(&self, key: &str, node: &Node<'_>, fix: &str, faults: &mut FaultList) -> Option<Located<String>> {
        let Some(text) = node.get_ref().as_str() else {
            faults.wrong_type(&self.full_key(key), node, "a string", fix);
            return None;
        };
        Some(self.found(key, node, text.to_owned()))
    }

    /// Reads an optional string, which must not be empty.
    pub(crate) fn non_empty_text(&self, key: &str, example: &str, faults: &mut FaultList) -> Option<Located<String>> {
        self.node(key)?;
        self.required_text(key, example, faults)
    }

    /// Reads a required string, which must not be empty.
    pub(crate) fn required_text(&self, key: &str, example: &str, faults: &mut FaultList) -> Option<Located<String>> {
        let fix = format!("{key} = \"{example}\"");
        if self.node(key).is_none() {
            faults.missing(&self.full_key(key), self.at, "a string", &fix);
            return None;
        }
        let found = self.text(key, example, faults)?;
        if found.value.is_empty() {
            faults.value(&found, "an empty string", "a non-empty string", &fix);
            return None;
        }
        Some(found)
    }

    pub(crate) fn number(&self, key: &str, bounds: (u64, u64), example: u64, faults: &mut FaultList) -> Option<Located<u64>> {
        let node = self.node(key)?;
        let fix = format!("{key} = {example}");
        let expected = format!("a whole number from {} to {}", bounds.0, bounds.1);
        let Some(number) = node.get_ref().as_integer() else {
            faults.wrong_type(&self.full_key(key), node, &expected, &fix);
            return None;
        };
        match i128::from_str_radix(number.as_str(), number.radix())
            .ok()
            .and_then(|n| u64::try_from(n).ok())
        {
            Some(value) if (bounds.0..=bounds.1).contains(&value) => Some(self.found(key, node, value)),
            _ => {
                faults.value(&self.found(key, node, ()), &format!("`{number}`"), &expected, &fix);
                None
            }
        }
    }

    /// Reads a value such as a size, rate or time, using `parse`. A TOML integer is converted to text before it is parsed.
    pub(crate) fn unit<T>(
        &self,
        key: &str,
        parse: impl Fn(&str) -> Option<T>,
        expected: &str,
        example: &str,
        faults: &mut FaultList,
    ) -> Option<Located<T>> {
        let node = self.node(key)?;
        let fix = format!("{key} = \"{example}\"");
        let text = match node.get_ref() {
            DeValue::String(text) => text.to_string(),
            DeValue::Integer(number) => number.to_string(),
            _ => {
                faults.wrong_type(&self.full_key(key), node, expected, &fix);
                return None;
            }
        };
        let value = parse(&text);
        if value.is_none() {
            faults.value(&self.found(key, node, ()), &format!("`{text}`"), expected, &fix);
        }
        value.map(|value| self.found(key, node, value))
    }

    /// Reads a size in bytes within `bounds`.
    pub(crate) fn size(&self, key: &str, bounds: (u64, u64), example: &str, faults: &mut FaultList) -> Option<u64> {
        let expected = format!("{SIZE_FORM}, from {} to {}", format_size(bounds.0), format_size(bounds.1));
        let parse = |text: &str| parse_size(text).filter(|bytes| (bounds.0..=bounds.1).contains(bytes));
        self.unit(key, parse, &expected, example, faults).map(|found| found.value)
    }

    pub(crate) fn word(&self, key: &str, words: &[&str], faults: &mut FaultList) -> Option<Located<String>> {
        let found = self.text(key, words[0], faults)?;
        if words.contains(&found.value.as_str()) {
            return Some(found);
        }
        let expected = format!("one of {}", words.join(", "));
        faults.invalid_text(&found, &expected, &format!("{key} = \"{}\"", words[0]));
        None
    }

    /// Reads a list of strings, and reports each element of another type.
    pub(crate) fn texts(&self, key: &str, example: &str, faults: &mut FaultList) -> Option<Vec<Located<String>>> {
        let node = self.node(key)?;
        let fix = format!("{key} = [\"{example}\"]");
        let Some(items) = node.get_ref().as_array() else {
            faults.wrong_type(&self.full_key(key), node, "an array of strings", &fix);
            return None;
        };
        let mut texts = Vec::new();
        for (at, item) in items.iter().enumerate() {
            let name = format!("{key}[{}]", at + 1);
            texts.extend(self.text_of(&name, item, &fix, faults));
        }
        Some(texts)
    }

    pub(crate) fn text_map(&self, key: &str, example: &str, faults: &mut FaultList) -> Option<BTreeMap<String, Located<String>>> {
        let node = self.node(key)?;
        let fix = format!("{key} = {example}");
        let Some(table) = node.get_ref().as_table() else {
            faults.wrong_type(&self.full_key(key), node, "a table of strings", &fix);
            return None;
        };
        let mut map = BTreeMap::new();
        for (name, item) in table.iter() {
            let full = format!("{key}.{}", name.get_ref());
            let text = self.text_of(&full, item, &fix, faults);
            map.extend(text.map(|text| (name.get_ref().to_string(), text)));
        }
        Some(map)
    }

    /// Wraps `value` with the key and the position of `node`.
    pub(crate) fn found<T>(&self, key: &str, node: &Node<'_>, value: T) -> Located<T> {
        Located {
            value,
            key: self.full_key(key),
            at: node.span().start,
        }
    }
}
