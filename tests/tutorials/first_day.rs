//! docs/operations/first-day.md. The package's directories are below each machine's home, and belong to the user who runs the test.

use std::fs;

use super::databases::{assert_replicates, start_pair};
use super::machine::Machine;
use super::page::{Page, read};
use crate::support::servers::Server;

fn machine_with_package(name: &str, hosts: &[(&str, Server)]) -> Machine {
    let mut machine = Machine::new(name, hosts);
    for directory in ["etc/peer", "var/lib/peer"] {
        let path = machine.home.join(directory);
        fs::create_dir_all(&path).unwrap();
        machine.substitute(&format!("/{directory}"), path.to_str().unwrap());
    }
    machine.substitute("-o peer -g peer ", "");
    // Commands find the socket by themselves only in the real directory.
    machine.add_to_profile("export PEER_ADDRESS=unix:/var/lib/peer/peer.sock");
    machine
}

/// Edits the configuration file, and runs the command of the systemd unit. Returns the peer's address.
fn start_service(machine: &mut Machine, name: &str, datacenter: &str, seeds: &[&str]) -> String {
    let config = read("cluster.toml")
        .replace("data_dir = \"data\"", "data_dir = \"/var/lib/peer\"")
        .replace("#name = \"sh-1\"", &format!("name = {name:?}"))
        .replace("dc1", datacenter)
        .replace("seeds = []", &format!("seeds = {seeds:?}"));
    machine.write("etc/peer/cluster.toml", &config);
    let unit = read("scripts/release/packaging/peer.service");
    let command = unit.lines().find_map(|line| line.strip_prefix("ExecStart=/usr/bin/"));
    machine.start_peer(command.unwrap(), "var/lib/peer")
}

fn uncomment_constraints(machine: &Machine, file: &str) {
    let mut job = fs::read_to_string(machine.home.join(file)).unwrap();
    for (task, datacenter) in [("source", "shanghai"), ("sink", "beijing")] {
        let comment = format!("#[[{task}.constraint]]\n#attribute = \"${{node.datacenter}}\"\n#value = \"dc1\"");
        assert!(job.contains(&comment), "{job}");
        job = job.replace(&comment, &comment.replace('#', "").replace("dc1", datacenter));
    }
    machine.write(file, &job);
}

#[test]
#[ignore = "needs MySQL"]
fn cluster_setup_ends_with_a_streaming_job() {
    let mut page = Page::open("docs/operations/first-day.md");
    let (source, target) = start_pair();
    let mut shanghai = machine_with_package("sh-1", &[("db1", source), ("db2", target)]);
    let mut beijing = machine_with_package("bj-1", &[]);
    shanghai.run(&page.step("peer keygen"));
    shanghai.copy_to(&beijing, "cluster.key");

    page.skip("apt install", "installs a system package");
    let install_key = page.step("install");
    shanghai.run(&install_key);
    beijing.run(&install_key);
    page.skip("vi /etc/peer/cluster.toml", "interactive; `start_service` edits the file");
    page.skip(
        "systemctl enable --now peer",
        "needs systemd; `start_service` runs the unit's command",
    );
    let seed = start_service(&mut shanghai, "sh-1", "shanghai", &[]);
    let joined = start_service(&mut beijing, "bj-1", "beijing", &[&seed]);
    shanghai.substitute("10.1.0.1:7420", &seed);
    shanghai.substitute("10.2.0.1:7420", &joined);
    shanghai.substitute("0.1.0", env!("CARGO_PKG_VERSION"));
    shanghai.await_output(&page.step("peer members"));

    shanghai.run(&page.step("peer init"));
    uncomment_constraints(&shanghai, "orders.toml");
    shanghai.copy_to(&beijing, "orders.toml");
    let export = page.step("export");
    for machine in [&mut shanghai, &mut beijing] {
        machine.add_to_profile("unset PEER_ADDRESS");
        machine.add_to_profile(&export.text);
        machine.run(&page.step("peer grants"));
    }

    let standby = machine_with_package("sh-2", &[]);
    let secret = "var/lib/peer/secrets/orders-source.toml";
    shanghai.copy_to(&standby, secret);
    standby.run(&page.step("install"));
    standby.run(&page.step("install"));
    assert!(standby.home.join(secret).is_file());

    shanghai.run(&page.step("peer submit"));
    assert_replicates(source, target);
}
