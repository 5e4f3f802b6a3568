//! Tests of both DTLE dialects in both syntaxes, and of the messages about unsupported options.

use peer_replication::apply::OnConflict;
use peer_replication::job::job_file::JobFile;
use peer_replication::job::pair;
use peer_replication::scope::selection::choose_one;
use peer_schema::sql::name::TableName;

use super::*;
use crate::config::job::parse_job;

/// The dialect of DTLE 4.22.11 and later. `OPTIONS` is at line 7.
const NEWER: &str = r#"job "Orders" {
  datacenters = ["dc1"]
  group "src" {
    task "src" {
      driver = "dtle"
      config {
        OPTIONS
        ReplicateDoDb = [{ TableSchema = "shop", Tables = [{ TableName = "orders", Where = "id < 10" }] }]
        SrcConnectionConfig = { Host = "old", Port = 3306, User = "me", Password = "hunter2" }
        DestConnectionConfig { 
          Host = "new"
          Port = "3307"
          User = "you"
          Password = "hunter3"
        }
      }
    }
  }
  group "dest" {
    constraint {
      attribute = "${node.datacenter}"
      value = "beijing"
    }
    restart {
      attempts = 3
      interval = "1h30m"
      delay = "15s"
      mode = "fail"
    }
    task "dest" {
      driver = "dtle"
      config { DestType = "mysql" }
    }
  }
}"#;

const OLDER_JSON: &str = r#"{"Job": {"ID": "Orders", "Datacenters": ["dc1"], "Meta": null, "TaskGroups": [
  {"Name": "a", "Tasks": [{"Name": "Source", "Driver": "dtle", "Config": {"Gtid": "",
    "ReplicateDoDb": {"TableSchema": "shop", "Tables": [{"TableName": "orders", "Where": "id < 10"}]},
    "ConnectionConfig": [{"Host": "old", "Port": 3306, "User": "me", "Password": "hunter2"}]}}]},
  {"Name": "b", "RestartPolicy": {"Attempts": 3, "Interval": 5400000000000, "Delay": 15000000000},
   "Tasks": [{"Name": "dst", "Driver": "dtle", "Constraints": [{"LTarget": "${node.datacenter}", "Operand": "=", "RTarget": "beijing"}],
    "config": {"ConnectionConfig": {"Host": "new", "Port": 3307, "User": "you", "Password": "hunter3"}}}]}]}}"#;

const EXPECTED: &str = r#"name = "Orders"
datacenters = ["dc1"]
source = { host = "old", user = "me", password = "hunter2" }
tables = [{ schema = "shop", table = "orders", where = "id < 10" }]
restart = { attempts = 3, interval = "90 m", delay = "15 s", max_delay = "15 s" }
[sink]
host = "new"
port = 3307
user = "you"
password = "hunter3"
on_conflict = "source-wins"
existing_table = "merge"
constraint = [{ attribute = "${node.datacenter}", value = "beijing" }]
"#;

fn with(options: &str) -> String {
    NEWER.replace("OPTIONS", options)
}

fn imported(text: &str) -> ImportedJob {
    assert!(is_nomad_job(text));
    import(text, None).unwrap_or_else(|faults| panic!("{faults}"))
}

fn refusal(text: &str) -> String {
    let faults = import(text, None).expect_err(text).to_string();
    assert!(!faults.contains("hunter"), "{faults}");
    faults
}

#[test]
fn both_dialects_and_both_syntaxes_give_the_same_job() {
    assert!(!is_nomad_job(EXPECTED));
    for text in [&with(""), OLDER_JSON] {
        let job = imported(text);
        assert_eq!(job.notes, []);
        assert_eq!(parse_job(&job.text), parse_job(EXPECTED));
        assert_eq!(
            JobSpec {
                imported: None,
                ..job.spec
            },
            parse_job(EXPECTED).expect("valid")
        );
    }
}

#[test]
fn stored_job_is_redacted_and_round_trips() {
    let stored = imported(&with("")).spec.imported.expect("imported");
    assert!(!stored.to_string().contains("hunter"), "{stored}");
    let again = imported(&stored.to_string()).spec;
    assert_eq!(again.imported.as_ref(), Some(&stored));
    assert_eq!(
        JobFile::new(&again).render().0,
        JobFile::new(&parse_job(EXPECTED).expect("valid")).render().0
    );
}

