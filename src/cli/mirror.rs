//! `peer cluster mirror`: keeps the job table of a standby cluster current (docs/operations/snapshots.md#standby-clusters).
//!
//! It takes snapshots of one cluster and hands them to the other. `peer_cluster::mirror` decides what becomes of each job.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::Args;

use crate::cli::client::{Client, PeerFlags};
use crate::cli::snapshot;
use crate::commands::arguments::duration;
use crate::commands::cluster::snapshot::{RestoreSnapshot, SaveSnapshot, SnapshotAction, SnapshotCommand, SnapshotResponse};
use crate::commands::error::CommandError;
use crate::commands::inspect::jobs::Jobs;
use crate::telemetry::terminal;

/// Interval for polling the job list. Snapshots are not polled, because each one that is mirrored adds an audit entry.
const POLL: Duration = Duration::from_secs(1);
/// Interval for mirroring even if the job list is unchanged. This picks up changes that the list does not show, such as database
/// groups and skipped transactions.
const REFRESH: Duration = Duration::from_secs(300);

const HELP: &str = "\
Example: peer cluster mirror --from https://sh-1:7422 --from-token-file sh.token

Run this command against a peer of the standby cluster. Mirrored jobs stay
stopped there. To fail over, run `peer resume JOB`: the job continues from the
position saved in its target, and the primary cluster is fenced out. You need the
viewer role in the primary cluster, and the admin role in the standby cluster.
Both tokens may be limited with --jobs.";

/// Keep a standby cluster's jobs current
#[derive(Clone, Debug, Args)]
#[command(after_help = HELP)]
pub struct Mirror {
    /// A peer of the cluster that runs the jobs
    #[arg(long, value_name = "ADDRESS")]
    from: String,
    /// A file with a token for that cluster
    #[arg(long, value_name = "FILE")]
    from_token_file: Option<PathBuf>,
    /// The certificates of that cluster, as for --ca
    #[arg(long, value_name = "FILE")]
    from_ca: Option<String>,
    /// Mirror only jobs whose names begin with this prefix; may be repeated
    #[arg(long)]
    prefix: Vec<String>,
    /// Skip jobs whose names begin with this prefix; may be repeated
    #[arg(long, value_name = "PREFIX")]
    exclude: Vec<String>,
    /// Mirror when the jobs have not changed for MIN, waiting at most MAX [default MAX: 4 × MIN]
    #[arg(long, value_name = "MIN[:MAX]", value_parser = wait, default_value = "0s")]
    wait: (Duration, Duration),
    /// Mirror once and exit
    #[arg(long)]
    once: bool,
    /// Also copy the passwords that are written in jobs; needs an unlimited admin token for --from
    #[arg(long)]
    with_passwords: bool,
}

/// What is compared between two polls: name, incarnation, version and whether the job runs.
type JobList = Vec<(String, u64, u64, bool)>;

impl Mirror {
    /// Runs the mirror. Without `--once`, it returns only on an error that a retry cannot fix.
    pub(super) fn run(&self, flags: &PeerFlags, is_json: bool) -> Result<(), CommandError> {
        let standby = Client::new(flags)?;
        let origin = PeerFlags {
            address: Some(self.from.clone()),
            token_file: self.from_token_file.clone(),
            ca: self.from_ca.clone(),
            ..flags.clone()
        };
        let origin = Client::for_other_cluster(&origin)?;
        let mut printed = BTreeSet::new();
        let mut last_error = String::new();
        if self.once {
            return self.sync_once(&origin, &standby, &mut printed, is_json);
        }
        let mut mirrored: Option<(JobList, Instant)> = None;
        loop {
            let step = self.list(&origin).and_then(|list| {
                if mirrored
                    .as_ref()
                    .is_none_or(|(known, at)| *known != list || at.elapsed() >= REFRESH)
                {
                    let list = if mirrored.is_some() {
                        self.await_stable(&origin, list)?
                    } else {
                        list
                    };
                    self.sync_once(&origin, &standby, &mut printed, is_json)?;
                    mirrored = Some((list, Instant::now()));
                }
                Ok(())
            });
            match step {
                Ok(()) if !std::mem::take(&mut last_error).is_empty() => {
                    terminal::eprint_line("Both clusters are reachable again.")
                }
                Err(error) if !error.kind.is_transient() => return Err(error),
                Err(error) if last_error != error.to_string() => {
                    last_error = error.to_string();
                    terminal::eprint_line(&format!("{last_error}\nThe standby cluster keeps its jobs. Retrying."));
                }
                _ => {}
            }
            sleep(POLL);
        }
    }

    fn is_wanted(&self, job: &str) -> bool {
        let begins = |prefix: &String| job.starts_with(prefix);
        (self.prefix.is_empty() || self.prefix.iter().any(begins)) && !self.exclude.iter().any(begins)
    }

    fn list(&self, origin: &Client) -> Result<JobList, CommandError> {
        let jobs = origin.run(&Jobs)?.jobs.into_iter().filter(|job| self.is_wanted(&job.name));
        Ok(jobs
            .map(|job| (job.name, job.incarnation, job.version, job.state.has_started()))
            .collect())
    }

    /// Waits until the job list has been stable for the time given by `--wait`, and returns that list.
    fn await_stable(&self, origin: &Client, mut list: JobList) -> Result<JobList, CommandError> {
        let (quiet, longest) = self.wait;
        let began = Instant::now();
        let mut changed_at = began;
        while changed_at.elapsed() < quiet && began.elapsed() < longest {
            sleep(POLL.min(quiet));
            let now = self.list(origin)?;
            if now != list {
                (list, changed_at) = (now, Instant::now());
            }
        }
        Ok(list)
    }

    /// Mirrors one snapshot.
    /// `printed` has the lines of the previous pass, so that a job that cannot be mirrored is reported only once.
    fn sync_once(
        &self,
        origin: &Client,
        standby: &Client,
        printed: &mut BTreeSet<String>,
        is_json: bool,
    ) -> Result<(), CommandError> {
        let (_, mut snapshot) = snapshot::fetch(
            origin,
            &SaveSnapshot {
                with_passwords: self.with_passwords,
                mirror: true,
                ..SaveSnapshot::default()
            },
        )?;
        snapshot.retain_jobs(|job| self.is_wanted(&job.0));
        let action = SnapshotAction::Restore(RestoreSnapshot::to_mirror(&snapshot));
        let SnapshotResponse::Restored(view) = standby.run(&SnapshotCommand { action })? else {
            return Err(standby.not_a_peer("no list of jobs"));
        };
        let (changes, remarks) = view.mirror_lines();
        if is_json {
            terminal::print_line(&serde_json::json!(view).to_string());
        } else if self.once && changes.is_empty() {
            terminal::print_line("No job has changed.");
        } else {
            changes.iter().for_each(|line| terminal::print_line(line));
        }
        remarks.difference(printed).for_each(|line| terminal::eprint_line(line));
        *printed = remarks;
        Ok(())
    }
}

fn wait(text: &str) -> Result<(Duration, Duration), String> {
    let (least, most) = text.split_once(':').map_or((text, None), |(least, most)| (least, Some(most)));
    let least = duration(least)?;
    let most = most.map_or(Ok(least.saturating_mul(4)), duration)?;
    if least <= most {
        Ok((least, most))
    } else {
        Err("MIN is longer than MAX".to_owned())
    }
}
