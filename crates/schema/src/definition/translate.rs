//! Adapts a definition to the flavor of a target (docs/reference/servers.md#translation-of-table-definitions).
//!
//! The result stores the same rows. What only affects speed or presentation is adapted or left out, with a note. What changes the
//! values that the table computes or accepts is refused if the target has no equivalent.

use crate::definition::column::{ColumnDefault, ColumnDefinition};
use crate::definition::compare::plain_default;
use crate::definition::constraint::{CheckConstraint, check_name};
use crate::definition::data_type::DataType;
use crate::definition::expression::Expression;
use crate::definition::index::{Index, IndexKind, IndexOrigin, add_indexes};
use crate::definition::literal::Literal;
use crate::definition::partition::Partitioning;
use crate::definition::server::{Family, ServerVersion};
use crate::definition::session::DdlSession;
use crate::definition::table::TableDefinition;

/// The largest key that InnoDB allows, in bytes.
const KEY_BYTES_MAX: u32 = 3072;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Translation {
    pub table: TableDefinition,
    /// What an application would notice on the target, one phrase each.
    pub notes: Vec<String>,
    /// The features for which the target has no equivalent. `table` lacks them, so it must not be created unless this is empty.
    pub missing: Vec<String>,
}

/// Returns the definition that the table `name` gets on `target`. It uses InnoDB, because rows must commit atomically with the job's
/// progress.
pub fn for_target(table: &TableDefinition, name: &str, target: ServerVersion) -> Translation {
    let mut translator = Translator {
        source: table,
        target,
        notes: Vec::new(),
        missing: Vec::new(),
    };
    let mut own = TableDefinition {
        server: target,
        engine: None,
        collation: table.collation.nearest_on(target),
        ..table.clone()
    };
    own.columns.iter_mut().for_each(|column| translator.column(column));
    own.indexes.retain_mut(|index| translator.index(index));
    translator.checks(&mut own, name);
    translator.storage(&mut own);
    let bytes_max = own.key_bytes_max();
    for index in &mut own.indexes {
        translator
            .missing
            .extend(index.bind(&mut own.columns, bytes_max, target).err().map(|error| error.0));
    }
    own.expressions_mut().for_each(|expression| expression.adapt_to(target));
    for key in table.cascading_keys() {
        let loses_padding = |name: &&String| {
            let collation = table.column(name).and_then(|column| column.collation.as_ref());
            collation.is_some_and(|own| own.pads() && !own.nearest_on(target).pads())
        };
        let column = key.columns.iter().find(loses_padding);
        translator
            .missing
            .extend(column.map(|name| format!("the cascading foreign key on `{name}`, whose collation ignores trailing spaces")));
    }
    Translation {
        table: own,
        notes: translator.notes,
        missing: translator.missing,
    }
}

struct Translator<'a> {
    source: &'a TableDefinition,
    target: ServerVersion,
    notes: Vec<String>,
    missing: Vec<String>,
}

