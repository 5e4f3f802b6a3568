//! Encodes items of the change sequence as batches. Each batch is the body of one data frame.
//!
//! `actors::source::sender` encodes batches, and `actors::sink::receiver` decodes them. A batch is a list of items in the encoding
//! that is derived from [`Item`], packed by `compress`. On receipt, `frame` has already checked the length and checksum; this module
//! unpacks and decodes within limits. Rows are slices of the unpacked body. This module does not split items: the sender limits
//! batches using `item_bytes`.

use bytes::Bytes;

use crate::job::spec::Compression;
use crate::stream::item::Item;
use crate::wire::codec;
use crate::wire::compress::{Compressor, unpack};
use crate::wire::error::WireError;

/// Maximum uncompressed size of a batch, which must hold an UPDATE of the largest supported row. It bounds the memory that one
/// peer can make another allocate. The value is an estimate: four times the default `max_allowed_packet` of 64 MiB, which leaves
/// room for the before and after images of a row of that size.
pub const BATCH_BYTES_MAX: usize = 256 * 1024 * 1024;

/// State that a link keeps across batches, such as the compressor's hash table.
#[derive(Default)]
pub struct BatchEncoder {
    compressor: Compressor,
    raw_bytes: usize,
}

impl BatchEncoder {
    /// Returns the size of the last batch before compression, in bytes.
    pub fn raw_bytes(&self) -> usize {
        self.raw_bytes
    }
}

/// Encodes items and compresses them according to `compression`. The result fits in a data frame if the sum of the items'
/// `item_bytes` does. A longer result is split by `pieces`.
///
/// # Errors
/// [`WireError::TooLong`] if the items exceed [`BATCH_BYTES_MAX`] before compression, since the receiver would reject them.
pub fn encode_batch(items: &[Item], compression: Compression, encoder: &mut BatchEncoder) -> Result<Bytes, WireError> {
    let plain = codec::encode(items);
    encoder.raw_bytes = plain.len();
    // Reserve one byte for the codec byte that `compress` puts before the body.
    WireError::check_length("a batch", plain.len(), BATCH_BYTES_MAX - 1)?;
    Ok(encoder.compressor.pack(&plain, compression))
}

/// Decodes the output of [`encode_batch`].
///
/// # Errors
/// Any [`WireError`]. Damaged or hostile input never causes a panic, or an allocation above the limits in `wire`.
pub fn decode_batch(packed: Bytes) -> Result<Vec<Item>, WireError> {
    let items: Vec<Item> = codec::decode_shared("a batch", &unpack(packed)?, BATCH_BYTES_MAX)?;
    if items
        .iter()
        .any(|item| matches!(item, Item::Resync(step) if !step.has_valid_buckets()))
    {
        return Err(WireError::malformed(
            "a step of a resynchronization",
            "a wrong number of buckets",
        ));
    }
    Ok(items)
}

#[cfg(test)]
mod tests {
    use peer_schema::definition::DdlSession;
    use peer_schema::row::image::PartialRow;
    use peer_schema::row::{Change, Key, Row};
    use peer_schema::sql::name::TableName;
    use peer_schema::table::{Column, ColumnKind, SchemaId, SourceTable, TableSchema};
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::scope::job_scope::JobScope;
    use crate::scope::selection::Selection;
    use crate::stream::binlog_position::BinlogPosition;
    use crate::stream::catalog::Catalog;
    use crate::stream::item::{Chunk, CopyPlan, TxnPart};
    use crate::stream::log_details::{LogDetails, RowLocation};
    use crate::stream::origin::Origin;
    use crate::stream::position::Position;
    use crate::stream::resync_step::{ComparedChunk, ResyncStep, RowHash, StepContent};
    use crate::stream::schema_change::{Ddl, DdlKind, DdlStep, Replacement};
    use crate::stream::scope_change::ScopeChange;
    use crate::stream::transaction_set::{SourceId, TransactionId, TransactionSet};
    use crate::wire::frame::DATA_BYTES_MAX;
    use crate::wire::weight::{change_bytes, item_bytes};

    fn row() -> impl Strategy<Value = Row> {
        vec(any::<u8>(), 0..40).prop_map(|bytes| Row(bytes.into()))
    }

    fn schema_id() -> impl Strategy<Value = SchemaId> {
        any::<u32>().prop_map(SchemaId)
    }

    fn plan() -> impl Strategy<Value = CopyPlan> {
        (schema_id(), any::<Option<u64>>()).prop_map(|(table, rows_estimate)| CopyPlan { table, rows_estimate })
    }

