//! The servers that `scripts/mysql` starts: their defaults, and their isolation from each other.

use std::path::Path;

use mysql_async::prelude::Queryable;

use crate::support::servers::{self, servers};

/// At startup, MySQL and MariaDB delete every `#sql*` file in their `tmpdir`. If that directory is shared, the queries of a running
/// MariaDB fail with error 6, or the server crashes.
#[tokio::test]
#[ignore = "needs MySQL"]
async fn starting_server_keeps_the_temporary_files_of_a_running_server() {
    let mut conn = servers().source.conn().await;
    let tmpdir: String = conn.query_first("SELECT @@tmpdir").await.unwrap().unwrap();
    let file = Path::new(&tmpdir).join(format!("#sql-isolation-{}", std::process::id()));
    std::fs::write(&file, "").unwrap();
    servers::start_series("mariadb-11", "second", &[]);
    std::fs::remove_file(&file).expect("the running server's temporary file still exists");
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn servers_have_the_vendors_default_collations() {
    for (series, collation) in [
        ("5.7", "latin1_swedish_ci"),
        ("8.0", "utf8mb4_0900_ai_ci"),
        ("8.4", "utf8mb4_0900_ai_ci"),
    ] {
        let server = servers::start_series(series, series, &[]);
        let query = format!("SELECT @@collation_server = '{collation}'");
        assert_eq!(server.number(&query).await, 1, "{series} should default to {collation}");
    }
}
