//! Reads a server's connection limits for `peer check`. `peer_replication::check::connections` judges them.

use peer_replication::check::finding::Check;
use peer_replication::check::{ConnectionBudget, OtherJobs, Shortage};
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode};

use crate::error::Error;
use crate::server::activity;
use crate::server::grants::Grants;
use crate::session::Session;

/// Warns if the jobs on this server may use up its connections. `role` is `source` or `target`.
pub(crate) async fn check(
    session: &mut Session,
    grants: &Grants,
    role: &str,
    user: &str,
    other_jobs: OtherJobs,
) -> Result<Diagnostic, Error> {
    // The session value of `max_user_connections` is the account's own limit, if it has one. MariaDB's may be negative.
    let limits = session.first::<(u64, i64)>("SELECT @@GLOBAL.max_connections, @@max_user_connections");
    let (max_connections, account_limit) = limits.await?.unwrap_or_default();
    let connected = session
        .first::<(String, u64)>("SHOW GLOBAL STATUS LIKE 'Threads\\_connected'")
        .await?;
    let own = activity::processes(session).await?;
    let own = own.iter().filter(|process| process.user == user).count() as u64;
    let budget = ConnectionBudget {
        max_connections,
        account_limit: u64::try_from(account_limit).ok().filter(|limit| *limit > 0),
        others: connected.map_or(0, |(_, count)| count.saturating_sub(own)),
        jobs: other_jobs.on_server + 1,
        account_jobs: other_jobs.of_account + 1,
    };
    let object = format!("connections on the {role}");
    let check = Check::new(ErrorCode::ConnectionLimit, &object);
    let found = format!(
        "the cluster's jobs may need {}, other accounts use {}, and max_connections is {max_connections}",
        budget.needed(),
        budget.others
    );
    let expected =
        "one connection for each job that is busy or catching up, four that the jobs share, and room for the applications";
    Ok(match budget.shortage() {
        None => check.ok(found),
        Some(Shortage::Server { enough }) => check.warn(found, expected, session.flavor().advice("max_connections", enough)),
        Some(Shortage::Account { enough }) => check.warn(
            format!(
                "the jobs of this account may need {}, and the account is limited to {account_limit}",
                budget.needed_by_account()
            ),
            expected,
            Action::sql(format!("ALTER USER {} WITH MAX_USER_CONNECTIONS {enough}", grants.account())),
        ),
    })
}
