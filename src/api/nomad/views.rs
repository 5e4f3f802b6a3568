//! Presents jobs and peers as Nomad's jobs, allocations, evaluations and nodes. The `nomad` command crashes if certain fields are
//! missing, even those that mean nothing here, such as `Namespace` and `Resources`.

use std::collections::BTreeMap;
use std::sync::Arc;

use peer_cluster::access::Caller;
use peer_cluster::health::{Desired, JobPhase, JobSummary};
use peer_cluster::job_table::JobRecord;
use peer_cluster::membership::member::{Member, MemberState};
use peer_cluster::placement::ranking::Ranking;
use peer_replication::ids::{JobName, NodeId};
use peer_replication::job::Task;
use peer_replication::job::job_file::JobFile;
use peer_replication::text::wall_time;
use peer_schema::stable_hash::uuid_of;
use serde_json::{Map, Value, json};

use crate::actors::cluster_view::ClusterView;
use crate::actors::handle::PeerHandle;
use crate::actors::job_table::view::TableView;
use crate::dtle;

const TASKS: [Task; 2] = [Task::Source, Task::Sink];

/// What one caller sees of the cluster at one moment.
pub(super) struct NomadView {
    table: Arc<TableView>,
    cluster: ClusterView,
    caller: Caller,
}

impl NomadView {
    pub(super) fn new(peer: &PeerHandle, caller: &Caller) -> Self {
        Self {
            table: peer.jobs().view(),
            cluster: peer.view(),
            caller: caller.clone(),
        }
    }

    pub(super) fn job(&self, id: &str) -> Option<NomadJob<'_>> {
        self.visible(self.table.get(&JobName(id.to_owned()))?)
    }

    pub(super) fn jobs(&self, prefix: &str) -> impl Iterator<Item = NomadJob<'_>> {
        self.table
            .records()
            .filter(move |record| record.name.0.starts_with(prefix))
            .filter_map(|record| self.visible(record))
    }

    pub(super) fn search(&self, prefix: &str) -> Value {
        let jobs: Vec<_> = self.jobs(prefix).map(|job| job.id().to_owned()).collect();
        let nodes: Vec<_> = self
            .nodes(prefix)
            .map(|node| node["ID"].clone())
            .filter(|_| jobs.is_empty())
            .collect();
        json!({ "Matches": { "jobs": jobs, "nodes": nodes }, "Truncations": {} })
    }

    pub(super) fn nodes(&self, prefix: &str) -> impl Iterator<Item = Value> {
        self.cluster
            .roster
            .iter()
            .filter(move |member| node_id(&member.id).starts_with(prefix))
            .map(node)
    }

    pub(super) fn allocations_on(&self, node: &str) -> Value {
        let mut all = Vec::new();
        for job in self.jobs("") {
            for mut allocation in job
                .allocations()
                .into_iter()
                .filter(|allocation| allocation["NodeID"] == node)
            {
                (allocation["Job"], allocation["Resources"]) = (job.definition(), no_resources());
                all.push(allocation);
            }
        }
        all.into()
    }

    pub(super) fn members(&self) -> Value {
        let member = |member: &Member| {
            let (host, port) = member.peer_addr.rsplit_once(':').unwrap_or_default();
            let status = match member.state {
                MemberState::Alive | MemberState::Suspect => "alive",
                MemberState::Dead => "failed",
                MemberState::Left => "left",
            };
            let tags = json!({ "region": "global", "dc": member.datacenter, "build": member.version, "port": port });
            json!({ "Name": member.name, "Addr": host.trim_matches(['[', ']']), "Port": port.parse::<u16>().unwrap_or(0), "Status": status, "Tags": tags })
        };
        json!({ "Members": self.cluster.roster.iter().map(member).collect::<Vec<_>>() })
    }

    /// Returns this peer's address, to be reported as the leader's.
    /// The cluster has no leader, but the `nomad` command requires one, and any peer can serve its requests.
    pub(super) fn own_address(&self) -> &str {
        self.cluster
            .roster
            .iter()
            .find(|member| member.is_self)
            .map_or("", |member| &member.peer_addr)
    }

    fn visible<'a>(&'a self, record: &'a JobRecord) -> Option<NomadJob<'a>> {
        let is_visible = record.is_alive() && self.caller.covers(&record.name) && !record.is_hidden();
        is_visible.then(|| NomadJob {
            job: self.cluster.summary(record),
        })
    }
}

pub(super) struct NomadJob<'a> {
    job: JobSummary<'a>,
}

