//! `peer` as a contestant: one peer next to each server, a job per schema.

use std::collections::BTreeMap;
use std::path::PathBuf;

use mysql_async::prelude::Queryable;
use serde_json::Value;

use crate::Options;
use crate::harness::run;
use crate::report::{BASELINE, UNDER_TEST};
use crate::support::emulated_link::{Bottleneck, EmulatedLink, Line};
use crate::support::guard;
use crate::support::peers::{PeerGroup, TestPeer, binary_under_test, unused_address};
use crate::support::servers::servers;
use crate::support::wait::until;

/// One build of `peer`, with a peer in the source's site and one in the target's.
pub struct Build {
    name: &'static str,
    cluster: PeerGroup,
    is_zstd: bool,
    /// The line between the two peers; `None` if they reach each other directly.
    line: Option<EmulatedLink>,
}

/// The baseline, if there is one, and the build under test.
pub fn binaries(options: &Options) -> impl Iterator<Item = (&'static str, PathBuf)> {
    let baseline = options.baseline.clone().map(|binary| (BASELINE, binary));
    baseline.into_iter().chain([(UNDER_TEST, binary_under_test())])
}

pub fn builds(options: &Options) -> Vec<Build> {
    let start = |(name, binary)| Build::start(name, binary, options, None);
    binaries(options).map(start).collect()
}

/// The contestants in the order of this run. They take turns in going first, so that a machine that drifts favours none.
pub fn rotated<T>(contestants: &[T], run: usize) -> impl Iterator<Item = &T> {
    contestants.iter().cycle().skip(run).take(contestants.len())
}

impl Build {
    pub fn start(name: &'static str, binary: PathBuf, options: &Options, line: Option<Line>) -> Self {
        let mut cluster = PeerGroup::from_binary(name, binary);
        let [source, sink] = [unused_address(), unused_address()];
        let line = line.map(|line| EmulatedLink::between(sink, source, line));
        let advertised = line.as_ref().map_or([source, sink], |line| [line.front, line.back]);
        let ([source, sink], [front, back]) = ([source, sink].map(|at| at.to_string()), advertised.map(|at| at.to_string()));
        cluster.add("near-source", "one", &["--listen", &source, "--advertise", &front]);
        cluster.add(
            "near-target",
            "two",
            &["--listen", &sink, "--advertise", &back, "--seed", &front],
        );
        cluster.await_members(2);
        let is_zstd = options.is_zstd;
        Self {
            name,
            cluster,
            is_zstd,
            line,
        }
    }

    pub fn line(&self) -> &Bottleneck {
        self.line.as_ref().expect("the peers have a line").bottleneck()
    }

