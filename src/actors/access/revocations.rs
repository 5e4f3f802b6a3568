//! This peer's list of revoked peers. The list is stored on disk and enforced at the QUIC endpoint.

use std::sync::Arc;

use parking_lot::Mutex;
use peer_cluster::access::RevocationList;
use peer_flow::disk::StoreError;
use tokio::task::spawn_blocking;
use tracing::info;

use crate::store::access_store::AccessStore;
use crate::transport::revocation::RevocationFilter;

/// A handle to the revocation list. All changes to the list go through it, and clones share the same list.
#[derive(Clone)]
pub struct Revocations {
    store: AccessStore,
    filter: RevocationFilter,
    /// The list as stored on disk. The lock serializes changes.
    stored: Arc<Mutex<RevocationList>>,
}

impl Revocations {
    /// Creates the handle. `filter` must already contain the list that is saved in `store`.
    pub fn new(store: AccessStore, filter: RevocationFilter) -> Self {
        let stored = Arc::new(Mutex::new(filter.list()));
        Self { store, filter, stored }
    }

    pub fn list(&self) -> RevocationList {
        self.filter.list()
    }

    /// Applies `change` to the list, and returns once the result is enforced and on disk.
    ///
    /// # Errors
    /// The disk write failed. The changed list is still enforced, and the next call retries the write.
    pub async fn change(&self, change: impl FnOnce(&mut RevocationList) + Send + 'static) -> Result<(), StoreError> {
        let Self { store, filter, stored } = self.clone();
        let changing = spawn_blocking(move || {
            let mut stored = stored.lock();
            let mut list = filter.list();
            change(&mut list);
            if list != *stored {
                info!(revoked = ?list.names(), "the list of revoked peers changed");
                filter.set_list(list.clone());
                store.set_revocations(&list)?;
                *stored = list;
            }
            Ok(())
        });
        changing.await.expect("writing does not panic, and nobody cancels it")
    }
}
