//! The one action that a diagnostic recommends, and its rendering as a sentence and as terminal lines.

use std::borrow::Cow;
use std::fmt;

use itertools::Itertools;
use peer_schema::printable::printable;
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use serde::{Deserialize, Serialize};

use crate::diagnostic::redactable::Redactable;
use crate::ids::JobName;
use crate::redactable;

/// The part of a job's environment that a check or a statement concerns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Side {
    Source,
    Target,
    #[default]
    Cluster,
}

impl Side {
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// How a job continues after an error. Without a remedy, it tries the same work again once the cause has been removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Remedy {
    /// The job recovers by itself.
    Automatic,
    /// Apply the schema change at which the job stopped.
    Approve,
    /// Give the job the current password for the diagnostic's server.
    Password,
    /// Resynchronize every table, from the source's current position.
    Resync,
    /// Resynchronize every table, and keep the job's position.
    ResyncKeepingPosition,
    /// Resynchronize the tables that write to the diagnostic's table, and keep the job's position.
    ResyncTable,
    /// Skip the diagnostic's transaction.
    Skip,
    /// Continue after an interrupted schema change, once an operator has seen its effect on the target.
    Confirm,
    /// A remedy from a newer version.
    #[serde(other)]
    Unknown,
}

impl Remedy {
    /// Whether restarting the job may count as an operator's consent.
    pub fn is_consent(self) -> bool {
        matches!(self, Self::Approve | Self::Confirm | Self::Unknown)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub(crate) enum ActionStep {
    /// `on` is `None` if the diagnostic's object identifies the server. `address` names that server where its side is about to change.
    Sql {
        statement: Redactable,
        on: Option<Side>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        address: Option<String>,
    },
    /// `peer VERB JOB OPTIONS`.
    Job { verb: String, options: Vec<String> },
    /// Submits the job file that the operator has edited.
    Update,
    /// A command line, quoted for a POSIX shell.
    Shell { line: String },
    /// Repeats the failed command with additional options.
    Rerun { options: Vec<String> },
}

impl ActionStep {
    pub(crate) fn job(verb: &str, options: &[&str]) -> Self {
        Self::Job {
            verb: verb.to_owned(),
            options: options.iter().map(ToString::to_string).collect(),
        }
    }

    pub(crate) fn rerun(options: &[&str]) -> Self {
        Self::Rerun {
            options: options.iter().map(ToString::to_string).collect(),
        }
    }

    /// Says where a statement must be run, if that is known.
    fn place(&self) -> Option<String> {
        match self {
            Self::Sql {
                address: Some(address), ..
            } => Some(format!("on {address}")),
            Self::Sql { on: Some(side), .. } => Some(format!("on the {}", side.as_str())),
            _ => None,
        }
    }

    /// Renders the step as the object of "run".
    fn phrase(&self, job: &str) -> Redactable {
        match self {
            Self::Sql { statement, .. } => {
                let place = self.place().map(|place| format!(" {place}")).unwrap_or_default();
                redactable!("{}{place}", statement)
            }
            Self::Rerun { .. } => self.line(job),
            Self::Job { .. } | Self::Update | Self::Shell { .. } => redactable!("`{}`", self.line(job)),
        }
    }

    fn line(&self, job: &str) -> Redactable {
        match self {
            Self::Sql { statement, .. } => {
                let place = self.place().map(|place| format!(" -- {place}")).unwrap_or_default();
                redactable!("{};{place}", statement)
            }
            Self::Job { verb, options } => {
                shell_line(["peer", verb, job].into_iter().chain(options.iter().map(String::as_str))).into()
            }
            Self::Update => "peer submit --update FILE".into(),
            Self::Shell { line } => line.into(),
            Self::Rerun { options } if options.is_empty() => "the same command again".into(),
            Self::Rerun { options } => format!("the same command with {}", shell_line(options.iter().map(String::as_str))).into(),
        }
    }
}

/// Quotes the words for a POSIX shell, and replaces their control characters, because the names of tables are chosen by the
/// source's users.
pub(crate) fn shell_line<'a>(words: impl IntoIterator<Item = &'a str>) -> String {
    // Only a NUL character cannot be quoted, and `printable` replaces it.
    words
        .into_iter()
        .map(|word| shlex::try_quote(&printable(word)).unwrap_or(Cow::Borrowed("''")).into_owned())
        .join(" ")
}

/// The parts of an [`Action`], in the order in which they are carried out. Each may be empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ActionParts {
    /// What a person must do first, as a lowercase imperative.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub instruction: Redactable,
    /// Statements and commands that remove the cause.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<ActionStep>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remedy: Option<Remedy>,
    /// The commands that carry out the remedy. Set by `job::advice`, as are `job` and `effect`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub continuation: Vec<ActionStep>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<JobName>,
    /// A sentence that says what the continuation does to the target.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub effect: String,
    /// A closing sentence.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub note: String,
}

