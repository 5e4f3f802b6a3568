//! The peers of a release are killed, the source is written to, and this build starts on their data. It is killed at each step of
//! the upgrade. Everything that they stored must then still work.

use std::collections::BTreeMap;
use std::fs;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use peer_replication::stream::TransactionSet;
use serde_json::{Value, json};

use crate::support::broker::Broker;
use crate::support::compare::difference;
use crate::support::consumer::fold;
use crate::support::peers::binary_under_test;
use crate::support::wait::{Pending, has_applied, until};
use crate::upgrade::archive::Archive;
use crate::upgrade::raw_store::logical_contents;
use crate::upgrade::released_peer::{ReleasedPeer, crash_points, printed, start_command};

#[test]
#[ignore = "needs MySQL"]
fn p25_cluster_of_8e7c427_continues() {
    cluster_continues("8e7c427");
}

#[test]
#[ignore = "needs MySQL and Kafka"]
fn p25_cluster_of_7cedaf4_continues() {
    cluster_continues("7cedaf4");
}

#[test]
#[ignore = "needs MySQL and Kafka"]
fn p25_cluster_of_66e3f37e_continues() {
    cluster_continues("66e3f37e");
}

#[test]
#[ignore = "needs MySQL and Kafka"]
fn p25_cluster_of_b841042f_continues() {
    cluster_continues("b841042f");
}

#[test]
#[ignore = "needs MySQL and Kafka"]
fn p25_cluster_of_8b387bcb_continues() {
    cluster_continues("8b387bcb");
}

#[test]
#[ignore = "needs MySQL"]
fn p25_old_source_of_a_promoted_standby_rejoins() {
    let archive = Archive::unpack("8b387bcb", "promoted");
    archive.start_servers();
    let peers = ["sh-1", "bj-1"].map(|name| ReleasedPeer::start_with_kills(&archive, name));
    peers[0].await_status("shop", "finds its old source", |status| {
        status["promotion"] == "source_returned"
    });
    assert!(
        peers[0].try_json(&["resume", "shop"]).is_err(),
        "a promoted job never runs again"
    );
    until("the peers have found each other", || has_two_members(&peers[0]));
    // The secret of that release records no job, so a script must approve it.
    let asked = printed(&peers[0].cli(&["rejoin", "shop"]));
    let (_, code) = asked.split_once("--approve ").expect(&asked);
    let rejoined = peers[0].cli(&["rejoin", "shop", "--approve", code.trim()]);
    assert!(rejoined.status.success(), "{}", printed(&rejoined));
    assert!(archive.read("shop-transactions.jsonl").contains("never arrived"));
    await_caught_up(&archive, &peers[1], "target", "shop-back");
    assert_eq!(
        archive.sql("source", "SELECT GROUP_CONCAT(id ORDER BY id) FROM shop.orders"),
        "1,3"
    );
}

#[test]
#[ignore = "needs MySQL"]
fn p25_rename_of_an_index_that_an_old_release_began_is_run() {
    assert_begun_change_runs_once("RENAME KEY name TO one, COMMENT 'people'", "after_hash", false);
}

/// Some releases completed the server's text before they hashed it, so the upgrade does not recognize every table.
#[test]
#[ignore = "needs MySQL"]
fn p25_rename_of_an_index_is_run_although_its_old_hash_is_unknown() {
    assert_begun_change_runs_once("RENAME KEY name TO one, COMMENT 'people'", "REVERSE(after_hash)", false);
}

#[test]
#[ignore = "needs MySQL"]
fn p25_exchange_of_names_that_an_old_release_ran_is_not_repeated() {
    assert_begun_change_runs_once("RENAME COLUMN name TO city, RENAME COLUMN city TO name", "after_hash", true);
}

