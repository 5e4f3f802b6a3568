//! Chooses the server that a job reads or writes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use itertools::Itertools;

use crate::diagnostic::Diagnostic;
use crate::ids::{Epoch, Incarnation, JobName};
use crate::topology::probe::{Channel, GroupMembership, ServerProbe, ServerRole, SiteProbes, WriteMode};
use crate::topology::refusal;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Purpose {
    Read,
    /// Any change of the server: rows, the meta schema, accounts or `read_only`.
    Write(WritingJob),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WritingJob {
    pub job: JobName,
    pub meta_schema: String,
    /// The last fences of this job, and of the others that name the same servers.
    pub last: BTreeMap<JobName, LastFence>,
    /// Whether the site may have failed over unnoticed, as before a sink starts or the target is promoted.
    pub is_unwatched: bool,
}

/// A job's last fence, as the job table records it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastFence {
    pub server_uuid: String,
    pub incarnation: Incarnation,
    pub epoch: Epoch,
}

impl WritingJob {
    pub fn new(job: &JobName, meta_schema: &str) -> Self {
        Self {
            job: job.clone(),
            meta_schema: meta_schema.to_owned(),
            last: BTreeMap::new(),
            is_unwatched: false,
        }
    }
}

impl Purpose {
    pub fn write(job: &JobName, meta_schema: &str) -> Self {
        Self::Write(WritingJob::new(job, meta_schema))
    }
}

/// Returns the server to use.
///
/// # Errors
/// No server has the required role, or several claim it.
pub fn choose<'a>(site: &'a SiteProbes, purpose: &Purpose) -> Result<&'a ServerProbe, Diagnostic> {
    if let Some(member) = site.answered.iter().find(|server| server.role() == ServerRole::MultiPrimary) {
        return Err(refusal::multi_primary(member));
    }
    match purpose {
        Purpose::Read => choose_source(site),
        Purpose::Write(writer) => choose_target(site, writer),
    }
}

fn choose_source(site: &SiteProbes) -> Result<&ServerProbe, Diagnostic> {
    let online = site.answered.iter().filter(|server| server.role() != ServerRole::Offline);
    let best = online.min_by_key(|server| Reverse((source_rank(site, server), server.executed.count())));
    let best = best.ok_or_else(|| refusal::no_source(site))?;
    // The server with more transactions is not the safer one, because an old primary can return with some that no other server has.
    let is_rival = |other: &&ServerProbe| other.server_uuid != best.server_uuid && takes_writes(site, other);
    if let Some(rival) = site.answered.iter().find(is_rival) {
        return Err(refusal::two_sources(best, rival));
    }
    if site.is_list && best.omits_replicated {
        return Err(refusal::omits_replicated(best));
    }
    // It logs an empty transaction for each one that it drops, so the job would not ask the primary for that again.
    if site.is_list && site.is_filtered(best) && !takes_writes(site, best) && !site.silent.is_empty() {
        return Err(refusal::filtered_source(best, site));
    }
    match &site.refusal {
        // That server may be the primary, whose writes the job would miss while it looks up to date.
        Some(reason) if !takes_writes(site, best) => Err(refusal::unasked(best, reason)),
        _ => Ok(best),
    }
}

/// Whether the site's applications may be writing to this server.
fn takes_writes(site: &SiteProbes, server: &ServerProbe) -> bool {
    let is_upstream = |other: &ServerProbe| other.accepts_writes() && server.follows(other) && !other.follows(server);
    match server.role() {
        ServerRole::Primary => true,
        ServerRole::Standalone | ServerRole::GaleraNode | ServerRole::Unknown => server.accepts_writes(),
        ServerRole::Replica => server.accepts_writes() && !site.answered.iter().any(is_upstream),
        ServerRole::Secondary | ServerRole::MultiPrimary | ServerRole::Offline => false,
    }
}

