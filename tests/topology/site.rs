//! The servers of one site, and what a DBA or a failover tool does with them.

use std::net::TcpStream;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder};
use peer_replication::stream::TransactionSet;

use crate::support::guard;
use crate::support::peers::unused_address;
use crate::support::programs::{Daemon, tool};
use crate::support::servers::{self, Server};
use crate::support::wait::{Pending, until};

pub const MYSQL: &str = "8.4";
pub const MARIADB: &str = "mariadb-11";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Group,
    /// A primary with read-only replicas, of this series.
    Replicas(&'static str),
    Galera,
}

pub struct Site {
    pub kind: Kind,
    name: String,
    pub members: Vec<Server>,
    /// The port of the real primary, which the application shares.
    pub primary_port: Arc<AtomicU16>,
    /// The ports on which the members of a Galera cluster talk to each other.
    cluster_ports: Vec<u16>,
    proxy: Option<(u16, Daemon)>,
}

pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.unwrap().block_on(future)
}

pub async fn connect(port: u16) -> mysql_async::Result<Conn> {
    let options = OptsBuilder::default().ip_or_hostname("127.0.0.1").tcp_port(port);
    Conn::new(options.user(Some("root")).prefer_socket(false)).await
}

/// Runs statements as root, and returns the first value of the first result.
pub fn try_sql(server: Server, sql: &str) -> Result<String, String> {
    let value = block_on(async {
        let mut conn = connect(server.port).await?;
        let mut result = conn.query_iter(sql).await?;
        let row = result.next().await?;
        result.drop_result().await?;
        conn.disconnect().await?;
        Ok(row.and_then(|row| row.get::<Option<String>, _>(0)?))
    });
    value
        .map(Option::unwrap_or_default)
        .map_err(|error: mysql_async::Error| format!("{sql}: {error}"))
}

#[track_caller]
pub fn sql(server: Server, sql: &str) -> String {
    try_sql(server, sql).unwrap()
}

#[track_caller]
pub fn await_sql(server: Server, query: &str, expected: &str) {
    until(
        &format!("{query} returns {expected} on port {}", server.port),
        || match try_sql(server, query) {
            Ok(found) if found == expected => Ok(()),
            other => Err(Pending::seen(format!("{other:?}"))),
        },
    );
}

pub fn address(server: Server) -> String {
    format!("127.0.0.1:{}", server.port)
}

fn reserve_ports(count: usize) -> Vec<u16> {
    (0..count).map(|_| unused_address().port()).collect()
}

const OWN_STATE: &str = "SELECT MEMBER_STATE FROM performance_schema.replication_group_members WHERE MEMBER_ID = @@server_uuid";
const GALERA_STATE: &str =
    "SELECT VARIABLE_VALUE FROM information_schema.GLOBAL_STATUS WHERE VARIABLE_NAME = 'wsrep_local_state_comment'";

impl Site {
    pub fn single(name: &str, series: &'static str) -> Self {
        Self::start(name, Kind::Replicas(series), 1)
    }

    /// The first member is the primary.
    pub fn start(name: &str, kind: Kind, size: usize) -> Self {
        let members: Vec<Server> = reserve_ports(size).into_iter().map(|port| Server { port }).collect();
        let site = Self {
            kind,
            name: name.to_owned(),
            primary_port: Arc::new(AtomicU16::new(members[0].port)),
            members,
            cluster_ports: reserve_ports(2 * size),
            proxy: None,
        };
        if kind == Kind::Galera {
            for (index, member) in site.members.iter().enumerate() {
                site.launch(*member, index == 0);
                await_sql(*member, GALERA_STATE, "Synced");
            }
            return site;
        }
        std::thread::scope(|scope| {
            for member in &site.members {
                scope.spawn(|| site.launch(*member, false));
            }
        });
        if kind == Kind::Group {
            let bootstrap = "SET GLOBAL group_replication_bootstrap_group";
            sql(
                site.primary(),
                &format!("{bootstrap} = ON; START GROUP_REPLICATION USER = 'root'; {bootstrap} = OFF"),
            );
            await_sql(site.primary(), "SELECT @@read_only", "0");
        }
        for member in site.others() {
            site.join(member);
        }
        site
    }

