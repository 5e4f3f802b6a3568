//! What `peer copy` is asked to copy. It is read from both servers before anything is written.

use itertools::Itertools;
use peer_mysql::error::Error;
use peer_mysql::objects::install::{InstallPlan, install};
use peer_mysql::objects::listing::{self, ListedTable, Listing};
use peer_mysql::objects::programs::ListedProgram;
use peer_mysql::objects::{CopyNeeds, MissingPrivileges, accounts, read};
use peer_mysql::server::grants::Grants;
use peer_mysql::session::Session;
use peer_mysql::source::binlog::positions::executed_in_every_form;
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::objects::{
    AccountName, DefinerLimit, InstallStage, Inventory, ItemFilter, ItemKind, ItemName, ItemPattern, ObjectSet, PrivilegeSet,
    UNLISTED, has_wildcard,
};
use peer_replication::scope::selection::needs_exact_name;
use peer_replication::scope::{META_SCHEMA_DEFAULT, exact_name};
use peer_replication::stream::TransactionSet;
use peer_replication::text::matches_glob;
use peer_schema::sql::name::TableName;

use crate::cli::copy::CopyCommand;
use crate::cli::init::TableChoice;
use crate::commands::error::CommandError;

/// A table that was written at most this many seconds before the copy began suggests that an application is still running.
const RECENT_WRITE_S: u64 = 1;

pub(super) struct CopyScope {
    pub inventory: Inventory,
    /// The source's schemas that have an item to copy.
    pub schemas: Vec<String>,
    /// The target's schema, if it has another name than the source's.
    pub renamed: Option<String>,
    pub listing: Listing,
    /// `None` unless accounts are copied.
    accounts: Option<SourceAccounts>,
    /// The statements that will create the new accounts, without their password hashes.
    pub account_scripts: Vec<String>,
    allows_stronger_definers: bool,
    /// The source's transactions when the copy began.
    pub executed: TransactionSet,
    pub was_written_recently: bool,
    /// `None` if the two accounts lack nothing, or once it has been printed.
    pub missing_privileges: Option<MissingPrivileges>,
    filter: ItemFilter,
    is_whole_server: bool,
}

/// The source's accounts and roles, except the built-in ones and the one that runs the copy on the target.
struct SourceAccounts {
    set: ObjectSet,
    own: AccountName,
}

impl SourceAccounts {
    async fn read(source: &mut Session, own: AccountName) -> Result<Self, Error> {
        let mut names = accounts::user_defined(source).await?;
        names.retain(|name| *name != own);
        let mut set = ObjectSet {
            server: source.flavor().server(),
            ..ObjectSet::default()
        };
        read::add_accounts(source, &names, &mut set).await?;
        Ok(Self { set, own })
    }
}

