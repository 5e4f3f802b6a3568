//! Digests the rows of a transformed table in the peer (docs/algorithms/transforms.md#verify).
//!
//! A server cannot compute a mask without being sent its key, and a digest of the real values could be used to guess them. So each
//! side's peer reads the rows and hashes them in the form that they have on the target.

use std::collections::BTreeMap;

use crate::verify::compared_table::ComparedTable;
use mysql_async::Value;
use peer_replication::resync::RowHasher;
use peer_replication::scope::Projection;
use peer_replication::verify::{ROWS_MAX, RowDigest, RowsDigest};
use peer_schema::row::key::key_of;
use peer_schema::row::{Key, Row, RowError};
use tokio::time::{Instant, sleep};

use crate::error::Error;
use crate::source::chunks::chunk_reader::ChunkReader;
use crate::verify::limits::{BUCKET_DIGITS, GROUPS_MAX, WAIT_TIMEOUT, YIELD_DELAY, too_many_differences, yield_timeout};
use crate::{schema::canonical, unix_us};

/// The rows of one side that a query selects.
pub(super) struct ProjectedRows<'a> {
    pub reader: &'a mut ChunkReader,
    pub table: &'a ComparedTable,
    /// `None` if the rows already have the target's form.
    pub projection: Option<&'a Projection>,
    /// The query from FROM onward.
    pub rest: String,
}

impl ProjectedRows<'_> {
    pub(super) async fn digest(self) -> Result<RowsDigest, Error> {
        let add = |(rows, sum): &mut (u64, u64), digest: u64, _| {
            *rows += 1;
            *sum = sum.wrapping_add(digest);
            Ok(true)
        };
        let (rows, sum) = self.fold(add).await?;
        Ok(RowsDigest { rows, digest: hex(sum) })
    }

    /// Returns the digest of each row; for a keyless table, of each group of identical rows. `buckets` limits the result to these.
    pub(super) async fn rows(self, buckets: Option<&[Key]>) -> Result<Vec<RowDigest>, Error> {
        let table = match self.table {
            ComparedTable::Source(source) => source.owned_part(None).table,
            ComparedTable::Target(part) => part.table.clone(),
        };
        let hasher = RowHasher::new(&table, 0);
        let rows_max = if table.key.is_some() { ROWS_MAX } else { GROUPS_MAX };
        let count = |found: &mut BTreeMap<(Option<Key>, u64), u64>, digest: u64, row: Row| {
            if buckets.is_none_or(|buckets| buckets.contains(&bucket(digest))) {
                *found.entry((key_of(&table, hasher.layout(), &row)?, digest)).or_default() += 1;
            }
            Ok(found.len() <= rows_max)
        };
        let found = self.fold(count).await?;
        if table.key.is_none() && found.len() > rows_max {
            return Err(too_many_differences(&table));
        }
        let entry = |((key, digest), count)| RowDigest {
            key,
            digest: hex(digest),
            count,
        };
        Ok(found.into_iter().map(entry).collect())
    }

    pub(super) async fn buckets(self) -> Result<Vec<RowDigest>, Error> {
        let add = |found: &mut BTreeMap<Key, (u64, u64)>, digest: u64, _| {
            let (count, sum) = found.entry(bucket(digest)).or_default();
            *count += 1;
            *sum = sum.wrapping_add(digest);
            Ok(true)
        };
        let entry = |(key, (count, sum))| RowDigest {
            key: Some(key),
            digest: hex(sum),
            count,
        };
        Ok(self.fold(add).await?.into_iter().map(entry).collect())
    }

    /// Returns the number of rows that have this digest, and one of them.
    pub(super) async fn identical(self, wanted: &str) -> Result<(u64, Option<Row>), Error> {
        let count = |(count, example): &mut (u64, Option<Row>), digest: u64, row: Row| {
            if hex(digest) == wanted {
                *count += 1;
                *example = Some(row);
            }
            Ok(true)
        };
        self.fold(count).await
    }

    /// Passes each row and its digest to `visit`, until it returns false. Starts again if the read yields to other sessions.
    async fn fold<T: Default>(self, visit: impl Fn(&mut T, u64, Row) -> Result<bool, RowError>) -> Result<T, Error> {
        let flavor = self.reader.session().flavor();
        let sql = if self.table.source().is_some() {
            canonical::select_rows(self.table, flavor, &self.rest)
        } else {
            format!("SELECT {} {}", canonical::select_stored(self.table, flavor), self.rest)
        };
        let hasher = RowHasher::new(&self.table.on_target(), 0);
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let mut state = T::default();
            let mut failure = None;
            let mut take = |row: Row, values: &[Value]| {
                let row = match self.projection {
                    Some(projection) => projection.row(row, Some(unix_us()))?,
                    None => row,
                };
                // A value that only the target's wider column can hold must not match the value that it is truncated to.
                let digest = hasher.hash(&row)?.digest ^ u64::from(!canonical::is_lossless(self.table, values));
                visit(&mut state, digest, row)
            };
            let continues = |row, values: &[Value]| take(row, values).map_err(|error| failure = Some(error)).unwrap_or(false);
            let is_read = match self.reader.scan(self.table, sql.clone(), continues).await {
                Err(error) if error.is_lock_conflict() => false,
                is_read => is_read?,
            };
            match failure {
                Some(error) => return Err(Error::bad_row(&self.table.name, error)),
                None if is_read => return Ok(state),
                None if Instant::now() < deadline => sleep(YIELD_DELAY).await,
                None => return Err(yield_timeout(self.reader)),
            }
        }
    }
}

fn hex(digest: u64) -> String {
    format!("{digest:016x}")
}

fn bucket(digest: u64) -> Key {
    Key(vec![hex(digest)[..BUCKET_DIGITS].into()])
}
