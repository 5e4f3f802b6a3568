//! Reads table definitions from a server. All decoding and writing of rows depends on them.
//!
//! `mysql::stages::source_flow` and preflight call it with a session and exact names. It refuses what cannot be copied correctly:
//! a missing table, a view, an engine that stores no rows, or an unknown type.

use std::collections::BTreeMap;

use mysql_async::prelude::FromValue;

use crate::core::ddl::rewrite::dialect;
use crate::core::disposition::Disposition;
use crate::core::table::schema::{Column, ColumnKind, RowKey, TableName, TableSchema, TableState};
use crate::core::table::{definition, exact_text};
use crate::mysql::error::Error;
use crate::mysql::quote;
use crate::mysql::schema::{cascades, defaults, labels};
use crate::mysql::session::Session;

/// Session settings that make the output of SHOW CREATE TABLE predictable. Some SQL modes omit the engine and character set, and
/// quoting depends on session settings. The time zone is UTC, because a TIMESTAMP default is shown in the session's time zone.
const PLAIN_DEFINITIONS: &str = "SET SESSION sql_mode = '', sql_quote_show_create = ON, time_zone = '+00:00'";
/// Saves the session's settings and switches to binary results. Otherwise the server would print non-ASCII characters in
/// expressions as `?`.
const BEGIN_PRINTING: &str = "SET @peer_mode = @@SESSION.sql_mode, @peer_quote = @@SESSION.sql_quote_show_create, \
     @peer_zone = @@SESSION.time_zone, @peer_client = @@SESSION.character_set_client, \
     @peer_connection = @@SESSION.collation_connection, @peer_results = @@SESSION.character_set_results; \
     SET NAMES utf8mb4; SET SESSION character_set_results = binary";
const END_PRINTING: &str = "SET SESSION sql_mode = @peer_mode, sql_quote_show_create = @peer_quote, time_zone = @peer_zone, \
     character_set_client = @peer_client, collation_connection = @peer_connection, character_set_results = @peer_results";
/// Errors for an unknown schema and an unknown table.
const NO_SUCH_TABLE: [u16; 2] = [1049, 1146];
/// Storage engines that store their rows elsewhere or not at all. For these, the binary log does not reflect what a SELECT
/// returns.
const WITHOUT_OWN_ROWS: [&str; 4] = ["BLACKHOLE", "FEDERATED", "MRG_MYISAM", "PERFORMANCE_SCHEMA"];
/// Makes generated invisible primary keys appear like any other column; else their tables would look keyless.
const SHOW_HIDDEN_KEYS: &str = "SET SESSION show_gipk_in_create_table_and_information_schema = ON";
/// Requests current row estimates instead of cached ones, which may be a day old.
const FRESH_ESTIMATES: &str = "SET SESSION information_schema_stats_expiry = 0";
/// Error code for a variable that the server is too old to have. The error is harmless for the two settings above, because no
/// keys are hidden before 8.0.30, and estimates are not cached before 8.0.0.
const UNKNOWN_VARIABLE: u16 = 1193;

/// Tables per query, so that their columns stay far below the size limit of a result.
pub const TABLES_PER_BATCH: usize = 100;

/// The definitions of `names`, in that order.
///
/// # Errors
/// `Unsuitable` names the first table that is missing, has no rows of its own, or has a column whose type or labels are unknown.
pub async fn tables(session: &mut Session, names: &[TableName]) -> Result<Vec<TableSchema>, Error> {
    session.execute(PLAIN_DEFINITIONS).await?;
    show_hidden_keys(session).await?;
    session.execute(BEGIN_PRINTING).await?;
    let tables = read_tables(session, names).await;
    restore_session_settings(session, tables).await
}

