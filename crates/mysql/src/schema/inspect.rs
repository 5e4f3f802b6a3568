//! Reads table definitions from a server. All decoding and writing of rows depends on them.
//!
//! `stages::source_flow` and preflight call it with a session and exact names. It refuses what cannot be copied correctly:
//! a missing table, a view, an engine that stores no rows, or an unknown type.

use std::collections::{BTreeMap, HashMap};

use itertools::Itertools;
use mysql_async::prelude::{FromRow, FromValue};
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::diagnostic::{Action, Disposition};
use peer_replication::scope::is_tool_trigger;
use peer_schema::definition::{TableDefinition, escape_non_utf8};
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_schema::table::SourceTable;

use crate::error::Error;
pub(crate) use crate::schema::base_table::TABLES_PER_BATCH;
use crate::schema::base_table::{self, NO_SUCH_TABLE, tables_condition};
use crate::schema::{cascades, defaults, labels};
use crate::session::Session;

/// Saves the session's settings, and makes the output of SHOW CREATE TABLE predictable. Some SQL modes omit the engine and character
/// set, a TIMESTAMP default is shown in the session's time zone, and only binary results keep non-ASCII characters in expressions.
const BEGIN_PRINTING: &str = "SET @peer_mode = @@SESSION.sql_mode, @peer_zone = @@SESSION.time_zone, \
     @peer_client = @@SESSION.character_set_client, @peer_connection = @@SESSION.collation_connection, \
     @peer_results = @@SESSION.character_set_results; \
     SET NAMES utf8mb4; SET SESSION character_set_results = binary, sql_mode = '', time_zone = '+00:00'";
const END_PRINTING: &str = "SET SESSION sql_mode = @peer_mode, time_zone = @peer_zone, \
     character_set_client = @peer_client, collation_connection = @peer_connection, character_set_results = @peer_results";
/// Storage engines that store their rows elsewhere or not at all. For these, the binary log does not reflect what a SELECT
/// returns.
const WITHOUT_OWN_ROWS: [&str; 4] = ["BLACKHOLE", "FEDERATED", "MRG_MYISAM", "PERFORMANCE_SCHEMA"];

/// The definitions of `names`, in that order.
///
/// # Errors
/// `Unsuitable` names the first table that is missing, has no rows of its own, or has a column whose type or labels are unknown.
pub async fn tables(session: &mut Session, names: &[TableName]) -> Result<Vec<SourceTable>, Error> {
    session.execute(BEGIN_PRINTING).await?;
    let tables = read_tables(session, names).await;
    restore_session_settings(session, tables).await
}

/// Returns a table's definition; `None` if the table does not exist. The session's settings are unchanged afterwards.
///
/// # Errors
/// The query failed, the definition has an unknown feature, or the server does not reveal an ENUM or SET label.
pub async fn definition(session: &mut Session, name: &TableName) -> Result<Option<TableDefinition>, Error> {
    session.execute(BEGIN_PRINTING).await?;
    let found = read_definition(session, name).await;
    match restore_session_settings(session, found).await {
        Err(error) if error.server_code().is_some_and(|code| NO_SUCH_TABLE.contains(&code)) => Ok(None),
        found => found.map(Some),
    }
}

/// Whether the session can see a table or view of this name.
pub(crate) async fn table_exists(session: &mut Session, name: &TableName) -> Result<bool, Error> {
    let sql = format!(
        "SELECT 1 FROM information_schema.TABLES WHERE {}",
        quote::table_condition(name)
    );
    session.exists(sql).await
}

/// Restores the settings that `BEGIN_PRINTING` saved, and returns the outcome.
async fn restore_session_settings<T>(session: &mut Session, outcome: Result<T, Error>) -> Result<T, Error> {
    if !outcome.as_ref().is_err_and(Error::is_connection_gone) {
        session.execute(END_PRINTING).await?;
    }
    outcome
}

/// Call this only after `BEGIN_PRINTING`.
async fn read_definition(session: &mut Session, name: &TableName) -> Result<TableDefinition, Error> {
    let mut table = read_printed_definition(session, name).await?;
    for column in &mut table.columns {
        labels::recover(session, name, column).await?;
    }
    Ok(table)
}

/// Returns the definitions of existing tables, in the order of `names`. Their labels may be [`labels::doubtful`].
pub(crate) async fn printed_definitions(session: &mut Session, names: &[&TableName]) -> Result<Vec<TableDefinition>, Error> {
    session.execute(BEGIN_PRINTING).await?;
    let reading = async {
        let mut definitions = Vec::new();
        for name in names {
            definitions.push(read_printed_definition(session, name).await?);
        }
        Ok(definitions)
    };
    let definitions = reading.await;
    restore_session_settings(session, definitions).await
}

