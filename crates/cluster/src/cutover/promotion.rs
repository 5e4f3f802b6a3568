//! What `peer promote` tells an operator about the target (docs/algorithms/promotion.md).

use peer_replication::cutover::StandbyState;
use peer_replication::cutover::failback::{can_keep_objects, is_reversible};
use peer_replication::diagnostic::{Action, Diagnostic};
use peer_replication::ids::JobName;
use peer_replication::job::JobSpec;
use peer_replication::scope::TableLimits;
use peer_replication::stream::TransactionSet;
use peer_replication::text::wall_time::rfc3339;
use peer_replication::topology::inherited_rows;
use peer_replication::topology::{ServerProbe, ServerRole};
use peer_schema::printable::abbreviated_list;

use crate::cutover::standby::StandbyReport;
use crate::cutover::state::promotion_refused;
use crate::job_table::record::JobRecord;

/// Returns what an operator must know about a source that answers and is read-only. An older peer sends no `probe`.
///
/// # Errors
/// Another server of the source's site may accept writes, and nothing suggests that it is lost.
pub fn source_hazard(job: &JobName, address: &str, probe: Option<&ServerProbe>) -> Result<String, Diagnostic> {
    let lagging = "Whatever the job has not applied yet will be missing";
    let read_only = format!("The source {address} is reachable and read-only. {lagging}; `peer switch` would wait for it.");
    let Some(probe) = probe else { return Ok(read_only) };
    let role = probe.role();
    let (rest, fix): (String, Action) = match (role, probe.live_upstream()) {
        (_, Some(primary)) => (
            format!("its primary {primary} is running and may accept writes"),
            Action::manual(format!("shut {primary} down"))
                .note("Or list it in `hosts`, and run `peer switch`, which loses no write."),
        ),
        (ServerRole::Replica, None) if let Some(channel) = probe.channels.iter().find(|channel| channel.is_started) => {
            return Ok(format!(
                "The source {address} is a replica that cannot reach its primary {}. If that still accepts writes, both sites will. \
                 {lagging}.",
                channel.source
            ));
        }
        (ServerRole::Replica, None) => (
            "its replication is stopped, so its primary may accept writes".to_owned(),
            "run START REPLICA on it, or RESET REPLICA ALL if it has no primary any more".into(),
        ),
        (ServerRole::Standalone | ServerRole::Primary | ServerRole::GaleraNode, None) if !probe.has_galera_peers() => {
            return Ok(read_only);
        }
        (ServerRole::Unknown, None) => {
            return Ok(format!(
                "{read_only} The job's account may not ask whether it is a replica, whose primary would still accept writes."
            ));
        }
        _ => (
            "the other members may accept writes".to_owned(),
            format!("shut down all members, including {address}").into(),
        ),
    };
    Err(promotion_refused(
        job,
        format!("the source {address} is {role}, and {rest}"),
        fix,
    ))
}

/// Returns what the target lacks although it has the job's position, each as a noun phrase.
pub fn omissions(record: &JobRecord, spec: &JobSpec) -> Vec<String> {
    let mut omissions = Vec::new();
    if !can_keep_objects(spec) || !spec.selection.excludes.is_empty() {
        omissions.push("the tables that the job does not select".to_owned());
    }
    if spec.sink.as_mysql().is_some_and(|sink| sink.on_ddl.skips_any()) {
        omissions.push("the statements that `on_ddl` skips".to_owned());
    }
    let skipped: Vec<String> = record.current_skips().into_keys().collect();
    if !skipped.is_empty() {
        omissions.push(format!("what `peer skip` has left out ({})", abbreviated_list(&skipped)));
    }
    omissions
}

/// Refuses a target that has not begun to copy what an update has added to the job. Its position does not show that.
///
/// # Errors
/// The job selects more than the target's rules do, or those rules still change the data.
pub fn require_applied_rules(state: &StandbyState, spec: &JobSpec) -> Result<(), Diagnostic> {
    let Some(applied) = &state.scope else { return Ok(()) };
    let wait = Action::manual("let the job run until it has applied the update");
    if !is_reversible(&spec.with_scope(applied)) {
        let found = "the target still has the rules of an earlier version, which filters, renames, merges or transforms data";
        let fix = wait.note(format!(
            "If the source is lost, run `peer stop {} --fence` to use the target as it is.",
            spec.name
        ));
        return Err(promotion_refused(&spec.name, found, fix));
    }
    let missing = TableLimits::of(applied).additions(&TableLimits::of(&spec.scope()));
    if missing.is_empty() {
        return Ok(());
    }
    let found = format!("the target lacks what an update has added: {}", abbreviated_list(&missing));
    let fix = wait.note("If the source is lost, restore the earlier rules with `peer submit FILE --update --no-check`.");
    Err(promotion_refused(&spec.name, found, fix))
}

/// Fails if nothing shows that the target has the rows of its position. That does not prevent a promotion.
///
/// # Errors
/// The target is a former replica whose rows have not been found equal to the source's.
pub fn require_compared(state: &StandbyState, job: &JobName) -> Result<(), Diagnostic> {
    if !state.has_inherited_rows {
        return Ok(());
    }
    let fix = Action::manual("make sure that the job is running")
        .then(Action::job_command("verify", &[]))
        .for_job(job)
        .note("If the source is lost, the promotion works without --check.");
    Err(Diagnostic {
        fix,
        ..inherited_rows(None)
    })
}

