//! Expressions in defaults, generated columns, checks, functional indexes and partition bounds.
//!
//! An expression is a tree of tokens, in which columns and literals are identified. It has no grammar, so every function of every
//! server can be represented. It cannot contain a query, a variable or a qualified function, and so cannot read other tables.

use std::fmt;

use itertools::Itertools;

use crate::definition::collation::SqlCollation;
use crate::definition::cursor::Cursor;
use crate::definition::literal::Literal;
use crate::definition::server::ServerVersion;
use crate::definition::session::{DdlSession, sql_mode};
use crate::definition::{Result, unsupported};
use crate::sql::name::{TableName, is_same_name, quoted};

/// Maximum nesting of parentheses, which bounds the recursion of all functions here.
const DEPTH_MAX: usize = 200;

/// Longer symbols precede their prefixes.
const SYMBOLS: [&str; 25] = [
    "<=>", "->>", "->", "<=", ">=", "<>", "!=", "<<", ">>", "&&", "||", "=", "<", ">", "+", "-", "*", "/", "%", "&", "|", "^",
    "~", "!", ",",
];

/// Operators and separators from the lowest to the highest precedence.
const PRECEDENCE: [&str; 12] = [
    ", case when then else end as",
    "or",
    "xor",
    "and",
    "not",
    "= <=> <> < > <= >= is like regexp in between",
    "|",
    "&",
    "<< >>",
    "+ -",
    "* / div %",
    "^",
];

/// Other keywords that are followed by an operand.
const BEFORE_OPERAND: &str = "mod rlike binary interval from for escape both leading trailing default";

/// Keywords that are followed by a name or a type, which may be spelled like a column.
const BEFORE_NAME: &str = "as using collate charset set returning zone date time timestamp";

/// Functions whose first argument is a keyword.
const KEYWORD_FIRST: &str = "extract timestampdiff timestampadd get_format";

/// Reserved words that are operands.
const CONSTANTS: &str = "null true false maxvalue current_timestamp current_date current_time current_user localtime localtimestamp \
     utc_date utc_time utc_timestamp";

/// Each pair has the same meaning. Servers print the one or the other.
const SYNONYMS: [(&str, &str); 23] = [
    ("!=", "<>"),
    ("mod", "%"),
    ("rlike", "regexp"),
    ("lcase", "lower"),
    ("ucase", "upper"),
    ("substring", "substr"),
    ("mid", "substr"),
    ("octet_length", "length"),
    ("character_length", "char_length"),
    ("ceiling", "ceil"),
    ("power", "pow"),
    ("dayofmonth", "day"),
    ("current_timestamp", "now"),
    ("localtime", "now"),
    ("localtimestamp", "now"),
    ("current_date", "curdate"),
    ("current_time", "curtime"),
    ("true", "1"),
    ("false", "0"),
    ("sha1", "sha"),
    ("integer", ""),
    ("int", ""),
    ("asc", ""),
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Term {
    Column(String),
    /// A keyword or the name of a function: ASCII letters, digits and `_`.
    Word(String),
    /// A literal, with the character set of its introducer.
    Value(Option<SqlCollation>, Literal),
    Symbol(&'static str),
    /// The argument of MariaDB's `NEXTVAL` or `LASTVAL`.
    Sequence(TableName),
    Group(Vec<Term>),
}

/// The content of a pair of parentheses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Expression(pub Vec<Term>);

/// Whether a space-separated list contains the word.
pub(crate) fn is_among(word: &str, list: &str) -> bool {
    list.split(' ').any(|known| known.eq_ignore_ascii_case(word))
}

impl Term {
    /// Returns the text of a word or a symbol, and an empty string for other terms.
    fn keyword(&self) -> &str {
        match self {
            Self::Word(word) => word,
            Self::Symbol(symbol) => symbol,
            _ => "",
        }
    }

    /// Whether the term is followed by an operand.
    fn is_operator(&self) -> bool {
        let word = self.keyword();
        let is_listed = PRECEDENCE.iter().any(|level| is_among(word, level)) || is_among(word, BEFORE_OPERAND);
        matches!(self, Self::Symbol(_)) || is_listed && !is_among(word, "end as")
    }

    fn call(name: &str, arguments: Vec<Self>) -> [Self; 2] {
        [Self::Word(name.into()), Self::Group(arguments)]
    }
}

/// The expression as SQL, without its enclosing parentheses.
impl fmt::Display for Expression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_terms(&self.0, f)
    }
}