impl CopyScope {
    /// `schema` is `None` for a whole server. `target` is `None` unless it is a MySQL server, and then only tables are in scope.
    ///
    /// # Errors
    /// A query failed, a pattern matches nothing, or the account may not list the tables.
    pub(super) async fn read(
        flags: &CopyCommand,
        schema: Option<&str>,
        renamed: Option<&str>,
        source: &mut Session,
        mut target: Option<&mut Session>,
    ) -> Result<Self, CommandError> {
        let filter = flags.filter(schema);
        let grants = Grants::read(source).await.map_err(CommandError::failed)?;
        let executed = executed_in_every_form(source).await.map_err(CommandError::failed)?;
        let all_schemas = list_schemas(source, &grants, schema).await?;
        let mut items: Vec<_> = all_schemas
            .iter()
            .map(|name| (ItemName::new(ItemKind::Schema, name, ""), None))
            .collect();
        let selected = items
            .iter()
            .filter(|(item, _)| item.schema != UNLISTED && filter.selects(item, None));
        let schemas: Vec<String> = selected.map(|(item, _)| item.schema.clone()).collect();
        let listing = Listing::read(source, &grants, &schemas).await.map_err(CommandError::failed)?;
        items.extend(listing.items());
        let mut accounts = None;
        match target.as_deref_mut() {
            None => items.retain(|(item, _)| matches!(item.kind, ItemKind::Schema | ItemKind::Table)),
            Some(_) if flags.users && !grants.has("SELECT", "mysql") => items.push((ItemName::unlisted_accounts(), None)),
            Some(target) if flags.users => {
                let own = accounts::current(target).await.map_err(CommandError::failed)?;
                accounts = Some(SourceAccounts::read(source, own).await.map_err(CommandError::failed)?);
            }
            Some(_) => {}
        }
        if let Some(accounts) = &accounts {
            items.extend(accounts.set.inventory().items().iter().map(|item| (item.name.clone(), None)));
        }
        let inventory = Inventory::new(items, &filter);
        let now: Option<u64> = source.first("SELECT UNIX_TIMESTAMP()").await.map_err(CommandError::failed)?;
        let mut scope = Self {
            inventory,
            schemas,
            renamed: renamed.map(str::to_owned),
            listing,
            accounts,
            account_scripts: Vec::new(),
            allows_stronger_definers: flags.allow_stronger_definers,
            executed,
            was_written_recently: false,
            missing_privileges: None,
            filter,
            is_whole_server: schema.is_none(),
        };
        let last_write = scope.tables().filter_map(|table| table.written_at).max();
        scope.was_written_recently = last_write.is_some_and(|at| Some(at + RECENT_WRITE_S) >= now);
        scope.missing_privileges = scope
            .find_missing_privileges(flags, source, &grants, target.as_deref_mut())
            .await
            .map_err(CommandError::failed)?;
        scope.check()?;
        scope.record_known_failures(target.as_ref().is_some_and(|target| target.flavor().server().is_mariadb()));
        if let Some(target) = target {
            scope.check_accounts(target).await.map_err(CommandError::failed)?;
        }
        Ok(scope)
    }

    async fn find_missing_privileges(
        &self,
        flags: &CopyCommand,
        source: &mut Session,
        grants: &Grants,
        target: Option<&mut Session>,
    ) -> Result<Option<MissingPrivileges>, Error> {
        let definers = self.programs().filter_map(|program| program.definer.rsplit_once('@'));
        let accounts = self.pending_accounts().accounts;
        let server = target.as_deref().unwrap_or(source).flavor().server();
        let privileges: Vec<_> = accounts
            .iter()
            .map(|account| account.privileges().for_server(server))
            .collect();
        let granted = privileges.iter().flat_map(PrivilegeSet::granted);
        let needs = CopyNeeds {
            inventory: &self.inventory,
            needs_binlog: flags.follow,
            compares_definers: !flags.allow_stronger_definers,
            granted: granted.map(|privilege| privilege.name.clone()).collect(),
            definers: definers.map(|(user, _)| user).collect(),
        };
        needs.missing(source, grants, target, self.renamed.as_deref()).await
    }

    fn check(&self) -> Result<(), CommandError> {
        let unreadable = self
            .inventory
            .pending(ItemKind::Table)
            .into_iter()
            .filter(|item| item.name == UNLISTED);
        let unreadable = unreadable.map(|item| format!("`{}`", item.schema)).join(", ");
        if let Some(missing) = self.missing_privileges.clone().filter(|_| !unreadable.is_empty()) {
            let found = format!("the source's account lacks SELECT on the whole schema {unreadable}").into();
            return Err(CommandError::failed(Diagnostic { found, ..missing.fault }));
        }
        let (object, found, fix) = match self.filter.unmatched(&self.inventory).first() {
            Some(pattern) => (
                format!("pattern `{pattern}`"),
                "it matches nothing that can be copied",
                "correct the pattern; it has the form [KIND:]SCHEMA[.NAME], or [KIND:]NAME if the URL names a schema; triggers and \
                 counters are copied only with their tables",
            ),
            None if self.inventory.selected().next().is_none() => (
                "source".to_owned(),
                "it has no user schema, or all are excluded",
                "check the URL and the patterns",
            ),
            None => return Ok(()),
        };
        let fault = Diagnostic::new(ErrorCode::NoTableSelected, object, found, "", fix);
        Err(CommandError::failed(fault))
    }