/// Says up to where the target has the source's transactions. `caught_up_ms` is a time at which the job is known to have had them all,
/// in milliseconds since 1970; it is later than the last commit if the source was idle.
pub fn completeness(position: &TransactionSet, state: &StandbyState, caught_up_ms: Option<u64>, omissions: &[String]) -> String {
    let last_commit_ms = (state.commit_us > 0).then_some(state.commit_us / 1000);
    let until = match last_commit_ms.max(caught_up_ms) {
        Some(time) => format!("{} ({position})", rfc3339(time)),
        None => position.to_string(),
    };
    let unfinished = state.incomplete.iter().map(|table| format!("a part of {table}"));
    let exceptions: Vec<String> = omissions.iter().cloned().chain(unfinished).collect();
    let mut text = format!("The target has every transaction that the source committed up to {until}");
    if !exceptions.is_empty() {
        text += &format!(", except for {}", abbreviated_list(&exceptions));
    }
    text += ". Later ones may be missing.";
    if state.has_inherited_rows {
        text += " So may earlier rows, because this server was a replica and has not been found equal to the source since.";
    }
    if let Some(transaction) = &state.unfinished_change {
        text += &format!(" The schema change {transaction} may be partly applied.");
    }
    text
}

/// Says which views, stored programs and accounts a takeover would have, one sentence each.
pub fn object_notes(record: &JobRecord, spec: &JobSpec) -> Vec<String> {
    let mut notes = Vec::new();
    if !spec.keeps_accounts() {
        notes.push("Note: the job keeps no accounts, because it lacks `accounts = true`.".to_owned());
    }
    if !spec.keeps_objects() {
        notes.push("Note: the job keeps no views, routines, triggers or events, because it lacks `objects = true`.".to_owned());
    } else if let Some(report) = StandbyReport::with_objects(record) {
        let read_at = &report.read_at;
        notes.push(format!(
            "The stored objects were read from the source at {read_at:.19}Z. Later changes to them are missing."
        ));
        if let Some(obstacle) = report.obstacle.filter(|_| report.is_stale) {
            notes.push(format!("Note: the job could not keep them current: {obstacle}."));
        }
    }
    notes
}

#[cfg(test)]
mod tests {
    use peer_replication::fixtures::spec;
    use peer_replication::topology::WriteMode;
    use peer_replication::topology::{Channel, GroupMembership};
    use peer_schema::sql::name::TableName;
    use peer_schema::table::RowKind;

    use super::*;

    #[test]
    fn read_only_source_blocks_a_promotion_unless_the_rest_of_its_site_seems_lost() {
        let hazard = |membership, channels| {
            let probe = ServerProbe {
                mode: WriteMode::ReadOnly,
                membership,
                channels,
                ..ServerProbe::default()
            };
            source_hazard(&spec("shop").name, "db1", Some(&probe)).ok()
        };
        let replica = |is_started, is_connected| {
            let channel = Channel {
                is_started,
                is_connected,
                ..Channel::default()
            };
            hazard(GroupMembership::None, vec![channel])
        };
        assert_eq!((replica(true, true), replica(false, false)), (None, None));
        assert!(replica(true, false).unwrap().contains("cannot reach its primary"));
        assert!(
            hazard(GroupMembership::None, Vec::new())
                .unwrap()
                .contains("reachable and read-only")
        );
        let offline = GroupMembership::Group {
            is_single_primary: true,
            members: Vec::new(),
        };
        let galera = GroupMembership::Galera {
            cluster: "c".into(),
            is_synchronized: true,
            nodes: vec!["db1".into(), "db2".into()],
        };
        assert_eq!((hazard(offline, Vec::new()), hazard(galera, Vec::new())), (None, None));
    }

    #[test]
    fn target_must_have_applied_an_update_that_adds_or_restores_data() {
        let job = spec("shop");
        let advice = |applied: &JobSpec| {
            let state = StandbyState {
                scope: Some(applied.scope()),
                ..StandbyState::default()
            };
            require_applied_rules(&state, &job).err().map(|fault| fault.fix.to_string())
        };
        assert_eq!(advice(&job), None);
        let mut earlier = job.clone();
        earlier.selection.skip.push(RowKind::Delete);
        assert!(advice(&earlier).unwrap().contains("peer stop shop --fence"));
        earlier = job.clone();
        earlier.tables = vec![TableName::new("other", "t")];
        assert!(advice(&earlier).unwrap().contains("restore the earlier rules"));
    }

    #[test]
    fn completeness_names_the_later_time_and_every_exception() {
        let position = TransactionSet::parse("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-7").unwrap();
        let mut state = StandbyState {
            commit_us: 1_000_000,
            ..StandbyState::default()
        };
        let text = completeness(&position, &state, Some(2000), &[]);
        assert!(text.contains("T00:00:02.000Z") && !text.contains("except"), "{text}");
        state.incomplete.push(TableName::new("shop", "t"));
        let text = completeness(&position, &state, None, &["a skip".to_owned()]);
        assert!(text.contains("T00:00:01.000Z"), "{text}");
        assert!(text.contains("except for a skip, a part of shop.t."), "{text}");
    }
}
