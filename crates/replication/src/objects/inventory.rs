//! Everything that a command or a job is asked to copy, and what became of each item (docs/guides/copy.md#inventory).
//!
//! An item counts as verified only if a step says so, so an item that no step handles fails the command.

use std::fmt;
use std::str::FromStr;

use itertools::Itertools;
use peer_schema::printable::{abbreviated_list, one_line};
use serde::{Deserialize, Serialize};

use crate::objects::name::{AccountName, ObjectKind, ServerObject};
use crate::text::glob::matches_glob;

/// The name of an item that stands for objects that the account cannot list.
pub const UNLISTED: &str = "*";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, strum::Display, strum::EnumString)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum ItemKind {
    Schema,
    Table,
    /// A table's next `AUTO_INCREMENT` value.
    Counter,
    Sequence,
    View,
    Function,
    Procedure,
    /// MariaDB only.
    Package,
    Trigger,
    Event,
    Account,
}

impl From<ObjectKind> for ItemKind {
    fn from(kind: ObjectKind) -> Self {
        match kind {
            ObjectKind::Function => Self::Function,
            ObjectKind::Procedure => Self::Procedure,
            ObjectKind::View => Self::View,
            ObjectKind::User => Self::Account,
            ObjectKind::Event => Self::Event,
            ObjectKind::Trigger => Self::Trigger,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ItemName {
    pub kind: ItemKind,
    /// The schema on the source; empty for an account.
    pub schema: String,
    /// Empty for a schema, and `user@host` for an account.
    pub name: String,
}

impl ItemName {
    pub fn new(kind: ItemKind, schema: &str, name: &str) -> Self {
        Self {
            kind,
            schema: schema.to_owned(),
            name: name.to_owned(),
        }
    }

    pub fn account(name: &AccountName) -> Self {
        Self::new(ItemKind::Account, "", &format!("{}@{}", name.user, name.host))
    }

    pub fn unlisted_accounts() -> Self {
        Self::new(ItemKind::Account, "", UNLISTED)
    }

    /// Returns the view or stored program of this name, without a trigger's table; `None` for other kinds.
    pub fn program(&self) -> Option<ServerObject> {
        use ObjectKind::{Event, Function, Procedure, Trigger, View};
        let mut kinds = [View, Function, Procedure, Trigger, Event].into_iter();
        Some(ServerObject {
            kind: kinds.find(|kind| ItemKind::from(*kind) == self.kind)?,
            scope: self.schema.clone(),
            name: self.name.clone(),
            table: None,
        })
    }

    /// Returns the value of `--exclude` that names this item.
    pub fn pattern(&self) -> String {
        format!("{}:{}", self.kind, self.qualified())
    }

    /// Whether this stands for objects that the account cannot list.
    pub fn is_unlisted(&self) -> bool {
        self.name == UNLISTED || self.schema == UNLISTED
    }

    fn qualified(&self) -> String {
        let parts = [&self.schema, &self.name].into_iter().filter(|part| !part.is_empty());
        parts.map(|part| one_line(part)).collect::<Vec<_>>().join(".")
    }
}

impl From<&ServerObject> for ItemName {
    fn from(object: &ServerObject) -> Self {
        match object.kind {
            ObjectKind::User => Self::new(ItemKind::Account, "", &format!("{}@{}", object.name, object.scope)),
            kind => Self::new(kind.into(), &object.scope, &object.name),
        }
    }
}

impl fmt::Display for ItemName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.qualified())
    }
}

/// Formats the first few names as a list for use in a message.
pub fn format_items<'a>(names: impl IntoIterator<Item = &'a ItemName>) -> String {
    abbreviated_list(&names.into_iter().map(ToString::to_string).collect::<Vec<_>>())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ItemOutcome {
    /// No step has created or compared the item yet.
    Pending,
    Verified,
    Excluded,
    Failed,
}

/// A remark on a verified item, which may be empty, or the reason for the item's failure.
pub type ItemResult = Result<String, String>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InventoryItem {
    #[serde(flatten)]
    pub name: ItemName,
    pub outcome: ItemOutcome,
    /// Why the item failed, or how it differs from the source's; may be empty.
    pub detail: String,
}

/// Begins a pattern of `--exclude` that leaves a table's definition as the job has relaxed it.
pub const DEFINITION_PREFIX: &str = "definition:";

/// A value of `--include` or `--exclude`: `[KIND:]SCHEMA[.NAME]`, with the wildcards `*` and `?`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ItemPattern {
    text: String,
    kind: Option<ItemKind>,
    schema: String,
    name: String,
}

