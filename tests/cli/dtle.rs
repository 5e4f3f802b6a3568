//! DTLE's four walk-throughs in its own file format, driven by `curl` and by the oldest and the newest `nomad` of conda-forge.

use std::fs;
use std::net::TcpListener;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::support::cluster::TestCluster;
use crate::support::programs::{Daemon, program, tool};
use crate::support::servers::{self, Server, servers};
use crate::support::wait::until;

const NOMADS: [&str; 2] = ["1.3.14", "1.11.3"];
const PASSWORD: &str = "dtle-Pw1";
const LISTENER: [&str; 2] = ["--nomad", "127.0.0.1:0"];

fn output_of(command: &mut Command) -> (Option<i32>, String) {
    let output = command.output().unwrap();
    (
        output.status.code(),
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
    )
}

/// A cluster whose first peer, `one` in `dc1`, serves Nomad's API.
struct Nomad {
    cluster: TestCluster,
    version: &'static str,
    address: String,
}

impl Nomad {
    fn new(word: &str, version: &'static str) -> Self {
        let mut cluster = TestCluster::builder(word).tables(&["t"]).build();
        let address = format!("http://{}", cluster.peers.add("one", "dc1", &LISTENER).run_field("nomad"));
        Self {
            cluster,
            version,
            address,
        }
    }

    /// Creates an account that has never logged in, so that the server asks for the password itself.
    fn connection(&self, server: Server) -> String {
        let user = self.cluster.schema.base.clone();
        self.cluster.run(
            &server,
            &[
                &format!("CREATE USER IF NOT EXISTS {user} IDENTIFIED BY '{PASSWORD}'"),
                &format!("GRANT ALL ON *.* TO {user}"),
            ],
        );
        json!({ "Host": "127.0.0.1", "Port": server.port, "User": user, "Password": PASSWORD }).to_string()
    }

    /// Writes a job in the newer dialect. `table` has further options of the table `t`, and `group` further lines of the target's group.
    fn hcl(&self, id: &str, (source, target): (Server, Server), options: &str, table: &str, group: &str) -> String {
        let (source, target, schema) = (self.connection(source), self.connection(target), &self.cluster.schema.base);
        let text = format!(
            r#"job "{id}" {{
  datacenters = ["dc1", "dc2"]
  group "src" {{
    task "src" {{
      driver = "dtle"
      config {{
        {options}
        ReplicateDoDb = [{{ TableSchema = "{schema}", Tables = [{{ TableName = "t", {table} }}] }}]
        SrcConnectionConfig = {source}
        DestConnectionConfig = {target}
      }}
    }}
  }}
  group "dest" {{
    {group}
    task "dest" {{
      driver = "dtle"
      config {{
        DestType = "mysql"
      }}
    }}
  }}
}}
"#
        );
        self.write(&format!("{id}.hcl"), &text)
    }

    /// Writes a job in the older dialect.
    fn json(&self, id: &str, source: Server, gtid: &str) -> String {
        let [source, target] =
            [source, servers().target].map(|server| serde_json::from_str::<Value>(&self.connection(server)).unwrap());
        let group =
            |name: &str, config: Value| json!({ "Name": name, "Tasks": [{ "Name": name, "Driver": "dtle", "Config": config }] });
        let tables = json!([{ "TableSchema": self.cluster.schema.base, "Tables": [{ "TableName": "t" }] }]);
        let groups = [
            group(
                "src",
                json!({ "Gtid": gtid, "ReplicateDoDb": tables, "ConnectionConfig": source }),
            ),
            group("dest", json!({ "ConnectionConfig": target })),
        ];
        self.write(
            &format!("{id}.json"),
            &format!(
                "{:#}",
                json!({ "Job": { "ID": id, "Datacenters": ["dc1"], "TaskGroups": groups } })
            ),
        )
    }

    /// Returns a job name that no other test has in the shared target.
    fn id(&self, word: &str) -> String {
        format!("{word}-{}", self.cluster.schema.base)
    }

    fn write(&self, name: &str, text: &str) -> String {
        let path = self.cluster.peers.peer("one").log_file().with_file_name(name);
        fs::write(&path, text).unwrap();
        path.display().to_string()
    }

    fn command(&self, line: &str) -> Command {
        let mut command = program("nomad", self.version);
        command.env("NOMAD_ADDR", &self.address).args(line.split(' '));
        command
    }

    #[track_caller]
    fn expect(&self, line: &str, code: i32, words: &[&str]) -> String {
        let (found, text) = output_of(&mut self.command(line));
        assert!(
            found == Some(code) && words.iter().all(|word| text.contains(word)),
            "nomad {} {line}: {found:?}\n{text}",
            self.version
        );
        assert!(!text.contains(PASSWORD), "{text}");
        text
    }

    fn curl(&self, method: &str, path: &str, more: &[&str]) -> String {
        output_of(
            Command::new(tool(&["curl"]))
                .args(["-s", "--noproxy", "*", "-X", method, &format!("{}{path}", self.address)])
                .args(more),
        )
        .1
    }

    fn await_streaming(&self, id: &str) -> Value {
        self.cluster.await_job_state(id, "streaming")
    }
}