async fn read_printed_definition(session: &mut Session, name: &TableName) -> Result<TableDefinition, Error> {
    let sql = format!("SHOW CREATE TABLE {}", quote::table(name));
    let view_error = || {
        let fix = Action::manual("drop the view, and give its name back to the table");
        Error::unsuitable(format!("table {name}"), "a view", "a table", fix)
    };
    let mut rows = match base_table::describe::<mysql_async::Row>(session, std::slice::from_ref(name), &sql).await {
        // A view's definition needs a privilege that the account may lack.
        Err(error) if error.is_missing_privilege() => {
            return Err(if is_view(session, name).await? { view_error() } else { error });
        }
        rows => rows?,
    };
    let mut row = rows.pop().ok_or_else(|| missing(name))?;
    if row.columns_ref()[0].name_ref() == b"View" {
        return Err(view_error());
    }
    let text = escape_non_utf8(&take::<Vec<u8>>(&mut row, 1));
    let text = text.ok_or_else(|| session.unexpected(format!("a malformed definition of {name}"), "SQL in UTF-8"))?;
    let parsed = TableDefinition::from_server(&text, &name.schema, session.flavor().server());
    parsed.map_err(|reason| {
        Error::unsuitable(
            format!("table {name}"),
            Redactable::sensitive(format!("a definition with {reason}")),
            "a table without system versioning or other syntax that this version of peer does not know",
            Action::edit_job("exclude the table from the job"),
        )
    })
}

async fn is_view(session: &mut Session, name: &TableName) -> Result<bool, Error> {
    let sql = format!(
        "SELECT 1 FROM information_schema.TABLES WHERE TABLE_TYPE = 'VIEW' AND {}",
        quote::table_condition(name)
    );
    session.exists(sql).await
}

/// Whether the server ignores the case of table names.
pub(crate) async fn folds_names(session: &mut Session) -> Result<bool, Error> {
    Ok(session.first("SELECT @@lower_case_table_names <> 0").await?.unwrap_or(true))
}

async fn read_tables(session: &mut Session, names: &[TableName]) -> Result<Vec<SourceTable>, Error> {
    let mut tables = Vec::with_capacity(names.len());
    for some in names.chunks(TABLES_PER_BATCH) {
        let catalogue = SchemaInfo::read(session, some).await?;
        for name in some {
            tables.push(table(session, name, &catalogue).await?);
        }
    }
    Ok(tables)
}

/// Returns the definitions of the tables that could be read. If one table is unsuitable, its whole batch is omitted, so the
/// caller should request each missing table individually to find the cause.
///
/// # Errors
/// The connection failed, or another transient error occurred.
pub(crate) async fn readable(session: &mut Session, names: &[TableName]) -> Result<BTreeMap<TableName, SourceTable>, Error> {
    let mut readable = BTreeMap::new();
    for some in names.chunks(TABLES_PER_BATCH) {
        match tables(session, some).await {
            Ok(tables) => readable.extend(tables.into_iter().map(|table| (table.name.clone(), table))),
            Err(error) if error.disposition() == Disposition::Fatal => {}
            Err(error) => return Err(error),
        }
    }
    Ok(readable)
}

/// The server's estimates of row counts, in the order of `names`. `None` if it has none.
pub(crate) async fn row_estimates(session: &mut Session, names: &[TableName]) -> Result<Vec<Option<u64>>, Error> {
    let statistics = session.flavor().table_statistics();
    let estimates = lookup::<u64>(session, names, "TABLE_ROWS", statistics, "TABLE_ROWS IS NOT NULL").await?;
    let estimates = estimates.into_iter().into_grouping_map().sum();
    Ok(names.iter().map(|name| estimates.get(name).copied()).collect())
}

/// Returns the default collation of each of these tables that exists, keyed by the name as given in `names`.
pub async fn collations(session: &mut Session, names: &[TableName]) -> Result<BTreeMap<TableName, Option<String>>, Error> {
    let collations = lookup(session, names, "TABLE_COLLATION", "TABLES", "TRUE").await?;
    Ok(collations.into_iter().collect())
}

/// The names of each table's unique indexes, including its primary key.
pub(crate) type UniqueIndexNames = HashMap<TableName, Vec<String>>;

/// Returns the unique indexes of these tables, keyed by the name as given in `names`.
pub(crate) async fn unique_index_names(session: &mut Session, names: &[TableName]) -> Result<UniqueIndexNames, Error> {
    let indexes = lookup(
        session,
        names,
        "INDEX_NAME",
        "STATISTICS",
        "NON_UNIQUE = 0 AND SEQ_IN_INDEX = 1",
    )
    .await?;
    Ok(indexes.into_iter().into_group_map())
}