fn write_terms(terms: &[Term], f: &mut fmt::Formatter<'_>) -> fmt::Result {
    for (at, term) in terms.iter().enumerate() {
        let is_attached = match (&terms[..at], term) {
            ([] | [.., Term::Symbol(",")], _) | (_, Term::Symbol(",")) => true,
            ([.., function @ Term::Word(_)], Term::Group(_)) => !function.is_operator(),
            ([Term::Symbol("-")] | [.., Term::Symbol(_), Term::Symbol("-")], _) => !matches!(term, Term::Symbol(_)),
            _ => false,
        };
        f.write_str(if is_attached { "" } else { " " })?;
        match term {
            Term::Column(name) => f.write_str(&quoted(name))?,
            Term::Word(_) | Term::Symbol(_) => f.write_str(term.keyword())?,
            Term::Value(None, literal) => write!(f, "{literal}")?,
            Term::Value(Some(charset), literal @ Literal::Text(_)) => write!(f, "_{}{literal}", charset.charset())?,
            Term::Value(Some(charset), literal) => write!(f, "_{} {literal}", charset.charset())?,
            Term::Sequence(name) => f.write_str(&name.quoted())?,
            Term::Group(inner) => {
                f.write_str("(")?;
                write_terms(inner, f)?;
                f.write_str(")")?;
            }
        }
    }
    Ok(())
}

/// Parsing.
impl Expression {
    /// Parses `( … )`. Unquoted column names are identified later, by `bind`.
    pub(crate) fn parse(cursor: &mut Cursor<'_>) -> Result<Self> {
        parse_group(cursor, 0).map(Self)
    }

    /// Parses a column, a constant or a function call, which MariaDB accepts as a default without parentheses.
    pub(crate) fn parse_operand(cursor: &mut Cursor<'_>) -> Result<Self> {
        parse_operand(cursor, 0).map(Self)
    }

    /// Identifies the unquoted column names, and gives all columns the spelling in `columns`.
    pub(crate) fn bind(&mut self, columns: &[String]) {
        bind_terms(&mut self.0, columns, "");
    }

    /// Replaces `UNIX_TIMESTAMP` of a literal with its value, so that the expression means the same in every time zone.
    pub(crate) fn resolve_unix_time(&mut self, session: &DdlSession) -> Result<()> {
        rewrite(&mut self.0, &|terms| match terms {
            [Term::Word(name), Term::Group(arguments), ..] if is_among(name, "unix_timestamp") => match &arguments[..] {
                [Term::Value(_, literal)] => Some((
                    2,
                    vec![Term::Value(None, Literal::Number(literal.unix_time(session)?.to_string()))],
                )),
                _ => None,
            },
            _ => None,
        });
        if self.converts_time() {
            return unsupported("a partition bound that depends on the time zone");
        }
        Ok(())
    }
}

fn parse_operand(cursor: &mut Cursor<'_>, depth: usize) -> Result<Vec<Term>> {
    let mut terms = Vec::new();
    parse_term(cursor, &mut terms, depth)?;
    if cursor.is_at("(") {
        parse_term(cursor, &mut terms, depth)?;
    }
    Ok(terms)
}

fn parse_group(cursor: &mut Cursor<'_>, depth: usize) -> Result<Vec<Term>> {
    cursor.expect("(")?;
    let mut terms = Vec::new();
    while !cursor.eat(")") {
        parse_term(cursor, &mut terms, depth)?;
    }
    Ok(terms)
}

