//! The choice of a server, and the warnings, for each kind of site.

use std::time::Duration;

use super::*;
use crate::diagnostic::Diagnostic;
use crate::diagnostic::ErrorCode::{self, MultiPrimaryGroup, NoPrimary, SeveralPrimaries, SourceFailover};
use crate::ids::{Epoch, Incarnation, JobName};
use crate::stream::TransactionSet;
use crate::topology::WriteMode::{self, Open, ReadOnly, SuperReadOnly};

fn job() -> JobName {
    JobName("shop".into())
}

fn server(id: u32, mode: WriteMode) -> ServerProbe {
    ServerProbe {
        address: format!("db{id}"),
        server_uuid: format!("uuid{id}"),
        server_id: id,
        mode,
        ..ServerProbe::default()
    }
}

fn replica(id: u32, mode: WriteMode, source_id: u32) -> ServerProbe {
    with_channel(server(id, mode), source_id, |_| {})
}

fn with_channel(mut server: ServerProbe, source_id: u32, edit: fn(&mut Channel)) -> ServerProbe {
    let mut channel = Channel {
        source: format!("db{source_id}"),
        source_id,
        is_started: true,
        is_connected: true,
        is_applying: true,
        has_filters: false,
        has_backlog: false,
    };
    edit(&mut channel);
    server.channels.push(channel);
    server
}

fn stopped(channel: &mut Channel) {
    (channel.is_started, channel.is_connected) = (false, false);
}

fn halted(channel: &mut Channel) {
    stopped(channel);
    channel.is_applying = false;
}

/// The member `id` of a group whose first member is the primary, as it sees the states of all members.
fn member(id: u32, mode: WriteMode, states: &[&str]) -> ServerProbe {
    let member = |(number, state): (u32, &&str)| GroupMember {
        server_uuid: format!("uuid{number}"),
        address: format!("db{number}"),
        state: (*state).to_owned(),
        is_primary: number == 1,
    };
    ServerProbe {
        membership: GroupMembership::Group {
            is_single_primary: true,
            members: (1..).zip(states).map(member).collect(),
        },
        ..server(id, mode)
    }
}

fn galera(id: u32, is_synchronized: bool) -> ServerProbe {
    ServerProbe {
        membership: GroupMembership::Galera {
            cluster: "c".into(),
            is_synchronized,
            nodes: Vec::new(),
        },
        ..server(id, Open)
    }
}

fn fenced(mut server: ServerProbe, on: u32, epoch: u64, is_standby: bool) -> ServerProbe {
    let fence = FenceServer {
        server_uuid: format!("uuid{on}"),
        incarnation: Incarnation(2),
        epoch: Epoch(epoch),
        is_standby,
        allows_channels: Some(false),
    };
    server.fences.insert(job(), fence);
    server
}

fn executed(mut server: ServerProbe, last: u64) -> ServerProbe {
    server.executed = TransactionSet::parse(&format!("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-{last}")).expect("a set");
    server
}

fn denied(mut server: ServerProbe) -> ServerProbe {
    server.missing_grant = Some("GRANT".into());
    server
}

fn list<const N: usize>(servers: [ServerProbe; N]) -> SiteProbes {
    SiteProbes {
        answered: servers.into(),
        is_list: true,
        ..SiteProbes::default()
    }
}

fn chosen(site: &SiteProbes, purpose: &Purpose) -> Result<u32, ErrorCode> {
    choose(site, purpose)
        .map(|server| server.server_id)
        .map_err(|fault| fault.code)
}

fn read(site: impl Into<SiteProbes>) -> Result<u32, ErrorCode> {
    chosen(&site.into(), &Purpose::Read)
}

fn write(site: impl Into<SiteProbes>) -> Result<u32, ErrorCode> {
    chosen(&site.into(), &Purpose::write(&job(), "peer_meta"))
}

/// The job `name`, in a cluster where `job()` last took its fence on this server.
fn knowing(name: &JobName, server: u32, epoch: u64) -> WritingJob {
    let last = LastFence {
        server_uuid: format!("uuid{server}"),
        incarnation: Incarnation(2),
        epoch: Epoch(epoch),
    };
    WritingJob {
        last: [(job(), last)].into(),
        ..WritingJob::new(name, "peer_meta")
    }
}

