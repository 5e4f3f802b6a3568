//! Column definitions: their attributes, the choice of their collation, and their line in SHOW CREATE TABLE.

use super::charset::{CharsetClause, SqlCollation};
use super::cursor::Cursor;
use super::data_type::{DataType, Scalar};
use super::index::{Index, IndexKind, skip_references};
use super::literal::{Literal, NOW, quoted_text};
use super::{Result, Unsupported};
use crate::core::stream::schema_change::DdlSession;
use crate::core::table::definition::quoted;
use crate::core::table::schema::{Column, ColumnKind};

/// A column as a statement declares it. Its collation can depend on clauses that follow it.
pub(super) struct ColumnClause {
    pub name: String,
    pub data_type: DataType,
    charset: CharsetClause,
    has_binary_attribute: bool,
    is_primary: bool,
    is_unique: bool,
    has_reference: bool,
    attributes: ColumnAttributes,
}

#[derive(Clone, Debug, Default)]
pub(super) struct ColumnAttributes {
    pub is_not_null: bool,
    pub is_invisible: bool,
    /// `None` after DROP DEFAULT. SHOW CREATE TABLE then omits DEFAULT NULL.
    default: Option<Literal>,
    pub is_auto_increment: bool,
    has_on_update: bool,
    /// The expression, followed by VIRTUAL or STORED.
    generation: Option<String>,
    srid: Option<String>,
    comment: String,
}

#[derive(Clone, Debug)]
pub(super) struct ColumnDefinition {
    pub name: String,
    pub data_type: DataType,
    /// Meaningless for a scalar type.
    pub collation: SqlCollation,
    pub attributes: ColumnAttributes,
}

impl ColumnClause {
    /// Appends the column's inline keys to `indexes`.
    pub(super) fn parse(cursor: &mut Cursor<'_>, indexes: &mut Vec<Index>) -> Result<Self> {
        let name = cursor.name()?;
        let is_serial = cursor.is_at("serial");
        let is_legacy_timestamp = cursor.is_at("timestamp") && cursor.session.explicit_timestamps == Some(false);
        let (data_type, charset) = DataType::parse(cursor)?;
        let mut column = Self {
            name,
            data_type,
            charset: CharsetClause {
                charset: charset.map(str::to_owned),
                collate: None,
            },
            has_binary_attribute: false,
            is_primary: false,
            is_unique: is_serial,
            has_reference: false,
            attributes: ColumnAttributes {
                is_not_null: is_serial || is_legacy_timestamp,
                is_auto_increment: is_serial,
                ..ColumnAttributes::default()
            },
        };
        while column.parse_charset(cursor)? || column.parse_constraint(cursor)? || column.attributes.parse(cursor)? {}
        let keys = [
            (column.is_primary, IndexKind::Primary),
            (column.is_unique, IndexKind::Unique),
            (column.has_reference, IndexKind::Implicit),
        ];
        indexes.extend(
            keys.into_iter()
                .filter(|key| key.0)
                .map(|(_, kind)| Index::inline(kind, &column.name)),
        );
        Ok(column)
    }

    fn parse_charset(&mut self, cursor: &mut Cursor<'_>) -> Result<bool> {
        let shorthands = [("ascii", "latin1"), ("unicode", "ucs2"), ("byte", "binary")];
        if let Some((_, charset)) = shorthands.into_iter().find(|(word, _)| cursor.eat(word)) {
            self.charset.charset = Some(charset.into());
        } else if cursor.eat("binary") {
            self.has_binary_attribute = true;
        } else {
            return self.charset.parse_option(cursor);
        }
        Ok(true)
    }

    fn parse_constraint(&mut self, cursor: &mut Cursor<'_>) -> Result<bool> {
        if cursor.eat("primary key") || cursor.eat("key") {
            self.is_primary = true;
        } else if cursor.eat("unique key") || cursor.eat("unique") {
            self.is_unique = true;
        } else if cursor.eat("serial default value") {
            (self.is_unique, self.attributes.is_not_null, self.attributes.is_auto_increment) = (true, true, true);
        } else if cursor.is_at("references") {
            // MySQL 9 creates a foreign key and its index. 8.0 ignores the clause, but a superfluous implicit index is harmless.
            self.has_reference = true;
            skip_references(cursor)?;
        } else if cursor.eat("constraint check") || cursor.eat("check") {
            cursor.group()?;
        } else if cursor.eat("constraint") {
            cursor.name()?;
        } else {
            return Ok(cursor.eat("enforced") || cursor.eat("not enforced"));
        }
        Ok(true)
    }

