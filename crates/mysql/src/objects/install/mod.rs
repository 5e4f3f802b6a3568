//! Makes a target's accounts, views and stored programs match an `ObjectSet`, as far as an `InstallStage` goes.
//!
//! An object that the target already has is compared. Only a job replaces or drops one, and only if it has created that object or found
//! it identical, and nobody has changed it since. An object that fails holds back only those that depend on it. A run can be repeated
//! after any interruption, because an object is recorded before it is created.

mod accounts;
mod programs;

use peer_replication::ids::JobName;
use peer_replication::objects::{AccountName, DefinerLimit, InstallReport, InstallStage, ItemName, ItemOutcome, ObjectSet};
use peer_schema::definition::ServerVersion;

use crate::error::Error;
use crate::meta::object_store::{ObjectRecord, ObjectRecords};
use crate::objects::programs::Lookup;
use crate::server::grants::Grants;
use crate::session::Session;
use crate::sink::ownership::Meta;
use crate::sink::ownership::upgrade;

const CONSENT: &str = "--allow-stronger-definers";

#[derive(Clone, Copy, Debug)]
pub struct InstallPlan<'a> {
    pub stage: InstallStage,
    /// `None` for `peer copy`, which may also make its own account the definer.
    pub job: Option<&'a JobName>,
    /// The user name of the job's account on the target.
    pub job_user: Option<&'a str>,
    pub meta_schema: &'a str,
    pub definer_limit: DefinerLimit,
    /// False if the secret allows neither creating objects nor reading accounts. Programs are then only compared and parsed.
    pub is_permitted: bool,
    /// The target's schema, if it has another name than the source's.
    pub renamed: Option<&'a str>,
}

/// The state that the steps of one run share.
struct Installation<'a> {
    session: &'a mut Session,
    objects: &'a ObjectSet,
    plan: InstallPlan<'a>,
    server: ServerVersion,
    /// The account of the session, and its privileges.
    own: AccountName,
    grants: Grants,
    records: ObjectRecords,
    report: InstallReport,
}

/// Returns what became of each item, under its name on the source.
///
/// # Errors
/// The connection is gone, the meta schema cannot be written, or another session has kept an object locked.
pub async fn install(session: &mut Session, objects: &ObjectSet, plan: InstallPlan<'_>) -> Result<InstallReport, Error> {
    session.execute(super::programs::PLAIN_CONTEXT).await?;
    let mut run = Installation {
        server: session.flavor().server(),
        own: super::accounts::current(session).await?,
        grants: Grants::read(session).await?,
        records: ObjectRecords::read(session, plan.meta_schema, plan.job).await?,
        report: InstallReport {
            inventory: objects.inventory(),
            ..InstallReport::default()
        },
        session,
        objects,
        plan,
    };
    // Accounts come first, because they may be definers. Their grants are run again afterwards, because they may name programs.
    let accounts = accounts::create(&mut run).await?;
    programs::install(&mut run).await?;
    accounts::complete(&mut run, accounts).await?;
    accounts::report_obsolete(&mut run).await?;
    Ok(run.report)
}

/// Records these programs and accounts of the session's own server as a job's, which then makes them follow its source.
pub(crate) async fn adopt(session: &mut Session, objects: &ObjectSet, meta_schema: &str, job: &JobName) -> Result<(), Error> {
    upgrade::ensure(session, &Meta::new(meta_schema)).await?;
    let mut records = ObjectRecords::read(session, meta_schema, Some(job)).await?;
    for program in &objects.programs {
        let record = ObjectRecord {
            source_digest: program.digest(),
            target_digest: program.digest(),
        };
        records.save(session, &program.item(), record).await?;
    }
    for confined in &objects.accounts {
        if let Lookup::Found(actual) = super::accounts::read(session, confined.name()).await? {
            let record = ObjectRecord {
                source_digest: confined.digest(),
                target_digest: actual.digest(),
            };
            records.save(session, &confined.item(), record).await?;
        }
    }
    Ok(())
}

impl Installation<'_> {
    fn has_consent(&self) -> bool {
        self.plan.definer_limit == DefinerLimit::Unlimited
    }

    fn job_schemas(&self) -> Vec<String> {
        self.objects.schemas.keys().cloned().collect()
    }

    fn fail(&mut self, item: &ItemName, reason: impl Into<String>) {
        self.report.inventory.record(item, Err(reason.into()));
    }

    /// Records that an item can be created only by an account with more privileges, or with consent. A job leaves it to a takeover.
    fn withhold(&mut self, item: &ItemName, reason: String) {
        let outcome = match self.plan.stage {
            InstallStage::Standby => ItemOutcome::Pending,
            _ => ItemOutcome::Failed,
        };
        self.report.inventory.settle(item, outcome, reason);
    }

    /// `target_digest` is empty if the object is about to be created.
    async fn record(&mut self, item: &ItemName, source_digest: String, target_digest: String) -> Result<(), Error> {
        if self.plan.stage == InstallStage::Check {
            return Ok(());
        }
        if !self.records.has_table() {
            upgrade::ensure(self.session, &Meta::new(self.plan.meta_schema)).await?;
        }
        let record = ObjectRecord {
            source_digest,
            target_digest,
        };
        self.records.save(self.session, item, record).await
    }

    /// Whether an earlier run was interrupted while it was creating the item.
    fn is_unfinished(&self, item: &ItemName) -> bool {
        self.records.own(item).is_some_and(|record| record.target_digest.is_empty())
    }
}
