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

use crate::wire::codec::invalid;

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
        encode_json(&self.0, encoder)
    }
}

impl<Context, T: DeserializeOwned> Decode<Context> for Json<T> {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        decode_json(decoder).map(Self)
    }
}

/// `derive(Decode)` requires this in addition to `Decode`. Nothing is borrowed.
impl<'de, Context, T: DeserializeOwned> BorrowDecode<'de, Context> for Json<T> {
    fn borrow_decode<D: BorrowDecoder<'de, Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        Self::decode(decoder)
    }
}

pub(super) fn encode_json(value: &impl Serialize, encoder: &mut impl Encoder) -> Result<(), EncodeError> {
    let text = serde_json::to_string(value).map_err(|error| EncodeError::OtherString(error.to_string()))?;
    text.encode(encoder)
}

pub(super) fn decode_json<T: DeserializeOwned>(decoder: &mut impl Decoder) -> Result<T, DecodeError> {
    serde_json::from_str(&String::decode(decoder)?).map_err(invalid)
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
