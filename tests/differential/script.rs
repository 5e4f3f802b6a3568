//! A migration as a list of steps, and its text format.
//!
//! ```text
//! -- A comment.
//! @servers 5.7 8.4         a source and a target on which a case in `cases/pairs` runs; may be repeated
//! @option renamed          also `kafka`, `two-schemas`, and `may-refuse` (the job may be refused when it is submitted)
//! CREATE TABLE t (…);      one statement per line; `{a}` is the default schema, and `{b}` the second schema
//! BEGIN;
//!   DELETE FROM t;         an indented statement continues the step, which is shrunk as a unit
//!   COMMIT;
//! @submit                  also `@pause`, `@resume`, `@kill` (SIGKILL and restart) and `@resync {a}.t`
//! @started                 waits until the job is copying or streaming
//! @sync                    waits until the job has caught up
//! ```
//!
//! At the end of a script, the job is submitted and resumed if necessary. After `SET NAMES latin1`, statements are sent in latin1.

use std::fmt::{self, Display, Formatter};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Options {
    pub kafka: bool,
    /// The job gives the schemas different names on the target.
    pub renamed: bool,
    pub two_schemas: bool,
    /// The target may be unable to give the same rows, so a refusal of the submission is a correct result too.
    pub may_refuse: bool,
}

impl Options {
    pub fn schemas(self) -> &'static [&'static str] {
        if self.two_schemas { &["{a}", "{b}"] } else { &["{a}"] }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    Submit,
    Started,
    Sync,
    Pause,
    Resume,
    Kill,
    Resync(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Sql(Vec<String>),
    Job(Event),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Script {
    /// The source and target of each `@servers` line.
    pub pairs: Vec<String>,
    pub options: Options,
    pub steps: Vec<Step>,
}

impl Script {
    pub fn parse(text: &str) -> Self {
        let mut script = Self::default();
        for line in text.lines().filter(|line| !line.trim().is_empty() && !line.starts_with("--")) {
            let sql = line.trim().trim_end_matches(';').to_owned();
            match (line.trim_end(), script.steps.last_mut()) {
                ("@option kafka", _) => script.options.kafka = true,
                ("@option renamed", _) => script.options.renamed = true,
                ("@option two-schemas", _) => script.options.two_schemas = true,
                ("@option may-refuse", _) => script.options.may_refuse = true,
                (line, _) if let Some(pair) = line.strip_prefix("@servers ") => script.pairs.push(pair.to_owned()),
                (line, _) if line.starts_with('@') => script.steps.push(Step::Job(Event::parse(line))),
                (line, Some(Step::Sql(statements))) if line.starts_with(' ') => statements.push(sql),
                _ => script.steps.push(Step::Sql(vec![sql])),
            }
        }
        script
    }

    /// Counts the statements, apart from session settings and transaction control.
    pub fn statements(&self) -> usize {
        let counts = |sql: &&String| {
            !["SET ", "BEGIN", "COMMIT", "ROLLBACK"]
                .iter()
                .any(|word| sql.starts_with(word))
        };
        let count = |step: &Step| match step {
            Step::Sql(statements) => statements.iter().filter(counts).count(),
            Step::Job(_) => 0,
        };
        self.steps.iter().map(count).sum()
    }
}

impl Event {
    fn parse(line: &str) -> Self {
        match line {
            "@submit" => Self::Submit,
            "@started" => Self::Started,
            "@sync" => Self::Sync,
            "@pause" => Self::Pause,
            "@resume" => Self::Resume,
            "@kill" => Self::Kill,
            _ => match line.strip_prefix("@resync ") {
                Some(table) => Self::Resync(table.to_owned()),
                None => panic!("unknown directive: {line}"),
            },
        }
    }
}

impl Display for Step {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sql(statements) => write!(f, "{};", statements.join(";\n  ")),
            Self::Job(Event::Resync(table)) => write!(f, "@resync {table}"),
            Self::Job(event) => write!(f, "@{}", format!("{event:?}").to_lowercase()),
        }
    }
}

impl Display for Script {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let options = [
            ("kafka", self.options.kafka),
            ("renamed", self.options.renamed),
            ("two-schemas", self.options.two_schemas),
            ("may-refuse", self.options.may_refuse),
        ];
        for (name, _) in options.iter().filter(|(_, is_set)| *is_set) {
            writeln!(f, "@option {name}")?;
        }
        self.steps.iter().try_for_each(|step| writeln!(f, "{step}"))
    }
}
