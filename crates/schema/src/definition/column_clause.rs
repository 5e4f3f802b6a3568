//! Parses a column of CREATE TABLE or ALTER TABLE.

use crate::definition::Result;
use crate::definition::additions::Additions;
use crate::definition::collation::{CharsetClause, SqlCollation};
use crate::definition::column::{CLOCK, ColumnDefault, ColumnDefinition, Generated};
use crate::definition::constraint::{CheckConstraint, ForeignKey};
use crate::definition::cursor::Cursor;
use crate::definition::data_type::{DataType, TypeClause};
use crate::definition::expression::Expression;
use crate::definition::index::{Index, IndexKind};
use crate::definition::session::DdlSession;

/// A column as a statement declares it. Its collation can depend on clauses that follow it.
pub(crate) struct ColumnClause {
    pub column: ColumnDefinition,
    /// The `n` of `TEXT(n)`.
    pub text_length: Option<u32>,
    charset: CharsetClause,
    has_binary_attribute: bool,
    is_printed: bool,
}

impl ColumnClause {
    /// Parses a column. Its inline keys and constraints are appended to `additions`.
    pub(crate) fn parse(cursor: &mut Cursor<'_>, additions: &mut Additions) -> Result<Self> {
        let name = cursor.column_name()?;
        let is_serial = cursor.is_at("serial");
        let declared = TypeClause::parse(cursor)?;
        let is_legacy_timestamp = declared.data_type.is_timestamp() && cursor.session.explicit_timestamps == Some(false);
        let mut clause = Self {
            column: ColumnDefinition {
                is_nullable: !is_serial && !is_legacy_timestamp,
                is_auto_increment: is_serial,
                is_compressed: cursor.is_printed && cursor.eat("compressed"),
                ..ColumnDefinition::new(name, declared.data_type)
            },
            text_length: declared.text_length,
            charset: CharsetClause {
                charset: declared.charset.map(str::to_owned),
                collate: None,
            },
            has_binary_attribute: false,
            is_printed: cursor.is_printed,
        };
        let mut keys = Vec::new();
        keys.extend(is_serial.then_some(IndexKind::Unique));
        while clause.parse_charset(cursor)?
            || clause.parse_constraint(cursor, &mut keys, additions)?
            || clause.parse_attribute(cursor)?
        {}
        keys.sort();
        keys.dedup();
        // MariaDB creates only the primary key if the column has both.
        keys.truncate(if cursor.session.server.is_mariadb() { 1 } else { 2 });
        let column = std::slice::from_ref(&clause.column.name);
        additions.indexes.extend(keys.into_iter().map(|kind| Index::on(kind, column)));
        Ok(clause)
    }

    fn parse_charset(&mut self, cursor: &mut Cursor<'_>) -> Result<bool> {
        if let Some(charset) = cursor.choice(&[("ascii", "latin1"), ("unicode", "ucs2"), ("byte", "binary")]) {
            self.charset.charset = Some(charset.into());
        } else if cursor.eat("binary") {
            self.has_binary_attribute = true;
        } else {
            return self.charset.parse_option(cursor);
        }
        Ok(true)
    }

    fn parse_constraint(
        &mut self,
        cursor: &mut Cursor<'_>,
        keys: &mut Vec<IndexKind>,
        additions: &mut Additions,
    ) -> Result<bool> {
        let column = &mut self.column;
        let server = cursor.session.server;
        let has_name = cursor.eat("constraint") && !cursor.is_at("check|references");
        let name = if has_name { cursor.name()? } else { String::new() };
        if cursor.eat("primary key") || cursor.eat("key") {
            keys.push(IndexKind::Primary);
        } else if cursor.eat("unique key") || cursor.eat("unique") {
            keys.push(IndexKind::Unique);
        } else if cursor.eat("serial default value") {
            keys.push(IndexKind::Unique);
            column.is_nullable = false;
            column.is_auto_increment = true;
        } else if cursor.is_at("references") {
            let key = ForeignKey::parse(cursor, name.clone(), vec![column.name.clone()])?;
            if server.has_inline_references() {
                additions.add_foreign_key(key, name);
            }
        } else if cursor.is_at("check") {
            let check = CheckConstraint::parse(cursor, name)?;
            if server.is_mariadb() || cursor.is_printed {
                column.check = Some(check.expression);
            } else if server.has_checks() {
                additions.checks.push(check);
            }
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    fn parse_attribute(&mut self, cursor: &mut Cursor<'_>) -> Result<bool> {
        let column = &mut self.column;
        let is_mariadb = cursor.session.server.is_mariadb();
        if cursor.eat("not null") {
            column.is_nullable = false;
            cursor.eat("enable");
        } else if cursor.eat("null") {
            column.is_nullable = true;
        } else if cursor.eat("default") {
            column.default = Some(ColumnDefault::parse(cursor, &column.data_type)?);
        } else if cursor.eat(&format!("on update {CLOCK}")) {
            cursor.arguments()?;
            column.has_on_update = true;
        } else if cursor.eat("auto_increment") {
            column.is_auto_increment = true;
            column.is_nullable &= cursor.is_printed;
        } else if cursor.eat("generated always as") || cursor.eat("as") {
            let expression = Expression::parse(cursor)?;
            let is_stored = !cursor.eat("virtual") && cursor.eat("stored|persistent");
            column.generated = Some(Generated { expression, is_stored });
            column.is_nullable |= is_mariadb;
        } else if let Some(is_invisible) = cursor.choice(&[("visible", false), ("invisible", true)]) {
            column.is_invisible = is_invisible;
        } else if cursor.eat("srid") {
            column.srid = Some(cursor.integer()?);
        } else if !cursor.eat("not secondary") {
            return column.options.parse(cursor);
        }
        Ok(true)
    }

    /// Resolves the column's collation and returns its definition. `conversion` is the collation set by a CONVERT TO in the
    /// same statement, and overrides the column's own character set.
    pub(crate) fn resolve(
        self,
        table: &SqlCollation,
        conversion: Option<&SqlCollation>,
        session: &DdlSession,
    ) -> Result<ColumnDefinition> {
        let mut column = self.column;
        if column.data_type.has_charset() {
            // If a character set is given, BINARY applies only when there is no COLLATE. Without a character set, BINARY
            // overrides everything, as it always does in MySQL 5.7.
            let has_charset = self.charset.charset.is_some();
            let mut declared = self.charset.resolve(table, &session.default_collations)?;
            if self.has_binary_attribute && self.charset.collate.is_none() {
                declared = declared.to_bin();
            }
            let collation = conversion.filter(|_| !declared.is_binary()).cloned().unwrap_or(declared);
            let collation = if self.has_binary_attribute && !(has_charset && session.server.is_after_mysql_5_7()) {
                collation.to_bin()
            } else {
                collation
            };
            // MySQL prints a lone COLLATE for a collation that is only inherited.
            column.states_collation = has_charset || !self.is_printed && !self.charset.is_empty();
            column.set_collation(collation, self.text_length, session)?;
        } else if column.data_type == DataType::Json && session.server.is_mariadb() {
            column.store_json_as_text();
            column.collation = conversion.cloned().or(column.collation);
        }
        column.options = column.options.effective();
        let default = column.default.take();
        column.set_default(default.clone(), session).or_else(|error| {
            // A value that a server printed needs no conversion.
            column.default = default;
            if self.is_printed { Ok(()) } else { Err(error) }
        })?;
        if column.default.is_none() && !self.is_printed {
            column.set_default(Some(ColumnDefault::Null), session)?;
        }
        Ok(column)
    }
}
