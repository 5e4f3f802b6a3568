//! Decides which databases a caller may name in a job, and which tables the job may write.
//!
//! An admin may name any database. Other callers may only reuse the source and target of a job that they have access to. The
//! account, secret, TLS settings and `meta_schema` must match that job exactly, and the tasks must stay in its sites, because an
//! admin approved them together. Without this rule, a job file would let a caller read and write any database that the peers can
//! reach. A password in the text is replaced with the known password instead of being compared with it, because a comparison
//! would let the caller test password guesses at high speed.
//!
//! The target tables are restricted too. The job may write to a table only if all of its rows belong to jobs that the caller has
//! access to (`peer_cluster::access::row_ownership`).

use std::iter;

use peer_cluster::access::{Caller, ExistingRows, Role};
use peer_cluster::membership::member::Member;
use peer_cluster::placement::stays_in_approved_sites;
use peer_replication::check::literal_prefix;
use peer_replication::check::overlap::{Certainty, JobTableInfo, OverlappingTable, target_unavailable};
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::ids::JobName;
use peer_replication::job::database::{DatabaseSpec, Secret};
use peer_replication::job::{ExistingTable, JobSpec, Risk, SinkSpec};
use peer_replication::scope::selection::rules_of;
use peer_replication::scope::{NamePattern, TableRule};

use crate::actors::handle::PeerHandle;
use crate::actors::requests::job_overlap::{share_target, writers_of_cluster, writers_of_target};
use crate::actors::requests::table_plan::planned_tables;
use crate::commands::arguments::JobText;
use crate::commands::authorization::check_job;
use crate::commands::error::{CommandError, CommandErrorKind};
use crate::commands::job_import::{self, jobs_of};
use crate::commands::mask_changes::MaskChanges;

/// Parses and completes the jobs in `text`, and checks that the caller may use them and their databases.
/// The jobs also accept the risks in `accepted`. `is_change` is true if the job will be run rather than only inspected.
///
/// # Errors
/// The text is not a valid job, or the job violates the rules in the module documentation.
pub(crate) async fn check_text(
    peer: &PeerHandle,
    text: &mut JobText,
    accepted: &[Risk],
    is_change: bool,
) -> Result<(), CommandError> {
    let mut job = text.clone().parse().await?;
    for spec in iter::once(&mut job.spec).chain(&mut job.reverse) {
        check_job(peer.caller(), &spec.name)?;
        job_import::add_consents(peer, spec, accepted, &job.default_tls)?;
        job_import::restore_passwords(peer, spec)?;
        if spec.imported.is_some() {
            let mut notes = job_import::complete(peer, spec).await;
            // Both jobs of a two-way file pin the same certificates.
            notes.retain(|note| !job.notes.contains(note));
            job.notes.extend(notes);
        }
        job_import::keep_origin(peer, spec);
        *spec = check_spec(peer, spec.clone(), is_change).await?;
    }
    text.resolve(job);
    Ok(())
}

/// Like `check_text`, for an already parsed job. Unless the caller is an admin, the returned job has the passwords of the
/// existing job whose databases it reuses.
pub(crate) async fn check_spec(peer: &PeerHandle, spec: JobSpec, is_change: bool) -> Result<JobSpec, CommandError> {
    let caller = peer.caller();
    check_job(caller, &spec.name)?;
    if caller.has_role(Role::Admin) {
        return Ok(spec);
    }
    let known = jobs_of(peer, &spec.name);
    let roster = peer.view().roster;
    let spec = with_known_databases(&spec, &known, &roster).ok_or_else(|| unknown_databases(&spec, caller))?;
    if is_change && let Some(fault) = MaskChanges::of(peer, &spec).await.refusal(caller) {
        return Err(CommandError::new(CommandErrorKind::Forbidden, fault));
    }
    let is_update_in_place = known
        .iter()
        .any(|old| has_same_targets(&spec, old) && stays_in_approved_sites(&spec, old, &roster));
    if is_change && !is_update_in_place {
        check_tables(peer, &spec).await?;
    }
    Ok(spec)
}

/// Finds the first job in `known` with the same source and target, and returns `spec` with that job's database settings.
fn with_known_databases(spec: &JobSpec, known: &[JobSpec], roster: &[Member]) -> Option<JobSpec> {
    let found = known.iter().find(|known| {
        is_same(&spec.source.endpoint, &known.source.endpoint)
            && spec.source.standbys == known.source.standbys
            && is_same(spec.sink.endpoint(), known.sink.endpoint())
            && spec.sink.as_mysql().map(|sink| &sink.standbys) == known.sink.as_mysql().map(|sink| &sink.standbys)
            && has_same_names(spec, known)
            && stays_in_approved_sites(spec, known, roster)
    })?;
    let mut spec = spec.clone();
    spec.source.endpoint = found.source.endpoint.clone();
    *spec.sink.endpoint_mut() = found.sink.endpoint().clone();
    Some(spec)
}

