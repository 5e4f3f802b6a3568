//! Reads a job in HCL into the tree that the `nomad` command would send as JSON. Nothing is evaluated.

use hcl_edit::Span;
use hcl_edit::expr::{Expression, ObjectKey};
use hcl_edit::structure::{Block, Structure};
use hcl_edit::template::Element;
use peer_replication::diagnostic::Diagnostic;
use serde_json::Value;

use crate::dtle::document::{DocumentNode, LineIndex, NodeContent, syntax_fault};

/// Keys whose name in JSON is not simply their name in camel case.
const RENAMED: [(&str, &str); 9] = [
    ("id", "ID"),
    ("group", "TaskGroups"),
    ("task", "Tasks"),
    ("constraint", "Constraints"),
    ("affinity", "Affinities"),
    ("spread", "Spreads"),
    ("target", "SpreadTarget"),
    ("restart", "RestartPolicy"),
    ("operator", "Operand"),
];
const REPEATABLE: [&str; 6] = ["group", "task", "constraint", "affinity", "spread", "target"];
/// Operators that may be written as a key.
const SHORT_FORMS: [&str; 7] = [
    "regexp",
    "version",
    "semver",
    "set_contains",
    "set_contains_all",
    "set_contains_any",
    "distinct_hosts",
];
const NOT_EVALUATED: &str =
    "a variable, function or expression; run `nomad job run -output FILE` to evaluate it and print the job as JSON";

/// Maximum items per block. The limit is needed because repeated blocks are found by a linear search.
const BLOCK_ITEMS_MAX: usize = 5000;

type FieldList = Vec<(String, DocumentNode)>;

pub(super) fn read(text: &str) -> Result<DocumentNode, Diagnostic> {
    let body = hcl_edit::parser::parse_body(text).map_err(|error| syntax_fault(error.location().line(), error.message()))?;
    let reader = HclReader {
        text,
        lines: LineIndex::new(text),
    };
    let mut job = None;
    for structure in body.iter() {
        match structure.as_block() {
            Some(block) if block.has_ident("job") && job.is_none() => job = Some(reader.block(block, false)?),
            Some(block) if block.has_ident("job") => return Err(syntax_fault(reader.line(block), "a second job")),
            _ => return Err(syntax_fault(reader.line(structure), NOT_EVALUATED)),
        }
    }
    job.ok_or_else(|| syntax_fault(1, "no `job` block"))
}

struct HclReader<'a> {
    text: &'a str,
    lines: LineIndex,
}

impl HclReader<'_> {
    /// Converts an HCL block. `is_verbatim` is true inside a task's `config`, whose keys are DTLE's and are not renamed.
    fn block(&self, block: &Block, is_verbatim: bool) -> Result<DocumentNode, Diagnostic> {
        let kind = block.ident.as_str();
        let line = self.line(block);
        let mut fields = FieldList::new();
        if block.body.len() > BLOCK_ITEMS_MAX {
            return Err(syntax_fault(line, "a block with too many entries"));
        }
        for structure in block.body.iter() {
            match structure {
                Structure::Attribute(attribute) if is_verbatim => {
                    fields.push((attribute.key.as_str().to_owned(), self.expression(&attribute.value)?))
                }
                Structure::Attribute(attribute) => {
                    fields.extend(nomad_fields(kind, attribute.key.as_str(), self.expression(&attribute.value)?))
                }
                Structure::Block(inner) => self.add_block(kind, inner, is_verbatim, &mut fields)?,
            }
        }
        let label_key = match kind {
            "job" => "ID",
            "target" => "Value",
            _ => "Name",
        };
        if let Some(label) = block
            .labels
            .first()
            .filter(|_| fields.iter().all(|(key, _)| key != label_key))
        {
            fields.push((label_key.to_owned(), scalar(line, label.as_str())));
        }
        Ok(DocumentNode {
            line,
            content: NodeContent::Object(fields),
        })
    }

    fn add_block(&self, parent: &str, block: &Block, is_verbatim: bool, fields: &mut FieldList) -> Result<(), Diagnostic> {
        let kind = block.ident.as_str();
        let node = self.block(block, is_verbatim || kind == "config")?;
        let (key, node) = match (parent, kind) {
            _ if is_verbatim => (kind.to_owned(), node),
            // A task outside a group gets an implicit group with the task's name.
            ("job", "task") => {
                let name = node.get("Name").map(|name| ("Name".to_owned(), name.clone()));
                let line = node.line;
                let tasks = ("Tasks".to_owned(), list_of(node));
                (
                    "TaskGroups".to_owned(),
                    DocumentNode {
                        line,
                        content: NodeContent::Object(name.into_iter().chain([tasks]).collect()),
                    },
                )
            }
            ("group", "reschedule") => ("ReschedulePolicy".to_owned(), node),
            _ => (json_key(kind), node),
        };
        let is_list = is_verbatim || REPEATABLE.contains(&kind);
        match fields
            .iter_mut()
            .find(|(known, _)| *known == key)
            .map(|(_, known)| &mut known.content)
        {
            Some(NodeContent::List(items)) if is_list => items.push(node),
            _ => fields.push((key, if is_list { list_of(node) } else { node })),
        }
        Ok(())
    }

    fn expression(&self, expression: &Expression) -> Result<DocumentNode, Diagnostic> {
        let line = self.line(expression);
        let content = match expression {
            Expression::Null(_) => NodeContent::Scalar(Value::Null),
            Expression::Bool(flag) => NodeContent::Scalar((**flag).into()),
            Expression::Number(number) => {
                NodeContent::Scalar(number.as_i64().map_or_else(|| number.as_f64().into(), Value::from))
            }
            Expression::String(text) => NodeContent::Scalar(text.as_str().into()),
            Expression::StringTemplate(template) => self.template(template.iter(), line)?,
            Expression::HeredocTemplate(heredoc) => self.template(heredoc.template.iter(), line)?,
            Expression::Array(items) => {
                NodeContent::List(items.iter().map(|item| self.expression(item)).collect::<Result<_, _>>()?)
            }
            Expression::Object(object) => {
                let field = |(key, value): (&ObjectKey, &hcl_edit::expr::ObjectValue)| {
                    let key = key.as_ident().map(|ident| ident.as_str()).or_else(|| key.as_expr()?.as_str());
                    Ok((
                        key.ok_or_else(|| syntax_fault(line, NOT_EVALUATED))?.to_owned(),
                        self.expression(value.expr())?,
                    ))
                };
                NodeContent::Object(object.iter().map(field).collect::<Result<_, Diagnostic>>()?)
            }
            _ => return Err(syntax_fault(line, NOT_EVALUATED)),
        };
        Ok(DocumentNode { line, content })
    }

    /// Keeps an interpolation such as `${node.datacenter}` as it is written.
    fn template<'e>(&self, elements: impl Iterator<Item = &'e Element>, line: usize) -> Result<NodeContent, Diagnostic> {
        let mut text = String::new();
        for element in elements {
            let written = element.span().and_then(|span| self.text.get(span)).unwrap_or_default();
            let is_evaluated = written.contains('(')
                || ["var.", "local."]
                    .iter()
                    .any(|scope| written.trim_start_matches(['$', '{', ' ']).starts_with(scope));
            match element {
                Element::Literal(literal) => text.push_str(literal),
                Element::Interpolation(_) if !is_evaluated => text.push_str(written),
                _ => return Err(syntax_fault(line, NOT_EVALUATED)),
            }
        }
        Ok(NodeContent::Scalar(text.into()))
    }

    fn line(&self, item: &impl Span) -> usize {
        self.lines.line(item.span().map_or(0, |span| span.start))
    }
}

