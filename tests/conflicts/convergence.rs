//! Two sites that change the same rows at once end with equal rows, under every policy that decides.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use mysql_async::prelude::Queryable;

use crate::support::cluster::TestCluster;
use crate::support::random::Random;
use crate::support::servers::Server;
use crate::support::wait::until;

const JOBS: [&str; 2] = ["0-1", "1-0"];

/// Starts both jobs; they pause at a conflict.
fn pair(sites: &TestCluster) {
    for (from, start) in [(0, "snapshot"), (1, "now")] {
        let sink = format!(
            "loop = \"guard\"\nreverse_job = \"{}\"\nnewest_column = \"stamp\"",
            JOBS[1 - from]
        );
        sites.start_job_from(&sites.site_job_file_with((from, &format!("start = \"{start}\"")), (1 - from, &sink), ""));
    }
}

fn set_policies(sites: &TestCluster, policies: [&str; 2]) {
    for (job, policy) in [(JOBS[1], "pause"), (JOBS[0], policies[0]), (JOBS[1], policies[1])] {
        sites.cli(&["set", job, &format!("sink.on_conflict={policy}")]);
    }
}

/// Writes on both sites, so that neither knows of the other's changes.
fn write_concurrently(sites: &TestCluster, first: &[&str], second: &[&str]) {
    JOBS.iter().for_each(|job| drop(sites.cli(&["stop", job, "--fence"])));
    sites.on_site(0, first);
    sites.on_site(1, second);
    JOBS.iter().for_each(|job| drop(sites.cli(&["resume", job])));
}

fn conflicts(sites: &TestCluster) -> u64 {
    JOBS.iter()
        .map(|job| sites.cli(&["conflicts", job])["total"].as_u64().unwrap())
        .sum()
}

/// Four writers on each site. They move on to new keys all the time, so that no later write hides a difference, and they have so few values that a
/// row often returns to what it was.
#[derive(Default)]
struct Writers {
    commits: AtomicU64,
    is_over: AtomicBool,
}

impl Writers {
    async fn write(self: Arc<Self>, server: Server, schema: String, mut random: Random) {
        let mut conn = server.conn().await;
        while !self.is_over.load(Ordering::Relaxed) {
            let first_key = self.commits.load(Ordering::Relaxed) / 8;
            let mut statement = || {
                let (table, column) = [("stamped", "stamp"), ("t", "v")][random.below(2) as usize];
                let (key, other, value) = (first_key + random.below(3), first_key + random.below(3), random.below(3));
                match random.below(6) {
                    0 | 1 => format!("DELETE FROM {schema}.{table} WHERE id = {key}"),
                    2 => format!("UPDATE IGNORE {schema}.{table} SET id = {other} WHERE id = {key}"),
                    _ => format!("REPLACE INTO {schema}.{table} (id, {column}) VALUES ({key}, {value})"),
                }
            };
            match conn
                .query_drop(format!("BEGIN; {}; {}; COMMIT", statement(), statement()))
                .await
            {
                Ok(()) => drop(self.commits.fetch_add(1, Ordering::Relaxed)),
                Err(mysql_async::Error::Server(error)) if error.code == 1213 => {}
                Err(error) => panic!("{error}"),
            }
            tokio::time::sleep(Duration::from_millis(random.below(100))).await;
        }
    }

    fn await_commits(&self, more: u64) {
        let wanted = self.commits.load(Ordering::Relaxed) + more;
        until("the writers get on", || {
            (self.commits.load(Ordering::Relaxed) >= wanted).then_some(())
        });
    }
}

/// `newest` goes by the column in table `stamped`, and by commit times in table `t`. `CONVERGENCE_COMMITS` makes each stretch of the run longer.
#[test]
#[ignore = "needs MySQL"]
fn p3_sites_converge_under_each_policy_despite_partitions_and_kills() {
    let stretch = std::env::var("CONVERGENCE_COMMITS").map_or(40, |text| text.parse().unwrap());
    let mut sites = TestCluster::builder("converge").site_tables().peer_per_site().build();
    sites.on_site(0, &["CREATE TABLE {}.stamped (id INT PRIMARY KEY, stamp INT)"]);
    pair(&sites);
    let writers = Arc::new(Writers::default());
    for (round, policies) in [
        ["newest", "newest"],
        ["source-wins", "target-wins"],
        ["target-wins", "source-wins"],
    ]
    .into_iter()
    .enumerate()
    {
        set_policies(&sites, policies);
        for fault in ["none", "cut", "kill"] {
            let (commits_before, conflicts_before) = (writers.commits.load(Ordering::Relaxed), conflicts(&sites));
            writers.is_over.store(false, Ordering::Relaxed);
            let writer = |number: u64| {
                writers.clone().write(
                    sites.servers[number as usize % 2],
                    sites.schema.base.clone(),
                    Random(commits_before * 8 + number + 1),
                )
            };
            let running: Vec<_> = (0..8).map(|number| sites.runtime.spawn(writer(number))).collect();
            sites.set_cut(fault == "cut");
            writers.await_commits(stretch);
            sites.set_cut(false);
            if fault == "kill" {
                sites.peers.members[round % 2].restart(None);
            }
            writers.await_commits(stretch);
            writers.is_over.store(true, Ordering::Relaxed);
            running.into_iter().for_each(|writer| sites.runtime.block_on(writer).unwrap());
            sites.settle();
            let (commits, conflicts) = (
                writers.commits.load(Ordering::Relaxed) - commits_before,
                conflicts(&sites) - conflicts_before,
            );
            println!("{policies:?}, fault {fault}: {commits} transactions, {conflicts} decisions, equal");
            assert!(conflicts > 0 || fault != "cut");
        }
    }
}

