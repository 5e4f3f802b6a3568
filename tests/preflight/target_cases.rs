//! What can be wrong on the target, and between the two.

use peer_replication::job::JobSpec;
use peer_replication::job::database::{Secret, TlsMode};
use peer_replication::scope::{NamePattern, Renaming, TablePattern, TableRule};

use super::fixture::{Case, CheckFixture, ServerRole, case};
use crate::support::servers::servers;

const MADE: [&str; 2] = ["CREATE DATABASE {s}", "CREATE TABLE {s}.a (id INT PRIMARY KEY)"];
const GONE: [&str; 1] = ["DROP DATABASE IF EXISTS {s}"];

pub fn cases(fixture: &CheckFixture) -> Vec<Case> {
    let mut cases = server(fixture);
    cases.extend(pair());
    cases.extend(tables(fixture));
    cases
}

fn server(fixture: &CheckFixture) -> Vec<Case> {
    let (user, certificate) = (fixture.user.clone(), servers().target.certificate());
    let as_user = move |spec: &mut JobSpec| {
        spec.sink.endpoint_mut().user = user.clone();
        spec.sink.endpoint_mut().tls = TlsMode::Required;
        spec.sink.endpoint_mut().tls_certificate = Some(certificate.clone());
        spec.sink.endpoint_mut().password = Secret::Text("right".into());
        spec.sink.endpoint_mut().tls_certificate = Some(servers().target.certificate());
    };
    vec![
        case("a target that is read only", "PEER1363")
            .setup(ServerRole::Target, &["SET GLOBAL super_read_only = ON"])
            .teardown(
                ServerRole::Target,
                &["SET GLOBAL super_read_only = OFF", "SET GLOBAL read_only = OFF"],
            )
            .fails("super_read_only = ON")
            .fixed(ServerRole::Target),
        case("an account that may read only", "PEER1366")
            .setup(
                ServerRole::Target,
                &["CREATE USER {u} IDENTIFIED BY 'right'", "GRANT SELECT ON *.* TO {u}"],
            )
            .teardown(ServerRole::Target, &["DROP USER IF EXISTS {u}"])
            .spec(as_user.clone())
            .fails("no INSERT, UPDATE, DELETE, CREATE")
            .fixed(ServerRole::Target),
        hidden("triggers that the account may not see", "PEER1823", "")
            .spec(as_user.clone())
            .fails("not visible to this account")
            .fixed(ServerRole::Target),
        hidden("events that the account may not see", "PEER1813", "TRIGGER, ")
            .spec(as_user.clone())
            .fails("not visible to this account")
            .fixed(ServerRole::Target),
        hidden("replication that the account may not see", "PEER1815", "TRIGGER, EVENT, ")
            .spec(as_user)
            .warns("not visible to this account")
            .fixed(ServerRole::Target),
        case("an event that is enabled", "PEER1813")
            .setup(ServerRole::Target, &MADE)
            .setup(
                ServerRole::Target,
                &["CREATE EVENT {s}.nightly ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO DELETE FROM {s}.a"],
            )
            .teardown(ServerRole::Target, &GONE)
            .fails("{s}.nightly enabled")
            .fixed(ServerRole::Target),
        // As scripts/mysql starts them.
        case("commits that a crash may lose", "PEER1814")
            .teardown(
                ServerRole::Target,
                &[
                    "SET GLOBAL innodb_flush_log_at_trx_commit = 2",
                    "RESET PERSIST IF EXISTS innodb_flush_log_at_trx_commit",
                ],
            )
            .warns("innodb_flush_log_at_trx_commit")
            .fixed(ServerRole::Target),
        case("a target that replicates", "PEER1815")
            .setup(
                ServerRole::Target,
                &[
                    "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = 1, SOURCE_USER = 'none'",
                    "START REPLICA",
                ],
            )
            .teardown(ServerRole::Target, &["STOP REPLICA", "RESET REPLICA ALL"])
            .warns("the target replicates from 127.0.0.1:1")
            .fixed(ServerRole::Target),
        case("keys that the target wants and a table has not", "PEER1817")
            .setup(ServerRole::Source, &["CREATE TABLE {s}.k (v INT)"])
            .teardown(ServerRole::Source, &["DROP TABLE {s}.k"])
            .set_global(ServerRole::Target, "sql_require_primary_key", "ON", "OFF")
            .spec(|spec| spec.tables[0].table = "k".into())
            .fails("no key in {s}.k")
            .fixed(ServerRole::Target),
        case("keys that the target makes itself", "PEER1817")
            .setup(ServerRole::Source, &["CREATE TABLE {s}.k (v INT)"])
            .teardown(ServerRole::Source, &["DROP TABLE {s}.k"])
            .set_global(ServerRole::Target, "sql_generate_invisible_primary_key", "ON", "OFF")
            .spec(|spec| spec.tables[0].table = "k".into())
            .warns("no key in {s}.k")
            .fixed(ServerRole::Target),
    ]
}

