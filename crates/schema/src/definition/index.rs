//! Indexes, and the rules by which a server names, shortens and replaces them.

use itertools::Itertools;

use crate::definition::column::ColumnDefinition;
use crate::definition::cursor::Cursor;
use crate::definition::data_type::DataType;
use crate::definition::expression::Expression;
use crate::definition::options::Options;
use crate::definition::server::{Family, ServerVersion};
use crate::definition::{Result, Unsupported, unsupported};
use crate::sql::name::{is_same_name, quoted};

pub const PRIMARY: &str = "PRIMARY";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum IndexKind {
    Primary,
    Unique,
    Plain,
    Spatial,
    Fulltext,
    /// MariaDB only.
    Vector,
}

/// Who created an index. A server drops an index that it created for a foreign key as soon as another index can serve that key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexOrigin {
    User,
    ForeignKey,
    /// The index has exactly the columns of a foreign key. `SHOW CREATE TABLE` does not say who created it.
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Index {
    pub kind: IndexKind,
    /// Empty until a name is generated.
    pub name: String,
    pub parts: Vec<KeyPart>,
    /// MySQL's `INVISIBLE`, or MariaDB's `IGNORED`.
    pub is_invisible: bool,
    pub origin: IndexOrigin,
    pub options: Options,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyPart {
    pub key: KeyValue,
    /// Prefix length in characters.
    pub prefix: Option<u32>,
    pub is_descending: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyValue {
    Column(String),
    /// MySQL only.
    Expression(Expression),
    /// MariaDB's `period WITHOUT OVERLAPS`.
    Period(String),
}

impl Index {
    pub(crate) fn on(kind: IndexKind, columns: &[String]) -> Self {
        let part = |column: &String| KeyPart {
            key: KeyValue::Column(column.clone()),
            prefix: None,
            is_descending: false,
        };
        Self {
            kind,
            name: if kind == IndexKind::Primary {
                PRIMARY.into()
            } else {
                String::new()
            },
            parts: columns.iter().map(part).collect(),
            is_invisible: false,
            origin: IndexOrigin::User,
            options: Options::default(),
        }
    }

    /// Consumes the keywords that begin an index. Returns `None` if there are none.
    pub(crate) fn parse_kind(cursor: &mut Cursor<'_>) -> Option<IndexKind> {
        let kind = cursor.choice(&[
            ("primary", IndexKind::Primary),
            ("unique", IndexKind::Unique),
            ("spatial", IndexKind::Spatial),
            ("fulltext", IndexKind::Fulltext),
            ("vector key|index", IndexKind::Vector),
        ]);
        let is_unnamed_vector = kind.is_none() && cursor.peek(1) == "(" && cursor.eat("vector");
        let has_keyword = cursor.eat("key|index");
        kind.or(is_unnamed_vector.then_some(IndexKind::Vector))
            .or(has_keyword.then_some(IndexKind::Plain))
    }

    /// Parses everything after the keywords, including the ON clause of CREATE INDEX. `symbol` is the name after CONSTRAINT.
    pub(crate) fn parse(cursor: &mut Cursor<'_>, kind: IndexKind, symbol: String) -> Result<Self> {
        let mut index = Self::on(kind, &[]);
        let name = if cursor.is_at("(|using") { symbol } else { cursor.name()? };
        if kind != IndexKind::Primary {
            index.name = name;
        }
        index.options.parse(cursor)?;
        if cursor.eat("on") {
            cursor.table_name("")?;
        }
        index.parts = cursor.list(KeyPart::parse)?;
        cursor.skip_wait();
        let visibility = [("visible", false), ("not ignored", false), ("invisible|ignored", true)];
        let origins = [
            ("implicit", IndexOrigin::ForeignKey),
            ("possibly implicit", IndexOrigin::Unknown),
        ];
        loop {
            if let Some(is_invisible) = cursor.choice(&visibility) {
                index.is_invisible = is_invisible;
            } else if let Some(origin) = cursor.choice(&origins) {
                index.origin = origin;
            } else if cursor.is_at("algorithm|lock") || !index.options.parse(cursor)? {
                index.options = index.options.effective();
                return Ok(index);
            }
        }
    }

    pub fn is_unique(&self) -> bool {
        self.kind <= IndexKind::Unique
    }

    /// Whether the definition says `USING HASH`. MariaDB enforces such a unique key through a hidden column, and cannot scan it in
    /// order.
    pub fn is_hash(&self) -> bool {
        self.options.get("USING") == Some("HASH")
    }

    pub fn is_functional(&self) -> bool {
        self.parts.iter().any(|part| matches!(part.key, KeyValue::Expression(_)))
    }

    /// Returns the columns that the index covers, wholly or by a prefix. Expressions are skipped.
    pub fn columns(&self) -> impl Iterator<Item = &str> {
        self.parts.iter().filter_map(KeyPart::column)
    }

    /// Returns the columns if every part is a whole column.
    pub fn whole_columns(&self) -> Option<Vec<&str>> {
        self.parts.iter().map(KeyPart::whole_column).collect()
    }

    /// Whether the index can serve a foreign key on these columns.
    pub fn serves<'a>(&self, columns: impl IntoIterator<Item = &'a str>) -> bool {
        let mut parts = self.parts.iter().map(KeyPart::whole_column);
        let is_next = |column| parts.next().flatten().is_some_and(|own| is_same_name(own, column));
        self.kind < IndexKind::Spatial && columns.into_iter().all(is_next)
    }

    /// Whether `server` needs no implicit index beside this one. MySQL wants one beside a descending index.
    pub(crate) fn replaces(&self, implicit: &Self, server: ServerVersion) -> bool {
        let is_ascending = self.parts.iter().take(implicit.parts.len()).all(|part| !part.is_descending);
        self.serves(implicit.columns()) && (is_ascending || server.is_mariadb())
    }

    /// Whether the index is larger than `bytes_max`, or has a TEXT or BLOB without a prefix. Only strings are counted.
    pub(crate) fn is_too_long(&self, columns: &[ColumnDefinition], bytes_max: u32) -> bool {
        let bytes = |part: &KeyPart| {
            let column = columns.iter().find(|column| Some(column.name.as_str()) == part.column())?;
            let whole = if column.data_type.is_blob() {
                Some(u32::MAX)
            } else {
                column.length()
            };
            Some(u64::from(part.prefix.or(whole)?) * u64::from(column.character_bytes_max()))
        };
        self.parts.iter().filter_map(bytes).sum::<u64>() > bytes_max.into()
    }

    /// Gives the columns the table's spelling, and adjusts the index as `server` does. `bytes_max` is the largest key part that the
    /// table's engine allows.
    pub(crate) fn bind(&mut self, columns: &mut [ColumnDefinition], bytes_max: u32, server: ServerVersion) -> Result<()> {
        for part in &mut self.parts {
            part.is_descending &= server.has_descending_indexes();
            let KeyValue::Column(name) = &mut part.key else { continue };
            let column = columns.iter_mut().find(|column| is_same_name(&column.name, name));
            let column = column.ok_or_else(|| Unsupported(format!("an index on the unknown column {name:?}")))?;
            name.clone_from(&column.name);
            if self.kind == IndexKind::Primary {
                column.is_nullable = false;
                column
                    .default
                    .take_if(|default| *default == crate::definition::column::ColumnDefault::Null);
            }
            match (&column.data_type, column.length()) {
                _ if self.kind > IndexKind::Plain => part.prefix = None,
                (DataType::Geometry(_), _) if server.is_mysql_at_least(80_000) => {
                    if self.kind != IndexKind::Plain || column.is_nullable {
                        return unsupported(format!("the ordinary index on the spatial column `{name}`"));
                    }
                    self.kind = IndexKind::Spatial;
                    part.prefix = None;
                }
                (DataType::Geometry("point"), _) => part.prefix = part.prefix.or(Some(25)),
                (DataType::Geometry(_), _) => {}
                (data_type, Some(length)) => {
                    let fitting = bytes_max / column.character_bytes_max();
                    if self.kind == IndexKind::Plain {
                        part.prefix = Some(part.prefix.unwrap_or(length).min(fitting));
                    }
                    if !server.is_mariadb() {
                        part.prefix = part.prefix.map(|prefix| prefix.min(length));
                    }
                    part.prefix = part.prefix.filter(|prefix| data_type.is_blob() || *prefix < length);
                }
                (_, None) => part.prefix = None,
            }
        }
        if server.is_mariadb() && self.kind == IndexKind::Unique && self.is_too_long(columns, bytes_max) {
            self.options.set("USING", "HASH");
            self.parts.iter_mut().for_each(|part| part.is_descending = false);
        }
        Ok(())
    }

    /// Returns the key by which a server sorts its indexes (`sort_keys` in sql/sql_table.cc).
    pub(crate) fn rank(&self, columns: &[ColumnDefinition]) -> (IndexKind, bool, bool) {
        let column = |name: &str| columns.iter().find(|column| column.name == name);
        let is_nullable = |part: &KeyPart| part.column().and_then(column).is_none_or(|own| own.is_nullable);
        let is_partial = |part: &KeyPart| {
            part.prefix.is_some() && part.prefix != part.column().and_then(column).and_then(ColumnDefinition::length)
        };
        match self.kind {
            IndexKind::Unique => (
                self.kind,
                self.parts.iter().any(is_nullable),
                self.parts.iter().any(is_partial),
            ),
            IndexKind::Spatial => (IndexKind::Plain, false, false),
            kind => (kind, false, false),
        }
    }

    /// Returns the base name from which the server generates a name for an unnamed index.
    pub(crate) fn stem(&self) -> &str {
        self.parts.first().and_then(KeyPart::column).unwrap_or("functional_index")
    }

    /// Returns the parenthesized list of parts.
    pub(crate) fn parts_sql(&self) -> String {
        format!("({})", self.parts.iter().map(KeyPart::sql).join(","))
    }

    /// Returns the keywords that begin the definition, such as `UNIQUE KEY`.
    pub(crate) fn keywords(&self) -> &'static str {
        match self.kind {
            IndexKind::Primary => "PRIMARY KEY",
            IndexKind::Unique => "UNIQUE KEY",
            IndexKind::Plain => "KEY",
            IndexKind::Spatial => "SPATIAL KEY",
            IndexKind::Fulltext => "FULLTEXT KEY",
            IndexKind::Vector => "VECTOR KEY",
        }
    }

    pub fn sql(&self, family: Family) -> String {
        let name = if self.kind == IndexKind::Primary {
            String::new()
        } else {
            format!(" {}", quoted(&self.name))
        };
        let visibility = if self.is_invisible {
            format!(" {}", self.visibility_sql(family))
        } else {
            String::new()
        };
        format!(
            "{}{name} {}{}{visibility}",
            self.keywords(),
            self.parts_sql(),
            self.options.sql(' ')
        )
    }

    pub(crate) fn visibility_sql(&self, family: Family) -> &'static str {
        match (family, self.is_invisible) {
            (Family::MySql, true) => "INVISIBLE",
            (Family::MySql, false) => "VISIBLE",
            (Family::MariaDb, true) => "IGNORED",
            (Family::MariaDb, false) => "NOT IGNORED",
        }
    }
}