/// Reads a column of an `information_schema` view for these tables. Each value comes with its table's name as given in `names`,
/// which a case-insensitive server may spell differently.
async fn lookup<T>(
    session: &mut Session,
    names: &[TableName],
    column: &str,
    view: &str,
    condition: &str,
) -> Result<Vec<(TableName, T)>, Error>
where
    T: Clone + Send + 'static,
    (String, String, T, bool): FromRow,
{
    let mut values = Vec::new();
    for some in names.chunks(TABLES_PER_BATCH) {
        let sql = format!(
            "SELECT TABLE_SCHEMA, TABLE_NAME, {column}, @@lower_case_table_names <> 0 FROM information_schema.{view} \
             WHERE {} AND {condition}",
            tables_condition(some)
        );
        for (schema, table, value, are_folded) in session.rows::<(String, String, T, bool)>(sql).await? {
            let found = TableName { schema, table };
            let is_found = |name: &&TableName| **name == found || are_folded && name.folded() == found.folded();
            values.extend(some.iter().filter(is_found).map(|name| (name.clone(), value.clone())));
        }
    }
    Ok(values)
}

/// What information_schema reports about a set of tables. It is queried once for all of them, because each query makes the server
/// search its catalogue.
#[derive(Default)]
struct SchemaInfo {
    /// The type and storage engine of each table.
    tables: BTreeMap<TableName, (String, Option<String>)>,
    /// A column of each table that has an unknown encoding in the binary log, and its type.
    undecodable: BTreeMap<TableName, (String, String)>,
}

impl SchemaInfo {
    async fn read(session: &mut Session, names: &[TableName]) -> Result<Self, Error> {
        let sql = format!(
            "SELECT TABLE_SCHEMA, TABLE_NAME, TABLE_TYPE, ENGINE FROM information_schema.TABLES WHERE {}",
            tables_condition(names)
        );
        let mut catalogue = Self::default();
        for (schema, table, kind, engine) in session.rows::<(String, String, String, Option<String>)>(sql).await? {
            catalogue.tables.insert(TableName { schema, table }, (kind, engine));
        }
        // `/*M!100301 COMPRESSED*/` and `/* mariadb-5.3 */` mark such columns.
        let select = "SELECT TABLE_SCHEMA, TABLE_NAME, COLUMN_NAME, COLUMN_TYPE FROM information_schema.COLUMNS \
            WHERE COLUMN_TYPE LIKE '%*/' AND";
        if session.flavor().server().is_mariadb() && !session.ignores_binlog() {
            for (schema, table, column, kind) in base_table::describe_each(session, names, select).await? {
                catalogue.undecodable.insert(TableName { schema, table }, (column, kind));
            }
        }
        Ok(catalogue)
    }

    /// Finds a table and returns it with the server's spelling. A case-insensitive server matches any spelling.
    fn find(&self, name: &TableName) -> Option<(&TableName, &(String, Option<String>))> {
        let spelled_otherwise = || self.tables.iter().find(|(found, _)| found.folded() == name.folded());
        self.tables.get_key_value(name).or_else(spelled_otherwise)
    }
}

async fn table(session: &mut Session, name: &TableName, catalogue: &SchemaInfo) -> Result<SourceTable, Error> {
    check_engine(name, catalogue)?;
    if let Some((column, kind)) = catalogue.undecodable.get(name) {
        return Err(Error::unsuitable(
            format!("{name}.{column}"),
            format!("type {kind}"),
            "a column that is not COMPRESSED, and temporal columns in the format of MySQL 5.6.4 or later",
            format!(
                "define the column without COMPRESSED, or convert old temporal columns: ALTER TABLE {} FORCE",
                quote::table(name)
            ),
        ));
    }
    let mut table = SourceTable::defined(name.clone(), read_definition(session, name).await?);
    if session.flavor().has_usable_minimal_images() {
        table.defaults = Some(defaults::read(session, &table).await?);
    }
    // Without the binary log, no change is replicated, so the target has no cascade to repeat.
    if session.ignores_binlog() {
        table.cascades.clear();
    }
    let is_unlogged = !table.cascades.is_empty() && cascades::has_unlogged_cascades(session).await?;
    for cascade in &mut table.cascades {
        cascade.is_unlogged = is_unlogged;
    }
    Ok(table)
}

