//! The tokens as this peer has them: in memory for whoever shows one, on disk before a change counts.

use std::sync::Arc;

use tokio::sync::{Mutex, watch};
use tokio::task::spawn_blocking;

use crate::core::access::token::{TokenError, TokenTable};
use crate::store::access_store::AccessStore;
use crate::store::error::StoreError;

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
    /// One change after the other: each begins with what the one before it left.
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

    /// Makes one change and returns when it is on disk. `change` returns whether there is anything to write.
    ///
    /// # Errors
    /// `change` refused, or the disk. The table is as it was.
    pub async fn change(&self, change: impl FnOnce(&mut TokenTable) -> Result<bool, TokenError>) -> Result<(), TokenChangeError> {
        let _alone = self.change.lock().await;
        let mut table = (*self.table()).clone();
        if !change(&mut table)? {
            return Ok(());
        }
        let (store, table) = (self.store.clone(), Arc::new(table));
        let written = Arc::clone(&table);
        let written = spawn_blocking(move || store.set_tokens(&written)).await;
        written.expect("writing does not panic, and nobody cancels it")?;
        self.table.send_replace(table);
        Ok(())
    }
}
