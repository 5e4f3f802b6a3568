//! The definition of a whole table: how it is queried, derived and printed.

use serde::{Deserialize, Serialize};

use crate::definition::collation::SqlCollation;
use crate::definition::column::{ColumnDefault, ColumnDefinition};
use crate::definition::constraint::{CheckConstraint, ForeignKey, Period};
use crate::definition::data_type::DataType;
use crate::definition::expression::Expression;
use crate::definition::index::{Index, IndexKind, IndexOrigin, KeyValue};
use crate::definition::intent::ChangeIntent;
use crate::definition::options::Options;
use crate::definition::partition::Partitioning;
use crate::definition::server::ServerVersion;
use crate::definition::session::DdlSession;
use crate::definition::{Result, unsupported};
use crate::sql::name::{TableName, has_name, is_same_name, quoted};

pub(crate) const INNODB: &str = "InnoDB";

/// A table without its name. All names of columns have the spelling of their definitions.
///
/// It is serialized as its `CREATE TABLE` statement, so a value from another peer passes through the parser too.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct TableDefinition {
    /// The server whose functions and implicit rules the definition uses.
    pub server: ServerVersion,
    pub columns: Vec<ColumnDefinition>,
    pub indexes: Vec<Index>,
    pub foreign_keys: Vec<ForeignKey>,
    pub checks: Vec<CheckConstraint>,
    pub period: Option<Period>,
    /// The default for new columns.
    pub collation: SqlCollation,
    /// A plain word; `None` for InnoDB.
    pub engine: Option<String>,
    /// The next AUTO_INCREMENT value, as last seen or stated. Inserted rows do not advance it.
    pub counter: Option<u64>,
    pub options: Options,
    pub partitioning: Option<Partitioning>,
}

/// A statement that the source has executed, and what is needed to interpret it.
#[derive(Clone, Copy, Debug)]
pub struct StatementContext<'a> {
    /// The statement in the client's character set, without versioned comments that the source skipped.
    pub text: &'a [u8],
    pub session: &'a DdlSession,
    /// The table that it creates or alters.
    pub table: &'a TableName,
    /// The default collation of the table's schema.
    pub schema_collation: &'a SqlCollation,
    /// The indexes of the table that has this name on the source now, possibly after later statements. Needed only if an index has
    /// `IndexOrigin::Unknown`.
    pub current_indexes: &'a [Index],
}

impl From<TableDefinition> for String {
    fn from(table: TableDefinition) -> Self {
        if table.columns.is_empty() {
            return Self::new();
        }
        let origin = |index: &Index| match index.origin {
            IndexOrigin::User => "",
            IndexOrigin::ForeignKey => " IMPLICIT",
            IndexOrigin::Unknown => " POSSIBLY IMPLICIT",
        };
        let family = if table.server.is_mariadb() { " MARIADB" } else { "" };
        let version = if table.server == ServerVersion::default() {
            String::new()
        } else {
            format!(" VERSION {}", table.server.number)
        };
        format!("CREATE{family}{version} TABLE `t` {}", table.body_sql("", origin))
    }
}

/// Queries.
impl TableDefinition {
    pub fn column(&self, name: &str) -> Option<&ColumnDefinition> {
        self.columns.iter().find(|column| is_same_name(&column.name, name))
    }

    pub fn index(&self, name: &str) -> Option<&Index> {
        self.indexes.iter().find(|index| is_same_name(&index.name, name))
    }

    /// Returns the columns that every INSERT must supply, because they have no default.
    pub fn required_columns(&self) -> Vec<String> {
        let is_required = |column: &&ColumnDefinition| {
            !column.is_nullable && column.default.is_none() && column.generated.is_none() && !column.is_auto_increment
        };
        self.columns
            .iter()
            .filter(is_required)
            .map(|column| column.name.clone())
            .collect()
    }

    pub fn is_innodb(&self) -> bool {
        self.engine.is_none()
    }

