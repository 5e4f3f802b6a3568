//! Compares one table, and narrows the ranges that differ down to rows.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{self, BoxFuture, FutureExt};
use futures_util::stream::{self, StreamExt, TryStreamExt};
use itertools::Itertools;
use peer_flow::error::FlowError;
use peer_replication::diagnostic::Disposition;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::stream::TransactionSet;
use peer_replication::verify::{
    DifferenceKind, DigestOptions, DigestedTable, ExtraRows, KEYS_MAX, ListedDifference, ROWS_MAX, RangeDigest, Repair,
    RowDifference, RowDigest, RowsDigest, RowsRequest, RowsResponse, Suspects, TableResult, outline,
};
use peer_schema::row::Key;
use peer_schema::stable_hash::hash64;
use peer_schema::table::SourceTable;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::error::Error;
use crate::server::server_load::ServerLoad;
use crate::source::chunks::chunk_reader::KeyRange;
use crate::verify::compared_table::ComparedTable;
use crate::verify::comparison::args::VerifyArgs;
use crate::verify::comparison::catch_up::await_applied;
use crate::verify::comparison::key_text::key_text;
use crate::verify::digester_pool::PooledDigester;
use crate::verify::limits::too_many_differences;

/// Rows per digested range. One range takes a server thread some tens of milliseconds.
pub(super) const RANGE_ROWS: u64 = 10_000;
/// Minimum rows per range. Below this, the request overhead exceeds the cost of reading the rows.
const RANGE_ROWS_MIN: u64 = 250;
/// Ranges per request. The source's peer digests the next batch while the target is checked against the previous reply.
pub(super) const RANGES_PER_BATCH: u64 = 16;
/// Concurrent requests for single ranges and rows, because the link may have a high latency.
const CONCURRENT_REQUESTS: usize = 4;
/// Tables that `peer copy` compares at once. Other comparisons take one at a time, because the servers are in use.
pub(super) const CONCURRENT_TABLES: usize = 4;
/// Rows per small part when a differing range is divided.
const PART_ROWS: u64 = 125;
/// Number of rows per intermediate part. A differing range is first divided into parts of this size. Only a few parts at a time
/// are read on one side and immediately afterwards on the other, so that few changes fall between the two reads.
const LARGE_PART_ROWS: u64 = 8 * PART_ROWS;
/// Maximum ratio of target rows to source rows in a part. A part above this ratio is not compared row by row.
const GROWTH_MAX: u64 = 4;
/// Maximum number of rechecks for rows that keep changing.
const RECHECKS_MAX: u32 = 15;
/// Pause between rechecks, long enough for a busy row to change again.
const RECHECK_DELAY: Duration = Duration::from_millis(50);
/// Threshold for the time that the target takes to catch up with the source (an estimate). If catching up is slower, all
/// differing ranges are compared after a single wait. If it is faster, only a few ranges are compared after each wait.
const SHORT_WAIT: Duration = Duration::from_millis(100);
/// Maximum number of rechecks for a part that has far more rows on the target than on the source. Ongoing inserts can cause this
/// temporarily.
const GROWTH_RECHECKS: u32 = 5;
/// Approximate number of rows whose digests are fetched per batch of differing buckets in a keyless table. `BUCKET_LISTS_MAX`
/// limits the number of batches, because each batch scans the whole table several times.
const BUCKET_ROWS_MAX: u64 = 4000;
const BUCKET_LISTS_MAX: usize = 4;
/// Number of times that differing table definitions are compared, because a schema change may not have reached the target yet.
const OUTLINE_ATTEMPTS: u32 = 3;
/// Maximum bytes of keys per request. The request is larger, because each byte is encoded as up to four characters.
const KEY_BYTES_MAX: u64 = 150 << 10;
/// Number of parts that are compared row by row in one batch. Even if all their rows differ, the digests take only a few
/// megabytes.
const PARTS_PER_BATCH: usize = 640;
/// Number of attempts for a request that the source's peer does not answer. `RETRY_DELAY` is the pause between attempts.
const ATTEMPTS_MAX: u32 = 20;
const RETRY_DELAY: Duration = Duration::from_secs(3);

