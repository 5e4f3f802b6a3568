//! Reads and writes a switch's row in `peer_meta.cutover`, and changes who may write to the server. The decisions are made in
//! `peer_replication::cutover::decision`.

use std::time::{Duration, Instant};

use peer_replication::cutover::{CutoverParams, CutoverServer, DecisionRow, ServerChange, WriteAccess};
use peer_replication::stream::{PositionForm, TransactionSet};
use peer_replication::topology::ServerProbe;
use peer_replication::topology::WriteMode;
use peer_schema::quote;

use crate::error::Error;
use crate::objects::programs;
use crate::server::activity::{self, Process};
use crate::session::Session;
use crate::sink::ownership::meta::Meta;
use crate::sink::ownership::upgrade;
use crate::source::binlog::positions;

const COLUMNS: &str = "id VARCHAR(160) CHARACTER SET ascii NOT NULL PRIMARY KEY, read_only_before TINYINT, offline_before BOOL, \
    is_committed BOOL, is_settled BOOL NOT NULL DEFAULT 0, reverse_start_gtid_set MEDIUMTEXT CHARACTER SET ascii, \
    created_at TIMESTAMP(6) NOT NULL DEFAULT CURRENT_TIMESTAMP(6)";
/// Error codes for a missing table and a missing schema.
const NO_SUCH_TABLE: [Option<u16>; 2] = [Some(1146), Some(1049)];
/// Maximum wait for application sessions to end after `offline_mode` is set.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A server's state, together with the switch's decision row on that server. Both are protected by a lock that is held until the
/// session ends.
pub(super) struct LockedDecision<'a> {
    session: &'a mut Session,
    terms: &'a CutoverParams,
    table: String,
    server: CutoverServer,
    /// The group decides at every start and election whether a member is writable, so nothing is persisted there. A persisted
    /// `super_read_only = OFF` would unlock a member that starts outside its group.
    is_in_group: bool,
}

/// Converts server variables to a `WriteAccess`. `sum` is `read_only + super_read_only`.
fn access_of(sum: u8, is_offline: bool) -> WriteAccess {
    WriteAccess {
        mode: WriteMode::from_sum(sum),
        is_offline,
    }
}

/// Returns the decision on a server that is no longer a primary, and leaves it read-only. An undecided cut-over cannot commit there, so
/// it counts as aborted, and its `offline_mode` is ended.
pub(super) async fn was_committed(session: &mut Session, meta: &Meta, terms: &CutoverParams) -> Result<bool, Error> {
    let sql = format!(
        "SELECT is_committed IS TRUE, offline_before IS FALSE AND NOT is_settled FROM {} WHERE id = {}",
        meta.table("cutover"),
        quote::text(&terms.id)
    );
    let (is_committed, was_online): (bool, bool) = match session.first(sql).await {
        Err(error) if NO_SUCH_TABLE.contains(&error.server_code()) => Default::default(),
        row => row?.unwrap_or_default(),
    };
    if !is_committed && was_online && terms.uses_offline_mode {
        session.execute("SET GLOBAL offline_mode = OFF").await?;
    }
    Ok(is_committed)
}

impl<'a> LockedDecision<'a> {
    /// Takes the lock and reads the row. Creates the table if it is missing. The server must be a primary.
    pub(super) async fn lock(
        session: &'a mut Session,
        meta: &Meta,
        terms: &'a CutoverParams,
        probe: &ServerProbe,
    ) -> Result<Self, Error> {
        if !session.get_lock("peer-cutover", Duration::from_secs(2)).await? {
            return Err(Error::lost(
                session.address(),
                "another peer is running a switch on this server",
            ));
        }
        let [super_read_only, offline] = ["super_read_only", "offline_mode"].map(|name| session.flavor().global_or_off(name));
        let sql = format!("SELECT @@GLOBAL.read_only + {super_read_only}, {offline}");
        let (sum, is_offline) = session.first(sql).await?.unwrap_or_default();
        let access = access_of(sum, is_offline);
        let row = DecisionRow::default();
        let rival = None;
        let table = meta.table("cutover");
        let server = CutoverServer { access, row, rival };
        let mut locked = Self {
            session,
            terms,
            table,
            server,
            is_in_group: probe.is_in_group(),
        };
        match locked.read().await {
            Err(error) if NO_SUCH_TABLE.contains(&error.server_code()) => locked.create_table(meta).await?,
            read => read?,
        }
        Ok(locked)
    }

