//! A site with a MySQL replica: as a database group that jobs read and write, and inside a ring.

use std::time::Instant;

use crate::support::cluster::TestCluster;
use crate::support::servers::RestoreWritable;
use crate::support::servers::{self, Role, Server, servers};
use crate::support::wait::until;

/// Sites 0 and 1, and a read-only replica of site 0 as number 2, which ends with them.
struct WithReplica(TestCluster);

impl WithReplica {
    fn new(word: &str) -> Self {
        let replica = servers::start_as(Role::Source, word, &[]);
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let earlier = format!(
                "SET GLOBAL gtid_purged = '+{}'",
                servers().source.executed().await.subtract(&replica.executed().await)
            );
            replica.run(&[&earlier, "SET GLOBAL super_read_only = ON"]).await;
        });
        let sites = TestCluster::builder(word)
            .site_tables()
            .extra_server(replica)
            .one_peer()
            .build();
        sites.replicate(replica, sites.servers[0]);
        Self(sites)
    }
}

impl Drop for WithReplica {
    fn drop(&mut self) {
        self.0.servers[2].kill();
        self.0.on_site(0, &["SET GLOBAL read_only = OFF"]);
    }
}

#[test]
#[ignore = "needs MySQL"]
fn p3_jobs_follow_a_database_group_to_its_new_primary() {
    let _restore = RestoreWritable;
    let sites = &WithReplica::new("group").0;
    let [first, other, second] = [0, 1, 2].map(|site| sites.servers[site]);
    sites.on_site(
        1,
        &[
            "CREATE DATABASE IF NOT EXISTS {}",
            "CREATE TABLE {}.marks (id INT PRIMARY KEY, v TEXT)",
        ],
    );
    sites.on_site(0, &["DROP TABLE {}.marks"]);
    let files = [(0, 1, "t"), (1, 0, "marks")].map(|(from, to, table)| {
        let file = sites.site_job_file_with((from, ""), (to, ""), &format!("table = \"{table}\""));
        sites.use_root_login(&file);
        std::fs::write(
            &file,
            std::fs::read_to_string(&file)
                .unwrap()
                .replace(&format!("\"127.0.0.1\"\nport = {}", first.port), "\"group:db\""),
        )
        .unwrap();
        file
    });
    assert!(sites.refusal(&["submit", &files[0]]).contains("PEER2070"));
    let member = |name, server: Server| format!("{name}=127.0.0.1:{}", server.port);
    sites.cli(&[
        "group",
        "set",
        "db",
        "--members",
        &[member("m1", first), member("m2", second), member("wrong", other)].join(","),
        "--primary",
        "m1",
    ]);
    files.iter().for_each(|file| sites.start_job_from(file));

    // A job that names the primary by its address is known to use the same server.
    let direct = sites.site_job_file_with((0, ""), (1, ""), "table = \"bag\"");
    sites.use_root_login(&direct);
    std::fs::write(
        &direct,
        std::fs::read_to_string(&direct).unwrap().replace("\"0-1\"", "\"direct\""),
    )
    .unwrap();
    sites.start_job_from(&direct);
    assert!(
        sites
            .refusal(&["switch", "direct", "--check"])
            .contains("job 0-1 has the same source and target")
    );

    let refusal = |member| sites.refusal(&["group", "switch", "db", member]);
    assert!(refusal("m2").contains("m1 still accepts writes"));
    sites.on_site(2, &["STOP REPLICA"]);
    sites.on_site(0, &["INSERT INTO {}.t VALUES (1, 'a')", "SET GLOBAL super_read_only = ON"]);
    assert!(refusal("m2").contains("m2 lacks") && refusal("wrong").contains("wrong lacks"));
    sites.replicate(second, first);
    assert!(refusal("m2").contains("is a replica of"));
    assert!(sites.refusal(&["group", "remove", "db"]).contains("uses it"));
    sites.on_site(
        2,
        &[
            "STOP REPLICA",
            "SET GLOBAL read_only = OFF",
            "INSERT INTO {}.t VALUES (2, 'b')",
        ],
    );
    sites.on_site(1, &["INSERT INTO {}.marks VALUES (1, 'c')"]);

    let began = Instant::now();
    sites.cli(&["group", "switch", "db", "m2"]);
    let arrived =
        || sites.site_text(1, "SELECT GROUP_CONCAT(v ORDER BY id) FROM {}.t") + &sites.site_text(2, "SELECT v FROM {}.marks");
    until("rows flow both ways through the new primary", || {
        (arrived() == "a,bc").then_some(())
    });
    println!("rows flowed {} ms after the command began", began.elapsed().as_millis());
}