/// A range that is still to be compared in parts.
struct OpenRange {
    low: Option<Key>,
    high: Option<Key>,
    part_rows: u64,
    /// Number of times that the range had far more rows on the target than on the source.
    rechecks: u32,
}

pub(super) struct TableComparison<'a> {
    pub(super) args: &'a VerifyArgs,
    pub(super) at: usize,
    pub(super) table: Arc<SourceTable>,
    options: DigestOptions,
    pub(super) target: PooledDigester,
    extra_rows: ExtraRows,
    started: Instant,
    rows: u64,
    /// How long the target last took to reach the source's position.
    waited: Duration,
    /// The comparison ended because the job copies the table again.
    pub(super) is_copied_again: bool,
    /// Whether both servers are known to sort the key alike, and therefore also agree on which keys are equal.
    pub(super) has_same_order: bool,
}

/// Parts of ranges that differ.
#[derive(Default)]
struct DifferingParts {
    /// Small parts, to be compared row by row.
    small: Vec<RowsRequest>,
    /// Large parts, to be divided further.
    large: Vec<OpenRange>,
}

impl<'a> TableComparison<'a> {
    pub(super) async fn open(args: &'a VerifyArgs, at: usize) -> Result<Self, FlowError> {
        let table = args.tables[at].clone();
        let extra_rows = args.report.borrow().tables[at].extra_rows;
        let options = args.digest_options();
        let mut comparison = Self {
            target: args
                .digesters
                .acquire(&args.target, owned_part(&table, extra_rows), options)
                .await?,
            options,
            extra_rows,
            args,
            at,
            table,
            started: Instant::now(),
            rows: 0,
            waited: Duration::ZERO,
            is_copied_again: false,
            has_same_order: true,
        };
        if comparison.table.server_sorted_columns().next().is_some() {
            let source = comparison.ask(RowsRequest::KeyOrder).await?;
            let target = comparison.target.digester().answer(&RowsRequest::KeyOrder).await?;
            comparison.has_same_order = source.key_order == target.key_order;
        }
        Ok(comparison)
    }