fn start(site: &SiteProbes) -> Result<u32, ErrorCode> {
    let writer = WritingJob {
        is_unwatched: true,
        ..WritingJob::new(&job(), "peer_meta")
    };
    chosen(site, &Purpose::Write(writer))
}

const ONLINE: [&str; 3] = ["ONLINE"; 3];

#[test]
fn group_is_used_through_its_primary_even_if_every_member_is_read_only() {
    let site = list([member(2, SuperReadOnly, &ONLINE), member(1, ReadOnly, &ONLINE)]);
    assert_eq!((read(site.clone()), write(site)), (Ok(1), Ok(1)));
}

#[test]
fn secondary_is_read_but_never_written_even_if_it_was_unlocked() {
    assert_eq!(
        (read(member(2, Open, &ONLINE)), write(member(2, Open, &ONLINE))),
        (Ok(2), Err(NoPrimary))
    );
}

#[test]
fn member_outside_the_majority_is_not_used() {
    for states in [
        &["OFFLINE"][..],
        &["ERROR"],
        &["RECOVERING", "ONLINE"],
        &["ONLINE", "UNREACHABLE"],
        &[],
    ] {
        assert_eq!(read(member(1, Open, states)), Err(NoPrimary), "{states:?}");
        assert_eq!(write(member(1, Open, states)), Err(NoPrimary), "{states:?}");
    }
    assert_eq!(write(member(1, Open, &["ONLINE", "ONLINE", "UNREACHABLE"])), Ok(1));
}

#[test]
fn multi_primary_group_is_refused() {
    let mut server = member(1, Open, &ONLINE);
    if let GroupMembership::Group { is_single_primary, .. } = &mut server.membership {
        *is_single_primary = false;
    }
    assert_eq!(
        (read(server.clone()), write(server)),
        (Err(MultiPrimaryGroup), Err(MultiPrimaryGroup))
    );
}

#[test]
fn source_is_the_writable_server_or_else_the_most_advanced() {
    assert_eq!(
        read(list([executed(server(1, ReadOnly), 9), executed(server(2, Open), 5)])),
        Ok(2)
    );
    assert_eq!(
        read(list([
            executed(replica(1, ReadOnly, 3), 5),
            executed(replica(2, ReadOnly, 3), 9)
        ])),
        Ok(2)
    );
    assert_eq!(read(list([server(1, ReadOnly), replica(2, Open, 1)])), Ok(2));
    assert_eq!(read(list([replica(2, Open, 1), server(1, Open)])), Ok(1));
    assert_eq!(read(list([server(1, Open), server(2, Open)])), Err(SourceFailover));
    assert_eq!(read(list([replica(1, Open, 2), replica(2, Open, 1)])), Err(SourceFailover));
}

#[test]
fn read_only_source_site_is_read_where_its_replicas_read() {
    let returned = executed(server(1, ReadOnly), 9);
    assert_eq!(read(list([returned, server(2, ReadOnly), replica(3, ReadOnly, 2)])), Ok(2));
}

#[test]
fn replica_is_not_read_while_another_server_refuses_the_login() {
    let site = |server| SiteProbes {
        refusal: Some(Diagnostic::stating(NoPrimary, "db3", "denied", "create the account")),
        ..list([server])
    };
    assert_eq!(read(site(replica(2, ReadOnly, 1))), Err(SourceFailover));
    assert_eq!(read(site(server(2, Open))), Ok(2));
    assert_eq!(write(site(fenced(server(1, ReadOnly), 1, 1, false))), Err(SourceFailover));
    assert_eq!(write(site(fenced(server(1, ReadOnly), 1, 1, true))), Ok(1));
}

#[test]
fn job_leaves_a_replica_only_once_it_is_behind_an_earlier_round() {
    let site = list([executed(replica(1, ReadOnly, 3), 5), executed(replica(2, ReadOnly, 3), 6)]);
    let [current, other] = &site.answered[..] else {
        panic!("two servers")
    };
    assert!(!is_superseded(&site, current, other, Some(&executed(other.clone(), 5))));
    assert!(is_superseded(&site, current, other, Some(other)));
    let site = list([executed(server(1, ReadOnly), 9), server(2, Open)]);
    assert!(is_superseded(&site, &site.answered[0], &site.answered[1], None));
}

