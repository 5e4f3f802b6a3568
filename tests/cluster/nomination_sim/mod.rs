//! Peers, one job and one target, seeded: what nomination and the fence promise while everything fails, and after it.
//!
//! Drives the pure `peer_cluster::ownership::nomination` and `fence_model` over a simulated network and clock. Faults: pause, kill,
//! announced restart, partition both ways and one way, loss of the target, late gossip, drain, failover of the target to a
//! replica that lacks the last transactions, hold, resume and edit by people. After a violation the seed, the command that plays
//! it again and its last steps are printed. Each promise is also broken on purpose, and must be found broken.
//!
//! | id | promise |
//! |---|---|
//! | F1 | one epoch of one server has one writer |
//! | F2 | epochs never decrease in the order of the target's rows |
//! | F3 | nothing lands under an epoch that is not the last one issued |
//! | F4 | an acquired epoch is larger than every one its server issued and every claim its peer has seen |
//! | R1 | the target holds the source's rows 1, 2, 3, …: none is lost, none is there twice, after a lossy failover too |
//! | N1 | a peer has one flow of a job at most |
//! | N2 | a peer that knows of a hold neither starts the job nor commits |
//! | N3 | once what was wrong is over, nobody takes the sink from an owner that has worked for 2 s (with one exception) |
//! | N4 | a peer that drains starts nothing |
//! | N5 | whoever heard an owner announce a restart leaves it 90 s |
//! | L1 | once everything works, rows land again within `RUNS_WITHIN_MS`; 90 s later when an announced restart does not end |
//! | L2 | and go on landing, from one owner |
//!
//! The exception: when a failover lost an acquire and the next server issued its epoch again, the first of the two owners may
//! take the sink back, once, after its back-off. "Everything works" leaves out a peer that is gone for ever.

mod faults;
mod fence_model;
mod flows;
use crate::support::random;
mod target;
mod world;

use std::time::Instant;

use peer_cluster::ownership::ANNOUNCED;

use target::{Mutation, Violation};
use world::World;

/// How many seeds are played if `PEER_SIM_SEEDS` does not say; `scripts/test --long` plays ten times as many.
const SEEDS: u64 = 1_000;
/// The seeds are shared between so many.
const THREADS: u64 = 2;
/// How long faults come.
const CHAOS_MS: u64 = 40_000;
/// One fault in so many ticks.
const FAULT_TICKS: u64 = 30;
/// The longest pause after failures, with its random part: 30 s avoided, or 16 s and a quarter; detection, protection, stagger.
const RUNS_WITHIN_MS: u64 = 45_000;
/// How long the owner is watched after that; longer than `CAUSE_MS`.
const WATCHED_MS: u64 = 15_000;
/// Seeds within which a broken rule must show.
const FEW_SEEDS: u64 = 100;

/// What one run went through, or several did together; recovery is the slowest.
#[derive(Clone, Copy, Debug, Default)]
struct Run {
    acquired: usize,
    superseded: usize,
    failovers: usize,
    taken_back: usize,
    rows: usize,
    recovery_ms: u64,
}

impl Run {
    fn and(self, other: Self) -> Self {
        Self {
            acquired: self.acquired + other.acquired,
            superseded: self.superseded + other.superseded,
            failovers: self.failovers + other.failovers,
            taken_back: self.taken_back + other.taken_back,
            rows: self.rows + other.rows,
            recovery_ms: self.recovery_ms.max(other.recovery_ms),
        }
    }
}

fn violation(id: &'static str, what: String) -> Violation {
    Violation { id, what }
}

/// Runs the world until then; a violation ends it.
fn run_until(world: &mut World, end_ms: u64) -> Result<(), Violation> {
    while world.now < end_ms && world.violation.is_none() {
        world.tick();
    }
    world.violation.clone().map_or(Ok(()), Err)
}

fn has_fresh_row(world: &World, since: u64) -> bool {
    world.target.rows.last().is_some_and(|row| row.at > since)
}

