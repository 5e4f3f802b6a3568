//! `group`: manages database groups (docs/guides/database-groups.md). A group is a name for a primary and its replicas. Switching
//! a group points all jobs that use it to another member.
//!
//! A switch changes only where jobs connect, and nothing on any server. Before switching, the command logs in with each job's
//! account to check the old and the new primary.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{Args, Subcommand};
use futures_util::future::join_all;
use peer_cluster::access::Role;
use peer_cluster::job_table::{DatabaseGroup, Register, unknown_group};
use peer_flow::login::secrets;
use peer_replication::cutover::ServerCommand;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode};
use peer_replication::ids::Incarnation;
use peer_replication::job::{JobSpec, Task};
use peer_replication::redactable;
use peer_replication::stream::TransactionSet;
use peer_replication::topology::{Purpose, ServerProbe, choose};
use serde::{Deserialize, Deserializer, Serialize};

use crate::actors::handle::PeerHandle;
use crate::actors::requests::remote_server::{RemoteServer, is_transient};
use crate::commands::arguments::{label_of, parse_field};
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::{CommandError, CommandErrorKind, table_error};
use crate::commands::http_request::Route;
use crate::commands::inspect::status::Status;
use crate::commands::text::table;
use crate::commands::{CHECKED_ANSWER_TIMEOUT, PeerCommand, ResponseText};
use crate::config::job::host_and_port;

/// Maximum members per group, to keep the group's record in the job table small. The value is a guess.
const MEMBERS_MAX: usize = 32;
/// How long the old primary may take to respond before it is considered dead. If the old primary has crashed, the switch is
/// delayed by this timeout.
const OLD_PRIMARY_TIMEOUT: Duration = Duration::from_secs(2);

/// Manage database groups: a primary and its replicas
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = "Example: peer group set orders-db --members m1=db1:3306,m2=db2:3306 --primary m1")]
#[serde(transparent)]
pub struct GroupCommand {
    /// What to do.
    #[command(subcommand)]
    pub action: GroupAction,
}

/// What can be done with groups.
#[derive(Clone, Debug, PartialEq, Subcommand, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GroupAction {
    /// List the groups, their members and their jobs
    List,
    /// Create a group, or change its members
    Set(SetGroup),
    /// Point all jobs of a group to another member
    Switch(SetPrimary),
    /// Remove a group that no job uses
    Remove {
        /// Name of the group
        #[arg(value_parser = label)]
        #[serde(deserialize_with = "read_label")]
        name: String,
    },
}

/// The arguments of `group set`, which are the body of its request.
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetGroup {
    /// Name of the group; jobs refer to it as host = "group:NAME"
    #[arg(value_parser = label)]
    #[serde(deserialize_with = "read_label")]
    name: String,
    /// All members, separated by commas
    #[arg(long, required = true, value_delimiter = ',', value_name = "NAME=HOST:PORT")]
    members: Vec<String>,
    /// The member that jobs connect to
    #[arg(long, value_name = "MEMBER")]
    primary: String,
}

/// The arguments of `group switch`, which are the body of its request.
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetPrimary {
    /// Name of the group
    #[arg(value_parser = label)]
    #[serde(deserialize_with = "read_label")]
    name: String,
    /// The new primary, by its name or as HOST:PORT
    member: String,
    /// Skip the checks on the servers
    #[arg(long)]
    #[serde(default)]
    force: bool,
}

fn label(name: &str) -> Result<String, CommandError> {
    label_of("name", name, "see `group list`")
}

fn read_label<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    parse_field(deserializer, label)
}

impl PeerCommand for GroupCommand {
    type Answer = GroupsView;

