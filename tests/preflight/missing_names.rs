//! `submit` refuses a new job whose tables or secrets do not exist, unless it has `--allow-missing`.

use std::process::Output;

use serde_json::json;

use crate::support::accounts;
use crate::support::cluster::TestCluster;
use crate::support::listener::send_to_shell;
use crate::support::peers::peer_command;

/// Asserts that a command failed with one short fault that has these words, and returns the fault's text.
#[track_caller]
fn assert_one_fault(output: Output, words: &[&str]) -> String {
    let text = String::from_utf8(output.stderr).unwrap();
    println!("{text}");
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.lines().count() <= 7, "{text}");
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(words.iter().all(|word| text.contains(word)), "{text}");
    text
}

fn file_with_secret(cluster: &TestCluster, secret: &str) -> String {
    let login = format!("user = \"{}\"\npassword = {{ secret = \"{secret}\" }}\n", accounts::SOURCE);
    cluster.rewritten_file(|text| accounts::with_login(text, accounts::SOURCE, &login))
}

#[test]
#[ignore = "needs MySQL"]
fn misspelled_table_or_schema_is_refused_with_the_nearest_name() {
    let mut cluster = TestCluster::builder("typo").tables(&["orders"]).one_peer().build();
    accounts::grant_for_job_file(&[&cluster.file_of(&["/.*/"])]);
    let submit = |cluster: &TestCluster, tables| cluster.peers.any().cli(&["submit", &cluster.file_of(tables)]);
    let table = cluster.expand("did you mean `{}.orders`?");
    assert_one_fault(submit(&cluster, &["ordres"]), &["PEER1121", &table, "--allow-missing"]);
    assert_one_fault(submit(&cluster, &["/x.*/"]), &["PEER1121", "--allow-missing"]);

    cluster.job.extra = cluster.expand("[[tables]]\nschema = \"x{}\"\n");
    let schema = cluster.expand("did you mean `{}`?");
    // Unlike `cli`, `command` grants no privileges on the misspelled schema.
    let ungranted = cluster.peers.any().command(&["submit", &cluster.file_of(&[])]).output();
    assert_one_fault(ungranted.unwrap(), &[&schema]);
    assert_one_fault(submit(&cluster, &[]), &[&schema, "--allow-missing"]);
    assert_one_fault(submit(&cluster, &["orders"]), &["the schema does not exist"]);
    cluster.job.start = "snapshot-only";
    assert!(!assert_one_fault(submit(&cluster, &[]), &[&schema]).contains("--allow-missing"));
    assert_eq!(cluster.cli(&["jobs"])["jobs"], json!([]));

    cluster.job.start = "snapshot";
    cluster.job.extra.clear();
    assert!(submit(&cluster, &["orders", "later"]).status.success());
}

#[test]
#[ignore = "needs MySQL"]
fn unknown_secret_is_refused_with_the_nearest_name_on_any_peer() {
    let cluster = TestCluster::builder("nosecret").tables(&["t"]).two_sites(1, 1).build();
    cluster
        .peers
        .peer("sh-1")
        .set_secret("shop-source", cluster.source, "read", accounts::PASSWORD);
    let peer = cluster.peers.peer("bj-1");
    let submit = |secret| peer.cli(&["submit", &file_with_secret(&cluster, secret)]);
    assert_one_fault(submit("shop-soruce"), &["PEER2082", "did you mean `shop-source`?"]);
    assert_one_fault(submit("other"), &["peer secret set other --for", "--allow-missing"]);

    let token = peer
        .cli(&["token", "add", "team", "--role", "admin", "--jobs", "nosecret"])
        .stdout;
    let limited = peer_command()
        .args([
            "--address",
            &peer.run_field("http"),
            "submit",
            &file_with_secret(&cluster, "shop-soruce"),
        ])
        .env("PEER_TOKEN", String::from_utf8(token).unwrap().trim())
        .output();
    assert!(!assert_one_fault(limited.unwrap(), &["PEER2082"]).contains("shop-source"));
    assert_eq!(cluster.cli(&["jobs"])["jobs"], json!([]));

    cluster
        .peers
        .peer("sh-1")
        .set_secret("other", cluster.source, "read", accounts::PASSWORD);
    // The secret counts at once, before gossip has announced it.
    let output = submit("other");
    assert!(
        !String::from_utf8_lossy(&output.stderr).contains("no peer has this secret"),
        "{output:?}"
    );
}

#[test]
#[ignore = "needs MySQL"]
fn allow_missing_works_over_http_and_in_the_shell() {
    let mut cluster = TestCluster::builder("meant").one_peer().build();
    let file = cluster.file_of(&["/later.*/"]);
    accounts::grant_for_job_file(&[&file]);
    let job = std::fs::read_to_string(file).unwrap();
    let url = format!("http://{}/v1/jobs", cluster.peers.any().run_field("http"));
    assert!(matches!(ureq::post(&url).send(&job), Err(ureq::Error::StatusCode(400))));
    ureq::post(format!("{url}?allow_missing=true")).send(&job).unwrap();

    cluster.job.name = "second".to_owned();
    cluster.job.extra = cluster.expand("[[tables]]\nschema = \"{}\"\ntable = \"/other.*/\"\n");
    let job = std::fs::read_to_string(file_with_secret(&cluster, "later")).unwrap();
    let input = format!("submit <<EOF\n{job}\nEOF\nsubmit --allow-missing <<EOF\n{job}\nEOF\nquit\n");
    let output = send_to_shell(&cluster.peers.any().run_field("admin"), &input);
    assert!(
        output.contains("no peer has this secret") && output.contains("second accepted"),
        "{output}"
    );
}