/// Converts an HCL attribute, in a block of the kind `block`, to the equivalent fields of Nomad's JSON.
fn nomad_fields(block: &str, key: &str, node: DocumentNode) -> FieldList {
    let line = node.line;
    let is_test = ["constraint", "affinity"].contains(&block);
    let operand = ("Operand".to_owned(), scalar(line, key));
    let as_text = |node: DocumentNode| node.as_text().map_or(node, |text| scalar(line, text));
    match key {
        "attribute" if is_test => vec![("LTarget".to_owned(), node)],
        "value" if is_test => vec![("RTarget".to_owned(), as_text(node))],
        "distinct_property" if is_test => vec![operand, ("LTarget".to_owned(), node)],
        _ if is_test && SHORT_FORMS.contains(&key) => vec![operand, ("RTarget".to_owned(), as_text(node))],
        "interval" | "delay" | "max_delay" => {
            let nanoseconds = node.as_text().as_deref().and_then(go_duration_ns);
            vec![(json_key(key), nanoseconds.map_or(node, |ns| scalar(line, ns)))]
        }
        _ => vec![(json_key(key), node)],
    }
}

fn json_key(key: &str) -> String {
    let capitalized = |word: &str| {
        word.chars()
            .take(1)
            .flat_map(char::to_uppercase)
            .chain(word.chars().skip(1))
            .collect::<String>()
    };
    let renamed = RENAMED.iter().find(|(hcl, _)| *hcl == key);
    renamed.map_or_else(|| key.split('_').map(capitalized).collect(), |(_, json)| (*json).to_owned())
}

/// Reads a duration such as `1h30m`.
fn go_duration_ns(text: &str) -> Option<u64> {
    let mut rest = text;
    let mut total = 0.0;
    while !rest.is_empty() {
        let (number, after) = rest.split_at(rest.find(char::is_alphabetic)?);
        let (unit, next) = after.split_at(after.find(|c: char| c.is_ascii_digit()).unwrap_or(after.len()));
        let (_, factor) = [("ms", 1e6), ("s", 1e9), ("m", 6e10), ("h", 3.6e12)]
            .into_iter()
            .find(|(name, _)| *name == unit)?;
        total += number.parse::<f64>().ok().filter(|number| *number >= 0.0)? * factor;
        rest = next;
    }
    Some(total as u64)
}

fn scalar(line: usize, value: impl Into<Value>) -> DocumentNode {
    DocumentNode {
        line,
        content: NodeContent::Scalar(value.into()),
    }
}

fn list_of(node: DocumentNode) -> DocumentNode {
    DocumentNode {
        line: node.line,
        content: NodeContent::List(vec![node]),
    }
}
