//! The row filter functions that are evaluated locally. The source server evaluates the others.
//!
//! The part of `filter::evaluate` that handles `Expr::Call`. Strings are evaluated locally only if they are plain ASCII, so
//! that each character is one byte and case conversion is simple.

use crate::filter::evaluate::{FilterRow, Truth, Val, arithmetic, compare, evaluate_branch, exact, integer, truth, value};
use crate::filter::expr::{Arithmetic, Comparison, Exact, Expr};
use crate::filter::text_order::Collation;
use crate::filter::value_type::ValueType;
use crate::row::temporal::DateTimeValue;

/// Evaluates a function call. Returns `Val::Unknown` if the server must evaluate it.
pub(crate) fn call<'a>(name: &str, arguments: &'a [Expr], row: FilterRow<'_, 'a>) -> Val<'a> {
    match (name, arguments) {
        ("IF", [condition, one, other]) => {
            let form = ValueType::common_type([one, other].into_iter(), row.forms);
            match truth(condition, row) {
                Truth::True => evaluate_branch(one, form, row),
                Truth::False | Truth::Null => evaluate_branch(other, form, row),
                Truth::Unknown => Val::Unknown,
            }
        }
        ("COALESCE" | "IFNULL", parts) => {
            let form = ValueType::common_type(parts.iter(), row.forms);
            let found = parts
                .iter()
                .map(|part| evaluate_branch(part, form, row))
                .find(|found| *found != Val::Null);
            found.unwrap_or(Val::Null)
        }
        _ => {
            let values: Vec<Val<'a>> = arguments.iter().map(|argument| value(argument, row)).collect();
            let is_integer = arguments
                .iter()
                .all(|part| ValueType::of(part, row.forms) == ValueType::Integer);
            match &values[..] {
                _ if values.contains(&Val::Unknown) => Val::Unknown,
                [Val::Text(text, ..), ..] if matches!(name, "LENGTH") => integer(length(text)),
                [Val::Text(text, ..)] if name == "CRC32" => unsigned(crc32fast::hash(text).into()),
                [Val::Bytes(bytes)] if name == "CRC32" => unsigned(crc32fast::hash(bytes).into()),
                [Val::Date(moment)] => date_function(name, moment),
                // Case conversion depends on the collation even for ASCII: in Turkish, `LOWER('I')` is `ı`.
                [Val::Text(_, Collation::Unknown, _)] if matches!(name, "LOWER" | "UPPER") => Val::Unknown,
                [Val::Text(text, collation, true), counts @ ..] if text.is_ascii() => {
                    let counts: Option<Vec<i128>> = counts.iter().map(count).collect();
                    let found = counts.map(|counts| string_function(name, text, &counts)).unwrap_or_default();
                    match found {
                        Some(_) if name == "CHAR_LENGTH" => integer(length(text)),
                        Some(found) => Val::Text(found.into(), *collation, true),
                        None => Val::Unknown,
                    }
                }
                values => numeric_function(name, values, is_integer),
            }
        }
    }
}

fn length(text: &[u8]) -> i128 {
    i128::try_from(text.len()).expect("a text in memory")
}

fn count(value: &Val<'_>) -> Option<i128> {
    exact(value).filter(|number| number.scale == 0).map(|number| number.mantissa)
}

fn unsigned(value: i128) -> Val<'static> {
    Val::Exact(Exact::integer(value, true))
}

