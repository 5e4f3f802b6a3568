//! Orders keys by asking the source server (docs/algorithms/copy.md), so that no collation has to be reimplemented.
//!
//! Before it routes changes, `stages::interleaver` passes in the comparisons that `peer_replication::copy::copy_state` needs; the results
//! form a `BoundaryOrder`. This applies only to tables that are being copied, and never to keys that can be ordered locally. The
//! cache is bounded by count and cleared as a whole.

use std::collections::HashMap;

use peer_replication::copy::{BoundaryOrder, KeyComparison};
use peer_schema::definition::{DataType, TableDefinition};
use peer_schema::quote;
use peer_schema::row::Key;
use peer_schema::row::key::{KeyOrder, compare};
use peer_schema::sql::name::TableName;
use peer_schema::table::{ColumnKind, TableSchema};

use crate::connector::Database;
use crate::error::Error;
use crate::flavor::Flavor;
use crate::schema::inspect;
use crate::session::Session;
use crate::session::session_settings::SessionPurpose;
use crate::source::chunks::key_range::literals;
use crate::source::session;

/// Comparisons per SELECT. They share one round trip, and the statement stays far below max_allowed_packet.
const QUESTIONS_PER_QUERY: usize = 200;
/// Maximum cached answers, about 20 MB for short keys. Clearing the cache costs little, because each answer refers to a chunk
/// boundary and the boundaries keep moving.
const ANSWERS_MAX: usize = 100_000;

/// Cached key comparisons from one server for one job's tables.
#[derive(Debug, Default)]
pub(crate) struct KeyOrderCache {
    by_table: HashMap<TableName, HashMap<(Key, Key), bool>>,
    count: usize,
    /// Whether the server has a UUID type. If so, a 16-byte key may be a UUID, which sorts by its timestamp instead of its bytes.
    has_uuid_type: bool,
}

impl KeyOrderCache {
    fn order_of(&self, table: &TableSchema) -> KeyOrder {
        let may_be_uuid = |at: &usize| self.has_uuid_type && table.columns[*at].kind == ColumnKind::Binary { bytes: 16 };
        if table.key.iter().any(|key| key.columns.iter().any(may_be_uuid)) {
            KeyOrder::Server
        } else {
            KeyOrder::of(table)
        }
    }

    fn get(&self, table: &TableName, key: &Key, boundary: &Key) -> Option<bool> {
        // The tuple must be owned to be looked up; keys are short.
        self.by_table.get(table)?.get(&(key.clone(), boundary.clone())).copied()
    }

    fn put(&mut self, table: &TableName, question: &KeyComparison, answer: bool) {
        let answers = self.by_table.entry(table.clone()).or_default();
        if answers
            .insert((question.key.clone(), question.boundary.clone()), answer)
            .is_none()
        {
            self.count += 1;
        }
    }
}

impl BoundaryOrder for KeyOrderCache {
    fn is_at_most(&self, table: &TableSchema, key: &Key, boundary: &Key) -> bool {
        match self.order_of(table) {
            KeyOrder::Rust => compare(table, key, boundary).is_le(),
            KeyOrder::Server => self
                .get(&table.name, key, boundary)
                .expect("the interleaver compares the keys of a change before routing it"),
        }
    }
}

/// Compares keys on the server. It connects on first use, because most jobs never need it.
#[derive(Debug)]
pub(crate) struct KeyOracle {
    spec: Database,
    session: Option<Session>,
    answers: KeyOrderCache,
    /// Each table's definition on the source. It is read separately, because a definition computed by a MySQL target does not
    /// preserve the source's data types and collations.
    source_definitions: HashMap<TableName, TableDefinition>,
}

impl KeyOracle {
    pub(crate) fn new(spec: Database) -> Self {
        Self {
            spec,
            session: None,
            answers: KeyOrderCache::default(),
            source_definitions: HashMap::new(),
        }
    }

    pub(crate) fn set_flavor(&mut self, flavor: Flavor) {
        self.answers.has_uuid_type = flavor.has_uuid_type();
    }

    /// Returns the cached key order, which covers all comparisons passed to the last call of `compare`.
    pub(crate) fn answers(&self) -> &KeyOrderCache {
        &self.answers
    }

