//! Tests of valid and invalid job files.

use peer_replication::apply::{OnConflict, RowCheck};
use peer_replication::ddl::DdlAction;
use peer_replication::job::database::{Secret, TlsMode};
use peer_replication::job::document::to_document;
use peer_replication::job::job_file::JobFile;
use peer_replication::job::{ApplySpec, Compression, ExistingTable, LinkSpec, StartPoint};
use peer_replication::stream::DdlKind;

use super::*;
use crate::config::fault_list::tests::lines;

const SMALL: &str = r#"
name = "orders"
[source]
host = "10.0.0.1"
user = "repl"
password = { secret = "src" }
[sink]
host = "10.0.0.2"
user = "apply"
password = "s3cret"
[[tables]]
schema = "shop"
table = "orders"
"#;

fn faults(text: &str) -> Vec<String> {
    lines(&parse_job(text).expect_err("is refused"))
}

#[test]
fn minimal_job_gets_documented_defaults() {
    let spec = parse_job(SMALL).expect("is valid");
    assert_eq!(spec.source.start, StartPoint::Snapshot);
    assert_eq!(spec.source.endpoint.password, Secret::Named("src".into()));
    assert_eq!(
        (spec.sink.endpoint().port, spec.sink.endpoint().tls),
        (3306, TlsMode::Preferred)
    );
    assert_eq!(spec.sink.meta_schema(), "peer_meta");
    let link = LinkSpec {
        compression: Compression::Lz4,
        rate_bytes: 0,
        batch_bytes: 262_144,
        batch_delay_ms: 0,
    };
    assert_eq!(spec.link, link);
    assert_eq!(
        spec.apply,
        ApplySpec {
            connections: Default::default(),
            max_threads_running: Default::default(),
            group_transactions: 10_000,
            group_bytes: 8 << 20,
            check: RowCheck::Key,
        }
    );
}

#[test]
fn ipv6_host_may_have_brackets_but_no_port() {
    for host in ["::1", "[::1]"] {
        let spec = parse_job(&SMALL.replace("10.0.0.1", host)).expect("is valid");
        assert_eq!(spec.source.endpoint.host, "::1");
    }
    assert!(faults(&SMALL.replace("10.0.0.1", "[::1]:3306"))[0].contains("`source.host`"));
}

#[test]
fn accepts_every_supported_option() {
    let text = r#"
name = "orders"
datacenters = ["shanghai", "bei*"]
[[constraint]]
attribute = "${meta.rack}"
operator = "is_set"
[source]
kind = "mysql"
host = "172.100.9.1"
port = 13306
user = "repl"
password = { secret = "orders-src" }
tls = "verify-ca"
ca = """-----BEGIN CERTIFICATE-----
MIIB
-----END CERTIFICATE-----"""
start = "now"
[[source.constraint]]
attribute = "${node.datacenter}"
operator = "="
value = "shanghai"
[source.snapshot]
parallel = 4
chunk_rows = 0
[[tables]]
schema = "shop"
table = "orders"
[[tables]]
schema = "shop"
table = "größe"
[filter]
skip = []
[sink]
kind = "mysql"
host = "172.100.9.2"
port = 3306
user = "apply"
on_conflict = "pause"
existing_table = "empty"
on_ddl = "apply"
meta_schema = "peer_meta_2"
[[sink.constraint]]
attribute = "${node.datacenter}"
value = "beijing"
[link]
compression = "none"
rate = "20 MB/s"
batch_bytes = "1 MiB"
batch_delay = "5 ms"
[apply]
group_transactions = 10
group_bytes = "1 MiB"
check = "key"
[restart]
attempts = 5
interval = "10 m"
delay = "1 s"
max_delay = "30 s"
[reschedule]
unlimited = true
"#;
    let spec = parse_job(text).unwrap_or_else(|faults| panic!("{faults}"));
    assert_eq!(spec.link.rate_bytes, 20_000_000);
    assert_eq!(spec.link.batch_delay_ms, 5);
    assert_eq!(spec.sink.constraints[0].operator, "=");
    assert_eq!(spec.tables.len(), 2);
    let json = serde_json::to_value(&spec).expect("writes");
    assert_eq!(serde_json::from_value::<JobSpec>(json).expect("reads"), spec);
}