/// `after_hash` in the release's last journal entry is its hash of the table as it is now, before the next statement.
fn assert_begun_change_runs_once(clauses: &str, before_hash: &str, has_run: bool) {
    let archive = Archive::unpack("8e7c427", "cluster");
    archive.start_servers();
    warm_login_caches(&archive);
    let statement = format!("ALTER TABLE shop.customers {clauses}");
    let executed = archive.sql("source", &format!("{statement}; SELECT @@gtid_executed"));
    let gtid = format!("{}:{}", &executed[..36], executed.rsplit('-').next().unwrap());
    archive.sql(
        "target",
        &format!(
            "SET sql_log_bin = 0; UPDATE peer_meta.ddl d JOIN peer_meta.progress p USING (job) SET d.seq = p.seq, \
                 gtid = '{gtid}', statement = \"{statement}\", state = 'intent', before_hash = {before_hash} WHERE job = 'shop'"
        ),
    );
    if has_run {
        archive.sql("target", &statement);
    }
    let peers = ["sh-1", "bj-1"].map(|name| ReleasedPeer::start(&archive, name, &binary_under_test()));
    await_caught_up(&archive, &peers[0], "source", "shop");
    let query = "SHOW CREATE TABLE shop.customers; SELECT name, city FROM shop.customers ORDER BY id";
    assert_eq!(archive.sql("target", query), archive.sql("source", query),);
}

#[test]
#[ignore = "needs MySQL"]
fn p25_job_without_tables_continues() {
    let archive = Archive::unpack("66e3f37e", "cluster");
    archive.start_servers();
    archive.sql("source", "SET sql_log_bin = 0; DROP TABLE crm.leads");
    archive.sql(
        "target",
        "SET sql_log_bin = 0; DROP TABLE crm_eu.leads; DELETE FROM peer_meta.table_definition WHERE job = 'filtered'; \
         DELETE FROM peer_meta.copy WHERE job = 'filtered'",
    );
    archive.sql(
        "source",
        "CREATE TABLE crm.leads (id INT PRIMARY KEY, region CHAR(2), name TEXT, card TEXT); \
         INSERT INTO crm.leads VALUES (7, 'eu', 'new', '')",
    );
    let peers = ["sh-1", "bj-1"].map(|name| ReleasedPeer::start(&archive, name, &binary_under_test()));
    await_caught_up(&archive, &peers[0], "source", "filtered");
    assert_eq!(archive.sql("target", "SELECT id, name FROM crm_eu.leads"), "7\tnew");
}

#[test]
#[ignore = "needs MySQL"]
fn p25_password_that_the_upgrade_cannot_read_is_set_as_advised() {
    let archive = Archive::unpack("8e7c427", "cluster");
    archive.start_servers();
    warm_login_caches(&archive);
    fs::rename(archive.folder.join("writer.password"), archive.folder.join("moved.password")).unwrap();
    let peers = ["sh-1", "bj-1"].map(|name| ReleasedPeer::start(&archive, name, &binary_under_test()));

    let log = peers[1].log();
    let advice = log.split('`').find(|text| text.starts_with("peer secret set shop-sink "));
    let mut arguments: Vec<&str> = advice.expect(&log).split(' ').skip(1).collect();
    arguments.extend(["--password-file", "moved.password"]);
    let output = peers[1].cli(&arguments);
    assert!(output.status.success(), "{}", printed(&output));
    archive.sql("source", "INSERT INTO shop.orders (id) VALUES (999)");
    await_caught_up(&archive, &peers[0], "source", "shop");
    assert_eq!(archive.sql("target", "SELECT id FROM shop.orders WHERE id = 999"), "999");
}

