//! Converts the `config` blocks of DTLE's two tasks. Until DTLE 4.22.07 each task has its own options, and from 4.22.11 on the
//! source task has all of them. The two blocks are merged, so both dialects are supported.

use std::mem::swap;

use peer_replication::diagnostic::ErrorCode;
use peer_replication::job::StartPoint;
use serde_json::json;

use crate::dtle::conversion::Conversion;
use crate::dtle::document::Fields;
use crate::dtle::placement::DtleTasks;
use crate::dtle::tables;
use crate::dtle::two_way::{Direction, TwoWay};

/// The options that only the forward direction of a two-way job uses.
const FORWARD_ONLY: [&str; 7] = [
    "Gtid",
    "AutoGtid",
    "GtidStart",
    "BinlogFile",
    "BinlogPos",
    "SkipIncrementalCopy",
    "DropTableIfExists",
];
const TUNING: [&str; 14] = [
    "ChunkSize",
    "GroupMaxSize",
    "GroupTimeout",
    "ParallelWorkers",
    "UseMySQLDependency",
    "DependencyHistorySize",
    "BulkInsert1",
    "BulkInsert2",
    "BulkInsert3",
    "ReplChanBufferSize",
    "DumpEntryLimit",
    "BigTxSrcQueue",
    "RetryTxLimit",
    "SlaveNetWriteTimeout",
];
const SELF_TUNED: &str = "has no effect, because `peer` tunes batch sizes and concurrency automatically";
/// Options that do not affect the replicated data, each with the warning to show if it is set.
const IGNORED: [(&str, &str); 7] = [
    (
        "BinlogRelay",
        "has no effect; to use a relay log, run `peer convert` and set `relay` under [source] in the converted file",
    ),
    (
        "ExpandSyntaxSupport",
        "has no effect: accounts, grants and stored programs are not replicated",
    ),
    (
        "SkipCreateDbTable",
        "has no effect: existing tables are used, and missing ones are created",
    ),
    ("SkipPrivilegeCheck", "has no effect: privileges are always checked"),
    (
        "TrafficAgainstLimits",
        "has no effect: jobs have no limit on their total traffic",
    ),
    ("TwoWaySyncGtid", "has no effect without TwoWaySync"),
    ("MaxRetries", "has no effect, as in DTLE"),
];
/// Unsupported options that cannot safely be ignored, each with the suggested alternative.
const REFUSED: [(&str, &str); 4] = [
    (
        "SetGtidNext",
        "remove this option if the target does not need the source's GTIDs",
    ),
    (
        "WaitOnJob",
        "remove this option; `peer switch` starts the failback job during a switch (docs/guides/cutover.md)",
    ),
    (
        "SrcOracleConfig",
        "keep this job in DTLE: `peer` reads only MySQL and MariaDB",
    ),
    ("OracleConfig", "keep this job in DTLE: `peer` reads only MySQL and MariaDB"),
];

/// Writes `[source]`, the tables and `[sink]`. `explicit_start` overrides the starting position in the DTLE file.
pub(super) fn convert(
    tasks: DtleTasks<'_>,
    id: &str,
    direction: Direction,
    explicit_start: Option<&StartPoint>,
    conversion: &mut Conversion,
) {
    let DtleTasks { mut source, mut sink } = tasks;
    let own_source = source.config.block("ConnectionConfig", conversion);
    let own_target = sink.config.block("ConnectionConfig", conversion);
    let sink_line = sink.config.line;
    let mut options = source.config;
    options.append(sink.config);
    let mut source_login = one_of(own_source, options.block("SrcConnectionConfig", conversion), conversion);
    let mut target_login = one_of(own_target, options.block("DestConnectionConfig", conversion), conversion);
    let two_way = options
        .enabled("TwoWaySync", conversion)
        .map(|line| TwoWay { id, direction, line });
    if direction == Direction::Reverse {
        swap(&mut source_login, &mut target_login);
        swap(&mut source.rules, &mut sink.rules);
        options.discard(&FORWARD_ONLY);
    }

    conversion.file.at(options.line).table("source");
    login(source_login, "SrcConnectionConfig", options.line, conversion);
    let makes_copy = match &two_way {
        Some(two_way) if direction == Direction::Reverse && explicit_start.is_none() => {
            two_way.write_reverse_start(&mut options, conversion);
            false
        }
        Some(two_way) => {
            options.discard(&["TwoWaySyncGtid"]);
            if options.enabled("SkipIncrementalCopy", conversion).is_some() {
                two_way.refuse("SkipIncrementalCopy", conversion);
            }
            start(&mut options, explicit_start, conversion)
        }
        None => start(&mut options, explicit_start, conversion),
    };
    source.rules.write("source.", &mut conversion.file);
    tables::convert(&mut options, conversion);

    conversion.file.at(sink_line).table("sink");
    let kafka = options.block("KafkaConfig", conversion);
    if let (Some(two_way), Some(_)) = (&two_way, &kafka) {
        two_way.refuse("KafkaConfig", conversion);
    }
    let kind = options.text("DestType", conversion);
    match (kafka, kind.as_ref().map(|kind| kind.value.to_lowercase()).as_deref()) {
        (Some(kafka), None | Some("kafka")) if target_login.is_none() => kafka_sink(kafka, &mut options, conversion),
        (None, None | Some("mysql")) => mysql_sink(target_login, makes_copy, two_way, &mut options, conversion),
        _ => {
            let fix = "for MySQL, set DestType = \"mysql\" and add a connection; for Kafka, set DestType = \"kafka\" and add \
                KafkaConfig";
            conversion.refuse(
                kind.map_or(sink_line, |kind| kind.line),
                "DestType",
                "the settings do not clearly specify either a MySQL or a Kafka target",
                fix,
            );
            options.discard(&["DropTableIfExists"]);
        }
    }
    sink.rules.write("sink.", &mut conversion.file);
    check_rest(options, conversion);
}

