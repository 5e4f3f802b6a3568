//! Tables that the target does not take as they are: each is told before there is a job, and behind it stands the same table with the way
//! out that was told.

use peer_replication::job::JobSpec;
use peer_replication::job::database::Secret;
use peer_replication::scope::{NamePattern, Renaming, TablePattern, TableRule};

use super::fixture::{Case, CheckFixture, ServerRole, case};
use crate::support::servers::servers;

/// These cases need a MySQL 8.0 source, and a target of version 9.6 or later.
pub fn cases(fixture: &CheckFixture) -> Vec<Case> {
    let mut cases = generated(fixture);
    cases.extend(by_hand());
    cases.extend(parents_and_names());
    cases.extend(others(fixture));
    cases
}

/// A table `c` on the source, instead of the fixture's.
fn table(name: &'static str, id: &'static str, columns: &str) -> Case {
    case(name, id)
        .setup(
            ServerRole::Source,
            &[&format!("CREATE TABLE {{s}}.c (id INT PRIMARY KEY, {columns})")],
        )
        .teardown(ServerRole::Source, &["DROP TABLE IF EXISTS {s}.c"])
        .teardown(ServerRole::Target, &["DROP DATABASE IF EXISTS {s}"])
        .spec(|spec| spec.tables[0].table = "c".into())
}

/// The same job with other columns on the target.
fn rule(
    fixture: &CheckFixture,
    columns: &'static [&'static str],
    plain: &'static [&'static str],
) -> impl Fn(&mut JobSpec) + Send + Sync + 'static {
    let schema = fixture.schema.base.clone();
    let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
    move |spec| {
        spec.tables.clear();
        spec.selection.rules = vec![TableRule {
            which: TablePattern {
                schema: NamePattern::Exact(schema.clone()),
                table: Some(NamePattern::Exact("c".into())),
            },
            filter: None,
            columns: owned(columns),
            to: Renaming {
                plain_columns: owned(plain),
                ..Renaming::default()
            },
            merge: false,
            transforms: Default::default(),
        }];
    }
}

fn generated(fixture: &CheckFixture) -> Vec<Case> {
    const MD5: &str = "e VARCHAR(50), h CHAR(32) AS (MD5(e)) VIRTUAL, KEY (h)";
    const SHA1: &str = "e VARCHAR(50), h CHAR(40) AS (SHA1(e)) STORED NOT NULL";
    const TEXT: &str = "t VARCHAR(9), n INT AS (t) VIRTUAL";
    const ZONED: &str = "at TIMESTAMP NULL, d DATE AS (DATE(at)) STORED";
    const ROW: &str = "SET sql_mode = ''; INSERT INTO {s}.c (id, t) VALUES (1, 'abc')";
    vec![
        table("a column of MD5()", "PEER2041", MD5).fails("disallowed function: `md5`"),
        table("a column of MD5(), as a plain one", "PEER2041", MD5)
            .spec(rule(fixture, &[], &["h"]))
            .finds("tested by creating"),
        table("a column of SHA1()", "PEER2041", SHA1).fails("disallowed function: `sha"),
        table("a column of SHA1(), as a plain one", "PEER2041", SHA1)
            .spec(rule(fixture, &[], &["h"]))
            .finds("tested by creating"),
        table("a number made of a text that is none", "PEER2047", TEXT)
            .setup(ServerRole::Source, &[ROW])
            .warns("computing the column raises a warning"),
        table("the same, as a plain one", "PEER2041", TEXT)
            .setup(ServerRole::Source, &[ROW])
            .spec(rule(fixture, &[], &["n"]))
            .finds("tested by creating"),
        table("a plain column, and images without it", "PEER2048", TEXT)
            .set_global(ServerRole::Source, "binlog_row_image", "'MINIMAL'", "'FULL'")
            .spec(rule(fixture, &[], &["n"]))
            .fails("binlog_row_image = MINIMAL")
            .fixed(ServerRole::Source),
        table("a date made of a TIMESTAMP", "PEER2046", ZONED).warns("`d` of {s}.c"),
        table(
            "a check of a TIMESTAMP",
            "PEER2045",
            "at TIMESTAMP NULL, CONSTRAINT late CHECK (at >= '2020-01-01')",
        )
        .warns("`late` of {s}.c: each constraint is altered to NOT ENFORCED"),
    ]
}

/// What only a table of the operator's own can leave out.
fn by_hand() -> Vec<Case> {
    const PLAIN: [&str; 2] = [
        "CREATE DATABASE {s}",
        "CREATE TABLE {s}.c (id INT PRIMARY KEY, e VARCHAR(50))",
    ];
    let both = |name: &'static str, columns: &'static str, says: &str| {
        [
            table(name, "PEER2041", columns).fails(says),
            table("the same, with a table made by hand", "PEER2041", columns)
                .setup(ServerRole::Target, &PLAIN)
                .finds("the target has every table"),
        ]
    };
    [
        both("an index of MD5()", "e VARCHAR(50), KEY ((MD5(e)))", "functional index"),
        both(
            "a check of MD5()",
            "e VARCHAR(50), CONSTRAINT odd CHECK (MD5(e) <> 'a')",
            "'odd'",
        ),
        both("a default of MD5()", "e VARCHAR(50) DEFAULT (MD5('a'))", "column 'e'"),
    ]
    .into_iter()
    .flatten()
    .collect()
}