/// Parses one term, and appends it in a form that means the same under every `sql_mode`.
fn parse_term(cursor: &mut Cursor<'_>, terms: &mut Vec<Term>, depth: usize) -> Result<()> {
    if depth > DEPTH_MAX {
        return unsupported("an expression that is nested too deeply");
    }
    let session = cursor.session;
    if cursor.is_at("(") {
        terms.push(Term::Group(parse_group(cursor, depth + 1)?));
    } else if let Some((introducer, literal)) = Literal::parse_introduced(cursor)? {
        // MySQL records the connection's character set with each string.
        let is_name = terms.last().is_some_and(|term| is_among(term.keyword(), BEFORE_NAME));
        let is_recorded = session.server.is_mysql_at_least(80_000) && !is_name && introducer.is_none();
        let connection = SqlCollation::of_connection(session).filter(|own| is_recorded && own.charset() != "utf8mb4");
        let connection = connection.and_then(|own| SqlCollation::default_of(own.charset(), &[]).ok());
        let recorded = match (connection, &literal) {
            (Some(own), Literal::Text(text)) => {
                own.encode(text)
                    .filter(|bytes| own.decode(bytes).as_ref() == Some(text))
                    .map(|bytes| {
                        let value = if bytes == text.as_bytes() {
                            literal.clone()
                        } else {
                            Literal::Bytes(bytes)
                        };
                        Term::Value(Some(own), value)
                    })
            }
            _ => None,
        };
        terms.push(recorded.unwrap_or(Term::Value(introducer, literal)));
    } else if let Some(symbol) = SYMBOLS.into_iter().find(|symbol| cursor.rest().starts_with(symbol)) {
        symbol.chars().for_each(|_| cursor.skip());
        parse_operator(symbol, cursor, terms, depth)?;
    } else if let Some(function) = cursor.choice(&[("nextval (", "nextval"), ("lastval (", "lastval")]) {
        terms.extend(Term::call(
            function,
            vec![Term::Sequence(cursor.table_name(&session.default_schema)?)],
        ));
        cursor.expect(")")?;
    } else if cursor.is_at("select|table|values|setval")
        || cursor.is_at("next|previous value")
        || cursor.is_at("not") && session.has_mode(sql_mode::HIGH_NOT_PRECEDENCE)
    {
        return Err(cursor.unexpected());
    } else if cursor.is_at_word() && cursor.peek(1) != "." && is_plain_word(cursor.peek(0)) {
        terms.push(Term::Word(cursor.name()?));
    } else {
        terms.push(Term::Column(cursor.column_name()?));
        if cursor.is_at("(") {
            return unsupported("a call of a stored function");
        }
    }
    Ok(())
}