impl ItemPattern {
    /// Parses a pattern. If only `schema` is copied, the pattern may omit it.
    pub fn new(text: &str, schema: Option<&str>) -> Self {
        let prefixed = text.split_once(':');
        let prefixed = prefixed.and_then(|(kind, rest)| Some((ItemKind::from_str(kind).ok()?, rest)));
        let (kind, rest) = prefixed.map_or((None, text), |(kind, rest)| (Some(kind), rest));
        let (schema, name) = match (kind, schema) {
            (Some(ItemKind::Account), _) => ("", rest),
            (Some(ItemKind::Schema), _) => (rest, "*"),
            (_, Some(schema)) => {
                let unqualified = [schema, "*"]
                    .into_iter()
                    .find_map(|own| rest.strip_prefix(own)?.strip_prefix('.'));
                (schema, unqualified.unwrap_or(rest))
            }
            (_, None) => rest.split_once('.').unwrap_or((rest, "*")),
        };
        Self {
            text: text.to_owned(),
            // A schema stands for everything in it.
            kind: kind.filter(|kind| *kind != ItemKind::Schema),
            schema: schema.to_owned(),
            name: name.to_owned(),
        }
    }

    /// Returns the patterns for the schema and the table, if this pattern can match tables.
    pub fn for_tables(&self) -> Option<(&str, &str)> {
        self.applies_to(ItemKind::Table).then_some((&self.schema, &self.name))
    }

    fn applies_to(&self, kind: ItemKind) -> bool {
        self.kind.map_or(kind != ItemKind::Account, |own| own == kind)
    }

    pub fn matches(&self, item: &ItemName) -> bool {
        self.applies_to(item.kind) && matches_glob(&self.schema, &item.schema) && matches_glob(&self.name, &item.name)
    }
}

pub fn has_wildcard(glob: &str) -> bool {
    glob.contains(['*', '?'])
}

/// The user's choice of items. Without an include, everything is included.
#[derive(Clone, Debug, Default)]
pub struct ItemFilter {
    pub includes: Vec<ItemPattern>,
    pub excludes: Vec<ItemPattern>,
}

impl ItemFilter {
    /// Ignores the patterns for definitions, which `cutover::restoration` applies.
    pub fn excluding(patterns: &[String]) -> Self {
        let of_items = patterns.iter().filter(|text| !text.starts_with(DEFINITION_PREFIX));
        Self {
            includes: Vec::new(),
            excludes: of_items.map(|text| ItemPattern::new(text, None)).collect(),
        }
    }

    /// Returns the includes that restrict items of this kind. Accounts are chosen separately from everything else.
    pub fn includes_for(&self, kind: ItemKind) -> Vec<&ItemPattern> {
        let is_relevant = |pattern: &&ItemPattern| (pattern.kind == Some(ItemKind::Account)) == (kind == ItemKind::Account);
        self.includes.iter().filter(is_relevant).collect()
    }

    /// Whether the item is to be copied. `table` is the table that a trigger or a counter belongs to.
    pub fn selects(&self, item: &ItemName, table: Option<&str>) -> bool {
        if self.excludes.iter().any(|pattern| pattern.matches(item)) {
            return false;
        }
        if let Some(table) = table {
            return self.selects(&ItemName::new(ItemKind::Table, &item.schema, table), None);
        }
        let includes = self.includes_for(item.kind);
        let may_match = |pattern: &&ItemPattern| match item.kind {
            ItemKind::Schema if item.schema == UNLISTED => has_wildcard(&pattern.schema),
            ItemKind::Table if item.name == UNLISTED && !has_wildcard(&pattern.name) => false,
            ItemKind::Schema => matches_glob(&pattern.schema, &item.schema),
            kind if item.name == UNLISTED => {
                let chosen_as = if kind == ItemKind::Trigger { ItemKind::Table } else { kind };
                pattern.applies_to(chosen_as) && matches_glob(&pattern.schema, &item.schema)
            }
            _ => pattern.matches(item),
        };
        includes.is_empty() || includes.iter().any(may_match)
    }

