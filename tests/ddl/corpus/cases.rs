//! The statements that the oracle runs: hand-written ones, and those of MariaDB's test suite.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::LazyLock;

use regex::Regex;

fn pattern(text: &str) -> Regex {
    Regex::new(&format!("(?is){text}")).unwrap()
}

/// Captures the verb of a CREATE TABLE, and the name of the table unless it is qualified.
static HEAD: LazyLock<Regex> = LazyLock::new(|| {
    pattern(concat!(
        r"^(?:(create)\s+(?:or\s+replace\s+)?table(?:\s+if\s+not\s+exists)?|alter\s+(?:online\s+|ignore\s+)*table|",
        r#"(?:create|drop)\s+(?:or\s+replace\s+)?(?:\w+\s+)?index\s[^(]*?\bon)\s+[`"]?(\w+)[`"]?(?:[\s(]|$)"#
    ))
});
static DERIVED: LazyLock<Regex> = LazyLock::new(|| pattern(r"\bselect\b|\bvalues\s*\(|^[^(]*\(?\s*\blike\b"));
/// Statements that take long, reach outside their table, or depend on variables of the test tool.
static SKIPPED: LazyLock<Regex> = LazyLock::new(|| {
    pattern(concat!(
        r"\$|/\*M?!|seq_\d|sleep|benchmark|_lock\b|repeat\s*\(|recursive|directory|partitions\s+\d{3}|_schema\.|(discard|import)\s|",
        r"(exchange|convert)\s+(partition|table)|rename\s+(to\s|as\s)?\s*[\w.`]+\s*(,|$)"
    ))
});

#[derive(Clone)]
pub struct Statement {
    pub sql: String,
    /// Empty for SET.
    pub table: String,
    pub creates: bool,
    /// CREATE … SELECT or CREATE … LIKE, which the model never sees in this form.
    pub is_derived: bool,
}

/// Statements that run in order, in an empty schema.
pub type Case = Vec<Statement>;

impl Statement {
    fn new(sql: &str) -> Self {
        let head = HEAD.captures(sql);
        let creates = head.as_ref().is_some_and(|head| head.get(1).is_some());
        Self {
            sql: sql.into(),
            table: head.map(|head| head[2].to_owned()).unwrap_or_default(),
            creates,
            is_derived: creates && DERIVED.is_match(sql),
        }
    }
}

pub fn handwritten() -> Vec<Case> {
    let case = |text: &str| {
        text.lines()
            .filter(|line| !line.starts_with("--"))
            .map(Statement::new)
            .collect()
    };
    include_str!("statements.sql").split("\n\n").map(case).collect()
}

/// Returns each distinct CREATE TABLE in the scripts under `folder`, and if `has_changes`, the statements that alter that table.
pub fn in_folder(folder: &Path, has_changes: bool) -> Vec<Case> {
    let mut cases = Vec::new();
    read_folder(folder, &mut cases);
    for case in &mut cases {
        case.retain(|statement| has_changes || statement.creates);
    }
    let mut seen = BTreeSet::new();
    cases.retain(|case| seen.insert(case.iter().map(|statement| statement.sql.to_lowercase()).collect::<String>()));
    cases
}

fn read_folder(folder: &Path, cases: &mut Vec<Case>) {
    let paths: BTreeSet<_> = folder.read_dir().unwrap().map(|entry| entry.unwrap().path()).collect();
    for path in paths {
        if path.is_dir() {
            read_folder(&path, cases);
        } else if path
            .extension()
            .is_some_and(|end| end == "test" || end == "inc" || end == "sql")
        {
            read_script(&String::from_utf8_lossy(&std::fs::read(path).unwrap()), cases);
        }
    }
}

fn read_script(script: &str, cases: &mut Vec<Case>) {
    let is_sql = |line: &&str| !line.starts_with(['#', '@', '{', '}']) && !line.starts_with("--");
    let text = script.lines().map(str::trim).filter(is_sql).collect::<Vec<_>>().join("\n") + "\n";
    let mut latest: BTreeMap<String, usize> = BTreeMap::new();
    for sql in text.split(";\n").map(str::trim) {
        let statement = Statement::new(sql);
        if statement.table.is_empty() || statement.table == "parent" || sql.contains([';', '\u{fffd}']) || SKIPPED.is_match(sql) {
            continue;
        }
        if statement.creates {
            let words = sql.split(|c: char| !c.is_alphanumeric() && c != '_');
            let sources: BTreeSet<&usize> = words
                .filter(|word| statement.is_derived && *word != statement.table)
                .filter_map(|word| latest.get(word))
                .collect();
            let mut case: Case = sources
                .into_iter()
                .filter_map(|at| cases[*at].iter().rfind(|own| own.creates))
                .cloned()
                .collect();
            latest.insert(statement.table.clone(), cases.len());
            case.push(statement);
            cases.push(case);
        } else if let Some(at) = latest.get(&statement.table) {
            cases[*at].push(statement);
        }
    }
}
