//! Values that are sent as JSON text inside a message, so that their types can gain fields without a new wire version.
//!
//! Messages between peers use it for jobs, progress and reports. The JSON is parsed when its message is
//! decoded, so a value that this build cannot parse makes the whole message malformed. On the wire, the JSON is an ordinary
//! bincode string.

use std::ops::Deref;

use bincode::de::{BorrowDecode, BorrowDecoder, Decode, Decoder};
use bincode::enc::{Encode, Encoder};
use bincode::error::{DecodeError, EncodeError};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::stream::catalog::Catalog;
use crate::stream::schema_change::Ddl;
use crate::stream::scope_change::ScopeChange;

/// A value that is sent as JSON text. It is boxed because jobs and reports are much larger than a message's other fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Json<T>(Box<T>);

impl<T> Json<T> {
    pub fn new(value: T) -> Self {
        Self(Box::new(value))
    }

    pub fn into_inner(self) -> T {
        *self.0
    }
}

impl<T> Deref for Json<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: Serialize> Encode for Json<T> {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        let text = serde_json::to_string(&self.0).map_err(|error| EncodeError::OtherString(error.to_string()))?;
        text.encode(encoder)
    }
}

impl<Context, T: DeserializeOwned> Decode<Context> for Json<T> {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let text = String::decode(decoder)?;
        let value = serde_json::from_str(&text).map_err(|error| DecodeError::OtherString(error.to_string()))?;
        Ok(Self(value))
    }
}

/// `derive(Decode)` requires this in addition to `Decode`. Nothing is borrowed.
impl<'de, Context, T: DeserializeOwned> BorrowDecode<'de, Context> for Json<T> {
    fn borrow_decode<D: BorrowDecoder<'de, Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        Self::decode(decoder)
    }
}

pub(crate) fn ddl_json(ddl: &Ddl) -> String {
    serde_json::to_string(ddl).expect("a schema change has only text keys")
}

pub(crate) fn catalog_json(catalog: &Catalog) -> String {
    serde_json::to_string(catalog).expect("a catalog has only text and number keys")
}

pub(crate) fn scope_json(change: &ScopeChange) -> String {
    serde_json::to_string(change).expect("a change of the job's tables has only text keys")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::codec::{decode, encode};
    use crate::wire::error::WireError;

    const LIMIT: usize = 1024;

    #[test]
    fn value_is_encoded_as_json_text() {
        let value = vec![Some("é".to_owned()), None];
        let text = serde_json::to_string(&value).expect("writes");
        let bytes = encode(&Json::new(value.clone()));
        assert_eq!(bytes, encode(&text));
        assert_eq!(
            decode::<Json<Vec<Option<String>>>>(&bytes, LIMIT).map(Json::into_inner),
            Ok(value)
        );
    }

    #[test]
    fn invalid_json_is_malformed() {
        for text in ["", "{", "{}", "[1]"] {
            let read = decode::<Json<Vec<String>>>(&encode(&text.to_owned()), LIMIT);
            assert!(matches!(read, Err(WireError::Malformed { .. })), "{text}: {read:?}");
        }
    }
}