/// What a user should do about a diagnostic, in at most 30 words besides its commands. The default recommends nothing, and text converts
/// into an instruction.
///
/// Flattened into JSON, it is the sentence `fix` and, unless it is only an instruction, the object `action`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "ActionJson", into = "ActionJson")]
pub struct Action(Box<ActionParts>);

/// Returns the name of a table's backup with this number, from 1. It is in a separate schema, because constraint names are unique per
/// schema and would collide with those of the new table.
pub(crate) fn backup_name(table: &TableName, number: u32) -> TableName {
    const NAME_CHARS_MAX: usize = 64;
    let suffix = if number == 1 {
        "_before_peer".to_owned()
    } else {
        format!("_before_peer{number}")
    };
    let kept: String = table.schema.chars().take(NAME_CHARS_MAX - suffix.len()).collect();
    TableName::new(kept + &suffix, &table.table)
}

/// A part of an [`Action`] on a terminal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ActionLine {
    Prose(String),
    /// A line to be pasted, which must not be wrapped.
    Command(String),
}

impl Action {
    /// Returns the statement that converts a table to InnoDB, and keeps its rows.
    pub fn convert_to_innodb(table: &TableName) -> Self {
        Self::sql(format!("ALTER TABLE {} ENGINE = InnoDB", quote::table(table)))
    }

    /// Moves a table out of the way and keeps its rows.
    pub fn rename_to_backup(table: &TableName) -> Self {
        Self::rename(table, &backup_name(table, 1))
    }

    pub(crate) fn rename(table: &TableName, to: &TableName) -> Self {
        let create = format!("CREATE SCHEMA IF NOT EXISTS {}", quote::identifier(&to.schema));
        let rename = format!("RENAME TABLE {} TO {}", quote::table(table), quote::table(to));
        Self::sql(create).then(Self::sql(rename))
    }

    pub(crate) fn new(parts: ActionParts) -> Self {
        Self(Box::new(parts))
    }

    pub(crate) fn parts(&self) -> &ActionParts {
        &self.0
    }

    fn of_steps(steps: impl IntoIterator<Item = ActionStep>) -> Self {
        Self::new(ActionParts {
            steps: steps.into_iter().collect(),
            ..ActionParts::default()
        })
    }

    /// A step that only a person can take.
    pub fn manual(instruction: impl Into<Redactable>) -> Self {
        Self::new(ActionParts {
            instruction: instruction.into(),
            ..ActionParts::default()
        })
    }

    /// Says that no action is needed. `reason` is a sentence.
    pub fn nothing(reason: &str) -> Self {
        Self::from(Remedy::Automatic).note(reason)
    }

    /// One statement, without its semicolon. Control characters are replaced, because those in a name would act as editing keys
    /// in the client into which the statement is pasted.
    pub fn sql(statement: impl Into<Redactable>) -> Self {
        Self::of_steps([ActionStep::Sql {
            statement: statement.into().map(|text| printable(text).into_owned()),
            on: None,
            address: None,
        }])
    }

    /// `peer VERB JOB OPTIONS`. No restart is added after such a command.
    pub fn job_command(verb: &str, options: &[&str]) -> Self {
        Self::of_steps([ActionStep::job(verb, options)])
    }

    /// A command line that is already quoted for a POSIX shell.
    pub fn shell(line: impl Into<String>) -> Self {
        Self::of_steps([ActionStep::Shell { line: line.into() }])
    }

    /// Repeats the failed command with additional options.
    pub fn rerun(options: &[&str]) -> Self {
        Self::of_steps([ActionStep::rerun(options)])
    }

    /// A change to the job file, which is then submitted.
    pub fn edit_job(instruction: impl Into<Redactable>) -> Self {
        Self::manual(instruction).then_update()
    }

