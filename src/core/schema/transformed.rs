//! How transforms change a table's definition (docs/algorithms/transforms.md#definition).

use crate::core::schema::TableDefinition;
use crate::core::schema::collation::SqlCollation;
use crate::core::schema::column::{ColumnDefault, ColumnDefinition};
use crate::core::schema::data_type::{DataType, Sign};
use crate::core::schema::expression::Expression;
use crate::core::schema::index::{Index, IndexKind, KeyValue};
use crate::core::sql::name::is_same_name;

/// Hexadecimal digits in an HMAC-SHA256.
const HASH_CHARS: u32 = 64;

impl ColumnDefinition {
    /// Returns a NOT NULL column that compares text exactly, apart from trailing spaces.
    pub(crate) fn text(name: &str, chars: u32) -> Self {
        Self {
            collation: SqlCollation::named("utf8mb4_bin").ok(),
            states_collation: true,
            is_nullable: false,
            ..Self::new(name.to_owned(), DataType::VarChar(chars))
        }
    }

    /// Returns a BIGINT NOT NULL column.
    pub(crate) fn integer(name: &str) -> Self {
        let data_type = DataType::Int {
            bytes: 8,
            width: None,
            sign: Sign::Signed,
        };
        Self {
            is_nullable: false,
            ..Self::new(name.to_owned(), data_type)
        }
    }

    /// Makes a NOT NULL column nullable, unless the server supplies its values.
    pub(crate) fn allow_null(&mut self) {
        if !self.is_nullable && !self.is_auto_increment && self.generated.is_none() {
            self.is_nullable = true;
            self.default.get_or_insert(ColumnDefault::Null);
        }
    }

    /// Returns a nullable TIMESTAMP(6) column.
    pub(crate) fn timestamp(name: &str) -> Self {
        Self {
            default: Some(ColumnDefault::Null),
            ..Self::new(name.to_owned(), DataType::Timestamp(6))
        }
    }
}

impl TableDefinition {
    /// Returns the columns whose values the server computes from this column, directly or indirectly.
    pub(crate) fn derived_columns(&self, name: &str) -> Vec<&str> {
        let mut derived: Vec<&str> = Vec::new();
        loop {
            let is_source = |operand: &str| is_same_name(operand, name) || derived.iter().any(|own| is_same_name(own, operand));
            let is_next = |column: &&ColumnDefinition| {
                let mut expressions = column.expressions().filter(|own| column.check.as_ref() != Some(own));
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
