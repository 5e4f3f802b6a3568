//! What a receiver still has to be told.
//!
//! A receipt is written beside the incident after the receiver has accepted a notification. A peer that dies in between leaves no receipt, so
//! another one sends it again: delivery is at least once.

use serde::{Deserialize, Serialize};

use crate::core::access::job_pattern::JobPattern;
use crate::core::alert::incident::Incident;
use crate::core::alert::rule::AlertRule;
use crate::core::alert::settings::AlertPolicy;
use crate::core::job::register::Register;
use crate::core::stable_hash::hash64;

/// How long after its end a test is still sent. It covers some retries, and does not let a peer that starts later page anybody.
const TEST_OFFERED_MS: u64 = 60_000;

/// What one receiver accepted last of one incident.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DeliveryReceipt {
    at_ms: u64,
    opened_ms: u64,
    was_open: bool,
}

impl DeliveryReceipt {
    /// Returns the receipt that supersedes `last`.
    pub fn new(incident: &Incident, event: AlertEvent, last: Option<&Self>, now_ms: u64) -> Self {
        Self {
            at_ms: now_ms.max(last.map_or(0, |last| last.at_ms + 1)),
            opened_ms: incident.opened_ms,
            was_open: event != AlertEvent::Resolved,
        }
    }
}

impl Register for DeliveryReceipt {
    const FIELD: &'static str = "receipt.";

