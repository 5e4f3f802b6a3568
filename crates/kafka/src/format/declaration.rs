//! The column details that record formats publish: the spelling of types, defaults and comments.
//!
//! If a column is missing from the table's definition, its description is derived from its `ColumnKind`.

use peer_schema::definition::literal::{Literal, integer};
use peer_schema::definition::{ColumnDefault, ColumnDefinition, DataType, Sign};
use peer_schema::table::{Column, TargetTable};

/// Returns the table's default character set; `None` if its definition is unknown.
pub(crate) fn default_charset(table: &TargetTable) -> Option<&str> {
    let definition = &table.definition;
    (!definition.columns.is_empty()).then(|| definition.collation.charset())
}

/// Returns each column of the table with its declaration.
pub(crate) fn declared_columns(table: &TargetTable) -> impl Iterator<Item = (&Column, ColumnDeclaration)> {
    table
        .columns
        .iter()
        .map(|column| match table.definition.column(&column.name) {
            Some(definition) => (column, ColumnDeclaration::new(definition)),
            None => (column, ColumnDeclaration::of_kind(column)),
        })
}

#[derive(Debug, Default)]
pub(crate) struct ColumnDeclaration {
    /// The name of the type, such as `decimal`.
    pub base_type: String,
    /// The type without its arguments, such as `DECIMAL UNSIGNED`.
    pub type_name: String,
    /// The whole type, such as `decimal(6,2) unsigned`.
    pub full_type: String,
    pub length: Option<usize>,
    pub scale: Option<usize>,
    /// `None` if the default is NULL or an expression.
    pub default: Option<DeclaredDefault>,
    pub comment: Option<String>,
    pub is_auto_increment: bool,
    pub has_on_update: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum DeclaredDefault {
    /// The content of `'…'` or `b'…'`.
    Text(String),
    /// The content of `0x…`.
    Bytes(Vec<u8>),
    CurrentTimestamp,
}

impl ColumnDeclaration {
    fn new(column: &ColumnDefinition) -> Self {
        let data_type = &column.data_type;
        // MySQL 8.0 prints this type under its shorter name.
        let respelled = |text: String| {
            if *data_type == DataType::Geometry("geometrycollection") {
                "geomcollection".into()
            } else {
                text
            }
        };
        let base_type = respelled(data_type.name(column.is_binary()));
        let attributes = match data_type.sign() {
            Sign::Signed => "",
            Sign::Unsigned => " unsigned",
            Sign::ZeroFill => " unsigned zerofill",
        };
        let mut numbers = data_type.arguments().into_iter().map(|number| number as usize);
        let default = match &column.default {
            Some(ColumnDefault::Clock) => Some(DeclaredDefault::CurrentTimestamp),
            Some(ColumnDefault::Literal(Literal::Bytes(bytes))) => Some(match (data_type, integer(bytes)) {
                (DataType::Bit(_), Some(bits)) => DeclaredDefault::Text(format!("{bits:b}")),
                _ => DeclaredDefault::Bytes(bytes.clone()),
            }),
            Some(ColumnDefault::Literal(literal)) => Some(DeclaredDefault::Text(literal.text())),
            _ => None,
        };
        Self {
            type_name: format!("{base_type}{attributes}").to_uppercase(),
            base_type,
            full_type: respelled(column.type_sql()),
            length: numbers.next(),
            scale: numbers.next(),
            default,
            comment: column.options.comment(),
            is_auto_increment: column.is_auto_increment,
            has_on_update: column.has_on_update,
        }
    }

    fn of_kind(column: &Column) -> Self {
        let full_type = column.kind.to_string();
        let base_type = full_type.split([' ', '(']).next().unwrap_or_default().to_owned();
        Self {
            type_name: base_type.to_uppercase(),
            base_type,
            full_type,
            ..Self::default()
        }
    }
}
