//! Accidents on the target.

use super::{PrintedFix, filled, orders, screen, streaming};
use crate::support::accounts;
use crate::support::cluster::TestCluster;
use crate::support::servers::servers;

const INSERT: &str = "INSERT INTO {}.t VALUES (1000, 'longer than three')";

/// Damages the target, so that the source's `change` stops the job with `code`.
fn recover(damage: &str, change: &str, code: &str) {
    let cluster = streaming(orders());
    cluster.on_target(&[damage]);
    cluster.on_source(&[change]);
    PrintedFix::await_for(&cluster, code).run(&cluster);
}

fn restore_type(column: &str, narrow: &str, original: &str) {
    let cluster = streaming(orders());
    cluster.on_target(&[&format!("ALTER TABLE {{}}.t MODIFY {column} {narrow}")]);
    cluster.on_source(&[INSERT]);
    PrintedFix::await_for(&cluster, "PEER1308")
        .follow(&format!("change column `{column}`"), || {
            cluster.on_target(&[&format!("ALTER TABLE {{}}.t MODIFY {column} {original}")]);
        })
        .run(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn peer1327_dropped_table_is_copied_again() {
    recover("DROP TABLE {}.t", INSERT, "PEER1327");
}

#[test]
#[ignore = "needs MySQL"]
fn dropped_schema_is_copied_again() {
    recover("DROP SCHEMA {}", INSERT, "PEER1327");
}

#[test]
#[ignore = "needs MySQL"]
fn dropped_table_is_copied_again_after_an_alter() {
    recover("DROP TABLE {}.t", "ALTER TABLE {}.t ADD w INT", "PEER1327");
}

#[test]
#[ignore = "needs MySQL"]
fn peer1308_dropped_column_is_restored() {
    recover("ALTER TABLE {}.t DROP v", INSERT, "PEER1308");
}

#[test]
#[ignore = "needs MySQL"]
fn added_check_constraint_is_disabled() {
    recover("ALTER TABLE {}.t ADD CONSTRAINT c CHECK (id < 9)", INSERT, "PEER1308");
}

#[test]
#[ignore = "needs MySQL"]
fn truncated_table_is_filled_again() {
    recover("TRUNCATE {}.t", "UPDATE {}.t SET v = 'b'", "PEER1314");
}

#[test]
#[ignore = "needs MySQL"]
fn peer1314_duplicate_row_is_overwritten() {
    recover("INSERT INTO {}.t VALUES (1000, 'local')", INSERT, "PEER1314");
}

#[test]
#[ignore = "needs MySQL"]
fn shortened_column_is_widened() {
    restore_type("v", "VARCHAR(3)", "TEXT");
}

#[test]
#[ignore = "needs MySQL"]
fn narrowed_key_is_widened() {
    restore_type("id", "TINYINT", "INT");
}

#[test]
#[ignore = "needs MySQL"]
fn peer1324_lost_progress_is_rebuilt() {
    let cluster = streaming(orders());
    cluster.job_command("pause");
    cluster.await_status("the sink has ended", |status| status["sink"]["peer"].is_null());
    cluster.on_target(&[&format!("DROP SCHEMA {}", cluster.schema.meta)]);
    cluster.on_source(&[INSERT]);
    cluster.job_command("resume");
    PrintedFix::await_for(&cluster, "PEER1324").run(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn job_that_keeps_dropped_tables_is_edited_after_lost_progress() {
    let mut cluster = orders().build();
    cluster.job.sink = "on_ddl = { drop-table = \"skip\" }\n".into();
    cluster.on_source(&[INSERT]);
    cluster.start_job();
    cluster.await_equal();
    cluster.job_command("pause");
    cluster.await_status("the sink has ended", |status| status["sink"]["peer"].is_null());
    cluster.on_target(&[&format!("DROP SCHEMA {}", cluster.schema.meta)]);
    cluster.on_source(&["UPDATE {}.t SET v = 'newer'"]);
    cluster.job_command("resume");
    PrintedFix::await_for(&cluster, "PEER1324").paste(&cluster);
    let fix = PrintedFix::await_for(&cluster, "PEER1315");
    assert_eq!(cluster.target_number("SELECT COUNT(*) FROM {}.t WHERE v = 'newer'"), 0);
    cluster.job.sink.clear();
    fix.edit("let `on_ddl` apply drop-table", cluster.file()).run(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn peer1315_trigger_is_dropped() {
    let cluster = streaming(orders());
    cluster.on_target(&["CREATE TRIGGER {}.twice BEFORE INSERT ON {}.t FOR EACH ROW SET NEW.v = 'x'"]);
    cluster.job_command("restart");
    PrintedFix::await_for(&cluster, "PEER1315").run(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn jobs_with_the_same_unreachable_target_are_shown_once() {
    let mut cluster = orders().build();
    for name in ["first", "second"] {
        name.clone_into(&mut cluster.job.name);
        // Nobody listens on port 1.
        let file = cluster.edited_file(&[(&format!("port = {}\n", servers().target.port), "port = 1\n")]);
        cluster.cli(&["submit", &file, "--no-check"]);
    }
    // The overview omits the details of a job whose owner is slow to answer.
    let overview = crate::support::wait::until("the jobs are grouped", || {
        Some(screen(&cluster, &["status"])).filter(|text| text.contains("2 jobs have the same problem with 127.0.0.1:1"))
    });
    println!("{overview}");
    assert_eq!(overview.matches("\nfix ").count(), 1, "{overview}");
}

fn paused_at_schema_change() -> TestCluster {
    let mut cluster = filled(orders());
    cluster.job.sink = "on_ddl = \"pause\"\n".into();
    cluster.start_job();
    cluster.on_source(&["ALTER TABLE {}.t ADD w INT", "INSERT INTO {}.t VALUES (2, '2', 2)"]);
    cluster
}

#[test]
#[ignore = "needs MySQL"]
fn peer1322_schema_change_is_approved() {
    let cluster = paused_at_schema_change();
    PrintedFix::await_for(&cluster, "PEER1322").run(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn peer1371_skipped_schema_change_is_applied_after_all() {
    let cluster = paused_at_schema_change();
    let status = cluster.await_status("the job pauses", |status| status["failure"].is_object());
    cluster.cli(&[
        "skip",
        "orders",
        status["failure"]["gtid"].as_str().unwrap(),
        "--reason",
        "not wanted",
    ]);
    cluster.job_command("resume");
    PrintedFix::await_for(&cluster, "PEER1371").run(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn peer1325_schema_of_a_parent_table_is_allowed() {
    let cluster = filled(orders());
    let peer = cluster.peers.any();
    let secret = |arguments: &[&str]| {
        let password = crate::support::guard::folder().join("password");
        std::fs::write(&password, accounts::PASSWORD).unwrap();
        let mut command = crate::support::peers::peer_command();
        command.arg("secret").args(arguments).arg("--data-dir").arg(peer.data_dir());
        assert!(
            command
                .stdin(std::fs::File::open(password).unwrap())
                .status()
                .unwrap()
                .success()
        );
    };
    accounts::grant_for_job_file(&[&cluster.file()]);
    cluster.on_target(&["GRANT REFERENCES ON parents.* TO job_target"]);
    let address = format!("127.0.0.1:{}", servers().target.port);
    secret(&[
        "set",
        "target",
        "--for",
        &address,
        "--use",
        "write",
        "--schema",
        &cluster.schema.base,
        "--schema",
        &cluster.schema.meta,
    ]);
    let login = "user = \"job_target\"\npassword = { secret = \"target\" }\n";
    cluster.start_job_from(&cluster.rewritten_file(|text| accounts::with_login(text, accounts::TARGET, login)));
    cluster.on_source(&[
        "SET foreign_key_checks = 0",
        "ALTER TABLE {}.t ADD p INT, ADD FOREIGN KEY (p) REFERENCES parents.p (id)",
    ]);
    PrintedFix::await_for(&cluster, "PEER1325")
        .follow("peer secret allow", || secret(&["allow", "target", "--schema", "parents"]))
        .run(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn peer1321_index_with_the_same_name_is_renamed() {
    let cluster = streaming(orders());
    cluster.on_target(&["CREATE INDEX by_v ON {}.t (v(9))"]);
    cluster.on_source(&["CREATE INDEX by_v ON {}.t (v(5), id)", INSERT]);
    let rename = || cluster.on_target(&["ALTER TABLE {}.t RENAME INDEX by_v TO own"]);
    PrintedFix::await_for(&cluster, "PEER1321")
        .follow("rename the index `by_v`", rename)
        .run(&cluster);
}