    /// Returns the index that identifies a row: the primary key, or else the first unique key by name. The index must be visible,
    /// ordered, and consist of whole NOT NULL columns.
    pub fn row_key(&self) -> Option<&Index> {
        let is_required = |name: &&str| self.column(name).is_some_and(|column| !column.is_nullable);
        let is_usable = |index: &&Index| {
            let is_ordered = !self.server.is_mariadb() || !index.is_hash();
            index.is_unique()
                && !index.is_invisible
                && is_ordered
                && index.whole_columns().is_some_and(|all| all.iter().all(is_required))
        };
        self.indexes
            .iter()
            .filter(is_usable)
            .min_by_key(|index| (index.kind, &index.name))
    }

    /// Whether the table has a unique key besides its row key.
    pub(crate) fn has_secondary_unique(&self) -> bool {
        self.indexes.iter().filter(|index| index.is_unique()).count() > usize::from(self.row_key().is_some())
    }

    /// Returns the distinct tables that foreign keys refer to, in order.
    pub fn parents(&self) -> Vec<&TableName> {
        let mut parents: Vec<&TableName> = self.foreign_keys.iter().map(|key| &key.parent).collect();
        parents.sort();
        parents.dedup();
        parents
    }

    /// Removes the defaults that use a sequence, so that the table can be created before its sequences.
    pub fn omit_sequence_defaults(&mut self) {
        for column in &mut self.columns {
            if column.expressions().any(|expression| expression.sequences().next().is_some()) {
                column.default = None;
            }
        }
    }

    /// Returns every other table and sequence that the definition names.
    pub fn references(&self) -> impl Iterator<Item = &TableName> {
        self.parents()
            .into_iter()
            .chain(self.expressions().flat_map(Expression::sequences))
    }

    pub fn constraint_names(&self) -> impl Iterator<Item = &str> {
        let checks = self.checks.iter().map(|check| check.name.as_str());
        self.foreign_keys.iter().map(|key| key.name.as_str()).chain(checks)
    }

    pub fn cascading_keys(&self) -> impl Iterator<Item = &ForeignKey> {
        self.foreign_keys.iter().filter(|key| key.cascades())
    }

    /// Whether the value of an expression over this table depends on the session's time zone.
    pub fn is_zoned(&self, expression: &Expression) -> bool {
        let is_timestamp = |name| self.column(name).is_some_and(|column| column.data_type.is_timestamp());
        expression.converts_time() || expression.columns().any(is_timestamp)
    }

    /// Returns the definition with its TIMESTAMP defaults in the time zone of `session`, instead of UTC.
    pub fn in_zone_of(&self, session: &DdlSession) -> Self {
        let mut table = self.clone();
        for column in &mut table.columns {
            if let (DataType::Timestamp(fsp), Some(ColumnDefault::Literal(value))) = (&column.data_type, &mut column.default) {
                *value = value.to_local_time(*fsp, session);
            }
        }
        table
    }

    /// Returns the generated columns whose values depend on the session's time zone.
    pub fn zoned_columns(&self) -> impl Iterator<Item = &ColumnDefinition> {
        let is_zoned = |column: &&ColumnDefinition| {
            column
                .generated
                .as_ref()
                .is_some_and(|own| column.data_type.is_timestamp() || self.is_zoned(&own.expression))
        };
        self.columns.iter().filter(is_zoned)
    }

    /// The largest key part that the table's engine allows, in bytes.
    pub(crate) fn key_bytes_max(&self) -> u32 {
        match (self.engine.as_deref(), self.options.get("ROW_FORMAT")) {
            (None, Some("COMPACT" | "REDUNDANT")) => 767,
            (Some("MyISAM"), _) => 1000,
            (Some("Aria"), _) => 2300,
            _ => 3072,
        }
    }

    pub fn expressions(&self) -> impl Iterator<Item = &Expression> {
        let parts = self.indexes.iter().flat_map(|index| &index.parts);
        let of_indexes = parts.filter_map(|part| match &part.key {
            KeyValue::Expression(own) => Some(own),
            _ => None,
        });
        let partitions = self.partitioning.iter().flat_map(|own| &own.partitions);
        let bounds = partitions.filter_map(|partition| partition.bound.as_ref()?.1.as_ref());
        let of_columns = self.columns.iter().flat_map(ColumnDefinition::expressions);
        let of_checks = self.checks.iter().map(|check| &check.expression);
        let of_methods = self.partitioning.iter().flat_map(Partitioning::expressions);
        of_columns.chain(of_indexes).chain(of_checks).chain(of_methods).chain(bounds)
    }

