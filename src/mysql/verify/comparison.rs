//! Compares the rows of a job's source and target while both are written.
//!
//! `actors::requests::verification` runs this on the peer of the job's sink. Both servers digest the same ranges of keys, so rows
//! do not travel. A range whose digests differ is compared again in smaller parts once the target has caught up, and at last row
//! by row (`core::verify::suspects`). The comparison yields to users of both databases, and writes only through `SettleRows`.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use data_encoding::HEXLOWER;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use crate::core::disposition::Disposition;
use crate::core::job::spec::DatabaseSpec;
use crate::core::redactable::{Redactable, redactable};
use crate::core::row::change::{Key, Row};
use crate::core::row::key::key_of;
use crate::core::row::layout::RowLayout;
use crate::core::row::value::Value;
use crate::core::stable_hash::hash64;
use crate::core::stream::gtid_set::GtidSet;
use crate::core::table::schema::{Column, TableName, TableSchema};
use crate::core::verify::outline;
use crate::core::verify::question::{KEYS_MAX, RowDigest, RowsAnswer, RowsQuestion};
use crate::core::verify::report::{ColumnDifference, NamedDifference, Repair, TableResult, VerifyReport};
use crate::core::verify::suspects::{DifferenceKind, RowDifference, Suspects};
use crate::flow::error::FlowError;
use crate::flow::sink::verify_feed::Applied;
use crate::mysql::error::Error;
use crate::mysql::source::chunks::key_literal;
use crate::mysql::verify::digester_pool::{DigesterPool, LentDigester};
use crate::mysql::verify::row_digest::too_many_differences;

/// Rows of a range that is digested at once: some tens of milliseconds of one server's thread.
const RANGE_ROWS: u64 = 10_000;
/// The smallest range. With fewer rows the request costs more than reading them.
const RANGE_ROWS_MIN: u64 = 250;
/// Ranges in one question: what the other site works at while an answer is on its way.
const RANGES_AT_ONCE: u64 = 16;
/// Questions about single ranges and rows that are on their way at once: the link may be long.
const ASKED_AT_ONCE: usize = 4;
/// Rows of the smaller ranges within one that differs.
const PART_ROWS: u64 = 250;
/// Rows of the intermediate parts, into which a range is divided first. Only a few are read on one side and then at once on the
/// other, so that most changes happen before or after both reads.
const LARGE_PART_ROWS: u64 = 4 * PART_ROWS;
/// A part with this many times more rows on the target than on the source is not compared row by row.
const GROWTH_MAX: u64 = 4;
/// How often rows that keep changing are compared before the comparison gives up on them.
const RECHECKS_MAX: u32 = 15;
/// Pause between two such tries. It is long enough for a busy row to have changed again.
const RECHECK_PAUSE: Duration = Duration::from_millis(50);
const APPLIED_EVERY: Duration = Duration::from_millis(10);
/// If the target takes longer than this to catch up, all ranges are compared after one wait instead of a few after each (a
/// guess).
const SHORT_WAIT: Duration = Duration::from_millis(100);
/// How long the target may need to come to where the source was.
const APPLIED_PATIENCE: Duration = Duration::from_secs(600);
/// A transaction that is still missing this long after all others were applied counts as prepared but not committed. The source
/// task reports each second.
const PREPARED_AFTER: Duration = Duration::from_secs(3);
/// How often a part with far more rows on the target is compared again, since rows may be inserted all the time.
const GROWTH_RECHECKS: u32 = 5;
/// The server knows no such column, or no such table.
const DEFINITION_GONE: [u16; 2] = [1054, 1146];
/// Rows of a table without a key that are listed at once, and how many such lists are made: each reads the whole table many times.
const BUCKET_ROWS_MAX: u64 = 4000;
const BUCKET_LISTS_MAX: usize = 4;
/// Definitions that differ are compared this often, because a schema change may be on its way.
const OUTLINE_TRIES: u32 = 3;
/// Bytes of keys in one question: they travel as numbers, four characters each.
const KEY_BYTES_MAX: u64 = 150 << 10;
/// Parts whose rows are compared at once: with all of them different, some megabytes of digests.
const PARTS_AT_ONCE: usize = 320;
/// Rows that are settled on one connection, before the report tells of them, and their bytes on each side.
const SETTLED_AT_ONCE: usize = 5000;
const SETTLED_BYTES_MAX: usize = 8 << 20;
/// Tries of a question that the source's side does not answer, and the pause between them.
const TRIES_MAX: u32 = 20;
const TRY_PAUSE: Duration = Duration::from_secs(3);