/// Prefers the server that takes writes, and in a read-only site the one that the others replicate from, or else one
/// without filters.
fn source_rank(site: &SiteProbes, server: &ServerProbe) -> (bool, bool, bool) {
    let is_followed = site.answered.iter().any(|other| other.follows(server));
    (
        takes_writes(site, server),
        is_followed && server.role() == ServerRole::Standalone,
        !site.is_filtered(server),
    )
}

/// Whether a job should stop reading `current`. `earlier_choice` is the chosen server as the previous round found it. Comparing with
/// that prevents flapping between replicas that keep overtaking each other.
pub fn is_superseded(
    site: &SiteProbes,
    current: &ServerProbe,
    chosen: &ServerProbe,
    earlier_choice: Option<&ServerProbe>,
) -> bool {
    let is_behind = earlier_choice.is_some_and(|earlier| current.executed.count() < earlier.executed.count());
    current.server_uuid != chosen.server_uuid
        && (current.role() == ServerRole::Offline || source_rank(site, current) < source_rank(site, chosen) || is_behind)
}

/// Whether `chosen` is the primary of a site that has returned after a promotion, and not the `recorded` server. Outside a group, a
/// read-only primary cannot be told from a replica that has been detached, so it succeeds only a replica that had returned first.
pub fn is_successor(chosen: &ServerProbe, recorded: Option<&ServerProbe>) -> bool {
    let has_stand_in = recorded.is_some_and(|recorded| recorded.role() == ServerRole::Replica);
    chosen.accepts_writes() && chosen.has_started_channel() != Some(true)
        || chosen.role() == ServerRole::Primary
        || has_stand_in && chosen.role() == ServerRole::Standalone
}

fn choose_target<'a>(site: &'a SiteProbes, writer: &WritingJob) -> Result<&'a ServerProbe, Diagnostic> {
    let WritingJob {
        job, meta_schema, last, ..
    } = writer;
    // A server without the job's current row, such as one that is being rebuilt, cannot have taken over from one that has it, unless
    // that one follows it.
    let incarnation = |server: &ServerProbe| server.fences.get(job).map(|fence| fence.incarnation);
    let latest = site.answered.iter().filter_map(incarnation).max();
    let has_progress = |server: &ServerProbe| {
        let mut holders = site.answered.iter().filter(|other| incarnation(other) == latest);
        holders.any(|holder| holder.server_uuid == server.server_uuid || holder.follows(server))
    };
    let heads = site
        .answered
        .iter()
        .filter(|server| is_head(site, server, job) && has_progress(server))
        .unique_by(|server| &server.server_uuid);
    let (former, mut heads): (Vec<_>, Vec<_>) = heads.partition(|server| is_former_primary(site, server, last));
    heads.sort_by_key(|server| {
        let fence = server.own_fence(job);
        // On Galera, `read_only` is set per node, and so says nothing about which node to use.
        let is_standby_node = server.role() == ServerRole::GaleraNode && fence.is_some_and(|fence| fence.is_standby);
        (
            !is_standby_node,
            server.mode,
            fence.is_none(),
            Reverse(latest.is_none().then(|| server.executed.count())),
        )
    });
    let Some((best, others)) = heads.split_first() else {
        return Err(match former.first() {
            Some(former) => refusal::former_primary(former, meta_schema),
            None => refusal::no_target(site, job, meta_schema),
        });
    };
    if let Some(rival) = others.iter().find(|other| is_rival(other, best, writer)) {
        return Err(refusal::two_targets(best, rival));
    }
    let is_alone = best.membership == GroupMembership::None;
    // The server that any job last wrote to can return writable without anyone's decision.
    let may_be_former = writer.is_unwatched && best.fences.keys().any(|job| best.own_fence(job).is_some());
    let may_be_promoted = |other: &&ServerProbe| {
        let has_stopped = other.role() == ServerRole::Replica && other.has_started_channel() == Some(false);
        let is_detached = is_head(site, other, job) && !is_former_primary(site, other, last);
        other.server_uuid != best.server_uuid && (has_stopped && other.accepts_writes() || may_be_former && is_detached)
    };
    if let Some(rival) = site.answered.iter().find(may_be_promoted).filter(|_| is_alone) {
        return Err(refusal::two_targets(best, rival));
    }
    if let Some(reason) = &site.refusal {
        if best.own_fence(job).is_some_and(|fence| !fence.is_standby) && !takes_writes(site, best) {
            return Err(refusal::unasked(best, reason));
        }
        // A replica that follows `best` is no evidence, because it reconnects to a former primary by itself.
        if writer.is_unwatched && is_alone && !best.fences.is_empty() {
            return Err(refusal::unconfirmed(best, reason));
        }
    }
    let is_new = best.fences.contains_key(job) && best.own_fence(job).is_none();
    // The relay log may hold commits of the job, which the job would otherwise apply a second time.
    if is_new && best.channels.iter().any(|channel| channel.has_backlog) {
        return Err(refusal::backlog(best));
    }
    Ok(best)
}

