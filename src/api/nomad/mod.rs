//! Implements the parts of Nomad's and Consul's HTTP APIs that DTLE users rely on. They are served on a separate listener
//! (docs/guides/dtle.md#the-nomad-command).
//!
//! Callers, tokens and roles are those of `api::http`. Each change is an ordinary command, so it is checked and audited like any other.

mod views;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::{Query, Request, State};
use axum::http::{HeaderValue, Method, StatusCode, Uri, header};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json, Router};
use peer_cluster::access::Role;
use peer_cluster::job_table::{HoldKind, JobRecord};
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::ids::JobName;
use peer_replication::job::JobSpec;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::actors::handle::PeerHandle;
use crate::actors::request_work;
use crate::api::connection::ListenSocket;
use crate::api::http::{self, HttpState, RequestPermit};
use crate::api::local_callers::LocalCallers;
use crate::api::nomad::views::{NomadJob, NomadView};
use crate::commands::arguments::{JobText, job_name, note_lines};
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::CommandError;
use crate::commands::job::check;
use crate::commands::job::holds::{Restart, Resume, Stop};
use crate::commands::job::purge::Purge;
use crate::commands::job::submit::{Submit, SubmitResult, SubmitView};
use crate::commands::job_change::live_job;
use crate::commands::text::WIDTH_DEFAULT;
use crate::commands::{Command, CommandResponse, RequestContext};
use crate::dtle::REVERSE_SUFFIX;

const VALIDATE_PATH: &str = "/v1/validate/job";

/// Serves until `stop` is cancelled.
///
/// # Errors
/// The listener failed.
pub(crate) async fn serve(
    listen_socket: ListenSocket,
    callers: LocalCallers,
    peer: PeerHandle,
    stop: CancellationToken,
) -> io::Result<()> {
    let runner = Arc::new(peer.clone());
    let handler = move |State(served), Extension(context), Extension(slot), method: Method, uri: Uri, body: Bytes| async move {
        let query = Query::try_from_uri(&uri).map(|Query(query)| query).unwrap_or_default();
        let call = NomadCall {
            served,
            peer,
            context,
            slot,
            query,
            body,
        };
        match call.answer(&method, uri.path()).await {
            Ok(Some(answer)) => Json(answer).into_response(),
            Ok(None) => (StatusCode::NOT_FOUND, not_found_text(uri.path())).into_response(),
            Err(error) => http::error_response(&error),
        }
    };
    let routes = |served: HttpState| {
        served
            .guard(Router::new().fallback(handler), Router::new())
            .layer(from_fn(translate))
    };
    http::serve_routes(listen_socket, callers, runner, stop, routes).await
}

/// Distinguishes a missing job from a call that is not supported.
fn not_found_text(path: &str) -> &'static str {
    let segments: Vec<_> = path.trim_matches('/').split('/').collect();
    match segments[..] {
        ["v1", "job", _] | ["v1", "job", _, "allocations" | "evaluations" | "summary" | "deployment"] => "job not found",
        ["v1", "job", _, "plan"] => "peer does not support `nomad job plan`; use `peer plan FILE`, which accepts the same file",
        _ => {
            "not found; peer supports only `nomad job validate`, `run`, `status`, `inspect` and `stop`, `nomad node status` and \
             `nomad server members`. For other tasks, see `peer help`"
        }
    }
}

/// Reads a token from Nomad's or Consul's header, and returns errors as plain text.
async fn translate(mut request: Request, next: Next) -> Response {
    let token = ["x-nomad-token", "x-consul-token"]
        .into_iter()
        .find_map(|name| request.headers().get(name).filter(|token| !token.is_empty()));
    if let Some(bearer) = token.and_then(|token| HeaderValue::from_bytes(&[b"Bearer ", token.as_bytes()].concat()).ok()) {
        request.headers_mut().insert(header::AUTHORIZATION, bearer);
    }
    let is_validation = request.uri().path() == VALIDATE_PATH;
    let response = next.run(request).await;
    match response.extensions().get::<CommandError>().map(ToString::to_string) {
        None => response,
        // Return validation errors with status 200. On an error status, `nomad job validate` would fall back to validating the
        // file locally, and report success.
        Some(text) if is_validation => Json(json!({ "DriverConfigValidated": true, "Error": text })).into_response(),
        Some(text) => (response.status(), text).into_response(),
    }
}

struct NomadCall {
    served: HttpState,
    peer: PeerHandle,
    context: RequestContext,
    slot: RequestPermit,
    query: BTreeMap<String, String>,
    body: Bytes,
}

