//! Stored data that this build cannot read stops the peer or the job with a clear error, and stays as it is.

use std::fs;

use peer_replication::formats;
use peer_schema::stable_hash::hex256;
use serde_json::{Value, json};

use crate::support::peers::binary_under_test;
use crate::support::wait::{Pending, until};
use crate::upgrade::archive::Archive;
use crate::upgrade::kept_data::await_caught_up;
use crate::upgrade::raw_store::{edit_store, logical_contents};
use crate::upgrade::released_peer::{ReleasedPeer, printed, start_command};

fn start(archive: &Archive, name: &'static str) -> ReleasedPeer {
    ReleasedPeer::start(archive, name, &binary_under_test())
}

#[test]
#[ignore = "starts peers"]
fn unreadable_store_stops_the_peer_before_and_after_its_upgrade() {
    let archive = Archive::unpack("8b387bcb", "cluster");
    let store = archive.folder.join("sh-1/peer.redb");
    for version in [1, formats::STORE] {
        let damages = [
            (
                "revocations",
                "\"name\"",
                "\"peer\"",
                "the list of revoked peers cannot be read",
            ),
            (
                "tokens",
                "\"is_removed\":true",
                "\"was_removed\":true",
                "the list of tokens cannot be read",
            ),
            (
                "job settings",
                "\"holds\"",
                "\"stops\"",
                "the record of job settings cannot be read",
            ),
            (
                "job settings",
                "\"vv\":{\"",
                "\"vv\":{\"0",
                "the record of job `settings` contradicts itself",
            ),
            ("store_version", &version.to_string(), "99", "format 99"),
        ];
        let intact = fs::read(&store).unwrap();
        for (key, old, new, expected) in damages {
            edit_store(&archive, key, old, new);
            let before = logical_contents(&store);
            let output = start_command(&archive, "sh-1", &binary_under_test()).output().unwrap();
            let message = printed(&output).split_whitespace().collect::<Vec<_>>().join(" ");
            assert!(
                output.status.code() == Some(1) && message.contains("PEER1603") && message.contains(expected),
                "{message}"
            );
            assert_eq!(logical_contents(&store), before, "{key}");
            fs::write(&store, &intact).unwrap();
        }
        drop(start(&archive, "sh-1"));
    }
}

#[test]
#[ignore = "starts peers"]
fn empty_store_stops_the_peer() {
    let archive = Archive::unpack("8b387bcb", "cluster");
    fs::write(archive.folder.join("sh-1/peer.redb"), "").unwrap();
    let output = start_command(&archive, "sh-1", &binary_under_test()).output().unwrap();
    assert!(printed(&output).contains("PEER1602"), "{}", printed(&output));
    assert_eq!(archive.read("sh-1/peer.redb"), "");
    assert!(archive.folder.join("sh-1/relay/relayed.1/1.json").exists());
}

#[test]
#[ignore = "needs MySQL"]
fn job_with_an_unknown_setting_does_not_run() {
    let archive = Archive::unpack("b841042f", "cluster");
    archive.start_servers();
    // A later release has added a key to the job, and both peers were then downgraded.
    drop(start(&archive, "sh-1"));
    edit_store(&archive, "job filtered", "\"where\":", "\"redact\":[\"name\"],\"where\":");
    fs::remove_file(archive.folder.join("bj-1/peer.redb")).unwrap();
    archive.sql("source", "INSERT INTO crm.leads VALUES (20, 'eu', 'must not leave', '')");
    let peers = ["sh-1", "bj-1"].map(|name| start(&archive, name));
    await_caught_up(&archive, &peers[0], "source", "shop");
    for peer in &peers {
        let status = peer.json(&["status", "filtered"]);
        assert_eq!(
            [&status["state"], &status["problem"]["code"]],
            ["unplaced", "PEER1714"],
            "{status:#}"
        );
        assert!(
            status["problem"]["detail"].to_string().contains("tables.redact"),
            "{status:#}"
        );
    }
    assert_eq!(archive.sql("target", "SELECT COUNT(*) FROM crm_eu.leads WHERE id = 20"), "0");

    let snapshot = archive.folder.join("later.snap");
    peers[0].json(&["cluster", "snapshot", "save", "later.snap"]);
    let refusal = peers[0]
        .try_json(&["cluster", "snapshot", "restore", "later.snap"])
        .unwrap_err();
    assert!(
        refusal.contains("PEER1714") && refusal.contains("not supported by bj-1, sh-1"),
        "{refusal}"
    );
    let mut body: Value = serde_json::from_str(archive.read("later.snap").split_once('\n').unwrap().1).unwrap();
    body["format"] = json!(formats::SNAPSHOT + 1);
    fs::write(
        snapshot,
        format!("peer-snapshot 1 sha256:{}\n{body}", hex256(body.to_string().as_bytes())),
    )
    .unwrap();
    let refusal = peers[0]
        .try_json(&["cluster", "snapshot", "restore", "later.snap"])
        .unwrap_err();
    assert!(refusal.contains("upgrade peer"), "{refusal}");
}

