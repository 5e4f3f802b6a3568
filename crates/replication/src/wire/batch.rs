//! Encodes items of the change sequence as batches. Each batch is the body of one data frame.
//!
//! `actors::source::sender` encodes batches, and `actors::sink::receiver` decodes them. Before compression, a batch is a bincode
//! header (the items without their rows, with table definitions as JSON text) followed by the raw bytes of all rows in order.
//! `compress` then packs the whole batch. On receipt, `frame` has already checked the length and checksum; this module unpacks
//! and decodes within limits, and checks that every byte was consumed. Rows are slices of the unpacked body. This module does not
//! split items: the sender limits batches using `item_bytes`.

use bincode::{Decode, Encode};
use bytes::Bytes;
use peer_schema::row::image::PartialRow;
use peer_schema::row::{Change, Key, Row};
use peer_schema::table::SchemaId;

use crate::job::spec::Compression;
use crate::stream::item::{Chunk, CopyPlan, Item, TxnPart};
use crate::stream::origin::Origin;
use crate::stream::resync_step::StepContent;
use crate::stream::schema_change::Ddl;
use crate::stream::transaction_set::{PositionError, TransactionSet};
use crate::wire::codec;
use crate::wire::compress::{Compressor, unpack};
use crate::wire::error::WireError;
use crate::wire::json::{catalog_json, ddl_json, scope_json};
use crate::wire::resync_head::ResyncHead;
use crate::wire::txn_head::{ChangeHead, DetailsHead, GtidHead, ImageHead, TxnHead};

/// Maximum uncompressed size of a batch, which must hold an UPDATE of the largest supported row. It bounds the memory that one
/// peer can make another allocate. The value is an estimate: four times the default `max_allowed_packet` of 64 MiB, which leaves
/// room for the before and after images of a row of that size.
pub const BATCH_BYTES_MAX: usize = 256 * 1024 * 1024;

/// An item without its rows. New variants must be appended, because variants are numbered by position on the wire.
#[derive(Debug, Encode, Decode)]
enum Head {
    Start {
        executed: String,
        fingerprint: String,
        source_uuid: String,
        copy: Vec<PlanHead>,
        catalog: String,
    },
    Table {
        id: u32,
        json: String,
    },
    Txn(TxnHead),
    Chunk(ChunkHead),
    Reset {
        table: u32,
    },
    Ddl {
        json: String,
        statement: Vec<u8>,
    },
    /// A transaction that commits or rolls back a prepared XA transaction.
    XaEnd(TxnHead, GtidHead),
    Scope {
        json: String,
    },
    /// Like `Txn` or `XaEnd`, plus the servers that the transaction passed through before it reached the source. Sent only to
    /// sinks that declare support for this variant.
    Relayed(TxnHead, Option<GtidHead>, String),
    /// Like `Relayed`, plus the set of the target's transactions that the source had already received.
    Paired(TxnHead, Option<GtidHead>, String, String),
    /// Like `Txn` or `XaEnd`, plus the binlog position of each change. Sent only to Kafka sinks, which do not need origins.
    Detailed(TxnHead, Option<GtidHead>, DetailsHead),
    Resync(ResyncHead),
    ReversePosition(String),
}

#[derive(Debug, Encode, Decode)]
struct PlanHead {
    table: u32,
    rows_estimate: Option<u64>,
}

#[derive(Debug, Encode, Decode)]
struct ChunkHead {
    table: u32,
    low: Option<Vec<Vec<u8>>>,
    high: Option<Vec<Vec<u8>>>,
    is_last: bool,
    /// Lengths of the rows.
    rows: Vec<u32>,
}

/// State that a link reuses across batches: the compressor's hash table and the uncompressed buffer.
#[derive(Default)]
pub struct BatchEncoder {
    compressor: Compressor,
    plain: Vec<u8>,
}

impl BatchEncoder {
    /// Returns the size of the last batch before compression, in bytes.
    pub fn raw_bytes(&self) -> usize {
        self.plain.len()
    }
}

/// Encodes items and compresses them according to `compression`. The result fits in a data frame if the sum of the items'
/// `item_bytes` does. A longer result is split by `pieces`.
///
/// # Errors
/// [`WireError::TooLong`] if the items exceed [`BATCH_BYTES_MAX`] before compression, since the receiver would reject them.
pub fn encode_batch(items: &[Item], compression: Compression, encoder: &mut BatchEncoder) -> Result<Bytes, WireError> {
    let heads: Vec<Head> = items.iter().map(head_of).collect();
    encoder.plain = codec::encode(&heads);
    for item in items {
        each_row(item, |row| encoder.plain.extend_from_slice(&row.0));
    }
    // Reserve one byte for the codec byte that `compress` puts before the body.
    WireError::check_length("a batch", encoder.plain.len(), BATCH_BYTES_MAX - 1)?;
    Ok(encoder.compressor.pack(&encoder.plain, compression))
}

