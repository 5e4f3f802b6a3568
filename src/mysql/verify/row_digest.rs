//! Digests of a table's rows, worked out inside the server, for a comparison of both sides of a job.
//!
//! Used by `mysql::verify::comparison` on the source and on the target. Both sides digest the columns that travel, in the order of the target. The rows
//! are read as the copy reads them: users of the table never wait for it.

use std::sync::Arc;
use std::time::Duration;

use data_encoding::HEXLOWER;
use tokio::time::{Instant, sleep};

use crate::core::row::change::{Key, Row};
use crate::core::scope::projection::Projection;
use crate::core::table::difference::Definition;
use crate::core::table::schema::{Column, ColumnKind, TableSchema};
use crate::core::verify::question::{ROWS_MAX, RangeDigest, RowDigest, RowsAnswer, RowsDigest, RowsQuestion};
use crate::mysql::error::Error;
use crate::mysql::quote;
use crate::mysql::source::binlog::heartbeat;
use crate::mysql::source::chunks::canonical::{encode_key, select_expression, select_list};
use crate::mysql::source::chunks::chunk_reader::{ChunkReader, Selected, filter_sql, indexed};
use crate::mysql::source::chunks::key_range;
use crate::mysql::verify::outline;

/// How long users of a table may keep it from being read before the question fails.
const PATIENCE: Duration = Duration::from_secs(60);
/// Pause after the reading yielded to them (guess).
const YIELD_PAUSE: Duration = Duration::from_millis(200);
/// Groups of equal rows that are listed of a table without a key: with more of them the answer would not fit a message.
const GROUPS_MAX: usize = 8000;
const BUCKET_DIGITS: usize = 3;
/// Bytes of all rows in one answer: more do not fit a message. A larger row is not repaired.
const CONTENT_BYTES_MAX: u64 = 400 << 10;
/// The server ends a digest whose asker has given up long ago.
const TIME_MAX: &str = "/*+ MAX_EXECUTION_TIME(240000) */";

#[derive(Debug)]
pub(crate) struct RowDigester {
    reader: ChunkReader,
    table: Arc<TableSchema>,
    digest: String,
}

impl RowDigester {
    /// Digests rows on a connection to one side. `table` is the job's table as it is there: with its map on the source, `on_target` on the target.
    pub(crate) fn new(reader: ChunkReader, table: TableSchema) -> Self {
        Self {
            reader,
            // MD5() and SHA1() are gone from MySQL 9.6 on.
            digest: format!("SHA2({}, 256)", row_text(&table)),
            table: Arc::new(table),
        }
    }

    /// The connection, for another table.
    pub(super) fn into_reader(self) -> ChunkReader {
        self.reader
    }

