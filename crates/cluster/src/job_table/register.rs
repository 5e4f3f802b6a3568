//! Last-writer-wins registers in the records of the job table: database groups, alerts, and the state of a cut-over.
//!
//! A register is stored as an unknown field of a record. When merging unknown fields, every version of `peer` keeps the value
//! whose JSON text sorts last. The text begins with the register's version, so peers that do not know the register still merge it
//! correctly and pass it on.

use peer_replication::ids::{Incarnation, JobName};
use peer_replication::job::ResolveRequest;
use peer_replication::serialization::Extra;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::job_table::merge::merge_extra;
use crate::job_table::record::JobRecord;

pub trait Register: Serialize + DeserializeOwned {
    const FIELD: &'static str;

    /// Returns the version of this value. In a merge, the value with the higher version wins.
    fn version(&self) -> u64;

    fn of(record: &JobRecord) -> Option<Self> {
        Self::for_key(record, "")
    }

    /// Reads the register for `key`, for register types that have one value per key.
    fn for_key(record: &JobRecord, key: &str) -> Option<Self> {
        let (_, value) = record
            .extra
            .iter()
            .find(|(field, _)| field.strip_prefix(Self::FIELD) == Some(key))?;
        Self::deserialize(value.get(1)?).ok()
    }

    /// Returns a write of this value that applies only to a record of `incarnation`.
    fn write(&self, incarnation: Incarnation) -> RegisterWrite {
        self.write_key(incarnation, "")
    }

    /// Like `write`, but for the register of `key`.
    fn write_key(&self, incarnation: Incarnation, key: &str) -> RegisterWrite {
        let value = json!([format!("{:020}", self.version()), self]);
        RegisterWrite {
            incarnation,
            field: Extra::from_iter([(Self::FIELD.to_owned() + key, value)]),
        }
    }
}

/// A pending write of a register value to a record.
#[derive(Clone, Debug)]
pub struct RegisterWrite {
    incarnation: Incarnation,
    field: Extra,
}

impl RegisterWrite {
    /// Returns the record with this value merged in. If the record already has a newer value, that value is kept. Returns `None`
    /// if the record has another incarnation. A missing record is created with incarnation 0, which means that it is not a job.
    pub fn apply(&self, name: &JobName, old: Option<&JobRecord>) -> Option<JobRecord> {
        let mut record = old.cloned().unwrap_or_else(|| JobRecord {
            name: name.clone(),
            ..JobRecord::default()
        });
        record.extra = merge_extra(&record.extra, &self.field);
        (record.incarnation == self.incarnation).then_some(record)
    }
}

impl Register for ResolveRequest {
    const FIELD: &'static str = "conflict_order";

    fn version(&self) -> u64 {
        self.number
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job_table::database_group::DatabaseGroup;
    use crate::job_table::merge::merge;

    #[test]
    fn later_value_wins_after_partition() {
        let [early, late] = [(9, "z"), (10, "a")].map(|(version, primary)| {
            let group = DatabaseGroup {
                version,
                primary: primary.into(),
                ..DatabaseGroup::default()
            };
            group
                .write(Incarnation(0))
                .apply(&JobName("group:g".into()), None)
                .expect("a new name")
        });
        assert_eq!([merge(&early, &late), merge(&late, &early)], [late.clone(), late]);
    }
}
