//! Runs schema changes on a real server, and compares `peer_schema::definition` with what the server did. There are three checks:
//!
//! - **definition**: a definition that the server prints, parsed and printed again, creates an identical table;
//! - **statement**: the model interprets a statement as the server does;
//! - **change**: the statement that the model prints for a target has the expected effect there.

use std::collections::BTreeMap;

use mysql_async::Conn;
use mysql_async::prelude::{FromValue, Queryable};
use peer_schema::definition::compare::{Discrepancy, differences};
use peer_schema::definition::{
    ChangeIntent, DdlSession, ServerVersion, SqlCollation, StatementContext, TableChange, TableDefinition, Unsupported,
    escape_non_utf8, for_target,
};
use peer_schema::sql::name::TableName;

use super::cases::{Case, Statement};

const SCHEMA_COLLATION: &str = "utf8mb4_unicode_ci";
/// Jobs of other tests read the binary log of the shared servers.
const PLAIN_SESSION: &str = "SET NAMES utf8mb4, sql_log_bin = OFF, sql_mode = 'NO_ENGINE_SUBSTITUTION', time_zone = '+00:00', \
     explicit_defaults_for_timestamp = ON, foreign_key_checks = OFF";
const SQL_MODES: [(&str, u64); 4] = [
    ("REAL_AS_FLOAT", 1),
    ("PIPES_AS_CONCAT", 1 << 1),
    ("ANSI_QUOTES", 1 << 2),
    ("NO_BACKSLASH_ESCAPES", 1 << 20),
];
/// Marks of the tables that no job accepts.
const NEVER_REPLICATED: [&str; 8] = [
    " SYSTEM VERSIONING",
    " SEQUENCE=1",
    " COMPRESSED*/",
    "/* mariadb-5.3 */",
    "ENGINE=BLACKHOLE",
    "ENGINE=FEDERATED",
    "ENGINE=MRG_M",
    "ENGINE=PERFORMANCE_SCHEMA",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    Right,
    /// Nothing is wrong, but a comparison could not decide.
    Undecided,
    NeverReplicated,
    /// The model said that it cannot do this.
    Refused,
    /// A server rejected a statement that the model printed.
    Rejected,
    Wrong,
}

/// An outcome other than `Right`, and its explanation. The first line is the reason.
type Finding = (Outcome, String);

/// The findings of each check, each with its statement.
#[derive(Default)]
pub struct Report(BTreeMap<String, Vec<Finding>>);

impl Report {
    fn record(&mut self, check: &str, sql: &str, result: Result<(), Finding>) {
        let (outcome, text) = result.err().unwrap_or((Outcome::Right, String::new()));
        self.0
            .entry(check.into())
            .or_default()
            .push((outcome, format!("{text}\n    in: {sql}")));
    }

    /// Returns the largest share, in percent, that these outcomes have in one of the checks whose names contain `check`.
    pub fn percent(&self, check: &str, outcomes: &[Outcome]) -> f64 {
        let share = |all: &Vec<Finding>| all.iter().filter(|found| outcomes.contains(&found.0)).count() as f64 / all.len() as f64;
        let checks = self.0.iter().filter(|(name, _)| name.contains(check));
        checks.map(|(_, all)| 100.0 * share(all)).fold(0.0, f64::max)
    }

    pub fn print(&self) {
        for (check, findings) in &self.0 {
            let mut counts = BTreeMap::new();
            let mut sorted: Vec<&Finding> = findings.iter().collect();
            sorted.sort();
            for (outcome, text) in sorted {
                *counts.entry(outcome).or_insert(0) += 1;
                if !matches!(outcome, Outcome::Right | Outcome::NeverReplicated) {
                    println!("{outcome:?} [{check}] {text}");
                }
            }
            println!("SUMMARY {check}: {} accepted by the source, {counts:?}", findings.len());
        }
    }
}

/// A schema of its own on one server.
pub struct Sandbox {
    writer: Conn,
    reader: Conn,
    schema: String,
    server: ServerVersion,
}

impl Sandbox {
    pub async fn new(mut writer: Conn, mut reader: Conn, schema: &str) -> Self {
        let version: String = value(&mut reader, "VERSION()").await.unwrap();
        let parts = version.split(['.', '-']).take(3);
        let number = parts.fold(0, |number, part| number * 100 + part.parse::<u32>().unwrap());
        let server = if version.contains("MariaDB") {
            ServerVersion::mariadb(number)
        } else {
            ServerVersion::mysql(number)
        };
        reader
            .query_drop(format!("{PLAIN_SESSION}, character_set_results = binary"))
            .await
            .unwrap();
        let setup = format!(
            "{PLAIN_SESSION}; DROP DATABASE IF EXISTS {schema}; CREATE DATABASE {schema} COLLATE {SCHEMA_COLLATION}; USE {schema}; \
             CREATE TABLE parent (id INT PRIMARY KEY)"
        );
        writer.query_drop(setup).await.unwrap();
        writer.query_drop("SET restrict_fk_on_non_standard_key = OFF").await.ok();
        Self {
            writer,
            reader,
            schema: schema.into(),
            server,
        }
    }

