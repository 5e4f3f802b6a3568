//! A job with `objects = true` keeps the views and routines of its schemas current, and stores the rest.

use mysql_async::prelude::Queryable;

use crate::support::random::Random;
use crate::support::servers::{self, Server};
use crate::support::standby::{NEW, OLD, PROMOTE, Standby};
use crate::support::wait::{Pending, has_applied, until};

/// Every view and routine with its definition and context.
const OBJECTS: &str = "SELECT CONCAT_WS(' ', 'view', TABLE_NAME, DEFINER, SECURITY_TYPE, CHECK_OPTION, COLLATION_CONNECTION, VIEW_DEFINITION) \
    FROM information_schema.VIEWS WHERE TABLE_SCHEMA = '{}' \
    UNION ALL SELECT CONCAT_WS(' ', ROUTINE_TYPE, ROUTINE_NAME, DEFINER, SECURITY_TYPE, SQL_MODE, COLLATION_CONNECTION, \
    DATABASE_COLLATION, ROUTINE_COMMENT, DTD_IDENTIFIER, ROUTINE_DEFINITION) FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA = '{}' \
    UNION ALL SELECT DEFAULT_COLLATION_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME = '{}' ORDER BY 1";
const SCHEMA_COLLATION: &str = "SELECT DEFAULT_COLLATION_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME = '{}'";
/// Lets a job create functions whose definer is `app` on its target.
const ALLOW_FUNCTIONS: [&str; 3] = [
    "CREATE USER app",
    "GRANT ALL ON {}.* TO app",
    "SET GLOBAL log_bin_trust_function_creators = ON",
];

fn objects(standby: &Standby, server: Server) -> Vec<String> {
    let sql = standby.sites.expand(OBJECTS);
    (standby.sites.runtime).block_on(async { server.conn().await.query(sql).await.unwrap() })
}

/// Returns statements for one session. They may fail, but never leave a view that is invalid.
fn random_statements(random: &mut Random) -> Vec<String> {
    let mut pick = |choices: &[&str]| choices[random.below(choices.len() as u64) as usize].to_owned();
    let number = pick(&["1", "2", "3"]);
    let other = pick(&["1", "2", "3"]);
    let value = pick(&["'it''s'", "'é'", "42", "'a\\\\b'", "1 || 0"]);
    let definer = pick(&["DEFINER = app", "DEFINER = root@localhost", ""]);
    let security = pick(&["SQL SECURITY INVOKER", "SQL SECURITY DEFINER"]);
    let settings = [
        pick(&[
            "SET sql_mode = ''",
            "SET sql_mode = 'ANSI'",
            "SET sql_mode = 'TRADITIONAL,NO_BACKSLASH_ESCAPES'",
        ]),
        pick(&["SET NAMES utf8mb4", "SET NAMES utf8mb4 COLLATE utf8mb4_bin"]),
    ];
    let view = format!("{definer} {security} VIEW v{number}");
    let statements = [
        format!("CREATE OR REPLACE {view} AS SELECT id, {value} AS c FROM orders WHERE id > {other} WITH CHECK OPTION"),
        format!("CREATE OR REPLACE ALGORITHM = TEMPTABLE {view} (a, b) AS SELECT item, answer() FROM base"),
        format!("ALTER {view} AS SELECT {value} AS c"),
        format!("DROP VIEW v{number}"),
        format!("RENAME TABLE v{number} TO v{other}"),
        format!("DROP VIEW v{number}; CREATE TABLE v{number} (id INT PRIMARY KEY); INSERT INTO v{number} VALUES (1)"),
        format!("DROP TABLE v{number}; CREATE {view} AS SELECT 1 AS c"),
        format!(
            "DROP PROCEDURE IF EXISTS p{number}; CREATE {definer} PROCEDURE p{number}(s TEXT) {security} BEGIN SELECT {value}; END"
        ),
        format!("ALTER PROCEDURE p{number} COMMENT 'version {other}' {security}"),
        format!("DROP PROCEDURE p{number}"),
        format!(
            "DROP FUNCTION IF EXISTS f{number}; CREATE {definer} FUNCTION f{number}() RETURNS CHAR(9) DETERMINISTIC RETURN {value}"
        ),
        format!("DROP FUNCTION f{number}"),
        format!("ALTER DATABASE {{}} COLLATE {}", pick(&["utf8mb4_bin", "utf8mb4_general_ci"])),
    ];
    let statement = statements[random.below(statements.len() as u64) as usize].clone();
    ["USE {}".to_owned()].into_iter().chain(settings).chain([statement]).collect()
}

