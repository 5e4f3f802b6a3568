//! The static type of an expression in a row filter. MySQL derives it from the column definitions, so it is the same for every row.
//!
//! `filter::evaluate` needs it where a function chooses one of several values, or where several comparisons share one
//! collation. For example, a DOUBLE argument makes COALESCE return a DOUBLE even in a row where that argument is NULL.
//! Likewise, a text column determines the collation of the comparisons even in a row where it holds no text.

use crate::filter::expr::{Arithmetic, Expr};
use crate::filter::text_order::Collation;

/// The static type of an expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ValueType {
    /// The literal `NULL`, which is compatible with every type.
    Null,
    /// A signed integer.
    Integer,
    Number,
    /// A string literal; the flag is true if it is ASCII.
    Literal(bool),
    /// Text with a known collation; the flag is true if it is UTF-8.
    Text(Collation, bool),
    /// Text with an unknown collation.
    SomeText,
    /// A date, with or without a time.
    Date,
    Time,
    Other,
}

impl ValueType {
    /// Returns the type of an expression. `columns` holds the types of the filter's columns.
    pub(crate) fn of(expr: &Expr, columns: &[Self]) -> Self {
        match expr {
            Expr::Column(at) => columns[*at],
            Expr::Null => Self::Null,
            Expr::Number(number) if number.scale == 0 && !number.is_unsigned => Self::Integer,
            Expr::Number(_) | Expr::Double(_) => Self::Number,
            Expr::Text(text) => Self::Literal(text.is_ascii()),
            Expr::Bytes(_) | Expr::Json(..) => Self::Other,
            Expr::And(_)
            | Expr::Or(_)
            | Expr::Xor(..)
            | Expr::Not(_)
            | Expr::Compare(..)
            | Expr::IsNull(_)
            | Expr::In(..)
            | Expr::Between(..)
            | Expr::Like(..) => Self::Integer,
            Expr::Arithmetic(Arithmetic::Quotient, ..) => Self::Number,
            Expr::Arithmetic(_, a, b) => match (Self::of(a, columns), Self::of(b, columns)) {
                (Self::Integer, Self::Integer) => Self::Integer,
                _ => Self::Number,
            },
            Expr::Negative(_) => Self::Number,
            Expr::Call(name, arguments) => Self::from_call(name, arguments, columns),
            Expr::Case { arms, otherwise, .. } => {
                Self::common_type(arms.iter().map(|(_, then)| then).chain(otherwise.as_deref()), columns)
            }
        }
    }

    fn from_call(name: &str, arguments: &[Expr], columns: &[Self]) -> Self {
        let first = || arguments.first().map_or(Self::Other, |first| Self::of(first, columns));
        match name {
            "IF" => Self::common_type(arguments.iter().skip(1), columns),
            "COALESCE" | "IFNULL" => Self::common_type(arguments.iter(), columns),
            "ABS" | "CEILING" | "FLOOR" | "MOD" | "SIGN" | "GREATEST" | "LEAST" | "NULLIF" | "ROUND" => {
                let is_integer = arguments.iter().all(|part| Self::of(part, columns) == Self::Integer);
                match (name, first()) {
                    ("GREATEST" | "LEAST" | "NULLIF", Self::Literal(_) | Self::Text(..) | Self::SomeText | Self::Null) => {
                        Self::SomeText
                    }
                    _ if is_integer => Self::Integer,
                    _ => Self::Number,
                }
            }
            "LOWER" | "UPPER" | "TRIM" | "LTRIM" | "RTRIM" | "LEFT" | "RIGHT" | "SUBSTRING" => match first() {
                text @ Self::Text(..) => text,
                _ => Self::SomeText,
            },
            "CONCAT" | "REPLACE" => Self::SomeText,
            "DATE" => Self::Date,
            _ => Self::Number,
        }
    }

    /// Returns the common type of several expressions, one of which is selected for each row.
    pub(crate) fn common_type<'e>(parts: impl Iterator<Item = &'e Expr>, columns: &[Self]) -> Self {
        let joined = parts
            .map(|part| Self::of(part, columns))
            .reduce(|one, other| match (one, other) {
                (Self::Null, form) | (form, Self::Null) => form,
                (one, other) if one == other => one,
                (Self::Literal(one), Self::Literal(other)) => Self::Literal(one && other),
                // A column's collation takes precedence over a literal's, and an ASCII literal is valid in the column's character
                // set.
                (Self::Literal(true), text @ Self::Text(..)) | (text @ Self::Text(..), Self::Literal(true)) => text,
                (Self::Integer | Self::Number, Self::Integer | Self::Number) => Self::Number,
                (Self::Literal(_) | Self::Text(..) | Self::SomeText, Self::Literal(_) | Self::Text(..) | Self::SomeText) => {
                    Self::SomeText
                }
                _ => Self::Other,
            });
        joined.unwrap_or(Self::Null)
    }

    /// Whether an `IN` or `BETWEEN` over these expressions can be evaluated as separate comparisons of two values. The server
    /// uses one collation for all of them, so this is false if they include text with different or unknown collations.
    pub(crate) fn is_pairwise(parts: &[&Expr], columns: &[Self]) -> bool {
        let mut ruling = None;
        parts.iter().all(|part| match Self::of(part, columns) {
            Self::SomeText => false,
            Self::Text(collation, _) => *ruling.get_or_insert(collation) == collation,
            _ => true,
        })
    }
}