/// Returns the output of `SHOW CREATE TABLE` with no characters replaced by `?`, in the same form as `tables`. Returns `None` if
/// the table does not exist. The session's settings are unchanged afterwards.
///
/// # Errors
/// The query failed, or the server does not reveal an ENUM or SET label.
pub async fn create_sql(session: &mut Session, name: &TableName) -> Result<Option<String>, Error> {
    session.execute(format!("{BEGIN_PRINTING}; {PLAIN_DEFINITIONS}")).await?;
    let printing = async {
        let sql = print(session, name).await?;
        if !exact_text::may_hide_labels(&sql) {
            return Ok(sql);
        }
        // A case-insensitive server returns the name in its own spelling, which may differ from `name`.
        let columns = columns_of(session, std::slice::from_ref(name)).await?.pop_first();
        Ok(exact_text::with_labels(&sql, &columns.ok_or_else(|| missing(name))?.1))
    };
    let printed = printing.await;
    match restore_session_settings(session, printed).await {
        Err(error) if error.server_code().is_some_and(|code| NO_SUCH_TABLE.contains(&code)) => Ok(None),
        printed => printed.map(Some),
    }
}

/// Whether the session can see a table or view of this name.
pub(crate) async fn table_exists(session: &mut Session, name: &TableName) -> Result<bool, Error> {
    let sql = format!(
        "SELECT 1 FROM information_schema.TABLES WHERE {}",
        quote::table_condition(name)
    );
    Ok(session.first::<u32>(sql).await?.is_some())
}

/// Restores the settings that `BEGIN_PRINTING` saved, and returns the outcome.
async fn restore_session_settings<T>(session: &mut Session, outcome: Result<T, Error>) -> Result<T, Error> {
    if !outcome.as_ref().is_err_and(Error::is_connection_gone) {
        session.execute(END_PRINTING).await?;
    }
    outcome
}

/// Returns a table's definition, which is exact except for ENUM and SET labels. Call it only after `BEGIN_PRINTING`.
async fn print(session: &mut Session, name: &TableName) -> Result<String, Error> {
    let sql = format!("SHOW CREATE TABLE {}", quote::table(name));
    let (_, printed) = session.first::<(Vec<u8>, Vec<u8>)>(sql).await?.ok_or_else(|| missing(name))?;
    let sql = exact_text::escape_non_utf8(&printed).map(|sql| session.flavor().explicit_definition(sql));
    sql.ok_or_else(|| session.unexpected(format!("a malformed definition of {name}"), "SQL in UTF-8"))
}

/// Whether the server ignores the case of table names.
pub(crate) async fn folds_names(session: &mut Session) -> Result<bool, Error> {
    Ok(session.first("SELECT @@lower_case_table_names <> 0").await?.unwrap_or(true))
}

async fn read_tables(session: &mut Session, names: &[TableName]) -> Result<Vec<TableSchema>, Error> {
    let mut tables = Vec::with_capacity(names.len());
    for some in names.chunks(TABLES_PER_BATCH) {
        let mut catalogue = SchemaInfo::read(session, some).await?;
        for name in some {
            tables.push(table(session, name, &mut catalogue).await?);
        }
    }
    Ok(tables)
}

