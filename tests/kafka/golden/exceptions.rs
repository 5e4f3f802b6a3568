//! Where peer may differ from the golden files. docs/reference/kafka-formats.md explains each exception under its name.

use peer_schema::sql::name::TableName;

use super::comparison::FlatRecord;
use super::file::GoldenFile;

pub type Exception = (&'static str, Rule);

#[derive(Clone, Copy)]
pub enum Rule {
    /// Covers a golden record that peer does not write. It is the first of the slice; the rest of its topic follows.
    Absent(fn(&GoldenFile, &[FlatRecord<'_>]) -> bool),
    /// Covers one scalar of a record.
    Differs(fn(&Difference<'_>) -> bool),
}

/// One scalar that differs, with the JSON text of both sides.
pub struct Difference<'a> {
    pub file: &'a str,
    /// The golden record.
    pub record: &'a FlatRecord<'a>,
    pub path: &'a str,
    pub golden: &'a str,
    pub ours: &'a str,
}

impl Difference<'_> {
    fn is_one_of(&self, pairs: &[(&str, &str)]) -> bool {
        pairs.contains(&(self.golden.trim_matches('"'), self.ours.trim_matches('"')))
    }

    fn is_about(&self, table: &str) -> bool {
        self.record.get("value.source.table") == table
    }

    fn is_copied(&self) -> bool {
        self.record.get("value.op") == "r"
    }

    fn is_of_old_release(&self) -> bool {
        !self.file.starts_with("3.7")
    }
}

pub const LISTED: &[Exception] = &[
    ("server-charset", Rule::Absent(server_charset)),
    ("ddl-without-effect", Rule::Absent(ddl_without_effect)),
    ("foreign-ddl", Rule::Absent(foreign_ddl)),
    ("empty-transaction", Rule::Absent(empty_transaction)),
    ("keyless-tombstone", Rule::Absent(keyless_tombstone)),
    ("float-rounding", Rule::Differs(float_rounding)),
    ("float-digits", Rule::Differs(float_digits)),
    ("timestamp-digits", Rule::Differs(timestamp_digits)),
    ("zero-timestamp", Rule::Differs(zero_timestamp)),
    ("zero-year", Rule::Differs(zero_year)),
    ("json-blanks", Rule::Differs(json_blanks)),
    ("json-scalars", Rule::Differs(json_scalars)),
    ("label-escapes", Rule::Differs(label_escapes)),
    ("unsigned-default", Rule::Differs(unsigned_default)),
    ("binary-default", Rule::Differs(binary_default)),
    ("table-order", Rule::Differs(table_order)),
    ("stale-row", Rule::Differs(stale_row)),
    ("snapshot-null", Rule::Differs(snapshot_null)),
    ("type-synonyms", Rule::Differs(type_synonyms)),
    ("create-select", Rule::Differs(create_select)),
];

fn server_charset(_: &GoldenFile, records: &[FlatRecord<'_>]) -> bool {
    records[0].get("value.ddl").starts_with("SET character_set_server=")
}

fn ddl_without_effect(_: &GoldenFile, records: &[FlatRecord<'_>]) -> bool {
    let sql = records[0].get("value.ddl");
    sql.starts_with("CREATE TABLE IF NOT EXISTS vecs") || sql.ends_with("`never_was`")
}

fn foreign_ddl(file: &GoldenFile, records: &[FlatRecord<'_>]) -> bool {
    let [database, tables, sql] = ["value.source.db", "value.source.table", "value.ddl"].map(|path| records[0].get(path));
    let tables = if sql.contains("INDEX i ON ev3") { "ev3" } else { tables };
    let is_foreign = |table| !["", "null"].contains(&table) && !file.has_table(&TableName::new(database, table));
    records[0].topic == "dbz" && (database == "g2" || sql.contains(" VIEW ") || tables.split(',').all(is_foreign))
}

fn empty_transaction(_: &GoldenFile, records: &[FlatRecord<'_>]) -> bool {
    records.iter().take(2).any(|record| record.get("value.event_count") == "0")
}

fn keyless_tombstone(_: &GoldenFile, records: &[FlatRecord<'_>]) -> bool {
    ["key", "value"].map(|path| records[0].get(path)) == ["none"; 2]
}

fn float_rounding(found: &Difference<'_>) -> bool {
    let rounded = found.ours.parse::<f32>().map(|exact| format!("{exact:.5e}").parse::<f32>());
    found.is_copied()
        && ["value.after.f", "value.after.f24", "value.after.f_u"].contains(&found.path)
        && rounded == Ok(found.golden.parse())
}

fn float_digits(found: &Difference<'_>) -> bool {
    found.is_one_of(&[("4.9E-324", "5.0E-324"), ("1.17549435E-38", "1.1754944E-38")])
}

fn timestamp_digits(found: &Difference<'_>) -> bool {
    let trimmed = found.ours.trim_end_matches("Z\"").trim_end_matches('0').trim_end_matches('.');
    found.is_copied() && found.path.starts_with("value.after.ts") && found.golden == format!("{trimmed}Z\"")
}

fn zero_timestamp(found: &Difference<'_>) -> bool {
    found.is_of_old_release()
        && found.path.starts_with("value.after.ts")
        && found.golden.starts_with("\"1970-01-01T00:00:00")
        && ["null", "\"1970-01-01T00:00:00Z\""].contains(&found.ours)
}

fn zero_year(found: &Difference<'_>) -> bool {
    let is_zero_row = ["2", "5", "102", "105"].contains(&found.record.get("key.id"));
    is_zero_row && found.path == "value.after.y" && found.is_one_of(&[("2000", "0"), ("1900", "0")])
}

fn json_blanks(found: &Difference<'_>) -> bool {
    found.is_copied() && found.is_about("jsons") && found.golden.replace(", ", ",").replace(": ", ":") == found.ours
}

fn json_scalars(found: &Difference<'_>) -> bool {
    let corrected = found
        .golden
        .replace(&format!("{:.0}", 1e100), "1e100")
        .replace(&format!("{:.73}", 1e-7), "0.0000001")
        .replace("13:0-35:0-57.00000-789", "-12:34:56.789000")
        .replace("BQ==", "base64:type15:BQ==")
        .replace("eHl6", "base64:type15:eHl6");
    found.is_about("jsons") && corrected == found.ours
}

fn label_escapes(found: &Difference<'_>) -> bool {
    let corrected = found.golden.replace(r"b\\\\\\\\s", r"b\\s").replace(r"b\\\\s", r"b\\s");
    (found.record.topic != "dbz" && corrected == found.ours)
        || (found.is_of_old_release() && found.is_one_of(&[(r"x\\,y", "x,y")]))
}

fn unsigned_default(found: &Difference<'_>) -> bool {
    found.is_about("defs") && found.is_one_of(&[("9223372036854775807", "-1")])
}

fn binary_default(found: &Difference<'_>) -> bool {
    found.is_about("defs") && found.is_one_of(&[("YmJcMFww", "YmIAAA=="), ("62625c305c30", "62620000")])
}

fn table_order(found: &Difference<'_>) -> bool {
    found.path.starts_with("value.data_collections.") && found.golden == "its place"
}

fn stale_row(found: &Difference<'_>) -> bool {
    found.record.topic == "dbz" && found.path == "value.source.row" && found.ours == "0"
}

fn snapshot_null(found: &Difference<'_>) -> bool {
    found.file.ends_with("nulls-kept") && found.path == "value.source.snapshot" && found.is_one_of(&[("null", "false")])
}

/// The table `words` has the same columns as `words2` and needs no such exception.
fn type_synonyms(found: &Difference<'_>) -> bool {
    let is_covered = match found.path.split('.').collect::<Vec<_>>()[..] {
        ["value", "after", _] => found.is_one_of(&[("true", "1"), ("false", "0"), ("b", "YgAA"), ("null", "0.5")]),
        ["value", "ddl"] => found.golden.replace("BINARY(3)", "CHAR(3) BYTE") == found.ours,
        ["value_schema", .., "bo" | "bn" | "r" | "f4" | "cb", "type" | "default"]
        | [.., "columns", _, "typeName" | "typeExpression"]
        | [
            ..,
            "bo" | "bn" | "r" | "f53" | "nv" | "cb",
            "jdbcType" | "length" | "charsetName",
        ]
        | [.., "bn", "defaultValueExpression"] => true,
        _ => false,
    };
    found.is_about("words2") && is_covered
}

fn create_select(found: &Difference<'_>) -> bool {
    let paths = ["ddl", "op", "source.snapshot", "source.gtid", "source.row", "source.thread"];
    found.is_about("ev4") && paths.contains(&found.path.trim_start_matches("value."))
}