#[test]
fn options_map_to_equivalents() {
    for (options, expected) in [
        ("AutoGtid = true", "start = \"now\""),
        (
            "Gtid = <<EOF\n3e11fa47-71ca-11e1-9e33-c80aa9429562:1-5,\n 3e11fa47-71ca-11e1-9e33-c80aa9429563:7\nEOF",
            ":1-5,3e11fa47",
        ),
        (
            "BinlogFile = \"bin.000003\"\nBinlogPos = \"4711\"",
            "start = { file = \"bin.000003\", position = 4711 }",
        ),
        ("SkipIncrementalCopy = true", "start = \"snapshot-only\""),
        ("DropTableIfExists = true", "existing_table = \"drop\""),
        (
            "SqlFilter = [\"nodmldelete\", \"NoDDLDropTable\"]",
            "skip = [\"ddl.drop-table\", \"dml.delete\"]",
        ),
        (
            "ReplicateIgnoreDb = [{ TableSchema = \"a\", Tables = [{ TableName = \"b\" }] }]",
            "[[exclude]]\nschema = \"a\"\ntable = \"b\"",
        ),
    ] {
        let text = imported(&with(options)).text;
        assert!(text.contains(expected), "{options}: {text}");
    }
}

#[test]
fn pattern_matches_anywhere_and_its_group_is_substituted() {
    for group in ["$${1}", "${1}"] {
        let rule = format!(r#"TableRegex = "ord(\\w)", TableRename = "copy_{group}""#);
        let spec = imported(&with("").replace(r#"TableName = "orders""#, &rule)).spec;
        let chosen = choose_one(&spec.tables, &spec.selection, &TableName::new("shop", "my_orders")).expect("matches");
        assert_eq!(chosen.to, TableName::new("shop", "copy_e"));
    }
}

#[test]
fn unsupported_option_is_reported_with_line() {
    for options in [
        "ParallelWorkers = 4",
        "BinlogRelay = true",
        "ExpandSyntaxSupport = true",
        "ForeignKeyChecks = false",
    ] {
        let job = imported(&with(options));
        let option = options.split(' ').next().expect("a name");
        assert_eq!(job.notes[0].object, format!("`{option}` at line 7"));
        assert!(job.text.contains(&format!("# Line 7, {option}:")), "{}", job.text);
    }
    for options in [
        "SetGtidNext = true",
        "TwoWaySync = true\nSkipIncrementalCopy = true",
        "TwoWaySyncGtid = \"nonsense\"\nTwoWaySync = true",
        "WaitOnJob = \"a\"",
        "GtidStart = \"a:1\"",
        "Gtid = \"nonsense\"",
        "AutoGtid = [1]",
        "SqlFilter = [\"NoDDLCreateSchema\"]",
        "ChunkSise = 5",
        "Gtid = var.start",
        "Gtid = \"${upper(a)}\"",
        "a = 1, b = 2",
    ] {
        assert!(
            refusal(&with(options)).contains("line 7"),
            "{options}: {}",
            refusal(&with(options))
        );
    }
    assert!(refusal(&with("").replace("node.datacenter", "attr.vault.version")).contains("line 20"));
    assert!(refusal(&with("").replace("id < 10", "pow(id, 2) < 10")).contains("line 8"));
    assert!(refusal(&OLDER_JSON.replace("\"Gtid\"", "\"Gtit\"")).contains("`Gtit` at line 2"));
    assert!(refusal(&OLDER_JSON.replace("3307,", "3307,,")).contains("line 7"));
    assert!(refusal(r#"{"Name": "a", "Tasks": [{"Type": "Src"}]}"#).contains("DTLE 2.x"));
}

#[test]
fn two_way_file_gives_a_job_for_each_direction() {
    const SET: &str = "3e11fa47-71ca-11e1-9e33-c80aa9429562:1-5";
    let options = format!("TwoWaySync = true\nTwoWaySyncGtid = \"{SET}\"\nDropTableIfExists = true");
    let job = imported(&with(&options).replace(", Where = \"id < 10\"", ""));
    let reverse = job.reverse.expect("has a reverse job");
    let common = r#"datacenters = ["dc1"]
        tables = [{ schema = "shop", table = "orders" }]
        restart = { attempts = 3, interval = "90 m", delay = "15 s", max_delay = "15 s" }"#;
    let old = r#"host = "old", user = "me", password = "hunter2""#;
    let new = r#"host = "new", port = 3307, user = "you", password = "hunter3", constraint = [{ attribute = "${node.datacenter}", value = "beijing" }]"#;
    let pair = r#"loop = "guard", on_conflict = "newest""#;
    let expected = |name: &str, source: String, sink: String| {
        parse_job(&format!(
            "name = '{name}'\n{common}\nsource = {{ {source} }}\nsink = {{ {sink}, {pair} }}"
        ))
        .expect("valid")
    };
    assert_eq!(
        parse_job(&job.text).expect("valid"),
        expected(
            "Orders",
            old.to_owned(),
            format!("{new}, reverse_job = 'Orders_dtrev', existing_table = 'drop'")
        )
    );
    assert_eq!(
        parse_job(&reverse.text).expect("valid"),
        expected(
            "Orders_dtrev",
            format!("{new}, start = {{ gtid = '{SET}' }}"),
            format!("{old}, reverse_job = 'Orders'")
        )
    );
    assert_eq!(reverse.dtle_name, "Orders_dtrev");
}

#[test]
fn reverse_job_starts_now_without_a_gtid_set() {
    for options in ["", "TwoWaySyncGtid = \"Auto\"", "BinlogFile = \"bin.000003\""] {
        let job = imported(&with(&format!("TwoWaySync = true\n{options}")));
        assert_eq!(job.reverse.expect(options).spec.source.start, StartPoint::Now);
    }
}

#[test]
fn filtered_two_way_job_pauses_on_conflicts() {
    let job = imported(&with("TwoWaySync = true"));
    assert!(job.notes[0].found.contains("the jobs pause"), "{:?}", job.notes);
    for spec in [job.spec, job.reverse.expect("has a reverse job").spec] {
        assert!(spec.has_loop_guard());
        assert_eq!(spec.conflict_policy().on_conflict, OnConflict::Pause);
        assert_eq!(pair::validate(&spec), None);
    }
}

#[test]
fn two_way_job_cannot_rename_or_write_to_kafka() {
    let two_way = with("TwoWaySync = true");
    for rule in ["TableRename = \"copy\"", "ColumnMapFrom = [\"id\"]"] {
        let faults = refusal(&two_way.replace("Where = \"id < 10\"", rule));
        assert!(faults.contains("line 8") && faults.contains("TwoWaySync"), "{faults}");
    }
    let kafka = with("TwoWaySync = true\nKafkaConfig = { Brokers = [\"k:1\"], Topic = \"t\" }");
    assert!(refusal(&kafka).contains("together with KafkaConfig"));
}

#[test]
fn node_id_is_ignored_in_an_affinity_but_refused_in_a_constraint() {
    let pinned = with("").replace("node.datacenter", "node.unique.id");
    assert!(refusal(&pinned).contains("`${node.unique.id}` at line 20"));

    let job = imported(&pinned.replace("constraint {", "affinity {"));
    let objects: Vec<_> = job.notes.iter().map(|note| note.object.as_str()).collect();
    assert_eq!(objects, ["`${node.unique.id}` at line 20"]);
    assert!(job.spec.sink.preferences.is_empty() && job.spec.sink.constraints.is_empty());

    let by_site = imported(&with("").replace("constraint {", "affinity {"));
    assert_eq!(by_site.spec.sink.preferences.affinities.len(), 1);
}

#[test]
fn job_on_one_line_is_reported_without_line_numbers() {
    let sent = OLDER_JSON.replace('\n', " ");
    let tuned = imported(&sent.replace("\"Gtid\": \"\"", "\"ChunkSize\": 5"));
    assert_eq!(tuned.notes[0].object, "`ChunkSize`");
    for (old, new, words) in [
        ("\"Gtid\"", "\"Gtit\"", "`Gtit`"),
        ("id < 10", "pow(id, 2) < 10", "shown as in job.toml"),
    ] {
        let faults = refusal(&sent.replace(old, new));
        assert!(faults.contains(words) && !faults.contains("at line"), "{faults}");
    }
}

#[test]
fn accepts_nomad_number_format() {
    let example = include_str!("../../examples/jobs/dtle.hcl");
    let floats = example.replace("3306", "3306.0");
    assert_ne!(floats, example);
    assert_eq!(imported(&floats).spec.source.endpoint.port, 3306);
    assert!(refusal(&example.replace("3306", "\"3306.0.0\"")).contains("`Port`"));
}

#[test]
fn documented_example_is_valid() {
    let example = include_str!("../../examples/jobs/dtle.hcl");
    assert_eq!(imported(example).notes, []);
    assert!(include_str!("../../docs/guides/dtle.md").contains(example));
}

#[test]
fn deep_nesting_is_refused() {
    for deep in [
        "[".repeat(50_000) + &"]".repeat(50_000),
        "!".repeat(100_000) + "a",
        "a?b:".repeat(50_000) + "c",
        "1+".repeat(100_000) + "1",
    ] {
        refusal(&with(&format!("Gtid = {deep}")));
        refusal(&format!("{{\"Job\": {deep}}}"));
    }
}

#[test]
fn job_expansion_is_bounded() {
    let tables = "{ TableName = \"t\" },".repeat(8000);
    let text = with("").replace(
        "\"shop\", Tables = [",
        &format!("\"{}\", Tables = [{tables}", "s".repeat(30_000)),
    );
    assert!(refusal(&text).contains("too many names, or its names are too long"));
}