    fn record_known_failures(&mut self, is_target_mariadb: bool) {
        let selected: Vec<ItemName> = self.inventory.selected().cloned().collect();
        for item in selected {
            let reason = match item.kind {
                _ if item.is_unlisted() => "the source's account lacks the privilege to list them",
                ItemKind::Package => "packages are not supported; create it on the target yourself",
                ItemKind::Sequence if !is_target_mariadb => "MySQL has no sequences",
                _ => continue,
            };
            self.inventory.record(&item, Err(reason.to_owned()));
        }
    }

    fn selects(&self, kind: ItemKind, name: &TableName) -> bool {
        self.filter.selects(&ItemName::new(kind, &name.schema, &name.table), None)
    }

    fn tables_of<'a>(&self, listing: &'a Listing) -> impl Iterator<Item = &'a ListedTable> {
        let is_selected = |table: &&ListedTable| !table.is_sequence && self.selects(ItemKind::Table, &table.name);
        listing.tables.iter().filter(is_selected)
    }

    fn programs_of<'a>(&self, listing: &'a Listing) -> impl Iterator<Item = &'a ListedProgram> {
        listing.programs.iter().filter(|program| {
            let table = program.object.table.as_ref().map(|name| name.table.as_str());
            self.filter.selects(&program.item(), table)
        })
    }

    pub(super) fn tables(&self) -> impl Iterator<Item = &ListedTable> {
        self.tables_of(&self.listing)
    }

    pub(super) fn programs(&self) -> impl Iterator<Item = &ListedProgram> {
        self.programs_of(&self.listing)
    }

    /// Records the accounts that the target already has, and those that it cannot be given.
    async fn check_accounts(&mut self, target: &mut Session) -> Result<(), Error> {
        let pending = self.pending_accounts();
        if pending.inventory().items().is_empty() {
            return Ok(());
        }
        let report = install(target, &pending, self.plan(InstallStage::Check)).await?;
        self.inventory.merge(&report.inventory);
        let server = target.flavor().server();
        let has_partial_revokes = accounts::has_partial_revokes(target).await?;
        let new = self.pending_accounts().accounts.into_iter();
        let translated = new.filter_map(|account| account.translated(pending.server, server).ok());
        self.account_scripts = translated
            .map(|account| account.script(server, has_partial_revokes))
            .collect();
        Ok(())
    }

    /// Returns the pending accounts as they were read, and printed, before the copy.
    pub(super) fn pending_accounts(&self) -> ObjectSet {
        let mut pending = self
            .accounts
            .as_ref()
            .map(|accounts| accounts.set.clone())
            .unwrap_or_default();
        pending.accounts.retain(|account| self.inventory.is_pending(&account.item()));
        pending.unreadable.retain(|(item, _)| self.inventory.is_pending(item));
        pending
    }

    pub(super) fn plan(&self, stage: InstallStage) -> InstallPlan<'_> {
        InstallPlan {
            stage,
            job: None,
            job_user: None,
            meta_schema: META_SCHEMA_DEFAULT,
            definer_limit: DefinerLimit::AsOnSource.lifted_if(self.allows_stronger_definers),
            is_permitted: true,
            renamed: self.renamed.as_deref(),
        }
    }

    /// Returns the target's name for a schema of the source.
    pub(super) fn target_schema<'a>(&'a self, schema: &'a str) -> &'a str {
        self.renamed.as_deref().unwrap_or(schema)
    }

    pub(super) fn target_table(&self, schema: &str, table: &str) -> TableName {
        TableName::new(self.target_schema(schema), table)
    }

    /// Lists the source again, and returns whether an item was created, dropped or redefined, or the server reports a later
    /// write to a table. That includes writes that are not in the binary log.
    pub(super) async fn has_changed(&self, source: &mut Session) -> Result<bool, Error> {
        if self.is_whole_server {
            let is_new = |schema: &String| {
                !self.schemas.contains(schema) && self.filter.selects(&ItemName::new(ItemKind::Schema, schema, ""), None)
            };
            if listing::user_schemas(source).await?.iter().any(is_new) {
                return Ok(true);
            }
        }
        if let Some(known) = &self.accounts
            && SourceAccounts::read(source, known.own.clone()).await?.set != known.set
        {
            return Ok(true);
        }
        let grants = Grants::read(source).await?;
        let now = Listing::read(source, &grants, &self.schemas).await?;
        let names = |listing: &Listing| {
            let items = listing.items().into_iter();
            let selected = items.filter(|(item, table)| item.kind != ItemKind::Counter && self.filter.selects(item, *table));
            selected.map(|(item, _)| item).sorted().collect::<Vec<_>>()
        };
        let programs = |listing| self.programs_of(listing).sorted_by_key(|program| &program.object);
        let tables = |listing| self.tables_of(listing).sorted_by_key(|table| &table.name);
        let mut pairs = tables(&self.listing).zip(tables(&now));
        Ok(names(&self.listing) != names(&now)
            || programs(&self.listing).ne(programs(&now))
            || pairs.any(|(before, after)| after.written_at > before.written_at))
    }

    /// Returns the rules of a job that copies the selected tables, and any that are created later under a matching name.
    pub(super) fn table_choice(&self, only_schema: Option<&str>) -> TableChoice {
        let job_pattern = |pattern: &ItemPattern| job_pattern(pattern, only_schema);
        let tables: Vec<&TableName> = self.tables().map(|table| &table.name).collect();
        let matches_table = |pattern: &&ItemPattern| {
            let mut items = tables
                .iter()
                .map(|name| ItemName::new(ItemKind::Table, &name.schema, &name.table));
            items.any(|item| pattern.matches(&item))
        };
        let includes = self.filter.includes_for(ItemKind::Table);
        let mut rules: Vec<_> = if includes.is_empty() {
            tables.iter().map(|name| (exact_name(&name.schema), None)).dedup().collect()
        } else {
            includes.into_iter().filter(matches_table).filter_map(job_pattern).collect()
        };
        let named = tables.iter().filter(|name| needs_exact_name(name));
        rules.extend(named.map(|name| (exact_name(&name.schema), Some(exact_name(&name.table)))));
        TableChoice {
            rules: rules.into_iter().unique().collect(),
            excludes: self.filter.excludes.iter().filter_map(job_pattern).collect(),
        }
    }
}

