//! The privileges that `peer copy` needs for an inventory and that its two accounts lack, so that one run can name them all.

use std::collections::{BTreeMap, BTreeSet};

use itertools::Itertools;
use peer_replication::check::{BINLOG_PRIVILEGES, DEFINITION_PRIVILEGES, ROW_PRIVILEGES};
use peer_replication::cutover::{Inventory, ItemKind, UNLISTED};
use peer_replication::scope::{META_SCHEMA_DEFAULT, shadow_schema};
use peer_schema::sql::name::TableName;

use crate::error::Error;
use crate::grants::Grants;
use crate::objects::accounts::SCHEMA_PRIVILEGES;
use crate::objects::listing::reads_routines;
use crate::session::Session;

const PROGRAM_KINDS: [ItemKind; 5] = [
    ItemKind::View,
    ItemKind::Function,
    ItemKind::Procedure,
    ItemKind::Trigger,
    ItemKind::Event,
];

/// What a copy will do. Objects that the account cannot list are assumed to exist.
pub struct CopyNeeds<'a> {
    pub inventory: &'a Inventory,
    pub needs_binlog: bool,
    pub compares_definers: bool,
    /// The user names of the programs' definers.
    pub definers: Vec<&'a str>,
    /// The privileges that the copied accounts have on any object.
    pub granted: BTreeSet<String>,
}

/// Collects the privileges that an account lacks, by the scope of their `GRANT`.
struct MissingGrants<'a> {
    grants: &'a Grants,
    by_scope: BTreeMap<String, Vec<&'a str>>,
}

impl<'a> MissingGrants<'a> {
    fn new(grants: &'a Grants) -> Self {
        Self {
            grants,
            by_scope: BTreeMap::new(),
        }
    }

    fn on_schema(&mut self, privileges: &[&'a str], schema: &str) {
        for privilege in privileges.iter().filter(|privilege| !self.grants.has(privilege, schema)) {
            self.by_scope.entry(self.grants.scope(schema)).or_default().push(privilege);
        }
    }

    fn global(&mut self, privilege: &'a str) {
        if !self.grants.has_global(privilege) {
            self.by_scope
                .entry("*.*".into())
                .or_default()
                .push(self.grants.name_of(privilege));
        }
    }

    fn for_reading_routines(&mut self) {
        match self.grants.flavor().has_dynamic_privileges() {
            _ if reads_routines(self.grants) => {}
            true => self.global("SHOW_ROUTINE"),
            false => self.on_schema(&["SELECT"], "mysql"),
        }
    }

    fn statements(self) -> Vec<String> {
        let statement = |(scope, privileges): (String, Vec<&str>)| {
            let privileges = privileges.into_iter().unique().join(", ");
            format!("GRANT {privileges} ON {scope} TO {};", self.grants.account())
        };
        self.by_scope.into_iter().map(statement).collect()
    }
}

impl CopyNeeds<'_> {
    fn has(&self, kinds: &[ItemKind]) -> bool {
        self.inventory.selected().any(|item| kinds.contains(&item.kind))
    }

    fn reads_accounts(&self) -> bool {
        self.has(&[ItemKind::Account]) || self.compares_definers && self.has(&PROGRAM_KINDS)
    }

    /// Returns the statements to run on the source.
    pub fn on_source(&self, grants: &Grants) -> Vec<String> {
        let mut missing = MissingGrants::new(grants);
        for item in self.inventory.selected() {
            match item.kind {
                ItemKind::Schema if item.schema == UNLISTED => missing.global("SHOW DATABASES"),
                ItemKind::Table if grants.has_on_table("SELECT", &TableName::new(&item.schema, &item.name)) => {}
                ItemKind::Table => missing.on_schema(&["SELECT"], &item.schema),
                ItemKind::View => missing.on_schema(&["SHOW VIEW"], &item.schema),
                ItemKind::Trigger => missing.on_schema(&["TRIGGER"], &item.schema),
                ItemKind::Event => missing.on_schema(&["EVENT"], &item.schema),
                ItemKind::Function | ItemKind::Procedure => missing.for_reading_routines(),
                _ => {}
            }
            if item.kind == ItemKind::Table && item.name == UNLISTED {
                missing.on_schema(&["SHOW VIEW"], &item.schema);
            }
        }
        if self.reads_accounts() {
            missing.on_schema(&["SELECT"], "mysql");
        }
        if self.needs_binlog {
            BINLOG_PRIVILEGES.into_iter().for_each(|privilege| missing.global(privilege));
            missing.on_schema(&["SELECT"], META_SCHEMA_DEFAULT);
        }
        missing.statements()
    }

    /// Returns the statements to run on a MySQL target. `renamed` is the target's schema if it has another name.
    pub async fn on_target(&self, session: &mut Session, renamed: Option<&str>) -> Result<Vec<String>, Error> {
        let grants = Grants::read(session).await?;
        let mut missing = MissingGrants::new(&grants);
        let for_tables = [&ROW_PRIVILEGES[..], &DEFINITION_PRIVILEGES].concat();
        for schema in [META_SCHEMA_DEFAULT.to_owned(), shadow_schema(META_SCHEMA_DEFAULT)] {
            missing.on_schema(&for_tables, &schema);
        }
        let selected = self.inventory.selected().filter(|item| item.schema != UNLISTED);
        for item in selected.unique_by(|item| (item.kind as u8, &item.schema, item.name == UNLISTED)) {
            let privileges = match item.kind {
                ItemKind::Table if item.name == UNLISTED => [&for_tables[..], &["TRIGGER", "CREATE VIEW", "SHOW VIEW"]].concat(),
                ItemKind::Table | ItemKind::Sequence => [&for_tables[..], &["TRIGGER"]].concat(),
                ItemKind::Schema => vec!["CREATE"],
                ItemKind::View => vec!["CREATE VIEW", "SHOW VIEW"],
                ItemKind::Function | ItemKind::Procedure => vec!["CREATE ROUTINE", "EXECUTE"],
                ItemKind::Event => vec!["EVENT"],
                _ => Vec::new(),
            };
            missing.on_schema(&privileges, renamed.unwrap_or(&item.schema));
        }
        if self.reads_accounts() {
            missing.on_schema(&["SELECT"], "mysql");
        }
        if self.has(&[ItemKind::Account]) {
            ["CREATE USER", "GRANT OPTION"]
                .into_iter()
                .for_each(|privilege| missing.global(privilege));
        }
        for privilege in &self.granted {
            match privilege.as_str() {
                "USAGE" | "PROXY" => {}
                "ALL PRIVILEGES" => SCHEMA_PRIVILEGES.into_iter().for_each(|privilege| missing.global(privilege)),
                privilege => missing.global(privilege),
            }
        }
        if self.has(&[ItemKind::Function, ItemKind::Procedure]) {
            missing.for_reading_routines();
        }
        let sql =
            "SELECT @@GLOBAL.log_bin AND NOT @@GLOBAL.log_bin_trust_function_creators, SUBSTRING_INDEX(CURRENT_USER(), '@', 1)";
        let (needs_super, own): (bool, String) = session.first(sql).await?.unwrap_or_default();
        if needs_super && self.has(&[ItemKind::Function, ItemKind::Trigger]) {
            missing.global("SUPER");
        }
        let may_have_others = self.inventory.selected().any(|item| item.name == UNLISTED);
        if may_have_others || self.definers.iter().any(|definer| *definer != own) {
            let privileges = grants.flavor().definer_privileges();
            privileges.iter().for_each(|privilege| missing.global(privilege));
        }
        Ok(missing.statements())
    }
}
