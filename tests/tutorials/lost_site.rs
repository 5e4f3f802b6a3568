//! docs/guides/losing-a-site.md, with a machine and a server in each site.

use super::databases::{assert_replicates, await_count, create_shop, execute};
use super::machine::Machine;
use super::page::Page;
use crate::support::servers;

#[test]
#[ignore = "needs MySQL"]
fn guide_survives_the_loss_of_a_site() {
    let mut page = Page::open("docs/guides/losing-a-site.md");
    let db1 = servers::start("db1", &[]);
    let db2 = servers::start("db2", &[]);
    create_shop(db1);
    execute(
        db1,
        &[
            "CREATE USER app IDENTIFIED BY 'secret'",
            "GRANT ALL ON shop.* TO app",
            "CREATE DEFINER = app VIEW shop.items AS SELECT item FROM shop.orders",
            "CREATE DEFINER = app TRIGGER shop.trimmed BEFORE INSERT ON shop.orders FOR EACH ROW SET NEW.item = TRIM(NEW.item)",
        ],
    );
    let hosts = [("db1", db1), ("db2", db2)];
    let mut first = Machine::new("first", &hosts);
    let mut second = Machine::new("second", &hosts);
    for machine in [&mut first, &mut second] {
        for (host, server) in hosts {
            machine.substitute(&format!("{host}:3306"), &format!("127.0.0.1:{}", server.port));
        }
    }
    first.await_success("peer keygen");
    first.copy_to(&second, "cluster.key");
    let seed = first.start_peer("peer start --name first --key-file cluster.key", "data");
    let address = second.start_peer(
        &format!("peer join --seed {seed} --name second --key-file cluster.key"),
        "data",
    );

    first.run(&page.step("peer init"));
    first.run(&page.step("echo"));
    first.run(&page.step("peer grants"));
    first.copy_to(&second, "shop.toml");
    second.run(&page.step("peer grants"));
    first.await_success("peer check shop.toml");
    first.run(&page.step("peer submit"));
    second.await_success("peer promote shop --check");
    second.run(&page.step("peer promote shop --check"));

    first.kill_peer();
    execute(db1, &["INSERT INTO shop.orders (item) VALUES ('never arrived')"]);
    servers::stop("db1");
    second.run(&page.step("peer promote"));
    execute(db2, &["INSERT INTO shop.orders (item) VALUES (' trimmed ')"]);
    await_count(db2, "shop.items WHERE item = 'trimmed'", 1);

    servers::start_again("db1", &[]);
    first.start_peer(
        &format!("peer join --seed {address} --name first --key-file cluster.key"),
        "data",
    );
    first.await_success("peer status shop | grep PEER2074");
    first.run(&page.step("peer rejoin"));
    page.skip("{", "its values differ from run to run");
    first.await_success("grep 'never arrived' shop-transactions.jsonl");
    assert_replicates(db2, db1);

    second.run(&page.step("peer switch shop-back --prepare=source"));
    first.run(&page.step("peer switch shop-back --prepare=target"));
    first.run(&page.step("peer switch shop-back"));
    assert_replicates(db1, db2);
}
