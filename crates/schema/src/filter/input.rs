//! The inputs that a row filter takes from a row: columns, or values derived from a column.
//!
//! Used by `filter::row_filter`. Values inside a JSON document, members of a SET and the digits of a number are extracted
//! here, exactly as the server would. Later stages treat them as columns, so the server is never asked to extract them.

use std::borrow::Cow;

use crate::definition::data_type::Sign;
use crate::definition::server::ServerVersion;
use crate::filter::evaluate::Val;
use crate::filter::expr::{Exact, Expr, text_sql};
use crate::filter::temporal::time_micros;
use crate::filter::text_order::Collation;
use crate::filter::type_check::Class;
use crate::filter::value_type::ValueType;
use crate::json::json_path::JsonPath;
use crate::row::temporal::DateTimeValue;
use crate::row::value::Value;
use crate::sql::name::quoted;
use crate::table::schema::{Column, ColumnKind, TableSchema};

#[derive(Clone, Debug)]
pub(crate) struct Input {
    /// Ordinal of the column that the input is read from.
    pub at: usize,
    pub name: String,
    kind: ColumnKind,
    take: Extraction,
    /// The column definition that describes this input when its value is sent to the server as a constant.
    pub constant: Column,
    collation: Collation,
    is_utf8: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Extraction {
    Whole,
    /// `FIND_IN_SET(member, set)`. Holds the member and its 1-based position in the `SET` definition. The function returns that
    /// position if the row's value contains the member.
    Member(String, u8),
    /// The value at a JSON path (`->>`), as this server prints it.
    Json(JsonPath, ServerVersion),
    /// An integer's decimal digits, as text.
    Digits,
}

/// Collects a filter's inputs while the filter is being bound to a table.
pub(crate) struct Inputs<'a> {
    names: Vec<usize>,
    table: &'a TableSchema,
    pub all: Vec<Input>,
}

impl<'a> Inputs<'a> {
    /// Resolves the column names that a filter references.
    ///
    /// # Errors
    /// The table lacks one of the columns.
    pub(crate) fn new(names: &[String], table: &'a TableSchema) -> Result<Self, String> {
        let find = |name: &String| {
            let same = |column: &Column| column.name.to_lowercase() == name.to_lowercase();
            table
                .columns
                .iter()
                .position(same)
                .ok_or_else(|| format!("no column `{name}`"))
        };
        Ok(Self {
            names: names.iter().map(find).collect::<Result<_, String>>()?,
            table,
            all: Vec::new(),
        })
    }

    /// Rewrites each `Expr::Column` as an index into `all`. Each expression that extracts a value from a column is replaced
    /// with a separate input.
    ///
    /// # Errors
    /// The expression extracts something that the column does not have.
    pub(crate) fn bind(&mut self, expr: &mut Expr) -> Result<(), String> {
        let found = match expr {
            Expr::Column(at) => Some((self.names[*at], Extraction::Whole)),
            Expr::Json(column, path) => match **column {
                Expr::Column(at) if self.column(at).kind == ColumnKind::Json => {
                    Some((self.names[at], Extraction::Json(path.clone(), self.table.definition.server)))
                }
                _ => None,
            },
            Expr::Call(name, arguments) => match (name.as_str(), &mut arguments[..]) {
                ("FIND_IN_SET", [text, Expr::Column(at)]) => self.member(text, *at)?,
                ("CRC32", [argument]) => {
                    if let Some(at) = self.crc32_column(argument) {
                        *argument = self.input(at, Extraction::Digits);
                        return Ok(());
                    }
                    None
                }
                _ => None,
            },
            _ => None,
        };
        match found {
            Some((at, take)) => *expr = self.input(at, take),
            None => expr.parts_mut().into_iter().try_for_each(|part| self.bind(part))?,
        }
        Ok(())
    }

    /// Refuses `IS NULL` on a date column that is NOT NULL. The server matches the zero date with it, but only in some positions of a
    /// statement. `expr` must not be bound yet.
    pub(crate) fn check_null_tests(&self, expr: &mut Expr, is_negated: bool) -> Result<(), String> {
        if let Expr::IsNull(operand) = expr
            && let Expr::Column(at) = **operand
            && let Column {
                name,
                kind: ColumnKind::Date | ColumnKind::DateTime { .. },
                is_nullable: false,
                ..
            } = self.column(at)
            && !is_negated
        {
            return Err(format!(
                "IS NULL is ambiguous for `{name}`, a date column that is NOT NULL: to select zero dates, write YEAR(`{name}`) = 0"
            ));
        }
        let is_negated = is_negated != matches!(expr, Expr::Not(_));
        expr.parts_mut()
            .into_iter()
            .try_for_each(|part| self.check_null_tests(part, is_negated))
    }