impl NomadJob<'_> {
    pub(super) fn version(&self) -> u64 {
        self.job.record.version()
    }

    pub(super) fn evaluation_id(&self) -> String {
        Self::evaluation_id_of(self.job.record)
    }

    pub(super) fn evaluation_id_of(record: &JobRecord) -> String {
        uuid_of(format!("evaluation of {}", record.job_id()).as_bytes())
    }

    /// Returns the job's Nomad definition. A job that was not imported from DTLE has no DTLE options, so the job.toml text is
    /// shown in the source task instead.
    pub(super) fn definition(&self) -> Value {
        let spec = self.job.spec.as_ref();
        let mut job = spec.and_then(|spec| spec.imported.clone()).filter(Value::is_object).unwrap_or_else(|| {
            let group = |name: &str, config: Value| json!({ "Name": name, "Tasks": [{ "Name": name, "Driver": "peer", "Config": config }] });
            let text = spec.map(|spec| JobFile::new(spec).render().0);
            json!({ "TaskGroups": [group("src", json!({ "job.toml": text })), group("dest", json!({}))] })
        });
        self.add_state(&mut job);
        job
    }

    pub(super) fn list_entry(&self) -> Value {
        let mut entry = json!({ "JobSummary": self.summary() });
        self.add_state(&mut entry);
        entry
    }

    pub(super) fn summary(&self) -> Value {
        let mut groups = BTreeMap::<String, BTreeMap<&str, u32>>::new();
        for task in TASKS {
            let counter = match self.client_status() {
                "pending" if self.has_no_peer(task) || self.peer_of(task).is_none() => "Queued",
                "pending" => "Starting",
                "running" => "Running",
                "failed" => "Failed",
                _ => "Complete",
            };
            groups.entry(self.names_of(task).0).or_default().insert(counter, 1);
        }
        json!({ "JobID": self.id(), "Namespace": "default", "Summary": groups })
    }

    pub(super) fn allocations(&self) -> Vec<Value> {
        TASKS.into_iter().filter_map(|task| self.allocation(task)).collect()
    }

    pub(super) fn evaluation(&self) -> Value {
        let mut failed = Map::new();
        for task in TASKS.into_iter().filter(|task| self.has_no_peer(*task)) {
            let verdicts = self.ranking(task).verdicts;
            let mut reasons = BTreeMap::<String, u32>::new();
            verdicts
                .iter()
                .for_each(|verdict| *reasons.entry(verdict.rule.clone()).or_default() += 1);
            failed.insert(
                self.names_of(task).0,
                json!({ "NodesEvaluated": verdicts.len(), "ConstraintFiltered": reasons }),
            );
        }
        json!({ "ID": self.evaluation_id(), "JobID": self.id(), "Status": "complete", "TriggeredBy": "job-register", "FailedTGAllocs": failed })
    }

    /// Returns a blocked evaluation if a task has no eligible peer. Without one, `nomad job status` does not explain the
    /// placement failure.
    pub(super) fn blocked_evaluations(&self) -> Value {
        let mut evaluation = self.evaluation();
        evaluation["Status"] = "blocked".into();
        Value::from_iter(TASKS.into_iter().any(|task| self.has_no_peer(task)).then_some(evaluation))
    }

    fn id(&self) -> &str {
        &self.job.record.name.0
    }

    fn add_state(&self, job: &mut Value) {
        let status = match self.client_status() {
            _ if self.job.phase == JobPhase::Paused => "pending",
            "complete" | "failed" => "dead",
            other => other,
        };
        let submitted_at = self.job.record.newest_spec().map_or(0, |(_, entry)| nanoseconds(&entry.at));
        let state = json!({
            "ID": self.id(), "Name": self.id(), "Namespace": "default", "Type": "service", "Priority": 50, "Status": status,
            "Datacenters": self.job.spec.as_ref().map(|spec| &spec.datacenters), "Stop": self.job.phase == JobPhase::Stopped, "Stable": false,
            "Version": self.version().saturating_sub(1), "JobModifyIndex": self.version(), "SubmitTime": submitted_at,
        });
        if let (Some(job), Value::Object(state)) = (job.as_object_mut(), state) {
            for (key, value) in state {
                job.entry(key).or_insert(value);
            }
        }
    }

    /// Maps the job's phase to a Nomad allocation status. A job that waits for an operator counts as failed, and a stalled one as
    /// pending, so that neither looks healthy.
    fn client_status(&self) -> &'static str {
        match self.job.phase {
            JobPhase::Unplaced | JobPhase::Starting | JobPhase::Stalled => "pending",
            JobPhase::Copying | JobPhase::Streaming => "running",
            JobPhase::Paused if self.job.fatal_error().is_some() => "failed",
            JobPhase::Failed | JobPhase::Held => "failed",
            JobPhase::Paused | JobPhase::Stopped | JobPhase::Done => "complete",
        }
    }

    fn allocation(&self, task: Task) -> Option<Value> {
        let peer = self.peer_of(task)?;
        let (group, name) = self.names_of(task);
        let since = &self.job.record.claim.as_ref()?.at;
        let member = self.job.roster.iter().find(|member| member.id == *peer);
        let status = match self.client_status() {
            "pending" | "running" if !member.is_some_and(Member::is_live) => "lost",
            status => status,
        };
        // Use DTLE's two stage names, because users' scripts search for them.
        let stage = match self.job.phase {
            JobPhase::Copying => "job_stage_full",
            JobPhase::Streaming => "job_stage_incr",
            other => other.as_str(),
        };
        let event = json!({ "Type": "Driver", "Time": nanoseconds(since), "DisplayMessage": stage, "DriverMessage": stage });
        let state = if ["pending", "running"].contains(&status) {
            status
        } else {
            "dead"
        };
        Some(json!({
            "ID": uuid_of(format!("{} of {} on {peer}", task.as_str(), self.job.record.job_id()).as_bytes()),
            "Name": format!("{}.{group}[0]", self.id()), "JobID": self.id(), "JobVersion": self.version().saturating_sub(1), "TaskGroup": group,
            "NodeID": node_id(peer), "NodeName": member.map(|member| &member.name),
            "DesiredStatus": if self.job.desired() == Desired::Run { "run" } else { "stop" }, "ClientStatus": status,
            "CreateTime": nanoseconds(since), "ModifyTime": nanoseconds(since),
            "TaskStates": { name: { "State": state, "Failed": status == "failed", "Events": [event] } },
        }))
    }

    fn peer_of(&self, task: Task) -> Option<&NodeId> {
        let claim = self.job.record.claim.as_ref()?;
        claim.peer_of(task)
    }

    fn ranking(&self, task: Task) -> Ranking {
        self.job
            .placed()
            .map(|placed| if task == Task::Sink { placed.sink } else { placed.source })
            .unwrap_or_default()
    }

    fn has_no_peer(&self, task: Task) -> bool {
        self.client_status() == "pending" && self.ranking(task).eligible.is_empty()
    }

    /// Returns the names of a task's group and of the task.
    fn names_of(&self, task: Task) -> (String, String) {
        let groups = self
            .job
            .spec
            .as_ref()
            .and_then(|spec| spec.imported.as_ref()?["TaskGroups"].as_array());
        let found = groups.into_iter().flatten().find_map(|group| {
            let mut names = group["Tasks"].as_array()?.iter().filter_map(|task| task["Name"].as_str());
            Some((group["Name"].as_str()?, names.find(|name| dtle::side_of(name) == Some(task))?))
        });
        let (group, name) = found.unwrap_or(if task == Task::Sink {
            ("dest", "dest")
        } else {
            ("src", "src")
        });
        (group.to_owned(), name.to_owned())
    }
}