/// A new cluster checks a job in the opposite direction of one that an older cluster has.
#[test]
#[ignore = "needs MySQL"]
fn p25_loop_is_found_in_a_schema_before_and_during_its_upgrade() {
    let archive = Archive::unpack("7cedaf4", "cluster");
    archive.start_servers();
    for name in ["sh-1", "bj-1"] {
        fs::remove_file(archive.folder.join(name).join("peer.redb")).unwrap();
    }
    let unguarded = archive.read("jobs/to-beijing.toml").replace("loop = \"guard\"", "");
    let text = unguarded.replace("[sink]", "[sink]\nmeta_schema = \"other_meta\"");
    fs::write(archive.folder.join("unguarded.toml"), text).unwrap();
    let peers = ["sh-1", "bj-1"].map(|name| ReleasedPeer::start(&archive, name, &binary_under_test()));
    archive.sql("target", "SET sql_log_bin = 0; GRANT ALL ON other_meta.* TO writer");
    let allowed = peers[1].cli(&["secret", "allow", "target-write", "--use", "write"]);
    assert!(allowed.status.success(), "{}", printed(&allowed));
    let await_loop = |is_running: bool| {
        until("the check finds the loop", || {
            let report = printed(&peers[0].cli(&["check", "unguarded.toml", "--json"]));
            assert!(!report.contains("PEER1308"), "{report}");
            let is_found = report.contains("job to-shanghai replicates it back");
            (is_found && report.contains("when it runs again") != is_running)
                .then_some(())
                .ok_or(Pending::seen(report))
        });
    };
    await_loop(false);

    // An owner that is busy with a long statement sends no heartbeat.
    let mut busy = archive.runtime.block_on(archive.server("source").conn());
    let register =
        "DO GET_LOCK('busy', 0); INSERT INTO peer_meta.session VALUES ('to-shanghai', 1, 1, CONNECTION_ID(), 'busy', NOW())";
    archive.runtime.block_on(busy.query_drop(register)).unwrap();
    await_loop(true);
    archive.runtime.block_on(busy.disconnect()).unwrap();
    await_loop(false);

    archive.sql(
        "source",
        "UPDATE peer_meta.fence SET owner = 'older peer'; CREATE SCHEMA older_peer; \
         CREATE EVENT older_peer.heartbeat ON SCHEDULE EVERY 1 SECOND DO UPDATE peer_meta.beat SET at = NOW(6)",
    );
    await_loop(true);

    archive.sql(
        "source",
        "ALTER TABLE peer_meta.fence COMMENT 'peer-meta version 6, upgrading'; \
         ALTER TABLE peer_meta.shape RENAME COLUMN inc TO incarnation, RENAME TO peer_meta.table_definition",
    );
    await_loop(false);
}

fn has_two_members(peer: &ReleasedPeer) -> Option<Value> {
    let members = peer.try_json(&["members"]).ok()?;
    let live = members["members"]
        .as_array()?
        .iter()
        .filter(|member| member["state"] == "alive");
    (live.count() == 2).then(|| members.clone())
}

fn cluster_continues(commit: &'static str) {
    let archive = Archive::unpack(commit, "cluster");
    archive.start_servers();
    let broker = archive.is_since("7cedaf4").then(Broker::shared);
    if let Some(broker) = &broker {
        archive.restore_topics(broker);
    }
    let old_store = fs::read(archive.folder.join("sh-1/peer.redb")).unwrap();
    if !archive.is_since("7cedaf4") {
        warm_login_caches(&archive);
    }
    write_backlog(&archive);
    let peers = ["sh-1", "bj-1"].map(|name| ReleasedPeer::start_with_kills(&archive, name));
    let peer = &peers[0];
    until("the peers have found each other", || has_two_members(peer));

    assert_job_files_are_unchanged(&archive, peer);
    resume_all(&archive, peer);
    assert_nothing_was_copied_again(&archive);
    assert_rows_are_equal(&archive);
    if let Some(broker) = &broker {
        assert_topic_is_equal(&archive, broker);
        settle_stale_topic(&archive, peer);
    }
    assert_kills_covered_the_upgrade(&archive);
    assert_contracts_hold(&archive, peer);
    assert_meta_schema_is_like_a_new_one(&archive, peer);
    if archive.is_since("7cedaf4") {
        assert_access_is_kept(&archive, peer);
    }
    if let Some(broker) = &broker {
        assert_topic_keeps_its_encoding(&archive, broker);
    }
    drop(peers);
    assert_backup_is_the_old_store(&archive, &old_store);
    if archive.is_since("7cedaf4") {
        assert_snapshot_restores(&archive);
    }
}

/// The first release pinned no certificates, so the servers must still know its logins, as they do unless they are restarted.
fn warm_login_caches(archive: &Archive) {
    for (role, user) in [("source", "reader"), ("target", "writer")] {
        let url = format!(
            "mysql://{user}:fixture-password@127.0.0.1:{}?prefer_socket=false",
            archive.port(role)
        );
        archive
            .runtime
            .block_on(async { Conn::from_url(url).await.unwrap().disconnect().await.unwrap() });
    }
}

