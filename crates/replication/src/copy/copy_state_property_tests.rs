//! Property tests of the copy against a model source. After each emitted item, the target must equal the source at the
//! reader's position, within the copied ranges. At the end, the target must equal the whole source.

use std::collections::BTreeMap;

use peer_schema::row::Row;
use peer_schema::row::image::PartialRow;
use proptest::prelude::*;

use super::tests::{LocalOrder, SERVER, TABLE, at, begin, copy_state, delete, insert, key, read, row, update};
use super::*;
use crate::copy::fold::RouteError;
use crate::copy::table_copy::{KeyState, ScanPiece, ScanView};
use crate::stream::transaction_set::TransactionSet;

/// What the source's clients and the interleaver do, in any order.
#[derive(Clone, Debug)]
enum Step {
    /// A transaction commits on the source.
    Write(Vec<Write>),
    /// The interleaver processes the next transaction of the binlog.
    Pass,
    /// A chunk with this many keys is opened.
    Open(usize),
    /// The open chunk is read. The two numbers choose the log positions of its read view and its high mark, between the position
    /// at which the chunk was opened and the end of the log. A scan delivers its view or its next piece.
    Read(usize, usize),
    Discard,
}

#[derive(Clone, Copy, Debug)]
enum Write {
    Put(i32, i32),
    Delete(i32),
    Move(i32, i32),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let id = || 0..12_i32;
    let write = prop_oneof![
        4 => (id(), 0..100_i32).prop_map(|(id, v)| Write::Put(id, v)),
        2 => id().prop_map(Write::Delete),
        3 => (id(), id()).prop_map(|(old, new)| Write::Move(old, new)),
    ];
    let any_index = || 0..1000_usize;
    let step = prop_oneof![
        5 => prop::collection::vec(write, 1..4).prop_map(Step::Write),
        5 => Just(Step::Pass),
        4 => (1..5_usize).prop_map(Step::Open),
        4 => (any_index(), any_index()).prop_map(|(view, mark)| Step::Read(view, mark)),
        1 => Just(Step::Discard),
    ];
    prop::collection::vec(step, 1..80)
}

type Rows = BTreeMap<i32, i32>;

struct Model {
    /// The source's rows after each transaction, indexed by the number of transactions committed.
    states: Vec<Rows>,
    log: Vec<Vec<Change>>,
    /// The number of transactions that the interleaver has processed.
    passed: usize,
    copy: CopyState,
    /// The stream position at which the current chunk was opened.
    opened: usize,
    /// The rows that the open scan has yet to deliver.
    scanned: Vec<Row>,
    target: Rows,
    /// Whether row images contain only the key and the changed columns.
    is_minimal: bool,
    /// Whether the job ended because a change could not be routed.
    is_stopped: bool,
}

impl Model {
    fn new(is_minimal: bool) -> Self {
        let start: Rows = (0..6).map(|id| (id * 2, -id)).collect();
        Self {
            states: vec![start],
            log: Vec::new(),
            passed: 0,
            copy: copy_state(true, None),
            opened: 0,
            scanned: Vec::new(),
            target: Rows::new(),
            is_minimal,
            is_stopped: false,
        }
    }

    fn table(&self) -> &CopyTable {
        self.copy.table(TABLE).expect("in the copy")
    }

    fn write(&mut self, writes: &[Write]) {
        let mut rows = self.states.last().expect("never empty").clone();
        let mut changes = Vec::new();
        for write in writes {
            match *write {
                Write::Put(id, v) => changes.push(match rows.insert(id, v) {
                    Some(old) => update((id, old), (id, v)),
                    None => insert(id, v),
                }),
                Write::Delete(id) => changes.extend(rows.remove(&id).map(|old| delete(id, old))),
                Write::Move(old, new) => {
                    if old != new
                        && !rows.contains_key(&new)
                        && let Some(v) = rows.remove(&old)
                    {
                        rows.insert(new, v + 1);
                        changes.push(update((old, v), (new, v + 1)));
                    }
                }
            }
        }
        self.log.push(changes);
        self.states.push(rows);
    }

    fn pass(&mut self) {
        let Some(changes) = self.log.get(self.passed).filter(|_| !self.copy.holds_stream()).cloned() else {
            return;
        };
        begin(&mut self.copy, self.passed as u64 + 2);
        for change in changes {
            let change = if self.is_minimal { minimal(change) } else { change };
            match self.copy.route(vec![change], &LocalOrder) {
                Ok(kept) => kept.iter().for_each(|kept| self.apply(kept)),
                Err(RouteError::Moved { .. }) => self.is_stopped = true,
                Err(error) => panic!("{error}"),
            }
            if self.is_stopped {
                return;
            }
            self.copy.discard_unusable();
        }
        self.passed += 1;
        self.check();
    }

    fn open(&mut self, width: usize) {
        if self.table().is_open() || self.table().is_done() {
            return;
        }
        let now = self.states.last().expect("never empty");
        let cursor = self.table().cursor().cloned();
        let behind = now.keys().filter(|id| {
            cursor
                .as_ref()
                .is_none_or(|c| !LocalOrder.is_at_most(self.table().schema(), &key(**id), c))
        });
        let high = behind.copied().nth(width - 1).map(key);
        self.copy.open(TABLE, high);
        self.opened = self.passed;
    }