fn node(member: &Member) -> Value {
    let mut attributes = member.attributes.clone();
    attributes.extend([
        ("driver.dtle".to_owned(), "1".to_owned()),
        ("driver.dtle.version".to_owned(), format!("peer-{}", member.version)),
    ]);
    json!({
        "ID": node_id(&member.id), "Name": member.name, "Datacenter": member.datacenter, "NodeClass": member.class, "Version": member.version,
        "Address": member.peer_addr.rsplit_once(':').map(|(host, _)| host), "Status": if member.is_live() { "ready" } else { "down" },
        "Drain": member.is_draining, "SchedulingEligibility": if member.is_draining { "ineligible" } else { "eligible" },
        "Attributes": attributes, "Meta": member.meta, "Drivers": { "dtle": { "Detected": true, "Healthy": member.is_live() } },
        "Resources": no_resources(), "Reserved": no_resources(), "NodeResources": {}, "ReservedResources": {},
    })
}

/// Returns a node ID in UUID form, because Nomad users abbreviate an ID to its first eight characters.
fn node_id(id: &NodeId) -> String {
    uuid_of(id.0.as_bytes())
}

fn no_resources() -> Value {
    json!({ "CPU": 0, "MemoryMB": 0, "DiskMB": 0 })
}

fn nanoseconds(rfc3339: &str) -> u64 {
    wall_time::parse_rfc3339(rfc3339).unwrap_or(0).saturating_mul(1_000_000)
}