    fn change() -> impl Strategy<Value = Change> {
        let cascading = (0..3_u8, schema_id(), row(), row(), image(), proptest::option::of(image()));
        prop_oneof![
            cascading.prop_map(
                |(kind, table, row, other, image, after)| Change::Cascade(Box::new(match kind {
                    0 => Change::Delete { table, before: row },
                    1 => Change::Update {
                        table,
                        before: row,
                        after: other
                    },
                    _ => Change::Partial {
                        table,
                        before: image,
                        after
                    },
                }))
            ),
            (schema_id(), row()).prop_map(|(table, after)| Change::Insert { table, after }),
            (schema_id(), row(), row()).prop_map(|(table, before, after)| Change::Update { table, before, after }),
            (schema_id(), row()).prop_map(|(table, before)| Change::Delete { table, before }),
            (schema_id(), image(), proptest::option::of(image())).prop_map(|(table, before, after)| Change::Partial {
                table,
                before,
                after
            }),
        ]
    }

    fn image() -> impl Strategy<Value = PartialRow> {
        (row(), vec(any::<u8>(), 0..5)).prop_map(|(row, present)| PartialRow {
            row,
            present: present.into(),
        })
    }

    fn position() -> impl Strategy<Value = BinlogPosition> {
        ("[a-z.0-9]{0,20}", any::<u64>()).prop_map(|(file, offset)| BinlogPosition { file, offset })
    }

    fn txn() -> impl Strategy<Value = Item> {
        let gtid = || {
            (any::<[u8; 16]>(), "[a-z]{0,8}", 1..i64::MAX as u64).prop_map(|(uuid, tag, number)| TransactionId {
                source: SourceId::Server { uuid, tag },
                number,
                padding: (0, 0),
            })
        };
        let gtids = (gtid(), proptest::option::of(gtid()));
        let origin = prop_oneof![
            Just(Origin::default()),
            Just(Origin::default().through("11111111-1111-1111-1111-111111111111"))
        ];
        (
            gtids,
            any::<bool>(),
            any::<bool>(),
            any::<u64>(),
            position(),
            vec(change(), 0..6),
            origin,
        )
            .prop_map(
                |((gtid, prepared), is_first, is_last, commit_us, position, changes, origin)| {
                    let query: std::sync::Arc<str> = position.file.as_str().into();
                    let place = |row| RowLocation {
                        offset: commit_us,
                        row,
                        query: (row > 1).then(|| query.clone()),
                    };
                    let details = LogDetails {
                        xid: Some(commit_us),
                        places: (0..).take(changes.len()).map(place).collect(),
                        ..LogDetails::default()
                    };
                    Item::Txn(TxnPart {
                        details: (origin.is_local() && !is_first && is_last).then(|| details.into()),
                        gtid,
                        is_first,
                        is_last,
                        commit_us,
                        position,
                        changes,
                        acknowledged: prepared
                            .as_ref()
                            .filter(|_| is_first)
                            .and_then(|gtid| TransactionSet::parse(&gtid.to_string()).ok())
                            .map(Into::into),
                        prepared,
                        origin,
                    })
                },
            )
    }

    fn chunk() -> impl Strategy<Value = Item> {
        let key = || proptest::option::of(vec(vec(any::<u8>(), 0..9), 0..3).prop_map(Key));
        (schema_id(), key(), key(), vec(row(), 0..6), any::<bool>()).prop_map(|(table, low, high, rows, is_last)| {
            Item::Chunk(Chunk {
                table,
                low,
                high,
                rows,
                is_last,
            })
        })
    }

    fn table() -> SourceTable {
        let kind = ColumnKind::BIGINT_UNSIGNED;
        SourceTable::from(TableSchema {
            has_secondary_unique: true,
            definition: peer_schema::fixtures::parsed("CREATE TABLE `t` (`é` int)"),
            ..TableSchema::new(TableName::new("shop", "o`\"rders"), vec![Column::new("id", kind)], 1)
        })
    }

