//! `plan`: reports what `submit --update` would do with a job file, and changes nothing.
//!
//! The answer reflects what one peer knows. It lists the differences with their impact (`peer_replication::job::update_plan`), the peers on
//! which the tasks would run, the source's tables, and other jobs that write to the same target tables. A peer near the source
//! reads the list of tables. `submit` uses the faults computed here to refuse an update.

use std::time::Duration;

use clap::Args;
use futures_util::future::OptionFuture;
use itertools::Itertools;
use peer_cluster::access::Role;
use peer_cluster::health::JobSummary;
use peer_cluster::job_table::JobRecord;
use peer_cluster::job_table::merge::{EffectiveState, with_standing_requests};
use peer_cluster::placement::JobRankings;
use peer_replication::check::OnMissingTables;
use peer_replication::check::finding::faults;
use peer_replication::check::overlap::JobTableInfo;
use peer_replication::check::{CheckLine, Checks, ColumnPlan, TablePlan};
use peer_replication::diagnostic::{Diagnostic, Diagnostics, ErrorCode, Severity};
use peer_replication::job::JobSpec;
use peer_replication::job::document::{from_document, to_document};
use peer_replication::job::update_plan::{Difference, Impact, Recheck, UpdateBase, differences, recheck};
use peer_replication::job::widening::{hidden_tables_fault, last_rule_fault, newly_sent};
use peer_replication::scope::ScopeEffect;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::actors::cluster_view::ClusterView;
use crate::actors::handle::PeerHandle;
use crate::actors::requests::check::check_job_with;
use crate::actors::requests::job_overlap::overlap_findings;
use crate::actors::requests::table_plan::planned_tables;
use crate::commands::arguments::{JobText, ParsedJob};
use crate::commands::authorization::Access;
use crate::commands::error::CommandError;
use crate::commands::http_request::Route;
use crate::commands::job::job_or_text::JobOrText;
use crate::commands::job::rule_update::rule_update_fault;
use crate::commands::mask_changes::MaskChanges;
use crate::commands::placement::{PlacementSummaryView, PlacementView, placement_rows, placement_summary, placement_text};
use crate::commands::text::{count, plural, write_field, write_wrapped};
use crate::commands::{CHECKED_ANSWER_TIMEOUT, PeerCommand, ResponseText};

const HELP: &str = "\
Examples: peer plan orders.toml        peer plan orders

An argument that contains a dot or a slash, or is `-`, is read as a file.
With a job's name, the plan shows that job's current tables and placement.

Each change has one of these effects:
  - It applies immediately (live).
  - It restarts the tasks.
  - It copies only the new or changed tables, while the others keep replicating.
  - It requires copying all tables again.
  - It is refused while the job runs.

If the caller is an operator, the databases are checked as they would be for the
update; for a new job, use `check`. The plan is one peer's view, and shows how
many peers have the same job definitions.

Exit codes: 0 nothing would change, or the changes are listed (`result` in --json);
1 the job file has errors, or the update would be refused.";

/// Maximum differences in the text output; the JSON has all of them.
const DIFFERENCES_MAX: usize = 20;
/// Maximum tables in the text output; the JSON has all of them.
const TABLES_MAX: usize = 40;
/// Number of digits of the job table's digest to show: enough to compare by eye.
const DIGEST_DIGITS: usize = 12;

/// Preview what submit --update would change
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = HELP)]
pub struct Plan {
    /// Name of a job, or a job file; - reads standard input. In the shell, type <<EOF, then the text, then a line EOF
    #[arg(value_name = "JOB|FILE", value_parser = JobOrText::from_argument)]
    #[serde(flatten)]
    pub job: JobOrText,
}

impl PeerCommand for Plan {
    type Answer = PlanView;

    const ROUTES: &'static [Route] = &[
        Route::post("/v1/jobs/{job}/plan").lenient(),
        Route::post("/v1/plan").text_body("text").lenient(),
    ];
    const TIMEOUT: Duration = CHECKED_ANSWER_TIMEOUT;

    fn access(&self) -> Access<'_> {
        Access::probe(Role::Viewer, self.job.access_scope())
    }

    fn job_text(&mut self) -> Option<&mut JobText> {
        self.job.text_mut()
    }

    async fn run(self, peer: &PeerHandle) -> Result<PlanView, CommandError> {
        let ParsedJob { spec, reverse, .. } = self.job.parse(peer).await?;
        let reverse = OptionFuture::from(reverse.as_ref().map(|reverse| plan_job(peer, reverse)));
        let (plan, reverse) = tokio::join!(plan_job(peer, &spec), reverse);
        Ok(PlanView {
            reverse: reverse.map(Box::new),
            ..plan
        })
    }
}

