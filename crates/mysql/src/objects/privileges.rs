//! The privileges that `peer copy` needs for an inventory and that its two accounts lack, so that one run can name them all.

use std::collections::{BTreeMap, BTreeSet};

use itertools::Itertools;
use peer_replication::check::{BINLOG_PRIVILEGES, DEFINITION_PRIVILEGES, ROW_PRIVILEGES};
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode, Side};
use peer_replication::objects::{ALL_PRIVILEGES, Inventory, ItemKind, ObjectNeed, SCHEMA_PRIVILEGES, UNLISTED};
use peer_replication::scope::{META_SCHEMA_DEFAULT, shadow_schema};
use peer_schema::sql::name::TableName;

use crate::error::Error;
use crate::server::grants::Grants;
use crate::session::Session;
use crate::source::binlog::prepared_search::is_xa_used;

/// The checks of a job that report missing privileges, each with those privileges.
const SOURCE_CHECKS: [(ErrorCode, &[&str]); 5] = [
    (ErrorCode::SourcePrivileges, &BINLOG_PRIVILEGES),
    (ErrorCode::SourcePrivileges, &["XA_RECOVER_ADMIN"]),
    (ErrorCode::JobsWritingToSource, &["SELECT"]),
    (ErrorCode::LockTablesPrivilege, &["LOCK TABLES"]),
    (ErrorCode::InvisibleTables, &["SELECT"]),
];
const TARGET_CHECKS: [(ErrorCode, &[&str]); 6] = [
    (ErrorCode::TargetPrivileges, &ROW_PRIVILEGES),
    (ErrorCode::TargetPrivileges, &DEFINITION_PRIVILEGES),
    (ErrorCode::CreateTablePrivilege, &["CREATE", "REFERENCES"]),
    (ErrorCode::DefinitionsNotTried, &DEFINITION_PRIVILEGES),
    (ErrorCode::TargetTriggers, &["TRIGGER"]),
    (ErrorCode::TargetEvents, &["EVENT"]),
];

/// What a copy will do. Objects that the account cannot list are assumed to exist.
pub struct CopyNeeds<'a> {
    pub inventory: &'a Inventory,
    /// Whether the copy fails without the binary log. Otherwise, it uses the log if it can.
    pub needs_binlog: bool,
    pub compares_definers: bool,
    /// The user names of the programs' definers.
    pub definers: Vec<&'a str>,
    /// The privileges that the copied accounts have on any object.
    pub granted: BTreeSet<String>,
}

/// The privileges that the accounts of a copy lack.
#[derive(Clone, Debug)]
pub struct MissingPrivileges {
    /// Has the `GRANT` statements for both servers.
    pub fault: Diagnostic,
    /// `false` if the copy can be complete without them, by not using the binary log.
    pub are_required: bool,
    /// The checks whose findings would only repeat a part of `fault`.
    pub covered_checks: Vec<ErrorCode>,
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

    fn for_objects(&mut self, needs: impl IntoIterator<Item = ObjectNeed>, schema: &str) {
        for (privilege, scope) in self.grants.missing_for(needs, schema) {
            self.by_scope.entry(scope).or_default().push(privilege);
        }
    }

    fn is_empty(&self) -> bool {
        self.by_scope.is_empty()
    }

    /// Returns the checks for which at least one of the listed privileges is missing.
    fn affected_checks(&self, checks: &[(ErrorCode, &[&str])]) -> Vec<ErrorCode> {
        let is_missing = |privilege: &&str| {
            self.by_scope
                .values()
                .flatten()
                .any(|missing| *missing == self.grants.name_of(privilege))
        };
        let affected = checks.iter().filter(|(_, privileges)| privileges.iter().any(is_missing));
        affected.map(|(code, _)| *code).collect()
    }

    fn into_fix(self, side: Side) -> Action {
        let statement = |(scope, privileges): (String, Vec<&str>)| {
            let privileges = privileges.into_iter().unique().join(", ");
            Action::sql(format!("GRANT {privileges} ON {scope} TO {}", self.grants.account())).on(side)
        };
        self.by_scope.into_iter().map(statement).collect()
    }
}