/// `OBJECT_ROUNDS` is the number of rounds, each with its own seed.
#[test]
#[ignore = "needs MySQL"]
fn p11_random_statements_give_the_views_and_routines_of_the_native_replica() {
    let standby = Standby::new("oracle", ["8.4", "8.4"]);
    let sites = &standby.sites;
    let replica = servers::start_series("8.4", "replica", &[]);
    sites.on_source(&[
        "CREATE FUNCTION {}.answer() RETURNS INT DETERMINISTIC RETURN 1",
        "CREATE VIEW {}.base AS SELECT item FROM {}.orders",
    ]);
    sites.on_site(NEW, &ALLOW_FUNCTIONS);
    standby.start_job("", &["--objects"]);
    for seed in 0..std::env::var("OBJECT_ROUNDS").map_or(4, |rounds| rounds.parse().unwrap()) {
        let mut random = Random(seed);
        let is_paused = seed % 2 == 1;
        if is_paused {
            standby.run(NEW, &["pause", "shop"]);
        }
        for _ in 0..25 {
            sites.runtime.block_on(async {
                let mut conn = standby.server(OLD).conn().await;
                for sql in random_statements(&mut random) {
                    println!("{sql}: {:?}", conn.query_drop(sites.expand(&sql)).await);
                }
            });
        }
        if is_paused {
            standby.run(NEW, &["resume", "shop"]);
        }
        sites.replicate(replica, standby.server(OLD));
        let expected = objects(&standby, replica);
        until(&format!("the standby has the objects of seed {seed}"), || {
            let found = objects(&standby, standby.server(NEW));
            if found == expected {
                return Ok(());
            }
            let status = sites.peers.any().status("shop").unwrap();
            Err(Pending::seen(format!("found: {found:?}\nexpected: {expected:?}")).and(Pending::job(&status)))
        });
    }
}

#[test]
#[ignore = "needs MySQL"]
fn p11_table_takes_the_place_of_a_replicated_view() {
    let standby = Standby::new("replaced", ["8.4", "8.4"]);
    let sites = &standby.sites;
    sites.on_site(NEW, &ALLOW_FUNCTIONS);
    sites.on_source(&["CREATE DEFINER = app VIEW {}.report AS SELECT 1 AS id"]);
    standby.start_job("", &["--objects"]);
    let kind =
        "SELECT IFNULL(MAX(TABLE_TYPE), '') FROM information_schema.TABLES WHERE TABLE_SCHEMA = '{}' AND TABLE_NAME = 'report'";
    standby.await_text(NEW, kind, "VIEW");
    standby.run(NEW, &["pause", "shop"]);
    standby.await_status(NEW, "shop", "the sink has ended", |status| status["sink"]["peer"].is_null());
    sites.on_source(&[
        "DROP VIEW {}.report",
        "CREATE TABLE {}.report (id INT PRIMARY KEY)",
        "INSERT INTO {}.report VALUES (7)",
    ]);
    let executed = sites.runtime.block_on(standby.server(OLD).executed());
    standby.run(NEW, &["resume", "shop"]);
    let status = standby.await_status(NEW, "shop", "the job stops, or has the row", |status| {
        status["failure"].is_object() || has_applied(status, &executed)
    });
    assert!(status["failure"].is_null(), "{status:#}");
    standby.await_text(NEW, "SELECT CONCAT(id) FROM {}.report", "7");
}

/// Returns while the job is creating 200 functions on the target. Each needs a temporary change of the schema's collation, and the target
/// prints each differently than the source.
fn begin_long_reconciliation(word: &str) -> Standby {
    let standby = Standby::new(word, ["5.7", "8.4"]);
    let sites = &standby.sites;
    let create = |number| format!("CREATE DEFINER = app FUNCTION {{}}.f{number}() RETURNS INT DETERMINISTIC RETURN 1;");
    sites.on_source(&[
        "ALTER DATABASE {} COLLATE utf8mb4_unicode_ci",
        &(0..200).map(create).collect::<String>(),
        "ALTER DATABASE {} COLLATE utf8mb4_general_ci",
    ]);
    sites.on_site(NEW, &ALLOW_FUNCTIONS);
    standby.start_job("", &["--objects"]);
    let has_functions = "SELECT COUNT(*) > 0 FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA = '{}'";
    standby.await_text(NEW, has_functions, "1");
    standby
}

/// Changes the schema's collation on the source, and asserts that the target has it once the functions are complete.
fn assert_new_collation_arrives(standby: &mut Standby, meanwhile: impl FnOnce(&mut Standby)) {
    standby.sites.on_source(&["ALTER DATABASE {} COLLATE utf8mb4_bin"]);
    meanwhile(standby);
    // A query for a marker row could deadlock with ALTER DATABASE.
    let executed = standby.sites.runtime.block_on(standby.server(OLD).executed());
    standby.await_status(NEW, "shop", "it has caught up", |status| has_applied(status, &executed));
    standby.await_objects("shop", "on the target: 200 functions");
    assert_eq!(standby.sites.site_text(NEW, SCHEMA_COLLATION), "utf8mb4_bin");
}

