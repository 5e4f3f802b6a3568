//! Sources and targets other than MySQL 8 with GTIDs (docs/reference/servers.md). `crash_recovery.rs` has the kill test of each.

use mysql_async::prelude::Queryable;
use serde_json::Value;

use crate::support::cluster::TestCluster;
use crate::support::compare::schema_difference;
use crate::support::peers::PeerGroup;
use crate::support::process_list::awaits_semisync_ack;
use crate::support::servers::{self, Dialect, servers};
use crate::support::wait::{has_applied, until};
use crate::support::{accounts, guard};

/// One peer between two private servers, and a source with the table `t (id INT PRIMARY KEY, v TEXT)`.
fn cluster_for_pair(source: &str, target: &str) -> TestCluster {
    cluster_with_source_flags(source, &[], target)
}

fn cluster_with_source_flags(source: &str, flags: &[&str], target: &str) -> TestCluster {
    servers::use_pair_with((source, flags), target);
    TestCluster::builder("flavors").tables(&["t"]).one_peer().build()
}

/// Writes the file of a job that takes the whole schema.
fn schema_file(cluster: &TestCluster, edits: &[(&str, &str)]) -> String {
    cluster.edited_file(&[&[("table = \"t\"\n", "")], edits].concat())
}

fn stream(cluster: &TestCluster) {
    cluster.cli(&["submit", &schema_file(cluster, &[])]);
    await_applied(cluster);
}

fn await_applied(cluster: &TestCluster) -> Value {
    let executed = cluster.runtime.block_on(cluster.source.executed());
    cluster.await_status("the job has applied everything", |status| {
        assert!(status["failure"].is_null(), "{status:#}");
        status["state"] == "streaming" && has_applied(status, &executed)
    })
}

/// Both the tests' own comparison and `peer verify` must find no difference.
#[track_caller]
fn assert_equal(cluster: &TestCluster) {
    await_applied(cluster);
    let difference = schema_difference(&cluster.source, &servers().target, &cluster.schema.base);
    assert_eq!(cluster.runtime.block_on(difference), None);
    cluster.job_command("verify");
}

#[track_caller]
fn assert_mentions(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "`{part}` is missing in {text}");
    }
}

fn target_text(cluster: &TestCluster, sql: &str) -> String {
    cluster.text(&servers().target, sql)
}

const MARIADB_TABLE: &str = "CREATE TABLE {}.orders (id UUID PRIMARY KEY DEFAULT uuid(), client INET6, host INET4 DEFAULT '10.0.0.1', \
    details JSON, note TEXT DEFAULT 'none', made DATE DEFAULT curdate(), total DECIMAL(8,2) CHECK (total >= 0), \
    twice DECIMAL(9,2) AS (total * 2) PERSISTENT, `rank` INT, name VARCHAR(20) COLLATE utf8mb4_uca1400_ai_ci, KEY (name)) CHARSET utf8mb4";

fn insert_orders(rows: u32) -> String {
    format!(
        "INSERT INTO {{}}.orders (client, details, total, name) SELECT CONCAT('2001:db8::', HEX(seq)), \
         JSON_OBJECT('n', seq, 'z', 1.50), seq, CONCAT('né 😀', seq) FROM mysql.seq_1_to_{rows}"
    )
}