    fn index_of(&self, member: Server) -> usize {
        self.members.iter().position(|known| *known == member).unwrap()
    }

    fn name_of(&self, member: Server) -> String {
        format!("{}{}", self.name, self.index_of(member))
    }

    /// Starts a member's server, or starts it again. Unless it is a node of Galera, it is then writable and alone.
    fn launch(&self, member: Server, is_first_node: bool) {
        let index = self.index_of(member);
        let [own, transfer] = [self.cluster_ports[2 * index], self.cluster_ports[2 * index + 1]];
        let seeds: Vec<_> = self
            .cluster_ports
            .iter()
            .step_by(2)
            .map(|port| format!("127.0.0.1:{port}"))
            .collect();
        let seeds = seeds.join(",");
        let (series, flags) = match self.kind {
            Kind::Replicas(series) => (series, String::new()),
            Kind::Group => (
                MYSQL,
                format!(
                    "--performance-schema=ON --plugin-load-add=group_replication.so --report-host=127.0.0.1 \
                     --group-replication-group-name=aaaaaaaa-aaaa-aaaa-aaaa-{:012} --group-replication-start-on-boot=OFF \
                     --group-replication-local-address=127.0.0.1:{own} --group-replication-group-seeds={seeds} \
                     --group-replication-recovery-use-ssl=ON --group-replication-member-expel-timeout=0",
                    self.members[0].port
                ),
            ),
            Kind::Galera => {
                let library = Command::new(guard::script("mysql"))
                    .args(["--server", MARIADB, "galera"])
                    .output();
                let flags = format!(
                    "--wsrep-on=ON --wsrep-provider={} --wsrep-cluster-address=gcomm://{} --wsrep-node-address=127.0.0.1:{own} \
                     --wsrep-node-incoming-address={} --wsrep-sst-method=copy --innodb-autoinc-lock-mode=2 \
                     --wsrep-provider-options=gmcast.listen_addr=tcp://127.0.0.1:{own};ist.recv_addr=127.0.0.1:{transfer};gcache.size=16M",
                    String::from_utf8(library.unwrap().stdout).unwrap().trim(),
                    if is_first_node { "" } else { &seeds },
                    address(member)
                );
                (MARIADB, flags)
            }
        };
        let flags: Vec<&str> = flags.split_whitespace().collect();
        servers::start_series_on(series, &self.name_of(member), member.port, &flags);
    }

    pub fn primary(&self) -> Server {
        Server {
            port: self.primary_port.load(Ordering::Relaxed),
        }
    }

    fn set_primary(&self, member: Server) {
        self.primary_port.store(member.port, Ordering::Relaxed);
    }

    pub fn others(&self) -> Vec<Server> {
        self.members
            .iter()
            .copied()
            .filter(|member| *member != self.primary())
            .collect()
    }

    /// The hosts in the URL of `peer init`.
    pub fn hosts(&self) -> String {
        match &self.proxy {
            Some((port, _)) => address(Server { port: *port }),
            // The primary is not the first.
            None => self
                .members
                .iter()
                .rev()
                .map(|member| address(*member))
                .collect::<Vec<_>>()
                .join(","),
        }
    }