#[test]
#[ignore = "needs MySQL"]
fn reconciliation_does_not_undo_a_concurrent_alter_database() {
    assert_new_collation_arrives(&mut begin_long_reconciliation("concurrent"), |_| {});
}

#[test]
#[ignore = "needs MySQL"]
fn interrupted_reconciliation_does_not_undo_a_later_alter_database() {
    let mut standby = begin_long_reconciliation("interrupted");
    standby.sites.peers.members[NEW].kill();
    // The kill leaves this record unless it falls between two functions.
    let record = "REPLACE INTO peer_meta.installed_object VALUES ('shop', 'schema', '{}', '', 'utf8mb4_general_ci', '')";
    standby.sites.on_site(NEW, &[record]);
    assert_new_collation_arrives(&mut standby, |standby| standby.sites.peers.members[NEW].restart(None));
}

#[test]
#[ignore = "needs MySQL"]
fn switch_check_accepts_objects_that_the_job_is_creating() {
    let standby = begin_long_reconciliation("creating");
    standby.run(OLD, &["switch", "shop", "--prepare=source"]);
    standby.run(NEW, &["switch", "shop", "--prepare=target"]);
}

#[test]
#[ignore = "needs MySQL"]
fn promotion_uses_the_objects_that_the_job_is_creating() {
    let standby = begin_long_reconciliation("promoting");
    standby.sites.set_cut(true);
    let text = standby.run(NEW, &PROMOTE);
    assert!(text.contains("Verified on the target: 200 functions"), "{text}");
}

#[test]
#[ignore = "needs MySQL"]
fn view_in_use_on_the_target_is_stored_and_replaced_later() {
    let standby = Standby::new("busy", ["8.4", "8.4"]);
    let sites = &standby.sites;
    sites.on_source(&["CREATE VIEW {}.report AS SELECT 1 AS c"]);
    standby.start_job("", &["--objects"]);
    standby.await_objects("shop", "on the target: 1 view");
    let mut reader = sites.runtime.block_on(standby.server(NEW).conn());
    let reading = reader.query_drop(sites.expand("BEGIN; SELECT c FROM {}.report"));
    sites.runtime.block_on(reading).unwrap();
    sites.on_source(&["ALTER VIEW {}.report AS SELECT 2 AS c"]);
    let status = standby.await_status(NEW, "shop", "the lock is reported", |status| {
        !status["takeover_obstacle"].is_null()
    });
    let objects = status["objects"].as_str().unwrap();
    assert!(objects.starts_with("stored for a takeover: 1 view"), "{status:#}");
    let check = standby.run(NEW, &["promote", "shop", "--check", "--allow-stronger-definers"]);
    assert!(check.contains("To be replaced: view"), "{check}");

    sites.runtime.block_on(reader.disconnect()).unwrap();
    standby.await_objects("shop", "on the target: 1 view");
    assert_eq!(sites.site_text(NEW, "SELECT c FROM {}.report"), "2");
}

#[test]
#[ignore = "needs MySQL"]
fn p15_forged_record_does_not_make_a_promotion_drop_a_program() {
    let standby = Standby::new("records", ["8.4", "8.4"]);
    let sites = &standby.sites;
    sites.on_source(&["CREATE VIEW {}.everything AS SELECT * FROM {}.orders"]);
    standby.start_job("", &["--objects"]);
    standby.await_objects("shop", "on the target: 1 view");
    sites.set_cut(true);
    sites.on_site(
        NEW,
        &[
            "CREATE PROCEDURE {}.local() DO 1",
            "INSERT INTO peer_meta.installed_object VALUES ('shop', 'procedure', '{}', 'local', '', '')",
        ],
    );
    standby.assert_refused(NEW, &PROMOTE, "has privileges outside the job's schemas");
    let text = standby.run(NEW, &[&PROMOTE[..], &["--allow-stronger-definers"]].concat());
    sites.on_site(NEW, &["CALL {}.local()"]);
    assert!(
        text.contains(&sites.expand("only the target has procedure {}.local")),
        "{text}"
    );
}

