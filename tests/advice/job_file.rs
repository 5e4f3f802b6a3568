//! Job files that do not fit the servers, or no longer do.

use super::{PrintedFix, filled, orders, refused, resubmit, streaming, with_rule};
use crate::support::accounts;
use crate::support::cluster::TestCluster;
use crate::support::servers::{self, servers};

/// Starts a job without checking its table's entry, which is then corrected.
fn correct_rule(wrong: &str, code: &str, words: &str, right: &str) {
    let cluster = filled(orders());
    cluster.cli(&["submit", &with_rule(&cluster, wrong), "--no-check"]);
    PrintedFix::await_for(&cluster, code)
        .edit(words, with_rule(&cluster, right))
        .run(&cluster);
}

fn masked() -> TestCluster {
    let cluster = filled(orders());
    cluster.start_job_from(&with_rule(&cluster, "mask = { v = \"null\" }"));
    cluster
}

fn assert_verified(cluster: &TestCluster) {
    cluster.job_command("verify");
}

#[test]
#[ignore = "needs MySQL"]
fn peer1121_misspelled_table_is_corrected() {
    let cluster = filled(orders().tables(&["t", "items"]));
    let misspelled = cluster.file_of(&["itmes"]);
    cluster.use_root_login(&misspelled);
    let fix = refused(&cluster, &misspelled, "PEER1121").follow(".items`?", || ());
    resubmit(&cluster, &cluster.file(), &fix);
}

#[test]
#[ignore = "needs MySQL"]
fn peer1122_merged_tables_get_origins() {
    let cluster = filled(orders().tables(&["t", "u"]));
    cluster.on_source(&["INSERT INTO {}.u VALUES (1, 'u')"]);
    let file = |more: &str| {
        let merged = ["t", "u"].map(|table| format!("table = \"{table}\"\nto = {{ table = \"merged\" }}\n{more}"));
        cluster.edited_file(&[("table = \"t\"", &merged[0]), ("table = \"u\"", &merged[1])])
    };
    cluster.cli(&["submit", &file(""), "--no-check"]);
    PrintedFix::await_for(&cluster, "PEER1122")
        .edit(
            "its own origin",
            file("add = { shard = { from = \"table\", origin = true } }"),
        )
        .recover(&cluster);
    assert_eq!(cluster.target_number("SELECT COUNT(*) FROM {}.merged"), 2);
}

#[test]
#[ignore = "needs MySQL"]
fn peer1123_unknown_column_is_corrected() {
    correct_rule(
        "columns = [\"id\", \"w\"]",
        "PEER1123",
        "correct `columns`",
        "columns = [\"id\", \"v\"]",
    );
}

#[test]
#[ignore = "needs MySQL"]
fn peer1124_filter_is_corrected() {
    correct_rule("where = \"w > 0\"", "PEER1124", "correct `where`", "where = \"id > 0\"");
}