    /// `early` has the source's digests of the first ranges.
    pub(super) async fn run(&mut self, cursor: Option<Key>, mut early: Vec<RowsResponse>) -> Result<(), FlowError> {
        let order = self.args.report.borrow().order.clone();
        if !self.compare_definitions().await? || order.definitions_only {
            return Ok(());
        }
        let one_of = order.one_of.max(1);
        // Derive the offset from the start time, so that each run samples different ranges.
        let first = hash64(&[self.args.report.borrow().started_at.as_bytes()]) % one_of;
        if !self.has_same_order || self.extra_rows == ExtraRows::None {
            // The cursor is a position in the source's order, so the target's keys are done if there is one.
            if cursor.is_none() && self.extra_rows != ExtraRows::None {
                self.compare_keys_of(ComparedSide::Target, None, first).await?;
            }
            return self.compare_keys_of(ComparedSide::Source, cursor, first).await;
        }
        // With a rate limit, each request covers one second's worth of rows, split into a few small ranges. This avoids bursts of
        // load that the database's users would notice.
        let (range_rows, ranges) = match order.rows_per_s {
            0 => (RANGE_ROWS, RANGES_PER_BATCH),
            rate => (
                (rate / 4).clamp(RANGE_ROWS_MIN, RANGE_ROWS),
                (rate / RANGE_ROWS).clamp(4, RANGES_PER_BATCH),
            ),
        };
        let rounds = (ranges / one_of).max(1);
        let question = |low| RowsRequest::Ranges {
            low,
            high: None,
            rows: range_rows,
            ranges: u32::try_from(one_of * rounds).unwrap_or(u32::MAX),
            one_of,
            first,
        };
        if cursor.is_some() || self.table.state != self.args.tables[self.at].state {
            early.clear();
        }
        let mut low = cursor;
        let mut asked: VecDeque<_> = early.into_iter().map(|answer| future::ok(answer).boxed()).collect();
        if asked.is_empty() {
            asked.push_back(self.prefetch(question(low.clone())));
        }
        while let Some(answer) = asked.pop_front() {
            let answer = answer.await?;
            let next = answer.ranges.last().and_then(|range| range.high.clone());
            let next = next.filter(|_| asked.is_empty());
            // Request the source's next ranges while the target digests these, unless a rate limit is set.
            if let Some(next) = next.clone().filter(|_| order.rows_per_s == 0) {
                asked.push_back(self.prefetch(question(Some(next))));
            }
            let mut expected = Vec::new();
            for RangeDigest { high, digest } in answer.ranges {
                let low = std::mem::replace(&mut low, high.clone());
                expected.extend(digest.map(|digest| (KeyRange { low, high }, digest)));
            }
            let rows = expected.iter().map(|(_, digest)| digest.rows).sum();
            let differing = self.differing_ranges(&expected).await?;
            match self.table.key {
                None if !differing.is_empty() => self.compare_buckets(rows).await?,
                _ => self.compare_ranges(differing).await?,
            }
            self.rows += rows;
            self.update_result(|result| {
                result.rows += rows;
                result.cursor.clone_from(&low);
            });
            self.throttle(order.rows_per_s).await;
            if let Some(next) = next.filter(|_| order.rows_per_s > 0) {
                asked.push_back(self.prefetch(question(Some(next))));
            }
        }
        Ok(())
    }

    /// Returns the ranges whose digests on the target are not the expected ones, in key order.
    async fn differing_ranges(&mut self, expected: &[(KeyRange, RowsDigest)]) -> Result<Vec<OpenRange>, Error> {
        let args = self.args;
        let mut borrowed = Vec::new();
        let wanted = connections_per_table(args).min(expected.len());
        // A slow digest opens another connection to detect waiting sessions, and fails if the server refuses that.
        if wanted > 1
            && ServerLoad::read(self.target.digester().session())
                .await?
                .has_spare_connections
        {
            let table = owned_part(&self.table, self.extra_rows);
            for _ in 1..wanted {
                borrowed.push(args.digesters.acquire(&args.target, table.clone(), self.options).await?);
            }
        }
        let shares = expected.chunks(expected.len().div_ceil(borrowed.len() + 1).max(1));
        let digesters = borrowed.iter_mut().chain([&mut self.target]);
        let comparing = digesters.zip(shares).map(|(digester, share)| find_differing(digester, share));
        let differing = future::try_join_all(comparing.collect_vec()).await?;
        for digester in borrowed {
            args.digesters.release(digester);
        }
        Ok(differing.into_iter().flatten().collect())
    }

