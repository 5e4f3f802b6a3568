//! This peer's copy of the tokens. They are kept in memory for authentication, and a change takes effect once it is on disk.

use std::sync::Arc;

use peer_cluster::access::{TokenError, TokenTable};
use peer_flow::disk::StoreError;
use tokio::sync::{Mutex, watch};
use tokio::task::spawn_blocking;

use crate::store::access_store::AccessStore;

#[derive(Debug, thiserror::Error)]
pub enum TokenChangeError {
    #[error(transparent)]
    Refused(#[from] TokenError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The token table. Clones share it.
#[derive(Clone)]
pub struct Tokens {
    store: AccessStore,
    table: watch::Sender<Arc<TokenTable>>,
    /// Serializes changes, so that each change starts from the result of the previous one.
    change: Arc<Mutex<()>>,
}

impl Tokens {
    pub fn open(store: AccessStore) -> Result<Self, StoreError> {
        let table = watch::Sender::new(Arc::new(store.tokens()?));
        Ok(Self {
            store,
            table,
            change: Arc::default(),
        })
    }

    /// Returns the table as it is on disk.
    pub fn table(&self) -> Arc<TokenTable> {
        self.table.borrow().clone()
    }

    /// Applies `change` to the token table, and returns its result once the table is on disk.
    ///
    /// # Errors
    /// `change` returned an error, or the disk write failed. The table is unchanged.
    pub async fn change<T>(&self, change: impl FnOnce(&mut TokenTable) -> Result<T, TokenError>) -> Result<T, TokenChangeError> {
        let _alone = self.change.lock().await;
        let mut table = (*self.table()).clone();
        let result = change(&mut table)?;
        if table == *self.table() {
            return Ok(result);
        }
        let store = self.store.clone();
        let table = Arc::new(table);
        let written = Arc::clone(&table);
        let written = spawn_blocking(move || store.set_tokens(&written)).await;
        written.expect("writing does not panic, and nobody cancels it")?;
        self.table.send_replace(table);
        Ok(result)
    }
}