async fn plan_job(peer: &PeerHandle, spec: &JobSpec) -> PlanView {
    let table = peer.jobs().view();
    let view = peer.view();
    let old = table.get(&spec.name).filter(|record| record.is_alive());
    let old = old.map(AsRef::as_ref);
    let mut plan = plan_view(spec, old, &view, table.root_hash(), peer.name());
    let before = old.and_then(|old| spec_with_progress(old, &view));
    let (mut tables, planned) = tokio::join!(planned_tables(peer.me(), spec), async {
        match &before {
            Some(before) => Some(planned_tables(peer.me(), before).await),
            None => None,
        }
    });
    let scope = before.as_ref().map(JobSpec::scope);
    if let (Some(scope), Some(planned)) = (&scope, planned) {
        tables.compare(scope, spec, planned);
    }
    // If the source could not be queried, fall back to the tables that the job file names.
    let own = if tables.own.is_empty() {
        JobTableInfo::named(spec)
    } else {
        tables.own.clone()
    };
    if let Some(scope) = &scope {
        plan.faults.extend(rule_update_fault(scope, spec, &own));
    }
    let masks = MaskChanges::of(peer, spec).await;
    plan.weakened_masks = masks.weakened();
    // A viewer plans a job that someone else will submit.
    if peer.caller().has_role(Role::Operator) {
        plan.faults.extend(masks.refusal(peer.caller()));
    }
    let others = overlap_findings(peer, spec, &own).await;
    let json = to_document(spec);
    let begins = old.is_none_or(|old| update_recheck(old, &json, &view) == Recheck::Everything);
    // A pattern does not show which tables it matches today.
    let is_new = |table: &&TablePlan| table.effect == Some(ScopeEffect::Comes);
    let named = tables
        .tables
        .iter()
        .flatten()
        .filter(is_new)
        .map(|table| format!("table {}", table.source));
    plan.newly_sent = named.chain(plan.newly_sent).unique().collect();
    (plan.tables, plan.tables_faults) = (tables.tables, tables.faults);
    let mut plan = plan.with_other_jobs(others, begins);
    // The check reads row data, so it is skipped for viewers.
    if let Some(old) = old.filter(|_| plan.result == PlanResult::Update && peer.caller().has_role(Role::Operator))
        && let Err(refusal) = check_update(peer, old, spec, OnMissingTables::Warn).await
    {
        (plan.result, plan.faults) = (PlanResult::Refused, refusal.faults.0);
    }
    plan
}

/// Answer of `plan`: what `submit --update` of the same text would do, as one peer sees it. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PlanView {
    pub name: String,
    /// Name of the peer that computed the plan.
    pub as_seen_by: String,
    pub result: PlanResult,
    /// The job's current version; `None` if there is no such job.
    pub version: Option<u64>,
    /// Whether a live peer is running the job.
    pub running: bool,
    /// What would leave the source's site that does not now.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub newly_sent: Vec<String>,
    /// The differences from the current job, highest impact first. Empty for a new job.
    pub differences: Vec<DifferenceView>,
    /// How the job would reveal columns that it, or another job on its source, masks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub weakened_masks: Vec<String>,
    pub placement: Vec<PlacementView>,
    /// For each task, the number of peers per placement verdict, and the chosen peer.
    pub placement_summary: Vec<PlacementSummaryView>,
    /// Digest of the job table on which the plan is based.
    pub table: TableDigestView,
    /// The source's current tables, each with its destination; `None` if they are unknown.
    pub tables: Option<Vec<TablePlan>>,
    /// Why the tables are unknown, or why the job would fail with these tables.
    pub tables_faults: Vec<Diagnostic>,
    /// Findings about other jobs that write into the same tables of the target.
    #[serde(serialize_with = "peer_replication::check::finding::serialize_with_ids")]
    pub other_jobs: Vec<Diagnostic>,
    /// Why the submit would be refused; empty when it would not.
    pub faults: Vec<Diagnostic>,
    /// The plan for the opposite direction of a DTLE file with `TwoWaySync`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reverse: Option<Box<PlanView>>,
}