/// Returns the definitions of the tables that could be read. If one table is unsuitable, its whole batch is omitted, so the
/// caller should request each missing table individually to find the cause.
///
/// # Errors
/// The connection failed, or another transient error occurred.
pub async fn readable(session: &mut Session, names: &[TableName]) -> Result<BTreeMap<TableName, TableSchema>, Error> {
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
pub async fn row_estimates(session: &mut Session, names: &[TableName]) -> Result<Vec<Option<u64>>, Error> {
    set_if_supported(session, FRESH_ESTIMATES).await?;
    let mut estimates = BTreeMap::new();
    for some in names.chunks(TABLES_PER_BATCH) {
        let sql = format!(
            "SELECT TABLE_SCHEMA, TABLE_NAME, TABLE_ROWS FROM information_schema.TABLES WHERE {}",
            tables_condition(some)
        );
        let rows = session.rows::<(String, String, Option<u64>)>(sql).await?;
        estimates.extend(
            rows.into_iter()
                .map(|(schema, table, rows)| (TableName { schema, table }, rows)),
        );
    }
    Ok(names.iter().map(|name| estimates.get(name).copied().flatten()).collect())
}

/// Returns the default collation of each of these tables that exists, keyed by the name as given in `names`.
pub async fn collations(session: &mut Session, names: &[TableName]) -> Result<BTreeMap<TableName, Option<String>>, Error> {
    let mut collations = BTreeMap::new();
    for some in names.chunks(TABLES_PER_BATCH) {
        let sql = format!(
            "SELECT TABLE_SCHEMA, TABLE_NAME, TABLE_COLLATION, @@lower_case_table_names <> 0 FROM information_schema.TABLES WHERE {}",
            tables_condition(some)
        );
        for (schema, table, collation, are_folded) in session.rows::<(String, String, Option<String>, bool)>(sql).await? {
            let found = TableName { schema, table };
            let fold = |name: &TableName| (name.schema.to_lowercase(), name.table.to_lowercase());
            let is_found = |name: &&TableName| **name == found || are_folded && fold(name) == fold(&found);
            collations.extend(some.iter().filter(is_found).map(|name| (name.clone(), collation.clone())));
        }
    }
    Ok(collations)
}

/// Names of the columns that every INSERT must supply, because they have no default.
pub async fn required_columns(session: &mut Session, name: &TableName) -> Result<Vec<String>, Error> {
    let sql = format!(
        "SELECT COLUMN_NAME FROM information_schema.COLUMNS WHERE {} AND IS_NULLABLE = 'NO' AND COLUMN_DEFAULT IS NULL \
         AND IFNULL(GENERATION_EXPRESSION, '') = '' AND EXTRA NOT LIKE '%auto_increment%'",
        tables_condition(std::slice::from_ref(name))
    );
    session.rows(sql).await
}

/// Lets the session see generated invisible primary keys.
pub(crate) async fn show_hidden_keys(session: &mut Session) -> Result<(), Error> {
    set_if_supported(session, SHOW_HIDDEN_KEYS).await
}

/// The names of a table's indexes; none when there is no such table.
pub async fn index_names(session: &mut Session, name: &TableName) -> Result<Vec<String>, Error> {
    let sql = format!(
        "SELECT DISTINCT INDEX_NAME FROM information_schema.STATISTICS WHERE {}",
        tables_condition(std::slice::from_ref(name))
    );
    session.rows(sql).await
}

async fn set_if_supported(session: &mut Session, statement: &str) -> Result<(), Error> {
    match session.execute(statement).await {
        Err(error) if error.server_code() == Some(UNKNOWN_VARIABLE) => Ok(()),
        other => other.map(drop),
    }
}

/// What information_schema reports about a set of tables. It is queried once for all of them, because each query makes the server
/// search its catalogue.
#[derive(Default)]
struct SchemaInfo {
    /// The type and storage engine of each table.
    tables: BTreeMap<TableName, (String, Option<String>)>,
    columns: BTreeMap<TableName, Vec<Column>>,
    indexes: BTreeMap<TableName, Indexes>,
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
        catalogue.columns = columns_of(session, names).await?;
        catalogue.indexes = unique_indexes(session, names).await?;
        Ok(catalogue)
    }

    /// Finds a table and returns it with the server's spelling. A case-insensitive server matches any spelling.
    fn find(&self, name: &TableName) -> Option<(&TableName, &(String, Option<String>))> {
        let fold = |name: &TableName| (name.schema.to_lowercase(), name.table.to_lowercase());
        let spelled_otherwise = || self.tables.iter().find(|(found, _)| fold(found) == fold(name));
        self.tables.get_key_value(name).or_else(spelled_otherwise)
    }
}

async fn table(session: &mut Session, name: &TableName, catalogue: &mut SchemaInfo) -> Result<TableSchema, Error> {
    check_engine(name, catalogue)?;
    let columns = catalogue.columns.remove(name).unwrap_or_default();
    let indexes = catalogue.indexes.remove(name).unwrap_or_default();
    let key = choose_key(&indexes, &columns);
    let used = key.as_ref().map(|key| key.index.clone());
    let create_sql = exact_text::with_labels(&print(session, name).await?, &columns);
    let defaults = if session.flavor().has_usable_minimal_images() {
        Some(defaults::read(session, name, &columns, &create_sql).await?)
    } else {
        None
    };
    let cascades = cascades::read(session, name, &create_sql).await?;
    Ok(TableSchema {
        name: name.clone(),
        columns,
        map: None,
        state: TableState::default(),
        has_secondary_unique: indexes.keys().any(|index| Some(index) != used.as_ref()),
        key,
        schema_collation: None,
        create_sql,
        defaults,
        cascades,
    })
}

