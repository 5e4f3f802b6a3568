//! Computes digests of a table's rows inside the server, to compare both sides of a job.
//!
//! Used by `verify::comparison` on the source and on the target. Both sides digest the replicated columns, in the target's
//! order. Rows are read in the same way as by the copy, so a read is aborted if it blocks other users of the table.

use std::sync::Arc;

use crate::verify::compared_table::ComparedTable;
use data_encoding::HEXLOWER;
use itertools::Itertools;
use peer_replication::scope::{MaskKeys, Projection};
use peer_replication::verify::outline::TableOutline;
use peer_replication::verify::{
    DigestOptions, ROWS_MAX, RangeDigest, RowDigest, RowsDigest, RowsRequest, RowsResponse, query_timeout,
};
use peer_schema::quote;
use peer_schema::row::key::key_of;
use peer_schema::row::{Key, Row, RowLayout};
use peer_schema::table::ReadTable as _;
use peer_schema::table::{Column, ColumnKind, TableSchema};
use tokio::time::{Instant, sleep};

use crate::error::Error;
use crate::flavor::Flavor;
use crate::schema::base_table;
use crate::schema::canonical::{encode_key, select_expression, select_rows, select_written};
use crate::schema::inspect::{self, modern_name};
use crate::session::Session;
use crate::source::chunks::chunk_reader::{ChunkReader, Selected, filter_sql, force_index};
use crate::source::chunks::key_range;
use crate::unix_us;
use crate::verify::limits::{BUCKET_DIGITS, GROUPS_MAX, WAIT_TIMEOUT, YIELD_DELAY, too_many_differences, yield_timeout};
use crate::verify::projected_rows::ProjectedRows;

/// Maximum total bytes of rows in an answer, so that it fits in one message. A larger row is not shown.
const CONTENT_BYTES_MAX: u64 = 400 << 10;
/// Maximum total bytes of the rows that this peer digests for one answer.
const RANGE_BYTES_MAX: u64 = 8 << 20;

#[derive(Debug)]
pub(crate) struct RowDigester {
    reader: ChunkReader,
    table: Arc<ComparedTable>,
    options: DigestOptions,
    projection: Option<Projection>,
    /// The SQL for a row's digest; `None` if the table is transformed, so that the peer digests its rows.
    digest: Option<String>,
    flavor: Flavor,
}

impl RowDigester {
    /// Creates a digester on a connection to one side.
    ///
    /// # Errors
    /// The mapping does not fit the table, or `keys` are not those of its masks.
    pub(crate) fn new(
        mut reader: ChunkReader,
        table: ComparedTable,
        options: DigestOptions,
        keys: &MaskKeys,
    ) -> Result<Self, Error> {
        let flavor = reader.session().flavor();
        let projection = match table.source() {
            Some(source) => {
                keys.require_same(source).map_err(Error::refused)?;
                Projection::new(source, keys).map_err(|reason| Error::bad_row(&table.name, reason))?
            }
            None => None,
        };
        let is_transformed = !table.on_target().roles.is_empty();
        Ok(Self {
            flavor,
            reader,
            projection,
            options,
            // Use `SHA2()`, because MySQL 9.6 removed `MD5()` and `SHA1()`.
            digest: (!is_transformed).then(|| format!("SHA2({}, 256)", row_text(&table, options, flavor, ValueHash::Sha256))),
            table: Arc::new(table),
        })
    }