/// docs/guides/tutorials.md, "From MariaDB to MySQL".
#[test]
#[ignore = "needs MariaDB"]
fn mariadb_migrates_to_mysql() {
    let cluster = cluster_with_source_flags("mariadb-11", &["--log-bin-compress", "--log-bin-compress-min-len=10"], "8.4");
    cluster.on_source(&[
        MARIADB_TABLE,
        &insert_orders(300),
        "CREATE TABLE {}.items (id UUID PRIMARY KEY, FOREIGN KEY (id) REFERENCES {}.orders (id) ON DELETE CASCADE)",
        "INSERT INTO {}.items SELECT id FROM {}.orders",
        "CREATE TABLE {}.prices (id INT PRIMARY KEY, v INT) WITH SYSTEM VERSIONING",
        "CREATE TABLE {}.packed (id INT PRIMARY KEY, v TEXT COMPRESSED)",
        "CREATE TABLE {}.thai (id INT PRIMARY KEY, v CHAR(9) CHARSET utf8mb4 COLLATE utf8mb4_thai_520_w2)",
    ]);
    let file = schema_file(&cluster, &[("start = ", "snapshot = { chunk_rows = 40 }\nstart = ")]);
    for (table, reason) in [
        ("packed", "COMPRESSED"),
        ("prices", "system-versioned"),
        ("thai", "utf8mb4_thai_520_w2"),
    ] {
        assert_mentions(&cluster.refusal(&["check", &file]), &[table, reason]);
        cluster.on_source(&[&format!("DROP TABLE {{}}.{table}")]);
    }
    cluster.cli(&["submit", &file]);
    assert_equal(&cluster);
    cluster.on_source(&[
        &insert_orders(20),
        "UPDATE {}.orders SET details = JSON_SET(details, '$.paid', TRUE), host = '10.9.0.0' WHERE total < 50",
        "DELETE FROM {}.orders WHERE total > 280",
        "ALTER TABLE {}.orders ADD COLUMN IF NOT EXISTS note TEXT, ADD COLUMN IF NOT EXISTS token UUID, DROP COLUMN IF EXISTS gone",
        "CREATE OR REPLACE TABLE {}.t (id INT PRIMARY KEY, v JSON, lead INT, owner UUID REFERENCES {}.orders (id) ON DELETE CASCADE)",
        "CREATE INDEX IF NOT EXISTS by_total ON {}.orders (total)",
        "UPDATE {}.orders SET token = uuid()",
        "INSERT INTO {}.t SELECT total, '[1]', 1, id FROM {}.orders WHERE total BETWEEN 100 AND 110",
        "DELETE FROM {}.orders WHERE total = 105",
    ]);
    assert_equal(&cluster);
    let (key, of_one) = ("FROM {}.orders WHERE total = 100", "CONCAT_WS(' ', id, client, host)");
    assert_eq!(
        target_text(
            &cluster,
            &format!("SELECT CONCAT_WS(' ', BIN_TO_UUID(id), INET6_NTOA(client), INET6_NTOA(host)) {key}")
        ),
        cluster.text(&cluster.source, &format!("SELECT {of_one} {key}"))
    );
    cluster.on_target(&["UPDATE {}.orders SET client = INET6_ATON('::1') WHERE total = 100"]);
    assert_mentions(&cluster.refusal(&["verify", "flavors"]), &["client"]);
    cluster.on_source(&["UPDATE {}.orders SET client = '::1' WHERE total = 100"]);
    accounts::run_printed_grants(
        &cluster.cli(&["grants", "flavors", "--switch"]),
        [cluster.source, servers().target],
    );
    assert_mentions(
        &cluster.refusal(&["switch", "flavors", "--no-failback"]),
        &["--wait-for-quiet"],
    );
    cluster.cli(&["switch", "flavors", "--no-failback", "--wait-for-quiet"]);
    cluster.on_target(&["INSERT INTO {}.orders (total) VALUES (999)"]);
    let defaults = "SELECT CONCAT_WS(' ', LENGTH(id), INET6_NTOA(host), note, made IS NOT NULL) FROM {}.orders WHERE total = 999";
    assert_eq!(target_text(&cluster, defaults), "16 10.0.0.1 none 1");
}