fn check_engine(name: &TableName, catalogue: &SchemaInfo) -> Result<(), Error> {
    let Some((found, (kind, engine))) = catalogue.find(name) else {
        return Err(missing(name));
    };
    check_spelling(name, found)?;
    match engine {
        Some(engine) if WITHOUT_OWN_ROWS.contains(&engine.to_uppercase().as_str()) => Err(Error::Unsuitable {
            object: name.to_string(),
            found: format!("engine {engine}, which stores no rows of its own").into(),
            expected: "an engine that stores rows, such as InnoDB or MyISAM".into(),
            fix: format!(
                "ALTER TABLE {} ENGINE = InnoDB; -- or exclude the table from the job",
                quote::table(name)
            ),
        }),
        Some(_) if kind == "BASE TABLE" => Ok(()),
        Some(_) if kind == "SYSTEM VERSIONED" || kind == "SEQUENCE" => Err(Error::Unsuitable {
            object: name.to_string(),
            found: if kind == "SEQUENCE" {
                "a sequence"
            } else {
                "a system-versioned table, whose history cannot be copied with SELECT"
            }
            .into(),
            expected: "an ordinary table".into(),
            fix: match kind.as_str() {
                "SEQUENCE" => "exclude the sequence from the job. When you switch to the target, create the sequence there, \
                 starting at its next value"
                    .into(),
                _ => format!(
                    "exclude the table from the job, or discard the table's history: ALTER TABLE {} DROP SYSTEM VERSIONING",
                    quote::table(name)
                ),
            },
        }),
        _ => Err(Error::Unsuitable {
            object: name.to_string(),
            found: kind.to_lowercase().into(),
            expected: "a base table".into(),
            fix: "specify a table in the job, not a view".into(),
        }),
    }
}

/// Fails if the job spells a table name differently from the server. The binlog uses the server's spelling, so the job would find
/// the table but none of its changes.
fn check_spelling(name: &TableName, found: &TableName) -> Result<(), Error> {
    if name == found {
        return Ok(());
    }
    Err(Error::Unsuitable {
        object: name.to_string(),
        found: format!("the server spells it {found}").into(),
        expected: "the name exactly as the server spells it".into(),
        fix: format!("use {found} in the job"),
    })
}

fn missing(name: &TableName) -> Error {
    Error::Unsuitable {
        object: name.to_string(),
        found: "a table that does not exist on the source or is not visible to the source account".into(),
        expected: "a base table".into(),
        fix: format!(
            "correct the table name in the job, or GRANT SELECT ON {} to the source account",
            quote::table(name)
        ),
    }
}

/// Returns the `information_schema` condition that selects the rows for these tables.
fn tables_condition(names: &[TableName]) -> String {
    let mut by_schema: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for name in names {
        by_schema.entry(&name.schema).or_default().push(quote::text(&name.table));
    }
    let of_schema = |(schema, tables): (&str, Vec<String>)| {
        format!(
            "TABLE_SCHEMA = {} AND TABLE_NAME IN ({})",
            quote::text(schema),
            tables.join(", ")
        )
    };
    // Add an `IN` list of schemas, because with only the `OR` conditions the server scans the tables of all schemas.
    let schemas: Vec<String> = by_schema.keys().map(|schema| quote::text(schema)).collect();
    let conditions: Vec<String> = by_schema.into_iter().map(of_schema).collect();
    format!("(TABLE_SCHEMA IN ({}) AND ({}))", schemas.join(", "), conditions.join(" OR "))
}

const COLUMN_FIELDS: &str = "COLUMN_NAME, DATA_TYPE, COLUMN_TYPE, IS_NULLABLE, EXTRA, CHARACTER_SET_NAME, COLLATION_NAME, \
     CHARACTER_OCTET_LENGTH, NUMERIC_PRECISION, NUMERIC_SCALE, DATETIME_PRECISION";

/// One row of information_schema.COLUMNS.
struct ColumnInfo {
    data_type: String,
    column_type: String,
    octets: u64,
    precision: u64,
    scale: u64,
    fsp: u64,
}

/// Returns a table's columns in definition order; empty if the table does not exist.
pub(crate) async fn columns(session: &mut Session, name: &TableName) -> Result<Vec<Column>, Error> {
    let mut columns = columns_of(session, std::slice::from_ref(name)).await?;
    Ok(columns.remove(name).unwrap_or_default())
}

