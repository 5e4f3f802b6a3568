//! Runs `machine` and `decision` against simulated servers with seeded fault injection: drivers that crash or run twice, commands
//! that are interrupted or delayed, server restarts, a purge and a second cut-over.

use std::collections::BTreeSet;

use peer_replication::cutover::{CutoverParams, CutoverServer, DecisionRow, ServerChange, WriteAccess};
use peer_replication::ids::{Incarnation, JobName, NodeId};
use peer_replication::stream::TransactionSet;
use peer_replication::topology::WriteMode;
use peer_schema::stable_hash::hash64;

use crate::cutover::machine::{CutoverStep, StepOutcome};
use crate::cutover::state::{Cutover, CutoverOptions, CutoverPhase};
use crate::job_table::merge::merge;
use crate::job_table::operations::{Actor, purge};
use crate::job_table::record::JobRecord;

/// The default for `PEER_SIM_SEEDS`. `scripts/test --all` and `.ci/run` use ten times as many.
const SEEDS: u64 = 300;
const FAULTY_TICKS: u64 = 120;

#[derive(Default)]
struct Server {
    access: WriteAccess,
    persisted: WriteAccess,
    rows: [DecisionRow; 2],
    /// Whether the server has restarted since each row was created.
    has_restarted: [bool; 2],
}

impl Server {
    fn under(&self, switch: usize) -> CutoverServer {
        let row = |at: usize| {
            if self.has_restarted[at] {
                self.rows[at].after_restart(self.access)
            } else {
                self.rows[at]
            }
        };
        CutoverServer {
            access: self.access,
            row: row(switch),
            rival: row(1 - switch).as_competitor(true, self.access),
        }
    }

    fn apply(&mut self, switch: usize, change: ServerChange) {
        match change {
            ServerChange::Set(access) => self.access = access,
            ServerChange::Persist(access) => (self.access, self.persisted) = (access, access),
            ServerChange::Save(row) => {
                assert_ne!(self.access.mode, WriteMode::SuperReadOnly);
                self.rows[switch] = row;
            }
            ServerChange::AbortStaleRivals => {
                (self.rows[1 - switch].is_committed, self.rows[1 - switch].is_settled) = (Some(false), true)
            }
            ServerChange::EnableEvents(_) => {}
        }
    }

    fn restart(&mut self) {
        self.access = self.persisted;
        self.has_restarted = self.rows.map(|row| row != DecisionRow::default());
    }

    /// Whether the server accepts a write. A call to a routine with a privileged definer bypasses `read_only`.
    fn accepts_write(&self, uses_definer: bool) -> bool {
        !self.access.is_offline && self.access.mode <= if uses_definer { WriteMode::ReadOnly } else { WriteMode::Open }
    }
}

struct World {
    seed: u64,
    draws: u64,
    has_faults: bool,
    options: CutoverOptions,
    terms: CutoverParams,
    source: Server,
    target: Server,
    /// Number of acknowledged writes on the source. `applied` counts those that have reached the target.
    written: u64,
    applied: u64,
    is_retired: bool,
    record: JobRecord,
    /// Two drivers for each of two cut-overs.
    drivers: [Option<(Cutover, CutoverStep)>; 4],
    /// Steps whose commands are still in flight.
    delayed: Vec<(usize, CutoverStep)>,
}

fn executed(count: u64) -> TransactionSet {
    TransactionSet::parse(&format!("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-{}", count + 1)).unwrap()
}

impl World {
    fn new(seed: u64) -> Self {
        let uses_offline_mode = seed.is_multiple_of(2);
        let no_failback = seed.is_multiple_of(3);
        let closed = WriteAccess {
            mode: WriteMode::ReadOnly,
            is_offline: uses_offline_mode,
        };
        Self {
            seed,
            draws: 0,
            has_faults: true,
            options: CutoverOptions {
                no_failback,
                has_hook: seed.is_multiple_of(5),
                ..CutoverOptions::default()
            },
            terms: CutoverParams {
                holds_writes: true,
                was_source_writable: true,
                has_failback: !no_failback,
                uses_offline_mode,
                ..CutoverParams::default()
            },
            source: Server::default(),
            target: Server {
                access: closed,
                persisted: closed,
                ..Server::default()
            },
            written: 0,
            applied: 0,
            is_retired: false,
            record: JobRecord {
                name: JobName("job".into()),
                incarnation: Incarnation(1),
                ..JobRecord::default()
            },
            drivers: Default::default(),
            delayed: Vec::new(),
        }
    }

    fn draw(&mut self, below: u64) -> u64 {
        self.draws += 1;
        hash64(&[&self.seed.to_le_bytes(), &self.draws.to_le_bytes()]) % below
    }

    fn fault(&mut self, one_in: u64) -> bool {
        self.has_faults && self.draw(one_in) == 0
    }

    fn published(&self, switch: usize) -> Option<Cutover> {
        Cutover::all(&self.record).find(|cutover| cutover.initiator.0 == switch.to_string())
    }

    fn publish(&mut self, cutover: &Cutover) {
        self.record = cutover
            .publication(self.record.incarnation)
            .apply(&self.record.name, Some(&self.record))
            .unwrap();
    }

    /// Applications try the source, and then the target.
    fn write(&mut self) {
        let uses_definer = self.terms.uses_offline_mode;
        let on_source = self.source.accepts_write(uses_definer);
        let on_target = self.target.accepts_write(uses_definer);
        assert!(!(on_source && on_target), "both servers take writes (seed {})", self.seed);
        assert!(
            !on_target || self.applied == self.written,
            "the target is open and lacks a write (seed {})",
            self.seed
        );
        self.written += u64::from(on_source);
    }

