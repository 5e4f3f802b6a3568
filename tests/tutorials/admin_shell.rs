//! docs/guides/admin-shell.md, with a real `nc`.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::symlink;
use std::process::{Command, Stdio};

use peer::api::shell::{HELLO, PROMPT};
use serde_json::Value;

use super::databases::{assert_replicates, start_pair};
use super::machine::Machine;
use super::page::{Page, Step};
use crate::support::programs::{Daemon, tool};

const DOCUMENTED_ADDRESS: &str = "127.0.0.1 7421";
const DOCUMENTED_VERSION: &str = "0.1.0";

/// Installs `nc` on a machine whose peer runs, and directs the documented commands to that peer. Returns the shell's host and port.
pub fn provide_nc(machine: &mut Machine) -> String {
    symlink(tool(&["nc"]), machine.home.join("bin/nc")).unwrap();
    let addresses: Value = serde_json::from_slice(&fs::read(machine.home.join("data/run.json")).unwrap()).unwrap();
    let address = addresses["admin"].as_str().unwrap().replace(':', " ");
    machine.substitute(DOCUMENTED_ADDRESS, &address);
    machine.substitute(DOCUMENTED_VERSION, env!("CARGO_PKG_VERSION"));
    address
}

#[test]
#[ignore = "needs MySQL and netcat"]
fn admin_shell_answers_as_the_guide_shows() {
    let mut page = Page::open("docs/guides/admin-shell.md");
    let (source, target) = start_pair();
    let mut machine = Machine::new("machine", &[("db1", source), ("db2", target)]);
    machine.start_peer("peer start", "data");
    for line in [
        "peer init mysql://db1/shop mysql://db2/shop",
        "peer grants shop.toml --apply",
        "peer submit shop.toml --wait",
    ] {
        machine.await_success(line);
    }
    let address = provide_nc(&mut machine);

    type_session(&page.step(&format!("nc {DOCUMENTED_ADDRESS}")), &address);
    machine.await_success("peer cluster audit --json | grep 'index rebuild'");
    assert_replicates(source, target);
    machine.run(&page.step("echo 'show shop' | nc"));
    // The variable gave the peer a free port, but `peer shell` would take it for the shell's address.
    machine.add_to_profile("unset PEER_ADMIN");
    machine.run(&page.step("echo 'pause shop' | peer shell"));
}

/// Types each line that follows a prompt, and compares what comes back with the page. The last line must end the session.
fn type_session(step: &Step, address: &str) {
    let mut command = Command::new(tool(&["nc"]));
    command.args(address.split(' ')).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut nc = Daemon(command.spawn().unwrap());
    let (mut keyboard, mut screen) = (nc.0.stdin.take().unwrap(), BufReader::new(nc.0.stdout.take().unwrap()));

    let greeting = read_answer(&mut screen);
    let transcript = step.output.replace(challenge_word(&step.output), challenge_word(&greeting));
    let transcript = transcript.replace(DOCUMENTED_VERSION, env!("CARGO_PKG_VERSION"));
    let exchanges: Vec<&str> = transcript.split(PROMPT).collect();
    let [documented_greeting, exchanges @ .., last] = &exchanges[..] else {
        panic!("{step} shows no command");
    };
    assert_eq!(greeting, *documented_greeting, "{step}");
    for exchange in exchanges {
        let (typed, answer) = exchange.split_once('\n').unwrap();
        writeln!(keyboard, "{typed}").unwrap();
        assert_eq!(read_answer(&mut screen), answer, "{step}: {typed}");
    }
    write!(keyboard, "{last}").unwrap();
    drop(keyboard);
    assert_eq!(screen.fill_buf().unwrap(), b"", "{step}: {last}");
}

/// Returns the text before the next prompt.
fn read_answer(screen: &mut impl BufRead) -> String {
    let mut bytes = Vec::new();
    while !bytes.ends_with(PROMPT.as_bytes()) {
        let count = screen.read_until(b' ', &mut bytes).unwrap();
        assert!(count > 0, "the session ended after: {}", String::from_utf8_lossy(&bytes));
    }
    String::from_utf8_lossy(&bytes[..bytes.len() - PROMPT.len()]).into_owned()
}

fn challenge_word(greeting: &str) -> &str {
    let (_, rest) = greeting.split_once(HELLO).expect(greeting);
    rest.split('`').next().unwrap()
}