    fn read(&mut self, view: usize, mark: usize) {
        if !self.table().is_open() {
            return;
        }
        if self.table().needs_piece() {
            let rest = self.scanned.split_off(self.scanned.len().min(1 + view % 3));
            let piece = ScanPiece {
                is_last: rest.is_empty(),
                rows: std::mem::replace(&mut self.scanned, rest),
                next_number: None,
            };
            return self.copy.table_mut(TABLE).expect("in the copy").put_piece(piece);
        }
        let known = view;
        let view = self.opened + view % (self.log.len() + 1 - self.opened);
        let mark = view + mark % (self.log.len() + 1 - view);
        let is_in = |id: &i32| self.table().key_state(&key(*id), &LocalOrder) == KeyState::Open;
        let rows = self.states[view]
            .iter()
            .filter(|(id, _)| is_in(id))
            .map(|(id, v)| row(*id, *v))
            .collect();
        if self.table().needs_view() {
            // Transactions are numbered from 2, so that the set is never empty.
            let known = self.opened + known / 7 % (view + 1 - self.opened);
            self.scanned = rows;
            self.copy.table_mut(TABLE).expect("in the copy").put_view(ScanView {
                visible: TransactionSet::parse(&format!("{SERVER}:1-{}", known + 1)).expect("a set"),
                high_mark: at(mark),
            });
        } else if !self.table().needs_scan() {
            self.copy.put_rows(TABLE, read(rows, mark));
        }
    }

    fn close(&mut self) {
        for item in self.copy.close(&at(self.passed)).expect("rows fit") {
            let Item::Chunk(chunk) = item else {
                panic!("the table has no counter")
            };
            for row in &chunk.rows {
                let (id, v) = parts(row);
                assert_eq!(self.target.insert(id, v), None, "row {id} is on the target already");
            }
        }
        self.check();
    }

    /// Applies a change as strictly as the sink: the affected row must exist and match the before image.
    fn apply(&mut self, change: &Change) {
        if let Change::Partial { before, after, .. } = change {
            let (id, _) = parts(&before.row);
            let v = self.target.remove(&id).unwrap_or_else(|| panic!("{change:?} found no row"));
            if let Some(after) = after {
                let (new, v_new) = parts(&after.row);
                let id = if after.has(0) { new } else { id };
                let v = if after.has(1) { v_new } else { v };
                assert_eq!(self.target.insert(id, v), None, "{change:?} found a row");
            }
            return;
        }
        let (before, after) = match change {
            Change::Insert { after, .. } => (None, Some(after)),
            Change::Delete { before, .. } => (Some(before), None),
            Change::Update { before, after, .. } => (Some(before), Some(after)),
            Change::Partial { .. } | Change::Cascade(_) => unreachable!("applied above, or not made here"),
        };
        if let Some((id, v)) = before.map(parts) {
            assert_eq!(self.target.remove(&id), Some(v), "{change:?} found another row");
        }
        if let Some((id, v)) = after.map(parts) {
            assert_eq!(self.target.insert(id, v), None, "{change:?} found a row");
        }
    }

    fn check(&self) {
        let is_copied = |id: &i32| self.table().key_state(&key(*id), &LocalOrder) == KeyState::Copied;
        let source: Rows = self.states[self.passed]
            .iter()
            .filter(|(id, _)| is_copied(id))
            .map(|(id, v)| (*id, *v))
            .collect();
        assert_eq!(self.target, source, "target and source at transaction {}", self.passed);
    }

    fn step(&mut self, step: &Step) {
        match step {
            Step::Write(writes) => self.write(writes),
            Step::Pass => self.pass(),
            Step::Open(width) => self.open(*width),
            Step::Read(view, mark) => self.read(*view, *mark),
            Step::Discard => self.copy.discard(TABLE),
        }
        // A stopped job has ended in the middle of a transaction, where source and target are not expected to match.
        if !self.is_stopped {
            self.close();
        }
    }
}

/// Reduces a change to the images that `binlog_row_image = MINIMAL` produces. Unknown columns are set to 0, because NULL
/// would shorten the row in this layout.
fn minimal(change: Change) -> Change {
    let image = |present: u8, id: i32, v: i32| PartialRow {
        row: row(if present & 1 == 0 { 0 } else { id }, if present & 2 == 0 { 0 } else { v }),
        present: vec![present].into(),
    };
    match change {
        Change::Delete { table, before } => Change::Partial {
            table,
            before: image(1, parts(&before).0, 0),
            after: None,
        },
        Change::Update { table, before, after } => {
            let (old, v_old) = parts(&before);
            let (new, v_new) = parts(&after);
            let present = u8::from(old != new) | u8::from(v_old != v_new) << 1;
            Change::Partial {
                table,
                before: image(1, old, 0),
                after: Some(image(present, new, v_new)),
            }
        }
        other => other,
    }
}

fn parts(row: &Row) -> (i32, i32) {
    let number = |from: usize| i32::from_le_bytes(row.0[from..from + 4].try_into().expect("four bytes"));
    (number(1), number(5))
}

proptest! {
    #[test]
    fn target_always_matches_source_in_copied_range(steps in steps(), is_minimal: bool) {
        let mut model = Model::new(is_minimal);
        let ending = [Step::Read(0, 0), Step::Pass];
        for step in steps.iter().chain(ending.iter().cycle().take(2 * steps.len() + 40)) {
            model.step(step);
            if model.is_stopped {
                return Ok(());
            }
        }
        prop_assert_eq!(model.passed, model.log.len());
        while !model.copy.is_done() {
            model.step(&Step::Open(3));
            model.step(&Step::Read(0, 0));
        }
        prop_assert_eq!(&model.target, model.states.last().expect("never empty"));
    }
}
