//! README.md, and docs/guides/copy.md, which begins with the same commands.

use super::databases::{assert_equal, assert_replicates, await_count, execute, start_pair};
use super::machine::Machine;
use super::page::Page;
use crate::support::servers::Server;

/// Runs both forms of `peer copy`. They are alternatives, so the target's schema is dropped after each.
fn copy_schema_and_server(page: &mut Page, source: Server, target: Server) -> Machine {
    for server in [source, target] {
        execute(
            server,
            &[
                "CREATE USER me IDENTIFIED BY 'secret'",
                "GRANT ALL ON *.* TO me WITH GRANT OPTION",
            ],
        );
    }
    execute(source, &["CREATE USER app IDENTIFIED BY 'app'"]);
    let mut laptop = Machine::new("laptop", &[("old", source), ("new", target)]);
    laptop.add_to_profile("export MYSQL_PWD=secret");
    for copied_accounts in [0, 1] {
        laptop.run(&page.step("peer copy"));
        assert_equal(source, target);
        await_count(target, "mysql.user WHERE user = 'app'", copied_accounts);
        execute(target, &["DROP DATABASE shop"]);
    }
    laptop
}

#[test]
#[ignore = "needs MySQL"]
fn readme_copies_a_schema_and_runs_a_first_job() {
    let mut page = Page::open("README.md");
    let (source, target) = start_pair();
    page.skip("cargo install", "builds the program under test");
    copy_schema_and_server(&mut page, source, target);
    page.skip("shanghai", "a diagram");

    let mut shanghai = Machine::new("sh-1", &[("db1", source), ("db2", target)]);
    let mut beijing = Machine::new("bj-1", &[]);
    shanghai.run(&page.step("peer keygen --out"));
    shanghai.run(&page.step("peer keygen --peer"));
    shanghai.copy_to(&beijing, "bj-1.key");
    let seed = shanghai.start_peer(&page.step("peer start").text, "data");
    beijing.substitute("sh-1.example:7420", &seed);
    beijing.start_peer(&page.step("peer join").text, "data");
    shanghai.await_member("bj-1");

    shanghai.run(&page.step("peer init"));
    shanghai.copy_to(&beijing, "shop.toml");
    shanghai.run(&page.step("peer grants"));
    beijing.run(&page.step("peer grants"));
    shanghai.run(&page.step("peer submit"));
    assert_replicates(source, target);
    beijing.run(&page.step("peer status"));
    shanghai.run(&page.step("peer verify"));

    page.skip("scripts/demo", "builds the program; CI runs it as a separate step");
    page.skip("scripts/test", "runs the test suite itself");
}

#[test]
#[ignore = "needs MySQL"]
fn copy_guide_prints_the_documented_result() {
    let mut page = Page::open("docs/guides/copy.md");
    let (source, target) = start_pair();
    execute(
        source,
        &[
            "CREATE TABLE shop.returns LIKE shop.orders",
            "INSERT INTO shop.returns SELECT * FROM shop.orders WHERE id <= 200",
            "CREATE TABLE shop.regions (id INT PRIMARY KEY)",
            "INSERT INTO shop.regions VALUES (1), (2), (3), (4)",
            "CREATE TABLE shop.log_2026 (id INT PRIMARY KEY)",
            "CREATE VIEW shop.items AS SELECT item FROM shop.orders",
        ],
    );
    let laptop = copy_schema_and_server(&mut page, source, target);
    laptop.run(&page.step("peer copy"));
    assert_equal(source, target);
}
