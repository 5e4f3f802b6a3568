//! Compares a job's tables in turn, and its small ones in batches.

use std::sync::Arc;

use futures_util::future::{self, BoxFuture, FutureExt};
use futures_util::stream::{self, StreamExt, TryStreamExt};
use itertools::Itertools;
use peer_flow::error::FlowError;
use peer_replication::diagnostic::{Disposition, ErrorCode};
use peer_replication::redactable;
use peer_replication::verify::{DigestedTable, RowsRequest, RowsResponse, TableResult, outline};
use peer_schema::row::Key;
use peer_schema::table::{OwnedPart, SourceTable};

use crate::error::Error;
use crate::verify::compared_table::ComparedTable;
use crate::verify::comparison::args::VerifyArgs;
use crate::verify::comparison::ranges::{CONCURRENT_TABLES, RANGE_ROWS, RANGES_PER_BATCH, TableComparison, in_batches};

/// Small tables that are compared with one request.
const TABLES_PER_SUMMARY: usize = 32;
/// Error codes for an unknown column and an unknown table.
const DEFINITION_GONE: [u16; 2] = [1054, 1146];

/// Compares all tables, and records the results in the report.
///
/// # Errors
/// A database or the source's peer does not respond, or the job has ended. The report shows how far the comparison got.
pub fn run(args: VerifyArgs) -> BoxFuture<'static, Result<(), FlowError>> {
    Box::pin(async move {
        let is_of_copy = args.report.borrow().order.copy_run.is_some();
        let at_once = if is_of_copy { CONCURRENT_TABLES } else { 1 };
        let batches = args.small_tables.chunks(TABLES_PER_SUMMARY).map(<[usize]>::to_vec);
        let others = (0..args.tables.len()).filter(|at| args.small_tables.binary_search(at).is_err());
        // Keep the order in which the tables are copied.
        let batches: Vec<Vec<usize>> = batches.chain(others.map(|at| vec![at])).sorted().collect();
        let batches = stream::iter(batches).map(Ok);
        batches
            .try_for_each_concurrent(at_once, |batch| compare_batch(&args, batch))
            .await?;
        if let Some(export) = &args.export {
            export.flush().await?;
        }
        Ok(())
    })
}

async fn compare_batch(args: &VerifyArgs, batch: Vec<usize>) -> Result<(), FlowError> {
    if batch.len() > 1 {
        confirm_equal(args, &batch).await;
    }
    for at in batch {
        compare_table(args, at).await?;
    }
    Ok(())
}

/// Compares the tables with one request to each side, and marks those as done that have equal definitions and digests. An error is
/// ignored here, because `compare_table` then compares the remaining tables and reports it.
async fn confirm_equal(args: &VerifyArgs, batch: &[usize]) {
    let tables: Vec<SourceTable> = batch.iter().map(|at| SourceTable::clone(&args.tables[*at])).collect();
    let whole = |table: &SourceTable| {
        ComparedTable::Target(OwnedPart {
            table: table.on_target(),
            filter: None,
        })
    };
    let on_target: Vec<ComparedTable> = tables.iter().map(whole).collect();
    let source = (args.query_source)(args.tables[batch[0]].clone().into(), RowsRequest::Summaries(tables));
    let target = async {
        if let Some(await_copy) = &args.await_copy {
            future::join_all(batch.iter().map(|at| await_copy(args.tables[*at].name.clone()))).await;
        }
        args.digesters.summarize(&args.target, &on_target).await
    };
    let (Ok(source), Ok(target)) = tokio::join!(source, target) else {
        return;
    };
    for ((at, source), target) in batch.iter().zip(source.summaries).zip(target) {
        let table = &args.tables[*at];
        let Some(digest) = source.digest.filter(|digest| Some(digest) == target.digest.as_ref()) else {
            continue;
        };
        let are_readable = source.outline.definition.is_some() && target.outline.definition.is_some();
        let found = outline::compare(table, &source.outline, &target.outline);
        if !are_readable || !found.differences.is_empty() || !outline::unapplied_changes(table, &source.outline).is_empty() {
            continue;
        }
        args.report.send_modify(|report| {
            report.set_definition(*at, found);
            let result = &mut report.tables[*at];
            result.rows = digest.rows;
            result.cursor = None;
            result.is_done = true;
        });
    }
}

async fn compare_table(args: &VerifyArgs, at: usize) -> Result<(), FlowError> {
    let result = args.report.borrow().tables[at].clone();
    if result.is_done || result.left_out.is_some() {
        return Ok(());
    }
    let early = digest_source_during_copy(args, &args.tables[at]).await;
    let mut comparison = TableComparison::open(args, at).await?;
    match comparison.run(result.cursor, early).await {
        Ok(()) => {
            comparison.update_result(|result| (result.is_done, result.cursor) = (true, None));
            args.digesters.release(comparison.target);
        }
        // Discard the earlier findings, because the table is being copied again and its rows are being replaced.
        Err(_) if comparison.is_copied_again => comparison.update_result(|result| {
            *result = TableResult {
                source: std::mem::take(&mut result.source),
                target: std::mem::take(&mut result.target),
                left_out: Some("the table was copied again during the comparison".into()),
                ..TableResult::default()
            };
        }),
        // The other tables can still be compared.
        Err(error) if error.disposition() == Disposition::Fatal || error.code() == ErrorCode::MissingPrivilege => {
            let failure = match error.database_error().and_then(Error::server_code) {
                Some(code) if DEFINITION_GONE.contains(&code) => {
                    redactable!(
                        "the table was altered or dropped during the comparison; verify it again \
                            ({})",
                        error.message()
                    )
                }
                _ => error.message(),
            };
            comparison.update_result(|result| result.failure = Some(failure));
        }
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Waits for the table's copy, and returns the source's first ranges, which are digested meanwhile.
async fn digest_source_during_copy(args: &VerifyArgs, table: &Arc<SourceTable>) -> Vec<RowsResponse> {
    let mut answers = Vec::new();
    let Some(await_copy) = &args.await_copy else { return answers };
    let mut copied = await_copy(table.name.clone());
    let mut next = Some(None);
    while (&mut copied).now_or_never().is_none() {
        let Some(low) = next.take() else {
            copied.await;
            break;
        };
        let question = RowsRequest::Ranges {
            low,
            high: None,
            rows: RANGE_ROWS,
            ranges: RANGES_PER_BATCH as u32,
            one_of: 1,
            first: 0,
        };
        // After an error, the comparison repeats the request.
        let digested = DigestedTable {
            table: table.clone(),
            options: args.digest_options(),
        };
        if let Ok(answer) = (args.query_source)(digested, question).await {
            next = answer.ranges.last().and_then(|range| range.high.clone()).map(Some);
            answers.push(answer);
        }
    }
    answers
}

/// Compares the rows with the given keys in one table, and records differences in the report.
///
/// # Errors
/// Same as `run`.
pub fn compare_keys(args: &VerifyArgs, at: usize, keys: Vec<Key>) -> BoxFuture<'_, Result<(), FlowError>> {
    Box::pin(async move {
        let mut comparison = TableComparison::open(args, at).await?;
        comparison
            .compare_rows(in_batches(keys).into_iter().map(RowsRequest::Keys).collect())
            .await?;
        args.digesters.release(comparison.target);
        Ok(())
    })
}
