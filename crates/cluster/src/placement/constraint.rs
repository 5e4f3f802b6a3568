//! The constraint language, which restricts where a task may run. It uses the same operators as Nomad.
//!
//! `config` validates constraints. `placement::ranking` compiles them and evaluates them for each peer, and
//! `placement::preference` does the same for affinities. An operand that starts with `${` is a variable, and any other
//! operand is a literal. All values are text. docs/decisions/0004-constraints.md defines what `distinct_…` means for a job's two
//! tasks.

use std::cell::RefCell;
use std::cmp::Ordering;
use std::collections::BTreeSet;

use itertools::Itertools;
use peer_replication::diagnostic::nearest_name::nearest;
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::job::{AFFINITY_OPERATORS, Constraint, OPERATORS};
use peer_replication::scope::pattern_cost;
use regex::{Regex, RegexBuilder};

use crate::membership::member::Attributes;
use crate::placement::attribute_name;
use crate::placement::version_constraint::{Dialect, VersionRule};

/// Maximum size of a compiled regex, in bytes. It bounds memory, and excludes only unrealistic patterns (a guess).
const REGEX_BYTES_MAX: usize = 256 << 10;
/// Maximum size of a regex's search cache, in bytes.
const SEARCH_BYTES_MAX: usize = 128 << 10;
/// Number of compiled patterns that each thread caches, because placement evaluates the same patterns on every roster change. The
/// cache fits all patterns of one job, so none is compiled twice in a ranking. A typical pattern takes a few KiB; the worst case
/// is 40 MB in total.
const CACHE_ENTRIES_MAX: usize = 5 * CONSTRAINTS_MAX;
/// Maximum number of constraints at each level of a job file. The same limit applies to affinities and to spreads. It is a guess,
/// far above normal use.
pub const CONSTRAINTS_MAX: usize = 32;

#[derive(Clone, Debug)]
pub(crate) struct Rule {
    text: String,
    left: Side,
    right: Side,
    test: Test,
}

#[derive(Clone, Debug)]
enum Side {
    Literal(String),
    Variable(String),
}

/// A compiled operator. If the right operand is a variable, the pattern or version is `None` and is parsed at evaluation time.
#[derive(Clone, Debug)]
enum Test {
    Equal,
    Differ,
    Ordered(fn(Ordering) -> bool),
    Matches(Option<Regex>),
    ContainsAll,
    ContainsAny,
    Version(Dialect, Option<VersionRule>),
    IsSet,
    IsNotSet,
    /// `false` if the constraint is present but disabled.
    DistinctHosts(bool),
    /// Maximum number of the job's tasks that may share one value of the property.
    DistinctProperty(u32),
}

/// The `found`, `expected` and `fix` texts of a fault.
type Refusal = (String, String, String);

fn refusal(found: impl Into<String>, expected: impl Into<String>, fix: impl Into<String>) -> Refusal {
    (found.into(), expected.into(), fix.into())
}

/// Validates a newly submitted constraint, and returns all its faults.
pub fn check(constraint: &Constraint) -> Vec<Diagnostic> {
    let sides = [&constraint.attribute, &constraint.value];
    let mut faults: Vec<Diagnostic> = sides.into_iter().filter_map(|side| check_name(constraint, side)).collect();
    faults.extend(compile(constraint).err());
    faults
}

/// Validates the condition of an affinity, and returns all its faults.
pub fn check_affinity(constraint: &Constraint) -> Vec<Diagnostic> {
    let mut faults = check(constraint);
    let operator = constraint.operator.as_str();
    if !AFFINITY_OPERATORS.contains(&operator) && OPERATORS.contains(&operator) {
        let expected = format!("one of {}", AFFINITY_OPERATORS.join(", "));
        let refused = refusal(
            format!("operator `{operator}` in an affinity"),
            expected,
            "use [[constraint]]",
        );
        faults.push(fault(constraint, refused));
    }
    faults
}