/// Also marks a row in each target table that was completely or partly copied. A new copy would overwrite the mark.
fn write_backlog(archive: &Archive) {
    archive.sql(
        "target",
        &format!(
            "SET sql_log_bin = 0; UPDATE shop.customers SET city = 'marked' WHERE id = 1; UPDATE crm_eu.leads SET name = 'marked' \
             WHERE id = 1; UPDATE bulk.t SET v = 0 ORDER BY code LIMIT 1; {}",
            if archive.is_since("8b387bcb") { "UPDATE resynced.t SET v = 'marked' WHERE id = 1" } else { "" }
        ),
    );
    archive.sql(
        "source",
        "DELETE FROM shop.customers WHERE id = 2; INSERT INTO shop.ledger VALUES (1, 'twice'); \
         ALTER TABLE shop.orders ADD note VARCHAR(9) DEFAULT 'new'; CREATE TABLE shop.later (id INT PRIMARY KEY); \
         INSERT INTO shop.later VALUES (1); UPDATE shop.orders SET total = total + 1 WHERE id < 9; \
         UPDATE crm.leads SET region = IF(region = 'eu', 'us', 'eu') WHERE id IN (2, 3); \
         UPDATE bulk.t SET v = 2 WHERE code LIKE '%00'; UPDATE logs.t SET v = 'in the backlog' WHERE id IN (2, 5); \
         DELETE FROM logs.t WHERE id = 8; INSERT INTO pair.t VALUES (12, 'in the backlog'); INSERT INTO moved.t VALUES (11, 'later'); \
         DELETE FROM shard.t1 WHERE id = 1; INSERT INTO shard.t2 VALUES (10, 'later'); UPDATE resynced.t SET v = 'later' WHERE id % 500 = 0",
    );
}

fn job_names(archive: &Archive) -> Vec<String> {
    let files = fs::read_dir(archive.folder.join("jobs")).unwrap();
    files
        .map(|file| file.unwrap().path().file_stem().unwrap().to_str().unwrap().to_owned())
        .collect()
}

/// Today's parser is the oracle for the converted definitions.
fn assert_job_files_are_unchanged(archive: &Archive, peer: &ReleasedPeer) {
    for job in job_names(archive) {
        let file = format!("jobs/{job}.toml");
        // This is the changelog's step for a job file of the first release.
        let text = archive
            .read(&file)
            .replace("env = \"READER_PASSWORD\"", &format!("secret = \"{job}-source\""))
            .replace(
                "file = \"/proc/self/cwd/writer.password\"",
                &format!("secret = \"{job}-sink\""),
            );
        fs::write(archive.folder.join(&file), text).unwrap();
        let submit = ["submit", &file, "--no-check"];
        assert_eq!(peer.json(&submit)["result"], "unchanged", "{job}");
    }
}

fn resume_all(archive: &Archive, peer: &ReleasedPeer) {
    assert_eq!(peer.json(&["status", "settings"])["state"], "stopped");
    let clash = peer.json(&["status", "clash"]);
    assert_eq!([&clash["state"], &clash["situation"]], ["paused", "conflict"], "{clash:#}");
    // Until these jobs have upgraded the target, the peer that a command reaches may be killed.
    for job in ["shop", "filtered"] {
        await_caught_up(archive, peer, "source", job);
    }
    let conflicts = until("the conflict is listed", || {
        peer.try_json(&["conflicts", "clash"]).map_err(Pending::seen)
    });
    assert!(conflicts.to_string().contains("only on the target"), "{conflicts:#}");
    archive.sql("target", "SET sql_log_bin = 0; DELETE FROM clash.t WHERE id = 10");

    let jobs = job_names(archive);
    let running = || jobs.iter().map(String::as_str).filter(|job| *job != "settings");
    for job in running() {
        let command = match job {
            "clash" | "relayed" | "to-shanghai" => vec!["resume", job],
            "bulk" | "resynced" => vec!["set", job, "link.rate=0"],
            _ => continue,
        };
        until("the peer takes the command", || {
            peer.try_json(&command).map_err(Pending::seen)
        });
    }
    // An upgraded Kafka job follows its source, but is not up to date.
    for job in running().filter(|job| job.starts_with("topic-")) {
        let executed = archive.runtime.block_on(archive.server("source").executed());
        peer.await_status(job, "has published the backlog", |status| {
            let applied = TransactionSet::parse(status["position"]["applied"].as_str().unwrap_or_default());
            applied.is_ok_and(|applied| executed.is_subset_of(&applied))
        });
    }
    for job in running().filter(|job| !job.starts_with("topic-")) {
        await_caught_up(archive, peer, if job == "to-shanghai" { "target" } else { "source" }, job);
    }
}

