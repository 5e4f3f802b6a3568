//! Stores job records, one JSON document per job name.
//!
//! The job table writes them after each merge and reads them once at startup. A record that cannot be decoded stops the
//! peer, which would otherwise forget the job and its stops. This module does not merge records.

use peer_cluster::job_table::JobRecord;
use peer_cluster::record_admission;
use peer_flow::disk::StoreError;
use peer_replication::ids::JobName;
use peer_upgrade::Unreadable;
use redb::{ReadableTable, TableDefinition, WriteTransaction};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::store::Store;

/// Maps a job's name to its record, as JSON.
pub(super) const JOBS: TableDefinition<'static, &str, &[u8]> = TableDefinition::new("jobs");

impl Store {
    /// Loads all records, sorted by name.
    pub fn load_jobs<R: DeserializeOwned>(&self) -> Result<Vec<R>, StoreError> {
        let decode = |(name, bytes): (String, Vec<u8>)| {
            serde_json::from_slice(&bytes)
                .map_err(|error| self.unreadable(Unreadable::json(format!("the record of job {name}"), &error)))
        };
        self.read(all_jobs)?.into_iter().map(decode).collect()
    }

    /// Loads all records, and checks each as if another peer had sent it at `now_us`.
    pub fn load_valid_jobs(&self, now_us: u64) -> Result<Vec<JobRecord>, StoreError> {
        let records = self.load_jobs::<JobRecord>()?;
        for record in &records {
            record_admission::validate(record, now_us)
                .map_err(|reason| self.unreadable(Unreadable::damaged(format!("the record of job {}", record.name), reason)))?;
        }
        Ok(records)
    }

    /// Durably stores several records in one atomic transaction.
    pub fn put_jobs<R: Serialize>(&self, records: &[(&JobName, &R)]) -> Result<(), StoreError> {
        let encode = |(name, record): &(&JobName, &R)| {
            let bytes = serde_json::to_vec(record).expect("job records have string keys and no failing serializer");
            ((*name).clone(), bytes)
        };
        let encoded: Vec<(JobName, Vec<u8>)> = records.iter().map(encode).collect();
        self.write(|txn| {
            let mut jobs = txn.open_table(JOBS)?;
            for (name, bytes) in &encoded {
                jobs.insert(name.0.as_str(), bytes.as_slice())?;
            }
            Ok(())
        })
    }
}

/// Creates the table, so that read transactions can open it in a new file.
pub(super) fn create_tables(txn: &WriteTransaction) -> Result<(), redb::Error> {
    txn.open_table(JOBS)?;
    Ok(())
}

fn all_jobs(txn: &redb::ReadTransaction) -> Result<Vec<(String, Vec<u8>)>, redb::Error> {
    let mut all = Vec::new();
    for entry in txn.open_table(JOBS)?.iter()? {
        let (name, bytes) = entry?;
        all.push((name.value().to_owned(), bytes.value().to_vec()));
    }
    Ok(all)
}
