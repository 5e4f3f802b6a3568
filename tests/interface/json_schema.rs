//! The facts of a JSON Schema. A subject is the path to a value, so the names of the schema's definitions may change.

use itertools::Itertools;
use serde_json::{Value, json};

use super::facts::{Facts, breaks};

/// Who writes the value. An input may accept more than before, whereas an output may not become something else.
#[derive(Clone, Copy, PartialEq)]
pub enum Direction {
    Input,
    Output,
}

/// Describes `schema`, whose references point into `document`.
pub fn describe(document: &Value, schema: &Value, subject: &str, direction: Direction) -> Facts {
    let mut walk = Walk {
        document,
        direction,
        references: Vec::new(),
        facts: Facts::new(),
    };
    walk.visit(schema, subject);
    walk.facts
}

struct Walk<'a> {
    document: &'a Value,
    direction: Direction,
    /// The references that lead to the current node. They end the walk in a recursive schema.
    references: Vec<&'a str>,
    facts: Facts,
}

impl<'a> Walk<'a> {
    fn visit(&mut self, node: &'a Value, subject: &str) {
        self.facts.insert(subject.to_owned());
        let properties = match self.direction {
            Direction::Input => input_properties(node),
            Direction::Output => output_properties(node),
        };
        self.facts
            .extend(properties.iter().map(|property| format!("{subject}: {property}")));
        if let Some(reference) = node["$ref"].as_str()
            && !self.references.contains(&reference)
        {
            self.references.push(reference);
            self.visit(resolved(self.document, node), subject);
            self.references.pop();
        }
        self.visit_members(node, subject);
        self.visit_forms(node, subject);
    }

    fn visit_members(&mut self, node: &'a Value, subject: &str) {
        for (key, member) in node["properties"].as_object().into_iter().flatten() {
            let path = format!("{subject}.{key}");
            self.visit(member, &path);
            if list(&node["required"]).contains(&json!(key)) {
                self.facts.insert(match self.direction {
                    Direction::Input => format!("{subject}: requires {key}"),
                    Direction::Output => format!("{path}: always present"),
                });
            }
        }
        for (keyword, suffix) in [("items", "[]"), ("additionalProperties", ".*")] {
            if node[keyword].is_object() {
                self.visit(&node[keyword], &format!("{subject}{suffix}"));
            }
        }
        for (index, item) in list(&node["prefixItems"]).iter().enumerate() {
            self.visit(item, &format!("{subject}[{index}]"));
        }
    }

    /// Alternative objects become subjects of their own, as in `sink(kafka)`, because each has its own required keys.
    fn visit_forms(&mut self, node: &'a Value, subject: &str) {
        let forms: Vec<&Value> = ["anyOf", "oneOf", "allOf"]
            .iter()
            .flat_map(|word| list(&node[word]))
            .collect();
        let labels: Vec<_> = forms.iter().map(|form| label(resolved(self.document, form))).collect();
        let has_several = labels.iter().flatten().count() > 1;
        for (form, label) in forms.into_iter().zip(labels) {
            match label.filter(|_| has_several) {
                Some(label) => self.visit(form, &format!("{subject}({label})")),
                None => self.visit(form, subject),
            }
        }
    }
}

/// Follows `$ref`, if the node has one.
pub fn resolved<'a>(document: &'a Value, node: &'a Value) -> &'a Value {
    match node["$ref"].as_str() {
        Some(reference) => document.pointer(&reference[1..]).expect(reference),
        None => node,
    }
}

/// Returns the items of an array, a single value by itself, or nothing for an absent keyword.
pub fn list(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(items) => items,
        single => std::slice::from_ref(single),
    }
}

/// Names an object by its `kind`, or else by its required keys; `None` if the form is not an object.
fn label(form: &Value) -> Option<String> {
    let kind = &form["properties"].as_object()?.get("kind").unwrap_or(&Value::Null)["enum"];
    let words = if list(kind).len() == 1 { kind } else { &form["required"] };
    Some(list(words).iter().filter_map(Value::as_str).join(","))
}

fn input_properties(node: &Value) -> Vec<String> {
    let types = list(&node["type"]).iter().filter_map(Value::as_str);
    let mut properties: Vec<String> = types.map(|name| format!("accepts {name}")).collect();
    properties.extend(list(&node["enum"]).iter().map(|value| format!("value {value}")));
    properties.extend(node.get("enum").map(|_| "requires a listed value".to_owned()));
    for (property, pointers) in [
        ("default", &["/default"][..]),
        ("unit", &["/x-quantity/unit"]),
        ("at least", &["/minimum", "/minLength", "/minItems", "/x-quantity/min"]),
        ("at most", &["/maximum", "/maxLength", "/maxItems", "/x-quantity/max"]),
    ] {
        let values = pointers.iter().filter_map(|pointer| node.pointer(pointer));
        properties.extend(values.map(|value| format!("{property} {value}")));
    }
    properties
}

fn output_properties(node: &Value) -> Vec<String> {
    let types = list(&node["type"]).iter().filter_map(Value::as_str);
    let mut properties: Vec<String> = types.map(|name| format!("may be {name}")).collect();
    if ["type", "$ref", "anyOf", "oneOf", "allOf"]
        .iter()
        .all(|word| node.get(word).is_none())
    {
        properties.push("may be anything".to_owned());
    }
    properties.extend(list(&node["enum"]).iter().map(|value| format!("value {value}")));
    properties
}

fn breaks_of(direction: Direction, changed: &Value) -> Vec<String> {
    let released = json!({
        "properties": { "id": { "$ref": "#/definitions/id" }, "mode": { "enum": ["a", "b"], "default": "a" } },
        "required": ["id"],
        "definitions": { "id": { "type": "integer" } },
    });
    let facts = |schema| describe(schema, schema, "x", direction);
    breaks(&facts(&released), &facts(changed))
}

#[test]
fn input_breaks_when_it_accepts_less_or_changes_a_default() {
    let changed = json!({
        "properties": { "id": { "type": ["integer", "null"] }, "mode": { "enum": ["b", "c"], "default": "b" }, "new": {} },
        "required": ["new"],
    });
    let expected = ["x.mode: default \"a\"", "x.mode: value \"a\"", "x: requires new"];
    assert_eq!(breaks_of(Direction::Input, &changed), expected);
}

#[test]
fn output_breaks_when_a_field_disappears_or_gains_a_type() {
    let changed = json!({ "properties": { "id": { "type": ["integer", "null"] }, "new": {} }, "required": ["new"] });
    let expected = ["x.id: always present", "x.mode", "x.id: may be null"];
    assert_eq!(breaks_of(Direction::Output, &changed), expected);
}