fn pair() -> (Server, Server) {
    (servers().source, servers().target)
}

#[test]
#[ignore = "needs Nomad"]
fn dtle_job_replicates_one_table() {
    for version in NOMADS {
        let nomad = Nomad::new("onetoone", version);
        let (cluster, id) = (&nomad.cluster, nomad.id("Demo"));
        cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a')"]);
        let bad = nomad.hcl(&id, pair(), "SetGtidNext = true", "", "");
        nomad.expect(&format!("job validate {bad}"), 1, &["SetGtidNext"]);
        nomad.expect(&format!("job run {bad}"), 1, &["SetGtidNext"]);
        nomad.expect("job status", 0, &["No running jobs"]);
        let file = nomad.hcl(&id, pair(), "ParallelWorkers = 4", "", "");
        nomad.expect(
            &format!("job validate {file}"),
            0,
            &["ParallelWorkers", "validation successful"],
        );
        nomad.expect(&format!("job plan {file}"), 255, &["use `peer plan FILE`"]);
        let certificate = servers().target.certificate();
        let first = nomad.expect(
            &format!("job run {file}"),
            0,
            &[&certificate, "ParallelWorkers", "peer explain", "complete"],
        );
        println!("{first}");
        for code in ["PEER1113", "PEER1802"] {
            assert_eq!(first.matches(code).count(), 1, "{first}");
        }
        nomad.await_streaming(&id);
        let unchanged = nomad.expect(&format!("job run {file}"), 0, &[]);
        assert!(!unchanged.contains("Warnings"), "{unchanged}");
        cluster.await_rows(servers().target, "1a");
        until("gossip has the state", || {
            nomad
                .curl("GET", &format!("/v1/job/{id}/allocations"), &[])
                .contains("job_stage_incr")
                .then_some(())
        });
        for line in [
            "job status".to_owned(),
            "status".to_owned(),
            format!("job status {id}"),
            format!("status {id}"),
        ] {
            nomad.expect(&line, 0, &[&id, "running"]);
        }
        let nodes = nomad.expect("node status", 0, &["one", "ready"]);
        nomad.expect("node status -verbose", 0, &["one"]);
        let node = &nodes.lines().nth(1).unwrap()[..8];
        nomad.expect(
            &format!("node status -verbose {node}"),
            0,
            &[
                "driver.dtle.version",
                "unique.network.ip-address",
                "cpu.totalcompute",
                "running",
            ],
        );
        nomad.expect("server members", 0, &["one", "alive"]);
        nomad.expect(&format!("job run -check-index 7 {file}"), 1, &["index is 1"]);

        // The redacted text is accepted as an update, but its password goes to no other server.
        let inspected = nomad.expect(&format!("job inspect {id}"), 0, &["ReplicateDoDb", "redacted"]);
        let post = |text: &str| {
            nomad.curl(
                "POST",
                "/v1/jobs",
                &["-d", &format!("@{}", nomad.write("inspected.json", text))],
            )
        };
        let redirected = post(&inspected.replace("127.0.0.1", "localhost"));
        assert!(redirected.contains("no password to keep"), "{redirected}");
        let updated = post(&inspected);
        assert!(updated.contains("EvalID"), "{updated}");

        // Even a purge keeps the position: a new copy would bring row 1 back.
        let forget = format!("/v1/kv/dtle/{id}?recurse");
        assert!(nomad.curl("DELETE", &forget, &[]).contains("not stopped"));
        nomad.expect(&format!("job stop {id}"), 0, &[]);
        nomad.expect(&format!("job status {id}"), 0, &["dead (stopped)"]);
        nomad.expect(&format!("job stop -purge {id}"), 0, &[]);
        assert_eq!(nomad.curl("GET", &format!("/v1/job/{id}"), &[]), "job not found");
        cluster.on_target(&["DELETE FROM {}.t"]);
        cluster.on_source(&["INSERT INTO {}.t VALUES (2, 'b')"]);
        nomad.expect(&format!("job run {file}"), 0, &[]);
        cluster.await_rows(servers().target, "2b");
        assert!(
            nomad
                .curl("DELETE", &format!("/v1/job/{id}?purge=true"), &[])
                .contains("EvalID")
        );
        assert_eq!(nomad.curl("DELETE", &forget, &[]), "true");
        nomad.expect(&format!("job run {file}"), 0, &[]);
        cluster.await_rows(servers().target, "1a,2b");
    }
}

