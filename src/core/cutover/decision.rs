//! What an order of a cut-over does on a server, given its row in `peer_meta.cutover` (docs/algorithms/cutover.md).
//!
//! A cut-over is decided once, in that row. A peer that wakes up late, or a second one on the same cut-over, therefore cannot open a
//! server that must stay closed, nor close one that is in use again. `mysql::cutover::decision` executes the changes in order, and may
//! die between any two.

use crate::core::cutover::server_order::CutoverTerms;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WriteMode {
    #[default]
    Open,
    /// Accounts with CONNECTION_ADMIN still write, and so do the routines that they define.
    ReadOnly,
    SuperReadOnly,
}

/// Who may write to a server, and whether applications may connect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct WriteAccess {
    pub mode: WriteMode,
    pub is_offline: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DecisionRow {
    /// The access before this cut-over held the writes; `None` if it has not.
    pub before: Option<WriteAccess>,
    pub is_committed: Option<bool>,
    /// Everything that follows from the decision is done.
    pub is_settled: bool,
}

/// A server as an order finds it, under a lock that excludes other orders.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ServerUnderSwitch {
    pub access: WriteAccess,
    pub row: DecisionRow,
    /// The strongest other cut-over on this server.
    pub rival: Option<Rival>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rival {
    /// It has not ended, but is not committed and holds nothing: its driver died, or it was abandoned.
    Stale,
    /// It holds the server's writes, and may still abort.
    Holding,
    /// It has switched the same job.
    Switched,
}

impl DecisionRow {
    /// Returns what the cut-over with this row is to another one, on a server with this access.
    pub(crate) fn as_rival(self, is_same_job: bool, access: WriteAccess) -> Option<Rival> {
        match self.is_committed == Some(true) {
            true if is_same_job => Some(Rival::Switched),
            _ if self.before.is_none() || self.is_settled => None,
            false if access == WriteAccess::default() => Some(Rival::Stale),
            _ => Some(Rival::Holding),
        }
    }

