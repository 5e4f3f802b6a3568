//! What is measured: the work a peer does for each row, one operation per stage.

use std::hint::black_box;
use std::sync::Arc;

use peer_kafka::format::{Encoder, RecordSource};
use peer_mysql::sink::rows::{RowEvents, STATEMENT_ROWS_MAX, StatementLimits, TableSql};
use peer_mysql::source::binlog::{OfflineReader, Scope};
use peer_replication::apply::{Group, GroupLimits, GroupTable, Grouper, RowCheck};
use peer_replication::job::Compression;
use peer_replication::job::kafka::RecordSpec;
use peer_replication::stream::{Item, ReaderEvent, TransactionSet, TxnPart};
use peer_replication::wire::compress::{Compressor, unpack};
use peer_replication::wire::{BatchEncoder, decode_batch, encode_batch};
use peer_schema::filter::RowFilter;
use peer_schema::row::{MinimalImages, Row, RowLayout};
use peer_schema::table::{SchemaId, SourceTable};

use crate::rows;

/// As an apply session has it with a packet of 4 MiB or more.
const LIMITS: StatementLimits = StatementLimits {
    rows: STATEMENT_ROWS_MAX,
    bytes: 1 << 20,
};

/// One stage.
pub struct Operation {
    /// What it does; the baseline has it under this name.
    pub name: &'static str,
    /// What the figures are divided by.
    pub count: u64,
    /// Does it `count` times.
    pub run: Box<dyn FnMut()>,
}

fn operation(name: &'static str, count: u64, run: impl FnMut() + 'static) -> Operation {
    let run = Box::new(run);
    Operation { name, count, run }
}

/// All of them, over this many transactions, in the order in which a row meets them.
pub fn all(transactions: u64) -> Vec<Operation> {
    let table = rows::table();
    let layout = RowLayout::new(&table);
    let items = rows::items(&layout, transactions);
    let count = transactions * rows::ROWS;
    let mut all = source_operations(&table, &items, count);
    all.extend(wire_operations(&items, count));
    all.extend(target_operations(&table, &items, count));
    all.push(kafka_operation(&table, &items, count));
    all.extend(gtid_operations(transactions));
    all
}

fn source_operations(table: &SourceTable, items: &[Item], count: u64) -> Vec<Operation> {
    let layout = RowLayout::new(table);
    let one = rows::row(&layout, 42, "one");
    let packets = rows::packets(items);
    let mut other = table.clone();
    other.name.table = "others".into();
    let reader = |table: &SourceTable| {
        let mut reader = OfflineReader::new(Scope::new(vec![(SchemaId(0), table.clone())]));
        reader.push(&rows::first_packet(), drop).expect("it begins a dump");
        reader
    };
    let decode = |name, table: &SourceTable, expected: u64| {
        let (mut reader, packets) = (reader(table), packets.clone());
        operation(name, count, move || {
            let mut found = 0;
            let count_rows = |event: ReaderEvent| {
                if let ReaderEvent::Changes { changes, .. } = black_box(event) {
                    found += changes.len() as u64;
                }
            };
            reader.push(black_box(&packets), count_rows).expect("a dump");
            assert_eq!(found, expected, "updates that were read");
        })
    };
    let filter = RowFilter::new("c1 > 100 AND c3 IN (7, 265) AND c9 IS NOT NULL", table).expect("it is understood");
    let (filtered, split) = (one.clone(), one);
    vec![
        decode("decode an update", table, count),
        decode("skip an update of another table", &other, 0),
        operation("decide a row by its filter", count, move || {
            for _ in 0..count {
                let decided = filter.evaluate(black_box(&filtered)).expect("a row of the table");
                assert_eq!(decided, Some(true));
            }
        }),
        operation("split a row into its values", count, move || {
            let mut values = Vec::new();
            for _ in 0..count {
                layout.split(black_box(&split.0), &mut values).expect("a row of the table");
                black_box(&values);
            }
        }),
    ]
}

fn wire_operations(items: &[Item], count: u64) -> Vec<Operation> {
    let mut encoder = BatchEncoder::default();
    let plain = encode_batch(items, Compression::None, &mut encoder).expect("it is not too long");
    // Without the byte that says how it is packed.
    let body = plain.slice(1..);
    let mut compressor = Compressor::default();
    let packed = compressor.pack(&body, Compression::Lz4);
    assert!(packed.len() < body.len() / 2, "{} of {} bytes", packed.len(), body.len());
    let items = items.to_vec();
    vec![
        operation("encode an update in a batch", count, move || {
            drop(black_box(
                encode_batch(&items, Compression::None, &mut encoder).expect("as before"),
            ));
        }),
        operation("decode an update of a batch", count, move || {
            drop(black_box(decode_batch(plain.clone()).expect("it was encoded")));
        }),
        operation("pack an update with LZ4", count, move || {
            drop(black_box(compressor.pack(&body, Compression::Lz4)));
        }),
        operation("unpack an update with LZ4", count, move || {
            drop(black_box(unpack(packed.clone()).expect("it was packed")));
        }),
    ]
}

