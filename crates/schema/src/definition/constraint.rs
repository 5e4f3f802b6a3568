//! Foreign keys, checks and periods.

use itertools::Itertools;

use crate::definition::Result;
use crate::definition::cursor::Cursor;
use crate::definition::expression::Expression;
use crate::sql::name::{TableName, is_same_name, quoted};
use crate::stable_hash::hash64;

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
    pub(crate) fn parse(cursor: &mut Cursor<'_>, name: String, columns: Vec<String>) -> Result<Self> {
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
    pub(crate) fn body_sql(&self, schema: &str) -> String {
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
    pub(crate) fn parse(cursor: &mut Cursor<'_>, name: String) -> Result<Self> {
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
    pub(crate) fn sql(&self) -> String {
        format!("PERIOD FOR {} ({})", quoted(&self.name), quoted_list(&self.columns))
    }
}

fn quoted_list(names: &[String]) -> String {
    names.iter().map(|name| quoted(name)).join(", ")
}

/// Maximum length of a constraint's name, in characters.
const NAME_MAX: usize = 64;

/// Returns a name for a check of this table that is unique in the schema.
pub(crate) fn check_name(table: &str, suffix: &str) -> String {
    let whole = format!("{table}_chk_{suffix}");
    if whole.chars().count() <= NAME_MAX {
        whole
    } else {
        format!("chk_{:x}", hash64(&[whole.as_bytes()]))
    }
}
