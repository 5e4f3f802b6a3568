//! A Nomad job as a tree in which each value records its line number. The typed getters track which keys have been read.

use peer_replication::diagnostic::nearest_name::nearest;
use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::job::database::REDACTED;
use peer_replication::serialization::read_entries;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::dtle::conversion::Conversion;

/// Maximum nesting depth. DTLE's deepest option is at level 11.
const DEPTH_MAX: usize = 32;

#[derive(Clone, Debug)]
pub(super) struct DocumentNode {
    /// The line number, starting at 1.
    pub line: usize,
    pub content: NodeContent,
}

#[derive(Clone, Debug)]
pub(super) enum NodeContent {
    Scalar(Value),
    List(Vec<DocumentNode>),
    Object(Vec<(String, DocumentNode)>),
}

impl DocumentNode {
    /// Looks up a key case-insensitively, as Nomad does.
    pub(super) fn get(&self, key: &str) -> Option<&Self> {
        let NodeContent::Object(fields) = &self.content else {
            return None;
        };
        fields
            .iter()
            .find(|(name, node)| name.eq_ignore_ascii_case(key) && !node.is_null())
            .map(|(_, node)| node)
    }

    /// Returns the elements of a list. Any other value counts as a list of one, since `X {…}` and `X = [{…}]` mean the same.
    pub(super) fn items(&self) -> &[Self] {
        match &self.content {
            NodeContent::List(items) => items,
            _ => std::slice::from_ref(self),
        }
    }

    pub(super) fn as_text(&self) -> Option<String> {
        match &self.content {
            NodeContent::Scalar(Value::String(text)) => Some(text.clone()),
            NodeContent::Scalar(value @ (Value::Number(_) | Value::Bool(_))) => Some(value.to_string()),
            _ => None,
        }
    }

    /// Whether it is null, false, zero or empty, which is how Go writes a field that was not set.
    pub(super) fn is_zero(&self) -> bool {
        match &self.content {
            NodeContent::Scalar(value) => value.is_null() || *value == false || *value == 0 || *value == "",
            NodeContent::List(items) => items.iter().all(Self::is_zero),
            NodeContent::Object(fields) => fields.iter().all(|(_, node)| node.is_zero()),
        }
    }

    /// Returns the value without nulls, and with passwords redacted.
    pub(super) fn to_redacted_json(&self) -> Value {
        let field = |(key, node): &(String, Self)| {
            if key.eq_ignore_ascii_case("password") && !node.is_zero() {
                (key.clone(), REDACTED.into())
            } else {
                (key.clone(), node.to_redacted_json())
            }
        };
        match &self.content {
            NodeContent::Scalar(value) => value.clone(),
            NodeContent::List(items) => items.iter().map(Self::to_redacted_json).collect(),
            NodeContent::Object(fields) => Value::Object(fields.iter().filter(|(_, node)| !node.is_null()).map(field).collect()),
        }
    }

    fn is_null(&self) -> bool {
        matches!(self.content, NodeContent::Scalar(Value::Null))
    }
}

#[derive(Clone, Debug)]
pub(super) struct AtLine<T> {
    pub value: T,
    pub line: usize,
}

/// The fields of an object that have not been read yet. A getter reports a value of the wrong type as a fault, but does not
/// include the value in the message.
pub(super) struct Fields<'a> {
    pub line: usize,
    unread: Vec<(&'a str, &'a DocumentNode)>,
    /// The keys that the getters have requested, used to suggest a correction for a misspelled key.
    known: Vec<&'static str>,
}

impl<'a> Fields<'a> {
    pub(super) fn new(node: &'a DocumentNode, conversion: &mut Conversion) -> Self {
        let unread = match &node.content {
            NodeContent::Object(fields) => fields
                .iter()
                .filter(|(_, node)| !node.is_null())
                .map(|(key, node)| (key.as_str(), node))
                .collect(),
            _ => {
                conversion.fault(
                    ErrorCode::JobFileInvalidValue,
                    node.line,
                    "value",
                    "not a block or object",
                    "write it as `{ … }`",
                );
                Vec::new()
            }
        };
        Self {
            line: node.line,
            unread,
            known: Vec::new(),
        }
    }

    pub(super) fn empty(line: usize) -> Self {
        Self {
            line,
            unread: Vec::new(),
            known: Vec::new(),
        }
    }

    pub(super) fn append(&mut self, other: Self) {
        self.unread.extend(other.unread);
    }

