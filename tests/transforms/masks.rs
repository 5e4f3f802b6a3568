//! Masked values, and the ways in which a real value could leave the source's site.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;

use data_encoding::HEXLOWER;
use itertools::Itertools;
use ring::hmac;

use super::{assert_equal, await_same, await_settled, await_target, cluster_with, rows, target_rows, update_rules, verify};
use crate::support::cluster::TestCluster;
use crate::support::peers::TestPeer;
use crate::support::servers::{LOG_COLUMN_NAMES, servers, start_series};

const KEY: &str = "0123456789abcdef0123456789abcdef";
/// Occurs in every masked value.
const MARKER: &str = "Q7MARKERQ7";
/// Occurs in values without a mask, and shows that a search can find what was sent.
const CONTROL: &str = "Q7CONTROLQ7";

fn hash(key: &str, value: &str) -> String {
    HEXLOWER.encode(
        hmac::sign(
            &hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()),
            value.to_lowercase().as_bytes(),
        )
        .as_ref(),
    )
}

fn set_key(cluster: &TestCluster, peer: &str, key: &str, uses: &str) {
    cluster.peers.peer(peer).set_secret("pii", cluster.source, uses, key);
}

fn users_rule(email: &str) -> String {
    format!(
        "[[tables]]\nschema = \"{{}}\"\ntable = \"users\"\nmask = {{ {email} = {{ hash = {{ secret = \"pii\" }} }}, \
         phone = {{ keep_last = 2 }}, ssn = \"null\", name = {{ value = \"x\" }} }}\n[[tables]]\nschema = \"{{}}\"\n"
    )
}

fn contains(bytes: &[u8], text: &str) -> bool {
    let forms = [text.to_owned(), HEXLOWER.encode(text.as_bytes())];
    let pattern = regex::bytes::RegexBuilder::new(&forms.join("|"))
        .case_insensitive(true)
        .build();
    pattern.unwrap().is_match(bytes)
}

/// Returns the used pages of a peer's writable memory, through which every frame that it receives has passed.
fn memory(peer: &TestPeer) -> Vec<u8> {
    let memory = File::open(format!("/proc/{}/mem", peer.pid())).unwrap();
    let mut bytes = Vec::new();
    for line in fs::read_to_string(format!("/proc/{}/maps", peer.pid())).unwrap().lines() {
        let Some((range, _)) = line.split_once(" rw") else { continue };
        let (start, end) = range
            .split('-')
            .map(|hex| u64::from_str_radix(hex, 16).unwrap())
            .collect_tuple()
            .unwrap();
        let mut region = vec![0; usize::try_from(end - start).unwrap()];
        // The region may have been unmapped since it was listed.
        if memory.read_exact_at(&mut region, start).is_ok() {
            region
                .chunks(4096)
                .filter(|page| *page != [0; 4096])
                .for_each(|page| bytes.extend_from_slice(page));
        }
    }
    bytes
}

fn files(folder: &Path) -> Vec<u8> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let read = |path: std::path::PathBuf| {
        if path.is_dir() {
            files(&path)
        } else {
            fs::read(path).unwrap_or_default()
        }
    };
    paths.flat_map(read).collect()
}

fn assert_no_marker(cluster: &TestCluster, step: &str) {
    let sink = cluster.peers.peer("bj-1");
    let job = cluster.job.name.as_str();
    let answers = [["status", job], ["conflicts", job], ["inspect", job], ["events", job]].map(|args| {
        let output = sink.cli(&[&args[..], &["--json"]].concat());
        [output.stdout, output.stderr].concat()
    });
    let memory = memory(sink);
    assert!(contains(&memory, CONTROL), "{step}: the search finds nothing");
    let target = target_rows(cluster, "SELECT * FROM {}.users").concat();
    for (place, bytes) in [
        ("memory", memory),
        ("files", files(sink.data_dir().parent().unwrap())),
        ("answers", answers.concat()),
        ("target", target.into_bytes()),
    ] {
        assert!(
            !contains(&bytes, MARKER) && !contains(&bytes, KEY),
            "{step}: found in the {place}"
        );
    }
}

