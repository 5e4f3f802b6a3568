//! The table that a request for digests names, and how its rows are digested.

use peer_schema::table::SourceTable;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// Both sides of a comparison must use the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DigestOptions {
    /// Whether the JSON number 1.0 counts as `1`, because one of the two servers prints it that way.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ignores_zero_fractions: bool,
    /// Whether ranges of rows are compared by CRC-32 instead of SHA-256, as in `peer copy`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub uses_checksums: bool,
}

/// On the link, this is the table, with the options among the fields of its `state`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Value")]
pub struct DigestedTable {
    pub table: Arc<SourceTable>,
    pub options: DigestOptions,
}

impl From<Arc<SourceTable>> for DigestedTable {
    fn from(table: Arc<SourceTable>) -> Self {
        Self {
            table,
            options: DigestOptions::default(),
        }
    }
}

impl From<SourceTable> for DigestedTable {
    fn from(table: SourceTable) -> Self {
        Arc::new(table).into()
    }
}

impl Serialize for DigestedTable {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.options == DigestOptions::default() {
            return self.table.serialize(serializer);
        }
        let with_options = || {
            let mut table = serde_json::to_value(&self.table)?;
            for (name, value) in Map::deserialize(serde_json::to_value(self.options)?)? {
                table["state"][name] = value;
            }
            Ok::<_, serde_json::Error>(table)
        };
        with_options().map_err(serde::ser::Error::custom)?.serialize(serializer)
    }
}

impl TryFrom<Value> for DigestedTable {
    type Error = serde_json::Error;

    fn try_from(table: Value) -> Result<Self, Self::Error> {
        Ok(Self {
            options: DigestOptions::deserialize(&table["state"])?,
            table: serde_json::from_value(table)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::ruled_table;

    #[test]
    fn options_travel_in_the_state_of_the_table() {
        let mut digested = DigestedTable::from(Arc::new(ruled_table("v int", "where = 'v < 9'")));
        digested.options.uses_checksums = true;
        let json = serde_json::to_value(&digested).unwrap();
        assert_eq!(json["state"]["uses_checksums"], true);
        assert_eq!(serde_json::from_value::<DigestedTable>(json).unwrap(), digested);
    }
}
