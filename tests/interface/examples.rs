//! Runs the example jobs of each release as their README says, and checks that each does what its comment says.
//!
//! Only addresses and credentials are replaced, and the number of replicas of a Kafka topic, because the tests have one broker.

use std::fs;

use peer::config::job::parse_job;
use serde_json::{Value, json};

use super::release::RELEASES;
use super::sites::{BEIJING, SHANGHAI, Sites};
use crate::support::broker::Broker;
use crate::support::metrics::scrape;
use crate::support::peers::unused_address;
use crate::support::servers::{self, Role, Server};
use crate::support::wait::until;

const INSERT: &str = "INSERT INTO shop.orders (id, region, status, total) VALUES (4, 'eu', 'paid', 2.5)";
const IDS: &str = "SELECT id FROM shop.orders ORDER BY id";

#[test]
#[ignore = "needs MySQL"]
fn mysql_examples_do_what_they_say() {
    let mut run = MysqlRun {
        sites: Sites::start(),
        target: servers::start_as(Role::Target, "target", &[]),
    };
    for release in RELEASES {
        for path in release.examples().iter().filter(|path| !path.contains("kafka")) {
            eprintln!("running {path}");
            let text = release.read(path);
            run.sites.create_shop();
            match path.trim_start_matches("examples/") {
                "archive.toml" => run.archive(&text),
                "compose.toml" | "two-sites.toml" => run.plain(&text),
                "continuous-verification.toml" => run.continuous_verification(&text),
                "dtle.hcl" => run.dtle(&text),
                "filtered.toml" => run.filtered(&text),
                "masked.toml" => run.masked(&text),
                "merged-shards.toml" => run.merged_shards(&text),
                "one-off-copy.toml" => run.one_off_copy(&text),
                "source-failover.toml" => run.source_failover(&text),
                "two-way-to-beijing.toml" => run.two_way(&text, &release.read("examples/two-way-to-shanghai.toml")),
                "two-way-to-shanghai.toml" => eprintln!("it ran with the first job of its pair"),
                "whole-schema.toml" => run.whole_schema(&text),
                other => panic!("{other} needs an expected result"),
            }
            run.clean_up();
        }
    }
}

#[test]
#[ignore = "needs Kafka"]
fn kafka_examples_do_what_they_say() {
    let (mut sites, broker) = (Sites::start(), Broker::shared());
    let secure = format!("127.0.0.1:{}", broker.port + 2);
    let ca = fs::read_to_string(broker.folder.join("ca.pem")).unwrap();
    for release in RELEASES {
        for path in release.examples().iter().filter(|path| path.contains("kafka")) {
            let (topic, expected) = match path.trim_start_matches("examples/") {
                "kafka-canal.toml" => (
                    "canal.shop",
                    [("/type", "INSERT"), ("/data/0/total", "2.50"), ("/data/0/status", "paid")],
                ),
                "kafka-debezium.toml" => (
                    "cdc.shop.orders",
                    [("/op", "c"), ("/after/total", "2.50"), ("/after/status", "paid")],
                ),
                other => panic!("{other} needs an expected result"),
            };
            let text = with_hosts(&release.read(path), &[("db1.example", sites.source)])
                .replace(
                    r#""kafka1.example:9092", "kafka2.example:9092""#,
                    &format!("{:?}", broker.address()),
                )
                .replace(
                    r#""kafka1.example:9093", "kafka2.example:9093"]"#,
                    &format!("{secure:?}]\nca = '''{ca}'''"),
                )
                .replace("replication = 3", "replication = 1");
            sites.create_shop();
            sites.write("job.toml", &text);
            sites.run(BEIJING, &format!("secret set kafka --for {secure} --use write"), "secret");
            sites.run(SHANGHAI, "grants job.toml --apply=source", "");
            sites.run(SHANGHAI, "submit job.toml --wait", "");
            sites.execute(sites.source, &[INSERT]);
            until(&format!("{topic} has a record with {expected:?}"), || {
                let records = sites.runtime.block_on(broker.read(topic));
                let has_all = |record: &Value| {
                    expected
                        .iter()
                        .all(|(field, value)| record.pointer(field) == Some(&json!(value)))
                };
                records.iter().any(|record| has_all(&record.value)).then_some(())
            });
            sites.replace_cluster();
            sites.execute(sites.source, &["DROP DATABASE shop", "DROP USER repl"]);
        }
    }
}