#[test]
fn reports_all_errors_with_locations() {
    let text = SMALL
        .replace("name = \"orders\"", "name = \"Orders!\"\nnmae = 1")
        .replace("host = \"10.0.0.1\"", "host = \"10.0.0.1\"\nport = 70000\nstrat = \"now\"")
        .replace("user = \"apply\"", "user = 7\ntls = \"yes\"");
    let text = format!("{text}\n[link]\nrate = \"20 MB\"\nbatch_bytes = \"1 GiB\"\nbatch_delay = true\n");
    let found = faults(&text);
    let expected = [
        "PEER1104 `name` at line 2, column 8 | `Orders!`",
        "PEER1102 `nmae` at line 3, column 1 | unknown key",
        "PEER1104 `source.port` at line 6, column 8 | `70000`",
        "PEER1102 `source.strat` at line 7, column 1 | unknown key",
        "PEER1104 `sink.user` at line 12, column 8 | a value of type integer",
        "PEER1104 `sink.tls` at line 13, column 7 | `yes`",
        "PEER1104 `link.rate` at line 20, column 8 | `20 MB`",
        "PEER1104 `link.batch_bytes` at line 21, column 15 | `1 GiB`",
        "PEER1104 `link.batch_delay` at line 22, column 15 | a value of type boolean",
    ];
    assert_eq!(found, expected);
}

#[test]
fn empty_file_lists_missing_keys() {
    let found = faults("");
    for key in ["name", "source.host", "source.user", "sink.host", "sink.user"] {
        assert!(found.contains(&format!("PEER1105 `{key}` | nothing")), "{key} in {found:?}");
    }
}

#[test]
fn kafka_client_certificate_is_a_secret_and_never_a_path() {
    let job = "name = 'a'\n[source]\nhost = 'h'\nuser = 'u'\n[sink]\nkind = 'kafka'\nbrokers = ['k:1']\nclient_certificate = ";
    let spec = parse_job(&format!("{job}{{ secret = 'k' }}")).expect("is valid");
    assert_eq!(spec.sink.endpoint().certificate_secret(), Some("k"));
    assert_eq!(spec.sink.endpoint().tls, TlsMode::VerifyIdentity);
    assert_eq!(parse_job(&JobFile::new(&spec).render().0), Ok(spec));
    for (rest, words) in [
        ("'client.pem'", "a value of type string"),
        ("{ secret = '../client' }", "`../client`"),
        ("{ secret = 'k' }\nuser = 'u'", "together with a SASL login"),
        ("{ secret = 'k' }\ntls = 'disabled'", "without TLS"),
    ] {
        let faults = parse_job(&format!("{job}{rest}")).expect_err(rest).to_string();
        assert!(faults.contains(words), "{faults}");
    }
}

#[test]
fn kafka_sink_round_trips_and_rejects_mysql_options() {
    let job = "name = 'a'\n[source]\nhost = 'h'\nuser = 'u'\n[sink]\nkind = 'kafka'\nbrokers = ['k:1', 'l:2']\nuser = 'u'\n";
    let spec = parse_job(job).unwrap();
    assert_eq!(spec.sink.endpoint().tls, TlsMode::VerifyIdentity);
    assert_eq!(serde_json::from_value::<JobSpec>(serde_json::json!(spec)).unwrap(), spec);
    for (more, named) in [
        ("on_conflict = 'pause'", "`sink.on_conflict`"),
        ("[apply]\ncheck = 'image'", "PEER1111"),
        ("meta_topic = 'a b'", "`sink.meta_topic`"),
    ] {
        let found = faults(&format!("{job}{more}"));
        assert!(found.len() == 1 && found[0].contains(named), "{found:?}");
    }
}

#[test]
fn default_copy_settings_are_not_serialized() {
    let text =
        SMALL.replace("[sink]", "[sink]\nexisting_table = \"merge\"") + "[source.snapshot]\nparallel = 8\nchunk_rows = 500\n";
    let spec = parse_job(&text).expect("valid");
    assert_eq!((spec.source.snapshot.parallel, spec.source.snapshot.chunk_rows), (8, 500));
    assert_eq!(spec.sink.as_mysql().expect("MySQL").existing_table, ExistingTable::Merge);
    let stored = to_document(&parse_job(SMALL).expect("valid"));
    assert!(stored["source"].get("snapshot").is_none() && stored["sink"].get("existing_table").is_none());
    let found = faults(&format!("{SMALL}[source.snapshot]\nparallel = 17\n"));
    assert!(found[0].starts_with("PEER1104 `source.snapshot.parallel`"), "{found:?}");
}