#[test]
#[ignore = "needs Nomad"]
fn two_sources_feed_one_table_without_a_key() {
    let second = servers::start("aggregated", &[]);
    for version in NOMADS {
        let nomad = Nomad::new("aggregated", version);
        let cluster = &nomad.cluster;
        for server in [cluster.source, second, servers().target] {
            cluster.run(
                &server,
                &[
                    "CREATE DATABASE IF NOT EXISTS {}",
                    "DROP TABLE IF EXISTS {}.t",
                    "CREATE TABLE {}.t (id INT, v TEXT)",
                ],
            );
        }
        let mut files = Vec::new();
        for (word, source) in [("src1", cluster.source), ("src2", second)] {
            cluster.run(&source, &["INSERT INTO {}.t VALUES (0, 'before')"]);
            let gtid = cluster.text(&source, "SELECT @@gtid_executed");
            files.push(format!("@{}", nomad.json(&nomad.id(word), source, &gtid)));
            let answer = nomad.curl("POST", "/v1/jobs", &["-d", files.last().unwrap()]);
            assert!(
                answer.contains("EvalID") && answer.contains("merge = true") == (word == "src2"),
                "{answer}"
            );
        }
        cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a'), (3, 'c')", "DELETE FROM {}.t WHERE id = 3"]);
        cluster.run(
            &second,
            &["INSERT INTO {}.t VALUES (2, 'x')", "UPDATE {}.t SET v = 'b' WHERE id = 2"],
        );
        cluster.await_rows(servers().target, "1a,2b");
        for file in &files {
            assert!(
                nomad.curl("POST", "/v1/jobs", &["-d", file]).contains("\"JobModifyIndex\":1"),
                "the same file changes nothing"
            );
        }
        nomad.expect("job status", 0, &[&nomad.id("src1"), &nomad.id("src2")]);
        let twin = nomad.json(
            &nomad.id("twin"),
            cluster.source,
            &cluster.text(&cluster.source, "SELECT @@gtid_executed"),
        );
        assert!(
            nomad
                .curl("POST", "/v1/jobs", &["-d", &format!("@{twin}")])
                .contains("PEER1826"),
            "it would write every row twice"
        );
        // A repair by the first job must not delete the rows of the second.
        let repaired = cluster
            .peers
            .any()
            .cli(&["verify", &nomad.id("src1"), "--repair", "apply", "--json"]);
        let report = String::from_utf8_lossy(&repaired.stdout);
        assert!(report.contains("rows that the job does not own"), "{repaired:?}");
        cluster.await_rows(servers().target, "1a,2b");
    }
}