    /// Adds the step that submits an edited job file.
    #[must_use]
    pub(crate) fn then_update(self) -> Self {
        self.then(Self::of_steps([ActionStep::Update]))
    }

    /// Appends `next`, whose remedy and note take precedence. All instructions precede all commands.
    #[must_use]
    pub fn then(mut self, next: impl Into<Self>) -> Self {
        let next = *next.into().0;
        self.0.instruction = joined([self.0.instruction, next.instruction], "; ");
        self.0.steps.extend(next.steps);
        self.0.remedy = next.remedy.or(self.0.remedy);
        if next.note.is_empty() { self } else { self.note(next.note) }
    }

    /// Sets the server of the statements that do not have one yet.
    #[must_use]
    pub fn on(mut self, side: Side) -> Self {
        for step in &mut self.0.steps {
            if let ActionStep::Sql { on, .. } = step {
                on.get_or_insert(side);
            }
        }
        self
    }

    /// Names the server of the statements for `side` by its address.
    #[must_use]
    pub fn at(mut self, side: Side, server: &str) -> Self {
        for step in &mut self.0.steps {
            if let ActionStep::Sql { on, address, .. } = step
                && *on == Some(side)
            {
                *address = Some(server.to_owned());
            }
        }
        self
    }

    /// Sets the name that replaces `JOB` in the commands.
    #[must_use]
    pub fn for_job(mut self, job: &JobName) -> Self {
        self.0.job = Some(job.clone());
        self
    }

    /// Sets the closing sentence, such as a warning that the action deletes data.
    #[must_use]
    pub fn note(mut self, sentence: impl Into<String>) -> Self {
        self.0.note = sentence.into();
        self
    }

    pub fn remedy(&self) -> Option<Remedy> {
        self.0.remedy
    }

    /// Whether carrying out this action also carries out `other`, which is meant for another job.
    pub fn also_does(&self, other: &Self) -> bool {
        let concerns_job = self
            .all_steps()
            .any(|step| matches!(step, ActionStep::Job { .. } | ActionStep::Update));
        !concerns_job
            && *self.0
                == ActionParts {
                    job: self.0.job.clone(),
                    ..other.parts().clone()
                }
    }

    /// Whether there is nothing to show.
    pub fn is_empty(&self) -> bool {
        self.sentence().is_empty()
    }

    /// Returns the arguments of the `peer` commands that are the whole action; empty if anything else must be done first.
    pub fn unattended_commands(&self) -> Vec<Vec<String>> {
        if !self.0.instruction.is_empty() || !self.0.steps.is_empty() || self.0.remedy.is_none() {
            return Vec::new();
        }
        let arguments = |step: &ActionStep| match step {
            ActionStep::Job { verb, options } => Some([&[verb.clone(), self.job_name().to_owned()], &options[..]].concat()),
            _ => None,
        };
        self.all_steps().map(arguments).collect::<Option<_>>().unwrap_or_default()
    }

    /// Renders the action on one line. An action that is only SQL for one server is rendered as a script.
    pub fn sentence(&self) -> Redactable {
        if let Some(script) = self.script() {
            return script;
        }
        let commands = joined(self.all_steps().map(|step| step.phrase(self.job_name())), ", then ");
        joined([joined([self.lead(), commands], " "), self.closing()], ". ")
    }

    /// Renders the action for a terminal, with each command on a line of its own.
    pub fn lines(&self) -> Vec<ActionLine> {
        if self.all_steps().all(|step| matches!(step, ActionStep::Rerun { .. })) {
            return self
                .sentence()
                .lines()
                .map(|line| ActionLine::Prose(line.to_owned()))
                .collect();
        }
        let mut lines = Vec::new();
        if !self.0.instruction.is_empty() {
            lines.push(ActionLine::Prose(format!("{}:", self.lead())));
        }
        lines.extend(self.all_steps().map(|step| match step {
            ActionStep::Rerun { .. } => ActionLine::Prose(format!("Then run {}.", step.line(self.job_name()))),
            _ => ActionLine::Command(step.line(self.job_name()).to_string()),
        }));
        let closing = self.closing();
        if !closing.is_empty() {
            lines.push(ActionLine::Prose(closing.to_string()));
        }
        lines
    }