#[test]
fn parses_conflict_policy() {
    let text = SMALL.replace("[sink]", "[sink]\non_conflict = \"target-wins\"") + "[apply]\ncheck = \"image\"\n";
    let policy = parse_job(&text).expect("is valid").conflict_policy();
    assert_eq!((policy.on_conflict, policy.check), (OnConflict::TargetWins, RowCheck::Image));
    let policy = parse_job(SMALL).expect("is valid").conflict_policy();
    assert_eq!((policy.on_conflict, policy.check), (OnConflict::Pause, RowCheck::Key));
}

#[test]
fn parses_continuous_verification() {
    let verify = |text: &str| {
        parse_job(&format!("{SMALL}\n{text}"))
            .expect(text)
            .verify
            .map(|spec| (spec.rows_per_s, spec.full_pass_ms))
    };
    assert_eq!(verify(""), None);
    assert_eq!(verify("[verify]\nmode = \"manual\"\nrate = \"100 rows/s\""), None);
    assert_eq!(verify("[verify]\nmode = \"continuous\""), Some((5000, 7 * 86_400_000)));
    assert_eq!(
        verify("[verify]\nrate = \"100 rows/s\"\nfull_pass = \"1 h\""),
        Some((100, 3_600_000))
    );
    let found = faults(&format!("{SMALL}\n[verify]\nrate = \"5 MB/s\"\nfull_pass = \"1 s\""));
    assert_eq!(found.len(), 2, "{found:#?}");
}

#[test]
fn start_accepts_keyword_gtid_set_or_position() {
    let start = |text: &str| {
        let text = SMALL.replace("[source]", &format!("[source]\nstart = {text}"));
        parse_job(&text).map(|spec| serde_json::to_value(spec.source.start).expect("writes"))
    };
    let set = "3e11fa47-71ca-11e1-9e33-c80aa9429562:1-140";
    for (text, expected) in [
        ("\"now\"".to_owned(), serde_json::json!("now")),
        ("\"snapshot-only\"".to_owned(), serde_json::json!("snapshot-only")),
        (format!("{{ gtid = \"{set}\" }}"), serde_json::json!({ "gtid": set })),
        (
            "{ file = \"binlog.000003\", position = 157 }".to_owned(),
            serde_json::json!({ "file": "binlog.000003", "position": 157 }),
        ),
    ] {
        assert_eq!(start(&text).expect("is valid"), expected);
    }
    for text in [
        "{ gtid = \"x\" }",
        "{ file = \"b.1\" }",
        "{ position = 4 }",
        "{ gtid = \"\", file = \"b.1\" }",
        "{}",
    ] {
        let shown = start(text).expect_err("is refused").to_string();
        assert!(shown.starts_with("PEER1104 `source.start"), "{text}: {shown}");
    }
}

#[test]
fn distinguishes_invalid_from_unsupported_values() {
    for (tail, code) in [
        ("[restart]\nattempts = -1", "PEER1104"),
        ("[filter]\nskip = [\"dml.truncate\"]", "PEER1104"),
        ("[apply]\ncheck = \"none\"", "PEER1104"),
        ("[source.snapshot]\nchunk_rows = \"many\"", "PEER1104"),
    ] {
        let found = faults(&format!("{SMALL}\n{tail}\n"));
        assert!(found.len() == 1 && found[0].starts_with(code), "{found:?}");
    }
}

#[test]
fn errors_never_echo_passwords() {
    for password in [
        "{ text = \"hunter2\" }",
        "[\"hunter2\"]",
        "{ secret = [\"hunter2\"] }",
        "\"hunter2",
        "hunter2",
    ] {
        let text = SMALL.replace("\"s3cret\"", password);
        let shown = parse_job(&text).expect_err("is refused").to_string();
        assert!(!shown.contains("hunter2"), "{shown}");
    }
    let shown = format!("{:?}", parse_job(SMALL).expect("is valid"));
    assert!(!shown.contains("s3cret"), "{shown}");
}