#[test]
#[ignore = "needs Nomad"]
fn one_table_is_split_between_two_targets() {
    let second = servers::start("split", &[]);
    for version in NOMADS {
        let nomad = Nomad::new("split", version);
        let cluster = &nomad.cluster;
        cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a'), (10, 'b')"]);
        for (word, target, filter) in [("low", servers().target, "id < 10"), ("high", second, "id >= 10")] {
            let file = nomad.hcl(
                &nomad.id(word),
                (cluster.source, target),
                "",
                &format!("Where = \"{filter}\""),
                "",
            );
            nomad.expect(&format!("job run {file}"), 0, &[]);
            nomad.await_streaming(&nomad.id(word));
        }
        cluster.on_source(&["INSERT INTO {}.t VALUES (9, 'c')", "UPDATE {}.t SET id = 11 WHERE id = 1"]);
        cluster.await_rows(servers().target, "9c");
        cluster.await_rows(second, "10b,11a");
    }
}

/// Returns two servers for one test, because a two-way job needs the same meta schema and GTIDs on both. Only the first has the table.
fn two_sites(nomad: &Nomad, word: &str) -> (Server, Server) {
    let sites = (
        servers::start(&format!("{word}-a"), &[]),
        servers::start(&format!("{word}-b"), &[]),
    );
    let statements = [
        "CREATE DATABASE {}",
        "CREATE TABLE {}.t (id INT PRIMARY KEY, v TEXT, KEY (v(4)))",
    ];
    nomad.cluster.run(&sites.0, &statements);
    sites
}

/// Inserts a row on each site, and waits until both sites have the rows `expected`.
fn write_on_both(cluster: &TestCluster, (a, b): (Server, Server), id: u32, expected: &str) {
    cluster.run(&a, &[&format!("INSERT INTO {{}}.t VALUES ({id}, 'a')")]);
    cluster.run(&b, &[&format!("INSERT INTO {{}}.t VALUES ({}, 'b')", id + 1)]);
    cluster.await_rows(a, expected);
    cluster.await_rows(b, expected);
}

#[test]
#[ignore = "needs MySQL"]
fn two_way_file_copies_and_then_replicates_in_both_directions() {
    let nomad = Nomad::new("twoway", NOMADS[1]);
    let cluster = &nomad.cluster;
    let (a, b) = two_sites(&nomad, "twoway");
    cluster.run(&a, &["INSERT INTO {}.t VALUES (1, 'a')"]);

    // Only the reverse job is invalid: the target has never executed these transactions.
    let options = "TwoWaySync = true\nTwoWaySyncGtid = \"3e11fa47-71ca-11e1-9e33-c80aa9429562:1-5\"";
    let file = nomad.hcl("both", (a, b), options, "", "");
    for command in ["check", "submit"] {
        cluster.assert_refused(&[command, &file], "reverse job both_dtrev");
    }
    assert_eq!(cluster.cli(&["jobs"])["jobs"], json!([]));

    // From this position, the reverse job reads everything that the copy writes.
    let position = cluster.text(&b, "SELECT @@gtid_executed");
    let options = format!("TwoWaySync = true\nTwoWaySyncGtid = \"{position}\"");
    let file = nomad.hcl("both", (a, b), &options, "", "");
    assert_eq!(cluster.cli(&["plan", &file])["reverse"]["result"], "create");
    cluster.assert_refused(&["grants", &file], "--reverse");
    let (code, waited) = output_of(&mut cluster.peers.any().command(&["submit", &file, "--wait"]));
    assert!(code == Some(0) && waited.contains("both_dtrev is streaming"), "{waited}");
    write_on_both(cluster, (a, b), 2, "1a,2a,3b");
    assert_eq!(cluster.cli(&["submit", &file])["reverse"]["result"], "unchanged");

    for job in ["both", "both_dtrev"] {
        cluster.cli(&["stop", job, "--fence"]);
    }
    cluster.run(&a, &["UPDATE {}.t SET v = 'earlier' WHERE id = 1"]);
    cluster.run(&b, &["UPDATE {}.t SET v = 'later' WHERE id = 1"]);
    for job in ["both", "both_dtrev"] {
        cluster.cli(&["resume", job]);
    }
    write_on_both(cluster, (a, b), 4, "1later,2a,3b,4a,5b");
}