#[test]
fn read_only_replica_is_never_written_even_if_its_channel_is_stopped() {
    assert_eq!(write(replica(1, ReadOnly, 2)), Err(NoPrimary));
    assert_eq!(write(with_channel(server(1, ReadOnly), 2, stopped)), Err(NoPrimary));
    assert_eq!(write(with_channel(member(1, ReadOnly, &ONLINE), 9, |_| {})), Err(NoPrimary));
    assert_eq!(write(list([replica(1, ReadOnly, 2), server(2, ReadOnly)])), Ok(2));
}

#[test]
fn writable_replica_is_written_only_if_it_heads_its_site() {
    assert_eq!(write(replica(1, Open, 9)), Ok(1));
    assert_eq!(write(list([replica(2, Open, 1), server(1, ReadOnly)])), Ok(1));
    assert_eq!(write(list([replica(1, ReadOnly, 2), replica(2, Open, 1)])), Ok(2));
    let orphan = with_channel(server(2, Open), 1, |channel| channel.is_connected = false);
    assert_eq!(write(list([orphan])), Err(NoPrimary));
    let promoted = with_channel(server(2, Open), 1, stopped);
    assert_eq!(write(list([promoted.clone()])), Ok(2));
    assert_eq!(write(list([promoted, server(1, ReadOnly)])), Err(SeveralPrimaries));
}

#[test]
fn target_that_becomes_a_replica_is_left_even_if_it_stays_writable() {
    let mut demoted = fenced(replica(1, Open, 2), 1, 1, false);
    assert_eq!(write(demoted.clone()), Err(NoPrimary));
    assert_eq!(write(list([demoted.clone()])), Err(NoPrimary));
    demoted.channels[0].is_connected = false;
    assert_eq!(write(demoted.clone()), Err(NoPrimary));
    demoted
        .fences
        .values_mut()
        .for_each(|fence| fence.allows_channels = Some(true));
    assert_eq!(write(demoted), Ok(1));
}

#[test]
fn source_replica_that_falls_behind_for_good_is_reported() {
    let code = |server| source_warning(&server).map(|warning| warning.code);
    let stuck = |mode| with_channel(server(2, mode), 1, |channel| channel.is_applying = false);
    let cut_off = [
        with_channel(server(2, ReadOnly), 1, halted),
        with_channel(server(2, Open), 1, stopped),
        with_channel(server(2, Open), 1, |channel| channel.is_connected = false),
    ];
    for server in cut_off.into_iter().chain([stuck(Open), stuck(ReadOnly)]) {
        assert_eq!(code(server), Some(ErrorCode::SourceReplicaStopped));
    }
    assert_eq!(code(replica(2, ReadOnly, 1)), None);
    assert_eq!(code(with_channel(server(2, Open), 1, halted)), None);
}

#[test]
fn promoted_replica_is_written_only_after_its_relay_log() {
    let mut promoted = fenced(with_channel(server(2, Open), 1, stopped), 1, 1, false);
    promoted.channels[0].has_backlog = true;
    assert_eq!(write(promoted.clone()), Err(NoPrimary));
    assert_eq!(write(fenced(promoted, 2, 2, false)), Ok(2));
}

#[test]
fn two_detached_servers_need_evidence() {
    let pair = |old, new, is_standby| {
        list([
            fenced(server(1, old), 1, 4, is_standby),
            fenced(server(2, new), 1, 3, is_standby),
        ])
    };
    assert_eq!(write(pair(ReadOnly, Open, false)), Ok(2));
    assert_eq!(write(pair(SuperReadOnly, ReadOnly, true)), Ok(2));
    assert_eq!(write(pair(Open, ReadOnly, false)), Ok(1));
    assert_eq!(write(pair(Open, Open, false)), Err(SeveralPrimaries));
    assert_eq!(write(pair(ReadOnly, ReadOnly, true)), Err(SeveralPrimaries));
    assert_eq!(write(pair(ReadOnly, Open, true)), Err(SeveralPrimaries));
    assert_eq!(write(pair(Open, ReadOnly, true)), Err(SeveralPrimaries));
    let outdated = fenced(server(2, ReadOnly), 1, 3, true);
    assert_eq!(write(list([fenced(server(1, Open), 1, 4, false), outdated])), Ok(1));
    assert_eq!(write(list([fenced(server(1, ReadOnly), 1, 4, true), server(2, Open)])), Ok(1));
}

