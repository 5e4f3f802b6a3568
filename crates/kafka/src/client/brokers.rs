//! What a cluster's brokers say about themselves: their protocol versions and their settings.

use std::collections::BTreeMap;
use std::sync::Arc;

use krafka::__private::kafka_metadata;
use krafka::__private::protocol::ApiKey;
use krafka::admin::{AdminClient, ConfigResource};
use krafka::error::ErrorCode;
use krafka::{Kafka, KrafkaError};
use tokio::sync::OnceCell;

use crate::client::call::{CALL_TIMEOUT, call};
use crate::client::error::ClientError;

/// The version of the Fetch request that Kafka 3.9 introduced. A broker does not report its release.
const FETCH_OF_3_9: i16 = 17;

/// The settings of one broker; empty if the user may not see them.
#[derive(Clone, Debug, Default)]
pub(crate) struct BrokerSettings(pub BTreeMap<String, String>);

impl BrokerSettings {
    pub(crate) fn number(&self, name: &str) -> Option<i64> {
        self.0.get(name)?.parse().ok()
    }
}

#[derive(Debug)]
pub(crate) struct Brokers {
    kafka: Kafka,
    admin: Arc<AdminClient>,
    settings: OnceCell<BrokerSettings>,
}

impl Brokers {
    pub(super) fn new(kafka: Kafka, admin: Arc<AdminClient>) -> Self {
        Self {
            kafka,
            admin,
            settings: OnceCell::new(),
        }
    }

    /// Returns the address of a broker that is older than Kafka 3.9. Brokers that cannot be reached are ignored.
    pub(crate) async fn outdated(&self) -> Option<String> {
        let metadata = kafka_metadata(&self.kafka);
        for broker in metadata.brokers() {
            if let Ok(connection) = metadata.get_broker_connection(broker.id()).await
                && connection
                    .negotiate_api_version(ApiKey::Fetch, FETCH_OF_3_9, FETCH_OF_3_9)
                    .is_none()
            {
                return Some(connection.address().to_owned());
            }
        }
        None
    }

    /// Returns the settings of one broker, as of the first call.
    pub(crate) async fn settings(&self) -> Result<&BrokerSettings, ClientError> {
        self.settings.get_or_try_init(|| self.describe_broker()).await
    }

    async fn describe_broker(&self) -> Result<BrokerSettings, ClientError> {
        call("describe a broker", CALL_TIMEOUT, async {
            let cluster = self.admin.describe_cluster(Default::default()).await?;
            let broker = cluster.brokers.first().map(|broker| ConfigResource::broker(broker.id));
            let answers = self.admin.describe_configs(broker, Default::default()).await?;
            let entries = answers.into_values().find_map(Result::ok).unwrap_or_default();
            let values = entries.into_iter().filter_map(|entry| Some((entry.name, entry.value?)));
            Ok(BrokerSettings(values.collect()))
        })
        .await
    }

    /// Whether the cluster is known to lack the topic in which it stores transactions.
    pub(crate) async fn lack_transaction_log(&self) -> Result<bool, ClientError> {
        let describing = self.admin.describe_topics(["__transaction_state"], Default::default());
        let answers = call("describe topics", CALL_TIMEOUT, describing).await?;
        Ok(answers.values().any(|answer| {
            matches!(
                answer,
                Err(KrafkaError::Broker {
                    code: ErrorCode::UnknownTopicOrPartition,
                    ..
                })
            )
        }))
    }
}