fn run_scenario(world: &mut World) -> Result<Run, Violation> {
    while world.now < CHAOS_MS && world.violation.is_none() {
        if world.random.below(FAULT_TICKS) == 0 {
            world.inject_fault();
        }
        world.tick();
    }
    world.heal();
    let healed_at = world.now;
    let mut announced_ms = 0;
    while !has_fresh_row(world, healed_at) || world.owners().is_empty() {
        let next = world.now + world::TICK_MS;
        run_until(world, next)?;
        if world.is_restart_awaited() {
            announced_ms = ANNOUNCED.as_millis() as u64;
        }
        if world.now > healed_at + announced_ms + RUNS_WITHIN_MS {
            let waited = world.now - healed_at;
            return Err(violation("L1", format!("no row in {waited} ms, phases {:?}", world.phases())));
        }
    }
    let recovery_ms = (world.now - healed_at).saturating_sub(announced_ms);
    let end = (world.now + WATCHED_MS).max(healed_at + 2 * WATCHED_MS);
    run_until(world, end)?;
    let is_fresh = has_fresh_row(world, world.now.saturating_sub(2000));
    if world.owners().len() != 1 || !is_fresh {
        return Err(violation(
            "L2",
            format!("owners {:?}, phases {:?}", world.owners(), world.phases()),
        ));
    }
    Ok(Run {
        acquired: world.acquired,
        superseded: world.superseded,
        failovers: world.target.failovers,
        taken_back: world.taken_back,
        rows: world.target.rows.len(),
        recovery_ms,
    })
}

fn simulate(seed: u64, mutation: Mutation) -> Result<Run, Violation> {
    run_scenario(&mut World::new(seed, mutation, false))
}

/// The last steps of a seed, for people.
fn trace_of(seed: u64, mutation: Mutation) -> String {
    let mut world = World::new(seed, mutation, true);
    let end = run_scenario(&mut world).map_or_else(
        |violation| format!("{}: {}", violation.id, violation.what),
        |run| format!("{run:?}"),
    );
    format!("{}\n{end}", world.trace())
}

/// Every `THREADS`th seed from `first` on, all together; a violation is told with all that is needed to play it again.
fn seeds() -> u64 {
    std::env::var("PEER_SIM_SEEDS").map_or(SEEDS, |seeds| seeds.parse().expect("PEER_SIM_SEEDS is a number"))
}

fn simulate_seeds(first: u64) -> Run {
    let seeds = (first..seeds()).step_by(THREADS as usize);
    let runs = seeds.map(|seed| {
        simulate(seed, Mutation::Unmodified).unwrap_or_else(|violation| {
            panic!(
                "seed {seed} breaks {}: {}\nplay it again: PEER_SIM_SEED={seed} cargo test --test integration nomination_sim::every_seed -- \
                 --nocapture\n{}",
                violation.id,
                violation.what,
                trace_of(seed, Mutation::Unmodified)
            )
        })
    });
    runs.reduce(Run::and).unwrap_or_default()
}

/// `PEER_SIM_SEED` also prints the trace of one seed, and runs that seed first.
#[test]
fn every_seed_upholds_the_ownership_invariants() {
    if let Ok(seed) = std::env::var("PEER_SIM_SEED") {
        let seed = seed.parse().expect("PEER_SIM_SEED is a number");
        println!("{}", trace_of(seed, Mutation::Unmodified));
        simulate(seed, Mutation::Unmodified)
            .map(drop)
            .expect("this seed keeps every promise");
    }
    let began = Instant::now();
    let halves = std::thread::scope(|scope| {
        let halves: Vec<_> = (0..THREADS).map(|first| scope.spawn(move || simulate_seeds(first))).collect();
        let ended = halves.into_iter().map(std::thread::ScopedJoinHandle::join);
        ended.collect::<Result<Vec<Run>, _>>().expect("a seed above breaks a promise")
    });
    let total = halves.into_iter().reduce(Run::and).expect("threads");
    let seeds = seeds() as usize;
    println!(
        "{seeds} seeds in {:.1?}: {} rows, {} acquires, {} owners replaced unawares, {} failovers, {} sinks taken back, slowest recovery {} ms",
        began.elapsed(),
        total.rows,
        total.acquired,
        total.superseded,
        total.failovers,
        total.taken_back,
        total.recovery_ms
    );
    // Without these the simulation would prove nothing.
    assert!(total.acquired > 2 * seeds, "ownership hardly moved");
    assert!(total.superseded > seeds / 20, "hardly any owner was replaced unawares");
    assert!(total.failovers > seeds / 2, "the target hardly failed over");
}

#[test]
fn simulation_detects_every_injected_bug() {
    let mutations = [
        (Mutation::NoFence, &["F1", "F2", "F3"][..]),
        (Mutation::OwnProgress, &["R1"]),
        (Mutation::BlindReconnect, &["R1", "F1", "F2", "F3"]),
        (Mutation::ForgetfulAcquire, &["F4"]),
        (Mutation::Undead, &["N1", "N2"]),
        (Mutation::DeafToHolds, &["N2"]),
        (Mutation::NoProtection, &["N3"]),
        (Mutation::DeafToDrain, &["N4"]),
        (Mutation::DeafToRestarts, &["N5"]),
        (Mutation::Faint, &["L1"]),
        (Mutation::Flighty, &["L2"]),
    ];
    for (mutation, ids) in mutations {
        let found = (0..FEW_SEEDS).find_map(|seed| simulate(seed, mutation).err().map(|violation| (seed, violation)));
        let (seed, violation) = found.unwrap_or_else(|| panic!("{mutation:?} was not found out in {FEW_SEEDS} seeds"));
        println!("{mutation:?}: seed {seed} breaks {}: {}", violation.id, violation.what);
        assert!(
            ids.contains(&violation.id),
            "{mutation:?} broke {}, expected one of {ids:?}",
            violation.id
        );
    }
}

