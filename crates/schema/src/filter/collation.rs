//! Rejects a row filter that mixes strings of two collations in one comparison.
//!
//! Used by `filter::row_filter`. MySQL picks one of the two collations, or fails the statement, depending on where each
//! string comes from. When a row's values are sent to the server as constants, their coercibility differs from that of the
//! columns, so the server could choose differently.

use crate::filter::expr::Expr;

/// Checks that a filter does not mix collations. `columns` holds each referenced column's collation, or `None` if it has none.
///
/// # Errors
/// The message names the conflicting collations.
pub(crate) fn check(expr: &Expr, columns: &[Option<&str>]) -> Result<(), String> {
    collation(expr, columns).map(|_| ())
}

/// Returns the collation that an expression inherits from its columns.
fn collation<'c>(expr: &Expr, columns: &[Option<&'c str>]) -> Result<Option<&'c str>, String> {
    let of = |part: &Expr| collation(part, columns);
    let apart = |parts: &[&Expr]| parts.iter().try_for_each(|part| of(part).map(|_| ())).map(|()| None);
    match expr {
        Expr::Column(at) => Ok(columns[*at]),
        Expr::Null | Expr::Number(_) | Expr::Double(_) | Expr::Text(_) | Expr::Bytes(_) | Expr::Json(..) => Ok(None),
        Expr::And(parts) | Expr::Or(parts) => apart(&parts.iter().collect::<Vec<_>>()),
        Expr::Not(part) | Expr::IsNull(part) | Expr::Negative(part) => apart(&[part]),
        Expr::Xor(a, b) | Expr::Arithmetic(_, a, b) => apart(&[a, b]),
        Expr::Compare(_, a, b) | Expr::Like(a, b) => common_collation([of(a)?, of(b)?]).map(|_| None),
        Expr::Between(part, low, high) => common_collation([of(part)?, of(low)?, of(high)?]).map(|_| None),
        Expr::In(part, items) => {
            let all = std::iter::once(&**part).chain(items).map(of).collect::<Result<Vec<_>, _>>()?;
            common_collation(all).map(|_| None)
        }
        Expr::Call(name, arguments) => {
            let all = arguments.iter().map(of).collect::<Result<Vec<_>, _>>()?;
            let is_number = matches!(
                name.as_str(),
                "CHAR_LENGTH" | "LENGTH" | "CRC32" | "FIND_IN_SET" | "INSTR" | "LOCATE"
            );
            let found = common_collation(all)?;
            Ok(found.filter(|_| !is_number))
        }
        Expr::Case {
            subject,
            arms,
            otherwise,
        } => {
            let whens = arms.iter().map(|(when, _)| of(when)).collect::<Result<Vec<_>, _>>()?;
            if let Some(subject) = subject {
                common_collation(whens.into_iter().chain([of(subject)?]))?;
            }
            let results = arms.iter().map(|(_, then)| then).chain(otherwise.as_deref());
            common_collation(results.map(of).collect::<Result<Vec<_>, _>>()?)
        }
    }
}

fn common_collation<'c>(parts: impl IntoIterator<Item = Option<&'c str>>) -> Result<Option<&'c str>, String> {
    parts.into_iter().flatten().try_fold(None, |one, other| match one {
        Some(one) if one != other => Err(format!(
            "strings with the collations {one} and {other} are mixed: compare each with a string literal instead"
        )),
        _ => Ok(Some(other)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::filter::parse::parse;

    #[test]
    fn mixed_collations_are_rejected() {
        let found = |text: &str| {
            let parsed = parse(text).unwrap();
            let of = |name: &String| match name.as_str() {
                "a" | "c" => Some("one"),
                "b" => Some("two"),
                _ => None,
            };
            let columns: Vec<Option<&str>> = parsed.names.iter().map(of).collect();
            check(&parsed.expr, &columns)
        };
        for text in [
            "a = b",
            "a IN ('x', UPPER(b))",
            "n = 1 AND NOT CONCAT(a, LEFT(b, 1)) = 'x'",
            "a BETWEEN 'x' AND b",
            "CASE a WHEN b THEN 1 END",
            "IF(n, a, b) = 'x'",
            "CASE WHEN n THEN a ELSE b END IS NULL",
            "FIND_IN_SET(a, b)",
        ] {
            let error = found(text).expect_err(text);
            assert!(
                error.starts_with("strings with the collations ") && error.contains("one") && error.contains("two"),
                "{error}"
            );
        }
        for text in [
            "a = 'x' AND b = 'x'",
            "a = c",
            "LENGTH(a) = LENGTH(b)",
            "IF(a = 'x', n, LENGTH(b)) = 1",
            "CASE WHEN a = 'x' THEN b ELSE 'y' END = 'z'",
        ] {
            assert_eq!(found(text), Ok(()), "{text}");
        }
    }
}