impl CopyNeeds<'_> {
    fn has(&self, kinds: &[ItemKind]) -> bool {
        self.inventory.selected().any(|item| kinds.contains(&item.kind))
    }

    fn reads_accounts(&self) -> bool {
        self.has(&[ItemKind::Account]) || self.compares_definers && self.has(&ObjectNeed::PROGRAM_KINDS)
    }

    /// Returns `None` if the accounts lack nothing. `target` is `None` unless it is a MySQL server, and `renamed` is its schema if
    /// that has another name.
    pub async fn missing(
        &self,
        source: &mut Session,
        source_grants: &Grants,
        target: Option<&mut Session>,
        renamed: Option<&str>,
    ) -> Result<Option<MissingPrivileges>, Error> {
        let mut on_source = self.on_source(source_grants);
        let target_grants;
        let mut on_target = None;
        if let Some(target) = target {
            target_grants = Grants::read(target).await?;
            on_target = Some(self.on_target(target, &target_grants, renamed).await?);
        }
        let lacks_basics = !on_source.is_empty() || on_target.as_ref().is_some_and(|missing| !missing.is_empty());
        self.add_binlog_privileges(source, &mut on_source).await?;
        if !lacks_basics && on_source.is_empty() {
            return Ok(None);
        }
        // A copy may succeed without these two, but the checks of the next run might ask for them.
        let tables = self.inventory.selected().filter(|item| item.kind == ItemKind::Table);
        for schema in tables.map(|item| item.schema.as_str()).unique() {
            on_source.on_schema(&["LOCK TABLES"], schema);
            if let Some(on_target) = &mut on_target {
                on_target.on_schema(&["EVENT"], renamed.unwrap_or(schema));
            }
        }
        let mut covered_checks = on_source.affected_checks(&SOURCE_CHECKS);
        let mut fix = on_source.into_fix(Side::Source);
        if let Some(on_target) = on_target {
            covered_checks.extend(on_target.affected_checks(&TARGET_CHECKS));
            fix = fix.then(on_target.into_fix(Side::Target));
        }
        let found = if lacks_basics {
            "the accounts lack privileges that a complete copy needs"
        } else {
            "the source's account lacks the privileges to use the binary log"
        };
        Ok(Some(MissingPrivileges {
            fault: Diagnostic::new(ErrorCode::MissingPrivilege, "privileges", found, "", fix),
            are_required: lacks_basics || self.needs_binlog,
            covered_checks,
        }))
    }

    async fn add_binlog_privileges(&self, source: &mut Session, missing: &mut MissingGrants<'_>) -> Result<(), Error> {
        let sql = "SELECT @@GLOBAL.log_bin, @@GLOBAL.log_slave_updates";
        let (has_binlog, logs_updates): (bool, bool) = source.first(sql).await?.unwrap_or_default();
        let uses_binlog = self.needs_binlog || has_binlog && self.has(&[ItemKind::Table]);
        if !uses_binlog {
            return Ok(());
        }
        for privilege in BINLOG_PRIVILEGES {
            missing.global(privilege);
        }
        if is_xa_used(source).await? {
            missing.global("XA_RECOVER_ADMIN");
        }
        // The job must then rule out that the source is a replica, whose log would be incomplete.
        if !logs_updates && source.flavor().server().is_mariadb() {
            missing.global("SLAVE MONITOR");
        }
        missing.on_schema(&["SELECT"], META_SCHEMA_DEFAULT);
        Ok(())
    }

    fn on_source<'a>(&self, grants: &'a Grants) -> MissingGrants<'a> {
        let mut missing = MissingGrants::new(grants);
        for item in self.inventory.selected() {
            match item.kind {
                ItemKind::Schema if item.schema == UNLISTED => missing.global("SHOW DATABASES"),
                ItemKind::Table if grants.has_on_table("SELECT", &TableName::new(&item.schema, &item.name)) => {}
                ItemKind::Table => missing.on_schema(&["SELECT"], &item.schema),
                ItemKind::Package => {}
                kind => missing.for_objects(ObjectNeed::to_read(kind).iter().copied(), &item.schema),
            }
            if item.kind == ItemKind::Table && item.name == UNLISTED {
                missing.for_objects(ObjectNeed::to_read(ItemKind::View).iter().copied(), &item.schema);
            }
        }
        if self.reads_accounts() {
            missing.for_objects([ObjectNeed::ReadAccounts], "");
        }
        missing
    }

    async fn on_target<'a>(
        &'a self,
        session: &mut Session,
        grants: &'a Grants,
        renamed: Option<&str>,
    ) -> Result<MissingGrants<'a>, Error> {
        let mut missing = MissingGrants::new(grants);
        let for_tables = [&ROW_PRIVILEGES[..], &DEFINITION_PRIVILEGES].concat();
        for schema in [META_SCHEMA_DEFAULT.to_owned(), shadow_schema(META_SCHEMA_DEFAULT)] {
            missing.on_schema(&for_tables, &schema);
        }
        let selected = self.inventory.selected().filter(|item| item.schema != UNLISTED);
        for item in selected.unique_by(|item| (item.kind as u8, &item.schema, item.name == UNLISTED)) {
            let schema = renamed.unwrap_or(&item.schema);
            match item.kind {
                ItemKind::Table | ItemKind::Sequence => missing.on_schema(&[&for_tables[..], &["TRIGGER"]].concat(), schema),
                ItemKind::Schema => missing.on_schema(&["CREATE"], schema),
                ItemKind::Package => {}
                kind => missing.for_objects(ObjectNeed::to_create(kind), schema),
            }
            if item.kind == ItemKind::Table && item.name == UNLISTED {
                missing.for_objects(ObjectNeed::to_create(ItemKind::View), schema);
            }
        }
        if self.reads_accounts() {
            missing.for_objects([ObjectNeed::ReadAccounts], "");
        }
        if self.has(&[ItemKind::Account]) {
            missing.global("GRANT OPTION");
        }
        for privilege in &self.granted {
            match privilege.as_str() {
                "PROXY" => {}
                ALL_PRIVILEGES => SCHEMA_PRIVILEGES.into_iter().for_each(|privilege| missing.global(privilege)),
                privilege => missing.global(privilege),
            }
        }
        let sql =
            "SELECT @@GLOBAL.log_bin AND NOT @@GLOBAL.log_bin_trust_function_creators, SUBSTRING_INDEX(CURRENT_USER(), '@', 1)";
        let (needs_super, own): (bool, String) = session.first(sql).await?.unwrap_or_default();
        if needs_super && self.has(&[ItemKind::Function, ItemKind::Trigger]) {
            missing.global("SUPER");
        }
        let may_have_others = self.inventory.selected().any(|item| item.name == UNLISTED);
        if may_have_others || self.definers.iter().any(|definer| *definer != own) {
            missing.for_objects([ObjectNeed::NameDefiners], "");
        }
        Ok(missing)
    }
}
