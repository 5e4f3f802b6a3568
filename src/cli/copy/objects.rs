//! The steps of `peer copy` for everything other than tables. Each step records its items in the inventory.

use std::collections::BTreeMap;

use peer_mysql::connector::Database;
use peer_mysql::error::Error;
use peer_mysql::objects::install::install;
use peer_mysql::objects::programs::{self, ListedProgram};
use peer_mysql::objects::{listing, read, sequences};
use peer_mysql::session::Session;
use peer_mysql::sink::tables::triggers::{Trigger, triggers};
use peer_mysql::sink::tables::{counters, create};
use peer_mysql::source::{session, tables};
use peer_replication::objects::{InstallStage, ItemKind, ItemName, ItemOutcome, ItemResult, ObjectSet};
use peer_replication::scope::META_SCHEMA_DEFAULT;
use peer_schema::quote;
use peer_schema::sql::name::TableName;

use crate::cli::copy::scope::CopyScope;

/// A session on each server. They are opened for each phase, because the tables may take hours.
pub(super) struct ObjectCopier<'a> {
    source: Session,
    target: Session,
    scope: &'a mut CopyScope,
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
    pub(super) async fn connect(source: &Database, target: &Database, scope: &'a mut CopyScope) -> Result<Self, Error> {
        let (source, target) = tokio::try_join!(session::connect(source), Session::connect(target))?;
        Ok(Self { source, target, scope })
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

    /// Copies the accounts, and the programs of these kinds.
    pub(super) async fn copy_accounts_and_programs(&mut self, kinds: &[ItemKind]) -> Result<(), Error> {
        let mut objects = self.read_programs(|item| kinds.contains(&item.kind)).await?;
        objects.accounts = self.scope.pending_accounts().accounts;
        self.install(&objects).await
    }

    pub(super) async fn copy_triggers(&mut self) -> Result<(), Error> {
        let objects = self.read_programs(|item| item.kind == ItemKind::Trigger).await?;
        self.install(&objects).await
    }

    /// Reads the pending programs that `is_wanted` selects.
    async fn read_programs(&mut self, is_wanted: impl Fn(&ItemName) -> bool) -> Result<ObjectSet, Error> {
        let scope = &*self.scope;
        let is_due = |program: &&ListedProgram| is_wanted(&program.item()) && scope.inventory.is_pending(&program.item());
        let listed: Vec<&ListedProgram> = scope.programs().filter(is_due).collect();
        if listed.is_empty() {
            return Ok(ObjectSet {
                server: self.source.flavor().server(),
                ..ObjectSet::default()
            });
        }
        read::listed_programs(&mut self.source, META_SCHEMA_DEFAULT, &scope.schemas, &listed).await
    }

    async fn install(&mut self, objects: &ObjectSet) -> Result<(), Error> {
        if !objects.inventory().items().is_empty() {
            let report = install(&mut self.target, objects, self.scope.plan(InstallStage::Takeover)).await?;
            self.scope.inventory.merge(&report.inventory);
        }
        Ok(())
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
        if found.is_empty() {
            return Ok(found);
        }
        let originals = self.read_programs(|item| item.kind == ItemKind::Trigger).await?;
        let report = install(&mut self.target, &originals, self.scope.plan(InstallStage::Check)).await?;
        let is_copy = |trigger: &Trigger| {
            let mut verified = report.inventory.with_outcome(ItemOutcome::Verified).map(|item| &item.name);
            verified.any(|name| name.name == trigger.name && self.scope.target_schema(&name.schema) == trigger.table.schema)
        };
        Ok(if found.iter().all(is_copy) { found } else { Vec::new() })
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
