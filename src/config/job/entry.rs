//! A value of a job file with its position, after it was checked against its key.
//!
//! The fault of an invalid value is already reported. Rules can see that its key is present, but cannot read it.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::config::fault_list::Located;

pub(super) struct Entry {
    /// The full key, such as `tables[2].to.schema`.
    path: String,
    /// The byte offsets of the key and of its value; `None` for the file itself, and for a required table that it lacks.
    position: Option<EntryOffsets>,
    content: EntryValue,
}

#[derive(Clone, Copy)]
pub(super) struct EntryOffsets {
    pub key: usize,
    pub value: usize,
}

pub(super) enum EntryValue {
    Invalid,
    /// A boolean, an integer or a string, spelled as in a job's document.
    Scalar(Value),
    Array(Vec<Entry>),
    Table {
        entries: BTreeMap<String, Entry>,
        /// Whether every key that the table needs is present and valid.
        is_complete: bool,
    },
}

impl Entry {
    pub(super) fn new(path: String, position: Option<EntryOffsets>, content: EntryValue) -> Self {
        Self { path, position, content }
    }

    pub(super) fn path(&self) -> &str {
        &self.path
    }

    /// Returns the byte offset of the value.
    pub(super) fn at(&self) -> Option<usize> {
        self.position.map(|position| position.value)
    }

    /// Returns the place of the value, for a fault.
    pub(super) fn place(&self) -> Located<()> {
        self.locate(())
    }

    /// Returns the place of the key, for a fault.
    pub(super) fn key_place(&self) -> Located<()> {
        Located {
            at: self.position.map_or(0, |position| position.key),
            ..self.place()
        }
    }

    fn locate<T>(&self, value: T) -> Located<T> {
        Located {
            value,
            key: self.path.clone(),
            at: self.at().unwrap_or_default(),
        }
    }

    pub(super) fn is_valid(&self) -> bool {
        !matches!(
            self.content,
            EntryValue::Invalid | EntryValue::Table { is_complete: false, .. }
        )
    }

    pub(super) fn scalar(&self) -> Option<&Value> {
        match &self.content {
            EntryValue::Scalar(value) => Some(value),
            _ => None,
        }
    }

    pub(super) fn as_text(&self) -> Option<Located<String>> {
        Some(self.locate(self.scalar()?.as_str()?.to_owned()))
    }

    /// Returns the keys of this table, valid or not.
    pub(super) fn entries(&self) -> impl Iterator<Item = (&String, &Self)> {
        self.as_table().into_iter().flatten()
    }

    fn as_table(&self) -> Option<&BTreeMap<String, Self>> {
        match &self.content {
            EntryValue::Table { entries, .. } => Some(entries),
            _ => None,
        }
    }

    /// Returns a key of this table, valid or not.
    pub(super) fn get(&self, name: &str) -> Option<&Self> {
        self.as_table()?.get(name)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// Returns the byte offset of a key of this table; 0 if it is absent.
    pub(super) fn key_at(&self, name: &str) -> usize {
        self.get(name).map_or(0, |entry| entry.key_place().at)
    }

    /// Whether a key of this table has this value.
    pub(super) fn is(&self, name: &str, value: impl Into<Value>) -> bool {
        self.get(name).and_then(Self::scalar) == Some(&value.into())
    }

    pub(super) fn text(&self, name: &str) -> Option<Located<String>> {
        self.get(name)?.as_text()
    }

    pub(super) fn table(&self, name: &str) -> Option<&Self> {
        self.get(name).filter(|entry| entry.as_table().is_some())
    }

    /// Returns the elements of an array in this table, valid or not.
    pub(super) fn items(&self, name: &str) -> &[Self] {
        match self.get(name).map(|entry| &entry.content) {
            Some(EntryValue::Array(items)) => items,
            _ => &[],
        }
    }

    /// Returns the value without its invalid parts; `None` if it is not valid itself.
    pub(super) fn to_json(&self) -> Option<Value> {
        match &self.content {
            EntryValue::Invalid | EntryValue::Table { is_complete: false, .. } => None,
            EntryValue::Scalar(value) => Some(value.clone()),
            EntryValue::Array(items) => Some(items.iter().filter_map(Self::to_json).collect()),
            EntryValue::Table { entries, .. } => {
                let valid = entries
                    .iter()
                    .filter_map(|(name, entry)| Some((name.clone(), entry.to_json()?)));
                Some(Value::Object(valid.collect()))
            }
        }
    }

    /// Reads this part of the spec. An invalid optional key has its default.
    pub(super) fn deserialize<T: DeserializeOwned>(&self) -> Option<T> {
        serde_json::from_value(self.to_json()?).ok()
    }
}