    /// Returns the expressions that can refer to columns.
    pub(crate) fn expressions_mut(&mut self) -> impl Iterator<Item = &mut Expression> {
        let parts = self.indexes.iter_mut().flat_map(|index| &mut index.parts);
        let of_indexes = parts.filter_map(|part| match &mut part.key {
            KeyValue::Expression(own) => Some(own),
            _ => None,
        });
        let of_columns = self.columns.iter_mut().flat_map(ColumnDefinition::expressions_mut);
        let of_checks = self.checks.iter_mut().map(|check| &mut check.expression);
        let of_methods = self.partitioning.iter_mut().flat_map(Partitioning::expressions_mut);
        of_columns.chain(of_indexes).chain(of_checks).chain(of_methods)
    }
}

/// Derived definitions.
impl TableDefinition {
    /// Renames the constraints whose names the server derived from the table's name, as it does when it renames the table.
    pub fn rename_constraints(&mut self, from: &str, to: &str) {
        let keys = self.foreign_keys.iter_mut().map(|key| (&mut key.name, "_ibfk_"));
        let checks = self.checks.iter_mut().filter(|_| !self.server.is_mariadb());
        for (name, infix) in keys.chain(checks.map(|check| (&mut check.name, "_chk_"))) {
            if let Some(suffix) = name.strip_prefix(from).filter(|suffix| suffix.starts_with(infix)) {
                *name = format!("{to}{suffix}");
            }
        }
    }

    /// Gives every check a name that begins with that of the table. MySQL needs names that are unique in the schema.
    pub fn prefix_checks(&mut self, table: &str) {
        let prefix = format!("{table}_chk_");
        for check in self.checks.iter_mut().filter(|check| !check.name.starts_with(&prefix)) {
            check.name = crate::definition::constraint::check_name(table, &check.name);
        }
    }

    /// Replaces the parent of each foreign key. A key is removed if `parent` returns `None`.
    pub fn map_parents(&mut self, mut parent: impl FnMut(&TableName) -> Option<TableName>) {
        self.foreign_keys
            .retain_mut(|key| parent(&key.parent).map(|new| key.parent = new).is_some());
    }

    /// Updates the foreign keys that refer to `parent` after a statement has renamed its columns.
    pub(crate) fn rename_parent_columns(&mut self, parent: &TableName, intent: &ChangeIntent) {
        let keys = self.foreign_keys.iter_mut().filter(|key| key.parent == *parent);
        for name in keys.flat_map(|key| &mut key.parent_columns) {
            *name = intent.new_column_name(name).to_owned();
        }
    }

    /// Renames the columns for which `new_name` returns a name, wherever they occur in this table.
    pub fn rename_columns(&mut self, new_name: &impl Fn(&str) -> Option<String>, in_expressions: bool) {
        if in_expressions {
            self.expressions_mut()
                .for_each(|expression| expression.rename_columns(new_name));
        }
        let parts = self.indexes.iter_mut().flat_map(|index| &mut index.parts);
        let of_indexes = parts.filter_map(|part| match &mut part.key {
            KeyValue::Column(name) => Some(name),
            _ => None,
        });
        let of_keys = self.foreign_keys.iter_mut().flat_map(|key| &mut key.columns);
        let of_period = self.period.iter_mut().flat_map(|period| &mut period.columns);
        let own = self.columns.iter_mut().map(|column| &mut column.name);
        for name in own.chain(of_indexes).chain(of_keys).chain(of_period) {
            *name = new_name(name).unwrap_or_else(|| std::mem::take(name));
        }
    }

    /// Turns these generated columns into ordinary columns of the same type.
    pub fn make_plain(&mut self, names: &[String]) {
        for column in self.columns.iter_mut().filter(|column| has_name(names, &column.name)) {
            if column.generated.take().is_some() && column.is_nullable {
                column.default = Some(crate::definition::column::ColumnDefault::Null);
            }
        }
    }