#[test]
fn syntax_error_does_not_hide_other_errors() {
    let found = faults(&SMALL.replace("user = \"repl\"", "user = = 3\nprot = 1"));
    assert!(found[0].starts_with("PEER1101 line 5"), "{found:?}");
    assert!(found.iter().any(|fault| fault.contains("source.prot")), "{found:?}");
}

#[test]
fn rejects_duplicate_table_system_schema_and_self_replication() {
    let twice = format!("{SMALL}\n[[tables]]\nschema = \"shop\"\ntable = \"orders\"\n");
    assert!(faults(&twice)[0].contains("duplicate table"));
    assert!(faults(&SMALL.replace("\"shop\"", "\"mysql\""))[0].starts_with("PEER1104 `tables[1].schema`"));
    assert!(faults(&SMALL.replace("\"shop\"", "\"peer_meta\""))[0].starts_with("PEER1104 `tables[1].schema`"));
    assert!(faults(&SMALL.replace("10.0.0.2", "10.0.0.1"))[0].starts_with("PEER1104 `sink.host`"));
}

#[test]
fn invalid_constraint_is_reported_with_location() {
    let text = format!("{SMALL}\n[[sink.constraint]]\nattribute = \"${{node.planet}}\"\nvalue = \"mars\"\n");
    let found = faults(&text);
    assert!(
        found.len() == 1 && found[0].starts_with("PEER1107 `sink.constraint[1]` at line 15"),
        "{found:?}"
    );
}

#[test]
fn unmapped_exact_tables_need_no_rules() {
    let spec = parse_job(&format!("{SMALL}merge = false")).expect("is valid");
    assert!(spec.tables.len() == 1 && spec.selection.is_empty(), "{spec:?}");
    let json = to_document(&spec);
    assert_eq!(json["tables"], serde_json::json!([{ "schema": "shop", "table": "orders" }]));
}

#[test]
fn table_rules_keep_file_order() {
    let text = r#"
[[tables]]
schema = '/shop_(\d+)/'
columns = ["id", "total"]
to = { schema = "s$1", columns = { total = "amount" } }
[[exclude]]
schema = "shop"
table = "/_tmp_.*/"
[filter]
skip = ["dml.delete", "dml.update", "dml.delete"]
"#;
    let spec = parse_job(&format!("{SMALL}{text}")).unwrap_or_else(|faults| panic!("{faults}"));
    let json = serde_json::to_value(&spec).expect("writes");
    let expected = serde_json::json!({
        "rules": [
            { "schema": "shop", "table": "orders" },
            { "schema": "/shop_(\\d+)/", "columns": ["id", "total"], "to": { "schema": "s$1", "columns": { "total": "amount" } } },
        ],
        "excludes": [{ "schema": "shop", "table": "/_tmp_.*/" }],
        "skip": ["delete", "update"],
    });
    assert_eq!((serde_json::json!(spec.selection), spec.tables.len()), (expected, 0));
    assert_eq!(serde_json::from_value::<JobSpec>(json).expect("reads"), spec);
}

#[test]
fn job_without_tables_selects_all() {
    let text = SMALL.split("[[tables]]").next().expect("the part before");
    let spec = parse_job(text).unwrap_or_else(|faults| panic!("{faults}"));
    assert!(spec.tables.is_empty() && spec.selection.is_empty(), "{spec:?}");
}

#[test]
fn invalid_table_rule_is_reported_with_location() {
    let tables = "[[tables]]\nschema = \"a\"\ntable = \"/b_(.*)/\"\n";
    for (tail, expected) in [
        ("[[tables]]\nschema = \"/(/\"".to_owned(), "PEER1104 `tables[2].schema`"),
        (format!("{tables}columns = []"), "PEER1104 `tables[2].columns`"),
        (
            format!("{tables}to = {{ table = \"x_$2\" }}"),
            "PEER1104 `tables[2].to.table`",
        ),
        (
            format!("{tables}to = {{ schema = \"sys\" }}"),
            "PEER1104 `tables[2].to.schema`",
        ),
        (
            format!("{tables}to = {{ schema = \"peer_meta\" }}"),
            "PEER1104 `tables[2].to.schema`",
        ),
        (
            format!("{tables}to = {{ columns = {{ a = \"\" }} }}"),
            "PEER1104 `tables[2].to.columns.a`",
        ),
        (format!("{tables}{tables}"), "PEER1104 `tables[3].table`"),
        (format!("{tables}where = \"id < NOW()\""), "PEER1104 `tables[2].where`"),
        (format!("{tables}where = \"\""), "PEER1104 `tables[2].where`"),
        ("[[exclude]]\ntable = \"t\"".to_owned(), "PEER1105 `exclude[1].schema`"),
    ] {
        let found = faults(&format!("{SMALL}\n{tail}\n"));
        assert!(found.len() == 1 && found[0].starts_with(expected), "{expected}: {found:?}");
    }
}

