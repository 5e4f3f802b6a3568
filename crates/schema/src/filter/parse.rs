//! Parses a row filter into a tree. Filters may use a subset of MySQL's expressions.
//!
//! Used by `config` to check syntax, and by `filter::row_filter` for evaluation. Precedence is MySQL's. Anything outside
//! the subset is rejected with its position: subqueries, variables, unlisted functions, and words whose meaning depends on
//! sql_mode.

use std::collections::HashMap;

use strum::VariantArray;

use crate::filter::expr::{Arithmetic, Comparison, Exact, Expr};
use crate::filter::token::{FilterToken, ParseError, tokens};
use crate::json::json_path::JsonPath;

/// Limits on the nesting depth of parentheses and on the number of chained operators in a filter. They bound the depth of the
/// tree, and so the stack use. Both values are guesses.
const DEPTH_MAX: usize = 64;
const CHAIN_MAX: usize = 256;

#[derive(Clone, Debug, PartialEq)]
pub struct Parsed {
    pub expr: Expr,
    /// The distinct column names that the filter references, as written.
    pub names: Vec<String>,
}

/// Parses a filter.
///
/// # Errors
/// Reports the first token that cannot be parsed.
pub fn parse(text: &str) -> Result<Parsed, ParseError> {
    let mut parser = Parser {
        tokens: tokens(text)?,
        places: HashMap::new(),
        end: text.chars().count() + 1,
        ..Parser::default()
    };
    let expr = parser.or()?;
    match parser.tokens.get(parser.at) {
        None => Ok(Parsed {
            expr,
            names: parser.names,
        }),
        Some(_) => Err(parser.unexpected("AND, OR or the end of the condition")),
    }
}

#[derive(Default)]
pub(crate) struct Parser {
    pub(crate) tokens: Vec<(usize, FilterToken)>,
    pub(crate) at: usize,
    depth: usize,
    chain: usize,
    names: Vec<String>,
    /// Maps each lowercase column name to its index in `names`. A linear search would be too slow for a filter that references
    /// thousands of columns.
    places: HashMap<String, usize>,
    end: usize,
}

pub(crate) type Parse = Result<Expr, ParseError>;

