//! `alerts` and `mute`: see incidents, set thresholds, try the receivers, and keep them quiet for a while (docs/alerts.md).

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use serde::{Deserialize, Deserializer, Serialize};

use crate::actors::handle::PeerHandle;
use crate::actors::requests::health;
use crate::alerting::monitor;
use crate::commands::arguments::{job_name, parse_field};
use crate::commands::authorization::{Access, AccessScope};
use crate::commands::error::CommandError;
use crate::commands::http_request::Route;
use crate::commands::job_change::{living_job, table_error};
use crate::commands::moment::since;
use crate::commands::text::{duration_ms, put_wrapped};
use crate::commands::{AnswerText, PeerCommand};
use crate::config::cluster_rules::{LABEL_FORM, is_label};
use crate::core::access::role::Role;
use crate::core::alert::incident::Incident;
use crate::core::alert::rule::AlertRule;
use crate::core::alert::settings::{AlertSettingChange, AlertSettings};
use crate::core::alert::subject::AlertSubject;
use crate::core::ids::Incarnation;
use crate::core::job::register::Register;
use crate::core::size::{TIME_FORM, parse_time_ms};
use crate::core::wall_time::rfc3339;

/// The longest mute. What should be quiet for longer is a rule to turn off.
const MUTE_MS_MAX: u64 = 30 * 86_400_000;

/// The audit keeps 300 characters of a command, and must show each setting beside the subject.
const SETTINGS_BYTES_MAX: usize = 200;

/// Incidents of the last day, thresholds and receivers
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = "Example: peer alerts set orders lag=30s paused=off")]
#[serde(transparent)]
pub struct Alerts {
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Clone, Debug, PartialEq, Subcommand, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Action {
    /// Change thresholds, or choose a profile
    Set(Assignments),
    /// Open an incident that goes to every receiver and resolves itself
    Test,
}

#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Assignments {
    /// A job, peer:NAME, token:NAME, profile:NAME, or * for everything
    #[arg(value_parser = subject)]
    #[serde(deserialize_with = "read_subject")]
    subject: AlertSubject,
    /// RULE=TIME, RULE=off or profile=NAME; the value `default` takes a setting back
    #[arg(required = true, value_name = "KEY=VALUE")]
    settings: Vec<String>,
}

impl PeerCommand for Alerts {
    type Answer = AlertsView;
    const ROUTES: &'static [Route] = &[
        Route::post("/v1/alerts/settings").variant("set").json(),
        Route::post("/v1/alerts/test").variant("test").lenient(),
        Route::get("/v1/alerts").lenient(),
    ];

    fn access(&self) -> Access<'_> {
        match &self.action {
            None => Access::to_view(Role::Viewer, AccessScope::Jobs),
            Some(Action::Set(set)) => access_to(&set.subject),
            Some(Action::Test) => access_to(&AlertSubject::Cluster),
        }
    }

    fn typed(&self) -> Option<String> {
        self.action.as_ref().map(|action| match action {
            Action::Set(set) => for_audit(&set.subject, format!("set {}", set.settings.join(" "))),
            Action::Test => "test".to_owned(),
        })
    }

    async fn run(self, peer: &PeerHandle) -> Result<AlertsView, CommandError> {
        match self.action {
            Some(Action::Set(Assignments { subject, settings })) => {
                if !(1..=SETTINGS_BYTES_MAX).contains(&settings.join(" ").len()) {
                    let (found, expected) = (
                        format!("{} settings", settings.len()),
                        format!("1 to {SETTINGS_BYTES_MAX} characters in all"),
                    );
                    return Err(unfit("settings", &found, &expected, "set a few at a time"));
                }
                let changes = settings
                    .iter()
                    .map(|text| assignment(peer, &subject, text))
                    .collect::<Result<_, _>>()?;
                return store(peer, &subject, changes).await;
            }
            Some(Action::Test) => open_test(peer).await?,
            None => {}
        }
        let view = AlertsView::of(peer, |subject| subject.is_within(peer.caller().jobs()));
        Ok(if peer.caller().jobs().is_everything() {
            view.with_receivers(peer).await
        } else {
            view
        })
    }
}

/// Send no alerts about a job or a peer for a while
#[derive(Clone, Debug, PartialEq, Args, Serialize, Deserialize)]
#[command(after_help = "Example: peer mute orders 2h --rule lag")]
#[serde(deny_unknown_fields)]
pub struct MuteAlerts {
    /// A job, peer:NAME, token:NAME, profile:NAME, or * for everything
    #[arg(value_parser = subject)]
    #[serde(deserialize_with = "read_subject")]
    subject: AlertSubject,
    /// For how long, at most 30d; 0 ends the mute
    time: String,
    /// Only this rule
    #[arg(long)]
    rule: Option<String>,
}

