//! The uses that a machine's owner allows for one of its secrets. The peer that holds the secret enforces them, regardless of the
//! job table or other peers (promise P13).

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::check::grants::literal_prefix;
use crate::job::spec::{JobSpec, Task};
use crate::scope::allowed_schemas::AllowedSchemas;
use crate::scope::limits::TableLimits;
use crate::scope::pattern::NamePattern;
use crate::scope::selection::rules_of;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::Display)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum SecretUse {
    /// Logging in to the source of a job.
    Read,
    /// Logging in to the target of a job.
    Write,
    /// Changing `read_only`, reading accounts and creating objects, as `peer switch` does.
    Switch,
    /// Hashing masked columns. The secret is then a key, not a password.
    Mask,
}

impl SecretUse {
    pub fn of(task: Task) -> Self {
        match task {
            Task::Source => Self::Read,
            Task::Sink => Self::Write,
        }
    }
}

impl FromStr for SecretUse {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = [Self::Read, Self::Write, Self::Switch, Self::Mask]
            .into_iter()
            .find(|one| one.to_string() == text);
        found.ok_or_else(|| "valid uses are read, write, switch and mask".to_owned())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SecretPolicy {
    uses: BTreeSet<SecretUse>,
    schemas: AllowedSchemas,
    #[serde(skip_serializing_if = "Option::is_none")]
    limits: Option<TableLimits>,
}

/// By default, a secret may be used only for reading.
impl Default for SecretPolicy {
    fn default() -> Self {
        Self::new([], AllowedSchemas::default())
    }
}

impl SecretPolicy {
    pub fn new(uses: impl IntoIterator<Item = SecretUse>, schemas: AllowedSchemas) -> Self {
        let mut uses: BTreeSet<_> = uses.into_iter().collect();
        if uses.is_empty() {
            uses.insert(SecretUse::Read);
        }
        Self {
            uses,
            schemas,
            limits: None,
        }
    }

    #[must_use]
    pub fn with_limits(self, limits: Option<TableLimits>) -> Self {
        Self { limits, ..self }
    }

    /// Returns what a source task may send; `None` if that is everything in the allowed schemas.
    pub fn limits(&self) -> Option<&TableLimits> {
        self.limits.as_ref()
    }

    pub fn uses(&self) -> &BTreeSet<SecretUse> {
        &self.uses
    }

    pub fn schemas(&self) -> &AllowedSchemas {
        &self.schemas
    }

    /// Returns the first schema that this task of the job would use but the policy forbids. A schema pattern is allowed only if
    /// every name that it can match is allowed.
    pub fn forbidden_schema(&self, spec: &JobSpec, task: Task) -> Option<String> {
        let exact = |schema: &str| (!self.schemas.allows(schema)).then(|| schema.to_owned());
        let prefixed = |prefix: &str| (!self.schemas.allows_prefix(prefix)).then(|| format!("{prefix}*"));
        if task == Task::Sink && spec.sink.as_mysql().is_none() {
            return None;
        }
        let of_rules = rules_of(&spec.tables, &spec.selection).iter().find_map(|rule| {
            match (rule.to.schema.as_deref().filter(|_| task == Task::Sink), &rule.which.schema) {
                (Some(to), _) => to.split_once('$').map_or_else(|| exact(to), |(prefix, _)| prefixed(prefix)),
                (None, NamePattern::Exact(schema)) => exact(schema),
                (None, NamePattern::Regex(regex)) => prefixed(literal_prefix(regex.text())),
            }
        });
        let meta = spec.sink.meta_schema();
        of_rules.or_else(|| (!self.schemas.allows_meta(meta)).then(|| meta.to_owned()))
    }
}

impl fmt::Display for SecretPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let uses: Vec<_> = self.uses.iter().map(ToString::to_string).collect();
        let limited = if self.limits.is_some() {
            ", within its table limits"
        } else {
            ""
        };
        write!(f, "{} on {}{limited}", uses.join(", "), self.schemas)
    }
}