#[test]
#[ignore = "needs MySQL"]
fn newest_change_wins_and_both_sites_record_the_conflict() {
    let sites = TestCluster::builder("newest").site_tables().one_peer().build();
    sites.on_site(
        0,
        &[
            "CREATE TABLE {}.stamped (id INT PRIMARY KEY, stamp INT, mail INT UNIQUE)",
            "INSERT INTO {}.t VALUES (1, 'a'), (2, 'a'), (3, 'a'), (4, 'a')",
        ],
    );
    pair(&sites);
    assert!(
        sites
            .cli(&["check", &sites.site_job_file(0, 1, "now", "")])
            .to_string()
            .contains("unique keys that may collide between sites")
    );
    write_concurrently(
        &sites,
        &[
            "UPDATE {}.t SET v = 'early' WHERE id < 4",
            "DELETE FROM {}.t WHERE id = 4",
            "INSERT INTO {}.stamped VALUES (1, 9, NULL)",
        ],
        &[
            "UPDATE {}.t SET v = 'late'",
            "DELETE FROM {}.t WHERE id = 2",
            "UPDATE {}.t SET v = 'a' WHERE id = 3",
            "INSERT INTO {}.stamped VALUES (1, 8, NULL)",
        ],
    );
    JOBS.iter()
        .for_each(|job| assert_eq!(sites.await_job_state(job, "paused")["reason"], "conflict"));
    set_policies(&sites, ["newest", "newest"]);
    assert!(
        sites
            .refusal(&["set", "0-1", "sink.on_conflict=source-wins"])
            .contains("PEER2068")
    );
    JOBS.iter().for_each(|job| drop(sites.cli(&["resume", job])));
    sites.settle();
    sites.await_rows(sites.servers[0], "1late,3a,4late");
    for (job, expected) in JOBS.into_iter().zip([r#""source-wins" 9 8"#, r#""target-wins" 8 9"#]) {
        let last = &sites.cli(&["conflicts", job])["conflicts"][0];
        assert_eq!(
            format!(
                "{} {} {}",
                last["decision"], last["after"]["stamp"], last["found"][0]["stamp"]
            ),
            expected
        );
    }

    // A transaction in several parts, with more conflicts than are kept in memory, behind a schema change.
    sites.on_site(1, &["ALTER TABLE {}.t MODIFY v MEDIUMTEXT"]);
    sites.settle();
    sites.cli(&["set", "0-1", "apply.group_bytes=64KiB"]);
    let many = |value| {
        format!(
            "INSERT INTO {{}}.t SELECT n + 10, {value} FROM JSON_TABLE(CONCAT('[0', REPEAT(',0', 119), ']'), '$[*]' COLUMNS (n FOR ORDINALITY)) j"
        )
    };
    write_concurrently(&sites, &[&many("REPEAT('x', 20000)")], &[&many("'late'")]);
    sites.settle();
    assert_eq!(sites.site_text(1, "SELECT COUNT(*) FROM {}.t WHERE v = 'late'"), "122");
    assert_eq!(
        sites.site_text(1, &format!("SELECT COUNT(*) FROM {}.conflict", sites.schema.meta)),
        "125"
    );

    write_concurrently(
        &sites,
        &["INSERT INTO {}.stamped VALUES (2, 0, 7)"],
        &["INSERT INTO {}.stamped VALUES (3, 0, 7)"],
    );
    JOBS.iter()
        .for_each(|job| assert_eq!(sites.await_job_state(job, "paused")["reason"], "conflict"));
}

#[test]
#[ignore = "needs MySQL"]
fn row_changed_under_a_collation_equal_key_is_not_overwritten() {
    let sites = TestCluster::builder("collation").site_tables().one_peer().build();
    sites.on_site(
        0,
        &[
            "ALTER TABLE {}.t MODIFY id VARCHAR(9) COLLATE utf8mb4_general_ci",
            "INSERT INTO {}.t VALUES ('bob', '')",
        ],
    );
    pair(&sites);
    set_policies(&sites, ["newest", "newest"]);
    assert!(sites.refusal(&["purge", "1-0", "--yes"]).contains("PEER2068"));
    write_concurrently(&sites, &["DELETE FROM {}.t"], &["UPDATE {}.t SET id = 'Bob'"]);
    sites.await_job_state("0-1", "paused");
    assert_eq!(sites.site_text(1, "SELECT id FROM {}.t"), "Bob");
}

#[test]
#[ignore = "needs MySQL"]
fn row_deleted_by_a_cascade_is_not_resurrected() {
    let sites = TestCluster::builder("cascaded").site_tables().one_peer().build();
    sites.on_site(
        0,
        &[
            "CREATE TABLE {}.child (id INT PRIMARY KEY, stamp INT, FOREIGN KEY (id) REFERENCES t (id) ON DELETE CASCADE)",
            "INSERT INTO {}.t VALUES (1, '')",
            "INSERT INTO {}.child VALUES (1, 0)",
        ],
    );
    pair(&sites);
    set_policies(&sites, ["source-wins", "target-wins"]);
    write_concurrently(
        &sites,
        &["UPDATE {}.child SET stamp = 2", "DELETE FROM {}.t"],
        &["UPDATE {}.child SET stamp = 1"],
    );
    until("the conflict is met", || {
        (sites.cli(&["conflicts", "1-0"])["total"] != 0).then_some(())
    });
    assert_eq!(sites.site_text(0, "SELECT COUNT(*) FROM {}.child"), "0");
}

#[test]
#[ignore = "needs MySQL"]
fn new_child_of_a_concurrently_deleted_parent_does_not_stay_on_one_site() {
    let sites = TestCluster::builder("orphaned").site_tables().one_peer().build();
    sites.on_site(
        0,
        &[
            "CREATE TABLE {}.child (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES t (id) ON DELETE CASCADE)",
            "INSERT INTO {}.t VALUES (1, ''), (2, ''), (3, ''), (4, ''), (5, '')",
        ],
    );
    pair(&sites);
    write_concurrently(
        &sites,
        &["DELETE FROM {}.t WHERE id = 1", "UPDATE {}.t SET v = 'x' WHERE id = 2"],
        &["INSERT INTO {}.child VALUES (2, 2)"],
    );
    assert_eq!(sites.settled_row_count("child"), 1);

    for (removal, attachment) in [
        ("DELETE FROM {}.t WHERE id = 3", "INSERT INTO {}.child VALUES (3, 3)"),
        (
            "DELETE FROM {}.t WHERE id = 4; INSERT INTO {}.t VALUES (4, '')",
            "INSERT INTO {}.child VALUES (4, 4)",
        ),
        (
            "DELETE FROM {}.t WHERE id = 5",
            "BEGIN; INSERT INTO {}.child VALUES (5, 5); UPDATE {}.child SET id = 6 WHERE id = 5; COMMIT",
        ),
    ] {
        write_concurrently(&sites, &[removal], &[attachment]);
        let status = sites.await_job_state("1-0", "failed");
        let fix = status["failure"]["commands"][0].as_array().unwrap();
        sites.cli(
            &fix.iter()
                .map(|word| word.as_str().unwrap())
                .chain(["--wait"])
                .collect::<Vec<_>>(),
        );
        sites.settle();
        let [first, second] = [0, 1].map(|site| sites.site_text(site, "SELECT GROUP_CONCAT(id) FROM {}.child"));
        assert_eq!(first, second);
    }
}

#[test]
#[ignore = "needs MySQL"]
fn p14_cascading_conflict_is_merged_by_hand_and_skipped() {
    let sites = TestCluster::builder("byhand").site_tables().one_peer().build();
    let rows = "INSERT INTO {}.t VALUES (1, ''); INSERT INTO {}.child VALUES (1)";
    sites.on_site(
        0,
        &[
            "CREATE TABLE {}.child (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES t (id) ON DELETE CASCADE)",
            rows,
        ],
    );
    pair(&sites);
    set_policies(&sites, ["newest", "newest"]);
    write_concurrently(&sites, &["DELETE FROM {}.t"], &["UPDATE {}.t SET v = 'x'"]);
    let failures = ["0-1", "1-0"].map(|job| (job, sites.await_job_state(job, "paused")["failure"].take()));

    for site in [0, 1] {
        sites.on_site(
            site,
            &[&format!(
                "SET sql_log_bin = 0; DELETE FROM {{}}.t; {rows}; UPDATE {{}}.t SET v = 'x'"
            )],
        );
    }
    for (job, failure) in failures {
        assert!(failure.to_string().contains("equal on both sites"), "{failure:#}");
        for step in failure["action"]["continuation"].as_array().unwrap() {
            let mut command = vec![step["verb"].as_str().unwrap(), job];
            command.extend(
                step["options"]
                    .as_array()
                    .into_iter()
                    .flatten()
                    .map(|word| word.as_str().unwrap()),
            );
            sites.cli(&command);
        }
    }
    assert_eq!(sites.settled_row_count("child"), 1);
}
