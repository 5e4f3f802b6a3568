//! Creates, compares, replaces and drops views, routines, triggers and events.
//!
//! Whoever may define a program on the source chooses its code, and the target runs that code with the privileges of the definer
//! there. So a definer that is stronger on the target needs consent. `SQL SECURITY INVOKER` is no exception, because
//! `ALTER PROCEDURE` changes that clause and keeps the definer.

use std::collections::BTreeMap;

use peer_replication::objects::{
    AccountName, DefinerLimit, GrantObject, InstallStage, ItemKind, ItemName, ItemOutcome, ObjectKind, ObjectNeed, Privilege,
    Program,
};
use peer_schema::quote;

use crate::error::Error;
use crate::objects::accounts::{self, Definer};
use crate::objects::install::{CONSENT, Installation};
use crate::objects::programs::{self, Lookup, NO_SUCH_DEFINER};
use crate::objects::view_guard;
use crate::sink::tables::create;
use crate::source::tables;

/// Error code when the account may not name another account as definer.
const NEEDS_GLOBAL_PRIVILEGE: u16 = 1227;
/// Error codes when the server does not trust the account with a function or a trigger, because binary logging is enabled.
const UNTRUSTED_CREATOR: [u16; 2] = [1418, 1419];
/// The errors of a view whose schema, table, column or function is missing.
const MISSING_DEPENDENCY: [u16; 6] = [1049, 1054, 1146, 1305, 1356, 1630];
/// The errors for text that the server cannot parse, and for a value that a session variable cannot have.
const NOT_UNDERSTOOD: [u16; 4] = [1064, 1231, 1273, 1298];
const NEEDS_TRUST: &str = "the target needs log_bin_trust_function_creators = ON";
const DIFFERS: &str = "the target has another definition, definer, sql_mode, collation or time zone under this name, as SHOW CREATE \
    reveals; to copy the source's, drop the object on the target first";

enum Step {
    Verified(String),
    Failed(String),
    /// See `Installation::withhold`.
    Withheld(String),
    /// It is left to a later stage, and nothing is known to prevent its creation.
    Pending,
    /// The server refused to create it, which may change once other programs exist.
    Refused(Error),
}

struct ProgramInstaller<'r, 'a> {
    run: &'r mut Installation<'a>,
    /// The target's definers; `None` if their privileges cannot be read.
    definers: BTreeMap<AccountName, Option<Definer>>,
    /// The default collation of each schema on the target.
    collations: BTreeMap<String, String>,
    /// Whether the server has a binary log and does not trust every creator of functions and triggers.
    distrusts_creators: bool,
}

/// # Errors
/// The connection is gone, or a lock wait has timed out. A program that is locked does not hold back the others.
pub(super) async fn install(run: &mut Installation<'_>) -> Result<(), Error> {
    let sql = "SELECT @@GLOBAL.log_bin AND NOT @@GLOBAL.log_bin_trust_function_creators";
    let mut installer = ProgramInstaller {
        distrusts_creators: run.session.first(sql).await? == Some(true),
        collations: tables::schema_collations(run.session).await?,
        definers: BTreeMap::new(),
        run,
    };
    if installer.may_write() {
        installer.restore_collations().await?;
    }
    let mut lock_timeout = None;
    if installer.run.plan.job.is_some() {
        lock_timeout = installer.drop_obsolete().await?;
    }
    let mut pending: Vec<&Program> = installer.run.objects.programs.iter().collect();
    loop {
        let mut refused: Vec<(&Program, Error)> = Vec::new();
        for program in &pending {
            match installer.install(program).await? {
                Step::Refused(error) => refused.push((program, error)),
                step => installer.settle(program, step),
            }
        }
        // A view may depend on another view or a function, so views are retried while a pass achieves something.
        let has_progress = refused.len() < pending.len();
        pending.clear();
        for (program, error) in refused {
            if error.is_lock_conflict() {
                lock_timeout = Some(match &program.object().table {
                    Some(table) => error.with_table(table),
                    None => error,
                });
            } else if has_progress {
                pending.push(program);
            } else {
                let step = installer.explain(program, &error);
                installer.settle(program, step);
            }
        }
        if pending.is_empty() {
            return lock_timeout.map_or(Ok(()), Err);
        }
    }
}

