//! Unpacks what a release has stored, and brings its servers back at the addresses that its jobs name.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use krafka::admin::NewTopic;
use peer_kafka::client::ProducerSettings;
use peer_schema::stable_hash::hex256;
use tokio::io::copy_bidirectional;
use tokio::net::TcpStream;
use tokio::runtime::Runtime;

use crate::support::broker::Broker;
use crate::support::guard;
use crate::support::servers::Server;
use crate::support::wait::until;

/// Oldest first.
pub const RELEASES: [&str; 5] = ["8e7c427", "7cedaf4", "66e3f37e", "b841042f", "8b387bcb"];

pub struct Archive {
    pub commit: &'static str,
    pub folder: PathBuf,
    pub runtime: Runtime,
    /// The first of the archive's ports. Listening on it keeps other tests away from the rest.
    first_port: TcpListener,
}

fn released_folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released")
}

impl Archive {
    pub fn unpack(commit: &'static str, scenario: &str) -> Self {
        let folder = guard::folder().join("stored");
        fs::create_dir(&folder).unwrap();
        let packed = File::open(released_folder().join(format!("{commit}/{scenario}.tar.zst"))).unwrap();
        let tar = guard::folder().join("stored.tar");
        zstd::stream::copy_decode(packed, File::create(&tar).unwrap()).unwrap();
        run(Command::new("tar")
            .args(["--extract", "--touch", "--no-same-owner", "--file"])
            .arg(tar)
            .current_dir(&folder));
        let port: u16 = fs::read_to_string(folder.join("port")).unwrap().trim().parse().unwrap();
        Self {
            commit,
            folder,
            runtime: Runtime::new().unwrap(),
            first_port: until("no other test uses the archive's ports", || {
                TcpListener::bind(("127.0.0.1", port)).ok()
            }),
        }
    }

    /// Whether the archive is of this release or a later one.
    pub fn is_since(&self, release: &str) -> bool {
        let index = |commit: &str| RELEASES.iter().position(|known| *known == commit).unwrap();
        index(self.commit) >= index(release)
    }

    pub fn port(&self, name: &str) -> u16 {
        let offset = ["", "source", "target", "broker", "", "sh-1", "bj-1", "bj-2"]
            .iter()
            .position(|known| *known == name);
        self.first_port.local_addr().unwrap().port() + u16::try_from(offset.unwrap()).unwrap()
    }

    pub fn read(&self, file: &str) -> String {
        fs::read_to_string(self.folder.join(file)).unwrap()
    }

    pub fn server(&self, role: &str) -> Server {
        Server { port: self.port(role) }
    }

    pub fn start_servers(&self) {
        std::thread::scope(|scope| {
            for role in ["source", "target"] {
                scope.spawn(move || self.start_server(role));
            }
        });
    }

    fn start_server(&self, role: &str) {
        let template = String::from_utf8(run(mysql_script().arg("template"))).unwrap();
        let home = home_of(role);
        fs::create_dir(&home).unwrap();
        guard::copy_folder(Path::new(template.trim()), &home.join("data"));
        for file in fs::read_dir(self.folder.join(role)).unwrap().map(Result::unwrap) {
            fs::copy(file.path(), home.join("data").join(file.file_name())).unwrap();
        }
        let port = self.port(role).to_string();
        let flags = ["--port", &port, "--", "--binlog-row-metadata=FULL"];
        run(mysql_script().args(["--as", role, "start"]).arg(&home).args(flags));
        let dump = File::open(self.folder.join(role).join("dump.sql")).unwrap();
        run(mysql_script().arg("client").arg(&home).arg("mysql").stdin(dump));
    }

    /// Runs statements as root, and returns the rows with tabs between their columns.
    pub fn sql(&self, role: &str, statements: &str) -> String {
        let flags = [
            "--default-character-set=utf8mb4",
            "--batch",
            "--skip-column-names",
            "--execute",
            statements,
        ];
        let printed = run(mysql_script().arg("client").arg(home_of(role)).args(flags));
        String::from_utf8(printed).unwrap().trim_end().to_owned()
    }

    /// Writes the archive's topics to a broker, and forwards the archive's broker address to it.
    pub fn restore_topics(&self, broker: &Broker) {
        self.runtime.block_on(async {
            for file in fs::read_dir(self.folder.join("topics")).unwrap().map(Result::unwrap) {
                let records = fs::read_to_string(file.path()).unwrap();
                restore_topic(broker, file.file_name().to_str().unwrap(), &records).await;
            }
            let listener = tokio::net::TcpListener::bind(("127.0.0.1", self.port("broker")))
                .await
                .unwrap();
            let address = broker.address();
            tokio::spawn(async move {
                while let Ok((mut client, _)) = listener.accept().await {
                    let mut server = TcpStream::connect(&address).await.unwrap();
                    tokio::spawn(async move { copy_bidirectional(&mut client, &mut server).await });
                }
            });
        });
    }
}

impl Drop for Archive {
    /// The servers must have left their ports before another test may take them.
    fn drop(&mut self) {
        for role in ["source", "target"] {
            drop(mysql_script().arg("remove").arg(home_of(role)).output());
        }
    }
}

async fn restore_topic(broker: &Broker, topic: &str, records: &str) {
    let mut new = NewTopic::new(topic, 1, 1).unwrap();
    if topic.starts_with("peer.") {
        new = new.with_config("cleanup.policy", "compact");
    }
    broker
        .connect()
        .await
        .admin()
        .create_topics([new], Default::default())
        .await
        .unwrap();
    let client = broker.client().await;
    let settings = ProducerSettings {
        transactional_id: format!("restore.{topic}"),
        compression: "none",
        transaction_timeout: Duration::from_secs(600),
        record_bytes_max: 1 << 20,
    };
    let mut producer = client.producer(settings).await.unwrap();
    let bytes = |text: &str| (text != "null").then(|| text.to_owned().into());
    for (key, value) in records.lines().map(|line| line.split_once('\t').unwrap()) {
        producer
            .send(&topic.into(), 0, bytes(key), bytes(value), Vec::new())
            .await
            .unwrap();
        producer.commit().await.unwrap();
    }
}

fn home_of(role: &str) -> PathBuf {
    guard::folder().join(format!("mysql-{role}"))
}

/// The binary logs of an archive are those of MySQL 8.4.
fn mysql_script() -> Command {
    let mut command = Command::new(guard::script("mysql"));
    command.args(["--server", "8.4"]);
    command
}

pub fn run(command: &mut Command) -> Vec<u8> {
    let output = command.output().unwrap();
    assert!(
        output.status.success(),
        "{command:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    output.stdout
}

#[test]
fn p25_archives_are_never_edited() {
    let listed = fs::read_to_string(released_folder().join("SHA256SUMS")).unwrap();
    for (digest, file) in listed.lines().map(|line| line.split_once("  ").unwrap()) {
        assert_eq!(hex256(&fs::read(released_folder().join(file)).unwrap()), digest, "{file}");
    }
    for commit in RELEASES {
        assert!(listed.contains(&format!("{commit}/cluster.tar.zst")), "{commit}");
    }
}