/// Returns a fault if `side` is a variable with an invalid name; `None` for a valid variable or a literal.
pub fn check_name(constraint: &Constraint, side: &str) -> Option<Diagnostic> {
    let name = side.strip_prefix("${")?.strip_suffix('}')?;
    let fix = attribute_name::check(name).err()?;
    Some(fault(
        constraint,
        refusal(format!("attribute `{name}`"), attribute_name::EXPECTED, fix),
    ))
}

fn fault(constraint: &Constraint, (found, expected, fix): Refusal) -> Diagnostic {
    Diagnostic::new(
        ErrorCode::InvalidConstraint,
        format!("`{}`", show(constraint)),
        found,
        expected,
        fix,
    )
}

/// Compiles a constraint, or returns its fault. Unknown attribute names are accepted, because a newer peer may publish them.
pub(crate) fn compile(constraint: &Constraint) -> Result<Rule, Diagnostic> {
    let refuse = |refused: Refusal| fault(constraint, refused);
    let operator = constraint.operator.as_str();
    check_attribute(constraint).map_err(refuse)?;
    let left = side_of(&constraint.attribute).map_err(refuse)?;
    let right = side_of(&constraint.value).map_err(refuse)?;
    check_value(operator, &constraint.value).map_err(refuse)?;
    let test = compile_test(operator, &right).map_err(refuse)?;
    let text = show(constraint);
    Ok(Rule { text, left, right, test })
}

fn check_attribute(constraint: &Constraint) -> Result<(), Refusal> {
    let attribute = constraint.attribute.as_str();
    if constraint.operator == "distinct_hosts" {
        if attribute.is_empty() {
            return Ok(());
        }
        let found = format!("attribute `{attribute}`");
        return Err(refusal(found, "no attribute with this operator", "remove `attribute`"));
    }
    if attribute.is_empty() {
        return Err(refusal("no attribute", "an attribute", "attribute = \"${node.datacenter}\""));
    }
    let is_bare_attribute = ["node.", "meta.", "attr."].iter().any(|prefix| attribute.starts_with(prefix));
    let must_vary = constraint.operator == "distinct_property" && !attribute.starts_with("${");
    if is_bare_attribute || must_vary {
        let found = format!("`{attribute}`, a literal");
        let fix = format!("attribute = \"${{{attribute}}}\"");
        return Err(refusal(found, "a variable in `${…}`", fix));
    }
    Ok(())
}

fn check_value(operator: &str, value: &str) -> Result<(), Refusal> {
    match operator {
        "is_set" | "is_not_set" if !value.is_empty() => {
            let found = format!("value `{value}`");
            Err(refusal(found, "no value with this operator", "remove `value`"))
        }
        "is_set" | "is_not_set" | "distinct_hosts" | "distinct_property" => Ok(()),
        _ if value.is_empty() => {
            let expected = format!("a value for operator `{operator}`");
            Err(refusal("no value", expected, "value = \"shanghai\""))
        }
        _ => Ok(()),
    }
}

fn compile_test(operator: &str, right: &Side) -> Result<Test, Refusal> {
    Ok(match operator {
        "=" | "==" | "is" => Test::Equal,
        "!=" | "not" => Test::Differ,
        "<" => Test::Ordered(Ordering::is_lt),
        "<=" => Test::Ordered(Ordering::is_le),
        ">" => Test::Ordered(Ordering::is_gt),
        ">=" => Test::Ordered(Ordering::is_ge),
        "regexp" => Test::Matches(right.literal().map(checked_pattern).transpose()?),
        "set_contains" | "set_contains_all" => Test::ContainsAll,
        "set_contains_any" => Test::ContainsAny,
        "version" => versions(Dialect::Version, right)?,
        "semver" => versions(Dialect::Semver, right)?,
        "is_set" => Test::IsSet,
        "is_not_set" => Test::IsNotSet,
        "distinct_hosts" => match right.literal() {
            Some("" | "true") => Test::DistinctHosts(true),
            Some("false") => Test::DistinctHosts(false),
            _ => return Err(refusal(right.found(), "`true` or `false`", "distinct_hosts = true")),
        },
        "distinct_property" => match right.literal().map(|text| if text.is_empty() { "1" } else { text }.parse()) {
            Some(Ok(count)) if count > 0 => Test::DistinctProperty(count),
            _ => return Err(refusal(right.found(), "a positive integer", "value = \"1\"")),
        },
        _ => {
            let expected = format!("one of {}", OPERATORS.join(", "));
            return Err(refusal(format!("operator `{operator}`"), expected, operator_fix(operator)));
        }
    })
}

