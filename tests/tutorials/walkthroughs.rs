//! docs/guides/tutorials.md. Each test's part ends where the next one begins, so a new section always belongs to a test.

use super::databases::{assert_equal, assert_replicates, await_count, create_shop, execute, start_pair};
use super::machine::Machine;
use super::page::Page;
use crate::support::servers::{self, Server};

const PATH: &str = "docs/guides/tutorials.md";
const SHARDS: Option<&str> = Some("Merging shards");
const SPLIT: Option<&str> = Some("One source, split over two targets");
const MYSQL_5_7: Option<&str> = Some("From MySQL 5.7 to 8.4, with failback");
const MARIADB: Option<&str> = Some("From MariaDB to MySQL");

fn machine_with_peer(hosts: &[(&str, Server)]) -> Machine {
    let mut machine = Machine::new("machine", hosts);
    machine.start_peer("peer start", "data");
    machine
}

/// Follows the first walk-through, whose job file the next ones change.
fn submit_first_job(machine: &Machine, edit: impl FnOnce(&str) -> String) {
    let mut page = Page::between(PATH, None, SHARDS);
    machine.write("orders.toml", &edit(&page.step("name =").text));
    machine.run(&page.step("peer grants"));
    machine.run(&page.step("peer submit"));
}

fn replace_tables(job: &str, tables: &str) -> String {
    let (endpoints, _) = job.split_once("[[tables]]").unwrap();
    format!("{endpoints}{tables}")
}

#[test]
#[ignore = "needs MySQL"]
fn one_table_is_replicated() {
    let (source, target) = start_pair();
    let machine = machine_with_peer(&[("10.0.0.1", source), ("10.0.0.2", target)]);
    submit_first_job(&machine, str::to_owned);
    assert_replicates(source, target);
}

#[test]
#[ignore = "needs MySQL"]
fn shards_are_merged_and_switched() {
    let mut page = Page::between(PATH, SHARDS, SPLIT);
    let (source, target) = start_pair();
    // The job does not select the source's `orders`, which serves as the expected result.
    for shard in 0..2 {
        execute(
            source,
            &[
                &format!("CREATE TABLE shop.orders_{shard} LIKE shop.orders"),
                &format!("INSERT INTO shop.orders_{shard} SELECT * FROM shop.orders WHERE id % 2 = {shard}"),
            ],
        );
    }
    let machine = machine_with_peer(&[("10.0.0.1", source), ("10.0.0.2", target)]);
    submit_first_job(&machine, |job| replace_tables(job, &page.step("[[tables]]").text));
    for step in page.into_steps() {
        machine.run(&step);
    }
    assert_equal(source, target);
}

#[test]
#[ignore = "needs MySQL"]
fn source_is_split_over_two_targets() {
    let mut page = Page::between(PATH, SPLIT, MYSQL_5_7);
    let (source, low) = start_pair();
    let high = servers::start("high", &[]);
    let machine = machine_with_peer(&[("10.0.0.1", source), ("10.0.0.2", low), ("10.0.0.3", high)]);
    let tables = page.step("[[tables]]").text;
    submit_first_job(&machine, |job| replace_tables(job, &tables));
    submit_first_job(&machine, |job| {
        replace_tables(job, &tables.replace("id < 10", "id >= 10"))
            .replace("name = \"orders\"", "name = \"high\"")
            .replace("10.0.0.2", "10.0.0.3")
            .replace("orders-dst", "high-dst")
    });
    execute(source, &["UPDATE shop.orders SET id = 2000 WHERE id = 1"]);
    await_count(low, "shop.orders", 8);
    await_count(high, "shop.orders", 992);
    execute(source, &["DELETE FROM shop.orders WHERE id < 10"]);
    await_count(low, "shop.orders", 0);
    assert_equal(source, high);
}

#[test]
#[ignore = "needs MySQL"]
fn mysql_5_7_is_switched_to_8_4_and_back() {
    switch_from_mysql_5_7("root@localhost", " --wait-for-quiet");
}

#[test]
#[ignore = "needs MySQL"]
fn mysql_5_7_without_routines_of_root_is_switched_while_it_is_in_use() {
    switch_from_mysql_5_7("app", "");
}

/// `definer` has a procedure that writes, and `flag` takes the place of `--wait-for-quiet`.
fn switch_from_mysql_5_7(definer: &str, flag: &str) {
    let mut page = Page::between(PATH, MYSQL_5_7, MARIADB);
    let old = servers::start_series("5.7-nogtid", "old", &[]);
    let new = servers::start_series("8.4-nogtid", "new", &["--mysql-native-password=ON"]);
    create_shop(old);
    execute(
        old,
        &[
            "CREATE USER app IDENTIFIED BY 'secret'",
            "GRANT ALL ON shop.* TO app",
            "CREATE VIEW shop.items AS SELECT item FROM shop.orders",
            "CREATE FUNCTION shop.one() RETURNS INT DETERMINISTIC RETURN 1",
            &format!("CREATE DEFINER = {definer} PROCEDURE shop.clear() DELETE FROM orders"),
            "CREATE DEFINER = app TRIGGER shop.trimmed BEFORE INSERT ON shop.orders FOR EACH ROW SET NEW.item = TRIM(NEW.item)",
            "SET NAMES latin1",
            "CREATE EVENT shop.nightly ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO DO 1",
        ],
    );
    let mut machine = machine_with_peer(&[("old", old), ("new", new)]);
    machine.substitute(" --wait-for-quiet", flag);
    for prefix in ["peer init", "peer grants", "peer submit"] {
        machine.run(&page.step(prefix));
    }
    assert_replicates(old, new);
    for prefix in ["peer switch shop --objects --wait-for-quiet --prepare", "peer switch shop"] {
        machine.run(&page.step(prefix));
    }
    assert_replicates(new, old);
    await_count(new, "shop.items", 1002);
    for server in [old, new] {
        await_count(
            server,
            "information_schema.EVENTS WHERE COLLATION_CONNECTION = 'latin1_swedish_ci'",
            1,
        );
    }
    execute(old, &["SET GLOBAL read_only = ON"]);
    for step in page.into_steps() {
        machine.run(&step);
    }
    assert_replicates(old, new);
}

#[test]
#[ignore = "needs MariaDB"]
fn mariadb_is_switched_to_mysql() {
    let old = servers::start_series("mariadb-11", "old", &[]);
    let new = servers::start("new", &[]);
    create_shop(old);
    let machine = machine_with_peer(&[("old", old), ("new", new)]);
    for step in Page::between(PATH, MARIADB, None).into_steps() {
        machine.run(&step);
    }
    assert_equal(old, new);
}
