//! What changes of a job while it runs: taken up by its tasks where they are, moved by plan where they may not stay, refused
//! where the target does not fit it.

use crate::support;
use crate::support::listener::{send_request, send_to_shell};

use std::time::Instant;

use serde_json::Value;
use support::accounts;
use support::cluster::TestCluster;
use support::servers::servers;
use support::traffic::Traffic;
use support::wait::until;

const JOB: &str = "live";

/// A streaming job on four peers in two sites.
fn streaming() -> TestCluster {
    let columns = "id BIGINT AUTO_INCREMENT PRIMARY KEY, v DOUBLE, pad VARBINARY(2000)";
    TestCluster::builder(JOB)
        .tables(&["t"])
        .columns(columns)
        .two_sites(2, 2)
        .start()
}

/// Counts the lines with this text in the logs of all peers.
fn count_log_lines(cluster: &TestCluster, text: &str) -> usize {
    let lines = |log: String| log.lines().filter(|line| line.contains(text)).count();
    cluster.peers.members.iter().map(|peer| lines(peer.log())).sum()
}

/// Returns the epochs of the sink and of the source, and how often each task has started.
fn task_starts(cluster: &TestCluster) -> (u64, u64, usize, usize) {
    let fence = |column: &str| cluster.target_number(&format!("SELECT {column} FROM {}.fence", cluster.schema.meta));
    (
        fence("epoch"),
        fence("source_epoch"),
        count_log_lines(cluster, "sink task started"),
        count_log_lines(cluster, "source task started"),
    )
}

fn insert(cluster: &TestCluster, rows: usize, bytes: usize) {
    let sql = format!("INSERT INTO {{}}.t (pad) VALUES (RANDOM_BYTES({bytes}))");
    cluster.on_source(&vec![sql.as_str(); rows]);
}

fn total(status: &Value, name: &str) -> u64 {
    status["totals"][name].as_u64().unwrap()
}

#[test]
#[ignore = "needs MySQL"]
fn rate_limit_and_affinity_updates_do_not_restart_tasks() {
    let mut cluster = streaming();
    insert(&cluster, 10, 10);
    cluster.await_caught_up(&["t"]);
    let before = task_starts(&cluster);
    let restarts = total(&cluster.status(), "restarts");

    // The rate: 100 times more waits at the source than it lets pass in a second.
    cluster.cli(&["set", JOB, "link.rate=50 KB/s"]);
    until("the sink has the new text", || {
        (count_log_lines(&cluster, "picked up a new version") >= 1).then_some(())
    });
    let (start, first) = (Instant::now(), total(&cluster.status(), "bytes_wire"));
    insert(&cluster, 2500, 1000);
    // Three seconds' worth of bytes. A busy machine can only lengthen the time that they take.
    let status = cluster.await_progress("150 KB have passed", |status| total(status, "bytes_wire") >= first + 150_000);
    let per_second = (total(&status, "bytes_wire") - first) as f64 / start.elapsed().as_secs_f64();
    eprintln!("{per_second:.0} bytes/s at a rate of 50000");
    assert!(per_second < 150_000.0, "{per_second} bytes a second at a rate of 50 KB/s");
    assert_ne!(status["caught_up"], true);
    cluster.cli(&["set", JOB, "link.rate=0"]);
    cluster.await_caught_up(&["t"]);

    // The limits: no group holds two transactions any more.
    cluster.cli(&["set", JOB, "apply.group_transactions=1"]);
    until("the sink has the new text", || {
        (count_log_lines(&cluster, "picked up a new version") >= 3).then_some(())
    });
    let old = cluster.status();
    insert(&cluster, 200, 10);
    cluster.await_caught_up(&["t"]);
    let new = cluster.status();
    // Transactions of other tests on this source are counted too, without a group.
    let groups = total(&new, "groups") - total(&old, "groups");
    assert!(groups >= 200, "{groups} groups of 200 transactions");

    // Wishes that the peers of the moment meet.
    let more = "[[affinity]]\nattribute = \"${meta.rack}\"\nvalue = \"a\"\n[apply]\ngroup_transactions = 1\n";
    cluster.job.extra = more.to_owned();
    let plan = cluster.cli(&["plan", &cluster.file()]);
    let impacts = plan["differences"].as_array().unwrap();
    assert!(
        !impacts.is_empty() && impacts.iter().all(|found| found["impact"] == "live"),
        "{plan:#}"
    );
    cluster.cli(&["submit", "--update", &cluster.file()]);
    until("the sink has the new text", || {
        (count_log_lines(&cluster, "picked up a new version") >= 4).then_some(())
    });
    insert(&cluster, 5, 10);
    cluster.await_caught_up(&["t"]);
    assert_eq!(task_starts(&cluster), before, "the same epoch, stream and tasks");
    assert_eq!(total(&cluster.status(), "restarts"), restarts);
}