#[test]
#[ignore = "needs MySQL"]
fn one_way_job_becomes_two_way_by_following_the_hints() {
    let nomad = Nomad::new("upgrade", NOMADS[1]);
    let cluster = &nomad.cluster;
    let (a, b) = two_sites(&nomad, "upgrade");
    cluster.start_job_from(&nomad.hcl("both", (a, b), "", "", ""));
    let second_file = nomad.hcl("back", (b, a), "AutoGtid = true", "", "");
    cluster.assert_refused(&["submit", &second_file], "TwoWaySync = true");

    let file = nomad.hcl("both", (a, b), "TwoWaySync = true\nTwoWaySyncGtid = \"auto\"", "", "");
    cluster.assert_refused(&["submit", &file, "--update"], "peer show both");
    let text_of = |args: &[&str]| cluster.cli(args)["text"].as_str().unwrap().to_owned();
    let settings = "loop = \"guard\"\nreverse_job = \"both_dtrev\"\non_conflict = \"newest\"";
    assert!(text_of(&["convert", &file]).contains(settings));
    assert!(text_of(&["convert", &file, "--reverse"]).contains("name = \"both_dtrev\""));
    let guarded = text_of(&["show", "both"]).replace("on_conflict = \"source-wins\"", settings);
    cluster.cli(&["submit", &nomad.write("job.toml", &guarded), "--update", "--wait"]);
    cluster.cli(&["submit", &file, "--update"]);
    nomad.await_streaming("both_dtrev");
    write_on_both(cluster, (a, b), 1, "1a,2b");
}

#[test]
#[ignore = "needs Nomad"]
fn running_the_file_again_does_not_approve_a_loss() {
    let nomad = Nomad::new("consent", NOMADS[1]);
    let cluster = &nomad.cluster;
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a')"]);
    let run = format!("job run {}", nomad.hcl("asks", pair(), "", "", ""));
    nomad.expect(&run, 0, &[]);
    nomad.await_streaming("asks");
    cluster.await_rows(servers().target, "1a");
    cluster.on_target(&["ALTER TABLE {}.t ADD own INT DEFAULT 7"]);
    cluster.on_source(&["DROP TABLE {}.t"]);
    cluster.await_job_state("asks", "failed");
    let (_, answer) = output_of(&mut nomad.command(&run));
    assert!(answer.contains("The job is not running (failed)"), "{answer}");
    assert_eq!(cluster.text(&servers().target, "SELECT own FROM {}.t"), "7");
}

#[test]
#[ignore = "needs Nomad"]
fn nomad_runs_stops_and_purges_both_directions() {
    let nomad = Nomad::new("twonomad", NOMADS[1]);
    let cluster = &nomad.cluster;
    let (a, b) = two_sites(&nomad, "twonomad");
    cluster.run(&b, &["CREATE DATABASE {}", "CREATE TABLE {}.t (id INT PRIMARY KEY, v TEXT)"]);
    let options = "TwoWaySync = true\nAutoGtid = true\nTwoWaySyncGtid = \"auto\"";
    let file = nomad.hcl("both", (a, b), options, "", "");
    nomad.expect(&format!("job run {file}"), 0, &["both_dtrev"]);
    let await_both = |state: &str| ["both", "both_dtrev"].map(|job| cluster.await_job_state(job, state));
    await_both("streaming");
    write_on_both(cluster, (a, b), 1, "1a,2b");

    let inspected = nomad.write("inspected.json", &nomad.expect("job inspect both", 0, &["TwoWaySync"]));
    nomad.expect("job stop -purge both", 0, &[]);
    await_both("stopped");
    nomad.expect("job status", 0, &["No running jobs"]);
    let resubmitted = nomad.curl("POST", "/v1/jobs", &["-d", &format!("@{inspected}")]);
    assert!(resubmitted.contains("EvalID"), "{resubmitted}");
    write_on_both(cluster, (a, b), 3, "1a,2b,3a,4b");

    nomad.expect("job stop both", 0, &[]);
    assert_eq!(nomad.curl("DELETE", "/v1/kv/dtle/both?recurse", &[]), "true");
    assert_eq!(cluster.cli(&["jobs"])["jobs"], json!([]));
}