    fn order(&mut self, switch: usize, step: &CutoverStep) -> StepOutcome {
        let source = self.source.under(switch);
        let is_of_target = *step == CutoverStep::Open;
        let changes = match step {
            CutoverStep::Hold => source.block_writes(&self.terms),
            CutoverStep::Commit(drained) => source.decide(&self.terms, *drained == executed(self.written)),
            CutoverStep::Open => self.target.under(switch).open(),
            _ => source.decide(&self.terms, false),
        };
        for change in changes {
            if self.fault(12) {
                return StepOutcome::Failed;
            }
            if is_of_target { &mut self.target } else { &mut self.source }.apply(switch, change);
            self.write();
        }
        if self.fault(12) {
            StepOutcome::Failed
        } else {
            StepOutcome::Source(self.source.under(switch).decision(), executed(self.written))
        }
    }

    /// Returns `None` while the step waits.
    fn perform(&mut self, switch: usize, state: &mut Cutover, step: &CutoverStep) -> Option<StepOutcome> {
        let has = |world: &Self, wanted: &TransactionSet| wanted.is_subset_of(&executed(world.applied));
        match step {
            _ if self.fault(15) => return Some(StepOutcome::Failed),
            CutoverStep::Hold | CutoverStep::Commit(_) | CutoverStep::Conclude | CutoverStep::Open => {
                if self.fault(10) {
                    self.delayed.push((switch, step.clone()));
                    return Some(StepOutcome::Failed);
                }
                let outcome = self.order(switch, step);
                if let (CutoverStep::Conclude, StepOutcome::Source(_, executed)) = (step, &outcome) {
                    state.closed_at = executed.clone();
                }
                return Some(outcome);
            }
            CutoverStep::Drain(_) if !self.record.is_alive() || self.is_retired => return Some(StepOutcome::Failed),
            CutoverStep::Drain(wanted) if !has(self, wanted) => return None,
            CutoverStep::DrainLate if !has(self, &state.closed_at) => return None,
            CutoverStep::Retire => self.is_retired = true,
            CutoverStep::Enter(phase) => {
                (state.phase, state.revision) = (*phase, state.revision + 1);
                self.publish(state);
            }
            _ => {}
        }
        Some(StepOutcome::Done)
    }

    fn tick(&mut self) {
        self.write();
        if !self.is_retired && self.draw(2) == 0 {
            self.applied = self.written;
        }
        if self.fault(40) {
            self.source.restart();
        }
        if self.fault(40) {
            self.target.restart();
        }
        if !self.delayed.is_empty() && self.draw(8) == 0 {
            let (switch, step) = self.delayed.remove(0);
            self.order(switch, &step);
        }
        if self.fault(150) && self.record.is_alive() {
            // A peer that does not know of any cut-over purges the job.
            let unaware = JobRecord {
                extra: Default::default(),
                ..self.record.clone()
            };
            let mut actor = Actor {
                id: "unaware".into(),
                next: 1,
                author: String::new(),
                at: String::new(),
            };
            self.record = merge(&self.record, &purge(&unaware, &mut actor).unwrap());
        }
        let at = self.draw(4) as usize;
        let switch = at / 2;
        if self.published(switch).is_none() && (switch == 0 || self.fault(10)) {
            let initiator = NodeId(switch.to_string());
            let options = self.options.clone();
            self.publish(&Cutover {
                number: 1,
                initiator,
                options,
                ..Cutover::default()
            });
        }
        let running = self.drivers[at]
            .take()
            .filter(|(_, step)| *step != CutoverStep::End && !self.fault(25));
        let taken_over = || {
            self.published(switch)
                .map(|state| (state.clone(), CutoverStep::of(state.phase)))
        };
        if let Some((mut state, step)) = running.or_else(taken_over) {
            let next = match self.perform(switch, &mut state, &step) {
                Some(outcome) => step.next(outcome, &self.options),
                None => step,
            };
            self.drivers[at] = Some((state, next));
        }
    }
}

#[test]
fn p9_faults_leave_one_writable_server_with_all_writes() {
    let mut endings = BTreeSet::new();
    let seeds = std::env::var("PEER_SIM_SEEDS").map_or(SEEDS, |seeds| seeds.parse().expect("PEER_SIM_SEEDS is a number"));
    for seed in 0..seeds {
        let mut world = World::new(seed);
        for tick in 0..3 * FAULTY_TICKS {
            world.has_faults = tick < FAULTY_TICKS;
            world.tick();
        }
        let phases: Vec<_> = Cutover::all(&world.record).map(|cutover| cutover.phase).collect();
        let switched = phases.iter().filter(|phase| **phase == CutoverPhase::Done).count();
        assert!(
            phases.iter().all(|phase| !phase.is_running()) && switched <= 1,
            "seed {seed}: {phases:?}"
        );
        for access in [world.source.access, world.source.persisted] {
            assert_eq!(
                access == WriteAccess::default(),
                switched == 0,
                "the source of seed {seed}: {phases:?}"
            );
        }
        assert_eq!(
            world.target.access == WriteAccess::default(),
            switched == 1,
            "the target of seed {seed}"
        );
        endings.extend(phases);
    }
    assert_eq!(
        endings.into_iter().collect::<Vec<_>>(),
        [CutoverPhase::Refused, CutoverPhase::Aborted, CutoverPhase::Done]
    );
}
