//! A switch concludes from the process list that the applications are gone, so that list must be complete.

use peer_mysql::error::Error;
use peer_mysql::server::activity;
use peer_mysql::session::Session;

use crate::support::servers::{self, Server};
use crate::support::target::{database, with_connector};

const STATEMENTS: usize = 60;

async fn busy_server(flags: &[&str]) -> Server {
    let server = servers::start_series("9.7", "busy", flags);
    for _ in 0..STATEMENTS {
        server.start_statement_with_emoji().await;
    }
    server.run(&["SET GLOBAL performance_schema_show_processlist = ON"]).await;
    server
}

async fn count_statements(server: Server) -> Result<usize, Error> {
    let mut session = Session::connect(&with_connector(&database(server))).await?;
    let processes = activity::all_processes(&mut session).await?;
    Ok(processes
        .iter()
        .filter(|process| process.statement.starts_with("DO "))
        .count())
}

async fn assert_refused_until_fixed(server: Server) {
    let error = count_statements(server).await.unwrap_err();
    server.run(&[error.diagnostic().fix.sentence().reveal()]).await;
    assert_eq!(count_statements(server).await.unwrap(), STATEMENTS);
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn complete_process_list_from_the_performance_schema_is_accepted() {
    let server = busy_server(&["--performance-schema=ON"]).await;
    assert_eq!(count_statements(server).await.unwrap(), STATEMENTS);
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn incomplete_process_list_is_refused() {
    let server = busy_server(&["--performance-schema=ON", "--performance-schema-max-thread-instances=60"]).await;
    assert_refused_until_fixed(server).await;
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn empty_process_list_is_refused() {
    assert_refused_until_fixed(busy_server(&["--performance-schema=OFF"]).await).await;
}