/// Asks the source's side about one table.
pub(crate) type AskSource =
    Arc<dyn Fn(Arc<TableSchema>, RowsQuestion) -> BoxFuture<'static, Result<RowsAnswer, FlowError>> + Send + Sync>;

/// Returns which transactions of the source are applied; `None` if the job does not run on this peer.
pub(crate) type AppliedNow = Arc<dyn Fn() -> Option<Applied> + Send + Sync>;

/// Returns whether the job has copied a table again, or does so now, since the comparison began: the rows of both sides need not be equal meanwhile.
pub(crate) type IsCopiedAgain = Arc<dyn Fn(TableName) -> BoxFuture<'static, Result<bool, FlowError>> + Send + Sync>;

#[derive(Clone, Debug)]
pub(crate) struct WrongRow {
    pub identity: RowIdentity,
    /// The row as the target has it. `None` if it is not there.
    pub target: Option<Row>,
    /// The row as it must be. `None` if it must not be there.
    pub source: Option<Row>,
    /// The report names it: its columns and its statement are wanted.
    pub is_named: bool,
}

/// By what a row is found again.
#[derive(Clone, Debug)]
pub(crate) enum RowIdentity {
    Key(Key),
    /// By its columns, in a table without a key.
    Alike {
        digest: String,
        /// How often it is on the source.
        source: u64,
        /// How often it is on the target.
        target: u64,
    },
}

/// What is known of a row that differs, and what came of its repair.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RowOutcome {
    /// The columns that differ, of a row that is on both sides.
    pub columns: Vec<ColumnDifference>,
    /// What makes the row right, as SQL, or why it was not written. `None` if nobody asked for it.
    pub statement: Option<String>,
    pub is_written: bool,
}

/// Says how rows of one table differ, and does with them what was asked for. Returns what came of each, in their order.
pub(crate) type SettleRows =
    Arc<dyn Fn(Arc<TableSchema>, Vec<WrongRow>, Repair) -> BoxFuture<'static, Result<Vec<RowOutcome>, FlowError>> + Send + Sync>;

pub(crate) struct VerifyArgs {
    /// The tables, in the order of the report. Those that it shows as done or left out are skipped.
    pub tables: Vec<Arc<TableSchema>>,
    pub target: DatabaseSpec,
    pub digesters: DigesterPool,
    pub ask_source: AskSource,
    pub applied: AppliedNow,
    pub is_copied_again: IsCopiedAgain,
    /// What is done with rows that differ.
    pub settle: SettleRows,
    /// What is known so far, and where it goes on.
    pub report: watch::Sender<VerifyReport>,
}