/// Regression test: each of these files has only a few kilobytes, but once took seconds to minutes, or hundreds of megabytes.
#[test]
fn pathological_input_parses_quickly() {
    let many = |count: usize, block: &dyn Fn(usize) -> String| (0..count).map(block).collect::<String>();
    let pattern = |n: usize| format!("[[tables]]\nschema = '/\\w{{200}}N{n}/'\n");
    let exclude = |n: usize| format!("[[exclude]]\nschema = '/\\w{{200}}N{n}/'\n");
    let rule = |n: usize| format!("[[sink.constraint]]\nattribute = '${{node.class}}'\nregexp = '\\w{{200}}N{n}'\n");
    let columns = many(4_000, &|n| format!("{n:x}_,").replacen(|c: char| c.is_ascii_digit(), "a", 1));
    for (text, word) in [
        (many(50, &pattern), "too large"),
        (many(5_000, &exclude), "PEER2104"),
        (many(20, &rule), "PEER1107"),
        (many(2_000, &rule), "at most 32"),
        (format!("[[tables]]\nschema = 'a'\nwhere = \"1 IN ({columns}1)\"\n"), ""),
        (format!("a{} = 1\n", ".a".repeat(100_000)), "PEER1101"),
        (format!("a = {}\n", "[".repeat(100_000)), "PEER1101"),
    ] {
        let began = std::time::Instant::now();
        let refused = parse_job(&format!("{SMALL}{text}")).map_or_else(|faults| faults.to_string(), |_| String::new());
        assert!(
            refused.contains(word),
            "{word}: {}",
            refused.chars().take(500).collect::<String>()
        );
        assert!(began.elapsed().as_secs() < 20, "{word}: {:?}", began.elapsed());
    }
}

proptest::proptest! {
    #[test]
    fn arbitrary_text_never_panics(text in "[a-z\\[\\]\"=.{}#\n0-9 /,$-]{0,200}") {
        let _ = parse_job(&text);
        let _ = parse_job(&format!("{SMALL}{text}"));
    }
}

#[test]
fn ddl_policy_is_global_or_per_kind() {
    let on_ddl = |line: &str| {
        let parsed = parse_job(&SMALL.replace("[sink]", &format!("[sink]\n{line}")));
        parsed.map(|job| job.sink.as_mysql().expect("MySQL").on_ddl.clone())
    };
    assert_eq!(on_ddl("on_ddl = {}"), on_ddl(""));
    let all = on_ddl("on_ddl = \"pause\"").expect("reads");
    assert_eq!(all.action(DdlKind::Truncate), DdlAction::Pause);
    let some = on_ddl("on_ddl = { drop-column = \"pause\", drop-table = \"skip\" }").expect("reads");
    assert_eq!(some.action(DdlKind::DropColumn), DdlAction::Pause);
    assert_eq!(some.action(DdlKind::DropTable), DdlAction::Skip);
    assert_eq!(some.action(DdlKind::AlterTable), DdlAction::Apply);
    for (line, word) in [
        ("on_ddl = \"skip\"", "another table"),
        ("on_ddl = { rename-table = \"skip\" }", "another table"),
        ("on_ddl = { drop-colum = \"pause\" }", "drop-colum"),
        ("on_ddl = { drop-column = \"maybe\" }", "maybe"),
    ] {
        let found = faults(&SMALL.replace("[sink]", &format!("[sink]\n{line}")));
        assert!(found.len() == 1 && found[0].contains(word), "{line}: {found:?}");
    }
}