    pub fn name(&self) -> &'static str {
        self.name
    }

    pub fn pids(&self) -> Vec<u32> {
        self.cluster.members.iter().map(TestPeer::pid).collect()
    }

    pub fn peak_mib(&self) -> u64 {
        self.cluster.members.iter().map(TestPeer::peak_mib).max().unwrap_or(0)
    }

    /// Where its jobs keep their progress on the target. The tables there may differ between versions.
    pub fn meta_schema(&self) -> String {
        format!("bench_meta_{}", self.name)
    }

    /// Gives the peer in the source's site a key for hash masks.
    pub fn set_mask_key(&self, secret: &str) {
        let peer = self.cluster.peer("near-source");
        peer.set_secret(secret, servers().source, "mask", "0123456789abcdef");
    }

    /// Runs a command that must succeed.
    pub fn ask(&self, args: &[&str]) -> Value {
        let answer = self.cluster.any().json(args);
        answer.unwrap_or_else(|error| panic!("{} {}: {error}", self.name, args.join(" ")))
    }

    /// Writes job.toml of a schema and returns its path; `start` is `now` or `snapshot`. Without TLS to the servers, as the replica is by default.
    pub fn job_file(&self, name: &str, schema: &str, start: &str) -> String {
        self.job_file_through(servers().target.port, name, schema, start, "")
    }

    /// The same with another port of the target, and with `more` sections.
    pub fn job_file_through(&self, port: u16, name: &str, schema: &str, start: &str, more: &str) -> String {
        let end = |section: &str, port: u16, site: &str, more: &str| {
            format!(
                "[{section}]\nkind = \"mysql\"\nhost = \"127.0.0.1\"\nport = {port}\nuser = \"root\"\npassword = \"\"\ntls = \"disabled\"\n{more}\n\
                 [[{section}.constraint]]\nattribute = \"${{node.datacenter}}\"\nvalue = \"{site}\"\n\n"
            )
        };
        let source = end("source", servers().source.port, "one", &format!("start = \"{start}\""));
        let meta = format!("meta_schema = \"{}\"", self.meta_schema());
        let sink = end("sink", port, "two", &meta);
        let link = if self.is_zstd {
            "[link]\ncompression = \"zstd\"\n"
        } else {
            ""
        };
        let text = format!("name = \"{name}\"\n{source}[[tables]]\nschema = \"{schema}\"\n\n{sink}{link}{more}");
        let path = guard::folder().join(format!("{}-{name}.toml", self.name));
        std::fs::write(&path, text).expect("the job file can be written");
        path.display().to_string()
    }
}

/// The jobs of one workload in one build.
pub struct Jobs<'a> {
    build: &'a Build,
    names: Vec<String>,
    /// How far each job was on the target when `mark` was called.
    marks: BTreeMap<String, String>,
}

impl<'a> Jobs<'a> {
    /// Submits a job per schema from where the source is now, and waits until they follow.
    pub fn submit(build: &'a Build, word: &str, schemas: &[String]) -> Self {
        let name = |at| format!("{}-{at}", word.to_ascii_lowercase());
        let names: Vec<String> = (0..schemas.len()).map(name).collect();
        for (name, schema) in names.iter().zip(schemas) {
            build.ask(&["submit", &build.job_file(name, schema, "now")]);
        }
        let marks = BTreeMap::new();
        let jobs = Self { build, names, marks };
        jobs.await_state("streaming");
        jobs
    }

    pub fn build(&self) -> &Build {
        self.build
    }

    fn await_state(&self, state: &str) {
        for name in &self.names {
            until(&format!("{name} is {state}"), || {
                (self.build.cluster.any().json(&["status", name]).ok()?["state"] == state).then_some(())
            });
        }
    }

    pub fn stop(&self) {
        for name in &self.names {
            self.build.ask(&["stop", name]);
        }
        self.await_state("stopped");
    }

    /// The clock runs: one command per job.
    pub fn resume(&self) {
        for name in &self.names {
            self.build.ask(&["resume", name]);
        }
    }

    pub fn purge(&self) {
        for name in &self.names {
            self.build.ask(&["purge", name, "--yes", "--target"]);
        }
    }

    /// Remembers how far each job is on the target.
    pub async fn mark(&mut self) {
        let query = format!("SELECT job, gtid_set FROM {}.progress", self.build.meta_schema());
        let rows: Vec<(String, String)> = servers().target.conn().await.query(query).await.unwrap();
        self.marks = rows.into_iter().collect();
    }

    /// Sets the stopped jobs back to their marks, so that they apply the backlog again.
    pub async fn rewind(&self) {
        let (mut conn, meta) = (servers().target.conn().await, self.build.meta_schema());
        for name in &self.names {
            let executed = &self.marks[name];
            let statement = format!("UPDATE {meta}.progress SET gtid_set = '{executed}' WHERE job = '{name}'");
            run(&mut conn, &statement).await;
        }
    }

    /// Bytes that went over the link so far.
    pub fn wire_bytes(&self) -> u64 {
        let of = |name: &String| self.build.ask(&["status", name])["totals"]["bytes_wire"].as_u64();
        self.names.iter().filter_map(of).sum()
    }
}