    /// Reduces the table to the columns in `chosen`, which holds the old and the new name of each in their new order. Indexes and
    /// constraints on other columns are removed.
    ///
    /// # Errors
    /// A chosen column or the partitioning depends on a column that is not chosen.
    pub(crate) fn select_columns(&mut self, chosen: &[(&str, &str)]) -> Result<()> {
        let position = |name: &str| chosen.iter().position(|(old, _)| is_same_name(old, name));
        let omitted = |expression: &Expression| expression.columns().find(|name| position(name).is_none()).map(str::to_owned);
        self.columns.retain(|column| position(&column.name).is_some());
        self.columns.sort_by_key(|column| position(&column.name));
        for column in &mut self.columns {
            column.check.take_if(|check| omitted(check).is_some());
            if let Some(other) = column.expressions().find_map(omitted) {
                return unsupported(format!(
                    "column `{}` depends on column `{other}`, which is not selected",
                    column.name
                ));
            }
        }
        if let Some(other) = self.partitioning.iter().flat_map(Partitioning::expressions).find_map(omitted) {
            return unsupported(format!("the partitioning depends on column `{other}`, which is not selected"));
        }
        self.period
            .take_if(|period| period.columns.iter().any(|name| position(name).is_none()));
        let has_period = self.period.is_some();
        self.indexes.retain(|index| {
            index.parts.iter().all(|part| match &part.key {
                KeyValue::Column(name) => position(name).is_some(),
                KeyValue::Expression(expression) => omitted(expression).is_none(),
                KeyValue::Period(_) => has_period,
            })
        });
        self.foreign_keys
            .retain(|key| key.columns.iter().all(|name| position(name).is_some()));
        self.checks.retain(|check| omitted(&check.expression).is_none());
        self.rename_columns(&|name| Some(chosen[position(name)?].1.to_owned()), true);
        Ok(())
    }
}

/// Printing.
impl TableDefinition {
    /// Returns the statement that creates this table under a qualified name.
    pub fn create_statement(&self, name: &TableName) -> String {
        format!("CREATE TABLE {} {}", name.quoted(), self.body_sql(&name.schema, |_| ""))
    }

    /// Returns a CREATE TEMPORARY TABLE statement; `None` unless a server checks this definition in the same way for a temporary
    /// table as for a permanent one.
    pub fn create_temporary_statement(&self, name: &TableName) -> Option<String> {
        let is_plain = self.foreign_keys.is_empty() && self.partitioning.is_none() && self.options.has_only_comment();
        is_plain.then(|| {
            format!(
                "CREATE TEMPORARY TABLE {} {}",
                name.quoted(),
                self.body_sql(&name.schema, |_| "")
            )
        })
    }

    /// Returns the definition in the layout of `SHOW CREATE TABLE`.
    pub fn show(&self, name: &TableName) -> String {
        let mut shown = self.clone();
        for column in &mut shown.columns {
            if !self.server.is_mariadb() && column.data_type == DataType::Geometry("geometrycollection") {
                column.data_type = DataType::Geometry("geomcollection");
            }
        }
        format!(
            "CREATE TABLE {} {}",
            quoted(&name.table),
            shown.body_sql(&name.schema, |_| "")
        )
    }

    fn body_sql(&self, schema: &str, index_suffix: impl Fn(&Index) -> &'static str) -> String {
        let mut lines: Vec<String> = self
            .columns
            .iter()
            .map(|column| column.sql(&self.collation, self.server.family))
            .collect();
        lines.extend(self.period.iter().map(Period::sql));
        lines.extend(
            self.indexes
                .iter()
                .map(|index| index.sql(self.server.family) + index_suffix(index)),
        );
        lines.extend(self.foreign_keys.iter().map(|key| key.sql(schema)));
        lines.extend(self.checks.iter().map(CheckConstraint::sql));
        format!(
            "(\n  {}\n) ENGINE={}{} {}{}{}",
            lines.join(",\n  "),
            self.engine.as_deref().unwrap_or(INNODB),
            self.counter.map(|next| format!(" AUTO_INCREMENT={next}")).unwrap_or_default(),
            self.collation_sql(),
            self.options.sql('='),
            self.partitioning
                .as_ref()
                .map(|own| format!("\n{}", own.sql()))
                .unwrap_or_default()
        )
    }