/// Compares all tables; what it finds is in the report.
///
/// # Errors
/// A database or the source's side does not answer, or the job has ended. The report tells how far it came.
pub(crate) async fn run(args: VerifyArgs) -> Result<(), FlowError> {
    for at in 0..args.tables.len() {
        let result = args.report.borrow().tables[at].clone();
        if result.is_done || result.left_out.is_some() {
            continue;
        }
        let mut comparison = TableComparison::open(&args, at).await?;
        match comparison.run(result.cursor).await {
            Ok(()) => {
                comparison.note(|result| (result.is_done, result.cursor) = (true, None));
                args.digesters.put(comparison.target);
            }
            // What was found before is about rows that are replaced.
            Err(_) if comparison.is_copied_again => comparison.note(|result| {
                *result = TableResult {
                    source: std::mem::take(&mut result.source),
                    target: std::mem::take(&mut result.target),
                    left_out: Some("it was copied again meanwhile".into()),
                    ..TableResult::default()
                };
            }),
            // The other tables can still be compared.
            Err(error) if error.disposition() == Disposition::Fatal => {
                let failure = match error.database_error().and_then(Error::server_code) {
                    Some(code) if DEFINITION_GONE.contains(&code) => {
                        redactable!("it was altered or dropped meanwhile, compare it again ({})", error.message())
                    }
                    _ => error.message(),
                };
                comparison.note(|result| result.failure = Some(failure));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Compares single rows of one table; what differs is in the report.
///
/// # Errors
/// As `run`.
pub(crate) async fn compare_keys(args: &VerifyArgs, at: usize, keys: Vec<Key>) -> Result<(), FlowError> {
    let mut comparison = TableComparison::open(args, at).await?;
    comparison
        .compare_rows(in_batches(keys).into_iter().map(RowsQuestion::Keys).collect())
        .await?;
    args.digesters.put(comparison.target);
    Ok(())
}

/// A range that is still to be compared in parts.
struct OpenRange {
    low: Option<Key>,
    high: Option<Key>,
    part_rows: u64,
    /// How often it had far more rows on the target than the source's side counted.
    rechecks: u32,
}

struct TableComparison<'a> {
    args: &'a VerifyArgs,
    at: usize,
    table: Arc<TableSchema>,
    target: LentDigester,
    started: Instant,
    rows: u64,
    /// How long the target took the last time to come to where the source was.
    waited: Duration,
    /// The comparison ended because the job copies the table again.
    is_copied_again: bool,
}

/// Parts of ranges that differ.
#[derive(Default)]
struct DifferingParts {
    /// Small ones, to be compared row by row.
    small: Vec<RowsQuestion>,
    /// Those that are to be divided.
    large: Vec<OpenRange>,
}

impl<'a> TableComparison<'a> {
    async fn open(args: &'a VerifyArgs, at: usize) -> Result<Self, FlowError> {
        let table = args.tables[at].clone();
        Ok(Self {
            target: args.digesters.lend(&args.target, &table.on_target()).await?,
            args,
            at,
            table,
            started: Instant::now(),
            rows: 0,
            waited: Duration::ZERO,
            is_copied_again: false,
        })
    }

    async fn run(&mut self, cursor: Option<Key>) -> Result<(), FlowError> {
        let order = self.args.report.borrow().order.clone();
        if !self.compare_definitions().await? || order.definitions_only {
            return Ok(());
        }
        let one_of = order.one_of.max(1);
        // With a rate limit, one request covers a second's worth of rows in a few small ranges, because users notice a burst.
        let (range_rows, ranges) = match order.rows_per_s {
            0 => (RANGE_ROWS, RANGES_AT_ONCE),
            rate => (
                (rate / 4).clamp(RANGE_ROWS_MIN, RANGE_ROWS),
                (rate / RANGE_ROWS).clamp(4, RANGES_AT_ONCE),
            ),
        };
        let rounds = (ranges / one_of).max(1);
        // Another sample each time.
        let first = hash64(&[self.args.report.borrow().started_at.as_bytes()]) % one_of;
        let question = |low| RowsQuestion::Ranges {
            low,
            high: None,
            rows: range_rows,
            ranges: u32::try_from(one_of * rounds).unwrap_or(u32::MAX),
            one_of,
            first,
        };
        let mut low = cursor;
        let mut asked = VecDeque::from([self.ask_ahead(question(low.clone()))]);
        while let Some(answer) = asked.pop_front() {
            let answer = answer.await?;
            let next = answer.ranges.last().and_then(|range| range.high.clone());
            // The source's side goes on while the target digests the same ranges, unless there is a pause behind them.
            if let Some(next) = next.clone().filter(|_| order.rows_per_s == 0) {
                asked.push_back(self.ask_ahead(question(Some(next))));
            }
            let (mut rows, mut differing) = (0, Vec::new());
            for range in answer.ranges {
                if let Some(expected) = &range.digest {
                    rows += expected.rows;
                    if self.target.digester().range(low.as_ref(), range.high.as_ref()).await? != *expected {
                        differing.push(OpenRange {
                            low: low.clone(),
                            high: range.high.clone(),
                            part_rows: LARGE_PART_ROWS,
                            rechecks: 0,
                        });
                    }
                }
                low = range.high;
            }
            match self.table.key {
                None if !differing.is_empty() => self.compare_buckets(rows).await?,
                _ => self.compare_ranges(differing).await?,
            }
            self.rows += rows;
            self.note(|result| {
                result.rows += rows;
                result.cursor.clone_from(&low);
            });
            self.keep_rate(order.rows_per_s).await;
            if let Some(next) = next.filter(|_| order.rows_per_s > 0) {
                asked.push_back(self.ask_ahead(question(Some(next))));
            }
        }
        Ok(())
    }

    /// Returns whether the table exists on the target.
    async fn compare_definitions(&mut self) -> Result<bool, FlowError> {
        let mut tries = 0;
        loop {
            tries += 1;
            let source = self.ask(RowsQuestion::Outline).await?;
            if tries > 1 {
                self.await_applied(&source.executed).await?;
            }
            let target = self
                .target
                .digester()
                .answer(&RowsQuestion::Outline)
                .await?
                .outline
                .unwrap_or_default();
            let found = outline::compare(&self.table, &source.outline.unwrap_or_default(), &target);
            if !found.differences.is_empty() {
                self.refuse_copied_again().await?;
            }
            if found.differences.is_empty() || tries == OUTLINE_TRIES {
                self.args.report.send_modify(|report| report.set_definition(self.at, found));
                return Ok(!target.parts.is_empty());
            }
        }
    }

    /// Compares a table without a key bucket by bucket. Writes disturb only some buckets at a time, so each is seen equal at some
    /// moment unless it really differs.
    async fn compare_buckets(&mut self, rows: u64) -> Result<(), FlowError> {
        let buckets = Vec::from_iter(
            self.prove(vec![RowsQuestion::Buckets])
                .await?
                .into_iter()
                .filter_map(|found| found.key),
        );
        let at_once = (BUCKET_ROWS_MAX * 4096 / rows.max(1)).max(1) as usize;
        if buckets.len().div_ceil(at_once) > BUCKET_LISTS_MAX {
            self.refuse_copied_again().await?;
            return Err(too_many_differences(&self.table).into());
        }
        for some in buckets.chunks(at_once) {
            self.compare_rows(vec![RowsQuestion::InBuckets(some.to_vec())]).await?;
        }
        Ok(())
    }

    fn add(&self, difference: NamedDifference) {
        self.args.report.send_modify(|report| report.add(self.at, difference));
    }

    fn note(&self, change: impl FnOnce(&mut TableResult)) {
        self.args.report.send_modify(|report| change(&mut report.tables[self.at]));
    }

    async fn keep_rate(&self, rows_per_s: u64) {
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
                PART_ROWS => ASKED_AT_ONCE.min(open.len()),
                _ => 1,
            };
            let later = open.split_off(at_once);
            let parts = self.compare_parts(open).await?;
            small.extend(parts.small);
            open = later;
            open.extend(parts.large);
        }
        for some in small.chunks(PARTS_AT_ONCE) {
            self.compare_rows(some.to_vec()).await?;
        }
        Ok(())
    }

    async fn compare_parts(&mut self, ranges: Vec<OpenRange>) -> Result<DifferingParts, FlowError> {
        let parts = |range: &OpenRange| RowsQuestion::Ranges {
            low: range.low.clone(),
            high: range.high.clone(),
            rows: range.part_rows,
            ranges: u32::MAX,
            one_of: 1,
            first: 0,
        };
        let answers = self.ask_all(ranges.iter().map(parts).collect()).await?;
        self.await_applied(&executed(&answers)).await?;
        let mut parts = DifferingParts::default();
        for (range, answer) in ranges.into_iter().zip(answers) {
            let mut low = range.low;
            for part in answer.ranges {
                let expected = part.digest.unwrap_or_default();
                let found = self.target.digester().range(low.as_ref(), part.high.as_ref()).await?;
                let (before, high) = (std::mem::replace(&mut low, part.high.clone()), part.high);
                if found == expected {
                    continue;
                }
                let has_grown = found.rows > GROWTH_MAX * range.part_rows;
                if !has_grown && range.part_rows == PART_ROWS {
                    parts.small.push(RowsQuestion::Rows { low: before, high });
                } else if !has_grown || range.rechecks < GROWTH_RECHECKS {
                    parts.large.push(OpenRange {
                        low: before,
                        high,
                        part_rows: PART_ROWS,
                        rechecks: range.rechecks + u32::from(has_grown),
                    });
                } else {
                    self.refuse_copied_again().await?;
                    self.add(NamedDifference {
                        key: before.map_or_else(String::new, |key| format!("behind {}", key_text(&self.table, &key))),
                        kind: DifferenceKind::Extra,
                        rows: found.rows.saturating_sub(expected.rows),
                        statement: None,
                        columns: Vec::new(),
                    });
                }
            }
        }
        Ok(parts)
    }

    /// Asks both sides until each row or bucket that differs is proven to, or not.
    async fn prove(&mut self, ranges: Vec<RowsQuestion>) -> Result<Vec<RowDifference>, FlowError> {
        let source = self.ask_all(ranges.clone()).await?;
        self.await_applied(&executed(&source)).await?;
        let mut suspects = Suspects::default();
        for (range, source) in ranges.iter().zip(source) {
            suspects.add(&source.rows, &self.target.digester().answer(range).await?.rows);
        }
        for _ in 0..RECHECKS_MAX {
            if suspects.is_settled() {
                break;
            }
            sleep(RECHECK_PAUSE).await;
            let (source, executed) = self.source_rows(self.rechecks(&suspects, &ranges)).await?;
            suspects.observe_source(&source);
            self.await_applied(&executed).await?;
            let target = self.target_rows(self.rechecks(&suspects, &ranges)).await?;
            suspects.observe_target(&target);
        }
        self.note(|result| result.unsettled += suspects.open());
        Ok(suspects.into_differences())
    }

    /// Returns the questions that show the suspects again.
    fn rechecks(&self, suspects: &Suspects, first: &[RowsQuestion]) -> Vec<RowsQuestion> {
        match self.table.key {
            None if !suspects.is_settled() => first.to_vec(),
            _ => in_batches(suspects.keys()).into_iter().map(RowsQuestion::Keys).collect(),
        }
    }

    async fn compare_rows(&mut self, ranges: Vec<RowsQuestion>) -> Result<(), FlowError> {
        let mut differences = self.prove(ranges).await?;
        // Extra rows go first, because one may hold the unique value of a missing row.
        differences.sort_by_key(|found| found.kind != DifferenceKind::Extra);
        let mut rest = &differences[..];
        while !rest.is_empty() {
            let settled = self.settle(&rest[..rest.len().min(SETTLED_AT_ONCE)]).await?;
            rest = &rest[settled..];
        }
        Ok(())
    }

    /// Reports and counts rows that differ, and repairs them if asked to. Returns how many it handled, which may be fewer than
    /// all if the rows are large.
    async fn settle(&mut self, differences: &[RowDifference]) -> Result<usize, FlowError> {
        let (repair, room) = {
            let report = self.args.report.borrow();
            (report.order.repair, report.room(self.at))
        };
        // Of those that are only counted nobody needs the columns.
        let outcomes = match repair {
            Repair::No if room == 0 => vec![Some(RowOutcome::default()); differences.len()],
            Repair::No => self.outcomes(&differences[..differences.len().min(KEYS_MAX)], repair).await?,
            Repair::Dry | Repair::Apply => self.outcomes(differences, repair).await?,
        };
        self.refuse_copied_again().await?;
        let settled = outcomes.len();
        for (found, outcome) in differences.iter().zip(outcomes) {
            let Some(outcome) = outcome else { continue };
            let is_there = !outcome.columns.is_empty();
            self.note(|result| result.repaired += if outcome.is_written { found.count } else { 0 });
            self.add(NamedDifference {
                key: found.key.as_ref().map_or_else(String::new, |key| key_text(&self.table, key)),
                kind: if is_there { DifferenceKind::Different } else { found.kind },
                rows: found.count,
                statement: outcome.statement.filter(|sql| !sql.is_empty()),
                columns: outcome.columns,
            });
        }
        Ok(settled)
    }

    /// Ends the comparison if the job copies the table again, because differences mean nothing then.
    async fn refuse_copied_again(&mut self) -> Result<(), FlowError> {
        self.is_copied_again = (self.args.is_copied_again)(self.table.name.clone()).await?;
        match self.is_copied_again {
            true => Err(FlowError::Ended {
                while_: "both sides were compared: the table is copied again",
            }),
            false => Ok(()),
        }
    }

    /// Returns the outcome of each difference, or at least of the first. An entry is `None` if another difference covers the same
    /// row: `a` on the source and `A` on the target are one key to the server.
    async fn outcomes(&mut self, differences: &[RowDifference], repair: Repair) -> Result<Vec<Option<RowOutcome>>, FlowError> {
        let (rows, executed) = if self.table.key.is_some() {
            self.wrong_rows(differences).await?
        } else {
            self.wrong_counts(differences).await?
        };
        if repair != Repair::No {
            self.await_applied(&executed).await?;
        }
        let room = self.args.report.borrow().room(self.at);
        let known = rows.iter().filter_map(|row| row.as_ref().ok().cloned());
        let known = known.enumerate().map(|(at, row)| WrongRow {
            is_named: at < room,
            ..row
        });
        let known = known.collect();
        let mut outcomes = (self.args.settle)(self.table.clone(), known, repair).await?.into_iter();
        let outcome = |row: Result<WrongRow, Unsettled>| match row {
            Ok(_) => Some(outcomes.next().unwrap_or_default()),
            Err(Unsettled::OtherHalf) => None,
            Err(Unsettled::Unreadable(reason)) => Some(RowOutcome {
                statement: (repair != Repair::No).then(|| format!("-- not written: {reason}")),
                ..RowOutcome::default()
            }),
        };
        Ok(rows.into_iter().map(outcome).collect())
    }

    /// The rows themselves, or why they cannot be had, and what the source had executed when it was asked.
    async fn wrong_rows(&mut self, differences: &[RowDifference]) -> Result<WrongRows, FlowError> {
        let keys: Vec<Key> = differences.iter().filter_map(|found| found.key.clone()).collect();
        // The target is read first, so that a later write of the job is not mistaken for the row's old state.
        let (target, _) = self.contents(Side::Target, &keys).await?;
        let (source, executed) = self.contents(Side::Source, &keys[..target.len()]).await?;
        let on_target = self.table.on_target().into_owned();
        let layout = RowLayout::new(&on_target);
        let row = |((found, target), source): ((&RowDifference, FoundRow), FoundRow)| {
            let (target, source) = (target.map_err(Unsettled::Unreadable)?, source.map_err(Unsettled::Unreadable)?);
            let has_other_key = |row: &Row| key_of(&on_target, &layout, row).is_ok_and(|key| key != found.key);
            if found.kind == DifferenceKind::Extra && source.as_ref().is_some_and(has_other_key) {
                return Err(Unsettled::OtherHalf);
            }
            Ok(WrongRow {
                identity: RowIdentity::Key(found.key.clone().unwrap_or(Key(Vec::new()))),
                target,
                source,
                is_named: false,
            })
        };
        Ok((differences.iter().zip(target).zip(source).map(row).collect(), executed))
    }

    /// The same of a table without a key.
    async fn wrong_counts(&mut self, differences: &[RowDifference]) -> Result<WrongRows, FlowError> {
        let (mut rows, mut executed) = (Vec::with_capacity(differences.len()), GtidSet::default());
        for found in differences {
            let question = RowsQuestion::Alike(found.digest.clone());
            let target = self.target.digester().answer(&question).await?;
            let source = match self.ask(question).await {
                Err(error) if error.disposition() == Disposition::Fatal => {
                    rows.push(Err(Unsettled::Unreadable(error.message().reveal().to_owned())));
                    continue;
                }
                answer => answer?,
            };
            let count = |answer: &RowsAnswer| answer.rows.first().map_or(0, |row| row.count);
            let identity = RowIdentity::Alike {
                digest: found.digest.clone(),
                source: count(&source),
                target: count(&target),
            };
            executed = source.executed;
            rows.push(Ok(WrongRow {
                identity,
                target: rows_of(&target.contents)?.pop(),
                source: rows_of(&source.contents)?.pop(),
                is_named: false,
            }));
        }
        Ok((rows, executed))
    }

    /// The rows with these keys as one side has them; of the first keys only, if the rows are large.
    async fn contents(&mut self, side: Side, keys: &[Key]) -> Result<(Vec<FoundRow>, GtidSet), FlowError> {
        let mut found: Vec<FoundRow> = vec![Ok(None); keys.len()];
        let mut executed = GtidSet::default();
        // This is a stack: the next range is the last element.
        let mut open: Vec<Range<usize>> = (0..keys.len())
            .step_by(KEYS_MAX)
            .map(|from| from..keys.len().min(from + KEYS_MAX))
            .rev()
            .collect();
        let mut bytes = 0;
        let on_target = self.table.on_target().into_owned();
        let layout = RowLayout::new(&on_target);
        while let Some(some) = open.pop() {
            if bytes > SETTLED_BYTES_MAX {
                found.truncate(some.start.max(1));
                break;
            }
            let question = RowsQuestion::Contents(keys[some.clone()].to_vec());
            let answer = match side {
                Side::Source => self.ask(question).await,
                Side::Target => self.target.digester().answer(&question).await.map_err(FlowError::from),
            };
            let answer = match answer {
                // Too large for a message, for example: the others can be had.
                Err(error) if error.disposition() == Disposition::Fatal => {
                    if some.len() == 1 {
                        found[some.start] = Err(error.message().reveal().to_owned());
                    } else {
                        let middle = some.start + some.len() / 2;
                        open.extend([middle..some.end, some.start..middle]);
                    }
                    continue;
                }
                answer => answer?,
            };
            executed = answer.executed;
            let mut rows = rows_of(&answer.contents)?;
            bytes += rows.iter().map(|row| row.0.len()).sum::<usize>();
            if some.len() == 1 {
                found[some.start] = Ok(rows.pop());
                continue;
            }
            let mut by_key = HashMap::with_capacity(rows.len());
            for row in rows {
                let key = key_of(&on_target, &layout, &row);
                let key = key.map_err(|error| FlowError::out_of_order(error.to_string(), "a row with a key"))?;
                by_key.insert(key, row);
            }
            for at in some.clone() {
                found[at] = Ok(by_key.remove(&Some(keys[at].clone())));
            }
            if !by_key.is_empty() {
                // Their keys are equal to the server, as `a` and `A` may be, and not by their bytes.
                open.extend(some.rev().filter(|at| found[*at] == Ok(None)).map(|at| at..at + 1));
            }
        }
        Ok((found, executed))
    }

    async fn source_rows(&self, questions: Vec<RowsQuestion>) -> Result<(Vec<RowDigest>, GtidSet), FlowError> {
        let answers = self.ask_all(questions).await?;
        let executed = executed(&answers);
        Ok((answers.into_iter().flat_map(|answer| answer.rows).collect(), executed))
    }

    async fn target_rows(&mut self, questions: Vec<RowsQuestion>) -> Result<Vec<RowDigest>, FlowError> {
        let mut rows = Vec::new();
        for question in questions {
            rows.extend(self.target.digester().answer(&question).await?.rows);
        }
        Ok(rows)
    }

    async fn await_applied(&mut self, executed: &GtidSet) -> Result<(), FlowError> {
        let began = Instant::now();
        await_applied(&self.args.applied, executed).await?;
        self.waited = began.elapsed();
        Ok(())
    }

    /// Asks some questions at once; the answers come in their order.
    async fn ask_all(&self, questions: Vec<RowsQuestion>) -> Result<Vec<RowsAnswer>, FlowError> {
        let asked = stream::iter(questions).map(|question| self.ask_ahead(question));
        asked.buffered(ASKED_AT_ONCE).try_collect().await
    }

    async fn ask(&self, question: RowsQuestion) -> Result<RowsAnswer, FlowError> {
        self.ask_ahead(question).await
    }

    /// Asks the source's side, again while it does not answer. The work begins at once.
    fn ask_ahead(&self, question: RowsQuestion) -> BoxFuture<'static, Result<RowsAnswer, FlowError>> {
        let (ask, table) = (self.args.ask_source.clone(), self.table.clone());
        // Ends with whoever waits for it.
        let asking = AbortOnDropHandle::new(tokio::spawn(async move {
            let mut tries = 0;
            loop {
                tries += 1;
                match ask(table.clone(), question.clone()).await {
                    Err(error) if error.disposition() != Disposition::Fatal && tries < TRIES_MAX => sleep(TRY_PAUSE).await,
                    answer => return answer,
                }
            }
        }));
        Box::pin(async move {
            asking.await.unwrap_or_else(|error| {
                Err(FlowError::Died {
                    reason: Redactable::sensitive(error.to_string()),
                })
            })
        })
    }
}