    pub async fn remove(mut self) {
        self.writer
            .query_drop(format!("DROP DATABASE {}", self.schema))
            .await
            .unwrap();
    }

    fn name(&self, table: &str) -> TableName {
        TableName::new(&self.schema, table)
    }

    async fn run(&mut self, sql: &str) -> Result<(), Finding> {
        self.writer
            .query_drop(sql)
            .await
            .map_err(|error| (Outcome::Rejected, format!("{error}\n    sent: {sql}")))
    }

    async fn drop_table(&mut self, table: &str) {
        self.run(&format!("DROP TABLE IF EXISTS {}", self.name(table).quoted()))
            .await
            .unwrap();
    }

    async fn create(&mut self, table: &str, definition: &TableDefinition) -> Result<(), Finding> {
        self.drop_table(table).await;
        self.run(&definition.create_statement(&self.name(table))).await
    }

    async fn show(&mut self, table: &str) -> Option<String> {
        let sql = format!("SHOW CREATE TABLE {}", self.name(table).quoted());
        let (_, printed): (Vec<u8>, Vec<u8>) = self.reader.query_first(sql).await.ok()??;
        escape_non_utf8(&printed)
    }

    fn parse(&self, printed: &str) -> Result<TableDefinition, Finding> {
        TableDefinition::from_server(printed, &self.schema, self.server).map_err(refusal)
    }

    /// Returns the settings that the binary log would record.
    async fn session(&mut self) -> DdlSession {
        let conn = &mut self.writer;
        let modes: String = value(conn, "@@sql_mode").await.unwrap();
        let id = |name: &str| format!("(SELECT ID FROM information_schema.COLLATIONS WHERE COLLATION_NAME = {name})");
        let mut default_collations = Vec::new();
        default_collations.extend(value::<u16>(conn, &id("@@default_collation_for_utf8mb4")).await);
        let overrides = "SELECT ID FROM information_schema.COLLATION_CHARACTER_SET_APPLICABILITY \
             WHERE FIND_IN_SET(CONCAT(CHARACTER_SET_NAME, '=', FULL_COLLATION_NAME), @@character_set_collations)";
        default_collations.extend(conn.query::<u16, _>(overrides).await.unwrap_or_default());
        DdlSession {
            server: self.server,
            default_schema: self.schema.clone(),
            sql_mode: SQL_MODES
                .iter()
                .filter(|(name, _)| modes.contains(name))
                .map(|(_, bit)| bit)
                .sum(),
            default_collations,
            time_zone: value(conn, "@@time_zone").await,
            explicit_timestamps: value(conn, "@@explicit_defaults_for_timestamp").await,
            ignores_foreign_keys: value(conn, "@@foreign_key_checks").await == Some(false),
            ..DdlSession::default()
        }
    }

    /// Returns a definition from the schema `from` as this server should have it.
    fn translate(&self, definition: &TableDefinition, from: &TableName) -> Result<TableDefinition, Finding> {
        let mut translation = for_target(definition, &from.table, self.server);
        translation.table.map_parents(|parent| {
            Some(if parent.schema == from.schema {
                self.name(&parent.table)
            } else {
                parent.clone()
            })
        });
        match translation.missing.pop() {
            Some(feature) => Err((Outcome::Refused, feature)),
            None => Ok(translation.table),
        }
    }
}

async fn value<T: FromValue + Send + 'static>(conn: &mut Conn, expression: &str) -> Option<T> {
    conn.query_first(format!("SELECT {expression}")).await.ok()?
}

fn refusal(error: Unsupported) -> Finding {
    (Outcome::Refused, error.0)
}

/// A statement that the source has executed.
struct Step {
    name: TableName,
    /// `None` if the target must create the table.
    change: Option<(TableDefinition, ChangeIntent)>,
    after: TableDefinition,
    printed: String,
}