/// Decodes the output of [`encode_batch`].
///
/// # Errors
/// Any [`WireError`]. Damaged or hostile input never causes a panic, or an allocation above the limits in `wire`.
pub fn decode_batch(packed: Bytes) -> Result<Vec<Item>, WireError> {
    let plain = unpack(packed)?;
    let (heads, consumed) = codec::decode_front::<Vec<Head>>(&plain, BATCH_BYTES_MAX)?;
    let mut body = Body {
        bytes: plain,
        at: consumed,
    };
    let items = heads
        .into_iter()
        .map(|head| item_of(head, &mut body))
        .collect::<Result<Vec<_>, _>>()?;
    if body.at != body.bytes.len() {
        return Err(WireError::Trailing {
            what: "a batch",
            consumed: body.at,
            found: body.bytes.len(),
        });
    }
    Ok(items)
}

fn head_of(item: &Item) -> Head {
    match item {
        Item::Start {
            executed,
            fingerprint,
            source_uuid,
            copy,
            catalog,
        } => Head::Start {
            catalog: catalog_json(catalog),
            executed: executed.to_string(),
            fingerprint: fingerprint.to_string(),
            source_uuid: source_uuid.clone(),
            copy: copy.iter().map(plan_head_of).collect(),
        },
        Item::Table { id, table } => Head::Table {
            id: id.0,
            json: serde_json::to_string(table).expect("a definition has only text and number keys"),
        },
        Item::Txn(part) => {
            let head = TxnHead::new(part, part.changes.iter().map(change_head_of).collect());
            let prepared = part.prepared.as_ref().map(GtidHead::new);
            if let Some(details) = &part.details {
                return Head::Detailed(head, prepared, DetailsHead::new(details));
            }
            match (prepared, &part.acknowledged) {
                (prepared, Some(acknowledged)) => Head::Paired(head, prepared, part.origin.to_string(), acknowledged.to_string()),
                (prepared, None) if !part.origin.is_local() => Head::Relayed(head, prepared, part.origin.to_string()),
                (None, None) => Head::Txn(head),
                (Some(prepared), None) => Head::XaEnd(head, prepared),
            }
        }
        Item::Chunk(chunk) => Head::Chunk(ChunkHead {
            table: chunk.table.0,
            low: chunk.low.as_ref().map(|key| key.0.clone()),
            high: chunk.high.as_ref().map(|key| key.0.clone()),
            is_last: chunk.is_last,
            rows: chunk.rows.iter().map(row_length).collect(),
        }),
        Item::Resync(step) => Head::Resync(ResyncHead::new(step, row_length)),
        Item::Reset { table } => Head::Reset { table: table.0 },
        Item::Ddl(ddl) => Head::Ddl {
            json: ddl_json(ddl),
            statement: ddl.statement.clone(),
        },
        Item::Scope(change) => Head::Scope {
            json: scope_json(change),
        },
        Item::ReversePosition(applied) => Head::ReversePosition(applied.to_string()),
    }
}

fn plan_head_of(plan: &CopyPlan) -> PlanHead {
    PlanHead {
        table: plan.table.0,
        rows_estimate: plan.rows_estimate,
    }
}

fn change_head_of(change: &Change) -> ChangeHead {
    match change {
        Change::Insert { table, after } => ChangeHead::Insert {
            table: table.0,
            after: row_length(after),
        },
        Change::Update { table, before, after } => ChangeHead::Update {
            table: table.0,
            before: row_length(before),
            after: row_length(after),
        },
        Change::Delete { table, before } => ChangeHead::Delete {
            table: table.0,
            before: row_length(before),
        },
        Change::Partial { table, before, after } => ChangeHead::Partial {
            table: table.0,
            before: image_head_of(before),
            after: after.as_ref().map(image_head_of),
        },
        Change::Cascade(change) => match change_head_of(change) {
            ChangeHead::Delete { table, before } => ChangeHead::CascadeDelete { table, before },
            ChangeHead::Update { table, before, after } => ChangeHead::CascadeUpdate { table, before, after },
            ChangeHead::Partial { table, before, after } => ChangeHead::CascadePartial { table, before, after },
            // Inserts never cascade.
            other => other,
        },
    }
}