#[test]
#[ignore = "needs MySQL"]
fn peer1125_mask_follows_a_renamed_column() {
    let cluster = masked();
    cluster.on_source(&["ALTER TABLE {}.t RENAME COLUMN v TO w"]);
    PrintedFix::await_for(&cluster, "PEER1125")
        .edit("`mask`", with_rule(&cluster, "mask = { w = \"null\" }"))
        .recover(&cluster);
    assert_verified(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn peer1126_column_with_masked_values_is_masked() {
    let cluster = masked();
    cluster.on_source(&["ALTER TABLE {}.t CHANGE v old TEXT, ADD v TEXT"]);
    PrintedFix::await_for(&cluster, "PEER1126")
        .edit(
            "mask the column",
            with_rule(&cluster, "mask = { v = \"null\", old = \"null\" }"),
        )
        .recover(&cluster);
    assert_verified(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn peer1365_address_of_the_target_is_corrected() {
    let cluster = filled(orders());
    let file = cluster
        .rewritten_file(|text| accounts::at_server(text, servers().target, cluster.source).replacen("127.0.0.1", "127.1", 1));
    refused(&cluster, &file, "PEER1365")
        .edit("correct the address", cluster.file())
        .run(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn peer1711_premature_update_of_an_archive_is_undone() {
    let cluster = filled(orders());
    let archive = "on_delete = { set = \"deleted_at\" }";
    cluster.start_job_from(&with_rule(&cluster, archive));
    cluster.cli(&["stop", "orders", "--fence"]);
    cluster.on_source(&[
        "INSERT INTO {}.t VALUES (2, 'brief')",
        "DELETE FROM {}.t WHERE id = 2",
        "ALTER TABLE {}.t ADD w INT",
    ]);
    cluster.cli(&[
        "submit",
        "--update",
        &with_rule(&cluster, &format!("{archive}\nwhere = \"w IS NULL\"")),
    ]);
    cluster.job_command("resume");
    PrintedFix::await_for(&cluster, "PEER1711")
        .edit("undo the change", with_rule(&cluster, archive))
        .recover(&cluster);
    cluster.await_rows(servers().target, "11,2brief");
}

#[test]
#[ignore = "needs MySQL"]
fn peer1807_unavailable_start_is_replaced_by_a_copy() {
    let cluster = filled(orders());
    let file = cluster.edited_file(&[("\"snapshot\"", "{ file = \"binlog.999999\", position = 4 }")]);
    refused(&cluster, &file, "PEER1807")
        .edit("set start = \"snapshot\"", cluster.file())
        .run(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn peer1821_table_whose_name_differs_in_case_is_renamed() {
    let cluster = filled(orders().tables(&["t", "T"]));
    let target = servers::start_series("mariadb-11", "folding", &["--lower-case-table-names=1"]);
    let file = |rule: &str| {
        cluster.rewritten_file(|text| {
            accounts::at_server(text, servers().target, target).replace("[sink]", &format!("{rule}\n[sink]"))
        })
    };
    refused(&cluster, &file(""), "PEER1821")
        .edit("a different name", file("to = { table = \"upper\" }"))
        .recover(&cluster);
    assert_verified(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn peer1826_second_job_gets_its_own_origin() {
    let mut cluster = filled(orders());
    let origin = |site: u32| format!("add = {{ site = {{ value = {site}, origin = true }} }}");
    cluster.start_job_from(&with_rule(&cluster, &origin(1)));
    cluster.job.name = "second".into();
    refused(&cluster, &with_rule(&cluster, &origin(1)), "PEER1826")
        .edit("its own origin", with_rule(&cluster, &origin(2)))
        .recover(&cluster);
    cluster.await_rows(servers().target, "11,11");
}

#[test]
#[ignore = "needs MySQL"]
fn peer2041_unsupported_generated_column_is_stored_plainly() {
    let cluster = filled(orders().columns("id INT PRIMARY KEY, v TEXT, h CHAR(32) AS (MD5(v))"));
    let rule = "to = { plain_columns = [\"h\"] }";
    refused(&cluster, &cluster.file(), "PEER2041")
        .edit(rule, with_rule(&cluster, rule))
        .recover(&cluster);
    assert_verified(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn peer2062_loop_gets_its_guards() {
    let cluster = streaming(orders());
    let reverse = |sink| cluster.site_job_file_with((1, "start = \"now\""), (0, sink), "");
    let guard = "loop = \"guard\"";
    let fix = refused(&cluster, &reverse(""), "PEER2062").follow(guard, || {
        cluster.cli(&[
            "submit",
            "--update",
            &cluster.edited_file(&[("[sink]", &format!("[sink]\n{guard}"))]),
        ]);
    });
    resubmit(&cluster, &reverse(guard), &fix);
    cluster.on_target(&["INSERT INTO {}.t VALUES (2, 'back')"]);
    cluster.await_equal();
}

#[test]
#[ignore = "needs MySQL"]
fn peer2103_table_is_mapped_out_of_a_system_schema() {
    let cluster = filled(orders());
    cluster.on_source(&["CREATE TABLE {}.sys (id INT PRIMARY KEY)"]);
    let rule = |schema| format!("[[tables]]\nschema = \"{{}}\"\ntable = \"/(sys)/\"\nto = {{ schema = \"{schema}\" }}");
    let file = with_rule(&cluster, &rule("$1"));
    cluster.use_root_login(&file);
    refused(&cluster, &file, "PEER2103")
        .edit("another schema", with_rule(&cluster, &rule("{}")))
        .run(&cluster);
}