pub fn await_caught_up(archive: &Archive, peer: &ReleasedPeer, source: &str, job: &str) {
    let executed = archive.runtime.block_on(archive.server(source).executed());
    peer.await_status(job, "has caught up", |status| has_applied(status, &executed));
}

/// An upgraded Kafka job is not up to date until the operator has run the printed command.
pub fn settle_stale_topic(archive: &Archive, peer: &ReleasedPeer) {
    let job = format!("topic-{}", archive.commit);
    let status = peer.await_status(&job, "is stale", |status| status["problem"]["code"] == "PEER1514");
    assert_ne!(status["caught_up"], true);
    let printed = status["problem"].to_string();
    assert!(printed.contains("--table logs.t"), "{printed}");
    let command = ["resync", &job, "--table", "logs.t", "--yes"];
    until("the peer takes the command", || {
        peer.try_json(&command).map_err(Pending::seen)
    });
    await_caught_up(archive, peer, "source", &job);
}

fn assert_nothing_was_copied_again(archive: &Archive) {
    let mut marks = vec![
        ("shop.customers", "city = 'marked'", "city = 'Suzhou'"),
        ("crm_eu.leads", "name = 'marked'", "name = 'lead1'"),
        ("bulk.t", "v = 0", "v = 1"),
    ];
    if archive.is_since("8b387bcb") {
        marks.push(("resynced.t", "v = 'marked'", "v = REPEAT('v', 30)"));
    }
    for (table, mark, original) in marks {
        let sql = format!("SET sql_log_bin = 0; UPDATE {table} SET {original} WHERE {mark}; SELECT ROW_COUNT()");
        assert_eq!(archive.sql("target", &sql), "1", "{table} was copied again");
    }
}

fn assert_rows_are_equal(archive: &Archive) {
    let mut tables = vec![
        "shop.customers",
        "shop.orders",
        "shop.ledger",
        "shop.later",
        "bulk.t",
        "clash.t",
    ];
    let mut queries = vec![(
        "SELECT id, name FROM crm.leads WHERE region = 'eu' ORDER BY id",
        "SELECT * FROM crm_eu.leads ORDER BY id",
    )];
    if archive.is_since("7cedaf4") {
        tables.extend(["pair.t", "moved.t"]);
    }
    if archive.is_since("b841042f") {
        queries.extend([
            (
                "SELECT * FROM logs.t UNION SELECT 8, 'first' UNION SELECT 9, 'first' ORDER BY id",
                "SELECT * FROM logs.t ORDER BY id",
            ),
            (
                "SELECT 't1', id, v FROM shard.t1 UNION SELECT 't2', id, v FROM shard.t2 ORDER BY 1, 2",
                "SELECT origin, id, v FROM shard.merged ORDER BY 1, 2",
            ),
            (
                "SELECT id, NULL, 0, '************1111' FROM crm.leads ORDER BY id",
                "SELECT id, region, name LIKE 'lead%', card FROM crm.leads ORDER BY id",
            ),
        ]);
    }
    if archive.is_since("8b387bcb") {
        tables.extend(["altered.t", "resynced.t"]);
    }
    let [source, target] = ["source", "target"].map(|role| archive.server(role));
    for (schema, table) in tables.iter().map(|name| name.split_once('.').unwrap()) {
        assert_eq!(archive.runtime.block_on(difference(&source, &target, schema, table)), None);
    }
    for (expected, found) in queries {
        assert_eq!(archive.sql("target", found), archive.sql("source", expected), "{found}");
    }
}