    fn column(&self, name: usize) -> &'a Column {
        &self.table.columns[self.names[name]]
    }

    /// Binds `FIND_IN_SET` on a `SET` column. The server looks up the member's position once, instead of comparing each value by
    /// collation.
    fn member(&self, text: &Expr, name: usize) -> Result<Option<(usize, Extraction)>, String> {
        let column = self.column(name);
        let ColumnKind::Set { members } = &column.kind else {
            return Ok(None);
        };
        let wanted = match text {
            Expr::Text(text) if text.is_ascii() && (is_utf8(column) || column.charset.as_deref() == Some("latin1")) => text,
            _ => {
                return Err(format!(
                    "FIND_IN_SET on the SET `{}` requires an ASCII string literal, and a column in UTF-8 or latin1",
                    column.name
                ));
            }
        };
        let found = members.iter().position(|member| member.eq_ignore_ascii_case(wanted));
        let number = found.and_then(|at| u8::try_from(at + 1).ok()).ok_or_else(|| {
            let members = members.join("', '");
            format!(
                "FIND_IN_SET searches for '{wanted}', which is not a member of the SET `{}`: use one of '{members}'",
                column.name
            )
        })?;
        Ok(Some((self.names[name], Extraction::Member(wanted.clone(), number))))
    }

    /// Returns the ordinal of the integer column that is passed to `CRC32`, which hashes its decimal digits.
    fn crc32_column(&self, argument: &Expr) -> Option<usize> {
        let Expr::Column(name) = argument else { return None };
        let column = self.column(*name);
        let is_plain = matches!(column.kind, ColumnKind::Int { .. }) && !is_zero_filled(&column.name, self.table);
        is_plain.then(|| self.names[*name])
    }

    fn input(&mut self, at: usize, take: Extraction) -> Expr {
        let known = self.all.iter().position(|input| input.at == at && input.take == take);
        Expr::Column(known.unwrap_or_else(|| {
            let column = &self.table.columns[at];
            self.all.push(Input::new(at, column, take, self.all.len()));
            self.all.len() - 1
        }))
    }
}

fn is_utf8(column: &Column) -> bool {
    matches!(column.charset.as_deref(), Some("utf8mb4" | "utf8mb3" | "utf8" | "ascii"))
}

/// Whether a column is declared `ZEROFILL`, so that the server pads its text with leading zeros.
fn is_zero_filled(name: &str, table: &TableSchema) -> bool {
    table
        .definition
        .column(name)
        .is_some_and(|column| column.data_type.sign() == Sign::ZeroFill)
}

impl Input {
    fn new(at: usize, column: &Column, take: Extraction, number: usize) -> Self {
        let text = |collation: &str| (Some("utf8mb4".to_owned()), Some(collation.to_owned()));
        let (kind, (charset, collation)) = match &take {
            Extraction::Whole => (column.kind.clone(), (column.charset.clone(), column.collation.clone())),
            Extraction::Member(..) => (
                ColumnKind::Int {
                    bytes: 8,
                    unsigned: false,
                },
                (None, None),
            ),
            Extraction::Json(..) | Extraction::Digits => (ColumnKind::Text { length_bytes: 4 }, text("utf8mb4_bin")),
        };
        let constant = Column {
            charset,
            collation,
            ..Column::new(format!("c{number}"), kind)
        };
        Self {
            at,
            name: column.name.clone(),
            kind: column.kind.clone(),
            take,
            collation: constant.collation.as_deref().map_or(Collation::Bytes, Collation::named),
            is_utf8: is_utf8(&constant),
            constant,
        }
    }

    pub(crate) fn sql(&self) -> String {
        let name = quoted(&self.name);
        match &self.take {
            Extraction::Whole | Extraction::Digits => name,
            Extraction::Member(text, _) => format!("FIND_IN_SET({}, {name})", text_sql(text)),
            Extraction::Json(path, _) => format!("JSON_UNQUOTE(JSON_EXTRACT({name}, {}))", text_sql(path.text())),
        }
    }

    /// Returns the input's class, which determines the operations that it supports.
    pub(crate) fn class(&self) -> Class {
        match self.take {
            Extraction::Json(..) => Class::JsonText,
            _ => Class::of(&self.constant.kind),
        }
    }

    /// Returns the input's static type.
    pub(crate) fn form(&self) -> ValueType {
        use ColumnKind as K;
        match &self.constant.kind {
            K::Int { unsigned: false, .. } => ValueType::Integer,
            K::Int { .. } | K::Decimal { .. } | K::Float | K::Double | K::Bit { .. } | K::Year => ValueType::Number,
            K::Date | K::DateTime { .. } | K::Timestamp { .. } => ValueType::Date,
            K::Time { .. } => ValueType::Time,
            K::Char { .. } | K::VarChar { .. } | K::Text { .. } | K::Enum { .. } | K::Set { .. } => {
                ValueType::Text(self.collation, self.is_utf8)
            }
            K::Binary { .. } | K::VarBinary { .. } | K::Blob { .. } | K::Json | K::Geometry | K::Vector => ValueType::Other,
        }
    }

