//! The keys of a job file as a typed tree, which is read once from the job file's schema.
//!
//! The parser, the printer, `peer set` and the comparison of two jobs walk this tree, so none of them has a list of keys.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::LazyLock;

use serde::Deserialize;
use serde_json::Value;

use crate::job::schema::json_schema;
use crate::serialization::quantity::Quantity;
use crate::serialization::text_format::TextFormat;

/// What a key of a job file accepts. An element of an array, or a value of a map, is a key too.
#[derive(Clone, Debug)]
pub struct JobKey {
    /// The alternatives, such as a string or a table.
    pub types: Vec<KeyType>,
    pub is_required: bool,
    /// `None` if the key has no default, or its default depends on other keys.
    pub default: Option<Value>,
    /// Whether the key is stored and printed even if it has its default.
    pub is_explicit: bool,
    pub example: Option<Value>,
    /// The syntax of a string value.
    pub format: Option<TextFormat>,
}

#[derive(Clone, Debug)]
pub enum KeyType {
    Boolean,
    Integer(RangeInclusive<i64>),
    Quantity(Quantity),
    Text {
        may_be_empty: bool,
    },
    Keyword(Vec<String>),
    Array {
        item: Box<JobKey>,
        length: RangeInclusive<usize>,
        is_unique: bool,
    },
    /// A table whose keys are names that the user chooses.
    Map(Box<JobKey>),
    Table(KeyTable),
}

/// A table with fixed keys.
#[derive(Clone, Debug, Default)]
pub struct KeyTable {
    pub keys: BTreeMap<String, JobKey>,
    /// Groups of keys, of which the table must have exactly one. Empty if the table has no such choice.
    pub choices: Vec<Vec<String>>,
    /// The value of `kind` that selects this table, if the key has several.
    pub(crate) kind: Option<String>,
}

impl JobKey {
    /// Returns the key whose value is the whole job file.
    pub fn root() -> &'static Self {
        static ROOT: LazyLock<JobKey> = LazyLock::new(|| {
            let schema = json_schema();
            read_key(&schema, &schema, None)
        });
        &ROOT
    }

    /// Returns the key with a dotted path such as `link.rate`, for any kind of sink.
    pub fn find(path: &str) -> Option<&'static Self> {
        (path.split('.')).try_fold(Self::root(), |key, name| key.tables().find_map(|table| table.keys.get(name)))
    }

    pub fn tables(&self) -> impl Iterator<Item = &KeyTable> {
        self.types.iter().filter_map(|key_type| match key_type {
            KeyType::Table(table) => Some(table),
            _ => None,
        })
    }

    /// Returns the keys of a table whose `kind` has this value; `None` if this key is never a table with fixed keys.
    pub fn table(&self, kind: Option<&str>) -> Option<&KeyTable> {
        let selected = self.tables().find(|table| table.kind.as_deref() == kind);
        selected.or(self.tables().next())
    }

    /// Returns the key of each element; `None` if this key is not an array.
    pub fn item(&self) -> Option<&Self> {
        self.types.iter().find_map(|key_type| match key_type {
            KeyType::Array { item, .. } => Some(&**item),
            _ => None,
        })
    }

    /// Returns the key of each value; `None` if this key is not a map.
    pub(crate) fn map_value(&self) -> Option<&Self> {
        self.types.iter().find_map(|key_type| match key_type {
            KeyType::Map(value) => Some(&**value),
            _ => None,
        })
    }

    /// Whether every string that the key accepts is a keyword.
    pub(crate) fn has_only_keywords(&self) -> bool {
        let is_free_text = |key_type: &KeyType| matches!(key_type, KeyType::Text { .. } | KeyType::Quantity(_));
        self.types.iter().any(|key_type| matches!(key_type, KeyType::Keyword(_))) && !self.types.iter().any(is_free_text)
    }

    /// Whether the key is a table whose absence means the same as an empty table, such as `[link]`.
    pub(crate) fn is_optional_section(&self) -> bool {
        matches!(&self.types[..], [KeyType::Table(table)] if table.keys.values().all(|key| !key.is_required))
    }

    pub(crate) fn is_quantity(&self) -> bool {
        matches!(self.types[..], [KeyType::Quantity(_)])
    }
}