/// Returns whether `spec` keeps the meta schema or Kafka topics that were approved for `known`. Nearly every setting of a Kafka
/// sink affects which topics are written, so only an admin may change them, or reuse them in another job.
fn has_same_names(spec: &JobSpec, known: &JobSpec) -> bool {
    if spec.sink.as_mysql().is_some() && known.sink.as_mysql().is_some() {
        return spec.sink.meta_schema() == known.sink.meta_schema();
    }
    let mut sink = spec.sink.kind.clone();
    sink.endpoint_mut().clone_from(known.sink.endpoint());
    spec.name == known.name && sink == known.sink.kind
}

fn existing_table(spec: &JobSpec) -> ExistingTable {
    spec.sink.as_mysql().map(|sink| sink.existing_table).unwrap_or_default()
}

fn drops_triggers(spec: &JobSpec) -> bool {
    spec.sink.as_mysql().is_some_and(|sink| sink.drop_triggers)
}

/// Compares two database settings. The passwords are ignored if both are literal text.
fn is_same(wanted: &DatabaseSpec, known: &DatabaseSpec) -> bool {
    let are_texts = matches!((&wanted.password, &known.password), (Secret::Text(_), Secret::Text(_)));
    let wanted = DatabaseSpec {
        password: if are_texts { &known.password } else { &wanted.password }.clone(),
        ..wanted.clone()
    };
    wanted == *known
}

/// Returns whether `spec` is the existing job `old`, and writes to the same tables in the same way.
fn has_same_targets(spec: &JobSpec, old: &JobSpec) -> bool {
    spec.name == old.name
        && spec.source.endpoint == old.source.endpoint
        && spec.sink.servers() == old.sink.servers()
        && has_same_names(spec, old)
        && existing_table(spec) == existing_table(old)
        && spec.source.start == old.source.start
        && drops_triggers(spec) == drops_triggers(old)
        && (&spec.tables, &spec.selection) == (&old.tables, &old.selection)
}

/// Refuses a job that could write to rows that belong to no job that the caller has access to.
async fn check_tables(peer: &PeerHandle, spec: &JobSpec) -> Result<(), CommandError> {
    let caller = peer.caller();
    let refuse = |found: String| Err(table_forbidden(&spec.name, found, caller));
    if let ExistingRows::Removed(setting) | ExistingRows::Kept(setting) = ExistingRows::of(spec) {
        return refuse(format!("{setting} lets the job change tables whose rows it does not own"));
    }
    let stays_under_prefix = match &spec.sink.kind {
        SinkSpec::Mysql(_) => true,
        SinkSpec::Kafka(sink) => sink
            .records
            .topic_prefixes()
            .iter()
            .all(|prefix| prefix.contains(&sink.records.topic_prefix)),
    };
    if !stays_under_prefix {
        return refuse(
            "the job's `topic` does not begin with `{prefix}`, so a table may map to the topic of another job".to_owned(),
        );
    }
    if spec.sink.as_mysql().is_none() && caller.jobs().is_everything() {
        return Ok(());
    }
    let table = peer.jobs().view();
    let mut neighbors: Vec<JobSpec> = table.records().filter_map(|record| record.job_spec()).collect();
    neighbors.retain(|other| share_target(peer.jobs(), spec, other));
    let (managed, foreign): (Vec<_>, Vec<_>) = neighbors
        .into_iter()
        .partition(|other| caller.covers(&other.name) && !ExistingRows::of(other).may_remain());
    if foreign.iter().any(|other| other.name == spec.name) {
        return refuse("the job's current version lets its tables hold rows that it does not own".to_owned());
    }
    // A pattern also matches tables that are created later, which this check never sees.
    if foreign.iter().any(|other| may_share_tables(spec, other)) {
        return refuse("the job's patterns can match tables with other owners' rows, now or later".to_owned());
    }
    let planned = planned_tables(peer.me(), spec).await;
    let named = JobTableInfo::named(spec);
    let is_known = planned.tables.is_some() || (!named.is_empty() && spec.selection.is_empty());
    if !is_known {
        return refuse("the job's tables are unknown, because they cannot be listed on the source".to_owned());
    }
    let own = if planned.own.is_empty() { named } else { planned.own };
    let require_managed = |writers: Vec<OverlappingTable>| {
        let is_managed = |writer: &OverlappingTable| {
            writer.certainty != Certainty::Elsewhere && !writer.is_merged && managed.iter().any(|job| job.name.0 == writer.job)
        };
        match writers.iter().find(|writer| !is_managed(writer)) {
            // Do not reveal the other job's name, because the caller may have no access to that job.
            Some(writer) => refuse(format!("{} may hold rows that none of the caller's jobs owns", writer.target)),
            None => Ok(()),
        }
    };
    require_managed(writers_of_cluster(peer.jobs(), spec, &own).await)?;
    // Only the target knows the jobs of other clusters.
    let recorded = writers_of_target(peer.me(), spec, &own).await;
    require_managed(recorded.map_err(|reason| CommandError::failed(target_unavailable(&reason)))?)
}

