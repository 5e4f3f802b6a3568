//! Golden bytes, roundtrips and damaged input for every message.

use std::fmt::Debug;

use data_encoding::HEXLOWER;
use peer_replication::check::CheckPart;
use peer_replication::diagnostic::ErrorCode;
use proptest::prelude::*;

use super::*;

/// Pairs each message with its encoded bytes, which must never change.
macro_rules! golden {
    ($($name:ident: $message:expr => $bytes:expr;)*) => {
        $(#[test]
        fn $name() {
            check(&$message, &String::from($bytes));
        })*
    };
}

/// Returns the expected bytes of a message that contains JSON: the bytes in `before`, the JSON text, and the bytes in `behind`.
fn with_json(before: &str, json: &str, behind: &str) -> String {
    let text = HEXLOWER.encode(&codec::encode(&json.to_owned())[codec::PREFIX_BYTES..]);
    format!("{before}{text}{behind}")
}

const PROGRESS: &str = r#"{"seq":0,"executed":"","fingerprint":"","source_uuid":"","position":{"file":"","offset":0},"copy":[],"tables":[],"catalog":{"collations":{},"ghosts":[],"skipped":[],"abandoned":[]},"scope":null,"acknowledged":null,"next_scope":null,"skips_backlog":false,"unfinished":"","skips":"","target_uuid":""}"#;
const FAULT: &str = r#"{"code":"PEER1701","severity":"fail","object":"o","found":"f","expected":"e","fix":"x"}"#;
const REPORT: &str = r#"{"at":"t","class":"retry","code":"PEER1300","text":"no","fix":"do"}"#;

const RESUMPTION: &str = r#"{"executed":"","position":{"file":"b.1","offset":4},"acknowledged":null,"tables":{"len":0,"changed":{}},"copy":[],"catalog":{"collations":{},"ghosts":[],"skipped":[],"abandoned":[]}}"#;
const TABLE: &str =
    r#"{"name":{"schema":"s","table":"t"},"columns":[],"key":null,"has_secondary_unique":false,"definition":"","state":{}}"#;
const ROWS: &str = r#"{"keys":[[[1]]]}"#;
const DIGESTS: &str = r#"{"ranges":[],"rows":[],"contents":["c"],"outline":null,"tables":[],"definitions":[],"summaries":[],"key_order":[],"executed":""}"#;
const ORDER: &str = r#"{"tables":[],"one_of":1,"rows_per_s":0,"repair":"no"}"#;
const PROPOSAL: &str = r#"{"ballot":[1,2],"value":null}"#;
const ACCEPTOR: &str = r#"{"promised":[1,2],"accepted":[0,0],"value":{"voters":[],"queue":{"candidates":[],"last_token":0}}}"#;
const HEALTH: &str = r#"{"wall_ms":1,"certificate_end_ms":null,"binlog_left_ms":{},"login_end_ms":{},"is_table_stale":false,"has_receivers":false,"receivers":{}}"#;
const TABLE_QUERY: &str = r#"{"filter":"f","range":{"after":"s.t"}}"#;
const TABLE_LIST: &str = r#"{"since_ms":1,"total":1,"tables":[{"source":"s.t","target":"s.u","state":"paused","contract":"mirror","inserts":1,"updates":2,"deletes":3,"last_change_ms":4,"last_verdict":{"verdict":"equal","at":"t"},"is_incomplete":false}]}"#;
const LOG: &str = r#"{"lines":[{"at_us":1,"level":"warn","text":"t"}],"has_gap":false}"#;
const SECRETS: &str = r#"[{"name":"n","endpoints":["h:1"],"uses":["read"]}]"#;
const SERVER_ANSWER: &str = r#"{"server_uuid":"u","address":["h",1],"is_writable":true,"is_offline":false,"executed":"","log_end":"","is_committed":null,"survey":{"schemas":[],"objects":[],"active":[],"tables":[],"privileged":[],"connected":[],"unfenced":[],"is_group_member":false,"ignores_persisted":false,"sees_all":false,"may_hold":false,"may_define":false,"account":"","unrestricted_users":[],"is_replica":false,"forgets_settings":false,"has_safe_offline_mode":false,"limited_flavor":null},"objects":"","installed":{"inventory":[],"created":[],"outdated":[],"dropped":[],"obsolete":[],"other_passwords":[],"needs_trusted_creators":false,"needs_consent":false,"lacks_privileges":false},"sealed":"","standby":null,"counters":[],"has_writers":false,"programs_digest":""}"#;