    /// Returns what the row means on a server that has restarted since it was created. A restart ends an undecided hold, and
    /// leaves nothing to undo: the server may have come back as a replica.
    pub(crate) fn after_restart(self, access: WriteAccess) -> Self {
        match self.before.is_some() && self.is_committed != Some(true) {
            true => Self {
                before: Some(access),
                is_committed: Some(false),
                ..self
            },
            false => self,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServerChange {
    Set(WriteAccess),
    /// Also for the server's next start.
    Persist(WriteAccess),
    /// It needs a server that is not `super_read_only`.
    Save(DecisionRow),
    /// Records the abort of every other cut-over that has neither committed nor ended.
    AbortStaleRivals,
    EnableEvents(bool),
}

impl ServerUnderSwitch {
    /// Whether the cut-over is committed; `None` if it is undecided. Only a permanent fact decides: otherwise an order that arrives late
    /// could hold the writes for a cut-over that has already ended.
    pub(crate) fn decision(self) -> Option<bool> {
        let has_lost = self.is_excluded() && self.rival == Some(Rival::Switched);
        self.row.is_committed.or(has_lost.then_some(false))
    }

    /// Whether a rival came first. This cut-over then does not even write its row, which would lift the rival's `super_read_only`.
    fn is_excluded(self) -> bool {
        self.rival > Some(Rival::Stale) && self.row.before.is_none()
    }

    /// Holds the writes, unless the cut-over is decided or somebody else has closed the server since it was checked.
    pub(crate) fn hold(self, terms: &CutoverTerms) -> Vec<ServerChange> {
        let is_demoted = terms.was_source_writable && self.row.before.is_none() && self.access.mode != WriteMode::Open;
        if self.decision().is_some() || self.is_excluded() || is_demoted || !terms.holds_writes {
            return Vec::new();
        }
        let mut plan = Plan::of(self);
        if self.row.before.is_none() {
            plan.save(|row| row.before = Some(self.access));
        }
        plan.set(WriteAccess {
            mode: WriteMode::SuperReadOnly,
            is_offline: self.access.is_offline || terms.uses_offline_mode,
        });
        plan.changes
    }

    /// Decides unless that was done, and carries the decision out. `is_drained`: the driver asks for a commit, and the target has
    /// all that the server has executed.
    pub(crate) fn decide(self, terms: &CutoverTerms, is_drained: bool) -> Vec<ServerChange> {
        if self.is_excluded() && self.row.is_committed != Some(true) {
            return Vec::new();
        }
        let is_held = self.row.before.is_some() && self.access.mode == WriteMode::SuperReadOnly;
        let may_commit = is_drained && self.rival <= Some(Rival::Stale) && (is_held || !terms.holds_writes);
        let is_committed = self.row.is_committed.unwrap_or(may_commit);
        let mode = match (is_committed, terms.holds_writes, terms.has_failback) {
            (false, ..) => self.row.before.unwrap_or(self.access).mode,
            (true, true, false) => WriteMode::SuperReadOnly,
            (true, true, true) => WriteMode::ReadOnly,
            (true, false, true) => self.access.mode.min(WriteMode::ReadOnly),
            (true, false, false) => self.access.mode,
        };
        let is_offline = match is_committed {
            true => self.access.is_offline || terms.uses_offline_mode,
            false => self.row.before.unwrap_or(self.access).is_offline,
        };
        let (mut plan, access) = (Plan::of(self), WriteAccess { mode, is_offline });
        let closes = is_committed && terms.holds_writes;
        if !self.row.is_settled {
            plan.save(|row| row.is_committed = Some(is_committed));
            let writable = WriteAccess {
                mode: mode.min(WriteMode::ReadOnly),
                ..access
            };
            if closes {
                plan.persist(writable)
            } else {
                plan.set(writable)
            }
            plan.changes.extend(is_committed.then_some(ServerChange::EnableEvents(false)));
            plan.save(|row| row.is_settled = true);
        }
        // This comes last, because it lets nobody write the row.
        if mode == WriteMode::SuperReadOnly && plan.server.access.mode == WriteMode::ReadOnly {
            if closes { plan.persist(access) } else { plan.set(access) }
        }
        plan.changes
    }

    /// Opens the target, unless that was done before.
    pub(crate) fn open(self) -> Vec<ServerChange> {
        let mut plan = Plan::of(self);
        if !self.row.is_settled {
            plan.save(|row| row.is_committed = Some(true));
            if self.access != WriteAccess::default() {
                plan.persist(WriteAccess::default());
            }
            plan.changes.push(ServerChange::EnableEvents(true));
            plan.save(|row| row.is_settled = true);
        }
        plan.changes
    }
}

struct Plan {
    server: ServerUnderSwitch,
    changes: Vec<ServerChange>,
}

impl Plan {
    fn of(server: ServerUnderSwitch) -> Self {
        let changes = Vec::from_iter((server.rival == Some(Rival::Stale)).then_some(ServerChange::AbortStaleRivals));
        Self { server, changes }
    }

    fn set(&mut self, access: WriteAccess) {
        if std::mem::replace(&mut self.server.access, access) != access {
            self.changes.push(ServerChange::Set(access));
        }
    }

    fn persist(&mut self, access: WriteAccess) {
        self.server.access = access;
        self.changes.push(ServerChange::Persist(access));
    }

    fn save(&mut self, edit: impl FnOnce(&mut DecisionRow)) {
        self.set(WriteAccess {
            mode: self.server.access.mode.min(WriteMode::ReadOnly),
            ..self.server.access
        });
        edit(&mut self.server.row);
        self.changes.push(ServerChange::Save(self.server.row));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLOSED: WriteAccess = WriteAccess {
        mode: WriteMode::SuperReadOnly,
        is_offline: false,
    };

    fn terms() -> CutoverTerms {
        CutoverTerms {
            holds_writes: true,
            was_source_writable: true,
            ..CutoverTerms::default()
        }
    }

    fn held() -> DecisionRow {
        DecisionRow {
            before: Some(WriteAccess::default()),
            ..DecisionRow::default()
        }
    }

    #[test]
    fn a_source_that_was_demoted_after_the_check_is_not_held() {
        let demoted = ServerUnderSwitch {
            access: CLOSED,
            row: DecisionRow::default(),
            rival: None,
        };
        assert_eq!(demoted.hold(&terms()), []);
    }

    #[test]
    fn an_abort_does_not_open_a_source_that_has_restarted_read_only() {
        let replica = ServerUnderSwitch {
            access: CLOSED,
            row: held().after_restart(CLOSED),
            rival: None,
        };
        let changes = replica.decide(&terms(), true);
        assert_eq!(
            (replica.decision(), changes.last()),
            (Some(false), Some(&ServerChange::Set(CLOSED)))
        );
        assert!(!changes.contains(&ServerChange::Set(WriteAccess::default())));
    }

    #[test]
    fn an_abandoned_switch_does_not_block_the_next_one() {
        let access = WriteAccess::default();
        let source = ServerUnderSwitch {
            access,
            row: DecisionRow::default(),
            rival: held().as_rival(true, access),
        };
        assert_eq!(
            source.hold(&terms()),
            [
                ServerChange::AbortStaleRivals,
                ServerChange::Save(held()),
                ServerChange::Set(CLOSED)
            ]
        );
    }
}
