//! Connections that digest rows, kept for the next question, whatever table it is about.
//!
//! Used by `mysql::verify::comparison` and, on the source's side, where each question comes by itself, by `actors::requests::verification`: to connect takes longer
//! than most answers. A server has a limited number of connections, which belong to its applications: only a few wait here.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::core::job::spec::DatabaseSpec;
use crate::core::table::schema::TableSchema;
use crate::core::verify::question::{RowsAnswer, RowsQuestion};
use crate::mysql::credentials;
use crate::mysql::error::Error;
use crate::mysql::source::chunks::chunk_reader::ChunkReader;
use crate::mysql::verify::row_digest::RowDigester;

/// How long a connection waits for the next question: longer than the target takes to compare what the last one answered.
const IDLE_MAX: Duration = Duration::from_secs(10);
/// A connection that waited no longer is not asked first whether it is still there: each question would take a round trip more.
const IDLE_CERTAIN: Duration = Duration::from_secs(1);
/// Connections to one database that may wait: as many as one comparison asks at once. Each may have another one beside it, which looks after waiting users.
const IDLE_READERS_MAX: usize = 4;

/// Connections that wait. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct DigesterPool(Arc<Mutex<IdleDigesters>>);

#[derive(Debug, Default)]
struct IdleDigesters {
    /// The one that was used last stands last.
    all: Vec<IdleReader>,
    /// A task closes those that wait for too long.
    is_watched: bool,
}

#[derive(Debug)]
struct IdleReader {
    spec: DatabaseSpec,
    reader: ChunkReader,
    since: Instant,
}

/// A connection that digests rows of one table.
#[derive(Debug)]
pub(crate) struct LentDigester {
    spec: DatabaseSpec,
    digester: RowDigester,
}

impl LentDigester {
    pub(crate) fn digester(&mut self) -> &mut RowDigester {
        &mut self.digester
    }
}

impl DigesterPool {
    /// Answers a question about a table as this database has it.
    ///
    /// # Errors
    /// As [`RowDigester::answer`].
    pub(crate) async fn answer(
        &self,
        spec: &DatabaseSpec,
        table: &TableSchema,
        rows: &RowsQuestion,
    ) -> Result<RowsAnswer, Error> {
        let mut lent = self.lend(spec, table).await?;
        let answer = lent.digester.answer(rows).await?;
        self.put(lent);
        Ok(answer)
    }

    /// A connection for many questions about a table; `put` gives it back.
    ///
    /// # Errors
    /// The database cannot be reached.
    pub(crate) async fn lend(&self, spec: &DatabaseSpec, table: &TableSchema) -> Result<LentDigester, Error> {
        let mut idle = self.take(spec);
        if let Some(known) = &mut idle
            && known.since.elapsed() > IDLE_CERTAIN
            && known.reader.session().execute("DO 0").await.is_err()
        {
            // The server closed it while it waited.
            idle = None;
        }
        let mut reader = match idle {
            Some(known) => known.reader,
            None => ChunkReader::open(spec).await?,
        };
        if !reader.session().allowed_schemas().allows(&table.name.schema) {
            return Err(credentials::forbidden_schema(spec, &table.name.schema));
        }
        Ok(LentDigester {
            spec: spec.clone(),
            digester: RowDigester::new(reader, table.clone()),
        })
    }

    /// Takes a connection back for the next question, and closes it if enough of them wait. Not after an error: it may have an answer under way.
    pub(crate) fn put(&self, lent: LentDigester) {
        let mut idle = self.lock();
        if idle.all.iter().filter(|known| known.spec == lent.spec).count() >= IDLE_READERS_MAX {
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

    fn take(&self, spec: &DatabaseSpec) -> Option<IdleReader> {
        let mut idle = self.lock();
        let at = idle.all.iter().rposition(|known| known.spec == *spec)?;
        Some(idle.all.remove(at))
    }

    /// Closes those that wait for too long, until none is left.
    async fn close_idle(self) {
        loop {
            sleep(IDLE_MAX).await;
            let mut idle = self.lock();
            idle.all.retain(|known| known.since.elapsed() < IDLE_MAX);
            if idle.all.is_empty() {
                idle.is_watched = false;
                return;
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, IdleDigesters> {
        // Nothing panics while it is held.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