    /// Lists one side's keys after `low`, in that side's own order, and compares the rows with these keys. The target's keys
    /// reveal extra rows, and the source's keys reveal all other differences. `first` is the first range of a sample.
    async fn compare_keys_of(&mut self, side: ComparedSide, mut low: Option<Key>, first: u64) -> Result<(), FlowError> {
        let order = self.args.report.borrow().order.clone();
        let one_of = order.one_of.max(1);
        loop {
            let question = RowsRequest::Ranges {
                low: low.clone(),
                high: None,
                rows: PART_ROWS,
                ranges: u32::try_from(RANGES_PER_BATCH.next_multiple_of(one_of)).unwrap_or(u32::MAX),
                one_of,
                first,
            };
            let mut lists = Vec::new();
            let mut measured = 0;
            for range in self.ask_side(side, question).await?.ranges {
                let low = std::mem::replace(&mut low, range.high.clone());
                if let Some(digest) = range.digest {
                    measured += digest.rows;
                    lists.push(RowsRequest::Rows { low, high: range.high });
                }
            }
            let listed = match side {
                ComparedSide::Source => self.source_rows(lists).await?.0,
                ComparedSide::Target => self.target_rows(lists).await?,
            };
            let rows = listed.len() as u64;
            // A list is cut off if its range has grown this much since it was measured, so some rows may not be compared.
            if rows.saturating_sub(measured) > ROWS_MAX as u64 / 2 {
                self.update_result(|result| result.unsettled += rows - measured);
            }
            let keys = listed.into_iter().filter_map(|row| row.key).collect();
            let mut differences = self
                .confirm_differences(in_batches(keys).into_iter().map(RowsRequest::Keys).collect())
                .await?;
            differences.retain(|found| (found.kind == DifferenceKind::Extra) == (side == ComparedSide::Target));
            self.handle_all(&differences).await?;
            if side == ComparedSide::Source {
                self.update_result(|result| {
                    result.rows += rows;
                    result.cursor.clone_from(&low);
                });
            }
            self.rows += rows;
            self.throttle(order.rows_per_s).await;
            if low.is_none() {
                return Ok(());
            }
        }
    }

    /// Returns whether the rows can be compared.
    async fn compare_definitions(&mut self) -> Result<bool, FlowError> {
        let mut tries = 0;
        loop {
            tries += 1;
            let source = self.ask(RowsRequest::Outline).await?;
            if tries > 1 {
                self.await_applied(&source.executed).await?;
            }
            let target = self
                .target
                .digester()
                .answer(&RowsRequest::Outline)
                .await?
                .outline
                .unwrap_or_default();
            let source = source.outline.unwrap_or_default();
            if source.server.omits_zero_fractions() != target.server.omits_zero_fractions()
                && !self.options.ignores_zero_fractions
            {
                self.options.ignores_zero_fractions = true;
                let on_target = owned_part(&self.table, self.extra_rows);
                self.target = self
                    .args
                    .digesters
                    .acquire(&self.args.target, on_target, self.options)
                    .await?;
            }
            let mut found = outline::compare(&self.table, &source, &target);
            let unapplied = outline::unapplied_changes(&self.table, &source);
            if !unapplied.is_empty() && (self.args.applied)().is_some_and(|applied| applied.borrow().is_final) {
                found.differences.extend(unapplied);
                self.args.report.send_modify(|report| report.set_definition(self.at, found));
                return Ok(false);
            }
            if !found.differences.is_empty() {
                self.abort_if_recopied().await?;
            }
            if found.differences.is_empty() || tries == OUTLINE_ATTEMPTS {
                self.args.report.send_modify(|report| report.set_definition(self.at, found));
                return Ok(target.definition.is_some());
            }
        }
    }

    /// Compares a keyless table bucket by bucket. Concurrent writes affect only some buckets at a time, so a bucket without a
    /// real difference will match at some point.
    async fn compare_buckets(&mut self, rows: u64) -> Result<(), FlowError> {
        let buckets: Vec<_> = self
            .confirm_differences(vec![RowsRequest::Buckets])
            .await?
            .into_iter()
            .filter_map(|found| found.key)
            .collect();
        let at_once = (BUCKET_ROWS_MAX * 4096 / rows.max(1)).max(1) as usize;
        if buckets.len().div_ceil(at_once) > BUCKET_LISTS_MAX {
            self.abort_if_recopied().await?;
            return Err(too_many_differences(&self.table).into());
        }
        for some in buckets.chunks(at_once) {
            self.compare_rows(vec![RowsRequest::InBuckets(some.to_vec())]).await?;
        }
        Ok(())
    }

    pub(super) fn add(&self, difference: ListedDifference) {
        self.args.report.send_modify(|report| report.add(self.at, difference));
    }