    /// Whether only the server can order this table's keys.
    pub(crate) fn is_needed(&self, table: &TableSchema) -> bool {
        self.answers.order_of(table) == KeyOrder::Server
    }

    /// Runs the comparisons in `questions` on the server, so that `answers` covers all of them. `table_of` looks up the table of
    /// each comparison.
    ///
    /// # Errors
    /// The server cannot be reached, or a key does not match its table's definition.
    pub(crate) async fn compare<'a>(
        &mut self,
        questions: &[KeyComparison],
        table_of: impl Fn(&KeyComparison) -> &'a TableSchema,
    ) -> Result<(), Error> {
        if self.answers.count + questions.len() > ANSWERS_MAX {
            (self.answers.by_table, self.answers.count) = Default::default();
        }
        let mut open: Vec<(&'a TableSchema, &KeyComparison)> = Vec::new();
        for question in questions {
            let table = table_of(question);
            if self.answers.get(&table.name, &question.key, &question.boundary).is_none() {
                open.push((table, question));
            }
        }
        for batch in open.chunks(QUESTIONS_PER_QUERY) {
            self.compare_batch(batch).await?;
        }
        Ok(())
    }

    async fn compare_batch(&mut self, batch: &[(&TableSchema, &KeyComparison)]) -> Result<(), Error> {
        for (table, _) in batch {
            if self.answers.has_uuid_type && !self.source_definitions.contains_key(&table.name) {
                let found = inspect::definition(self.session().await?, &table.name).await?;
                self.source_definitions.insert(table.name.clone(), found.unwrap_or_default());
            }
        }
        let comparisons = batch
            .iter()
            .map(|(table, question)| comparison(table, question, self.source_definitions.get(&table.name)))
            .collect::<Result<Vec<_>, _>>()?;
        let sql = format!("SELECT {}", comparisons.join(", "));
        let session = self.session().await?;
        let row = session.first::<mysql_async::Row>(sql).await?;
        let mut row = row.ok_or_else(|| session.unexpected("no row", "one row of answers"))?;
        for (at, (table, question)) in batch.iter().enumerate() {
            let answer = row.take_opt::<bool, _>(at).and_then(Result::ok);
            let Some(answer) = answer else {
                return Err(self.session().await?.unexpected("no answer", "the order of two keys"));
            };
            self.answers.put(&table.name, question, answer);
        }
        Ok(())
    }

    pub(crate) fn close_idle(&mut self) {
        session::close_if_idle(&mut self.session);
    }

    async fn session(&mut self) -> Result<&mut Session, Error> {
        if self.session.is_none() {
            let mut session = session::connect(&self.spec).await?;
            session.configure(SessionPurpose::ReadRows).await?;
            self.session = Some(session);
        }
        Ok(self.session.as_mut().expect("set above"))
    }
}

/// Returns the SQL `(k1, k2) <= (b1, b2)`, which compares a key with a chunk boundary. Each constant has the type and collation
/// of its column.
fn comparison(table: &TableSchema, question: &KeyComparison, on_source: Option<&TableDefinition>) -> Result<String, Error> {
    let key = table.key.as_ref().expect("only keyed tables have borders");
    let typed = |(literal, at): (String, &usize)| {
        let column = &table.columns[*at];
        let on_source = on_source.and_then(|table| table.column(&column.name));
        let collation = on_source
            .and_then(|found| found.collation.as_ref())
            .filter(|collation| column.charset.as_deref() == Some(collation.charset()))
            .map(ToString::to_string)
            .or_else(|| column.collation.clone());
        match collation.filter(|_| literal.starts_with('_')) {
            Some(collation) => format!("{literal} COLLATE {}", quote::identifier(&collation)),
            None if on_source.is_some_and(|found| found.data_type == DataType::Uuid) => format!("CAST({literal} AS UUID)"),
            None => literal,
        }
    };
    let constants = |values| {
        Ok::<_, Error>(
            literals(table, key, values)?
                .into_iter()
                .zip(&key.columns)
                .map(typed)
                .collect::<Vec<_>>(),
        )
    };
    let left = constants(&question.key)?;
    let right = constants(&question.boundary)?;
    Ok(if left.len() == 1 {
        format!("{} <= {}", left[0], right[0])
    } else {
        format!("({}) <= ({})", left.join(", "), right.join(", "))
    })
}
