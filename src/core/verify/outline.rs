//! The parts of a table's definition that determine what applications can store and query, normalized so that different
//! server versions can be compared. Comments, storage options and the names of indexes and constraints are excluded.

use serde::{Deserialize, Serialize};

use crate::core::table::schema::TableSchema;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableOutline {
    /// Empty if the table does not exist.
    pub parts: Vec<OutlinePart>,
    /// The next AUTO_INCREMENT value; `None` without such a column.
    pub next_id: Option<u64>,
    /// The server prints the JSON number 1.0 as `1`.
    #[serde(default)]
    pub omits_zero_fractions: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PartKind {
    Column,
    /// An index that enforces nothing.
    Index,
    Unique,
    /// A foreign key, a check or an index on expressions. These are compared only if the table keeps its name and columns.
    Expression,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutlinePart {
    pub kind: PartKind,
    /// The text before the columns, such as `UNIQUE KEY`.
    pub head: String,
    pub columns: Vec<String>,
    /// The text after the columns, such as a column's type, an index's prefix lengths or a foreign key's parent.
    pub tail: String,
}

impl OutlinePart {
    fn text(&self) -> String {
        let Self { head, tail, .. } = self;
        let text = match (self.kind, self.columns.join(", ")) {
            (_, columns) if columns.is_empty() => format!("{head} {tail}"),
            (PartKind::Column, column) => format!("{head} {column} {tail}"),
            (_, columns) => format!("{head} ({columns}) {tail}"),
        };
        text.trim_end().to_owned()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct OutlineComparison {
    pub differences: Vec<String>,
    /// Harmless differences, and parts that were not compared.
    pub notes: Vec<String>,
}

/// Compares the source's table, as the job maps it, with the target's.
pub(crate) fn compare(table: &TableSchema, source: &TableOutline, target: &TableOutline) -> OutlineComparison {
    let mut found = OutlineComparison::default();
    if target.parts.is_empty() {
        found.differences.push("the table is missing on the target".to_owned());
        return found;
    }
    let on_target = table.on_target();
    let map = table.map.as_deref();
    let is_reshaped = map.is_some_and(|map| map.to.table != table.name.table || !map.columns.is_empty() || map.merge);
    let target_name = |column: &String| match map.filter(|map| !map.columns.is_empty()) {
        None => Some(column.clone()),
        Some(map) => {
            let at = map
                .columns
                .iter()
                .position(|mapped| table.columns.get(mapped.at).is_some_and(|known| known.name == *column))?;
            Some(on_target.columns.get(at)?.name.clone())
        }
    };
    let is_skipped = |part: &OutlinePart| {
        let is_plain = |name: &String| {
            map.is_some_and(|map| {
                map.plain_columns
                    .iter()
                    .any(|plain| target_name(plain).as_ref() == Some(name))
            })
        };
        let is_computed =
            part.kind == PartKind::Column && (part.columns.iter().any(is_plain) || is_reshaped && part.tail.contains(" AS "));
        is_computed || is_reshaped && part.kind == PartKind::Expression
    };
    let is_mapped_key = |part: &OutlinePart| map.is_some() && part.head == "FOREIGN KEY";
    let mut extra: Vec<_> = target.parts.iter().filter(|part| !is_skipped(part)).collect();
    for part in &source.parts {
        let Some(columns) = part.columns.iter().map(target_name).collect() else {
            continue;
        };
        let part = OutlinePart { columns, ..part.clone() };
        let is_same_column =
            |other: &&OutlinePart| part.kind == PartKind::Column && (other.kind, &other.columns) == (part.kind, &part.columns);
        match (
            extra.iter().position(|other| **other == part),
            extra.iter().position(is_same_column),
        ) {
            _ if is_skipped(&part) => found.notes.push(format!("not compared: {}", part.text())),
            (Some(at), _) => drop(extra.remove(at)),
            (None, Some(at)) => found
                .differences
                .push(format!("{}, but on the target {}", part.text(), extra.remove(at).tail)),
            // If a foreign key's parent is not replicated under the same name, the job drops or rewrites the key, so it
            // cannot be compared.
            (None, None) if is_mapped_key(&part) => found.notes.push(format!("not compared: {}", part.text())),
            (None, None) => found.differences.push(format!("the target lacks {}", part.text())),
        }
    }
    for part in extra {
        let list = match part.kind {
            _ if is_mapped_key(part) => &mut found.notes,
            PartKind::Column | PartKind::Index => &mut found.notes,
            PartKind::Unique | PartKind::Expression => &mut found.differences,
        };
        list.push(format!("only the target has {}", part.text()));
    }
    if let (Some(source), Some(target)) = (source.next_id, target.next_id)
        && target < source
    {
        found.notes.push(format!(
            "AUTO_INCREMENT is {source} on the source and {target} on the target; `peer switch` raises it"
        ));
    }
    found
}
