//! Tests of valid and invalid cluster files, flags and environment variables.

use peer_replication::diagnostic::ErrorCode;

use super::*;
use crate::config::fault_list::tests::lines;

const SHIPPED: &str = include_str!("../../cluster.toml");

fn load(text: &str) -> Result<Config, Diagnostics> {
    load_with(text, &Overrides::default())
}

fn load_with(text: &str, overrides: &Overrides) -> Result<Config, Diagnostics> {
    parse_cluster(text, Some(Path::new("/etc/peer")), overrides, "host-1")
}

fn faults(text: &str, overrides: &Overrides) -> Vec<String> {
    lines(&load_with(text, overrides).expect_err("is refused"))
}

#[test]
fn shipped_file_matches_defaults() {
    let shipped = parse_cluster(SHIPPED, None, &Overrides::default(), "host-1").unwrap_or_else(|faults| panic!("{faults}"));
    let empty = parse_cluster("", None, &Overrides::default(), "host-1").expect("is valid");
    assert_eq!(shipped, empty);
}

#[test]
fn shipped_file_shows_every_option() {
    let shown: String = SHIPPED
        .lines()
        .map(|line| {
            format!(
                "{}\n",
                line.strip_prefix('#').filter(|rest| !rest.starts_with(' ')).unwrap_or(line)
            )
        })
        .collect();
    load(&shown).unwrap_or_else(|faults| panic!("{faults}"));
    let table: toml::Table = shown.parse().expect("is TOML");
    let keys = |name: &str| table[name].as_table().map_or(0, toml::Table::len);
    assert_eq!(
        (
            keys("cluster"),
            keys("peer"),
            keys("listen"),
            keys("advertise"),
            keys("limits")
        ),
        (3, 6, 4, 1, 4)
    );
    let link = table["link"]["beijing"].as_table().map_or(0, toml::Table::len);
    assert_eq!(link, 2);
}

#[test]
fn empty_file_yields_documented_defaults() {
    let config = load("").expect("is valid");
    assert_eq!(
        (config.name.as_str(), config.datacenter.as_str(), config.cluster_name.as_str()),
        ("host-1", "dc1", "default")
    );
    assert_eq!(config.data_dir, Path::new("/etc/peer/data"));
    assert_eq!(
        (config.key_file.as_path(), config.is_key_file_default),
        (Path::new("/etc/peer/data/cluster.key"), true)
    );
    assert_eq!(config.listen_peer.to_string(), "0.0.0.0:7420");
    assert_eq!(
        (config.capacity, config.memory_bytes, config.links.others.rate_bytes),
        (128, 64 << 20, 0)
    );
}

#[test]
fn flags_override_file_and_lists_merge() {
    let text = "[cluster]\nseeds = [\"a\"]\nkey_file = \"k/cluster.key\"\n[peer]\nname = \"n\"\nmeta = { rack = \"r1\", x = \"y\" }\ndata_dir = \"d\"\n";
    let overrides = Overrides {
        name: Some(Override::flag("name", "m")),
        meta: vec![Override::flag("meta", "rack=r2")],
        seeds: vec![Override::flag("seed", "b:1"), Override::flag("seed", "a:7420")],
        data_dir: Some(Override::flag("data-dir", "here")),
        ..Overrides::default()
    };
    let config = load_with(text, &overrides).unwrap_or_else(|faults| panic!("{faults}"));
    assert_eq!(config.name, "m");
    assert_eq!(
        config.meta,
        [("rack".to_owned(), "r2".to_owned()), ("x".to_owned(), "y".to_owned())].into()
    );
    assert_eq!(config.seeds, ["a:7420", "b:1"]);
    assert_eq!(config.data_dir, Path::new("here"), "typed paths start where they are typed");
    assert_eq!(
        config.key_file,
        Path::new("/etc/peer/k/cluster.key"),
        "written paths start at the file"
    );
}

#[test]
fn capped_link_requires_rate() {
    let of = |limits: &str| load(&format!("[limits]\n{limits}"));
    let config = of("link_rate = \"20 MB/s\"\ncongestion = \"capped\"").unwrap_or_else(|faults| panic!("{faults}"));
    assert_eq!(
        config.links.to("anywhere").congestion,
        peer_replication::link::Congestion::Capped(20_000_000)
    );
    let faults = of("congestion = \"capped\"").expect_err("which rate?");
    assert!(faults.to_string().contains("`capped` without a link_rate"), "{faults}");
    let faults = of("congestion = \"fast\"").expect_err("no such word");
    assert!(faults.to_string().contains("fast"), "{faults}");
}

