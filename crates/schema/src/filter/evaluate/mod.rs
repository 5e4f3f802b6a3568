//! Evaluates a row filter on one row, using three-valued logic.
//!
//! Used by `filter::row_filter`. Only certain results are returned: wherever the server might decide differently
//! (collation, rounding, overflow), the result is `Unknown`, and the server evaluates that row.

mod call;

use std::borrow::Cow;
use std::cmp::Ordering;

use crate::filter::evaluate::call::call;
use crate::filter::expr::{Arithmetic, Comparison, Exact, Expr};
use crate::filter::temporal::{parse_date_time, parse_time};
use crate::filter::text_order::{Collation, TextOrder};
use crate::filter::value_type::ValueType;
use crate::row::temporal::DateTimeValue;

/// Integers up to this magnitude are exactly representable as doubles.
const EXACT_IN_DOUBLE: u128 = 1 << 53;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Truth {
    True,
    False,
    /// SQL NULL: neither the condition nor its negation is true.
    Null,
    /// The server must evaluate the condition.
    Unknown,
}

/// The value of a column or a subexpression.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Val<'a> {
    Null,
    Exact(Exact),
    /// FLOAT or DOUBLE.
    Double(f64),
    /// A column's text, its collation, and whether it is UTF-8.
    Text(Cow<'a, [u8]>, Collation, bool),
    Literal(&'a str),
    Bytes(Cow<'a, [u8]>),
    Date(DateTimeValue),
    /// A time, in microseconds.
    Time(i64),
    Year(u16),
    /// A non-NULL value that only the server can interpret.
    Other,
    /// A value that the server must compute, and that may be NULL.
    Unknown,
}

/// A row's values, and the static types of its columns.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FilterRow<'r, 'a> {
    /// The value of each column that the filter references.
    pub values: &'r [Val<'a>],
    /// The static type of each column in `values`.
    pub forms: &'r [ValueType],
}

impl Truth {
    fn of(value: bool) -> Self {
        if value { Self::True } else { Self::False }
    }

    fn not(self) -> Self {
        match self {
            Self::True => Self::False,
            Self::False => Self::True,
            other => other,
        }
    }

    fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::False, _) | (_, Self::False) => Self::False,
            (Self::Unknown, _) | (_, Self::Unknown) => Self::Unknown,
            (Self::Null, _) | (_, Self::Null) => Self::Null,
            (Self::True, Self::True) => Self::True,
        }
    }

    fn or(self, other: Self) -> Self {
        self.not().and(other.not()).not()
    }

    fn value(self) -> Val<'static> {
        match self {
            Self::True => integer(1),
            Self::False => integer(0),
            Self::Null => Val::Null,
            Self::Unknown => Val::Unknown,
        }
    }
}

pub(crate) fn integer(value: i128) -> Val<'static> {
    Val::Exact(Exact::integer(value, false))
}

pub(crate) fn truth(expr: &Expr, row: FilterRow<'_, '_>) -> Truth {
    match expr {
        Expr::And(parts) => parts.iter().fold(Truth::True, |all, part| all.and(truth(part, row))),
        Expr::Or(parts) => parts.iter().fold(Truth::False, |any, part| any.or(truth(part, row))),
        Expr::Xor(a, b) => match (truth(a, row), truth(b, row)) {
            (Truth::Null, _) | (_, Truth::Null) => Truth::Null,
            (Truth::Unknown, _) | (_, Truth::Unknown) => Truth::Unknown,
            (a, b) => Truth::of(a != b),
        },
        Expr::Not(part) => truth(part, row).not(),
        Expr::Compare(op, a, b) => compare(*op, &value(a, row), &value(b, row)),
        Expr::IsNull(part) => match value(part, row) {
            Val::Unknown => Truth::Unknown,
            found => Truth::of(found == Val::Null),
        },
        Expr::In(part, items) => {
            let parts: Vec<&Expr> = std::iter::once(&**part).chain(items).collect();
            let values: Vec<Val<'_>> = parts.iter().map(|part| value(part, row)).collect();
            if is_signed_and_unsigned(&values) || !ValueType::is_pairwise(&parts, row.forms) {
                return Truth::Unknown;
            }
            let equal = values[1..].iter().map(|item| compare(Comparison::Equal, &values[0], item));
            equal.fold(Truth::False, Truth::or)
        }
        Expr::Between(part, low, high) => {
            let values = [value(part, row), value(low, row), value(high, row)];
            if is_signed_and_unsigned(&values) || !ValueType::is_pairwise(&[part, low, high], row.forms) {
                return Truth::Unknown;
            }
            let above = compare(Comparison::GreaterOrEqual, &values[0], &values[1]);
            above.and(compare(Comparison::LessOrEqual, &values[0], &values[2]))
        }
        Expr::Like(part, pattern) => like(&value(part, row), &value(pattern, row)),
        other => match value(other, row) {
            Val::Null => Truth::Null,
            Val::Exact(number) => Truth::of(number.mantissa != 0),
            Val::Double(number) => Truth::of(number != 0.0),
            Val::Year(year) => Truth::of(year != 0),
            _ => Truth::Unknown,
        },
    }
}