    /// Returns the replicated rows that match a condition, to be digested in the peer.
    fn projected(&mut self, condition: &str) -> Result<ProjectedRows<'_>, Error> {
        Ok(ProjectedRows {
            rest: format!("FROM {} WHERE {condition} AND {}", self.from(), filter_sql(&self.table)?),
            reader: &mut self.reader,
            table: &self.table,
            projection: self.projection.as_ref(),
        })
    }

    /// Returns the connection, so that it can be reused for another table.
    pub(super) fn into_reader(self) -> ChunkReader {
        self.reader
    }

    /// Answers a question about this side, without `RowsResponse::executed`.
    ///
    /// # Errors
    /// The connection failed, or the table is gone or has changed.
    pub(crate) async fn answer(&mut self, question: &RowsRequest) -> Result<RowsResponse, Error> {
        let mut answer = RowsResponse::default();
        match question {
            RowsRequest::Ranges {
                low,
                high,
                rows,
                ranges,
                one_of,
                first,
            } => {
                let is_read = |number: u64| number % one_of.max(&1) == *first;
                answer.ranges = self.ranges(low.clone(), high.as_ref(), *rows, *ranges, is_read).await?;
            }
            RowsRequest::Rows { low, high } => {
                let range = key_range_of(&self.table, low.as_ref(), high.as_ref())?;
                answer.rows = self.rows(&range).await?;
            }
            RowsRequest::Keys(keys) => answer.rows = self.rows(&self.any_of(keys)?).await?,
            RowsRequest::Contents(keys) => answer.contents = self.contents(&self.any_of(keys)?, ROWS_MAX).await?,
            RowsRequest::RecordDigests { low, .. } => answer = self.next_whole_rows(low.as_ref()).await?,
            RowsRequest::RecordContents(keys) => {
                let found = self.whole_rows(&self.any_of(keys)?, CONTENT_BYTES_MAX).await?;
                let bytes = |found: &RowsResponse| found.contents.iter().map(|hex| hex.len() as u64 / 2).sum::<u64>();
                let fitting = found.filter(|found| bytes(found) <= CONTENT_BYTES_MAX);
                answer = fitting.ok_or_else(|| too_large(&self.table))?;
            }
            RowsRequest::Alike(digest) => (answer.contents, answer.rows) = self.identical_rows(digest).await?,
            RowsRequest::Buckets => answer.rows = self.buckets().await?,
            RowsRequest::InBuckets(buckets) => answer.rows = self.rows_in(buckets).await?,
            RowsRequest::Outline => {
                let session = self.reader.session();
                answer.outline = Some(TableOutline {
                    definition: inspect::definition(session, &self.table.name).await?,
                    server: session.flavor().server(),
                });
            }
            RowsRequest::KeyOrder => answer.key_order = self.key_order().await?,
            RowsRequest::TableNames | RowsRequest::Definitions | RowsRequest::Summaries(_) => {}
        }
        Ok(answer)
    }

    pub(super) fn session(&mut self) -> &mut Session {
        self.reader.session()
    }

    pub(super) fn flavor(&self) -> Flavor {
        self.flavor
    }

    /// Returns whether the table has a JSON column that this server stores as text.
    pub(super) fn has_json_text(&self) -> bool {
        !self.flavor.has_json_type() && self.table.columns.iter().any(|column| column.kind == ColumnKind::Json)
    }

    /// Names the order of each key column that servers may sort differently. The server is asked, because an existing target
    /// table may have other collations than the source's.
    async fn key_order(&mut self) -> Result<Vec<String>, Error> {
        let mut orders = Vec::new();
        for column in self.table.server_sorted_columns() {
            let sql = format!(
                "SELECT DATA_TYPE, COLLATION_NAME FROM information_schema.COLUMNS WHERE {} AND COLUMN_NAME = {}",
                quote::table_condition(&self.table.name),
                quote::text(&column.name)
            );
            let name = std::slice::from_ref(&self.table.name);
            let found: Option<(String, Option<String>)> = base_table::describe(self.reader.session(), name, &sql).await?.pop();
            let (data_type, collation) = found.unwrap_or_default();
            let collation = collation.as_deref().map(modern_name);
            orders.push(self.flavor.server().sort_order(&data_type, collation.as_deref()));
        }
        Ok(orders)
    }

    async fn ranges(
        &mut self,
        mut low: Option<Key>,
        last: Option<&Key>,
        rows: u64,
        ranges: u32,
        is_read: impl Fn(u64) -> bool,
    ) -> Result<Vec<RangeDigest>, Error> {
        let mut answers: Vec<RangeDigest> = Vec::new();
        for number in 0..u64::from(ranges) {
            let table = Arc::clone(&self.table);
            let bound = self.reader.bound_before(&table, low.as_ref(), last, rows).await?;
            let high = bound.or_else(|| last.cloned());
            let is_last = high.as_ref() == last;
            // If the table has too few ranges for sampling to select any, digest its last range so that the sample is not empty.
            let is_only_one = is_last && answers.iter().all(|range| range.digest.is_none());
            let digest = if is_read(number) || is_only_one {
                Some(self.range(low.as_ref(), high.as_ref()).await?)
            } else {
                None
            };
            answers.push(RangeDigest {
                high: high.clone(),
                digest,
            });
            if is_last {
                break;
            }
            low = high;
        }
        Ok(answers)
    }

    /// Returns the digest of the rows whose keys are above `low` and at most `high`.
    ///
    /// # Errors
    /// Same as `answer`.
    pub(crate) async fn range(&mut self, low: Option<&Key>, high: Option<&Key>) -> Result<RowsDigest, Error> {
        let range = key_range_of(&self.table, low, high)?;
        let Some(digest) = &self.digest else {
            return self.projected(&range)?.digest().await;
        };
        let sum = if self.options.uses_checksums {
            // CRC-32 is linear, so values that are exchanged between two rows would often leave the sum unchanged. Hashing its decimal
            // digits prevents that.
            let text = row_text(&self.table, self.options, self.flavor, ValueHash::Crc32);
            format!("CAST(SUM(CRC32(CRC32({text}))) AS CHAR)")
        } else {
            sum_of(digest)
        };
        let sql = format!(
            "COUNT(*), {sum} FROM {} WHERE {range} AND {}",
            self.from(),
            filter_sql(&self.table)?
        );
        self.read_digest(sql).await
    }

    /// Returns the digest of all rows; `None` if there are more than `ROWS_MAX`, or the table is transformed.
    pub(super) async fn small_table(&mut self) -> Result<Option<RowsDigest>, Error> {
        let Some(digest) = &self.digest else { return Ok(None) };
        let sql = format!(
            "COUNT(*), {} FROM (SELECT {digest} AS digest FROM {} WHERE {} LIMIT {}) digests",
            sum_of("digest"),
            self.from(),
            filter_sql(&self.table)?,
            ROWS_MAX + 1
        );
        Ok(Some(self.read_digest(sql).await?).filter(|digest| digest.rows <= ROWS_MAX as u64))
    }

    async fn read_digest(&mut self, sql: String) -> Result<RowsDigest, Error> {
        let row = self.read(sql).await?.into_iter().next();
        let (rows, digest): (u64, Option<String>) = row.map(mysql_async::from_row).unwrap_or_default();
        Ok(RowsDigest {
            rows,
            digest: digest.filter(|_| rows > 0).unwrap_or_default(),
        })
    }

    async fn buckets(&mut self) -> Result<Vec<RowDigest>, Error> {
        let Some(digest) = &self.digest else {
            return self.projected("TRUE")?.buckets().await;
        };
        let sql = format!(
            "LEFT({digest}, {BUCKET_DIGITS}), {}, COUNT(*) FROM {} WHERE {} GROUP BY 1",
            sum_of(digest),
            self.from(),
            filter_sql(&self.table)?
        );
        let bucket = |row| {
            let (name, digest, count) = mysql_async::from_row(row);
            RowDigest {
                key: Some(Key(vec![name])),
                digest,
                count,
            }
        };
        Ok(self.read(sql).await?.into_iter().map(bucket).collect())
    }

    async fn rows_in(&mut self, buckets: &[Key]) -> Result<Vec<RowDigest>, Error> {
        let Some(digest) = &self.digest else {
            return self.projected("TRUE")?.rows(Some(buckets)).await;
        };
        let names = buckets.iter().flat_map(|bucket| &bucket.0);
        let names = names.map(|name| quote::text(&String::from_utf8_lossy(name))).join(", ");
        self.rows(&format!("LEFT({digest}, {BUCKET_DIGITS}) IN ({names})")).await
    }

    async fn rows(&mut self, condition: &str) -> Result<Vec<RowDigest>, Error> {
        let Some(digest) = &self.digest else {
            return self.projected(condition)?.rows(None).await;
        };
        let filter = filter_sql(&self.table)?;
        let Some(key) = self.table.key.clone() else {
            let sql = format!(
                "{digest} AS digest, COUNT(*) FROM {} WHERE {condition} AND {filter} GROUP BY 1 LIMIT {}",
                self.from(),
                GROUPS_MAX + 1
            );
            let rows = self.read(sql).await?;
            if rows.len() > GROUPS_MAX {
                return Err(too_many_differences(&self.table));
            }
            let alike = |row| {
                let (digest, count) = mysql_async::from_row(row);
                RowDigest {
                    key: None,
                    digest,
                    count,
                }
            };
            return Ok(rows.into_iter().map(alike).collect());
        };
        let columns = key
            .columns
            .iter()
            .map(|at| select_expression(&self.table.columns[*at], self.flavor));
        let sql = format!(
            "{digest}, {} FROM {} WHERE {condition} AND {filter} LIMIT {}",
            columns.collect::<Vec<_>>().join(", "),
            self.from(),
            ROWS_MAX + 1
        );
        let rows = self.read(sql).await?;
        let digest = |row: mysql_async::Row| {
            let values = row.unwrap();
            let key = encode_key(&self.table, &key, &values[1..]).map_err(|error| Error::bad_row(&self.table.name, error))?;
            Ok(RowDigest {
                key: Some(key),
                digest: mysql_async::from_value::<Option<String>>(values[0].clone()).unwrap_or_default(),
                count: 1,
            })
        };
        rows.into_iter().map(digest).collect()
    }

    /// Returns the matching rows in the target's layout, encoded as hex.
    async fn contents(&mut self, condition: &str, rows_max: usize) -> Result<Vec<String>, Error> {
        let sql = format!(
            "SELECT {} FROM {} WHERE {condition} AND {} LIMIT {rows_max}",
            select_written(&self.table, self.flavor),
            self.from(),
            filter_sql(&self.table)?
        );
        // Check the size again, because the read always returns at least one row, even if that row exceeds the limit.
        let bytes = |rows: &Vec<Row>| rows.iter().map(|row| row.0.len() as u64).sum::<u64>();
        let rows = self.select(sql, CONTENT_BYTES_MAX).await?;
        let rows = rows.filter(|rows| bytes(rows) <= CONTENT_BYTES_MAX);
        self.as_contents(rows.ok_or_else(|| too_large(&self.table))?)
    }

    /// Returns as many rows after `low` as fit in memory, and the end of their range.
    async fn next_whole_rows(&mut self, low: Option<&Key>) -> Result<RowsResponse, Error> {
        let table = Arc::clone(&self.table);
        let mut rows = ROWS_MAX as u64;
        loop {
            let high = self.reader.bound_before(&table, low, None, rows).await?;
            let range = key_range_of(&table, low, high.as_ref())?;
            if let Some(mut found) = self.whole_rows(&range, RANGE_BYTES_MAX).await? {
                found.ranges = vec![RangeDigest { high, digest: None }];
                return Ok(found);
            }
            if rows == 1 {
                return Err(too_large(&table));
            }
            rows = rows.div_ceil(8);
        }
    }

    /// Returns the matching rows as the copy reads them, and their keys; `None` if they exceed `bytes_max`.
    async fn whole_rows(&mut self, condition: &str, bytes_max: u64) -> Result<Option<RowsResponse>, Error> {
        let rest = format!("FROM {} WHERE {condition} AND {}", self.from(), filter_sql(&self.table)?);
        let Some(rows) = self.select(select_rows(&self.table, self.flavor, &rest), bytes_max).await? else {
            return Ok(None);
        };
        let layout = RowLayout::new(&self.table);
        let keyed = |row: &Row| {
            Ok(RowDigest {
                key: key_of(&self.table, &layout, row).map_err(|error| Error::bad_row(&self.table.name, error))?,
                digest: String::new(),
                count: 1,
            })
        };
        Ok(Some(RowsResponse {
            rows: rows.iter().map(keyed).collect::<Result<_, Error>>()?,
            contents: self.as_contents(rows)?,
            ..RowsResponse::default()
        }))
    }

    /// Runs a query for rows; `None` if there are several, and they exceed `bytes_max`.
    async fn select(&mut self, sql: String, bytes_max: u64) -> Result<Option<Vec<Row>>, Error> {
        let table = Arc::clone(&self.table);
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            match self.reader.select(&table, sql.clone(), bytes_max).await? {
                Selected::Rows(rows) => return Ok(Some(rows)),
                Selected::TooLarge => return Ok(None),
                Selected::Discarded | Selected::Ended if Instant::now() < deadline => sleep(YIELD_DELAY).await,
                Selected::Discarded | Selected::Ended => return Err(yield_timeout(&self.reader)),
            }
        }
    }

    fn as_contents(&self, rows: Vec<Row>) -> Result<Vec<String>, Error> {
        let on_target = |row: Row| match &self.projection {
            Some(projection) => (projection.row(row, Some(unix_us()))).map_err(|error| Error::bad_row(&self.table.name, error)),
            None => Ok(row),
        };
        rows.into_iter()
            .map(|row| on_target(row).map(|row| HEXLOWER.encode(&row.0)))
            .collect()
    }

    async fn identical_rows(&mut self, digest: &str) -> Result<(Vec<String>, Vec<RowDigest>), Error> {
        let (count, contents) = match &self.digest {
            Some(expression) => {
                let condition = format!("{expression} = {}", quote::text(digest));
                let sql = format!(
                    "COUNT(*) FROM {} WHERE {condition} AND {}",
                    self.from(),
                    filter_sql(&self.table)?
                );
                match self.read(sql).await?.into_iter().next().map_or(0, mysql_async::from_row) {
                    0 => (0, Vec::new()),
                    count => (count, self.contents(&condition, 1).await?),
                }
            }
            None => {
                let (count, row) = self.projected("TRUE")?.identical(digest).await?;
                let shown = row.filter(|row| row.0.len() as u64 <= CONTENT_BYTES_MAX);
                (count, shown.iter().map(|row| HEXLOWER.encode(&row.0)).collect())
            }
        };
        let rows = (count > 0).then(|| RowDigest {
            key: None,
            digest: digest.to_owned(),
            count,
        });
        Ok((contents, rows.into_iter().collect()))
    }

    /// The condition for rows with one of these keys.
    fn any_of(&self, keys: &[Key]) -> Result<String, Error> {
        let Some(key) = &self.table.key else {
            return Ok("TRUE".into());
        };
        let names = key_range::columns(&self.table, key);
        let is_integer = |at: &usize| matches!(self.table.columns[*at].kind, ColumnKind::Int { .. });
        let is_list = !keys.is_empty() && key.columns.len() == 1 && key.columns.iter().all(is_integer);
        let mut conditions = Vec::with_capacity(keys.len());
        for values in keys {
            if is_list {
                conditions.extend(key_range::literals(&self.table, key, values)?);
            } else {
                conditions.push(key_range::equalities(&self.table, key, values, 0..names.len())?);
            }
        }
        if conditions.is_empty() {
            return Ok("FALSE".into());
        }
        // The server evaluates an `IN` list much faster than the same number of separate conditions.
        if is_list {
            return Ok(format!("{} IN ({})", names[0], conditions.join(", ")));
        }
        Ok(format!("({})", conditions.join(" OR ")))
    }

    fn from(&self) -> String {
        match &self.table.key {
            Some(key) => force_index(&self.table, key),
            None => quote::base_table(&self.table.name),
        }
    }

    /// Runs a query, retrying whenever it has to yield to other users of the table. `select` is the query text after the `SELECT`
    /// keyword.
    async fn read(&mut self, select: String) -> Result<Vec<mysql_async::Row>, Error> {
        let sql = self
            .flavor
            .time_limited(query_timeout(&self.table).as_millis() as u32, &select);
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            match self.reader.query(&self.table, sql.clone()).await {
                Ok(Some(rows)) => return Ok(rows),
                Ok(None) if Instant::now() < deadline => sleep(YIELD_DELAY).await,
                Err(error) if error.is_lock_conflict() && Instant::now() < deadline => {}
                Ok(None) => return Err(yield_timeout(&self.reader)),
                Err(error) => return Err(error),
            }
        }
    }
}

