//! Placement rules of a job file: `[[constraint]]`, `[[affinity]]` and `[[spread]]`.
//!
//! A condition may use Nomad's short forms, such as `version = ">= 1"`, and is always written back as `operator` and `value`.
//! `peer_cluster::placement::constraint` defines what the conditions mean.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};

/// The operators of a constraint.
pub const OPERATORS: [&str; 19] = [
    "=",
    "==",
    "is",
    "!=",
    "not",
    "<",
    "<=",
    ">",
    ">=",
    "regexp",
    "set_contains",
    "set_contains_all",
    "set_contains_any",
    "version",
    "semver",
    "is_set",
    "is_not_set",
    "distinct_hosts",
    "distinct_property",
];

/// The operators that an affinity may use: all but the last four.
pub const AFFINITY_OPERATORS: &[&str] = OPERATORS.split_at(OPERATORS.len() - 4).0;

/// A condition on a peer. `peer_cluster::placement::constraint` compiles and evaluates it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "ConditionTable", into = "ConditionTable")]
pub struct Constraint {
    /// Left operand: a variable such as `${node.datacenter}`, or a literal if it does not start with `${`.
    pub attribute: String,
    /// Operator as written, default `=`.
    pub operator: String,
    /// Right operand.
    pub value: String,
}

impl JsonSchema for Constraint {
    fn schema_name() -> Cow<'static, str> {
        ConditionTable::schema_name()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        ConditionTable::json_schema(generator)
    }
}

/// A condition that a peer must meet to run a task. `[[constraint]]` applies to both tasks, `[[source.constraint]]` and
/// `[[sink.constraint]]` to one task each. Each of these three levels may have up to 32 blocks. A block uses either `operator`
/// with `value`, or one of the short forms.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "constraint", title = "`[[constraint]]`", extend("x-see" = "placement.md"))]
struct ConditionTable {
    /// The left operand, usually a peer attribute in `${…}`. Required, except with `distinct_hosts` and the short form of
    /// `distinct_property`.
    #[schemars(length(min = 1), example = &"${node.datacenter}")]
    attribute: Option<String>,
    /// The comparison.
    #[schemars(example = &"!=", extend("default" = "=", "allOf" = [{ "enum": OPERATORS }]))]
    operator: Option<String>,
    /// The right operand: a literal or an attribute. An integer or a boolean is read as a string.
    #[schemars(example = &"shanghai")]
    value: Option<Scalar>,
    /// Short form of `operator = "regexp"`: the attribute matches this regular expression.
    #[schemars(example = &"^sh-")]
    #[serde(skip_serializing)]
    regexp: Option<Scalar>,
    /// Short form of `operator = "version"`: the attribute is a version in this range.
    #[schemars(example = &">= 0.1, < 2")]
    #[serde(skip_serializing)]
    version: Option<Scalar>,
    /// Short form of `operator = "semver"`: the attribute is a semantic version in this range.
    #[schemars(example = &">= 5.10.0")]
    #[serde(skip_serializing)]
    semver: Option<Scalar>,
    /// Short form of `operator = "set_contains"`: the attribute lists all of these values.
    #[schemars(example = &"ssd,10g")]
    #[serde(skip_serializing)]
    set_contains: Option<Scalar>,
    /// Synonym of `set_contains`.
    #[schemars(example = &"ssd,10g")]
    #[serde(skip_serializing)]
    set_contains_all: Option<Scalar>,
    /// Short form of `operator = "set_contains_any"`: the attribute lists at least one of these values.
    #[schemars(example = &"ssd,nvme")]
    #[serde(skip_serializing)]
    set_contains_any: Option<Scalar>,
    /// The peer has the attribute.
    #[schemars(extend("examples" = [true]))]
    #[serde(skip_serializing)]
    is_set: Option<bool>,
    /// The peer does not have the attribute.
    #[schemars(extend("examples" = [true]))]
    #[serde(skip_serializing)]
    is_not_set: Option<bool>,
    /// The job's two tasks must run on different peers.
    #[schemars(example = true)]
    #[schemars(extend("x-type" = "boolean"))]
    #[serde(skip_serializing)]
    distinct_hosts: Option<Scalar>,
    /// The job's two tasks must run on peers with different values of this attribute. `value` is the number of tasks that may
    /// share a value, 1 by default.
    #[schemars(length(min = 1), example = &"${meta.rack}")]
    #[serde(skip_serializing)]
    distinct_property: Option<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline, extend("x-type" = "string"))]
enum Scalar {
    Text(String),
    Integer(i64),
    Boolean(bool),
}

impl Scalar {
    fn into_text(self) -> String {
        match self {
            Self::Text(text) => text,
            Self::Integer(number) => number.to_string(),
            Self::Boolean(flag) => flag.to_string(),
        }
    }
}