/// Whether the values include an unsigned number above `i64::MAX`, or mix unsigned and negative numbers. Such values are left to
/// the server, because in `IN` and `BETWEEN` it sometimes treats -1 as equal to 18446744073709551615.
pub(crate) fn is_signed_and_unsigned(values: &[Val<'_>]) -> bool {
    let any = |is: fn(&Exact) -> bool| values.iter().any(|value| matches!(value, Val::Exact(number) if is(number)));
    let is_large = any(|number| number.is_unsigned && number.mantissa > i128::from(i64::MAX));
    is_large || (any(|number| number.is_unsigned) && any(|number| number.mantissa < 0))
}

pub(crate) fn value<'a>(expr: &'a Expr, row: FilterRow<'_, 'a>) -> Val<'a> {
    match expr {
        Expr::Column(at) => row.values[*at].clone(),
        Expr::Null => Val::Null,
        Expr::Number(number) => Val::Exact(*number),
        Expr::Double(text) => text.parse().map_or(Val::Unknown, Val::Double),
        Expr::Text(text) => Val::Literal(text),
        Expr::Bytes(bytes) => Val::Bytes(Cow::Borrowed(bytes)),
        Expr::Arithmetic(op, a, b) => arithmetic(*op, &value(a, row), &value(b, row)),
        Expr::Negative(part) => match value(part, row) {
            Val::Null => Val::Null,
            Val::Exact(number) if !number.is_unsigned && number.mantissa != i128::from(i64::MIN) => Val::Exact(Exact {
                mantissa: -number.mantissa,
                ..number
            }),
            Val::Double(number) => Val::Double(-number),
            _ => Val::Unknown,
        },
        Expr::Call(name, arguments) => call(name, arguments, row),
        Expr::Case {
            subject,
            arms,
            otherwise,
        } => {
            let form = ValueType::of(expr, row.forms);
            match case(subject.as_deref(), arms, row) {
                Truth::Unknown => Val::Unknown,
                Truth::True => {
                    let taken = arms
                        .iter()
                        .find(|(when, _)| matches_arm(subject.as_deref(), when, row) == Truth::True);
                    taken.map_or(Val::Unknown, |(_, then)| evaluate_branch(then, form, row))
                }
                Truth::False | Truth::Null => otherwise
                    .as_deref()
                    .map_or(Val::Null, |part| evaluate_branch(part, form, row)),
            }
        }
        Expr::Json(..) => Val::Unknown,
        condition => truth(condition, row).value(),
    }
}

/// Returns whether a `CASE` takes one of its `WHEN` arms. The result is `Unknown` if an arm before the first match cannot be
/// decided locally.
fn case(subject: Option<&Expr>, arms: &[(Expr, Expr)], row: FilterRow<'_, '_>) -> Truth {
    if let Some(subject) = subject {
        let parts: Vec<&Expr> = std::iter::once(subject).chain(arms.iter().map(|(when, _)| when)).collect();
        let values: Vec<Val<'_>> = parts.iter().map(|part| value(part, row)).collect();
        if is_signed_and_unsigned(&values) || !ValueType::is_pairwise(&parts, row.forms) {
            return Truth::Unknown;
        }
    }
    for (when, _) in arms {
        match matches_arm(subject, when, row) {
            Truth::False | Truth::Null => {}
            decided => return decided,
        }
    }
    Truth::False
}

