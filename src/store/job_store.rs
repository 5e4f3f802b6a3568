//! Stores job records, one JSON document per job name.
//!
//! The job table writes them after each merge and reads them once at startup. A record that cannot be decoded is quarantined
//! unchanged and reported. It blocks neither startup nor the other jobs, and the job is recovered from another peer's copy of the
//! table. This module does not merge records.

use peer_flow::disk::StoreError;
use peer_replication::ids::JobName;
use redb::{ReadableTable, TableDefinition, WriteTransaction};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::store::Store;

/// Maps a job's name to its record, as JSON.
const JOBS: TableDefinition<'static, &str, &[u8]> = TableDefinition::new("jobs");
/// Maps a job's name and this peer's generation to the raw bytes of a record that could not be decoded.
const QUARANTINE: TableDefinition<'static, (&str, u64), &[u8]> = TableDefinition::new("quarantine");

/// The job records loaded at startup.
#[derive(Debug)]
pub struct LoadedJobs<R> {
    /// The successfully decoded records, sorted by name.
    pub records: Vec<R>,
    /// The records that could not be decoded, at this start or any earlier one.
    pub quarantined: Vec<Quarantined>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quarantined {
    pub name: JobName,
    /// This peer's generation when the record was quarantined.
    pub generation: u64,
    /// The decoder's error message.
    pub reason: String,
    pub bytes: Vec<u8>,
}

impl Store {
    /// Loads all records, and quarantines those that cannot be decoded.
    pub fn load_jobs<R: DeserializeOwned>(&self) -> Result<LoadedJobs<R>, StoreError> {
        let (_, generation) = self.identity();
        let mut records = Vec::new();
        let mut bad = Vec::new();
        for (name, bytes) in self.read(all_jobs)? {
            match serde_json::from_slice::<R>(&bytes) {
                Ok(record) => records.push(record),
                Err(_) => bad.push((name, bytes)),
            }
        }
        if !bad.is_empty() {
            self.write(|txn| quarantine(txn, &bad, generation.0))?;
        }
        let quarantined = self.read(all_quarantined)?;
        let quarantined = quarantined.into_iter().map(explain::<R>).collect();
        Ok(LoadedJobs { records, quarantined })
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

/// Creates the tables, so that read transactions can open them in a new file.
pub(super) fn create_tables(txn: &WriteTransaction) -> Result<(), redb::Error> {
    txn.open_table(JOBS)?;
    txn.open_table(QUARANTINE)?;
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

fn all_quarantined(txn: &redb::ReadTransaction) -> Result<Vec<(String, u64, Vec<u8>)>, redb::Error> {
    let mut all = Vec::new();
    for entry in txn.open_table(QUARANTINE)?.iter()? {
        let (key, bytes) = entry?;
        let (name, generation) = key.value();
        all.push((name.to_owned(), generation, bytes.value().to_vec()));
    }
    Ok(all)
}

fn quarantine(txn: &WriteTransaction, bad: &[(String, Vec<u8>)], generation: u64) -> Result<(), redb::Error> {
    let mut jobs = txn.open_table(JOBS)?;
    let mut quarantine = txn.open_table(QUARANTINE)?;
    for (name, bytes) in bad {
        quarantine.insert((name.as_str(), generation), bytes.as_slice())?;
        jobs.remove(name.as_str())?;
    }
    Ok(())
}

fn explain<R: DeserializeOwned>((name, generation, bytes): (String, u64, Vec<u8>)) -> Quarantined {
    let reason = match serde_json::from_slice::<R>(&bytes) {
        Ok(_) => "quarantined by another version of peer".to_owned(),
        Err(error) => error.to_string(),
    };
    Quarantined {
        name: JobName(name),
        generation,
        reason,
        bytes,
    }
}
