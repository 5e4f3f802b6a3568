//! Reads the decision table from `docs/reference/table-kinds.md`, which the planner's own tests keep up to date.

use peer_schema::table::TableKind;
use strum::{EnumString, VariantArray};

const PAGE: &str = include_str!("../../docs/reference/table-kinds.md");

#[derive(Clone, Copy, Debug, PartialEq, Eq, EnumString)]
pub enum Occupancy {
    #[strum(serialize = "none")]
    Exclusive,
    #[strum(serialize = "shards")]
    Shards,
    #[strum(serialize = "foreign")]
    ForeignRows,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, EnumString)]
pub enum TableEvent {
    #[strum(serialize = "safe change")]
    SafeChange,
    #[strum(serialize = "unsafe change")]
    UnsafeChange,
    #[strum(serialize = "online change")]
    OnlineChange,
    #[strum(serialize = "narrowed")]
    NarrowColumn,
    #[strum(serialize = "converted")]
    ConvertColumn,
    #[strum(serialize = "renamed")]
    RenameColumn,
    #[strum(serialize = "dropped")]
    DropColumn,
    #[strum(serialize = "lost")]
    LoseColumn,
    #[strum(serialize = "key redefined")]
    RedefineKey,
    #[strum(serialize = "key rewritten")]
    RewriteKey,
    #[strum(serialize = "partition dropped")]
    DropPartition,
    #[strum(serialize = "partition exchanged")]
    ExchangePartition,
    #[strum(serialize = "`TRUNCATE`")]
    Truncate,
    #[strum(serialize = "`DROP`")]
    DropTable,
    #[strum(serialize = "`RENAME`")]
    RenameTable,
    #[strum(serialize = "unlogged cascade")]
    Cascade,
    #[strum(serialize = "key updated")]
    UpdateKey,
    #[strum(serialize = "surplus row")]
    SurplusRow,
    #[strum(serialize = "rule narrowed")]
    NarrowRule,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, EnumString)]
#[strum(serialize_all = "lowercase")]
pub enum Reaction {
    Apply,
    Confine,
    Mark,
    Skip,
    Resync,
    Stage,
    Rebuild,
    Stop,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tenancy {
    pub kind: TableKind,
    pub occupancy: Occupancy,
}

/// Returns the cells row by row.
pub fn cells() -> Vec<(Tenancy, TableEvent, Reaction)> {
    let mut cells = Vec::new();
    for section in PAGE.split("\n### ").skip(1) {
        let fields = |line: &'static str| line.trim_matches('|').split('|').map(str::trim).collect::<Vec<_>>();
        let mut rows = section.lines().filter(|line| line.starts_with("| ")).map(fields);
        let headings = rows.next().unwrap();
        for (number, row) in rows.enumerate() {
            let tenancy = Tenancy {
                kind: *TableKind::VARIANTS.iter().find(|kind| kind.to_string() == row[0]).unwrap(),
                occupancy: row[1].parse().unwrap(),
            };
            for (event, reaction) in headings.iter().zip(&row).skip(2) {
                cells.push((number, (tenancy, event.parse().unwrap(), reaction.parse().unwrap())));
            }
        }
    }
    cells.sort_by_key(|(number, _)| *number);
    cells.into_iter().map(|(_, cell)| cell).collect()
}

#[test]
fn page_has_a_cell_for_each_row_and_event() {
    assert_eq!(cells().len(), 25 * 19);
}
