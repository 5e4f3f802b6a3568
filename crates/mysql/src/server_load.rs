//! Measures how busy a server is, so that the job can yield to other clients. Both the copy on the source and the writers on the
//! target use this.

use crate::error::Error;
use crate::session::Session;

#[derive(Clone, Copy, Debug)]
pub(crate) struct ServerLoad {
    /// `Threads_running`, excluding this session.
    pub threads_running: u64,
    /// More than nine tenths of `max_connections` are in use.
    pub is_short_of_connections: bool,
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
        let connections_max: Option<u64> = session.first("SELECT @@max_connections").await?;
        Ok(Self {
            threads_running: number("Threads_running").saturating_sub(1),
            is_short_of_connections: connections_max.is_some_and(|max| number("Threads_connected") > max - max / 10),
        })
    }
}
