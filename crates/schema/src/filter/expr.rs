//! A row filter as a tree, and its canonical SQL.
//!
//! Built by `filter::parse`, type-checked by `filter::type_check`, and evaluated by `filter::evaluate`. The SQL
//! is sent to the source server. Every subexpression is parenthesized, names are quoted, and strings are written in hex with
//! their character set, so that no session setting can change the meaning.

use std::fmt::Write as _;

use data_encoding::HEXLOWER;

use crate::json::json_path::JsonPath;

/// An exact number: mantissa × 10^-scale.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exact {
    /// The digits, without the decimal point.
    pub mantissa: i128,
    /// Digits after the point.
    pub scale: u8,
    /// An integer that the server holds as BIGINT UNSIGNED.
    pub is_unsigned: bool,
}

impl Exact {
    pub(crate) fn integer(mantissa: i128, is_unsigned: bool) -> Self {
        Self {
            mantissa,
            scale: 0,
            is_unsigned,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::AsRefStr, strum::VariantArray)]
pub enum Comparison {
    #[strum(serialize = "=")]
    Equal,
    #[strum(serialize = "<=>")]
    NullSafeEqual,
    #[strum(serialize = "<>")]
    NotEqual,
    #[strum(serialize = "<")]
    Less,
    #[strum(serialize = "<=")]
    LessOrEqual,
    #[strum(serialize = ">")]
    Greater,
    #[strum(serialize = ">=")]
    GreaterOrEqual,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::AsRefStr)]
pub enum Arithmetic {
    #[strum(serialize = "+")]
    Add,
    #[strum(serialize = "-")]
    Subtract,
    #[strum(serialize = "*")]
    Multiply,
    #[strum(serialize = "/")]
    Quotient,
    /// `DIV`
    #[strum(serialize = "DIV")]
    Divide,
    /// `%`, `MOD`
    #[strum(serialize = "%")]
    Modulo,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Expr {
    /// An index into the list of column names.
    Column(usize),
    Null,
    /// `1`, `1.50`, `TRUE`.
    Number(Exact),
    /// `1e3`, as it was written.
    Double(String),
    Text(String),
    /// `x'ff'`.
    Bytes(Vec<u8>),
    And(Vec<Expr>),
    Or(Vec<Expr>),
    Xor(Box<Expr>, Box<Expr>),
    Not(Box<Expr>),
    Compare(Comparison, Box<Expr>, Box<Expr>),
    IsNull(Box<Expr>),
    In(Box<Expr>, Vec<Expr>),
    Between(Box<Expr>, Box<Expr>, Box<Expr>),
    Like(Box<Expr>, Box<Expr>),
    Arithmetic(Arithmetic, Box<Expr>, Box<Expr>),
    Negative(Box<Expr>),
    /// A function of `filter::type_check::FUNCTIONS`, in upper case.
    Call(String, Vec<Expr>),
    /// `column->>'$.path'`. `filter::row_filter` replaces it with a derived column.
    Json(Box<Expr>, JsonPath),
    Case {
        /// The value that each `WHEN` is compared with; `None` if each `WHEN` is a condition.
        subject: Option<Box<Expr>>,
        /// The `WHEN` and `THEN` expressions of each arm.
        arms: Vec<(Expr, Expr)>,
        otherwise: Option<Box<Expr>>,
    },
}

impl Expr {
    /// Returns the expression's canonical SQL. `names` holds the SQL for each column.
    pub(crate) fn sql(&self, names: &[String]) -> String {
        let list = |items: &[Self]| items.iter().map(|item| item.sql(names)).collect::<Vec<_>>();
        match self {
            Self::Column(at) => names[*at].clone(),
            Self::Null => "NULL".to_owned(),
            Self::Number(number) => number.to_string(),
            Self::Double(text) => text.clone(),
            Self::Text(text) => text_sql(text),
            Self::Bytes(bytes) => hex(bytes),
            Self::And(parts) => format!("({})", list(parts).join(" AND ")),
            Self::Or(parts) => format!("({})", list(parts).join(" OR ")),
            Self::Not(part) => format!("(NOT {})", part.sql(names)),
            Self::Compare(op, a, b) => format!("({} {} {})", a.sql(names), op.as_ref(), b.sql(names)),
            Self::IsNull(part) => format!("({} IS NULL)", part.sql(names)),
            Self::In(part, items) => format!("({} IN ({}))", part.sql(names), list(items).join(", ")),
            Self::Between(part, low, high) => {
                format!("({} BETWEEN {} AND {})", part.sql(names), low.sql(names), high.sql(names))
            }
            Self::Like(part, pattern) => format!("({} LIKE {})", part.sql(names), pattern.sql(names)),
            Self::Arithmetic(op, a, b) => format!("({} {} {})", a.sql(names), op.as_ref(), b.sql(names)),
            Self::Negative(part) => format!("(-{})", part.sql(names)),
            Self::Xor(a, b) => format!("({} XOR {})", a.sql(names), b.sql(names)),
            Self::Call(name, arguments) => format!("{name}({})", list(arguments).join(", ")),
            Self::Json(column, path) => format!("JSON_UNQUOTE(JSON_EXTRACT({}, {}))", column.sql(names), text_sql(path.text())),
            Self::Case {
                subject,
                arms,
                otherwise,
            } => {
                let mut text = String::from("(CASE");
                let mut push = |word: &str, part: &Self| {
                    // Writing to a String cannot fail.
                    let _ = write!(text, "{word} {}", part.sql(names));
                };
                subject.iter().for_each(|subject| push("", subject));
                for (when, then) in arms {
                    push(" WHEN", when);
                    push(" THEN", then);
                }
                otherwise.iter().for_each(|otherwise| push(" ELSE", otherwise));
                text + " END)"
            }
        }
    }

