//! Refuses a cluster whose brokers cannot run the job, and names the setting to change.

use peer_replication::diagnostic::{Action, ErrorCode};

use crate::client::brokers::BrokerSettings;
use crate::client::cluster::KafkaClient;
use crate::error::KafkaError;

const REPLICAS: &str = "transaction.state.log.replication.factor";
const MIN_IN_SYNC: &str = "transaction.state.log.min.isr";

pub(crate) async fn require_version(client: &KafkaClient) -> Result<(), KafkaError> {
    match client.brokers.outdated().await {
        None => Ok(()),
        Some(address) => Err(KafkaError::refused(
            ErrorCode::KafkaUnsuitableBroker,
            format!("broker {address}"),
            "the broker speaks the protocol of a release before Kafka 3.9",
            "upgrade the brokers to Kafka 3.9 or later",
        )),
    }
}

/// Without this check, a producer only times out.
pub(crate) async fn require_transactions(client: &KafkaClient) -> Result<(), KafkaError> {
    let brokers = client.broker_count() as i64;
    let settings = client.brokers.settings().await?;
    let Some(problem) = transaction_problem(settings, brokers, client.brokers.lack_transaction_log().await?) else {
        return Ok(());
    };
    let (replicas, in_sync) = if brokers >= 3 { (3, 2) } else { (brokers, 1) };
    let fix = Action::manual(format!(
        "set {REPLICAS}={replicas} and {MIN_IN_SYNC}={in_sync} in server.properties, and restart the brokers"
    ));
    Err(KafkaError::refused(
        ErrorCode::KafkaUnsuitableBroker,
        "Kafka",
        &format!("the cluster cannot run transactions: {problem}"),
        fix.note("Or start the missing brokers."),
    ))
}

fn transaction_problem(settings: &BrokerSettings, brokers: i64, lacks_log: bool) -> Option<String> {
    let replicas = settings.number(REPLICAS)?;
    // Once the log exists, a missing broker is an outage and not a wrong setting.
    (lacks_log && replicas > brokers).then(|| format!("{REPLICAS} is {replicas}, but the number of brokers is {brokers}"))
}