#[test]
#[ignore = "needs MariaDB"]
fn mariadb_keeps_its_own_types_and_several_domains() {
    let mut cluster = cluster_with_source_flags("mariadb-10.11", &["--binlog-alter-two-phase"], "mariadb-11");
    cluster.on_source(&[
        MARIADB_TABLE,
        &insert_orders(50),
        "CREATE TABLE {}.hashed (id INT PRIMARY KEY, v TEXT, UNIQUE (v))",
    ]);
    stream(&cluster);
    for round in 1..=2 {
        cluster.on_source(&[
            &format!("SET gtid_domain_id = {round}, server_id = {round}"),
            &insert_orders(5),
            &format!("INSERT INTO {{}}.hashed (id, v) VALUES ({round}, 'text {round}')"),
            "UPDATE {}.hashed SET v = CONCAT(v, '!')",
            &format!("ALTER TABLE {{}}.orders ADD c{round} INT DEFAULT 4, ALGORITHM = COPY"),
            &format!("SET gtid_domain_id = 0, gtid_seq_no = {round}000"),
            "DELETE FROM {}.orders LIMIT 3",
        ]);
        cluster.peers.restart_all();
        assert_equal(&cluster);
    }
    cluster.purge_source_logs();
    cluster.on_source(&["FLUSH BINARY LOGS DELETE_DOMAIN_ID = (1)"]);
    cluster.purge_source_logs();
    cluster.peers.restart_all();
    cluster.on_source(&[&insert_orders(5)]);
    assert_equal(&cluster);
    assert_mentions(
        &target_text(
            &cluster,
            "SELECT GROUP_CONCAT(data_type) FROM information_schema.columns WHERE table_schema = '{}'",
        ),
        &["uuid"],
    );
    cluster.on_target(&["UPDATE {}.orders SET note = 'changed' LIMIT 1"]);
    assert_mentions(&cluster.refusal(&["verify", "flavors"]), &["changed"]);
    cluster.peers.any().cli(&["verify", "flavors", "--repair", "apply"]);
    assert_equal(&cluster);
}

/// The job stops between two transactions of server 1, with a later, empty one of that server in its position.
#[test]
#[ignore = "needs MariaDB"]
fn mariadb_resumes_a_multi_server_domain_and_refuses_reused_gtids() {
    let cluster = cluster_for_pair("mariadb-11", "8.4");
    let write = |server_id: u32, sql: &str| cluster.on_source(&[&format!("SET server_id = {server_id}"), sql]);
    cluster.on_source(&["CREATE DATABASE other", "CREATE TABLE other.t (id INT)"]);
    stream(&cluster);
    cluster.job_command("pause");
    cluster.on_target(&["INSERT INTO {}.t VALUES (2, 'conflict')"]);
    write(1, "INSERT INTO {}.t VALUES (1, 'a')");
    write(2, "INSERT INTO {}.t VALUES (2, 'a')");
    write(1, "INSERT INTO other.t VALUES (1)");
    cluster.job_command("resume");
    cluster.await_status("the conflict stops the job", |status| !status["failure"].is_null());
    cluster.on_target(&["DELETE FROM {}.t WHERE id = 2"]);
    write(2, "INSERT INTO {}.t VALUES (3, 'a')");
    cluster.job_command("resume");
    cluster.await_rows(servers().target, "1a,2a,3a");

    cluster.on_source(&[
        "CREATE OR REPLACE DATABASE {}",
        "CREATE TABLE {}.t (id INT PRIMARY KEY, v CHAR(5))",
    ]);
    let paused = cluster.await_status("the job notices that its schema was dropped", |status| {
        !status["failure"].is_null()
            || target_text(
                &cluster,
                "SELECT MAX(data_type) FROM information_schema.columns WHERE table_schema = '{}' AND column_name = 'v'",
            ) == "char"
    });
    assert!(paused["failure"].is_null(), "{paused:#}");

    cluster.job_command("pause");
    cluster.on_source(&["SET server_id = 1, gtid_seq_no = 1", "INSERT INTO other.t VALUES (2)"]);
    write(1, "INSERT INTO {}.t VALUES (4, 'a')");
    cluster.job_command("resume");
    cluster.await_rows(servers().target, "4a");
    cluster.job_command("pause");
    cluster.on_source(&["SET server_id = 1, gtid_seq_no = 2", "INSERT INTO {}.t VALUES (5, 'a')"]);
    write(1, "INSERT INTO {}.t VALUES (6, 'a')");
    cluster.job_command("resume");
    assert_mentions(&cluster.await_state("failed").to_string(), &["0-1-2", "gtid_strict_mode"]);
}