    /// Returns the direct subexpressions.
    pub(crate) fn parts_mut(&mut self) -> Vec<&mut Self> {
        match self {
            Self::Column(_) | Self::Null | Self::Number(_) | Self::Double(_) | Self::Text(_) | Self::Bytes(_) => Vec::new(),
            Self::And(parts) | Self::Or(parts) | Self::Call(_, parts) => parts.iter_mut().collect(),
            Self::Not(part) | Self::IsNull(part) | Self::Negative(part) | Self::Json(part, _) => vec![part],
            Self::Xor(a, b) | Self::Compare(_, a, b) | Self::Like(a, b) | Self::Arithmetic(_, a, b) => vec![a, b],
            Self::Between(part, low, high) => vec![part, low, high],
            Self::In(part, items) => std::iter::once(&mut **part).chain(items).collect(),
            Self::Case {
                subject,
                arms,
                otherwise,
            } => {
                let arms = arms.iter_mut().flat_map(|(when, then)| [when, then]);
                subject
                    .as_deref_mut()
                    .into_iter()
                    .chain(arms)
                    .chain(otherwise.as_deref_mut())
                    .collect()
            }
        }
    }
}

/// Returns a string as a hex literal with an explicit character set.
pub(crate) fn text_sql(text: &str) -> String {
    format!("_utf8mb4 {}", hex(text.as_bytes()))
}

impl std::fmt::Display for Exact {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let sign = if self.mantissa < 0 { "-" } else { "" };
        let scale = usize::from(self.scale);
        let digits = format!("{:0>width$}", self.mantissa.unsigned_abs(), width = scale + 1);
        let (whole, fraction) = digits.split_at(digits.len() - scale);
        let point = if scale == 0 { "" } else { "." };
        write!(f, "{sign}{whole}{point}{fraction}")
    }
}

fn hex(bytes: &[u8]) -> String {
    format!("x'{}'", HEXLOWER.encode(bytes))
}