/// Runs the cases on `source`. `twin` is on the same server, and `others` are on other servers.
/// If `others` is empty, only the definitions are checked.
///
/// # Errors
/// The position of a case that crashed the source. The later cases were not run.
pub async fn run(
    cases: &[Case],
    source: &mut Sandbox,
    twin: &mut Sandbox,
    others: &mut [Sandbox],
    report: &mut Report,
) -> Result<(), usize> {
    let plain = source.session().await;
    let label = source.server.to_string();
    for (number, case) in cases.iter().enumerate() {
        let mut session = plain.clone();
        let mut history = Vec::new();
        let mut models: BTreeMap<&str, Option<TableDefinition>> = BTreeMap::new();
        // The table that each target has in the state of the model.
        let mut followed = vec![None; others.len() + 1];
        for statement in case {
            let Statement { sql, table, .. } = statement;
            if source.run(sql).await.is_err() {
                continue;
            }
            if table.is_empty() {
                session = source.session().await;
                continue;
            }
            let before = models.insert(table, None).flatten();
            let Some(printed) = source.show(table).await else { continue };
            if statement.creates {
                let result = check_definition(source, twin, table, &printed).await;
                report.record(&format!("{label} definition"), sql, result);
            }
            let Ok(real) = source.parse(&printed) else { continue };
            if others.is_empty() || NEVER_REPLICATED.iter().any(|mark| printed.contains(mark)) {
                continue;
            }
            let mut step = Step {
                name: source.name(table),
                change: None,
                after: real,
                printed,
            };
            if !statement.is_derived && (statement.creates || before.is_some()) {
                let history: String = history.iter().map(|sql| format!("\n    after: {sql}")).collect();
                let result = check_statement(sql, &session, before, &mut step);
                report.record(&format!("{label} statement"), &format!("{sql}{history}"), result);
            }
            for (at, target) in std::iter::once(&mut *twin).chain(others.iter_mut()).enumerate() {
                let result = check_change(target, &step, followed[at] == Some(table), at == 0).await;
                followed[at] = matches!(result, Ok(()) | Err((Outcome::Undecided, _))).then_some(table);
                report.record(&format!("{label} change on {}", target.server), sql, result);
            }
            // A job continues from its own result, or from a definition that it has read from the server.
            let next = if number % 2 == 0 {
                step.after
            } else {
                source.parse(&step.printed).unwrap()
            };
            models.insert(table, Some(next));
            history.push(sql);
        }
        source.run("DO 0").await.or(Err(number))?;
        if session != plain {
            source.run(PLAIN_SESSION).await.unwrap();
            source.run("SET default_collation_for_utf8mb4 = DEFAULT").await.ok();
        }
        for table in models.keys() {
            for sandbox in [&mut *source, &mut *twin].into_iter().chain(others.iter_mut()) {
                sandbox.drop_table(table).await;
            }
        }
    }
    Ok(())
}

async fn check_definition(source: &Sandbox, twin: &mut Sandbox, table: &str, printed: &str) -> Result<(), Finding> {
    if NEVER_REPLICATED.iter().any(|mark| printed.contains(mark)) {
        return Err((Outcome::NeverReplicated, String::new()));
    }
    let mut definition = source.parse(printed)?;
    check_serialization(&definition)?;
    definition.map_parents(|parent| {
        Some(if parent.schema == source.schema {
            twin.name(&parent.table)
        } else {
            parent.clone()
        })
    });
    let created = twin.create(table, &definition).await;
    let found = twin.show(table).await.unwrap_or_default();
    if found == printed {
        return Ok(());
    }
    created.and(check_text(twin, table, printed, &found).await)
}

fn check_serialization(definition: &TableDefinition) -> Result<(), Finding> {
    let text = String::from(definition.clone());
    match TableDefinition::try_from(text.clone()) {
        Ok(parsed) if parsed == *definition => Ok(()),
        Ok(parsed) => same_lines("serialization", &format!("{definition:#?}"), &format!("{parsed:#?}")),
        Err(error) => Err((Outcome::Wrong, format!("serialization: {error}\n    {text}"))),
    }
}

/// Accepts the source's text, or else what running that text gives.
async fn check_text(twin: &mut Sandbox, table: &str, printed: &str, found: &str) -> Result<(), Finding> {
    twin.drop_table(table).await;
    twin.run(printed).await.ok();
    if twin.show(table).await.as_deref() == Some(found) {
        return Ok(());
    }
    same_lines("text", printed, found)
}

