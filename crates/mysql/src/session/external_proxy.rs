//! Recognizes the proxies that answer logins themselves. One that only forwards bytes, such as HAProxy, cannot be told from a server.

use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode};
use peer_schema::printable::one_line;

use crate::error::Error;
use crate::session::Session;

/// Errors of the client library, with which a proxy reports that it cannot connect to any server.
pub(crate) const NO_SERVER: [u16; 3] = [2002, 2003, 2005];

/// Fails unless the proxy gives this session a server connection of its own, which user locks and `KILL` depend on.
pub(crate) async fn require_dedicated(session: &mut Session) -> Result<(), Error> {
    const SYNTAX_ERROR: u16 = 1064;
    let found = if session.greeted_as().ends_with("-router") {
        // Router understands this statement only if it shares connections. Otherwise the server receives it.
        match session.execute("ROUTER SET trace = 0").await {
            Err(error) if error.server_code() == Some(SYNTAX_ERROR) => return Ok(()),
            answer => {
                answer.map(|_| "MySQL Router with connection_sharing, or its port that splits reads and writes".to_owned())?
            }
        }
    } else {
        // ProxySQL answers exactly this query with its name.
        let name: String = session.first("select @@version_comment limit 1").await?.unwrap_or_default();
        let name = format!("{} {name}", session.greeted_as());
        format!("a proxy that may share connections (`{}`)", one_line(&name))
    };
    let refusal = Diagnostic::new(
        ErrorCode::UnsupportedProxy,
        format!("database {}", session.address()),
        found,
        "a server, a TCP proxy, or a port of MySQL Router that does not share connections",
        Action::edit_job("list the servers behind the proxy in `hosts`"),
    );
    Err(Error::refused(refusal.with_server(session.address())))
}