    async fn read(&mut self) -> Result<(), Error> {
        type Columns = (String, Option<u8>, Option<bool>, Option<bool>, bool, u64);
        let uptime_s = self
            .session
            .first::<(String, u64)>("SHOW GLOBAL STATUS LIKE 'Uptime'")
            .await?
            .map_or(u64::MAX, |(_, seconds)| seconds);
        let sql = format!(
            "SELECT id, read_only_before, offline_before, is_committed, is_settled, \
             GREATEST(0, UNIX_TIMESTAMP() - FLOOR(UNIX_TIMESTAMP(created_at))) FROM {}",
            self.table
        );
        let job_of = |id: &str| id.rsplit_once('/').map(|(job, _)| job.to_owned());
        for (id, sum, was_offline, is_committed, is_settled, age_s) in self.session.rows::<Columns>(sql).await? {
            let before = sum.map(|sum| access_of(sum, was_offline == Some(true)));
            let row = DecisionRow {
                before,
                is_committed,
                is_settled,
            };
            // If the row is older than the server's uptime, the server has restarted since the row was created. Allow one second
            // for rounding, because both values are whole seconds.
            let row = if age_s.saturating_sub(1) > uptime_s {
                row.after_restart(self.server.access)
            } else {
                row
            };
            if id == self.terms.id {
                self.server.row = row;
            } else {
                self.server.rival = self
                    .server
                    .rival
                    .max(row.as_competitor(job_of(&id) == job_of(&self.terms.id), self.server.access));
            }
        }
        Ok(())
    }

    async fn create_table(&mut self, meta: &Meta) -> Result<(), Error> {
        let access = self.server.access;
        self.allow_own_writes().await?;
        let created = async {
            // Create the other meta tables too, so that jobs which read this server recognise the schema as a meta schema.
            upgrade::ensure(self.session, meta).await?;
            let sql = format!("CREATE TABLE IF NOT EXISTS {} ({COLUMNS}) ENGINE=InnoDB", self.table);
            self.session.execute(sql).await
        };
        created.await.and(self.set_access("GLOBAL", access).await)
    }

    /// Blocks writes on the source as the switch requires, and returns the decision if one is already recorded. Fails if the
    /// server was made read-only by something other than this switch.
    pub(super) async fn block_writes(mut self) -> Result<Option<bool>, Error> {
        self.apply_unlogged(self.server.block_writes(self.terms)).await?;
        if self.terms.holds_writes && self.server.decision().is_none() && self.server.row.before.is_none() {
            return Err(Error::unsuitable(
                self.session.address().to_owned(),
                "a failover or another switch has made the source read-only since it was checked",
                String::new(),
                "find out which server accepts writes, and run the switch again",
            ));
        }
        if self.terms.uses_offline_mode && self.server.decision().is_none() {
            self.await_disconnects().await?;
        }
        Ok(self.server.decision())
    }

    /// Records the decision and returns it. `drained` is the set of transactions that the target has applied; `None` requests
    /// an abort.
    pub(super) async fn decide(mut self, drained: Option<&TransactionSet>) -> Result<Option<bool>, Error> {
        let is_drained = match drained {
            Some(drained) if self.terms.holds_writes => {
                let form = self.session.flavor().form_of(drained);
                positions::executed(self.session, form).await?.is_subset_of(drained)
            }
            drained => drained.is_some(),
        };
        self.apply_unlogged(self.server.decide(self.terms, is_drained)).await?;
        Ok(self.server.decision())
    }