impl ProgramInstaller<'_, '_> {
    fn may_write(&self) -> bool {
        self.run.plan.stage != InstallStage::Check && self.run.plan.is_permitted
    }

    fn creates(&self, kind: ObjectKind) -> bool {
        self.may_write()
            && match kind {
                ObjectKind::Trigger => self.run.plan.stage == InstallStage::Takeover,
                ObjectKind::Event => self.run.plan.stage != InstallStage::Standby,
                _ => true,
            }
    }

    fn settle(&mut self, program: &Program, step: Step) {
        let item = program.item();
        match step {
            Step::Verified(remark) => self.run.report.inventory.record(&item, Ok(remark)),
            Step::Failed(_) if program.is_invalid && self.run.plan.job.is_some() => {
                let detail = "it is invalid on the source".to_owned();
                self.run.report.inventory.settle(&item, ItemOutcome::Excluded, detail);
            }
            Step::Failed(reason) => self.run.fail(&item, reason),
            Step::Withheld(reason) => self.run.withhold(&item, reason),
            Step::Pending | Step::Refused(_) => {}
        }
    }

    /// Restores the collation of each schema that an interrupted run has left changed.
    async fn restore_collations(&mut self) -> Result<(), Error> {
        for schema in self.run.objects.schemas.keys() {
            let schema = self.run.plan.renamed.unwrap_or(schema);
            if let Some(record) = self.run.records.own(&ItemName::new(ItemKind::Schema, schema, "")).cloned() {
                self.restore_collation(schema, &record.source_digest).await?;
            }
        }
        Ok(())
    }

    /// Finds the job's programs that the source no longer has, and drops them if the stage does that. Returns the error of a lock wait
    /// that has timed out.
    async fn drop_obsolete(&mut self) -> Result<Option<Error>, Error> {
        let drops = self.may_write() && self.run.plan.stage.precedes_takeover();
        let mut lock_timeout = None;
        for item in self.run.records.own_items() {
            let Some(object) = item.program().filter(|_| self.run.objects.lacks(&item)) else {
                continue;
            };
            let is_obsolete = match programs::read(self.run.session, &object).await? {
                Lookup::Found(actual) => self.is_own(&actual),
                Lookup::Missing => false,
                Lookup::Unreadable(_) => continue,
            };
            if drops && is_obsolete {
                match programs::remove(self.run.session, &object).await {
                    Ok(()) => {}
                    Err(error) if error.is_lock_conflict() => {
                        lock_timeout = Some(error);
                        continue;
                    }
                    Err(error) if error.is_missing_privilege() => continue,
                    Err(error) => return Err(error),
                }
            }
            if drops {
                self.run.records.forget(self.run.session, &item).await?;
            }
            match (is_obsolete, drops) {
                (true, true) => self.run.report.dropped.push(item),
                (true, false) => self.run.report.obsolete.push(item),
                (false, _) => {}
            }
        }
        Ok(lock_timeout)
    }

    /// Whether this run may replace or drop the target's program.
    fn is_own(&self, actual: &Program) -> bool {
        let record = self.run.records.own(&actual.item());
        let is_unchanged = record.is_some_and(|record| record.target_digest == actual.digest());
        is_unchanged && self.run.plan.job.is_some() || self.run.is_unfinished(&actual.item())
    }