    fn all_steps(&self) -> impl Iterator<Item = &ActionStep> {
        self.0.steps.iter().chain(&self.0.continuation)
    }

    fn job_name(&self) -> &str {
        self.0.job.as_ref().map_or("JOB", |job| &job.0)
    }

    /// Returns the words before the commands.
    fn lead(&self) -> Redactable {
        let instruction = self.0.instruction.clone();
        match self.all_steps().next() {
            Some(_) => joined([instruction, "run".into()], ", then "),
            None if self.0.remedy == Some(Remedy::Automatic) => "No action needed".into(),
            None => instruction,
        }
    }

    fn closing(&self) -> Redactable {
        joined([&self.0.effect, &self.0.note].map(Redactable::from), " ")
    }

    fn script(&self) -> Option<Redactable> {
        let sql = |step: &ActionStep| match step {
            ActionStep::Sql { statement, .. } if self.0.instruction.is_empty() => Some((statement.clone(), step.place())),
            _ => None,
        };
        let (statements, places): (Vec<_>, Vec<_>) = self.all_steps().map(sql).collect::<Option<_>>()?;
        let place = places.into_iter().all_equal_value().ok()?.unwrap_or_default();
        Some(joined(
            [joined(statements, "; "), joined([place.into(), self.closing()], ". ")],
            "; -- ",
        ))
    }
}

/// Joins the parts that are not empty.
pub(crate) fn joined(parts: impl IntoIterator<Item = Redactable>, separator: &str) -> Redactable {
    let parts: Vec<Redactable> = parts.into_iter().filter(|part| !part.is_empty()).collect();
    Redactable::join(&parts, separator)
}

impl<T: Into<Redactable>> From<T> for Action {
    fn from(instruction: T) -> Self {
        Self::manual(instruction)
    }
}

impl From<Remedy> for Action {
    fn from(remedy: Remedy) -> Self {
        Self::new(ActionParts {
            remedy: Some(remedy),
            ..ActionParts::default()
        })
    }
}

impl FromIterator<Self> for Action {
    fn from_iter<I: IntoIterator<Item = Self>>(actions: I) -> Self {
        actions.into_iter().fold(Self::default(), Self::then)
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.sentence().fmt(f)
    }
}

#[derive(Serialize, Deserialize)]
struct ActionJson {
    fix: Redactable,
    #[serde(skip_serializing_if = "Option::is_none")]
    action: Option<ActionParts>,
}

impl From<Action> for ActionJson {
    fn from(action: Action) -> Self {
        let is_instruction = action == Action::manual(&action.0.instruction);
        Self {
            fix: action.sentence(),
            action: (!is_instruction).then_some(*action.0),
        }
    }
}

impl From<ActionJson> for Action {
    fn from(json: ActionJson) -> Self {
        json.action.map_or_else(|| Self::manual(json.fix), Self::new)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn commands_have_no_control_characters() {
        assert_eq!(Action::sql("USE `a\u{15}b`").sentence(), "USE `a\u{fffd}b`");
        assert!(!shell_line(["a\u{15}b"]).contains(char::is_control));
    }

    #[test]
    fn sql_alone_is_a_script() {
        let action = Action::sql("SET a = 1").then(Action::sql("SET b = 2"));
        assert_eq!(action.sentence(), "SET a = 1; SET b = 2");
        assert_eq!(
            action.on(Side::Target).note("Take care.").sentence(),
            "SET a = 1; SET b = 2; -- on the target. Take care."
        );
    }

    #[test]
    fn commands_have_their_own_lines_and_are_quoted() {
        let action = Action::manual("save the rows").then(Action::job_command("resync", &["--table", "s.a; reboot"]));
        assert_eq!(
            action.for_job(&JobName("orders".into())).lines(),
            [
                ActionLine::Prose("save the rows, then run:".into()),
                ActionLine::Command("peer resync orders --table 's.a; reboot'".into())
            ]
        );
    }

    #[test]
    fn json_has_the_sentence_and_keeps_the_types() {
        assert_eq!(json!(Action::manual("wait")), json!({"fix": "wait"}));
        let action = Action::sql(Redactable::sensitive("DELETE 42")).then(Remedy::Resync);
        assert_eq!(serde_json::from_value::<Action>(json!(action)).unwrap(), action);
        assert_eq!(action.to_string(), "[redacted]");
    }
}