impl NomadCall {
    /// Handles one request. Returns `None` if there is no such path or object.
    async fn answer(&self, method: &Method, path: &str) -> Result<Option<Value>, CommandError> {
        Access::read(Role::Viewer, AccessScope::Jobs).check(&self.context.caller)?;
        let segments: Vec<_> = path
            .strip_prefix("/v1/")
            .unwrap_or_default()
            .trim_end_matches('/')
            .split('/')
            .collect();
        let prefix = self.query.get("prefix").map_or("", String::as_str);
        let view = NomadView::new(&self.peer, &self.context.caller);
        Ok(match (method.as_str(), &segments[..]) {
            ("PUT" | "POST", ["jobs"]) => Some(self.register(&view).await?),
            ("PUT" | "POST", ["validate", "job"]) => Some(self.validate().await?),
            ("PUT" | "POST", ["search"]) => Some(view.search(self.json()["Prefix"].as_str().unwrap_or_default())),
            ("DELETE", ["job", id]) => Some(self.deregister(&view, id).await?),
            ("DELETE", ["kv", "dtle", name]) => Some(self.forget_position(name).await?),
            ("GET", ["jobs"]) => Some(view.jobs(prefix).map(|job| job.list_entry()).collect()),
            ("GET", ["job", id]) => view.job(id).map(|job| job.definition()),
            ("GET", ["job", id, "allocations"]) => view.job(id).map(|job| job.allocations().into()),
            ("GET", ["job", id, "evaluations"]) => view.job(id).map(|job| job.blocked_evaluations()),
            ("GET", ["job", id, "summary"]) => view.job(id).map(|job| job.summary()),
            ("GET", ["job", id, "deployment"]) => view.job(id).map(|_| Value::Null),
            ("GET", ["evaluation", id]) => view
                .jobs("")
                .find(|job| job.evaluation_id() == *id)
                .map(|job| job.evaluation()),
            ("GET", ["evaluation", _, "allocations"]) => Some(json!([])),
            ("GET", ["nodes"]) => Some(view.nodes(prefix).collect()),
            ("GET", ["node", id]) => view.nodes(id).next(),
            ("GET", ["node", id, "allocations"]) => Some(view.allocations_on(id)),
            ("GET", ["client", "stats"]) => Some(json!({ "Memory": {}, "CPU": [] })),
            ("GET", ["client", "allocation", _, "stats"]) => {
                Some(json!({ "ResourceUsage": { "MemoryStats": {}, "CpuStats": {} } }))
            }
            ("GET", ["agent", "members"]) => Some(view.members()),
            ("GET", ["status", "leader"]) => Some(view.own_address().into()),
            _ => None,
        })
    }

    /// Creates or updates a job, and starts it again if it was stopped or has failed.
    async fn register(&self, view: &NomadView) -> Result<Value, CommandError> {
        let file = self.job_text()?;
        let request = self.json();
        Access::write(Role::Operator, AccessScope::Text).check(&self.context.caller)?;
        let known = file
            .any_job_name()
            .await
            .and_then(|name| view.job(&name.0))
            .map(|job| job.version());
        let expected = (request["EnforceIndex"] == true).then(|| request["JobModifyIndex"].as_u64().unwrap_or(0));
        if let Some(expected) = expected.filter(|expected| *expected != known.unwrap_or(0)) {
            // Keep this wording, because the `nomad` command matches on it.
            let what = format!(
                "(Enforcing job modify index {expected}: the job's index is {})",
                known.unwrap_or(0)
            );
            return Err(CommandError::exists(Diagnostic::new(
                ErrorCode::JobVersionChanged,
                what,
                "",
                "",
                "",
            )));
        }
        let submit = Submit {
            file,
            update: true,
            expect_version: expected.and(known),
            // DTLE accepts a job before its tables exist, and Nomad's clients cannot pass this option.
            allow_missing: true,
            ..Submit::default()
        };
        let CommandResponse::Submit(submitted) = self.run(Command::Submit(submit)).await? else {
            unreachable!("a command has its own answer")
        };
        let record = live_job(&self.peer, &JobName(submitted.name.clone()))?;
        let mut warnings = self.start(&submitted).await?;
        if let Some(reverse) = &submitted.reverse {
            warnings.push_str(&self.start(reverse).await?);
        }
        Ok(json!({
            "EvalID": NomadJob::evaluation_id_of(&record),
            "EvalCreateIndex": submitted.version,
            "JobModifyIndex": submitted.version,
            "Warnings": warnings,
            "Index": submitted.version,
            "LastContact": 0,
            "KnownLeader": false,
        }))
    }

    /// Starts a submitted job again if it was stopped or has failed, unless it waits for consent. Returns the warnings to show.
    async fn start(&self, submitted: &SubmitView) -> Result<String, CommandError> {
        let name = JobName(submitted.name.clone());
        let record = live_job(&self.peer, &name)?;
        let lifts = |kind: HoldKind| record.consent_request().is_none() && record.holds.values().any(|hold| hold.kind == kind);
        if lifts(HoldKind::Stop) {
            self.run(Command::Resume(Resume::new(name.clone()))).await?;
        }
        if lifts(HoldKind::Failed) {
            self.run(Command::Restart(Restart::new(name.clone()))).await?;
        }
        // DTLE users run the same file again to resume a job, and have seen its warnings before.
        let mut warnings = match submitted.result {
            SubmitResult::Unchanged => String::new(),
            SubmitResult::Accepted | SubmitResult::Updated => check::digest(&submitted.warnings, WIDTH_DEFAULT),
        };
        if let Some(hold) = live_job(&self.peer, &name)?.holds.values().next() {
            warnings.push_str(&format!(
                "The job is not running ({}). See `peer status {name}`.\n",
                hold.kind.as_str()
            ));
        }
        Ok(warnings)
    }