impl Parser {
    pub(crate) fn or(&mut self) -> Parse {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(self.unexpected(&format!("at most {DEPTH_MAX} levels of nesting")));
        }
        let mut parts = vec![self.xor()?];
        while self.word("OR") {
            parts.push(self.xor()?);
        }
        if self.is_next("||") {
            return Err(self.unexpected("OR or CONCAT(…), because the meaning of `||` depends on sql_mode"));
        }
        self.depth -= 1;
        Ok(single_or(parts, Expr::Or))
    }

    fn xor(&mut self) -> Parse {
        let mut left = self.and()?;
        while self.word("XOR") {
            self.count_operator()?;
            left = Expr::Xor(Box::new(left), Box::new(self.and()?));
        }
        Ok(left)
    }

    /// Counts an operator that makes the tree deeper. Fails if the whole filter has more than `CHAIN_MAX` of them.
    pub(crate) fn count_operator(&mut self) -> Result<(), ParseError> {
        self.chain += 1;
        if self.chain > CHAIN_MAX {
            return Err(self.unexpected(&format!("at most {CHAIN_MAX} operators other than AND and OR")));
        }
        Ok(())
    }

    fn and(&mut self) -> Parse {
        let mut parts = vec![self.not()?];
        while self.word("AND") || self.symbol("&&") {
            parts.push(self.not()?);
        }
        Ok(single_or(parts, Expr::And))
    }

    fn not(&mut self) -> Parse {
        let mut count = 0;
        while self.word("NOT") {
            count += 1;
        }
        let part = self.comparison()?;
        // A double `NOT` cannot be dropped, because it converts a number to a boolean.
        Ok(match count {
            0 => part,
            count if count % 2 == 1 => negated(part),
            _ => negated(negated(part)),
        })
    }

    /// Parses comparisons, which are left-associative as in MySQL.
    fn comparison(&mut self) -> Parse {
        let mut left = self.predicate()?;
        loop {
            if self.word("IS") {
                let is_not = self.word("NOT");
                if !self.word("NULL") {
                    return Err(self.unexpected("NULL"));
                }
                self.count_operator()?;
                left = maybe_not(is_not, Expr::IsNull(Box::new(left)));
                continue;
            }
            let Some(op) = self.comparison_operator() else {
                return Ok(left);
            };
            self.count_operator()?;
            let right = self.predicate()?;
            left = Expr::Compare(op, Box::new(left), Box::new(right));
        }
    }

    /// Consumes `op` if it is next.
    fn arithmetic_operator(&mut self, op: Arithmetic) -> bool {
        match op {
            Arithmetic::Divide => self.word("DIV"),
            Arithmetic::Modulo => self.symbol("%") || self.word("MOD"),
            _ => self.symbol(op.as_ref()),
        }
    }

    fn comparison_operator(&mut self) -> Option<Comparison> {
        if self.symbol("!=") {
            return Some(Comparison::NotEqual);
        }
        Comparison::VARIANTS.iter().copied().find(|op| self.symbol(op.as_ref()))
    }

    /// Parses `[NOT] IN`, `[NOT] BETWEEN` and `[NOT] LIKE`.
    fn predicate(&mut self) -> Parse {
        let left = self.sum()?;
        let is_not = self.word("NOT");
        if self.word("IN") {
            self.expect("(")?;
            let items = self.list()?;
            return Ok(maybe_not(is_not, Expr::In(Box::new(left), items)));
        }
        if self.word("BETWEEN") {
            let low = self.sum()?;
            if !self.word("AND") {
                return Err(self.unexpected("AND"));
            }
            let high = self.sum()?;
            return Ok(maybe_not(
                is_not,
                Expr::Between(Box::new(left), Box::new(low), Box::new(high)),
            ));
        }
        if self.word("LIKE") {
            let pattern = self.atom()?;
            return Ok(maybe_not(is_not, Expr::Like(Box::new(left), Box::new(pattern))));
        }
        if is_not {
            return Err(self.unexpected("IN, BETWEEN or LIKE"));
        }
        Ok(left)
    }

    fn sum(&mut self) -> Parse {
        let operators = [Arithmetic::Add, Arithmetic::Subtract];
        self.arithmetic(&operators, Self::product)
    }

    fn product(&mut self) -> Parse {
        let operators = [
            Arithmetic::Multiply,
            Arithmetic::Quotient,
            Arithmetic::Modulo,
            Arithmetic::Divide,
        ];
        self.arithmetic(&operators, Self::sign)
    }

    /// Parses operands that are joined by left-associative operators of the same precedence.
    fn arithmetic(&mut self, operators: &[Arithmetic], operand: fn(&mut Self) -> Parse) -> Parse {
        let mut left = operand(self)?;
        while let Some(&op) = operators.iter().find(|op| self.arithmetic_operator(**op)) {
            self.count_operator()?;
            left = Expr::Arithmetic(op, Box::new(left), Box::new(operand(self)?));
        }
        Ok(left)
    }

    fn sign(&mut self) -> Parse {
        let mut is_negative = false;
        while let Some(minus) = [("-", true), ("+", false)]
            .into_iter()
            .find(|(symbol, _)| self.symbol(symbol))
        {
            if is_negative && minus.1 {
                return Err(self.unexpected("a value"));
            }
            is_negative |= minus.1;
        }
        let part = self.atom()?;
        Ok(match (is_negative, part) {
            (false, part) => part,
            (true, Expr::Number(number)) if !number.is_unsigned => Expr::Number(Exact {
                mantissa: -number.mantissa,
                ..number
            }),
            (true, part) => Expr::Negative(Box::new(part)),
        })
    }

    fn atom(&mut self) -> Parse {
        let Some((_, token)) = self.tokens.get(self.at).cloned() else {
            return Err(self.unexpected("a value"));
        };
        self.at += 1;
        match token {
            FilterToken::Number(number) => Ok(Expr::Number(number)),
            FilterToken::Double(text) => Ok(Expr::Double(text)),
            FilterToken::Text(text) => Ok(Expr::Text(text)),
            FilterToken::Bytes(bytes) => Ok(Expr::Bytes(bytes)),
            FilterToken::Quoted(name) => self.column_value(name),
            FilterToken::Symbol("(") => {
                let inner = self.or()?;
                self.expect(")")?;
                Ok(inner)
            }
            FilterToken::Word(word) => self.word_expression(&word),
            FilterToken::Symbol(_) => {
                self.at -= 1;
                Err(self.unexpected("a value"))
            }
        }
    }

    /// Parses a column reference with an optional JSON path.
    pub(crate) fn column_value(&mut self, name: String) -> Parse {
        let column = self.column(name);
        if self.is_next("->") {
            return Err(self.unexpected("`->>`, which returns a string"));
        }
        if !self.symbol("->>") {
            return Ok(column);
        }
        let path = match self.tokens.get(self.at) {
            Some((_, FilterToken::Text(text))) => JsonPath::parse(text),
            _ => None,
        };
        let path =
            path.ok_or_else(|| self.unexpected("a JSON path of field names and array indexes, such as '$.a.\"b c\"[0]'"))?;
        self.at += 1;
        Ok(Expr::Json(Box::new(column), path))
    }

    /// Parses a non-empty list of values, up to the closing parenthesis.
    pub(crate) fn list(&mut self) -> Result<Vec<Expr>, ParseError> {
        let mut items = vec![self.or()?];
        while self.symbol(",") {
            items.push(self.or()?);
        }
        self.expect(")")?;
        Ok(items)
    }

    fn column(&mut self, name: String) -> Expr {
        let next = self.names.len();
        let at = *self.places.entry(name.to_lowercase()).or_insert(next);
        if at == next {
            self.names.push(name);
        }
        Expr::Column(at)
    }

    pub(crate) fn word(&mut self, word: &str) -> bool {
        let is_next = matches!(self.tokens.get(self.at), Some((_, FilterToken::Word(found))) if found.eq_ignore_ascii_case(word));
        self.at += usize::from(is_next);
        is_next
    }

    pub(crate) fn is_next(&self, symbol: &str) -> bool {
        matches!(self.tokens.get(self.at), Some((_, FilterToken::Symbol(found))) if *found == symbol)
    }

    fn symbol(&mut self, symbol: &str) -> bool {
        let is_next = self.is_next(symbol);
        self.at += usize::from(is_next);
        is_next
    }

    fn expect(&mut self, symbol: &str) -> Result<(), ParseError> {
        if self.symbol(symbol) {
            return Ok(());
        }
        Err(self.unexpected(&format!("`{symbol}`")))
    }

    pub(crate) fn unexpected(&self, expected: &str) -> ParseError {
        let found = self.tokens.get(self.at);
        ParseError {
            at: found.map_or(self.end, |(at, _)| *at),
            found: found.map_or_else(|| "the end".to_owned(), |(_, token)| token.to_string()),
            expected: expected.to_owned(),
        }
    }
}

