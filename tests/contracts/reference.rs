//! Generates the tables in `docs/reference/table-kinds.md`.

use std::fmt::Write;

use itertools::Itertools;
use peer_replication::contract::{Occupancy, TableEvent};
use strum::VariantArray;

use super::tenancies;
use crate::project::reference::assert_up_to_date;

const PAGE: &str = "docs/reference/table-kinds.md";
const MARKER: &str = "<!-- The rest of this page is generated from crates/replication/src/contract/decision.rs. -->\n";

/// Returns the section and the column heading of an event.
fn heading(event: TableEvent) -> (&'static str, &'static str) {
    match event {
        TableEvent::SafeChange => ("Columns", "safe change"),
        TableEvent::UnsafeChange => ("Columns", "unsafe change"),
        TableEvent::OnlineChange => ("Columns", "online change"),
        TableEvent::NarrowColumn => ("Columns", "narrowed"),
        TableEvent::ConvertColumn => ("Columns", "converted"),
        TableEvent::RenameColumn => ("Columns", "renamed"),
        TableEvent::DropColumn => ("Columns", "dropped"),
        TableEvent::LoseColumn => ("Columns", "lost"),
        TableEvent::RedefineKey => ("Keys and tables", "key redefined"),
        TableEvent::RewriteKey => ("Keys and tables", "key rewritten"),
        TableEvent::DropPartition => ("Keys and tables", "partition dropped"),
        TableEvent::ExchangePartition => ("Keys and tables", "partition exchanged"),
        TableEvent::Truncate => ("Keys and tables", "`TRUNCATE`"),
        TableEvent::DropTable => ("Keys and tables", "`DROP`"),
        TableEvent::RenameTable => ("Keys and tables", "`RENAME`"),
        TableEvent::Cascade => ("Rows", "unlogged cascade"),
        TableEvent::UpdateKey => ("Rows", "key updated"),
        TableEvent::SurplusRow => ("Rows", "surplus row"),
        TableEvent::NarrowRule => ("Rows", "rule narrowed"),
    }
}

#[test]
fn reference_page_shows_the_decision_table() {
    let text = std::fs::read_to_string(format!("{}/{PAGE}", env!("CARGO_MANIFEST_DIR"))).unwrap();
    let mut page = text.split_once(MARKER).unwrap().0.to_owned() + MARKER;
    for events in TableEvent::VARIANTS.chunk_by(|one, other| heading(*one).0 == heading(*other).0) {
        let headings = events.iter().map(|event| heading(*event).1).join(" | ");
        writeln!(
            page,
            "\n### {}\n\n| Kind | Other rows | {headings} |\n|{}",
            heading(events[0]).0,
            "---|".repeat(events.len() + 2)
        )
        .unwrap();
        for tenancy in tenancies() {
            let others = match tenancy.occupancy {
                Occupancy::Exclusive => "none",
                Occupancy::Shards => "shards",
                Occupancy::ForeignRows => "foreign",
            };
            let reactions = events
                .iter()
                .map(|event| format!("{:?}", tenancy.decide(*event)).to_lowercase())
                .join(" | ");
            writeln!(page, "| {} | {others} | {reactions} |", tenancy.kind).unwrap();
        }
    }
    assert_up_to_date(PAGE, &page);
}
