//! The row of a cut-over in `peer_meta.cutover`, and the changes of `read_only` that it allows (docs/algorithms/cutover.md).
//!
//! A cut-over is decided once, here. So a peer that wakes up late, or a second one that works on the same cut-over, cannot open a server that
//! must stay closed, nor close one that is in use again.

use crate::core::cutover::server_order::CutoverTerms;
use crate::core::stream::gtid_set::GtidSet;
use crate::mysql::cutover::objects;
use crate::mysql::error::Error;
use crate::mysql::quote;
use crate::mysql::session::Session;
use crate::mysql::sink::ownership::meta::Meta;

const COLUMNS: &str = "id VARCHAR(128) CHARACTER SET ascii NOT NULL PRIMARY KEY, read_only_before TINYINT, is_committed BOOL, \
    is_settled BOOL NOT NULL DEFAULT 0, reverse_start_gtid_set MEDIUMTEXT CHARACTER SET ascii, \
    created_at TIMESTAMP(6) NOT NULL DEFAULT CURRENT_TIMESTAMP(6)";
/// The server has no such table, or no such schema.
const NO_SUCH_TABLE: [Option<u16>; 2] = [Some(1146), Some(1049)];

/// Who may write to a server. The number is the sum of its `read_only` and `super_read_only`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WriteMode {
    Open = 0,
    /// Accounts with CONNECTION_ADMIN, such as peer's own, still write.
    ReadOnly = 1,
    SuperReadOnly = 2,
}

impl WriteMode {
    fn of(sum: u8) -> Self {
        match sum {
            0 => Self::Open,
            1 => Self::ReadOnly,
            _ => Self::SuperReadOnly,
        }
    }
}

/// The row, under a lock that lasts as long as the session.
pub(super) struct DecisionRow<'a> {
    session: &'a mut Session,
    terms: &'a CutoverTerms,
    meta: Meta,
    mode: WriteMode,
    /// The server's mode before this cut-over held its writes; `None` if it has not.
    mode_before: Option<WriteMode>,
    is_committed: Option<bool>,
    /// Everything that follows from the decision is done.
    is_settled: bool,
}

impl<'a> DecisionRow<'a> {
    /// Locks and reads the row, and makes it if it is not there.
    pub(crate) async fn lock(session: &'a mut Session, terms: &'a CutoverTerms) -> Result<Self, Error> {
        if session.first::<Option<bool>>("SELECT GET_LOCK('peer-cutover', 2)").await? != Some(Some(true)) {
            return Err(Error::Lost {
                address: session.address().to_owned(),
                reason: "another peer is working on a cut-over there".into(),
            });
        }
        let mode = WriteMode::of(
            session
                .first("SELECT @@GLOBAL.read_only + @@GLOBAL.super_read_only")
                .await?
                .unwrap_or_default(),
        );
        let (meta, id) = (Meta::new(&terms.meta_schema), quote::text(&terms.id));
        let table = meta.table("cutover");
        let sql = format!("SELECT read_only_before, is_committed, is_settled FROM {table} WHERE id = {id}");
        let found = match session.first::<(Option<u8>, Option<bool>, bool)>(sql).await {
            Err(error) if NO_SUCH_TABLE.contains(&error.server_code()) => None,
            found => found?,
        };
        let (before, is_committed, is_settled) = found.unwrap_or_default();
        let mut row = Self {
            session,
            terms,
            meta,
            mode,
            mode_before: before.map(WriteMode::of),
            is_committed,
            is_settled,
        };
        if found.is_none() {
            row.admit_own_writes().await?;
            let made = async {
                // With its other tables, jobs that read this server know the schema as peer's own.
                row.meta.ensure(row.session).await?;
                row.session
                    .execute(format!(
                        "CREATE TABLE IF NOT EXISTS {table} ({COLUMNS}) ENGINE=InnoDB; INSERT INTO {table} (id) VALUES ({id})"
                    ))
                    .await
            };
            made.await.and(row.set_mode(mode).await)?;
        }
        Ok(row)
    }

    /// Holds the writes unless the cut-over is decided. Returns the decision, if there is one.
    pub(crate) async fn hold(mut self) -> Result<Option<bool>, Error> {
        if self.is_committed.is_some() || !self.terms.holds_writes {
            return Ok(self.is_committed);
        }
        if self.mode_before.is_none() {
            // A server has one `read_only`: two cut-overs would open it for each other.
            let table = self.meta.table("cutover");
            if let Some(other) = self
                .session
                .first::<String>(format!(
                    "SELECT id FROM {table} WHERE read_only_before IS NOT NULL AND NOT is_settled"
                ))
                .await?
            {
                return Err(Error::Waiting {
                    object: self.session.address().to_owned(),
                    found: format!("switch {other} holds them"),
                    expected: "one switch of a server at a time".into(),
                    fix: format!("wait for its end; if its job was purged, delete its row from {table}"),
                });
            }
            self.update(&format!("read_only_before = {}", self.mode as u8)).await?;
        }
        self.set_mode(WriteMode::SuperReadOnly).await.map(|()| None)
    }