    pub(super) fn update_result(&self, change: impl FnOnce(&mut TableResult)) {
        self.args.report.send_modify(|report| change(&mut report.tables[self.at]));
    }

    async fn throttle(&self, rows_per_s: u64) {
        if let Some(seconds) = self.rows.checked_div(rows_per_s) {
            tokio::time::sleep_until(self.started + Duration::from_secs(seconds)).await;
        }
    }

    /// Compares ranges that differ, first in small parts and then row by row. All rows are compared together, because most of the
    /// time goes into the repeated checks.
    async fn compare_ranges(&mut self, mut open: Vec<OpenRange>) -> Result<(), FlowError> {
        let mut small = Vec::new();
        while let Some(part_rows) = open.first().map(|range| range.part_rows) {
            let at_once = match part_rows {
                _ if self.waited >= SHORT_WAIT => {
                    open.iter_mut().for_each(|range| range.part_rows = PART_ROWS);
                    open.len()
                }
                PART_ROWS => CONCURRENT_REQUESTS.min(open.len()),
                _ => 1,
            };
            let later = open.split_off(at_once);
            let parts = self.compare_parts(open).await?;
            small.extend(parts.small);
            open = later;
            open.extend(parts.large);
        }
        for some in small.chunks(PARTS_PER_BATCH) {
            self.compare_rows(some.to_vec()).await?;
        }
        Ok(())
    }

    async fn compare_parts(&mut self, ranges: Vec<OpenRange>) -> Result<DifferingParts, FlowError> {
        let parts = |range: &OpenRange| RowsRequest::Ranges {
            low: range.low.clone(),
            high: range.high.clone(),
            rows: range.part_rows,
            ranges: u32::MAX,
            one_of: 1,
            first: 0,
        };
        let answers = self.query_all(ranges.iter().map(parts).collect()).await?;
        self.await_applied(&executed(&answers)).await?;
        let mut parts = DifferingParts::default();
        // A preview names the rows that would be deleted, however many there are.
        let is_preview = self.args.report.borrow().order.repair == Repair::Dry;
        for (range, answer) in ranges.into_iter().zip(answers) {
            let mut low = range.low;
            for part in answer.ranges {
                let expected = part.digest.unwrap_or_default();
                let found = self.target.digester().range(low.as_ref(), part.high.as_ref()).await?;
                let before = std::mem::replace(&mut low, part.high.clone());
                let high = part.high;
                if found == expected {
                    continue;
                }
                let has_grown = found.rows > GROWTH_MAX * range.part_rows;
                if !has_grown && range.part_rows == PART_ROWS {
                    parts.small.push(RowsRequest::Rows { low: before, high });
                } else if !has_grown || range.rechecks < GROWTH_RECHECKS {
                    parts.large.push(OpenRange {
                        low: before,
                        high,
                        part_rows: PART_ROWS,
                        rechecks: range.rechecks + u32::from(has_grown),
                    });
                } else if is_preview {
                    parts.small.extend(self.split_on_target(before, high).await?);
                } else {
                    self.abort_if_recopied().await?;
                    self.add(ListedDifference {
                        key: before.map_or_else(String::new, |key| format!("after {}", key_text(&self.table, &key))),
                        kind: DifferenceKind::Extra,
                        rows: found.rows.saturating_sub(expected.rows),
                        statement: None,
                        columns: Vec::new(),
                        values: None,
                    });
                }
            }
        }
        Ok(parts)
    }

    /// Divides a range that has far more rows on the target into parts that can be compared row by row.
    async fn split_on_target(&mut self, mut low: Option<Key>, high: Option<Key>) -> Result<Vec<RowsRequest>, FlowError> {
        let question = RowsRequest::Ranges {
            low: low.clone(),
            high,
            rows: PART_ROWS,
            ranges: u32::MAX,
            one_of: 1,
            first: 0,
        };
        let ranges = self.target.digester().answer(&question).await?.ranges;
        let parts = ranges.into_iter().map(|range| RowsRequest::Rows {
            low: std::mem::replace(&mut low, range.high.clone()),
            high: range.high,
        });
        Ok(parts.collect())
    }