    /// Makes a running member follow the primary, and waits until it does.
    pub fn join(&self, member: Server) {
        let port = self.primary().port;
        match self.kind {
            Kind::Group => {
                sql(member, "START GROUP_REPLICATION USER = 'root'");
                await_sql(member, OWN_STATE, "ONLINE");
            }
            Kind::Galera => await_sql(member, GALERA_STATE, "Synced"),
            Kind::Replicas(series) => {
                let change = if series == MARIADB {
                    format!(
                        "SET GLOBAL gtid_slave_pos = @@gtid_binlog_pos; CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = {port}, \
                         MASTER_USER = 'root', MASTER_USE_GTID = slave_pos, MASTER_SSL = 0"
                    )
                } else if series == "5.7" {
                    format!(
                        "CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = {port}, MASTER_USER = 'root', MASTER_AUTO_POSITION = 1"
                    )
                } else {
                    format!(
                        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = {port}, SOURCE_USER = 'root', \
                         SOURCE_AUTO_POSITION = 1"
                    )
                };
                let start = if series == "5.7" { "START SLAVE" } else { "START REPLICA" };
                sql(member, &format!("SET GLOBAL read_only = ON; {change}; {start}"));
                self.await_caught_up(member);
            }
        }
    }

    pub fn await_caught_up(&self, member: Server) {
        let wanted = executed(self.primary());
        until("the replica catches up", || {
            let missing = wanted.subtract(&executed(member));
            if missing.is_empty() {
                Ok(())
            } else {
                Err(Pending::seen(missing))
            }
        });
    }

    /// Makes the replicas apply each transaction a second late.
    pub fn delay_replicas(&self) {
        let Kind::Replicas(series) = self.kind else { return };
        let change = if series == MARIADB {
            "MASTER TO MASTER_DELAY"
        } else {
            "REPLICATION SOURCE TO SOURCE_DELAY"
        };
        for replica in self.others() {
            sql(replica, &format!("STOP REPLICA; CHANGE {change} = 1; START REPLICA"));
        }
    }

    /// A planned change of the primary. It returns when the new one is ready.
    pub fn switch_to(&self, member: Server) {
        let old = self.primary();
        match self.kind {
            Kind::Group => {
                let uuid = sql(member, "SELECT @@server_uuid");
                sql(member, &format!("SELECT group_replication_set_as_primary('{uuid}')"));
                self.set_primary(member);
            }
            Kind::Galera => {
                self.leave(old);
                self.await_galera_node();
                self.return_to_site(old);
            }
            Kind::Replicas(_) => {
                sql(old, "SET GLOBAL read_only = ON");
                // The application logs in as root, which read_only does not stop.
                self.primary_port.store(0, Ordering::Relaxed);
                await_sql(old, "SELECT IS_FREE_LOCK('application')", "1");
                self.set_primary(old);
                self.await_caught_up(member);
                self.promote(member);
                self.join(old);
            }
        }
    }

    pub fn promote(&self, replica: Server) {
        sql(replica, "STOP REPLICA; RESET REPLICA ALL; SET GLOBAL read_only = OFF");
        self.set_primary(replica);
    }

    /// Kills the primary, and returns it when another one is ready.
    pub fn crash(&self) -> Server {
        let old = self.primary();
        let survivors = self.others();
        old.kill();
        match self.kind {
            Kind::Group => {
                let is_primary = |member: &&Server| try_sql(**member, "SELECT @@read_only").as_deref() == Ok("0");
                self.set_primary(until("the group elects a primary", || {
                    survivors.iter().find(is_primary).copied()
                }));
            }
            Kind::Galera => self.await_galera_node(),
            Kind::Replicas(_) => {
                let state = "SELECT COUNT(*) > 0 FROM information_schema.PROCESSLIST WHERE STATE LIKE '%has read all relay log%'";
                await_sql(survivors[0], state, "1");
                self.promote(survivors[0]);
            }
        }
        old
    }

    /// Waits until HAProxy leads to a node that can commit, which then counts as the primary.
    fn await_galera_node(&self) {
        let proxy = Server {
            port: self.proxy.as_ref().expect("a proxy").0,
        };
        let commit = "SELECT @@port; CREATE DATABASE IF NOT EXISTS ready";
        let port = until("the cluster commits again", || try_sql(proxy, commit).ok());
        self.set_primary(Server {
            port: port.parse().unwrap(),
        });
    }