fn numeric_function(name: &str, values: &[Val<'_>], is_integer: bool) -> Val<'static> {
    let whole_numbers = || values.iter().map(count).collect::<Option<Vec<i128>>>();
    let is_null = values.contains(&Val::Null);
    match (name, values) {
        ("ABS" | "CEILING" | "FLOOR" | "ROUND" | "SIGN" | "GREATEST" | "LEAST", _) if is_null => Val::Null,
        ("MOD", [a, b]) => arithmetic(Arithmetic::Modulo, a, b),
        ("ABS", [Val::Exact(number)]) if number.mantissa != i128::from(i64::MIN) => Val::Exact(Exact {
            mantissa: number.mantissa.abs(),
            ..*number
        }),
        ("ABS", [Val::Double(number)]) => Val::Double(number.abs()),
        ("SIGN", [Val::Exact(number)]) => integer(number.mantissa.signum()),
        ("CEILING" | "FLOOR" | "ROUND", [Val::Exact(number)]) if number.scale == 0 => Val::Exact(*number),
        ("GREATEST", _) if is_integer => whole_numbers()
            .and_then(|all| all.into_iter().max())
            .map_or(Val::Unknown, integer),
        ("LEAST", _) if is_integer => whole_numbers()
            .and_then(|all| all.into_iter().min())
            .map_or(Val::Unknown, integer),
        ("NULLIF", [a, b]) if is_integer => match (compare(Comparison::Equal, a, b), count(a)) {
            (Truth::True, _) => Val::Null,
            (Truth::False, Some(number)) => integer(number),
            (Truth::Null, number) => number.map_or(Val::Null, integer),
            _ => Val::Unknown,
        },
        _ => Val::Unknown,
    }
}

/// Evaluates the functions that extract a date or time component, which are well defined even for dates with zero parts.
fn date_function(name: &str, moment: &DateTimeValue) -> Val<'static> {
    let DateTimeValue { year, month, day, .. } = *moment;
    integer(match name {
        "DATE" => return Val::Date(DateTimeValue::date(year, month, day)),
        "YEAR" => year.into(),
        "QUARTER" => i128::from(month.div_ceil(3)),
        "MONTH" => month.into(),
        "DAYOFMONTH" => day.into(),
        "HOUR" => moment.hours.into(),
        "MINUTE" => moment.minutes.into(),
        "SECOND" => moment.seconds.into(),
        _ => return Val::Unknown,
    })
}

/// Evaluates a string function on ASCII text; `None` if the server must evaluate it.
fn string_function(name: &str, text: &[u8], counts: &[i128]) -> Option<Vec<u8>> {
    let size = length(text);
    let part = |from: i128, to: i128| {
        let bound = |at: i128| usize::try_from(at.clamp(0, size)).expect("within a text in memory");
        text.get(bound(from)..bound(to)).unwrap_or_default().to_vec()
    };
    let spaces = |from_end: bool| {
        let is_letter = |byte: &u8| *byte != b' ';
        let found = if from_end {
            text.iter().rposition(is_letter)
        } else {
            text.iter().position(is_letter)
        };
        found.map_or(size, |at| i128::try_from(at).expect("within a text in memory"))
    };
    let end = || if spaces(true) == size { 0 } else { spaces(true) + 1 };
    Some(match (name, counts) {
        ("CHAR_LENGTH", []) => text.to_vec(),
        ("LOWER", []) => text.to_ascii_lowercase(),
        ("UPPER", []) => text.to_ascii_uppercase(),
        ("TRIM", []) => part(spaces(false), end()),
        ("LTRIM", []) => part(spaces(false), size),
        ("RTRIM", []) => part(0, end()),
        ("LEFT", [count]) => part(0, *count),
        ("RIGHT", [count]) => part(size - count.clamp(&0, &size), size),
        ("SUBSTRING", [from, rest @ ..]) => {
            let begin = if *from > 0 { from - 1 } else { size + from };
            let length = rest.first().copied().unwrap_or(size);
            let is_empty = *from == 0 || begin < 0 || begin >= size || length <= 0;
            if is_empty {
                Vec::new()
            } else {
                part(begin, begin + length.min(size))
            }
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn substring_functions_match_server() {
        let of = |name, text: &str, counts: &[i128]| {
            string_function(name, text.as_bytes(), counts).map(|found| String::from_utf8(found).unwrap())
        };
        for (name, text, counts, found) in [
            ("TRIM", "  a b ", &[][..], "a b"),
            ("TRIM", "   ", &[], ""),
            ("RTRIM", " a ", &[], " a"),
            ("LTRIM", " a ", &[], "a "),
            ("LEFT", "abc", &[2], "ab"),
            ("LEFT", "abc", &[-1], ""),
            ("RIGHT", "abc", &[2], "bc"),
            ("RIGHT", "abc", &[9], "abc"),
            ("RIGHT", "abc", &[i128::from(u64::MAX)], "abc"),
            ("SUBSTRING", "abc", &[2], "bc"),
            ("SUBSTRING", "abc", &[0], ""),
            ("SUBSTRING", "abc", &[-2, 1], "b"),
            ("SUBSTRING", "abc", &[-4], ""),
            ("SUBSTRING", "abc", &[3, 9], "c"),
            ("SUBSTRING", "abc", &[4], ""),
            ("SUBSTRING", "abc", &[1, 0], ""),
            ("SUBSTRING", "abc", &[i128::from(i64::MAX), i128::from(i64::MAX)], ""),
        ] {
            assert_eq!(of(name, text, counts).as_deref(), Some(found), "{name} {text} {counts:?}");
        }
        assert_eq!(of("INSTR", "abc", &[]), None);
    }
}
