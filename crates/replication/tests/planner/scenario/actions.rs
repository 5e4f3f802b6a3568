//! The things that happen in a sequence.

use std::ops::Range;

use itertools::iproduct;

use super::setup::Setup;
use crate::support::random::Random;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    AddColumn,
    AddRequiredColumn,
    /// Adds a column with the name of one that has been dropped or renamed.
    AddFormerColumn,
    DropColumn,
    RenameColumn,
    Widen,
    Narrow,
    Convert,
    /// A conversion that changes large values without an error, even in strict mode.
    Round,
    RenameAndRound,
    AddIndex,
    AddUniqueKey,
    DropIndex,
    RedefineKey,
    RewriteKey,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    InPlace,
    GhOst,
    /// A table outside the job is filled, and then renamed.
    ManualSwap,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Inserts, updates and deletes rows in each source table.
    Write,
    /// Alters `t`. The same change is due in `s`.
    Alter(Change, Method),
    AlterShard,
    TruncatePartition,
    ExchangePartition,
    Truncate,
    Drop,
    /// Creates `t` again if it has been dropped.
    Create,
    Rename,
    AddForeignRow,
    AddForeignColumn,
    AddForeignIndex,
    NarrowRule,
    Resync,
    /// The jobs apply nothing until one of the next three actions.
    Lag,
    CatchUp,
    /// The jobs catch up, but leave their copies unfinished.
    CatchUpWithoutCopy,
    /// The jobs find that their backlog has been purged.
    LoseBacklog,
}

/// The changes in random sequences. None of them rounds, because a real server shows only six digits of a FLOAT.
const CHANGES: [Change; 13] = [
    Change::AddColumn,
    Change::AddRequiredColumn,
    Change::AddFormerColumn,
    Change::DropColumn,
    Change::RenameColumn,
    Change::Widen,
    Change::Narrow,
    Change::Convert,
    Change::AddIndex,
    Change::AddUniqueKey,
    Change::DropIndex,
    Change::RedefineKey,
    Change::RewriteKey,
];

impl Action {
    /// Returns the actions that cause an event of the decision table.
    pub fn events() -> Vec<Self> {
        let in_place = iproduct!(
            CHANGES.into_iter().chain([Change::Round, Change::RenameAndRound]),
            [Method::InPlace]
        );
        let by_swap = iproduct!(
            [Change::DropColumn, Change::RenameColumn, Change::Round, Change::RewriteKey],
            [Method::GhOst, Method::ManualSwap]
        );
        let alterations = in_place.chain(by_swap);
        let others = [
            Self::TruncatePartition,
            Self::ExchangePartition,
            Self::Truncate,
            Self::Drop,
            Self::Rename,
            Self::NarrowRule,
            Self::Resync,
        ];
        alterations
            .map(|(change, method)| Self::Alter(change, method))
            .chain(others)
            .collect()
    }
}

/// Returns the seeds in `PLANNER_SEEDS`, or else `default`.
pub fn selected_seeds(default: Range<u64>) -> Range<u64> {
    std::env::var("PLANNER_SEEDS").map_or(default, |seeds| {
        let (from, to) = seeds.split_once("..").unwrap();
        from.parse().unwrap()..to.parse().unwrap()
    })
}

pub fn random_sequence(seed: u64) -> (Setup, Vec<Action>) {
    const POLICIES: [&str; 8] = [
        "\"apply\"",
        "\"apply\"",
        "\"apply\"",
        "\"apply\"",
        "\"pause\"",
        "{ truncate = \"skip\" }",
        "{ drop-table = \"skip\" }",
        "{ drop-column = \"pause\" }",
    ];
    let mut random = Random(seed);
    let mut setup = pick(&mut random, &Setup::all());
    setup.on_ddl = pick(&mut random, &POLICIES);
    setup.is_partitioned = random.below(4) == 0;
    let actions = (0..4 + random.below(12)).map(|_| match random.below(32) {
        0..=4 => Action::Write,
        5..=10 => Action::Alter(pick(&mut random, &CHANGES), Method::InPlace),
        11..=12 => Action::Alter(pick(&mut random, &CHANGES), Method::GhOst),
        13 => Action::Alter(pick(&mut random, &CHANGES), Method::ManualSwap),
        14..=15 => Action::AlterShard,
        16 => pick(&mut random, &[Action::TruncatePartition, Action::ExchangePartition]),
        17 => Action::Truncate,
        18 => Action::Drop,
        19..=20 => Action::Create,
        21 => pick(&mut random, &[Action::Rename, Action::NarrowRule, Action::Resync]),
        22..=23 => Action::AddForeignRow,
        24 => pick(&mut random, &[Action::AddForeignColumn, Action::AddForeignIndex]),
        25..=28 => Action::Lag,
        29 => Action::CatchUp,
        30 => Action::CatchUpWithoutCopy,
        _ => Action::LoseBacklog,
    });
    let actions = actions.collect();
    (setup, actions)
}

fn pick<T: Clone>(random: &mut Random, choices: &[T]) -> T {
    choices[random.below(choices.len() as u64) as usize].clone()
}
