//! Tests for what the golden files do not cover: Canal, Maxwell, partitions, size limits and errors.

use peer_replication::job::kafka::topic::TopicTemplate;
use peer_replication::job::kafka::{DecimalMode, NameAdjustment, Oversized, Partitioning, TimeMode};
use peer_replication::stream::DdlKind;
use peer_schema::fixtures::{column_kind, table_of};
use peer_schema::row::RowLayout;
use peer_schema::row::image::PartialRow;
use peer_schema::table::{ColumnKind, Storage, TableSchema, TargetTable};
use proptest::prelude::*;
use serde_json::{Value, json};
use strum::VariantArray;

use super::*;
use crate::format::partition::partition_hash;
use crate::format::placement::check_record;
use crate::format::stored::{self, RecordContent};

const ID: SchemaId = SchemaId(0);

/// Returns `s.t` with the key `c0` and the text `c1`. It has no definition.
fn table() -> TargetTable {
    table_of(vec![ColumnKind::TINYINT_UNSIGNED, ColumnKind::Text { length_bytes: 3 }], 1).into()
}

fn named(name: &str) -> TargetTable {
    TargetTable::from(TableSchema {
        name: TableName::new("s", name),
        ..TableSchema::clone(&table())
    })
}

fn row((id, text): (u8, &str)) -> Row {
    RowLayout::new(&table()).build(&[Some(&[id]), Some(text.as_bytes())]).unwrap()
}

fn update(before: (u8, &str), after: (u8, &str)) -> Change {
    Change::Update {
        table: ID,
        before: row(before),
        after: row(after),
    }
}

fn spec(format: RecordFormat) -> RecordSpec {
    RecordSpec {
        format,
        ..RecordSpec::new("p")
    }
}

fn source() -> RecordSource<'static> {
    RecordSource {
        commit_us: 5_500_000,
        now_us: 6_000_000,
        query: Some("the statement"),
        ..RecordSource::default()
    }
}

fn encoder(spec: &RecordSpec) -> Encoder {
    let mut encoder = Encoder::new(spec, &[table()]).unwrap();
    encoder.limit_record_bytes(0, 2000);
    encoder
}

fn transaction(encoder: &mut Encoder, changes: &[Change]) -> Result<Vec<Record>, FormatError> {
    let mut out = Vec::new();
    for change in changes {
        encoder.change(change, &source(), &mut out)?;
    }
    encoder.end_transaction(
        &RecordSource {
            xid: Some(77),
            ..source()
        },
        &mut out,
    )?;
    Ok(out)
}

fn records(spec: &RecordSpec, change: Change) -> Vec<Record> {
    transaction(&mut encoder(spec), &[change]).unwrap()
}

fn text(record: &Record) -> &str {
    std::str::from_utf8(record.value.as_deref().unwrap_or(b"null")).unwrap()
}

/// Returns a JSON array that holds, for each record, the value found at the JSON pointer.
fn values_at(records: &[Record], pointer: &str) -> Value {
    let member = |record| serde_json::from_str::<Value>(text(record)).unwrap().pointer(pointer).cloned();
    records.iter().map(member).collect()
}

fn refusal(spec: &RecordSpec, tables: &[TargetTable]) -> String {
    Encoder::new(spec, tables).unwrap_err().to_string()
}

#[test]
fn canal_writes_old_values_and_widens_unsigned() {
    let found = records(&spec(RecordFormat::CanalJson), update((200, "a"), (200, "b")));
    let expected = concat!(
        r#"{"data":[{"c0":"200","c1":"b"}],"database":"s","es":5000,"gtid":"","id":0,"isDdl":false,"#,
        r#""mysqlType":{"c0":"tinyint unsigned","c1":"mediumtext"},"old":[{"c1":"a"}],"pkNames":["c0"],"sql":"","#,
        r#""sqlType":{"c0":5,"c1":2005},"table":"t","ts":6000,"type":"UPDATE"}"#
    );
    assert_eq!(text(&found[0]), expected);
    assert_eq!((&found[0].key, found[0].partition_hash), (&None, partition_hash(b"\"200\"")));
}