/// What the source had executed when the last of some questions was answered.
fn executed(answers: &[RowsAnswer]) -> GtidSet {
    let mut executed = GtidSet::default();
    answers.iter().for_each(|answer| executed.union(&answer.executed));
    executed
}

/// A row as a side has it, `None` if it is not there; or why it cannot be had.
type FoundRow = Result<Option<Row>, String>;

/// Rows that differ, and what the source had executed when it was asked for them.
type WrongRows = (Vec<Result<WrongRow, Unsettled>>, GtidSet);

/// Why nothing is done with a row that differs.
enum Unsettled {
    /// It cannot be had from one side.
    Unreadable(String),
    /// It is on the other side under a key that is equal to the server, and that row is dealt with.
    OtherHalf,
}

#[derive(Clone, Copy)]
enum Side {
    Source,
    Target,
}

/// Rows as an answer holds them.
///
/// # Errors
/// They are no hex.
pub(crate) fn rows_of(contents: &[String]) -> Result<Vec<Row>, FlowError> {
    let row = |hex: &String| HEXLOWER.decode(hex.as_bytes()).map(|bytes| Row(bytes.into()));
    let rows = contents.iter().map(row).collect::<Result<_, _>>();
    rows.map_err(|error| FlowError::out_of_order(error.to_string(), "rows in hex"))
}

