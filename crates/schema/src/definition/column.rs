//! Column definitions: their attributes, the choice of their collation, and their defaults.

use crate::definition::collation::SqlCollation;
use crate::definition::cursor::Cursor;
use crate::definition::data_type::{DataType, Sign, text_bytes_max};
use crate::definition::expression::Expression;
use crate::definition::literal::{Literal, integer};
use crate::definition::options::Options;
use crate::definition::server::Family;
use crate::definition::session::DdlSession;
use crate::definition::{Result, Unsupported, unsupported};
use crate::sql::name::quoted;

pub(crate) const CLOCK: &str = "current_timestamp|now|localtime|localtimestamp";

/// Outside strict mode, a larger VARCHAR becomes a TEXT type. MariaDB's limit is three bytes lower.
const VARCHAR_BYTES_MAX: u32 = 65_535;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ColumnDefault {
    Null,
    /// The value as the column stores it.
    Literal(Literal),
    /// `CURRENT_TIMESTAMP`, with the precision of its TIMESTAMP or DATETIME column.
    Clock,
    Expression(Expression),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Generated {
    pub expression: Expression,
    pub is_stored: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColumnDefinition {
    pub name: String,
    pub data_type: DataType,
    /// `None` unless the type has a character set.
    pub collation: Option<SqlCollation>,
    /// Whether the collation was stated rather than inherited. This changes only how MySQL prints the column.
    pub states_collation: bool,
    pub is_nullable: bool,
    /// `None` if an INSERT in strict mode must supply a value, or if the server computes it.
    pub default: Option<ColumnDefault>,
    /// `ON UPDATE CURRENT_TIMESTAMP`.
    pub has_on_update: bool,
    pub is_auto_increment: bool,
    pub generated: Option<Generated>,
    pub is_invisible: bool,
    /// MariaDB's `COMPRESSED`. Such a column can be copied, but not decoded from the binary log.
    pub is_compressed: bool,
    pub srid: Option<u32>,
    /// A check that belongs to the column. Only MariaDB has these; MySQL turns them into table constraints.
    pub check: Option<Expression>,
    pub options: Options,
}

impl ColumnDefault {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, data_type: &DataType) -> Result<Self> {
        let is_mariadb = cursor.session.server.is_mariadb();
        // MariaDB ignores parentheses around a constant or the clock.
        if is_mariadb && (cursor.is_at(&format!("( {CLOCK}|null )")) || cursor.is_at(&format!("( {CLOCK} ( ) )"))) {
            cursor.expect("(")?;
            let default = Self::parse(cursor, data_type)?;
            return cursor.expect(")").map(|()| default);
        }
        if cursor.is_at("(") {
            let expression = Expression::parse(cursor)?;
            let constant = expression.as_literal().filter(|_| is_mariadb);
            return Ok(constant.map_or(Self::Expression(expression), Self::Literal));
        }
        if cursor.eat("null") {
            return Ok(Self::Null);
        }
        if let DataType::DateTime(fsp) | DataType::Timestamp(fsp) = data_type {
            let has_fewer_digits =
                cursor.peek(1) == "(" && cursor.peek(2).parse().is_ok_and(|digits: u8| (1..*fsp).contains(&digits));
            if !has_fewer_digits && cursor.eat(CLOCK) {
                return cursor.arguments().map(|_| Self::Clock);
            }
        }
        let is_name = cursor
            .peek(0)
            .starts_with(|first: char| first.is_alphabetic() || first == '`');
        if is_name && !cursor.is_at("true|false") && !cursor.peek(1).starts_with(['\'', '"']) {
            return Expression::parse_operand(cursor).map(Self::Expression);
        }
        // These literals have a type of their own, from which the server converts them.
        let is_converted = match data_type {
            DataType::Int { .. } | DataType::Decimal { .. } => is_mariadb && cursor.is_at("x") || cursor.is_at("_binary"),
            _ => data_type.has_charset() && cursor.is_at("date|time|timestamp"),
        };
        if is_converted {
            return Err(cursor.unexpected());
        }
        let literal = Literal::parse(cursor)?;
        // Outside strict mode, MySQL ignores a literal default of a TEXT or BLOB.
        let is_ignored = data_type.is_blob() && !is_mariadb && !cursor.is_printed;
        Ok(if is_ignored { Self::Null } else { Self::Literal(literal) })
    }
}

impl ColumnDefinition {
    /// Returns a nullable column without any attribute.
    pub(crate) fn new(name: String, data_type: DataType) -> Self {
        Self {
            name,
            data_type,
            collation: None,
            states_collation: false,
            is_nullable: true,
            default: None,
            has_on_update: false,
            is_auto_increment: false,
            generated: None,
            is_invisible: false,
            is_compressed: false,
            srid: None,
            check: None,
            options: Options::default(),
        }
    }

    pub fn is_binary(&self) -> bool {
        self.collation.as_ref().is_some_and(SqlCollation::is_binary)
    }

    /// Whether the rows hold the column's value, as they do for all but virtual columns.
    pub fn is_stored(&self) -> bool {
        self.generated.as_ref().is_none_or(|generated| generated.is_stored)
    }

    /// Returns the type as SQL, such as `varbinary(10)`.
    pub fn type_sql(&self) -> String {
        self.data_type.sql(self.is_binary())
    }

    /// Returns the maximum length in characters of a type that allows a prefix index.
    pub fn length(&self) -> Option<u32> {
        match self.data_type {
            DataType::Char(length) | DataType::VarChar(length) => Some(length),
            DataType::Text(size) => Some(text_bytes_max(size) / self.character_bytes_max()),
            _ => None,
        }
    }

    pub(crate) fn character_bytes_max(&self) -> u32 {
        self.collation.as_ref().map_or(1, SqlCollation::character_bytes_max)
    }

    pub fn literal_default(&self) -> Option<&Literal> {
        match &self.default {
            Some(ColumnDefault::Literal(literal)) => Some(literal),
            _ => None,
        }
    }

    pub(crate) fn expressions(&self) -> impl Iterator<Item = &Expression> {
        self.value_expressions().chain(&self.check)
    }

    /// Returns the expressions from which the column gets its values.
    pub(crate) fn value_expressions(&self) -> impl Iterator<Item = &Expression> {
        let default = match &self.default {
            Some(ColumnDefault::Expression(expression)) => Some(expression),
            _ => None,
        };
        let generated = self.generated.iter().map(|generated| &generated.expression);
        generated.chain(default)
    }

    pub(crate) fn expressions_mut(&mut self) -> impl Iterator<Item = &mut Expression> {
        let default = match &mut self.default {
            Some(ColumnDefault::Expression(expression)) => Some(expression),
            _ => None,
        };
        let generated = self.generated.iter_mut().map(|generated| &mut generated.expression);
        generated.chain(default).chain(&mut self.check)
    }

    /// Sets the collation, and applies the rules of the type that depend on it.
    pub(crate) fn set_collation(
        &mut self,
        collation: SqlCollation,
        text_length: Option<u32>,
        session: &DdlSession,
    ) -> Result<()> {
        let bytes_max = VARCHAR_BYTES_MAX - if session.server.is_mariadb() { 3 } else { 0 };
        match (&mut self.data_type, text_length) {
            (DataType::VarChar(length), _) if length.saturating_mul(collation.character_bytes_max()) > bytes_max => {
                self.data_type = DataType::text_for(*length, &collation);
            }
            (DataType::Text(_), Some(length)) => self.data_type = DataType::text_for(length, &collation),
            (DataType::Enum(labels) | DataType::Set(labels), _) => {
                for label in labels {
                    *label = match label.to_string_of(&collation, session) {
                        Some(Literal::Text(text)) if collation.is_binary() => Literal::Text(text),
                        Some(Literal::Text(text)) => Literal::Text(text.trim_end_matches(' ').into()),
                        Some(bytes) => bytes,
                        None => return unsupported(format!("a label of column {:?}", self.name)),
                    };
                }
            }
            _ => {}
        }
        self.states_collation &= !collation.is_binary();
        self.collation = Some(collation);
        Ok(())
    }

    /// Fails if the server may have replaced a character of a label with `?`.
    pub(crate) fn check_labels(&self) -> Result<()> {
        let is_kept = |label: &Literal| match (label, &self.collation) {
            (Literal::Text(text), Some(collation)) => collation.can_encode(text),
            _ => true,
        };
        if self.data_type.labels().iter().all(is_kept) {
            Ok(())
        } else {
            Err(self.changing_labels())
        }
    }

    fn changing_labels(&self) -> Unsupported {
        Unsupported(format!(
            "labels of column {:?} that may change in its character set",
            self.name
        ))
    }

    /// Turns a JSON column into what MariaDB means by JSON.
    pub(crate) fn store_json_as_text(&mut self) {
        self.data_type = DataType::Text(4);
        self.collation = SqlCollation::named("utf8mb4_bin").ok();
        self.states_collation = true;
        self.check
            .get_or_insert_with(|| Expression::column(&self.name).passed_to("json_valid"));
    }

    /// Sets the default as the server stores it.
    pub(crate) fn set_default(&mut self, default: Option<ColumnDefault>, session: &DdlSession) -> Result<()> {
        self.default = match default {
            _ if self.generated.is_some() || self.is_auto_increment => None,
            Some(ColumnDefault::Null) if !self.is_nullable => None,
            // MySQL does not print the default NULL of a TEXT or BLOB.
            None if self.is_nullable && matches!(self.data_type, DataType::Text(_)) => Some(ColumnDefault::Null),
            Some(ColumnDefault::Literal(literal)) => {
                let stored = literal.stored(&self.data_type, self.collation.as_ref(), session);
                let unknown = || Unsupported(format!("the default of column {:?}", self.name));
                Some(ColumnDefault::Literal(stored.ok_or_else(unknown)?))
            }
            other => other,
        };
        Ok(())
    }

    /// Applies CONVERT TO CHARACTER SET. A TEXT column widens to hold the same number of characters.
    pub(crate) fn convert(&mut self, new: &SqlCollation, session: &DdlSession) -> Result<()> {
        let Some(old) = self.collation.clone().filter(|old| !old.is_binary()) else {
            return Ok(());
        };
        // The server reinterprets the bytes of ENUM and SET labels in the new character set.
        let is_kept = |label: &Literal| match label {
            Literal::Text(text) => old.encode(text).is_some() && old.encode(text) == new.encode(text) && new.can_encode(text),
            _ => false,
        };
        let has_plain_default = self.literal_default().is_none_or(|default| match default {
            Literal::Text(text) => !new.is_binary() || is_kept(&Literal::Text(text.clone())),
            _ => false,
        });
        if old.charset() != new.charset() && !(has_plain_default && self.data_type.labels().iter().all(is_kept)) {
            return Err(self.changing_labels());
        }
        let session = DdlSession {
            server: session.server,
            ..DdlSession::default()
        };
        self.set_collation(new.clone(), self.length(), &session)?;
        self.set_default(self.default.clone(), &session)
    }

    /// Applies the defaults that a TIMESTAMP column gets when `explicit_defaults_for_timestamp` is off.
    /// `is_defined` says whether the statement defines the column.
    pub(crate) fn add_legacy_default(&mut self, is_first: bool, is_defined: bool) -> Result<()> {
        if self.is_nullable || self.generated.is_some() || self.default.is_some() {
            return Ok(());
        }
        let is_promoted = is_first && !self.has_on_update;
        if !is_defined {
            return if is_promoted {
                unsupported("an implicit default for an existing TIMESTAMP column")
            } else {
                Ok(())
            };
        }
        self.has_on_update |= is_promoted;
        let zero = ColumnDefault::Literal(Literal::Number("0".into()));
        self.set_default(
            Some(if is_promoted { ColumnDefault::Clock } else { zero }),
            &DdlSession::default(),
        )
    }

    /// Returns the column in a form that an INSERT can omit and that an UPDATE leaves alone. Its default is the value that the server
    /// gives existing rows when it adds the column.
    pub fn omissible(&self, family: Family) -> Self {
        let mut column = Self {
            has_on_update: false,
            ..self.clone()
        };
        if column.is_nullable || column.default.is_some() {
            return column;
        }
        let value = match &self.data_type {
            DataType::Enum(labels) => labels.first().cloned(),
            DataType::Json => Some(Literal::Text("null".into())),
            data_type if data_type.has_charset() => Some(Literal::Text(String::new())),
            _ => Some(Literal::Number("0".into())),
        };
        let is_expression = self.data_type.is_blob() && family == Family::MySql;
        let default = value.map(|value| {
            if is_expression {
                ColumnDefault::Expression(Expression::literal(value))
            } else {
                ColumnDefault::Literal(value)
            }
        });
        let has_no_value = matches!(self.data_type, DataType::Geometry(_) | DataType::Vector(_));
        column.is_nullable = has_no_value || column.set_default(default, &DdlSession::default()).is_err();
        column
    }

    /// Returns the text after `DEFAULT`.
    pub fn default_sql(&self) -> Option<String> {
        Some(match self.default.as_ref()? {
            ColumnDefault::Null => "NULL".into(),
            ColumnDefault::Literal(Literal::Bytes(bytes)) if matches!(self.data_type, DataType::Bit(_)) => {
                format!("b'{:b}'", integer(bytes)?)
            }
            ColumnDefault::Literal(literal) => literal.to_string(),
            ColumnDefault::Clock => self.clock_sql(),
            ColumnDefault::Expression(expression) => format!("({expression})"),
        })
    }

    fn clock_sql(&self) -> String {
        let digits = self.data_type.arguments().first().map(|digits| format!("({digits})"));
        format!("CURRENT_TIMESTAMP{}", digits.unwrap_or_default())
    }

    /// Returns the definition after the column's name, in a table with the default collation `table`.
    pub(crate) fn attributes_sql(&self, table: &SqlCollation, family: Family) -> String {
        let is_binary_type = self.is_binary() && self.data_type.labels().is_empty();
        let collation = self
            .collation
            .as_ref()
            .filter(|own| !is_binary_type && (self.states_collation || *own != table));
        let generated = self.generated.as_ref().map(|generated| {
            let kind = if generated.is_stored { "STORED" } else { "VIRTUAL" };
            format!("GENERATED ALWAYS AS ({}) {kind}", generated.expression)
        });
        let states_null = self.data_type.is_timestamp() && !(family == Family::MariaDb && generated.is_some());
        let hides_default = self.default == Some(ColumnDefault::Null) && matches!(self.data_type, DataType::Text(_));
        let words = [
            Some(self.type_sql()),
            self.is_compressed.then(|| "/*M!100301 COMPRESSED*/".into()),
            collation.map(|collation| match collation.name() {
                "binary" => "CHARACTER SET binary".into(),
                name if !self.states_collation => format!("COLLATE {name}"),
                name => format!("CHARACTER SET {} COLLATE {name}", collation.charset()),
            }),
            generated,
            (!self.is_nullable).then(|| "NOT NULL".into()),
            (self.is_nullable && states_null).then(|| "NULL".into()),
            self.srid.map(|srid| format!("/*!80003 SRID {srid} */")),
            self.default_sql()
                .filter(|_| !hides_default)
                .map(|default| format!("DEFAULT {default}")),
            self.has_on_update.then(|| format!("ON UPDATE {}", self.clock_sql())),
            self.is_auto_increment.then(|| {
                if self.is_nullable {
                    "AUTO_INCREMENT NULL"
                } else {
                    "AUTO_INCREMENT"
                }
                .into()
            }),
            self.is_invisible.then(|| {
                if family == Family::MySql {
                    "/*!80023 INVISIBLE */"
                } else {
                    "INVISIBLE"
                }
                .into()
            }),
        ];
        let check = self.check.as_ref().map(|check| format!(" CHECK ({check})"));
        let words: Vec<String> = words.into_iter().flatten().collect();
        format!("{}{}{}", words.join(" "), self.options.sql(' '), check.unwrap_or_default())
    }

    pub fn sql(&self, table: &SqlCollation, family: Family) -> String {
        format!("{} {}", quoted(&self.name), self.attributes_sql(table, family))
    }
}

/// The columns that transforms add or change.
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
    pub fn allow_null(&mut self) {
        if !self.is_nullable && !self.is_auto_increment && self.generated.is_none() {
            self.is_nullable = true;
            self.default.get_or_insert(ColumnDefault::Null);
        }
    }

    /// Whether the values that the column gives the existing rows depend on when and where it is added.
    pub fn has_volatile_default(&self) -> bool {
        self.is_auto_increment || matches!(self.default, Some(ColumnDefault::Clock | ColumnDefault::Expression(_)))
    }

    /// Returns a nullable TIMESTAMP(6) column.
    pub(crate) fn timestamp(name: &str) -> Self {
        Self {
            default: Some(ColumnDefault::Null),
            ..Self::new(name.to_owned(), DataType::Timestamp(6))
        }
    }
}