/// Whether `other` could be the primary too, although it ranks below `best`.
fn is_rival(other: &ServerProbe, best: &ServerProbe, writer: &WritingJob) -> bool {
    let newest = other.own_fence(&writer.job).or(best.fences.get(&writer.job));
    // A job that was stopped when the site became a standby has not recorded that itself.
    let witnesses = best.fences.values().filter(|_| writer.is_unwatched);
    // The primary of a standby site is always read-only, so that does not show which server it is.
    let is_standby = other.mode == WriteMode::ReadOnly && newest.into_iter().chain(witnesses).any(|fence| fence.is_standby);
    // A failback job begins in a read-only site, where a former primary may have been left behind.
    let has_begun = [best, other].iter().any(|server| server.fences.contains_key(&writer.job));
    let is_behind = other.executed != best.executed && other.executed.is_subset_of(&best.executed);
    let is_tied = other.mode == best.mode && (has_begun || !is_behind || best.accepts_writes());
    !best.is_galera_peer_of(other) && (is_tied || other.role() == ServerRole::Primary || is_standby)
}

/// Whether what is written to this server reaches the rest of its site, as far as the server itself can tell.
fn is_head(site: &SiteProbes, server: &ServerProbe, job: &JobName) -> bool {
    let is_incumbent = server.own_fence(job).is_some();
    let is_harmless = |channel: &Channel| match site.answered.iter().find(|other| channel.is_from(other)) {
        _ if channel.is_started && server.forbids_channels(job) => false,
        _ if !site.is_list => true,
        Some(source) => source.follows(server) || is_incumbent && !channel.is_connected,
        // A replica that has lost its primary has not been promoted yet, even if it was never made read-only.
        None => is_incumbent || !channel.is_started,
    };
    match server.role() {
        ServerRole::Standalone | ServerRole::Primary | ServerRole::GaleraNode => true,
        // It was promoted and has kept its channel, or it is the active one of a pair that replicate from each other.
        ServerRole::Replica => server.accepts_writes() && server.channels.iter().all(is_harmless),
        ServerRole::Unknown if server.mode == WriteMode::SuperReadOnly => false,
        ServerRole::Unknown => server.accepts_writes() || !site.is_list,
        ServerRole::Secondary | ServerRole::MultiPrimary | ServerRole::Offline => false,
    }
}

/// Whether any job has written to this server, and later to another one from which this server has not replicated.
pub(super) fn is_former_primary(site: &SiteProbes, server: &ServerProbe, last: &BTreeMap<JobName, LastFence>) -> bool {
    let has_moved_on = |name: &JobName| {
        let Some(own) = server.own_fence(name) else { return false };
        let mut recorded = site.answered.iter().filter_map(|other| other.fences.get(name));
        let own_age = (own.incarnation, own.epoch);
        let is_later = |last: &LastFence| last.server_uuid != own.server_uuid && (last.incarnation, last.epoch) >= own_age;
        recorded.any(|fence| fence.server_uuid != own.server_uuid && (fence.incarnation, fence.epoch) > own_age)
            || last.get(name).is_some_and(is_later)
    };
    server.membership == GroupMembership::None && server.fences.keys().any(has_moved_on)
}