fn fails_over_within_its_site(version: &'static str) {
    let mut nomad = Nomad::new("site", version);
    for name in ["two", "three"] {
        nomad.cluster.peers.add(name, "dc2", &[]);
    }
    nomad.cluster.peers.await_members(3);
    let id = nomad.id("site");
    let file = nomad.hcl(
        &id,
        pair(),
        "",
        "",
        "constraint {\nattribute = \"${node.datacenter}\"\nvalue = \"dc2\"\n}",
    );
    nomad.expect(&format!("job run {file}"), 0, &[]);
    for (row, expected) in [(1, "1a"), (2, "1a,2a")] {
        nomad.cluster.on_source(&[&format!("INSERT INTO {{}}.t VALUES ({row}, 'a')")]);
        let owner = until("a live peer of the site runs the sink", || {
            let status = nomad
                .cluster
                .peers
                .peer("one")
                .status(&id)
                .ok()
                .filter(|status| status["state"] == "streaming")?;
            status["sink"]["peer"]
                .as_str()
                .filter(|owner| nomad.cluster.peers.peer(owner).is_running())
                .map(str::to_owned)
        });
        assert_ne!(owner, "one");
        nomad.cluster.await_rows(servers().target, expected);
        nomad.cluster.peers.peer_mut(&owner).kill();
    }
    let explained = ["Placement Failure", "dc2", "no heartbeat"];
    until("the failure is explained", || {
        let (_, status) = output_of(&mut nomad.command(&format!("job status {id}")));
        explained.iter().all(|words| status.contains(words)).then_some(())
    });
    nomad.expect(&format!("job run {file}"), 2, &["dc2"]);
}

#[test]
#[ignore = "needs Nomad"]
fn job_fails_over_within_its_site_with_oldest_nomad() {
    fails_over_within_its_site(NOMADS[0]);
}

#[test]
#[ignore = "needs Nomad"]
fn job_fails_over_within_its_site_with_newest_nomad() {
    fails_over_within_its_site(NOMADS[1]);
}

