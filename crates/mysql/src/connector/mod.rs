//! What all logins of a peer have in common: its secrets, the primaries of the database groups, the jobs' last fences, and the
//! servers that have offered TLS.
//!
//! A peer creates one [`Connector`] when it starts, and a command that logs in by itself creates its own. Every login takes a
//! [`Database`], which only a connector can create.

pub mod credentials;
pub(crate) mod driver_proxy;
pub mod group_primaries;
pub mod last_fences;
pub(crate) mod registry;
pub mod statement_echo;

use std::ops::Deref;
use std::sync::Arc;

use peer_flow::login::credentials::{Credentials, UnusableSecret, credentials_of};
use peer_flow::login::secrets::SecretStore;
use peer_replication::job::database::DatabaseSpec;

use crate::connector::group_primaries::GroupPrimaries;
use crate::connector::last_fences::LastFences;
use crate::connector::statement_echo::StatementEcho;
use crate::error::Error;
use crate::protocol::tls::TlsOffers;

/// Clones share their state.
#[derive(Clone, Debug)]
pub struct Connector {
    secrets: Arc<SecretStore>,
    primaries: GroupPrimaries,
    last_fences: LastFences,
    tls_offers: TlsOffers,
    echo: Option<Arc<StatementEcho>>,
}

impl Connector {
    pub fn new(secrets: SecretStore) -> Self {
        Self {
            secrets: Arc::new(secrets),
            primaries: GroupPrimaries::default(),
            last_fences: LastFences::default(),
            tls_offers: TlsOffers::default(),
            echo: None,
        }
    }

    /// Creates the connector of a command whose logins contain their passwords.
    pub fn for_command() -> Self {
        Self::new(SecretStore::new("secrets".into(), String::new()))
    }

    /// Returns a connector that reads other secrets, and shares the rest with this one.
    #[must_use]
    pub fn with_secrets(&self, secrets: SecretStore) -> Self {
        Self {
            secrets: Arc::new(secrets),
            ..self.clone()
        }
    }

    /// Returns a connector whose sessions print their statements.
    #[must_use]
    pub fn with_echo(self, echo: StatementEcho) -> Self {
        Self {
            echo: Some(Arc::new(echo)),
            ..self
        }
    }

    pub(crate) fn echo(&self) -> Option<&StatementEcho> {
        self.echo.as_deref()
    }

    pub fn database(&self, spec: &DatabaseSpec) -> Database {
        Database {
            spec: spec.clone(),
            connector: self.clone(),
        }
    }

    pub fn secrets(&self) -> &Arc<SecretStore> {
        &self.secrets
    }

    pub fn primaries(&self) -> &GroupPrimaries {
        &self.primaries
    }

    pub fn last_fences(&self) -> &LastFences {
        &self.last_fences
    }

    pub(crate) fn tls_offers(&self) -> &TlsOffers {
        &self.tls_offers
    }
}

/// A database to which sessions can be opened: its spec, and the connector that logs in to it.
#[derive(Clone, Debug)]
pub struct Database {
    spec: DatabaseSpec,
    connector: Connector,
}

impl Database {
    pub fn spec(&self) -> &DatabaseSpec {
        &self.spec
    }

    pub fn connector(&self) -> &Connector {
        &self.connector
    }

    /// Replaces a database group by its current primary.
    ///
    /// # Errors
    /// [`Error::Unreachable`] if this peer does not know the group.
    pub fn resolve(&self) -> Result<Self, Error> {
        Ok(Self {
            spec: self.connector.primaries.resolve(&self.spec)?,
            connector: self.connector.clone(),
        })
    }

    /// Rereads the secret. A secret is bound to servers, so a database group must be resolved first.
    pub fn credentials(&self) -> Result<Credentials, UnusableSecret> {
        credentials_of(&self.connector.secrets, &self.spec)
    }
}

impl Deref for Database {
    type Target = DatabaseSpec;

    fn deref(&self) -> &DatabaseSpec {
        &self.spec
    }
}