/// Keys in lots that fit a question.
fn in_batches(keys: Vec<Key>) -> Vec<Vec<Key>> {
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

/// `id=7, name='x'`.
pub(crate) fn key_text(table: &TableSchema, key: &Key) -> String {
    let columns = table.key.iter().flat_map(|key| &key.columns).map(|at| &table.columns[*at]);
    let one = |(column, bytes): (&Column, &Vec<u8>)| {
        let text = match Value::decode(&column.kind, bytes) {
            Ok(Value::Text(text)) => std::str::from_utf8(text).ok().map(|text| format!("'{text}'")),
            _ => None,
        };
        let literal = || {
            let literal = key_literal::literal(&table.name, column, bytes).unwrap_or_default();
            // Its collation matters to the server alone.
            literal.split(" COLLATE ").next().unwrap_or_default().to_owned()
        };
        format!("{}={}", column.name, text.unwrap_or_else(literal))
    };
    columns.zip(&key.0).map(one).collect::<Vec<_>>().join(", ")
}

/// Waits until the target has everything that the source had executed. A prepared XA transaction counts as executed but is
/// applied only at its commit. So a transaction that stays missing while all around it are applied has no visible rows, and
/// is not waited for.
pub(crate) async fn await_applied(applied_now: &AppliedNow, executed: &GtidSet) -> Result<(), FlowError> {
    let began = Instant::now();
    let (mut missing, mut since) = (GtidSet::default(), Instant::now());
    loop {
        let Some(applied) = applied_now() else {
            return Err(FlowError::Ended {
                while_: "both sides were compared: the job does not run here any more",
            });
        };
        let left = executed.subtract(&applied.executed);
        if left != missing {
            (missing, since) = (left, Instant::now());
        }
        if missing.is_empty() || applied.is_final || applied.is_caught_up && since.elapsed() >= PREPARED_AFTER {
            return Ok(());
        }
        if began.elapsed() >= APPLIED_PATIENCE {
            return Err(FlowError::Silent { limit: APPLIED_PATIENCE });
        }
        sleep(APPLIED_EVERY).await;
    }
}