    /// Resolves the column's collation and returns its definition. `conversion` is the collation set by a CONVERT TO in the
    /// same statement, and overrides the column's own character set.
    pub(super) fn resolve(
        self,
        table: &SqlCollation,
        conversion: Option<&SqlCollation>,
        session: &DdlSession,
    ) -> Result<ColumnDefinition> {
        // If a character set is given, BINARY applies only when there is no COLLATE. Without a character set, BINARY
        // overrides everything.
        let has_charset = self.charset.charset.is_some();
        let mut declared = self.charset.collation(session)?.unwrap_or_else(|| table.clone());
        if self.has_binary_attribute && self.charset.collate.is_none() {
            declared = declared.to_bin();
        }
        let collation = conversion.filter(|_| !declared.is_binary()).cloned().unwrap_or(declared);
        let mut column = ColumnDefinition {
            name: self.name,
            data_type: self.data_type,
            collation: if self.has_binary_attribute && !has_charset {
                collation.to_bin()
            } else {
                collation
            },
            attributes: self.attributes,
        };
        column.data_type.resolve(&column.collation);
        let default = column.attributes.default.take();
        column.set_default(default, session);
        Ok(column)
    }
}

impl ColumnAttributes {
    /// Parses one column attribute. Returns false if the next token does not start one.
    fn parse(&mut self, cursor: &mut Cursor<'_>) -> Result<bool> {
        if cursor.eat("not null") {
            self.is_not_null = true;
        } else if cursor.eat("null") {
            self.is_not_null = false;
        } else if cursor.eat("default") {
            self.default = Some(Literal::parse(cursor)?);
        } else if cursor.is_at(&format!("on update {NOW}")) {
            cursor.eat("on update");
            self.has_on_update = Literal::parse(cursor)? == Literal::Now;
        } else if cursor.eat("auto_increment") {
            (self.is_auto_increment, self.is_not_null) = (true, true);
        } else if cursor.eat("comment") {
            self.comment = comment(cursor)?;
        } else if cursor.eat("generated always as") || cursor.eat("as") {
            let expression = cursor.group()?;
            let is_stored = !cursor.eat("virtual") && cursor.eat("stored");
            self.generation = Some(format!("{expression} {}", if is_stored { "STORED" } else { "VIRTUAL" }));
        } else if cursor.is_at("visible|invisible") {
            self.is_invisible = cursor.token()?.eq_ignore_ascii_case("invisible");
        } else if cursor.eat("srid") {
            self.srid = Some(cursor.token()?);
        } else if cursor.eat("column_format|storage|engine_attribute|secondary_engine_attribute") {
            cursor.skip_value()?;
        } else {
            return Ok(cursor.eat("not secondary"));
        }
        Ok(true)
    }
}

/// Parses a comment. The data dictionary stores comments in utf8mb3, so 4-byte characters become `?`.
pub(super) fn comment(cursor: &mut Cursor<'_>) -> Result<String> {
    Ok(cursor.value()?.replace(|character: char| character.len_utf8() == 4, "?"))
}

pub(super) fn is_same_name(left: &str, right: &str) -> bool {
    left.chars()
        .flat_map(char::to_lowercase)
        .eq(right.chars().flat_map(char::to_lowercase))
}

impl ColumnDefinition {
    pub(super) fn set_default(&mut self, default: Option<Literal>, session: &DdlSession) {
        let time_zone = session.time_zone.as_deref();
        self.attributes.default = default.map(|default| default.stored(&self.data_type, &self.collation, time_zone));
    }

    /// Applies CONVERT TO CHARACTER SET. A TEXT column widens to hold the same number of characters.
    pub(super) fn convert(&mut self, collation: &SqlCollation) -> Result<()> {
        if self.collation.is_binary() {
            return Ok(());
        }
        // The server does not convert ENUM and SET labels, but reinterprets their bytes in the new character set. The conversion
        // is supported only if that leaves every label unchanged.
        let is_utf8 = |collation: &SqlCollation| collation.charset().starts_with("utf8");
        let is_wide = |collation: &SqlCollation| ["ucs2", "utf16", "utf16le", "utf32"].contains(&collation.charset());
        let keeps = |label: &String| {
            if label.is_ascii() {
                !is_wide(&self.collation) && !is_wide(collation)
            } else {
                is_utf8(&self.collation) && is_utf8(collation) && collation.can_encode(label)
            }
        };
        if self.collation.charset() != collation.charset() && !self.data_type.labels().iter().all(keeps) {
            return Err(self.unsupported_labels(collation));
        }
        if let (DataType::Text { .. }, Some(length)) = (&self.data_type, self.length()) {
            self.data_type = DataType::SizedText(length);
        }
        self.collation = collation.clone();
        self.data_type.resolve(collation);
        let default = self.attributes.default.take();
        self.set_default(default, &DdlSession::default());
        Ok(())
    }

