//! The objects that were read from a source, and what a target makes of them.

use std::collections::BTreeMap;

use peer_schema::definition::ServerVersion;
use peer_schema::sql::name::TableName;
use serde::{Deserialize, Serialize};

use crate::job::JobSpec;
use crate::objects::account::Account;
use crate::objects::inventory::{Inventory, ItemFilter, ItemKind, ItemName, ItemOutcome};
use crate::objects::name::{AccountName, ServerObject};
use crate::objects::privilege::PrivilegeSet;
use crate::objects::program::Program;
use crate::objects::selection::ObjectSelector;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectSet {
    pub server: ServerVersion,
    /// The schemas whose programs were listed, each with its default collation.
    pub schemas: BTreeMap<String, String>,
    /// Triggers are in the order in which they fire.
    pub programs: Vec<Program>,
    pub accounts: Vec<Account>,
    /// The definers whose privileges could be read. The privileges are `None` if the account does not exist.
    pub definers: Vec<(AccountName, Option<PrivilegeSet>)>,
    /// The items that could not be listed or read, each with the reason.
    pub unreadable: Vec<(ItemName, String)>,
    /// The items that the source has, but that the user has left out.
    pub excluded: Vec<ItemName>,
    /// The next `AUTO_INCREMENT` value of each table.
    pub counters: Vec<(TableName, u64)>,
}

impl ObjectSet {
    /// Returns every item. Those that are neither excluded nor unreadable are pending.
    pub fn inventory(&self) -> Inventory {
        let readable = self.programs.iter().map(Program::item);
        let readable = readable.chain(self.accounts.iter().map(Account::item));
        let unreadable = self.unreadable.iter().map(|(item, _)| item.clone());
        let items = readable.chain(unreadable).chain(self.excluded.iter().cloned());
        let mut inventory = Inventory::new(items.map(|item| (item, None)), &ItemFilter::default());
        for (item, reason) in &self.unreadable {
            inventory.record(item, Err(reason.clone()));
        }
        for item in &self.excluded {
            inventory.settle(item, ItemOutcome::Excluded, String::new());
        }
        inventory
    }

    /// Leaves out the items that match the filter's excludes.
    pub fn exclude(&mut self, filter: &ItemFilter) {
        let is_excluded = |item: &ItemName| !filter.selects(item, None);
        let programs = self.programs.extract_if(.., |program| is_excluded(&program.item()));
        self.excluded.extend(programs.map(|program| program.item()));
        let accounts = self.accounts.extract_if(.., |account| is_excluded(&account.item()));
        self.excluded.extend(accounts.map(|account| account.item()));
        let unreadable = self.unreadable.extract_if(.., |(item, _)| is_excluded(item));
        self.excluded.extend(unreadable.map(|(item, _)| item));
    }

    /// Removes everything that a job's rules do not select. The target's site applies this too, because it does not trust the source.
    pub fn confine(&mut self, selector: &ObjectSelector<'_>) {
        self.schemas.retain(|schema, _| selector.has_schema(schema));
        let schemas: Vec<String> = self.schemas.keys().cloned().collect();
        let is_foreign =
            |program: &mut Program| !schemas.contains(&program.object().scope) || !selector.selects(program.object());
        let foreign = self.programs.extract_if(.., is_foreign);
        self.excluded.extend(foreign.map(|program| program.item()));
        for account in &mut self.accounts {
            *account = account.confined_to(&schemas);
        }
        self.counters.retain(|(table, _)| selector.has_table(table));
    }

    /// Removes everything that the job does not keep for a takeover.
    pub fn confine_to_standby(&mut self, spec: &JobSpec) {
        self.confine(&ObjectSelector::new(spec));
        if !spec.keeps_accounts() {
            self.accounts.clear();
        }
    }

    /// Whether the source is known not to have a program of this name.
    pub fn lacks(&self, item: &ItemName) -> bool {
        let may_be =
            |other: &ItemName| other == item || other.is_unlisted() && (other.kind, &other.schema) == (item.kind, &item.schema);
        item.kind != ItemKind::Account
            && self.schemas.contains_key(&item.schema)
            && !self.programs.iter().any(|program| program.item() == *item)
            && !self.unreadable.iter().any(|(other, _)| may_be(other))
            && !self.excluded.iter().any(may_be)
    }

    pub fn enabled_events(&self) -> Vec<ServerObject> {
        let enabled = self.programs.iter().filter(|program| program.is_enabled());
        enabled.map(|program| program.object().clone()).collect()
    }
}

/// How much of an [`ObjectSet`] is created. Whatever is not created is checked as far as possible, and stays pending.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum InstallStage {
    /// Nothing is written.
    Check,
    /// Views and routines, as far as the job's account may create them.
    Standby,
    /// Everything except triggers, which would fire for replicated rows. Events are disabled.
    Preparation,
    /// Everything. Events are disabled.
    Takeover,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstallReport {
    pub inventory: Inventory,
    /// The items that this run has created or replaced.
    pub created: Vec<ItemName>,
    /// Whether an item has failed only because `log_bin_trust_function_creators` is off.
    pub needs_trusted_creators: bool,
    /// Whether an item has failed only for lack of `--allow-stronger-definers`.
    pub needs_consent: bool,
    /// Whether an item has failed because the target's account lacks a privilege.
    pub lacks_privileges: bool,
}