fn matches_arm(subject: Option<&Expr>, when: &Expr, row: FilterRow<'_, '_>) -> Truth {
    match subject {
        None => truth(when, row),
        Some(subject) => compare(Comparison::Equal, &value(subject, row), &value(when, row)),
    }
}

/// Evaluates the branch that a conditional expression selected. `form` is the common type of all branches.
pub(crate) fn evaluate_branch<'a>(part: &'a Expr, form: ValueType, row: FilterRow<'_, 'a>) -> Val<'a> {
    match (form, value(part, row)) {
        (ValueType::Null | ValueType::Integer | ValueType::Literal(_) | ValueType::Date | ValueType::Time, found) => found,
        (ValueType::Text(collation, is_utf8), Val::Literal(text)) => Val::Text(text.as_bytes().into(), collation, is_utf8),
        (ValueType::Text(..), found) => found,
        (_, Val::Null) => Val::Null,
        _ => Val::Unknown,
    }
}

pub(crate) fn compare(op: Comparison, a: &Val<'_>, b: &Val<'_>) -> Truth {
    let verdict = match (a, b) {
        (Val::Unknown, _) | (_, Val::Unknown) => return Truth::Unknown,
        (Val::Null, Val::Null) if op == Comparison::NullSafeEqual => return Truth::True,
        (Val::Null, _) | (_, Val::Null) if op == Comparison::NullSafeEqual => return Truth::False,
        (Val::Null, _) | (_, Val::Null) => return Truth::Null,
        (a, b) => compare_values(a, b),
    };
    match (verdict, op) {
        (None, _) => Truth::Unknown,
        (Some(TextOrder::Different), Comparison::Equal | Comparison::NullSafeEqual) => Truth::False,
        (Some(TextOrder::Different), Comparison::NotEqual) => Truth::True,
        (Some(TextOrder::Different), _) => Truth::Unknown,
        (Some(TextOrder::Order(order)), op) => Truth::of(match op {
            Comparison::Equal | Comparison::NullSafeEqual => order.is_eq(),
            Comparison::NotEqual => order.is_ne(),
            Comparison::Less => order.is_lt(),
            Comparison::LessOrEqual => order.is_le(),
            Comparison::Greater => order.is_gt(),
            Comparison::GreaterOrEqual => order.is_ge(),
        }),
    }
}

fn compare_values(a: &Val<'_>, b: &Val<'_>) -> Option<TextOrder> {
    let order = match (a, b) {
        (Val::Exact(a), Val::Exact(b)) => exact_order(a, b),
        (Val::Double(a), Val::Double(b)) => a.partial_cmp(b),
        (Val::Exact(a), Val::Double(b)) => double(a)?.partial_cmp(b),
        (Val::Double(a), Val::Exact(b)) => a.partial_cmp(&double(b)?),
        (Val::Date(a), Val::Date(b)) => Some(a.cmp(b)),
        (Val::Date(a), Val::Literal(b)) => Some(a.cmp(&parse_date_time(b)?)),
        (Val::Literal(a), Val::Date(b)) => Some(parse_date_time(a)?.cmp(b)),
        (Val::Time(a), Val::Time(b)) => Some(a.cmp(b)),
        (Val::Time(a), Val::Literal(b)) => Some(a.cmp(&parse_time(b)?)),
        (Val::Literal(a), Val::Time(b)) => Some(parse_time(a)?.cmp(b)),
        (Val::Year(a), Val::Year(b)) => Some(a.cmp(b)),
        (Val::Year(a), Val::Exact(b)) => Some(i128::from(*a).cmp(&whole_year(b)?)),
        (Val::Exact(a), Val::Year(b)) => Some(whole_year(a)?.cmp(&i128::from(*b))),
        (Val::Bytes(a), Val::Bytes(b)) => Some(a.cmp(b)),
        (Val::Bytes(a), Val::Literal(b)) => Some((**a).cmp(b.as_bytes())),
        (Val::Literal(a), Val::Bytes(b)) => Some(a.as_bytes().cmp(b)),
        (Val::Text(text, collation, is_utf8), Val::Literal(literal)) => {
            return comparable(text, literal.as_bytes(), *is_utf8).then(|| collation.compare(text, literal.as_bytes()))?;
        }
        (Val::Literal(literal), Val::Text(text, collation, is_utf8)) => {
            return comparable(text, literal.as_bytes(), *is_utf8).then(|| collation.compare(literal.as_bytes(), text))?;
        }
        (Val::Text(a, one, true), Val::Text(b, other, true)) if one == other => return one.compare(a, b),
        _ => None,
    };
    order.map(TextOrder::Order)
}

