//! Reads and writes the row of a cut-over in `peer_meta.cutover`, and changes who may write to the server, as `core::cutover::decision` says.

use std::time::{Duration, Instant};

use crate::core::cutover::decision::{DecisionRow, ServerChange, ServerUnderSwitch, WriteAccess, WriteMode};
use crate::core::cutover::server_order::CutoverTerms;
use crate::core::stream::gtid_set::GtidSet;
use crate::mysql::cutover::objects;
use crate::mysql::error::Error;
use crate::mysql::quote;
use crate::mysql::session::Session;
use crate::mysql::sink::ownership::meta::Meta;

const COLUMNS: &str = "id VARCHAR(160) CHARACTER SET ascii NOT NULL PRIMARY KEY, read_only_before TINYINT, offline_before BOOL, \
    is_committed BOOL, is_settled BOOL NOT NULL DEFAULT 0, reverse_start_gtid_set MEDIUMTEXT CHARACTER SET ascii, \
    created_at TIMESTAMP(6) NOT NULL DEFAULT CURRENT_TIMESTAMP(6)";
/// The server has no such table, or no such schema.
const NO_SUCH_TABLE: [Option<u16>; 2] = [Some(1146), Some(1049)];
/// How long the sessions of applications may take to end in `offline_mode`.
const DISCONNECT_TIME_MAX: Duration = Duration::from_secs(2);

/// A server and the row of one cut-over, under a lock that lasts as long as the session.
pub(super) struct LockedDecision<'a> {
    session: &'a mut Session,
    terms: &'a CutoverTerms,
    table: String,
    server: ServerUnderSwitch,
}

/// `sum` is that of `read_only` and `super_read_only`.
fn access_of(sum: u8, is_offline: bool) -> WriteAccess {
    let mode = match sum {
        0 => WriteMode::Open,
        1 => WriteMode::ReadOnly,
        _ => WriteMode::SuperReadOnly,
    };
    WriteAccess { mode, is_offline }
}

