//! Connects to a job's Kafka cluster with the job's settings and this machine's secrets.
//!
//! Everything else in this crate gets its clients and producers from here.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use peer_flow::login::credentials::{Credentials, credentials_of};
use peer_flow::login::secrets::SecretStore;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::diagnostic::{Action, Diagnostic, ErrorCode};
use peer_replication::job::database::{DatabaseSpec, Secret, TlsMode, address};
use peer_replication::job::kafka::{KafkaSink, SaslMechanism};
use peer_replication::job::secret_advice::store_client_certificate;
use peer_schema::stable_hash::hex256;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

use crate::client::cluster::{ClientSettings, ClientTls, KafkaClient, SaslLogin};
use crate::client::error::ClientError;
use crate::client::producer::ProducerSettings;
use crate::error::KafkaError;

/// A job's Kafka sink, and the secrets with which this peer logs in to it.
#[derive(Clone, Debug)]
pub struct KafkaConnector {
    sink: Arc<KafkaSink>,
    secrets: Arc<SecretStore>,
}

impl KafkaConnector {
    pub fn new(secrets: &Arc<SecretStore>, sink: &KafkaSink) -> Self {
        Self {
            sink: Arc::new(sink.clone()),
            secrets: Arc::clone(secrets),
        }
    }

    pub(crate) fn sink(&self) -> &KafkaSink {
        &self.sink
    }

    /// Connects and logs in. The secret is reread on every call.
    ///
    /// # Errors
    /// The secret is not bound to these brokers, or no broker accepts the connection.
    pub fn connect(&self) -> BoxFuture<'_, Result<KafkaClient, KafkaError>> {
        Box::pin(async move {
            let sink = self.sink();
            let DatabaseSpec { user, tls, tls_ca, .. } = &sink.endpoint;
            let credentials = credentials(&self.secrets, sink)?;
            let settings = ClientSettings {
                brokers: sink.brokers().iter().map(address).collect(),
                tls: (*tls != TlsMode::Disabled).then(|| ClientTls {
                    ca_pem: tls_ca.clone(),
                    verifies: *tls != TlsMode::Required,
                    identity_pem: credentials.client_identity.clone(),
                }),
                login: if user.is_empty() {
                    None
                } else {
                    Some(login(sink, credentials)?)
                },
            };
            KafkaClient::connect(settings).await.map_err(|error| match error {
                ClientError::ClientCertificate(problem) => login_refused(problem, store_client_certificate(sink)),
                error => error.into(),
            })
        })
    }
}

pub(crate) fn producer_settings(sink: &KafkaSink) -> ProducerSettings {
    ProducerSettings {
        transactional_id: sink.transactional_id(),
        compression: sink.compression.as_str(),
        transaction_timeout: sink.transaction_timeout(),
        record_bytes_max: sink.message_bytes(),
    }
}

/// Returns the password and the client certificate. If they come from a secret, that secret must be bound to every bootstrap broker.
fn credentials(secrets: &SecretStore, sink: &KafkaSink) -> Result<Credentials, KafkaError> {
    let credentials = credentials_of(secrets, &sink.endpoint)?;
    for broker in &sink.other_brokers {
        credentials_of(secrets, &sink.endpoint.at(broker))?;
    }
    let is_pinned_ca = sink.endpoint.tls_ca.is_some() && may_receive_password(&sink.endpoint, &credentials);
    if credentials.is_pinned() && !is_pinned_ca {
        return Err(login_refused(
            "the job's secret pins a CA, and the job does not verify the brokers with that CA",
            Action::edit_job("set `ca` under [sink] to the pinned CA"),
        ));
    }
    match sink.endpoint.certificate_secret() {
        Some(name) if credentials.client_identity.is_none() => Err(login_refused(
            format!("secret `{name}` has no client certificate"),
            store_client_certificate(sink),
        )),
        _ => Ok(credentials),
    }
}

fn login(sink: &KafkaSink, credentials: Credentials) -> Result<SaslLogin, KafkaError> {
    let mechanism = match sink.sasl {
        SaslMechanism::Plain if !may_receive_password(&sink.endpoint, &credentials) => {
            return Err(login_refused(
                "SASL PLAIN would send a secret's password to brokers that this machine has not verified",
                Action::edit_job("set sasl = \"scram-sha-512\" under [sink]"),
            ));
        }
        SaslMechanism::Plain => "PLAIN",
        SaslMechanism::ScramSha256 => "SCRAM-SHA-256",
        SaslMechanism::ScramSha512 => "SCRAM-SHA-512",
    };
    Ok(SaslLogin {
        mechanism,
        user: sink.endpoint.user.clone(),
        password: credentials.password,
    })
}

fn login_refused(problem: impl Into<Redactable>, fix: Action) -> KafkaError {
    Diagnostic::new(ErrorCode::KafkaLoginRefused, "Kafka", problem, "", fix).into()
}

/// Whether the password may be sent to this broker. A CA named in the job file is trusted only if the secret also pins that CA.
/// Otherwise the job's author could have the secret's password sent to a broker that they control.
fn may_receive_password(broker: &DatabaseSpec, credentials: &Credentials) -> bool {
    let mut authorities = CertificateDer::pem_slice_iter(broker.tls_ca.as_deref().unwrap_or_default().as_bytes());
    matches!(broker.password, Secret::Text(_))
        || broker.tls == TlsMode::VerifyIdentity
            && authorities.all(|ca| ca.is_ok_and(|ca| credentials.trusts(broker, Some(&hex256(&ca)))))
}