#[test]
#[ignore = "needs MySQL"]
fn upgrade_waits_for_an_older_owner_and_unreadable_data_stops_only_its_job() {
    let archive = Archive::unpack("66e3f37e", "cluster");
    archive.start_servers();
    let comment = "SELECT table_comment FROM information_schema.tables WHERE table_schema = 'peer_meta' AND table_name = 'fence'";
    archive.sql(
        "target",
        "SET sql_log_bin = 0; UPDATE peer_meta.table_definition SET definition = REPLACE(definition, 'is_nullable', 'is_optional') \
         WHERE job = 'filtered'; CREATE SCHEMA older_peer; CREATE EVENT older_peer.heartbeat ON SCHEDULE EVERY 1 SECOND \
         DO UPDATE peer_meta.progress SET updated_at = NOW(6) WHERE job = 'shop'; UPDATE peer_meta.progress SET updated_at = NOW(6)",
    );
    let damaged = "SELECT definition FROM peer_meta.table_definition WHERE job = 'filtered'";
    let definition = archive.sql("target", damaged);
    fs::write(archive.folder.join("sh-1/relay/relayed.1/1.json"), "{").unwrap();
    let peers = ["sh-1", "bj-1"].map(|name| start(&archive, name));
    peers[0].await_status("shop", "waits for the older peer", |status| {
        status.to_string().contains("with an older version")
    });
    assert_eq!(archive.sql("target", comment), "peer-meta version 1");

    archive.sql("target", "SET sql_log_bin = 0; DROP SCHEMA older_peer");
    await_caught_up(&archive, &peers[0], "source", "shop");
    peers[0].json(&["resume", "relayed"]);
    for (job, cause) in [("filtered", "a table's definition"), ("relayed", "1.json")] {
        let status = peers[0].await_status(job, "has failed", |status| status["state"] == "failed");
        assert!(status["problem"].to_string().contains(cause), "{status:#}");
    }
    assert_eq!(archive.sql("target", damaged), definition);
    assert_eq!(archive.read("sh-1/relay/relayed.1/1.json"), "{");

    archive.sql(
        "target",
        "SET sql_log_bin = 0; UPDATE peer_meta.table_definition SET definition = LEFT(definition, 40) WHERE job = 'filtered'",
    );
    assert_eq!(peers[0].json(&["check", "jobs/shop.toml"])["ok"], true);

    for (damage, cause) in [
        (
            "UPDATE peer_meta.scope SET definition = 'garbage' WHERE job = ''",
            "peer_meta.scope",
        ),
        (
            r#"UPDATE peer_meta.scope SET definition = '{"format":99}' WHERE job = ''"#,
            "format 99",
        ),
        (
            r#"UPDATE peer_meta.scope SET definition = '{"format":98}' WHERE job = ''; DROP TABLE peer_meta.fence"#,
            "format 98",
        ),
    ] {
        archive.sql("target", &format!("SET sql_log_bin = 0; {damage}"));
        peers[0].json(&["restart", "shop"]);
        until("the job refuses the schema", || {
            let status = peers[0].json(&["status", "shop"]);
            (status["state"] == "failed" && status["problem"].to_string().contains(cause))
                .then_some(())
                .ok_or(Pending::job(&status))
        });
    }
    assert_eq!(archive.sql("target", comment), "");
}