impl Translator<'_> {
    fn column(&mut self, column: &mut ColumnDefinition) {
        let target = self.target;
        let name = column.name.clone();
        column.collation = column.collation.as_ref().map(|collation| collation.nearest_on(target));
        column.options.adapt_to(target, true);
        if let Some(length) = column.data_type.binary_length().filter(|_| !target.is_mariadb()) {
            self.store_as_binary(column, length);
        }
        match column.data_type {
            DataType::Json if target.is_mariadb() => column.store_json_as_text(),
            DataType::Year(_) if !target.is_mariadb() => column.data_type = DataType::Year(4),
            DataType::Float { .. } if column.is_auto_increment && target.is_mysql_at_least(80_400) => {
                column.is_auto_increment = false;
                self.missing
                    .push(format!("AUTO_INCREMENT on the floating-point column `{name}`"));
            }
            DataType::Vector(_) if !target.has_vectors() => self.missing.push(format!("the VECTOR column `{name}`")),
            _ => {}
        }
        let is_blob_literal = column.data_type.is_blob() && column.literal_default().is_some();
        if self.source.server.family != target.family || is_blob_literal || !target.has_default_expressions() {
            self.default(column);
        }
        if !target.is_mysql_at_least(80_000) && column.srid.take().is_some() {
            self.notes.push(format!("column `{name}` accepts any SRID"));
        }
        if !target.is_mariadb() && std::mem::take(&mut column.is_compressed) {
            self.notes.push(format!("column `{name}` is not compressed"));
        }
        column.is_nullable |= target.is_mariadb() && column.generated.is_some();
        let needs_value = !column.is_nullable && column.default.is_none() && !column.is_auto_increment;
        if column.is_invisible && (!target.has_invisible_columns() || target.is_mariadb() && needs_value) {
            column.is_invisible = false;
            self.notes.push(format!("column `{name}` is visible"));
        }
    }

    /// Replaces one of MariaDB's own types with the BINARY type that has the same encoding in the binary log.
    fn store_as_binary(&mut self, column: &mut ColumnDefinition, length: u32) {
        let is_uuid = column.data_type == DataType::Uuid;
        column.data_type = DataType::Char(length);
        column.collation = crate::definition::collation::SqlCollation::named("binary").ok();
        let default = match column.default.take() {
            Some(ColumnDefault::Expression(call)) if is_uuid => Some(ColumnDefault::Expression(call.passed_to("uuid_to_bin"))),
            Some(ColumnDefault::Expression(call)) => Some(ColumnDefault::Expression(call.passed_to("inet6_aton"))),
            other => other,
        };
        if column.set_default(default, &DdlSession::default()).is_err() {
            self.missing.push(format!("the default of column `{}`", column.name));
        }
    }

    fn default(&mut self, column: &mut ColumnDefinition) {
        let needs_expression = column.data_type.is_blob() && !self.target.is_mariadb();
        let default = column.default.is_some().then(|| plain_default(column));
        column.default = match default {
            Some(ColumnDefault::Literal(literal)) if needs_expression => {
                Some(ColumnDefault::Expression(Expression::literal(literal)))
            }
            other => other,
        };
        if matches!(column.default, Some(ColumnDefault::Expression(_))) && !self.target.has_default_expressions() {
            // MySQL 5.7 gives a TEXT or BLOB without a default the empty string, outside strict mode.
            if plain_default(column) != ColumnDefault::Literal(Literal::Text(String::new())) || column.is_nullable {
                self.missing.push(format!(
                    "the default {} of column `{}`",
                    column.default_sql().unwrap_or_default(),
                    column.name
                ));
            }
            column.default = column.is_nullable.then_some(ColumnDefault::Null);
        }
    }

    /// Returns whether the target gets the index.
    fn index(&mut self, index: &mut Index) -> bool {
        let target = self.target;
        let name = index.name.clone();
        index.options.adapt_to(target, self.source.is_innodb());
        index
            .parts
            .iter_mut()
            .for_each(|part| part.is_descending &= target.has_descending_indexes());
        if index.is_hash()
            && (self.source.server.family != target.family || !self.source.is_innodb() || target.is_mysql_at_least(80_000))
        {
            index.options.remove("USING");
        }
        if self.source.server.family != target.family && index.options.get("WITH PARSER").is_some() {
            index.options.remove("WITH PARSER");
            self.notes.push(format!("index `{name}` uses the default full-text parser"));
        }
        if index.is_invisible && !target.is_after_mysql_5_7() {
            index.is_invisible = false;
            self.notes.push(format!("index `{name}` is visible"));
        }
        let is_too_long =
            index.is_unique() && self.source.server.is_mariadb() && index.is_too_long(&self.source.columns, KEY_BYTES_MAX);
        let is_generated = |name| self.source.column(name).is_some_and(|column| column.generated.is_some());
        if index.kind == IndexKind::Vector && !target.is_mariadb_at_least(110_700) {
            self.notes.push(format!("the vector index `{name}` is left out"));
        } else if index.is_functional() && !target.is_mysql_at_least(80_013) {
            self.missing.push(format!("the functional index `{name}`"));
        } else if index.kind == IndexKind::Primary && target.is_mariadb() && index.columns().any(is_generated) {
            self.missing.push("the primary key on a generated column".into());
        } else if is_too_long && !target.is_mariadb() {
            self.missing
                .push(format!("the unique key `{name}`, which is longer than {KEY_BYTES_MAX} bytes"));
        } else {
            return true;
        }
        false
    }

    /// MySQL needs names that are unique in the schema, and keeps those that begin with `TABLE_chk_` so when it renames the table.
    /// MariaDB's generated names are unique only in their table.
    fn checks(&mut self, table: &mut TableDefinition, name: &str) {
        let prefix = format!("{name}_chk_");
        let in_schema = |suffix: &str| check_name(name, suffix);
        for check in &mut table.checks {
            let is_numbered = |suffix: &&str| suffix.parse::<u32>().is_ok();
            let renamed = match (self.source.server.family, self.target.family) {
                (Family::MariaDb, Family::MySql) => check.name.strip_prefix("CONSTRAINT_").filter(is_numbered).map(in_schema),
                (Family::MySql, Family::MariaDb) => check
                    .name
                    .strip_prefix(&prefix)
                    .filter(is_numbered)
                    .map(|number| format!("CONSTRAINT_{number}")),
                _ => None,
            };
            check.name = renamed.unwrap_or_else(|| std::mem::take(&mut check.name));
        }
        if self.target.is_mariadb() {
            return table.checks.retain(|check| check.is_enforced);
        }
        table.checks.extend(table.columns.iter_mut().filter_map(|column| {
            Some(CheckConstraint {
                name: in_schema(&column.name),
                expression: column.check.take()?,
                is_enforced: true,
            })
        }));
        if !self.target.has_checks() {
            let enforced = table.checks.drain(..).filter(|check| check.is_enforced);
            self.notes
                .extend(enforced.map(|check| format!("CHECK ({}) is left out", check.expression)));
        }
    }

    fn storage(&mut self, table: &mut TableDefinition) {
        let target = self.target;
        if target.is_mariadb() && table.options.get("ENCRYPTION").is_some() {
            self.missing.push("the table option ENCRYPTION".into());
        }
        table.options.adapt_to(target, self.source.is_innodb());
        for options in table.partitioning.iter_mut().flat_map(|own| own.options_mut()) {
            options.adapt_to(target, self.source.is_innodb());
        }
        if !target.is_mariadb() {
            self.missing
                .extend(table.period.take().map(|period| format!("the period `{}`", period.name)));
            let has_default = |own: &mut Partitioning| {
                own.partitions
                    .iter()
                    .any(|partition| matches!(partition.bound, Some((_, None))))
            };
            self.missing.extend(
                table
                    .partitioning
                    .take_if(has_default)
                    .map(|_| "partitioning with a DEFAULT partition".into()),
            );
        }
        // MyISAM lets an AUTO_INCREMENT column be a later part of an index, but InnoDB does not.
        let is_indexed = |name: &str| table.indexes.iter().any(|index| index.serves([name]));
        let counters = table
            .columns
            .iter()
            .filter(|column| column.is_auto_increment && !is_indexed(&column.name));
        let mut needed: Vec<Index> = counters
            .map(|column| Index::on(IndexKind::Plain, std::slice::from_ref(&column.name)))
            .collect();
        // The target would create an index for each foreign key that has none.
        let of_keys = table.foreign_keys.iter().map(|key| Index {
            origin: IndexOrigin::ForeignKey,
            ..Index::on(IndexKind::Plain, &key.columns)
        });
        needed.extend(of_keys.filter(|own| !table.indexes.iter().any(|index| index.replaces(own, target))));
        self.missing.extend(
            add_indexes(&mut table.indexes, needed, &[], target)
                .err()
                .map(|error| error.0),
        );
    }
}
