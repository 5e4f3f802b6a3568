//! Compares records with a golden file: topic by topic, in their order, and each scalar by its bytes and its place.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::value::RawValue;

use super::exceptions::{Difference, Exception, LISTED, Rule};
use super::file::GoldenFile;

/// The ends of the paths whose values differ from run to run. Only their JSON type is compared.
const VARYING: [&str; 10] = [
    ".ts_ms",
    ".ts_us",
    ".ts_ns",
    ".source.server_id",
    ".source.gtid",
    ".source.file",
    ".source.pos",
    ".source.thread",
    ".transaction.id",
    ".runId",
];

/// A record as a consumer gets it.
#[derive(Clone, Debug)]
pub struct TextRecord {
    pub topic: String,
    pub key: Option<String>,
    pub value: Option<String>,
    pub headers: Vec<(String, String)>,
}

#[derive(Debug, Default)]
pub struct Comparison {
    /// The records of the golden file, all heartbeats counted as one.
    pub records: usize,
    /// Those of them that needed no exception.
    pub equal: usize,
    /// The names of the exceptions that were needed.
    pub listed: BTreeSet<&'static str>,
    /// The differences that no exception covers.
    pub unexplained: Vec<String>,
}

/// Compares the records that were written under `file.spec(schemas)`. `more` are exceptions beside the listed ones.
pub fn compare(file: &GoldenFile, schemas: bool, records: &[TextRecord], more: &[Exception]) -> Comparison {
    let exceptions = [LISTED, more].concat();
    let (golden, ours) = (by_topic(file.records(schemas), schemas), by_topic(records, schemas));
    let mut comparison = Comparison::default();
    for topic in golden.keys().chain(ours.keys()).collect::<BTreeSet<_>>() {
        let [golden, ours] = [&golden, &ours].map(|topics| topics.get(topic).map_or(&[][..], Vec::as_slice));
        let expected = comparison.without_absent(file, golden, &exceptions);
        if expected.len() != ours.len() {
            let counts = format!("expected {} records, found {}", expected.len(), ours.len());
            comparison.unexplained.push(format!("{} {topic}: {counts}", file.name()));
        }
        for (golden, ours) in expected.into_iter().zip(ours) {
            comparison.add_pair(file, golden, ours, &exceptions);
        }
    }
    comparison
}

impl Comparison {
    fn without_absent<'a>(
        &mut self,
        file: &GoldenFile,
        golden: &'a [FlatRecord<'a>],
        exceptions: &[Exception],
    ) -> Vec<&'a FlatRecord<'a>> {
        self.records += golden.len();
        let is_expected = |at: &usize| {
            let found = exceptions
                .iter()
                .find(|(_, rule)| matches!(rule, Rule::Absent(covers) if covers(file, &golden[*at..])));
            self.listed.extend(found.map(|(name, _)| name));
            found.is_none()
        };
        (0..golden.len()).filter(is_expected).map(|at| &golden[at]).collect()
    }

    fn add_pair(&mut self, file: &GoldenFile, record: &FlatRecord<'_>, ours: &FlatRecord<'_>, exceptions: &[Exception]) {
        let mut all = differences(&record.scalars, &ours.scalars);
        if record.schemas != ours.schemas {
            all.extend(differences(&record.schema_scalars(), &ours.schema_scalars()));
        }
        self.equal += usize::from(all.is_empty());
        for (path, golden, ours) in &all {
            let file = file.name();
            let difference = Difference {
                file,
                record,
                path,
                golden,
                ours,
            };
            match exceptions
                .iter()
                .find(|(_, rule)| matches!(rule, Rule::Differs(covers) if covers(&difference)))
            {
                Some((name, _)) => self.listed.extend([name]),
                None => self
                    .unexplained
                    .push(format!("{file} {} {path}: expected `{golden}`, found `{ours}`", record.topic)),
            }
        }
    }
}

/// Paths such as `value.after.id`, each with the JSON text that stands there, in the order of the record.
type Scalars<'a> = Vec<(String, &'a str)>;

pub struct FlatRecord<'a> {
    pub topic: &'a str,
    scalars: Scalars<'a>,
    /// Schemas are long and mostly equal, so they are taken apart only when they differ.
    schemas: Vec<(String, &'a str)>,
}

