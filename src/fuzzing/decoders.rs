//! Fuzz targets for the binary log and for the link.

use bytes::Bytes;

use crate::core::json::diff;
use crate::core::json::text;
use crate::core::json::tree::{JsonTree, normal};
use crate::core::row::key::key_of;
use crate::core::row::layout::RowLayout;
use crate::core::row::value::Value;
use crate::core::stream::gtid_set::{Gtid, GtidSet};
use crate::core::table::schema::{Column, ColumnKind, TableName, TableSchema};
use crate::mysql::source::binlog::fuzz_entry::changes_in;
use crate::wire::batch::decode_batch;
use crate::wire::frame::Frame;
use crate::wire::message::{
    GossipPacket, Hello, HelloAnswer, Message, Request, Response, SinkToSource, SourceToSink, Subscribe, TableSync,
};

/// A column kind of two bytes.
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

/// Bytes of a binlog stream: table maps, rows, statements, in any order and damaged in any way, for a table of any columns.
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
    let table = TableSchema::new(TableName::new("s", "t"), columns.collect(), 1);
    let layout = RowLayout::new(&table);
    for row in changes_in(&table, stream) {
        let mut values = Vec::new();
        layout.split(&row.0, &mut values).expect("a row that was read can be split");
        for (column, value) in table.columns.iter().zip(&values) {
            if let Some(raw) = value {
                let _ = Value::decode(&column.kind, raw);
            }
        }
        // Not the same bytes: a damaged row may set bits of the bitmap that no column has.
        let rebuilt = layout.build(&values).expect("a row that was split can be built");
        let mut again = Vec::new();
        layout
            .split(&rebuilt.0, &mut again)
            .expect("a row that was built can be split");
        assert_eq!(again, values, "split and build are inverse");
        let _ = key_of(&table, &layout, &row);
    }
}

/// Binary JSON documents and lists of changes to them: any bytes are read or an error, and what is read writes as itself.
pub(super) fn jsonb(data: &[u8]) {
    let _ = Value::decode(&ColumnKind::Json, data);
    let _ = diff::read(data);
    let Ok(tree) = JsonTree::decode(data) else { return };
    let encoded = tree.encode();
    let again = JsonTree::decode(&encoded).expect("a document that was written can be read");
    assert_eq!(again.encode(), encoded, "a document writes as itself");
    if let Ok(text) = tree.to_text() {
        // Letters say what text does not: a copied row is read with both. Damaged values may not be of their type.
        let _ = text::parse(text.as_bytes(), text::letters(&tree).as_bytes());
    }
    if let Ok(one) = normal(data) {
        assert_eq!(normal(&one), Ok(one.clone()), "the normal form is its own");
    }
}

/// Texts of GTID sets: what is read prints and reads as itself, and the arithmetic keeps its laws.
pub(super) fn gtid(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let (one, other) = text.split_once('|').unwrap_or((text, ""));
    if let Ok(gtid) = Gtid::parse(one) {
        assert_eq!(Gtid::parse(&gtid.to_string()), Ok(gtid), "a GTID prints as itself");
    }
    let (Ok(one), Ok(other)) = (GtidSet::parse(one), GtidSet::parse(other)) else {
        return;
    };
    assert_eq!(GtidSet::parse(&one.to_string()).as_ref(), Ok(&one), "a set prints as itself");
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

/// Bytes from the network: frames, messages and batches. What is read packs into a frame that reads the same.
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
    read::<HelloAnswer>(&frame);
    read::<TableSync>(&frame);
    read::<GossipPacket>(&frame);
    read::<Subscribe>(&frame);
    read::<SinkToSource>(&frame);
    read::<SourceToSink>(&frame);
    read::<Request>(&frame);
    read::<Response>(&frame);
}