/// The examples run one after another on the same servers, because they all use the schema `shop`.
struct MysqlRun {
    sites: Sites,
    target: Server,
}

impl MysqlRun {
    fn plain(&self, text: &str) {
        self.submit(text);
        self.on_source(&[INSERT]);
        self.await_target(IDS, &["1", "2", "3", "4"]);
    }

    fn whole_schema(&self, text: &str) {
        self.plain(text);
        self.on_source(&[
            "CREATE TABLE shop.tmp_1 LIKE shop.orders",
            "CREATE TABLE shop.returns LIKE shop.orders",
        ]);
        let tables = "SELECT table_name FROM information_schema.tables WHERE table_schema = 'shop' ORDER BY 1";
        self.await_target(tables, &["customers", "orders", "returns"]);
    }

    fn archive(&self, text: &str) {
        self.submit(text);
        self.on_source(&["DELETE FROM shop.orders WHERE id = 2"]);
        self.await_target("SELECT id FROM shop.orders WHERE deleted_at IS NOT NULL", &["2"]);
    }

    fn continuous_verification(&self, text: &str) {
        self.plain(text);
        let beijing = self.sites.peers.peer(BEIJING);
        until("a changed row has been compared", || {
            self.on_source(&["UPDATE shop.orders SET total = total + 1 WHERE id = 4"]);
            let metrics = scrape(beijing);
            let compared = metrics.get("peer_verify_changed_rows_total{task=\"shop/sink\"}")?;
            (*compared > 0.0).then_some(())
        });
    }

    fn filtered(&self, text: &str) {
        self.submit(text);
        self.await_target("SELECT id FROM shop_eu.orders", &["1"]);
        self.on_source(&["UPDATE shop.orders SET region = 'us' WHERE id = 1", INSERT]);
        self.await_target("SELECT id FROM shop_eu.orders", &["4"]);
        self.await_target("SELECT customer_name FROM shop_eu.customers", &["Ada"]);
        let columns =
            "SELECT COUNT(*) FROM information_schema.columns WHERE (table_schema, table_name) = ('shop_eu', 'customers')";
        self.await_target(columns, &["3"]);
    }

    fn masked(&self, text: &str) {
        let line = format!("secret set pii --for 127.0.0.1:{} --use mask", self.sites.source.port);
        self.sites.run(SHANGHAI, &line, &"5a".repeat(32));
        self.submit(text);
        let masked = "SELECT CONCAT_WS(' ', name, phone, birthday, email LIKE '%ada@%') FROM shop.customers";
        self.await_target(masked, &["hidden ***0123 0"]);
    }

    fn merged_shards(&self, text: &str) {
        for shard in ["shop_0", "shop_1"] {
            self.on_source(&[
                &format!("CREATE DATABASE {shard}"),
                &format!("CREATE TABLE {shard}.orders LIKE shop.orders"),
                &format!("INSERT INTO {shard}.orders (id) VALUES (1)"),
            ]);
        }
        self.submit(text);
        self.on_source(&["INSERT INTO shop_1.orders (id) VALUES (2)"]);
        let rows = "SELECT CONCAT(shard, ' ', id) FROM shop.orders ORDER BY 1";
        self.await_target(rows, &["shop_0 1", "shop_1 1", "shop_1 2"]);
    }

    fn one_off_copy(&self, text: &str) {
        self.submit(text);
        self.await_target("SELECT id FROM shop_staging.orders ORDER BY id", &["1", "2", "3"]);
        until("the job is done", || {
            let status = self.sites.peers.any().status("shop-copy").ok()?;
            (status["state"] == "done").then_some(())
        });
    }

    /// The second server is down. `tests/cutover` has the failovers.
    fn source_failover(&self, text: &str) {
        let (first, second) = (format!("127.0.0.1:{}", self.sites.source.port), unused_address().to_string());
        self.sites
            .execute(self.sites.source, &["CREATE USER repl IDENTIFIED BY 'secret'"]);
        self.sites.run(
            SHANGHAI,
            &format!("secret set orders-src --for {first} --for {second}"),
            "secret",
        );
        self.plain(&text.replace("db1.example:3306", &first).replace("db2.example:3306", &second));
    }