#[test]
fn former_primary_is_not_written_even_if_it_returns_writable() {
    let former = executed(fenced(server(1, Open), 1, 4, true), 9);
    let primary = executed(fenced(server(2, ReadOnly), 2, 5, true), 7);
    let site = list([former.clone(), primary.clone()]);
    assert_eq!(write(site.clone()), Ok(2));
    let warnings = target_warnings(&primary, &site, &job(), "peer_meta");
    assert!(warnings[0].found.contains("db1 has transactions that db2 lacks") && warnings[0].found.ends_with(":8-9"));
    assert_eq!(
        write(list([former.clone(), fenced(replica(3, ReadOnly, 2), 2, 5, true)])),
        Err(NoPrimary)
    );

    let after = |server, epoch| Purpose::Write(knowing(&job(), server, epoch));
    let alone = former.into();
    assert_eq!(chosen(&alone, &after(2, 5)), Err(NoPrimary));
    assert_eq!((chosen(&alone, &after(1, 5)), chosen(&alone, &after(2, 3))), (Ok(1), Ok(1)));
}

#[test]
fn new_job_learns_from_another_that_a_server_is_a_former_primary() {
    let site = list([fenced(server(1, Open), 1, 4, true), fenced(server(2, ReadOnly), 2, 5, true)]);
    assert_eq!(chosen(&site, &Purpose::write(&JobName("new".into()), "m")), Ok(2));
    let writer = knowing(&JobName("new".into()), 2, 5);
    assert_eq!(
        chosen(&site.answered[0].clone().into(), &Purpose::Write(writer)),
        Err(NoPrimary)
    );
}

#[test]
fn starting_job_does_not_return_to_its_server_while_another_is_detached() {
    for mode in [ReadOnly, SuperReadOnly] {
        let site = list([fenced(server(1, Open), 1, 4, false), fenced(server(2, mode), 1, 4, false)]);
        let new_job = WritingJob {
            is_unwatched: true,
            ..WritingJob::new(&JobName("new".into()), "peer_meta")
        };
        assert_eq!(chosen(&site, &Purpose::Write(new_job)), Err(SeveralPrimaries));
        assert_eq!((start(&site), write(site)), (Err(SeveralPrimaries), Ok(1)));
    }
    let without_progress = list([fenced(server(1, Open), 1, 4, false), server(2, Open)]);
    assert_eq!(
        (start(&without_progress), write(without_progress)),
        (Err(SeveralPrimaries), Ok(1))
    );
    let with_former = list([fenced(server(1, Open), 1, 4, false), fenced(server(2, Open), 2, 5, false)]);
    assert_eq!(start(&with_former), Ok(2));
    let mut switched = list([fenced(server(1, ReadOnly), 1, 4, false), fenced(server(2, Open), 1, 4, false)]);
    assert_eq!(start(&switched), Ok(2));
    let standby = fenced(server(1, ReadOnly), 1, 7, true).fences[&job()].clone();
    switched.answered[1].fences.insert(JobName("other".into()), standby);
    assert_eq!(start(&switched), Err(SeveralPrimaries));
}

#[test]
fn starting_job_waits_while_a_server_refuses_the_login() {
    let refusing = |site| SiteProbes {
        refusal: Some(Diagnostic::stating(NoPrimary, "db3", "denied", "create the account")),
        ..site
    };
    let own = |server| fenced(server, 1, 4, false);
    let alone = refusing(list([own(server(1, Open))]));
    assert_eq!((start(&alone), write(alone)), (Err(SeveralPrimaries), Ok(1)));
    assert_eq!(
        start(&refusing(list([own(server(1, Open)), own(replica(2, ReadOnly, 1))]))),
        Err(SeveralPrimaries)
    );
    assert_eq!(start(&refusing(list([own(member(1, Open, &ONLINE))]))), Ok(1));
    assert_eq!(start(&refusing(list([server(1, Open)]))), Ok(1));
}