/// Returns whether a pattern or whole-schema rule of `spec` could write to a schema that `other` writes to. Rules that name one
/// exact source table are ignored, because `check_tables` checks those tables individually.
fn may_share_tables(spec: &JobSpec, other: &JobSpec) -> bool {
    // Returns the name of a rule's target schema, and whether that name is complete. If it is not, only a prefix of the name is
    // known.
    let schema = |rule: &TableRule| match (rule.to.schema.as_deref(), &rule.which.schema) {
        (Some(to), _) => to
            .split_once('$')
            .map_or((to.to_lowercase(), true), |(prefix, _)| (prefix.to_lowercase(), false)),
        (None, NamePattern::Exact(name)) => (name.to_lowercase(), true),
        (None, NamePattern::Regex(regex)) => (literal_prefix(regex.text()).to_lowercase(), false),
    };
    let theirs: Vec<_> = rules_of(&other.tables, &other.selection).iter().map(schema).collect();
    let rules = rules_of(&spec.tables, &spec.selection);
    spec.sink.as_mysql().is_some()
        && rules
            .iter()
            .filter(|rule| !rule.which.is_exact())
            .map(schema)
            .any(|(own, is_whole)| {
                theirs.iter().any(|(their, is_their_whole)| {
                    own == *their || !is_whole && their.starts_with(&own) || !is_their_whole && own.starts_with(their)
                })
            })
}

fn unknown_databases(spec: &JobSpec, caller: &Caller) -> CommandError {
    let source = &spec.source.endpoint;
    let sink = &spec.sink;
    let names = match &sink.kind {
        SinkSpec::Mysql(sink) => format!("meta_schema {}", sink.meta_schema),
        SinkSpec::Kafka(_) => "this job name and these settings of [sink]".to_owned(),
    };
    let shown = |database: &DatabaseSpec| format!("{}:{} as {}", database.host, database.port, database.user);
    let found = format!(
        "source {}, target {} with {names}, a combination that no job uses in these sites yet; requested by {}",
        shown(source),
        shown(sink.endpoint()),
        caller.describe()
    );
    let fault = Diagnostic::new(
        ErrorCode::DatabasesNewToCaller,
        format!("databases of job {}", spec.name),
        found,
        "settings that match an existing job that the caller can access (the same source, target, accounts, secrets, TLS \
         settings, meta_schema and sites)",
        "have an admin submit the job. On the peer's machine, root and the user that runs the peer are admins; elsewhere, use a \
         token created with `--role admin`",
    );
    CommandError::new(CommandErrorKind::Forbidden, fault)
}

fn table_forbidden(job: &JobName, found: String, caller: &Caller) -> CommandError {
    let fault = Diagnostic::new(
        ErrorCode::ForeignTargetTables,
        format!("tables of job {job}"),
        format!("{found}; requested by {}", caller.describe()),
        "target tables that are empty, or whose rows all belong to jobs that the caller can access",
        "have an admin submit the job; later versions that write to the same tables in the same way do not need an admin",
    );
    CommandError::new(CommandErrorKind::Forbidden, fault)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::job::parse_job;

    const JOB: &str = r#"
name = "shop-1"
[source]
host = "a"
user = "repl"
password = "right"
[sink]
host = "b"
user = "apply"
password = { secret = "dst" }
[[tables]]
schema = "shop"
table = "orders"
"#;

    fn job(changes: &[(&str, &str)]) -> JobSpec {
        let text = changes.iter().fold(JOB.to_owned(), |text, (from, to)| text.replace(from, to));
        parse_job(&text).expect("is valid")
    }

    #[test]
    fn submitted_password_is_ignored() {
        let known = [job(&[])];
        for guess in ["right", "wrong"] {
            let found = with_known_databases(&job(&[("right", guess)]), &known, &[]);
            assert_eq!(found, Some(known[0].clone()), "{guess}");
        }
    }

    #[test]
    fn source_and_target_must_match_same_known_job() {
        let other = job(&[("\"a\"", "\"c\""), ("\"b\"", "\"d\"")]);
        let known = [job(&[]), other];
        assert!(with_known_databases(&job(&[("shop-1", "shop-2")]), &known, &[]).is_some());
        for (from, to) in [
            ("\"b\"", "\"d\""),
            ("\"a\"", "\"c\""),
            ("\"apply\"", "\"root\""),
            ("\"dst\"", "\"other\""),
            ("[sink]", "[sink]\nmeta_schema = \"pm2\""),
            ("[sink]", "[sink]\ntls = \"disabled\""),
        ] {
            assert_eq!(with_known_databases(&job(&[(from, to)]), &known, &[]), None, "{from} {to}");
        }
    }

    #[test]
    fn unchanged_targets_skip_table_check() {
        let old = job(&[]);
        assert!(has_same_targets(
            &job(&[("[[tables]]", "[link]\nrate = \"1 MB/s\"\n[[tables]]")]),
            &old
        ));
        for (from, to) in [
            ("shop-1", "shop-2"),
            ("\"orders\"", "\"customers\""),
            ("[sink]", "[sink]\nexisting_table = \"drop\""),
        ] {
            assert!(!has_same_targets(&job(&[(from, to)]), &old), "{from} {to}");
        }
    }
}
