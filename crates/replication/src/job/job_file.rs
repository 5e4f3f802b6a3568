//! Writes job files. `peer show`, `peer history` and `peer convert` use it.

use std::time::Duration;

use itertools::Itertools;
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value, json};

use crate::job::database::{REDACTED, Secret};
use crate::job::document::{remove_implied_values, to_document};
use crate::job::key::JobKey;
use crate::job::spec::{Constraint, JobSpec, Task};
use crate::serialization::object_entries::read_entries;
use crate::text::size::format_time;

/// Maximum output size. `peer convert` repeats names in its output, so a small input could otherwise produce a huge file. A job
/// file of this size is rejected anyway.
const BYTES_MAX: usize = 4 << 20;

/// A TOML document, built from top to bottom.
#[derive(Clone, Debug, Default)]
pub struct JobFile {
    lines: Vec<FileLine>,
    /// Line number in the input file from which the next lines are converted.
    origin: usize,
    bytes: usize,
}

#[derive(Clone, Debug)]
struct FileLine {
    content: Content,
    origin: usize,
}

#[derive(Clone, Debug)]
enum Content {
    /// `[name]`, which is omitted if no key follows.
    Table(String),
    /// `[[name]]`.
    Item(String),
    Key(String, Value),
    Comment(String),
}

impl JobFile {
    /// Returns the file of a job. Defaults are omitted, and passwords are replaced by [`REDACTED`].
    pub fn new(spec: &JobSpec) -> Self {
        let mut spec = spec.clone();
        for task in [Task::Source, Task::Sink] {
            let password = &mut spec.database_mut(task).password;
            if !matches!(password, Secret::Named(_)) && *password != Secret::default() {
                *password = Secret::Text(REDACTED.to_owned());
            }
        }
        let mut document = to_document(&spec);
        remove_implied_values(&mut document);
        let fields = to_raw_value(&spec).expect("a spec has only text keys");
        let mut file = Self::default();
        file.write_section("", &document, JobKey::root(), &fields);
        file
    }

    /// Whether the size limit is exceeded, so that further keys are dropped.
    pub fn is_full(&self) -> bool {
        self.bytes > BYTES_MAX
    }

    pub fn at(&mut self, origin: usize) -> &mut Self {
        self.origin = origin;
        self
    }

    pub fn table(&mut self, name: &str) {
        self.push(Content::Table(name.to_owned()));
    }

    pub fn item(&mut self, name: &str) {
        self.push(Content::Item(name.to_owned()));
    }

    /// Adds a key, unless its value is `None`.
    pub fn key(&mut self, key: &str, value: impl Serialize) {
        if self.is_full() {
            return;
        }
        let value = json!(value);
        if !value.is_null() {
            self.bytes += key.len() + inline(&value).len();
            self.push(Content::Key(key.to_owned(), value));
        }
    }

    pub fn key_if(&mut self, key: &str, value: impl Serialize, is_needed: bool) {
        self.key(key, is_needed.then_some(value));
    }

    pub fn comment(&mut self, text: &str) {
        self.push(Content::Comment(text.replace(char::is_control, " ")));
    }

    /// Returns the origin of the first line that sets one of these keys, in any table.
    pub fn origin_of(&self, keys: &[&str]) -> Option<usize> {
        let sets_key = |line: &&FileLine| matches!(&line.content, Content::Key(key, _) if keys.contains(&key.as_str()));
        self.lines.iter().find(sets_key).map(|line| line.origin)
    }