#[test]
fn reports_all_file_and_flag_errors() {
    let text = "[cluster]\nname = \"\"\nseed = []\n[peer]\ncapacity = 0\nmeta = { \"a b\" = \"c\", d = 1 }\n[listen]\npeer = \"7420\"\nadmin = \"0.0.0.0:7421\"\n[limits]\nmemory = \"1 MiB\"\nlink_rate = true\n[what]\n";
    let overrides = Overrides {
        http: Some(Override::flag("http", "10.0.0.1:1")),
        advertise: Some(Override {
            origin: "PEER_ADVERTISE".into(),
            text: "0.0.0.0:7420".into(),
        }),
        meta: vec![Override::flag("meta", "novalue")],
        ..Overrides::default()
    };
    let found = faults(text, &overrides);
    let expected = [
        "PEER1004 `cluster.name` at line 2, column 8 | ``",
        "PEER1002 `cluster.seed` at line 3, column 1 | unknown key",
        "PEER1004 `peer.capacity` at line 5, column 12 | `0`",
        "PEER1004 `peer.meta.a b` at line 6, column 18 | `a b`",
        "PEER1004 `peer.meta.d` at line 6, column 27 | a value of type integer",
        "PEER1004 `listen.peer` at line 8, column 8 | `7420`",
        "PEER1004 `limits.memory` at line 11, column 10 | `1 MiB`",
        "PEER1004 `limits.link_rate` at line 12, column 13 | a value of type boolean",
        "PEER1002 `what` at line 13, column 2 | unknown key",
        "PEER1004 `PEER_ADVERTISE` | `0.0.0.0:7420`",
        "PEER1004 `--meta` | `novalue`",
    ];
    assert_eq!(found, expected);
}

#[test]
fn oversized_tags_are_rejected() {
    let text = format!("[peer]\nmeta = {{ a = \"{}\" }}\n", "x".repeat(5000));
    assert!(faults(&text, &Overrides::default())[0].ends_with("tags of 5001 bytes"));
}

#[test]
fn listeners_need_distinct_ports() {
    let found = faults(
        "[listen]\nadmin = \"127.0.0.1:5\"\nhttp = \"127.0.0.1:5\"\n",
        &Overrides::default(),
    );
    assert!(
        found.len() == 1 && found[0].starts_with("PEER1004 `listen.http` at line 3"),
        "{found:?}"
    );
    load("[listen]\nadmin = \"127.0.0.1:0\"\nhttp = \"127.0.0.1:0\"\n").expect("0 is any free port");
}

#[test]
fn parses_access_and_rejects_incomplete_certificate() {
    let config = load("").expect("is valid");
    assert_eq!((config.access.group, config.access.group_role), (None, Role::Operator));
    assert_eq!((config.access.certificate, config.access.is_loopback_trusted), (None, true));
    let text = "[access]\nloopback = \"tokens\"\n";
    assert!(!load(text).expect("is valid").access.is_loopback_trusted);
    let text = "[access]\ngroup = \"dba\"\ngroup_role = \"admin\"\ncertificate = \"c.pem\"\nkey = \"k.pem\"\n";
    let access = load(text).expect("is valid").access;
    assert_eq!((access.group.as_deref(), access.group_role), (Some("dba"), Role::Admin));
    assert_eq!(access.certificate, Some(("/etc/peer/c.pem".into(), "/etc/peer/k.pem".into())));
    let found = faults(
        "[access]\ngroup_role = \"root\"\nkey = \"k.pem\"\nloopback = \"yes\"\n",
        &Overrides::default(),
    );
    let expected = [
        "PEER1004 `access.group_role` at line 2, column 14 | `root`",
        "PEER1004 `access.key` at line 3, column 1 | no access.certificate",
        "PEER1004 `access.loopback` at line 4, column 12 | `yes`",
    ];
    assert_eq!(found, expected);
}

#[test]
fn missing_file_error_names_path() {
    let error = load_cluster(Some(Path::new("/nowhere/cluster.toml")), &Overrides::default()).expect_err("is refused");
    assert_eq!(
        (error.0[0].code, error.0[0].object.as_str()),
        (ErrorCode::ClusterFileUnreadable, "`/nowhere/cluster.toml`")
    );
}