    /// Records the target's executed GTID set as the start position of the failback job, and returns that position. Later calls
    /// return the recorded value.
    pub(super) async fn mark_start(mut self) -> Result<Option<String>, Error> {
        let table = self.table.clone();
        let id = quote::text(&self.terms.id);
        if !self.server.row.is_settled {
            self.allow_own_writes().await?;
            let start = match positions::preferred_form(self.session).await? {
                // This yields an empty position instead of an error if the server has no binary log. Such a server has no
                // failback job, so the position is not needed.
                PositionForm::File => positions::executed_in_every_form(self.session)
                    .await?
                    .filter_form(PositionForm::File),
                form => positions::executed(self.session, form).await?,
            };
            let start = quote::text(&start.to_string());
            let sql = format!(
                "INSERT INTO {table} (id, reverse_start_gtid_set) VALUES ({id}, {start}) \
                 ON DUPLICATE KEY UPDATE reverse_start_gtid_set = COALESCE(reverse_start_gtid_set, VALUES(reverse_start_gtid_set))"
            );
            self.session.execute(sql).await?;
        }
        let sql = format!("SELECT reverse_start_gtid_set FROM {table} WHERE id = {id}");
        self.session.first(sql).await
    }

    pub(super) async fn open(mut self) -> Result<(), Error> {
        self.apply(self.server.open()).await
    }

    pub(super) fn decision(&self) -> Option<bool> {
        self.server.decision()
    }

    pub(super) async fn demote(mut self) -> Result<(), Error> {
        self.apply(self.server.demote()).await
    }

    pub(super) async fn rejoin(mut self) -> Result<(), Error> {
        self.apply(self.server.rejoin(self.terms)).await
    }

    /// Applies changes without binary logging, so that this bookkeeping gets no GTID. Every transaction that the source logs
    /// after writes are blocked is then a real write that the target must receive.
    async fn apply_unlogged(&mut self, changes: Vec<ServerChange>) -> Result<(), Error> {
        const ACCESS_DENIED: u16 = 1227;
        match self.session.execute("SET SESSION sql_log_bin = 0").await {
            // MariaDB and managed servers allow only administrators to set `sql_log_bin`. The error can be ignored unless the
            // switch blocks writes.
            Err(error) if error.server_code() == Some(ACCESS_DENIED) && !self.terms.holds_writes => {}
            outcome => drop(outcome?),
        }
        self.apply(changes).await
    }

    async fn apply(&mut self, changes: Vec<ServerChange>) -> Result<(), Error> {
        for change in changes {
            match change {
                ServerChange::Set(access) => self.set_access("GLOBAL", access).await?,
                ServerChange::Persist(access) => self.set_access("PERSIST", access).await?,
                ServerChange::Save(row) => self.save(row).await?,
                ServerChange::AbortStaleRivals => {
                    let table = &self.table;
                    let id = quote::text(&self.terms.id);
                    let stale = "read_only_before IS NOT NULL AND is_committed IS NOT TRUE";
                    // These rows were written without logging, so a replica would not find them.
                    let sql = format!(
                        "SET @peer_logs = @@sql_log_bin, sql_log_bin = 0; \
                         UPDATE {table} SET is_committed = 0, is_settled = 1 WHERE id != {id} AND {stale}; SET sql_log_bin = @peer_logs"
                    );
                    self.session.execute(sql).await?;
                }
                ServerChange::EnableEvents(enable) => programs::set_events(self.session, &self.terms.events, enable).await?,
            }
        }
        Ok(())
    }

