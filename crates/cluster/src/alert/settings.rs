//! Thresholds, profiles and mutes. A subject inherits from its profile, and then from the cluster.
//!
//! `peer alerts set` and `peer alerts mute` write these settings. A job's settings are stored in its record, so a purge removes
//! them.

use std::collections::BTreeMap;
use std::time::Duration;

use peer_replication::ids::JobName;
use peer_replication::text::format_time;
use serde::{Deserialize, Serialize};

use crate::alert::rule::AlertRule;
use crate::alert::subject::AlertSubject;
use crate::job_table::record::JobRecord;
use crate::job_table::register::Register;

/// Prefix of the record name for subjects other than jobs.
const RECORD_PREFIX: &str = "alerts:";
/// The rule name under which a mute of all rules is stored.
const ALL_RULES: &str = "all";

/// The alert settings of one subject. Rules are keyed by name, so that an edit on an older peer preserves the settings of rules
/// that only a newer version of `peer` knows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertSettings {
    version: u64,
    profile: Option<String>,
    thresholds_ms: BTreeMap<String, Option<u64>>,
    /// When each rule's mute ends. Expired mutes are kept, so that an incident that was resolved during a mute is not reported
    /// once the mute has ended.
    muted_until_ms: BTreeMap<String, u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AlertSettingChange {
    /// Selects a profile; `None` clears it.
    Profile(Option<String>),
    /// Sets a threshold in milliseconds; `None` if the rule is turned off.
    Threshold(AlertRule, Option<u64>),
    Inherit(AlertRule),
    /// Mutes one rule, or all rules if `None`, for this many milliseconds. A duration of 0 unmutes.
    Mute(Option<AlertRule>, u64),
}

impl AlertSettings {
    pub fn record_name(subject: &AlertSubject) -> JobName {
        match subject {
            AlertSubject::Job(job) => job.clone(),
            other => JobName(format!("{RECORD_PREFIX}{other}")),
        }
    }

    /// Applies one change. `now_ms` is the wall-clock time.
    pub fn change(&mut self, change: AlertSettingChange, now_ms: u64) {
        self.version = now_ms.max(self.version + 1);
        match change {
            AlertSettingChange::Profile(profile) => self.profile = profile,
            AlertSettingChange::Threshold(rule, ms) => _ = self.thresholds_ms.insert(rule.as_str().to_owned(), ms),
            AlertSettingChange::Inherit(rule) => _ = self.thresholds_ms.remove(rule.as_str()),
            AlertSettingChange::Mute(None, 0) => self.muted_until_ms.values_mut().for_each(|end| *end = now_ms.min(*end)),
            AlertSettingChange::Mute(rule, ms) => {
                let rule = rule.map_or(ALL_RULES, AlertRule::as_str);
                self.muted_until_ms.insert(rule.to_owned(), now_ms.saturating_add(ms));
            }
        }
    }

    /// Returns the profile and thresholds in the syntax of `peer alerts set`.
    pub fn assignments(&self) -> impl Iterator<Item = String> {
        let thresholds = self.thresholds_ms.iter().map(|(rule, ms)| match ms {
            Some(ms) => format!("{rule}={}", format_time(Duration::from_millis(*ms)).replace(' ', "")),
            None => format!("{rule}=off"),
        });
        self.profile.iter().map(|name| format!("profile={name}")).chain(thresholds)
    }

    /// Returns the rules that are still muted at `at_ms`, each with the remaining milliseconds.
    pub fn mutes(&self, at_ms: u64) -> impl Iterator<Item = (&str, u64)> {
        let lasting = self.muted_until_ms.iter().filter(move |(_, end)| **end > at_ms);
        lasting.map(move |(rule, end)| (rule.as_str(), end - at_ms))
    }
}

impl Register for AlertSettings {
    const FIELD: &'static str = "alerts";

    fn version(&self) -> u64 {
        self.version
    }
}

#[derive(Debug, Default)]
pub struct AlertPolicy(pub BTreeMap<AlertSubject, AlertSettings>);

impl AlertPolicy {
    pub fn new<'a>(records: impl Iterator<Item = &'a JobRecord>) -> Self {
        let read = |record: &JobRecord| {
            let settings = AlertSettings::of(record)?;
            Some((
                record
                    .name
                    .0
                    .strip_prefix(RECORD_PREFIX)
                    .unwrap_or(&record.name.0)
                    .to_owned()
                    .into(),
                settings,
            ))
        };
        Self(records.filter_map(read).collect())
    }

    pub fn iter(&self) -> impl Iterator<Item = (&AlertSubject, &AlertSettings)> {
        self.0.iter()
    }

    /// Returns the threshold in force; `None` if the rule is turned off.
    pub fn threshold_ms(&self, subject: &AlertSubject, rule: AlertRule) -> Option<u64> {
        let nearest = self
            .inherited(subject)
            .find_map(|settings| settings.thresholds_ms.get(rule.as_str()));
        nearest.copied().unwrap_or(Some(rule.default_ms()))
    }

    /// Whether an operator has set the threshold in force, or has turned the rule off.
    pub(crate) fn is_set(&self, subject: &AlertSubject, rule: AlertRule) -> bool {
        self.inherited(subject)
            .any(|settings| settings.thresholds_ms.contains_key(rule.as_str()))
    }

    /// Whether the rule is muted for this subject at `at_ms`. Test alerts are never muted.
    pub fn is_muted(&self, subject: &AlertSubject, rule: AlertRule, at_ms: u64) -> bool {
        let mut mutes = self.inherited(subject).flat_map(|settings| settings.mutes(at_ms));
        rule != AlertRule::Test && mutes.any(|(muted, _)| muted == ALL_RULES || muted == rule.as_str())
    }

    fn inherited(&self, subject: &AlertSubject) -> impl Iterator<Item = &AlertSettings> {
        let own = self.0.get(subject);
        let profile = own.and_then(|own| self.0.get(&AlertSubject::Profile(own.profile.clone()?)));
        [own, profile, self.0.get(&AlertSubject::Cluster)].into_iter().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::AlertRule::{Failed, Lag};
    use super::AlertSettingChange::{Inherit, Mute, Profile, Threshold};
    use crate::fixtures::{orders, policy};

    #[test]
    fn most_specific_threshold_wins() {
        let changes = [
            ("*", Threshold(Lag, Some(1))),
            ("profile:batch", Threshold(Lag, Some(2))),
            ("orders", Profile(Some("batch".into()))),
            ("orders", Threshold(Lag, None)),
            ("orders", Inherit(Lag)),
        ];
        let found = [0, 1, 2, 3, 4, 5].map(|made| policy(&changes[..made]).threshold_ms(&orders(), Lag));
        assert_eq!(found, [Some(300_000), Some(1), Some(1), Some(2), None, Some(2)]);
    }

    #[test]
    fn mute_applies_until_expiry() {
        let changes = [("*", Mute(Some(Lag), 10)), ("*", Mute(None, 0))];
        let is_muted = |made, rule, at_ms| policy(&changes[..made]).is_muted(&orders(), rule, at_ms);
        assert!(is_muted(1, Lag, 9));
        assert_eq!(
            [is_muted(1, Lag, 10), is_muted(1, Failed, 9), is_muted(2, Lag, 9)],
            [false; 3]
        );
    }
}
