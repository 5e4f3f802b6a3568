//! TPC-C (version 5.11) with the schema of Percona's sysbench-tpcc: nine tables with foreign keys, and the three transactions that write.

use crate::Options;
use crate::support::random::Random;
use crate::workload::{Backlog, Table, Workload, up_to};

const WAREHOUSES: u64 = 2;
const DISTRICTS: u64 = 10 * WAREHOUSES;
/// Lines of each initial order; the mean of the specification.
const LINES: u64 = 10;
/// The expected row changes of a transaction: 45 New-Orders of 23, 43 Payments of 4 and 4 Deliveries of 130.
const CHANGES_PER_TRANSACTION: u64 = 19;

const ADDRESS: &str = "street_1 VARCHAR(20), street_2 VARCHAR(20), city VARCHAR(20), state CHAR(2), zip CHAR(9)";

/// An expression for `length` pseudo-random characters, which differ with the row and with `salt`.
fn text(salt: u64, length: u64) -> String {
    let piece = |at| format!("TO_BASE64(UNHEX(SHA2({{n}} * 1000 + {salt} * 20 + {at}, 384)))");
    let pieces: Vec<String> = (0..length.div_ceil(64)).map(piece).collect();
    format!("LEFT(CONCAT({}), {length})", pieces.join(", "))
}

/// Expressions for the warehouse, the district and the number within it, of a table with `each` rows per district.
fn key_expressions(each: u64) -> [String; 3] {
    [
        format!("({{n}} - 1) DIV {} + 1", each * 10),
        format!("({{n}} - 1) DIV {each} % 10 + 1"),
        format!("(({{n}} - 1) % {each} + 1)"),
    ]
}

