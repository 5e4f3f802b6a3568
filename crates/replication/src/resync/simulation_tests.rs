//! Runs both sides of a resynchronization against in-memory tables, with arbitrary stale rows, concurrent changes and delays.

use std::collections::VecDeque;

use peer_schema::fixtures::table_of;
use peer_schema::row::image::{PartialRow, bitmap};
use peer_schema::row::{Change, Key, Row, RowLayout};
use peer_schema::table::{ColumnKind, SchemaId, SourceTable};
use proptest::prelude::*;

use crate::resync::held_chunks::{HeldChunks, ResyncAction};
use crate::resync::row_hasher::RowHasher;
use crate::resync::target_range::{ListingMatch, SummaryMatch};
use crate::stream::item::Chunk;
use crate::stream::progress::{CopyRow, ExistingRowsAction};
use crate::stream::resync_step::{ComparedChunk, ResyncAnswer, StepContent};

const TABLE: SchemaId = SchemaId(0);
const KEYS: u8 = 12;
const CHUNK_KEYS: u8 = 4;

/// The key and two other columns.
type Values = [u8; 3];

#[derive(Clone, Copy, Debug)]
enum Event {
    Insert(Values),
    Delete(usize),
    /// Sets the first two columns of a row, with a partial image if the flag is set and the table has a key.
    Update(usize, [u8; 2], bool),
    CloseChunk,
    DeliverAnswer,
}

struct Simulation {
    schema: SourceTable,
    source: Vec<Values>,
    target: Vec<Values>,
    held: HeldChunks,
    answers: VecDeque<ResyncAnswer>,
    /// The first key that has not been read; `KEYS` when all have.
    unread: u8,
    is_done: bool,
    sent_rows: usize,
}

impl Simulation {
    fn new(has_key: bool, source: Vec<Values>, target: Vec<Values>) -> Self {
        let byte = ColumnKind::Int {
            bytes: 1,
            unsigned: true,
        };
        let schema = SourceTable::from(table_of(vec![byte; 3], usize::from(has_key)));
        let copy = CopyRow {
            old_rows: ExistingRowsAction::Compared,
            ..CopyRow::started(schema.name.clone(), None)
        };
        let mut simulation = Self {
            held: HeldChunks::new(std::slice::from_ref(&schema), &[copy], 7),
            schema,
            source: Vec::new(),
            target: Vec::new(),
            answers: VecDeque::new(),
            unread: 0,
            is_done: false,
            sent_rows: 0,
        };
        source
            .into_iter()
            .for_each(|row| upsert(&mut simulation.source, row, has_key));
        target
            .into_iter()
            .for_each(|row| upsert(&mut simulation.target, row, has_key));
        simulation
    }

    fn has_key(&self) -> bool {
        self.schema.key.is_some()
    }

    fn row(&self, values: Values) -> Row {
        let values: Vec<Option<&[u8]>> = values.chunks(1).map(Some).collect();
        RowLayout::new(&self.schema).build(&values).unwrap()
    }

    fn handle(&mut self, event: Event) {
        let is_taken = |source: &[Values], key: u8| self.schema.key.is_some() && source.iter().any(|row| row[0] == key);
        match event {
            Event::Insert(new) if !is_taken(&self.source, new[0]) => {
                self.source.push(new);
                let after = self.row(new);
                self.stream(Change::Insert { table: TABLE, after });
            }
            Event::Delete(at) if at < self.source.len() => {
                let old = self.source.swap_remove(at);
                let before = self.row(old);
                self.stream(Change::Delete { table: TABLE, before });
            }
            Event::Update(at, [key, value], is_partial) if at < self.source.len() => {
                let old = self.source[at];
                let new = [if is_taken(&self.source, key) { old[0] } else { key }, value, old[2]];
                self.source[at] = new;
                let [before, after] = [old, new].map(|values| self.row(values));
                if !is_partial || !self.has_key() {
                    return self.stream(Change::Update {
                        table: TABLE,
                        before,
                        after,
                    });
                }
                // As `CopyState` does for a row that moves from an unread range into one that has been read.
                if old[0] >= self.unread && new[0] < self.unread {
                    self.held.reset(TABLE);
                    self.unread = 0;
                }
                let image = |row, columns: usize| PartialRow {
                    row,
                    present: bitmap(3, |at| at < columns),
                };
                self.stream(Change::Partial {
                    table: TABLE,
                    before: image(before, 1),
                    after: Some(image(after, 2)),
                });
            }
            Event::CloseChunk if self.unread < KEYS => self.close_chunk(),
            Event::DeliverAnswer => {
                if let Some(answer) = self.answers.pop_front() {
                    let actions = self.held.answer(&answer).unwrap();
                    actions.into_iter().for_each(|action| self.carry_out(action));
                }
            }
            _ => {}
        }
    }

    /// Applies a change as the sink does while the table may be stale.
    fn stream(&mut self, mut change: Change) {
        self.held.apply(std::slice::from_mut(&mut change)).unwrap();
        let has_key = self.has_key();
        let (before, after) = change.images();
        let is_old = |row: &Values| {
            before
                .map(values)
                .is_some_and(|old| if has_key { old[0] == row[0] } else { old == *row })
        };
        let found = self.target.iter().position(is_old).map(|at| self.target.swap_remove(at));
        let after = match (after.map(values), &change) {
            (Some(new), Change::Partial { .. }) => found.map(|old| [new[0], new[1], old[2]]),
            (after, _) => after,
        };
        after.into_iter().for_each(|row| upsert(&mut self.target, row, has_key));
    }