    /// Takes a member out of the site in an orderly way.
    pub fn leave(&self, member: Server) {
        match self.kind {
            Kind::Group => drop(sql(member, "STOP GROUP_REPLICATION")),
            Kind::Galera | Kind::Replicas(_) => servers::stop(&self.name_of(member)),
        }
    }

    /// Undoes `leave`.
    pub fn return_to_site(&self, member: Server) {
        match self.kind {
            Kind::Group => self.join(member),
            Kind::Galera => {
                self.launch(member, false);
                self.join(member);
            }
            Kind::Replicas(_) => self.restart(member, false),
        }
    }

    pub fn restart(&self, member: Server, is_writable: bool) {
        if is_writable || self.kind == Kind::Galera {
            return self.launch(member, false);
        }
        let file = servers::folder_of(&self.name_of(member)).join("flags");
        let flags = std::fs::read_to_string(file).unwrap();
        let flags: Vec<&str> = flags.lines().chain(["--read-only"]).collect();
        servers::start_again(&self.name_of(member), &flags);
    }

    /// Puts MySQL Router in front of the group. `settings` are more lines of its configuration.
    pub fn start_router(&mut self, [client_mode, server_mode]: [&str; 2], settings: &[&str]) {
        let port = self.proxy.take().map_or_else(|| unused_address().port(), |(port, _)| port);
        let mut router = Command::new(guard::script("lib/router"));
        router
            .arg(guard::folder().join(format!("router-{}", self.name)))
            .arg(port.to_string());
        router.arg(servers::folder_of(&self.name_of(self.primary())));
        self.start_proxy(port, router.args([client_mode, server_mode]).args(settings));
    }

    /// Puts HAProxy in front of the members. It uses one at a time, and stays with it for as long as that is up.
    pub fn start_haproxy(&mut self) {
        let port = unused_address().port();
        let mut config = format!(
            "defaults\n mode tcp\n timeout connect 2s\n timeout client 1h\n timeout server 1h\nlisten site\n bind 127.0.0.1:{port}\n \
             stick-table type ip size 1\n stick on dst\n option mysql-check user haproxy post-41\n balance first\n"
        );
        for member in &self.members {
            config += &format!(
                " server n{} {} check inter 500 fall 2 rise 2\n",
                member.port,
                address(*member)
            );
        }
        sql(self.primary(), "CREATE USER haproxy");
        let file = guard::folder().join(format!("haproxy-{}.cfg", self.name));
        std::fs::write(&file, config).unwrap();
        self.start_proxy(port, Command::new(tool(&["haproxy"])).arg("-db").arg("-f").arg(file));
    }

    fn start_proxy(&mut self, port: u16, command: &mut Command) {
        let mut proxy = Daemon(command.spawn().unwrap());
        std::fs::write(guard::folder().join(format!("proxy-{port}.pid")), proxy.0.id().to_string()).unwrap();
        until("the proxy listens", || {
            assert!(proxy.0.try_wait().unwrap().is_none(), "the proxy has exited");
            TcpStream::connect(("127.0.0.1", port)).ok()
        });
        self.proxy = Some((port, proxy));
    }

    /// Waits until every member is online and has the primary's rows.
    pub fn await_whole(&self) {
        let checksum = super::drill::CHECKSUM;
        let wanted = sql(self.primary(), checksum);
        for member in self.others() {
            await_sql(member, checksum, &wanted);
            if self.kind == Kind::Group {
                assert_eq!(
                    [OWN_STATE, "SELECT @@super_read_only"].map(|query| sql(member, query)),
                    ["ONLINE", "1"]
                );
            }
        }
    }
}

pub fn executed(server: Server) -> TransactionSet {
    block_on(server.executed())
}

impl Drop for Site {
    fn drop(&mut self) {
        for member in &self.members {
            let mut remove = Command::new(guard::script("mysql"));
            drop(remove.arg("remove").arg(servers::folder_of(&self.name_of(*member))).status());
        }
    }
}
