//! The failures stored in a job's record: the cause of a `failed` hold and, if the job limits its moves, each move between peers.
//!
//! Written through `job_table::operations` and merged by `job_table::merge`. Each peer sees only its own attempts, so moves are
//! counted in the shared record. The count is approximate. Peers miss each other's moves if they give up at the same moment or
//! are separated by a partition, and each peer measures the time window with its own wall clock.

use peer_replication::diagnostic::{Action, Diagnostic};
use peer_replication::ids::{Incarnation, NodeId};
use peer_replication::job::ErrorReport;
use peer_replication::job::RESCHEDULE_ATTEMPTS_MAX;
use peer_replication::serialization::Extra;
use serde::{Deserialize, Serialize};

/// Maximum number of moves stored per job, at about 400 bytes each. `reschedule.attempts` in a job file may be at most half this
/// number.
/// It is twice what a job may allow, which leaves room for moves that were recorded under an earlier version of the job.
pub const MOVES_MAX: usize = 2 * RESCHEDULE_ATTEMPTS_MAX;
/// Maximum length, in characters, of each error text in a record. The hold's `reason` has the full text.
const TEXT_CHARS_MAX: usize = 1000;
const REASON_CHARS_MAX: usize = 200;

/// Records that a peer gave up the sink so that another peer can try.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Move {
    /// The run of the job that this move counts against.
    #[serde(flatten)]
    pub run: RunId,
    pub peer: NodeId,
    /// Time of the move by that peer's wall clock, in milliseconds since 1970.
    pub at_ms: u64,
    /// Code and redacted text of the error.
    pub reason: String,
    #[serde(flatten)]
    pub extra: Extra,
}

/// Identifies one run of a job. Failures are counted separately for each run.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RunId {
    pub incarnation: Incarnation,
    /// Number of restarts that operators had requested.
    pub restart: u64,
    /// Hash of the effective spec, covering only the fields that require a task restart when they change.
    pub work: String,
}

/// The `reason` of the hold that pauses a job at a conflict.
pub(crate) const CONFLICT_REASON: &str = "conflict";

/// The `reason` of the hold that pauses a job before a schema change.
pub(crate) const SCHEMA_CHANGE_REASON: &str = "schema change";

/// The error that failed a job, and the run in which it occurred.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Cause {
    #[serde(flatten)]
    pub run: RunId,
    /// Version of the spec that was running, for display.
    pub version: u64,
    /// Number of moves that counted against the limit at the time of the failure.
    pub moves: u32,
    /// The last error, with only its first diagnostic, abridged.
    pub error: ErrorReport,
    #[serde(flatten)]
    pub extra: Extra,
}

impl Cause {
    pub fn new(run: RunId, version: u64, moves: u32, error: &ErrorReport) -> Self {
        let error = ErrorReport {
            diagnostics: abridged(error.diagnostics.primary().clone()).into(),
            ..error.clone()
        };
        Self {
            run,
            version,
            moves,
            error,
            extra: Extra::default(),
        }
    }
}

impl Move {
    pub fn new(run: RunId, peer: NodeId, at_ms: u64, reason: &str) -> Self {
        Self {
            run,
            peer,
            at_ms,
            reason: truncate(reason, REASON_CHARS_MAX),
            extra: Extra::default(),
        }
    }
}

fn abridged(mut diagnostic: Diagnostic) -> Diagnostic {
    let shorten = |text: &str| truncate(text, TEXT_CHARS_MAX);
    diagnostic.object = shorten(&diagnostic.object);
    diagnostic.found = diagnostic.found.map(shorten);
    diagnostic.expected = shorten(&diagnostic.expected);
    diagnostic.detail = diagnostic.detail.map(shorten);
    // Half a statement must not be recommended.
    if diagnostic.fix.sentence().reveal().len() > TEXT_CHARS_MAX {
        let remedy = diagnostic.fix.remedy().map(Action::from).unwrap_or_default();
        diagnostic.fix = Action::manual("apply the fixes that `peer check` prints for the job").then(remedy);
    }
    diagnostic
}