/// An account that writes the job's tables, and what more is said of its rights.
fn hidden(name: &'static str, id: &'static str, more: &str) -> Case {
    let rights = "SELECT, INSERT, UPDATE, DELETE, CREATE, ALTER, INDEX, DROP, REFERENCES";
    case(name, id)
        .setup(ServerRole::Target, &MADE)
        .setup(
            ServerRole::Target,
            &[
                "CREATE USER {u} IDENTIFIED BY 'right'",
                &format!("GRANT {more}{rights} ON {{s}}.* TO {{u}}"),
                &format!("GRANT {rights} ON {{m}}.* TO {{u}}"),
            ],
        )
        .teardown(ServerRole::Target, &GONE)
        .teardown(ServerRole::Target, &["DROP USER IF EXISTS {u}"])
}

fn pair() -> Vec<Case> {
    vec![
        case("one server_id for both", "PEER1818")
            .set_global(ServerRole::Source, "server_id", "4000000001", "4000000001")
            .set_global(ServerRole::Target, "server_id", "4000000001", "4000000002")
            .warns("both 4000000001")
            .fixed(ServerRole::Target),
        case("a source newer than the target", "PEER1819")
            .facts(|facts| facts.server.version = "99.1.0".into())
            .warns("99.1.0 to"),
        case("a target that takes small packets", "PEER1820")
            .set_global(ServerRole::Target, "max_allowed_packet", "1048576", "67108864")
            .warns("1048576")
            .fixed(ServerRole::Target),
        case("names in another case, folded there", "PEER1821")
            .facts(|facts| {
                facts.server.lower_case_table_names = 2;
                facts.tables[0].target.table = "A".into();
            })
            .warns("2 on the source, 0 on the target"),
        case("a collation that the target lacks", "PEER1822")
            .facts(|facts| facts.tables[0].collation = Some("utf8mb4_thai_520_w2".into()))
            .fails("does not support utf8mb4_thai_520_w2 of {s}.a"),
        case("a zone that the target does not know", "PEER1827")
            .facts(|facts| {
                facts.server.time_zone = "Mars/Olympus".into();
                facts.server.steady_offset = None;
            })
            .warns("Mars/Olympus"),
        case("a schema whose new tables get another collation", "PEER2011")
            .setup(
                ServerRole::Target,
                &["CREATE DATABASE {s} COLLATE latin1_bin", "CREATE TABLE {s}.other (id INT)"],
            )
            .teardown(ServerRole::Target, &GONE)
            .warns("{s} latin1_bin"),
    ]
}