#[test]
#[ignore = "needs MySQL"]
fn p9_objects_that_wait_for_the_backlog_are_reported() {
    let standby = Standby::new("backlog", ["8.4", "8.4"]);
    let sites = &standby.sites;
    sites.on_source(&["CREATE VIEW {}.report AS SELECT 1 AS c"]);
    standby.start_job("", &["--objects"]);
    standby.await_objects("shop", "on the target: 1 view");
    // The job applies later transactions, but its position cannot pass a prepared one.
    sites.on_source(&["XA START 'x'; INSERT INTO {}.audit VALUES ('x'); XA END 'x'; XA PREPARE 'x'"]);
    sites.on_source(&["ALTER VIEW {}.report AS SELECT 2 AS c"]);
    standby.await_status(NEW, "shop", "the objects are stale", |status| {
        status["takeover_obstacle"].to_string().contains("newer objects")
    });
    standby.assert_refused(NEW, &["promote", "shop", "--check"], "newer objects");
    sites.on_source(&["XA COMMIT 'x'"]);
    standby.await_status(NEW, "shop", "it is ready", |status| status["takeover_obstacle"].is_null());
    standby.await_text(NEW, "SELECT c FROM {}.report", "2");
}

#[test]
#[ignore = "needs MySQL"]
fn account_with_another_password_on_the_target_is_named_before_a_takeover() {
    let standby = Standby::new("rotated", ["8.4", "8.4"]);
    standby
        .sites
        .on_site(NEW, &["CREATE USER app IDENTIFIED BY 'outdated'", "GRANT ALL ON {}.* TO app"]);
    standby.start_job("accounts = true\n", &["--objects"]);
    standby.await_objects("shop", "another password hash on the target: account app@%");
    let text = standby.run(NEW, &["promote", "shop", "--check"]);
    assert!(text.contains("test the login"), "{text}");
}

#[test]
#[ignore = "needs MySQL"]
fn job_neither_replaces_nor_drops_an_object_of_the_target() {
    let standby = Standby::new("foreign", ["8.4", "8.4"]);
    let sites = &standby.sites;
    sites.on_source(&[
        "CREATE VIEW {}.edited AS SELECT 1 AS c",
        "CREATE VIEW {}.gone AS SELECT 1 AS c",
    ]);
    standby.start_job("", &["--objects"]);
    standby.await_objects("shop", "on the target: 2 views");
    standby.run(NEW, &["alerts", "set", "shop", "standby=1s"]);
    sites.on_site(
        NEW,
        &["ALTER VIEW {}.edited AS SELECT 2 AS c", "CREATE VIEW {}.own AS SELECT 2 AS c"],
    );
    sites.on_source(&[
        "ALTER VIEW {}.edited AS SELECT 3 AS c",
        "DROP VIEW {}.gone",
        "CREATE TRIGGER {}.audited AFTER INSERT ON {}.orders FOR EACH ROW INSERT INTO audit VALUES (NEW.item)",
    ]);
    let status = standby.await_status(NEW, "shop", "the difference is reported", |status| {
        status["problem"]["code"] == "PEER2075" && status["objects"].to_string().contains("1 trigger")
    });
    assert!(status["takeover_obstacle"].to_string().contains(".edited"), "{status:#}");
    let views = "SELECT GROUP_CONCAT(TABLE_NAME ORDER BY 1) FROM information_schema.VIEWS WHERE TABLE_SCHEMA = '{}'";
    standby.await_text(NEW, views, "edited,own");
    assert_eq!(sites.site_text(NEW, "SELECT c FROM {}.edited"), "2");
    assert!(standby.run(NEW, &["verify", "shop"]).contains(".edited"));
    until("the alert", || {
        sites
            .cli(&["alerts"])
            .to_string()
            .contains("could not take over")
            .then_some(())
    });
    let check = ["promote", "shop", "--check", "--allow-stronger-definers"];
    standby.assert_refused(NEW, &check, "drop the object on the target first");

    sites.on_site(NEW, &["DROP VIEW {}.edited"]);
    standby.await_status(NEW, "shop", "it is ready", |status| status["takeover_obstacle"].is_null());
    assert_eq!(sites.site_text(NEW, "SELECT c FROM {}.edited"), "3");
    let triggers = "SELECT COUNT(*) FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA = '{}'";
    assert_eq!(sites.site_text(NEW, triggers), "0");
    standby.run(NEW, &check);
}

#[test]
#[ignore = "needs MySQL"]
fn job_without_objects_says_what_it_leaves_behind() {
    let sites = crate::support::cluster::TestCluster::builder("behind")
        .site_tables()
        .one_peer()
        .build();
    sites.on_source(&["CREATE VIEW {}.everything AS SELECT * FROM {}.t"]);
    let file = sites.site_job_file_with((0, ""), (1, ""), "");
    assert!(sites.cli(&["check", &file]).to_string().contains(".everything"));
    sites.start_job_from(&file);
    for command in ["status", "verify"] {
        let objects = sites.cli(&[command, "0-1"])["objects"].to_string();
        assert!(objects.contains("not replicated: views"), "{command}: {objects}");
    }
    let filtered = sites.site_job_file_with((0, ""), (1, "objects = true"), "table = \"t\"");
    sites.assert_refused(&["submit", &filtered, "--update"], "whole schemas");
}