impl PeerCommand for MuteAlerts {
    type Answer = AlertsView;
    const ROUTES: &'static [Route] = &[Route::post("/v1/alerts/mute").json()];

    fn access(&self) -> Access<'_> {
        access_to(&self.subject)
    }

    fn typed(&self) -> Option<String> {
        let rule = self.rule.as_ref().map(|rule| format!(" --rule {rule}")).unwrap_or_default();
        Some(for_audit(&self.subject, format!("{}{rule}", self.time)))
    }

    async fn run(self, peer: &PeerHandle) -> Result<AlertsView, CommandError> {
        let unfit = || unfit("time", &self.time, &format!("{TIME_FORM}, at most 30 d"), "write it as 2h");
        let time_ms = parse_time_ms(&self.time).filter(|ms| *ms <= MUTE_MS_MAX).ok_or_else(unfit)?;
        let rule = self.rule.as_deref().map(rule).transpose()?;
        check_profile(peer, &self.subject)?;
        store(peer, &self.subject, vec![AlertSettingChange::Mute(rule, time_ms)]).await
    }
}

fn access_to(subject: &AlertSubject) -> Access<'_> {
    match subject {
        AlertSubject::Job(job) => Access::to_change(Role::Operator, AccessScope::Job(job)),
        _ => Access::to_change(Role::Operator, AccessScope::Cluster),
    }
}

/// Puts the subject before the arguments, unless it is a job, which the audit names anyway.
fn for_audit(subject: &AlertSubject, arguments: String) -> String {
    match subject {
        AlertSubject::Job(_) => arguments,
        other => format!("{other} {arguments}"),
    }
}

fn unfit(what: &str, found: &str, expected: &str, fix: &str) -> CommandError {
    CommandError::usage(what, &format!("`{found:.80}`"), expected, fix)
}

fn subject(text: &str) -> Result<AlertSubject, CommandError> {
    match text.to_owned().into() {
        AlertSubject::Job(job) => job_name(&job.0).map(AlertSubject::Job),
        AlertSubject::Peer(name) | AlertSubject::Token(name) | AlertSubject::Profile(name) if !is_label(&name) => {
            Err(unfit("name", &name, LABEL_FORM, "write it as peer:bj-1 or profile:batch"))
        }
        subject => Ok(subject),
    }
}

fn read_subject<'de, D: Deserializer<'de>>(deserializer: D) -> Result<AlertSubject, D::Error> {
    parse_field(deserializer, subject)
}

/// Refuses a profile that was never set.
fn check_profile(peer: &PeerHandle, subject: &AlertSubject) -> Result<(), CommandError> {
    match subject {
        AlertSubject::Profile(name) if peer.jobs().view().get(&AlertSettings::record_name(subject)).is_none() => Err(unfit(
            "profile",
            name,
            "one that exists",
            "make it with `peer alerts set profile:NAME lag=1h`",
        )),
        _ => Ok(()),
    }
}

fn rule(name: &str) -> Result<AlertRule, CommandError> {
    AlertRule::parse(name).ok_or_else(|| unfit("rule", name, &AlertRule::expected(), "name one of these rules"))
}

fn assignment(peer: &PeerHandle, subject: &AlertSubject, text: &str) -> Result<AlertSettingChange, CommandError> {
    Ok(match text.split_once('=').unwrap_or((text, "")) {
        ("profile", _) if matches!(subject, AlertSubject::Cluster | AlertSubject::Profile(_)) => {
            return Err(unfit(
                "setting",
                text,
                "a threshold",
                "give the profile to a job, a peer or a token",
            ));
        }
        ("profile", "default") => AlertSettingChange::Profile(None),
        ("profile", name) => {
            check_profile(peer, &AlertSubject::Profile(name.to_owned()))?;
            AlertSettingChange::Profile(Some(name.to_owned()))
        }
        (name, "default") => AlertSettingChange::Inherit(rule(name)?),
        (name, "off") => AlertSettingChange::Threshold(rule(name)?, None),
        (name, time) => {
            let unfit = || {
                unfit(
                    "setting",
                    text,
                    &format!("off, default, or {TIME_FORM}"),
                    "write it as lag=30s",
                )
            };
            AlertSettingChange::Threshold(rule(name)?, Some(parse_time_ms(time).ok_or_else(unfit)?))
        }
    })
}