#[test]
fn job_begins_on_the_read_only_server_that_has_everything() {
    let pair = |mode, last| list([executed(server(1, mode), 5), executed(server(2, mode), last)]);
    assert_eq!(write(pair(ReadOnly, 9)), Ok(2));
    assert_eq!([pair(ReadOnly, 5), pair(Open, 9)].map(write), [Err(SeveralPrimaries); 2]);
}

#[test]
fn row_of_an_earlier_incarnation_is_no_claim() {
    for named in [1, 2] {
        let mut returned = fenced(server(1, Open), named, 9, false);
        returned
            .fences
            .values_mut()
            .for_each(|fence| fence.incarnation = Incarnation(1));
        assert_eq!(write(list([returned, fenced(server(2, ReadOnly), 2, 1, true)])), Ok(2));
    }
}

#[test]
fn server_without_the_progress_is_the_primary_if_the_others_follow_it() {
    assert_eq!(
        write(list([fenced(replica(1, ReadOnly, 2), 1, 1, false), server(2, Open)])),
        Ok(2)
    );
}

#[test]
fn listed_mariadb_source_must_log_what_it_replicates() {
    let source = ServerProbe {
        omits_replicated: true,
        ..server(1, Open)
    };
    assert_eq!(
        (read(source.clone()), read(list([source]))),
        (Ok(1), Err(ErrorCode::UnloggedReplication))
    );
}

#[test]
fn only_a_read_only_unfiltered_running_replica_is_a_fit_standby() {
    let listed = [replica(3, ReadOnly, 1), server(4, ReadOnly)];
    let flaw = |standby: &ServerProbe| standby_flaw(standby, &server(1, Open), &listed);
    for fit in [
        replica(2, ReadOnly, 1),
        replica(2, ReadOnly, 3),
        member(2, SuperReadOnly, &ONLINE),
    ] {
        assert_eq!(flaw(&fit), None);
    }
    for unfit in [
        replica(2, ReadOnly, 4),
        server(2, ReadOnly),
        replica(2, Open, 1),
        with_channel(server(2, ReadOnly), 1, stopped),
        with_channel(server(2, ReadOnly), 1, |channel| channel.has_filters = true),
        member(2, SuperReadOnly, &["ERROR"]),
        denied(server(2, ReadOnly)),
        galera(2, true),
    ] {
        assert!(flaw(&unfit).is_some(), "{unfit:?}");
    }
}

#[test]
fn galera_is_written_through_the_node_that_has_the_fence() {
    assert_eq!(write(list([galera(1, true), galera(2, true)])), Ok(1));
    let site = |is_synchronized| list([galera(1, true), galera(2, is_synchronized)].map(|node| fenced(node, 2, 1, false)));
    assert_eq!((write(site(true)), write(site(false))), (Ok(2), Ok(1)));
    let locked = ServerProbe {
        mode: ReadOnly,
        ..galera(2, true)
    };
    assert_eq!(
        write(list([galera(1, true), locked].map(|node| fenced(node, 2, 1, true)))),
        Ok(2)
    );
}

#[test]
fn account_without_the_grant_keeps_its_only_server_and_is_told() {
    let server = denied(server(1, ReadOnly));
    assert_eq!(
        (write(server.clone()), write(list([server.clone()]))),
        (Ok(1), Err(NoPrimary))
    );
    let warnings = target_warnings(&server, &SiteProbes::default(), &job(), "peer_meta");
    assert_eq!(warnings[0].code, ErrorCode::RoleUnknown);
    assert_eq!(write(denied(member(2, SuperReadOnly, &[]))), Err(NoPrimary));
    assert_eq!(read(denied(member(2, SuperReadOnly, &[]))), Ok(2));
}

#[test]
fn writable_standby_is_reported() {
    let codes = |mode, is_standby| {
        let warnings = target_warnings(
            &fenced(server(1, mode), 1, 1, is_standby),
            &SiteProbes::default(),
            &job(),
            "m",
        );
        warnings.iter().map(|warning| warning.code).collect::<Vec<_>>()
    };
    assert_eq!(codes(Open, true), [ErrorCode::StandbyOpened]);
    assert!(codes(ReadOnly, true).is_empty() && codes(Open, false).is_empty());
}