    fn ddl(statement: Vec<u8>) -> Item {
        let by = Replacement {
            table: table(),
            since: set("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-9"),
            rows_estimate: None,
        };
        Item::Ddl(Box::new(Ddl {
            author: None,
            resolution: None,
            origin: Origin::default(),
            gtid: "3e11fa47-71ca-11e1-9e33-c80aa9429562:tag:7".parse().expect("a gtid"),
            commit_us: 5,
            position: BinlogPosition::default(),
            statement,
            session: DdlSession {
                default_schema: "schöp".into(),
                sql_mode: u64::MAX,
                ..DdlSession::default()
            },
            kind: DdlKind::Truncate,
            steps: vec![DdlStep::Replace {
                table: table().name.clone(),
                by: Some(Box::new(by)),
            }],
            executed_text: None,
            schema_collation: Some("latin1_bin".into()),
            has_unlogged_cascades: true,
            ghost_rows: Some(7),
            intent: Default::default(),
        }))
    }

    fn scope(leaving: Vec<String>) -> Item {
        let by = Replacement {
            table: table(),
            since: set("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-9"),
            rows_estimate: Some(7),
        };
        Item::Scope(Box::new(ScopeChange {
            restart: None,
            scope: JobScope::new(
                vec![table().name.clone()],
                Selection::default(),
                [("shop.o".to_owned(), 3)].into(),
            ),
            leaving: leaving.into_iter().map(|table| TableName::new("shop", table)).collect(),
            copied: vec![by],
            collations: [("schöp".to_owned(), "latin1_bin".to_owned())].into(),
        }))
    }

    fn item() -> impl Strategy<Value = Item> {
        prop_oneof![
            4 => txn(),
            2 => chunk(),
            1 => schema_id().prop_map(|id| Item::Table { id, table: table() }),
            1 => schema_id().prop_map(|table| Item::Reset { table }),
            1 => vec(any::<u8>(), 0..40).prop_map(ddl),
            1 => vec("[a-z]{1,9}", 0..4).prop_map(scope),
            1 => (1..1000_u64, vec(plan(), 0..4)).prop_map(|(last, copy)| Item::Start {
                executed: set(&format!("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-{last}")).into(),
                fingerprint: format!("3e11fa47-71ca-11e1-9e33-c80aa9429562:{last}@7").parse().unwrap(),
                source_uuid: "3e11fa47-71ca-11e1-9e33-c80aa9429562".into(),
                copy, catalog: Catalog::new([("schöp".to_owned(), "latin1_bin".to_owned())].into()),
            }),
        ]
    }

    fn set(text: &str) -> TransactionSet {
        TransactionSet::parse(text).expect("a valid set")
    }

    fn encoded(items: &[Item], compression: Compression) -> Bytes {
        encode_batch(items, compression, &mut BatchEncoder::default()).expect("small")
    }

    fn small_txn() -> Item {
        let gtid = "07070707-0707-0707-0707-070707070707:9".parse().expect("a gtid");
        let insert = Change::Insert {
            table: SchemaId(3),
            after: Row(Bytes::from_static(b"row")),
        };
        Item::Txn(TxnPart {
            commit_us: 5,
            position: BinlogPosition {
                file: "b.1".into(),
                offset: 4,
            },
            ..TxnPart::whole(gtid, vec![insert])
        })
    }

    #[test]
    fn batch_matches_golden_bytes() {
        let mut expected = vec![0, 1, 1, 1, 2, 0];
        expected.extend([7; 16]);
        expected.extend([0, 9, 0, 0, 1, 1, 5, 3, b'b', b'.', b'1', 4, 1, 0, 3, 3]);
        expected.extend(b"row");
        expected.extend([0; 4]);
        assert_eq!(encoded(&[small_txn()], Compression::Lz4), expected);
    }