fn single_or(mut parts: Vec<Expr>, many: impl Fn(Vec<Expr>) -> Expr) -> Expr {
    match parts.len() {
        1 => parts.remove(0),
        _ => many(parts),
    }
}

fn negated(part: Expr) -> Expr {
    Expr::Not(Box::new(part))
}

fn maybe_not(is_not: bool, part: Expr) -> Expr {
    if is_not { negated(part) } else { part }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sql::name::quoted;

    fn sql(text: &str) -> Result<String, String> {
        let parsed = parse(text).map_err(|error| error.to_string())?;
        let names: Vec<String> = parsed.names.iter().map(|name| quoted(name)).collect();
        Ok(parsed.expr.sql(&names))
    }

    #[test]
    fn precedence_matches_server() {
        for (text, expected) in [
            (
                "a = 1 OR b = 2 AND NOT c = 3",
                "((`a` = 1) OR ((`b` = 2) AND (NOT (`c` = 3))))",
            ),
            ("a + 1 * 2 - 3 < -b % 2", "(((`a` + (1 * 2)) - 3) < ((-`b`) % 2))"),
            ("NOT a BETWEEN 1 AND 2 AND b", "((NOT (`a` BETWEEN 1 AND 2)) AND `b`)"),
            (
                "A is not null and a in (1,-2.50,NULL)",
                "((NOT (`A` IS NULL)) AND (`A` IN (1, -2.50, NULL)))",
            ),
            ("`x y` not like 'a''b\\_%'", "(NOT (`x y` LIKE _utf8mb4 x'6127625c5f25'))"),
            ("COALESCE(a, 0) <=> x'0A'", "(COALESCE(`a`, 0) <=> x'0a')"),
            ("true && 1e3 != .5", "(1 AND (1e3 <> 0.5))"),
            ("a OR b XOR c AND d", "(`a` OR (`b` XOR (`c` AND `d`)))"),
            ("a / 2 * b = 1", "(((`a` / 2) * `b`) = 1)"),
            (
                "case when a > 1 then 2 when b then c end = 2 AND Case a When 1 Then 0 Else b End",
                "(((CASE WHEN (`a` > 1) THEN 2 WHEN `b` THEN `c` END) = 2) AND (CASE `a` WHEN 1 THEN 0 ELSE `b` END))",
            ),
            (
                "IF(a, 1, 0) < day(b) and ceil(c) = substr(d, 2)",
                "((IF(`a`, 1, 0) < DAYOFMONTH(`b`)) AND (CEILING(`c`) = SUBSTRING(`d`, 2)))",
            ),
            (
                "j->>'$.a' is null",
                "(JSON_UNQUOTE(JSON_EXTRACT(`j`, _utf8mb4 x'242e61')) IS NULL)",
            ),
        ] {
            assert_eq!(sql(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn unsupported_syntax_is_reported_with_position() {
        for (text, at) in [
            ("", 1),
            ("id <", 5),
            ("id < 10)", 8),
            ("a = NOW()", 5),
            ("a = @x", 5),
            ("a || b", 3),
            ("j->'$.a' = 1", 2),
            ("j->>'$.a*' = '1'", 5),
            ("j->>a = '1'", 5),
            ("CASE a END", 8),
            ("CASE WHEN a THEN b", 19),
            ("CASE WHEN a ELSE b END", 13),
            ("t = DATE '2026-01-31'", 5),
            ("id IN (SELECT 1)", 8),
            ("a = 1; DROP TABLE t", 6),
            ("a = 'open", 5),
            ("a -- b", 3),
            ("a /* b */ = 1", 3),
            ("a IS TRUE", 6),
            ("a NOT b", 7),
            ("a = 99999999999999999999999999999999999999", 5),
        ] {
            let error = parse(text).expect_err(text);
            assert_eq!(error.at, at, "{text}: {error}");
        }
        assert!(parse(&"(".repeat(10_000)).is_err());
        assert!(parse(&format!("{}a", "-".repeat(10_000))).is_err());
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_text_never_panics(text in "[a-z0-9 ()'`\"\\\\=<>.,+*%x-]{0,60}") {
            let _ = parse(&text);
        }
    }
}
