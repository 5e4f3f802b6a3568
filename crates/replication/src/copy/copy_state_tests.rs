//! Example-based tests of the copy: key updates, folds, discarded chunks and keyless tables. The property tests are in
//! `copy_state_property_tests`.

use peer_schema::fixtures::table_with_key;
use peer_schema::row::key::compare;
use peer_schema::row::{Row, RowLayout};
use peer_schema::table::{SourceTable, TableSchema};

use super::*;
use crate::copy::table_copy::{KeyState, ScanPiece, ScanView};
use crate::stream::binlog_position::is_at_or_after;
use crate::stream::item::Chunk;
use crate::stream::transaction_set::TransactionSet;

pub(crate) const TABLE: SchemaId = SchemaId(0);

pub(crate) struct LocalOrder;

impl BoundaryOrder for LocalOrder {
    fn is_at_most(&self, table: &TableSchema, key: &Key, boundary: &Key) -> bool {
        compare(table, key, boundary).is_le()
    }
}

pub(crate) fn table(has_key: bool) -> SourceTable {
    let table = table_with_key();
    let key = table.key.clone().filter(|_| has_key);
    SourceTable::from(TableSchema { key, ..table })
}

pub(crate) fn row(id: i32, v: i32) -> Row {
    let layout = RowLayout::new(&table(true));
    layout
        .build(&[Some(&id.to_le_bytes()), Some(&v.to_le_bytes())])
        .expect("two fixed values")
}

pub(crate) fn key(id: i32) -> Key {
    Key(vec![id.to_le_bytes().to_vec()])
}

pub(crate) fn insert(id: i32, v: i32) -> Change {
    Change::Insert {
        table: TABLE,
        after: row(id, v),
    }
}

pub(crate) fn delete(id: i32, v: i32) -> Change {
    Change::Delete {
        table: TABLE,
        before: row(id, v),
    }
}

pub(crate) fn update(old: (i32, i32), new: (i32, i32)) -> Change {
    Change::Update {
        table: TABLE,
        before: row(old.0, old.1),
        after: row(new.0, new.1),
    }
}

pub(crate) fn at(offset: usize) -> BinlogPosition {
    BinlogPosition {
        file: "b.000001".into(),
        offset: offset as u64,
    }
}

pub(crate) fn copy_state(has_key: bool, cursor: Option<i32>) -> CopyState {
    let table = table(has_key);
    let row = CopyRow {
        cursor: cursor.map(key),
        ..CopyRow::started(table.name.clone(), None)
    };
    CopyState::new(&[table], &[row])
}

pub(crate) fn read(rows: Vec<Row>, high_mark: usize) -> ReadRows {
    ReadRows {
        rows,
        high_mark: at(high_mark),
        ..ReadRows::default()
    }
}

fn only_chunk(mut closed: Vec<Item>) -> Chunk {
    match closed.pop() {
        Some(Item::Chunk(chunk)) if closed.is_empty() => chunk,
        other => panic!("expected one chunk, found {other:?} behind {closed:?}"),
    }
}

/// Copied: ids up to 10. Open: up to 20. Unread: above.
fn three_ranges() -> CopyState {
    let mut state = copy_state(true, Some(10));
    state.open(TABLE, Some(key(20)));
    state
}

/// Updates a row's key from `old` to `new` after the chunk's read view was taken. Returns the emitted changes and the chunk's
/// rows for the two keys.
fn move_key(old: i32, new: i32) -> (Vec<Change>, Vec<Row>) {
    let mut state = three_ranges();
    let emitted = state.route(vec![update((old, 1), (new, 2))], &LocalOrder).expect("rows fit");
    let seen = if old > 10 && old <= 20 {
        vec![row(old, 1)]
    } else {
        Vec::new()
    };
    state.put_rows(TABLE, read(seen, 5));
    (emitted, only_chunk(state.close(&at(5)).expect("rows fit")).rows)
}

#[test]
fn key_update_within_copied_range_stays_an_update() {
    assert_eq!(move_key(1, 2), (vec![update((1, 1), (2, 2))], vec![]));
}

#[test]
fn key_update_from_copied_range_to_open_chunk_deletes_and_adds_to_chunk() {
    assert_eq!(move_key(1, 12), (vec![delete(1, 1)], vec![row(12, 2)]));
}

