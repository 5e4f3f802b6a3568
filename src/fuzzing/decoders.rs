//! Fuzz targets for the binary log decoders and the wire protocol between peers.

use bytes::Bytes;
use peer_mysql::source::binlog::fuzz_entry::changes_in;
use peer_replication::stream::{TransactionId, TransactionSet};
use peer_replication::wire::{Frame, decode_batch};
use peer_schema::json::tree::{JsonTree, normal_form};
use peer_schema::json::{diff, text};
use peer_schema::row::key::key_of;
use peer_schema::row::{RowLayout, Value};
use peer_schema::sql::name::TableName;
use peer_schema::table::{Column, ColumnKind, SourceTable, TableSchema};

use crate::transport::message::{
    GossipPacket, Hello, HelloResponse, Message, Request, Response, SinkToSource, SourceToSink, Subscribe, TableSync,
};

/// Derives a column kind from two input bytes.
fn kind(word: u8, size: u8) -> ColumnKind {
    let wide = u32::from(size) * 7;
    let fsp = size % 7;
    let members = || (0..=u32::from(size)).map(|label| label.to_string()).collect();
    match word % 22 {
        0 => ColumnKind::Int {
            bytes: [1, 2, 3, 4, 8][usize::from(size) % 5],
            unsigned: size > 127,
        },
        1 => ColumnKind::Decimal {
            precision: size % 65 + 1,
            scale: (size / 3 % 31).min(size % 65 + 1),
        },
        2 => ColumnKind::Float,
        3 => ColumnKind::Double,
        4 => ColumnKind::Bit { bits: size % 64 + 1 },
        5 => ColumnKind::Year,
        6 => ColumnKind::Date,
        7 => ColumnKind::Time { fsp },
        8 => ColumnKind::DateTime { fsp },
        9 => ColumnKind::Timestamp { fsp },
        10 => ColumnKind::Char { bytes_max: wide },
        11 => ColumnKind::VarChar { bytes_max: wide },
        12 => ColumnKind::Binary { bytes: wide.min(255) },
        13 => ColumnKind::VarBinary { bytes_max: wide },
        14 => ColumnKind::Blob {
            length_bytes: size % 4 + 1,
        },
        15 => ColumnKind::Text {
            length_bytes: size % 4 + 1,
        },
        16 => ColumnKind::Json,
        17 => ColumnKind::Geometry,
        18 => ColumnKind::Vector,
        19 => ColumnKind::Enum { members: members() },
        20 => ColumnKind::Set {
            members: (0..=size % 64).map(|label| label.to_string()).collect(),
        },
        _ => ColumnKind::Enum {
            members: (0..300).map(|label: u32| label.to_string()).collect(),
        },
    }
}

/// Decodes the input as a binlog stream for a table with arbitrary columns: table maps, rows and statements, in any order and
/// arbitrarily corrupted.
pub(super) fn row(data: &[u8]) {
    let Some((&count, rest)) = data.split_first() else { return };
    let count = usize::from(count % 9) + 1;
    if rest.len() < 2 * count {
        return;
    }
    let (kinds, stream) = rest.split_at(2 * count);
    let columns = kinds
        .chunks(2)
        .enumerate()
        .map(|(at, pair)| Column::new(format!("c{at}"), kind(pair[0], pair[1])));
    let table = SourceTable::from(TableSchema::new(TableName::new("s", "t"), columns.collect(), 1));
    let layout = RowLayout::new(&table);
    for row in changes_in(&table, stream) {
        let mut values = Vec::new();
        layout.split(&row.0, &mut values).expect("a row that was read can be split");
        for (column, value) in table.columns.iter().zip(&values) {
            if let Some(raw) = value {
                let _ = Value::decode(&column.kind, raw);
            }
        }
        // The rebuilt bytes may differ from the input, because a corrupt row may set bitmap bits that belong to no column.
        let rebuilt = layout.build(&values).expect("a row that was split can be built");
        let mut again = Vec::new();
        layout
            .split(&rebuilt.0, &mut again)
            .expect("a row that was built can be split");
        assert_eq!(again, values, "split and build are inverse");
        let _ = key_of(&table, &layout, &row);
    }
}

/// Decodes the input as a binary JSON document and as a list of JSON diffs. Any input must either decode or return an error, and
/// decoded values must round-trip.
pub(super) fn jsonb(data: &[u8]) {
    let _ = Value::decode(&ColumnKind::Json, data);
    let _ = diff::read(data);
    let Ok(tree) = JsonTree::decode(data) else { return };
    let encoded = tree.encode();
    let again = JsonTree::decode(&encoded).expect("a document that was written can be read");
    assert_eq!(again.encode(), encoded, "a document writes as itself");
    if let Ok(text) = tree.to_text() {
        // Parse the document the way the copy does: from its JSON text, plus type letters that supply the value types which the
        // text lacks. Errors are allowed, because a corrupt value may not match its type.
        let _ = text::parse(text.as_bytes(), text::type_codes(&tree).as_bytes());
    }
    if let Ok(one) = normal_form(data) {
        assert_eq!(normal_form(&one), Ok(one.clone()), "the normal form is its own");
    }
}

/// Parses the input as GTID sets. A parsed set must round-trip through its text form, and the set operations must obey their
/// algebraic laws.
pub(super) fn gtid(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let (one, other) = text.split_once('|').unwrap_or((text, ""));
    if let Ok(gtid) = TransactionId::parse(one) {
        assert_eq!(TransactionId::parse(&gtid.to_string()), Ok(gtid), "a GTID prints as itself");
    }
    let (Ok(one), Ok(other)) = (TransactionSet::parse(one), TransactionSet::parse(other)) else {
        return;
    };
    assert_eq!(
        TransactionSet::parse(&one.to_string()).as_ref(),
        Ok(&one),
        "a set prints as itself"
    );
    let mut both = one.clone();
    both.union(&other);
    assert!(
        one.is_subset_of(&both) && other.is_subset_of(&both),
        "a union holds its parts"
    );
    let rest = one.subtract(&other);
    assert!(rest.is_subset_of(&one), "a difference is a part");
    let mut again = rest.clone();
    again.union(&other);
    assert_eq!(again, both, "(a - b) + b = a + b");
    assert!(one.subtract(&one).is_empty(), "a - a is empty");
}

fn read<M: Message>(frame: &Frame) {
    if let Ok(message) = M::from_frame(&Frame {
        kind: M::KIND,
        body: frame.body.clone(),
    }) {
        let again = message.to_frame();
        assert!(M::from_frame(&again).is_ok(), "{} packs into what it can read", M::NAME);
    }
}

/// Decodes the input as network frames, messages and batches. Decoded values must round-trip through a new frame.
pub(super) fn frame(data: &[u8]) {
    let bytes = Bytes::copy_from_slice(data);
    if let Ok(frame) = Frame::parse(bytes.clone()) {
        assert_eq!(
            frame.to_bytes().expect("it was within the limits"),
            data,
            "a frame packs as it came"
        );
    }
    let _ = decode_batch(bytes.clone());
    let frame = Frame { kind: 0, body: bytes };
    read::<Hello>(&frame);
    read::<HelloResponse>(&frame);
    read::<TableSync>(&frame);
    read::<GossipPacket>(&frame);
    read::<Subscribe>(&frame);
    read::<SinkToSource>(&frame);
    read::<SourceToSink>(&frame);
    read::<Request>(&frame);
    read::<Response>(&frame);
}