/// Reads the schema `node`, which is part of `schema`. `format` is that of the enclosing array or map.
///
/// # Panics
/// The schema uses a construct that job files do not support. Every test that reads a job file detects this.
fn read_key(schema: &Value, node: &Value, format: Option<TextFormat>) -> JobKey {
    let own_format = node
        .get("x-format")
        .map(|name| TextFormat::deserialize(name).expect("a known format"));
    let format = own_format.or(format);
    JobKey {
        types: merge_alternatives(read_types(schema, node, format)),
        is_required: false,
        default: node.get("default").cloned(),
        is_explicit: node["x-explicit"] == true,
        example: node["examples"].get(0).cloned(),
        format,
    }
}

fn read_types(schema: &Value, node: &Value, format: Option<TextFormat>) -> Vec<KeyType> {
    if let Some(reference) = node["$ref"].as_str() {
        let definition = schema.pointer(reference.trim_start_matches('#')).expect("a defined type");
        return read_types(schema, definition, format);
    }
    if let Some(keys) = node["properties"].as_object() {
        let required = strings(&node["required"]);
        let read = |(name, key): (&String, &Value)| {
            let is_required = required.contains(name);
            (
                name.clone(),
                JobKey {
                    is_required,
                    ..read_key(schema, key, None)
                },
            )
        };
        let choices = node["oneOf"].as_array().into_iter().flatten();
        return vec![KeyType::Table(KeyTable {
            keys: keys.iter().map(read).collect(),
            choices: choices.map(|choice| strings(&choice["required"])).collect(),
            kind: node["properties"]["kind"]["enum"][0].as_str().map(str::to_owned),
        })];
    }
    if let Some(alternatives) = node["anyOf"].as_array().or(node["oneOf"].as_array()) {
        return alternatives
            .iter()
            .flat_map(|node| read_types(schema, node, format))
            .collect();
    }
    if let Some(quantity) = node.get("x-quantity") {
        return vec![KeyType::Quantity(Quantity::deserialize(quantity).expect("a quantity"))];
    }
    if let Some(keywords) = node.get("enum").or(node.get("const")) {
        return vec![KeyType::Keyword(strings(keywords))];
    }
    let length = |keyword: &str| node[keyword].as_u64().and_then(|length| usize::try_from(length).ok());
    vec![match node["type"].as_str() {
        Some("boolean") => KeyType::Boolean,
        Some("integer") => {
            KeyType::Integer(node["minimum"].as_i64().unwrap_or(i64::MIN)..=node["maximum"].as_i64().unwrap_or(i64::MAX))
        }
        Some("string") => KeyType::Text {
            may_be_empty: length("minLength").is_none(),
        },
        Some("array") => KeyType::Array {
            item: Box::new(read_key(schema, &node["items"], format)),
            length: length("minItems").unwrap_or(0)..=length("maxItems").unwrap_or(usize::MAX),
            is_unique: node["uniqueItems"] == true,
        },
        Some("object") => KeyType::Map(Box::new(read_key(schema, &node["additionalProperties"], format))),
        _ => panic!("a job file cannot have a key of this type: {node}"),
    }]
}

/// Combines the alternatives that the type of a value cannot tell apart: all lists of keywords, and all tables without a `kind`.
fn merge_alternatives(types: Vec<KeyType>) -> Vec<KeyType> {
    let mut merged = Vec::new();
    let mut keywords = Vec::new();
    let mut tables = Vec::new();
    for key_type in types {
        match key_type {
            KeyType::Keyword(more) => keywords.extend(more),
            KeyType::Table(table) => tables.push(table),
            other => merged.push(other),
        }
    }
    if !keywords.is_empty() {
        merged.push(KeyType::Keyword(keywords));
    }
    let kinds: Vec<String> = tables.iter().filter_map(|table| table.kind.clone()).collect();
    if kinds.is_empty() && tables.len() > 1 {
        tables = vec![table_of_choices(tables)];
    }
    // A misspelled `kind` selects the first table, whose error must list all kinds.
    if let Some(kind) = tables.first_mut().and_then(|table| table.keys.get_mut("kind")) {
        kind.types = vec![KeyType::Keyword(kinds)];
    }
    merged.extend(tables.into_iter().map(KeyType::Table));
    merged
}

/// Returns one table for the variants of an enum, each of which has its own keys.
fn table_of_choices(variants: Vec<KeyTable>) -> KeyTable {
    let mut table = KeyTable::default();
    for variant in variants {
        table.choices.push(variant.keys.keys().cloned().collect());
        for (name, key) in variant.keys {
            table.keys.insert(
                name,
                JobKey {
                    is_required: false,
                    ..key
                },
            );
        }
    }
    table
}

/// Reads a string or an array of strings.
fn strings(value: &Value) -> Vec<String> {
    let items = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    items.iter().filter_map(Value::as_str).map(str::to_owned).collect()
}