/// The copy removes each changed row from the rows that it has read, by their bytes.
#[test]
#[ignore = "needs MariaDB"]
fn table_without_a_key_is_copied_under_continuous_writes() {
    let cluster = cluster_for_pair("mariadb-11", "8.4");
    cluster.on_source(&["CREATE TABLE {}.bag (n INT)", "INSERT INTO {}.bag VALUES (0)"]);
    let (source, update) = (cluster.source, cluster.expand("UPDATE {}.bag SET n = n + 1; DO SLEEP(0.001)"));
    let writing = cluster.runtime.spawn(async move {
        let mut conn = source.conn().await;
        while conn.query_drop(&update).await.is_ok() {}
    });
    cluster.cli(&["submit", &schema_file(&cluster, &[])]);
    cluster.await_state("streaming");
    writing.abort();
    cluster.await_same_schema();
}

#[test]
#[ignore = "needs MySQL"]
fn start_from_before_gtids_were_enabled_skips_nothing() {
    let cluster = cluster_for_pair("8.4-nogtid", "8.4");
    let (file, offset) = cluster.runtime.block_on(cluster.source.log_end());
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a')", "SET GLOBAL enforce_gtid_consistency = ON"]);
    for mode in ["OFF_PERMISSIVE", "ON_PERMISSIVE", "ON"] {
        cluster.on_source(&[&format!("SET GLOBAL gtid_mode = {mode}")]);
    }
    cluster.cli(&[
        "submit",
        &schema_file(
            &cluster,
            &[("\"snapshot\"", &format!("{{ file = \"{file}\", position = {offset} }}"))],
        ),
    ]);
    assert_mentions(&cluster.await_state("failed").to_string(), &["ON_PERMISSIVE"]);
    cluster.on_source(&["SET GLOBAL gtid_mode = ON_PERMISSIVE"]);
    cluster.job_command("restart");
    cluster.await_state("streaming");
    cluster.await_rows(servers().target, "1a");
}

#[test]
#[ignore = "needs MySQL"]
fn mysql_5_7_keeps_json_types_collations_and_newly_reserved_names() {
    let cluster = cluster_for_pair("5.7", "8.4");
    let insert = |id: u32| {
        format!(
            "INSERT INTO {{}}.docs VALUES ({id}, JSON_OBJECT('d', 1e0, 'i', 1, 'n', 1.50, 'at', NOW(), 'b', x'00ff', 'l', JSON_ARRAY(2e0, 2)), 'ß')"
        )
    };
    cluster.on_source(&[
        "CREATE TABLE {}.docs (id INT PRIMARY KEY, j JSON, v CHAR(5) CHARSET utf8mb4)",
        &insert(1),
    ]);
    stream(&cluster);
    cluster.on_source(&[
        &insert(2),
        "CREATE TABLE {}.later (id INT PRIMARY KEY, rank INT CHECK (rank > 5), v CHAR(5)) CHARSET utf8mb4",
        "INSERT INTO {}.later VALUES (1, 1, 'x')",
        "CREATE TABLE {}.child (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES {}.later (id))",
    ]);
    // The statement is logged with its error: it drops the first table, and fails at the second.
    let drop = cluster.expand("DROP TABLE {}.t, {}.later");
    cluster
        .runtime
        .block_on(async { cluster.source.conn().await.query_drop(drop).await.unwrap_err() });
    cluster.await_same_schema();
    assert_equal(&cluster);
    let collations = "SELECT GROUP_CONCAT(DISTINCT collation_name) FROM information_schema.columns WHERE table_schema = '{}'";
    assert_eq!(target_text(&cluster, collations), "utf8mb4_general_ci");
    let types = "SELECT GROUP_CONCAT(DISTINCT JSON_TYPE(j->'$.d'), JSON_TYPE(j->'$.n'), JSON_TYPE(j->'$.at'), JSON_TYPE(j->'$.l[0]')) FROM {}.docs";
    assert_eq!(target_text(&cluster, types), "DOUBLEDECIMALDATETIMEDOUBLE");
    cluster.on_target(&["UPDATE {}.docs SET j = JSON_SET(j, '$.d', 1.5) WHERE id = 2"]);
    assert_mentions(&cluster.refusal(&["verify", "flavors"]), &["docs"]);
}