/// Returns the SQL that aggregates row digests as a sum. XOR would let identical rows cancel out, and `BIT_XOR` of a binary
/// string is silently 0 on MySQL 5.7 and MariaDB.
fn sum_of(digest: &str) -> String {
    format!("CAST(SUM(CAST(CONV(RIGHT({digest}, 15), 16, 10) AS UNSIGNED)) AS CHAR)")
}

fn too_large(table: &TableSchema) -> Error {
    Error::unsuitable(
        format!("a row of table {}", table.name),
        format!("more than {CONTENT_BYTES_MAX} bytes"),
        "a row that fits in a message between two peers",
        "`--repair apply` repairs such rows too",
    )
}

fn key_range_of(table: &TableSchema, low: Option<&Key>, high: Option<&Key>) -> Result<String, Error> {
    match &table.key {
        Some(key) => key_range::condition(table, key, low, high),
        None => Ok("TRUE".into()),
    }
}

/// How `row_text` shortens long values.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ValueHash {
    Sha256,
    /// It is applied to all strings, because that costs less than concatenating them.
    Crc32,
}

impl ValueHash {
    fn sql(self, value: &str) -> String {
        match self {
            Self::Sha256 => format!("SHA2({value}, 256)"),
            Self::Crc32 => format!("CRC32({value})"),
        }
    }

