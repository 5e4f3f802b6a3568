//! The servers that `scripts/mysql` and `scripts/kafka` start: their defaults, their start, and their isolation from each other.

use std::collections::BTreeSet;
use std::fs::Permissions;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use mysql_async::prelude::Queryable;

use crate::support::servers::{self, servers};
use crate::support::{broker, guard};

/// At startup, MySQL and MariaDB delete every `#sql*` file in their `tmpdir`. If that directory is shared, the queries of a running
/// MariaDB fail with error 6, or the server crashes.
#[tokio::test]
#[ignore = "needs MySQL"]
async fn starting_server_keeps_the_temporary_files_of_a_running_server() {
    let mut conn = servers().source.conn().await;
    let tmpdir: String = conn.query_first("SELECT @@tmpdir").await.unwrap().unwrap();
    let file = Path::new(&tmpdir).join(format!("#sql-isolation-{}", std::process::id()));
    std::fs::write(&file, "").unwrap();
    servers::start_series("mariadb-11", "second", &[]);
    std::fs::remove_file(&file).expect("the running server's temporary file still exists");
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn servers_have_the_vendors_default_collations() {
    for (series, collation) in [
        ("5.7", "latin1_swedish_ci"),
        ("8.0", "utf8mb4_0900_ai_ci"),
        ("8.4", "utf8mb4_0900_ai_ci"),
    ] {
        let server = servers::start_series(series, series, &[]);
        let query = format!("SELECT @@collation_server = '{collation}'");
        assert_eq!(server.number(&query).await, 1, "{series} should default to {collation}");
    }
}

/// A process has no command line while it executes another program, as `setsid` does. This `java` executes itself many times, and
/// then exits without having listened.
#[test]
#[ignore = "needs Kafka"]
fn broker_that_never_answers_is_not_reported_as_started() {
    broker::script(["install"].iter());
    let folder = tempfile::tempdir().unwrap();
    let java = folder.path().join("java");
    let program = r#"#!/bin/sh
        case $1 in -Dpeer.kafka=*) ;; *) exit 0 ;; esac
        export ROUND=$((${ROUND:-0} + 1))
        [ $ROUND -gt 3000 ] || exec "$0" "$1""#;
    std::fs::write(&java, program).unwrap();
    std::fs::set_permissions(&java, Permissions::from_mode(0o755)).unwrap();
    let path = format!("{}:{}", folder.path().display(), std::env::var("PATH").unwrap());
    let mut start = Command::new(guard::script("kafka"));
    let output = start
        .env("PATH", path)
        .arg("start")
        .arg(folder.path().join("broker"))
        .output()
        .unwrap();
    assert!(!output.status.success(), "{output:?}");
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("exited or does not respond"),
        "{output:?}"
    );
}

fn reserve_ports(command: &mut Command, count: u16) -> u16 {
    let output = command.arg(count.to_string()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap().trim().parse().unwrap()
}

fn port_allocator() -> Command {
    Command::new(guard::script("lib/reserve-ports"))
}

#[test]
fn concurrent_port_reservations_do_not_overlap() {
    let threads = [(); 16].map(|()| std::thread::spawn(|| reserve_ports(&mut port_allocator(), 3)));
    let first_ports = threads.map(|thread| thread.join().unwrap());
    let ports: BTreeSet<u16> = first_ports.into_iter().flat_map(|first| first..first + 3).collect();
    assert_eq!(ports.len(), 48);
}

#[test]
fn port_reservation_skips_a_port_in_use() {
    let first = reserve_ports(&mut port_allocator(), 4);
    let _listener = TcpListener::bind(("127.0.0.1", first + 1)).unwrap();
    let cache = tempfile::tempdir().unwrap();
    std::fs::create_dir(cache.path().join("peer")).unwrap();
    std::fs::write(cache.path().join("peer/next-port"), format!("{first}\n")).unwrap();
    assert_eq!(
        reserve_ports(port_allocator().env("XDG_CACHE_HOME", cache.path()), 2),
        first + 2
    );
}