    const ROUTES: &'static [Route] = &[
        Route::get("/v1/groups").variant("list").lenient(),
        Route::post("/v1/groups/{name}").variant("set").json(),
        Route::post("/v1/groups/{name}/switch").variant("switch").json(),
        Route::delete("/v1/groups/{name}").variant("remove").lenient(),
    ];
    const TIMEOUT: Duration = CHECKED_ANSWER_TIMEOUT;

    fn access(&self) -> Access<'_> {
        match self.action {
            GroupAction::List => Access::read(Role::Viewer, AccessScope::Jobs),
            GroupAction::Switch(_) => Access::write(Role::Operator, AccessScope::Cluster),
            GroupAction::Set(_) | GroupAction::Remove { .. } => Access::write(Role::Admin, AccessScope::Cluster),
        }
    }

    fn audit_arguments(&self) -> Option<String> {
        Some(match &self.action {
            GroupAction::List => "list".to_owned(),
            GroupAction::Set(set) => format!(
                "set {} --members {} --primary {}",
                set.name,
                set.members.join(","),
                set.primary
            ),
            GroupAction::Switch(switch) => format!(
                "switch {} {}{}",
                switch.name,
                switch.member,
                if switch.force { " --force" } else { "" }
            ),
            GroupAction::Remove { name } => format!("remove {name}"),
        })
    }

    async fn run(self, peer: &PeerHandle) -> Result<GroupsView, CommandError> {
        let known = |name: &str| {
            peer.jobs()
                .view()
                .group(name)
                .ok_or_else(|| CommandError::new(CommandErrorKind::Unknown, unknown_group(name)))
        };
        let (group, is_forced) = match self.action {
            GroupAction::List => return Ok(GroupsView::new(peer, peer.jobs().view().groups(), None)),
            GroupAction::Set(set) => (with_primary(set.group()?, &set.primary)?, false),
            GroupAction::Switch(switch) => (with_primary(known(&switch.name)?, &switch.member)?, switch.force),
            GroupAction::Remove { name } => (
                DatabaseGroup {
                    members: BTreeMap::new(),
                    ..known(&name)?
                },
                false,
            ),
        };
        if let Some(old) = known(&group.name)
            .ok()
            .filter(|old| !is_forced && old.primary_address() != group.primary_address())
        {
            let users = users(peer, &group.name);
            let checks = users
                .iter()
                .map(|(spec, task)| check_new_primary(peer, spec, *task, &old, &group));
            join_all(checks)
                .await
                .into_iter()
                .collect::<Result<(), Diagnostic>>()
                .map_err(CommandError::exists)?;
        }
        store(peer, group).await
    }
}

impl SetGroup {
    fn group(&self) -> Result<DatabaseGroup, CommandError> {
        let mut group = DatabaseGroup {
            name: self.name.clone(),
            ..DatabaseGroup::default()
        };
        for text in &self.members {
            let member = text
                .split_once('=')
                .and_then(|(name, address)| Some((label(name).ok()?, host_and_port(address)?)));
            let is_new = |(name, address): &(String, (String, u16))| {
                group.members.iter().all(|known| known.0 != name && known.1 != address)
            };
            let Some((name, address)) = member.filter(is_new).filter(|_| group.members.len() < MEMBERS_MAX) else {
                let expected = format!("up to {MEMBERS_MAX} entries of the form NAME=HOST:PORT, with no name or server repeated");
                return Err(CommandError::usage(
                    "--members",
                    &format!("`{text:.80}`"),
                    &expected,
                    "--members m1=db1:3306,m2=db2:3306",
                ));
            };
            group.members.insert(name, address);
        }
        Ok(group)
    }
}

fn with_primary(group: DatabaseGroup, member: &str) -> Result<DatabaseGroup, CommandError> {
    let address = host_and_port(member);
    let Some((primary, _)) = group
        .members
        .iter()
        .find(|known| known.0 == member || Some(known.1) == address.as_ref())
    else {
        let names = group.members.keys().cloned().collect::<Vec<_>>().join(", ");
        let found = format!("no member `{member:.80}`");
        let expected = format!("one of {names}");
        return Err(CommandError::invalid(Diagnostic::new(
            ErrorCode::InvalidGroupChange,
            format!("group {}", group.name),
            found,
            expected,
            "add it with `peer group set`",
        )));
    };
    Ok(DatabaseGroup {
        primary: primary.clone(),
        ..group
    })
}