    /// Decides unless that was done, and returns whether the cut-over is committed. `drained` is what the target has; `None` asks for an abort.
    pub(crate) async fn decide(mut self, drained: Option<&GtidSet>) -> Result<bool, Error> {
        let is_committed = match (self.is_committed, drained) {
            (Some(decided), _) => decided,
            (None, Some(drained)) if self.terms.holds_writes => self.is_held_at(drained).await?,
            (None, drained) => drained.is_some(),
        };
        let mode = match (is_committed, self.terms.holds_writes, self.terms.has_way_back) {
            (true, true, false) => WriteMode::SuperReadOnly,
            (true, _, true) if self.mode != WriteMode::Open => WriteMode::ReadOnly,
            (true, ..) => self.mode,
            (false, ..) => self.mode_before.unwrap_or(self.mode),
        };
        if self.is_settled {
            // A peer may have died before the last step of `settle`.
            if is_committed && (self.mode, mode) == (WriteMode::ReadOnly, WriteMode::SuperReadOnly) {
                self.set_mode(mode).await?;
            }
            return Ok(is_committed);
        }
        // Before the decision, so that a server which crashes right after it does not come back writable.
        if is_committed && self.terms.holds_writes {
            self.session.execute("SET PERSIST read_only = ON").await?;
        }
        self.update(&format!("is_committed = {is_committed}")).await?;
        if is_committed {
            objects::set_events(self.session, &self.terms.events, "DISABLE").await?;
        }
        self.settle(mode).await.map(|()| is_committed)
    }

    /// False if the server has taken more writes or may take them, as after a restart.
    async fn is_held_at(&mut self, executed: &GtidSet) -> Result<bool, Error> {
        let sql = format!(
            "SELECT GTID_SUBSET(@@GLOBAL.gtid_executed, {})",
            quote::text(&executed.to_string())
        );
        Ok(self.mode == WriteMode::SuperReadOnly && self.session.first(sql).await? == Some(true))
    }

    /// Returns what the target had executed when this was first asked.
    pub(crate) async fn mark_start(mut self) -> Result<Option<String>, Error> {
        if !self.is_settled {
            self.update("reverse_start_gtid_set = COALESCE(reverse_start_gtid_set, CONVERT(@@GLOBAL.gtid_executed USING ascii))")
                .await?;
        }
        self.session
            .first(format!(
                "SELECT reverse_start_gtid_set FROM {} WHERE id = {}",
                self.meta.table("cutover"),
                quote::text(&self.terms.id)
            ))
            .await
    }

    /// Opens the target, unless that was done before.
    pub(crate) async fn open(mut self) -> Result<(), Error> {
        if self.is_settled {
            return Ok(());
        }
        self.update("is_committed = true").await?;
        objects::set_events(self.session, &self.terms.events, "ENABLE").await?;
        self.settle(WriteMode::Open).await
    }

    /// Only `super_read_only` is set after the row is written, since it lets nobody write it.
    async fn settle(&mut self, mode: WriteMode) -> Result<(), Error> {
        if mode != WriteMode::SuperReadOnly {
            self.set_mode(mode).await?;
        }
        self.update("is_settled = true").await?;
        self.set_mode(mode).await
    }

    async fn update(&mut self, assignment: &str) -> Result<(), Error> {
        self.admit_own_writes().await?;
        let sql = format!(
            "UPDATE {} SET {assignment} WHERE id = {}",
            self.meta.table("cutover"),
            quote::text(&self.terms.id)
        );
        self.session.execute(sql).await.map(drop)
    }

    async fn admit_own_writes(&mut self) -> Result<(), Error> {
        match self.mode {
            WriteMode::SuperReadOnly => self.set_mode(WriteMode::ReadOnly).await,
            _ => Ok(()),
        }
    }

    async fn set_mode(&mut self, mode: WriteMode) -> Result<(), Error> {
        let sql = match mode {
            _ if mode == self.mode => return Ok(()),
            WriteMode::Open => "RESET PERSIST IF EXISTS read_only; SET GLOBAL read_only = OFF",
            WriteMode::ReadOnly => "SET GLOBAL read_only = ON, GLOBAL super_read_only = OFF",
            WriteMode::SuperReadOnly => "SET GLOBAL super_read_only = ON",
        };
        self.session.execute(sql).await?;
        self.mode = mode;
        Ok(())
    }
}