fn same_lines(what: &str, expected: &str, found: &str) -> Result<(), Finding> {
    let (expected, found): (Vec<&str>, Vec<&str>) = (expected.lines().collect(), found.lines().collect());
    // MySQL 5.7 repeats the expression of a partitioning as it was written.
    let plain = |line: &&str| {
        if line.contains("PARTITION BY") {
            line.replace(['`', ' '], "").to_lowercase()
        } else {
            line.to_string()
        }
    };
    match (0..expected.len().max(found.len())).find(|at| expected.get(*at).map(plain) != found.get(*at).map(plain)) {
        Some(at) => {
            let [expected, found] = [expected, found].map(|lines| lines.get(at).copied().unwrap_or_default().trim());
            Err((Outcome::Wrong, format!("{what}: expected «{expected}», found «{found}»")))
        }
        None => Ok(()),
    }
}

fn compare(expected: &TableDefinition, found: &TableDefinition) -> Result<(), Finding> {
    let all = differences(expected, found);
    match all.iter().find(|own| own.kind != Discrepancy::Undecided) {
        Some(difference) => Err((Outcome::Wrong, difference.text.clone())),
        None => all.first().map_or(Ok(()), |own| Err((Outcome::Undecided, own.text.clone()))),
    }
}

/// Returns what `differences` ignores, one line each.
fn details(source: &TableDefinition, server: ServerVersion) -> String {
    // Options that never reach a target do not matter.
    let table = for_target(source, "", server).table;
    let mut lines = vec![format!("{} {:?} {:?}", table.collation, source.engine, table.options)];
    lines.push(format!("row key {:?}", source.row_key().map(|index| &index.name)));
    lines.extend(
        table
            .columns
            .iter()
            .map(|own| format!("column {} {:?}", own.name, own.options)),
    );
    for own in &table.indexes {
        let columns: Vec<&str> = own.columns().collect();
        // An index inherits KEY_BLOCK_SIZE invisibly, on the source as on a target.
        let options = ["USING", "WITH PARSER", "COMMENT"].map(|name| own.options.get(name));
        lines.push(format!("index {} {columns:?} {} {options:?}", own.name, own.is_invisible));
    }
    lines.extend(
        table
            .foreign_keys
            .iter()
            .map(|own| format!("key {} {:?}", own.name, own.columns)),
    );
    lines.extend(table.checks.iter().map(|own| format!("check {}", own.name)));
    lines.sort();
    lines.join("\n")
}

/// Replaces the server's definition in `step` with the model's, unless that is wrong.
fn check_statement(sql: &str, session: &DdlSession, before: Option<TableDefinition>, step: &mut Step) -> Result<(), Finding> {
    let context = StatementContext {
        text: sql.as_bytes(),
        session,
        table: &step.name,
        schema_collation: &SqlCollation::named(SCHEMA_COLLATION).unwrap(),
        current_indexes: &step.after.indexes,
    };
    let (after, intent) = match &before {
        Some(before) => before.alter(context).map_err(refusal)?,
        None => (TableDefinition::create(context).map_err(refusal)?, ChangeIntent::default()),
    };
    let likeness = compare(&after, &step.after);
    if matches!(likeness, Err((Outcome::Wrong, _))) {
        return likeness;
    }
    same_lines(
        "details",
        &details(&step.after, session.server),
        &details(&after, session.server),
    )?;
    check_serialization(&after)?;
    step.after = after;
    step.change = before.map(|before| (before, intent));
    likeness
}

async fn check_change(target: &mut Sandbox, step: &Step, has_table: bool, is_twin: bool) -> Result<(), Finding> {
    let table = &step.name.table;
    let after = target.translate(&step.after, &step.name)?;
    let mut sent = String::new();
    match &step.change {
        Some((before, intent)) if has_table => {
            let before = target.translate(before, &step.name)?;
            let printed = target.show(table).await.unwrap();
            let change = TableChange {
                before: &before,
                after: &after,
                intent,
            };
            if let Some(sql) = change.statement(&target.name(table), &target.parse(&printed)?, target.server) {
                sent = format!("\n    sent: {sql}\n    to: {}", printed.replace('\n', ""));
                target
                    .run(&sql)
                    .await
                    .map_err(|(outcome, text)| (outcome, format!("{text}\n    to: {}", printed.replace('\n', ""))))?;
            }
        }
        _ => target.create(table, &after).await?,
    }
    let printed = target
        .show(table)
        .await
        .ok_or((Outcome::Wrong, format!("an unreadable definition{sent}")))?;
    // This includes `TableChange::unmet`, which is a part of the differences.
    let likeness = compare(&after, &target.parse(&printed)?);
    let mut result = Ok(());
    if is_twin && step.after.is_innodb() && step.after.options == after.options && printed != step.printed {
        result = if sent.is_empty() && !has_table {
            check_text(target, table, &step.printed, &printed).await
        } else {
            same_lines("text", &step.printed, &printed)
        };
    }
    result.and(likeness).map_err(|(outcome, text)| (outcome, text + &sent))
}