#[test]
fn key_update_from_copied_to_unread_range_becomes_a_delete() {
    assert_eq!(move_key(1, 30), (vec![delete(1, 1)], vec![]));
}

#[test]
fn key_update_from_open_chunk_to_copied_range_becomes_an_insert() {
    assert_eq!(move_key(12, 1), (vec![insert(1, 2)], vec![]));
}

#[test]
fn key_update_within_open_chunk_updates_the_chunk() {
    assert_eq!(move_key(12, 13), (vec![], vec![row(13, 2)]));
}

#[test]
fn key_update_to_unread_range_removes_row_from_chunk() {
    assert_eq!(move_key(12, 30), (vec![], vec![]));
}

#[test]
fn key_update_from_unread_to_copied_range_becomes_an_insert() {
    assert_eq!(move_key(30, 1), (vec![insert(1, 2)], vec![]));
}

#[test]
fn key_update_from_unread_range_adds_row_to_chunk() {
    assert_eq!(move_key(30, 12), (vec![], vec![row(12, 2)]));
}

#[test]
fn key_update_within_unread_range_is_ignored() {
    assert_eq!(move_key(30, 31), (vec![], vec![]));
}

#[test]
fn reinserted_row_appears_once() {
    for seen in [vec![row(12, 1)], vec![], vec![row(12, 2)]] {
        let mut state = three_ranges();
        let emitted = state
            .route(vec![delete(12, 1), insert(12, 2)], &LocalOrder)
            .expect("rows fit");
        assert!(emitted.is_empty());
        state.put_rows(TABLE, read(seen, 5));
        assert_eq!(only_chunk(state.close(&at(5)).expect("rows fit")).rows, [row(12, 2)]);
    }
}

#[test]
fn chunk_stays_open_until_high_mark() {
    let mut state = three_ranges();
    state.put_rows(TABLE, read(vec![row(12, 1)], 5));
    assert!(state.close(&at(4)).expect("rows fit").is_empty());
    assert_eq!(only_chunk(state.close(&at(5)).expect("rows fit")).high, Some(key(20)));
    assert_eq!(
        state.table(TABLE).map(|table| table.key_state(&key(20), &LocalOrder)),
        Some(KeyState::Copied)
    );
}

#[test]
fn discarded_chunk_is_reread_from_same_cursor() {
    let mut state = three_ranges();
    state.discard(TABLE);
    state.put_rows(TABLE, read(vec![row(12, 1)], 5));
    assert!(state.close(&at(9)).expect("rows fit").is_empty(), "its rows came too late");
    let table = state.table(TABLE).expect("in the copy");
    assert_eq!(
        (table.cursor(), table.key_state(&key(12), &LocalOrder)),
        (Some(&key(10)), KeyState::Unread)
    );
}

#[test]
fn oversized_chunk_is_halved_and_stale_chunk_is_scanned() {
    let mut state = copy_state(true, None);
    for (reason, rows, needs_scan) in [(DiscardReason::TooLarge, 500, false), (DiscardReason::Stale, 4000, true)] {
        state.open(TABLE, Some(key(20)));
        state.mark_unusable(TABLE, reason);
        assert_eq!(state.discard_unusable(), [(TABLE, reason)]);
        let table = state.table(TABLE).expect("in the copy");
        assert_eq!((table.chunk_rows(0), table.needs_scan()), (rows, needs_scan));
    }
}

#[test]
fn oversized_chunk_is_discarded_unless_single_row() {
    let wide = Row(vec![0; 13 << 20].into());
    for (rows, expected) in [(1, None), (2, Some(DiscardReason::TooLarge))] {
        let mut state = three_ranges();
        state.put_rows(TABLE, read(vec![wide.clone(); rows], 5));
        assert_eq!(state.table(TABLE).and_then(CopyTable::discard_reason), expected);
    }
}

#[test]
fn file_numbers_compare_as_numbers() {
    let position = |file: &str, offset| BinlogPosition {
        file: file.into(),
        offset,
    };
    assert!(is_at_or_after(&position("b.1000000", 4), &position("b.999999", 900)));
    assert!(!is_at_or_after(&position("", 0), &position("b.000001", 4)));
}

