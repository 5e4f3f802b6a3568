//! The longest time without a new row on the target during a planned move of a task. A release build fails at two seconds.

use std::time::{Duration, Instant};

use tokio::task::block_in_place;

use crate::support::guard;
use crate::support::job::JobFile;
use crate::support::peers::PeerGroup;
use crate::support::schema::TestSchema;
use crate::support::servers::servers;
use crate::support::traffic::Traffic;
use crate::support::wait::until;

const JOB: &str = "pauses";

pub async fn run() {
    let schema = TestSchema::new(JOB).await;
    let create = format!(
        "CREATE TABLE {}.t (id BIGINT AUTO_INCREMENT PRIMARY KEY, v DOUBLE)",
        schema.base
    );
    servers().source.run(&[&create]).await;
    let mut cluster = block_in_place(|| PeerGroup::in_two_sites(JOB, 2, 2));
    let file = guard::folder().join("pauses.toml");
    std::fs::write(&file, JobFile::new(JOB).text(&schema, &["t"])).unwrap();
    cluster.any().json(&["submit", file.to_str().unwrap()]).unwrap();
    await_owner(&cluster, "sink", "");
    let traffic = Traffic::start(&schema).await;
    traffic.await_new_row().await;
    for (task, action) in [
        ("sink", "drain"),
        ("source", "drain"),
        ("sink", "SIGTERM"),
        ("source", "SIGTERM"),
    ] {
        let (owner, start) = (await_owner(&cluster, task, ""), Instant::now());
        if action == "drain" {
            cluster.any().json(&["node", "drain", &owner]).unwrap();
            await_owner(&cluster, task, &owner);
            cluster.any().json(&["node", "undrain", &owner]).unwrap();
        } else {
            cluster.peer_mut(&owner).terminate();
            await_owner(&cluster, task, &owner);
        }
        let pause = traffic.longest_pause_since(start).await;
        println!("pause during {action} of the {task} task's peer: {} ms", pause.as_millis());
        assert!(
            cfg!(debug_assertions) || pause < Duration::from_secs(2),
            "the pause is too long"
        );
    }
    traffic.end().await;
}

/// Waits until the job streams with this task on a peer other than `former`, and returns that peer's name.
fn await_owner(cluster: &PeerGroup, task: &str, former: &str) -> String {
    block_in_place(|| {
        until(&format!("the {task} task runs"), || {
            let status = cluster.any().status(JOB).ok()?;
            let owner = status[task]["peer"].as_str().filter(|owner| *owner != former)?;
            (status["state"] == "streaming").then(|| owner.to_owned())
        })
    })
}