fn tables(items: u64, customers: u64) -> Vec<Table> {
    let table = |name: &str, rows, columns: &str, row: String| Table {
        name: name.into(),
        columns: columns.replace("ADDRESS", ADDRESS),
        rows,
        row,
    };
    let address = format!("{}, {}, {}, 'CA', '123411111'", text(1, 15), text(2, 15), text(3, 15));
    let (undelivered, date) = (customers * 3 / 10, "'2026-01-01 08:00:00'");
    let delivered = customers - undelivered;
    let ([w, d, c], [new_w, new_d, new_o], [line_w, line_d, line]) = (
        key_expressions(customers),
        key_expressions(undelivered),
        key_expressions(customers * LINES),
    );
    let order = format!("({line} - 1) DIV {LINES} + 1");
    let stock_columns: String = (1..=10).map(|at| format!("dist_{at:02} CHAR(24), ")).collect();
    let stock_values: String = (1..=10).map(|at| format!("{}, ", text(at, 24))).collect();
    vec![
        table(
            "warehouse",
            WAREHOUSES,
            "w SMALLINT PRIMARY KEY, name VARCHAR(10), ADDRESS, tax DECIMAL(4,2), ytd DECIMAL(12,2)",
            format!("{{n}}, {}, {address}, 0.1, 300000", text(0, 8)),
        ),
        table(
            "district",
            DISTRICTS,
            "w SMALLINT, d TINYINT, name VARCHAR(10), ADDRESS, tax DECIMAL(4,2), ytd DECIMAL(12,2), next_o INT, PRIMARY KEY (w, d), \
             FOREIGN KEY (w) REFERENCES warehouse (w)",
            format!(
                "{}, {}, {address}, 0.1, 30000, {customers} + 1",
                key_expressions(1)[..2].join(", "),
                text(0, 8)
            ),
        ),
        table(
            "item",
            items,
            "i INT PRIMARY KEY, image INT, name VARCHAR(24), price DECIMAL(5,2), data VARCHAR(50)",
            format!(
                "{{n}}, CRC32({{n}}) % 10000, {}, CRC32({{n}}) % 9900 / 100 + 1, {}",
                text(0, 19),
                text(1, 38)
            ),
        ),
        table(
            "stock",
            items * WAREHOUSES,
            &format!(
                "w SMALLINT, i INT, quantity SMALLINT, {stock_columns}ytd DECIMAL(8,0), order_cnt SMALLINT, remote_cnt SMALLINT, \
                 data VARCHAR(50), PRIMARY KEY (w, i), KEY (i), FOREIGN KEY (w) REFERENCES warehouse (w), FOREIGN KEY (i) REFERENCES item (i)"
            ),
            format!(
                "({{n}} - 1) DIV {items} + 1, ({{n}} - 1) % {items} + 1, CRC32({{n}}) % 91 + 10, {stock_values}0, 0, 0, {}",
                text(0, 38)
            ),
        ),
        table(
            "customer",
            customers * DISTRICTS,
            "w SMALLINT, d TINYINT, c INT, first VARCHAR(16), middle CHAR(2), last VARCHAR(16), ADDRESS, phone CHAR(16), since DATETIME, \
             credit CHAR(2), credit_lim BIGINT, discount DECIMAL(4,2), balance DECIMAL(12,2), ytd_payment DECIMAL(12,2), \
             payment_cnt SMALLINT, delivery_cnt SMALLINT, data TEXT, PRIMARY KEY (w, d, c), KEY (w, d, last, first), \
             FOREIGN KEY (w, d) REFERENCES district (w, d)",
            format!(
                "{w}, {d}, {c}, {}, 'OE', CONCAT('NAME', CRC32({{n}}) % 1000), {address}, LPAD(CRC32({{n}}), 16, '0'), {date}, \
                 IF({{n}} % 10 = 0, 'BC', 'GC'), 50000, 0.25, -10, 10, 1, 0, {}",
                text(0, 12),
                text(4, 400)
            ),
        ),
        table(
            "history",
            customers * DISTRICTS,
            "c_w SMALLINT, c_d TINYINT, c INT, w SMALLINT, d TINYINT, at DATETIME, amount DECIMAL(6,2), data VARCHAR(24), \
             KEY (c_w, c_d, c), KEY (w, d), FOREIGN KEY (c_w, c_d, c) REFERENCES customer (w, d, c), \
             FOREIGN KEY (w, d) REFERENCES district (w, d)",
            format!("{w}, {d}, {c}, {w}, {d}, {date}, 10, {}", text(0, 18)),
        ),
        table(
            "orders",
            customers * DISTRICTS,
            "w SMALLINT, d TINYINT, o INT, c INT, entered DATETIME, carrier TINYINT, line_cnt TINYINT, all_local TINYINT, \
             PRIMARY KEY (w, d, o), KEY (w, d, c, o), FOREIGN KEY (w, d, c) REFERENCES customer (w, d, c)",
            format!("{w}, {d}, {c}, {c} * 7 % {customers} + 1, {date}, IF({c} <= {delivered}, {{n}} % 10 + 1, NULL), {LINES}, 1"),
        ),
        table(
            "new_orders",
            undelivered * DISTRICTS,
            "w SMALLINT, d TINYINT, o INT, PRIMARY KEY (w, d, o), FOREIGN KEY (w, d, o) REFERENCES orders (w, d, o)",
            format!("{new_w}, {new_d}, {new_o} + {delivered}"),
        ),
        table(
            "order_line",
            customers * DISTRICTS * LINES,
            "w SMALLINT, d TINYINT, o INT, number TINYINT, i INT, supply_w SMALLINT, delivered DATETIME, quantity TINYINT, \
             amount DECIMAL(6,2), dist_info CHAR(24), PRIMARY KEY (w, d, o, number), KEY (supply_w, i), \
             FOREIGN KEY (w, d, o) REFERENCES orders (w, d, o), FOREIGN KEY (supply_w, i) REFERENCES stock (w, i)",
            format!(
                "{line_w}, {line_d}, {order}, ({{n}} - 1) % {LINES} + 1, CRC32({{n}}) % {items} + 1, {line_w}, \
                 IF({order} <= {delivered}, {date}, NULL), 5, CRC32({{n}}) % 999999 / 100, {}",
                text(0, 24)
            ),
        ),
    ]
}