fn operator_fix(unknown: &str) -> String {
    let meant = match unknown {
        "<>" | "!==" => Some("!="),
        "=<" => Some("<="),
        "=>" => Some(">="),
        "~" | "=~" => Some("regexp"),
        // A symbol that differs by one character may mean the opposite.
        _ => nearest(unknown, OPERATORS).filter(|operator| operator.starts_with(char::is_alphabetic)),
    };
    match meant {
        Some(operator) => format!("did you mean `{operator}`?"),
        None => "use one of the expected operators".to_owned(),
    }
}

fn versions(dialect: Dialect, right: &Side) -> Result<Test, Refusal> {
    let expected = match dialect {
        Dialect::Version => "comma-separated versions, each preceded by =, !=, >, <, >=, <= or ~>",
        Dialect::Semver => "comma-separated versions, each preceded by =, !=, >, <, >= or <=, with `-` before a pre-release",
    };
    let read = |text: &str| {
        VersionRule::parse(text, dialect)
            .map_err(|term| refusal(format!("version `{term}`"), expected, "value = \">= 1.2, < 2\""))
    };
    Ok(Test::Version(dialect, right.literal().map(read).transpose()?))
}

fn checked_pattern(pattern: &str) -> Result<Regex, Refusal> {
    pattern_of(pattern).map_err(|error| {
        let reason = error.to_string().lines().last().unwrap_or_default().to_owned();
        refusal(
            format!("pattern `{pattern}`: {reason}"),
            "a regular expression",
            "value = \"^sh-\"",
        )
    })
}

impl Rule {
    /// Whether a peer with these attributes satisfies the rule, regardless of where the job's other task runs.
    pub(crate) fn matches(&self, attributes: &Attributes) -> bool {
        let left = self.left.resolve(attributes);
        let right = self.right.resolve(attributes);
        match &self.test {
            Test::IsSet | Test::DistinctProperty(_) => left.is_some(),
            Test::IsNotSet => left.is_none(),
            Test::DistinctHosts(_) => true,
            // A missing attribute counts as empty here: a peer without it passes (Nomad does the same).
            Test::Differ => left.unwrap_or_default() != right.unwrap_or_default(),
            _ => match (left, right) {
                (Some(left), Some(right)) => self.test_operands(left, right),
                _ => false,
            },
        }
    }

    /// Whether a task may run on the peer with attributes `own` while the job's other task runs on the peer with attributes
    /// `other`.
    pub(crate) fn matches_pair(&self, own: &Attributes, other: &Attributes) -> bool {
        const ID: &str = "node.unique.id";
        match &self.test {
            Test::DistinctHosts(is_on) => !is_on || own.get(ID) != other.get(ID),
            Test::DistinctProperty(count) => *count > 1 || self.left.resolve(own) != self.left.resolve(other),
            _ => true,
        }
    }

    /// Whether the rule relates the placement of a job's two tasks.
    pub(crate) fn is_pairwise(&self) -> bool {
        matches!(self.test, Test::DistinctHosts(_) | Test::DistinctProperty(_))
    }

    /// Whether the rule is `distinct_hosts`, enabled or not.
    pub(crate) fn is_distinct_hosts(&self) -> bool {
        matches!(self.test, Test::DistinctHosts(_))
    }

