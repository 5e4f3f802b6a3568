//! The job table and the store as version 0.1.0 wrote them. The golden files never change (docs/reference/stability.md).

use peer_cluster::job_table::JobRecord;
use peer_cluster::job_table::merge::{hash, table_hash};
use peer_flow::login::secrets::SecretStore;
use peer_replication::ids::NodeId;
use peer_replication::job::document::to_document;

use crate::store::access_store::AccessStore;
use crate::store::database::FILE_NAME;
use crate::store::{Store, upgrade_data_dir};

/// One record per line: its hash, and the JSON that is both stored and sent to other peers.
const JOB_TABLE: &str = include_str!("../../tests/golden/v1/job-table.txt");
const TABLE_HASH: &str = "d00c08824ccbdcda47fae240218d78a7487659d22c691f14900abecff27673e4";

/// The store of a real peer. It holds a token, and the records of `JOB_TABLE` that have no claim.
const STORE: &[u8] = include_bytes!("../../tests/golden/v1/peer.redb.zst");

fn golden_records() -> impl Iterator<Item = (&'static str, &'static str, JobRecord)> {
    JOB_TABLE.lines().map(|line| {
        let (digest, json) = line.split_once(' ').expect(line);
        (digest, json, serde_json::from_str(json).expect(json))
    })
}

#[test]
fn golden_job_table_keeps_its_bytes_and_hashes() {
    let records: Vec<_> = golden_records().collect();
    for (digest, json, record) in &records {
        assert_eq!(serde_json::to_string(record).expect("a record serializes"), *json);
        assert_eq!(hash(record), *digest, "{}", record.name);
        assert_eq!(record.job_spec().is_some(), record.is_alive(), "{}", record.name);
        if let (Some(spec), Some((_, entry))) = (record.job_spec(), record.newest_spec()) {
            assert_eq!(
                to_document(&spec),
                entry.spec,
                "submitting the same file again must change nothing"
            );
        }
        // Check for unknown fields, because a field that was renamed in the code would be kept as unknown and still pass the
        // round trip.
        assert!(record.extra.keys().all(|key| key == "alerts" || key == "group"), "{json}");
        assert!(record.claim.iter().all(|claim| claim.extra.is_empty()), "{json}");
    }
    let hashes = records.iter().map(|(digest, _, record)| (&record.name, *digest));
    assert_eq!(table_hash(hashes), TABLE_HASH);
}

#[test]
fn golden_store_opens_with_its_identity_jobs_and_tokens() {
    let dir = tempfile::tempdir().expect("a folder");
    std::fs::write(dir.path().join(FILE_NAME), zstd::decode_all(STORE).expect("zstd")).expect("a file");
    let secrets = SecretStore::new(dir.path().join("secrets"), String::new());
    upgrade_data_dir(dir.path(), &secrets).expect("the store is upgraded");
    let store = Store::open(dir.path(), || panic!("the store has an identity")).expect("the store opens");
    assert_eq!(store.identity().0, NodeId("c52db34c27e311f2".into()));

    let jobs = store.load_jobs::<JobRecord>().expect("the jobs load");
    let unclaimed = golden_records().filter_map(|(_, _, record)| record.claim.is_none().then_some(record));
    assert_eq!(jobs, unclaimed.collect::<Vec<_>>());

    let tokens = AccessStore::new(&store).tokens().expect("the tokens load");
    assert_eq!(tokens.active().map(|(name, _)| name).collect::<Vec<_>>(), ["ci"]);
}
