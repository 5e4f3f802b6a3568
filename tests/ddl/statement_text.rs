//! Schema changes that only the source's version or the client's character set makes readable.

use crate::support;

use mysql_async::prelude::Queryable;
use support::cluster::TestCluster;
use support::servers::servers;

use crate::support::wait::until;

/// Runs statements as bytes of a client's character set; `{}` is the schema.
fn run_as(cluster: &TestCluster, charset: &str, statements: &[&[u8]]) {
    cluster.runtime.block_on(async {
        let mut conn = cluster.source.conn().await;
        conn.query_drop(format!("SET NAMES {charset}")).await.unwrap();
        conn.query_drop(format!("USE {}", cluster.schema.base)).await.unwrap();
        for statement in statements {
            let ran = conn.query_drop(*statement).await;
            ran.unwrap_or_else(|error| panic!("{}: {error}", String::from_utf8_lossy(statement)));
        }
        conn.disconnect().await.unwrap();
    });
}

#[test]
#[ignore = "needs MySQL"]
fn p1_version_comments_run_as_on_the_source() {
    let cluster = TestCluster::builder("versions").tables(&["t", "u"]).one_peer().build();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'one')", "INSERT INTO {}.u VALUES (1, 'one')"]);
    cluster.start_job();
    cluster.on_source(&[
        "ALTER TABLE {}.t ADD COLUMN c INT DEFAULT 3 /*!80023 INVISIBLE */",
        "/*!80030 ALTER TABLE {}.t ADD COLUMN d INT DEFAULT 4*/",
        "ALTER TABLE {}.t /*!80031 ADD COLUMN e INT DEFAULT 5, */ ADD COLUMN f INT DEFAULT 6 /*!99999 , ADD COLUMN never INT */",
        "INSERT INTO {}.t (id, v, c, d, e, f) VALUES (2, 'two', 1, 2, 3, 4)",
        "CREATE /*!80011 UNIQUE */ INDEX i ON {}.t (id, d)",
        "DROP TABLE /*!90000 IF EXISTS */ {}.u",
        "ALTER TABLE {}.t COMMENT '/*!90000 no comment */'",
        "INSERT INTO {}.t (id, v) VALUES (3, 'three')",
    ]);
    cluster.await_same_schema();
    let shown =
        "SELECT GROUP_CONCAT(column_name ORDER BY ordinal_position) FROM information_schema.columns WHERE table_schema = '{}'";
    assert_eq!(cluster.text(&servers().target, shown), "id,v,c,d,e,f");
}

#[test]
#[ignore = "needs MySQL"]
fn p1_identifiers_are_decoded_in_the_client_character_set() {
    let cluster = TestCluster::streaming("clients", &["客户", "café", "テーブル", "plain"]);
    cluster.on_source(&[
        "INSERT INTO {}.客户 VALUES (1, 'one')",
        "INSERT INTO {}.café VALUES (1, 'one')",
        "INSERT INTO {}.テーブル VALUES (1, 'one')",
    ]);
    // The second byte of a character may be a quote or a backslash of ASCII.
    run_as(
        &cluster,
        "gbk",
        &[
            b"ALTER TABLE `\xbf\xcd\xbb\xa7` ADD COLUMN `\xc3\xfb\xd7\xd6` VARCHAR(9) DEFAULT '\xb0\x5c' COMMENT '\xb0\x60'",
            b"CREATE INDEX `\xb0\x60` ON \xbf\xcd\xbb\xa7 (`\xc3\xfb\xd7\xd6`)",
            b"ALTER TABLE plain ADD COLUMN a VARBINARY(9) DEFAULT _binary'\xff\xfe', COMMENT '\xb0\x60'",
            b"INSERT INTO \xbf\xcd\xbb\xa7 VALUES (2, 'two', '\xc3\xfb')",
        ],
    );
    run_as(
        &cluster,
        "latin1",
        &[
            b"ALTER TABLE caf\xe9 RENAME COLUMN v TO \xfc, ADD COLUMN e ENUM('\xe4','\x80') DEFAULT '\x80'",
            b"TRUNCATE caf\xe9",
            b"INSERT INTO caf\xe9 VALUES (5, 'f\xfcnf', '\xe4')",
        ],
    );
    run_as(
        &cluster,
        "sjis",
        &[
            b"ALTER TABLE \x83\x65\x81\x5b\x83\x75\x83\x8b ADD COLUMN `\x83\x5c` INT DEFAULT 7, DROP COLUMN v",
            b"INSERT INTO \x83\x65\x81\x5b\x83\x75\x83\x8b VALUES (2, 8)",
        ],
    );
    run_as(
        &cluster,
        "gb18030",
        &[b"RENAME TABLE \xbf\xcd\xbb\xa7 TO \xc3\xfb, plain TO \xbf\xcd\xbb\xa7, \xc3\xfb TO plain"],
    );
    cluster.await_same_schema();
    assert_eq!(
        cluster.await_status("caught up", |status| status["caught_up"] == true)["state"],
        "streaming"
    );
}

#[test]
#[ignore = "needs MySQL"]
fn p1_mapped_ddl_respects_the_client_character_set() {
    let mut cluster = TestCluster::builder("mappedgbk").one_peer().build();
    cluster.on_source(&[
        "CREATE TABLE {}.客户 (id INT PRIMARY KEY, 名 VARCHAR(20), x INT)",
        "INSERT INTO {}.客户 VALUES (1, 'one', 1)",
    ]);
    cluster.job.extra = cluster.expand(
        "[[tables]]\nschema = \"{}\"\ntable = \"客户\"\nto = { table = \"customers\", columns = { \"名\" = \"name\" } }\n",
    );
    cluster.start_job();
    run_as(
        &cluster,
        "gbk",
        &[
            b"ALTER TABLE \xbf\xcd\xbb\xa7 ADD COLUMN `\xb0\x60` INT DEFAULT 4 COMMENT '\xb0\x5c', DROP COLUMN x",
            b"ALTER TABLE \xbf\xcd\xbb\xa7 MODIFY \xc3\xfb VARCHAR(40), ADD KEY `\xb0\x5c` (\xc3\xfb)",
            b"INSERT INTO \xbf\xcd\xbb\xa7 VALUES (2, '\xc3\xfb', 5)",
        ],
    );
    until("the table is altered and has the row", || {
        let sql = "SELECT COUNT(*) FROM information_schema.columns WHERE table_schema = '{}' AND table_name = 'customers' AND column_name = 'x'";
        let rows = "SELECT CONCAT(COUNT(*), '|', MAX(name)) FROM {}.customers";
        let found = (cluster.target_number(sql), cluster.text(&servers().target, rows));
        cluster.expect_equal(&found, &(0, "2|名".to_owned()))
    });
}