impl KeyPart {
    fn parse(cursor: &mut Cursor<'_>) -> Result<Self> {
        let key = if cursor.is_at("(") {
            KeyValue::Expression(Expression::parse(cursor)?)
        } else {
            let name = cursor.name()?;
            if cursor.eat("without overlaps") {
                KeyValue::Period(name)
            } else {
                KeyValue::Column(name)
            }
        };
        Ok(Self {
            key,
            prefix: cursor.arguments()?.pop(),
            is_descending: !cursor.eat("asc") && cursor.eat("desc"),
        })
    }

    pub fn column(&self) -> Option<&str> {
        match &self.key {
            KeyValue::Column(name) => Some(name),
            _ => None,
        }
    }

    pub(crate) fn whole_column(&self) -> Option<&str> {
        self.column().filter(|_| self.prefix.is_none())
    }

    fn sql(&self) -> String {
        let key = match &self.key {
            KeyValue::Column(name) => quoted(name),
            KeyValue::Expression(expression) => format!("({expression})"),
            KeyValue::Period(name) => format!("{} WITHOUT OVERLAPS", quoted(name)),
        };
        let prefix = self.prefix.map(|prefix| format!("({prefix})")).unwrap_or_default();
        format!("{key}{prefix}{}", if self.is_descending { " DESC" } else { "" })
    }
}