    /// Completes a column that comes from a statement rather than from a stored definition. Its ENUM or SET labels must be
    /// representable in the client, connection and column character sets.
    pub(super) fn declare(&mut self, session: &DdlSession) -> Result<()> {
        self.attributes.default.get_or_insert(Literal::Null);
        let of_session = session
            .collations
            .iter()
            .flat_map(|ids| &ids[..2])
            .flat_map(|id| SqlCollation::numbered(*id));
        let mut collations = of_session.chain([self.collation.clone()]);
        let lossy = collations.find(|collation| !self.data_type.labels().iter().all(|label| collation.can_encode(label)));
        lossy.map_or(Ok(()), |collation| Err(self.unsupported_labels(&collation)))
    }

    fn unsupported_labels(&self, collation: &SqlCollation) -> Unsupported {
        Unsupported(format!(
            "the labels of column {:?} may change in character set {}",
            self.name,
            collation.charset()
        ))
    }

    pub(super) fn is_timestamp(&self) -> bool {
        matches!(
            &self.data_type,
            DataType::Scalar(Scalar {
                kind: ColumnKind::Timestamp { .. },
                ..
            })
        )
    }

    /// Applies the defaults that a TIMESTAMP column gets when `explicit_defaults_for_timestamp` is off.
    pub(super) fn add_legacy_default(&mut self, is_first: bool) {
        let attributes = &mut self.attributes;
        if !attributes.is_not_null || attributes.generation.is_some() || attributes.default != Some(Literal::Null) {
            return;
        }
        if is_first && !attributes.has_on_update {
            (attributes.default, attributes.has_on_update) = (Some(Literal::Now), true);
        } else {
            self.set_default(Some(Literal::Number("0".into())), &DdlSession::default());
        }
    }

    pub(super) fn length(&self) -> Option<u32> {
        self.data_type.length(&self.collation)
    }

    pub(super) fn column(&self) -> Column {
        let has_charset = !matches!(self.data_type, DataType::Scalar(_)) && !self.collation.is_binary();
        Column {
            is_nullable: !self.attributes.is_not_null,
            is_generated: self.attributes.generation.is_some(),
            charset: has_charset.then(|| self.collation.charset().to_owned()),
            collation: has_charset.then(|| self.collation.name.clone()),
            ..Column::new(&self.name, self.data_type.kind(&self.collation))
        }
    }

    pub(super) fn line(&self, table: &SqlCollation) -> String {
        let Column { kind, charset, .. } = self.column();
        let attributes = &self.attributes;
        let shows_charset = (charset.is_some() || !self.data_type.labels().is_empty()) && self.collation != *table;
        let hides_null =
            attributes.is_not_null || attributes.generation.is_some() || matches!(self.data_type, DataType::Text { .. });
        let default = attributes
            .default
            .as_ref()
            .filter(|default| **default != Literal::Null || !hides_null);
        let default = default.filter(|_| !attributes.is_auto_increment);
        let words = [
            Some(format!(
                "  {} {}",
                quoted(&self.name),
                self.data_type.spelling(&self.collation)
            )),
            shows_charset.then(|| format!("CHARACTER SET {} COLLATE {}", self.collation.charset(), self.collation.name)),
            attributes
                .generation
                .as_ref()
                .map(|generation| format!("GENERATED ALWAYS AS {generation}")),
            attributes.is_not_null.then(|| "NOT NULL".into()),
            (!attributes.is_not_null && self.is_timestamp()).then(|| "NULL".into()),
            attributes.srid.as_ref().map(|srid| format!("/*!80003 SRID {srid} */")),
            default.map(|default| format!("DEFAULT {}", default.spelling(&kind))),
            attributes
                .has_on_update
                .then(|| format!("ON UPDATE {}", Literal::Now.spelling(&kind))),
            attributes.is_auto_increment.then(|| "AUTO_INCREMENT".into()),
            attributes.is_invisible.then(|| "/*!80023 INVISIBLE */".into()),
            (!attributes.comment.is_empty()).then(|| format!("COMMENT {}", quoted_text(&attributes.comment))),
        ];
        words.into_iter().flatten().collect::<Vec<_>>().join(" ")
    }
}