fn parts(items: &[Item]) -> impl Iterator<Item = &TxnPart> {
    items.iter().filter_map(|item| match item {
        Item::Txn(part) => Some(part),
        _ => None,
    })
}

fn group(table: &SourceTable, items: &[Item]) -> Group {
    let mut grouper = Grouper::new(GroupLimits {
        transactions: u64::MAX,
        bytes: u64::MAX,
    });
    grouper.set_table(SchemaId(0), table.on_target());
    grouper.set_folded(&[SchemaId(0)]);
    for part in parts(items) {
        grouper.push(part.clone()).expect("the updates follow each other");
    }
    grouper.take()
}

fn minimal_items(images: &MinimalImages, items: &[Item]) -> Vec<Item> {
    let cut = |item: &Item| {
        let Item::Txn(part) = item else { return item.clone() };
        let mut part = part.clone();
        part.changes
            .iter_mut()
            .for_each(|change| *change = images.minimize(change.clone()).expect("a row of the table"));
        Item::Txn(part)
    };
    items.iter().map(cut).collect()
}

fn target_operations(table: &SourceTable, items: &[Item], count: u64) -> Vec<Operation> {
    let sql = Arc::new(TableSql::new(Arc::new(GroupTable::new(table.on_target()))));
    let effect = group(table, items).tables.remove(0);
    let afters: Vec<Row> = effect.updates.iter().map(|update| update.1.clone()).collect();
    assert_eq!(afters.len() as u64, count);
    let events = RowEvents::new(&sql).expect("its columns go this way");
    let mut inserts = effect.clone();
    (inserts.inserts, inserts.updates) = (afters.clone(), Vec::new());
    let minimal = MinimalImages::new(&table.on_target()).expect("its rows can be cut");
    let cut = minimal_items(&minimal, items);
    let cut_effect = group(table, &cut).tables.remove(0);
    assert_eq!(cut_effect.partials.len() as u64, count);
    let cut_events = RowEvents::new(&sql).expect("its columns go this way");
    let (cut_table, whole) = (table.clone(), items.to_vec());
    let (table, items) = (table.clone(), items.to_vec());
    let insert = Arc::clone(&sql);
    vec![
        operation("fold an update into a group", count, move || {
            black_box(group(&table, &items));
        }),
        operation("write an update as SQL", count, move || {
            drop(black_box(
                sql.effect(&effect, LIMITS, RowCheck::Key).expect("rows of the table"),
            ));
        }),
        operation("write an insert as SQL", count, move || {
            drop(black_box(insert.insert(afters.iter(), LIMITS).expect("rows of the table")));
        }),
        operation("write an insert as a row event", count, move || {
            drop(black_box(events.statements(&inserts, LIMITS).expect("rows of the table")));
        }),
        operation("cut an update to minimal images", count, move || {
            drop(black_box(minimal_items(&minimal, &whole)));
        }),
        operation("fold minimal images into a group", count, move || {
            black_box(group(&cut_table, &cut));
        }),
        operation("write minimal images as a row event", count, move || {
            drop(black_box(
                cut_events.statements(&cut_effect, LIMITS).expect("rows of the table"),
            ));
        }),
    ]
}

fn kafka_operation(table: &SourceTable, items: &[Item], count: u64) -> Operation {
    let mut encoder = Encoder::new(&RecordSpec::new("shop"), &[table.on_target()]).expect("its columns can be written");
    let (items, mut records) = (items.to_vec(), Vec::new());
    operation("write an update as Debezium JSON", count, move || {
        for part in parts(&items) {
            let source = RecordSource {
                gtid: Some(&part.gtid),
                commit_us: 1_709_210_096_789_012,
                now_us: 1_709_210_096_799_012,
                file: "binlog.000001",
                ..RecordSource::default()
            };
            for change in &part.changes {
                encoder.change(change, &source, &mut records).expect("a row of the table");
            }
            encoder.end_transaction(&source, &mut records).expect("no limit is set");
            black_box(&mut records).clear();
        }
    })
}

fn gtid_operations(transactions: u64) -> Vec<Operation> {
    let gtids: Vec<_> = (1..=transactions).map(rows::gtid).collect();
    // Every second one: as many intervals as members.
    let holes: TransactionSet = gtids.iter().step_by(2).fold(TransactionSet::default(), |mut set, gtid| {
        set.add(gtid);
        set
    });
    let (asked, with_holes, merged) = (gtids.clone(), holes.clone(), gtids.clone());
    vec![
        operation("add a GTID to a set", transactions, move || {
            let mut set = TransactionSet::default();
            for gtid in &gtids {
                set.add(black_box(gtid));
            }
            black_box(set);
        }),
        operation("find a GTID in a set with holes", transactions, move || {
            let found = asked.iter().filter(|gtid| with_holes.contains(black_box(gtid))).count();
            assert_eq!(found, asked.len().div_ceil(2));
        }),
        operation("close a hole of a set", transactions / 2, move || {
            let mut set = holes.clone();
            for gtid in merged.iter().skip(1).step_by(2) {
                set.add(black_box(gtid));
            }
            black_box(set);
        }),
    ]
}