#[test]
#[ignore = "needs MySQL"]
fn job_continues_without_a_new_copy_when_gtids_are_enabled() {
    let mut cluster = cluster_for_pair("8.4-nogtid", "8.4");
    stream(&cluster);
    // A new copy would remove it.
    cluster.on_target(&["INSERT INTO {}.t VALUES (0, 'target')"]);
    cluster.on_source(&["SET GLOBAL enforce_gtid_consistency = ON", "INSERT INTO {}.t VALUES (1, 'a')"]);
    cluster.job_command("pause");
    for (id, mode) in (2..).zip(["OFF_PERMISSIVE", "ON_PERMISSIVE", "ON"]) {
        cluster.on_source(&[
            &format!("SET GLOBAL gtid_mode = {mode}"),
            &format!("INSERT INTO {{}}.t VALUES ({id}, 'a')"),
        ]);
    }
    // The operator has not waited for the job, and the server no longer sends transactions without GTIDs.
    cluster.job_command("resume");
    assert_mentions(
        &cluster.await_state("failed").to_string(),
        &["SET GLOBAL gtid_mode = ON_PERMISSIVE"],
    );
    cluster.on_source(&["SET GLOBAL gtid_mode = ON_PERMISSIVE"]);
    cluster.job_command("restart");
    cluster.await_rows(servers().target, "0target,1a,2a,3a,4a");
    cluster.on_source(&["SET GLOBAL gtid_mode = ON"]);
    cluster.peers.restart_all();
    cluster.on_source(&["CREATE TABLE {}.later SELECT 1 AS id", "INSERT INTO {}.t VALUES (5, 'b')"]);
    cluster.await_rows(servers().target, "0target,1a,2a,3a,4a,5b");
    cluster.on_target(&["DELETE FROM {}.t WHERE id = 0"]);
    cluster.job_command("verify");
}