    fn version(&self) -> u64 {
        self.at_ms
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AlertEvent {
    /// The incident is new to the receiver.
    Firing,
    Reminder,
    Resolved,
}

impl AlertEvent {
    /// Returns the key by which notifications are sorted: new trouble first, and reminders last.
    pub fn order(self, rule: AlertRule) -> impl Ord {
        (self != Self::Firing, self == Self::Reminder, rule.priority())
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertFilter {
    pub jobs: JobPattern,
    /// The names of the rules that it is for; empty if it is for all.
    pub rules: Vec<String>,
    /// The time between reminders; 0 if it wants none.
    pub remind_ms: u64,
}

impl AlertFilter {
    /// Returns the key of a receiver's receipt. Peers share it if name and filter are the same, but each peer sends a test itself.
    pub fn receipt_key(&self, receiver: &str, peer: &str, rule: AlertRule) -> String {
        if rule == AlertRule::Test {
            return format!("{receiver}@{peer}");
        }
        let filter = serde_json::json!([self.jobs, self.rules, self.remind_ms]).to_string();
        format!("{receiver}.{:x}", hash64(&[filter.as_bytes()]))
    }

    /// Returns what is to be sent now; `None` if nothing is.
    pub fn due(
        &self,
        incident: &Incident,
        last: Option<&DeliveryReceipt>,
        policy: &AlertPolicy,
        now_ms: u64,
    ) -> Option<AlertEvent> {
        let is_muted = policy.is_muted(&incident.subject, incident.rule, incident.resolved_ms.unwrap_or(now_ms));
        let is_wanted = self.matches(incident) && !is_muted;
        let of_this = last.filter(|last| last.opened_ms == incident.opened_ms);
        if incident.rule == AlertRule::Test && of_this.is_none() {
            return (now_ms.saturating_sub(incident.version()) < TEST_OFFERED_MS).then_some(AlertEvent::Firing);
        }
        if !incident.is_open() {
            // Whoever was told of the trouble hears of its end despite a mute, or a pager would keep it open for ever.
            let is_awaited = last.is_some_and(|last| last.was_open);
            let was_missed = is_wanted && of_this.is_none() && incident.is_recent(now_ms);
            return (is_awaited || was_missed).then_some(AlertEvent::Resolved);
        }
        match of_this {
            _ if !is_wanted => None,
            None => Some(AlertEvent::Firing),
            Some(last) => {
                (self.remind_ms > 0 && now_ms.saturating_sub(last.at_ms) >= self.remind_ms).then_some(AlertEvent::Reminder)
            }
        }
    }

    fn matches(&self, incident: &Incident) -> bool {
        let has_rule = self.rules.is_empty() || self.rules.iter().any(|rule| rule == incident.rule.as_str());
        incident.rule == AlertRule::Test || (has_rule && incident.subject.is_within(&self.jobs))
    }
}

#[cfg(test)]
mod tests {
    use super::AlertEvent::{Firing, Reminder, Resolved};
    use super::*;
    use crate::core::alert::settings::AlertSettingChange::Mute;
    use crate::core::alert::settings::tests::{orders, policy};

    fn lag(opened_ms: u64) -> Incident {
        Incident::open(orders(), AlertRule::Lag, String::new(), None, opened_ms)
    }

    /// `notified` was delivered at 10, and reminders come after 100.
    fn due(incident: &Incident, notified: Option<&Incident>, muted_ms: u64, now_ms: u64) -> Option<AlertEvent> {
        let filter = AlertFilter {
            remind_ms: 100,
            ..AlertFilter::default()
        };
        let receipt =
            notified.map(|notified| DeliveryReceipt::new(notified, if notified.is_open() { Firing } else { Resolved }, None, 10));
        filter.due(
            incident,
            receipt.as_ref(),
            &policy(&[("orders", Mute(None, muted_ms))]),
            now_ms,
        )
    }

    #[test]
    fn a_receiver_hears_of_the_beginning_is_reminded_and_hears_of_the_end() {
        let (open, over) = (lag(1), lag(1).resolved(5));
        assert_eq!(due(&open, None, 0, 1), Some(Firing));
        assert_eq!(due(&open, Some(&open), 0, 109), None);
        assert_eq!(due(&open, Some(&open), 0, 110), Some(Reminder));
        assert_eq!(due(&over, Some(&open), 0, 20), Some(Resolved));
        assert_eq!(due(&over, Some(&over), 0, 500), None);
        assert_eq!(due(&lag(20), Some(&over), 0, 20), Some(Firing));
    }

    #[test]
    fn a_mute_holds_back_all_but_an_end_that_is_awaited() {
        let (open, over) = (lag(1), lag(1).resolved(5));
        assert_eq!([49, 50].map(|now_ms| due(&open, None, 50, now_ms)), [None, Some(Firing)]);
        assert_eq!(due(&over, None, 50, 60), None);
        assert_eq!(due(&over, Some(&open), 50, 20), Some(Resolved));
    }

    #[test]
    fn an_incident_that_a_receiver_missed_is_offered_for_a_day() {
        assert_eq!(
            [86_400_004, 86_400_005].map(|now_ms| due(&lag(1).resolved(5), None, 0, now_ms)),
            [Some(Resolved), None]
        );
    }

    #[test]
    fn a_receiver_gets_only_its_jobs_and_rules() {
        let matches = |(jobs, rule): (&str, &str)| {
            let (jobs, rules) = (JobPattern::parse(jobs).unwrap(), vec![rule.to_owned()]);
            AlertFilter {
                jobs,
                rules,
                remind_ms: 0,
            }
            .matches(&lag(1))
        };
        assert_eq!(
            [("ord*", "lag"), ("shop", "lag"), ("*", "failed")].map(matches),
            [true, false, false]
        );
    }

    #[test]
    fn new_and_urgent_trouble_is_sent_first() {
        let sent = [
            (Firing, AlertRule::Failed),
            (Firing, AlertRule::Lag),
            (Resolved, AlertRule::Failed),
            (Reminder, AlertRule::Binlog),
        ];
        assert!(sent.map(|(event, rule)| event.order(rule)).is_sorted_by(|a, b| a < b));
    }

    #[test]
    fn peers_share_a_receipt_only_if_their_filters_are_the_same() {
        let key = |peer, jobs| {
            let jobs = JobPattern::parse(jobs).unwrap();
            AlertFilter {
                jobs,
                ..AlertFilter::default()
            }
            .receipt_key("ops", peer, AlertRule::Lag)
        };
        assert_eq!(key("a", "shop"), key("b", "shop"));
        assert_ne!(key("a", "shop"), key("b", "orders"));
    }
}