    fn close_chunk(&mut self) {
        let keys = self.unread..if self.has_key() {
            KEYS.min(self.unread + CHUNK_KEYS)
        } else {
            KEYS
        };
        self.unread = keys.end;
        let rows = self.source.iter().filter(|row| keys.contains(&row[0]));
        let chunk = Chunk {
            table: TABLE,
            low: keys.start.checked_sub(1).map(|key| Key(vec![vec![key]])),
            high: (keys.end < KEYS).then(|| Key(vec![vec![keys.end - 1]])),
            rows: rows.map(|row| self.row(*row)).collect(),
            is_last: keys.end == KEYS,
        };
        let actions = self.held.hold(chunk).unwrap();
        actions.into_iter().for_each(|action| self.carry_out(action));
    }

    fn carry_out(&mut self, action: ResyncAction) {
        match action {
            ResyncAction::Send(chunk, content) => self.compare(&chunk, content),
            ResyncAction::Complete(_) => {}
            ResyncAction::Refuse(_) => panic!("the table is small"),
            ResyncAction::Rewind(_, low) => self.unread = low.map_or(0, |key| key.0[0][0] + 1),
        }
    }

    fn compare(&mut self, chunk: &ComparedChunk, content: StepContent) {
        let hasher = RowHasher::new(&self.schema, chunk.salt);
        let bound = |key: &Option<Key>| key.as_ref().map(|key| key.0[0][0]);
        let is_in_range = |row: &Values| Some(row[0]) > bound(&chunk.low) && row[0] <= bound(&chunk.high).unwrap_or(KEYS);
        let mut target = std::mem::take(&mut self.target);
        let hash = |row: &Values| hasher.hash(&self.row(*row)).unwrap();
        let marked = match content {
            StepContent::Summary(sums) => {
                let mut summary = SummaryMatch::new(&sums);
                target
                    .iter()
                    .filter(|row| is_in_range(row))
                    .for_each(|row| summary.add(hash(row)));
                Some(summary.answer())
            }
            StepContent::Listing { differing, rows } => {
                let mut listing = ListingMatch::new(chunk.buckets, &differing, &rows);
                target.retain(|row| !is_in_range(row) || !listing.is_surplus(hash(row)));
                Some(listing.answer())
            }
            StepContent::Rows { rows, is_last, .. } => {
                rows.iter().for_each(|row| upsert(&mut target, values(row), self.has_key()));
                self.sent_rows += rows.len();
                self.is_done = is_last;
                None
            }
        };
        self.target = target;
        self.answers
            .extend(marked.map(|marked| ResyncAnswer { chunk: chunk.id, marked }));
    }

    fn finish(&mut self) {
        while !self.is_done {
            self.handle(Event::CloseChunk);
            self.handle(Event::DeliverAnswer);
        }
        self.source.sort_unstable();
        self.target.sort_unstable();
    }
}

fn values(row: &Row) -> Values {
    row.0[1..].try_into().unwrap()
}

fn upsert(table: &mut Vec<Values>, row: Values, has_key: bool) {
    table.retain(|other| !has_key || other[0] != row[0]);
    table.push(row);
}

fn any_row() -> impl Strategy<Value = Values> {
    (0..KEYS, 0..2_u8, 0..2_u8).prop_map(<[u8; 3]>::from)
}

fn any_event() -> impl Strategy<Value = Event> {
    prop_oneof![
        any_row().prop_map(Event::Insert),
        (0..8_usize).prop_map(Event::Delete),
        (0..8_usize, any_row(), any::<bool>()).prop_map(|(at, [key, value, _], is_partial)| Event::Update(
            at,
            [key, value],
            is_partial
        )),
        Just(Event::CloseChunk),
        Just(Event::DeliverAnswer),
    ]
}

#[test]
fn chunk_that_is_always_outdated_is_sent_at_the_third_attempt() {
    let mut simulation = Simulation::new(true, vec![[0, 1, 1], [8, 0, 0]], Vec::new());
    for key in 9..KEYS {
        assert!(simulation.target.is_empty());
        for event in [Event::CloseChunk, Event::Update(1, [key, 0], true), Event::DeliverAnswer] {
            simulation.handle(event);
        }
    }
    assert_eq!(simulation.target, [[0, 1, 1]]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3000))]

    #[test]
    fn any_target_becomes_equal_under_concurrent_changes(
        has_key in any::<bool>(),
        source in prop::collection::vec(any_row(), 0..16),
        target in prop::collection::vec(any_row(), 0..16),
        events in prop::collection::vec(any_event(), 0..50),
    ) {
        let mut simulation = Simulation::new(has_key, source, target);
        events.into_iter().for_each(|event| simulation.handle(event));
        simulation.finish();
        prop_assert_eq!(simulation.source, simulation.target);
    }

    #[test]
    fn only_differing_rows_are_sent(
        source in prop::collection::vec(any_row(), 0..16),
        target in prop::collection::vec(any_row(), 0..16),
    ) {
        let mut simulation = Simulation::new(true, source, target);
        let differing = simulation.source.iter().filter(|row| !simulation.target.contains(row)).count();
        simulation.finish();
        prop_assert_eq!(simulation.sent_rows, differing);
    }
}