/// Each record must follow from the one before it, so none was lost or repeated.
pub fn assert_topic_is_equal(archive: &Archive, broker: &Broker) {
    let expected = archive.sql("source", "SELECT * FROM logs.t ORDER BY id");
    until("a consumer has the source's rows", || {
        let mut rows = BTreeMap::new();
        let records = archive
            .runtime
            .block_on(broker.read(&format!("topic-{}.logs.t", archive.commit)));
        for record in records.iter().filter(|record| !record.value.is_null()) {
            let id = record.key["id"].as_i64().unwrap();
            let had = match record.value["after"]["v"].as_str() {
                Some(after) => rows.insert(id, after),
                None => rows.remove(&id),
            };
            assert_eq!(had, record.value["before"]["v"].as_str(), "{}", record.value);
        }
        let found = rows.iter().map(|(id, v)| format!("{id}\t{v}")).collect::<Vec<_>>().join("\n");
        (found == expected).then_some(()).ok_or_else(|| Pending::seen(found))
    });
}

/// The job has never set `time`, whose default was a number of days. Every row is repaired, because the statement logs none.
fn assert_topic_keeps_its_encoding(archive: &Archive, broker: &Broker) {
    archive.sql(
        "source",
        "DELETE FROM logs.t WHERE id > 3; ALTER TABLE logs.t ADD day DATE DEFAULT '1970-01-08'",
    );
    until("a consumer has the new column", || {
        let rows = fold(
            &archive
                .runtime
                .block_on(broker.read(&format!("topic-{}.logs.t", archive.commit))),
        );
        let days: Vec<_> = rows.iter().map(|row| row.get("day").map(String::as_str)).collect();
        (days == [Some("7"); 3])
            .then_some(())
            .ok_or_else(|| Pending::seen(format!("{rows:?}")))
    });
}

fn assert_kills_covered_the_upgrade(archive: &Archive) {
    let points = crash_points();
    let mut expected = vec!["upgrade-backup", "upgrade-relay-logs", "upgrade-store", "upgrade-meta-schema"];
    expected.extend(archive.is_since("7cedaf4").then_some("upgrade-meta-topic"));
    expected.extend((!archive.is_since("8b387bcb")).then_some("upgrade-contracts"));
    for point in expected {
        assert!(points.iter().any(|name| name.starts_with(point)), "{point}: {points:?}");
    }
}

/// A resync removes a surplus row from a table that the job owns, and keeps those of an archive and of another shard.
fn assert_contracts_hold(archive: &Archive, peer: &ReleasedPeer) {
    archive.sql("target", "SET sql_log_bin = 0; INSERT INTO shop.orders (id) VALUES (999)");
    let mut jobs = vec!["shop"];
    if archive.is_since("b841042f") {
        jobs.extend(["archive", "shards"]);
    }
    let kinds = archive.sql(
        "target",
        "SELECT DISTINCT job, definition->>'$.state.contract.kind', definition->>'$.state.contract.provenance' \
         FROM peer_meta.table_definition WHERE job IN ('shop', 'archive', 'shards', 'to-beijing') ORDER BY job",
    );
    let all = [
        ("archive\tarchive\town", "b841042f"),
        ("shards\torigin_slice\town", "b841042f"),
        ("shop\tmirror\town", "8e7c427"),
        ("to-beijing\ttwo_way\town", "7cedaf4"),
    ];
    let expected: Vec<_> = all
        .iter()
        .filter(|(_, release)| archive.is_since(release))
        .map(|(row, _)| *row)
        .collect();
    assert_eq!(kinds, expected.join("\n"));
    for job in jobs {
        let resynced = peer.cli(&["resync", job, "--yes", "--wait"]);
        assert!(resynced.status.success(), "{}", printed(&resynced));
    }
    assert_rows_are_equal(archive);
}