    /// Queries both sides until each suspected difference in a row or bucket is confirmed or dismissed.
    async fn confirm_differences(&mut self, ranges: Vec<RowsRequest>) -> Result<Vec<RowDifference>, FlowError> {
        if ranges.is_empty() {
            return Ok(Vec::new());
        }
        let source = self.query_all(ranges.clone()).await?;
        self.await_applied(&executed(&source)).await?;
        let mut suspects = Suspects::default();
        for (range, source) in ranges.iter().zip(source) {
            suspects.add(&source.rows, &self.target.digester().answer(range).await?.rows);
        }
        for _ in 0..RECHECKS_MAX {
            if suspects.is_settled() {
                break;
            }
            sleep(RECHECK_DELAY).await;
            let (source, executed) = self.source_rows(self.rechecks(&suspects, &ranges)).await?;
            suspects.observe_source(&source);
            self.await_applied(&executed).await?;
            let target = self.target_rows(self.rechecks(&suspects, &ranges)).await?;
            suspects.observe_target(&target);
        }
        // An export saves the target's rows before they are overwritten, also those that keep changing on the source.
        if self.args.export.is_some() && (self.args.applied)().is_some_and(|applied| applied.borrow().is_final) {
            suspects.accept_remaining();
        }
        self.update_result(|result| result.unsettled += suspects.open());
        Ok(suspects.into_differences())
    }

    /// Returns the requests that read the suspected rows or buckets again.
    fn rechecks(&self, suspects: &Suspects, first: &[RowsRequest]) -> Vec<RowsRequest> {
        match self.table.key {
            None if !suspects.is_settled() => first.to_vec(),
            _ => in_batches(suspects.keys()).into_iter().map(RowsRequest::Keys).collect(),
        }
    }

    pub(super) async fn compare_rows(&mut self, ranges: Vec<RowsRequest>) -> Result<(), FlowError> {
        let mut differences = self.confirm_differences(ranges).await?;
        differences.retain(|found| found.kind != DifferenceKind::Extra || self.extra_rows != ExtraRows::None);
        // List extra rows first, because an extra row may hold a unique value that the statement for a missing row needs.
        differences.sort_by_key(|found| found.kind != DifferenceKind::Extra);
        self.handle_all(&differences).await
    }

    /// Ends the comparison if the job is copying the table again, because differences are expected during a copy.
    pub(super) async fn abort_if_recopied(&mut self) -> Result<(), FlowError> {
        self.is_copied_again = (self.args.is_copied_again)(self.table.name.clone()).await?;
        if self.is_copied_again {
            Err(FlowError::Ended(
                "both sides were being compared, because the table is being copied again",
            ))
        } else {
            Ok(())
        }
    }

    async fn source_rows(&self, questions: Vec<RowsRequest>) -> Result<(Vec<RowDigest>, TransactionSet), FlowError> {
        let answers = self.query_all(questions).await?;
        let executed = executed(&answers);
        Ok((answers.into_iter().flat_map(|answer| answer.rows).collect(), executed))
    }

    async fn target_rows(&mut self, questions: Vec<RowsRequest>) -> Result<Vec<RowDigest>, FlowError> {
        let mut rows = Vec::new();
        for question in questions {
            rows.extend(self.target.digester().answer(&question).await?.rows);
        }
        Ok(rows)
    }

    pub(super) async fn await_applied(&mut self, executed: &TransactionSet) -> Result<(), FlowError> {
        let began = Instant::now();
        await_applied(&self.args.applied, executed).await?;
        self.waited = began.elapsed();
        Ok(())
    }

