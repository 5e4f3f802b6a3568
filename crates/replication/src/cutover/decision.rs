//! What a cut-over command does on a server, given the server's row in `peer_meta.cutover` (docs/algorithms/cutover.md).
//!
//! A cut-over is decided exactly once, in that row. This makes a command from a delayed peer, or from a second peer that drives
//! the same cut-over, harmless. It can neither allow writes on a server that must stay read-only, nor block writes on a server
//! that is back in use. `peer_mysql::cutover::decision` executes the changes in order, and may crash between any two.

use crate::cutover::server_command::CutoverParams;
use crate::topology::WriteMode;

/// Who may write to a server, and whether applications may connect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteAccess {
    pub mode: WriteMode,
    pub is_offline: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DecisionRow {
    /// The server's write access before this cut-over blocked writes; `None` if it has not blocked them.
    pub before: Option<WriteAccess>,
    pub is_committed: Option<bool>,
    /// Whether all changes that follow from the decision have been made.
    pub is_settled: bool,
}

/// The state of a server when a command runs, read under a lock that excludes other commands.
#[derive(Clone, Copy, Debug)]
pub struct CutoverServer {
    pub access: WriteAccess,
    pub row: DecisionRow,
    /// The state of a competing cut-over on this server, if any. If there are several, this is the greatest `OtherCutover` among them.
    pub rival: Option<OtherCutover>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OtherCutover {
    /// The other cut-over is unfinished, but it has not committed and is not blocking writes. Either its driver died or it was
    /// abandoned.
    Stale,
    /// The other cut-over is blocking the server's writes, and may still abort.
    Holding,
    /// The other cut-over has already switched the same job.
    Switched,
}

impl DecisionRow {
    /// Classifies this row's cut-over as a rival of another cut-over, given the server's current write access.
    pub fn as_competitor(self, is_same_job: bool, access: WriteAccess) -> Option<OtherCutover> {
        match self.is_committed == Some(true) {
            true if is_same_job => Some(OtherCutover::Switched),
            _ if self.before.is_none() || self.is_settled => None,
            false if access == WriteAccess::default() => Some(OtherCutover::Stale),
            _ => Some(OtherCutover::Holding),
        }
    }