    fn two_way(&self, to_beijing: &str, to_shanghai: &str) {
        let servers = [self.sites.source, self.target];
        for (offset, server) in (1..).zip(servers) {
            let settings = format!("SET GLOBAL auto_increment_increment = 2, GLOBAL auto_increment_offset = {offset}");
            self.sites.execute(server, &[&settings]);
        }
        self.submit(to_beijing);
        self.submit_between(to_shanghai, BEIJING, SHANGHAI);
        self.on_source(&[INSERT]);
        self.sites.execute(self.target, &["DELETE FROM shop.orders WHERE id = 2"]);
        for server in servers {
            self.sites.await_rows(server, IDS, &["1", "3", "4"]);
        }
    }

    /// This format has its passwords in the file, so `peer grants --apply` cannot create the accounts.
    fn dtle(&self, text: &str) {
        let mut text = text.to_owned();
        for (host, user, server) in [
            ("db.shanghai", "repl", self.sites.source),
            ("db.beijing", "apply", self.target),
        ] {
            let account = format!("CREATE USER {user} IDENTIFIED BY 'change-me'");
            self.sites
                .execute(server, &[&account, &format!("GRANT ALL ON *.* TO {user}")]);
            text = text.replace(
                &format!("\"{host}\", Port = 3306"),
                &format!("\"127.0.0.1\", Port = {}", server.port),
            );
        }
        assert_eq!(
            text.matches("Host = ").count(),
            text.matches("Host = \"127.0.0.1\"").count(),
            "{text}"
        );
        self.sites.write("job.hcl", &text);
        self.sites.run(SHANGHAI, "submit job.hcl --wait", "");
        self.on_source(&[INSERT]);
        self.await_target(IDS, &["1", "3", "4"]);
    }

    fn submit(&self, text: &str) {
        self.submit_between(text, SHANGHAI, BEIJING);
    }

    fn submit_between(&self, text: &str, source_peer: &str, sink_peer: &str) {
        let (source, target) = (self.sites.source, self.target);
        let hosts = [
            ("db1.example", source),
            ("db9.example", target),
            ("db.shanghai.example", source),
            ("db.beijing.example", target),
            ("db-shanghai", source),
            ("db-beijing", target),
        ];
        self.sites.write("job.toml", &with_hosts(text, &hosts));
        self.sites.run(source_peer, "grants job.toml --apply=source", "");
        self.sites.run(sink_peer, "grants job.toml --apply=target", "");
        self.sites.run(SHANGHAI, "submit job.toml --wait", "");
    }

    fn on_source(&self, statements: &[&str]) {
        self.sites.execute(self.sites.source, statements);
    }

    fn await_target(&self, query: &str, expected: &[&str]) {
        self.sites.await_rows(self.target, query, expected);
    }

    /// Removes the jobs, schemas, accounts and secrets, so that no example can pass with what an earlier one left.
    fn clean_up(&mut self) {
        self.sites.replace_cluster();
        let drops = "SELECT CONCAT('DROP DATABASE ', schema_name) FROM information_schema.schemata WHERE schema_name REGEXP '^(shop|peer)' \
            UNION SELECT CONCAT('DROP USER ', user) FROM mysql.user WHERE user REGEXP '^(repl|apply|.*_source|.*_target)$'";
        for server in [self.sites.source, self.target] {
            for statement in self.sites.column(server, drops) {
                self.sites.execute(server, &[&statement]);
            }
        }
    }
}

/// Replaces the hosts. The result must name only servers of the tests.
fn with_hosts(text: &str, hosts: &[(&str, Server)]) -> String {
    let mut text = text.replace("port = 3306\n", "");
    for (host, Server { port }) in hosts {
        text = text.replace(&format!("host = \"{host}\""), &format!("host = \"127.0.0.1\"\nport = {port}"));
    }
    let job = parse_job(&text).unwrap_or_else(|faults| panic!("{faults}\n{text}"));
    let target = job.sink.as_mysql().map(|_| job.sink.endpoint().clone());
    for server in job.source.servers().iter().chain(&target) {
        assert_eq!(server.host, "127.0.0.1", "{text}");
    }
    text
}