pub(crate) const SERVER: &str = "00000000-0000-0000-0000-000000000001";

pub(crate) fn begin(state: &mut CopyState, number: u64) {
    state.begin(&TransactionId::parse(&format!("{SERVER}:{number}")).expect("a GTID"));
}

/// Opens a scan that includes the transactions up to 3, and ends before position 5.
fn open_scan(state: &mut CopyState, id: SchemaId, high: Option<Key>) {
    state.open(id, high);
    assert!(state.holds_stream());
    state.table_mut(id).expect("in the copy").put_view(ScanView {
        visible: TransactionSet::parse(&format!("{SERVER}:1-3")).expect("a set"),
        high_mark: at(5),
    });
}

fn send_piece(state: &mut CopyState, id: SchemaId, rows: Vec<Row>, is_last: bool) -> Chunk {
    assert!(state.holds_stream());
    let next_number = None;
    state.table_mut(id).expect("in the copy").put_piece(ScanPiece {
        rows,
        is_last,
        next_number,
    });
    only_chunk(state.close(&at(5)).expect("rows fit"))
}

#[test]
fn scan_is_stale_after_a_change_that_it_may_not_include() {
    for (number, expected) in [(3, None), (4, Some(DiscardReason::Stale))] {
        let mut state = copy_state(false, None);
        open_scan(&mut state, TABLE, None);
        begin(&mut state, number);
        assert_eq!(state.route(vec![insert(1, 1)], &LocalOrder).expect("rows fit"), []);
        assert_eq!(state.table(TABLE).and_then(CopyTable::discard_reason), expected);
    }
}

#[test]
fn stream_waits_from_the_high_mark_to_the_last_piece() {
    let mut state = copy_state(false, None);
    open_scan(&mut state, TABLE, None);
    for (position, holds_stream) in [(4, false), (5, true)] {
        assert_eq!(state.close(&at(position)).expect("rows fit"), []);
        assert_eq!(state.holds_stream(), holds_stream);
    }
    assert!(!send_piece(&mut state, TABLE, vec![row(1, 1)], false).is_last);
    assert!(send_piece(&mut state, TABLE, vec![row(1, 1)], true).is_last);
    assert!(state.is_done() && !state.holds_stream());
}

#[test]
fn scan_of_a_child_survives_the_cascades_that_it_includes() {
    let mut state = parent_and_child(None, Some(Some(5)));
    state.open(CHILD, Some(key(9)));
    state.route(vec![cascade(delete(1, 1))], &LocalOrder).expect("rows fit");
    state.discard_unusable();
    open_scan(&mut state, CHILD, Some(key(9)));
    begin(&mut state, 3);
    state.route(vec![cascade(delete(2, 1))], &LocalOrder).expect("rows fit");
    assert_eq!(state.close(&at(5)).expect("rows fit"), []);
    let bounds = |chunk: Chunk| (chunk.low, chunk.high);
    assert_eq!(
        bounds(send_piece(&mut state, CHILD, vec![row(6, 1)], false)),
        (Some(key(5)), Some(key(6)))
    );
    assert_eq!(
        bounds(send_piece(&mut state, CHILD, Vec::new(), true)),
        (Some(key(6)), Some(key(9)))
    );
}

#[test]
fn buffered_row_does_not_retain_its_event() {
    let mut state = three_ranges();
    let event: bytes::Bytes = [&row(12, 1).0[..], &row(5, 1).0[..], &[0; 8192]].concat().into();
    let slice = |at: usize| Row(event.slice(at * 9..at * 9 + 9));
    let changes = vec![
        Change::Insert {
            table: TABLE,
            after: slice(0),
        },
        Change::Insert {
            table: TABLE,
            after: slice(1),
        },
    ];
    let emitted = state.route(changes, &LocalOrder).expect("rows fit");
    assert_eq!(emitted, [insert(5, 1)]);
    assert!(event.is_unique(), "a folded or emitted row still holds the event");
}