    /// Returns the input's value as canonical bytes, to be sent to the server as a constant. A whole column's bytes are not
    /// validated; the server rejects them if they are malformed.
    pub(crate) fn constant(&self, raw: Option<&[u8]>) -> Option<Vec<u8>> {
        let raw = raw?;
        match &self.take {
            Extraction::Whole => Some(raw.to_vec()),
            Extraction::Member(_, number) => Some(self.member(raw, *number).to_le_bytes().to_vec()),
            Extraction::Json(path, server) => path.extract_text(*server, raw).ok()?,
            Extraction::Digits => match Value::decode(&self.kind, raw) {
                Ok(Value::Int(value)) => Some(value.to_string().into_bytes()),
                Ok(Value::UInt(value)) => Some(value.to_string().into_bytes()),
                _ => None,
            },
        }
    }

    fn member(&self, raw: &[u8], number: u8) -> i64 {
        match Value::decode(&self.kind, raw) {
            Ok(Value::Set(bits)) if bits >> (number - 1) & 1 == 1 => i64::from(number),
            _ => 0,
        }
    }

    /// Decodes the input's value. A malformed value is left to the server, which rejects the constant.
    pub(crate) fn value<'a>(&'a self, raw: Option<&'a [u8]>) -> Val<'a> {
        let Some(raw) = raw else { return Val::Null };
        let whole = |mantissa: i128, is_unsigned| Val::Exact(Exact::integer(mantissa, is_unsigned));
        match &self.take {
            Extraction::Whole => {}
            Extraction::Member(_, number) => return whole(self.member(raw, *number).into(), false),
            Extraction::Json(..) | Extraction::Digits => {
                let text = self.constant(Some(raw));
                return text.map_or(Val::Null, |text| Val::Text(text.into(), self.collation, true));
            }
        }
        match (&self.kind, Value::decode(&self.kind, raw)) {
            (_, Ok(Value::Int(value))) => whole(i128::from(value), false),
            (_, Ok(Value::UInt(value) | Value::Bit(value))) => whole(i128::from(value), true),
            (_, Ok(Value::Decimal(text))) => decimal(&text),
            (_, Ok(Value::Float(value))) => Val::Double(f64::from(value)),
            (_, Ok(Value::Double(value))) => Val::Double(value),
            (_, Ok(Value::Date(value) | Value::DateTime(value))) => Val::Date(value),
            (_, Ok(Value::Timestamp { seconds, micros })) => Val::Date(DateTimeValue::from_timestamp(seconds, micros)),
            (_, Ok(Value::Time(value))) => Val::Time(time_micros(&value)),
            (_, Ok(Value::Year(year))) => Val::Year(year),
            (_, Ok(Value::Text(text))) => Val::Text(Cow::Borrowed(text), self.collation, self.is_utf8),
            (ColumnKind::Enum { members }, Ok(Value::Enum(index))) => {
                let label = usize::from(index).checked_sub(1).and_then(|at| members.get(at));
                self.label(Cow::Borrowed(label.map_or(&[], |label| label.as_bytes())))
            }
            (ColumnKind::Set { members }, Ok(Value::Set(bits))) => self.label(set_text(members, bits).into_bytes().into()),
            (ColumnKind::Binary { .. } | ColumnKind::VarBinary { .. } | ColumnKind::Blob { .. }, Ok(Value::Bytes(bytes))) => {
                Val::Bytes(bytes)
            }
            _ => Val::Other,
        }
    }

    /// Returns an `ENUM` or `SET` label as a value. Labels are held in UTF-8, so a label is left to the server if the column's
    /// character set may encode it differently.
    fn label<'a>(&self, label: Cow<'a, [u8]>) -> Val<'a> {
        let is_same = self.is_utf8 || (label.is_ascii() && self.collation != Collation::Unknown);
        if is_same {
            Val::Text(label, self.collation, self.is_utf8)
        } else {
            Val::Other
        }
    }
}

pub fn set_text(members: &[String], bits: u64) -> String {
    let is_in = |at: &usize| {
        u32::try_from(*at)
            .ok()
            .and_then(|at| bits.checked_shr(at))
            .is_some_and(|bits| bits & 1 == 1)
    };
    let names: Vec<&str> = (0..members.len()).filter(is_in).map(|at| members[at].as_str()).collect();
    names.join(",")
}

/// Parses a decimal such as `-1.50`. The result always has a scale of at least 1, so that it is not treated as an integer and
/// arithmetic on it is left to the server.
fn decimal(text: &str) -> Val<'static> {
    let scale = text.split_once('.').map_or(0, |(_, fraction)| fraction.len());
    let digits = text.replace('.', "");
    let mantissa = if scale == 0 { format!("{digits}0") } else { digits }.parse::<i128>();
    match (mantissa, u8::try_from(scale.max(1))) {
        (Ok(mantissa), Ok(scale)) => Val::Exact(Exact {
            mantissa,
            scale,
            is_unsigned: false,
        }),
        _ => Val::Other,
    }
}
