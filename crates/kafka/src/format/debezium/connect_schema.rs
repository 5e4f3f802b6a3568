//! Kafka Connect schemas, and the `{"schema":…,"payload":…}` wrapper that embeds a schema in a key or value.

use crate::format::json_writer::{JsonWriter, ToJson};

/// The Kafka Connect schema of a value. The value is required unless `optional` is called.
#[derive(Clone, Debug, Default)]
pub(super) struct ConnectSchema {
    kind: &'static str,
    /// Element schemas: `items` for an array, or `keys` and `values` for a map.
    elements: Vec<(&'static str, Self)>,
    fields: Vec<Self>,
    is_optional: bool,
    name: Option<String>,
    version: Option<u8>,
    doc: Option<String>,
    parameters: Vec<(&'static str, String)>,
    default: Option<JsonWriter>,
    /// The field name in the enclosing struct; `None` if there is no enclosing struct.
    field: Option<String>,
}

impl ConnectSchema {
    pub(crate) fn new(kind: &'static str) -> Self {
        Self { kind, ..Self::default() }
    }

    /// Returns the schema of a Kafka Connect logical type, with the schema version set to 1.
    pub(crate) fn logical(kind: &'static str, name: impl Into<String>) -> Self {
        Self::new(kind).named(name, Some(1))
    }

    pub(crate) fn array(items: Self) -> Self {
        Self {
            elements: vec![("items", items)],
            ..Self::new("array")
        }
    }

    pub(crate) fn string_map() -> Self {
        Self {
            elements: vec![("keys", Self::new("string")), ("values", Self::new("string"))],
            ..Self::new("map")
        }
    }

    pub(crate) fn named(self, name: impl Into<String>, version: Option<u8>) -> Self {
        Self {
            name: Some(name.into()),
            version,
            ..self
        }
    }

    pub(crate) fn optional(self) -> Self {
        Self {
            is_optional: true,
            ..self
        }
    }

    pub(crate) fn doc(mut self, doc: &str) -> Self {
        self.doc = Some(doc.to_owned());
        self
    }

    /// Adds a parameter unless its value is `None`.
    pub(crate) fn parameter(mut self, name: &'static str, value: Option<impl ToString>) -> Self {
        self.parameters.extend(value.map(|value| (name, value.to_string())));
        self
    }

    pub(crate) fn with_default(self, default: Option<JsonWriter>) -> Self {
        Self { default, ..self }
    }

    pub(crate) fn field(mut self, name: &str, mut schema: Self) -> Self {
        schema.field = Some(name.to_owned());
        self.fields.push(schema);
        self
    }

    pub(crate) fn required_fields(self, kind: &'static str, names: &[&str]) -> Self {
        names.iter().fold(self, |all, name| all.field(name, Self::new(kind)))
    }

    pub(crate) fn optional_fields(self, kind: &'static str, names: &[&str]) -> Self {
        names
            .iter()
            .fold(self, |all, name| all.field(name, Self::new(kind).optional()))
    }
}

impl ToJson for ConnectSchema {
    fn write(&self, json: &mut JsonWriter) {
        json.raw("{").member("type", self.kind);
        for (name, schema) in &self.elements {
            json.member(name, schema);
        }
        if self.kind == "struct" {
            json.name("fields").array(&self.fields);
        }
        json.member("optional", self.is_optional)
            .member_if_some("name", self.name.as_ref())
            .member_if_some("version", self.version)
            .member_if_some("doc", self.doc.as_ref());
        if !self.parameters.is_empty() {
            json.name("parameters").raw("{");
            for (name, value) in &self.parameters {
                json.member(name, value);
            }
            json.raw("}");
        }
        json.member_if_some("default", self.default.as_ref())
            .member_if_some("field", self.field.as_ref())
            .raw("}");
    }
}

/// Wraps a payload with its schema, unless the job writes no schemas.
#[derive(Debug)]
pub(super) struct PayloadWrapper(Option<JsonWriter>);

impl PayloadWrapper {
    pub(crate) fn new(has_schemas: bool, schema: impl FnOnce() -> ConnectSchema) -> Self {
        Self(has_schemas.then(|| JsonWriter::new(schema())))
    }

    /// Writes the wrapper around the payload that `write_payload` writes, and returns that callback's result.
    pub(crate) fn write<T>(&self, json: &mut JsonWriter, write_payload: impl FnOnce(&mut JsonWriter) -> T) -> T {
        let Some(schema) = &self.0 else { return write_payload(json) };
        let result = write_payload(json.raw("{").member("schema", schema).name("payload"));
        json.raw("}");
        result
    }

    /// Returns a wrapped JSON object whose fields are written by `write_members`.
    pub(crate) fn object(&self, write_members: impl FnOnce(&mut JsonWriter)) -> JsonWriter {
        let mut json = JsonWriter::default();
        self.write(&mut json, |json| {
            write_members(json.raw("{"));
            json.raw("}");
        });
        json
    }
}