    async fn install(&mut self, original: &Program) -> Result<Step, Error> {
        let translated = original.translated(self.run.objects.server, self.run.server);
        let moved = |program: Program| match self.run.plan.renamed {
            Some(schema) => program.moved_to(schema),
            None => Ok(program),
        };
        let mut wanted = match translated.and_then(moved) {
            Ok(wanted) => wanted,
            Err(reason) => return Ok(Step::Failed(reason)),
        };
        if self.run.plan.job.is_none() && wanted.definer().user == self.run.own.user {
            wanted = wanted.with_definer(&self.run.own);
        }
        let mut remarks = Vec::new();
        if original.is_state_unknown {
            let remark = "disabled, because a replica does not show whether its primary runs the event; if it should run, enable it \
                          with ALTER EVENT when the target becomes the primary";
            remarks.push(remark.to_owned());
        }
        if self.lacks_definer(original, wanted.definer()).await? {
            let found = format!("its definer {} does not exist on the target", wanted.definer());
            if self.run.plan.job.is_some() {
                return Ok(Step::Failed(found + "; create that account"));
            }
            remarks.push(found + ", so the object cannot be used until you create that account");
        }
        if let Some(refusal) = self.unconfined_definer(wanted.definer()).await? {
            return Ok(refusal);
        }
        let replaces = match programs::read(self.run.session, wanted.object()).await? {
            Lookup::Missing => false,
            Lookup::Unreadable(reason) => return Ok(Step::Withheld(format!("on the target, {reason}"))),
            Lookup::Found(actual) if actual.is_enabled() && !original.is_enabled() && !original.is_state_unknown => {
                return Ok(Step::Failed(
                    "it is enabled on the target, but disabled on the source".to_owned(),
                ));
            }
            Lookup::Found(actual) if self.is_copy(&actual, &wanted, original) => {
                self.run.record(&wanted.item(), original.digest(), actual.digest()).await?;
                return Ok(Step::Verified(remarks.join("; ")));
            }
            Lookup::Found(actual) if self.is_own(&actual) => true,
            Lookup::Found(_) => return Ok(Step::Failed(DIFFERS.to_owned())),
        };
        if let Some(step) = self.obstacle(original, &wanted, &mut remarks).await? {
            return Ok(step);
        }
        if self.creates(wanted.object().kind) {
            return self.create(original, wanted, replaces, remarks).await;
        }
        if replaces {
            self.run.report.outdated.push(original.item());
        }
        self.try_out(original, &wanted).await
    }

    fn is_copy(&self, actual: &Program, wanted: &Program, original: &Program) -> bool {
        let digest = actual.digest();
        digest == wanted.digest()
            || self
                .run
                .records
                .originals(&wanted.item(), &digest)
                .contains(&original.digest())
            || original.copied_from.contains(&digest)
    }

    async fn definer(&mut self, name: &AccountName) -> Result<Option<Definer>, Error> {
        // A takeover replaces such an account before it creates any program.
        if self.run.plan.stage == InstallStage::Check && self.run.report.outdated.contains(&ItemName::account(name)) {
            return Ok(Some(Definer::default()));
        }
        if self.run.plan.is_permitted && !self.definers.contains_key(name) {
            let found = accounts::effective_definer(self.run.session, self.run.plan.meta_schema, name).await?;
            self.definers.insert(name.clone(), found);
        }
        Ok(self.definers.get(name).cloned().flatten())
    }

    /// Whether a program that works on the source is known to have no definer on the target, now or after a takeover.
    async fn lacks_definer(&mut self, original: &Program, definer: &AccountName) -> Result<bool, Error> {
        let is_orphan = self.run.objects.definers.contains(&(original.definer().clone(), None));
        let is_coming = self.run.report.inventory.is_pending(&ItemName::account(original.definer()));
        let is_needed = original.runs_as_definer && !is_orphan && !is_coming;
        Ok(is_needed && self.definer(definer).await?.is_some_and(|found| !found.exists))
    }