    /// A column that is not UTF-8 may hold binary data that ends in its own CRC-32. All such values have the same CRC-32, unless they
    /// are reversed.
    fn text_sql(self, column: &Column, name: &str) -> String {
        let is_utf8 = column.charset.as_ref().is_some_and(|charset| charset.starts_with("utf8"));
        match self {
            Self::Crc32 if !is_utf8 => self.sql(&format!("REVERSE(CAST({name} AS BINARY))")),
            _ => self.sql(name),
        }
    }
}

/// Returns an expression that concatenates all stored, replicated columns, so that the result changes if any column changes. The
/// result contains the string lengths, the values, and a marker for each NULL.
fn row_text(table: &ComparedTable, options: DigestOptions, flavor: Flavor, hash: ValueHash) -> String {
    let target = table.on_target();
    let chosen = table.mapping().map_or(&[][..], |map| &map.columns);
    let name = |at: usize| chosen.get(at).map_or(at, |mapped| mapped.at);
    let travels = (0..target.columns.len()).filter(|at| target.is_stored(*at));
    let columns: Vec<&Column> = travels.map(|at| &table.columns[name(at)]).collect();
    // A string may contain the separator, so without the lengths, characters could move unnoticed from one string to the next.
    // The length of the last string is implied.
    let texts: Vec<&&Column> = columns
        .iter()
        .filter(|column| hash == ValueHash::Sha256 && is_text(column))
        .collect();
    let lengths = texts
        .iter()
        .rev()
        .skip(1)
        .map(|column| format!("LENGTH({})", quote::identifier(&column.name)));
    let values = columns
        .iter()
        .map(|column| value_text(column, flavor, hash, options.ignores_zero_fractions));
    let nulls = columns.iter().filter(|column| column.is_nullable).enumerate();
    let nulls = nulls.map(|(bit, column)| match bit % 60 {
        0 => format!("({} IS NULL)", quote::identifier(&column.name)),
        bit => format!("({} IS NULL) << {bit}", quote::identifier(&column.name)),
    });
    let nulls: Vec<String> = nulls.collect();
    let nulls = nulls.chunks(60).map(|some| some.join(" | "));
    format!("CONCAT_WS(x'1f', {})", lengths.chain(values).chain(nulls).join(", "))
}