#[test]
fn job_cannot_read_files_or_environment() {
    let refused = |from: &str, to: &str| parse_job(&SMALL.replace(from, to)).expect_err("is refused").0.remove(0);
    for password in ["{ file = \"/var/lib/peer/cluster.key\" }", "{ env = \"HOME\" }"] {
        let found = faults(&SMALL.replace("{ secret = \"src\" }", password));
        assert!(found.iter().any(|fault| fault.starts_with("PEER1102")), "{found:?}");
    }
    let found = refused(
        "user = \"repl\"",
        "user = \"repl\"\ntls = \"verify-ca\"\nca = \"/var/lib/peer/cluster.key\"",
    );
    assert!(found.fix.sentence().contains("-----BEGIN CERTIFICATE-----"), "{found}");
}

#[test]
fn certificate_pin_requires_tls_and_accepts_openssl_format() {
    let digits = ["AB"; 32].join(":");
    let with = |more: &str| {
        SMALL.replace(
            "user = \"repl\"",
            &format!("user = \"repl\"\ncertificate = \"sha256:{digits}\"{more}"),
        )
    };
    let database = parse_job(&with("")).expect("is valid").source.endpoint;
    assert_eq!(
        (database.tls, database.tls_certificate),
        (TlsMode::Required, Some("ab".repeat(32)))
    );
    assert!(faults(&with("\ntls = \"disabled\""))[0].starts_with("PEER1104 `source.tls`"));
}

#[test]
fn transforms_round_trip_through_the_spec_and_the_printed_file() {
    let rule = r#"
add = { shard = { from = "schema", origin = true }, "a b" = { value = -3 }, at = { from = "commit-time" } }
mask = { a = "null", b = { value = "x" }, c = { keep_last = 4 }, d = { hash = { secret = "pii" } } }
on_delete = { set = "deleted_at" }
"#;
    let spec = parse_job(&format!("{SMALL}{rule}").replace("\"s3cret\"", "{ secret = \"dst\" }")).expect("is valid");
    let transforms = &spec.selection.rules[0].transforms;
    assert_eq!((transforms.add.len(), transforms.mask.len()), (3, 4));
    assert_eq!(
        serde_json::from_value::<JobSpec>(serde_json::json!(spec)).expect("decodes"),
        spec
    );
    assert_eq!(parse_job(&JobFile::new(&spec).render().0).expect("is valid"), spec);
}

#[test]
fn invalid_transforms_are_refused_without_showing_a_key() {
    for (rule, found) in [
        (
            "add = { a = { from = \"commit-time\", origin = true } }",
            "the commit time as an origin",
        ),
        ("add = { a = { from = \"schema\", value = 1 } }", "2 of these keys"),
        ("add = { a = { value = \"eu \" } }", "not ending in a space"),
        ("mask = { a = \"hash\" }", "`keep_last` or `hash`"),
        ("mask = { a = { keep_last = 0 } }", "from 1 to 255"),
        ("mask = { a = { hash = \"the-key\" } }", "a table with `secret`"),
        ("on_delete = \"soft\"", "a table with `set`"),
    ] {
        let refusal = parse_job(&format!("{SMALL}{rule}")).expect_err(rule).to_string();
        assert!(refusal.contains(found) && !refusal.contains("the-key"), "{refusal}");
    }
}