    /// Returns the text, and the origin of each of its lines.
    pub fn render(&self) -> (String, Vec<usize>) {
        let mut text = String::new();
        let mut origins = Vec::new();
        for (at, line) in self.lines.iter().enumerate() {
            let has_keys = matches!(
                self.lines.get(at + 1).map(|next| &next.content),
                Some(Content::Key(..) | Content::Comment(_))
            );
            let rendered = match &line.content {
                Content::Table(_) if !has_keys => continue,
                Content::Table(name) => format!("\n[{name}]\n"),
                Content::Item(name) => format!("\n[[{name}]]\n"),
                Content::Key(key, value) => format!("{key} = {}\n", inline(value)),
                Content::Comment(comment) => format!("# {comment}\n"),
            };
            origins.extend(rendered.lines().map(|_| line.origin));
            text.push_str(&rendered);
        }
        (text, origins)
    }

    fn push(&mut self, content: Content) {
        self.lines.push(FileLine {
            content,
            origin: self.origin,
        });
    }

    pub fn condition(&mut self, test: &Constraint) {
        self.key_if("attribute", &test.attribute, !test.attribute.is_empty());
        self.key_if("operator", &test.operator, test.operator != "=");
        self.key_if("value", &test.value, !test.value.is_empty());
    }

    /// Writes the keys of a table, and then its sections. `prefix` is empty at the top level, and otherwise ends with a dot.
    fn write_section(&mut self, prefix: &str, values: &Value, key: &JobKey, fields: &RawValue) {
        let is_section = |entry: &PrintedKey<'_>| match entry.value {
            Value::Object(_) => prefix.is_empty() || entry.key.is_optional_section(),
            _ => entry.key.item().is_some_and(|item| item.tables().next().is_some()),
        };
        let (sections, keys): (Vec<_>, Vec<_>) = printed_keys(values, key, fields).into_iter().partition(is_section);
        for entry in keys {
            self.key(&entry.name, entry.value);
        }
        for section in sections {
            let path = format!("{prefix}{}", section.name);
            if let (Some(items), Some(item_key)) = (section.value.as_array(), section.key.item()) {
                let item_fields: Vec<&RawValue> = serde_json::from_str(section.fields.get()).expect("the field is an array");
                for (item, fields) in items.iter().zip(item_fields) {
                    self.item(&path);
                    for entry in printed_keys(item, item_key, fields) {
                        self.key(&entry.name, entry.value);
                    }
                }
            } else {
                self.table(&path);
                self.write_section(&format!("{path}."), section.value, section.key, section.fields);
            }
        }
    }
}

struct PrintedKey<'a> {
    name: String,
    key: &'a JobKey,
    value: &'a Value,
    /// The serialized field of the spec. Unlike `value`, it has its keys in the order of their declaration.
    fields: &'a RawValue,
}

/// Returns the entries of the table `values` that belong in a job file, in the order of `fields`.
fn printed_keys<'a>(values: &'a Value, key: &'a JobKey, fields: &'a RawValue) -> Vec<PrintedKey<'a>> {
    let table = key.table(values["kind"].as_str());
    let entries = read_entries(fields, "a table").expect("the field is a table");
    let printed = |(name, fields): (String, _)| {
        Some(PrintedKey {
            key: table?.keys.get(&name)?,
            value: values.get(&name)?,
            name,
            fields,
        })
    };
    entries.into_iter().filter_map(printed).collect()
}

pub fn format_ms(ms: u64) -> String {
    format_time(Duration::from_millis(ms))
}

/// Returns a value as TOML. Only a string with line breaks takes more than one line.
pub fn inline(value: &Value) -> String {
    match value {
        Value::String(text) => toml::Value::from(text.as_str()).to_string(),
        Value::Array(items) => format!("[{}]", items.iter().map(inline).join(", ")),
        Value::Object(fields) => {
            let entry = |(key, value): (&String, &Value)| {
                let is_bare = !key.is_empty() && key.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c));
                format!(
                    "{} = {}",
                    if is_bare { key.clone() } else { json!(key).to_string() },
                    inline(value)
                )
            };
            format!(
                "{{ {} }}",
                fields.iter().filter(|(_, value)| !value.is_null()).map(entry).join(", ")
            )
        }
        other => other.to_string(),
    }
}
