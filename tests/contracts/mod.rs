//! The decision table of `peer_replication::planner`, cell by cell on real servers, and the evidence for ownership.

mod cascades;
mod cell;
mod columns;
mod evidence;
mod gaps;
mod reference;
mod sequences;
mod shards;
mod statements;
mod topic;

use std::panic::{AssertUnwindSafe, catch_unwind};

use peer_schema::table::TableKind;

use self::reference::{Reaction, TableEvent, Tenancy};
use crate::support::parallel::in_parallel;
use crate::support::servers::{self, Server};

/// Without `CONTRACT_CELLS`, one cell in this many is tested. That covers every row and every event.
const SAMPLE_STEP: usize = 7;

/// Runs the selected cells of some kinds, and compares each reaction that `observe` returns with the table's.
fn run_cells(is_tested: fn(TableKind) -> bool, observe: fn(Server, Tenancy, TableEvent) -> Reaction) {
    let source = servers::start("cells", &["--loose-innodb_native_foreign_keys=ON"]);
    let name =
        |(tenancy, event, _): &(Tenancy, TableEvent, Reaction)| format!("{:?}/{:?}/{event:?}", tenancy.kind, tenancy.occupancy);
    let cells = reference::cells().into_iter().filter(|(tenancy, ..)| is_tested(tenancy.kind));
    let cells: Vec<_> = match std::env::var("CONTRACT_CELLS") {
        Ok(parts) => cells
            .filter(|cell| parts.split(' ').any(|part| name(cell).contains(part)))
            .collect(),
        Err(_) => cells.step_by(SAMPLE_STEP).collect(),
    };
    let outcomes = in_parallel(&cells, |cell @ &(tenancy, event, reaction)| {
        let check = || assert_eq!(observe(source, tenancy, event), reaction);
        catch_unwind(AssertUnwindSafe(check)).map_err(|_| {
            eprintln!("cell {} failed", name(cell));
            name(cell)
        })
    });
    let failures: Vec<String> = outcomes.into_iter().filter_map(Result::err).collect();
    println!("{} cells, {} failed", cells.len(), failures.len());
    assert!(failures.is_empty(), "{}", failures.join(" "));
}

#[test]
#[ignore = "needs MySQL"]
fn p15_p17_decision_table_holds_for_tables() {
    run_cells(|kind| kind != TableKind::Topic, cell::observe);
}

#[test]
#[ignore = "needs Kafka"]
fn p17_decision_table_holds_for_topics() {
    run_cells(|kind| kind == TableKind::Topic, topic::observe);
}