fn one_of<'a>(older: Option<Fields<'a>>, newer: Option<Fields<'a>>, conversion: &mut Conversion) -> Option<Fields<'a>> {
    if let (Some(older), Some(newer)) = (&older, &newer) {
        conversion.refuse(
            older.line,
            "ConnectionConfig",
            &format!("the connection to this database is also defined at line {}", newer.line),
            "remove one of them",
        );
    }
    newer.or(older)
}

fn login(block: Option<Fields<'_>>, key: &str, line: usize, conversion: &mut Conversion) {
    let Some(mut block) = block else {
        return conversion.fault(
            ErrorCode::JobFileMissingKey,
            line,
            key,
            "no connection settings for the database",
            "add this block, with Host, Port, User and Password",
        );
    };
    if let Some(port) = block.number("Port", conversion) {
        conversion.file.at(port.line).key("port", port.value);
    }
    for (option, key) in [("Host", "host"), ("User", "user"), ("Password", "password")] {
        if let Some(text) = block.text(option, conversion) {
            conversion.file.at(text.line).key(key, text.value);
        }
    }
    if let Some(charset) = block.text("Charset", conversion).filter(|charset| charset.value != "utf8mb4") {
        conversion.ignore(
            charset.line,
            "Charset",
            "has no effect, because values are copied in the character set of their column",
        );
    }
    block.refuse_rest(conversion);
}

/// Writes `start`, and returns whether the job begins with a copy. Of DTLE's four start options, the first that is set applies.
fn start(options: &mut Fields<'_>, given: Option<&StartPoint>, conversion: &mut Conversion) -> bool {
    let gtid = options.text("Gtid", conversion);
    let from_now = options.enabled("AutoGtid", conversion);
    let first_gtid = options.text("GtidStart", conversion);
    let file = options.text("BinlogFile", conversion);
    let offset = options.number("BinlogPos", conversion);
    let only_copy = options.enabled("SkipIncrementalCopy", conversion);
    let mut starts = Vec::new();
    starts.extend(gtid.map(|gtid| {
        (
            gtid.line,
            "Gtid",
            Some(json!({ "gtid": gtid.value.split_whitespace().collect::<String>() })),
        )
    }));
    starts.extend(from_now.map(|line| (line, "AutoGtid", Some(json!("now")))));
    starts.extend(first_gtid.map(|gtid| (gtid.line, "GtidStart", None)));
    let position = offset.as_ref().map_or(4, |offset| offset.value.max(4));
    match (file, offset) {
        (Some(file), _) => starts.push((
            file.line,
            "BinlogFile",
            Some(json!({ "file": file.value, "position": position })),
        )),
        (None, Some(offset)) if offset.value != 0 => {
            conversion.ignore(offset.line, "BinlogPos", "has no effect without BinlogFile")
        }
        _ => {}
    }
    if let Some(line) = only_copy.filter(|_| given.is_some() || !starts.is_empty()) {
        conversion.refuse(
            line,
            "SkipIncrementalCopy",
            "a job that neither copies nor follows the binary log",
            "remove either this option or the starting position",
        );
    }
    if let Some(given) = given {
        conversion.file.comment("The position at which DTLE stopped.");
        conversion.file.key("start", given);
        return false;
    }
    for (line, option, _) in starts.iter().skip(1) {
        conversion.ignore(
            *line,
            option,
            &format!("has no effect, because {} takes precedence, as in DTLE", starts[0].1),
        );
    }
    match starts.first() {
        None => conversion
            .file
            .key("start", if only_copy.is_some() { "snapshot-only" } else { "snapshot" }),
        Some((line, _, Some(start))) => conversion.file.at(*line).key("start", start),
        Some((line, option, None)) => {
            let fix = "set Gtid instead, to the source's GTID set without the GtidStart transaction and all later ones of the same server UUID";
            conversion.refuse(*line, option, "an option that `peer` does not have", fix);
        }
    }
    starts.is_empty()
}