#[test]
#[ignore = "needs MySQL"]
fn p13_masked_value_never_reaches_the_other_site() {
    let mut cluster = TestCluster::builder("masked").two_sites(1, 1).build();
    let row = |id: u32| format!("({id}, '{MARKER}{id}', '{MARKER}{id:02}', '{MARKER}', '{MARKER}', '{CONTROL}')");
    cluster.on_source(&[
        "CREATE TABLE {}.users (id INT PRIMARY KEY, email VARCHAR(40) UNIQUE CHECK (email <> ''), phone VARCHAR(20), ssn TEXT, \
         name VARCHAR(20) NOT NULL, city VARCHAR(20))",
        &format!("INSERT INTO {{}}.users VALUES {}", (1..=50).map(row).join(", ")),
    ]);
    cluster.job.extra = cluster.expand(&users_rule("email"));
    assert!(cluster.refusal(&["submit", &cluster.file()]).contains("--use mask"));
    set_key(&cluster, "sh-1", KEY, "mask");
    cluster.start_job();
    let expected = |id: u32| {
        format!(
            "{id} {} **********{id:02} NULL x {CONTROL}",
            hash(KEY, &format!("{MARKER}{id}"))
        )
    };
    await_target(&cluster, "SELECT * FROM {}.users", &(1..=50).map(expected).collect_vec());
    assert_no_marker(&cluster, "copy");

    cluster.on_target(&["INSERT INTO {}.users (id, name) VALUES (51, 'local')"]);
    cluster.on_source(&[
        &format!("UPDATE {{}}.users SET ssn = '{MARKER}!' WHERE id = 1"),
        &format!("SET binlog_row_image = MINIMAL; UPDATE {{}}.users SET name = '{MARKER}!' WHERE id = 2"),
        &format!("INSERT INTO {{}}.users VALUES {}", row(51)),
    ]);
    cluster.await_status("the conflict", |status| {
        status["errors"][0]["text"].to_string().contains("id = 51")
    });
    assert_no_marker(&cluster, "conflict");
    cluster.cli(&["resolve", &cluster.job.name, "--keep", "source"]);
    assert_equal(&cluster);

    cluster.on_target(&[
        "UPDATE {}.users SET email = 'damaged' WHERE id = 3",
        "DELETE FROM {}.users WHERE id = 4",
    ]);
    let (differences, report) = verify(&cluster, &["--repair", "dry"]);
    assert_eq!(differences, ["users id=3 different", "users id=4 missing"]);
    assert!(!contains(report.to_string().as_bytes(), MARKER));
    assert_no_marker(&cluster, "verify");
    cluster.cli(&["resync", &cluster.job.name, "--yes"]);
    await_target(&cluster, "SELECT * FROM {}.users", &(1..=51).map(expected).collect_vec());
    assert_no_marker(&cluster, "resync");

    // The job stops at a rename, and continues when the mask has the new name.
    cluster.on_source(&[
        "ALTER TABLE {}.users DROP CHECK users_chk_1, RENAME COLUMN email TO mail",
        &format!("INSERT INTO {{}}.users VALUES {}", row(52)),
    ]);
    cluster.await_failure("PEER1125");
    assert_no_marker(&cluster, "rename");
    update_rules(&mut cluster, &users_rule("mail"));
    cluster.job_command("restart");
    let renamed = "SELECT id, mail, phone, ssn, name, city FROM {}.users";
    await_target(&cluster, renamed, &(1..=52).map(expected).collect_vec());
    assert_equal(&cluster);

    // Another column takes the masked name, so the rule still fits the table.
    cluster.on_source(&["ALTER TABLE {}.users CHANGE mail old_mail VARCHAR(40), ADD mail VARCHAR(40)"]);
    cluster.await_failure("PEER1126");
    cluster.cli(&["resync", &cluster.job.name, "--yes"]);
    cluster.await_status("the resync is refused", |status| status["state"] == "failed");
    assert_no_marker(&cluster, "exchange of names");
}

#[test]
#[ignore = "needs MySQL"]
fn table_renamed_to_a_rule_without_its_masks_stops_the_job() {
    let rule = |table| format!("[[tables]]\nschema = \"{{}}\"\ntable = \"{table}\"\nmask = {{ v = \"null\" }}\n");
    let rest = "[[tables]]\nschema = \"{}\"\n";
    let setup = [
        "CREATE TABLE {}.t (id INT PRIMARY KEY, v TEXT)",
        "INSERT INTO {}.t VALUES (1, 'real')",
    ];
    let mut cluster = cluster_with("moved", &setup, &(rule("t") + rest));
    cluster.start_job();
    cluster.on_source(&["RENAME TABLE {}.t TO {}.t_old"]);
    cluster.await_failure("PEER1126");
    assert_eq!(target_rows(&cluster, "SHOW TABLES FROM {}"), ["t"]);
    update_rules(&mut cluster, &(rule("/t|t_old/") + rest));
    cluster.job_command("restart");
    await_target(&cluster, "SELECT * FROM {}.t_old", &["1 NULL"]);
}

