//! This peer's votes in elections. A vote counts only once it is on disk. Votes are never deleted, because fencing tokens would
//! then repeat.

use peer_cluster::election::{PaxosAcceptor, Proposal};
use peer_flow::disk::StoreError;
use redb::{ReadableTable, ReadableTableMetadata, TableDefinition};

use crate::store::Store;

/// Maps an election's name to this peer's voting state, as JSON.
const ELECTIONS: TableDefinition<'static, &str, &[u8]> = TableDefinition::new("elections");
/// Maximum number of elections in a cluster, so that callers cannot fill the disks. The value is an estimate.
const ELECTIONS_MAX: u64 = 10_000;

/// Votes on a proposal, and returns the durable result.
pub(crate) fn vote(store: &Store, election: &str, proposal: Proposal) -> Result<PaxosAcceptor, StoreError> {
    store.write(|txn| {
        let mut table = txn.open_table(ELECTIONS)?;
        let mut acceptor: PaxosAcceptor = match table.get(election)? {
            Some(json) => serde_json::from_slice(json.value()).map_err(std::io::Error::other)?,
            None if table.len()? < ELECTIONS_MAX => PaxosAcceptor::default(),
            None => return Err(std::io::Error::other(format!("the limit of {ELECTIONS_MAX} elections has been reached")).into()),
        };
        acceptor.vote(proposal);
        table.insert(
            election,
            serde_json::to_vec(&acceptor).expect("a vote has no maps").as_slice(),
        )?;
        Ok(acceptor)
    })
}
