//! The steps of `peer copy` for everything other than tables. Each step records its items in the inventory.

use std::collections::BTreeMap;

use peer_mysql::connector::Database;
use peer_mysql::error::Error;
use peer_mysql::objects::programs::{self, ListedProgram};
use peer_mysql::objects::{ProgramCopier, listing, sequences};
use peer_mysql::session::Session;
use peer_mysql::sink::tables::triggers::{Trigger, triggers};
use peer_mysql::sink::tables::{counters, create};
use peer_mysql::source::{session, tables};
use peer_replication::cutover::{ItemKind, ItemName, ItemOutcome, ItemResult};
use peer_schema::quote;
use peer_schema::sql::name::TableName;

use crate::cli::copy::scope::CopyScope;

/// A session on each server. They are opened for each phase, because the tables may take hours.
pub(super) struct ObjectCopier<'a> {
    source: Session,
    target: Session,
    scope: &'a mut CopyScope,
    allows_stronger_definers: bool,
}

/// Returns the result of a step for the inventory.
///
/// # Errors
/// The connection is gone, so that no other step can run.
fn result_of(outcome: Result<(), Error>) -> Result<ItemResult, Error> {
    match outcome {
        Ok(()) => Ok(Ok(String::new())),
        Err(error) if error.is_connection_gone() => Err(error),
        Err(error) => Ok(Err(error.message().reveal().to_owned())),
    }
}

impl<'a> ObjectCopier<'a> {
    pub(super) async fn connect(
        source: &Database,
        target: &Database,
        scope: &'a mut CopyScope,
        allows_stronger_definers: bool,
    ) -> Result<Self, Error> {
        let (source, target) = tokio::try_join!(session::connect(source), Session::connect(target))?;
        Ok(Self {
            source,
            target,
            scope,
            allows_stronger_definers,
        })
    }

    pub(super) async fn close(self) {
        tokio::join!(self.source.close(), self.target.close());
    }

    /// Creates the schemas, and the sequences that tables may refer to. The sequences stay pending until `copy_counters`.
    pub(super) async fn create_schemas(&mut self) -> Result<(), Error> {
        let collations = tables::schema_collations(&mut self.source).await?;
        for item in self.scope.inventory.pending(ItemKind::Schema) {
            let collation = collations.get(&item.schema).map(String::as_str);
            let created = create::ensure_schema(&mut self.target, self.scope.target_schema(&item.schema), collation).await;
            self.scope.inventory.record(&item, result_of(created)?);
        }
        for item in self.scope.inventory.pending(ItemKind::Sequence) {
            if let Err(reason) = self.copy_sequence(&item).await? {
                self.scope.inventory.record(&item, Err(reason));
            }
        }
        Ok(())
    }

    async fn copy_sequence(&mut self, item: &ItemName) -> Result<ItemResult, Error> {
        let from = TableName::new(&item.schema, &item.name);
        let to = self.scope.target_table(&item.schema, &item.name);
        result_of(sequences::copy(&mut self.source, &from, &mut self.target, &to).await)
    }

    /// Copies the accounts, and the programs of these kinds. Accounts come first, because they may be definers. Their grants are run
    /// again afterwards, because they may name the programs.
    pub(super) async fn copy_accounts_and_programs(&mut self, kinds: &[ItemKind]) -> Result<(), Error> {
        self.scope.check_accounts(&mut self.source, &mut self.target).await?;
        let mut refused = Vec::new();
        for account in self.scope.pending_accounts() {
            if account.create(&mut self.target).await?.is_some() {
                refused.push(account);
            }
        }
        // An account's default roles may not have existed at the first attempt.
        for account in refused {
            if let Some(reason) = account.create(&mut self.target).await? {
                self.scope.inventory.record(&account.item(), Err(reason));
            }
        }
        for account in self.scope.pending_accounts() {
            account.grant(&mut self.target).await?;
        }
        self.copy_programs(kinds).await?;
        // A role that is dropped is taken from the accounts that have it.
        while self.drop_incomplete_accounts().await? {}
        for account in self.scope.pending_accounts() {
            let result = account.complete(&mut self.target).await?;
            self.scope.inventory.record(&account.item(), result);
        }
        Ok(())
    }

    /// Runs the grants of the new accounts, drops the accounts for which one fails, and returns whether there were any.
    async fn drop_incomplete_accounts(&mut self) -> Result<bool, Error> {
        let mut has_dropped = false;
        for account in self.scope.pending_accounts() {
            if let Some(mut reason) = account.grant(&mut self.target).await? {
                if let Some(refusal) = account.undo(&mut self.target).await? {
                    reason += &format!("; drop the incomplete account yourself, because {refusal}");
                }
                self.scope.inventory.record(&account.item(), Err(reason));
                has_dropped = true;
            }
        }
        Ok(has_dropped)
    }