/// Returns the columns of each table in definition order. A table is omitted if it does not exist or has a column of an unknown
/// type.
pub async fn known_columns(session: &mut Session, names: &[TableName]) -> Result<BTreeMap<TableName, Vec<Column>>, Error> {
    if names.is_empty() {
        return Ok(BTreeMap::new());
    }
    match columns_of(session, names).await {
        Err(error) if error.is_connection_gone() => return Err(error),
        Err(_) => {}
        known => return known,
    }
    let mut all = BTreeMap::new();
    for name in names {
        match columns(session, name).await {
            Err(error) if error.is_connection_gone() => return Err(error),
            columns => all.extend(columns.map(|columns| (name.clone(), columns))),
        }
    }
    Ok(all)
}

/// Returns the columns of each table in definition order.
async fn columns_of(session: &mut Session, names: &[TableName]) -> Result<BTreeMap<TableName, Vec<Column>>, Error> {
    let sql = format!(
        "SELECT {COLUMN_FIELDS}, TABLE_SCHEMA, TABLE_NAME \
         FROM information_schema.COLUMNS WHERE {} ORDER BY ORDINAL_POSITION",
        tables_condition(names)
    );
    let mut columns: BTreeMap<TableName, Vec<Column>> = BTreeMap::new();
    for mut row in session.rows::<mysql_async::Row>(sql).await? {
        let name = TableName {
            schema: take(&mut row, 11),
            table: take(&mut row, 12),
        };
        let mut column = column(&name, &mut row)?;
        labels::recover(session, &name, &mut column).await?;
        columns.entry(name).or_default().push(column);
    }
    Ok(columns)
}

fn column(table: &TableName, row: &mut mysql_async::Row) -> Result<Column, Error> {
    let described = ColumnInfo {
        data_type: take::<String>(row, 1).to_lowercase(),
        column_type: take(row, 2),
        octets: take::<Option<u64>>(row, 7).unwrap_or(0),
        precision: take::<Option<u64>>(row, 8).unwrap_or(0),
        scale: take::<Option<u64>>(row, 9).unwrap_or(0),
        fsp: take::<Option<u64>>(row, 10).unwrap_or(0),
    };
    let name: String = take(row, 0);
    let kind =
        kind(&described).ok_or_else(|| {
            Error::Unsuitable {
        object: format!("{table}.{name}"),
        found: format!("type {}", described.column_type).into(),
        expected:
            "a MySQL type, or MariaDB's UUID, INET4 or INET6. The column must not be COMPRESSED, and temporal columns must use \
             the format of MySQL 5.6.4 or later"
                .into(),
        fix: if described.column_type.contains("/*") { format!(
                "define the column without COMPRESSED, or convert old temporal columns: ALTER TABLE {} FORCE",
                quote::table(table)
            ) } else { "exclude the table from the job".into() },
    }
        })?;
    let extra: String = take(row, 4);
    Ok(Column {
        name,
        kind,
        is_nullable: take::<String>(row, 3) == "YES",
        is_generated: extra.contains("VIRTUAL GENERATED") || extra.contains("STORED GENERATED"),
        charset: validate_name(table, take(row, 5))?,
        collation: validate_name(table, take(row, 6))?,
    })
}

/// Validates the name of a character set or collation. It appears unquoted in statements that write rows, so it must not allow
/// SQL injection.
fn validate_name(table: &TableName, name: Option<String>) -> Result<Option<String>, Error> {
    match name {
        Some(name) if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') => {
            Err(Error::Unsuitable {
                object: format!("table {table}"),
                found: format!("`{}` as the name of a character set", name.escape_debug()).into(),
                expected: "letters, digits and _".into(),
                fix: "check which program answers at this server's address: MySQL has no character set of that name".into(),
            })
        }
        // Older servers report utf8mb3 under its alias `utf8`. Normalize the name; all servers accept both spellings.
        name => Ok(name.map(|name| modern_name(&name))),
    }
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

