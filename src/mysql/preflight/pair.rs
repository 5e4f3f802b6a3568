//! What only the two servers together get wrong: one server on both sides, ids, versions, packets, names, collations, zones.

use std::collections::{BTreeMap, BTreeSet};

use crate::core::apply::concurrent::is_newest_column;
use crate::core::check::finding::{Finding, Severity};
use crate::core::check::report::{ServerFacts, SourceFacts, TableFacts};
use crate::core::error_code::ErrorCode;
use crate::core::job::spec::{JobSpec, MysqlSink};
use crate::core::printable::some_of;
use crate::mysql::error::Error;
use crate::mysql::preflight::settings::{global, global_number};
use crate::mysql::preflight::source_tables::list;
use crate::mysql::quote;
use crate::mysql::session::{Session, version_numbers};
use crate::mysql::source::binlog::system_zone::steady_offset;

pub(super) async fn facts(session: &mut Session) -> Result<ServerFacts, Error> {
    // The session is in UTC, for the definitions that it reads.
    session.execute("SET SESSION time_zone = DEFAULT").await?;
    let offset = session
        .first::<i64>("SELECT CAST(TIMESTAMPDIFF(MINUTE, UTC_TIMESTAMP(), NOW()) AS SIGNED)")
        .await?;
    let steady_offset = steady_offset(session).await?;
    session.execute("SET SESSION time_zone = '+00:00'").await?;
    Ok(ServerFacts {
        uuid: session.server_uuid().to_owned(),
        id: global_number(session, "server_id").await?.unwrap_or(0),
        version: session.version().to_owned(),
        max_allowed_packet: global_number(session, "max_allowed_packet").await?.unwrap_or(0),
        lower_case_table_names: u8::try_from(global_number(session, "lower_case_table_names").await?.unwrap_or(0)).unwrap_or(0),
        time_zone: global(session, "time_zone").await?.unwrap_or_default(),
        utc_offset_minutes: offset.unwrap_or(0),
        steady_offset,
        auto_increment: session
            .first("SELECT @@global.auto_increment_increment, @@global.auto_increment_offset")
            .await?,
    })
}

pub(in crate::mysql) async fn check(
    session: &mut Session,
    spec: &JobSpec,
    sink: &MysqlSink,
    source: &SourceFacts,
) -> Result<Vec<Finding>, Error> {
    let target = facts(session).await?;
    let mut findings = vec![
        check_pair(&source.server.uuid, &target.uuid),
        check_ids(&source.server, &target),
        check_age(&source.server, &target),
        check_packets(&source.server, &target),
        check_names(source, &target),
    ];
    if spec.has_loop_guard() {
        findings.extend(check_generated_keys(source, &target));
        findings.extend(check_unresolved(sink, source));
    }
    findings.push(check_collations(session, source).await?);
    findings.push(check_schemas(session, source).await?);
    findings.push(check_zone(session, &source.server, &target).await?);
    Ok(findings)
}

/// Source and target are one server: every change would come back. For whoever has connected to both.
pub fn check_pair(source_uuid: &str, target_uuid: &str) -> Finding {
    let object = "source and target";
    if source_uuid == target_uuid {
        let found = format!("one server, {source_uuid}");
        return Finding::bad(
            Severity::Fail,
            ErrorCode::SameServer,
            object,
            found,
            "two servers",
            "correct one of the two endpoints in the job",
        );
    }
    Finding::ok(ErrorCode::SameServer, object, "two servers")
}

/// The same address on both sides; other names of one server are found by `check_pair`.
pub(in crate::mysql) fn check_endpoints(spec: &JobSpec) -> Finding {
    let (source, target) = (&spec.source.endpoint, spec.sink.endpoint());
    let object = "endpoints of source and target";
    if (source.host.as_str(), source.port) == (target.host.as_str(), target.port) {
        let found = format!("both {}:{}", source.host, source.port);
        return Finding::bad(
            Severity::Fail,
            ErrorCode::SameAddress,
            object,
            found,
            "two servers",
            "correct one of the two endpoints in the job",
        );
    }
    Finding::ok(ErrorCode::SameAddress, object, "two addresses")
}

