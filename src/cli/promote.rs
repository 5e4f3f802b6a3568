//! `peer promote`: the steps on the target, which run with an administrator's login (docs/algorithms/promotion.md).

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use itertools::Itertools;
use peer_cluster::cutover::promotion::{completeness, require_applied_rules, require_compared};
use peer_cluster::cutover::{CutoverPhase, promotion_refused};
use peer_mysql::cutover::takeover::{ServerAccess, install_objects, load_objects, raise_counters, retire_job};
use peer_replication::check::JobGrants;
use peer_replication::cutover::{CutoverParams, ServerCommand, StandbyState};
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode};
use peer_replication::job::database::{address, format_address};
use peer_replication::job::{JobSpec, Task};
use peer_replication::objects::{
    AccountName, DefinerLimit, InstallReport, InstallStage, ItemFilter, ItemName, ItemOutcome, ObjectSet, SealKey, format_items,
};
use peer_replication::secret::SecretUse;
use peer_replication::stream::TransactionSet;
use peer_schema::printable::one_line;

use crate::cli::administrator::{Administrator, StepLog, job_spec};
use crate::cli::approval::Approval;
use crate::cli::client::{Client, PeerFlags};
use crate::cli::output::{is_confirmed, print_view};
use crate::cli::restoration;
use crate::cli::runtime::command_runtime;
use crate::commands::error::CommandError;
use crate::commands::inspect::status::Status;
use crate::commands::job::promote::{Promote, PromoteView, PromotionPlan, PromotionStep, no_stored_objects, require_progress};
use crate::telemetry::terminal;

/// How long a step is repeated while a session on the target keeps a table locked. Each attempt makes readers wait for a second.
const LOCK_PATIENCE: Duration = Duration::from_secs(15);

struct Promotion<'a> {
    command: &'a Promote,
    spec: &'a JobSpec,
    client: &'a Client,
    target: Administrator<'a>,
    plan: PromotionPlan,
    log: StepLog,
}

pub(super) fn run(command: &Promote, peer: &PeerFlags, is_json: bool) -> Result<(), CommandError> {
    let client = Client::new(peer)?;
    let spec = job_spec(&client, &command.job)?;
    let mut view = client.run(&with_step(command, PromotionStep::Plan))?;
    let plan = view
        .plan
        .take()
        .ok_or_else(|| client.not_a_peer("an answer without a plan"))?;
    let mut log = StepLog::new(is_json);
    if view.phase == Some(CutoverPhase::Done) {
        log.add(format!("{} has already been promoted.", view.target));
    } else {
        let access = Approval::new(&spec, Task::Sink, &plan.target);
        if command.check {
            log.extend(access.preview(peer)?);
        } else {
            access.require(peer, &command.admin)?;
        }
        log = command_runtime()?.block_on(async {
            let mut promotion = Promotion {
                target: Administrator::log_in(&spec, Task::Sink, &plan.target, &command.admin, &log).await?,
                command,
                spec: &spec,
                client: &client,
                plan,
                log,
            };
            Box::pin(promotion.run(&mut view, peer)).await.map(|()| promotion.log)
        })?;
    }
    if is_json {
        view.steps = log.steps;
        print_view(&view, is_json);
    }
    Ok(())
}

fn with_step(command: &Promote, step: PromotionStep) -> Promote {
    Promote {
        step: Some(step),
        ..command.clone()
    }
}