fn truncate(text: &str, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        None => text.to_owned(),
        Some((end, _)) => format!("{}…", &text[..end]),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use peer_replication::diagnostic::ErrorCode;
    use peer_replication::job::{Policy, ReschedulePolicy};
    use proptest::prelude::*;

    use super::*;
    use crate::job_table::merge::{current_run, merge_moves, moves_of};
    use crate::job_table::operations;
    use crate::job_table::record::JobRecord;
    use crate::ownership::retry::{Retry, RetryAction};

    fn run(restart: u64) -> RunId {
        RunId {
            incarnation: Incarnation(1),
            restart,
            work: "w".into(),
        }
    }

    fn recorded_move(peer: u8, at_ms: u64, restart: u64) -> Move {
        Move::new(run(restart), NodeId(peer.to_string()), at_ms, "no")
    }

    fn some_moves() -> impl Strategy<Value = Vec<Move>> {
        prop::collection::vec(
            (0u8..4, 0u64..60, 0u64..2).prop_map(|(peer, at, restart)| recorded_move(peer, at, restart)),
            0..40,
        )
        .prop_map(|moves| merge_moves(&moves, &[]))
    }

    proptest! {
        #[test]
        fn moves_merge_without_duplicates(
            a in some_moves(), b in some_moves(), c in some_moves()
        ) {
            let left = merge_moves(&merge_moves(&a, &b), &c);
            prop_assert_eq!(&left, &merge_moves(&a, &merge_moves(&c, &b)));
            prop_assert_eq!(&left, &merge_moves(&left, &b));
            prop_assert!(left.len() <= MOVES_MAX);
        }
    }

    #[test]
    fn only_recent_moves_of_current_run_count() {
        let record = JobRecord {
            moves: vec![
                recorded_move(1, 10_000, 0),
                recorded_move(2, 9_000, 0),
                recorded_move(1, 8_000, 1),
                recorded_move(1, 1_000, 0),
            ],
            ..JobRecord::default()
        };
        let count = |now_ms, restart| moves_of(&record, &run(restart), now_ms, Duration::from_secs(5));
        assert_eq!((count(10_000, 0), count(10_000, 1), count(14_500, 0)), (2, 1, 1));
        assert_eq!(count(0, 0), 3, "a clock that is behind counts what it sees");
    }

    /// Generates retryable failures. Each names the failing peer, and whether that peer knows all moves or only its own.
    fn failures() -> impl Strategy<Value = Vec<(usize, bool)>> {
        prop::collection::vec((0usize..4, any::<bool>()), 1..60)
    }

    /// Replays failures until a peer fails the job. Returns the number of moves, and whether the job failed.
    fn play(failures: &[(usize, bool)], attempts: u32, is_connected: bool) -> (usize, bool) {
        let policy = Policy {
            reschedule: ReschedulePolicy {
                attempts: Some(attempts),
                ..ReschedulePolicy::default()
            },
            ..Policy::default()
        };
        let base = JobRecord {
            incarnation: Incarnation(1),
            ..JobRecord::default()
        };
        let mut peers = vec![(base, Retry::default()); 4];
        let all_moves = |peers: &[(JobRecord, Retry)]| {
            let all = peers.iter().map(|(record, _)| record.moves.clone());
            all.reduce(|a, b| merge_moves(&a, &b)).unwrap_or_default()
        };
        for (n, (at, hears)) in failures.iter().enumerate() {
            let now_ms = 1_000 + n as u64;
            if is_connected || *hears {
                peers[*at].0.moves = all_moves(&peers);
            }
            let (record, retry) = &mut peers[*at];
            let interval = Duration::from_millis(policy.reschedule.interval_ms);
            retry.set_policy(policy, moves_of(record, &run(0), now_ms, interval));
            match retry.record_failure(false, Duration::from_millis(now_ms), 0) {
                RetryAction::Move(_) => {
                    *record = operations::record_move(record, Move::new(run(0), NodeId(at.to_string()), now_ms, "no"))
                }
                RetryAction::Fail => return (all_moves(&peers).len(), true),
                RetryAction::Again(_) => unreachable!("nothing here is tried again on its peer"),
            }
        }
        (all_moves(&peers).len(), false)
    }

    proptest! {
        #[test]
        fn job_fails_when_move_limit_is_exceeded(list in failures(), attempts in 0u32..8) {
            let (moves, is_failed) = play(&list, attempts, true);
            prop_assert_eq!((moves, is_failed), (list.len().min(attempts as usize), list.len() > attempts as usize));
        }

        #[test]
        fn partitioned_peers_each_respect_move_limit(list in failures(), attempts in 0u32..8) {
            let (moves, is_failed) = play(&list, attempts, false);
            prop_assert!(moves <= 4 * attempts as usize);
            prop_assert!(is_failed || list.len() <= 4 * attempts as usize);
            prop_assert!(!is_failed || moves >= attempts as usize, "{moves} moves, {attempts} allowed");
        }
    }

    #[test]
    fn move_preserves_unknown_fields() {
        let mut value = serde_json::to_value(recorded_move(1, 5, 2)).expect("writes");
        value["later"] = 7.into();
        let back: Move = serde_json::from_value(value.clone()).expect("reads");
        assert_eq!(serde_json::to_value(back).expect("writes"), value);
    }

    #[test]
    fn resume_approves_paused_schema_change() {
        let name = peer_replication::ids::JobName("orders".into());
        let spec = serde_json::json!({"name": "orders"});
        let base = changed(operations::submit(None, &name, spec, Default::default(), &mut actor(1)));
        let error = fatal(ErrorCode::DdlPaused, "ALTER TABLE");
        let cause = Cause::new(current_run(&base).expect("runs"), 1, 0, &error);
        let paused = changed(operations::fail(&base, "PEER1322 ALTER TABLE", cause, &mut actor(2)));
        let hold = paused.holds.values().next().expect("a hold");
        assert_eq!((hold.kind.as_str(), hold.reason.as_str()), ("pause", SCHEMA_CHANGE_REASON));
        let resumed = operations::release(&paused, &mut actor(3)).expect("lives");
        assert!(resumed.holds.is_empty());
        assert_eq!(resumed.restart, base.restart + 1, "the sink counts consents by restarts");
        let again = operations::release(&resumed, &mut actor(4)).expect("lives");
        assert_eq!(again.restart, resumed.restart, "nothing waited for consent");
    }

    fn fatal(code: ErrorCode, text: &str) -> ErrorReport {
        ErrorReport::fatal(code, text, "")
    }

    fn actor(next: u64) -> operations::Actor {
        operations::Actor {
            id: "a".into(),
            next,
            author: "p".into(),
            at: "t".into(),
        }
    }

    fn changed(written: Result<operations::WriteResult, operations::OperationError>) -> JobRecord {
        match written {
            Ok(operations::WriteResult::Changed(record)) => record,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn conflict_pause_is_independent_of_manual_pause() {
        let name = peer_replication::ids::JobName("orders".into());
        let spec = serde_json::json!({"name": "orders"});
        let base = changed(operations::submit(None, &name, spec, Default::default(), &mut actor(1)));
        let error = fatal(ErrorCode::RowConflict, "a row");
        let cause = Cause::new(current_run(&base).expect("runs"), 1, 0, &error);
        let kinds = |record: &JobRecord| {
            let holds = record.holds.values();
            holds
                .map(|hold| format!("{} {}", hold.kind.as_str(), hold.reason))
                .collect::<Vec<_>>()
        };
        let paused = changed(operations::fail(&base, "PEER1314 a row", cause.clone(), &mut actor(2)));
        assert_eq!(kinds(&paused), ["pause conflict"]);
        let twice = changed(operations::fail(&paused, "again", cause, &mut actor(3)));
        assert_eq!(kinds(&twice), ["pause conflict"]);
        let both = operations::hold(&twice, crate::job_table::record::HoldKind::Pause, "mine", &mut actor(4)).expect("lives");
        assert_eq!(kinds(&both), ["pause conflict", "pause mine"]);
        let restarted = operations::restart(&both, &mut actor(5)).expect("lives");
        assert_eq!(kinds(&restarted), ["pause mine"]);
        assert!(operations::release(&both, &mut actor(5)).expect("lives").holds.is_empty());
    }

    #[test]
    fn long_error_is_truncated() {
        assert_eq!(
            Move::new(run(0), NodeId::default(), 0, &"é".repeat(900))
                .reason
                .chars()
                .count(),
            201
        );
    }
}
