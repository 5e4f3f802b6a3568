//! Who may name which databases in the text of a job, and into which tables he may let it write.
//!
//! An admin may name any. Others may name the two that a job of theirs has together, exactly as it has them: account, secret, TLS and
//! `meta_schema` are part of what was let in. Otherwise a text would let them read and write wherever the peers reach. A password that stands in
//! the text is not compared but replaced by the one that is known, or it could be guessed here, as fast as a peer answers.
//!
//! Where their job writes must be theirs, too: not where a job writes that they may not touch, and not over rows that are there.

use crate::actors::handle::PeerHandle;
use crate::actors::requests::job_overlap::{have_one_target, writers_of_cluster};
use crate::actors::requests::table_plan::planned_tables;
use crate::commands::arguments::JobText;
use crate::commands::authorization::check_job;
use crate::commands::error::{CommandError, CommandErrorKind};
use crate::core::access::caller::Caller;
use crate::core::access::role::Role;
use crate::core::check::grants::literal_prefix;
use crate::core::check::overlap::Own;
use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::ids::JobName;
use crate::core::job::spec::{DatabaseSpec, ExistingTable, JobSpec, Secret, SinkSpec, StartPoint};
use crate::core::scope::selection::{NamePattern, TableRule, rules_of};

/// Refuses a text whose job or databases are not the caller's, and gives it the passwords that are known. `is_change`: it is to be run.
///
/// # Errors
/// See above; or the text is no job.
pub(crate) async fn check_text(peer: &PeerHandle, text: &mut JobText, is_change: bool) -> Result<(), CommandError> {
    if peer.caller().may(Role::Admin) && peer.caller().jobs().is_everything() {
        return Ok(());
    }
    let spec = check_spec(peer, text.clone().parse().await?, is_change).await?;
    text.take_databases_of(&spec);
    Ok(())
}

/// The same for a job that was read already. Returns it with the passwords that are known.
pub(crate) async fn check_spec(peer: &PeerHandle, spec: JobSpec, is_change: bool) -> Result<JobSpec, CommandError> {
    let caller = peer.caller();
    check_job(caller, &spec.name)?;
    if caller.may(Role::Admin) {
        return Ok(spec);
    }
    let known = jobs_of(peer, &spec.name);
    let spec = with_known_databases(&spec, &known).ok_or_else(|| unknown_databases(&spec, caller))?;
    if is_change && !known.iter().any(|old| writes_the_same(&spec, old)) {
        check_tables(peer, &spec).await?;
    }
    Ok(spec)
}

/// The caller's jobs, `first` before the others.
fn jobs_of(peer: &PeerHandle, first: &JobName) -> Vec<JobSpec> {
    let table = peer.jobs().view();
    let living = table
        .records()
        .filter(|record| record.is_alive() && peer.caller().covers(&record.name));
    let specs = living.flat_map(|record| record.spec.values());
    let mut known: Vec<JobSpec> = specs
        .filter_map(|entry| serde_json::from_value(entry.spec.clone()).ok())
        .collect();
    known.sort_by_key(|spec| spec.name != *first);
    known
}

/// Returns the job with the databases of the first that has the same two; `None` if none has.
fn with_known_databases(spec: &JobSpec, known: &[JobSpec]) -> Option<JobSpec> {
    let found = known.iter().find(|known| {
        is_same(&spec.source.endpoint, &known.source.endpoint)
            && spec.source.standbys == known.source.standbys
            && is_same(spec.sink.endpoint(), known.sink.endpoint())
            && has_same_names(spec, known)
    })?;
    let mut spec = spec.clone();
    spec.source.endpoint = found.source.endpoint.clone();
    *spec.sink.endpoint_mut() = found.sink.endpoint().clone();
    Some(spec)
}

/// Whether a job stays within the names that were let in for `known`. Nearly every setting of a Kafka sink bears on which topics are written, so
/// only an admin changes them, or gives them to another job.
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