/// Appends `added` to `indexes`, drops the implicit indexes that become redundant, and names the unnamed ones. `present` lists the
/// indexes that the source has now, which shows whether it dropped an index of unknown origin. Returns the names of the dropped ones.
pub(crate) fn add_indexes(
    indexes: &mut Vec<Index>,
    added: Vec<Index>,
    present: &[Index],
    server: ServerVersion,
) -> Result<Vec<String>> {
    let is_present = |name: &str, index: &Index| {
        let mut candidates = present.iter().filter(|own| is_same_name(&own.name, name));
        candidates.any(|own| (own.kind, &own.parts) == (index.kind, &index.parts))
    };
    let mut guessed = None;
    let mut replaced = Vec::new();
    for index in added {
        // The source accepted the name, so it had already dropped any index that still has it here.
        replaced.extend(indexes.extract_if(.., |old| {
            old.origin == IndexOrigin::Unknown && is_same_name(&old.name, &index.name)
        }));
        for old in indexes
            .iter_mut()
            .filter(|old| old.origin == IndexOrigin::Unknown && index.replaces(old, server))
        {
            guessed = Some(old.name.clone());
            let may_take_name = index.name.is_empty() && is_same_name(index.stem(), &old.name);
            let has_survived = is_present(&old.name, old) && (!may_take_name || is_present(&format!("{}_2", old.name), &index));
            old.origin = if has_survived {
                IndexOrigin::User
            } else {
                IndexOrigin::ForeignKey
            };
        }
        let is_replaced = |old: &Index| old.origin == IndexOrigin::ForeignKey && index.replaces(old, server);
        let is_served = || indexes.iter().any(|old| old.replaces(&index, server) && !is_replaced(old));
        if index.origin == IndexOrigin::User || !is_served() {
            replaced.extend(indexes.extract_if(.., |old| is_replaced(old)));
            indexes.push(index);
        }
    }
    for at in 0..indexes.len() {
        if indexes[at].name.is_empty() {
            indexes[at].name = unused_name(indexes[at].stem(), &indexes[..at])?;
        }
    }
    // If the source lacks a part of the result, later statements have changed the table, and its indexes prove nothing.
    if let Some(name) = guessed.filter(|_| !indexes.iter().all(|index| is_present(&index.name, index))) {
        return unsupported(format!("an index that may replace the index {name:?}"));
    }
    Ok(replaced.into_iter().map(|index| index.name).collect())
}

fn unused_name(stem: &str, indexes: &[Index]) -> Result<String> {
    let short: String = stem.chars().take(61).collect();
    let mut names = std::iter::once(stem.to_owned()).chain((2..100).map(|number| format!("{short}_{number}")));
    let is_unused = |name: &String| !is_same_name(name, PRIMARY) && !indexes.iter().any(|index| is_same_name(&index.name, name));
    names.find(is_unused).map_or_else(|| unsupported("too many indexes"), Ok)
}