fn image_head_of(image: &PartialRow) -> ImageHead {
    ImageHead {
        present: image.present.to_vec(),
        row: row_length(&image.row),
    }
}

/// No row can exceed 4 GiB. If one did, the batch would be rejected as too long before this length is used.
fn row_length(row: &Row) -> u32 {
    u32::try_from(row.0.len()).unwrap_or(u32::MAX)
}

fn each_row(item: &Item, take: impl FnMut(&Row)) {
    match item {
        Item::Txn(part) => part.changes.iter().flat_map(Change::rows).for_each(take),
        Item::Chunk(chunk) => chunk.rows.iter().for_each(take),
        Item::Resync(step) => {
            if let StepContent::Rows { rows, .. } = &step.content {
                rows.iter().for_each(take);
            }
        }
        Item::Start { .. }
        | Item::Table { .. }
        | Item::Reset { .. }
        | Item::Ddl(_)
        | Item::Scope(_)
        | Item::ReversePosition(_) => {}
    }
}

/// The raw rows after the header, consumed from the front.
struct Body {
    bytes: Bytes,
    at: usize,
}

impl Body {
    fn row(&mut self, length: u32) -> Result<Row, WireError> {
        let left = self.bytes.len() - self.at;
        let length = length as usize;
        if length > left {
            return Err(WireError::truncated("the rows of a batch", left, length));
        }
        let row = self.bytes.slice(self.at..self.at + length);
        self.at += length;
        Ok(Row(row))
    }
}

fn item_of(head: Head, body: &mut Body) -> Result<Item, WireError> {
    Ok(match head {
        Head::Start {
            executed,
            fingerprint,
            source_uuid,
            copy,
            catalog,
        } => Item::Start {
            fingerprint: fingerprint
                .parse()
                .map_err(|error: PositionError| WireError::malformed("a fingerprint", error))?,
            catalog: serde_json::from_str(&catalog).map_err(|error| WireError::malformed("a catalog", error))?,
            executed: TransactionSet::parse(&executed)
                .map_err(|error| WireError::malformed("a GTID set", error))?
                .into(),
            source_uuid,
            copy: copy.into_iter().map(plan_of).collect(),
        },
        Head::Table { id, json } => Item::Table {
            id: SchemaId(id),
            table: serde_json::from_str(&json).map_err(|error| WireError::malformed("a table", error))?,
        },
        Head::Txn(head) => Item::Txn(txn_of(head, None, body)?),
        Head::XaEnd(head, prepared) => Item::Txn(txn_of(head, Some(prepared), body)?),
        Head::Relayed(head, prepared, origin) => Item::Txn(TxnPart {
            origin: origin_of(&origin)?,
            ..txn_of(head, prepared, body)?
        }),
        Head::Paired(head, prepared, origin, acknowledged) => Item::Txn(TxnPart {
            origin: origin_of(&origin)?,
            acknowledged: Some(
                TransactionSet::parse(&acknowledged)
                    .map_err(|error| WireError::malformed("the acknowledged transactions", error))?
                    .into(),
            ),
            ..txn_of(head, prepared, body)?
        }),
        Head::Detailed(head, prepared, details) => Item::Txn(TxnPart {
            details: Some(Box::new(details.into_details())),
            ..txn_of(head, prepared, body)?
        }),
        Head::Chunk(head) => Item::Chunk(Chunk {
            table: SchemaId(head.table),
            low: head.low.map(Key),
            high: head.high.map(Key),
            rows: head
                .rows
                .into_iter()
                .map(|length| body.row(length))
                .collect::<Result<_, _>>()?,
            is_last: head.is_last,
        }),
        Head::Resync(head) => Item::Resync(Box::new(head.into_step(|length| body.row(length))?)),
        Head::ReversePosition(text) => {
            Item::ReversePosition(TransactionSet::parse(&text).map_err(|error| WireError::malformed("a GTID set", error))?)
        }
        Head::Reset { table } => Item::Reset { table: SchemaId(table) },
        Head::Ddl { json, statement } => Item::Ddl(Box::new(Ddl {
            statement,
            ..serde_json::from_str(&json).map_err(|error| WireError::malformed("a schema change", error))?
        })),
        Head::Scope { json } => {
            Item::Scope(serde_json::from_str(&json).map_err(|error| WireError::malformed("a change to the job's tables", error))?)
        }
    })
}

fn plan_of(head: PlanHead) -> CopyPlan {
    CopyPlan {
        table: SchemaId(head.table),
        rows_estimate: head.rows_estimate,
    }
}

