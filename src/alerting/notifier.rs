//! Sends one receiver what it has no receipt for, if it is this peer's turn.
//!
//! It has no queue: what is due follows from the job table, so it survives a restart and any peer with the same receiver can go on.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::actors::handle::PeerHandle;
use crate::actors::job_table::writer::JobTableError;
use crate::actors::requests::health;
use crate::alerting::channel;
use crate::alerting::connection::DeliveryError;
use crate::config::receivers::ReceiverConfig;
use crate::core::alert::delivery::{AlertEvent, DeliveryReceipt};
use crate::core::alert::health::ReceiverHealth;
use crate::core::alert::incident::Incident;
use crate::core::alert::notification::AlertNotification;
use crate::core::alert::rule::AlertRule;
use crate::core::ids::Incarnation;
use crate::core::job::register::Register;
use crate::core::wall_time::rfc3339;

/// The pause after a round. It doubles with each failure in a row.
const PAUSE: Duration = Duration::from_secs(1);
/// The pause stops doubling after this many failures, when it is 32 s.
const DOUBLINGS_MAX: usize = 5;
/// How late a reminder or the end of a mute is noticed while the job table does not change.
const IDLE_MAX: Duration = Duration::from_secs(10);
/// Notifications in one round. After them, new mutes and the other peers are looked at again.
const ROUND_MAX: usize = 20;

pub(crate) struct AlertNotifier {
    peer: PeerHandle,
    receiver: ReceiverConfig,
    failures: usize,
}

struct Due {
    incident: Incident,
    event: AlertEvent,
    receipt_key: String,
    last: Option<DeliveryReceipt>,
}

impl AlertNotifier {
    /// Sends until it is dropped.
    pub(crate) async fn run(peer: PeerHandle, receiver: ReceiverConfig) {
        let mut table = peer.jobs().watch();
        let mut notifier = Self {
            peer,
            receiver,
            failures: 0,
        };
        // The table on the disk lacks the receipts of the others. The wait and the watch of the table fail only when the peer ends.
        let _ = notifier.peer.me().await_first_sync().await;
        notifier.set_failures(0);
        loop {
            table.mark_unchanged();
            let failures_before = notifier.failures;
            if notifier.due().is_empty() {
                let _ = timeout(IDLE_MAX, table.changed()).await;
            } else {
                notifier.send_round().await;
            }
            // After another peer has delivered what failed here, the next alert must not wait for this peer's back-off.
            let has_failed = notifier.failures != failures_before;
            let doublings = if has_failed { notifier.failures.min(DOUBLINGS_MAX) } else { 0 };
            sleep(PAUSE * (1 << doublings)).await;
        }
    }

    fn due(&self) -> Vec<Due> {
        let (table, now_ms) = (self.peer.jobs().view(), self.peer.wall_ms());
        let (policy, me) = (table.alert_policy(), self.peer.name());
        let due = table.records().filter_map(|record| {
            let mut incident = Incident::of(record)?;
            let receipt_key = self.receiver.filter.receipt_key(&self.receiver.name, me, incident.rule);
            let last = DeliveryReceipt::of_key(record, &receipt_key);
            let event = self.receiver.filter.due(&incident, last.as_ref(), &policy, now_ms)?;
            if incident.rule == AlertRule::Test {
                incident.summary = format!("{} Sent by {me}.", incident.summary);
            }
            Some(Due {
                incident,
                event,
                receipt_key,
                last,
            })
        });
        due.collect()
    }

    async fn is_sender(&self) -> bool {
        let health = health::ask_all(&self.peer).await;
        health.is_sender(self.peer.name(), &self.receiver.name, &self.receiver.filter)
    }

    /// Each failure begins the next round one further on, so that a notification which is always refused does not block the others.
    async fn send_round(&mut self) {
        let is_sender = self.is_sender().await;
        let mut all = self.due();
        all.retain(|due| is_sender || due.incident.rule == AlertRule::Test);
        all.sort_by_key(|due| due.event.order(due.incident.rule));
        let first = self.failures % all.len().max(1);
        for due in all.iter().skip(first).take(ROUND_MAX) {
            if let Err(error) = self.deliver(due).await {
                self.set_failures(self.failures + 1);
                warn!(receiver = %self.receiver.name, attempt = self.failures, %error, "an alert was not delivered; it will be retried");
                return;
            }
            self.set_failures(0);
        }
    }

    async fn deliver(&self, due: &Due) -> Result<(), DeliveryError> {
        let Due { incident, event, .. } = due;
        let (me, name) = (self.peer.me(), &self.receiver.name);
        let notification = AlertNotification::new(me.cluster_name(), incident, *event, &rfc3339(incident.opened_ms));
        channel::send(&self.receiver.channel, &notification, me.wall_ms()).await?;
        let receipt = DeliveryReceipt::new(incident, *event, due.last.as_ref(), me.wall_ms());
        let (record, write) = (incident.record_name(), receipt.write_key(Incarnation(0), &due.receipt_key));
        // Only the receipt is repeated, not the message. One that the disk refuses stays in the table's memory.
        while let Err(JobTableError::Busy) = self.peer.jobs().publish(&record, write.clone()).await {
            sleep(PAUSE).await;
        }
        info!(receiver = %name, alert = notification.title(), "alert delivered");
        Ok(())
    }

    fn set_failures(&mut self, failures: usize) {
        self.failures = failures;
        let state = ReceiverHealth {
            filter: self.receiver.filter.clone(),
            is_failing: failures > 0,
        };
        self.peer
            .health()
            .send_modify(|health| drop(health.receivers.insert(self.receiver.name.clone(), state)));
    }
}