fn kind(described: &ColumnInfo) -> Option<ColumnKind> {
    use ColumnKind as K;
    let unsigned = described.column_type.to_lowercase().contains("unsigned");
    let fsp = u8::try_from(described.fsp).ok()?;
    let bytes_max = u32::try_from(described.octets).ok()?;
    if let Some((_, bytes)) = dialect::BINARY_TYPES.iter().find(|(name, _)| *name == described.data_type) {
        return Some(K::Binary { bytes: *bytes });
    }
    Some(match described.data_type.as_str() {
        // `/*M!100301 COMPRESSED*/` and `/* mariadb-5.3 */` mark columns that have a different encoding in the binary log.
        name if described.column_type.contains("/*") && !["enum", "set"].contains(&name) => return None,
        "tinyint" => K::Int { bytes: 1, unsigned },
        "smallint" => K::Int { bytes: 2, unsigned },
        "mediumint" => K::Int { bytes: 3, unsigned },
        "int" => K::Int { bytes: 4, unsigned },
        "bigint" => K::Int { bytes: 8, unsigned },
        "decimal" => K::Decimal {
            precision: u8::try_from(described.precision).ok()?,
            scale: u8::try_from(described.scale).ok()?,
        },
        "float" => K::Float,
        "double" => K::Double,
        "bit" => K::Bit {
            bits: u8::try_from(described.precision).ok()?,
        },
        "year" => K::Year,
        "date" => K::Date,
        "time" => K::Time { fsp },
        "datetime" => K::DateTime { fsp },
        "timestamp" => K::Timestamp { fsp },
        "char" => K::Char { bytes_max },
        "varchar" => K::VarChar { bytes_max },
        "binary" => K::Binary { bytes: bytes_max },
        "varbinary" => K::VarBinary { bytes_max },
        "tinyblob" => K::Blob { length_bytes: 1 },
        "blob" => K::Blob { length_bytes: 2 },
        "mediumblob" => K::Blob { length_bytes: 3 },
        "longblob" => K::Blob { length_bytes: 4 },
        "tinytext" => K::Text { length_bytes: 1 },
        "text" => K::Text { length_bytes: 2 },
        "mediumtext" => K::Text { length_bytes: 3 },
        "longtext" => K::Text { length_bytes: 4 },
        "json" => K::Json,
        "vector" => K::Vector,
        "geometry" | "point" | "linestring" | "polygon" | "multipoint" | "multilinestring" | "multipolygon"
        | "geomcollection" | "geometrycollection" => K::Geometry,
        "enum" => K::Enum {
            members: definition::labels(&described.column_type),
        },
        "set" => K::Set {
            members: definition::labels(&described.column_type),
        },
        _ => return None,
    })
}

struct Part {
    /// `None` if the key part is an expression instead of a column.
    column: Option<String>,
    /// Whether the index covers the whole column and is visible. `FORCE INDEX` refuses an invisible index.
    is_usable: bool,
}

type Indexes = BTreeMap<String, Vec<Part>>;

async fn unique_indexes(session: &mut Session, names: &[TableName]) -> Result<BTreeMap<TableName, Indexes>, Error> {
    let sql = format!(
        "SELECT TABLE_SCHEMA, TABLE_NAME, INDEX_NAME, COLUMN_NAME, SUB_PART IS NULL AND {} \
         FROM information_schema.STATISTICS WHERE NON_UNIQUE = 0 AND {} ORDER BY SEQ_IN_INDEX",
        session.flavor().index_is_visible(),
        tables_condition(names)
    );
    type Columns = (String, String, String, Option<String>, bool);
    let mut indexes: BTreeMap<TableName, Indexes> = BTreeMap::new();
    for (schema, table, index, column, is_usable) in session.rows::<Columns>(sql).await? {
        let of_table = indexes.entry(TableName { schema, table }).or_default();
        of_table.entry(index).or_default().push(Part { column, is_usable });
    }
    Ok(indexes)
}

#[derive(Debug, Default)]
pub struct UniqueIndexNames {
    by_table: BTreeMap<TableName, Vec<String>>,
    is_folding: bool,
}

impl UniqueIndexNames {
    /// Returns the names of a table's unique indexes. If the server ignores the case of table names, so does this lookup.
    pub fn get(&self, name: &TableName) -> impl Iterator<Item = &String> {
        let fold = |name: &TableName| (name.schema.to_lowercase(), name.table.to_lowercase());
        let is_it = |(found, _): &(&TableName, &Vec<String>)| self.is_folding && fold(found) == fold(name);
        let spelled_otherwise = || self.by_table.iter().find(is_it).map(|(_, names)| names);
        self.by_table.get(name).or_else(spelled_otherwise).into_iter().flatten()
    }
}