/// Compares everything but two passwords that stand in the texts.
fn is_same(wanted: &DatabaseSpec, known: &DatabaseSpec) -> bool {
    let are_texts = matches!((&wanted.password, &known.password), (Secret::Text(_), Secret::Text(_)));
    let wanted = DatabaseSpec {
        password: if are_texts { &known.password } else { &wanted.password }.clone(),
        ..wanted.clone()
    };
    wanted == *known
}

/// The job is there already, and writes into the same tables in the same way.
fn writes_the_same(spec: &JobSpec, old: &JobSpec) -> bool {
    spec.name == old.name
        && spec.source.endpoint == old.source.endpoint
        && spec.sink.endpoint() == old.sink.endpoint()
        && has_same_names(spec, old)
        && existing_table(spec) == existing_table(old)
        && spec.source.start == old.source.start
        && drops_triggers(spec) == drops_triggers(old)
        && (&spec.tables, &spec.selection) == (&old.tables, &old.selection)
}

/// Refuses a job that would write where the caller has no say. Asks the source for its tables where the caller is kept to some jobs.
async fn check_tables(peer: &PeerHandle, spec: &JobSpec) -> Result<(), CommandError> {
    let caller = peer.caller();
    let refuse = |found: String| Err(not_theirs(&spec.name, found, caller));
    if !existing_table(spec).is_default() {
        return refuse("`existing_table` lets it write over rows that are on the target".to_owned());
    }
    if drops_triggers(spec) {
        return refuse("`drop_triggers` lets it remove triggers from the target".to_owned());
    }
    if spec.sink.as_mysql().is_some() && !matches!(spec.source.start, StartPoint::Snapshot | StartPoint::SnapshotOnly) {
        return refuse("its `start` makes no copy, so it takes over tables that have rows".to_owned());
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
        return refuse("its `topic` does not begin with `{prefix}`, so a table may lead to the topic of another job".to_owned());
    }
    if caller.jobs().is_everything() {
        return Ok(());
    }
    // A pattern takes up tables later, when nobody checks them. So all that it can match must be free now.
    let table = peer.jobs().view();
    let foreign = table
        .records()
        .filter(|record| !caller.covers(&record.name))
        .filter_map(|record| record.job_spec());
    let mut foreign = foreign.filter(|other| have_one_target(spec, other));
    if foreign.any(|other| may_share_tables(spec, &other)) {
        return refuse("its patterns can match tables that another job writes, now or later".to_owned());
    }
    let planned = planned_tables(peer.me(), spec).await;
    let named = Own::named(spec);
    let is_known = planned.tables.is_some() || (!named.is_empty() && spec.selection.is_empty());
    if !is_known {
        return refuse("its tables are not known now, since the source does not tell them".to_owned());
    }
    let own = if planned.own.is_empty() { named } else { planned.own };
    if let Some(table) = own.iter().find(|table| table.is_merged) {
        return refuse(format!("`merge` lets it write into {} beside other jobs", table.target));
    }
    let writers = writers_of_cluster(peer.jobs(), spec, &own).await;
    match writers.iter().find(|writer| !caller.covers(&JobName(writer.job.clone()))) {
        // The name of that job is not the caller's to know.
        Some(writer) => refuse(format!("another job writes {}", writer.target)),
        None => Ok(()),
    }
}