fn tables(fixture: &CheckFixture) -> Vec<Case> {
    vec![
        case("rows where the copy shall go", "PEER1824")
            .setup(ServerRole::Target, &MADE)
            .setup(ServerRole::Target, &["INSERT INTO {s}.a VALUES (1)"])
            .teardown(ServerRole::Target, &GONE)
            .teardown(ServerRole::Target, &["DROP DATABASE IF EXISTS {s}_before_peer"])
            .fails("existing rows")
            .fixed(ServerRole::Target),
        case("a table of another form", "PEER1824")
            .setup(
                ServerRole::Target,
                &["CREATE DATABASE {s}", "CREATE TABLE {s}.a (id SMALLINT PRIMARY KEY, v INT)"],
            )
            .teardown(ServerRole::Target, &GONE)
            .teardown(ServerRole::Target, &["DROP DATABASE IF EXISTS {s}_before_peer"])
            .fails("column `id` of type smallint, although its type on the source is int")
            .fixed(ServerRole::Target),
        case("a trigger on the target", "PEER1823")
            .setup(ServerRole::Target, &MADE)
            .setup(
                ServerRole::Target,
                &["CREATE TRIGGER {s}.twice BEFORE INSERT ON {s}.a FOR EACH ROW SET NEW.id = NEW.id + 1"],
            )
            .teardown(ServerRole::Target, &GONE)
            .fails("{s}.twice")
            .fixed(ServerRole::Target),
        case("a child outside of the job", "PEER1825")
            .setup(ServerRole::Target, &MADE)
            .setup(
                ServerRole::Target,
                &["CREATE TABLE {s}.own (id INT PRIMARY KEY, a INT, FOREIGN KEY (a) REFERENCES {s}.a (id))"],
            )
            .teardown(ServerRole::Target, &GONE)
            .fails("{s}.own refer to tables of the job"),
        other("another job in the same table", "{m}", "{}").fails("job other writes to {s}.a from {s}.a"),
        other("another job, of a schema of its own", "{m}_b", "{}").warns("different meta schema, wrote to {s}.a"),
        other("another job whose keys may clash", "{m}", BELOW_TEN)
            .spec(filtered(fixture, "id <= 9"))
            .fails("job other writes to {s}.a"),
        other("another job whose keys cannot clash", "{m}", BELOW_TEN)
            .spec(filtered(fixture, "id >= 10"))
            .finds("keys cannot collide"),
    ]
}

/// What a job leaves of `a` with the rows below 10.
const BELOW_TEN: &str = r#"{"name":{"schema":"{s}","table":"a"},"columns":[],"definition":"","state":{},"has_secondary_unique":false,"map":{"to":{"schema":"{s}","table":"a"},"filter":"id < 10"}}"#;

/// The tables of another job in a schema of peer's.
fn other(name: &'static str, meta: &str, definition: &str) -> Case {
    case(name, "PEER1826")
        .setup(
            ServerRole::Target,
            &[
                &format!("CREATE DATABASE {meta}"),
                &format!("CREATE TABLE {meta}.fence (job VARCHAR(64)) COMMENT = 'peer-meta version 1'"),
                &format!(
                    "CREATE TABLE {meta}.table_definition (job VARCHAR(64), schema_name VARCHAR(64), table_name VARCHAR(64), definition TEXT)"
                ),
                &format!("INSERT INTO {meta}.table_definition VALUES ('other', '{{s}}', 'a', '{definition}')"),
            ],
        )
        .teardown(ServerRole::Target, &[&format!("DROP DATABASE IF EXISTS {meta}")])
}

/// A job of `a` with a filter.
fn filtered(fixture: &CheckFixture, filter: &'static str) -> impl Fn(&mut JobSpec) + Send + Sync + 'static {
    let schema = fixture.schema.base.clone();
    move |spec| {
        spec.tables.clear();
        spec.selection.rules = vec![TableRule {
            which: TablePattern {
                schema: NamePattern::Exact(schema.clone()),
                table: Some(NamePattern::Exact("a".into())),
            },
            filter: Some(filter.to_owned()),
            columns: Vec::new(),
            to: Renaming::default(),
            merge: false,
            transforms: Default::default(),
        }];
    }
}