fn mysql_sink(
    target: Option<Fields<'_>>,
    makes_copy: bool,
    two_way: Option<TwoWay<'_>>,
    options: &mut Fields<'_>,
    conversion: &mut Conversion,
) {
    login(target, "DestConnectionConfig", options.line, conversion);
    let drops = options.enabled("DropTableIfExists", conversion);
    if let Some(two_way) = two_way {
        two_way.write_sink(makes_copy, conversion);
    } else {
        conversion.file.comment(
            "DTLE writes inserts as REPLACE and ignores missing rows. source-wins is the closest policy; `peer conflicts` \
            lists the overwritten rows.",
        );
        conversion.file.key("on_conflict", "source-wins");
    }
    let file = &mut conversion.file;
    match drops {
        Some(line) if makes_copy => file.at(line).key("existing_table", "drop"),
        Some(line) => conversion.ignore(
            line,
            "DropTableIfExists",
            "has no effect, because the job has no initial copy",
        ),
        None if makes_copy => {
            file.comment(
                "As in DTLE, the copy replaces rows that have the same key. Unlike DTLE, it refuses a non-empty target \
                table that has no key.",
            );
            file.key("existing_table", "merge");
        }
        None => {}
    }
}

fn kafka_sink(mut kafka: Fields<'_>, options: &mut Fields<'_>, conversion: &mut Conversion) {
    let brokers: Vec<_> = kafka
        .texts("Brokers", conversion)
        .into_iter()
        .map(|broker| broker.value)
        .collect();
    let topic = kafka.text("Topic", conversion);
    let per_table = kafka.flag("TopicWithSchemaTable", conversion);
    let file = conversion.file.at(kafka.line);
    file.key("kind", "kafka");
    file.key("brokers", brokers);
    file.key("debezium", json!({ "schemas": true, "compat": "2.5" }));
    file.key_if("topic", "{prefix}", per_table.is_some_and(|flag| !flag.value));
    if let Some(topic) = topic {
        file.at(topic.line).key("topic_prefix", topic.value);
    }
    let differs = "records use the Debezium 2.5 format instead of 0.8, and keys are assigned to different partitions than in DTLE \
         (docs/guides/dtle.md)";
    conversion.ignore(kafka.line, "KafkaConfig", differs);
    if let Some(converter) = kafka
        .text("Converter", conversion)
        .filter(|converter| converter.value != "json")
    {
        conversion.refuse(converter.line, "Converter", &format!("`{}`", converter.value), "use `json`");
    }
    for key in ["DateTimeZone", "TimeZone"] {
        if let Some(zone) = kafka.text(key, conversion).filter(|zone| zone.value != "UTC") {
            conversion.refuse(
                zone.line,
                key,
                "a time zone other than UTC",
                "remove this option if consumers can interpret DATETIME values as UTC",
            );
        }
    }
    kafka.ignore(
        &["SchemaChangeTopic"],
        "has no effect: schema changes are published to the topic set in `Topic`",
        conversion,
    );
    kafka.ignore(
        &["User", "Password"],
        "has no effect, as in DTLE; to use SASL, run `peer convert` and set `user` and `password` in the converted file",
        conversion,
    );
    kafka.ignore(&["MessageGroupMaxSize", "MessageGroupTimeout"], SELF_TUNED, conversion);
    kafka.refuse_rest(conversion);
    if let Some(line) = options.enabled("DropTableIfExists", conversion) {
        conversion.ignore(line, "DropTableIfExists", "has no effect on Kafka");
    }
}

fn check_rest(mut options: Fields<'_>, conversion: &mut Conversion) {
    options.ignore(&TUNING, SELF_TUNED, conversion);
    if let Some(checks) = options.flag("ForeignKeyChecks", conversion).filter(|checks| !checks.value) {
        conversion.ignore(
            checks.line,
            "ForeignKeyChecks",
            "has no effect: `peer` applies changes in the source's order and reproduces foreign key cascades on the target",
        );
    }
    for (option, reason) in IGNORED {
        if let Some(node) = options.node(option, conversion).filter(|node| !node.is_zero()) {
            conversion.ignore(node.line, option, reason);
        }
    }
    for (option, fix) in REFUSED {
        if let Some(node) = options.node(option, conversion).filter(|node| !node.is_zero()) {
            conversion.refuse(node.line, option, "an option that `peer` does not have", fix);
        }
    }
    options.refuse_rest(conversion);
}