impl Promotion<'_> {
    async fn run(&mut self, view: &mut PromoteView, peer: &PeerFlags) -> Result<(), CommandError> {
        self.log.extend(std::mem::take(&mut view.steps));
        if view.phase.is_none() || self.command.check {
            let summary = self.check().await.map_err(CommandError::failed)?;
            if self.command.check {
                self.log.add(summary);
                let status = Status {
                    job: self.spec.name.clone(),
                };
                self.log.add(self.client.fetch(&status).await?.1.headline.to_string());
                self.log.add(format!("Checked: {} could take over.", view.target));
                return Ok(());
            }
            self.confirm(view, &summary)?;
            if !self.command.yes {
                // The source may have returned while the operator was deciding.
                self.client.fetch(&with_step(self.command, PromotionStep::Plan)).await?;
            }
        }
        let objects_version = self.plan.objects_key.as_ref().map(SealKey::version);
        let begin = with_step(self.command, PromotionStep::Begin { objects_version });
        let (_, begun) = self.client.fetch(&begin).await?;
        self.plan = begun.plan.ok_or_else(|| self.client.not_a_peer("an answer without a plan"))?;
        let unfinished = |fault: Diagnostic| {
            CommandError::failed(
                fault.with_detail("the job is stopped for good, and the promotion continues when you run it again"),
            )
        };
        let (position, state) = self.take_over(&view.target).await.map_err(unfinished)?;
        self.log.add(self.completeness(&position, &state));
        if let Err(error) = self.prepare_failback(peer).await {
            let job = &self.spec.name;
            self.log.add(format!(
                "Note: the job's account could not be prepared for a failback ({}). Before `peer rejoin`, run `peer switch {job} \
                 --prepare=target`.",
                error.faults.one_line()
            ));
        }
        self.client
            .fetch(&with_step(self.command, PromotionStep::Finish(position)))
            .await?;
        view.phase = Some(CutoverPhase::Done);
        self.log.add(format!(
            "When the old site is back, keep applications away from {}, and run `peer rejoin {}` there.",
            self.spec.source.servers().iter().map(address).join(", "),
            self.spec.name
        ));
        Ok(())
    }

    /// Finds everything that would stop the promotion, and changes nothing. Returns a sentence on what the target has.
    async fn check(&mut self) -> Result<String, Diagnostic> {
        let (position, state) = self.read_progress().await?;
        require_applied_rules(&state, self.spec)?;
        let objects = self.objects(&state).await?;
        let report = self.install(&objects, InstallStage::Check).await?;
        if let Some(pattern) = ItemFilter::excluding(&self.command.exclude)
            .unmatched(&report.inventory)
            .first()
        {
            let found = format!("the pattern `{}` matches nothing that the promotion needs", one_line(pattern));
            return Err(promotion_refused(&self.spec.name, found, "correct --exclude"));
        }
        self.require_complete(&report)?;
        let restoring = restoration::announce(&mut self.target, &self.plan, &self.command.exclude).await?;
        self.log.extend(restoring);
        let accounts = objects.accounts.iter().map(|account| account.item());
        let accounts = accounts.filter(|item| report.inventory.is_pending(item));
        let accounts: Vec<String> = accounts.map(|item| one_line(&item.name).into_owned()).collect();
        if !accounts.is_empty() {
            let list = accounts.join(", ");
            self.log.add(format!(
                "These accounts are to be created or updated, with privileges only on the job's schemas: {list}."
            ));
        }
        let summary = report.inventory.summary(ItemOutcome::Pending);
        if !summary.is_empty() {
            self.log.add(format!("To be created: {summary}."));
        }
        self.log.extend(report.inventory.details(ItemOutcome::Verified));
        if !report.outdated.is_empty() {
            self.log.add(format!("To be replaced: {}.", format_items(&report.outdated)));
        }
        if !report.obsolete.is_empty() {
            let items = format_items(&report.obsolete);
            self.log.add(format!(
                "Note: only the target has {items}. Drop each there if nothing needs it."
            ));
        }
        let is_application = |item: &&ItemName| AccountName::parse(&item.name).user != self.spec.source.endpoint.user;
        let uncarried = format_items(objects.uncarried_users().filter(is_application));
        if !uncarried.is_empty() {
            self.log
                .add(format!("Note: administrators and roles are not copied: {uncarried}."));
        }
        if !state.runs_events && !objects.enabled_events().is_empty() {
            let target = format_address(&self.plan.target.0, self.plan.target.1);
            self.log.add(format!(
                "Note: event_scheduler is off on {target}, so the events will not run until you turn it on."
            ));
        }
        if !state.logs_rows {
            self.log
                .add("Note: the target has no binary log in row format, so the old source could not follow it afterwards.");
        }
        if self.command.check {
            require_compared(&state, &self.spec.name)?;
        }
        Ok(self.completeness(&position, &state))
    }

    fn completeness(&self, position: &TransactionSet, state: &StandbyState) -> String {
        completeness(position, state, self.plan.caught_up_ms, &self.plan.omissions)
    }

    fn confirm(&self, PromoteView { source, target, .. }: &PromoteView, summary: &str) -> Result<(), CommandError> {
        terminal::eprint_line(&self.plan.warning);
        if self.command.yes {
            return Ok(());
        }
        terminal::eprint_line(summary);
        let question = format!("stop job `{}` for good, and make {target} the primary?", self.spec.name);
        let found = if !std::io::stdin().is_terminal() {
            "cannot ask for confirmation, because standard input is not a terminal"
        } else if is_confirmed(&question) {
            return Ok(());
        } else {
            "not confirmed"
        };
        let fix = Action::manual(format!("make sure that no application writes to {source}")).then(Action::rerun(&["--yes"]));
        let fault = promotion_refused(&self.spec.name, found, fix).with_detail("nothing was changed");
        Err(CommandError::failed(fault))
    }

    /// Runs the steps that a switch runs after its decision. Returns what the target has of the source.
    async fn take_over(&mut self, address: &str) -> Result<(TransactionSet, StandbyState), Diagnostic> {
        let mut terms = CutoverParams {
            id: self.plan.id.clone(),
            ..CutoverParams::default()
        };
        let is_open = retire_job(&mut self.target, &self.plan.job, &self.plan.instance, &terms).await?;
        self.log.add(format!("Fenced job {} for good.", self.spec.name));
        let (position, state) = self.read_progress().await?;
        let objects = self.objects(&state).await?;
        terms.events = objects.enabled_events();
        if !is_open {
            let began = Instant::now();
            while let Err(fault) = self.activate(&objects).await {
                if fault.code != ErrorCode::LockConflict {
                    return Err(fault);
                }
                if began.elapsed() > LOCK_PATIENCE {
                    let fix =
                        Action::manual(format!("end the transaction on {address} that uses the table")).then(Action::rerun(&[]));
                    return Err(promotion_refused(&self.spec.name, fault.one_line(), fix));
                }
            }
        }
        self.target.run(&ServerCommand::Open(terms)).await?;
        self.log.add(format!("Opened {address}: point the applications to it."));
        Ok((position, state))
    }

    async fn activate(&mut self, objects: &ObjectSet) -> Result<(), Diagnostic> {
        restoration::restore(&mut self.target, &self.plan, &self.command.exclude, &mut self.log).await?;
        let report = self.install(objects, InstallStage::Takeover).await?;
        self.require_complete(&report)?;
        let raised = raise_counters(&mut self.target, objects.counters.clone()).await?;
        let mut remarks = report.inventory.details(ItemOutcome::Verified);
        remarks.retain(|remark| !self.log.steps.contains(remark));
        self.log.extend(remarks);
        let summary = report.inventory.summary(ItemOutcome::Verified);
        if !summary.is_empty() {
            self.log.add(format!("Verified on the target: {summary}."));
        }
        if raised > 0 {
            self.log.add(format!(
                "Raised {raised} of its AUTO_INCREMENT counters to the source's last known values."
            ));
        }
        Ok(())
    }

    async fn read_progress(&mut self) -> Result<(TransactionSet, StandbyState), Diagnostic> {
        let reply = self.target.run(&ServerCommand::ReadProgress(self.plan.job.clone())).await?;
        let state = require_progress(reply.standby, &self.spec.name, &self.plan.instance)?;
        Ok((reply.executed, state))
    }

    /// Returns the stored objects without those that are excluded. Each incomplete table is listed as unreadable.
    async fn objects(&mut self, state: &StandbyState) -> Result<ObjectSet, Diagnostic> {
        let job = &self.spec.name;
        let mut objects = match &self.plan.objects_key {
            _ if self.command.no_objects || !self.spec.keeps_objects() => ObjectSet::default(),
            None => return Err(no_stored_objects(job)),
            Some(key) => match load_objects(&mut self.target, &self.plan.job, key).await {
                Err(fault) if fault.code == ErrorCode::StandbyIncomplete => {
                    return Err(promotion_refused(job, fault.found, no_stored_objects(job).fix));
                }
                loaded => loaded?,
            },
        };
        objects.confine_to_standby(self.spec);
        objects.unreadable.extend(state.obstacles());
        objects.exclude(&self.command.exclude);
        Ok(objects)
    }

    async fn install(&mut self, objects: &ObjectSet, stage: InstallStage) -> Result<InstallReport, Diagnostic> {
        let limit = DefinerLimit::JobSchemas.lifted_if(self.command.allow_stronger_definers);
        install_objects(&mut self.target, &self.plan.job, objects, stage, limit).await
    }

    fn require_complete(&self, report: &InstallReport) -> Result<(), Diagnostic> {
        report
            .refusal(None, &format_address(&self.plan.target.0, self.plan.target.1))
            .map_or(Ok(()), |(found, fix)| Err(promotion_refused(&self.spec.name, found, fix)))
    }

    /// Lets the job's account on the new primary read it, so that `peer rejoin` needs only the old site.
    async fn prepare_failback(&mut self, peer: &PeerFlags) -> Result<(), CommandError> {
        let grants = JobGrants::for_failback(self.spec).target;
        let statements = grants.to_apply(&[]).map_err(CommandError::invalid)?;
        self.target.grant(&grants.account, &statements).await?;
        self.log
            .add("Granted the job's account the privileges to read the new primary.");
        let uses: &[SecretUse] = if self.spec.keeps_accounts() {
            &[SecretUse::Read, SecretUse::Switch]
        } else {
            &[SecretUse::Read]
        };
        self.log.extend(self.target.allow_secret(peer, uses));
        Ok(())
    }
}