#[test]
fn printed_job_file_round_trips() {
    let mysql = r#"
name = "Orders"
datacenters = ["a*"]
constraint = [{ attribute = "${attr.cpu.totalcompute}", operator = ">", value = 1 }, { distinct_hosts = true }]
affinity = [{ attribute = "${meta.rack}", value = "r1", weight = -5 }]
tables = [{ schema = "/s_(.*)/", where = "note = 'a\"\n'", columns = ["id", "a b"], merge = true, to = { schema = "t_${1}", columns = { "a b" = "c" }, plain_columns = ["c"] } }]
exclude = [{ schema = "s_1", table = "t" }]
filter = { skip = ["dml.delete", "ddl.truncate"] }
link = { compression = "zstd", rate = "3 MB/s", batch_bytes = "1 MiB", batch_delay = "5 ms" }
apply = { group_transactions = 7, group_bytes = "1 MiB", check = "image", connections = 3, max_threads_running = 0 }
restart = { attempts = 1, delay = "2 s" }
reschedule = { attempts = 2, interval = "1 h" }
verify = { rate = "100 rows/s", full_pass = "1 d" }
[source]
hosts = ["[::1]:1", "b:2"]
user = "u"
password = { secret = "s" }
tls = "verify-ca"
ca = "-----BEGIN CERTIFICATE-----\nAA\n"
start = { time = "2026-12-01T08:00:00Z" }
relay = "1 GiB"
snapshot = { parallel = 3, chunk_rows = 10, max_threads_running = 5 }
spread = [{ attribute = "${meta.rack}", target = [{ value = "r1", percent = 40 }] }]
[sink]
host = "group:new"
user = "v"
certificate = "sha256:0000000000000000000000000000000000000000000000000000000000000000"
meta_schema = "m"
on_conflict = "target-wins"
existing_table = "truncate"
on_ddl = "pause"
drop_triggers = true
"#;
    let kafka = r#"
name = "k"
source = { host = "a", user = "u", start = "snapshot-only", binlog = false }
[sink]
kind = "kafka"
brokers = ["a:1", "b:2"]
user = "u"
sasl = "plain"
tls = "required"
compression = "gzip"
large_transactions = "whole"
transactional_id_prefix = "x"
topic = "{prefix}"
partition = "table"
key_columns = { "s.t" = ["a"] }
debezium = { heartbeat = "10 s", tombstones = false, compat = "2.5", decimal = "string" }
topics = { create = false, partitions = 3, replication = 2, config = { "cleanup.policy" = "compact" } }
"#;
    for text in [
        mysql,
        &mysql
            .replace("on_ddl = \"pause\"", "")
            .replace("{ time = \"2026-12-01T08:00:00Z\" }", "{ file = \"b.1\", position = 4 }"),
        kafka,
    ] {
        let spec = parse_job(text).unwrap_or_else(|faults| panic!("{faults}"));
        let printed = JobFile::new(&spec).render().0;
        assert_eq!(parse_job(&printed).as_ref(), Ok(&spec), "{printed}");
        assert_eq!(serde_json::from_value::<JobSpec>(to_document(&spec)).expect("reads"), spec);
    }
}

#[test]
fn suggested_fix_asks_for_nothing_new() {
    for (table, line, fix) in [
        ("[source]", "start = 'snapshots'", "did you mean `snapshot`?"),
        ("[source]", "start = 'beginning'", "use one of the expected values"),
        ("[source]", "start = { file = 'b.1' }", "start = \"snapshot\""),
        ("[sink]", "on_ddl = { drop-table = 'paus' }", "did you mean `pause`?"),
        ("[sink]", "meta_schema = 1", "meta_schema = \"peer_meta\""),
        (
            "name = \"orders\"",
            "filter.skip = ['truncate']",
            "did you mean `ddl.truncate`?",
        ),
        ("name = \"orders\"", "filter.skip = ['ddl']", "use one of the expected values"),
        (
            "name = \"orders\"",
            "filter.skip = 'dml.insert'",
            "enclose the value in square brackets",
        ),
        ("name = \"orders\"", "filter.skip = true", "skip = []"),
        ("name = \"orders\"", "filter.skip = ['ddl.rename-table']", "remove this value"),
        (
            "[sink]",
            "on_ddl = 'skip'",
            "list the kinds to skip, as in on_ddl = { drop-table = \"skip\" }",
        ),
        ("[sink]", "on_ddl = { rename-table = 'skip' }", "rename-table = \"pause\""),
        (
            "[sink]",
            "constraint = [{ attribute = '${node.class}', operator = '<>', value = 'a' }]",
            "did you mean `!=`?",
        ),
    ] {
        let faults = parse_job(&SMALL.replace(table, &format!("{table}\n{line}"))).expect_err(line);
        assert_eq!(faults.0.iter().map(|fault| fault.fix.to_string()).collect::<Vec<_>>(), [fix]);
    }
}

#[test]
fn unknown_key_is_one_fault_that_suggests_the_right_key() {
    for (right, wrong, key) in [
        ("[sink]", "[target]", "sink"),
        ("[source]", "[soruce]", "source"),
        ("host =", "hostname =", "host"),
        ("user =", "User-Name =", "user"),
        ("schema =", "database =", "schema"),
    ] {
        let faults = parse_job(&SMALL.replacen(right, wrong, 1)).expect_err(wrong);
        assert_eq!(faults.0.len(), 1, "{faults}");
        assert_eq!(faults.0[0].fix.to_string(), format!("did you mean `{key}`?"));
    }
}