#[test]
#[ignore = "needs MySQL"]
fn changed_column_and_changed_key_are_hashed_again() {
    let rule = "[[tables]]\nschema = \"{}\"\nmask = { v = { hash = { secret = \"pii\" } } }\n";
    let setup = [
        "CREATE TABLE {}.t (id INT PRIMARY KEY, v VARCHAR(9))",
        "CREATE TABLE {}.bag (v INT)",
        "INSERT INTO {}.t VALUES (1, '007')",
        "INSERT INTO {}.bag VALUES (7), (7), (NULL)",
    ];
    let cluster = cluster_with("rehash", &setup, rule);
    set_key(&cluster, "one", KEY, "read");
    assert!(cluster.refusal(&["submit", &cluster.file()]).contains("cannot be the key"));
    set_key(&cluster, "one", KEY, "mask");
    cluster.start_job();
    await_target(&cluster, "SELECT v FROM {}.t", &[hash(KEY, "007")]);
    cluster.on_source(&["ALTER TABLE {}.t MODIFY v INT", "DELETE FROM {}.bag WHERE v = 7 LIMIT 1"]);
    await_target(
        &cluster,
        "SELECT id, v FROM {}.t JOIN {}.bag USING (v)",
        &[format!("1 {}", hash(KEY, "7"))],
    );
    assert_equal(&cluster);
    cluster.on_target(&["INSERT INTO {}.bag VALUES (NULL)"]);
    assert_eq!(verify(&cluster, &[]).0, ["bag  extra"]);

    let other = KEY.to_uppercase();
    let refusal = cluster
        .peers
        .any()
        .try_set_secret("pii", cluster.source, "mask", &other)
        .unwrap_err();
    fs::remove_file(
        refusal
            .split_whitespace()
            .find(|word| word.ends_with("pii.toml"))
            .expect(&refusal),
    )
    .unwrap();
    set_key(&cluster, "one", &other, "mask");
    cluster.job_command("restart");
    cluster.await_state("streaming");
    cluster.on_source(&["INSERT INTO {}.t VALUES (2, 8)"]);
    cluster.await_failure("PEER1126");
    assert_eq!(target_rows(&cluster, "SELECT v FROM {}.t"), [hash(KEY, "7")]);
    cluster.cli(&["resync", &cluster.job.name, "--yes"]);
    await_target(&cluster, "SELECT v FROM {}.t", &[hash(&other, "7"), hash(&other, "8")]);
    assert_equal(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn p10_unfit_masks_are_refused_before_anything_is_written() {
    let create = "CREATE TABLE {}.t (id INT PRIMARY KEY, u VARCHAR(9) UNIQUE, n INT NOT NULL, s CHAR(2), f DOUBLE, \
                  e VARCHAR(9), upper_e VARCHAR(9) AS (UPPER(e)))";
    let rule = "[[tables]]\nschema = \"{}\"\nadd = { f = { value = 1 } }\nmask = { id = { value = 1 }, u = { keep_last = 2 }, \
                n = \"null\", s = { value = \"abc\" }, f = { keep_last = 1 }, e = \"null\" }\n";
    let cluster = cluster_with("unfit", &[create], rule);
    let refusal = cluster.refusal(&["submit", &cluster.file()]);
    for found in [
        "`id`, which is part of the key",
        "duplicate values in the unique key `u`",
        "does not fit `n`",
        "does not fit `s`",
        "does not fit `f`",
        "`upper_e`, which is computed from",
        "an added column `f`",
    ] {
        assert!(refusal.contains(found), "{found}: {refusal}");
    }
    let tables = "SELECT COUNT(*) FROM information_schema.tables WHERE table_schema = '{}'";
    assert_eq!(cluster.target_number(tables), 0);
}

#[test]
#[ignore = "needs MySQL"]
fn p1_unlogged_cascades_reach_tables_with_omitted_and_masked_columns() {
    let mut cluster = TestCluster::builder("maskfk")
        .source(start_series("8.0", "maskfk", &[LOG_COLUMN_NAMES]))
        .one_peer()
        .build();
    cluster.on_source(&[
        "CREATE TABLE {}.parent (secret TEXT, id INT PRIMARY KEY, name VARCHAR(9))",
        "CREATE TABLE {}.child (id INT PRIMARY KEY, secret TEXT, parent INT, name VARCHAR(9), \
         FOREIGN KEY (parent) REFERENCES parent (id) ON DELETE CASCADE ON UPDATE CASCADE)",
        "INSERT INTO {}.parent VALUES ('s', 1, 'ann'), ('s', 2, 'bob')",
        "INSERT INTO {}.child VALUES (1, 's', 1, 'cy'), (2, 's', 2, 'di')",
    ]);
    let rules = |masked: &str| {
        format!(
            "[[tables]]\nschema = \"{{}}\"\ntable = \"parent\"\ncolumns = [\"id\", \"name\"]\nmask = {{ name = {{ keep_last = 1 }} }}\n\
             [[tables]]\nschema = \"{{}}\"\ntable = \"child\"\ncolumns = [\"id\", \"parent\", \"name\"]\nmask = {{ {masked} = \"null\" }}\n"
        )
    };
    cluster.job.extra = cluster.expand(&rules("parent"));
    assert!(cluster.refusal(&["submit", &cluster.file()]).contains("PEER1362"));
    cluster.job.extra = cluster.expand(&rules("name"));
    cluster.start_job();
    await_settled(&cluster);
    cluster.on_source(&[
        "ALTER TABLE {}.child ADD later INT",
        "DELETE FROM {}.parent WHERE id = 1",
        "UPDATE {}.parent SET id = 3",
    ]);
    await_same(&cluster, "SELECT id, parent, NULL FROM {}.child", "SELECT * FROM {}.child");
    assert_eq!(target_rows(&cluster, "SELECT * FROM {}.parent"), ["3 **b"]);
    assert_equal(&cluster);
}

const MASKED: &str =
    "[[tables]]\nschema = \"{}\"\ntable = \"t\"\nmask = { e = { keep_last = 1 } }\n[[tables]]\nschema = \"{}\"\n";

/// Starts a job that masks `t.e`, with the rule `extra` in addition, and pauses it.
fn paused_job(name: &str, extra: &str) -> TestCluster {
    let create = "CREATE TABLE {}.t (id INT PRIMARY KEY, n VARCHAR(20), e VARCHAR(20))";
    let rules = MASKED.replacen("mask =", &format!("{extra}mask ="), 1);
    let cluster = cluster_with(
        name,
        &[create, &format!("INSERT INTO {{}}.t VALUES (1, 'n', '{MARKER}')")],
        &rules,
    );
    cluster.start_job();
    cluster.job_command("pause");
    cluster.await_state("paused");
    cluster.on_source(&[&format!("INSERT INTO {{}}.t VALUES (2, 'n', '{MARKER}')")]);
    cluster
}

/// Whether any row that was ever written to the target has the marker. Other tests never write it there.
fn target_has_seen_marker(cluster: &TestCluster) -> bool {
    let logs = rows(cluster, &servers().target, "SELECT @@log_bin_basename")
        .unwrap()
        .remove(0);
    let (folder, stem) = logs.rsplit_once('/').unwrap();
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let mut logs = paths
        .filter(|path| path.file_stem().is_some_and(|own| own == stem))
        .peekable();
    assert!(logs.peek().is_some());
    logs.any(|path| contains(&fs::read(path).unwrap(), MARKER))
}

#[test]
#[ignore = "needs MySQL"]
fn p13_update_that_anticipates_a_schema_change_does_not_unmask_the_backlog() {
    let cases = [
        ("RENAME TABLE {}.t TO {}.t2", MASKED.replace("\"t\"", "\"t2\""), "t2"),
        (
            "ALTER TABLE {}.t DROP e",
            MASKED.replace("mask = { e = { keep_last = 1 } }\n", ""),
            "t",
        ),
        (
            "ALTER TABLE {}.t CHANGE e n VARCHAR(20), CHANGE n e VARCHAR(20)",
            MASKED.replace("{ e =", "{ n ="),
            "t",
        ),
    ];
    for (statement, rules, table) in cases {
        let mut cluster = paused_job("backlog", "");
        cluster.on_source(&[statement]);
        update_rules(&mut cluster, &rules);
        cluster.job_command("resume");
        await_target(&cluster, &format!("SELECT id FROM {{}}.{table}"), &["1", "2"]);
        assert_equal(&cluster);
        assert!(!target_has_seen_marker(&cluster), "{statement}");
    }
}

#[test]
#[ignore = "needs MySQL"]
fn p13_changes_that_the_job_has_not_seen_do_not_unmask_a_column() {
    for statement in [
        "RENAME TABLE {}.t TO {}.t2",
        "ALTER TABLE {}.t CHANGE e mail VARCHAR(20), RENAME TO {}.t2",
        "CREATE TABLE {}.u LIKE {}.t; ALTER TABLE {}.t CHANGE e mail VARCHAR(20), RENAME TO {}.t2; RENAME TABLE {}.u TO {}.t",
        "ALTER TABLE {}.t CHANGE e e_old VARCHAR(20), ADD e VARCHAR(20) AFTER n",
        "ALTER TABLE {}.t CHANGE e n VARCHAR(20), CHANGE n e VARCHAR(20)",
    ] {
        let cluster = paused_job("unseen", "");
        // The job cannot continue, so the resynchronization skips the statement.
        cluster.on_source(&["SET binlog_format = STATEMENT", "UPDATE {}.t SET id = id + 10", statement]);
        cluster.job_command("resume");
        cluster.await_failure("PEER1318");
        let dry_run = cluster.peers.any().cli(&["resync", &cluster.job.name, "--dry-run"]);
        assert!(!contains(&[dry_run.stdout, dry_run.stderr].concat(), MARKER), "{statement}");
        cluster.cli(&["resync", &cluster.job.name, "--yes"]);
        cluster.await_failure("PEER1126");
        assert!(!target_has_seen_marker(&cluster), "{statement}");
    }
}

#[test]
#[ignore = "needs MySQL"]
fn p13_unseen_exchange_with_an_unmasked_table_does_not_unmask_a_column() {
    let statements = [
        "CREATE TABLE {}.t (id INT PRIMARY KEY, e VARCHAR(20))",
        "CREATE TABLE {}.twin LIKE {}.t",
        &format!("INSERT INTO {{}}.t VALUES (1, '{MARKER}')"),
    ];
    let cluster = cluster_with("exchanged", &statements, MASKED);
    cluster.start_job();
    cluster.on_source(&[
        "SET binlog_format = STATEMENT",
        "UPDATE {}.t SET id = 2",
        "RENAME TABLE {}.t TO {}.other, {}.twin TO {}.t, {}.other TO {}.twin",
    ]);
    cluster.await_failure("PEER1318");
    cluster.cli(&["resync", &cluster.job.name, "--yes"]);
    cluster.await_failure("PEER1126");
    assert!(!target_has_seen_marker(&cluster));
}

#[test]
#[ignore = "needs MySQL"]
fn p1_archive_keeps_its_rows_and_values_when_a_masked_column_is_renamed() {
    let soft = "on_delete = { set = \"deleted_at\" }\n";
    let mut cluster = paused_job("follows", soft);
    cluster.on_source(&[
        "DELETE FROM {}.t WHERE id = 1",
        "ALTER TABLE {}.t CHANGE e mail VARCHAR(20)",
        "INSERT INTO {}.t VALUES (3, 'n', 'abc')",
        "DELETE FROM {}.t WHERE id = 3",
    ]);
    cluster.job_command("resume");
    cluster.await_failure("PEER1125");
    cluster.job.extra = cluster.expand(&MASKED.replace("mask = { e", &format!("{soft}mask = {{ mail")));
    let refusal = cluster.refusal(&["submit", "--update", "--wait", &cluster.file()]);
    assert!(refusal.contains("failed before version 2"), "{refusal}");
    cluster.job_command("restart");
    let archive = "SELECT id, mail, deleted_at IS NULL FROM {}.t";
    await_target(&cluster, archive, &["1 *********7 0", "2 *********7 1", "3 **c 0"]);
    assert_equal(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn copy_of_a_masked_table_and_a_hidden_mask_are_refused() {
    let mut cluster = paused_job("copied", "");
    cluster.on_source(&["CREATE TABLE {}.backup AS SELECT id, 'harmless' AS e FROM {}.t"]);
    cluster.job_command("resume");
    cluster.await_failure("PEER1126");
    let named = "[[tables]]\nschema = \"{}\"\ntable = \"backup\"\n";
    update_rules(&mut cluster, &format!("{named}{MASKED}"));
    cluster.job_command("restart");
    await_target(&cluster, "SELECT * FROM {}.backup", &["1 harmless", "2 harmless"]);

    cluster.job.extra = cluster.expand(&format!("[[tables]]\nschema = \"{{}}\"\ntable = \"/.*/\"\n{MASKED}"));
    let refusal = cluster.refusal(&["submit", "--update", &cluster.file()]);
    assert!(refusal.contains("the first matching entry applies"), "{refusal}");
}

#[test]
#[ignore = "needs MySQL"]
fn p1_p13_backlog_is_sent_with_the_old_masks_before_an_update_removes_them() {
    let soft = "on_delete = { set = \"deleted_at\" }\n";
    let unmasked = MASKED.replace("mask = { e = { keep_last = 1 } }\n", soft);
    let mut cluster = paused_job("drained", soft);
    cluster.on_source(&[
        "DROP TABLE {}.t",
        "CREATE TABLE {}.t (id INT PRIMARY KEY, n VARCHAR(20), e VARCHAR(20))",
        &format!("INSERT INTO {{}}.t VALUES (3, 'n', '{MARKER}')"),
        "ALTER TABLE {}.t ADD KEY (n)",
        "ALTER TABLE {}.t DROP e",
    ]);
    update_rules(&mut cluster, &unmasked);
    cluster.job_command("resume");
    await_target(&cluster, "SELECT id, deleted_at IS NULL FROM {}.t", &["1 0", "2 0", "3 1"]);
    assert_equal(&cluster);
    assert!(!target_has_seen_marker(&cluster));

    let mut cluster = paused_job("lifted", soft);
    cluster.on_source(&["DELETE FROM {}.t", "INSERT INTO {}.t VALUES (3, 'n', 'clear')"]);
    update_rules(&mut cluster, &unmasked);
    cluster.job_command("resume");
    await_target(
        &cluster,
        "SELECT id, e FROM {}.t",
        &["1 *********7", "2 *********7", "3 clear"],
    );
}

#[test]
#[ignore = "needs MySQL"]
fn hashes_join_as_the_collation_does() {
    let rule = "[[tables]]\nschema = \"{}\"\nmask = { e = { hash = { secret = \"pii\" } } }\n";
    let setup = [
        "CREATE TABLE {}.t (id INT PRIMARY KEY, e VARCHAR(9) COLLATE utf8mb4_general_ci)",
        "INSERT INTO {}.t VALUES (1, 'Al@x'), (2, 'al@X'), (3, 'bo@x')",
    ];
    let cluster = cluster_with("fold", &setup, rule);
    set_key(&cluster, "one", KEY, "mask");
    cluster.start_job();
    let join = "SELECT a.id, b.id FROM {}.t a JOIN {}.t b USING (e)";
    await_same(&cluster, join, join);
    cluster.on_source(&["ALTER TABLE {}.t MODIFY e VARCHAR(9) COLLATE utf8mb4_bin"]);
    await_same(&cluster, join, join);
    assert_equal(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn p1_p13_former_masks_apply_to_the_whole_backlog_whatever_else_an_update_changes() {
    let rule = |table: &str, rest: &str| {
        format!("[[tables]]\nschema = \"{{}}\"\ntable = \"{table}\"\non_delete = {{ set = \"deleted_at\" }}\n{rest}\n")
    };
    let create =
        |table: &str| format!("CREATE TABLE {{}}.{table} (id INT PRIMARY KEY, n VARCHAR(20), e VARCHAR(20), f VARCHAR(20))");
    let insert = |table: &str| format!("INSERT INTO {{}}.{table} VALUES (1, 'n', '{MARKER}', 'f')");
    let masked = "mask = { e = { keep_last = 1 } }";
    let mut cluster = cluster_with("former", &[], "");
    let tables = ["dropped", "again", "lifted", "weaker", "prepared", "leaves"];
    for table in tables {
        cluster.on_source(&[&create(table)]);
    }
    cluster.job.extra = cluster.expand(&tables.map(|table| rule(table, masked)).concat());
    cluster.start_job();
    cluster.job_command("pause");
    cluster.await_state("paused");
    cluster.on_source(&[
        "ALTER TABLE {}.dropped DROP e",
        "DROP TABLE {}.again",
        &create("again"),
        &insert("again"),
        "ALTER TABLE {}.again DROP e",
        &insert("lifted"),
        "DELETE FROM {}.lifted",
        &insert("weaker"),
        "DELETE FROM {}.weaker",
    ]);
    cluster.on_source(&["XA START '{}'", &insert("prepared"), "XA END '{}'", "XA PREPARE '{}'"]);
    let rules = [
        rule("dropped", ""),
        rule("again", ""),
        rule("lifted", "mask = { f = \"null\" }"),
        rule("weaker", "mask = { e = { keep_last = 9 } }"),
        rule("prepared", ""),
    ];
    update_rules(&mut cluster, &rules.concat());
    cluster.job_command("resume");
    await_target(
        &cluster,
        "SELECT id, e, f, deleted_at IS NULL FROM {}.lifted",
        &["1 *********7 NULL 0"],
    );
    await_target(
        &cluster,
        "SELECT id, e, deleted_at IS NULL FROM {}.weaker",
        &["1 *********7 0"],
    );
    cluster.on_source(&["INSERT INTO {}.lifted VALUES (2, 'n', 'clear', 'f')"]);
    await_target(&cluster, "SELECT e FROM {}.lifted WHERE id = 2", &["****r"]);
    cluster.job_command("pause");
    cluster.await_state("paused");
    cluster.on_source(&["XA COMMIT '{}'", "DELETE FROM {}.prepared"]);
    cluster.job_command("resume");
    await_target(&cluster, "SELECT e FROM {}.lifted WHERE id = 2", &["clear"]);
    assert_equal(&cluster);
    assert!(!target_has_seen_marker(&cluster));
}

#[test]
#[ignore = "needs MySQL"]
fn p14_former_mask_that_no_longer_fits_can_be_replaced() {
    let rule = |masks: &str| format!("[[tables]]\nschema = \"{{}}\"\nmask = {{ {masks} }}\n");
    let create = "CREATE TABLE {}.t (id INT PRIMARY KEY, a VARCHAR(20), b VARCHAR(20))";
    let mut cluster = cluster_with("unfit", &[create], &rule("a = \"null\", b = \"null\""));
    cluster.start_job();
    cluster.on_source(&[
        "ALTER TABLE {}.t MODIFY b VARCHAR(20) NOT NULL",
        &format!("INSERT INTO {{}}.t VALUES (1, 'x{MARKER}', 'bb'), (2, 'aa', 'bb')"),
        "DELETE FROM {}.t WHERE id = 1",
    ]);
    cluster.await_failure("PEER1125");
    update_rules(&mut cluster, &rule("a = { keep_last = 10 }"));
    cluster.job_command("restart");
    cluster.await_status("the advice", |status| {
        status["failure"]["fix"].to_string().contains("still apply to the backlog")
    });
    update_rules(&mut cluster, &rule("a = { keep_last = 10 }, b = { keep_last = 1 }"));
    cluster.job_command("restart");
    await_target(&cluster, "SELECT * FROM {}.t", &["2 ** *b"]);
    update_rules(&mut cluster, &rule("a = { keep_last = 10 }"));
    await_target(&cluster, "SELECT * FROM {}.t", &["2 ** bb"]);

    // No mask fits a key.
    cluster.on_source(&[
        "INSERT INTO {}.t VALUES (3, 'x', 'b')",
        "ALTER TABLE {}.t DROP PRIMARY KEY, ADD PRIMARY KEY (id, a)",
    ]);
    cluster.await_failure("PEER1125");
    update_rules(&mut cluster, "[[tables]]\nschema = \"{}\"\n");
    cluster.job_command("restart");
    cluster.await_status("the advice", |status| {
        status["failure"]["fix"].to_string().contains("still apply to the backlog")
    });
    cluster.cli(&["resync", &cluster.job.name, "--yes"]);
    await_same(&cluster, "SELECT * FROM {}.t", "SELECT * FROM {}.t");
    assert!(!target_has_seen_marker(&cluster));
}

#[test]
#[ignore = "needs MySQL"]
fn p13_new_mask_applies_to_a_column_that_the_backlog_has_under_another_name() {
    let mut cluster = paused_job("newmask", "");
    cluster.on_source(&[
        &format!("INSERT INTO {{}}.t VALUES (3, '{MARKER}', 'e')"),
        "ALTER TABLE {}.t CHANGE n name VARCHAR(20)",
    ]);
    update_rules(&mut cluster, &MASKED.replace("mask = {", "mask = { name = \"null\","));
    cluster.job_command("resume");
    await_target(&cluster, "SELECT id, name FROM {}.t", &["1 NULL", "2 NULL", "3 NULL"]);
    assert!(!target_has_seen_marker(&cluster));
}

#[test]
#[ignore = "needs MySQL"]
fn p1_p13_new_mask_applies_at_once_and_keeps_the_backlog_of_new_tables() {
    let soft = "[[tables]]\nschema = \"{}\"\non_delete = { set = \"deleted_at\" }\n";
    let create = "CREATE TABLE {}.t (id INT PRIMARY KEY, e VARCHAR(20))";
    for (name, resyncs) in [("atonce", false), ("atonceresync", true)] {
        let mut cluster = cluster_with(name, &[create], soft);
        cluster.start_job();
        cluster.job_command("pause");
        cluster.await_state("paused");
        update_rules(&mut cluster, &format!("{soft}mask = {{ e = \"null\" }}\n"));
        cluster.on_source(&[
            &format!("INSERT INTO {{}}.t VALUES (1, '{MARKER}')"),
            "CREATE TABLE {}.later LIKE {}.t",
            "INSERT INTO {}.later SELECT * FROM {}.t",
            "DELETE FROM {}.t",
            "DELETE FROM {}.later",
        ]);
        if resyncs {
            cluster.cli(&["resync", &cluster.job.name, "--yes"]);
        }
        cluster.job_command("resume");
        for table in ["t", "later"] {
            await_target(
                &cluster,
                &format!("SELECT id, e, deleted_at IS NULL FROM {{}}.{table}"),
                &["1 NULL 0"],
            );
        }
        assert_equal(&cluster);
        assert!(!target_has_seen_marker(&cluster));
    }
}

#[test]
#[ignore = "needs MySQL"]
fn new_hash_applies_to_a_column_that_the_backlog_adds_or_renames() {
    let create =
        ["added", "renamed"].map(|table| format!("CREATE TABLE {{}}.{table} (id INT PRIMARY KEY, e VARCHAR(20), x INT)"));
    let rule = "[[tables]]\nschema = \"{}\"\n";
    let mut cluster = cluster_with("newhash", &[&create[0], &create[1]], rule);
    set_key(&cluster, "one", KEY, "mask");
    cluster.start_job();
    cluster.job_command("pause");
    cluster.await_state("paused");
    cluster.on_source(&[
        "ALTER TABLE {}.added ADD p VARCHAR(20)",
        &format!("INSERT INTO {{}}.added VALUES (1, 'e', 1, '{MARKER}')"),
        &format!("INSERT INTO {{}}.renamed VALUES (1, '{MARKER}', 1)"),
        "ALTER TABLE {}.renamed RENAME COLUMN e TO p",
        "ALTER TABLE {}.renamed ADD e INT",
    ]);
    update_rules(
        &mut cluster,
        &format!("{rule}mask = {{ p = {{ hash = {{ secret = \"pii\" }} }} }}\n"),
    );
    cluster.job_command("resume");
    let both = "SELECT LENGTH(p) FROM {}.added JOIN {}.renamed USING (p)";
    await_target(&cluster, both, &["64"]);
    assert_equal(&cluster);
    assert!(!target_has_seen_marker(&cluster));
}

#[test]
#[ignore = "needs MySQL"]
fn p18_masked_table_that_leaves_the_job_and_returns_under_other_names_is_not_sent() {
    let mut cluster = paused_job("returns", "");
    cluster.on_source(&[
        "RENAME TABLE {}.t TO {}._t_old",
        "ALTER TABLE {}._t_old CHANGE e mail VARCHAR(20)",
        "RENAME TABLE {}._t_old TO {}.d",
    ]);
    cluster.job_command("resume");
    cluster.await_failure("PEER1126");
    let listed = "[[tables]]\nschema = \"{}\"\ntable = \"d\"\ncolumns = [\"id\", \"n\"]\n";
    update_rules(&mut cluster, &format!("{listed}{MASKED}"));
    cluster.job_command("restart");
    await_target(&cluster, "SELECT * FROM {}.d", &["1 n", "2 n"]);
    assert!(!target_has_seen_marker(&cluster));
}

#[test]
#[ignore = "needs MySQL"]
fn gh_ost_with_a_checkpoint_and_forced_names_alters_a_masked_table() {
    let cluster = paused_job("forced", "");
    cluster.on_source(&[
        "create /* gh-ost */ table {}._run_ghk (id INT PRIMARY KEY)",
        "create /* gh-ost */ table {}._run_gho like {}.t",
        "alter /* gh-ost */ table {}._run_gho ADD c INT DEFAULT 7",
        "insert /* gh-ost */ ignore into {}._run_gho (id, n, e) SELECT * FROM {}.t",
        "rename /* gh-ost */ table {}.t to {}._run_del, {}._run_gho to {}.t",
    ]);
    cluster.job_command("resume");
    await_target(&cluster, "SELECT * FROM {}.t", &["1 n *********7 7", "2 n *********7 7"]);
    assert_eq!(target_rows(&cluster, "SHOW TABLES FROM {}"), ["t"]);
}

#[test]
#[ignore = "needs MySQL"]
fn p18_new_mask_does_not_unmask_a_column_that_the_backlog_has_renamed() {
    let mut cluster = paused_job("second", "");
    cluster.on_source(&[
        "ALTER TABLE {}.t CHANGE e e_old VARCHAR(20), ADD e VARCHAR(20)",
        "ALTER TABLE {}.t ADD phone VARCHAR(20), DROP n",
    ]);
    update_rules(&mut cluster, &MASKED.replace("mask = {", "mask = { phone = \"null\","));
    cluster.job_command("resume");
    cluster.await_failure("PEER1126");
    let all = "mask = { phone = \"null\", e_old = \"null\",";
    update_rules(&mut cluster, &MASKED.replace("mask = {", all));
    cluster.job_command("restart");
    await_target(&cluster, "SELECT id, e_old FROM {}.t", &["1 NULL", "2 NULL"]);
    assert!(!target_has_seen_marker(&cluster));
}

#[test]
#[ignore = "needs MySQL"]
fn p18_preview_reads_no_row_under_names_that_the_backlog_may_have_moved() {
    let cluster = paused_job("preview", "");
    cluster.on_source(&["ALTER TABLE {}.t DROP n, CHANGE e n VARCHAR(20), ADD e VARCHAR(20)"]);
    let refusal = cluster.refusal(&["resync", &cluster.job.name, "--dry-run"]);
    assert!(refusal.contains("a job with masks") && !refusal.contains(MARKER), "{refusal}");
}

#[test]
#[ignore = "needs MySQL"]
fn p18_misspelled_mask_or_exclude_is_refused() {
    let source = start_series("mariadb-11", "folding", &[LOG_COLUMN_NAMES, "--lower-case-table-names=1"]);
    let mut cluster = TestCluster::builder("misspelled").source(source).one_peer().build();
    cluster.on_source(&["CREATE TABLE {}.tt (id INT PRIMARY KEY, e VARCHAR(20))"]);
    cluster.job.extra = cluster.expand(MASKED);
    let refusal = cluster.refusal(&["submit", &cluster.file()]);
    assert!(refusal.contains("--allow-missing"), "{refusal}");

    for table in ["TT", "/T+/"] {
        let rules = format!("[[tables]]\nschema = \"{{}}\"\n[[exclude]]\nschema = \"{{}}\"\ntable = \"{table}\"\n");
        cluster.job.extra = cluster.expand(&rules);
        let refusal = cluster.refusal(&["submit", &cluster.file()]);
        assert!(refusal.contains("lettercase"), "{refusal}");
    }
}

#[test]
#[ignore = "needs MySQL"]
fn p18_update_sends_neither_a_misspelled_masked_table_nor_its_backup() {
    let only_masked = MASKED.rsplit_once("[[tables]]").unwrap().0;
    let setup = [
        "CREATE TABLE {}.t (id INT PRIMARY KEY, e VARCHAR(20))",
        &format!("INSERT INTO {{}}.t VALUES (1, '{MARKER}')"),
        "CREATE TABLE {}.backup LIKE {}.t; INSERT INTO {}.backup SELECT * FROM {}.t",
    ];
    let mut cluster = cluster_with("widened", &setup, only_masked);
    cluster.start_job();
    cluster.job.extra = cluster.expand(&MASKED.replace("\"t\"", "\"tt\""));
    let refusal = cluster.refusal(&["submit", "--update", &cluster.file()]);
    assert!(refusal.contains("--allow-missing"), "{refusal}");

    update_rules(&mut cluster, MASKED);
    cluster.await_failure("PEER1126");
    assert!(!target_has_seen_marker(&cluster));
}