fn check_ids(source: &ServerFacts, target: &ServerFacts) -> Finding {
    let object = "server_id of both";
    if source.id != target.id {
        return Finding::ok(
            ErrorCode::DuplicateServerId,
            object,
            format!("{} and {}", source.id, target.id),
        );
    }
    Finding::bad(
        Severity::Warn,
        ErrorCode::DuplicateServerId,
        object,
        format!("both {}", source.id),
        "two numbers: should one ever replicate from the other, it skips what has its own number",
        format!("SET PERSIST server_id = {}; -- on the target", target.id % 4_294_967_295 + 1),
    )
}

/// Warns if two sites that are both written to may give the same key to different rows.
fn check_generated_keys(source: &SourceFacts, target: &ServerFacts) -> Option<Finding> {
    let ((source_step, source_offset), (target_step, target_offset)) = (source.server.auto_increment?, target.auto_increment?);
    // The server ignores an offset that is larger than the increment.
    let are_apart =
        source_step == target_step && source_offset != target_offset && source_offset.max(target_offset) <= source_step;
    let mut definitions = source.tables.iter().filter_map(|table| table.definition.as_ref());
    (!are_apart && definitions.any(|sql| sql.contains(" AUTO_INCREMENT"))).then(|| {
        Finding::bad(
            Severity::Warn,
            ErrorCode::KeyCollisionRisk,
            "auto_increment of both",
            format!("increment {source_step} and offset {source_offset} on the source, {target_step} and {target_offset} on the target"),
            "one increment and different offsets: otherwise both sites may generate the same key for different rows",
            "SET PERSIST auto_increment_increment = 2, auto_increment_offset = 1; -- on one of two sites, and offset 2 on the other",
        )
    })
}

/// Warns of the tables in which a conflict between two sites is not resolved as the job's policy suggests.
fn check_unresolved(sink: &MysqlSink, source: &SourceFacts) -> Vec<Finding> {
    let warning = |object: &str, concerns: &dyn Fn(&TableFacts) -> bool, expected: &str, fix: &str| {
        let names: Vec<String> = source
            .tables
            .iter()
            .filter(|table| concerns(table))
            .map(|table| table.source.to_string())
            .collect();
        (!names.is_empty()).then(|| {
            Finding::bad(
                Severity::Warn,
                ErrorCode::UnresolvableConflicts,
                object,
                some_of(&names),
                expected,
                fix,
            )
        })
    };
    let count = |table: &TableFacts, word: &str| table.definition.as_deref().map_or(0, |sql| sql.matches(word).count());
    let newest = sink.newest_column.as_deref();
    let warnings = [
        warning(
            "unique keys that both sites may take",
            &|table| count(table, "\n  UNIQUE KEY ") + count(table, "\n  PRIMARY KEY ") > usize::from(table.has_key),
            "values that only one site gives out: if two different rows get the same one, the jobs pause",
            "let one site assign these values, or make the site a part of them",
        ),
        warning(
            "foreign keys between rows of both sites",
            &|table| count(table, " FOREIGN KEY (") > 0,
            "parents and children that one site writes: a new child here and its deleted parent there are not seen as a conflict",
            "write a parent and its children on one site, and let verify = \"continuous\" watch over it",
        ),
        warning(
            "tables without a usable newest_column",
            &|table| newest.is_some_and(|name| !table.columns.iter().any(|column| is_newest_column(column, name))),
            "an integer, decimal or time column of that name; without it the later commit wins",
            "add the column, or correct `newest_column`",
        ),
    ];
    warnings.into_iter().flatten().collect()
}

fn check_age(source: &ServerFacts, target: &ServerFacts) -> Finding {
    let object = "versions of both";
    if version_numbers(&target.version) >= version_numbers(&source.version) {
        return Finding::ok(
            ErrorCode::TargetOlderThanSource,
            object,
            format!("{} to {}", source.version, target.version),
        );
    }
    Finding::bad(
        Severity::Warn,
        ErrorCode::TargetOlderThanSource,
        object,
        format!("{} to {}, which is older", source.version, target.version),
        "a target no older than the source: it may not know a definition, type or collation",
        "upgrade the target",
    )
}

fn check_packets(source: &ServerFacts, target: &ServerFacts) -> Finding {
    let object = "max_allowed_packet of the target";
    if target.max_allowed_packet >= source.max_allowed_packet {
        return Finding::ok(ErrorCode::TargetPacketSize, object, target.max_allowed_packet.to_string());
    }
    Finding::bad(
        Severity::Warn,
        ErrorCode::TargetPacketSize,
        object,
        target.max_allowed_packet.to_string(),
        format!(
            "{}, that of the source: the target may refuse its largest rows",
            source.max_allowed_packet
        ),
        format!("SET PERSIST max_allowed_packet = {}", source.max_allowed_packet),
    )
}

