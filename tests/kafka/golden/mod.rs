//! The encoder against what Debezium really wrote for the same SQL (`golden/README.md`).
//!
//! `input` runs the SQL on a server, `file` knows Debezium's records and settings, `comparison` compares byte for byte, and
//! `exceptions` lists what may differ. `end_to_end` asks the same of a whole job.

pub mod comparison;
mod end_to_end;
pub mod exceptions;
pub mod file;
pub mod input;

use std::collections::{BTreeMap, BTreeSet};

use peer_kafka::format::{ChunkPosition, Encoder, FormatError, Record, RecordSource, SchemaEvent};
use peer_replication::job::kafka::{RecordFormat, RecordSpec};
use peer_replication::stream::{DdlKind, TransactionId};
use peer_schema::table::{SchemaId, SourceTable, TargetTable};
use strum::VariantArray;

use comparison::{TextRecord, compare, members};
use file::GoldenFile;
use input::{CopiedTable, Input, Step};

/// Feeds the input that a golden file was made of to encoders, as a sink does.
struct Replay<'a> {
    file: &'a GoldenFile,
    spec: &'a RecordSpec,
    records: Vec<TextRecord>,
}

fn on_target(tables: &[SourceTable]) -> Vec<TargetTable> {
    tables.iter().map(SourceTable::on_target).collect()
}

impl<'a> Replay<'a> {
    fn run(input: &Input, file: &'a GoldenFile, spec: &'a RecordSpec) -> Vec<TextRecord> {
        let mut replay = Self {
            file,
            spec,
            records: Vec::new(),
        };
        replay.copy(&input.copy);
        for (_, step) in input.stream.iter().filter(|(script, _)| file.streams(script)) {
            replay.step(step);
        }
        replay.encode(&[], |encoder, source, out| encoder.heartbeat(source.now_us, out));
        replay.records
    }

    fn copy(&mut self, all: &[CopiedTable]) {
        let mut copied: Vec<_> = all.iter().filter(|(table, _)| self.file.has_table(&table.name)).collect();
        copied.sort_by_cached_key(|(table, _)| self.file.first_row_at(&table.name));
        let tables: Vec<_> = copied.iter().map(|(table, _)| table.clone()).collect();
        let ids: Vec<_> = (0..).map(SchemaId).take(tables.len()).collect();
        let filled: Vec<_> = ids.iter().zip(copied).filter(|(_, (_, rows))| !rows.is_empty()).collect();
        self.encode(&on_target(&tables), |encoder, source, out| {
            encoder.copy_begins(&ids, source, out)?;
            filled.iter().enumerate().try_for_each(|(at, (id, (_, rows)))| {
                let place = ChunkPosition {
                    is_first_of_table: true,
                    is_last_of_table: true,
                    is_first_of_copy: at == 0,
                    is_last_of_copy: at + 1 == filled.len(),
                };
                encoder.chunk(**id, rows, place, source, out)
            })
        });
    }

    fn step(&mut self, step: &Step) {
        let file = self.file;
        match step {
            Step::Transaction { tables, statements } => self.encode(&on_target(tables), |encoder, source, out| {
                for (sql, changes) in statements {
                    let wanted = changes
                        .iter()
                        .filter(|change| file.has_table(&tables[change.table().0 as usize].name));
                    for (change, row) in wanted.zip(0..) {
                        encoder.change(
                            change,
                            &RecordSource {
                                row,
                                query: Some(sql),
                                ..*source
                            },
                            out,
                        )?;
                    }
                }
                encoder.end_transaction(source, out)
            }),
            Step::Ddl { sql, kind, tables } => {
                let shown = |table: &Option<SourceTable>| table.as_ref().map(SourceTable::on_target);
                let tables: Vec<_> = tables.iter().map(|(old, new)| (shown(old), shown(new))).collect();
                let tables: Vec<_> = tables.iter().map(|(old, new)| (old.as_ref(), new.as_ref())).collect();
                self.ddl(&SchemaEvent {
                    sql,
                    database: "g",
                    kind: *kind,
                    tables: &tables,
                });
            }
            Step::Copy(copied) if !file.has_table(&copied.0.name) => {}
            Step::Copy(copied) => self.encode(&[copied.0.on_target()], |encoder, source, out| {
                encoder.chunk(SchemaId(0), &copied.1, ChunkPosition::default(), source, out)
            }),
        }
    }

    fn ddl(&mut self, event: &SchemaEvent<'_>) {
        let tables: Vec<_> = event
            .tables
            .iter()
            .flat_map(|(old, new)| [*old, *new])
            .flatten()
            .cloned()
            .collect();
        if tables.iter().all(|table| self.file.has_table(&table.name)) {
            self.encode(&tables, |encoder, source, out| {
                encoder.schema_change(event, source, out)?;
                match event.kind {
                    DdlKind::Truncate => encoder.truncate(SchemaId(0), source, out),
                    _ => Ok(()),
                }
            });
        }
    }