/// Returns the jobs that use a group, each with the task that connects to it.
fn users(peer: &PeerHandle, group: &str) -> Vec<(JobSpec, Task)> {
    let task = |spec: &JobSpec| {
        [Task::Source, Task::Sink]
            .into_iter()
            .find(|task| spec.database(*task).group() == Some(group))
    };
    peer.jobs()
        .view()
        .records()
        .filter_map(|record| record.job_spec())
        .filter_map(|spec| task(&spec).map(|task| (spec, task)))
        .collect()
}

/// Refuses the switch if a job would lose or miss transactions with the new primary.
async fn check_new_primary(
    peer: &PeerHandle,
    spec: &JobSpec,
    task: Task,
    old: &DatabaseGroup,
    new: &DatabaseGroup,
) -> Result<(), Diagnostic> {
    let object = format!("group {}", old.name);
    let job = &spec.name;
    let from = &old.primary;
    let to = &new.primary;
    let (Some(old_address), Some(new_address)) = (old.primary_address(), new.primary_address()) else {
        return Err(Diagnostic::new(
            ErrorCode::InvalidGroupChange,
            object,
            format!("job {job} uses it"),
            "a group that no job uses",
            "purge its jobs first",
        ));
    };
    let refuse = |found: Redactable, fix: Action| {
        let expected = "a server that is now the primary, and has all of the old primary's transactions";
        Diagnostic::new(
            ErrorCode::UnfitPrimary,
            &object,
            found,
            expected,
            fix.note("`group switch --force` skips these checks."),
        )
    };
    // Query the new primary last. Otherwise, a transaction committed between the queries would appear to be missing from it.
    let applied = Status { job: job.clone() }
        .run(peer)
        .await
        .ok()
        .and_then(|status| TransactionSet::parse(&status.position.applied?).ok());
    let server = |address| RemoteServer::new(peer, spec, task).at(address);
    let before = match tokio::time::timeout(OLD_PRIMARY_TIMEOUT, server(old_address).inspect()).await {
        Ok(Err(fault)) if !is_transient(&fault) => {
            return Err(refuse(
                redactable!("{from} is running, and may accept writes: {}", fault.found),
                fault.fix,
            ));
        }
        answer => answer.ok().and_then(Result::ok),
    };
    let after = server(new_address)
        .inspect()
        .await
        .map_err(|fault| refuse(redactable!("job {job} cannot use {to}: {}", fault.found), fault.fix))?;
    let purpose = match task {
        Task::Source => Purpose::Read,
        Task::Sink => peer.me().connector().last_fences().purpose(job, spec.sink.meta_schema()),
    };
    let mut needed = applied.filter(|_| task == Task::Source).unwrap_or_default();
    let before = before.filter(|before| before.server_uuid != after.server_uuid);
    let [old_probe, new_probe] = [before.as_ref(), Some(&after)].map(|reply| reply?.probe.as_ref());
    // The nodes of a Galera cluster all accept writes, and have the same transactions under different GTIDs.
    let is_galera = old_probe.zip(new_probe).is_some_and(|(old, new)| old.is_galera_peer_of(new));
    if let Some(before) = before.as_ref().filter(|_| !is_galera) {
        if before.is_writable && old_probe.is_none_or(|old| choose(&old.clone().into(), &purpose).is_ok()) {
            let fix = if old_probe.is_some_and(ServerProbe::is_in_group) {
                format!("make {to} the primary with group_replication_set_as_primary")
            } else {
                "run SET GLOBAL read_only = ON on that server".to_owned()
            };
            return Err(refuse(format!("{from} still accepts writes").into(), fix.into()));
        }
        needed.union(&before.executed);
    }
    let missing = needed.subtract(&after.executed);
    let written_to = peer
        .record(job)
        .and_then(|record| Some(record.claim.as_ref()?.target_uuid.clone()))
        .unwrap_or_default();
    if !missing.is_empty() {
        let found = format!("{to} lacks {} transactions: {missing}", missing.count());
        return Err(refuse(found.into(), "wait for the new primary to catch up".into()));
    }
    if let Some(Err(fault)) = new_probe.map(|new| choose(&new.clone().into(), &purpose).map(drop)) {
        return Err(refuse(redactable!("job {job} cannot use {to}: {}", fault.found), fault.fix));
    }
    let wrong_address = |found: String| Err(refuse(found.into(), "correct its address".into()));
    match (
        task,
        peer.record(job)
            .filter(|record| record.claim.as_ref().is_some_and(|claim| claim.began.is_some())),
    ) {
        (Task::Source, _) if after.server_uuid == written_to => wrong_address(format!("{to} is the target of job {job}")),
        (Task::Sink, Some(record)) => {
            let progress = server(new_address).ask(&ServerCommand::ReadProgress(record.job_id())).await;
            let progress =
                progress.map_err(|fault| refuse(redactable!("job {job} cannot use {to}: {}", fault.found), fault.fix))?;
            if progress.standby.is_some_and(|state| state.instance == *record.instance()) {
                return Ok(());
            }
            wrong_address(format!(
                "{to} is not a replica of server {written_to}, to which job {job} has written"
            ))
        }
        _ => Ok(()),
    }
}