/// Returns whether `row_text` includes the column as a variable-length string instead of a hash. BINARY columns are not hashed
/// either, but do not count here because their length is fixed.
fn is_text(column: &Column) -> bool {
    matches!(
        column.kind,
        ColumnKind::Char { .. } | ColumnKind::VarChar { .. } | ColumnKind::Text { length_bytes: 0..=1 }
    )
}

fn value_text(column: &Column, flavor: Flavor, hash: ValueHash, ignores_zero_fractions: bool) -> String {
    let name = quote::identifier(&column.name);
    match column.kind {
        // A point holds the exact bits, whereas servers print a number in different notations. The addition turns -0 into 0.
        ColumnKind::Float | ColumnKind::Double => format!("ST_AsBinary(POINT({name} + 0e0, 0))"),
        ColumnKind::Bit { .. } => format!("{name} + 0"),
        // Digest both the number, which is replicated, and the label, which applications read.
        ColumnKind::Enum { .. } | ColumnKind::Set { .. } => format!("{}, CRC32({name})", select_expression(column, flavor)),
        ColumnKind::Json if ignores_zero_fractions => {
            let text = format!("CONCAT(CAST({name} AS CHAR CHARACTER SET utf8mb4), ']')");
            let text = [',', ']', '}']
                .iter()
                .fold(text, |text, end| format!("REPLACE({text}, '.0{end}', '{end}')"));
            hash.sql(&text)
        }
        // Hash large values, because concatenating several of them could exceed `max_allowed_packet`.
        ColumnKind::Geometry | ColumnKind::Json | ColumnKind::Vector => hash.sql(&name),
        ColumnKind::Text { length_bytes } if length_bytes > 1 => hash.text_sql(column, &name),
        // Hash or hex-encode binary values, because they may contain the separator.
        // All values that end in their own CRC-32, as many binary formats do, have the same CRC-32.
        ColumnKind::Blob { .. } => ValueHash::Sha256.sql(&name),
        ColumnKind::VarBinary { .. } => format!("HEX({name})"),
        ColumnKind::Binary { .. } if hash == ValueHash::Crc32 => format!("HEX({name})"),
        _ if hash == ValueHash::Crc32 && is_text(column) && column.charset.is_none() => format!("HEX({name})"),
        _ if hash == ValueHash::Crc32 && is_text(column) => hash.text_sql(column, &name),
        // Cast strings to bytes. Otherwise the server would convert every number and date in the concatenation to the string's
        // character set, which accounts for a fifth of the query's time.
        _ if column.charset.is_some() => format!("CAST({name} AS BINARY)"),
        _ => flavor.stored_value(column, name),
    }
}