    /// Returns what prevents the creation of a program, as far as that is known without trying.
    async fn obstacle(&mut self, original: &Program, wanted: &Program, remarks: &mut Vec<String>) -> Result<Option<Step>, Error> {
        if self.distrusts_creators && original.is_unsafe_for_binlog {
            self.run.report.needs_trusted_creators = true;
            return Ok(Some(Step::Failed(format!(
                "it is not declared DETERMINISTIC, so {NEEDS_TRUST}"
            ))));
        }
        // The function may not exist on the target yet, so that only a takeover would find it there.
        let is_invoker = |other: &&Program| other.object().kind == ObjectKind::Function && !other.runs_as_definer;
        let mut invokers = self.run.objects.programs.iter().filter(is_invoker);
        if self.run.session.flavor().evaluates_described_views()
            && let Some(function) = invokers.find(|function| original.calls(function))
        {
            return Ok(Some(Step::Failed(view_guard::reason(&function.object().to_string()))));
        }
        let earlier = self
            .run
            .objects
            .programs
            .iter()
            .take_while(|other| other.object() != original.object());
        let mut earlier = earlier.filter(|other| other.fires_with(original));
        let is_missing = |other: &&Program| self.run.report.inventory.is_unverified(&other.item());
        if let Some(missing) = earlier.find(is_missing).filter(|_| self.creates(ObjectKind::Trigger)) {
            return Ok(Some(Step::Failed(format!("it must fire after {}", missing.object()))));
        }
        if self.run.plan.stage == InstallStage::Standby && !self.creates(wanted.object().kind) {
            return Ok(None);
        }
        let definer = self.definer(wanted.definer()).await?;
        let is_tried = self.run.plan.job.is_none() || self.run.plan.stage == InstallStage::Takeover;
        if let Some(reason) = self.missing_privileges(wanted, definer.as_ref()).filter(|_| !is_tried) {
            return Ok(Some(match self.try_out(original, wanted).await? {
                Step::Pending => Step::Withheld(reason),
                step => step,
            }));
        }
        let risk = self.definer_risk(original, wanted.definer(), definer.as_ref());
        let refusal = risk.as_deref().and_then(|risk| self.consent_needed(risk));
        remarks.extend(risk);
        Ok(refusal)
    }

    fn missing_privileges(&mut self, program: &Program, definer: Option<&Definer>) -> Option<String> {
        let object = program.object();
        let grants = &self.run.grants;
        let mut lacking = grants.lacking(ObjectNeed::to_create(object.kind.into()), &object.scope);
        let system_user = Privilege::new("SYSTEM_USER", GrantObject::Global);
        let is_protected = definer.is_some_and(|definer| definer.privileges.includes(&system_user));
        if *program.definer() != self.run.own
            && (!grants.may_name_definers() || is_protected && !grants.has_global("SYSTEM_USER"))
        {
            lacking = lacking.or_else(|| grants.lacking([ObjectNeed::NameDefiners], &object.scope));
        }
        let needs_trust = matches!(object.kind, ObjectKind::Function | ObjectKind::Trigger) && self.distrusts_creators;
        if let Some(lacking) = lacking {
            self.run.report.lacks_privileges = true;
            Some(format!("the target's account lacks {lacking}"))
        } else if needs_trust && !grants.has_global("SUPER") && !grants.has_global("SET_USER_ID") {
            self.run.report.needs_trusted_creators = true;
            Some(NEEDS_TRUST.to_owned())
        } else {
            None
        }
    }

    /// Applies `DefinerLimit::JobSchemas`. That includes a program that already exists, because a new event could call it.
    async fn unconfined_definer(&mut self, name: &AccountName) -> Result<Option<Step>, Error> {
        if self.run.plan.definer_limit != DefinerLimit::JobSchemas {
            return Ok(None);
        }
        let all_schemas: Vec<String> = self.collations.keys().cloned().collect();
        let definer = self.definer(name).await?;
        let outside = definer.and_then(|definer| definer.privileges.outside(&self.run.job_schemas(), &all_schemas));
        Ok(outside.and_then(|_| self.consent_needed(&format!("its definer {name} has privileges outside the job's schemas"))))
    }

    /// Returns why the definer on the target needs consent; `None` if it is no stronger than the one on the source.
    fn definer_risk(&self, original: &Program, name: &AccountName, on_target: Option<&Definer>) -> Option<String> {
        let on_source = self
            .run
            .objects
            .definers
            .iter()
            .find(|(other, _)| other == original.definer());
        let on_source = on_source.map(|(_, privileges)| privileges.clone().unwrap_or_default().for_server(self.run.server));
        match (on_target, on_source) {
            (Some(on_target), Some(on_source)) => {
                let schemas: Vec<String> = self.collations.keys().cloned().collect();
                let gained = on_target.privileges.with_literal_schemas(&schemas).gained_over(&on_source)?;
                Some(format!("its definer {name} has more privileges on the target: {gained}"))
            }
            (Some(on_target), None) if on_target.privileges.granted().next().is_none() => None,
            _ => Some(format!(
                "the privileges of its definer {name} cannot be compared, which needs SELECT on `mysql`.* on both servers"
            )),
        }
    }