#[test]
fn filtered_replica_is_not_read_instead_of_another_server() {
    let filtering = |mode| executed(with_channel(server(2, mode), 1, |channel| channel.has_filters = true), 9);
    let without_primary = |site| SiteProbes {
        silent: vec!["db1".into()],
        ..site
    };
    let relayed = executed(replica(3, ReadOnly, 2), 9);
    assert_eq!(
        read(without_primary(list([filtering(ReadOnly), relayed.clone()]))),
        Err(NoPrimary)
    );
    assert_eq!(
        read(without_primary(list([filtering(ReadOnly), relayed, replica(4, ReadOnly, 1)]))),
        Ok(4)
    );
    assert_eq!((read(filtering(ReadOnly)), read(list([filtering(ReadOnly)]))), (Ok(2), Ok(2)));
}

#[test]
fn rows_are_inherited_only_through_a_channel() {
    let has_inherited = |server, on| fenced(server, on, 1, false).has_inherited(&job());
    assert!(has_inherited(server(2, Open), 1) && !has_inherited(server(2, Open), 2));
    assert!(!has_inherited(member(1, Open, &ONLINE), 2) && !has_inherited(galera(1, true), 2));
    assert!(!server(1, Open).has_inherited(&job()));
}

#[test]
fn only_filters_that_ignore_system_schemas_are_harmless() {
    for (column, rules, is_filter) in [
        ("Replicate_Ignore_DB", "mysql,sys", false),
        ("Replicate_Wild_Ignore_Table", "mysql.%,performance\\_schema.%", false),
        ("Replicate_Do_DB", "", false),
        ("Source_Host", "db1", false),
        ("Replicate_Ignore_Table", "mysql.user,shop.orders", true),
        ("Replicate_Do_DB", "mysql", true),
        ("Replicate_Ignore_Server_Ids", "7", true),
    ] {
        assert_eq!(Channel::is_filter(column, rules), is_filter, "{column} = {rules}");
    }
}

#[test]
fn target_becomes_a_standby_or_ceases_to_be_one_only_while_the_job_watches() {
    let is_standby_after = |mut is_standby, modes: &[WriteMode]| {
        let mut observer = FlagObserver::default();
        for (second, mode) in (0..).zip(modes) {
            let current = fenced(server(1, *mode), 1, 1, is_standby);
            for record in observer.observe(Duration::from_secs(second), &current, &job()) {
                assert_eq!(record, FenceFlag::IsStandby(!is_standby));
                is_standby = !is_standby;
            }
        }
        is_standby
    };
    assert!(is_standby_after(false, &[ReadOnly; 6]));
    assert!(!is_standby_after(
        false,
        &[ReadOnly, ReadOnly, ReadOnly, Open, ReadOnly, ReadOnly, ReadOnly]
    ));
    assert!(!is_standby_after(false, &[SuperReadOnly; 9]));
    assert!(!is_standby_after(true, &[ReadOnly, Open]));
    assert!(is_standby_after(true, &[SuperReadOnly, Open, Open]));
}

#[test]
fn channels_are_allowed_as_the_job_first_sees_them() {
    let records = |server| {
        let mut current = fenced(server, 1, 1, false);
        current.fences.values_mut().for_each(|fence| fence.allows_channels = None);
        FlagObserver::default().observe(Duration::ZERO, &current, &job())
    };
    assert_eq!(records(server(1, Open)), [FenceFlag::AllowsChannels(false)]);
    assert_eq!(records(replica(1, Open, 9)), [FenceFlag::AllowsChannels(true)]);
    assert_eq!(records(denied(server(1, Open))), []);
}

#[test]
fn read_only_server_succeeds_only_a_replica_in_a_site_that_returns() {
    let stand_in = replica(1, ReadOnly, 2);
    assert!(is_successor(&server(2, Open), None));
    assert!(is_successor(&member(1, ReadOnly, &ONLINE), None));
    assert!(is_successor(&server(2, ReadOnly), Some(&stand_in)));
    assert!(!is_successor(&server(2, ReadOnly), Some(&server(1, ReadOnly))));
    assert!(!is_successor(&replica(2, Open, 1), Some(&stand_in)));
}