/// Returns the names of the unique indexes of these tables, including the primary keys.
pub async fn unique_index_names(session: &mut Session, names: &[TableName]) -> Result<UniqueIndexNames, Error> {
    let mut by_table = BTreeMap::new();
    for some in names.chunks(TABLES_PER_BATCH) {
        let found = unique_indexes(session, some).await?.into_iter();
        by_table.extend(found.map(|(table, indexes)| (table, indexes.into_keys().collect())));
    }
    let is_folding = folds_names(session).await?;
    Ok(UniqueIndexNames { by_table, is_folding })
}

/// Chooses the table's key: the primary key, or else the first unique index in name order. The index must be visible, and must
/// consist of NOT NULL columns without prefixes or expressions.
fn choose_key(indexes: &Indexes, columns: &[Column]) -> Option<RowKey> {
    let usable = |(index, parts): (&String, &Vec<Part>)| {
        let columns = parts
            .iter()
            .map(|part| key_column(part, columns))
            .collect::<Option<Vec<_>>>()?;
        Some(RowKey {
            index: index.clone(),
            columns,
        })
    };
    let primary = indexes.get_key_value("PRIMARY").and_then(usable);
    primary.or_else(|| indexes.iter().find_map(usable))
}

fn key_column(part: &Part, columns: &[Column]) -> Option<usize> {
    let name = part.column.as_ref().filter(|_| part.is_usable)?;
    let at = columns.iter().position(|column| column.name == *name)?;
    (!columns[at].is_nullable).then_some(at)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn column(name: &str, is_nullable: bool) -> Column {
        Column {
            is_nullable,
            ..Column::new(name, ColumnKind::Float)
        }
    }

    fn index(parts: &[(&str, bool)]) -> Vec<Part> {
        parts
            .iter()
            .map(|(name, is_usable)| Part {
                column: Some((*name).into()),
                is_usable: *is_usable,
            })
            .collect()
    }

    #[test]
    fn table_name_case_mismatch_is_rejected() {
        let name = |schema: &str, table: &str| TableName::new(schema, table);
        assert!(check_spelling(&name("Shop", "t"), &name("Shop", "t")).is_ok());
        let error = check_spelling(&name("Shop", "T"), &name("shop", "t")).unwrap_err();
        assert!(error.to_string().contains("shop.t"), "{error}");
    }

    #[test]
    fn charset_name_cannot_inject_sql() {
        let name = TableName::new("s", "t");
        let read = |word: &str| validate_name(&name, Some(word.into()));
        assert_eq!(read("utf8mb4_0900_ai_ci").unwrap().as_deref(), Some("utf8mb4_0900_ai_ci"));
        for word in ["", "latin1 x''; DROP TABLE t; -- ", "a b"] {
            assert!(read(word).is_err(), "{word}");
        }
    }

    #[test]
    fn labels_are_unquoted_and_unescaped() {
        assert_eq!(
            definition::labels(r"enum('a','b''c','d,e','','f\\g')"),
            ["a", "b'c", "d,e", "", r"f\g"]
        );
    }

    #[test]
    fn primary_key_is_preferred() {
        let columns = [column("a", false), column("b", false)];
        let indexes = Indexes::from([
            ("A".into(), index(&[("a", true)])),
            ("PRIMARY".into(), index(&[("b", true), ("a", true)])),
        ]);
        let key = choose_key(&indexes, &columns).unwrap();
        assert_eq!((key.index.as_str(), key.columns), ("PRIMARY", vec![1, 0]));
    }

    #[test]
    fn prefix_or_nullable_unique_key_is_unusable() {
        let columns = [column("a", false), column("b", true), column("c", false)];
        let indexes = Indexes::from([("A".into(), index(&[("a", false)])), ("B".into(), index(&[("b", true)]))]);
        assert_eq!(choose_key(&indexes, &columns), None);
        let indexes = Indexes::from([("A".into(), index(&[("a", false)])), ("C".into(), index(&[("c", true)]))]);
        assert_eq!(choose_key(&indexes, &columns).unwrap().index, "C");
    }
}