/// A target that folds names may take two tables for one.
fn check_names(source: &SourceFacts, target: &ServerFacts) -> Finding {
    let object = "lower_case_table_names of both";
    let (here, there) = (source.server.lower_case_table_names, target.lower_case_table_names);
    let same = |found: String| Finding::ok(ErrorCode::NameCaseMismatch, object, found);
    let found = format!("{here} on the source, {there} on the target");
    let mut folded: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for table in &source.tables {
        let name = table.target.to_string();
        folded.entry(name.to_lowercase()).or_default().insert(name);
    }
    let clashing: Vec<String> = folded.values().filter(|names| names.len() > 1).flatten().cloned().collect();
    if there != 0 && !clashing.is_empty() {
        return Finding::bad(
            Severity::Fail,
            ErrorCode::NameCaseMismatch,
            object,
            format!("{found}, where {} are one table", list(&clashing)),
            "names that differ by more than their case",
            "give one of them another name on the target: `to` of the table",
        );
    }
    if here == there {
        return same(format!("both {here}"));
    }
    let has_upper = folded.iter().any(|(lower, names)| names.iter().any(|name| name != lower));
    if !has_upper {
        return same(format!("{found}; every name is in lower case"));
    }
    Finding::bad(
        Severity::Warn,
        ErrorCode::NameCaseMismatch,
        object,
        found,
        "the same on both, or names in lower case: statements of the source may name a table that the target does not find",
        "give the tables names in lower case on the target: `to` of the tables (the variable is fixed when a server is made)",
    )
}

/// Collations of the tables that the target does not know.
async fn check_collations(session: &mut Session, source: &SourceFacts) -> Result<Finding, Error> {
    let object = "collations of the tables";
    let mut needed: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for table in &source.tables {
        let of_columns = table.columns.iter().filter_map(|column| column.collation.clone());
        for collation in of_columns.chain(table.collation.clone()) {
            needed
                .entry(current_name(&collation))
                .or_default()
                .insert(table.source.to_string());
        }
    }
    let known = session
        .rows::<String>("SELECT COLLATION_NAME FROM information_schema.COLLATIONS")
        .await?;
    let known: BTreeSet<String> = known.iter().map(|name| current_name(name)).collect();
    let missing: Vec<(&String, &BTreeSet<String>)> = needed.iter().filter(|(name, _)| !known.contains(*name)).collect();
    if missing.is_empty() {
        return Ok(Finding::ok(
            ErrorCode::MissingCollation,
            object,
            format!("{}, the target knows each", needed.len()),
        ));
    }
    let texts: Vec<String> = missing
        .iter()
        .map(|(name, tables)| format!("{name} of {}", list(&tables.iter().cloned().collect::<Vec<_>>())))
        .collect();
    let tables: BTreeSet<&String> = missing.iter().flat_map(|(_, tables)| tables.iter()).collect();
    let fix: Vec<String> = source
        .tables
        .iter()
        .filter(|table| tables.contains(&table.source.to_string()))
        .map(|table| {
            format!(
                "ALTER TABLE {} CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci",
                quote::table(&table.source)
            )
        })
        .collect();
    Ok(Finding::bad(
        Severity::Fail,
        ErrorCode::MissingCollation,
        object,
        format!("the target does not know {}", list(&texts)),
        "collations that both servers know",
        format!("{}; -- on the source; or upgrade the target", fix.join("; ")),
    ))
}

/// Servers from 8.0.30 on call `utf8_…` `utf8mb3_…`, and take both.
fn current_name(collation: &str) -> String {
    let lower = collation.to_lowercase();
    match lower.strip_prefix("utf8_") {
        Some(rest) => format!("utf8mb3_{rest}"),
        None => lower,
    }
}