/// The commit is in the binary log, and waits there for a replica's acknowledgement. The stream drops its row, which the copy has yet
/// to reach, so the copy must wait until the row is visible.
fn assert_copy_waits_for_commit(source: &str, plugin: &str) {
    let cluster = cluster_with_source_flags(source, &["--sync-binlog=1"], source);
    cluster.on_source(&[
        plugin,
        "SET GLOBAL rpl_semi_sync_master_wait_point = 'AFTER_SYNC', GLOBAL rpl_semi_sync_master_timeout = 600000",
        "INSERT INTO {}.t VALUES (1, 'a')",
    ]);
    let file = schema_file(&cluster, &[]);
    cluster.cli(&["check", &file]);
    cluster.runtime.block_on(cluster.source.log_queries());
    cluster.on_source(&["SET GLOBAL rpl_semi_sync_master_enabled = ON"]);
    let (server, insert) = (cluster.source, cluster.expand("INSERT INTO {}.t VALUES (2, 'held')"));
    let held = cluster.runtime.spawn(async move { server.run(&[&insert]).await });
    until("the commit waits", || {
        (cluster.runtime.block_on(server.sessions(awaits_semisync_ack)).len() == 1).then_some(())
    });
    cluster.cli(&["submit", &file]);
    // The job polls one of these status variables for as long as a logged commit is invisible.
    cluster
        .runtime
        .block_on(server.await_queries("^SHOW.*STATUS.*(Ongoing|snapshot)", 200));
    assert_ne!(cluster.status()["state"], "streaming");
    cluster.on_source(&["SET GLOBAL rpl_semi_sync_master_enabled = OFF"]);
    cluster.runtime.block_on(held).unwrap();
    assert_equal(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn copy_waits_for_a_logged_commit_without_gtids() {
    assert_copy_waits_for_commit(
        "5.7-nogtid",
        "INSTALL PLUGIN rpl_semi_sync_master SONAME 'semisync_master.so'",
    );
}

#[test]
#[ignore = "needs MariaDB"]
fn copy_waits_for_a_logged_commit_on_mariadb() {
    assert_copy_waits_for_commit("mariadb-10.11", "DO 0");
}

/// Waits until the source's clock shows another second, and returns that time in RFC 3339 format.
fn await_next_second(cluster: &TestCluster) -> String {
    let now = || cluster.text(&cluster.source, "SELECT DATE_FORMAT(UTC_TIMESTAMP(), '%Y-%m-%dT%H:%i:%sZ')");
    let start = now();
    until("the next second", || Some(now()).filter(|time| *time != start))
}

/// Prepared transactions leave holes in the position, a skip names one transaction, and a start names a time.
fn assert_commands_accept_positions(source: &str) {
    let mut cluster = cluster_for_pair(source, source);
    cluster.on_source(&[
        "INSERT INTO {}.t VALUES (1, 'backup')",
        "FLUSH BINARY LOGS",
        "INSERT INTO {}.t VALUES (2, 'backup')",
    ]);
    let time = await_next_second(&cluster);
    cluster.on_source(&["INSERT INTO {}.t VALUES (3, 'a')", "FLUSH BINARY LOGS"]);
    let starting_at = |time: &str| schema_file(&cluster, &[("\"snapshot\"", &format!("{{ time = \"{time}\" }}"))]);
    assert_mentions(
        &cluster.refusal(&["check", &starting_at("2001-01-01T00:00:00Z")]),
        &["2001-01-01"],
    );
    cluster.cli(&["submit", &starting_at(&time)]);
    cluster.await_state("streaming");
    cluster.await_rows(servers().target, "3a");

    let prepare = |name: &str, id: u32| {
        cluster.on_source(&[&format!(
            "XA START '{name}'; INSERT INTO {{}}.t VALUES ({id}, 'xa'); XA END '{name}'; XA PREPARE '{name}'"
        )]);
    };
    prepare("kept", 4);
    prepare("undone", 5);
    cluster.on_source(&["FLUSH BINARY LOGS", "INSERT INTO {}.t VALUES (6, 'a')"]);
    cluster.await_rows(servers().target, "3a,6a");
    cluster.peers.restart_all();
    cluster.on_source(&["INSERT INTO {}.t VALUES (7, 'a')", "XA COMMIT 'kept'", "XA ROLLBACK 'undone'"]);
    cluster.await_rows(servers().target, "3a,4xa,6a,7a");

    cluster.on_source(&["UPDATE {}.t SET v = 'lost' WHERE id = 1", "INSERT INTO {}.t VALUES (8, 'a')"]);
    let failed = cluster.await_status("the missing row stops the job", |status| !status["failure"].is_null());
    cluster.cli(&[
        "skip",
        "flavors",
        failed["failure"]["gtid"].as_str().unwrap(),
        "--reason",
        "the backup has it",
    ]);
    cluster.peers.any().cli(&["resume", "flavors"]);
    cluster.on_source(&["FLUSH BINARY LOGS"]);
    cluster.cli(&[
        "wait",
        "flavors",
        "--gtid",
        &cluster.runtime.block_on(cluster.source.executed()).to_string(),
    ]);
    assert_eq!(
        target_text(&cluster, "SELECT GROUP_CONCAT(id ORDER BY id) FROM {}.t"),
        "3,4,6,7,8"
    );

    // These servers log whole seconds, so a history that is replaced within one second has the same times.
    await_next_second(&cluster);
    // The new history grows past the job's position.
    cluster.job_command("pause");
    let is_mysql_8 = cluster.runtime.block_on(cluster.source.dialect()) == Dialect::MySql;
    cluster.on_source(&[if is_mysql_8 {
        "RESET BINARY LOGS AND GTIDS"
    } else {
        "RESET MASTER"
    }]);
    for id in 100..140 {
        cluster.on_source(&[
            &format!("INSERT INTO {{}}.t VALUES ({id}, 'other history')"),
            "FLUSH BINARY LOGS",
        ]);
    }
    cluster.job_command("resume");
    cluster.await_state("failed");
    cluster.await_rows(servers().target, "3a,4xa,6a,7a,8a");
}

#[test]
#[ignore = "needs MySQL"]
fn every_command_accepts_a_file_position() {
    assert_commands_accept_positions("8.4-nogtid");
}

#[test]
#[ignore = "needs MariaDB"]
fn every_command_accepts_a_mariadb_position() {
    assert_commands_accept_positions("mariadb-11");
}

#[test]
#[ignore = "needs MySQL"]
fn every_command_accepts_a_mysql_5_7_gtid_set() {
    assert_commands_accept_positions("5.7");
}

#[test]
#[ignore = "needs MariaDB"]
fn unsupported_feature_is_named_in_the_error() {
    let cluster = cluster_for_pair("8.4-nogtid", "mariadb-10.11");
    let check = |edits: &[(&str, &str)]| cluster.refusal(&["check", &schema_file(&cluster, edits)]);
    assert_mentions(&check(&[("meta_schema", "loop = \"guard\"\nmeta_schema")]), &["GTID"]);
}

/// A local server with the directory, the procedures and the heartbeat table of Amazon RDS, and an account that needs a certificate.
#[test]
#[ignore = "needs MySQL"]
fn job_runs_under_amazon_rds_restrictions() {
    let basedir = guard::folder().join("rdsdbbin/mysql");
    std::fs::create_dir_all(&basedir).unwrap();
    let mut cluster = cluster_with_source_flags("8.0-nogtid", &[&format!("--basedir={}", basedir.display())], "8.4");
    let file = schema_file(&cluster, &[]);
    accounts::grant_for_job_file(&[&file]);
    cluster.on_source(&[
        "CREATE TABLE mysql.rds_configuration SELECT 'binlog retention hours' AS name, CAST(NULL AS CHAR(9)) AS value, '' AS description",
        "CREATE TABLE mysql.rds_heartbeat2 (id INT PRIMARY KEY, value BIGINT)",
        "CREATE PROCEDURE mysql.rds_show_configuration() SELECT * FROM mysql.rds_configuration",
        "CREATE PROCEDURE mysql.rds_set_configuration(n TEXT, v INT) UPDATE mysql.rds_configuration SET value = v",
        "SET GLOBAL binlog_format = MIXED",
    ]);
    let grants = cluster.cli(&["grants", &file]);
    let mut statements = grants["source"]["statements"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(|grant| grant["sql"].as_str());
    cluster.on_source(&[statements.find(|sql| sql.contains("rds_show_configuration")).unwrap()]);
    let refusal = cluster.refusal(&["check", &file]);
    assert_mentions(&refusal, &["binlog_format to ROW in the DB parameter group of Amazon RDS"]);
    let (of_source, _) = refusal.split_once("\"side\":\"target\"").unwrap();
    assert!(!of_source.contains("SET PERSIST"), "{of_source}");
    let call = refusal
        .find("CALL mysql.rds_set_configuration")
        .unwrap_or_else(|| panic!("{refusal}"));
    cluster.on_source(&[
        "SET GLOBAL binlog_format = ROW",
        refusal[call..].split_inclusive(')').next().unwrap(),
    ]);

    cluster.on_source(&[&format!("ALTER USER {} REQUIRE X509", accounts::SOURCE)]);
    cluster.refusal(&["check", &file]);
    let (folder, port) = (cluster.source.data_folder(), cluster.source.port);
    cluster.peers = PeerGroup::new("certificate");
    cluster.peers.add_with_env(
        "one",
        "dc1",
        &[
            ("PEER_SECRET_RDS", accounts::PASSWORD),
            ("PEER_SECRET_RDS_FOR", &format!("127.0.0.1:{port}")),
            (
                "PEER_SECRET_RDS_CERTIFICATE",
                &format!("sha256:{}", cluster.source.certificate()),
            ),
            (
                "PEER_SECRET_RDS_CLIENT_CERTIFICATE",
                &format!("{folder}/client-cert.pem,{folder}/client-key.pem"),
            ),
        ],
    );
    let login = format!("user = \"{}\"\npassword = {{ secret = \"rds\" }}\n", accounts::SOURCE);
    let text = accounts::with_login(&std::fs::read_to_string(&file).unwrap(), accounts::SOURCE, &login);
    std::fs::write(&file, text).unwrap();
    cluster.cli(&["submit", &file]);
    await_applied(&cluster);
    cluster.on_source(&[
        "SET binlog_format = STATEMENT",
        "INSERT INTO mysql.rds_heartbeat2(id, value) values (1,1700000000000) ON DUPLICATE KEY UPDATE value = 1700000000000",
    ]);
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a')"]);
    assert_equal(&cluster);
}