#[test]
fn maxwell_marks_the_last_row_of_each_transaction() {
    let mut encoder = encoder(&spec(RecordFormat::MaxwellJson));
    let changes = [
        update((1, "a"), (1, "b")),
        Change::Cascade(Box::new(Change::Delete {
            table: ID,
            before: row((1, "b")),
        })),
    ];
    let found = transaction(&mut encoder, &changes).unwrap();
    let expected = [
        r#"{"database":"s","table":"t","type":"update","ts":5,"xoffset":0,"data":{"c0":1,"c1":"b"},"old":{"c1":"a"}}"#,
        r#"{"database":"s","table":"t","type":"delete","ts":5,"xid":77,"commit":true,"data":{"c0":1,"c1":"b"}}"#,
    ];
    assert_eq!(found.iter().map(text).collect::<Vec<_>>(), expected);
    assert_eq!(found[0].key, Some(r#"{"database":"s","table":"t","pk.c0":1}"#.into()));
    assert_eq!(
        transaction(&mut encoder, &changes),
        Ok(found),
        "the same changes give the same records"
    );
}

#[test]
fn maxwell_keeps_optional_field_order() {
    let mut spec = spec(RecordFormat::MaxwellJson);
    (spec.maxwell.query, spec.maxwell.position, spec.maxwell.primary_key) = (true, true, true);
    let expected = concat!(
        r#""query":"the statement","type":"update","ts":5,"xid":77,"commit":true,"position":":0","gtid":null,"server_id":0,"#,
        r#""primary_key":[1],"primary_key_columns":["c0"],"data""#
    );
    let found = records(&spec, update((1, "a"), (1, "b")));
    assert!(text(&found[0]).contains(expected), "{}", text(&found[0]));
}

#[test]
fn maxwell_bootstrap_markers_are_optional() {
    let framed = json!(["bootstrap-start", "bootstrap-insert", "bootstrap-complete"]);
    for (bootstrap, expected) in [(true, framed), (false, json!(["insert"]))] {
        let mut spec = spec(RecordFormat::MaxwellJson);
        let mut out = Vec::new();
        spec.maxwell.bootstrap = bootstrap;
        let place = ChunkPosition {
            is_first_of_table: true,
            is_last_of_table: true,
            ..ChunkPosition::default()
        };
        encoder(&spec)
            .chunk(ID, &[row((1, "a"))], place, &source(), &mut out)
            .unwrap();
        assert_eq!(values_at(&out, "/type"), expected);
    }
}

#[test]
fn canal_and_maxwell_write_each_statement_at_most_once() {
    let table = table();
    let of = |format| {
        let mut spec = spec(format);
        let mut out = Vec::new();
        spec.maxwell.schema_changes = true;
        for kind in [DdlKind::AlterTable, DdlKind::Truncate] {
            let event = SchemaEvent {
                sql: "ALTER",
                database: "s",
                kind,
                tables: &[(Some(&table), Some(&table))],
            };
            encoder(&spec).schema_change(&event, &source(), &mut out).unwrap();
        }
        encoder(&spec).truncate(ID, &source(), &mut out).unwrap();
        out
    };
    assert_eq!(values_at(&of(RecordFormat::CanalJson), "/type"), json!(["ALTER", "TRUNCATE"]));
    let column = json!([{"type": "tinyint", "name": "c0", "signed": false}]);
    assert_eq!(values_at(&of(RecordFormat::MaxwellJson), "/old/columns/0"), column);
}

#[test]
fn adding_table_does_not_drop_its_database() {
    let mut encoder = Encoder::new(&RecordSpec::new("p"), &[named("a"), named("b")]).unwrap();
    let mut out = Vec::new();
    encoder.copy_begins(&[ID], &source(), &mut out).unwrap();
    let create = named("a").definition.show(&TableName::new("s", "a"));
    assert_eq!(
        values_at(&out, "/ddl"),
        json!(["DROP TABLE IF EXISTS `s`.`a`", "USE `s`", create])
    );
}

#[test]
fn moved_row_is_deleted_from_old_partition() {
    let mut spec = RecordSpec::new("p");
    let hashes = |spec: &RecordSpec, change| {
        records(spec, change)
            .iter()
            .map(|record| record.partition_hash)
            .collect::<Vec<_>>()
    };
    let moved = |old: &str, new: &str| [old, old, new].map(|text| partition_hash(text.as_bytes()));
    assert_eq!(hashes(&spec, update((1, "a"), (2, "a"))), moved(r#"{"c0":1}"#, r#"{"c0":2}"#));
    spec.partition = Partitioning::Table;
    assert_eq!(hashes(&spec, update((1, "a"), (2, "a"))), moved("s.t", "s.t"));
    spec.partition_columns.insert("s.t".into(), vec!["C1".into()]);
    assert_eq!(hashes(&spec, update((1, "a"), (1, "b"))), moved("\"a\"", "\"b\""));
}

#[test]
fn maxwell_deletes_the_old_key_also_within_a_partition() {
    let mut spec = spec(RecordFormat::MaxwellJson);
    let types = |spec: &RecordSpec| values_at(&records(spec, update((1, "a"), (2, "a"))), "/type");
    assert_eq!(types(&spec), json!(["delete", "insert"]));
    spec.partition = Partitioning::Table;
    assert_eq!(types(&spec), json!(["delete", "insert"]));
}

#[test]
fn oversized_row_follows_policy() {
    let long = "ü".repeat(20_000);
    let with = |oversized| {
        let mut encoder = encoder(&RecordSpec {
            oversized,
            ..RecordSpec::new("p")
        });
        transaction(&mut encoder, &[update((1, &long), (1, "short"))])
    };
    assert!(matches!(
        with(Oversized::Fail),
        Err(FormatError::TooLarge { bytes_max: 2000, .. })
    ));
    for (policy, header, before) in [
        (Oversized::Skeleton, "__peer.omitted", None),
        (Oversized::Truncate, "__peer.truncated", Some(&long[..1500])),
    ] {
        let found = with(policy).unwrap();
        assert_eq!(values_at(&found, "/before"), json!([{"c0": 1, "c1": before}]));
        assert_eq!(values_at(&found, "/after/c1"), json!(["short"]));
        assert_eq!(found[0].headers, [(header, r#"["c1"]"#.into())]);
    }
}

#[test]
fn key_is_never_truncated() {
    let mut spec = RecordSpec::new("p");
    let long = "x".repeat(2000);
    spec.oversized = Oversized::Truncate;
    spec.key_columns.insert("s.t".into(), vec!["c1".into()]);
    let found = transaction(&mut encoder(&spec), &[update((1, &long), (2, &long))]);
    assert!(matches!(found, Err(FormatError::TooLarge { .. })), "{found:?}");
}

#[test]
fn partial_image_is_refused() {
    let before = PartialRow {
        row: row((1, "")),
        present: vec![1].into(),
    };
    let found = transaction(
        &mut encoder(&RecordSpec::new("p")),
        &[Change::Partial {
            table: ID,
            before,
            after: None,
        }],
    );
    assert!(matches!(found, Err(FormatError::PartialImage { .. })));
}

#[test]
fn accidental_topic_collision_is_rejected() {
    let mut spec = RecordSpec::new("p");
    let topics = |spec: &RecordSpec, tables: &[TargetTable]| {
        let encoder = Encoder::new(spec, tables).unwrap();
        json!(
            encoder
                .topics()
                .iter()
                .map(|topic| (&topic.name, topic.has_keyless_records))
                .collect::<Vec<_>>()
        )
    };
    assert_eq!(topics(&spec, &[table(), table()]), json!([["p.s.t", false], ["p", false]]));
    assert!(refusal(&spec, &["ä", "ö"].map(named)).contains(r#"both table "s"."ä" and table "s"."ö""#));
    assert!(refusal(&spec, &["a.b", "a_b"].map(named)).contains("topic `p.s.a_b`"));
    assert!(refusal(&spec, &[named(&"x".repeat(246))]).contains("1 to 249"));
    spec.topic = TopicTemplate::parse("{schema}").unwrap();
    let keyless = TargetTable::from(TableSchema {
        key: None,
        ..TableSchema::clone(&named("u"))
    });
    assert_eq!(topics(&spec, &[table(), keyless]), json!([["s", true], ["p", false]]));
    spec.topic = TopicTemplate::parse("{prefix}").unwrap();
    assert!(refusal(&spec, &[table()]).contains("the schema changes"));
}

#[test]
fn unsupported_columns_are_rejected_up_front() {
    let mut spec = RecordSpec::new("p");
    let mut odd = table();
    (spec.debezium.time, spec.debezium.names) = (Some(TimeMode::Connect), NameAdjustment::Avro);
    assert!(
        refusal(&spec, &[table_of(vec![ColumnKind::Time { fsp: 0 }], 0).into()]).contains("outside the range of 0 to 24 hours")
    );
    (odd.columns[0].name, odd.columns[1].name) = ("a-b".into(), "a b".into());
    assert!(refusal(&spec, &[odd.clone()]).contains("Avro name `a_b`"));
    odd.columns[1].charset = Some("swe7".into());
    assert!(refusal(&spec, &[odd]).contains("character set `swe7`"));
    spec.key_columns.insert("s.t".into(), vec!["c9".into()]);
    assert!(refusal(&spec, &[table()]).contains("names `c9`"));
}

#[test]
fn warns_about_surprising_output() {
    let mut spec = RecordSpec::new("p");
    let mut table = table();
    assert_eq!(encoder(&spec).warnings(), []);
    table.columns[1].charset = Some("big5".into());
    spec.topic = TopicTemplate::parse("all").unwrap();
    spec.partition_columns
        .extend(["s.t", "s.typo"].map(|name| (name.into(), vec!["c1".into()])));
    let warnings = format!("{:?}", Encoder::new(&spec, &[table, named("u")]).unwrap().warnings());
    for expected in ["uses character set big5", "does not replicate it"] {
        assert!(warnings.contains(expected), "{expected}: {warnings}");
    }
}

#[test]
fn partition_columns_must_be_part_of_the_key() {
    let mut spec = RecordSpec::new("p");
    spec.partition_columns.insert("s.t".into(), vec!["c1".into()]);
    let refusal = |spec: &RecordSpec, accepted: &[Risk]| encoder(spec).exact(accepted).err();
    assert!(matches!(refusal(&spec, &[]), Some(FormatError::PartitionOutsideKey { .. })));
    assert_eq!(refusal(&spec, &[Risk::MovedKeys]), None);
    spec.key_columns.insert("s.t".into(), vec!["c0".into(), "c1".into()]);
    assert_eq!(refusal(&spec, &[]), None);
}

#[test]
fn different_rows_never_share_a_record_key() {
    let refusal =
        |spec: &RecordSpec, accepted: &[Risk]| Encoder::new(spec, &[table(), named("u")]).unwrap().exact(accepted).err();
    let mut spec = RecordSpec::new("p");
    spec.topic = TopicTemplate::parse("all").unwrap();
    assert!(matches!(refusal(&spec, &[]), Some(FormatError::KeyWithoutTable { .. })));
    spec.debezium.schemas = true;
    assert_eq!(refusal(&spec, &[]), None);
    spec.key_columns.insert("s.t".into(), vec!["c1".into()]);
    assert!(matches!(
        refusal(&spec, &[Risk::LossyValues]),
        Some(FormatError::AmbiguousKey { .. })
    ));
    assert_eq!(refusal(&spec, &[Risk::SharedKeys]), None);
    spec.key_columns.insert("s.t".into(), vec!["c1".into(), "c0".into()]);
    assert_eq!(refusal(&spec, &[]), None);
}

#[test]
fn value_that_the_encoding_cannot_hold_is_refused() {
    let zero_date: &[u8] = &[0; 3];
    // 99999999999999999.9, which a double prints as 1e17.
    let decimal: &[u8] = &[0x85, 0xf5, 0xe0, 0xff, 0x3b, 0x9a, 0xc9, 0xff, 0x09];
    let cases = [
        (ColumnKind::BIGINT_UNSIGNED, &[0xff; 8][..], Loss::LargeUnsigned),
        (ColumnKind::Date, zero_date, Loss::InvalidDate),
        (ColumnKind::Decimal { precision: 18, scale: 1 }, decimal, Loss::DecimalDigits),
        (ColumnKind::VarChar { bytes_max: 9 }, b"\xed\xa0\x80", Loss::InvalidText),
    ];
    for (kind, raw, expected) in cases {
        let loss = |has_schemas: bool, key_columns: usize, accepted: &[Risk]| {
            let table = TargetTable::from(table_of(vec![kind.clone()], key_columns));
            let mut spec = RecordSpec::new("p");
            spec.debezium.schemas = has_schemas;
            spec.debezium.decimal = has_schemas.then_some(DecimalMode::Double);
            let after = RowLayout::new(&table).build(&[Some(raw)]).unwrap();
            let mut encoder = Encoder::new(&spec, &[table]).unwrap().exact(accepted).unwrap();
            match transaction(&mut encoder, &[Change::Insert { table: ID, after }]) {
                Err(FormatError::InexactValue { loss, .. }) => Some(loss),
                other => other.map(|_| None).unwrap(),
            }
        };
        assert_eq!(loss(false, 0, &[]), Some(expected).filter(|loss| *loss == Loss::InvalidText));
        assert_eq!(loss(true, 0, &[]), Some(expected));
        assert_eq!(loss(true, 0, &[Risk::LossyValues]), None);
        // Two unsigned numbers never wrap to the same key.
        assert_eq!(
            loss(true, 1, &[Risk::LossyValues]),
            Some(expected).filter(|loss| *loss != Loss::LargeUnsigned)
        );
    }
}

proptest! {
    #[test]
    fn arbitrary_input_yields_json_or_error(
        kind in any::<u64>().prop_map(column_kind),
        name in "(?s).{1,9}",
        mut raw in prop::collection::vec(any::<u8>(), 40),
        time in prop::sample::select(TimeMode::VARIANTS),
    ) {
        if let Storage::Fixed(bytes) = kind.storage() {
            raw.truncate(bytes.into());
        }
        let mut table = TargetTable::from(table_of(vec![kind], 1));
        let sql = format!("CREATE TABLE `t` (`{name}` varchar(9) DEFAULT '{name}') COMMENT='{name}'");
        table.definition = peer_schema::definition::TableDefinition::parse(&sql, "s").unwrap_or_default().into();
        (table.name.table, table.columns[0].name) = (name.clone(), name);
        let changes = [Change::Insert { table: ID, after: RowLayout::new(&table).build(&[Some(&raw)]).unwrap() }];
        for format in RecordFormat::VARIANTS {
            let mut spec = spec(*format);
            (spec.debezium.schemas, spec.debezium.lossy_times, spec.debezium.time) = (true, true, Some(time));
            let mut encoder = Encoder::new(&spec, std::slice::from_ref(&table)).unwrap();
            match transaction(&mut encoder, &changes) {
                Ok(found) => prop_assert!(values_at(&found, "")[0].is_object()),
                Err(error) => prop_assert!(matches!(error, FormatError::DamagedRow { .. }), "{}", error),
            }
        }
    }
}

#[test]
fn bare_row_has_what_a_consumer_reads_from_the_record() {
    let mut table = table();
    table.columns[0].name = "Größe \"1\"\n".into();
    let rows = [
        row((1, "a\"\u{1f}é")),
        RowLayout::new(&table).build(&[Some(&[2]), None]).unwrap(),
    ];
    for format in RecordFormat::VARIANTS {
        let mut adjusted = spec(*format);
        (adjusted.debezium.schemas, adjusted.debezium.names) = (true, NameAdjustment::Avro);
        for spec in [spec(*format), adjusted] {
            let mut encoder = Encoder::new(&spec, std::slice::from_ref(&table)).unwrap();
            let mut records = Vec::new();
            encoder
                .chunk(ID, &rows, ChunkPosition::default(), &source(), &mut records)
                .unwrap();
            let read = |record: &Record| {
                let change = stored::read(*format, record.key.as_deref(), record.value.as_deref())
                    .pop()
                    .unwrap();
                let RecordContent::Row { row, .. } = change.content else {
                    panic!("{change:?}")
                };
                let fields = stored::fields(row.get()).into_iter();
                let fields: Vec<_> = fields.map(|(name, json)| format!("{name}={json}")).collect();
                (change.key.to_vec(), record.partition_hash, fields)
            };
            let bare = |row: &BareRow| {
                let fields = row.fields().map(|(name, json)| format!("{name}={json}"));
                (row.key.to_vec(), row.partition_hash, fields.collect::<Vec<_>>())
            };
            let expected: Vec<_> = records.iter().map(read).collect();
            assert_eq!(encoder.summarize(ID, &rows, bare).unwrap(), expected);
        }
    }
}

/// Checks the records that `writer` gives 20 rows in six partitions against the placement of `job`.
fn take_over(writer: &RecordSpec, job: &RecordSpec) -> Result<(), FormatError> {
    let rows: Vec<Row> = (0..20).map(|id| row((id, &format!("v{id}")))).collect();
    let mut records = Vec::new();
    Encoder::new(writer, &[table()])?.chunk(ID, &rows, ChunkPosition::default(), &source(), &mut records)?;
    assert_eq!(records.len(), rows.len());
    let placements = &Encoder::placements(job, &[table()])?["p.s.t"];
    records.iter().try_for_each(|record| {
        let is_here = |hash| hash % 6 == record.partition_hash % 6;
        check_record(
            job.format,
            placements,
            record.key.as_deref(),
            record.value.as_deref(),
            is_here,
        )
    })
}

#[test]
fn placement_notices_tombstones_other_formats_and_keys_of_a_keyless_table() {
    let check = |table, key: &str, value: Option<&str>| {
        let format = RecordFormat::DebeziumJson;
        let placements = &Encoder::placements(&spec(format), &[table]).unwrap()["p.s.t"];
        check_record(format, placements, Some(key.as_bytes()), value.map(str::as_bytes), |_| true)
    };
    let other_keys = Err(FormatError::InheritedKeys {
        table: table().name.clone(),
    });
    let other_format = Err(FormatError::InheritedFormat {
        table: table().name.clone(),
    });
    let insert = r#"{"op":"c","after":{"c0":1},"source":{"db":"s","table":"t"}}"#;
    assert_eq!(check(table(), r#"{"c0":1}"#, None), Ok(()));
    assert_eq!(
        check(table(), r#"{"c0":1}"#, Some(r#"{"schema":null,"payload":null}"#)),
        Ok(())
    );
    assert_eq!(check(table(), r#"{"schema":{},"payload":{"c0":1}}"#, None), other_keys);
    assert_eq!(
        check(table(), r#"{"c0":1}"#, Some(r#"{"c0":1,"c1":"unwrapped"}"#)),
        other_format
    );
    assert_eq!(check(table(), r#"{"c0":1}"#, Some(insert)), Ok(()));
    assert_eq!(
        check(
            TargetTable::from(TableSchema {
                key: None,
                ..TableSchema::clone(&table())
            }),
            r#"{"c0":1}"#,
            Some(insert)
        ),
        other_keys
    );
}

#[test]
fn placement_checks_records_of_other_tables_only_in_a_topic_that_is_named_after_the_table() {
    let routed = r#"{"op":"c","after":{"c0":1},"source":{"db":"s","table":"t_1"}}"#;
    let mut shared = spec(RecordFormat::DebeziumJson);
    shared.topic = serde_json::from_value(json!("{prefix}.{schema}")).unwrap();
    for (spec, is_refused) in [(spec(RecordFormat::DebeziumJson), true), (shared, false)] {
        let placements = Encoder::placements(&spec, &[table()]).unwrap().into_values().next().unwrap();
        for value in [Some(routed.as_bytes()), None] {
            let checked = check_record(spec.format, &placements, Some(br#"{"c0":1,"shard":"t_1"}"#), value, |_| true);
            assert_eq!(checked.is_err(), is_refused);
        }
    }
}

#[test]
fn placement_refuses_every_other_format() {
    let other_format = Err(FormatError::InheritedFormat {
        table: table().name.clone(),
    });
    for job in RecordFormat::VARIANTS {
        for writer in RecordFormat::VARIANTS.iter().filter(|writer| *writer != job) {
            assert_eq!(take_over(&spec(*writer), &spec(*job)), other_format);
        }
        let placements = &Encoder::placements(&spec(*job), &[table()]).unwrap()["p.s.t"];
        assert_eq!(
            check_record(*job, placements, None, Some(b"\x08\x07"), |_| true),
            other_format
        );
    }
}

#[test]
fn placement_accepts_only_records_with_the_same_keys_and_partitions() {
    let table = TableName::new("s", "t");
    let lists = || [("s.t".to_owned(), vec!["c1".to_owned(), "c0".to_owned()])].into();
    for format in RecordFormat::VARIANTS {
        let plain = spec(*format);
        let [mut by_table, mut by_columns, mut rekeyed, mut with_schemas] = [(); 4].map(|()| plain.clone());
        by_table.partition = Partitioning::Table;
        by_columns.partition_columns = lists();
        rekeyed.key_columns = lists();
        with_schemas.debezium.schemas = true;
        for same in [&plain, &by_table, &by_columns, &rekeyed, &with_schemas] {
            assert_eq!(take_over(same, same), Ok(()));
        }
        for moved in [&by_table, &by_columns] {
            assert_eq!(
                take_over(moved, &plain),
                Err(FormatError::InheritedPartitions { table: table.clone() })
            );
        }
        let others = match format {
            RecordFormat::DebeziumJson => vec![&rekeyed, &with_schemas],
            RecordFormat::MaxwellJson => vec![&rekeyed],
            RecordFormat::CanalJson => vec![],
        };
        for (writer, job) in others.into_iter().flat_map(|other| [(other, &plain), (&plain, other)]) {
            assert_eq!(
                take_over(writer, job),
                Err(FormatError::InheritedKeys { table: table.clone() })
            );
        }
    }
}