    pub(crate) fn collation_sql(&self) -> String {
        match self.collation.name() {
            "binary" => "DEFAULT CHARSET=binary".into(),
            name => format!("DEFAULT CHARSET={} COLLATE={name}", self.collation.charset()),
        }
    }
}

/// Hexadecimal digits in an HMAC-SHA256.
const HASH_CHARS: u32 = 64;

/// Transforms (docs/algorithms/transforms.md#definition).
impl TableDefinition {
    /// Returns the columns whose values the server computes from this column, directly or indirectly.
    pub fn derived_columns(&self, name: &str) -> Vec<&str> {
        let mut derived: Vec<&str> = Vec::new();
        loop {
            let is_source = |operand: &str| is_same_name(operand, name) || derived.iter().any(|own| is_same_name(own, operand));
            let is_next = |column: &&ColumnDefinition| {
                let mut expressions = column.value_expressions();
                !is_source(&column.name) && expressions.any(|own| own.columns().any(is_source))
            };
            match self.columns.iter().find(is_next) {
                Some(column) => derived.push(&column.name),
                None => return derived,
            }
        }
    }

    /// Removes everything that depends on a column's real values, except ordinary indexes. A hashed column becomes a string.
    pub(crate) fn mask_column(&mut self, name: &str, is_hashed: bool) {
        let is_it = |other: &str| is_same_name(other, name);
        let reads_it = |expression: &Expression| expression.columns().any(is_it);
        for column in &mut self.columns {
            column.check.take_if(|check| reads_it(check));
            if !is_it(&column.name) {
                continue;
            }
            if is_hashed {
                *column = ColumnDefinition {
                    is_nullable: column.is_nullable,
                    is_invisible: column.is_invisible,
                    ..ColumnDefinition::text(&column.name, HASH_CHARS)
                };
            }
            column.default = column.is_nullable.then_some(ColumnDefault::Null);
            column.has_on_update = false;
            column.is_auto_increment = false;
        }
        self.checks.retain(|check| !reads_it(&check.expression));
        self.foreign_keys.retain(|key| !key.columns.iter().any(|own| is_it(own)));
        self.indexes.retain_mut(|index| {
            let is_ordinary = index.is_unique() || index.kind == IndexKind::Plain;
            index.parts.iter_mut().all(|part| match &part.key {
                KeyValue::Column(own) if is_it(own) => {
                    part.prefix = part.prefix.filter(|_| !is_hashed);
                    is_ordinary
                }
                KeyValue::Expression(expression) => !reads_it(expression),
                KeyValue::Column(_) | KeyValue::Period(_) => true,
            })
        });
    }

    /// Puts these columns first in the table and in every unique key. AUTO_INCREMENT is removed, because its column no longer
    /// leads an index.
    pub(crate) fn add_origin(&mut self, columns: Vec<ColumnDefinition>) {
        let names: Vec<String> = columns.iter().map(|column| column.name.clone()).collect();
        for index in self.indexes.iter_mut().filter(|index| index.is_unique()) {
            index.parts.splice(..0, Index::on(IndexKind::Plain, &names).parts);
        }
        self.columns.iter_mut().for_each(|column| column.is_auto_increment = false);
        self.counter = None;
        self.columns.splice(..0, columns);
    }

    /// Turns every unique key except the row key into an ordinary index, because a deleted row keeps its values.
    pub(crate) fn relax_unique_keys(&mut self) {
        let row_key = self.row_key().map(|index| index.name.clone());
        let is_relaxed = |index: &Index| index.is_unique() && Some(&index.name) != row_key.as_ref();
        // MariaDB implements a unique key on long values as a hash, and has no ordinary index of that kind.
        self.indexes.retain(|index| !is_relaxed(index) || !index.is_hash());
        for index in self.indexes.iter_mut().filter(|index| is_relaxed(index)) {
            if index.kind == IndexKind::Primary {
                index.name = "source_primary".into();
            }
            index.kind = IndexKind::Plain;
        }
    }
}