/// Changes the settings of a subject, and answers with what holds for it then.
async fn store(peer: &PeerHandle, subject: &AlertSubject, changes: Vec<AlertSettingChange>) -> Result<AlertsView, CommandError> {
    let name = AlertSettings::record_name(subject);
    let before = peer.jobs().view().get(&name).and_then(|record| AlertSettings::of(record));
    let incarnation = match subject {
        AlertSubject::Job(job) => living_job(peer, job)?.incarnation,
        AlertSubject::Peer(name) if before.is_none() && peer.view().roster.iter().all(|member| member.name != *name) => {
            return Err(CommandError::unknown_peer(name));
        }
        AlertSubject::Token(name)
            if before.is_none() && peer.access().tokens.table().living().all(|(known, _)| known != name) =>
        {
            return Err(unfit("token", name, "one that exists", "see `peer token list`"));
        }
        _ => Incarnation(0),
    };
    let mut settings = before.unwrap_or_default();
    for change in changes {
        settings.change(change, peer.wall_ms());
    }
    let published = peer.jobs().publish(&name, settings.write(incarnation)).await;
    published.map_err(|error| table_error(&name, error))?;
    Ok(AlertsView::of(peer, |other| {
        other == subject || *subject == AlertSubject::Cluster
    }))
}

async fn open_test(peer: &PeerHandle) -> Result<(), CommandError> {
    let (subject, rule) = (AlertSubject::Cluster, AlertRule::Test);
    let last = peer.jobs().view().incidents().find(|incident| incident.rule == rule);
    let summary = rule.describe(&subject, 0, None);
    let incident = Incident::open(subject, rule, summary, last.as_ref(), peer.wall_ms());
    monitor::record(peer, &incident)
        .await
        .map_err(|error| table_error(&incident.record_name(), error))
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertsView {
    now_ms: u64,
    /// The open ones come first, and then the newest.
    incidents: Vec<IncidentView>,
    settings: BTreeMap<AlertSubject, AlertSettings>,
    /// `None` if they were not asked for, or the caller is limited to some jobs.
    receivers: Option<Vec<ReceiverView>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct IncidentView {
    #[serde(flatten)]
    incident: Incident,
    is_muted: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ReceiverView {
    name: String,
    peer: String,
    is_failing: bool,
}

impl AlertsView {
    fn of(peer: &PeerHandle, is_shown: impl Fn(&AlertSubject) -> bool) -> Self {
        let (table, now_ms) = (peer.jobs().view(), peer.wall_ms());
        let policy = table.alert_policy();
        let shown = table
            .incidents()
            .filter(|incident| incident.is_recent(now_ms) && is_shown(&incident.subject));
        let mut incidents = Vec::from_iter(shown.map(|incident| IncidentView {
            is_muted: policy.is_muted(&incident.subject, incident.rule, now_ms),
            incident,
        }));
        incidents.sort_by_key(|view| std::cmp::Reverse((view.incident.is_open(), view.incident.version())));
        let settings = policy.iter().filter(|(subject, _)| is_shown(subject));
        Self {
            now_ms,
            incidents,
            settings: settings
                .map(|(subject, settings)| (subject.clone(), settings.clone()))
                .collect(),
            receivers: None,
        }
    }

    async fn with_receivers(mut self, peer: &PeerHandle) -> Self {
        let receivers = self.receivers.insert(Vec::new());
        for (peer, health) in health::ask_all(peer).await.peers() {
            receivers.extend(health.receivers.iter().map(|(name, receiver)| ReceiverView {
                name: name.clone(),
                peer: peer.clone(),
                is_failing: receiver.is_failing,
            }));
        }
        self
    }
}

impl AnswerText for AlertsView {
    fn text(&self, width: u16) -> String {
        let mut text = String::new();
        let mut put = |label: &str, words: &str| put_wrapped(&mut text, label, words, width);
        if !self.incidents.iter().any(|view| view.incident.is_open()) {
            put("firing", "nothing");
        }
        for IncidentView { incident, is_muted } in &self.incidents {
            let state = match (incident.is_open(), is_muted) {
                (true, false) => "firing",
                (true, true) => "muted",
                (false, _) => "resolved",
            };
            let since = since(&rfc3339(incident.version()), &rfc3339(self.now_ms));
            put(
                state,
                &format!("since {since}, {}: {}", incident.rule.as_str(), incident.summary),
            );
        }
        for (subject, settings) in &self.settings {
            let mutes = settings
                .mutes(self.now_ms)
                .map(|(rule, ms)| format!("{rule} muted for {}", duration_ms(ms)));
            let words = Vec::from_iter(settings.assignments().chain(mutes));
            if !words.is_empty() {
                put("settings", &format!("{subject}: {}", words.join(", ")));
            }
        }
        if self.receivers.as_ref().is_some_and(Vec::is_empty) {
            put(
                "receiver",
                "none, so incidents are only logged; add [receiver.NAME] to cluster.toml",
            );
        }
        for ReceiverView { name, peer, is_failing } in self.receivers.iter().flatten() {
            let state = if *is_failing {
                ": the last attempt failed; that peer's log says why"
            } else {
                ""
            };
            put("receiver", &format!("{name} on {peer}{state}"));
        }
        text
    }
}