#[test]
#[ignore = "needs MySQL"]
fn constraint_update_moves_only_the_affected_task() {
    let mut cluster = streaming();
    let traffic = cluster.runtime.block_on(Traffic::start(&cluster.schema));
    cluster.runtime.block_on(traffic.await_new_row());
    let without = |task: &str, peer: &str| {
        format!("[[{task}.constraint]]\nattribute = \"${{node.unique.name}}\"\noperator = \"!=\"\nvalue = \"{peer}\"\n")
    };
    for task in ["sink", "source"] {
        let (epoch, _, sinks, sources) = task_starts(&cluster);
        let owner = cluster.await_task_peer(task);
        cluster.job.extra.push_str(&without(task, &owner));
        cluster.cli(&["submit", "--update", &cluster.file()]);
        until(&format!("the {task} leaves {owner}"), || {
            let status = cluster.status();
            let has_moved = status[task]["peer"].as_str().is_some_and(|peer| peer != owner);
            (has_moved && status["state"] == "streaming").then_some(())
        });
        cluster.runtime.block_on(traffic.await_new_row());
        let after = task_starts(&cluster);
        let expected = if task == "sink" {
            (epoch + 1, sinks + 1, sources + 1)
        } else {
            (epoch, sinks, sources + 1)
        };
        assert_eq!((after.0, after.2, after.3), expected, "one planned move of the {task}");
    }
    cluster.runtime.block_on(traffic.end());
    cluster.await_caught_up(&["t"]);
}

#[test]
#[ignore = "needs MySQL"]
fn incompatible_update_is_refused_by_every_interface() {
    let cluster = streaming();
    let file = cluster.file();
    let original = std::fs::read_to_string(&file).unwrap();
    let before = task_starts(&cluster);
    let other_start = original.replace("start = \"snapshot\"", "start = \"now\"");
    let other_meta = original.replace("_meta\"", "_meta2\"");
    let port = format!(
        "port = {}\n{}meta",
        servers().target.port,
        accounts::login(servers().target, accounts::TARGET)
    );
    let other_target = original.replace(&port, &port.replace(&servers().target.port.to_string(), "1"));
    let address = |field: &str| cluster.peers.any().run_field(field);
    for (what, text, told) in [
        ("source.start", other_start, "peer resync live"),
        ("sink.meta_schema", other_meta, "peer resync live"),
        ("sink.port", other_target, "peer stop live"),
    ] {
        std::fs::write(&file, &text).unwrap();
        let plan = cluster.peers.any().cli(&["plan", &file, "--json"]);
        let planned: Value = serde_json::from_slice(&plan.stdout).unwrap();
        assert_eq!(
            (plan.status.code(), &planned["result"]),
            (Some(1), &"refused".into()),
            "{what}"
        );
        let line = cluster.peers.any().cli(&["submit", "--update", &file, "--json"]);
        let refused: Value = serde_json::from_slice(&line.stdout).unwrap();
        assert_eq!(line.status.code(), Some(1), "{what}: {refused}");
        assert_eq!(refused["error"]["faults"], planned["faults"], "plan and submit say the same");
        let fault = &refused["error"];
        assert_eq!(fault["code"], "PEER1711", "{fault}");
        assert!(fault["found"].as_str().unwrap().starts_with(what), "{fault}");
        assert!(fault["fix"].as_str().unwrap().contains(told), "{fault}");
        let host = address("http");
        let post = format!(
            "POST /v1/jobs?update=true HTTP/1.1\r\nHost: {host}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{text}",
            text.len()
        );
        let answer = send_request(&host, &post);
        assert!(answer.starts_with("HTTP/1.1 409") && answer.contains("PEER1711"), "{answer}");
        let answer = send_to_shell(&address("admin"), &format!("submit --update <<EOF\n{text}\nEOF\nquit\n"));
        assert!(answer.contains("PEER1711") && answer.contains(told), "{answer}");
    }
    assert_eq!(cluster.status()["version"], 1, "nothing was stored");
    insert(&cluster, 5, 10);
    cluster.await_caught_up(&["t"]);
    assert_eq!(task_starts(&cluster), before, "the job went on");

    // At another address of the same target a stopped job goes on where it was.
    cluster.cli(&["stop", JOB]);
    let at = original.find("[sink]").unwrap();
    std::fs::write(
        &file,
        format!("{}{}", &original[..at], original[at..].replace("127.0.0.1", "localhost")),
    )
    .unwrap();
    cluster.cli(&["submit", "--update", &file]);
    insert(&cluster, 5, 10);
    cluster.cli(&["resume", JOB]);
    cluster.await_progress("the job streams again", |status| status["state"] == "streaming");
    cluster.await_caught_up(&["t"]);
    assert_eq!(task_starts(&cluster).0, before.0 + 1);

    // The source is recognized by its history, so its address may change while the job runs.
    std::fs::write(&file, original.replace("127.0.0.1", "localhost")).unwrap();
    cluster.cli(&["submit", "--update", &file]);
    cluster.await_progress("the tasks have restarted", |_| task_starts(&cluster).0 > before.0 + 1);
    insert(&cluster, 5, 10);
    cluster.await_caught_up(&["t"]);
}
