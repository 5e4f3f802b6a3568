//! Converts any command to an HTTP request and back. `cli::client` sends the request, and `api::http` receives it.
//!
//! Serde turns a command's arguments into named fields, and its [`Route`] determines whether each field goes in the path, the
//! query or the body. HTTP callers can set every field that serde knows, so an option that only the command line handles needs
//! `#[serde(skip)]`.

use std::fmt::{self, Display};

use axum::http::Method;
use peer_replication::serialization::read_entries;
use serde::de::value::{MapAccessDeserializer, MapDeserializer};
use serde::de::{Deserializer, Error, IntoDeserializer, Visitor};
use serde_json::{Map, Value};
use url::form_urlencoded;

use crate::commands::PeerCommand;
use crate::commands::arguments::{JobText, job_name, peer_name};
use crate::commands::error::CommandError;

/// The HTTP method and path of a command. By default it takes no query and no body.
///
/// A `{field}` placeholder in the path is replaced by the command's field of that name. `{job}` and `{peer}` must be valid names
/// of a job and a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    pub method: &'static Method,
    pub path: &'static str,
    query: QueryUse,
    body: BodyUse,
    variant: Option<&'static str>,
    flag: Option<&'static str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum QueryUse {
    Refused,
    Ignored,
    Fields,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BodyUse {
    Ignored,
    Text(&'static str),
    Json(&'static str),
    Fields { is_optional: bool },
}

impl Route {
    const fn new(method: &'static Method, path: &'static str) -> Self {
        Self {
            method,
            path,
            query: QueryUse::Refused,
            body: BodyUse::Ignored,
            variant: None,
            flag: None,
        }
    }

    pub(crate) const fn get(path: &'static str) -> Self {
        Self::new(&Method::GET, path)
    }

    pub(crate) const fn post(path: &'static str) -> Self {
        Self::new(&Method::POST, path)
    }

    pub(crate) const fn delete(path: &'static str) -> Self {
        Self::new(&Method::DELETE, path)
    }

    /// Puts the fields that are not in the path or body in the query string. Fields that are `false` or `None` are omitted.
    pub(crate) const fn query(mut self) -> Self {
        self.query = QueryUse::Fields;
        self
    }

    /// Makes the route ignore a query string instead of rejecting it.
    pub(crate) const fn lenient(mut self) -> Self {
        self.query = QueryUse::Ignored;
        self
    }

    /// Puts the fields that are not in the path in the body, as a JSON object.
    pub(crate) const fn json(mut self) -> Self {
        self.body = BodyUse::Fields { is_optional: false };
        self
    }

    /// Like [`Self::json`], but an empty body counts as `{}`.
    pub(crate) const fn optional_json(mut self) -> Self {
        self.body = BodyUse::Fields { is_optional: true };
        self
    }

    /// Puts `field` in the body, as plain text.
    pub(crate) const fn text_body(mut self, field: &'static str) -> Self {
        self.body = BodyUse::Text(field);
        self
    }

    pub(crate) const fn json_body(mut self, field: &'static str) -> Self {
        self.body = BodyUse::Json(field);
        self
    }

    /// Binds the route to the subcommand `name`. The request then carries that subcommand's fields.
    pub(crate) const fn variant(mut self, name: &'static str) -> Self {
        self.variant = Some(name);
        self
    }

    /// Binds the route to commands whose boolean `field` is true.
    pub(crate) const fn flag(mut self, field: &'static str) -> Self {
        self.flag = Some(field);
        self
    }

    fn path_field(&self) -> Option<&'static str> {
        Some(self.path.split_once('{')?.1.split_once('}')?.0)
    }

    fn body_field(&self) -> Option<&'static str> {
        match self.body {
            BodyUse::Text(field) | BodyUse::Json(field) => Some(field),
            BodyUse::Ignored | BodyUse::Fields { .. } => None,
        }
    }

    /// Returns the path with its parameter replaced by `name`.
    pub(crate) fn path_with(&self, name: &str) -> String {
        match self.path_field() {
            Some(field) => self.path.replace(&format!("{{{field}}}"), name),
            None => self.path.to_owned(),
        }
    }

    /// Builds the request for a serialized command; `None` if the route does not match the command.
    fn request(self, command: &Value) -> Option<HttpRequest> {
        let arguments = match self.variant {
            Some(variant) if command == variant => &Value::Null,
            Some(variant) => command.get(variant)?,
            None => command,
        };
        if self.flag.is_some_and(|flag| arguments[flag] != true) {
            return None;
        }
        let mut fields = arguments.as_object().cloned().unwrap_or_default();
        let mut take = |field| fields.remove(field).filter(|value| !value.is_null());
        let name = self
            .path_field()
            .map_or(Some(String::new()), |field| take(field).map(plain))?;
        let body = match self.body {
            BodyUse::Ignored => String::new(),
            BodyUse::Text(field) => plain(take(field)?),
            BodyUse::Json(field) => take(field)?.to_string(),
            BodyUse::Fields { .. } => Value::from(std::mem::take(&mut fields)).to_string(),
        };
        let query = match self.flag {
            Some(_) if self.query != QueryUse::Fields => String::new(),
            _ => query_of(
                fields
                    .into_iter()
                    .filter(|(field, _)| Some(field.as_str()) != self.flag)
                    .collect(),
            ),
        };
        debug_assert!(
            query.is_empty() || self.query == QueryUse::Fields,
            "{self} cannot carry {query}"
        );
        Some(HttpRequest {
            route: self,
            name,
            query,
            body: body.into(),
        })
    }
}

