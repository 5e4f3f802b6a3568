//! The revoked peers as this peer knows them: the list is on disk, and in force at the QUIC endpoint.

use std::sync::{Arc, Mutex, PoisonError};

use tokio::task::spawn_blocking;
use tracing::info;

use crate::core::access::revocation::RevocationList;
use crate::store::access_store::AccessStore;
use crate::store::error::StoreError;
use crate::transport::revocation::RevocationFilter;

/// The one way to change the revocation list. Clones share it.
#[derive(Clone)]
pub struct Revocations {
    store: AccessStore,
    filter: RevocationFilter,
    /// The list as the disk has it. Its lock lets one change run after the other.
    stored: Arc<Mutex<RevocationList>>,
}

impl Revocations {
    /// `filter` must have the list of `store`.
    pub fn new(store: AccessStore, filter: RevocationFilter) -> Self {
        let stored = Arc::new(Mutex::new(filter.list()));
        Self { store, filter, stored }
    }

    pub fn list(&self) -> RevocationList {
        self.filter.list()
    }

    /// Merges another list into it, and returns when the result is in force and on disk.
    ///
    /// # Errors
    /// The disk did not take it. It is in force all the same, and the next call writes it again.
    pub async fn merge(&self, other: RevocationList) -> Result<(), StoreError> {
        let Self { store, filter, stored } = self.clone();
        let merging = spawn_blocking(move || {
            let mut stored = stored.lock().unwrap_or_else(PoisonError::into_inner);
            let mut list = filter.list();
            list.merge(other);
            if list != *stored {
                info!(revoked = ?list.names(), "the list of revoked peers changed");
                filter.set_list(list.clone());
                store.set_revocations(&list)?;
                *stored = list;
            }
            Ok(())
        });
        merging.await.expect("writing does not panic, and nobody cancels it")
    }
}
