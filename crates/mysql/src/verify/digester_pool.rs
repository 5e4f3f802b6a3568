//! A pool of connections that compute row digests, reused across requests and tables.
//!
//! Used by `verify::comparison` on the target's side. On the source's side, where each request arrives separately, it is
//! used by `actors::verify::runs`. Connecting takes longer than most requests. The pool is small, because a server's
//! limited connections belong to its applications.

use std::sync::Arc;
use std::time::Duration;

use crate::verify::compared_table::ComparedTable;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use peer_replication::ddl::mask_guard;
use peer_replication::diagnostic::ErrorCode;
use peer_replication::scope::SourcePolicy;
use peer_replication::verify::outline::TableOutline;
use peer_replication::verify::{DigestOptions, DigestedTable};
use peer_replication::verify::{RowsRequest, RowsResponse, TableSummary};
use peer_schema::table::SourceTable;
use tokio::time::{Instant, sleep};

use crate::connector::Database;
use crate::connector::credentials;
use crate::error::Error;
use crate::schema::inspect;
use crate::source::binlog::positions;
use crate::source::chunks::chunk_reader::ChunkReader;
use crate::source::clearance;
use crate::verify::row_digest::RowDigester;

/// How long an idle connection is kept. This covers the gap between two requests, while the target is checked against the
/// previous reply.
const IDLE_MAX: Duration = Duration::from_secs(10);
/// A connection that was idle for at most this long is reused without a ping, which would add a round trip to each request.
const IDLE_CERTAIN: Duration = Duration::from_secs(1);
/// Maximum idle connections per database, equal to the number that one comparison uses concurrently. Each may be paired with a
/// second connection that checks whether the read is blocking other users.
const IDLE_READERS_MAX: usize = 4;

/// A pool of idle connections. Clones share the pool.
#[derive(Clone, Debug, Default)]
pub struct DigesterPool(Arc<Mutex<IdleDigesters>>);

#[derive(Debug, Default)]
struct IdleDigesters {
    /// The most recently used connection is last.
    all: Vec<IdleReader>,
    /// Whether the task that closes idle connections is running.
    is_watched: bool,
}

#[derive(Debug)]
struct IdleReader {
    spec: Database,
    reader: ChunkReader,
    since: Instant,
}

/// A connection that digests rows of one table.
#[derive(Debug)]
pub(crate) struct PooledDigester {
    spec: Database,
    digester: RowDigester,
}

impl PooledDigester {
    fn new(spec: &Database, mut reader: ChunkReader, table: ComparedTable, options: DigestOptions) -> Result<Self, Error> {
        if !reader.session().allowed_schemas().allows(&table.name.schema) {
            return Err(credentials::forbidden_schema(spec, &table.name.schema));
        }
        let keys = credentials::mask_keys(spec, table.source())?;
        Ok(Self {
            spec: spec.clone(),
            digester: RowDigester::new(reader, table, options, &keys)?,
        })
    }

    pub(crate) fn digester(&mut self) -> &mut RowDigester {
        &mut self.digester
    }
}

impl DigesterPool {
    /// Checks the definitions with which another peer asks for the source's rows.
    ///
    /// # Errors
    /// The answer could reveal more than the policy allows, or the source cannot be queried.
    pub async fn require_clearance(
        &self,
        source: &Database,
        policy: &SourcePolicy,
        table: &Arc<SourceTable>,
        rows: &RowsRequest,
    ) -> Result<(), Error> {
        let tables = match rows {
            RowsRequest::Outline | RowsRequest::KeyOrder => return Ok(()),
            RowsRequest::Summaries(tables) => &tables[..],
            _ => std::slice::from_ref(&**table),
        };
        let mut lent = self
            .acquire(source, ComparedTable::Source(Arc::clone(table)), DigestOptions::default())
            .await?;
        for table in tables {
            if let Some(withheld) = clearance::examine(lent.digester.session(), policy, table, true).await? {
                let mut fault = withheld.error().diagnostic();
                if fault.code == ErrorCode::UntrustedDefinition {
                    fault.fix =
                        "repeat the command when the job has applied its last update and the source's schema changes".into();
                }
                return Err(Error::refused(fault));
            }
        }
        self.release(lent);
        Ok(())
    }