    pub(super) async fn drop_triggers(&mut self, triggers: &[Trigger]) -> Result<(), Error> {
        for trigger in triggers {
            self.target
                .execute(format!("DROP TRIGGER IF EXISTS {}", trigger.quoted()))
                .await?;
        }
        Ok(())
    }

    /// Returns the target's triggers on the tables in scope if all of them are copies of the source's, and otherwise none.
    pub(super) async fn copied_triggers(&mut self) -> Result<Vec<Trigger>, Error> {
        let scope = &*self.scope;
        let tables = scope
            .tables()
            .map(|table| scope.target_table(&table.name.schema, &table.name.table));
        let found = triggers(&mut self.target, &tables.collect::<Vec<_>>()).await?;
        let mut copier = ProgramCopier::new(&mut self.source, &mut self.target, scope.renamed.as_deref(), false).await?;
        for trigger in &found {
            let is_original = |program: &&ListedProgram| {
                program.item().kind == ItemKind::Trigger
                    && program.object.name == trigger.name
                    && scope.target_schema(&program.object.scope) == trigger.table.schema
            };
            match scope.programs().find(is_original) {
                Some(original) if copier.is_copied(original).await? => {}
                _ => return Ok(Vec::new()),
            }
        }
        Ok(found)
    }

    /// Creates all triggers if nothing has failed, and otherwise none, because a later run could not write to a table that has one.
    pub(super) async fn copy_triggers(&mut self) -> Result<(), Error> {
        if self.scope.inventory.has_failed() {
            return Ok(());
        }
        self.copy_programs(&[ItemKind::Trigger]).await
    }

    async fn copy_programs(&mut self, kinds: &[ItemKind]) -> Result<(), Error> {
        let scope = &*self.scope;
        let is_due =
            |program: &&ListedProgram| kinds.contains(&program.item().kind) && scope.inventory.is_pending(&program.item());
        let programs: Vec<&ListedProgram> = scope.programs().filter(is_due).collect();
        if programs.is_empty() {
            return Ok(());
        }
        let renamed = scope.renamed.as_deref();
        let mut copier = ProgramCopier::new(&mut self.source, &mut self.target, renamed, self.allows_stronger_definers).await?;
        let mut results = copier.copy(&programs).await?;
        if kinds == [ItemKind::Trigger] && results.iter().any(|(_, result)| result.is_err()) {
            for (trigger, _) in results.extract_if(.., |(_, result)| result.is_ok()) {
                copier.drop_trigger(&trigger).await?;
            }
        }
        for (item, result) in results {
            self.scope.inventory.record(&item, result);
        }
        Ok(())
    }

    /// Raises the target's `AUTO_INCREMENT` counters and sequences to the source's current values. Nothing may write to the target.
    pub(super) async fn copy_counters(&mut self) -> Result<(), Error> {
        for item in self.scope.inventory.pending(ItemKind::Sequence) {
            let result = self.copy_sequence(&item).await?;
            self.scope.inventory.record(&item, result);
        }
        let pending = self.scope.inventory.pending(ItemKind::Counter);
        if pending.is_empty() {
            return Ok(());
        }
        let schemas = self.target_schemas();
        let (wanted, found) = tokio::try_join!(
            listing::counters(&mut self.source, &self.scope.schemas),
            listing::counters(&mut self.target, &schemas)
        )?;
        let [wanted, found]: [BTreeMap<TableName, u64>; 2] = [wanted, found].map(|counters| counters.into_iter().collect());
        for item in pending {
            let next = wanted.get(&TableName::new(&item.schema, &item.name)).copied().unwrap_or(1);
            let table = self.scope.target_table(&item.schema, &item.name);
            let raised = if found.get(&table).copied().unwrap_or(1) < next {
                counters::raise_once(&mut self.target, &table, next).await
            } else {
                Ok(())
            };
            self.scope.inventory.record(&item, result_of(raised)?);
        }
        Ok(())
    }

    fn target_schemas(&self) -> Vec<String> {
        let schemas = self.scope.schemas.iter();
        schemas.map(|schema| self.scope.target_schema(schema).to_owned()).collect()
    }

    /// Returns the programs in the target's schemas that the source does not have. They are left in place.
    pub(super) async fn only_on_target(&mut self) -> Result<Vec<String>, Error> {
        let condition = format!("IN ({})", quote::text_list(&self.target_schemas()));
        let mut found = programs::list(&mut self.target, &condition).await?;
        let scope = &self.scope;
        let has_unlisted = scope
            .inventory
            .with_outcome(ItemOutcome::Failed)
            .any(|item| item.name.is_unlisted());
        found.retain(|program| {
            let is_same = |own: &ListedProgram| {
                (own.object.kind, &own.object.name) == (program.object.kind, &program.object.name)
                    && scope.target_schema(&own.object.scope) == program.object.scope
            };
            !has_unlisted && !scope.listing.programs.iter().any(is_same)
        });
        Ok(found.iter().map(|program| program.object.to_string()).collect())
    }
}
