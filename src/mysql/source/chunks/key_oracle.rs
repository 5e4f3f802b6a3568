//! Orders keys as the source server does, by asking it (docs/algorithms/copy.md): nobody reimplements a collation.
//!
//! Fed by `mysql::stages::merger` with the questions of `core::copy::copy_state`, before it places the changes; answers them as a `BorderOrder`. Only for
//! tables in copy. Keys that Rust can order are never asked for. The cache is bounded by count and emptied as a whole.

use std::collections::HashMap;

use crate::core::copy::copy_state::{BorderOrder, KeyComparison};
use crate::core::job::spec::DatabaseSpec;
use crate::core::row::change::Key;
use crate::core::row::key::{KeyOrder, compare};
use crate::core::table::schema::{TableName, TableSchema};
use crate::mysql::error::Error;
use crate::mysql::session::Session;
use crate::mysql::source::chunks::canonical::SESSION_SETTINGS;
use crate::mysql::source::chunks::key_range::literals;
use crate::mysql::source::session;

/// Comparisons in one SELECT: one round trip pays for them, and the text stays far below max_allowed_packet.
const QUESTIONS_PER_QUERY: usize = 200;
/// Answers kept: some 20 MB of short keys (guess). Borders move with every chunk, so old answers are of little use.
const ANSWERS_MAX: usize = 100_000;

/// Answers of one server about one job's tables.
#[derive(Debug, Default)]
pub(crate) struct KeyAnswers {
    by_table: HashMap<TableName, HashMap<(Key, Key), bool>>,
    count: usize,
}

impl KeyAnswers {
    fn get(&self, table: &TableName, key: &Key, border: &Key) -> Option<bool> {
        // The tuple must be owned to be looked up; keys are short.
        self.by_table.get(table)?.get(&(key.clone(), border.clone())).copied()
    }

    fn put(&mut self, table: &TableName, question: &KeyComparison, answer: bool) {
        let answers = self.by_table.entry(table.clone()).or_default();
        if answers
            .insert((question.key.clone(), question.border.clone()), answer)
            .is_none()
        {
            self.count += 1;
        }
    }
}

impl BorderOrder for KeyAnswers {
    fn is_at_most(&self, table: &TableSchema, key: &Key, border: &Key) -> bool {
        match KeyOrder::of(table) {
            KeyOrder::Rust => compare(table, key, border).is_le(),
            KeyOrder::Server => self
                .get(&table.name, key, border)
                .expect("the merger asks every question of a change before it is placed"),
        }
    }
}

/// Asks the server. Connects at the first question: most jobs have none.
#[derive(Debug)]
pub(crate) struct KeyOracle {
    spec: DatabaseSpec,
    session: Option<Session>,
    answers: KeyAnswers,
}

impl KeyOracle {
    pub(crate) fn new(spec: DatabaseSpec) -> Self {
        Self {
            spec,
            session: None,
            answers: KeyAnswers::default(),
        }
    }

    /// The order, right for every question that was asked last.
    pub(crate) fn answers(&self) -> &KeyAnswers {
        &self.answers
    }

    /// This table's keys need the server.
    pub(crate) fn is_needed(table: &TableSchema) -> bool {
        KeyOrder::of(table) == KeyOrder::Server
    }

    /// Makes `answers` right for all of `questions`; `table_of` finds their tables.
    ///
    /// # Errors
    /// The server cannot be reached, or a key does not fit its table.
    pub(crate) async fn ask<'a>(
        &mut self,
        questions: &[KeyComparison],
        table_of: impl Fn(&KeyComparison) -> &'a TableSchema,
    ) -> Result<(), Error> {
        if self.answers.count + questions.len() > ANSWERS_MAX {
            self.answers = KeyAnswers::default();
        }
        let mut open: Vec<(&'a TableSchema, &KeyComparison)> = Vec::new();
        for question in questions {
            let table = table_of(question);
            if self.answers.get(&table.name, &question.key, &question.border).is_none() {
                open.push((table, question));
            }
        }
        for batch in open.chunks(QUESTIONS_PER_QUERY) {
            self.ask_batch(batch).await?;
        }
        Ok(())
    }

    async fn ask_batch(&mut self, batch: &[(&TableSchema, &KeyComparison)]) -> Result<(), Error> {
        let comparisons = batch
            .iter()
            .map(|(table, question)| comparison(table, question))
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

    async fn session(&mut self) -> Result<&mut Session, Error> {
        if self.session.is_none() {
            let mut session = session::connect(&self.spec).await?;
            session.execute(SESSION_SETTINGS).await?;
            self.session = Some(session);
        }
        Ok(self.session.as_mut().expect("set above"))
    }
}

/// `(k1, k2) <= (b1, b2)` on constants, each under its column's collation.
fn comparison(table: &TableSchema, question: &KeyComparison) -> Result<String, Error> {
    let key = table.key.as_ref().expect("only keyed tables have borders");
    let (left, right) = (literals(table, key, &question.key)?, literals(table, key, &question.border)?);
    Ok(if left.len() == 1 {
        format!("{} <= {}", left[0], right[0])
    } else {
        format!("({}) <= ({})", left.join(", "), right.join(", "))
    })
}
