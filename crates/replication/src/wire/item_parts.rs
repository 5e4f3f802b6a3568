//! The encoding of those parts of an item for which it cannot be derived, because they are validated or have a more compact form.
//!
//! Rows, changes and table definitions are encoded by `peer_schema`.

use std::sync::Arc;

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode, impl_borrow_decode};

use crate::stream::catalog::Catalog;
use crate::stream::fingerprint::Fingerprint;
use crate::stream::log_details::{LogDetails, RowLocation};
use crate::stream::origin::Origin;
use crate::stream::schema_change::Ddl;
use crate::stream::scope_change::ScopeChange;
use crate::stream::transaction_set::{TransactionId, TransactionSet};
use crate::wire::codec::invalid;
use crate::wire::json::{decode_json, encode_json};

/// Encodes a type as the text of its `Display`, and decodes it with the given parser.
macro_rules! as_text {
    ($name:ty, $parse:expr) => {
        impl Encode for $name {
            fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
                self.to_string().encode(encoder)
            }
        }

        impl<Context> Decode<Context> for $name {
            fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
                $parse(&String::decode(decoder)?).map_err(invalid)
            }
        }

        impl_borrow_decode!($name);
    };
}

as_text!(TransactionSet, TransactionSet::parse);
as_text!(Fingerprint, str::parse::<Fingerprint>);
as_text!(Origin, parse_origin);

fn parse_origin(text: &str) -> Result<Origin, &'static str> {
    Origin::parse(text).ok_or("the origin of a transaction is not a list of servers")
}

macro_rules! as_json {
    ($name:ty) => {
        impl Encode for $name {
            fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
                encode_json(self, encoder)
            }
        }

        impl<Context> Decode<Context> for $name {
            fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
                decode_json(decoder)
            }
        }

        impl_borrow_decode!($name);
    };
}

as_json!(Catalog);
as_json!(ScopeChange);

/// The statement precedes the JSON, because it may not be UTF-8.
impl Encode for Ddl {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        self.statement.encode(encoder)?;
        encode_json(self, encoder)
    }
}

impl<Context> Decode<Context> for Ddl {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let statement = Decode::decode(decoder)?;
        Ok(Self {
            statement,
            ..decode_json(decoder)?
        })
    }
}

impl_borrow_decode!(Ddl);

/// An invalid GTID would be stored in the job's progress and make that progress unreadable.
impl<Context> Decode<Context> for TransactionId {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let (source, number, padding) = Decode::decode(decoder)?;
        Self { source, number, padding }.validated().map_err(invalid)
    }
}

impl_borrow_decode!(TransactionId);

/// A statement's text, which is sent only once, and the offset and index of each of its rows.
type StatementRows = (Option<Arc<str>>, Vec<(u64, u32)>);

impl Encode for LogDetails {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        let statement_rows = |places: &[RowLocation]| {
            let rows = places.iter().map(|place| (place.offset, place.row)).collect();
            (places[0].query.clone(), rows)
        };
        let statements: Vec<StatementRows> = self.statements().map(statement_rows).collect();
        (self.author, self.xid, statements).encode(encoder)
    }
}

impl<Context> Decode<Context> for LogDetails {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let (author, xid, statements): (_, _, Vec<StatementRows>) = Decode::decode(decoder)?;
        let mut places = Vec::new();
        for (query, rows) in statements {
            places.extend(rows.into_iter().map(|(offset, row)| RowLocation {
                offset,
                row,
                query: query.clone(),
            }));
        }
        Ok(Self { author, xid, places })
    }
}

impl_borrow_decode!(LogDetails);