    /// Returns the row as it must be interpreted after a server restart. If the cut-over is undecided, the restart has ended its
    /// write block. The earlier write access must not be restored, because the server may have come back as a replica.
    pub fn after_restart(self, access: WriteAccess) -> Self {
        if self.before.is_some() && self.is_committed != Some(true) {
            Self {
                before: Some(access),
                is_committed: Some(false),
                ..self
            }
        } else {
            self
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerChange {
    Set(WriteAccess),
    /// Sets the write access, and persists it across server restarts.
    Persist(WriteAccess),
    /// Writes the decision row. The server must not be `super_read_only`.
    Save(DecisionRow),
    /// Records the abort of every other cut-over that has neither committed nor ended.
    AbortStaleRivals,
    EnableEvents(bool),
}

impl CutoverServer {
    /// Returns whether the cut-over is committed; `None` if it is undecided. Losing to a rival counts as an abort only if the
    /// rival has committed, because a rival that is merely blocking writes may still abort. A delayed command could then block
    /// writes for a cut-over that was reported as ended.
    pub fn decision(self) -> Option<bool> {
        let has_lost = self.is_excluded() && self.rival == Some(OtherCutover::Switched);
        self.row.is_committed.or(has_lost.then_some(false))
    }

    /// Whether a rival cut-over came first. If so, this cut-over must not even write its decision row, because doing so would
    /// turn off the `super_read_only` that the rival set.
    fn is_excluded(self) -> bool {
        self.rival > Some(OtherCutover::Stale) && self.row.before.is_none()
    }

    /// Returns the changes that block writes. There are none if the cut-over is already decided, a rival came first, the cut-over
    /// uses `--wait-for-quiet`, or someone else has made the server read-only since the cut-over began.
    pub fn block_writes(self, terms: &CutoverParams) -> Vec<ServerChange> {
        let is_demoted = terms.was_source_writable && self.row.before.is_none() && self.access.mode != WriteMode::Open;
        if self.decision().is_some() || self.is_excluded() || is_demoted || !terms.holds_writes {
            return Vec::new();
        }
        let mut plan = Plan::new(self);
        if self.row.before.is_none() {
            plan.save(|row| row.before = Some(self.access));
        }
        plan.set(WriteAccess {
            mode: WriteMode::SuperReadOnly,
            is_offline: self.access.is_offline || terms.uses_offline_mode,
        });
        plan.changes
    }

    /// Returns the changes that record the decision (unless one is already recorded) and put it into effect. `is_drained` means
    /// that the driver requests a commit and the target has every transaction that the server has executed.
    pub fn decide(self, terms: &CutoverParams, is_drained: bool) -> Vec<ServerChange> {
        if self.is_excluded() && self.row.is_committed != Some(true) {
            return Vec::new();
        }
        let is_held = self.row.before.is_some() && self.access.mode == WriteMode::SuperReadOnly;
        let may_commit = is_drained && self.rival <= Some(OtherCutover::Stale) && (is_held || !terms.holds_writes);
        let is_committed = self.row.is_committed.unwrap_or(may_commit);
        let mode = match (is_committed, terms.holds_writes, terms.has_failback) {
            (false, ..) => self.row.before.unwrap_or(self.access).mode,
            (true, true, false) => WriteMode::SuperReadOnly,
            (true, true, true) => WriteMode::ReadOnly,
            (true, false, true) => self.access.mode.min(WriteMode::ReadOnly),
            (true, false, false) => self.access.mode,
        };
        let is_offline = if is_committed {
            self.access.is_offline || terms.uses_offline_mode
        } else {
            self.row.before.unwrap_or(self.access).is_offline
        };
        let mut plan = Plan::new(self);
        let access = WriteAccess { mode, is_offline };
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
        // Set `super_read_only` last, because it prevents any further write to the decision row.
        if mode == WriteMode::SuperReadOnly && plan.server.access.mode == WriteMode::ReadOnly {
            if closes { plan.persist(access) } else { plan.set(access) }
        }
        plan.changes
    }

    /// Returns the changes that open the target for writes, unless it was already opened.
    pub fn open(self) -> Vec<ServerChange> {
        let mut plan = Plan::new(self);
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

    /// Returns the changes that close the old source of a promotion. There are none once it has rejoined, because a peer that has
    /// missed a later switch would otherwise close a server that is the primary again.
    pub fn demote(self) -> Vec<ServerChange> {
        let mut plan = Plan::new(self);
        if !self.row.is_settled && self.access.mode == WriteMode::Open {
            plan.persist(WriteAccess {
                mode: WriteMode::SuperReadOnly,
                ..self.access
            });
        }
        plan.changes
    }

    /// Returns the changes that leave the old source of a promotion to the failback job.
    pub fn rejoin(self, terms: &CutoverParams) -> Vec<ServerChange> {
        let mut plan = Plan::new(self);
        plan.persist(WriteAccess {
            mode: WriteMode::ReadOnly,
            is_offline: self.access.is_offline || terms.uses_offline_mode,
        });
        plan.changes.push(ServerChange::EnableEvents(false));
        plan.save(|row| {
            row.is_committed = Some(true);
            row.is_settled = true;
        });
        plan.changes
    }
}

struct Plan {
    server: CutoverServer,
    changes: Vec<ServerChange>,
}

impl Plan {
    fn new(server: CutoverServer) -> Self {
        let changes: Vec<_> = (server.rival == Some(OtherCutover::Stale))
            .then_some(ServerChange::AbortStaleRivals)
            .into_iter()
            .collect();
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

    fn terms() -> CutoverParams {
        CutoverParams {
            holds_writes: true,
            was_source_writable: true,
            ..CutoverParams::default()
        }
    }

    fn held() -> DecisionRow {
        DecisionRow {
            before: Some(WriteAccess::default()),
            ..DecisionRow::default()
        }
    }

    #[test]
    fn demoted_source_is_not_blocked_for_cutover() {
        let demoted = CutoverServer {
            access: CLOSED,
            row: DecisionRow::default(),
            rival: None,
        };
        assert_eq!(demoted.block_writes(&terms()), []);
    }

    #[test]
    fn abort_keeps_restarted_source_read_only() {
        let replica = CutoverServer {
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
    fn abandoned_switch_does_not_block_the_next_one() {
        let access = WriteAccess::default();
        let source = CutoverServer {
            access,
            row: DecisionRow::default(),
            rival: held().as_competitor(true, access),
        };
        assert_eq!(
            source.block_writes(&terms()),
            [
                ServerChange::AbortStaleRivals,
                ServerChange::Save(held()),
                ServerChange::Set(CLOSED)
            ]
        );
    }
}
