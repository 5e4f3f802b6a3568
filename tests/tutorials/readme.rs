//! README.md, and docs/guides/copy.md, which begins with the same commands.

use std::fs;

use super::admin_shell::provide_nc;
use super::databases::{assert_equal, assert_replicates, await_count, execute, start_pair};
use super::machine::Machine;
use super::page::Page;
use crate::support::servers::Server;

const CLUSTER: Option<&str> = Some("How the cluster works");
const INSTALL: Option<&str> = Some("Install");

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
    let mut page = Page::between("README.md", None, CLUSTER);
    page.skip("scripts/demo", "builds the program; CI runs it as a separate step");
    page.skip("scripts/test", "runs the test suite itself");

    let mut page = Page::between("README.md", INSTALL, None);
    let (source, target) = start_pair();
    page.skip("cargo install", "builds the program under test");
    copy_schema_and_server(&mut page, source, target);

    let mut shanghai = Machine::new("sh-1", &[("db1", source), ("db2", target)]);
    let mut beijing = Machine::new("bj-1", &[]);
    shanghai.run(&page.step("peer keygen --out"));
    shanghai.run(&page.step("peer keygen --peer"));
    shanghai.copy_to(&beijing, "bj-1.key");
    let seed = shanghai.start_peer(&page.step("peer start").text, "data");
    beijing.substitute("sh-1.example:7420", &seed);
    let joined = beijing.start_peer(&page.step("peer join").text, "data");
    shanghai.await_member("bj-1");

    shanghai.run(&page.step("peer init"));
    shanghai.copy_to(&beijing, "shop.toml");
    shanghai.run(&page.step("peer grants"));
    beijing.run(&page.step("peer grants"));
    shanghai.run(&page.step("peer submit"));
    assert_replicates(source, target);
    beijing.run(&page.step("peer status"));
    shanghai.run(&page.step("peer verify"));

    shanghai.substitute("192.0.2.1:7420", &seed);
    shanghai.substitute("198.51.100.1:7420", &joined);
    show_the_cluster(&mut shanghai);
    assert_replicates(source, target);
}

/// Runs the section on how the cluster works, which shows the cluster and the job that the reader creates further down.
fn show_the_cluster(shanghai: &mut Machine) {
    let mut page = Page::between("README.md", CLUSTER, INSTALL);
    let job = fs::read_to_string(shanghai.home.join("shop.toml")).unwrap();
    shanghai.write("shop.toml", &format!("{job}\n{}\n", page.step("[[sink.constraint]]").text));
    shanghai.await_success("peer submit shop.toml --update");
    shanghai.await_success("peer show shop | grep -c 'beijing\\|20 MB/s' | grep -x 2");
    provide_nc(shanghai);
    shanghai.await_output(&page.step("peer members"));
    shanghai.await_output(&page.step("echo jobs | nc"));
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