async fn store(peer: &PeerHandle, mut group: DatabaseGroup) -> Result<GroupsView, CommandError> {
    let name = DatabaseGroup::record_name(&group.name);
    let before = peer
        .record(&name)
        .and_then(|record| DatabaseGroup::of(&record))
        .unwrap_or_default();
    group.version = peer.wall_ms().max(before.version + 1);
    let published = peer.jobs().publish(&name, group.write(Incarnation(0))).await;
    let seen_by = published.map_err(|error| table_error(&name, error))?;
    Ok(GroupsView::new(peer, [group].into_iter(), Some(seen_by)))
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupsView {
    /// All groups for `list`; otherwise only the changed group.
    groups: Vec<GroupView>,
    /// Number of peers that are known to have the change; `None` for `list`.
    seen_by: Option<usize>,
    peers: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct GroupView {
    name: String,
    primary: String,
    /// Maps each member's name to its `HOST:PORT`; empty if the group was removed.
    members: BTreeMap<String, String>,
    jobs: Vec<String>,
}

impl GroupsView {
    /// Builds the view. A caller who is limited to certain jobs sees only the groups that those jobs use.
    fn new(peer: &PeerHandle, groups: impl Iterator<Item = DatabaseGroup>, seen_by: Option<usize>) -> Self {
        let view = |DatabaseGroup {
                        name, members, primary, ..
                    }| GroupView {
            jobs: users(peer, &name)
                .into_iter()
                .filter(|(spec, _)| peer.caller().covers(&spec.name))
                .map(|(spec, _)| spec.name.0)
                .collect(),
            members: members
                .into_iter()
                .map(|(name, (host, port))| (name, secrets::endpoint(&host, port)))
                .collect(),
            name,
            primary,
        };
        let groups = groups
            .map(view)
            .filter(|group| peer.caller().jobs().is_everything() || !group.jobs.is_empty());
        Self {
            groups: groups.collect(),
            seen_by,
            peers: peer.view().live_count(),
        }
    }
}

impl ResponseText for GroupsView {
    fn text(&self, width: u16) -> String {
        let row = |group: &GroupView| {
            let members = group.members.iter().map(|(name, address)| format!("{name}={address}"));
            vec![
                group.name.clone(),
                group.primary.clone(),
                members.collect::<Vec<_>>().join(" "),
                group.jobs.join(" "),
            ]
        };
        let groups = match &self.groups[..] {
            [] => "no groups; create one with `peer group set`\n".to_owned(),
            [group] if group.members.is_empty() => format!("group {} is removed\n", group.name),
            groups => table(&["GROUP", "PRIMARY", "MEMBERS", "JOBS"], groups.iter().map(row), width),
        };
        groups
            + &self
                .seen_by
                .map(|count| format!("{count} of {} live peers have this change\n", self.peers))
                .unwrap_or_default()
    }
}
