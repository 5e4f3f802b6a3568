//! Reads the pages of a group on spare connections, shortly before the group writes them
//! (docs/algorithms/fenced-commit.md#read-ahead).
//!
//! `commit_queue` uses it while the target waits for its disk. The connections only read, so they are not registered. A failed read is
//! never an error of the group, which then reads its remaining pages itself.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use peer_flow::join::unwrap_join;
use peer_replication::apply::TableEffect;
use peer_replication::apply::read_ahead::{self, DiskProbe};
use peer_schema::row::Change;
use peer_schema::table::SchemaId;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use tracing::debug;

use crate::connector::Database;
use crate::error::Error;
use crate::session::Session;
use crate::session::session_settings::SessionPurpose;
use crate::sink::rows::page_reads;
use crate::sink::target_tables::WritableTable;

/// `ER_KEY_DOES_NOT_EXITS`. The target may lack an index of the source.
const NO_SUCH_INDEX: u16 = 1176;

/// The connections that read ahead. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct PageReaders {
    idle: Arc<Mutex<Vec<Session>>>,
    is_refused: Arc<AtomicBool>,
}

impl PageReaders {
    async fn read(self, database: Database, queries: Vec<String>) -> Result<(), Error> {
        let idle = self.idle.lock().pop();
        let mut session = match idle {
            Some(session) => session,
            None => {
                let mut session = Session::connect(&database).await?;
                session.configure(SessionPurpose::Control).await?;
                session
            }
        };
        run(&mut session, &queries).await?;
        self.idle.lock().push(session);
        Ok(())
    }

    /// If the server has refused a connection since the last call, closes all others and returns their number. No read may be running.
    pub(super) async fn close_if_refused(&self) -> Option<usize> {
        let open = self
            .is_refused
            .swap(false, Ordering::Relaxed)
            .then(|| self.idle.lock().len())?;
        self.close_idle(Duration::ZERO).await;
        Some(open)
    }

    /// Closes the connections that have not been used for `idle_max`.
    pub(super) async fn close_idle(&self, idle_max: Duration) {
        let unused: Vec<Session> = self
            .idle
            .lock()
            .extract_if(.., |session| session.idle_time() >= idle_max)
            .collect();
        for session in unused {
            session.close().await;
        }
    }
}

/// The read-ahead of one group.
#[derive(Debug)]
pub(super) struct ReadAhead {
    readers: PageReaders,
    database: Database,
    connections: usize,
    unread: VecDeque<TableEffect>,
    reading: VecDeque<(TableEffect, AbortOnDropHandle<Result<(), Error>>)>,
}

impl ReadAhead {
    pub(super) fn new(readers: PageReaders, database: Database, connections: usize) -> Self {
        Self {
            readers,
            database,
            connections,
            unread: VecDeque::new(),
            reading: VecDeque::new(),
        }
    }

    /// Whether the effects can be written in slices. The statements of a cascade depend on all effects around it.
    pub(super) fn can_slice(effects: &[TableEffect]) -> bool {
        let mut changes = effects.iter().flat_map(|effect| &effect.in_order);
        !changes.any(|change| matches!(change, Change::Cascade(_)))
    }

    /// Appends effects for which `can_slice` holds.
    pub(super) fn extend(&mut self, effects: Vec<TableEffect>, tables: &HashMap<SchemaId, WritableTable>) -> Result<(), Error> {
        for effect in effects {
            let sql = &tables[&effect.table].sql;
            let slices = read_ahead::slices(effect, sql.table());
            self.unread.extend(slices.map_err(|error| sql.bad_row(error.to_string()))?);
        }
        Ok(())
    }

    /// Returns the next slice to write, once its pages have been read. Later slices are read meanwhile.
    pub(super) async fn next(&mut self, tables: &HashMap<SchemaId, WritableTable>) -> Result<Option<TableEffect>, Error> {
        while self.reading.len() < self.connections
            && let Some(slice) = self.unread.pop_front()
        {
            let queries = page_reads::queries(&tables[&slice.table].sql, &slice)?;
            let task = tokio::spawn(self.readers.clone().read(self.database.clone(), queries));
            self.reading.push_back((slice, AbortOnDropHandle::new(task)));
        }
        let Some((slice, task)) = self.reading.pop_front() else {
            return Ok(self.unread.pop_front());
        };
        if let Err(error) = unwrap_join(task.await) {
            debug!(%error, "a connection could not read ahead");
            self.connections = if error.is_connection_limit() {
                self.readers.is_refused.store(true, Ordering::Relaxed);
                self.connections.saturating_sub(1)
            } else {
                0
            };
        }
        Ok(Some(slice))
    }
}

/// Looks up a sample of the effect's rows twice. Returns `None` if they cannot be looked up.
pub(super) async fn probe(
    session: &mut Session,
    table: &WritableTable,
    effect: &TableEffect,
) -> Result<Option<DiskProbe>, Error> {
    let queries = page_reads::queries(&table.sql, &read_ahead::sample(effect))?;
    if queries.is_empty() {
        return Ok(None);
    }
    let probing = async {
        let before = pages_read(session).await?;
        let first = run(session, &queries).await?;
        let pages_read = pages_read(session).await?.saturating_sub(before);
        let second = if pages_read == 0 {
            first
        } else {
            run(session, &queries).await?
        };
        Ok::<_, Error>(DiskProbe {
            first,
            second,
            pages_read,
        })
    };
    match probing.await {
        Err(error) if error.is_connection_gone() => Err(error),
        outcome => Ok(outcome.ok()),
    }
}

async fn pages_read(session: &mut Session) -> Result<u64, Error> {
    let status: Option<(String, u64)> = session.first("SHOW GLOBAL STATUS LIKE 'Innodb_buffer_pool_reads'").await?;
    Ok(status.map_or(0, |(_, pages)| pages))
}

/// Runs the queries, and returns how long they took.
async fn run(session: &mut Session, queries: &[String]) -> Result<Duration, Error> {
    let began = Instant::now();
    for sql in queries {
        match session.execute(sql).await {
            Err(error) if error.server_code() != Some(NO_SUCH_INDEX) => return Err(error),
            _ => {}
        }
    }
    Ok(began.elapsed())
}