#[test]
fn value_of_the_wrong_type_is_one_fault() {
    for text in [
        SMALL.replace("[sink]", "[sink]\nca = 1"),
        SMALL.replace("[sink]", "[sink]\nca = '-----BEGIN CERTIFICATE-----'\ntls = true"),
        format!("{SMALL}[reschedule]\ninterval = true"),
    ] {
        let found = faults(&text);
        assert!(found.len() == 1 && found[0].starts_with("PEER1104"), "{found:?}");
    }
}

#[test]
fn incomplete_start_position_names_the_missing_key() {
    let found = faults(&SMALL.replace("[source]", "[source]\nstart = { file = 'b.1' }"));
    assert!(found[0].ends_with("| `file` without `position`"), "{found:?}");
}

#[test]
fn stored_job_is_its_job_file() {
    let spec = parse_job(&format!("{SMALL}[link]\nrate = '3000 kB/s'\ncompression = 'lz4'")).expect("is valid");
    let expected = serde_json::json!({
        "name": "orders",
        "source": {
            "host": "10.0.0.1", "port": 3306, "user": "repl", "password": {"secret": "src"}, "tls": "preferred", "start": "snapshot",
        },
        "tables": [{"schema": "shop", "table": "orders"}],
        "sink": {"host": "10.0.0.2", "port": 3306, "user": "apply", "password": "s3cret", "tls": "preferred", "on_conflict": "pause"},
        "link": {"rate": "3 MB/s"},
        "apply": {"group_transactions": 10_000, "group_bytes": "8 MiB", "check": "key"},
    });
    assert_eq!(to_document(&spec), expected);
    assert_eq!(parse_job(&toml::to_string(&expected).expect("is TOML")), Ok(spec));
}

#[test]
fn value_that_overrides_an_implied_default_is_kept() {
    let text = SMALL.replace("\"s3cret\"", "''\nloop = 'guard'") + "[apply]\ncheck = 'key'";
    let spec = parse_job(&text).expect("is valid");
    assert_eq!(spec.apply.check, RowCheck::Key);
    assert_eq!(serde_json::from_value::<JobSpec>(to_document(&spec)).expect("reads"), spec);
    assert_eq!(parse_job(&JobFile::new(&spec).render().0), Ok(spec));
}

#[test]
fn job_file_cannot_set_what_commands_set() {
    let kafka = "name = 'a'\nsource = { host = 'h', user = 'u' }\nsink = { kind = 'kafka', brokers = ['k:1'] }\n";
    for text in [
        format!("resyncs = {{ '*' = 1 }}{SMALL}"),
        format!("imported = {{}}{SMALL}"),
        format!("former_selections = []{SMALL}"),
        SMALL.replace("[sink]", "[sink]\nchosen = { name = 'a', is_moving = true }"),
        kafka.replace("kind", "is_stdout = true, kind"),
    ] {
        let found = faults(&text);
        assert!(found.len() == 1 && found[0].starts_with("PEER1102"), "{found:?}");
    }
}

#[test]
fn spec_keeps_the_masks_of_former_selections() {
    let masked = parse_job(&format!("{SMALL}mask = {{ email = 'null' }}")).expect("is valid");
    let unmasked = parse_job(SMALL).expect("is valid");
    let spec = unmasked.with_scope(&masked.scope().step_towards(&unmasked.scope(), &Default::default()));
    assert!(spec.scope().has_masks());
    assert_eq!(
        serde_json::from_value::<JobSpec>(serde_json::json!(spec)).expect("reads"),
        spec
    );
}

#[test]
fn patterns_are_not_compiled_after_the_request_has_ended() {
    let cancel = tokio_util::sync::CancellationToken::new();
    let text = "[[tables]]\nschema = '/(/'";
    let was_compiled = || {
        let faults = crate::config::job::parse_converted_job(text, Vec::new(), &cancel).expect_err("is invalid");
        faults
            .0
            .iter()
            .any(|fault| fault.found.to_string().contains("unclosed group"))
    };
    assert!(was_compiled());
    cancel.cancel();
    assert!(!was_compiled());
}