fn is_plain_word(word: &str) -> bool {
    word.starts_with(|first: char| !first.is_ascii_digit())
        && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

fn parse_operator(symbol: &'static str, cursor: &mut Cursor<'_>, terms: &mut Vec<Term>, depth: usize) -> Result<()> {
    let function = match symbol {
        "->" | "->>" => "json_extract",
        "||" if cursor.session.has_mode(sql_mode::PIPES_AS_CONCAT) => "concat",
        _ => {
            let word = [("&&", "and"), ("||", "or")].into_iter().find(|(known, _)| *known == symbol);
            terms.push(word.map_or(Term::Symbol(symbol), |(_, word)| Term::Word(word.into())));
            return Ok(());
        }
    };
    // These operators bind more tightly than all other binary ones, so each operand is a single term or a function call.
    let is_call = matches!(&terms[..], [.., name @ Term::Word(_), Term::Group(_)] if !name.is_operator());
    let left = terms.split_off(terms.len().saturating_sub(if is_call { 2 } else { 1 }));
    let right = parse_operand(cursor, depth + 1)?;
    let is_simple = |term: Option<&Term>| term.is_some_and(|term| !term.is_operator() && !is_among(term.keyword(), "end"));
    let call = Term::call(function, [left, vec![Term::Symbol(",")], right].concat());
    let Term::Group(arguments) = &call[1] else { unreachable!() };
    // A unary operator, COLLATE and `->` bind more tightly than `||`.
    let is_prefixed = terms
        .last()
        .is_some_and(|term| is_among(term.keyword(), "- ~ ! binary collate"));
    let is_partial = if symbol == "||" {
        is_prefixed || cursor.is_at("collate")
    } else {
        is_call
    };
    if is_partial || !is_simple(arguments.first()) || !is_simple(arguments.last()) || depth + height(arguments) > DEPTH_MAX {
        return unsupported(format!("an operand of {symbol}"));
    }
    terms.extend(if symbol == "->>" {
        Term::call("json_unquote", call.into())
    } else {
        call
    });
    Ok(())
}

fn height(terms: &[Term]) -> usize {
    let inner = terms
        .iter()
        .map(|term| if let Term::Group(inner) = term { height(inner) } else { 0 });
    inner.max().unwrap_or(0) + 1
}

fn bind_terms(terms: &mut [Term], columns: &[String], function: &str) {
    for at in 0..terms.len() {
        let (before, rest) = terms.split_at_mut(at);
        let previous = before.last();
        let is_prefix = matches!(rest.get(1), Some(Term::Group(_) | Term::Value(..)));
        let is_operand = match previous {
            None => !is_among(function, KEYWORD_FIRST),
            Some(Term::Symbol(",")) if is_among(function, "convert") => false,
            Some(previous) => previous.is_operator(),
        };
        let term = &mut rest[0];
        let is_keyword = !is_operand || is_prefix || term.is_operator() || is_among(term.keyword(), CONSTANTS);
        match term {
            Term::Group(inner) => bind_terms(inner, columns, previous.map_or("", Term::keyword)),
            Term::Word(word) if is_keyword => word.make_ascii_lowercase(),
            Term::Word(name) | Term::Column(name) => match columns.iter().find(|column| is_same_name(column, name)) {
                Some(column) => *term = Term::Column(column.clone()),
                None => name.make_ascii_lowercase(),
            },
            _ => {}
        }
    }
}

/// Replaces terms at every depth. `rule` receives the terms from each position on, and returns how many to replace with what.
fn rewrite(terms: &mut Vec<Term>, rule: &impl Fn(&[Term]) -> Option<(usize, Vec<Term>)>) {
    for term in terms.iter_mut() {
        if let Term::Group(inner) = term {
            rewrite(inner, rule);
        }
    }
    let mut at = 0;
    while at < terms.len() {
        let Some((count, replacement)) = rule(&terms[at..]) else {
            at += 1;
            continue;
        };
        let length = replacement.len();
        terms.splice(at..at + count, replacement);
        at += length;
    }
}

/// Inspection and rewriting.
impl Expression {
    pub(crate) fn literal(literal: Literal) -> Self {
        Self(vec![Term::Value(None, literal)])
    }

    pub(crate) fn column(name: &str) -> Self {
        Self(vec![Term::Column(name.into())])
    }

    /// Returns a call of `function` with this expression as its arguments.
    pub(crate) fn passed_to(self, function: &str) -> Self {
        Self(Term::call(function, self.0).into())
    }

    /// Returns the value if the expression is a single literal.
    pub(crate) fn as_literal(&self) -> Option<Literal> {
        match unwrapped(&self.0) {
            [Term::Value(None, literal)] => Some(literal.clone()),
            [Term::Value(Some(charset), literal)] => charset.decode(literal.bytes()?).map(Literal::Text),
            [Term::Symbol("-"), rest @ ..] => match unwrapped(rest) {
                [Term::Value(None, Literal::Number(number))] => Some(Literal::Number(format!("-{number}"))),
                _ => None,
            },
            _ => None,
        }
    }

    /// Returns the terms at every depth.
    pub(crate) fn terms(&self) -> impl Iterator<Item = &Term> {
        let mut stack: Vec<&Term> = self.0.iter().rev().collect();
        std::iter::from_fn(move || {
            let term = stack.pop()?;
            if let Term::Group(inner) = term {
                stack.extend(inner.iter().rev());
            }
            Some(term)
        })
    }

    pub fn columns(&self) -> impl Iterator<Item = &str> {
        self.terms().filter_map(|term| match term {
            Term::Column(name) => Some(name.as_str()),
            _ => None,
        })
    }

    pub(crate) fn sequences(&self) -> impl Iterator<Item = &TableName> {
        self.terms().filter_map(|term| match term {
            Term::Sequence(name) => Some(name),
            _ => None,
        })
    }

    /// Whether the expression converts between a Unix time and a local time.
    pub(crate) fn converts_time(&self) -> bool {
        self.terms()
            .any(|term| is_among(term.keyword(), "unix_timestamp from_unixtime"))
    }

    /// Whether the value can depend on more than the types and values of the operands: on a default, or on the check by which
    /// MariaDB tells a JSON column from a string when it inserts one into a document.
    pub(crate) fn reads_column_attributes(&self) -> bool {
        let words = "default json_array json_object json_set json_insert json_replace json_array_append json_array_insert";
        self.terms().any(|term| is_among(term.keyword(), words))
    }

    /// Whether every keyword, function and operator is in one of these space-separated lists.
    pub(crate) fn uses_only(&self, lists: &[&str]) -> bool {
        let mut keywords = self.terms().map(Term::keyword).filter(|word| !word.is_empty());
        keywords.all(|word| lists.iter().any(|list| is_among(word, list)))
    }

    /// Renames the columns for which `new_name` returns a name.
    pub(crate) fn rename_columns(&mut self, new_name: &impl Fn(&str) -> Option<String>) {
        rewrite(&mut self.0, &|terms| match &terms[0] {
            Term::Column(name) => Some((1, vec![Term::Column(new_name(name)?)])),
            _ => None,
        });
    }

    /// Replaces the collations and functions that `server` has under other names.
    pub fn adapt_to(&mut self, server: ServerVersion) {
        rewrite(&mut self.0, &|terms| match terms {
            [Term::Word(keyword), Term::Word(name), ..] if keyword == "collate" => {
                let nearest = SqlCollation::named(name).ok()?.nearest_on(server);
                Some((2, vec![terms[0].clone(), Term::Word(nearest.to_string())]))
            }
            // Other servers garble a string that has an introducer and needs escaping, or a character outside ASCII.
            [Term::Value(Some(charset), literal), ..] if !server.is_mysql_at_least(80_000) && !charset.is_binary() => {
                let is_fragile = |text: &String| {
                    text.chars()
                        .any(|character| !matches!(character, ' '..='~') || matches!(character, '\'' | '\\'))
                };
                let text = charset.decode(literal.bytes()?).filter(is_fragile)?;
                Some((1, vec![Term::Value(None, Literal::Text(text))]))
            }
            [Term::Word(name), Term::Group(arguments), ..] if name == "regexp_like" && !server.is_mysql_at_least(80_000) => {
                let (text, pattern) = arguments.split(|term| *term == Term::Symbol(",")).collect_tuple()?;
                let terms = vec![
                    Term::Group(text.into()),
                    Term::Word("regexp".into()),
                    Term::Group(pattern.into()),
                ];
                Some((2, vec![Term::Group(terms)]))
            }
            _ => None,
        });
    }

    /// Returns a sequence of tokens that does not depend on redundant parentheses, synonyms or introducers. Two expressions with
    /// the same normal form have the same meaning, but the converse does not hold.
    pub(crate) fn normal_form(&self) -> Vec<Term> {
        let mut expression = self.clone();
        expression.adapt_to(ServerVersion::mysql(50_700));
        rewrite(&mut expression.0, &as_operation);
        rewrite(&mut expression.0, &|terms| match terms {
            [Term::Value(Some(charset), literal), ..] => {
                let text = literal.bytes().and_then(|bytes| charset.decode(bytes));
                Some((
                    1,
                    vec![Term::Value(None, text.map_or_else(|| literal.clone(), Literal::Text))],
                ))
            }
            [Term::Column(name), ..] => Some((1, vec![Term::Column(name.to_lowercase())])),
            // Servers add these character sets by themselves.
            [Term::Word(word), Term::Word(_), ..] if word == "charset" => Some((2, Vec::new())),
            [Term::Word(name), Term::Group(inner), ..]
                if name == "convert"
                    && let [value @ .., Term::Word(using), _] = &inner[..] =>
            {
                (using == "using").then(|| (2, vec![Term::Group(value.into())]))
            }
            [term, rest @ ..] => {
                let synonym = SYNONYMS.into_iter().find(|(known, _)| *known == term.keyword());
                let word = synonym.map_or(term.keyword(), |(_, word)| word);
                let has_no_arguments = rest.first() == Some(&Term::Group(Vec::new()));
                let replacement = match word {
                    "" if synonym.is_none() => return None,
                    "" => None,
                    "0" | "1" => Some(Term::Value(None, Literal::Number(word.into()))),
                    _ => Some(
                        SYMBOLS
                            .into_iter()
                            .find(|symbol| *symbol == word)
                            .map_or(Term::Word(word.into()), Term::Symbol),
                    ),
                };
                Some((1 + usize::from(has_no_arguments), replacement.into_iter().collect()))
            }
            [] => None,
        });
        let mut form = Vec::new();
        parenthesize(&expression.0, &mut form);
        form
    }
}

/// A rule for `rewrite` that replaces the functions that servers print as operations.
fn as_operation(terms: &[Term]) -> Option<(usize, Vec<Term>)> {
    let [Term::Word(name), Term::Group(inner), ..] = terms else {
        return None;
    };
    let arguments: Vec<&[Term]> = inner.split(|term| *term == Term::Symbol(",")).collect();
    let operation = match (name.as_str(), &arguments[..]) {
        ("date", [value]) => Term::call(
            "cast",
            [value, &["as", "date"].map(|word| Term::Word(word.into()))[..]].concat(),
        )
        .into(),
        ("mod", [left, right]) => vec![Term::Group(left.to_vec()), Term::Symbol("%"), Term::Group(right.to_vec())],
        ("date_add", [time, interval]) => [&[Term::Group(time.to_vec()), Term::Symbol("+")], *interval].concat(),
        ("date_sub", [time, interval]) => [&[Term::Group(time.to_vec()), Term::Symbol("-")], *interval].concat(),
        _ => return None,
    };
    Some((2, vec![Term::Group(operation)]))
}

fn unwrapped(mut terms: &[Term]) -> &[Term] {
    while let [Term::Group(inner)] = terms {
        terms = inner;
    }
    terms
}

/// Appends the terms with exactly one pair of parentheses, as symbols, around each operation and each list of arguments.
fn parenthesize(terms: &[Term], form: &mut Vec<Term>) {
    let terms = unwrapped(terms);
    if let [term] = terms {
        return form.push(term.clone());
    }
    let operators = PRECEDENCE
        .iter()
        .map(|level| operator_positions(terms, level))
        .find(|found| !found.is_empty());
    let Some(operators) = operators else {
        form.push(Term::Symbol("("));
        terms.iter().for_each(|term| parenthesize(std::slice::from_ref(term), form));
        return form.push(Term::Symbol(")"));
    };
    // Operators associate to the left.
    form.extend(std::iter::repeat_n(Term::Symbol("("), operators.len()));
    parenthesize(&terms[..operators[0]], form);
    for (at, end) in operators.into_iter().chain([terms.len()]).tuple_windows() {
        form.push(terms[at].clone());
        parenthesize(&terms[at + 1..end], form);
        form.push(Term::Symbol(")"));
    }
}

/// Returns the positions of the operators of one precedence level. Signs, the AND of BETWEEN, and the NOT of `IS NOT` or `NOT IN`
/// do not count.
fn operator_positions(terms: &[Term], level: &str) -> Vec<usize> {
    let mut positions = Vec::new();
    let mut is_in_between = false;
    for (at, term) in terms.iter().enumerate() {
        let previous = terms[..at].last();
        let is_prefix = previous.is_none_or(Term::is_operator);
        let counts = match term.keyword() {
            "" => false,
            "between" => {
                is_in_between = true;
                true
            }
            "and" => !std::mem::take(&mut is_in_between),
            "not" => positions.len() == at,
            "+" | "-" => !is_prefix,
            _ => true,
        };
        if counts && is_among(term.keyword(), level) {
            positions.push(at);
        }
    }
    positions
}