/// Tables that are made later take the defaults of their schema. A schema with tables keeps its own: somebody else may have chosen it.
async fn check_schemas(session: &mut Session, source: &SourceFacts) -> Result<Finding, Error> {
    let object = "default collations of the schemas";
    let sql = "SELECT s.SCHEMA_NAME, s.DEFAULT_COLLATION_NAME FROM information_schema.SCHEMATA AS s \
               WHERE EXISTS (SELECT 1 FROM information_schema.TABLES AS t WHERE t.TABLE_SCHEMA = s.SCHEMA_NAME)";
    let there: BTreeMap<String, String> = session.rows::<(String, String)>(sql).await?.into_iter().collect();
    let differs = |(schema, wanted): &(&String, &String)| {
        let found = there.get(*schema);
        found.is_some_and(|found| current_name(found) != current_name(wanted))
    };
    let wanted = source
        .tables
        .iter()
        .filter_map(|table| Some((&table.target.schema, table.schema_collation.as_ref()?)));
    let other: BTreeMap<&String, &String> = wanted.filter(differs).collect();
    if other.is_empty() {
        return Ok(Finding::ok(
            ErrorCode::SchemaCollation,
            object,
            "the same, or made with the schema",
        ));
    }
    let found: Vec<String> = other.keys().map(|schema| format!("{schema} {}", there[*schema])).collect();
    let expected: Vec<String> = other.iter().map(|(schema, wanted)| format!("{schema} {wanted}")).collect();
    let fix: Vec<String> = other
        .iter()
        .map(|(schema, wanted)| format!("ALTER DATABASE {} COLLATE {wanted}", quote::identifier(schema)))
        .collect();
    Ok(Finding::bad(
        Severity::Warn,
        ErrorCode::SchemaCollation,
        object,
        list(&found),
        format!("those of the source, {}", list(&expected)),
        format!("{}; -- on the target", fix.join("; ")),
    ))
}

/// Definitions that depend on the time are carried out in the zone of the session that made them. An offset does for a zone that always has
/// the same, and for `SYSTEM`; a named zone with summer time must be known to the target.
async fn check_zone(session: &mut Session, source: &ServerFacts, target: &ServerFacts) -> Result<Finding, Error> {
    let object = "time_zone of both";
    let zone = &source.time_zone;
    let found = format!(
        "{zone} on the source, {} from UTC now; {} on the target",
        offset(source.utc_offset_minutes),
        target.time_zone
    );
    let sql = format!(
        "SELECT CONVERT_TZ('2020-01-01 12:00:00', {}, '+00:00') IS NOT NULL",
        quote::text(zone)
    );
    if zone == "SYSTEM" || source.steady_offset.is_some() || session.first::<bool>(sql).await? == Some(true) {
        return Ok(Finding::ok(ErrorCode::TargetTimeZone, object, found));
    }
    Ok(Finding::bad(
        Severity::Warn,
        ErrorCode::TargetTimeZone,
        object,
        format!("{zone} on the source, which the target does not know"),
        "a zone that both know: the target refuses statements of sessions in it",
        "fill the target's zones: mysql_tzinfo_to_sql /usr/share/zoneinfo | mysql mysql",
    ))
}

fn offset(minutes: i64) -> String {
    let sign = if minutes < 0 { '-' } else { '+' };
    format!("{sign}{:02}:{:02}", minutes.abs() / 60, minutes.abs() % 60)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::check::report::TableFacts;
    use crate::core::table::schema::TableName;

    #[test]
    fn one_server_on_both_sides_fails() {
        assert_eq!(check_pair("a", "a").severity, Severity::Fail);
        assert_eq!(check_pair("a", "b").severity, Severity::Ok);
    }

    fn names(tables: &[&str], here: u8, there: u8) -> Severity {
        let table = |table: &&str| {
            let name = TableName::new("s", *table);
            TableFacts {
                source: name.clone(),
                target: name,
                columns: Vec::new(),
                collation: None,
                schema_collation: None,
                has_key: true,
                key: Vec::new(),
                definition: None,
            }
        };
        let of = |lower_case_table_names| ServerFacts {
            lower_case_table_names,
            ..ServerFacts::default()
        };
        let source = SourceFacts {
            server: of(here),
            tables: tables.iter().map(table).collect(),
            ..SourceFacts::default()
        };
        check_names(&source, &of(there)).severity
    }

    #[test]
    fn names_matter_only_where_a_server_folds_them() {
        assert_eq!(names(&["a", "A"], 0, 0), Severity::Ok);
        assert_eq!(names(&["a", "A"], 0, 1), Severity::Fail);
        assert_eq!(names(&["Orders"], 0, 1), Severity::Warn);
        assert_eq!(names(&["orders"], 1, 0), Severity::Ok);
    }

    #[test]
    fn an_offset_reads_as_the_server_takes_it() {
        assert_eq!(
            (offset(0).as_str(), offset(330).as_str(), offset(-210).as_str()),
            ("+00:00", "+05:30", "-03:30")
        );
    }
}
