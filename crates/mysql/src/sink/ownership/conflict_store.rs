//! The `conflict` table of the meta schema: conflicting rows, how they were resolved, and skipped transactions.
//!
//! `resolver` inserts a record in the transaction that applies the resolution, and `committed_progress` updates the record when its
//! source transaction is committed. Any peer that can reach the target may call `read`. Only a job's newest records are kept.
//! Records are numbered consecutively, so the highest number is the total count.

use peer_replication::apply::{CONFLICTS_KEPT, Conflict, ConflictList, RowDisplay, SourceChange};
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::ids::{JobId, Seq};
use peer_replication::job::skip::Skip;
use peer_replication::stream::TransactionId;
use peer_schema::quote;

use crate::error::Error;
use crate::session::Session;
use crate::sink::ownership::meta::{Meta, job_condition, job_values};

/// The `decision` value for a transaction that waits for an operator.
pub(super) const PAUSED: &str = "paused";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RecordedConflicts {
    pub last: u64,
    /// The uncommitted transactions that paused the job, each with its number of conflict records. An empty GTID stands for the
    /// copy.
    pub paused: Vec<(String, u64)>,
}

pub(crate) async fn recorded(session: &mut Session, meta: &Meta, job: &JobId) -> Result<RecordedConflicts, Error> {
    let table = meta.table("conflict");
    let sql = format!(
        "SELECT CAST(COALESCE(MAX(number), 0) AS UNSIGNED) FROM {table} WHERE {}",
        job_condition(job)
    );
    let last = session.first::<u64>(sql).await?;
    let sql = format!(
        "SELECT gtid, COUNT(*) FROM {table} WHERE {} AND decision = '{PAUSED}' GROUP BY gtid",
        job_condition(job)
    );
    Ok(RecordedConflicts {
        last: last.unwrap_or(0),
        paused: session.rows(sql).await?,
    })
}

/// Returns the statement that inserts a record. `seq` is the number of the commit that the record belongs to.
pub(crate) fn record_statement(meta: &Meta, job: &JobId, seq: Seq, conflict: &Conflict) -> String {
    let json = |value: serde_json::Result<String>| quote::text(&value.expect("images hold only JSON values"));
    format!(
        "INSERT INTO {} (job, incarnation, commit_seq, number, schema_name, table_name, kind, source_change, target_rows, recorded_at, \
         gtid, binlog_file, binlog_pos, row_key, decision, author, reason) \
         VALUES ({}, {seq}, {}, {}, {}, '{}', {}, {}, NOW(6), {}, {}, {}, {}, '{}', {}, {})",
        meta.table("conflict"),
        job_values(job),
        conflict.number,
        quote::text(&conflict.schema),
        quote::text(&conflict.table),
        conflict.kind,
        json(serde_json::to_string(&conflict.incoming)),
        json(serde_json::to_string(&conflict.found)),
        quote::text(&conflict.gtid),
        quote::text(&conflict.binlog_file),
        conflict.binlog_pos,
        quote::text(&conflict.key),
        conflict.decision,
        quote::text(&conflict.author),
        quote::text(&conflict.reason),
    )
}

/// Returns the statement that deletes the conflicts that paused this transaction. The retry records them again.
pub(crate) fn forget_paused_statement(meta: &Meta, job: &JobId, gtid: &str) -> String {
    format!(
        "DELETE FROM {} AND gtid = {} AND decision = '{PAUSED}'",
        meta.job_rows("conflict", job),
        quote::text(gtid)
    )
}

/// Returns the statement that deletes all but the newest records.
pub(crate) fn prune_statement(meta: &Meta, job: &JobId, last: u64, kept: u64) -> String {
    let job_rows = meta.job_rows("conflict", job);
    format!("DELETE FROM {job_rows} AND number <= {}", last.saturating_sub(kept))
}

/// Returns the statement that records that the paused transaction succeeded on retry.
pub(crate) fn resolved_statement(meta: &Meta, job: &JobId, gtid: &str) -> String {
    format!(
        "UPDATE {} SET decision = 'resolved' WHERE {} AND gtid = {} AND decision = '{PAUSED}'",
        meta.table("conflict"),
        job_condition(job),
        quote::text(gtid)
    )
}

/// Returns the statement that records that the paused transaction was skipped.
pub(crate) fn skipped_statement(meta: &Meta, job: &JobId, gtid: &str, skip: &Skip) -> String {
    format!(
        "UPDATE {} SET decision = 'skipped', recorded_at = NOW(6), author = {}, reason = {} WHERE {} AND gtid = {} AND decision = '{PAUSED}'",
        meta.table("conflict"),
        quote::text(&skip.author),
        quote::text(&skip.reason),
        job_condition(job),
        quote::text(gtid)
    )
}

/// Returns the record for a skipped transaction that had no earlier conflict.
pub(crate) fn skip_record(number: u64, gtid: &TransactionId, skip: &Skip) -> Conflict {
    Conflict {
        number,
        kind: "skip".into(),
        gtid: gtid.to_string(),
        decision: "skipped".into(),
        author: skip.author.clone(),
        reason: skip.reason.clone(),
        ..Conflict::default()
    }
}

/// The last records of a job, newest first.
pub async fn read(session: &mut Session, meta: &Meta, job: &JobId) -> Result<ConflictList, Error> {
    let table = meta.table("conflict");
    type Head = (u64, String, String, String, String, String);
    type Tail = (String, String, u64, String, String, String);
    let sql = |columns: &str| {
        format!(
            "SELECT {columns} FROM {table} WHERE {} ORDER BY commit_seq DESC, number DESC LIMIT {CONFLICTS_KEPT}",
            job_condition(job)
        )
    };
    session
        .execute("START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY")
        .await?;
    let heads: Vec<Head> = session
        .rows(sql(
            "number, DATE_FORMAT(recorded_at, '%Y-%m-%dT%H:%i:%s.%fZ'), schema_name, table_name, kind, row_key",
        ))
        .await?;
    let tails: Vec<Tail> = session
        .rows(sql("gtid, binlog_file, binlog_pos, decision, author, reason"))
        .await?;
    let images: Vec<(String, String)> = session.rows(sql("source_change, target_rows")).await?;
    session.execute("COMMIT").await?;
    let mut list = ConflictList::default();
    for ((head, tail), (incoming, found)) in heads.into_iter().zip(tails).zip(images) {
        let incoming: SourceChange = parse(session, &incoming)?;
        let found: Vec<RowDisplay> = parse(session, &found)?;
        list.conflicts.push(Conflict {
            number: head.0,
            at: head.1,
            schema: head.2,
            table: head.3,
            kind: head.4,
            key: head.5,
            gtid: tail.0,
            binlog_file: tail.1,
            binlog_pos: tail.2,
            incoming,
            found,
            decision: tail.3,
            author: tail.4,
            reason: tail.5,
        });
    }
    list.total = list.conflicts.first().map_or(0, |newest| newest.number);
    list.pruned = list.total.saturating_sub(list.conflicts.len() as u64);
    Ok(list)
}

fn parse<T: serde::de::DeserializeOwned>(session: &Session, text: &str) -> Result<T, Error> {
    serde_json::from_str(text)
        .map_err(|error| session.unexpected(Redactable::sensitive(error.to_string()), "an image as JSON in conflict"))
}
