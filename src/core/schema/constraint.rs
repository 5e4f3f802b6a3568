//! Foreign keys, checks and periods, and the parser for the elements of a table that are not columns.

use itertools::Itertools;

use super::Result;
use super::cursor::Cursor;
use super::expression::Expression;
use super::index::{Index, IndexKind, IndexOrigin};
use super::table::TableDefinition;
use crate::core::sql::name::{TableName, is_same_name, quoted};

/// What a foreign key does to child rows when their parent row is deleted or its key changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReferenceAction {
    Restrict,
    NoAction,
    Cascade,
    SetNull,
    /// InnoDB treats this like `RESTRICT`.
    SetDefault,
}

const ACTIONS: [(&str, ReferenceAction); 5] = [
    ("RESTRICT", ReferenceAction::Restrict),
    ("NO ACTION", ReferenceAction::NoAction),
    ("CASCADE", ReferenceAction::Cascade),
    ("SET NULL", ReferenceAction::SetNull),
    ("SET DEFAULT", ReferenceAction::SetDefault),
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignKey {
    /// Empty until a name is generated.
    pub name: String,
    pub columns: Vec<String>,
    pub parent: TableName,
    /// Empty if a statement leaves them to the parent's primary key, as MySQL 9 allows.
    pub parent_columns: Vec<String>,
    /// `None` if the definition does not state the action.
    pub on_delete: Option<ReferenceAction>,
    pub on_update: Option<ReferenceAction>,
}

impl ForeignKey {
    /// Parses the REFERENCES clause. An unqualified parent gets an empty schema, for the caller to fill in.
    pub(super) fn parse(cursor: &mut Cursor<'_>, name: String, columns: Vec<String>) -> Result<Self> {
        cursor.expect("references")?;
        let parent = cursor.table_name("")?;
        let parent_columns = if cursor.is_at("(") {
            cursor.list(Cursor::name)?
        } else if cursor.session.server.is_mariadb() {
            columns.clone()
        } else {
            Vec::new()
        };
        let mut key = Self {
            name,
            columns,
            parent,
            parent_columns,
            on_delete: None,
            on_update: None,
        };
        cursor.eat("match full|partial|simple");
        while let Some(is_delete) = cursor.choice(&[("on delete", true), ("on update", false)]) {
            let action = if is_delete { &mut key.on_delete } else { &mut key.on_update };
            *action = Some(cursor.choice(&ACTIONS).ok_or_else(|| cursor.unexpected())?);
        }
        Ok(key)
    }

    /// Returns the actions on delete and on update, with `None` for those that only reject the parent's change.
    pub fn effects(&self) -> [Option<ReferenceAction>; 2] {
        let changes_rows = |action: &ReferenceAction| matches!(action, ReferenceAction::Cascade | ReferenceAction::SetNull);
        [self.on_delete.filter(changes_rows), self.on_update.filter(changes_rows)]
    }

    /// Whether this foreign key modifies child rows when their parent row changes.
    pub fn cascades(&self) -> bool {
        self.effects() != [None, None]
    }

    /// Whether both keys have the same columns, parent and effects. Their names may differ.
    pub fn is_equivalent(&self, other: &Self) -> bool {
        let is_same = |own: &[String], other: &[String]| {
            own.len() == other.len() && own.iter().zip(other).all(|(own, other)| is_same_name(own, other))
        };
        is_same(&self.columns, &other.columns)
            && is_same(&self.parent_columns, &other.parent_columns)
            && self.parent == other.parent
            && self.effects() == other.effects()
    }

    /// Returns the text from `FOREIGN KEY` on. The parent is qualified unless it is in `schema`.
    pub fn body_sql(&self, schema: &str) -> String {
        let parent = if self.parent.schema == schema {
            quoted(&self.parent.table)
        } else {
            self.parent.quoted()
        };
        let action = |event: &str, action: Option<ReferenceAction>| {
            let known = ACTIONS.iter().find(|(_, known)| Some(*known) == action);
            known.map(|(words, _)| format!(" ON {event} {words}")).unwrap_or_default()
        };
        format!(
            "FOREIGN KEY ({}) REFERENCES {parent} ({}){}{}",
            quoted_list(&self.columns),
            quoted_list(&self.parent_columns),
            action("DELETE", self.on_delete),
            action("UPDATE", self.on_update)
        )
    }

    pub fn sql(&self, schema: &str) -> String {
        format!("CONSTRAINT {} {}", quoted(&self.name), self.body_sql(schema))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckConstraint {
    /// Empty until a name is generated.
    pub name: String,
    pub expression: Expression,
    pub is_enforced: bool,
}

impl CheckConstraint {
    pub(super) fn parse(cursor: &mut Cursor<'_>, name: String) -> Result<Self> {
        cursor.expect("check")?;
        Ok(Self {
            name,
            expression: Expression::parse(cursor)?,
            is_enforced: cursor.eat("enforced") || !cursor.eat("not enforced"),
        })
    }

    pub fn sql(&self) -> String {
        let enforcement = if self.is_enforced { "" } else { " NOT ENFORCED" };
        format!("CONSTRAINT {} CHECK ({}){enforcement}", quoted(&self.name), self.expression)
    }
}

/// MariaDB's application-time period.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Period {
    pub name: String,
    /// The columns that hold its start and its end.
    pub columns: Vec<String>,
}

impl Period {
    pub(super) fn sql(&self) -> String {
        format!("PERIOD FOR {} ({})", quoted(&self.name), quoted_list(&self.columns))
    }
}

fn quoted_list(names: &[String]) -> String {
    names.iter().map(|name| quoted(name)).join(", ")
}

/// The indexes and constraints that a statement adds.
#[derive(Default)]
pub(super) struct Additions {
    pub indexes: Vec<Index>,
    pub foreign_keys: Vec<ForeignKey>,
    pub checks: Vec<CheckConstraint>,
    pub period: Option<Period>,
}

impl Additions {
    /// Parses an index or a constraint. Returns false if a column is next instead. `table` is the table before the statement, which
    /// decides MariaDB's `IF NOT EXISTS`.
    pub(super) fn parse(&mut self, cursor: &mut Cursor<'_>, table: &TableDefinition) -> Result<bool> {
        let has_keyword = cursor.eat("constraint");
        let mut is_optional = has_keyword && cursor.eat("if not exists");
        let has_symbol = has_keyword && !cursor.is_at("primary|unique|foreign|check");
        let symbol = if has_symbol { cursor.name()? } else { String::new() };
        let mut added = Self::default();
        if cursor.is_at("check") {
            let check = CheckConstraint::parse(cursor, symbol)?;
            added
                .checks
                .extend(Some(check).filter(|_| cursor.session.server.has_checks()));
        } else if cursor.eat("foreign key") {
            is_optional |= cursor.eat("if not exists");
            added.parse_foreign_key(cursor, symbol, table)?;
        } else if let Some(has_condition) = cursor.choice(&[("period for", false), ("period if not exists for", true)]) {
            is_optional = has_condition;
            if cursor.is_at("system_time") {
                return Err(cursor.unexpected());
            }
            added.period = Some(Period {
                name: cursor.name()?,
                columns: cursor.list(Cursor::name)?,
            });
        } else if let Some(kind) = Index::parse_kind(cursor) {
            is_optional |= cursor.eat("if not exists");
            added.indexes.push(Index::parse(cursor, kind, symbol)?);
        } else {
            return Ok(false);
        }
        self.extend(added, is_optional.then_some(table));
        Ok(true)
    }

    fn parse_foreign_key(&mut self, cursor: &mut Cursor<'_>, symbol: String, table: &TableDefinition) -> Result<()> {
        let session = cursor.session;
        let own_name = if cursor.is_at("(") { String::new() } else { cursor.name()? };
        let index_name = if symbol.is_empty() { own_name } else { symbol.clone() };
        // Before 8.0.16, MySQL names the key after its index only if it alters the table in place.
        let is_in_place = !table.columns.is_empty() && session.ignores_foreign_keys;
        let shares_name = session.server.is_mariadb() || is_in_place && !session.server.is_mysql_at_least(80_016);
        let columns = cursor.list(Cursor::name)?;
        let key = ForeignKey::parse(cursor, if shares_name { index_name.clone() } else { symbol }, columns)?;
        if cursor.is_printed {
            self.foreign_keys.push(key);
        } else {
            self.add_foreign_key(key, index_name);
        }
        Ok(())
    }

    /// Adds a foreign key, and the index that the server creates for it unless another index can serve it.
    pub(super) fn add_foreign_key(&mut self, key: ForeignKey, index_name: String) {
        self.indexes.push(Index {
            name: index_name,
            origin: IndexOrigin::ForeignKey,
            ..Index::on(IndexKind::Plain, &key.columns)
        });
        self.foreign_keys.push(key);
    }

    /// Appends `added`. If `existing` is given, an element is skipped if its name is taken there or here.
    pub(super) fn extend(&mut self, mut added: Self, existing: Option<&TableDefinition>) {
        if let Some(table) = existing {
            // An unnamed index is identified by its first column.
            let name = |index: &Index| {
                if index.name.is_empty() {
                    index.stem().to_owned()
                } else {
                    index.name.clone()
                }
            };
            let taken: Vec<String> = table.indexes.iter().chain(&self.indexes).map(name).collect();
            let key_count = added.foreign_keys.len();
            added
                .foreign_keys
                .retain(|key| !table.foreign_keys.iter().any(|old| is_same_name(&old.name, &key.name)));
            let is_key_skipped = added.foreign_keys.len() < key_count;
            added
                .indexes
                .retain(|index| !is_key_skipped && !taken.iter().any(|old| is_same_name(old, &name(index))));
            added
                .checks
                .retain(|check| !table.checks.iter().any(|old| is_same_name(&old.name, &check.name)));
            added.period.take_if(|_| table.period.is_some());
        }
        self.indexes.append(&mut added.indexes);
        self.foreign_keys.append(&mut added.foreign_keys);
        self.checks.append(&mut added.checks);
        self.period = added.period.or(self.period.take());
    }
}