    /// Reads a key. The key may appear more than once with the same value, because older DTLE files repeat options in both tasks.
    pub(super) fn node(&mut self, key: &'static str, conversion: &mut Conversion) -> Option<&'a DocumentNode> {
        self.known.push(key);
        let found: Vec<_> = self
            .unread
            .extract_if(.., |(name, _)| name.eq_ignore_ascii_case(key))
            .map(|(_, node)| node)
            .collect();
        let (first, others) = found.split_first()?;
        if let Some(other) = others.get(1).or(others.first().filter(|other| !is_same(other, first))) {
            conversion.refuse(
                other.line,
                key,
                &format!("the option repeats or contradicts line {}", first.line),
                "remove one of them",
            );
        }
        Some(first)
    }

    /// Reads a string or a number. An empty string counts as absent.
    pub(super) fn text(&mut self, key: &'static str, conversion: &mut Conversion) -> Option<AtLine<String>> {
        self.parsed(key, "a string", |text| Some(text.to_owned()), conversion)
    }

    pub(super) fn number(&mut self, key: &'static str, conversion: &mut Conversion) -> Option<AtLine<i64>> {
        // `nomad job inspect` prints every number of a task's configuration as a float, such as `3306.0`.
        let whole = |text: &str| text.strip_suffix(".0").unwrap_or(text).trim().parse().ok();
        self.parsed(key, "a whole number", whole, conversion)
    }

    pub(super) fn flag(&mut self, key: &'static str, conversion: &mut Conversion) -> Option<AtLine<bool>> {
        self.parsed(key, "true or false", |text| text.parse().ok(), conversion)
    }

    /// Reads a flag, and returns its line number if it is true.
    pub(super) fn enabled(&mut self, key: &'static str, conversion: &mut Conversion) -> Option<usize> {
        self.flag(key, conversion).filter(|flag| flag.value).map(|flag| flag.line)
    }

    pub(super) fn texts(&mut self, key: &'static str, conversion: &mut Conversion) -> Vec<AtLine<String>> {
        let mut texts = Vec::new();
        for item in self.node(key, conversion).into_iter().flat_map(DocumentNode::items) {
            match item.as_text() {
                Some(value) => texts.push(AtLine { value, line: item.line }),
                None => wrong_type(item, key, "a list of strings", conversion),
            }
        }
        texts
    }

    pub(super) fn blocks(&mut self, key: &'static str, conversion: &mut Conversion) -> Vec<Self> {
        let items = self.node(key, conversion).into_iter().flat_map(DocumentNode::items);
        items.map(|item| Self::new(item, conversion)).collect()
    }

    pub(super) fn block(&mut self, key: &'static str, conversion: &mut Conversion) -> Option<Self> {
        let mut blocks = self.blocks(key, conversion).into_iter();
        let first = blocks.next();
        if let Some(second) = blocks.next() {
            conversion.refuse(second.line, key, "a second block", "remove one of them");
        }
        first
    }

    /// Warns that each of `keys` has no effect, if it is set.
    pub(super) fn ignore(&mut self, keys: &[&'static str], reason: &str, conversion: &mut Conversion) {
        self.known.extend(keys);
        for (key, node) in self
            .unread
            .extract_if(.., |(name, _)| keys.iter().any(|key| name.eq_ignore_ascii_case(key)))
        {
            if !matches!(node.content, NodeContent::List(_) | NodeContent::Object(_)) || !node.is_zero() {
                conversion.ignore(node.line, key, reason);
            }
        }
    }

    /// Discards keys that only describe the state of a job in Nomad.
    pub(super) fn discard(&mut self, keys: &[&str]) {
        self.unread
            .retain(|(name, _)| !keys.iter().any(|key| name.eq_ignore_ascii_case(key)));
    }

    /// Warns that the unread keys of a Nomad block have no effect.
    pub(super) fn ignore_rest(&mut self, conversion: &mut Conversion) {
        for (key, node) in self.unread.drain(..).filter(|(_, node)| !node.is_zero()) {
            conversion.ignore(node.line, key, "has no effect, because `peer` has no such setting");
        }
    }

    /// Refuses the job if a DTLE block has unread keys.
    pub(super) fn refuse_rest(self, conversion: &mut Conversion) {
        for (key, node) in self.unread {
            let fix = nearest(key, self.known.iter().copied())
                .map_or("remove this option".to_owned(), |known| format!("write `{known}`"));
            conversion.fault(
                ErrorCode::JobFileUnknownKey,
                node.line,
                key,
                "DTLE has no such option in this block",
                &fix,
            );
        }
    }

    fn parsed<T>(
        &mut self,
        key: &'static str,
        form: &str,
        parse: impl Fn(&str) -> Option<T>,
        conversion: &mut Conversion,
    ) -> Option<AtLine<T>> {
        let node = self
            .node(key, conversion)
            .filter(|node| node.as_text().is_none_or(|text| !text.is_empty()))?;
        let value = node.as_text().and_then(|text| parse(&text));
        if value.is_none() {
            wrong_type(node, key, form, conversion);
        }
        Some(AtLine {
            value: value?,
            line: node.line,
        })
    }
}

fn is_same(one: &DocumentNode, other: &DocumentNode) -> bool {
    one.as_text() == other.as_text() && (one.as_text().is_some() || one.to_redacted_json() == other.to_redacted_json())
}

fn wrong_type(node: &DocumentNode, key: &str, form: &str, conversion: &mut Conversion) {
    conversion.fault(
        ErrorCode::JobFileInvalidValue,
        node.line,
        key,
        "a value of the wrong type",
        &format!("write {form}"),
    );
}

pub(super) fn syntax_fault(line: usize, found: &str) -> Diagnostic {
    Diagnostic::new(
        ErrorCode::JobFileSyntax,
        format!("line {line}"),
        found,
        "a Nomad job in HCL 2 or JSON",
        "correct this line",
    )
}

/// Converts byte offsets of a text to line numbers.
pub(super) struct LineIndex(Vec<usize>);

impl LineIndex {
    pub(super) fn new(text: &str) -> Self {
        Self(text.match_indices('\n').map(|(at, _)| at).collect())
    }

    pub(super) fn line(&self, offset: usize) -> usize {
        self.0.partition_point(|end| *end < offset) + 1
    }
}

/// Reads a job, with or without the `Job` object of Nomad's API around it.
pub(super) fn read_json(text: &str) -> Result<DocumentNode, Diagnostic> {
    let raw: &RawValue = serde_json::from_str(text).map_err(|error| syntax_fault(error.line(), &error.to_string()))?;
    let root = json_node(text, &LineIndex::new(text), raw, 0)?;
    let other_format = match (root.get("src_task"), root.get("Tasks")) {
        (Some(task), _) => Some((
            task.line,
            "a request body for DTLE's /v2 API",
            "export the job with `nomad job inspect`, and submit the output",
        )),
        (_, Some(tasks)) => Some((
            tasks.line,
            "a DTLE 2.x job",
            "rewrite the job in the format of DTLE 3 or 4, or as job.toml",
        )),
        _ => None,
    };
    match other_format {
        Some((line, found, fix)) => Err(Diagnostic {
            fix: fix.into(),
            ..syntax_fault(line, found)
        }),
        None => Ok(root.get("Job").unwrap_or(&root).clone()),
    }
}

/// Converts a raw JSON value to a node. The value borrows from `text`, so its line can be computed from its address.
fn json_node(text: &str, lines: &LineIndex, raw: &RawValue, depth: usize) -> Result<DocumentNode, Diagnostic> {
    let line = lines.line(raw.get().as_ptr().addr() - text.as_ptr().addr());
    let invalid = |_| syntax_fault(line, "an invalid string or number");
    let child = |raw| json_node(text, lines, raw, depth + 1);
    let content = match raw.get().as_bytes().first() {
        _ if depth > DEPTH_MAX => return Err(syntax_fault(line, "values that are nested too deeply")),
        Some(b'{') => {
            let mut json = serde_json::Deserializer::from_str(raw.get());
            let fields: Vec<(String, &RawValue)> = read_entries(&mut json, "an object").map_err(invalid)?;
            let fields = fields.into_iter().map(|(key, raw)| Ok((key, child(raw)?)));
            NodeContent::Object(fields.collect::<Result<_, Diagnostic>>()?)
        }
        Some(b'[') => {
            let items: Vec<&RawValue> = serde_json::from_str(raw.get()).map_err(invalid)?;
            NodeContent::List(items.into_iter().map(child).collect::<Result<_, _>>()?)
        }
        _ => NodeContent::Scalar(serde_json::from_str(raw.get()).map_err(invalid)?),
    };
    Ok(DocumentNode { line, content })
}
