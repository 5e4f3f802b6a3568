//! Reads the binlog ahead of a schema change, to find out what that change made of a table (docs/algorithms/kafka.md#definitions).
//!
//! Used by `mysql::stages::ddl_resolution`. It reads on a connection of its own, decodes no rows and locks nothing. A job that keeps up with its source
//! has little or nothing to read here.

use mysql_common::binlog::events::Event;
use tokio::time::timeout;

use crate::core::ddl::table_history::{PastDefinition, TableEvent, TableHistory};
use crate::core::job::spec::JobSpec;
use crate::core::stream::gtid_set::GtidSet;
use crate::core::table::reshape::{self, LoggedTable};
use crate::core::table::schema::{TableName, TableSchema};
use crate::mysql::error::Error;
use crate::mysql::session::Session;
use crate::mysql::source::binlog::client_charset;
use crate::mysql::source::binlog::dump_feed::Delivered;
use crate::mysql::source::binlog::event::{self, Damaged, Query, Verb, kind};
use crate::mysql::source::binlog::reader::{
    FIRST_EVENT_LIMIT, ReaderOptions, SERVER_ENDED_DUMP, explain, open_dump, scope_on_server,
};
use crate::mysql::source::binlog::row_metadata::{ServerCollations, logged_table};
use crate::mysql::source::binlog::scope::Scope;
use crate::mysql::source::binlog::statement::Statement;
use crate::mysql::source::binlog::table_map::TableMapEvent;
use crate::mysql::source::schema::definitions;

/// How often a table is looked up under a newer name. More than two happen only while somebody keeps renaming it.
const LOOKUPS_MAX: usize = 5;

#[derive(Debug)]
pub(crate) struct Lookahead<'a> {
    session: &'a mut Session,
    spec: &'a JobSpec,
    options: &'a ReaderOptions,
    scope: Scope,
    collations: ServerCollations,
}

impl<'a> Lookahead<'a> {
    /// Prepares to read what follows the transactions in `options.from`.
    ///
    /// # Errors
    /// The source cannot be asked.
    pub(crate) async fn new(session: &'a mut Session, spec: &'a JobSpec, options: &'a ReaderOptions) -> Result<Self, Error> {
        Ok(Self {
            scope: scope_on_server(session, Scope::default()).await?,
            collations: ServerCollations::read(session).await?,
            session,
            spec,
            options,
        })
    }

    /// Returns the definition that the next rows of a table have, without its mapping. `before` is the one before the schema change.
    ///
    /// # Errors
    /// The source cannot be asked, or has the table in a form that the job cannot carry.
    pub(crate) async fn definition(&mut self, name: &TableName, before: Option<&TableSchema>) -> Result<PastDefinition, Error> {
        let mut name_now = name.clone();
        for _ in 0..LOOKUPS_MAX {
            let found = definitions::of_table(self.session, self.spec, &name_now).await?;
            let now = found.tables.first().map(|table| reshape::renamed(table, name));
            let mut history = TableHistory::new(name.clone(), now.as_ref());
            match self.read(&mut history, &found.executed).await.map_err(explain) {
                Ok(Some(logged)) => {
                    let known: Vec<&TableSchema> = now.iter().chain(before).collect();
                    return Ok(PastDefinition::Known(Box::new(logged.definition(name, &known))));
                }
                Ok(None) if history.is_decided() || *history.name() == name_now => return Ok(history.definition(now.as_ref())),
                Ok(None) => name_now = history.name().clone(),
                // The job reads from its relay log what the server has purged.
                Err(error) if error.server_code() == Some(SERVER_ENDED_DUMP) => break,
                Err(error) => return Err(error),
            }
        }
        Ok(PastDefinition::Unknown)
    }

    /// Adds to `history` what the transactions up to `until` did. Returns early, with the table, if its first table map describes it.
    async fn read(&self, history: &mut TableHistory, until: &GtidSet) -> Result<Option<LoggedTable>, Error> {
        let mut left = until.subtract(&self.options.from).count();
        if left == 0 {
            return Ok(None);
        }
        let mut dump = open_dump(&self.spec.source.endpoint, self.options).await?;
        while !history.is_decided() {
            let next = timeout(FIRST_EVENT_LIMIT, dump.next()).await.unwrap_or(Ok(Delivered::End))?;
            let (Delivered::Event(event) | Delivered::Inner(event, _)) = next else {
                return Err(self.broken(Damaged("the stream ended")));
            };
            match event.header().event_type_raw() {
                // The last transaction is over when the next one begins, or when the server has nothing more to send.
                kind::GTID | kind::TAGGED_GTID | kind::HEARTBEAT | kind::HEARTBEAT_V2 if left == 0 => break,
                kind::GTID | kind::TAGGED_GTID => {
                    let head = event::transaction_head(&event).map_err(|error| self.broken(error))?;
                    left -= u64::from(until.contains(&head.gtid));
                }
                kind::QUERY => self.read_statement(&event, history).await?,
                kind::TABLE_MAP if !history.has_rows() => {
                    let map = TableMapEvent::read(event.data()).map_err(|error| self.broken(error))?;
                    if (map.schema, map.table) == (history.name().schema.as_bytes(), history.name().table.as_bytes()) {
                        match logged_table(&map, &self.collations) {
                            None => history.push(TableEvent::Rows),
                            logged => return Ok(logged),
                        }
                    }
                }
                _ => {}
            }
        }
        Ok(None)
    }

    async fn read_statement(&self, event: &Event, history: &mut TableHistory) -> Result<(), Error> {
        let query = Query::read(event.data()).map_err(|error| self.broken(error))?;
        if Verb::of(query.text) != Verb::Other {
            return Ok(());
        }
        let mut statement = Statement::new(&query, 0, 0);
        if statement.needs_conversion() {
            let text = client_charset::in_utf8(&self.spec.source.endpoint, &statement).await?;
            statement = statement.converted(text);
        }
        if let Some(event) = statement.effect_on(&self.scope, history) {
            history.push(event);
        }
        Ok(())
    }

    fn broken(&self, error: Damaged) -> Error {
        Error::Lost {
            address: self.session.address().to_owned(),
            reason: format!("reading ahead of a schema change: {error}"),
        }
    }
}