    /// Sends several requests concurrently, and returns the answers in request order.
    async fn query_all(&self, questions: Vec<RowsRequest>) -> Result<Vec<RowsResponse>, FlowError> {
        let asked = stream::iter(questions).map(|question| self.prefetch(question));
        asked.buffered(CONCURRENT_REQUESTS).try_collect().await
    }

    pub(super) async fn ask_side(&mut self, side: ComparedSide, question: RowsRequest) -> Result<RowsResponse, FlowError> {
        match side {
            ComparedSide::Source => self.ask(question).await,
            ComparedSide::Target => Ok(self.target.digester().answer(&question).await?),
        }
    }

    pub(super) async fn ask(&self, question: RowsRequest) -> Result<RowsResponse, FlowError> {
        self.prefetch(question).await
    }

    /// Starts a request to the source's peer in the background, and retries it after transient errors.
    fn prefetch(&self, question: RowsRequest) -> BoxFuture<'static, Result<RowsResponse, FlowError>> {
        let ask = self.args.query_source.clone();
        let table = DigestedTable {
            table: self.table.clone(),
            options: self.options,
        };
        // The task is aborted when the returned future is dropped.
        let asking = AbortOnDropHandle::new(tokio::spawn(async move {
            let mut tries = 0;
            loop {
                tries += 1;
                match ask(table.clone(), question.clone()).await {
                    Err(error) if error.disposition() != Disposition::Fatal && tries < ATTEMPTS_MAX => sleep(RETRY_DELAY).await,
                    answer => return answer,
                }
            }
        }));
        Box::pin(async move {
            asking
                .await
                .unwrap_or_else(|error| Err(FlowError::Died(Redactable::sensitive(error.to_string()))))
        })
    }
}

/// Returns how many of the target's connections digest one table. `peer copy` uses those that too few tables would leave idle.
fn connections_per_table(args: &VerifyArgs) -> usize {
    if args.report.borrow().order.copy_run.is_none() {
        return 1;
    }
    let large_tables = args.tables.len() - args.small_tables.len();
    (CONCURRENT_TABLES / large_tables.max(1)).max(1)
}

async fn find_differing(target: &mut PooledDigester, expected: &[(KeyRange, RowsDigest)]) -> Result<Vec<OpenRange>, Error> {
    let mut differing = Vec::new();
    for (KeyRange { low, high }, digest) in expected {
        if target.digester().range(low.as_ref(), high.as_ref()).await? != *digest {
            differing.push(OpenRange {
                low: low.clone(),
                high: high.clone(),
                part_rows: LARGE_PART_ROWS,
                rechecks: 0,
            });
        }
    }
    Ok(differing)
}

/// Returns the target table, with the job's filter if it shares the table with others.
fn owned_part(table: &SourceTable, extra_rows: ExtraRows) -> ComparedTable {
    let filter = table.map.as_ref().and_then(|map| map.filter.as_deref());
    ComparedTable::Target(table.owned_part(filter.filter(|_| extra_rows == ExtraRows::InFilter)))
}

/// Returns the union of the source's executed sets in these answers.
fn executed(answers: &[RowsResponse]) -> TransactionSet {
    let mut executed = TransactionSet::default();
    answers.iter().for_each(|answer| executed.union(&answer.executed));
    executed
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ComparedSide {
    Source,
    Target,
}

/// Splits keys into batches that fit in one request.
pub(super) fn in_batches(keys: Vec<Key>) -> Vec<Vec<Key>> {
    let mut batches: Vec<Vec<Key>> = Vec::new();
    let mut bytes = 0;
    for key in keys {
        bytes += key.memory_bytes();
        match batches.last_mut() {
            Some(keys) if keys.len() < KEYS_MAX && bytes <= KEY_BYTES_MAX => keys.push(key),
            _ => {
                bytes = key.memory_bytes();
                batches.push(vec![key]);
            }
        }
    }
    batches
}