#[test]
fn same_seed_replays_identically() {
    assert_eq!(trace_of(4711, Mutation::Unmodified), trace_of(4711, Mutation::Unmodified));
}

#[test]
fn partitioned_peers_do_not_fight_over_the_target() {
    let mut world = World::new(7, Mutation::Unmodified, false);
    world.cut = [u32::MAX; world::PEERS_MAX];
    world.healed_at = Some(0);
    run_until(&mut world, 120_000).expect("nobody moves it");
    let owner = world.owners()[0];
    // The owner dies, unseen: the others must find out at the target.
    world.healed_at = None;
    world.end_process(owner, u64::MAX);
    run_until(&mut world, 140_000).expect("every promise holds");
    assert_eq!(world.owners().len(), 1, "nobody took over");
    assert_ne!(world.owners()[0], owner);
}

#[test]
fn quiet_cluster_keeps_its_first_owner() {
    let mut world = World::new(7, Mutation::Unmodified, false);
    // Peers that start together do not know of each other yet and may race.
    run_until(&mut world, 5_000).expect("every promise holds");
    let (acquired, owners) = (world.acquired, world.owners());
    run_until(&mut world, 600_000).expect("every promise holds");
    assert_eq!(
        (world.acquired, world.owners()),
        (acquired, owners),
        "a takeover happened in quiet"
    );
    assert!(has_fresh_row(&world, 599_000));
}

/// Upgrades one peer after the other and counts who takes the sink; `end` takes a peer down.
fn upgrade(seed: u64, mutation: Mutation, end: impl Fn(&mut World, usize)) -> Result<(), String> {
    let mut world = World::new(seed, mutation, true);
    run_until(&mut world, 20_000).map_err(|violation| violation.what)?;
    for at in 0..world.peers.len() {
        let (before, owners) = (world.acquired, world.owners());
        end(&mut world, at);
        let next = world.now + 20_000;
        run_until(&mut world, next).map_err(|violation| violation.what)?;
        let (taken, wanted) = (world.acquired - before, usize::from(owners == [at]));
        if taken != wanted {
            return Err(format!(
                "seed {seed}: p{at} was upgraded while {owners:?} had the sink, which was taken {taken} times\n{}",
                world.trace()
            ));
        }
    }
    Ok(())
}

#[test]
fn rolling_upgrade_moves_only_the_restarted_peers_sink() {
    let failed = |mutation| -> Vec<String> {
        let leave = |world: &mut World, at: usize| world.leave(at, 3000);
        (0..FEW_SEEDS)
            .filter_map(|seed| upgrade(seed, mutation, leave).err())
            .collect()
    };
    let (honest, hasty) = (failed(Mutation::Unmodified), failed(Mutation::Hasty));
    println!(
        "{} of {FEW_SEEDS} upgrades move a sink without need, {} when peers that start wait for nobody",
        honest.len(),
        hasty.len()
    );
    assert!(honest.is_empty(), "{}", honest[0]);
    assert!(!hasty.is_empty(), "nobody would notice that peers wait for nobody");
}

#[test]
fn rolling_upgrade_with_announced_restarts_moves_no_sink() {
    for seed in 0..FEW_SEEDS {
        let restart = |world: &mut World, at: usize| {
            let owners = world.owners();
            world.announce_leave(at);
            world.end_process(at, world.now + 3000);
            run_until(world, world.now + 10_000).expect("every promise holds");
            assert_eq!(world.owners(), owners, "seed {seed}: it moved");
        };
        upgrade(seed, Mutation::Unmodified, restart).expect("one acquire for each restart of the owner");
    }
}

#[test]
fn announced_restart_expires_after_ninety_seconds() {
    let mut world = World::new(7, Mutation::Unmodified, false);
    run_until(&mut world, 20_000).expect("every promise holds");
    let owner = world.owners()[0];
    world.announce_leave(owner);
    world.end_process(owner, u64::MAX);
    run_until(&mut world, 105_000).expect("every promise holds");
    assert!(world.owners().is_empty(), "nobody waited");
    run_until(&mut world, 130_000).expect("every promise holds");
    assert_eq!(world.owners().len(), 1, "nobody took over");
}
