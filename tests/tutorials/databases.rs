//! The servers and the schema `shop` that the pages assume.

use itertools::Itertools;
use tokio::runtime::Runtime;

use crate::support::compare;
use crate::support::servers::{self, Role, Server};
use crate::support::wait::until;

/// Starts a source that has `shop.orders`, and an empty target.
pub fn start_pair() -> (Server, Server) {
    let source = servers::start_as(Role::Source, "source", &[]);
    create_shop(source);
    (source, servers::start_as(Role::Target, "target", &[]))
}

/// Creates `shop.orders` with the ids 1 to 1000.
pub fn create_shop(server: Server) {
    let rows = (1..=1000).map(|id| format!("({id}, 'item {id}')")).join(", ");
    execute(
        server,
        &[
            "CREATE DATABASE shop COLLATE utf8mb4_general_ci",
            "CREATE TABLE shop.orders (id INT AUTO_INCREMENT PRIMARY KEY, item VARCHAR(40))",
            &format!("INSERT INTO shop.orders VALUES {rows}"),
        ],
    );
}

pub fn execute(server: Server, statements: &[&str]) {
    Runtime::new().unwrap().block_on(server.run(statements));
}

/// Waits until `SELECT COUNT(*) FROM {rows}` returns `expected`.
pub fn await_count(server: Server, rows: &str, expected: u64) {
    let runtime = Runtime::new().unwrap();
    let query = format!("SELECT COUNT(*) FROM {rows}");
    until(&format!("{query} returns {expected}"), || {
        (runtime.block_on(server.number(&query)) == expected).then_some(())
    });
}

pub fn assert_equal(source: Server, target: Server) {
    Runtime::new()
        .unwrap()
        .block_on(compare::assert_equal(&source, &target, "shop", &["orders"]));
}

/// Inserts an order on `source`, waits for it on `target`, and compares the tables.
pub fn assert_replicates(source: Server, target: Server) {
    let item = rand::random::<u64>();
    execute(source, &[&format!("INSERT INTO shop.orders (item) VALUES ('{item}')")]);
    await_count(target, &format!("shop.orders WHERE item = '{item}'"), 1);
    assert_equal(source, target);
}