#[test]
#[ignore = "needs MySQL"]
fn p1_keyless_rows_are_not_repeated_on_a_new_primary_with_an_older_position() {
    let _restore = RestoreWritable;
    let sites = &WithReplica::new("stale").0;
    let [first, _, second] = [0, 1, 2].map(|site| sites.servers[site]);
    sites.on_site(0, &["DROP TABLE {}.bag"]);
    sites.on_site(1, &["CREATE DATABASE IF NOT EXISTS {}", "CREATE TABLE {}.bag (n INT)"]);
    let members = format!("m1=127.0.0.1:{},m2=127.0.0.1:{}", first.port, second.port);
    sites.cli(&["group", "set", "db", "--members", &members, "--primary", "m1"]);
    let file = sites.site_job_file_with((1, ""), (0, ""), "table = \"bag\"");
    sites.use_root_login(&file);
    let text = std::fs::read_to_string(&file).unwrap();
    let address = format!("\"127.0.0.1\"\nport = {}", first.port);
    std::fs::write(&file, text.replace(&address, "\"group:db\"")).unwrap();
    sites.start_job_from(&file);
    sites.replicate(second, first);

    sites.on_site(
        2,
        &["STOP REPLICA", "CHANGE REPLICATION FILTER REPLICATE_IGNORE_DB = ({}_meta)"],
    );
    sites.on_site(1, &["INSERT INTO {}.bag VALUES (1)"]);
    let count = |site| sites.site_text(site, "SELECT COUNT(*) FROM {}.bag");
    until("the row arrives", || (count(0) == "1").then_some(()));
    sites.on_site(0, &["SET GLOBAL super_read_only = ON"]);
    sites.replicate(second, first);
    sites.on_site(2, &["STOP REPLICA", "RESET REPLICA ALL", "SET GLOBAL read_only = OFF"]);
    sites.cli(&["group", "switch", "db", "m2"]);
    TestCluster::await_job(sites.peers.any(), "1-0", "the job fails", |status| {
        assert_eq!(count(2), "1");
        status["state"] == "failed" && status["errors"][0]["code"] == "PEER1324"
    });
}

#[test]
#[ignore = "needs MySQL"]
fn p1_loop_guard_works_through_a_native_replica() {
    let _restore = RestoreWritable;
    let sites = &WithReplica::new("native").0;
    for (from, to, start) in [(2, 1, "snapshot"), (1, 0, "now")] {
        let file = sites.site_job_file(from, to, start, "");
        sites.use_root_login(&file);
        sites.start_job_from(&file);
    }
    for (site, statement) in [
        (0, "INSERT INTO {}.bag VALUES (0, 'one')"),
        (1, "INSERT INTO {}.bag VALUES (1, 'one')"),
        (1, "ALTER TABLE {}.t ADD n INT"),
        (0, "ALTER TABLE {}.t ADD m INT"),
        (1, "INSERT INTO {}.marks VALUES (1, '')"),
    ] {
        sites.on_site(site, &[statement]);
        sites.await_site_equal(&sites.servers[1]);
    }
    assert_eq!(sites.site_text(0, "SELECT COUNT(*) FROM {}.bag"), "2");
}