    /// Answers a question about this side.
    ///
    /// # Errors
    /// The connection failed, or the table is gone or has changed.
    pub(crate) async fn answer(&mut self, question: &RowsQuestion) -> Result<RowsAnswer, Error> {
        let mut answer = RowsAnswer::default();
        match question {
            RowsQuestion::Ranges {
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
            RowsQuestion::Rows { low, high } => {
                let range = key_range_of(&self.table, low.as_ref(), high.as_ref())?;
                answer.rows = self.rows(&range).await?;
            }
            RowsQuestion::Keys(keys) => answer.rows = self.rows(&self.any_of(keys)?).await?,
            RowsQuestion::Contents(keys) => answer.contents = self.contents(&self.any_of(keys)?, ROWS_MAX).await?,
            RowsQuestion::Alike(digest) => (answer.contents, answer.rows) = self.alike(digest).await?,
            RowsQuestion::Buckets => answer.rows = self.buckets().await?,
            RowsQuestion::InBuckets(buckets) => {
                let names = buckets
                    .iter()
                    .flat_map(|bucket| &bucket.0)
                    .map(|name| quote::text(&String::from_utf8_lossy(name)));
                let condition = format!(
                    "LEFT({}, {BUCKET_DIGITS}) IN ({})",
                    self.digest,
                    Vec::from_iter(names).join(", ")
                );
                answer.rows = self.rows(&condition).await?;
            }
            RowsQuestion::Outline => answer.outline = Some(outline::read(self.reader.session(), &self.table.name).await?),
            RowsQuestion::TableNames => {}
        }
        answer.executed = heartbeat::read(self.reader.session()).await?.executed;
        Ok(answer)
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
            // Of a table that is smaller than the sample's step, its last range stands for all.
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

    /// The digest of one range: keys above `low`, up to `high`.
    ///
    /// # Errors
    /// As `answer`.
    pub(crate) async fn range(&mut self, low: Option<&Key>, high: Option<&Key>) -> Result<RowsDigest, Error> {
        // Equal rows would cancel each other out in an XOR: where there may be some, parts of the digests are added.
        let sum = match self.table.key {
            Some(_) => format!("HEX(BIT_XOR(UNHEX({})))", self.digest),
            None => sum_of(&self.digest),
        };
        let sql = format!(
            "SELECT {TIME_MAX} COUNT(*), {sum} FROM {} WHERE {} AND {}",
            self.from(),
            key_range_of(&self.table, low, high)?,
            filter_sql(&self.table)?
        );
        let row = self.read(sql).await?.into_iter().next();
        let (rows, digest): (u64, Option<String>) = row.map(mysql_async::from_row).unwrap_or_default();
        Ok(RowsDigest {
            rows,
            digest: digest.filter(|_| rows > 0).unwrap_or_default(),
        })
    }

    async fn buckets(&mut self) -> Result<Vec<RowDigest>, Error> {
        let sql = format!(
            "SELECT {TIME_MAX} LEFT({}, {BUCKET_DIGITS}), {}, COUNT(*) FROM {} WHERE {} GROUP BY 1",
            self.digest,
            sum_of(&self.digest),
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

    async fn rows(&mut self, condition: &str) -> Result<Vec<RowDigest>, Error> {
        let filter = filter_sql(&self.table)?;
        let Some(key) = self.table.key.clone() else {
            let sql = format!(
                "SELECT {TIME_MAX} {} AS digest, COUNT(*) FROM {} WHERE {condition} AND {filter} GROUP BY 1 LIMIT {}",
                self.digest,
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
        let columns = key.columns.iter().map(|at| select_expression(&self.table.columns[*at]));
        let sql = format!(
            "SELECT {TIME_MAX} {}, {} FROM {} WHERE {condition} AND {filter} LIMIT {}",
            self.digest,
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

    /// Rows in the layout of the target, their bytes as hex.
    async fn contents(&mut self, condition: &str, rows_max: usize) -> Result<Vec<String>, Error> {
        let sql = format!(
            "SELECT {} FROM {} WHERE {condition} AND {} LIMIT {rows_max}",
            select_list(&self.table),
            self.from(),
            filter_sql(&self.table)?
        );
        let table = self.table.clone();
        let deadline = Instant::now() + PATIENCE;
        let rows = loop {
            match self.reader.select(&table, sql.clone(), CONTENT_BYTES_MAX).await? {
                Selected::Rows(rows) => break Some(rows),
                Selected::TooLarge => break None,
                Selected::Discarded | Selected::Ended if Instant::now() < deadline => sleep(YIELD_PAUSE).await,
                Selected::Discarded | Selected::Ended => return Err(self.yielded_too_long()),
            }
        };
        // One row alone comes whatever its size.
        let bytes = |rows: &Vec<Row>| rows.iter().map(|row| row.0.len() as u64).sum::<u64>();
        let Some(rows) = rows.filter(|rows| bytes(rows) <= CONTENT_BYTES_MAX) else {
            return Err(Error::Unsuitable {
                object: format!("a row of table {}", table.name),
                found: format!("more than {CONTENT_BYTES_MAX} bytes").into(),
                expected: "a row that fits a message between two peers".into(),
                fix: "write it on the target by hand".into(),
            });
        };
        let unfit = |reason: String| Error::bad_row(&table.name, reason);
        let projection = Projection::of(&table).map_err(unfit)?;
        let on_target = |row: Row| match &projection {
            Some(projection) => projection.row(row).map_err(|error| unfit(error.to_string())),
            None => Ok(row),
        };
        rows.into_iter()
            .map(|row| on_target(row).map(|row| HEXLOWER.encode(&row.0)))
            .collect()
    }

    async fn alike(&mut self, digest: &str) -> Result<(Vec<String>, Vec<RowDigest>), Error> {
        let condition = format!("{} = {}", self.digest, quote::text(digest));
        let sql = format!(
            "SELECT {TIME_MAX} COUNT(*) FROM {} WHERE {condition} AND {}",
            self.from(),
            filter_sql(&self.table)?
        );
        let count = self.read(sql).await?.into_iter().next().map_or(0, mysql_async::from_row);
        if count == 0 {
            return Ok((Vec::new(), Vec::new()));
        }
        let rows = RowDigest {
            key: None,
            digest: digest.to_owned(),
            count,
        };
        Ok((self.contents(&condition, 1).await?, vec![rows]))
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
            let literals = key_range::literals(&self.table, key, values)?;
            if is_list {
                conditions.extend(literals);
                continue;
            }
            let equal = names
                .iter()
                .zip(literals)
                .map(|(name, literal)| format!("{name} = {literal}"));
            conditions.push(format!("({})", equal.collect::<Vec<_>>().join(" AND ")));
        }
        if conditions.is_empty() {
            return Ok("FALSE".into());
        }
        // The server takes a list in a fraction of the time that it needs for as many conditions.
        if is_list {
            return Ok(format!("{} IN ({})", names[0], conditions.join(", ")));
        }
        Ok(format!("({})", conditions.join(" OR ")))
    }

    fn from(&self) -> String {
        match &self.table.key {
            Some(key) => indexed(&self.table, key),
            None => quote::table(&self.table.name),
        }
    }

    fn yielded_too_long(&self) -> Error {
        Error::TimedOut {
            address: self.reader.address().to_owned(),
            operation: "a comparison, which gave way to users of the table each time",
            limit: PATIENCE,
        }
    }

    /// Reads until users of the table let it come to its end.
    async fn read(&mut self, sql: String) -> Result<Vec<mysql_async::Row>, Error> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            match self.reader.query(&self.table.name, sql.clone()).await {
                Ok(Some(rows)) => return Ok(rows),
                Ok(None) if Instant::now() < deadline => sleep(YIELD_PAUSE).await,
                Err(error) if error.is_lock_conflict() && Instant::now() < deadline => {}
                Ok(None) => return Err(self.yielded_too_long()),
                Err(error) => return Err(error),
            }
        }
    }
}

fn sum_of(digest: &str) -> String {
    format!("CAST(SUM(CAST(CONV(RIGHT({digest}, 15), 16, 10) AS UNSIGNED)) AS CHAR)")
}

fn key_range_of(table: &TableSchema, low: Option<&Key>, high: Option<&Key>) -> Result<String, Error> {
    match &table.key {
        Some(key) => key_range::condition(table, key, low, high),
        None => Ok("TRUE".into()),
    }
}

pub(super) fn too_many_differences(table: &TableSchema) -> Error {
    Error::Unsuitable {
        object: format!("table {}", table.name),
        found: "no key, and too many differences to list".into(),
        expected: "a key, by which rows that differ are found".into(),
        fix: "the table is known to differ; `peer resync` copies it again".into(),
    }
}

/// All stored columns that travel as one text that differs if any of them does: the lengths of texts, the values, and which of them are NULL.
fn row_text(table: &TableSchema) -> String {
    let target = table.on_target();
    let chosen = table.map.as_ref().map_or(&[][..], |map| &map.columns);
    let name = |at: usize| chosen.get(at).map_or(at, |mapped| mapped.at);
    let definition = Definition::of(&target.create_sql).ok();
    let is_stored = |column: &Column| {
        let line = definition.as_ref().and_then(|definition| definition.column(&column.name));
        !column.is_generated || line.is_some_and(|line| line.contains(") STORED") && !line.contains(") VIRTUAL"))
    };
    let travels = target.columns.iter().enumerate().filter(|(_, column)| is_stored(column));
    let columns: Vec<&Column> = travels.map(|(at, _)| &table.columns[name(at)]).collect();
    // A text may hold the separator. It could move from one text into the next unseen if nobody knew how long they are; the last one takes what is left.
    let texts: Vec<&&Column> = columns.iter().filter(|column| is_text(column)).collect();
    let lengths = texts
        .iter()
        .rev()
        .skip(1)
        .map(|column| format!("LENGTH({})", quote::identifier(&column.name)));
    let values = columns.iter().map(|column| value_text(column));
    let nulls = columns.iter().filter(|column| column.is_nullable).enumerate();
    let nulls = nulls.map(|(bit, column)| match bit % 60 {
        0 => format!("({} IS NULL)", quote::identifier(&column.name)),
        bit => format!("({} IS NULL) << {bit}", quote::identifier(&column.name)),
    });
    let nulls: Vec<String> = nulls.collect();
    let nulls = nulls.chunks(60).map(|some| some.join(" | "));
    format!(
        "CONCAT_WS(x'1f', {})",
        lengths.chain(values).chain(nulls).collect::<Vec<_>>().join(", ")
    )
}

/// Its characters stand in the row's text as they are. (So do those of BINARY, which always have the same length.)
fn is_text(column: &Column) -> bool {
    matches!(
        column.kind,
        ColumnKind::Char { .. } | ColumnKind::VarChar { .. } | ColumnKind::Text { length_bytes: 0..=2 }
    )
}

fn value_text(column: &Column) -> String {
    let name = quote::identifier(&column.name);
    match column.kind {
        // As a text it would have six digits.
        ColumnKind::Float => format!("{name} + 0e0"),
        ColumnKind::Bit { .. } => format!("{name} + 0"),
        // The number is what travels, and the label is what applications read.
        ColumnKind::Enum { .. } | ColumnKind::Set { .. } => format!("{}, CRC32({name})", select_expression(column)),
        // A text with several of them would be longer than the server allows, and NULL.
        ColumnKind::Geometry | ColumnKind::Json | ColumnKind::Vector => format!("SHA2({name}, 256)"),
        ColumnKind::Text { length_bytes } if length_bytes > 2 => format!("SHA2({name}, 256)"),
        // Binary values may hold the separator.
        ColumnKind::Blob { .. } => format!("SHA2({name}, 256)"),
        ColumnKind::VarBinary { .. } => format!("HEX({name})"),
        // Its bytes: beside a text, the server converts every number and date into the text's character set, which takes a fifth of the time.
        _ if column.charset.is_some() => format!("CAST({name} AS BINARY)"),
        _ => name,
    }
}