/// The specification's non-uniform distribution from 1 to `top`.
fn nurand(random: &mut Random, a: u64, top: u64) -> u64 {
    ((random.below(a + 1) | up_to(random, top)) + 42) % top + 1
}

fn transaction(workload: &Workload, _: u64, random: &mut Random) -> String {
    let (items, customers) = (workload.tables[2].rows, workload.tables[4].rows / DISTRICTS);
    let (w, d, c) = (up_to(random, WAREHOUSES), up_to(random, 10), nurand(random, 1023, customers));
    let body = match random.below(92) {
        0..45 => new_order((w, d, c), items, random),
        45..88 => payment((w, d, c), up_to(random, 5000)),
        _ => (1..=10).map(|d| delivery(w, d, up_to(random, 10))).collect(),
    };
    format!("BEGIN;{body}COMMIT")
}

fn new_order((w, d, c): (u64, u64, u64), items: u64, random: &mut Random) -> String {
    let lines = 4 + up_to(random, 11);
    let mut sql = format!(
        "SELECT next_o INTO @o FROM district WHERE w = {w} AND d = {d} FOR UPDATE;\
         UPDATE district SET next_o = @o + 1 WHERE w = {w} AND d = {d};\
         INSERT INTO orders VALUES ({w}, {d}, @o, {c}, NOW(), NULL, {lines}, 1);INSERT INTO new_orders VALUES ({w}, {d}, @o);"
    );
    for number in 1..=lines {
        let (i, quantity) = (nurand(random, 8191, items), up_to(random, 10));
        sql += &format!(
            "UPDATE stock SET quantity = quantity - {quantity} + IF(quantity - {quantity} < 10, 91, 0), ytd = ytd + {quantity}, \
             order_cnt = order_cnt + 1 WHERE w = {w} AND i = {i};INSERT INTO order_line SELECT {w}, {d}, @o, {number}, {i}, {w}, NULL, \
             {quantity}, price * {quantity}, dist_{d:02} FROM stock JOIN item USING (i) WHERE w = {w} AND i = {i};"
        );
    }
    sql
}

fn payment((w, d, c): (u64, u64, u64), amount: u64) -> String {
    format!(
        "UPDATE warehouse SET ytd = ytd + {amount} WHERE w = {w};UPDATE district SET ytd = ytd + {amount} WHERE w = {w} AND d = {d};\
         UPDATE customer SET balance = balance - {amount}, ytd_payment = ytd_payment + {amount}, payment_cnt = payment_cnt + 1, \
         data = IF(credit = 'BC', LEFT(CONCAT('{c} {d} {w} {amount} ', data), 500), data) WHERE w = {w} AND d = {d} AND c = {c};\
         INSERT INTO history VALUES ({w}, {d}, {c}, {w}, {d}, NOW(), {amount}, 'warehouse    district');"
    )
}

fn delivery(w: u64, d: u64, carrier: u64) -> String {
    let of_order = format!("WHERE w = {w} AND d = {d} AND o = @o");
    format!(
        "SELECT o INTO @o FROM new_orders WHERE w = {w} AND d = {d} ORDER BY o LIMIT 1 FOR UPDATE;DELETE FROM new_orders {of_order};\
         SELECT c INTO @c FROM orders {of_order};UPDATE orders SET carrier = {carrier} {of_order};\
         UPDATE order_line SET delivered = NOW() {of_order};SELECT SUM(amount) INTO @sum FROM order_line {of_order};\
         UPDATE customer SET balance = balance + @sum, delivery_cnt = delivery_cnt + 1 WHERE w = {w} AND d = {d} AND c = @c;"
    )
}

pub fn workload(options: &Options) -> Workload {
    let transactions = options.scaled(12_000);
    Workload {
        name: "tpcc",
        about: "TPC-C, 2 warehouses",
        schemas: vec!["bench".into()],
        tables: tables(options.scaled(100_000), options.scaled(3_000)),
        transactions,
        rows: transactions * CHANGES_PER_TRANSACTION,
        backlog: Backlog::Concurrent(transaction),
    }
}