    fn consent_needed(&mut self, risk: &str) -> Option<Step> {
        if self.run.has_consent() {
            return None;
        }
        self.run.report.needs_consent = true;
        Some(Step::Withheld(format!(
            "{risk}; to create it all the same, review its code and add {CONSENT}"
        )))
    }

    /// Has the server parse a program that is not created yet.
    async fn try_out(&mut self, original: &Program, wanted: &Program) -> Result<Step, Error> {
        let object = wanted.object();
        let sql = match wanted.create_statement(self.run.server, true) {
            Ok(sql) => sql,
            Err(reason) => return Ok(Step::Failed(reason)),
        };
        if !self.collations.contains_key(&object.scope) {
            return Ok(Step::Pending);
        }
        // A forgotten transaction on the table would block the takeover, at a point when neither server accepts writes.
        if let Some(table) = object
            .table
            .as_ref()
            .filter(|_| self.run.plan.stage == InstallStage::Preparation)
        {
            let sql = format!("LOCK TABLES {} WRITE; UNLOCK TABLES", quote::table(table));
            if let Err(error) = self.run.session.execute(sql).await {
                return refused(error);
            }
        }
        let Err(error) = programs::parse(self.run.session, wanted, &sql).await else {
            return Ok(Step::Pending);
        };
        match error.server_code() {
            None if error.is_connection_gone() => Err(error),
            None => Ok(Step::Failed(error.message().reveal().to_owned())),
            Some(code)
                if NOT_UNDERSTOOD.contains(&code) || MISSING_DEPENDENCY.contains(&code) && !self.awaits_others(original) =>
            {
                Ok(Step::Failed(error.message().reveal().to_owned()))
            }
            Some(_) => Ok(Step::Pending),
        }
    }

    /// Whether a program may use a view or function that does not exist yet, but has not failed.
    fn awaits_others(&self, program: &Program) -> bool {
        let mut others = self.run.objects.programs.iter().filter(|other| program.may_use(other));
        others.any(|other| self.run.report.inventory.is_pending(&other.item()))
    }

    async fn create(
        &mut self,
        original: &Program,
        mut wanted: Program,
        replaces: bool,
        mut remarks: Vec<String>,
    ) -> Result<Step, Error> {
        let item = wanted.item();
        let before = self.run.records.own(&item).cloned();
        self.run.record(&item, original.digest(), String::new()).await?;
        let mut created = self.execute(original, &wanted, replaces).await?;
        // Even with consent, the account of `peer copy` never runs the code of an ordinary user.
        let is_replaceable = self.run.plan.job.is_none() && (wanted.definer().user == "root" || wanted.is_invoker_view());
        let mut refusal = None;
        if is_replaceable
            && created
                .as_ref()
                .is_err_and(|error| error.server_code() == Some(NEEDS_GLOBAL_PRIVILEGE))
        {
            let own = self.run.own.clone();
            let definer = wanted.definer();
            refusal = self.consent_needed(&format!(
                "{own} would become its definer, because that account may not name {definer} as a definer"
            ));
            if refusal.is_none() {
                wanted = wanted.with_definer(&own);
                created = self.execute(original, &wanted, replaces).await?;
            }
        }
        if let Err(error) = created {
            let step = refused(error)?;
            match before.filter(|_| replaces) {
                Some(record) => self.run.record(&item, record.source_digest, record.target_digest).await?,
                None => self.run.records.forget(self.run.session, &item).await?,
            }
            return Ok(refusal.unwrap_or(step));
        }
        match programs::read(self.run.session, wanted.object()).await? {
            Lookup::Found(actual)
                if actual.definer().is_same(wanted.definer()) && wanted.context().is_kept_by(actual.context()) =>
            {
                self.run.record(&item, original.digest(), actual.digest()).await?
            }
            Lookup::Found(_) => return Ok(Step::Failed("the target has changed its definer or its context".to_owned())),
            Lookup::Missing if item.kind == ItemKind::Event => {
                remarks.push("its time has passed, so it was not created".to_owned())
            }
            Lookup::Missing | Lookup::Unreadable(_) => remarks.push("the target's account may not read it back".to_owned()),
        }
        if wanted.definer().user != original.definer().user
            || wanted.definer() == &self.run.own && original.definer() != &self.run.own
        {
            remarks.push(format!(
                "its definer is {} instead of {}",
                wanted.definer(),
                original.definer()
            ));
        }
        if original.is_enabled() && self.run.plan.job.is_none() {
            remarks.push("disabled; enable it with ALTER EVENT when the target becomes the primary".to_owned());
        }
        self.run.report.created.push(original.item());
        Ok(Step::Verified(remarks.join("; ")))
    }