/// Returns the number if it keeps its value when converted to a `YEAR`, which is true of 0 and of 1901 to 2155.
fn whole_year(number: &Exact) -> Option<i128> {
    let is_plain = number.scale == 0 && (number.mantissa == 0 || (1901..=2155).contains(&number.mantissa));
    is_plain.then_some(number.mantissa)
}

/// Whether a column's text and a literal can be compared byte by byte, because they encode characters identically.
fn comparable(text: &[u8], literal: &[u8], is_utf8: bool) -> bool {
    is_utf8 || (text.is_ascii() && literal.is_ascii())
}

fn like(text: &Val<'_>, pattern: &Val<'_>) -> Truth {
    match (text, pattern) {
        (Val::Null, _) | (_, Val::Null) => Truth::Null,
        (Val::Text(text, collation, _), Val::Literal(pattern)) => {
            collation.like(text, pattern.as_bytes()).map_or(Truth::Unknown, Truth::of)
        }
        _ => Truth::Unknown,
    }
}

fn exact_order(a: &Exact, b: &Exact) -> Option<Ordering> {
    let scale = a.scale.max(b.scale);
    Some(scaled(a, scale)?.cmp(&scaled(b, scale)?))
}

fn scaled(number: &Exact, scale: u8) -> Option<i128> {
    let factor = 10_i128.checked_pow(u32::from(scale - number.scale))?;
    number.mantissa.checked_mul(factor)
}

/// Converts the number to a double if the conversion is known to be exact.
fn double(number: &Exact) -> Option<f64> {
    let is_sure = number.scale == 0 && number.mantissa.unsigned_abs() <= EXACT_IN_DOUBLE;
    is_sure.then(|| number.to_string().parse().ok())?
}

pub(crate) fn arithmetic(op: Arithmetic, a: &Val<'_>, b: &Val<'_>) -> Val<'static> {
    let (a, b) = match (a, b) {
        (Val::Unknown, _) | (_, Val::Unknown) => return Val::Unknown,
        (Val::Null, _) | (_, Val::Null) => return Val::Null,
        (a, b) => match (exact(a), exact(b)) {
            (Some(a), Some(b)) => (a, b),
            _ => return Val::Unknown,
        },
    };
    if a.scale > 0 || b.scale > 0 {
        return Val::Unknown;
    }
    let result = match op {
        Arithmetic::Add => a.mantissa.checked_add(b.mantissa),
        Arithmetic::Subtract => a.mantissa.checked_sub(b.mantissa),
        Arithmetic::Multiply => a.mantissa.checked_mul(b.mantissa),
        Arithmetic::Divide | Arithmetic::Modulo if b.mantissa == 0 => return Val::Null,
        Arithmetic::Divide => a.mantissa.checked_div(b.mantissa),
        Arithmetic::Modulo => a.mantissa.checked_rem(b.mantissa),
        Arithmetic::Quotient => return Val::Unknown,
    };
    // A remainder has the sign of the dividend.
    let is_unsigned = a.is_unsigned || (b.is_unsigned && op != Arithmetic::Modulo);
    let range = if is_unsigned {
        0..=i128::from(u64::MAX)
    } else {
        i128::from(i64::MIN)..=i128::from(i64::MAX)
    };
    // On overflow the server raises an error, so leave the row to the server.
    match result.filter(|result| range.contains(result)) {
        Some(mantissa) => Val::Exact(Exact::integer(mantissa, is_unsigned)),
        None => Val::Unknown,
    }
}

/// Returns the value as a number that supports exact arithmetic, if it is one.
pub(crate) fn exact(value: &Val<'_>) -> Option<Exact> {
    match value {
        Val::Exact(number) => Some(*number),
        Val::Year(year) => Some(Exact::integer(i128::from(*year), true)),
        _ => None,
    }
}