fn json<T: serde::de::DeserializeOwned>(text: &str) -> Json<T> {
    Json::new(serde_json::from_str(text).expect(text))
}

fn spec() -> JobSpec {
    peer_replication::fixtures::spec("j")
}

/// A spec is sent with its defaults, and may gain keys within one wire version. Its golden data is therefore only decoded.
#[test]
fn golden_spec_is_read() {
    let golden = include_str!("../../tests/golden/v1/job-spec.json");
    assert_eq!(serde_json::from_str::<JobSpec>(golden).expect("a job"), spec());
}

fn spec_json() -> String {
    serde_json::to_string(&spec()).expect("a spec serializes")
}

fn fault() -> Diagnostic {
    Diagnostic::new(ErrorCode::JobNotRunningHere, "o", "f", "e", "x")
}

fn report() -> ErrorReport {
    serde_json::from_str(REPORT).expect("a report")
}

fn check<T: Message + PartialEq + Debug>(message: &T, golden: &str) {
    let frame = message.to_frame();
    assert_eq!(HEXLOWER.encode(&frame.body), golden, "{message:?}");
    assert_eq!(T::from_frame(&frame).as_ref(), Ok(message));
    for at in 0..frame.body.len() {
        let cut = Frame {
            kind: T::KIND,
            body: frame.body.slice(..at),
        };
        assert!(T::from_frame(&cut).is_err(), "{message:?} cut at {at}");
        for bit in 0..8 {
            let mut damaged = frame.body.to_vec();
            damaged[at] ^= 1 << bit;
            let _ = T::from_frame(&Frame {
                kind: T::KIND,
                body: damaged.into(),
            });
        }
    }
    let other = Frame {
        kind: T::KIND ^ 0x40,
        body: frame.body,
    };
    assert!(matches!(T::from_frame(&other), Err(WireError::Kind { .. })));
}

fn subscribe() -> Subscribe {
    Subscribe {
        job: JobName("orders".into()),
        incarnation: Incarnation(1),
        epoch: Epoch(300),
        src_epoch: SourceEpoch(2),
        sink: NodeId("n1".into()),
        spec: Json::new(spec()),
        progress: Json::new(Progress::default()),
        window_bytes: 1 << 20,
    }
}