/// Whether a rule of `spec` without a fixed target table can lead into a schema that `other` writes.
fn may_share_tables(spec: &JobSpec, other: &JobSpec) -> bool {
    // The schema of the target, or its known prefix, and whether that is the whole name.
    let schema = |rule: &TableRule| match (rule.to.schema.as_deref(), &rule.which.schema) {
        (Some(to), _) => to
            .split_once('$')
            .map_or((to.to_lowercase(), true), |(prefix, _)| (prefix.to_lowercase(), false)),
        (None, NamePattern::Exact(name)) => (name.to_lowercase(), true),
        (None, NamePattern::Regex(regex)) => (literal_prefix(regex.text()).to_lowercase(), false),
    };
    let is_fixed = |rule: &TableRule| {
        matches!(
            (&rule.which.schema, &rule.which.table),
            (NamePattern::Exact(_), Some(NamePattern::Exact(_)))
        )
    };
    let theirs = Vec::from_iter(rules_of(&other.tables, &other.selection).iter().map(schema));
    let rules = rules_of(&spec.tables, &spec.selection);
    spec.sink.as_mysql().is_some()
        && rules
            .iter()
            .filter(|rule| !is_fixed(rule))
            .map(schema)
            .any(|(own, is_whole)| {
                theirs.iter().any(|(their, is_their_whole)| {
                    own == *their || !is_whole && their.starts_with(&own) || !is_their_whole && own.starts_with(their)
                })
            })
}

fn unknown_databases(spec: &JobSpec, caller: &Caller) -> CommandError {
    let (source, sink) = (&spec.source.endpoint, &spec.sink);
    let names = match &sink.kind {
        SinkSpec::Mysql(sink) => format!("meta_schema {}", sink.meta_schema),
        SinkSpec::Kafka(_) => "this job name and these settings of [sink]".to_owned(),
    };
    let shown = |database: &DatabaseSpec| format!("{}:{} as {}", database.host, database.port, database.user);
    let found = format!(
        "source {}, target {} with {names}, which no job has together yet; asked by {}",
        shown(source),
        shown(sink.endpoint()),
        caller.describe()
    );
    let fault = Fault::new(
        ErrorCode::DatabasesNewToCaller,
        format!("databases of job {}", spec.name),
        found,
        "the two databases of a job that the caller may act on, with its accounts, secrets, TLS settings and meta_schema",
        "let an admin submit it: root or the user that runs the peer, on its machine, or a token with `--role admin`",
    );
    CommandError::new(CommandErrorKind::Forbidden, fault)
}

fn not_theirs(job: &JobName, found: String, caller: &Caller) -> CommandError {
    let fault = Fault::new(
        ErrorCode::ForeignTargetTables,
        format!("tables of job {job}"),
        format!("{found}; asked by {}", caller.describe()),
        "tables of the target that are empty or missing, and that only jobs write which the caller may act on",
        "let an admin submit it; later versions that write the same tables in the same way need none",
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
    fn a_password_is_neither_compared_nor_taken_from_the_text() {
        let known = [job(&[])];
        for guess in ["right", "wrong"] {
            let found = with_known_databases(&job(&[("right", guess)]), &known);
            assert_eq!(found, Some(known[0].clone()), "{guess}");
        }
    }

    #[test]
    fn databases_are_known_as_they_stand_together_in_one_job() {
        let other = job(&[("\"a\"", "\"c\""), ("\"b\"", "\"d\"")]);
        let known = [job(&[]), other];
        assert!(with_known_databases(&job(&[("shop-1", "shop-2")]), &known).is_some());
        for (from, to) in [
            ("\"b\"", "\"d\""),
            ("\"a\"", "\"c\""),
            ("\"apply\"", "\"root\""),
            ("\"dst\"", "\"other\""),
            ("[sink]", "[sink]\nmeta_schema = \"pm2\""),
            ("[sink]", "[sink]\ntls = \"disabled\""),
        ] {
            assert_eq!(with_known_databases(&job(&[(from, to)]), &known), None, "{from} {to}");
        }
    }

    #[test]
    fn only_a_version_that_writes_the_same_needs_no_inspection_of_its_tables() {
        let old = job(&[]);
        assert!(writes_the_same(
            &job(&[("[[tables]]", "[link]\nrate = \"1 MB/s\"\n[[tables]]")]),
            &old
        ));
        for (from, to) in [
            ("shop-1", "shop-2"),
            ("\"orders\"", "\"customers\""),
            ("[sink]", "[sink]\nexisting_table = \"drop\""),
        ] {
            assert!(!writes_the_same(&job(&[(from, to)]), &old), "{from} {to}");
        }
    }
}