/// Returns those of the tables that have the triggers of an online schema change.
pub(crate) async fn with_tool_triggers<'a>(session: &mut Session, tables: &[&'a TableName]) -> Result<Vec<&'a TableName>, Error> {
    let mut found = Vec::new();
    for some in tables.chunks(TABLES_PER_BATCH) {
        // Planning a query for each table takes longer than finding that their schemas have no trigger.
        if some.len() > 1 && session.flavor().has_data_dictionary() {
            let schemas: Vec<String> = some.iter().map(|table| table.schema.clone()).unique().collect();
            let sql = format!(
                "SELECT TRIGGER_NAME FROM information_schema.TRIGGERS WHERE EVENT_OBJECT_SCHEMA IN ({})",
                quote::text_list(&schemas)
            );
            if !session.rows::<String>(sql).await?.iter().any(|name| is_tool_trigger(name)) {
                continue;
            }
        }
        // With any other condition, MySQL 5.7 and MariaDB would open every table of the schema.
        let select = |(at, table): (usize, &&TableName)| {
            format!(
                "SELECT {at}, TRIGGER_NAME FROM information_schema.TRIGGERS WHERE EVENT_OBJECT_SCHEMA = {} AND EVENT_OBJECT_TABLE = {}",
                quote::text(&table.schema),
                quote::text(&table.table)
            )
        };
        let selects: Vec<String> = some.iter().enumerate().map(select).collect();
        let triggers: Vec<(usize, String)> = session.rows(selects.join(" UNION ALL ")).await?;
        let of_tool = triggers.iter().filter(|(_, name)| is_tool_trigger(name));
        found.extend(of_tool.filter_map(|(at, _)| some.get(*at)));
    }
    Ok(found)
}

fn check_engine(name: &TableName, catalogue: &SchemaInfo) -> Result<(), Error> {
    let Some((found, (kind, engine))) = catalogue.find(name) else {
        return Err(missing(name));
    };
    check_spelling(name, found)?;
    match engine {
        Some(engine) if WITHOUT_OWN_ROWS.contains(&engine.to_uppercase().as_str()) => Err(Error::unsuitable(
            name.to_string(),
            format!("engine {engine}, which stores no rows of its own"),
            "an engine that stores rows, such as InnoDB or MyISAM",
            Action::convert_to_innodb(name),
        )),
        Some(_) if kind == "BASE TABLE" => Ok(()),
        Some(_) if kind == "SYSTEM VERSIONED" || kind == "SEQUENCE" => Err(Error::unsuitable(
            name.to_string(),
            if kind == "SEQUENCE" {
                "a sequence"
            } else {
                "a system-versioned table, whose history cannot be copied with SELECT"
            },
            "an ordinary table",
            match kind.as_str() {
                "SEQUENCE" => Action::edit_job("exclude the sequence from the job")
                    .note("When you switch to the target, create the sequence there, starting at its next value."),
                _ => Action::edit_job("exclude the table from the job"),
            },
        )),
        _ => Err(Error::unsuitable(
            name.to_string(),
            kind.to_lowercase(),
            "a base table",
            "specify a table in the job, not a view",
        )),
    }
}

/// Fails if the job spells a table name differently from the server. The binlog uses the server's spelling, so the job would find
/// the table but none of its changes.
fn check_spelling(name: &TableName, found: &TableName) -> Result<(), Error> {
    if name == found {
        return Ok(());
    }
    Err(Error::unsuitable(
        name.to_string(),
        format!("the server spells it {found}"),
        "the name exactly as the server spells it",
        format!("use {found} in the job"),
    ))
}

fn missing(name: &TableName) -> Error {
    Error::unsuitable(
        name.to_string(),
        "a table that does not exist on the source or is not visible to the source account",
        "a base table",
        format!(
            "correct the table name in the job, or GRANT SELECT ON {} to the source account",
            quote::table(name)
        ),
    )
}

/// Like `definition`, for several tables. A table is omitted if it does not exist or its definition cannot be read.
pub(crate) async fn known_definitions(
    session: &mut Session,
    names: &[TableName],
) -> Result<BTreeMap<TableName, TableDefinition>, Error> {
    session.execute(BEGIN_PRINTING).await?;
    let mut all = BTreeMap::new();
    for name in names {
        match read_definition(session, name).await {
            Err(error) if error.is_connection_gone() => return Err(error),
            found => all.extend(found.map(|table| (name.clone(), table))),
        }
    }
    restore_session_settings(session, Ok(all)).await
}

/// Returns the name of a character set or collation with `utf8mb3` in place of its alias `utf8`.
pub(crate) fn modern_name(name: &str) -> String {
    match name.strip_prefix("utf8") {
        Some(rest) if rest.is_empty() || rest.starts_with('_') => format!("utf8mb3{rest}"),
        _ => name.to_owned(),
    }
}

/// A field of a row of information_schema, whose types are fixed.
fn take<T: FromValue + Default>(row: &mut mysql_async::Row, at: usize) -> T {
    row.take_opt(at).and_then(Result::ok).unwrap_or_default()
}