fn assert_meta_schema_is_like_a_new_one(archive: &Archive, peer: &ReleasedPeer) {
    archive.sql("source", "CREATE SCHEMA fresh; CREATE TABLE fresh.t (id INT PRIMARY KEY)");
    archive.sql("target", "SET sql_log_bin = 0; GRANT ALL ON `fresh%`.* TO writer");
    let text = archive
        .read("jobs/shop.toml")
        .replace("name = \"shop\"", "name = \"fresh\"")
        .replace("'shop'", "'fresh'");
    fs::write(
        archive.folder.join("fresh.toml"),
        text.replace("[sink]", "[sink]\nmeta_schema = \"fresh_meta\""),
    )
    .unwrap();
    peer.json(&["submit", "fresh.toml", "--no-check"]);
    await_caught_up(archive, peer, "source", "fresh");
    let shape = |schema: &str| {
        let sql = format!(
            "SELECT table_name, column_name, column_type, is_nullable, column_key FROM information_schema.columns \
             WHERE table_schema = '{schema}' ORDER BY 1, 2; SELECT definition FROM {schema}.scope WHERE job = ''"
        );
        archive.sql("target", &sql)
    };
    assert_eq!(shape("peer_meta"), shape("fresh_meta"));
}

fn assert_access_is_kept(archive: &Archive, peer: &ReleasedPeer) {
    assert_eq!(peer.json(&["members"])["revoked"], json!(["bj-2"]));
    let joined = start_command(archive, "bj-2", &binary_under_test()).output().unwrap();
    assert!(printed(&joined).contains("revoked"), "{}", printed(&joined));
    assert!(peer.try_json(&["jobs", "--token-file", "viewer.token"]).is_ok());
    assert!(peer.try_json(&["pause", "shop", "--token-file", "viewer.token"]).is_err());
    assert!(peer.try_json(&["jobs", "--token-file", "removed.token"]).is_err());
    assert!(peer.json(&["group", "list"]).to_string().contains("databases"));
    assert_eq!(archive.read("election").trim(), "PEER_FENCING_TOKEN=1");
    let elected = peer.cli(&["cluster", "elect", "billing", "--", "printenv", "PEER_FENCING_TOKEN"]);
    assert!(
        String::from_utf8_lossy(&elected.stdout)
            .trim()
            .parse::<u64>()
            .is_ok_and(|token| token > 1),
        "{}",
        printed(&elected)
    );
}

/// The database has recovered from the kill before the copy was made, so only the entries are equal.
fn assert_backup_is_the_old_store(archive: &Archive, old_store: &[u8]) {
    let backup = fs::read(archive.folder.join("sh-1/peer.redb.before-6")).unwrap();
    let contents = |bytes: &[u8]| {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, bytes).unwrap();
        logical_contents(file.path())
    };
    assert_eq!(contents(&backup), contents(old_store));
}

/// Both sites have lost their stores, and the jobs continue from the snapshot.
fn assert_snapshot_restores(archive: &Archive) {
    for name in ["sh-1", "bj-1"] {
        fs::remove_file(archive.folder.join(name).join("peer.redb")).unwrap();
    }
    let peers = ["sh-1", "bj-1"].map(|name| ReleasedPeer::start(archive, name, &binary_under_test()));
    let restored = peers[0].json(&["cluster", "snapshot", "restore", "cluster.snap", "--tokens"]);
    assert_eq!(
        [&restored["tokens"], &restored["revoked"]],
        [&json!(["viewer"]), &json!(["bj-2"])],
        "{restored:#}"
    );
    for job in job_names(archive).iter().filter(|job| *job != "settings") {
        let file = format!("jobs/{job}.toml");
        assert_eq!(
            peers[0].json(&["submit", &file, "--no-check"])["result"],
            "unchanged",
            "{job}"
        );
    }
    archive.sql("source", "INSERT INTO crm.leads VALUES (20, 'eu', 'restored', '')");
    peers[0].json(&["resume", "filtered"]);
    await_caught_up(archive, &peers[0], "source", "filtered");
    assert_eq!(
        archive.sql("target", "SELECT name FROM crm_eu.leads WHERE id = 20"),
        "restored"
    );
}
