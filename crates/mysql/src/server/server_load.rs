//! Measures how busy a server is, so that the job can yield to other clients. Both the copy on the source and the writers on the
//! target use this.

use crate::error::Error;
use crate::session::Session;

/// Several times what a copy and its comparison open.
const SPARE_CONNECTIONS_MIN: u64 = 32;

#[derive(Clone, Copy, Debug)]
pub(crate) struct ServerLoad {
    /// `Threads_running`, excluding this session.
    pub threads_running: u64,
    /// More than nine tenths of `max_connections` are in use.
    pub is_short_of_connections: bool,
    /// The account has no connection limit, and the server is far from its own.
    pub has_spare_connections: bool,
}

impl ServerLoad {
    /// Reads the server's status variables, which needs no privilege.
    pub(crate) async fn read(session: &mut Session) -> Result<Self, Error> {
        let sql = "SHOW GLOBAL STATUS WHERE Variable_name IN ('Threads_running', 'Threads_connected')";
        let status: Vec<(String, String)> = session.rows(sql).await?;
        let number = |name: &str| {
            let found = status.iter().find(|(variable, _)| variable == name);
            found.and_then(|(_, value)| value.parse::<u64>().ok()).unwrap_or(0)
        };
        let limits = session.first::<(u64, i64)>("SELECT @@max_connections, @@max_user_connections");
        let limits = limits.await?;
        let connected = number("Threads_connected");
        Ok(Self {
            threads_running: number("Threads_running").saturating_sub(1),
            is_short_of_connections: limits.is_some_and(|(max, _)| connected > max - max / 10),
            has_spare_connections: matches!(limits, Some((max, 0)) if connected + SPARE_CONNECTIONS_MIN <= max),
        })
    }
}