    #[test]
    fn start_matches_golden_bytes() {
        let plan = |table, rows_estimate| CopyPlan {
            table: SchemaId(table),
            rows_estimate,
        };
        let start = Item::Start {
            executed: Position::default(),
            fingerprint: Default::default(),
            source_uuid: "u".into(),
            copy: vec![plan(3, Some(200)), plan(4, None)],
            catalog: Catalog::default(),
        };
        let mut expected = vec![0, 1, 1, 1, 0, 0, 0, 1, b'u', 2, 3, 1, 200, 4, 0, 57];
        expected.extend(br#"{"collations":{},"ghosts":[],"skipped":[],"abandoned":[]}"#);
        assert_eq!(encoded(&[start], Compression::Lz4), expected);
    }

    /// One change of each kind, with and without a cascade.
    fn every_change() -> Vec<Change> {
        let table = SchemaId(3);
        let row = Row(Bytes::from_static(b"row"));
        let image = PartialRow {
            row: row.clone(),
            present: Bytes::from_static(&[5]),
        };
        let update = Change::Update {
            table,
            before: Row(Bytes::from_static(b"old row")),
            after: row.clone(),
        };
        let partial = Change::Partial {
            table,
            before: image.clone(),
            after: Some(image),
        };
        let before = row.clone();
        let mut changes = vec![update, partial, Change::Delete { table, before }];
        let cascades: Vec<_> = changes.iter().cloned().map(Box::new).map(Change::Cascade).collect();
        changes.extend(cascades);
        changes.push(Change::Insert { table, after: row });
        // A new variant fails to compile here. It needs a case above, and one in the decoder of `peer_schema::encoding`.
        let (Change::Insert { .. } | Change::Update { .. } | Change::Delete { .. } | Change::Partial { .. } | Change::Cascade(_)) =
            changes[0];
        changes
    }

    fn resync(buckets: u32, content: StepContent) -> Item {
        let chunk = ComparedChunk {
            table: SchemaId(3),
            id: 1,
            salt: 2,
            low: None,
            high: Some(Key(vec![vec![9]])),
            buckets,
        };
        Item::Resync(Box::new(ResyncStep {
            chunk,
            acknowledged: Some(set("0-1-7")),
            content,
        }))
    }

    /// One item of each kind, except `Start`.
    fn every_item() -> Vec<Item> {
        let id = SchemaId(3);
        let uuid = "3e11fa47-71ca-11e1-9e33-c80aa9429562";
        let gtid = |text: &str| text.parse::<TransactionId>().expect(text);
        let txn = || TxnPart::whole(gtid(&format!("{uuid}:tag:9")), every_change());
        let of_mariadb = TxnPart::whole(gtid("0-1-9"), every_change().split_off(6));
        let mut parts = [txn(), txn(), txn(), txn(), of_mariadb];
        parts[1].prepared = Some(gtid(&format!("{uuid}:8")));
        parts[2].origin = Origin::default().through(uuid);
        parts[3].acknowledged = Some(set(&format!("{uuid}:1-7")).into());
        parts[4].details = Some(Box::new(LogDetails {
            xid: Some(7),
            places: vec![RowLocation::default()],
            ..LogDetails::default()
        }));
        let chunk = Chunk {
            table: id,
            low: Some(Key(vec![vec![1]])),
            high: None,
            rows: vec![Row(Bytes::from_static(b"copied"))],
            is_last: true,
        };
        let mut items = vec![Item::Table { id, table: table() }, Item::Chunk(chunk)];
        items.extend([Item::Reset { table: id }, ddl(b"TRUNCATE t".to_vec())]);
        items.push(scope(vec!["gone".into()]));
        items.extend(parts.map(Item::Txn));
        let steps = [
            StepContent::Summary(vec![4, 5]),
            StepContent::Listing {
                differing: vec![2],
                rows: vec![RowHash { identity: 6, digest: 7 }],
            },
            StepContent::Rows {
                rows: vec![Row(Bytes::from_static(b"missing"))],
                compared: 8,
                is_last: true,
            },
        ];
        items.extend(steps.map(|content| resync(2, content)));
        items.push(Item::ReversePosition(set("0-1-7")));
        items
    }

    /// `REFERENCE=write` creates the golden file, but never replaces it (docs/reference/stability.md).
    #[test]
    fn every_kind_of_item_has_its_golden_bytes() {
        let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden/v1/batch.bin");
        let bytes = encoded(&every_item(), Compression::None);
        if std::env::var("REFERENCE").as_deref() == Ok("write") && !path.exists() {
            std::fs::write(&path, &bytes).expect("the golden file is writable");
        }
        let golden = Bytes::from(std::fs::read(&path).expect("the golden file exists"));
        assert_eq!(decode_batch(golden.clone()), Ok(every_item()));
        assert_eq!(bytes, golden);
    }

    #[test]
    fn rows_are_slices_of_the_body() {
        let packed = encoded(&[small_txn()], Compression::None);
        let body = packed.as_ptr_range();
        let items = decode_batch(packed).expect("whole");
        let Item::Txn(part) = &items[0] else { panic!("{items:?}") };
        let Change::Insert { after, .. } = &part.changes[0] else {
            panic!("{part:?}")
        };
        assert!(body.contains(&after.0.as_ptr()));
    }

    fn with_changes(changes: Vec<Change>) -> Item {
        Item::Txn(TxnPart::whole("0-1-9".parse().expect("a gtid"), changes))
    }

    fn insert(row: Bytes) -> Change {
        Change::Insert {
            table: SchemaId(3),
            after: Row(row),
        }
    }

    fn assert_malformed(packed: Bytes, expected: &str) {
        let decoded = decode_batch(packed);
        assert!(
            matches!(&decoded, Err(WireError::Malformed { reason, .. }) if reason.contains(expected)),
            "{expected}: {decoded:?}"
        );
    }

    #[test]
    fn invalid_items_are_rejected() {
        let gtid = TransactionId::new(SourceId::Domain { domain: 0, server_id: 1 }, 0);
        let relayed = TxnPart {
            origin: Origin::default().through("short"),
            ..TxnPart::whole("0-1-9".parse().expect("a gtid"), vec![])
        };
        let mut keyed_by_nothing = table();
        keyed_by_nothing.columns.clear();
        let cases = [
            (Item::Txn(TxnPart::whole(gtid, vec![])), "invalid GTID"),
            (Item::Txn(relayed), "not a list of servers"),
            (resync(0, StepContent::Summary(vec![])), "buckets"),
            (resync(2, StepContent::Summary(vec![1])), "buckets"),
            (
                Item::Table {
                    id: SchemaId(3),
                    table: keyed_by_nothing,
                },
                "out of range",
            ),
        ];
        for (item, expected) in cases {
            assert_malformed(encoded(&[item], Compression::None), expected);
        }
    }

    #[test]
    fn nested_cascades_are_rejected_without_recursion() {
        const CASCADE_TAG: u8 = 4;
        let mut packed = encoded(&[with_changes(vec![insert(Bytes::from_static(b"row"))])], Compression::None).to_vec();
        // The row follows the change's tag, its table and the row's length.
        let change_at = packed.windows(3).position(|bytes| bytes == b"row").expect("the row") - 3;
        packed.splice(change_at..change_at, vec![CASCADE_TAG; 1 << 20]);
        assert_malformed(packed.into(), "a cascade within a cascade");
    }

    /// A row filter can turn a cascading update into an insert.
    #[test]
    fn insert_arrives_without_a_cascade() {
        let plain = insert(Bytes::from_static(b"row"));
        let sent = with_changes(vec![Change::Cascade(Box::new(plain.clone()))]);
        assert_eq!(
            decode_batch(encoded(&[sent], Compression::None)),
            Ok(vec![with_changes(vec![plain])])
        );
    }

    #[test]
    fn statement_is_sent_once_for_all_its_rows() {
        let place = RowLocation {
            query: Some("x".repeat(1000).into()),
            ..RowLocation::default()
        };
        let details = LogDetails {
            places: vec![place; 100],
            ..LogDetails::default()
        };
        assert!(codec::encode(&details).len() < 2000);
    }

    #[test]
    fn largest_row_and_densest_transaction_part_fit_the_memory_limit() {
        let tiny = insert(Bytes::from_static(&[0]));
        let changes_max = DATA_BYTES_MAX / 4 / change_bytes(&tiny);
        let huge = insert(vec![0; 65 << 20].into());
        let items = [with_changes(vec![tiny; changes_max]), with_changes(vec![huge])];
        assert!(decode_batch(encoded(&items, Compression::None)).is_ok_and(|decoded| decoded == items));
    }

    proptest! {
        #[test]
        fn every_item_round_trips(items in vec(item(), 0..12), lz4: bool) {
            let packed = encoded(&items, if lz4 { Compression::Lz4 } else { Compression::None });
            prop_assert_eq!(decode_batch(packed), Ok(items));
        }

        #[test]
        fn weight_bounds_encoded_size(item in item()) {
            let bytes = encoded(std::slice::from_ref(&item), Compression::None).len();
            prop_assert!(bytes <= item_bytes(&item) + 8, "{} over {}", bytes, item_bytes(&item));
        }

        #[test]
        fn corrupt_batch_never_panics(items in vec(item(), 0..4), at: prop::sample::Index, bit in 0..8_u8, lz4: bool) {
            let packed = encoded(&items, if lz4 { Compression::Lz4 } else { Compression::None });
            let mut damaged = packed.to_vec();
            let at = at.index(damaged.len());
            damaged[at] ^= 1 << bit;
            let _ = decode_batch(damaged.into());
            prop_assert!(decode_batch(packed.slice(..at)).is_err() || at >= packed.len());
        }

        #[test]
        fn random_bytes_never_panic(mut bytes: Vec<u8>) {
            let _ = decode_batch(bytes.clone().into());
            bytes.splice(0..0, [0, 1, 1]);
            let _ = decode_batch(bytes.into());
        }
    }
}