impl PlanView {
    /// Adds the findings about other jobs. `begins` is true if the job would start from scratch instead of continuing from
    /// earlier progress. Only then does a failed finding make the plan's result `Refused`.
    #[must_use]
    pub fn with_other_jobs(mut self, findings: Vec<Diagnostic>, begins: bool) -> Self {
        self.other_jobs = findings;
        if begins {
            self.faults.extend(faults(&self.other_jobs, Severity::Fail).0);
        }
        if !self.faults.is_empty() {
            self.result = PlanResult::Refused;
        }
        self
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PlanResult {
    Create,
    /// The job already exists with identical content.
    Unchanged,
    /// A new version of an existing job would be created.
    Update,
    /// The submit would be refused; `faults` has the reasons.
    Refused,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DifferenceView {
    /// The key that differs, such as `link.rate`.
    pub path: String,
    pub text: String,
    /// `live`, `restart`, `copy_tables`, `new_copy` or `refused`.
    pub impact: String,
    /// What the impact means for this key.
    pub note: String,
}

/// The job table's digest, and how many peers agree on it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableDigestView {
    /// Digest of the whole job table of the peer that made the plan.
    pub digest: String,
    /// Number of live peers whose job table has this digest, including the peer that made the plan.
    pub agree: u64,
    pub peers: u64,
}

/// Computes the effect of submitting `spec` over the job `old`. `root` is the digest of this peer's job table.
fn plan_view(spec: &JobSpec, old: Option<&JobRecord>, view: &ClusterView, root: &str, as_seen_by: &str) -> PlanView {
    let seen = old.map(|record| view.summary(record));
    let standing = seen.as_ref().map_or(UpdateBase::Fresh, update_base);
    let json = to_document(spec);
    let found = old.map_or_else(Vec::new, |old| update_differences(old, &json, standing));
    let faults = old.map_or_else(Vec::new, |old| update_faults(old, &json, view));
    let claim = seen.as_ref().and_then(|seen| seen.claim);
    let owner = claim.map(|claim| &claim.owner);
    let source = claim.and_then(|claim| claim.source.as_ref());
    let placed = JobRankings::new(spec, &view.roster, owner, source);
    PlanView {
        name: spec.name.0.clone(),
        as_seen_by: as_seen_by.to_owned(),
        result: match (old, found.is_empty(), faults.is_empty()) {
            (None, ..) => PlanResult::Create,
            (Some(_), _, false) => PlanResult::Refused,
            (Some(_), true, true) => PlanResult::Unchanged,
            (Some(_), false, true) => PlanResult::Update,
        },
        version: old.map(JobRecord::version),
        running: standing == UpdateBase::Running,
        newly_sent: newly_sent(old.and_then(JobRecord::job_spec).as_ref(), spec),
        differences: found.into_iter().map(difference).collect(),
        weakened_masks: Vec::new(),
        placement: placement_rows(&placed),
        placement_summary: placement_summary(&placed, &view.roster, owner, source),
        table: digest(view, root),
        tables: None,
        tables_faults: Vec::new(),
        other_jobs: Vec::new(),
        faults,
        reverse: None,
    }
}

fn update_base(seen: &JobSummary<'_>) -> UpdateBase {
    match (&seen.record.claim, &seen.claim, &seen.effective) {
        (None, ..) => UpdateBase::Fresh,
        (Some(_), Some(_), EffectiveState::Run(_)) => UpdateBase::Running,
        _ => UpdateBase::Idle,
    }
}

/// One fault for each difference that prevents the update; empty if the update is accepted.
fn refusals(job: &str, differences: &[Difference]) -> Vec<Diagnostic> {
    let costly = differences.iter().filter(|found| found.impact.is_refused());
    let fault = |found: &Difference| {
        let (expected, fix) = match found.path.as_str() {
            "sink.host" | "sink.port" => (
                "a job that is not running",
                format!("`peer stop {job}`, then submit the update, then `peer resume {job}`"),
            ),
            _ if found.moves_records() => (
                "the settings with which the topics were written",
                "keep the old value, or submit a new job with new topics".to_owned(),
            ),
            _ => (
                "the settings that were in effect when the job's progress was recorded on the target",
                format!(
                    "keep the old value, which only a new job can replace; to make the target equal to the source, run `peer resync {job}`"
                ),
            ),
        };
        Diagnostic::new(
            ErrorCode::IncompatibleUpdate,
            format!("job {job}"),
            found.text.clone(),
            expected,
            fix,
        )
    };
    costly.map(fault).collect()
}

fn difference(found: Difference) -> DifferenceView {
    DifferenceView {
        path: found.path,
        text: found.text,
        impact: found.impact.as_str().to_owned(),
        note: found.note.to_owned(),
    }
}

fn digest(view: &ClusterView, root: &str) -> TableDigestView {
    let live: Vec<_> = view.facts.iter().filter(|peer| peer.is_live()).collect();
    // Always count this peer as agreeing, because the digest in its own gossip entry may be half a second out of date.
    let agree = live
        .iter()
        .filter(|peer| peer.is_self || peer.table_root.as_deref() == Some(root));
    TableDigestView {
        digest: root.to_owned(),
        agree: agree.count() as u64,
        peers: live.len() as u64,
    }
}

/// Repeats the database checks that an update affects. Returns their warnings, or refuses the update if a check fails.
/// Skips the checks if the update is already refused for another reason. `on_missing` applies if the update adds a rule with masks.
pub(super) async fn check_update(
    peer: &PeerHandle,
    old: &JobRecord,
    spec: &JobSpec,
    on_missing: OnMissingTables,
) -> Result<Vec<CheckLine>, CommandError> {
    let json = to_document(spec);
    let view = peer.view();
    if !update_faults(old, &json, &view).is_empty() {
        return Ok(Vec::new());
    }
    let recheck = update_recheck(old, &json, &view);
    if recheck == Recheck::None {
        return Ok(Vec::new());
    }
    let before = old.job_spec().map(|old| old.selection).unwrap_or_default();
    let adds_masks = (spec.selection.rules.iter()).any(|rule| !rule.transforms.mask.is_empty() && !before.rules.contains(rule));
    let adds_excludes = (spec.selection.excludes.iter()).any(|exclude| !before.excludes.contains(exclude));
    // A misspelled name in either would leak data.
    let on_missing = if adds_masks || adds_excludes {
        on_missing
    } else {
        OnMissingTables::Warn
    };
    warnings_or_refusal(check_job_with(peer, spec, true, on_missing).await.for_update(recheck))
}

/// Returns the warnings among `checks`, or an error with the failures.
pub(super) fn warnings_or_refusal(checks: Checks) -> Result<Vec<CheckLine>, CommandError> {
    let refusals = checks.refusals();
    if refusals.is_empty() {
        Ok(checks.warnings())
    } else {
        Err(CommandError::invalid(refusals))
    }
}

/// The checks to run before `old` is updated to `new`.
pub fn update_recheck(old: &JobRecord, new: &Value, view: &ClusterView) -> Recheck {
    let standing = update_base(&view.summary(old));
    recheck(&update_differences(old, new, standing), standing)
}

/// The faults that prevent updating `old` to `new`, as far as this peer knows; empty if there are none.
pub fn update_faults(old: &JobRecord, new: &Value, view: &ClusterView) -> Vec<Diagnostic> {
    let standing = update_base(&view.summary(old));
    let mut faults = refusals(&old.name.0, &update_differences(old, new, standing));
    if let Some((before, new)) = old.job_spec().zip(from_document(new).ok()) {
        faults.extend(last_rule_fault(&before, &new));
        faults.extend(hidden_tables_fault(&before, old.version(), &new).filter(|_| standing != UpdateBase::Fresh));
    }
    faults
}

fn update_differences(old: &JobRecord, new: &Value, standing: UpdateBase) -> Vec<Difference> {
    let entry = old.newest_spec().map(|(_, entry)| entry);
    let new = with_standing_requests(new.clone(), old);
    entry.map_or_else(Vec::new, |entry| differences(&entry.spec, &new, standing))
}

/// Returns the job's current spec if the target may already have progress for the job.
pub(super) fn spec_with_progress(old: &JobRecord, view: &ClusterView) -> Option<JobSpec> {
    let has_progress = update_base(&view.summary(old)) != UpdateBase::Fresh;
    // If this version of `peer` cannot parse the spec, return `None`. The caller then does not compare the old and new tables.
    old.job_spec().filter(|_| has_progress)
}

impl ResponseText for PlanView {
    fn text(&self, width: u16) -> String {
        let mut text = String::new();
        write_field(&mut text, "plan", &format!("{}, as seen by {}", self.name, self.as_seen_by));
        write_wrapped(&mut text, "result", &result(self), width);
        write_newly_sent(&mut text, &self.newly_sent, width);
        for difference in self.differences.iter().take(DIFFERENCES_MAX) {
            let words = format!("{}: {}", impact(&difference.impact), difference.text);
            write_wrapped(&mut text, "change", &words, width);
            write_wrapped(&mut text, "", &difference.note, width);
        }
        let more = self.differences.len().saturating_sub(DIFFERENCES_MAX);
        if more > 0 {
            write_field(&mut text, "", &format!("and {more} more"));
        }
        for change in &self.weakened_masks {
            write_wrapped(&mut text, "mask", &format!("{change}; this needs an admin"), width);
        }
        let digest: String = self.table.digest.chars().take(DIGEST_DIGITS).collect();
        let agree = self.table.agree;
        let peers = self.table.peers;
        let words = format!("job table {digest}; identical on {agree} of {peers} live peers");
        write_wrapped(&mut text, "table", &words, width);
        tables(&mut text, self, width);
        text.push('\n');
        text.push_str(&placement_text(&self.placement, &self.placement_summary, width));
        let note = "an eligible peer may still lack a secret; `peer check` tests the logins";
        write_wrapped(&mut text, "note", note, width);
        if let Some(reverse) = &self.reverse {
            text.push('\n');
            text.push_str(&reverse.text(width));
        }
        text
    }

    fn refusal(&self) -> Option<Diagnostics> {
        let of_reverse = self.reverse.iter().flat_map(|reverse| &reverse.faults);
        Diagnostics(self.faults.iter().chain(of_reverse).cloned().collect())
            .or(())
            .err()
    }
}

pub(super) fn write_newly_sent(text: &mut String, sent: &[String], width: u16) {
    let mut label = "sends";
    for what in sent.iter().take(TABLES_MAX) {
        write_wrapped(text, std::mem::take(&mut label), what, width);
    }
    let more = sent.len().saturating_sub(TABLES_MAX);
    if more > 0 {
        write_field(text, "", &format!("and {more} more"));
    }
}

/// Appends the source's tables with their destinations, or the reason why they are unknown.
fn tables(text: &mut String, view: &PlanView, width: u16) {
    for fault in &view.tables_faults {
        let words = format!("{} {}: {}; {}", fault.code, fault.object, fault.found, fault.fix);
        write_wrapped(text, "tables", &words, width);
    }
    let of_plan = view.tables.as_deref().unwrap_or_default();
    effects(text, of_plan, width);
    let is_left = |table: &&TablePlan| table.effect != Some(ScopeEffect::Leaves);
    let all: Vec<&TablePlan> = of_plan.iter().filter(is_left).collect();
    if view.tables.is_some() && all.is_empty() {
        write_wrapped(
            text,
            "tables",
            "no table of the source matches yet; a matching table is replicated once it is created",
            width,
        );
    }
    let mut label = "tables";
    for table in all.iter().take(TABLES_MAX) {
        write_wrapped(text, std::mem::take(&mut label), &format_mapping(table), width);
    }
    let more = all.len().saturating_sub(TABLES_MAX);
    if more > 0 {
        write_field(text, "", &format!("and {more} more"));
    }
    for finding in &view.other_jobs {
        let words = format!("{} {}: {}", finding.severity.as_str(), finding.code, finding.found);
        write_wrapped(text, "jobs", &words, width);
        if finding.severity > Severity::Ok {
            write_wrapped(text, "", &format!("expected {}; {}", finding.expected, finding.fix), width);
        }
    }
}

/// Appends the effects of an update: the tables that it copies (with their row counts), the tables that it removes, and the
/// number of tables that keep replicating.
fn effects(text: &mut String, tables: &[TablePlan], width: u16) {
    let of = |wanted: ScopeEffect| tables.iter().filter(move |table| table.effect == Some(wanted));
    let copied: Vec<&TablePlan> = of(ScopeEffect::Comes).chain(of(ScopeEffect::CopiedAgain)).collect();
    let leaving: Vec<&str> = of(ScopeEffect::Leaves).map(|table| table.source.as_str()).collect();
    if copied.is_empty() && leaving.is_empty() {
        return;
    }
    let rows = |table: &TablePlan| match table.rows_estimate {
        Some(rows) => format!("about {} rows", count(rows)),
        None => "an unknown number of rows".to_owned(),
    };
    let mut label = "copied";
    for table in copied.iter().take(TABLES_MAX) {
        let why = if table.effect == Some(ScopeEffect::Comes) {
            "new"
        } else {
            "again"
        };
        let words = format!("{} ({why}), {}", table.source, rows(table));
        write_wrapped(text, std::mem::take(&mut label), &words, width);
    }
    if copied.len() > 1 {
        let all = copied.iter().filter_map(|table| table.rows_estimate).sum();
        let words = format!("{} tables, about {} rows in total", copied.len(), count(all));
        write_wrapped(text, "", &words, width);
    }
    if !leaving.is_empty() {
        let shown = leaving.iter().take(TABLES_MAX).copied().collect::<Vec<_>>().join(", ");
        write_wrapped(text, "leaving", &format!("{shown}; their rows on the target are kept"), width);
    }
    let words = format!("{} tables keep replicating", of(ScopeEffect::Stays).count());
    write_field(text, "others", &words);
}

/// Formats a table's mapping: `shop.orders -> shop_dr.orders (id, total as amount) where id < 10`.
fn format_mapping(table: &TablePlan) -> String {
    let mut words = match &table.topic {
        Some(topic) => format!("{} -> topic {topic}", table.source),
        None => format!("{} -> {}", table.source, table.target),
    };
    let column = |column: &ColumnPlan| {
        if column.source == column.target {
            column.source.clone()
        } else {
            format!("{} as {}", column.source, column.target)
        }
    };
    if !table.columns.is_empty() {
        let columns: Vec<String> = table.columns.iter().map(column).collect();
        words.push_str(&format!(" ({})", columns.join(", ")));
    }
    if let Some(filter) = &table.filter {
        words.push_str(&format!(" where {filter}"));
    }
    if table.topic.is_none() {
        words.push_str(&format!(" [{}]", table.kind));
    }
    words
}

fn result(view: &PlanView) -> String {
    let version = view.version.unwrap_or(0);
    let runs = if view.running { ", which is running," } else { "" };
    match view.result {
        PlanResult::Create if view.tables_faults.is_empty() && view.faults.is_empty() => {
            "a new job; `peer check` shows whether its databases are ready".to_owned()
        }
        PlanResult::Create => "a new job, with errors that you must correct first".to_owned(),
        PlanResult::Unchanged => format!("nothing would change: version {version} has this content"),
        PlanResult::Update => {
            let places = plural(view.differences.len() as u64, "place");
            format!("version {version}{runs} would change in {places}; apply with `peer submit --update`")
        }
        PlanResult::Refused if view.version.is_none() => "the job is invalid: `peer submit` would refuse it".to_owned(),
        PlanResult::Refused => format!("version {version}{runs} would not be changed: the update is refused"),
    }
}

/// Returns the description of an impact. An unknown impact, sent by a newer peer, is returned unchanged.
fn impact(word: &str) -> &str {
    word.parse().map_or(word, |impact: Impact| impact.text())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use peer_cluster::job_table::Claim;
    use peer_cluster::job_table::operations::{self, Actor, WriteResult};
    use peer_cluster::membership::member::{Member, MemberState};
    use peer_cluster::placement::VerdictTotals;
    use peer_replication::check::finding::Check;
    use peer_replication::ids::{Epoch, JobInstanceId, JobName, NodeId};

    use super::*;
    use crate::config::job::parse_job;
    use crate::gossip::view::PeerFacts;

    fn spec(source: &str, rate: &str) -> JobSpec {
        let text = format!(
            "name = \"orders\"\n[source]\nhost = \"{source}\"\nuser = \"u\"\npassword = \"\"\n[sink]\nhost = \"b\"\nuser = \"u\"\n\
             password = \"\"\n[[sink.constraint]]\nattribute = \"${{node.datacenter}}\"\nvalue = \"beijing\"\n\
             [link]\nrate = \"{rate}\"\n[[tables]]\nschema = \"s\"\ntable = \"t\"\n"
        );
        parse_job(&text).expect("a valid job")
    }

    fn submitted(spec: &JobSpec) -> JobRecord {
        let mut actor = Actor {
            id: "a".into(),
            next: 1,
            author: "a person".into(),
            at: "t".into(),
        };
        let json = to_document(spec);
        match operations::submit(None, &JobName("orders".into()), json, JobInstanceId("1".into()), &mut actor) {
            Ok(WriteResult::Changed(record)) => record,
            other => panic!("{other:?}"),
        }
    }

    fn claimed(record: &JobRecord, owner: &str) -> JobRecord {
        let claim = Claim {
            incarnation: record.incarnation,
            owner: NodeId(owner.into()),
            epoch: Epoch(1),
            ..Claim::default()
        };
        operations::claim(record, claim)
    }

    /// Returns a cluster in which bj-1 is this peer, bj-2 has a different job table, and sh-1 is dead.
    fn view() -> ClusterView {
        let peers = [
            ("bj-1", "beijing", "root", MemberState::Alive),
            ("bj-2", "beijing", "other", MemberState::Alive),
            ("sh-1", "shanghai", "root", MemberState::Dead),
        ];
        let member = |(name, datacenter, _, state): (&str, &str, &str, MemberState)| Member {
            id: NodeId(name.into()),
            name: name.into(),
            datacenter: datacenter.into(),
            capacity: 8,
            is_self: name == "bj-1",
            state,
            ..Member::default()
        };
        let facts = |(name, _, root, state): (&str, &str, &str, MemberState)| PeerFacts {
            id: NodeId(name.into()),
            address: "127.0.0.1:1".parse().expect("an address"),
            state,
            leaving: None,
            table_root: Some(root.into()),
            access_root: None,
            is_unreachable: false,
            tasks: Vec::new(),
            is_self: name == "bj-1",
        };
        ClusterView {
            observed_lags: Default::default(),
            roster: Arc::new(peers.map(member).to_vec()),
            facts: Arc::new(peers.map(facts).to_vec()),
        }
    }

    fn plan(spec: &JobSpec, old: Option<&JobRecord>) -> PlanView {
        plan_view(spec, old, &view(), "root", "bj-1")
    }

    fn sink_of(plan: &PlanView) -> &PlacementSummaryView {
        let mut tasks = plan.placement_summary.iter();
        tasks.find(|task| task.task == "sink").expect("the sink")
    }

    #[test]
    fn new_job_has_placement_and_no_differences() {
        let plan = plan(&spec("a", "0"), None);
        assert_eq!((plan.result, plan.version, plan.running), (PlanResult::Create, None, false));
        assert!(plan.differences.is_empty() && plan.faults.is_empty());
        assert_eq!((plan.table.agree, plan.table.peers), (1, 2), "a dead peer does not count");
        let sink = sink_of(&plan);
        assert_eq!((sink.totals.eligible, sink.totals.dead), (2, 1));
        assert_eq!(sink.why, "highest ranked of 2 eligible peers");
        assert!(sink.chosen.is_some() && sink.score.is_some() && sink.running.is_none());
        assert_eq!(plan.placement.len(), 6, "every peer for both tasks");
    }

    #[test]
    fn only_changed_spec_reports_impact() {
        let old = claimed(&submitted(&spec("a", "0")), "bj-2");
        assert_eq!(plan(&spec("a", "0"), Some(&old)).result, PlanResult::Unchanged);
        let plan = plan(&spec("a", "3 MB/s"), Some(&old));
        assert_eq!((plan.result, plan.version, plan.running), (PlanResult::Update, Some(1), true));
        assert_eq!(plan.differences.len(), 1);
        assert_eq!(
            (plan.differences[0].path.as_str(), plan.differences[0].impact.as_str()),
            ("link.rate", "live")
        );
        let sink = sink_of(&plan);
        assert_eq!(sink.running.as_deref(), Some("bj-2"));
    }

    #[test]
    fn plan_and_submit_reject_same_updates() {
        let old = claimed(&submitted(&spec("a", "0")), "bj-2");
        let mut other_tables = spec("a", "0");
        other_tables.tables[0].table = "u".into();
        let mut other_target = spec("a", "0");
        other_target.sink.endpoint_mut().port = 1;
        let cases = [
            (spec("a", "3 MB/s"), None),
            (spec("c", "0"), None),
            (other_tables, None),
            (other_target, Some(ErrorCode::IncompatibleUpdate)),
        ];
        for (spec, code) in cases {
            let plan = plan(&spec, Some(&old));
            let json = to_document(&spec);
            assert_eq!(plan.faults, update_faults(&old, &json, &view()));
            assert_eq!(plan.faults.first().map(|fault| fault.code), code);
            assert_eq!(plan.result == PlanResult::Refused, code.is_some());
        }
    }

    #[test]
    fn rejected_fields_show_fixes() {
        let spec = to_document(&spec("a", "0"));
        let faults = |new: &Value, standing| refusals("orders", &differences(&spec, new, standing));
        let mut new = spec.clone();
        new["tables"] = serde_json::json!([{"schema": "s", "table": "u"}]);
        new["sink"]["meta_schema"] = "other".into();
        new["source"]["start"] = "now".into();
        new["link"]["batch_bytes"] = "9 B".into();
        for standing in [UpdateBase::Running, UpdateBase::Idle] {
            let found = faults(&new, standing);
            let codes: Vec<ErrorCode> = found.iter().map(|fault| fault.code).collect();
            assert_eq!(codes, [ErrorCode::IncompatibleUpdate, ErrorCode::IncompatibleUpdate]);
            assert!(
                found[0].found.contains("meta_schema") && found[1].fix.sentence().contains("peer resync orders"),
                "{found:?}"
            );
        }
        assert!(faults(&new, UpdateBase::Fresh).is_empty());
        let mut moved = spec.clone();
        moved["sink"]["host"] = "c".into();
        assert!(
            faults(&moved, UpdateBase::Running)[0]
                .fix
                .sentence()
                .contains("peer stop orders")
        );
        assert!(faults(&moved, UpdateBase::Idle).is_empty());
    }

    fn answer() -> PlanView {
        PlanView {
            newly_sent: Vec::new(),
            reverse: None,
            name: "orders".into(),
            as_seen_by: "bj-1".into(),
            result: PlanResult::Update,
            version: Some(3),
            running: true,
            differences: vec![DifferenceView {
                path: "tables".into(),
                text: "tables: added s.t".into(),
                impact: "copy_tables".into(),
                note: "a note".into(),
            }],
            placement: ["bj-1", "bj-2"]
                .map(|peer| PlacementView {
                    task: "sink".into(),
                    peer: peer.into(),
                    verdict: "eligible".into(),
                    rule: None,
                    score: Some(0.5),
                    affinity: None,
                    spread: None,
                })
                .to_vec(),
            weakened_masks: Vec::new(),
            placement_summary: vec![PlacementSummaryView {
                task: "sink".into(),
                chosen: Some("bj-1".into()),
                score: Some(0.5),
                running: None,
                why: "highest ranked of 2 eligible peers".into(),
                totals: VerdictTotals {
                    eligible: 2,
                    dead: 1,
                    ..VerdictTotals::default()
                },
            }],
            table: TableDigestView {
                digest: "0123456789abcdef".into(),
                agree: 2,
                peers: 3,
            },
            tables: Some(vec![TablePlan {
                kind: peer_schema::table::TableKind::Mirror,
                topic: None,
                source: "shop.orders".into(),
                target: "dr.orders".into(),
                columns: vec![
                    ColumnPlan {
                        source: "id".into(),
                        target: "id".into(),
                    },
                    ColumnPlan {
                        source: "total".into(),
                        target: "amount".into(),
                    },
                ],
                filter: Some("id < 10".into()),
                rows_estimate: Some(1_200_000),
                effect: Some(ScopeEffect::Comes),
            }]),
            tables_faults: Vec::new(),
            other_jobs: vec![Check::new(ErrorCode::OverlappingJobs, "other jobs").finding(
                Severity::Fail,
                "job old writes s.t",
                "one job",
                "purge it",
            )],
            faults: Vec::new(),
        }
    }

    #[test]
    fn output_has_all_sections() {
        let text = answer().text(80);
        for expected in [
            "orders, as seen by bj-1",
            "version 3, which is running, would change in 1 place; apply with `peer submit --update`",
            "copies what changed: tables: added s.t",
            "copied shop.orders (new), about 1.2M rows",
            "job table 0123456789ab; identical on 2 of 3 live peers",
            "tables shop.orders -> dr.orders (id, total as amount) where id < 10",
            "jobs FAIL PEER1826: job old writes s.t expected one job; purge it",
            "bj-1*",
            "note an eligible peer may still lack a secret; `peer check` tests the logins",
            "2 eligible, 1 dead; *bj-1 (score 0.500): highest ranked of 2 eligible peers",
        ] {
            assert!(
                text.split_whitespace().collect::<Vec<_>>().join(" ").contains(expected),
                "{expected}: {text}"
            );
        }
        assert!(!text.contains("bj-2*"), "{text}");
        assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
    }

    #[test]
    fn every_result_has_description() {
        let words = |result| {
            let mut view = answer();
            view.result = result;
            super::result(&view)
        };
        assert!(words(PlanResult::Create).contains("a new job"));
        assert!(words(PlanResult::Unchanged).contains("nothing would change"));
        assert!(words(PlanResult::Refused).contains("refused"));
        let mut new = answer();
        (new.result, new.version) = (PlanResult::Refused, None);
        assert!(super::result(&new).contains("the job is invalid"));
    }
}