    fn encode(
        &mut self,
        tables: &[TargetTable],
        feed: impl FnOnce(&mut Encoder, &RecordSource<'_>, &mut Vec<Record>) -> Result<(), FormatError>,
    ) {
        let gtid = TransactionId::parse("11111111-1111-1111-1111-111111111111:7").unwrap();
        let source = RecordSource {
            gtid: Some(&gtid),
            thread: Some(9),
            ..RecordSource::default()
        };
        let (mut encoder, mut out) = (Encoder::new(self.spec, tables).unwrap(), Vec::new());
        feed(&mut encoder, &source, &mut out).unwrap();
        let text = |bytes: bytes::Bytes| String::from_utf8(bytes.into()).unwrap();
        self.records.extend(out.into_iter().map(|record| {
            TextRecord {
                topic: encoder.topics()[record.topic].name.clone(),
                key: record.key.map(text),
                value: record.value.map(text),
                headers: record
                    .headers
                    .into_iter()
                    .map(|(name, value)| (name.into(), text(value)))
                    .collect(),
            }
        }));
    }
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn records_match_debezium_except_for_documented_differences() {
    let (mut table, mut met, mut unexplained) = (String::new(), BTreeSet::new(), Vec::new());
    let input = &Input::record().await;
    for file in GoldenFile::all() {
        let [plain, with_schemas] =
            [false, true].map(|schemas| compare(&file, schemas, &Replay::run(input, &file, &file.spec(schemas)), &[]));
        let listed: Vec<_> = (&plain.listed | &with_schemas.listed).into_iter().collect();
        let names = if listed.is_empty() { "none".into() } else { listed.join(", ") };
        table += &format!(
            "| {} | {} | {} | {} | {names} |\n",
            file.name(),
            plain.records,
            plain.equal,
            with_schemas.equal
        );
        met.extend(listed);
        unexplained.extend([plain.unexplained, with_schemas.unexplained].concat());
    }
    println!("| file | records | equal | equal with schemas | listed differences |\n{table}");
    assert!(
        unexplained.is_empty(),
        "differences that are not listed:\n{}",
        unexplained.join("\n")
    );
    assert_eq!(
        met,
        exceptions::LISTED.iter().map(|(name, _)| *name).collect(),
        "every exception is needed"
    );
    let page = include_str!("../../../docs/reference/kafka-formats.md");
    assert!(page.contains(&table), "docs/reference/kafka-formats.md shows another table");
    assert_eq!(
        met.iter().find(|name| !page.contains(&format!("\n| {name} |"))),
        None,
        "each is explained"
    );
}

/// Returns the first image of each row by table and `id`, without the `id`.
async fn first_images(format: RecordFormat) -> BTreeMap<(String, u32), String> {
    let spec = RecordSpec {
        format,
        ..RecordSpec::new("dbz")
    };
    let records = Replay::run(&Input::record().await, &GoldenFile::read("3.7.1/default"), &spec);
    let image = |record: &TextRecord| {
        let members = members(record.value.as_ref()?);
        let row = members.get("after").or(members.get("data"))?.trim_matches(['[', ']']);
        let (id, rest) = row.strip_prefix("{\"id\":")?.split_once(',')?;
        let table = record.topic.strip_prefix("dbz.g.")?.to_owned();
        Some(((table, id.trim_matches('"').parse().ok()?), format!("{{{rest}")))
    };
    records.iter().rev().filter_map(image).collect()
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn copy_and_stream_encode_a_row_identically() {
    for format in RecordFormat::VARIANTS {
        let word = format.as_str();
        let rows = first_images(*format).await;
        let streamed: Vec<_> = rows.iter().filter(|((_, id), _)| (100..200).contains(id)).collect();
        assert_eq!(streamed.len(), 48, "{word}");
        for ((table, id), row) in streamed {
            assert_eq!(*row, rows[&(table.clone(), id - 100)], "{word}: row {id} of {table}");
        }
    }
}

/// Table, `id`, column, and its value in Canal's and in Maxwell's format. No golden files exist for these two.
const VALUES: &str = r#"ints | 2 | bi_u | "18446744073709551615" | 18446744073709551615
ints | 1 | mi | "-8388608" | -8388608
ints | 3 | i | null | null
bits | 1 | b9 | "256" | 256
nums | 2 | de10_4 | "123.4500" | 123.4500
nums | 1 | f24 | "1.1" | 1.1
nums | 4 | r | "1.0E-7" | 1.0E-7
times | 2 | t | "-838:59:59" | "-838:59:59"
times | 2 | t3 | "-00:00:00.001" | "-00:00:00.001"
times | 1 | dt4 | "2024-02-29 12:34:56.7890" | "2024-02-29 12:34:56.7890"
times | 3 | ts1 | "2038-01-19 03:14:07.9" | "2038-01-19 03:14:07.9"
times | 5 | ts | "0000-00-00 00:00:00" | "0000-00-00 00:00:00"
times | 6 | d | "2024-00-15" | "2024-00-15"
times | 5 | y | "0000" | 0
texts | 1 | v_latin1 | "äöü€" | "äöü€"
choices | 2 | e | "3" | "c"
choices | 5 | e | "0" | null
choices | 2 | s | "5" | ["r","x"]
jsons | 3 | n | "[]" | []
bins | 1 | vb | "\u0000ÿ" | "AP8="
bins | 2 | b4 | "AB\u0000\u0000" | "QUIAAA==""#;

#[tokio::test]
#[ignore = "needs MySQL"]
async fn canal_and_maxwell_encode_every_type() {
    let canal = first_images(RecordFormat::CanalJson).await;
    let maxwell = first_images(RecordFormat::MaxwellJson).await;
    for line in VALUES.lines() {
        let cells: Vec<_> = line.split(" | ").collect();
        let row = (cells[0].to_owned(), cells[1].parse().unwrap());
        assert_eq!(
            [&canal, &maxwell].map(|rows| members(&rows[&row])[cells[2]]),
            cells[3..],
            "{line}"
        );
    }
    let shapes = members(&maxwell[&("geos".into(), 1)]);
    assert_eq!(shapes["mpo"], r#""MULTIPOLYGON (((0 0, 4 0, 4 4, 0 0)))""#);
    assert_eq!(shapes["gc"], r#""GEOMETRYCOLLECTION (POINT (1 1), LINESTRING (0 0, 1 1))""#);
}