impl<'a> FlatRecord<'a> {
    /// Returns the text at a path without its quotes. It is empty if the record has no such path.
    pub fn get(&self, path: &str) -> &'a str {
        self.scalars
            .iter()
            .find(|(known, _)| known == path)
            .map_or("", |(_, text)| text.trim_matches('"'))
    }

    fn new(record: &'a TextRecord, has_schemas: bool) -> Self {
        let (mut scalars, mut schemas) = (Vec::new(), Vec::new());
        for (name, text) in [("key", &record.key), ("value", &record.value)] {
            match text {
                None => scalars.push((name.to_owned(), "none")),
                Some(text) if has_schemas => {
                    let inner = text.strip_prefix("{\"schema\":").and_then(|text| text.strip_suffix('}'));
                    let (schema, payload) = inner.and_then(|inner| inner.split_once(",\"payload\":")).expect(text);
                    schemas.push((format!("{name}_schema"), schema));
                    flatten(name.into(), payload, &mut scalars);
                }
                Some(text) => flatten(name.into(), text, &mut scalars),
            }
        }
        scalars.extend(
            record
                .headers
                .iter()
                .map(|(name, value)| (format!("header.{name}"), value.as_str())),
        );
        for (path, text) in scalars.iter_mut().filter(|(_, text)| *text != "null") {
            if VARYING.iter().any(|end| path.ends_with(end)) || (record.topic == "dbz.transaction" && path.ends_with(".id")) {
                *text = if text.parse::<u64>().is_ok() { "a number" } else { "a string" };
            }
        }
        Self {
            topic: &record.topic,
            scalars,
            schemas,
        }
    }

    fn schema_scalars(&self) -> Scalars<'a> {
        let mut scalars = Vec::new();
        for (path, schema) in &self.schemas {
            flatten(path.clone(), schema, &mut scalars);
        }
        scalars
    }
}

fn by_topic(records: &[TextRecord], has_schemas: bool) -> BTreeMap<&str, Vec<FlatRecord<'_>>> {
    let mut topics = BTreeMap::<_, Vec<_>>::new();
    for record in records {
        topics
            .entry(record.topic.as_str())
            .or_default()
            .push(FlatRecord::new(record, has_schemas));
    }
    // The number of heartbeats depends on the clock, and the order of CREATE TABLE … SELECT on the index that is read.
    topics.entry("__debezium-heartbeat.dbz").or_default().truncate(1);
    topics
        .entry("dbz.g.ev4")
        .or_default()
        .sort_by_key(|record| record.get("key.id"));
    topics
}

/// Returns the members of a JSON object, each as the slice of the text in which it stands.
pub fn members(object: &str) -> BTreeMap<String, &str> {
    let members: BTreeMap<String, &RawValue> = serde_json::from_str(object).expect(object);
    members.into_iter().map(|(name, value)| (name, value.get())).collect()
}

fn flatten<'a>(path: String, json: &'a str, scalars: &mut Scalars<'a>) {
    let mut children: Vec<(String, &str)> = match json.as_bytes()[0] {
        b'{' => members(json).into_iter().collect(),
        b'[' => {
            let elements: Vec<&RawValue> = serde_json::from_str(json).unwrap();
            let elements = elements.into_iter().map(RawValue::get).enumerate();
            elements
                .map(|(at, text)| (label(text).unwrap_or_else(|| at.to_string()), text))
                .collect()
        }
        _ => Vec::new(),
    };
    if children.is_empty() {
        return scalars.push((path, json));
    }
    children.sort_by_key(|(_, text)| text.as_ptr());
    for (name, text) in children {
        flatten(format!("{path}.{name}"), text, scalars);
    }
}

/// Returns the name of the field, column or table that an element of an array describes.
fn label(element: &str) -> Option<String> {
    let members = element.starts_with('{').then(|| members(element))?;
    let name = ["field", "name", "data_collection"]
        .iter()
        .find_map(|key| members.get(*key))?;
    Some(name.trim_matches('"').to_owned())
}

/// Returns each path at which the two differ, with both texts. A path that is out of order differs as `its place`.
fn differences<'a>(golden: &Scalars<'a>, ours: &Scalars<'a>) -> Vec<(String, &'a str, &'a str)> {
    if golden == ours {
        return Vec::new();
    }
    let [expected, found] = [golden, ours].map(|scalars| scalars.iter().cloned().collect::<BTreeMap<_, _>>());
    let paths: BTreeSet<_> = expected.keys().chain(found.keys()).collect();
    let text = |side: &BTreeMap<String, &'a str>, path: &str| side.get(path).copied().unwrap_or("nothing");
    let texts = paths
        .into_iter()
        .map(|path| (path.clone(), text(&expected, path), text(&found, path)));
    let is_shared = |(path, _): &&(String, &str)| expected.contains_key(path) && found.contains_key(path);
    let places = golden.iter().filter(is_shared).zip(ours.iter().filter(is_shared));
    let moved = places
        .filter(|(a, b)| a.0 != b.0)
        .map(|(a, _)| (a.0.clone(), "its place", "another place"));
    texts.filter(|(_, golden, ours)| golden != ours).chain(moved).collect()
}

#[test]
fn comparison_detects_changed_reordered_and_missing_records() {
    let file = GoldenFile::read("3.7.1/names-avro");
    let unexplained = |records: &[TextRecord]| compare(&file, true, records, &[]).unexplained.len();
    let with = |old: &str, new: &str| {
        let mut records = file.records(true).to_vec();
        records[0].value = records[0].value.as_ref().map(|value| value.replacen(old, new, 1));
        unexplained(&records)
    };
    assert_eq!(unexplained(file.records(true)), 0);
    assert_eq!(unexplained(&file.records(true)[..2]), 1);
    assert_eq!(with("int32", "int64"), 1);
    assert_eq!(with(r#""_":3"#, r#""_":3.0"#), 1);
    assert_eq!(with(r#""a_b_c":2,"_":3"#, r#""_":3,"a_b_c":2"#), 2);
}