golden! {
    hello_has_golden_bytes: Hello { wire_version: 1, cluster_name: "c".into(), node_id: NodeId("n".into()), kind: StreamKind::Control } => "0101010163016e03";
    hello_accepted_has_golden_bytes: HelloResponse::Accepted => "010100";
    hello_refused_has_golden_bytes: HelloResponse::Refused { code: "PEER1202".into(), text: "no".into() } => "010101085045455231323032026e6f";
    subscribe_has_golden_bytes: subscribe() => with_json(&with_json("0101066f726465727301fb2c0102026e31", &spec_json(), ""), PROGRESS, "fc00001000");
    credit_has_golden_bytes: SinkToSource::Credit { bytes: 65_536 } => "010100fc00000100";
    rate_has_golden_bytes: SinkToSource::Rate { bytes_per_s: 5 } => "01010205";
    hold_copy_has_golden_bytes: SinkToSource::HoldCopy { is_held: true } => "01010301";
    minimal_images_has_golden_bytes: SinkToSource::MinimalImages { tables: vec![3] } => "0101040103";
    scope_has_golden_bytes: SinkToSource::Scope(Json::new(JobScope::default())) => "010105027b7d";
    durable_has_golden_bytes: SinkToSource::Durable { executed: "u:1".into(), seq: 9 } => "01010103753a3109";
    accepted_has_golden_bytes: SourceToSink::Accepted { source_uuid: Some("u".into()) } => "010100010175";
    heartbeat_has_golden_bytes: SourceToSink::Heartbeat { executed: "u:1".into(), source_now_us: 1, doubt: None } => "01010103753a310100";
    failed_has_golden_bytes: SourceToSink::Failed { report: Json::new(report()), disposition: Disposition::Fatal } => with_json("010102", REPORT, "03");
    nothing_prepared_has_golden_bytes: SourceToSink::Prepared(Json::new(None)) => "010103046e756c6c";
    ping_has_golden_bytes: Request::Ping => "010100";
    status_request_has_golden_bytes: Request::Status { job: JobName("j".into()) } => "010101016a";
    version_request_has_golden_bytes: Request::Version => "010102";
    examine_has_golden_bytes: Request::ExamineSource(Json::new(spec())) => with_json("010103", &spec_json(), "");
    drain_has_golden_bytes: Request::Drain { is_draining: true } => "01010401";
    leave_has_golden_bytes: Request::Leave { is_restart: true } => "01010501";
    list_tables_has_golden_bytes: Request::ListTables { job: JobName("j".into()), query: json(TABLE_QUERY) } => with_json("010111016a", TABLE_QUERY, "");
    read_log_has_golden_bytes: Request::ReadLog { job: JobName("j".into()), incarnation: Incarnation(1), after_us: 7, count: 9 } => "010112016a010709";
    list_secrets_has_golden_bytes: Request::ListSecrets => "010113";
    tables_listed_has_golden_bytes: Response::TablesListed(json(TABLE_LIST)) => with_json("010112", TABLE_LIST, "");
    log_read_has_golden_bytes: Response::LogRead(json(LOG)) => with_json("010113", LOG, "");
    secrets_listed_has_golden_bytes: Response::SecretsListed(json(SECRETS)) => with_json("010114", SECRETS, "");
    pong_has_golden_bytes: Response::Pong => "010100";
    status_has_golden_bytes: Response::Status(Json::new(TaskReport::default())) => with_json("010101", r#"{"sink":null,"source":null,"binlog":null,"errors":[],"restarts":0,"retries":[]}"#, "");
    version_has_golden_bytes: Response::Version { version: "0.1".into() } => "01010203302e31";
    refused_has_golden_bytes: Response::Refused(Json::new(fault())) => with_json("010103", FAULT, "");
    examined_has_golden_bytes: Response::Examined(Json::new(None)) => "010104046e756c6c";
    examined_and_refused_has_golden_bytes: Response::Examined(Json::new(Some(report()))) => with_json("010104", REPORT, "");
    drained_has_golden_bytes: Response::Drained { is_changed: true } => "01010501";
    leaves_has_golden_bytes: Response::Leaves { is_changed: true } => "01010601";
    plan_tables_has_golden_bytes: Request::PlanTables(Json::new(spec())) => with_json("010106", &spec_json(), "");
    tables_planned_has_golden_bytes: Response::TablesPlanned(Json::new(TablesPlan::default())) => with_json("010107", r#"{"tables":null,"faults":[],"own":[]}"#, "");
    inspect_target_has_golden_bytes: Request::InspectTarget { job: JobName("j".into()) } => "010108016a";
    target_seen_has_golden_bytes: Response::TargetSeen(Json::new(TargetInspection::default())) => with_json("010109", r#"{"executed":"","list":{"total":0,"pruned":0,"conflicts":[]}}"#, "");
    check_has_golden_bytes: Request::Check(Json::new(CheckRequest::new(CheckPart::Reach, &spec()))) => with_json("010107", &format!(r#"{{"part":"reach","spec":{},"source":null,"is_known":false,"on_missing_tables":"warn","writers":[],"rings":[],"guarded":[],"replica":null,"other_jobs":{{"on_server":0,"of_account":0}},"own":[]}}"#, spec_json()), "");
    checked_has_golden_bytes: Response::Checked(Json::new(CheckReport::default())) => with_json("010108", r#"{"received_us":0,"answered_us":0,"source_lost":null,"target_lost":null,"findings":[],"source":null,"certificate":null,"clock":null,"writers":[]}"#, "");
    share_access_has_golden_bytes: Request::ShareAccess { tokens: Json::new(TokenTable::default()), seen: Json::new(AuditSeen::new()) } => "01010b027b7d027b7d";
    access_shared_has_golden_bytes: Response::AccessShared { tokens: Json::new(TokenTable::default()), records: Json::new(Vec::new()) } => "01010c027b7d025b5d";
    resume_has_golden_bytes: SinkToSource::Resume(json(RESUMPTION)) => with_json("010106", RESUMPTION, "");
    digest_rows_has_golden_bytes: Request::DigestRows { job: JobName("j".into()), server: ("h".into(), 1), table: json(TABLE), rows: json(ROWS) } => with_json(&with_json("010109016a016801", TABLE, ""), ROWS, "");
    rows_digested_has_golden_bytes: Response::RowsDigested(json(DIGESTS)) => with_json("01010a", DIGESTS, "");
    verify_has_golden_bytes: Request::Verify { job: JobName("j".into()), order: json(ORDER) } => with_json("01010a016a", ORDER, "");
    verified_has_golden_bytes: Response::Verified(Json::new(None)) => "01010b046e756c6c";
    share_revocations_has_golden_bytes: Request::ShareRevocations(json("{}")) => "01010c027b7d";
    revocations_shared_has_golden_bytes: Response::RevocationsShared(json("{}")) => "01010d027b7d";
    order_server_has_golden_bytes: Request::OrderServer { job: JobName("j".into()), is_source: true, server: Some(("h".into(), 1)), order: Json::new(ServerCommand::Inspect) } => with_json("01010d016a0101016801", r#""Inspect""#, "");
    server_ordered_has_golden_bytes: Response::ServerOrdered(json(SERVER_ANSWER)) => with_json("01010e", SERVER_ANSWER, "");
    vote_has_golden_bytes: Request::Vote { election: "e".into(), proposal: json(PROPOSAL) } => with_json("01010e0165", PROPOSAL, "");
    voted_has_golden_bytes: Response::Voted { voter: NodeId("n".into()), acceptor: json(ACCEPTOR) } => with_json("01010f016e", ACCEPTOR, "");
    health_request_has_golden_bytes: Request::Health => "01010f";
    health_has_golden_bytes: Response::Health(json(HEALTH)) => with_json("010110", HEALTH, "");
    call_back_has_golden_bytes: Request::CallBack { address: "a".into() } => "0101100161";
    called_back_has_golden_bytes: Response::CalledBack { is_reached: true, address: "a".into() } => "010111010161";
    gossip_has_golden_bytes: GossipPacket { bytes: vec![1, 2] } => "0101020102";
    root_has_golden_bytes: TableSync::Root { hash: "ab".into() } => "010100026162";
    hashes_have_golden_bytes: TableSync::Hashes { records: vec![(JobName("j".into()), "ab".into())] } => "01010101016a026162";
    want_has_golden_bytes: TableSync::Want { names: vec![JobName("j".into())] } => "01010201016a";
    records_have_golden_bytes: TableSync::Records { records: vec![vec![123, 125]] } => "01010301027b7d";
    done_has_golden_bytes: TableSync::Done => "010104";
    a_part_of_the_hashes_has_golden_bytes: TableSync::HashesPart { records: vec![(JobName("j".into()), "ab".into())] } => "01010501016a026162";
    a_part_of_the_wanted_names_has_golden_bytes: TableSync::WantPart { names: vec![JobName("j".into())] } => "01010601016a";
}

#[test]
fn every_stream_kind_keeps_its_number() {
    let kinds = [
        StreamKind::Gossip,
        StreamKind::TableSync,
        StreamKind::Subscribe,
        StreamKind::Control,
    ];
    assert_eq!(kinds.map(|kind| codec::encode(&kind)[codec::PREFIX_BYTES]), [0, 1, 2, 3]);
}

fn round_trip<T: Message>(message: &T) -> Result<T, WireError> {
    T::from_frame(&message.to_frame())
}

fn decode_all_types(bytes: &[u8]) {
    fn read<T: Message>(bytes: &[u8]) {
        let _ = T::from_frame(&Frame {
            kind: T::KIND,
            body: Bytes::copy_from_slice(bytes),
        });
    }
    read::<Hello>(bytes);
    read::<HelloResponse>(bytes);
    read::<SinkToSource>(bytes);
    read::<Request>(bytes);
    read::<Response>(bytes);
    read::<GossipPacket>(bytes);
    read::<Subscribe>(bytes);
    read::<SourceToSink>(bytes);
    read::<TableSync>(bytes);
}

proptest! {
    #[test]
    fn hello_messages_round_trip(wire_version: u32, a: String, b: String, kind in 0..4_usize) {
        let kind = [StreamKind::Gossip, StreamKind::TableSync, StreamKind::Subscribe, StreamKind::Control][kind];
        let hello = Hello { wire_version, cluster_name: a.clone(), node_id: NodeId(b.clone()), kind };
        prop_assert_eq!(round_trip(&hello), Ok(hello));
        let answer = HelloResponse::Refused { code: a, text: b };
        prop_assert_eq!(round_trip(&answer), Ok(answer));
    }

    #[test]
    fn subscription_messages_round_trip(n: [u64; 4], a: String, b: String, uuid: Option<String>) {
        let subscribe = Subscribe {
            job: JobName(a.clone()), incarnation: Incarnation(n[0]), epoch: Epoch(n[1]), src_epoch: SourceEpoch(n[2]),
            sink: NodeId(b.clone()), window_bytes: n[3], ..subscribe()
        };
        prop_assert_eq!(round_trip(&subscribe), Ok(subscribe));
        for message in [SinkToSource::Credit { bytes: n[0] }, SinkToSource::Durable { executed: a.clone(), seq: n[1] }] {
            prop_assert_eq!(round_trip(&message), Ok(message));
        }
        for disposition in [Disposition::Retry, Disposition::Replace, Disposition::Fatal, Disposition::Superseded, Disposition::Unavailable] {
            let report = Json::new(ErrorReport { at: a.clone(), ..report() });
            let message = SourceToSink::Failed { report, disposition };
            prop_assert_eq!(round_trip(&message), Ok(message));
        }
        let heartbeat = SourceToSink::Heartbeat { executed: b, source_now_us: n[2], doubt: None };
        for message in [heartbeat, SourceToSink::Accepted { source_uuid: uuid }] {
            prop_assert_eq!(round_trip(&message), Ok(message));
        }
    }

    #[test]
    fn control_and_gossip_messages_round_trip(a: String, bytes: Vec<u8>) {
        let request = Request::Status { job: JobName(a.clone()) };
        prop_assert_eq!(round_trip(&request), Ok(request));
        let refused = Response::Refused(Json::new(Diagnostic { found: a.clone().into(), ..fault() }));
        for message in [Response::Version { version: a.clone() }, refused] {
            prop_assert_eq!(round_trip(&message), Ok(message));
        }
        let packet = GossipPacket { bytes };
        prop_assert_eq!(round_trip(&packet), Ok(packet));
    }

    #[test]
    fn table_sync_messages_round_trip(
        hash: String,
        pairs in prop::collection::vec(any::<(String, String)>(), 0..8),
        records in prop::collection::vec(any::<Vec<u8>>(), 0..8),
    ) {
        let names = pairs.iter().map(|(name, _)| JobName(name.clone())).collect();
        let pairs = pairs.into_iter().map(|(name, hash)| (JobName(name), hash)).collect();
        let steps = [TableSync::Root { hash }, TableSync::Hashes { records: pairs }, TableSync::Want { names }];
        for message in steps.into_iter().chain([TableSync::Records { records }]) {
            prop_assert_eq!(round_trip(&message), Ok(message));
        }
    }

    #[test]
    fn random_bytes_never_panic(mut bytes: Vec<u8>) {
        decode_all_types(&bytes);
        bytes.splice(0..0, [1, 1]);
        decode_all_types(&bytes);
    }
}