impl<'a> LockedDecision<'a> {
    /// Locks and reads the row. It creates the table if that is missing.
    pub(super) async fn lock(session: &'a mut Session, meta: &Meta, terms: &'a CutoverTerms) -> Result<Self, Error> {
        if session.first::<Option<bool>>("SELECT GET_LOCK('peer-cutover', 2)").await? != Some(Some(true)) {
            return Err(Error::Lost {
                address: session.address().to_owned(),
                reason: "another peer is working on a cut-over there".into(),
            });
        }
        let sql = "SELECT @@GLOBAL.read_only + @@GLOBAL.super_read_only, @@GLOBAL.offline_mode";
        let (sum, is_offline) = session.first(sql).await?.unwrap_or_default();
        let (access, row, rival) = (access_of(sum, is_offline), DecisionRow::default(), None);
        let (table, server) = (meta.table("cutover"), ServerUnderSwitch { access, row, rival });
        let mut locked = Self {
            session,
            terms,
            table,
            server,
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
            // Both figures are whole seconds.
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
                    .max(row.as_rival(job_of(&id) == job_of(&self.terms.id), self.server.access));
            }
        }
        Ok(())
    }

    async fn create_table(&mut self, meta: &Meta) -> Result<(), Error> {
        let access = self.server.access;
        self.admit_own_writes().await?;
        let created = async {
            // With its other tables, jobs that read this server know the schema as peer's own.
            meta.ensure(self.session).await?;
            self.session
                .execute(format!("CREATE TABLE IF NOT EXISTS {} ({COLUMNS}) ENGINE=InnoDB", self.table))
                .await
        };
        created.await.and(self.set_access("GLOBAL", access).await)
    }

    /// Returns the decision, if there is one. It fails if somebody else has closed the server.
    pub(super) async fn hold(mut self) -> Result<Option<bool>, Error> {
        self.apply_unlogged(self.server.hold(self.terms)).await?;
        if self.terms.holds_writes && self.server.decision().is_none() && self.server.row.before.is_none() {
            return Err(Error::Unsuitable {
                object: self.session.address().to_owned(),
                found: "the source has become read-only since it was checked, by a failover or by another switch".into(),
                expected: String::new(),
                fix: "find out which server takes the writes, and switch again".into(),
            });
        }
        if self.terms.uses_offline_mode && self.server.decision().is_none() {
            self.await_disconnects().await?;
        }
        Ok(self.server.decision())
    }

    /// `drained` is what the target has; `None` asks for an abort.
    pub(super) async fn decide(mut self, drained: Option<&GtidSet>) -> Result<Option<bool>, Error> {
        let is_drained = match drained {
            Some(drained) if self.terms.holds_writes => {
                let sql = format!(
                    "SELECT GTID_SUBSET(@@GLOBAL.gtid_executed, {})",
                    quote::text(&drained.to_string())
                );
                self.session.first(sql).await? == Some(true)
            }
            drained => drained.is_some(),
        };
        self.apply_unlogged(self.server.decide(self.terms, is_drained)).await?;
        Ok(self.server.decision())
    }

    /// Returns what the target had executed when this was first asked.
    pub(super) async fn mark_start(mut self) -> Result<Option<String>, Error> {
        let (table, id) = (self.table.clone(), quote::text(&self.terms.id));
        if !self.server.row.is_settled {
            self.admit_own_writes().await?;
            let sql = format!(
                "INSERT INTO {table} (id, reverse_start_gtid_set) VALUES ({id}, CONVERT(@@GLOBAL.gtid_executed USING ascii)) \
                 ON DUPLICATE KEY UPDATE reverse_start_gtid_set = COALESCE(reverse_start_gtid_set, VALUES(reverse_start_gtid_set))"
            );
            self.session.execute(sql).await?;
        }
        self.session
            .first(format!("SELECT reverse_start_gtid_set FROM {table} WHERE id = {id}"))
            .await
    }

    pub(super) async fn open(mut self) -> Result<(), Error> {
        self.apply(self.server.open()).await
    }

    /// The source's own bookkeeping gets no GTID. Any transaction after the hold is then a write that the target must get.
    async fn apply_unlogged(&mut self, changes: Vec<ServerChange>) -> Result<(), Error> {
        self.session.execute("SET SESSION sql_log_bin = 0").await?;
        self.apply(changes).await
    }

    async fn apply(&mut self, changes: Vec<ServerChange>) -> Result<(), Error> {
        for change in changes {
            match change {
                ServerChange::Set(access) => self.set_access("GLOBAL", access).await?,
                ServerChange::Persist(access) => self.set_access("PERSIST", access).await?,
                ServerChange::Save(row) => self.save(row).await?,
                ServerChange::AbortStaleRivals => {
                    let (table, id) = (&self.table, quote::text(&self.terms.id));
                    let stale = "read_only_before IS NOT NULL AND is_committed IS NOT TRUE";
                    self.session
                        .execute(format!(
                            "UPDATE {table} SET is_committed = 0, is_settled = 1 WHERE id != {id} AND {stale}"
                        ))
                        .await?;
                }
                ServerChange::EnableEvents(enable) => objects::set_events(self.session, &self.terms.events, enable).await?,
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
        self.session
            .execute(format!(
                "INSERT INTO {} SET id = {id}, {values} ON DUPLICATE KEY UPDATE {values}",
                self.table
            ))
            .await?;
        self.server.row = row;
        Ok(())
    }

    async fn admit_own_writes(&mut self) -> Result<(), Error> {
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
        let offline = (access.is_offline || self.server.access.is_offline)
            .then(|| format!("offline_mode = {}", u8::from(access.is_offline)));
        for assignment in modes.iter().copied().chain(offline.as_deref()) {
            self.session.execute(format!("SET {scope} {assignment}")).await?;
        }
        self.server.access = access;
        Ok(())
    }

    /// A session that is inside a privileged routine counts as its definer, so `offline_mode` spares it. Setting the variable again
    /// ends it once it has left the routine.
    async fn await_disconnects(&mut self) -> Result<(), Error> {
        let deadline = Instant::now() + DISCONNECT_TIME_MAX;
        loop {
            let sql = "SELECT COUNT(*) FROM performance_schema.events_statements_current WHERE NESTING_EVENT_LEVEL > 0 AND END_EVENT_ID IS NULL";
            let in_routines = self.session.first::<u64>(sql).await?;
            let sql = "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE COMMAND IN ('Query', 'Execute') \
                       AND USER NOT IN (SUBSTRING_INDEX(CURRENT_USER(), '@', 1), 'system user', 'event_scheduler')";
            let running = self.session.first::<u64>(sql).await?;
            self.session.execute("SET GLOBAL offline_mode = ON").await?;
            if (in_routines, running) == (Some(0), Some(0)) {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(Error::Unsuitable {
                    object: self.session.address().to_owned(),
                    found: "statements that still run in offline_mode".into(),
                    expected: "no session of an application".into(),
                    fix: "end them (see SHOW PROCESSLIST), and switch again".into(),
                });
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}
