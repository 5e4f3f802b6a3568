//! Definitions that are read from a server keep every character.

use peer_mysql::schema::inspect;
use peer_mysql::session::Session;
use peer_schema::sql::name::TableName;
use peer_schema::table::ColumnKind;
use support::accounts;
use support::cluster::TestCluster;
use support::servers::servers;

use crate::support;
use crate::support::target::with_connector;

#[test]
#[ignore = "needs MySQL"]
fn p1_first_copy_keeps_every_character_of_a_definition() {
    let cluster = TestCluster::builder("exact").one_peer().build();
    cluster.on_source(&[
        "CREATE TABLE {}.t (id INT PRIMARY KEY AUTO_INCREMENT, n INT, mood VARCHAR(9) AS (IF(n > 0, '😀', '-')) STORED, \
         e ENUM('a', '😀', 'it''s 👍', 'why?') NOT NULL DEFAULT '😀', s SET('x', '😀', '🐬?') DEFAULT 'x,🐬?', \
         wide ENUM('é', '😀') CHARACTER SET utf16 DEFAULT '😀', d VARCHAR(9) DEFAULT '👍', u VARCHAR(9) CHARACTER SET utf16 DEFAULT 'a👍', \
         big VARCHAR(9) AS (CONCAT(n, _latin1 x'67726fdf', _latin1 x'c39f')) STORED, x VARCHAR(9) DEFAULT (CONCAT('😀', 'é')), \
         CHECK (d <> '😁'))",
        "INSERT INTO {}.t (n, d) VALUES (1, '????')",
    ]);
    cluster.submit_tables(&["t"]);
    cluster.await_state("streaming");
    cluster.await_same_schema();
    // A minimal image omits the columns that have their defaults.
    let minimal = "SET SESSION binlog_row_image = MINIMAL; INSERT INTO {}.t (n) VALUES (2)";
    cluster.on_source(&[minimal]);
    cluster.await_same_schema();
    cluster.on_source(&["ALTER TABLE {}.t ADD f ENUM('🐬', '🐳') DEFAULT '🐳'", minimal]);
    cluster.await_same_schema();
}

#[test]
#[ignore = "needs MySQL"]
fn read_only_account_gets_the_real_labels_or_an_error() {
    let cluster = TestCluster::builder("labels").build();
    let (name, user) = (TableName::new(&cluster.schema.base, "t"), "label_reader");
    for server in [servers().source, servers().target] {
        let password = accounts::PASSWORD.replace('\'', "''");
        cluster.run(
            &server,
            &[
                "CREATE DATABASE IF NOT EXISTS {}",
                "CREATE TABLE {}.t (e ENUM('a', '😀'), s SET('x', '👍', '🐬'), l ENUM('?') CHARACTER SET latin1)",
                &format!("CREATE USER IF NOT EXISTS {user} IDENTIFIED BY '{password}'"),
                &format!("GRANT SELECT ON {{}}.* TO {user}"),
            ],
        );
        let mut session = cluster
            .runtime
            .block_on(Session::connect(&with_connector(&accounts::endpoint(server, user))))
            .unwrap();
        let settings = "SELECT CONCAT_WS(' ', @@sql_mode, @@time_zone, @@character_set_results, @@collation_connection)";
        let before = cluster.runtime.block_on(session.first::<String>(settings)).unwrap();
        let labels = "enum('a','😀')";
        match cluster.runtime.block_on(inspect::definition(&mut session, &name)) {
            Ok(sql) => assert!(sql.unwrap().show(&name).contains(labels)),
            Err(error) => {
                assert!(cluster.runtime.block_on(server.is_before_9()), "{error}");
                assert!(error.fix().to_string().contains("CREATE TEMPORARY TABLES"), "{error}");
            }
        }
        cluster.run(&server, &["INSERT INTO {}.t (e, s) VALUES (2, 7)"]);
        cluster.runtime.block_on(async {
            let sql = inspect::definition(&mut session, &name).await.unwrap().unwrap().show(&name);
            assert!(sql.contains(labels) && sql.contains("set('x','👍','🐬')"), "{sql}");
            let missing = TableName::new(&name.schema, "missing");
            assert_eq!(inspect::definition(&mut session, &missing).await.unwrap(), None);
            assert_eq!(session.first::<String>(settings).await.unwrap(), before);
            let tables = inspect::tables(&mut session, std::slice::from_ref(&name)).await.unwrap();
            let members = vec!["a".to_owned(), "😀".to_owned()];
            assert_eq!(tables[0].columns[0].kind, ColumnKind::Enum { members });
        });
    }
}