#[test]
fn partial_and_full_images_share_one_key() {
    let mut state = three_ranges();
    let is_single = |state: &CopyState| state.table(TABLE).map(CopyTable::holds_one_row);
    state.put_rows(TABLE, read(vec![row(12, 1)], 5));
    state.route(vec![update((12, 1), (12, 2))], &LocalOrder).expect("rows fit");
    assert_eq!(is_single(&state), Some(true), "the image takes the place of the row");
    state.route(vec![insert(13, 1)], &LocalOrder).expect("rows fit");
    assert_eq!(is_single(&state), Some(false));
}

/// Returns the state for table `t` and its child table `c`, with the given copy cursors. `None` means that the copy is
/// complete.
fn parent_and_child(parent: Option<Option<i32>>, child: Option<Option<i32>>) -> CopyState {
    let mut tables = [table(true), table(true)];
    tables[1].name.table = "c".into();
    let parent_name = tables[0].name.clone();
    tables[1].cascades.push(peer_schema::table::Cascade {
        constraint: "fk".into(),
        parent: parent_name,
        columns: vec!["id".into()],
        is_unlogged: true,
    });
    let row = |table: &SourceTable, so_far: Option<Option<i32>>| CopyRow {
        cursor: so_far.flatten().map(key),
        is_done: so_far.is_none(),
        ..CopyRow::started(table.name.clone(), None)
    };
    let rows = [row(&tables[0], parent), row(&tables[1], child)];
    CopyState::new(&tables, &rows)
}

fn cascade(change: Change) -> Change {
    Change::Cascade(Box::new(change))
}

const CHILD: SchemaId = SchemaId(1);

#[test]
fn child_copy_waits_for_parent() {
    let mut copy = parent_and_child(Some(Some(5)), Some(None));
    assert!(copy.is_held(CHILD) && !copy.is_held(TABLE));
    let kept = copy
        .route(vec![cascade(delete(4, 1)), cascade(delete(6, 1))], &LocalOrder)
        .unwrap();
    assert_eq!(kept, [cascade(delete(4, 1))]);
    assert!(!parent_and_child(None, Some(None)).is_held(CHILD));
}

#[test]
fn cascade_invalidates_open_child_chunk() {
    let mut copy = parent_and_child(None, Some(Some(5)));
    copy.open(CHILD, Some(key(9)));
    copy.put_rows(CHILD, read(vec![row(6, 1)], 1));
    assert_eq!(copy.discard_unusable(), []);
    let kept = copy.route(vec![cascade(delete(1, 1))], &LocalOrder).unwrap();
    assert_eq!(
        kept,
        [cascade(delete(1, 1))],
        "the target's engine does the same to rows 1 to 5"
    );
    assert_eq!(copy.close(&at(2)).unwrap(), [], "what was read may be gone");
    assert_eq!(copy.discard_unusable(), [(CHILD, DiscardReason::Stale)]);
    assert!(!copy.table(CHILD).unwrap().is_open());
}

#[test]
fn cascade_from_an_incomplete_parent_restarts_the_copy_of_its_child() {
    for change in [delete(6, 1), update((4, 1), (8, 1))] {
        let mut copy = parent_and_child(Some(Some(5)), Some(Some(5)));
        copy.route(vec![cascade(change)], &LocalOrder).unwrap();
        assert_eq!(copy.take_restarted(), [CHILD]);
        assert!(!copy.table(CHILD).unwrap().has_begun());
    }
    let mut copy = parent_and_child(Some(Some(5)), Some(None));
    let kept = copy.route(vec![cascade(delete(3, 1))], &LocalOrder).unwrap();
    assert_eq!(kept, [cascade(delete(3, 1))]);
}

#[test]
fn chunk_reflects_changes_withheld_from_stream() {
    use crate::stream::position::Position;
    use crate::stream::transaction_set::TransactionSet;

    let set = |text: &str| TransactionSet::parse(&format!("00000000-0000-0000-0000-000000000001:{text}")).unwrap();
    let table = table(true);
    let row = CopyRow {
        since: set("1-9"),
        ..CopyRow::started(table.name.clone(), None)
    };
    let copy = CopyState::new(&[table], &[row]);
    // The job is lagging: the stream is at transaction 5, and it will never deliver the changes that transactions 6 to 9 make
    // to the table.
    let visible = copy.table(TABLE).unwrap().required_position(&Position::from(set("1-5")));
    assert_eq!(visible, Position::from(set("1-9")));
}