    /// Answers a request about a table in the given database.
    ///
    /// # Errors
    /// Same as `RowDigester::answer`.
    pub fn answer<'a>(
        &'a self,
        spec: &'a Database,
        DigestedTable { table, options }: &'a DigestedTable,
        rows: &'a RowsRequest,
    ) -> BoxFuture<'a, Result<RowsResponse, Error>> {
        Box::pin(async move {
            if let RowsRequest::Summaries(tables) = rows {
                let tables = tables.iter().map(|table| ComparedTable::Source(Arc::new(table.clone())));
                return Ok(RowsResponse {
                    summaries: self.summarize(spec, &tables.collect::<Vec<_>>()).await?,
                    ..RowsResponse::default()
                });
            }
            let mut lent = self.acquire(spec, ComparedTable::Source(Arc::clone(table)), *options).await?;
            let mut answer = lent.digester.answer(rows).await?;
            let has_values = !matches!(rows, RowsRequest::Outline | RowsRequest::KeyOrder);
            if has_values && !table.transforms().mask.is_empty() {
                let live = inspect::definition(lent.digester.session(), &table.name).await?;
                mask_guard::check_read(table, &live.unwrap_or_default()).map_err(Error::refused)?;
            }
            answer.executed = positions::executed_in_every_form(lent.digester.session()).await?;
            self.release(lent);
            Ok(answer)
        })
    }

    /// Returns a summary of each table, in the order of `tables`.
    ///
    /// # Errors
    /// Same as [`RowDigester::answer`].
    pub(crate) async fn summarize(&self, spec: &Database, tables: &[ComparedTable]) -> Result<Vec<TableSummary>, Error> {
        let Some(first) = tables.first() else { return Ok(Vec::new()) };
        let mut lent = self.acquire(spec, first.clone(), DigestOptions::default()).await?;
        let mut digests = Vec::new();
        for table in tables {
            lent = PooledDigester::new(spec, lent.digester.into_reader(), table.clone(), DigestOptions::default())?;
            digests.push(lent.digester.small_table().await?);
        }
        let session = lent.digester.session();
        let names: Vec<_> = tables.iter().map(|table| table.name.clone()).collect();
        let definitions = inspect::known_definitions(session, &names).await?;
        let server = session.flavor().server();
        self.release(lent);
        let summary = |(name, digest)| TableSummary {
            outline: TableOutline {
                definition: definitions.get(name).cloned(),
                server,
            },
            digest,
        };
        Ok(names.iter().zip(digests).map(summary).collect())
    }

    /// Borrows a connection for several requests about one table. Return it with `release`.
    ///
    /// # Errors
    /// The database cannot be reached.
    pub(crate) async fn acquire(
        &self,
        spec: &Database,
        table: ComparedTable,
        options: DigestOptions,
    ) -> Result<PooledDigester, Error> {
        let mut idle = self.take(spec);
        if let Some(known) = &mut idle
            && known.since.elapsed() > IDLE_CERTAIN
            && known.reader.session().execute("DO 0").await.is_err()
        {
            // The server closed the connection while it was idle.
            idle = None;
        }
        let reader = match idle {
            Some(known) => known.reader,
            None => ChunkReader::open(spec).await?,
        };
        PooledDigester::new(spec, reader, table, options)
    }

    /// Returns a connection to the pool, or closes it if the pool is full. Do not call this after an error, because a reply may
    /// still be pending.
    pub(crate) fn release(&self, lent: PooledDigester) {
        let mut idle = self.0.lock();
        if idle.all.iter().filter(|known| known.spec.spec() == lent.spec.spec()).count() >= IDLE_READERS_MAX {
            return;
        }
        idle.all.push(IdleReader {
            spec: lent.spec,
            reader: lent.digester.into_reader(),
            since: Instant::now(),
        });
        if !std::mem::replace(&mut idle.is_watched, true) {
            tokio::spawn(self.clone().close_idle());
        }
    }

    fn take(&self, spec: &Database) -> Option<IdleReader> {
        let mut idle = self.0.lock();
        let at = idle.all.iter().rposition(|known| known.spec.spec() == spec.spec())?;
        Some(idle.all.remove(at))
    }

    /// Periodically closes connections that have been idle for too long, until the pool is empty.
    async fn close_idle(self) {
        loop {
            sleep(IDLE_MAX).await;
            let mut idle = self.0.lock();
            idle.all.retain(|known| known.since.elapsed() < IDLE_MAX);
            if idle.all.is_empty() {
                idle.is_watched = false;
                return;
            }
        }
    }
}