    /// Returns the jobs that DTLE treats as one: `job`, and the reverse job of its `TwoWaySync` if there is one.
    ///
    /// # Errors
    /// The caller may not change all of them.
    fn both_directions(&self, job: &JobName) -> Result<Vec<Arc<JobRecord>>, CommandError> {
        let reverse = live_job(&self.peer, &JobName(format!("{job}{REVERSE_SUFFIX}"))).ok();
        let is_reverse = |spec: JobSpec| spec.has_loop_guard() && spec.imported.is_some();
        let reverse = reverse.filter(|record| record.job_spec().is_some_and(is_reverse));
        let records: Vec<_> = live_job(&self.peer, job).into_iter().chain(reverse).collect();
        for record in &records {
            Access::write(Role::Operator, AccessScope::Job(&record.name)).check(&self.context.caller)?;
        }
        Ok(records)
    }

    /// Validates only the job file and does not connect to any database, as in Nomad.
    async fn validate(&self) -> Result<Value, CommandError> {
        let _admitted = request_work::admit_job_file(&self.context.caller).await;
        let notes = self.job_text()?.parse().await?.notes;
        Ok(json!({ "DriverConfigValidated": true, "Error": "", "Warnings": check::lines(&note_lines(notes), WIDTH_DEFAULT) }))
    }

    /// Stops a job. Even `nomad job stop -purge` only hides the job and keeps its position, because DTLE users pause a job by
    /// deleting it and submitting it again.
    async fn deregister(&self, view: &NomadView, id: &str) -> Result<Value, CommandError> {
        let job = job_name(id)?;
        Access::write(Role::Operator, AccessScope::Job(&job)).check(&self.context.caller)?;
        let hide = self.query.get("purge").is_some_and(|purge| purge == "true");
        for record in self.both_directions(&job)? {
            if view.job(&record.name.0).is_some() {
                let job = record.name.clone();
                self.run(Command::Stop(Stop { job, hide, fence: false })).await?;
            }
        }
        Ok(json!({ "EvalID": "", "EvalCreateIndex": 0, "JobModifyIndex": 0 }))
    }

    /// Purges a stopped job, including its position. DTLE users do this by deleting the job's key in Consul. Unlike Consul's
    /// prefix match, the whole name must match, so deleting `job1` does not also delete `job10`.
    async fn forget_position(&self, name: &str) -> Result<Value, CommandError> {
        let table = self.peer.jobs().view();
        let living = || {
            table
                .records()
                .filter(|record| record.is_alive() && self.context.caller.covers(&record.name))
        };
        let has_dtle_name = |record: &&Arc<JobRecord>| {
            record
                .newest_spec()
                .is_some_and(|(_, entry)| entry.spec["imported"]["Name"] == name)
        };
        let Some(record) = living()
            .find(|record| record.name.0 == name)
            .or_else(|| living().find(has_dtle_name))
        else {
            return Ok(true.into());
        };
        let records = self.both_directions(&record.name)?;
        let is_stopped = |record: &JobRecord| record.holds.values().any(|hold| hold.kind == HoldKind::Stop);
        if let Some(record) = records.iter().find(|record| !is_stopped(record)) {
            let fix = format!("stop it first: nomad job stop {}", record.name);
            return Err(CommandError::exists(Diagnostic::new(
                ErrorCode::JobExists,
                format!("job {}", record.name),
                "the job is not stopped, so its saved position is still needed",
                "",
                fix,
            )));
        }
        for record in records {
            let purge = Purge {
                job: record.name.clone(),
                yes: true,
                target: false,
            };
            self.run(Command::Purge(purge)).await?;
        }
        Ok(true.into())
    }

    async fn run(&self, command: Command) -> Result<CommandResponse, CommandError> {
        self.served.run(self.context.clone(), self.slot.clone(), command).await
    }

    fn job_text(&self) -> Result<JobText, CommandError> {
        let text = String::from_utf8(self.body.to_vec())
            .ok()
            .filter(|text| text.trim_start().starts_with('{'));
        let not_json = || {
            CommandError::usage(
                "request",
                "a body that is not JSON",
                "a Nomad job in JSON",
                "submit HCL with `nomad job run`, and TOML with `peer submit`",
            )
        };
        text.map(JobText::from_text).ok_or_else(not_json)
    }

    fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }
}