impl From<Constraint> for ConditionTable {
    fn from(constraint: Constraint) -> Self {
        Self {
            attribute: Some(constraint.attribute).filter(|attribute| !attribute.is_empty()),
            operator: Some(constraint.operator),
            value: (!constraint.value.is_empty()).then_some(Scalar::Text(constraint.value)),
            ..Self::default()
        }
    }
}

impl From<ConditionTable> for Constraint {
    fn from(table: ConditionTable) -> Self {
        let value = table.value.map(Scalar::into_text).unwrap_or_default();
        if let Some(attribute) = table.distinct_property {
            return Self {
                attribute,
                operator: "distinct_property".to_owned(),
                value,
            };
        }
        let no_operand = |_| Scalar::Text(String::new());
        let short_forms = [
            ("regexp", table.regexp),
            ("version", table.version),
            ("semver", table.semver),
            ("set_contains", table.set_contains),
            ("set_contains_all", table.set_contains_all),
            ("set_contains_any", table.set_contains_any),
            ("is_set", table.is_set.map(no_operand)),
            ("is_not_set", table.is_not_set.map(no_operand)),
            ("distinct_hosts", table.distinct_hosts),
        ];
        let short_form = short_forms
            .into_iter()
            .find_map(|(operator, operand)| Some((operator.to_owned(), operand?.into_text())));
        let (operator, value) = short_form.unwrap_or((table.operator.unwrap_or_else(|| "=".to_owned()), value));
        Self {
            attribute: table.attribute.unwrap_or_default(),
            operator,
            value,
        }
    }
}

/// Placement preferences, which rank the peers that are eligible to run a task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Preferences {
    /// Preferences for or against the peers that meet a condition.
    #[serde(rename = "affinity")]
    pub affinities: Vec<Affinity>,
    /// Distributes tasks over the values of an attribute.
    #[serde(rename = "spread")]
    pub spreads: Vec<Spread>,
    /// The peer chosen with `peer move`, if any.
    #[schemars(skip)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub chosen: Option<ChosenPeer>,
}

/// The peer that an operator chose for a task. This peer ranks first as long as it is eligible and the task has not failed on it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChosenPeer {
    pub name: String,
    /// Whether the task is still being moved to this peer. If so, any other peer that is running the task must give it up.
    pub is_moving: bool,
}

impl Preferences {
    pub fn is_empty(&self) -> bool {
        self.affinities.is_empty() && self.spreads.is_empty() && self.chosen.is_none()
    }
}

/// A preference for or against the peers that meet a condition. An affinity never excludes a peer. Affinities have the same three
/// levels and block limit as `[[constraint]]`. The operators `is_set`, `is_not_set`, `distinct_hosts` and `distinct_property` are
/// not allowed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "affinity", title = "`[[affinity]]`")]
#[schemars(extend("propertyNames" = { "not": { "enum": OPERATORS[AFFINITY_OPERATORS.len()..] } }, "x-see" = "placement.md"))]
#[schemars(transform = limit_operators)]
pub struct Affinity {
    #[serde(flatten)]
    pub test: Constraint,
    /// The strength of the preference. A negative weight avoids the matching peers. 0 is not allowed.
    #[schemars(range(min = -100, max = 100), example = 100, extend("not" = { "const": 0 }, "x-explicit" = true))]
    #[serde(default = "default_weight")]
    pub weight: i32,
}

/// Groups the peers by the value of an attribute, and prefers the group that runs the fewest tasks. A spread never excludes a
/// peer. Spreads have the same three levels and block limit as `[[constraint]]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "spread", title = "`[[spread]]`", extend("x-see" = "placement.md"))]
pub struct Spread {
    /// The peer attribute, in `${…}`.
    #[schemars(length(min = 1), example = &"${meta.rack}")]
    pub attribute: String,
    /// The weight relative to other spreads.
    #[schemars(range(min = 1, max = 100), example = 100, extend("x-explicit" = true))]
    #[serde(default = "default_spread_weight")]
    pub weight: u32,
    /// The desired share of tasks for each attribute value. Without targets, tasks are spread evenly.
    #[serde(default, rename = "target")]
    pub targets: Vec<SpreadTarget>,
}

/// The desired share of tasks for one attribute value. The remaining tasks are divided among the values that have no target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "target", title = "`[[spread.target]]`")]
pub struct SpreadTarget {
    /// A value of the spread's attribute. Each value may appear once.
    #[schemars(length(min = 1), example = &"r1")]
    pub value: String,
    /// The share of all tasks. The shares of a spread must not exceed 100 in total.
    #[schemars(range(max = 100), example = 70)]
    pub percent: u32,
}

fn limit_operators(affinity: &mut Schema) {
    if let Some(operators) = affinity.pointer_mut("/properties/operator/allOf/0/enum") {
        *operators = AFFINITY_OPERATORS.into();
    }
}

/// As in Nomad.
fn default_weight() -> i32 {
    50
}

fn default_spread_weight() -> u32 {
    default_weight().unsigned_abs()
}
