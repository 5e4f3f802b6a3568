//! Serializes a field as another type, for keys of a job file that do not correspond to one field of the spec.

use std::borrow::Cow;
use std::fmt::Display;
use std::marker::PhantomData;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// With `#[serde(with = "Via::<Keys>")]`, a field is converted to and from `Keys`, and has the schema of `Keys`.
pub(crate) struct Via<Keys>(PhantomData<Keys>);

impl<Keys> Via<Keys> {
    pub(crate) fn serialize<T: Clone, S: Serializer>(field: &T, serializer: S) -> Result<S::Ok, S::Error>
    where
        Keys: From<T> + Serialize,
    {
        Keys::from(field.clone()).serialize(serializer)
    }

    pub(crate) fn deserialize<'de, T, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error>
    where
        Keys: Deserialize<'de>,
        T: TryFrom<Keys, Error: Display>,
    {
        T::try_from(Keys::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}

impl<Keys: JsonSchema> JsonSchema for Via<Keys> {
    fn inline_schema() -> bool {
        Keys::inline_schema()
    }

    fn schema_name() -> Cow<'static, str> {
        Keys::schema_name()
    }

    fn schema_id() -> Cow<'static, str> {
        Keys::schema_id()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        Keys::json_schema(generator)
    }
}