    /// Creates a program, and returns the server's answer. A program takes its schema's default collation, so that is changed meanwhile
    /// if necessary, as `mysqldump` does.
    ///
    /// # Errors
    /// The collation cannot be restored. The run must then end as if it had been interrupted, because the program may exist.
    async fn execute(&mut self, original: &Program, wanted: &Program, replaces: bool) -> Result<Result<(), Error>, Error> {
        let schema = &wanted.object().scope;
        let saved = match self.enter_schema(original, wanted).await {
            Ok(saved) => saved,
            Err(error) => return Ok(Err(error)),
        };
        let created = programs::create(self.run.session, wanted, replaces).await;
        if let Some(collation) = saved {
            self.restore_collation(schema, &collation).await?;
        }
        Ok(created)
    }

    /// Makes the program's schema exist with the program's collation. Returns the former collation if it had to be changed.
    async fn enter_schema(&mut self, original: &Program, wanted: &Program) -> Result<Option<String>, Error> {
        let schema = &wanted.object().scope;
        if !self.collations.contains_key(schema) {
            // A job creates only the schemas that have tables.
            let collation = self.run.objects.schemas.get(&original.object().scope);
            create::ensure_schema(self.run.session, schema, collation.map(String::as_str)).await?;
            self.collations = tables::schema_collations(self.run.session).await?;
        }
        let default = self.collations.get(schema).cloned().unwrap_or_default();
        let collation = wanted.context().database_collation.as_ref();
        let Some(collation) = collation.filter(|collation| **collation != self.run.session.flavor().collation(&default)) else {
            return Ok(None);
        };
        let item = ItemName::new(ItemKind::Schema, schema, "");
        self.run.record(&item, default.clone(), String::new()).await?;
        self.run.session.execute(alter_collation(schema, collation)).await?;
        Ok(Some(default))
    }

    async fn restore_collation(&mut self, schema: &str, collation: &str) -> Result<(), Error> {
        if self.collations.contains_key(schema) {
            self.run.session.execute(alter_collation(schema, collation)).await?;
            self.collations.insert(schema.to_owned(), collation.to_owned());
        }
        let item = ItemName::new(ItemKind::Schema, schema, "");
        self.run.records.forget(self.run.session, &item).await
    }

    /// Interprets the server's last refusal of a program.
    fn explain(&mut self, program: &Program, error: &Error) -> Step {
        let message = error.message().reveal().to_owned();
        match error.server_code() {
            Some(code) if UNTRUSTED_CREATOR.contains(&code) => {
                self.run.report.needs_trusted_creators = true;
                Step::Withheld(format!("the account on the target needs SUPER, or {NEEDS_TRUST}"))
            }
            Some(NO_SUCH_DEFINER) => Step::Withheld(message),
            Some(code) if MISSING_DEPENDENCY.contains(&code) && self.awaits_others(program) => Step::Withheld(message),
            _ if error.is_missing_privilege() => {
                self.run.report.lacks_privileges = true;
                Step::Withheld(message)
            }
            _ => Step::Failed(message),
        }
    }
}

fn alter_collation(schema: &str, collation: &str) -> String {
    format!(
        "ALTER DATABASE {} COLLATE {}",
        quote::identifier(schema),
        quote::identifier(collation)
    )
}

fn refused(error: Error) -> Result<Step, Error> {
    if error.is_connection_gone() {
        Err(error)
    } else {
        Ok(Step::Refused(error))
    }
}
