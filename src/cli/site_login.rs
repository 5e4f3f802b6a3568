//! An administrator's logins to all servers that a job names for one side, for the commands that must find the primary before the job
//! can.

use peer_mysql::connector::{Connector, Database};
use peer_mysql::session::Session;
use peer_mysql::topology;
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::job::database::{DatabaseSpec, Secret, address};
use peer_replication::job::{JobSpec, Task};
use peer_replication::topology::{Purpose, ServerProbe, ServerRole, SiteProbes, choose};

use crate::cli::administrator;
use crate::commands::arguments::AdminLogin;
use crate::commands::error::CommandError;

pub(super) struct AdminSession {
    pub database: Database,
    pub session: Session,
    pub probe: ServerProbe,
}

pub(super) struct SiteLogin {
    /// The servers that have answered. There is at least one.
    pub servers: Vec<AdminSession>,
    /// The addresses of the others.
    pub unreachable: Vec<String>,
    task: Task,
    purpose: Purpose,
}

impl SiteLogin {
    /// # Errors
    /// No server answers, or one refuses the login.
    pub(super) async fn open(
        connector: &Connector,
        spec: &JobSpec,
        task: Task,
        servers: &[DatabaseSpec],
        admin: &AdminLogin,
    ) -> Result<Self, CommandError> {
        let mut site = Self {
            servers: Vec::new(),
            unreachable: Vec::new(),
            task,
            purpose: Purpose::write(&spec.name, spec.sink.meta_schema()),
        };
        let mut first_error = None;
        for server in servers {
            match administrator::log_in(connector, server, task, admin, site.password()).await {
                Ok((database, mut session)) => {
                    let probe = topology::probe(&mut session, &site.purpose)
                        .await
                        .map_err(CommandError::failed)?;
                    site.servers.push(AdminSession {
                        database,
                        session,
                        probe,
                    });
                }
                Err(error) if error.faults.primary().code.is_connection_failure() => {
                    site.unreachable.push(address(server));
                    first_error.get_or_insert(error);
                }
                Err(error) => return Err(error),
            }
        }
        match first_error {
            Some(error) if site.servers.is_empty() => Err(error),
            _ => Ok(site),
        }
    }

    fn password(&self) -> Option<String> {
        match &self.servers.first()?.database.password {
            Secret::CommandLine(login) if login.socket.is_none() => Some(login.password.clone()),
            _ => None,
        }
    }

    /// Returns the index of the server on which a statement reaches all others.
    pub(super) fn primary(&self) -> Result<usize, Diagnostic> {
        let site = SiteProbes {
            answered: self.servers.iter().map(|server| server.probe.clone()).collect(),
            silent: self.unreachable.clone(),
            is_list: self.servers.len() + self.unreachable.len() > 1,
            refusal: None,
        };
        let primary = choose(&site, &self.purpose)?;
        let index = site.answered.iter().position(|server| server.address == primary.address);
        Ok(index.expect("the probe came from this list"))
    }

    /// Like `primary`, but also refuses a source that is a writable replica, on which a statement would be an errant transaction.
    pub(super) fn top(&self) -> Result<usize, Diagnostic> {
        let index = self.primary()?;
        let probe = &self.servers[index].probe;
        match probe.upstream().filter(|_| probe.role() == ServerRole::Replica) {
            Some(upstream) if self.task == Task::Source && self.servers.len() == 1 => Err(Diagnostic::stating(
                ErrorCode::NoPrimary,
                format!("database {}", probe.address),
                format!("{} is a replica of {upstream}", probe.address),
                "list its primary in `hosts` too, or run RESET REPLICA ALL on it if it has been promoted",
            )),
            _ => Ok(index),
        }
    }
}
