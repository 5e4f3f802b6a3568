//! The database servers of one worker. They are reused between seeds, but not shared, because accidents affect a whole server.

use std::cell::{Cell, OnceCell};

use crate::differential::session::{self, Session};
use crate::support::servers::{self, Role, Server};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Site {
    A,
    B,
    C,
}

impl Site {
    /// Each site writes its own range of ids, which begins here.
    pub fn first_id(self) -> u64 {
        self as u64 * 100_000
    }

    pub fn of_id(id: u64) -> Self {
        [Self::A, Self::B, Self::C][usize::try_from(id / Self::B.first_id()).unwrap()]
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shutdown {
    Orderly,
    Crash,
}

pub struct Sites {
    worker: u64,
    /// A MySQL and a MariaDB server for each site.
    servers: [[OnceCell<Server>; 2]; 3],
    mariadb: Cell<Option<Site>>,
}

impl Sites {
    pub fn new(worker: u64) -> Self {
        Self {
            worker,
            servers: Default::default(),
            mariadb: Cell::new(None),
        }
    }

    /// Chooses the site that runs MariaDB in the next seed.
    pub fn use_mariadb(&self, site: Option<Site>) {
        self.mariadb.set(site);
    }

    pub fn is_mariadb(&self, site: Site) -> bool {
        self.mariadb.get() == Some(site)
    }

    /// Starts the server when it is first needed.
    pub fn server(&self, site: Site) -> Server {
        let role = if site == Site::A { Role::Source } else { Role::Target };
        let series = self
            .is_mariadb(site)
            .then_some(if site == Site::A { "mariadb-10.11" } else { "mariadb-11" });
        *self.servers[site as usize][usize::from(series.is_some())]
            .get_or_init(|| session::start_with(role, series, &self.server_name(site), &[servers::LOG_COLUMN_NAMES]))
    }

    /// Returns when the server accepts connections again. It loses no transaction.
    pub fn restart(&self, site: Site, shutdown: Shutdown) {
        if shutdown == Shutdown::Crash {
            let server = self.server(site);
            Session::open(server)
                .run("SET sql_log_bin = 0; /*!80021 ALTER INSTANCE ENABLE INNODB REDO_LOG */; FLUSH ENGINE LOGS");
            server.kill();
        }
        servers::while_stopped(&self.server_name(site), |_| {});
    }

    fn server_name(&self, site: Site) -> String {
        format!("{site:?}{}{}", self.worker, if self.is_mariadb(site) { "m" } else { "" })
    }
}

/// Deletes the server's binary logs and its GTID history.
pub fn reset_binary_logs(session: &mut Session) {
    // MySQL 8.2 renamed the statement.
    if session.try_run(b"RESET BINARY LOGS AND GTIDS").is_err() {
        session.run("RESET MASTER");
    }
}