fn parents_and_names() -> Vec<Case> {
    const CHILD: &str = "p INT, CONSTRAINT up FOREIGN KEY (p) REFERENCES parent (id)";
    let child = |name: &'static str, id: &'static str| {
        let mut child = case(name, id)
            .setup(ServerRole::Source, &["CREATE TABLE {s}.parent (id INT PRIMARY KEY)"])
            .teardown(
                ServerRole::Source,
                &["DROP TABLE IF EXISTS {s}.c", "DROP TABLE IF EXISTS {s}.parent"],
            )
            .teardown(ServerRole::Target, &["DROP DATABASE IF EXISTS {s}"])
            .spec(|spec| spec.tables[0].table = "c".into());
        child = child.setup(
            ServerRole::Source,
            &[&format!("CREATE TABLE {{s}}.c (id INT PRIMARY KEY, {CHILD})")],
        );
        child
    };
    vec![
        child("a parent of the target with another type", "PEER2041")
            .setup(
                ServerRole::Target,
                &["CREATE DATABASE {s}", "CREATE TABLE {s}.parent (id BIGINT PRIMARY KEY)"],
            )
            .fails("foreign key constraint 'up' are incompatible"),
        child("a parent that the target has", "PEER2041")
            .setup(
                ServerRole::Target,
                &["CREATE DATABASE {s}", "CREATE TABLE {s}.parent (id INT PRIMARY KEY)"],
            )
            .finds("tested by creating"),
        child("an old copy that kept the name of a constraint", "PEER2044")
            .setup(
                ServerRole::Target,
                &[
                    "CREATE DATABASE {s}",
                    "CREATE TABLE {s}.parent (id INT PRIMARY KEY)",
                    "CREATE TABLE {s}.c_old (p INT, CONSTRAINT up FOREIGN KEY (p) REFERENCES {s}.parent (id))",
                ],
            )
            .fails("{s}.c_old")
            .fixed(ServerRole::Target),
    ]
}

fn others(fixture: &CheckFixture) -> Vec<Case> {
    let user = fixture.user.clone();
    let as_user = move |spec: &mut JobSpec| {
        spec.tables[0].table = "c".into();
        spec.sink.endpoint_mut().user = user.clone();
        spec.sink.endpoint_mut().password = Secret::Text("right".into());
        spec.sink.endpoint_mut().tls_certificate = Some(servers().target.certificate());
    };
    let swapped = |spec: &mut JobSpec| {
        let (source, target) = (servers().source.port, servers().target.port);
        (spec.source.endpoint.port, spec.sink.endpoint_mut().port) = (target, source);
    };
    const ROWS: &str = "SELECT, INSERT, UPDATE, DELETE, CREATE, ALTER, INDEX, DROP";
    let vector = |name: &'static str| {
        case(name, "PEER2041")
            .setup(
                ServerRole::Target,
                &[
                    "CREATE DATABASE IF NOT EXISTS {s}",
                    "CREATE TABLE {s}.c (id INT PRIMARY KEY, v VECTOR(3))",
                ],
            )
            .teardown(ServerRole::Target, &["DROP DATABASE IF EXISTS {s}"])
    };
    let to_older = rule(fixture, &["id"], &[]);
    vec![
        table("a table in a tablespace", "PEER2041", "v INT")
            .setup(
                ServerRole::Source,
                &[
                    "CREATE TABLESPACE {s}_space ADD DATAFILE '{s}_space.ibd' ENGINE = InnoDB",
                    "ALTER TABLE {s}.c TABLESPACE {s}_space",
                ],
            )
            .teardown(ServerRole::Source, &["DROP TABLESPACE {s}_space"])
            .finds("tested by creating"),
        vector("a VECTOR for a server that has none")
            .spec(move |spec| {
                swapped(spec);
                spec.tables[0].table = "c".into();
            })
            .fails("has no equivalent of"),
        vector("the same without that column")
            .spec(move |spec| {
                swapped(spec);
                to_older(spec);
            })
            .finds("tested by creating"),
        table(
            "an account without REFERENCES",
            "PEER2043",
            "p INT, FOREIGN KEY (p) REFERENCES c (id)",
        )
        .setup(
            ServerRole::Target,
            &[
                "CREATE USER {u} IDENTIFIED BY 'right'",
                &format!("GRANT {ROWS} ON {{s}}.* TO {{u}}"),
                "GRANT ALL ON {m}.* TO {u}",
                "GRANT ALL ON {m}_shadow.* TO {u}",
            ],
        )
        .teardown(ServerRole::Target, &["DROP USER IF EXISTS {u}"])
        .spec(as_user.clone())
        .fails("cannot create foreign keys that refer to {s}.c")
        .fixed(ServerRole::Target),
        table("an account that may not try definitions", "PEER2042", "v INT")
            .setup(
                ServerRole::Target,
                &[
                    "CREATE USER {u} IDENTIFIED BY 'right'",
                    "GRANT ALL ON {s}.* TO {u}",
                    "GRANT ALL ON {m}.* TO {u}",
                ],
            )
            .teardown(ServerRole::Target, &["DROP USER IF EXISTS {u}"])
            .spec(as_user)
            .warns("not tested: ")
            .fixed(ServerRole::Target),
    ]
}