    /// Returns the patterns that are probably mistakes: an include that selects nothing, and an exclude that matches nothing. An
    /// exclude with a wildcard may be a precaution.
    pub fn unmatched(&self, inventory: &Inventory) -> Vec<&str> {
        let selects_nothing = |pattern: &&ItemPattern| !inventory.selected().any(|item| pattern.matches(item));
        let matches_nothing = |pattern: &&ItemPattern| {
            !has_wildcard(&pattern.text) && !inventory.items.iter().any(|item| pattern.matches(&item.name))
        };
        let includes = self.includes.iter().filter(selects_nothing);
        let unmatched = includes.chain(self.excludes.iter().filter(matches_nothing));
        unmatched.map(|pattern| pattern.text.as_str()).collect()
    }
}

/// The items in order of kind and name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Inventory {
    items: Vec<InventoryItem>,
}

impl Inventory {
    /// `listed` has each item with the table that it belongs to, if any.
    pub fn new<'a>(listed: impl IntoIterator<Item = (ItemName, Option<&'a str>)>, filter: &ItemFilter) -> Self {
        let item = |(name, table)| InventoryItem {
            outcome: if filter.selects(&name, table) {
                ItemOutcome::Pending
            } else {
                ItemOutcome::Excluded
            },
            name,
            detail: String::new(),
        };
        let mut items: Vec<InventoryItem> = listed.into_iter().map(item).collect();
        items.sort_by(|one, other| one.name.cmp(&other.name));
        items.dedup();
        Self { items }
    }

    pub fn items(&self) -> &[InventoryItem] {
        &self.items
    }

    pub fn with_outcome(&self, outcome: ItemOutcome) -> impl Iterator<Item = &InventoryItem> {
        self.items.iter().filter(move |item| item.outcome == outcome)
    }

    /// Returns the names of all items that are not excluded.
    pub fn selected(&self) -> impl Iterator<Item = &ItemName> {
        let selected = self.items.iter().filter(|item| item.outcome != ItemOutcome::Excluded);
        selected.map(|item| &item.name)
    }

    pub fn pending(&self, kind: ItemKind) -> Vec<ItemName> {
        let names = self.with_outcome(ItemOutcome::Pending).map(|item| &item.name);
        names.filter(|name| name.kind == kind).cloned().collect()
    }

    pub fn is_pending(&self, name: &ItemName) -> bool {
        self.position(name)
            .is_some_and(|at| self.items[at].outcome == ItemOutcome::Pending)
    }

    pub fn is_unverified(&self, name: &ItemName) -> bool {
        self.position(name)
            .is_some_and(|at| self.items[at].outcome != ItemOutcome::Verified)
    }

    fn position(&self, name: &ItemName) -> Option<usize> {
        self.items.binary_search_by(|item| item.name.cmp(name)).ok()
    }

    /// Does nothing unless the item is pending.
    pub fn record(&mut self, name: &ItemName, result: ItemResult) {
        match result {
            Ok(remark) => self.settle(name, ItemOutcome::Verified, remark),
            Err(reason) => self.settle(name, ItemOutcome::Failed, reason),
        }
    }

    /// Like `record`, for any outcome. An item that stays pending may have a detail too.
    pub fn settle(&mut self, name: &ItemName, outcome: ItemOutcome, detail: String) {
        if let Some(at) = self.position(name).filter(|_| self.is_pending(name)) {
            self.items[at].outcome = outcome;
            self.items[at].detail = detail;
        }
    }

    /// Adds a pending item, unless it is listed.
    pub fn insert(&mut self, name: &ItemName) {
        if let Err(at) = self.items.binary_search_by(|item| item.name.cmp(name)) {
            let item = InventoryItem {
                name: name.clone(),
                outcome: ItemOutcome::Pending,
                detail: String::new(),
            };
            self.items.insert(at, item);
        }
    }

    /// Takes over the results of another inventory for the items that are pending in this one.
    pub fn merge(&mut self, other: &Self) {
        for item in other.items.iter().filter(|item| item.outcome != ItemOutcome::Pending) {
            self.settle(&item.name, item.outcome, item.detail.clone());
        }
    }

    /// Counts the items with this outcome by kind: `2 views, 1 trigger`. Empty if there are none.
    pub fn summary(&self, outcome: ItemOutcome) -> String {
        let kinds = self.with_outcome(outcome).map(|item| item.name.kind).dedup_with_count();
        let counted = |(count, kind)| format!("{count} {kind}{}", if count == 1 { "" } else { "s" });
        kinds.map(counted).join(", ")
    }

    pub fn has_failed(&self) -> bool {
        self.with_outcome(ItemOutcome::Failed).next().is_some()
    }

    /// Fails every item that is still pending.
    pub fn close(&mut self, reason: &str) {
        for item in self.items.iter_mut().filter(|item| item.outcome == ItemOutcome::Pending) {
            (item.outcome, item.detail) = (ItemOutcome::Failed, reason.to_owned());
        }
    }

    /// Returns one sentence for each distinct detail of the items with this outcome.
    pub fn details(&self, outcome: ItemOutcome) -> Vec<String> {
        let items = self.with_outcome(outcome).filter(|item| !item.detail.is_empty());
        let groups = items.into_group_map_by(|item| &item.detail).into_iter();
        let sentence = |(detail, items): (&String, Vec<&InventoryItem>)| {
            let names = format_items(items.iter().map(|item| &item.name));
            match outcome {
                ItemOutcome::Verified | ItemOutcome::Pending => format!("Note: {names}: {detail}."),
                _ => format!("Not verified: {names}: {}.", detail.trim_end_matches('.')),
            }
        };
        groups.sorted_by_key(|(_, items)| &items[0].name).map(sentence).collect()
    }

    /// Returns the details of the failed items as one text; `None` if none has failed.
    pub fn failures(&self) -> Option<String> {
        let text = self.details(ItemOutcome::Failed).join(" ");
        self.has_failed().then(|| text.trim_end_matches('.').to_owned())
    }

    pub fn is_complete(&self) -> bool {
        let is_settled = |item: &InventoryItem| matches!(item.outcome, ItemOutcome::Verified | ItemOutcome::Excluded);
        self.items.iter().all(is_settled)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn inventory(includes: &[&str], excludes: &[&str], schema: Option<&str>) -> (Inventory, ItemFilter) {
        let patterns = |texts: &[&str]| texts.iter().map(|text| ItemPattern::new(text, schema)).collect();
        let filter = ItemFilter {
            includes: patterns(includes),
            excludes: patterns(excludes),
        };
        let listed = [
            (ItemName::new(ItemKind::Schema, "shop", ""), None),
            (ItemName::new(ItemKind::Table, "shop", "log"), None),
            (ItemName::new(ItemKind::Table, "shop", "orders"), None),
            (ItemName::new(ItemKind::Trigger, "shop", "audit"), Some("orders")),
            (ItemName::new(ItemKind::Event, "shop", UNLISTED), None),
            (ItemName::new(ItemKind::Account, "", "web@%"), None),
        ];
        (Inventory::new(listed, &filter), filter)
    }

    fn excluded(includes: &[&str], excludes: &[&str], schema: Option<&str>) -> String {
        let (inventory, _) = inventory(includes, excludes, schema);
        let names = inventory.with_outcome(ItemOutcome::Excluded).map(|item| item.name.pattern());
        names.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn trigger_follows_its_table() {
        assert_eq!(
            excluded(&[], &["orders"], Some("shop")),
            "table:shop.orders trigger:shop.audit"
        );
        assert_eq!(excluded(&["shop.orders"], &[], Some("shop")), "table:shop.log");
        assert_eq!(excluded(&[], &["trigger:*"], None), "trigger:shop.audit");
    }

    #[test]
    fn unlisted_objects_must_be_excluded_explicitly() {
        assert_eq!(excluded(&[], &["event:shop.nightly"], None), "");
        assert_eq!(excluded(&[], &["event:shop.*"], None), "event:shop.*");
        assert_eq!(excluded(&["table:shop.*"], &[], None), "event:shop.*");
    }

    #[test]
    fn accounts_are_chosen_separately() {
        assert_eq!(excluded(&["account:ops@*"], &[], None), "account:web@%");
        assert!(!excluded(&[], &["*"], None).contains("account"));
    }

    #[test]
    fn misspelled_pattern_is_reported() {
        let (inventory, filter) = inventory(&["shop"], &["shop.lgo", "tmp_*"], None);
        assert_eq!(filter.unmatched(&inventory), ["shop.lgo"]);
    }

    #[test]
    fn trigger_cannot_be_included_without_its_table() {
        let (inventory, filter) = inventory(&["trigger:shop.audit"], &[], None);
        assert_eq!(filter.unmatched(&inventory), ["trigger:shop.audit"]);
    }

    #[test]
    fn unhandled_item_prevents_completion() {
        let (mut inventory, _) = inventory(&[], &["shop"], None);
        assert!(!inventory.is_complete());
        inventory.record(&ItemName::new(ItemKind::Account, "", "web@%"), Ok(String::new()));
        assert!(inventory.is_complete());
    }
}
