//! An operator who runs a peer, and who answers every stop with the commands that the job suggests.

use std::time::Instant;

use serde_json::Value;

use crate::combinations::topology::Job;
use crate::combinations::{Failure, Outcome, variable};
use crate::support::peers::PeerGroup;
use crate::support::wait::{Pending, try_until};

/// A job that stops more often than this in one round does not converge.
const STOPS_MAX: usize = 12;

pub struct Operator {
    pub peers: PeerGroup,
    start: Instant,
    /// The steps of the seed, for the report of a failure.
    pub journal: Vec<String>,
    /// The error codes of all stops.
    pub stops: Vec<String>,
    /// The errors of this round whose commands have been run.
    pub answered: Vec<String>,
    /// Whether a job has been told in this round to resynchronize all tables, which lets a failed job skip transactions.
    pub may_have_skipped: bool,
    /// Whether any resynchronization was requested in this round. It may overtake a schema change.
    pub has_resynced: bool,
    /// The columns whose loss the operator has approved.
    pub discarded_columns: Vec<String>,
    /// A job that must not stop again.
    pub repaired_job: Option<&'static str>,
}

impl Operator {
    pub fn new() -> Self {
        let mut peers = PeerGroup::new("combinations");
        let level = variable("LOG").unwrap_or_else(|| "warn".to_owned());
        peers.add_with_env("one", "dc1", &[("PEER_LOG", &level)]);
        Self {
            peers,
            start: Instant::now(),
            journal: Vec::new(),
            stops: Vec::new(),
            answered: Vec::new(),
            may_have_skipped: false,
            has_resynced: false,
            discarded_columns: Vec::new(),
            repaired_job: None,
        }
    }

    pub fn note(&mut self, line: &str) {
        self.journal.push(format!("[{:.1?}] {line}", self.start.elapsed()));
    }

    pub fn begin_round(&mut self) {
        self.note("-- next round");
        self.answered.clear();
        self.may_have_skipped = false;
        self.has_resynced = false;
    }

    pub fn run(&mut self, arguments: &[&str]) -> Outcome {
        let line = format!("peer {}", arguments.join(" "));
        self.note(&line);
        self.has_resynced |= arguments[0] == "resync";
        self.may_have_skipped |= arguments[0] == "resync" && !arguments.contains(&"--table");
        let mut answer = self.peers.any().json(arguments);
        if answer
            .as_ref()
            .is_err_and(|output| output.contains("one resynchronization at a time"))
        {
            // The refusal advises waiting for the other job of the pair.
            let is_first = arguments[1] == Job::FIRST.name;
            self.drive(if is_first { Job::REVERSE } else { Job::FIRST }, |status| {
                status["caught_up"] == true
            })?;
            self.note(&line);
            answer = self.peers.any().json(arguments);
        }
        answer
            .map(drop)
            .map_err(|output| Failure::Refusal(format!("`{line}`: {output}")))
    }

    pub fn kill_peer(&mut self) {
        self.note("kill the peer");
        self.peers.kill_all();
    }

    pub fn start_peer(&mut self) {
        self.note("start the peer");
        self.peers.restart_all();
    }

    pub fn status(&self, job: Job) -> Outcome<Value> {
        self.peers.any().status(job.name).map_err(Failure::Refusal)
    }

    /// Waits until `is_reached` accepts the status of a running job. Resumes the job and answers its stops on the way.
    pub fn drive(&mut self, job: Job, mut is_reached: impl FnMut(&Value) -> bool) -> Outcome {
        let waited = try_until(&format!("{} reaches its goal", job.name), || {
            match self.step(job, &mut is_reached) {
                Ok(None) => Ok(Ok(())),
                Ok(Some(status)) => Err(Pending::job(&status)),
                Err(failure) => Ok(Err(failure)),
            }
        });
        waited.map_err(Failure::Hang)?
    }

    /// Does what the job's status asks for. Returns that status, or `None` if `is_reached` accepts it.
    fn step(&mut self, job: Job, is_reached: &mut impl FnMut(&Value) -> bool) -> Outcome<Option<Value>> {
        let status = self.status(job)?;
        if status["failure"].is_object() {
            self.answer(job, &status["failure"])?;
        } else if status["holds"].as_array().is_some_and(|holds| !holds.is_empty()) {
            self.run(&["resume", job.name])?;
        } else if is_reached(&status) {
            self.note(&format!("-- {} is {}", job.name, status["state"]));
            return Ok(None);
        }
        Ok(Some(status))
    }

    /// Returns the statements that `peer status` tells the operator to run on the target.
    pub fn suggested_sql(&self, job: Job) -> Vec<String> {
        let screen = String::from_utf8(self.peers.any().cli(&["status", job.name]).stdout).unwrap();
        let lines = screen.lines().take_while(|line| !line.is_empty());
        let statements = lines.filter_map(|line| {
            line.trim()
                .trim_start_matches("fix")
                .trim_start_matches(':')
                .strip_suffix("; -- on the target")
        });
        statements.map(|sql| sql.trim().to_owned()).collect()
    }

    /// Runs the commands that follow those statements.
    pub fn continue_after_sql(&mut self, job: Job) -> Outcome {
        let status = self.status(job)?;
        self.stops.push("SQL on the target".into());
        self.answered.push(status["failure"]["text"].to_string());
        if self.answered.len() >= STOPS_MAX {
            return Err(Failure::BadAdvice(status["failure"].to_string()));
        }
        for step in status["failure"]["action"]["continuation"].as_array().unwrap() {
            let mut arguments = vec![step["verb"].as_str().unwrap(), job.name];
            arguments.extend(step["options"].as_array().unwrap().iter().filter_map(Value::as_str));
            self.run(&arguments)?;
        }
        Ok(())
    }

    fn answer(&mut self, job: Job, failure: &Value) -> Outcome {
        let [code, text, fix] = ["code", "text", "fix"].map(|field| failure[field].as_str().unwrap_or_default());
        let error = format!("{}: {code} {text}; fix: {fix}", job.name);
        self.note(&format!("-- {error}"));
        let commands: Vec<Vec<String>> = serde_json::from_value(failure["commands"].clone()).unwrap_or_default();
        // These stops protect what only the target has, so no resynchronization prevents them.
        let is_protective = code == "PEER1322" || text.contains("would discard");
        if commands.is_empty() || self.repaired_job == Some(job.name) && !is_protective {
            return Err(Failure::DeadEnd(error));
        }
        if let Some((_, rest)) = text.split_once("would discard column `") {
            self.discarded_columns.extend(rest.split('`').next().map(str::to_owned));
        }
        let is_purge = commands.iter().any(|arguments| arguments[0] == "purge");
        if is_purge || self.answered.contains(&error) || self.answered.len() == STOPS_MAX {
            return Err(Failure::BadAdvice(error));
        }
        for arguments in &commands {
            let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
            self.run(&arguments)
                .map_err(|refusal| Failure::BadAdvice(format!("{refusal}, after {error}")))?;
        }
        self.stops.push(code.to_owned());
        self.answered.push(error);
        Ok(())
    }
}
