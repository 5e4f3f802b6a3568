//! The result of `peer copy`, as text and as JSON.

use peer_replication::objects::{Inventory, InventoryItem, ItemKind, ItemOutcome};
use peer_replication::verify::{Verdict, VerifyReport};
use serde_json::{Value, json};

use crate::commands::text::{WIDTH_DEFAULT, plural, table};

/// What a run has found, in addition to the outcomes in its inventory.
#[derive(Debug, Default)]
pub(super) struct CopyResult {
    pub uses_binlog: bool,
    pub comparison: Option<VerifyReport>,
    pub is_source_written: bool,
    /// The programs that only the target has.
    pub only_on_target: Vec<String>,
}

impl CopyResult {
    /// Whether every item is verified or excluded, and the source has not changed since the run began.
    pub(super) fn is_equal(&self, inventory: &Inventory) -> bool {
        let is_equal = |report| Verdict::of_report(report) == Verdict::Equal;
        inventory.is_complete() && !self.is_source_written && self.comparison.as_ref().is_none_or(is_equal)
    }

    pub(super) fn json(&self, inventory: &Inventory) -> Value {
        let objects = |outcome| {
            let is_object =
                |item: &&InventoryItem| !matches!(item.name.kind, ItemKind::Schema | ItemKind::Table | ItemKind::Counter);
            inventory
                .with_outcome(outcome)
                .filter(is_object)
                .map(described)
                .collect::<Vec<_>>()
        };
        json!({
            "binlog": self.uses_binlog,
            "equal": self.is_equal(inventory),
            "source_still_written": self.is_source_written,
            "comparison": self.comparison,
            "inventory": inventory,
            "objects": {
                "created": objects(ItemOutcome::Verified),
                "skipped": ([objects(ItemOutcome::Failed), objects(ItemOutcome::Pending)].concat()),
                "only_on_target": self.only_on_target,
            },
        })
    }

    /// Returns the number of items by kind and outcome, and a verdict on `subject` if the copy is complete.
    pub(super) fn text(&self, inventory: &Inventory, subject: &str) -> String {
        let outcomes = [ItemOutcome::Verified, ItemOutcome::Excluded, ItemOutcome::Failed];
        let mut text = counts(inventory, &["KIND", "VERIFIED", "EXCLUDED", "FAILED"], &outcomes);
        if !self.only_on_target.is_empty() {
            text += &format!("Only the target has: {}.\n", self.only_on_target.join(", "));
        }
        if self.is_equal(inventory) {
            let rows = plural(self.comparison.as_ref().map_or(0, VerifyReport::rows), "row");
            let exception = inventory
                .with_outcome(ItemOutcome::Excluded)
                .next()
                .map_or("", |_| ", except for what is excluded");
            text += &format!("{subject} is equal on both sides{exception}: {rows} compared.");
        }
        text.trim_end().to_owned()
    }
}

/// Returns the number of items that a run would copy, by kind.
pub(super) fn plan_text(inventory: &Inventory) -> String {
    let outcomes = [ItemOutcome::Pending, ItemOutcome::Excluded, ItemOutcome::Failed];
    counts(inventory, &["KIND", "TO COPY", "EXCLUDED", "WILL FAIL"], &outcomes)
}

fn counts(inventory: &Inventory, header: &[&str], outcomes: &[ItemOutcome]) -> String {
    let rows = inventory
        .items()
        .chunk_by(|one, other| one.name.kind == other.name.kind)
        .map(|items| {
            let count = |outcome: &ItemOutcome| items.iter().filter(|item| item.outcome == *outcome).count().to_string();
            let counts = outcomes.iter().map(count);
            [items[0].name.kind.to_string()].into_iter().chain(counts).collect()
        });
    table(header, rows, WIDTH_DEFAULT)
}

fn described(item: &InventoryItem) -> String {
    match item.outcome {
        _ if item.detail.is_empty() => item.name.to_string(),
        ItemOutcome::Verified => format!("{} ({})", item.name, item.detail),
        _ => format!("{}: {}", item.name, item.detail),
    }
}
