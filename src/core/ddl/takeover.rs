//! Whether an interrupted schema change must still be run, has completed, or has an unknown outcome (docs/algorithms/ddl.md).
//!
//! `mysql::sink::ddl::expectation` passes in the journal of earlier attempts and the table's current definition. Definitions
//! are compared by hash. Apart from the job, only an operator is expected to change the table, either to fix the cause of a
//! rejected statement or to apply the change by hand.

/// The state of the statement in the journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Attempt {
    None,
    /// The job is waiting for an operator's approval; the statement has not run.
    Asked {
        /// Number of restarts that had been requested when the job began to wait.
        restarts: u64,
        before: String,
    },
    /// The statement may have run, or may still have been running when the job's owner died.
    Begun {
        before: String,
        /// The expected definition after the statement; `None` if it could not be computed.
        after: Option<String>,
    },
    /// The target rejected the statement, so it had no effect.
    Refused {
        before: String,
    },
}

impl Attempt {
    /// Whether the journal records the intent to run the statement.
    pub(crate) fn is_begun(&self) -> bool {
        matches!(self, Self::Begun { .. })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TakeoverDecision {
    Run,
    /// The statement has run, or an operator made the change by hand.
    Done,
    /// The table matches neither the old nor the expected definition.
    Unclear,
}

/// Decides how to continue, given the journal's `attempt` and the table's current definition `now`. `has_effect` is whether that
/// definition shows the statement's effect; it matters only if the hashes are inconclusive.
pub(crate) fn verdict(attempt: &Attempt, now: &str, has_effect: bool) -> TakeoverDecision {
    match attempt {
        Attempt::None => TakeoverDecision::Run,
        Attempt::Begun { before, .. } if before == now => TakeoverDecision::Run,
        Attempt::Begun { after: Some(after), .. } if after == now => TakeoverDecision::Done,
        Attempt::Begun { .. } if has_effect => TakeoverDecision::Done,
        Attempt::Begun { .. } => TakeoverDecision::Unclear,
        Attempt::Asked { before, .. } | Attempt::Refused { before } if before != now && has_effect => TakeoverDecision::Done,
        Attempt::Asked { .. } | Attempt::Refused { .. } => TakeoverDecision::Run,
    }
}

/// Whether the hashes are inconclusive, so that `verdict` depends on `has_effect`.
pub(crate) fn needs_effect(attempt: &Attempt, now: &str) -> bool {
    verdict(attempt, now, false) != verdict(attempt, now, true)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn begun(after: Option<&str>) -> Attempt {
        Attempt::Begun {
            before: "b".into(),
            after: after.map(str::to_owned),
        }
    }

    #[test]
    fn interrupted_ddl_is_resolved_by_definition_hash() {
        for has_effect in [false, true] {
            assert_eq!(verdict(&begun(Some("a")), "b", has_effect), TakeoverDecision::Run);
            assert_eq!(verdict(&begun(Some("a")), "a", has_effect), TakeoverDecision::Done);
            // If a statement leaves the definition unchanged, it is run again, because running it twice is safer than not
            // running it at all.
            assert_eq!(verdict(&begun(Some("b")), "b", has_effect), TakeoverDecision::Run);
        }
        assert_eq!(verdict(&begun(Some("a")), "x", false), TakeoverDecision::Unclear);
        assert_eq!(verdict(&begun(None), "x", false), TakeoverDecision::Unclear);
        assert_eq!(
            verdict(&begun(None), "x", true),
            TakeoverDecision::Done,
            "with what only the target has"
        );
    }

    #[test]
    fn unstarted_ddl_runs_unless_already_applied() {
        let asked = Attempt::Asked {
            restarts: 0,
            before: "b".into(),
        };
        for attempt in [Attempt::Refused { before: "b".into() }, asked] {
            assert_eq!(
                verdict(&attempt, "x", false),
                TakeoverDecision::Run,
                "only the way was cleared"
            );
            assert_eq!(verdict(&attempt, "x", true), TakeoverDecision::Done);
            assert_eq!(verdict(&attempt, "b", true), TakeoverDecision::Run, "nobody did anything");
            assert!(needs_effect(&attempt, "x") && !needs_effect(&attempt, "b"));
        }
        assert_eq!(verdict(&Attempt::None, "x", true), TakeoverDecision::Run);
    }
}