    fn test_operands(&self, left: &str, right: &str) -> bool {
        match &self.test {
            Test::Equal => left == right,
            Test::Ordered(accepts) => compare(left, right).is_some_and(accepts),
            Test::Matches(Some(regex)) => regex.is_match(left),
            Test::Matches(None) => pattern_of(right).is_ok_and(|regex| regex.is_match(left)),
            Test::ContainsAll => elements(left).is_superset(&elements(right)),
            Test::ContainsAny => !elements(left).is_disjoint(&elements(right)),
            Test::Version(_, Some(rule)) => rule.matches(left),
            Test::Version(dialect, None) => VersionRule::parse(right, *dialect).is_ok_and(|rule| rule.matches(left)),
            Test::Differ | Test::IsSet | Test::IsNotSet | Test::DistinctHosts(_) | Test::DistinctProperty(_) => {
                unreachable!("decided without both sides")
            }
        }
    }

    /// Returns the value of the left operand for a peer with these attributes.
    pub(crate) fn left_operand<'a>(&'a self, attributes: &'a Attributes) -> Option<&'a str> {
        self.left.resolve(attributes)
    }

    /// Returns the constraint as the user wrote it.
    pub(crate) fn text(&self) -> &str {
        &self.text
    }
}

impl Side {
    fn resolve<'a>(&'a self, attributes: &'a Attributes) -> Option<&'a str> {
        match self {
            Self::Literal(text) => Some(text),
            Self::Variable(name) => attributes.get(name).map(String::as_str),
        }
    }

    fn literal(&self) -> Option<&str> {
        match self {
            Self::Literal(text) => Some(text),
            Self::Variable(_) => None,
        }
    }

    fn found(&self) -> String {
        match self {
            Self::Literal(text) => format!("value `{text}`"),
            Self::Variable(name) => format!("value `${{{name}}}`, a variable"),
        }
    }
}

/// Returns the constraint in one line.
pub(crate) fn show(constraint: &Constraint) -> String {
    let parts = [&constraint.attribute, &constraint.operator, &constraint.value];
    parts.into_iter().filter(|part| !part.is_empty()).join(" ")
}

fn side_of(side: &str) -> Result<Side, Refusal> {
    let Some(rest) = side.strip_prefix("${") else {
        return Ok(Side::Literal(side.to_owned()));
    };
    match rest.strip_suffix('}').filter(|name| !name.is_empty()) {
        Some(name) => Ok(Side::Variable(attribute_name::canonical(name).to_owned())),
        None => Err(refusal(
            format!("attribute `{side}`"),
            "a name in `${…}`",
            "attribute = \"${node.datacenter}\"",
        )),
    }
}

/// Compares as integers if possible, else as floating-point numbers, else as text. Returns `None` if a number is NaN.
fn compare(left: &str, right: &str) -> Option<Ordering> {
    if let (Ok(left), Ok(right)) = (left.parse::<i64>(), right.parse::<i64>()) {
        return Some(left.cmp(&right));
    }
    match (left.parse::<f64>(), right.parse::<f64>()) {
        (Ok(left), Ok(right)) => left.partial_cmp(&right),
        _ => Some(left.cmp(right)),
    }
}

thread_local! {
    /// Cache of recently compiled patterns, newest last. Errors are cached too, because a failed compilation takes just as long.
    static PATTERN_CACHE: RefCell<Vec<(String, Result<Regex, regex::Error>)>> = const { RefCell::new(Vec::new()) };
}

/// Returns the compiled pattern, from the cache if possible. The result depends only on the text.
fn pattern_of(pattern: &str) -> Result<Regex, regex::Error> {
    pattern_cost::check(pattern).map_err(regex::Error::Syntax)?;
    PATTERN_CACHE.with_borrow_mut(|remembered| {
        if let Some((_, compiled)) = remembered.iter().find(|(text, _)| text == pattern) {
            return compiled.clone();
        }
        let builder = RegexBuilder::new(pattern)
            .size_limit(REGEX_BYTES_MAX)
            .dfa_size_limit(SEARCH_BYTES_MAX)
            .build();
        if remembered.len() == CACHE_ENTRIES_MAX {
            drop(remembered.remove(0));
        }
        remembered.push((pattern.to_owned(), builder.clone()));
        builder
    })
}

fn elements(list: &str) -> BTreeSet<&str> {
    list.split(',').map(str::trim).collect()
}

#[cfg(test)]
#[path = "constraint_tests.rs"]
mod tests;