fn origin_of(text: &str) -> Result<Origin, WireError> {
    Origin::parse(text).ok_or_else(|| WireError::malformed("the origin of a transaction", "not a list of servers"))
}

fn txn_of(mut head: TxnHead, prepared: Option<GtidHead>, body: &mut Body) -> Result<TxnPart, WireError> {
    let changes = std::mem::take(&mut head.changes).into_iter();
    let changes = changes.map(|change| change_of(change, body)).collect::<Result<_, _>>()?;
    let part = prepared
        .map(GtidHead::into_gtid)
        .transpose()
        .and_then(|prepared| head.into_part(changes, prepared));
    part.map_err(|error| WireError::malformed("a GTID", error))
}

fn change_of(head: ChangeHead, body: &mut Body) -> Result<Change, WireError> {
    Ok(match head {
        ChangeHead::Insert { table, after } => Change::Insert {
            table: SchemaId(table),
            after: body.row(after)?,
        },
        ChangeHead::Update { table, before, after } => Change::Update {
            table: SchemaId(table),
            before: body.row(before)?,
            after: body.row(after)?,
        },
        ChangeHead::Delete { table, before } => Change::Delete {
            table: SchemaId(table),
            before: body.row(before)?,
        },
        ChangeHead::Partial { table, before, after } => Change::Partial {
            table: SchemaId(table),
            before: image_of(before, body)?,
            after: after.map(|after| image_of(after, body)).transpose()?,
        },
        ChangeHead::CascadeDelete { table, before } => cascade_of(ChangeHead::Delete { table, before }, body)?,
        ChangeHead::CascadeUpdate { table, before, after } => cascade_of(ChangeHead::Update { table, before, after }, body)?,
        ChangeHead::CascadePartial { table, before, after } => cascade_of(ChangeHead::Partial { table, before, after }, body)?,
    })
}

fn cascade_of(head: ChangeHead, body: &mut Body) -> Result<Change, WireError> {
    Ok(Change::Cascade(Box::new(change_of(head, body)?)))
}

fn image_of(head: ImageHead, body: &mut Body) -> Result<PartialRow, WireError> {
    Ok(PartialRow {
        row: body.row(head.row)?,
        present: head.present.into(),
    })
}

#[cfg(test)]
mod tests {
    use peer_schema::definition::DdlSession;
    use peer_schema::sql::name::TableName;
    use peer_schema::table::{Column, ColumnKind, TableSchema};
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::scope::job_scope::JobScope;
    use crate::scope::selection::Selection;
    use crate::stream::binlog_position::BinlogPosition;
    use crate::stream::catalog::Catalog;
    use crate::stream::log_details::{LogDetails, RowLocation};
    use crate::stream::position::Position;
    use crate::stream::schema_change::{DdlKind, DdlStep, Replacement};
    use crate::stream::scope_change::ScopeChange;
    use crate::stream::transaction_set::{SourceId, TransactionId};
    use crate::wire::weight::item_bytes;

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

    fn table() -> TableSchema {
        let kind = ColumnKind::BIGINT_UNSIGNED;
        TableSchema {
            has_secondary_unique: true,
            definition: peer_schema::fixtures::parsed("CREATE TABLE `t` (`é` int)"),
            ..TableSchema::new(TableName::new("shop", "o`\"rders"), vec![Column::new("id", kind)], 1)
        }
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
                table: table().name,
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
            scope: JobScope::new(vec![table().name], Selection::default(), [("shop.o".to_owned(), 3)].into()),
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
        let expected = [0, 1, 1, 1, 0, 0, 0, 1, b'u', 2, 3, 1, 200, 4, 0, 2, b'{', b'}'];
        assert_eq!(encoded(&[start], Compression::Lz4), expected.as_slice());
    }

    /// One change for each variant of `ChangeHead`.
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
        changes
    }

    /// One item for each variant of `Head`, except `Start`.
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
        items
    }

    /// `REFERENCE=write` creates the golden file, but never replaces it (docs/reference/stability.md).
    #[test]
    fn every_kind_of_item_has_its_golden_bytes() {
        let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden/v5/batch.bin");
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
        let end = packed.as_ptr_range().end;
        let items = decode_batch(packed).expect("whole");
        let Item::Txn(part) = &items[0] else { panic!("{items:?}") };
        let Change::Insert { after, .. } = &part.changes[0] else {
            panic!("{part:?}")
        };
        assert_eq!(after.0.as_ptr_range().end, end);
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
