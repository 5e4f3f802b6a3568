//! The local store keeps what it was given, and refuses what it cannot trust.

use std::fs;
use std::path::Path;

use peer::store::database::FILE_NAME;
use peer::store::{RunFile, Store};
use peer_flow::disk::StoreError;
use peer_replication::ids::{Generation, JobName, NodeId};
use serde_json::{Value, json};

fn node() -> NodeId {
    NodeId("0123456789abcdef".into())
}

fn open(dir: &Path) -> Store {
    Store::open(dir, node).unwrap()
}

fn refused(dir: &Path) -> StoreError {
    match Store::open(dir, node) {
        Ok(_) => panic!("the store was opened"),
        Err(error) => error,
    }
}

#[test]
fn reopening_keeps_the_data_and_increments_the_generation() {
    let dir = tempfile::tempdir().unwrap();
    let first = open(dir.path());
    first
        .put_jobs(&[(&JobName("orders".into()), &json!({"name": "orders", "new_field": [1]}))])
        .unwrap();
    first
        .put_jobs(&[(&JobName("users".into()), &json!({"name": "users"}))])
        .unwrap();
    assert_eq!(first.identity(), (node(), Generation(1)));
    drop(first);

    let again = Store::open(dir.path(), || panic!("a known store needs no new id")).unwrap();
    assert_eq!(again.identity(), (node(), Generation(2)));
    let loaded = again.load_jobs::<Value>().unwrap();
    assert_eq!(
        loaded,
        [json!({"name": "orders", "new_field": [1]}), json!({"name": "users"})]
    );
}

#[test]
fn draining_peer_still_drains_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    assert!(!store.is_draining().unwrap());
    assert!(!store.set_draining(false).unwrap(), "it did not drain");
    assert!(store.set_draining(true).unwrap());
    assert!(!store.set_draining(true).unwrap(), "it did already");
    drop(store);
    let store = open(dir.path());
    assert!(store.is_draining().unwrap());
    assert!(store.set_draining(false).unwrap());
    assert!(!store.is_draining().unwrap());
}

#[test]
fn undecodable_record_is_refused_and_kept() {
    #[derive(Debug, serde::Deserialize)]
    struct Strict {
        #[serde(rename = "name")]
        _name: String,
    }
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    store.put_jobs(&[(&JobName("bad".into()), &json!({"nam": 1}))]).unwrap();
    store
        .put_jobs(&[(&JobName("good".into()), &json!({"name": "good"}))])
        .unwrap();
    let error = store.load_jobs::<Strict>().unwrap_err().to_string();
    assert!(error.contains("job bad") && error.contains("missing field `name`"), "{error}");
    assert_eq!(
        store.load_jobs::<Value>().unwrap(),
        [json!({"nam": 1}), json!({"name": "good"})]
    );
}

#[test]
fn store_cannot_be_opened_twice() {
    let dir = tempfile::tempdir().unwrap();
    let first = open(dir.path());
    let error = refused(dir.path());
    assert!(matches!(error, StoreError::InUse { .. }), "{error}");
    assert!(error.diagnostic().to_string().contains("another peer uses this data_dir"));
    first.put_jobs(&[(&JobName("orders".into()), &json!({}))]).unwrap();
    drop(first);
    assert_eq!(
        open(dir.path()).identity().1,
        Generation(2),
        "the refused open did not count as a start"
    );
}

fn flipped(bytes: &[u8], at: usize, count: usize) -> Vec<u8> {
    let mut damaged = bytes.to_vec();
    for byte in &mut damaged[at..at + count] {
        *byte ^= 0xa5;
    }
    damaged
}

#[test]
fn corrupt_file_is_reported_and_left_untouched() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join(FILE_NAME);
    let store = open(dir.path());
    for n in 0..50 {
        let name = JobName(format!("job-{n}"));
        store
            .put_jobs(&[(&name, &json!({"name": name, "text": "x".repeat(2000)}))])
            .unwrap();
    }
    drop(store);
    let good = fs::read(&file).unwrap();
    let page_of_a_record = good.windows(64).position(|window| window == [b'x'; 64]).unwrap();
    let damages = [
        ("not a database", b"hello, this is not a database".repeat(300)),
        ("cut in half", good[..good.len() / 2].to_vec()),
        ("magic number", flipped(&good, 0, 8)),
        ("record bytes", flipped(&good, page_of_a_record, 64)),
    ];
    for (what, bytes) in damages {
        fs::write(&file, &bytes).unwrap();
        let error = refused(dir.path());
        assert!(matches!(error, StoreError::Damaged { .. }), "{what}: {error}");
        let text = error.diagnostic().to_string();
        assert!(
            text.contains("peer.redb") && text.contains("move the file away"),
            "{what}: {text}"
        );
        assert!(fs::read(&file).unwrap() == bytes, "{what}: the file was changed");
    }
    fs::write(&file, good).unwrap();
    assert_eq!(open(dir.path()).load_jobs::<Value>().unwrap().len(), 50);
}

#[test]
fn run_file_is_written_read_and_removed() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("run.json");
    let run = RunFile {
        nomad: None,
        pid: 42,
        name: "sh-1".into(),
        peer: "127.0.0.1:7700".into(),
        admin: "127.0.0.1:7701".into(),
        http: "127.0.0.1:7702".into(),
    };
    run.write(dir.path()).unwrap();
    assert_eq!(serde_json::from_slice::<RunFile>(&fs::read(&path).unwrap()).unwrap(), run);
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "no draft is left");
    RunFile::remove(dir.path()).unwrap();
    RunFile::remove(dir.path()).unwrap();
    assert!(!path.exists());
}
