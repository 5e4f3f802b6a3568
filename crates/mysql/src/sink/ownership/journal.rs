//! The journal of schema changes on the target. It records which change was started, and how to determine later whether it
//! completed (docs/algorithms/ddl.md).
//!
//! The journal stores a hash of a table's definition before the change, which shows whether the table was
//! altered (`peer_replication::ddl::takeover`). Hashes cannot show whether a RENAME has run, because tables that swap names may have
//! identical definitions. The same atomic statement therefore also renames a marker table.

use itertools::Itertools;
use peer_replication::ddl::takeover::{Attempt, JournalEntry};
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::ids::{JobId, Seq};
use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_schema::stable_hash::hex256;

use crate::error::Error;
use crate::schema::inspect::table_exists;
use crate::session::Session;
use crate::sink::ownership::meta::{Meta, job_condition, job_values};

/// Prefix of `after_hash` in the journal entry of a change that waits for an operator. The prefix is followed by each reason for
/// waiting and the job's restart count at that time, as in `policy=0 plan=1`.
const ASKED: &str = "asked ";
/// The value of `after_hash` in the journal entry of a change that the target refused.
const REFUSED: &str = "refused";

/// Returns the job's unfinished schema change, if any.
pub(crate) async fn pending(session: &mut Session, meta: &Meta, job: &JobId) -> Result<Option<JournalEntry>, Error> {
    let sql = format!(
        "SELECT gtid, statement, before_hash, after_hash FROM {} AND state = 'intent' ORDER BY commit_seq DESC LIMIT 1",
        meta.job_rows("ddl_journal", job)
    );
    let row: Option<(String, String, String, String)> = session.first(sql).await?;
    Ok(row.map(|(gtid, statement, before, after)| JournalEntry {
        gtid,
        statement: Redactable::sensitive(statement),
        attempt: attempt(before, after),
    }))
}

/// Decodes the two hash columns of a journal row.
fn attempt(before: String, after: String) -> Attempt {
    let parse = |word: &str| {
        let (reason, restarts) = word.split_once('=')?;
        Some((reason.parse().ok()?, restarts.parse().ok()?))
    };
    match after.strip_prefix(ASKED) {
        Some(words) => Attempt::Asked {
            reasons: words.split(' ').filter_map(parse).collect(),
            before,
        },
        None if after == REFUSED => Attempt::Refused { before },
        None => Attempt::Begun { before },
    }
}

fn hashes(attempt: &Attempt) -> (&str, String) {
    match attempt {
        Attempt::None => ("", String::new()),
        Attempt::Asked { reasons, before } => {
            let mut words = reasons.iter().map(|(reason, restarts)| format!("{reason}={restarts}"));
            (before, format!("{ASKED}{}", words.join(" ")))
        }
        Attempt::Begun { before } => (before, String::new()),
        Attempt::Refused { before } => (before, REFUSED.to_owned()),
    }
}

/// Returns the statements that replace the job's intent, to run in the transaction of commit `seq`.
pub(crate) fn intent_statements(meta: &Meta, job: &JobId, seq: Seq, entry: &JournalEntry) -> [String; 2] {
    let (before, after) = hashes(&entry.attempt);
    [
        format!("DELETE FROM {} AND state = 'intent'", meta.job_rows("ddl_journal", job)),
        format!(
            "INSERT INTO {} (job, incarnation, commit_seq, gtid, statement, state, before_hash, after_hash) \
             VALUES ({}, {seq}, {}, {}, 'intent', {}, {})",
            meta.table("ddl_journal"),
            job_values(job),
            quote::text(&entry.gtid),
            quote::text(entry.statement.reveal()),
            quote::text(before),
            quote::text(&after)
        ),
    ]
}

/// Returns the statement that records that the target has refused the job's intent.
pub(crate) fn refused_statement(meta: &Meta, job: &JobId) -> String {
    format!(
        "UPDATE {} SET after_hash = '{REFUSED}' WHERE {} AND state = 'intent'",
        meta.table("ddl_journal"),
        job_condition(job)
    )
}

/// Returns the statements that delete the job's older entries and mark its intent as done. They run in the transaction that stores the
/// new definitions.
pub(crate) fn done_statements(meta: &Meta, job: &JobId) -> [String; 2] {
    let table = meta.table("ddl_journal");
    let of_job = job_condition(job);
    [
        format!("DELETE FROM {table} WHERE {of_job} AND state = 'done'"),
        format!("UPDATE {table} SET state = 'done' WHERE {of_job}"),
    ]
}

/// The names of a job's marker table before and after a RENAME.
#[derive(Clone, Debug)]
pub(crate) struct Marker {
    meta: Meta,
    before: String,
    after: String,
}

impl Marker {
    pub(crate) fn new(meta: &Meta, job: &JobId) -> Self {
        let hash = hex256(job.to_string().as_bytes());
        let name = |state: &str| format!("ddl_{state}_{}", &hash[..24]);
        Self {
            meta: meta.clone(),
            before: name("begun"),
            after: name("renamed"),
        }
    }

    pub(crate) async fn create(&self, session: &mut Session) -> Result<(), Error> {
        self.remove(session).await?;
        let sql = format!(
            "CREATE TABLE {} (id INT PRIMARY KEY) ENGINE=InnoDB",
            self.meta.table(&self.before)
        );
        session.execute(sql).await.map(drop)
    }

    /// Returns whether the marker table has its new name, which proves that the RENAME was executed.
    pub(crate) async fn is_renamed(&self, session: &mut Session) -> Result<bool, Error> {
        table_exists(session, &TableName::new(self.meta.schema(), self.after.as_str())).await
    }

    /// Returns one atomic statement that renames the pairs and the marker.
    pub(crate) fn rename_statement(&self, pairs: &[(TableName, TableName)]) -> String {
        let pairs = pairs.iter().map(|(from, to)| (quote::table(from), quote::table(to)));
        let marker = (self.meta.table(&self.before), self.meta.table(&self.after));
        let all: Vec<String> = pairs.chain([marker]).map(|(from, to)| format!("{from} TO {to}")).collect();
        format!("RENAME TABLE {}", all.join(", "))
    }

    pub(crate) async fn remove(&self, session: &mut Session) -> Result<(), Error> {
        let before = self.meta.table(&self.before);
        let after = self.meta.table(&self.after);
        let sql = format!("DROP TABLE IF EXISTS {before}, {after}");
        session.execute(sql).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use peer_replication::ddl::takeover::ApprovalReason;

    use super::*;

    #[test]
    fn attempts_round_trip() {
        let before = || "b".to_owned();
        let asked = Attempt::Asked {
            reasons: vec![(ApprovalReason::Policy, 3), (ApprovalReason::Plan, 4)],
            before: before(),
        };
        for one in [
            Attempt::Begun { before: before() },
            asked,
            Attempt::Refused { before: before() },
        ] {
            let (before, after) = hashes(&one);
            assert_eq!(attempt(before.to_owned(), after), one);
        }
    }
}