impl Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.method, self.path_with("NAME"))
    }
}

/// A value as text, without the quotes of a JSON string.
fn plain(value: Value) -> String {
    match value {
        Value::String(text) => text,
        other => other.to_string(),
    }
}

fn query_of(fields: Map<String, Value>) -> String {
    let set = fields
        .into_iter()
        .filter(|(_, value)| !matches!(value, Value::Null | Value::Bool(false)));
    let pairs = set.map(|(field, value)| (field, plain(value)));
    form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish()
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpRequest {
    pub route: Route,
    /// The parameter of the path; empty if the path has none.
    pub name: String,
    pub query: String,
    pub body: Vec<u8>,
}

impl HttpRequest {
    /// Builds the request for a command, using the first of its routes that matches.
    pub(crate) fn new<C: PeerCommand>(command: &C) -> Self {
        let fields = serde_json::to_value(command).expect("the arguments of a command that is sent serialize");
        let request = C::ROUTES.iter().find_map(|route| route.request(&fields));
        request.expect("every form of a command has a route")
    }

    pub(crate) fn target(&self) -> String {
        let separator = if self.query.is_empty() { "" } else { "?" };
        format!("{}{separator}{}", self.route.path_with(&self.name), self.query)
    }

    /// Deserializes the request into its command.
    ///
    /// # Errors
    /// A parameter is unknown, missing, repeated or invalid.
    pub(crate) fn command<C: PeerCommand>(&self) -> Result<C, CommandError> {
        C::deserialize(self.arguments(C::ROUTES)?).map_err(|error| self.refusal(error))
    }

    fn arguments(&self, routes: &[Route]) -> Result<Input, CommandError> {
        let route = self.route;
        let mut fields = self.parameters()?;
        // Reject a parameter that a related route takes from its path or body. Otherwise `POST /v1/leave?peer=…` would act like
        // `POST /v1/members/…/leave`, but bypass its validation.
        let siblings = routes.iter().filter(|other| other.variant == route.variant);
        let mut reserved = siblings.flat_map(|other| [other.path_field(), other.body_field()]).flatten();
        if let Some(field) = reserved.find(|field| fields.iter().any(|(name, _)| name == field)) {
            return Err(self.refusal(format!("unknown field `{field}`")));
        }
        match route.path_field() {
            Some("job") => drop(job_name(&self.name)?),
            Some("peer") => drop(peer_name(&self.name)?),
            _ => {}
        }
        let placed = [
            route.path_field().map(|field| (field, Input::Text(self.name.clone()))),
            route.flag.map(|field| (field, Input::Json(true.into()))),
            self.body_field()?,
        ];
        fields.extend(placed.into_iter().flatten().map(|(field, value)| (field.to_owned(), value)));
        Ok(Input::Fields(match route.variant {
            Some(variant) => vec![(variant.to_owned(), Input::Fields(fields))],
            None => fields,
        }))
    }

    /// Returns the fields that the caller supplied, in the query string and in a JSON body.
    fn parameters(&self) -> Result<Vec<(String, Input)>, CommandError> {
        let pairs = form_urlencoded::parse(self.query.as_bytes()).into_owned();
        let mut fields = match self.route.query {
            QueryUse::Refused if !self.query.is_empty() => return Err(self.refusal(format!("the query `?{}`", self.query))),
            QueryUse::Refused | QueryUse::Ignored => Vec::new(),
            QueryUse::Fields => pairs.map(|(field, value)| (field, Input::Text(value))).collect(),
        };
        if let BodyUse::Fields { is_optional } = self.route.body
            && !(is_optional && self.body.is_empty())
        {
            let mut json = serde_json::Deserializer::from_slice(&self.body);
            // Unlike a `Value`, this keeps duplicate fields, so that they can be rejected.
            let read = read_entries::<_, String, Value>(&mut json, "an object").and_then(|entries| json.end().map(|()| entries));
            let entries = read.map_err(|error| self.refusal(format!("an invalid JSON body: {error}")))?;
            fields.extend(entries.into_iter().map(|(field, value)| (field, Input::Json(value))));
        }
        Ok(fields)
    }

    fn body_field(&self) -> Result<Option<(&'static str, Input)>, CommandError> {
        Ok(match self.route.body {
            BodyUse::Text(field) => {
                let text = std::str::from_utf8(&self.body).map_err(|error| JobText::invalid("body", error.to_string()))?;
                Some((field, Input::Text(text.to_owned())))
            }
            BodyUse::Json(field) => {
                let json = serde_json::from_slice(&self.body);
                let json = json.map_err(|error| self.refusal(format!("an invalid JSON body: {error}")))?;
                Some((field, Input::Json(json)))
            }
            BodyUse::Ignored | BodyUse::Fields { .. } => None,
        })
    }

    fn refusal(&self, found: impl Display) -> CommandError {
        let expected = match (self.route.query, self.route.body) {
            (QueryUse::Fields, _) => "the arguments of the command in the query",
            (_, BodyUse::Ignored) => "a valid path and no query",
            (_, BodyUse::Text(_)) => "the arguments of the command as text in the body",
            (_, BodyUse::Json(_) | BodyUse::Fields { .. }) => "the arguments of the command as JSON in the body",
        };
        let fix = "see docs/reference/http-api.md for the request, and `peer help COMMAND` for its arguments";
        CommandError::usage(&self.route.to_string(), &found.to_string(), expected, fix)
    }
}

/// A value from any part of a request, in a form that serde can deserialize. This type is needed because `serde_urlencoded` reads
/// only the query and `serde_json` reads only the body.
enum Input {
    /// Untyped text from the path, the query or a plain body. The field's type determines whether `123` is a number or a name.
    Text(String),
    Json(Value),
    Fields(Vec<(String, Input)>),
}

impl Input {
    fn deserialize_scalar<'de, V: Visitor<'de>>(self, visitor: V) -> serde_json::Result<V::Value> {
        match self {
            Self::Text(text) => match serde_json::from_str(&text) {
                Ok(value @ (Value::Bool(_) | Value::Number(_))) => value.deserialize_any(visitor),
                _ => Err(Error::invalid_value(serde::de::Unexpected::Str(&text), &visitor)),
            },
            other => other.deserialize_any(visitor),
        }
    }
}

impl<'de> Deserializer<'de> for Input {
    type Error = serde_json::Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> serde_json::Result<V::Value> {
        match self {
            Self::Text(text) => visitor.visit_string(text),
            Self::Json(value) => value.deserialize_any(visitor),
            Self::Fields(fields) => visitor.visit_map(MapDeserializer::new(fields.into_iter())),
        }
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> serde_json::Result<V::Value> {
        self.deserialize_scalar(visitor)
    }

    fn deserialize_u64<V: Visitor<'de>>(self, visitor: V) -> serde_json::Result<V::Value> {
        self.deserialize_scalar(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> serde_json::Result<V::Value> {
        match self {
            Self::Json(Value::Null) => visitor.visit_none(),
            Self::Fields(fields) if fields.is_empty() => visitor.visit_none(),
            other => visitor.visit_some(other),
        }
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> serde_json::Result<V::Value> {
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> serde_json::Result<V::Value> {
        visitor.visit_unit()
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> serde_json::Result<V::Value> {
        match self {
            Self::Text(text) => visitor.visit_enum(text.into_deserializer()),
            Self::Json(value) => value.deserialize_enum("", &[], visitor),
            Self::Fields(fields) => visitor.visit_enum(MapAccessDeserializer::new(MapDeserializer::new(fields.into_iter()))),
        }
    }

    serde::forward_to_deserialize_any! {
        i8 i16 i32 i64 u8 u16 u32 f32 f64 char str string bytes byte_buf newtype_struct seq tuple tuple_struct map struct
        identifier ignored_any
    }
}

impl IntoDeserializer<'_, serde_json::Error> for Input {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}