    async fn save(&mut self, row: DecisionRow) -> Result<(), Error> {
        let sql = |value: Option<u8>| value.map_or_else(|| "NULL".to_owned(), |value| value.to_string());
        let values = format!(
            "read_only_before = {}, offline_before = {}, is_committed = {}, is_settled = {}",
            sql(row.before.map(|before| before.mode as u8)),
            sql(row.before.map(|before| before.is_offline.into())),
            sql(row.is_committed.map(u8::from)),
            row.is_settled
        );
        let id = quote::text(&self.terms.id);
        let sql = format!(
            "INSERT INTO {} SET id = {id}, {values} ON DUPLICATE KEY UPDATE {values}",
            self.table
        );
        self.session.execute(sql).await?;
        self.server.row = row;
        Ok(())
    }

    async fn allow_own_writes(&mut self) -> Result<(), Error> {
        let mode = self.server.access.mode.min(WriteMode::ReadOnly);
        self.set_access(
            "GLOBAL",
            WriteAccess {
                mode,
                ..self.server.access
            },
        )
        .await
    }

    async fn set_access(&mut self, scope: &str, access: WriteAccess) -> Result<(), Error> {
        if access == self.server.access && scope == "GLOBAL" {
            return Ok(());
        }
        let modes = match access.mode {
            WriteMode::Open => ["super_read_only = OFF", "read_only = OFF"],
            WriteMode::ReadOnly => ["read_only = ON", "super_read_only = OFF"],
            WriteMode::SuperReadOnly => ["super_read_only = ON", "read_only = ON"],
        };
        let flavor = self.session.flavor();
        // An operator may have turned on `offline_mode` where that is unsafe. Repeating the assignment has the same risk.
        let assigns_offline = if access.is_offline {
            flavor.has_safe_offline_mode()
        } else {
            self.server.access.is_offline
        };
        let offline = assigns_offline.then(|| format!("offline_mode = {}", u8::from(access.is_offline)));
        let scope = if flavor.can_persist() && !self.is_in_group {
            scope
        } else {
            "GLOBAL"
        };
        let is_known = |assignment: &&str| flavor.has_variable(assignment.split(' ').next().unwrap_or_default());
        for assignment in modes.iter().copied().chain(offline.as_deref()).filter(is_known) {
            self.session.execute(format!("SET {scope} {assignment}")).await?;
        }
        if self.is_in_group && offline.is_some() && !access.is_offline && flavor.can_persist() {
            self.session.execute("RESET PERSIST IF EXISTS offline_mode").await?;
        }
        self.server.access = access;
        Ok(())
    }

    /// Waits for `offline_mode` to disconnect the applications. A session inside a routine with a privileged definer runs as that
    /// definer and is not disconnected, so the variable is set repeatedly until that session has left the routine.
    async fn await_disconnects(&mut self) -> Result<(), Error> {
        let deadline = Instant::now() + DISCONNECT_TIMEOUT;
        let sql = "SELECT SUBSTRING_INDEX(CURRENT_USER(), '@', 1)";
        let own_user: String = self.session.first(sql).await?.unwrap_or_default();
        let is_application_statement = |process: &Process| {
            matches!(process.command.as_str(), "Query" | "Execute")
                && ![own_user.as_str(), "system user", "event_scheduler"].contains(&process.user.as_str())
        };
        loop {
            let sql = "SELECT COUNT(*) FROM performance_schema.events_statements_current WHERE NESTING_EVENT_LEVEL > 0 AND END_EVENT_ID IS NULL";
            let in_routines = self.session.first::<u64>(sql).await?;
            let processes = activity::all_processes(self.session).await?;
            self.session.execute("SET GLOBAL offline_mode = ON").await?;
            if in_routines == Some(0) && !processes.iter().any(is_application_statement) {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(Error::unsuitable(
                    self.session.address().to_owned(),
                    "statements still running in offline_mode",
                    "no application sessions",
                    "kill these sessions (see SHOW PROCESSLIST), and run the switch again",
                ));
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cutover_table_matches_golden_file() {
        let golden = include_str!("../../../../tests/golden/v1/peer_meta.sql");
        assert!(golden.contains(&format!("`cutover` ({COLUMNS}) ENGINE=InnoDB;")));
    }
}