#[test]
#[ignore = "needs Nomad"]
fn nomad_api_enforces_tokens_and_roles() {
    let nomad = Nomad::new("roles", NOMADS[1]);
    let id = nomad.id("job");
    let file = nomad.hcl(&id, pair(), "", "", "");
    nomad.cluster.cli(&["submit", &file]);
    let token = |flags: &[&str]| {
        nomad.cluster.cli(&[&["token", "add"], flags].concat())["token"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let with = |token: &str, line: &str| output_of(nomad.command(line).env("NOMAD_TOKEN", token));
    let (viewer, other) = (
        token(&["viewer", "--role", "viewer"]),
        token(&["other", "--role", "operator", "--jobs", "other*"]),
    );
    assert!(with(&viewer, "job status").1.contains(&id) && !with(&other, "job status").1.contains(&id));
    for (token, line) in [
        (&*viewer, format!("job stop {id}")),
        (&viewer, format!("job run {file}")),
        (&other, format!("job run {file}")),
        ("wrong", format!("job validate {file}")),
        ("wrong", "node status".to_owned()),
    ] {
        assert_eq!(with(token, &line).0, Some(1), "{line}");
    }
    nomad.expect(&format!("job stop {id}"), 0, &[]);
    assert!(
        nomad
            .curl(
                "DELETE",
                &format!("/v1/kv/dtle/{id}"),
                &["-H", &format!("X-Consul-Token: {viewer}")]
            )
            .contains("PEER")
    );
    assert!(
        nomad
            .curl("DELETE", &format!("/v1/kv/dtle/{id}"), &["-H", "Origin: http://evil.example"])
            .contains("PEER1057")
    );
    assert_eq!(nomad.cluster.cli(&["status", &id])["state"], "stopped");
}

#[test]
#[ignore = "needs Nomad and Consul"]
fn takeover_of_a_dtle_job_preserves_its_gtid_gaps() {
    let (source, target) = (servers::start("handed-over", &[]), servers::start("taken-over", &[]));
    let nomad = Nomad::new("takeover", NOMADS[1]);
    let (cluster, file) = (&nomad.cluster, nomad.hcl("moved", (source, target), "", "", ""));
    let ports = [(); 3]
        .map(|()| TcpListener::bind("127.0.0.1:0").unwrap())
        .map(|port| port.local_addr().unwrap().port());
    let settings = format!(
        "ports {{ http = {} server = {} serf_lan = {} serf_wan = -1 dns = -1 grpc = -1 }}",
        ports[0], ports[1], ports[2]
    );
    let _consul = Daemon(
        program("consul", "1.7.3")
            .args(["agent", "-dev", "-hcl", &settings])
            .stdout(Stdio::null())
            .spawn()
            .unwrap(),
    );
    let consul = format!("127.0.0.1:{}", ports[0]);
    for server in [source, target] {
        cluster.run(&server, &["CREATE DATABASE {}", "CREATE TABLE {}.t (id INT, v TEXT)"]);
    }
    let saved = cluster.text(&source, "SELECT @@gtid_executed");
    let (uuid, last) = (
        saved.split(':').next().unwrap(),
        saved.rsplit('-').next().unwrap().parse::<u64>().unwrap(),
    );
    (1..=4).for_each(|id| cluster.run(&source, &[&format!("INSERT INTO {{}}.t VALUES ({id}, 'a')")]));
    cluster.run(&target, &[
        "INSERT INTO {}.t VALUES (1, 'a'), (3, 'a')",
        "CREATE DATABASE dtle",
        "CREATE TABLE dtle.gtid_executed_v4 (job_name VARCHAR(64), source_uuid BINARY(16), gtid BIGINT, gtid_set LONGTEXT)",
        &format!("INSERT INTO dtle.gtid_executed_v4 VALUES ('moved', UUID_TO_BIN('{uuid}'), 0, '{0}'), ('moved', UUID_TO_BIN('{uuid}'), {1}, NULL), ('other', UUID_TO_BIN('{uuid}'), {2}, NULL)", last + 1, last + 3, last + 2),
    ]);
    let put = |key: &str| {
        until("Consul answers", || {
            program("consul", "1.7.3")
                .args(["kv", "put", "-http-addr", &consul, key, &saved])
                .output()
                .unwrap()
                .status
                .success()
                .then_some(())
        })
    };
    let convert = |flags: &[&str]| {
        let mut command = cluster
            .peers
            .any()
            .command(&["convert", &file, "--take-over", "--consul", &consul]);
        command
            .args(flags)
            .env("XDG_CONFIG_HOME", cluster.peers.any().data_dir())
            .output()
            .unwrap()
    };
    put("dtle/other/Gtid");
    assert!(String::from_utf8_lossy(&convert(&[]).stderr).contains("has not finished its copy"));
    put("dtle/moved/Gtid");
    let converted = convert(&[]);
    assert!(converted.status.success(), "{converted:?}");
    // As `convert` advises, the user adds the certificates.
    let mut text = String::from_utf8(converted.stdout).unwrap();
    for (section, server) in [("[source]\n", source), ("[sink]\n", target)] {
        text = text.replace(
            section,
            &format!("{section}certificate = \"sha256:{}\"\n", server.certificate()),
        );
    }
    cluster.cli(&["submit", &nomad.write("moved.toml", &text)]);
    cluster.await_rows(target, "1a,2a,3a,4a");
    nomad.await_streaming("moved");
    cluster.cli(&["verify", "moved"]);

    // The reverse direction of a two-way job has its own key in Consul, and its own table on the other server.
    nomad.hcl("moved", (source, target), "TwoWaySync = true", "", "");
    put("dtle/moved_dtrev/Gtid");
    cluster.run(
        &source,
        &[
            "CREATE DATABASE dtle",
            "CREATE TABLE dtle.gtid_executed_v4 (job_name VARCHAR(64), source_uuid BINARY(16), gtid BIGINT, gtid_set LONGTEXT)",
            &format!("INSERT INTO dtle.gtid_executed_v4 VALUES ('moved_dtrev', UUID_TO_BIN('{uuid}'), 9999, NULL)"),
        ],
    );
    let reverse = convert(&["--reverse"]);
    let start = format!("start = {{ gtid = \"{saved}:9999\" }}");
    assert!(String::from_utf8_lossy(&reverse.stdout).contains(&start), "{reverse:?}");
}