/// Returns the schemas in scope. For a whole server, they include `UNLISTED` if the account may not see all of them.
async fn list_schemas(source: &mut Session, grants: &Grants, schema: Option<&str>) -> Result<Vec<String>, CommandError> {
    let mut visible = listing::user_schemas(source).await.map_err(CommandError::failed)?;
    let Some(schema) = schema else {
        if !grants.has_global("SHOW DATABASES") && !grants.has_global("SELECT") {
            visible.push(UNLISTED.to_owned());
        }
        return Ok(visible);
    };
    if grants.has("SELECT", schema) && !visible.iter().any(|name| name == schema) {
        return Err(CommandError::failed(Diagnostic::new(
            ErrorCode::NoTableSelected,
            format!("schema `{schema}` of the source"),
            "the schema does not exist, or belongs to the server itself",
            "",
            "check the schema name",
        )));
    }
    Ok(vec![schema.to_owned()])
}

/// Returns the schema and the table of a pattern as a job file spells them; `None` if the pattern matches no tables.
/// `only_schema` is the schema of the source's URL, beyond which no pattern reaches.
pub(super) fn job_pattern(pattern: &ItemPattern, only_schema: Option<&str>) -> Option<(String, Option<String>)> {
    let spelled = |glob: &str| {
        if !has_wildcard(glob) {
            return exact_name(glob);
        }
        format!("/{}/", regex::escape(glob).replace(r"\*", ".*").replace(r"\?", "."))
    };
    let (schema, table) = pattern.for_tables()?;
    let schema = match only_schema {
        None => spelled(schema),
        Some(name) if matches_glob(schema, name) => exact_name(name),
        Some(_) => return None,
    };
    Some((schema, (table != "*").then(|| spelled(table))))
}
