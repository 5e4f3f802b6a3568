//! What an operator does with a job that writes to Kafka: topics, logins, rights, updates.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;

use crate::advice::printed_fix::PrintedFix;
use crate::support::broker::Broker;
use crate::support::cluster::TestCluster;
use crate::support::peers::PeerGroup;
use crate::support::wait::until;

/// Offsets of the broker's listeners from its plaintext port.
const SASL: u16 = 2;
const MUTUAL_TLS: u16 = 3;

pub(super) fn with_login(cluster: &mut TestCluster, login: &str) {
    with_listener(cluster, SASL, login);
}

fn with_listener(cluster: &mut TestCluster, listener: u16, login: &str) {
    let ca = std::fs::read_to_string(cluster.broker().folder.join("ca.pem")).unwrap();
    cluster.job.sink = format!(
        "brokers = [\"127.0.0.1:{}\"]\nca = \"\"\"{ca}\"\"\"\n{login}",
        cluster.broker().port + listener
    );
}

/// Runs `peer secret set kafka` for a listener, with the files `CERTIFICATE.crt` and `KEY.key` of the broker's folder.
fn set_certificate(cluster: &TestCluster, listener: u16, (certificate, key): (&str, &str), flags: &[&str]) {
    let broker = cluster.broker();
    let peer = cluster.peers.any();
    let endpoint = format!("127.0.0.1:{}", broker.port + listener);
    let mut command = peer.command(&["secret", "set", "kafka", "--for", &endpoint]);
    command.arg("--data-dir").arg(peer.data_dir());
    command
        .arg("--client-cert")
        .arg(broker.folder.join(format!("{certificate}.crt")));
    command.arg("--client-key").arg(broker.folder.join(format!("{key}.key")));
    let output = command.args(flags).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

fn refusal(cluster: &TestCluster, words: &[&str], code: &str) -> String {
    let text = cluster.try_cli(words).unwrap_err();
    assert!(text.contains(code), "no {code} in {text}");
    text
}

#[test]
#[ignore = "needs Kafka"]
fn peer1502_wrong_password_is_corrected() {
    let mut cluster = TestCluster::builder("password").kafka(Broker::shared()).build();
    cluster.insert_rows(1, 3);
    with_login(&mut cluster, "user = \"peer\"\npassword = \"wrong\"");
    refusal(&cluster, &["check", &cluster.kafka_job_file("")], "PEER1502");
    cluster.cli(&["submit", &cluster.kafka_job_file(""), "--no-check"]);
    let fix = PrintedFix::await_for(&cluster, "PEER1502");
    with_login(&mut cluster, "user = \"peer\"\npassword = \"secret\"");
    fix.edit("enter the current password of `peer`", cluster.kafka_job_file(""))
        .recover(&cluster);
    cluster.await_consumer_equal();
}

#[test]
#[ignore = "needs Kafka"]
fn peer1503_printed_acls_and_topics_are_sufficient() {
    let mut cluster = TestCluster::builder("rights").kafka(Broker::shared()).build();
    let sink = "topics.create = false\ndebezium.schema_changes = false\ncompression = \"gzip\"";
    with_login(&mut cluster, "user = \"limited\"\npassword = \"secret\"");
    let file = cluster.kafka_job_file(sink);
    cluster.insert_rows(1, 3);
    cluster.cli(&["submit", &file, "--no-check"]);
    let fix = PrintedFix::await_for(&cluster, "PEER1503");
    let findings = refusal(&cluster, &["check", &file], "PEER1503");
    let mut acls = fix.lines().iter().filter(|line| line.starts_with("kafka-acls"));
    assert!(acls.all(|line| findings.contains(line)), "{findings}");
    fix.paste(&cluster);
    cluster.await_failure("PEER1506");
    cluster.run_kafka_commands(&refusal(&cluster, &["check", &file], "PEER1506"));
    cluster.job_command("restart");
    cluster.await_state("streaming");
    cluster.try_cli(&["check", &cluster.kafka_job_file(sink)]).unwrap();
    cluster.insert_rows(4, 5);
    cluster.await_consumer_equal();
    assert_eq!(
        cluster.peers.any().log().matches("target acquired").count(),
        1,
        "the check has not fenced the job"
    );
}

#[test]
#[ignore = "needs Kafka"]
fn job_cannot_send_a_secret_in_plaintext_to_arbitrary_brokers() {
    let mut cluster = TestCluster::builder("plain").kafka(Broker::shared()).build();
    with_login(&mut cluster, "user = \"peer\"\nsasl = \"plain\"\npassword = \"secret\"");
    cluster.try_cli(&["check", &cluster.kafka_job_file("")]).unwrap();
    cluster.peers = PeerGroup::new("plain");
    let endpoint = format!("127.0.0.1:{}", cluster.broker().port + 2);
    cluster.peers.add_with_env(
        "one",
        "dc1",
        &[
            ("PEER_SECRET_KAFKA", "secret"),
            ("PEER_SECRET_KAFKA_FOR", &endpoint),
            ("PEER_SECRET_KAFKA_USES", "write"),
        ],
    );
    with_login(&mut cluster, "user = \"peer\"\npassword = { secret = \"kafka\" }");
    refusal(
        &cluster,
        &["check", &cluster.kafka_job_file("sasl = \"plain\"")],
        "SASL PLAIN would send",
    );
    cluster
        .try_cli(&["check", &cluster.kafka_job_file("sasl = \"scram-sha-256\"")])
        .unwrap();
}

const CERTIFICATE_LOGIN: &str = "client_certificate = { secret = \"kafka\" }";
const CERTIFICATE_ONLY: [&str; 3] = ["--no-password", "--use", "write"];

#[test]
#[ignore = "needs Kafka"]
fn mutual_tls_needs_a_certificate_that_the_broker_trusts() {
    let mut cluster = TestCluster::builder("mutual").kafka(Broker::shared()).build();
    let assert_refused = |cluster: &TestCluster| {
        let text = refusal(cluster, &["submit", &cluster.kafka_job_file("")], "PEER1502");
        assert!(text.contains("--client-cert"), "{text}");
    };
    with_listener(&mut cluster, MUTUAL_TLS, "");
    assert_refused(&cluster);
    with_listener(&mut cluster, MUTUAL_TLS, CERTIFICATE_LOGIN);
    for files in [("untrusted", "untrusted"), ("client", "untrusted")] {
        set_certificate(&cluster, MUTUAL_TLS, files, &CERTIFICATE_ONLY);
        assert_refused(&cluster);
    }
    set_certificate(&cluster, MUTUAL_TLS, ("client", "client"), &CERTIFICATE_ONLY);
    cluster.insert_rows(1, 3);
    cluster.start_kafka_job("");
    cluster.insert_rows(4, 5);
    cluster.await_consumer_equal();
}

#[test]
#[ignore = "needs Kafka"]
fn sasl_login_presents_the_certificate_of_its_secret() {
    let mut cluster = TestCluster::builder("saslcert").kafka(Broker::shared()).build();
    let password = cluster.peers.any().data_dir().join("password");
    std::fs::write(&password, "secret").unwrap();
    std::fs::set_permissions(&password, Permissions::from_mode(0o600)).unwrap();
    let flags = ["--use", "write", "--password-file", password.to_str().unwrap()];
    with_login(&mut cluster, "user = \"peer\"\npassword = { secret = \"kafka\" }");
    let file = cluster.kafka_job_file("");
    set_certificate(&cluster, SASL, ("untrusted", "untrusted"), &flags);
    refusal(&cluster, &["submit", &file], "--client-cert");
    set_certificate(&cluster, SASL, ("client", "client"), &flags);
    cluster.cli(&["submit", &file]);
}

#[test]
#[ignore = "needs Kafka"]
fn p13_client_certificate_is_used_only_as_its_secret_allows() {
    let mut cluster = TestCluster::builder("certuse").kafka(Broker::shared()).build();
    with_listener(&mut cluster, MUTUAL_TLS, CERTIFICATE_LOGIN);
    let file = cluster.kafka_job_file("");
    let other_ca = format!("sha256:{}", "0".repeat(64));
    for (listener, flags, words) in [
        (SASL, &["--use", "write"][..], "is not bound to"),
        (MUTUAL_TLS, &["--use", "read"], "PEER2089"),
        (MUTUAL_TLS, &["--use", "write", "--certificate", &other_ca], "pins a CA"),
    ] {
        set_certificate(
            &cluster,
            listener,
            ("client", "client"),
            &[flags, &["--no-password"]].concat(),
        );
        refusal(&cluster, &["check", &file], words);
    }
}

#[test]
#[ignore = "needs Kafka"]
fn unsafe_and_mysql_only_operations_are_refused() {
    let cluster = TestCluster::builder("refusals").kafka(Broker::shared()).build();
    cluster.on_source(&["CREATE TABLE {}.bag (n INT)"]);
    refusal(
        &cluster,
        &[
            "submit",
            &cluster.kafka_job_file("topics.config = { \"cleanup.policy\" = \"compact\" }"),
        ],
        "records without a key",
    );
    cluster.start_kafka_job("");
    refusal(
        &cluster,
        &["submit", "--update", &cluster.kafka_job_file("debezium.schemas = true")],
        "sink.debezium.schemas",
    );
    for command in [
        &["verify", "{}", "--sample", "5%"][..],
        &["switch", "{}"],
        &["set", "{}", "sink.on_conflict=source-wins"],
    ] {
        refusal(&cluster, command, "PEER1111");
    }
    for verb in ["grants", "conflicts", "history"] {
        cluster.job_command(verb);
    }
    cluster
        .try_cli(&["plan", &cluster.kafka_job_file("compression = \"zstd\"")])
        .unwrap();
}

#[test]
#[ignore = "needs Kafka"]
fn kafka_job_supports_plan_move_status_and_alerts() {
    let mut cluster = TestCluster::builder("usual").kafka(Broker::shared()).build();
    assert!(
        cluster
            .try_cli(&["plan", &cluster.kafka_job_file("")])
            .unwrap()
            .to_string()
            .contains(&cluster.expand(r#""topic":"{}.{}.t""#))
    );
    cluster.start_kafka_job("");
    cluster.peers.add("two", "beijing", &[]);
    cluster.peers.await_members(2);
    cluster.try_cli(&["move", "{}", "--sink", "two"]).unwrap();
    cluster.insert_rows(1, 3);
    cluster.await_consumer_equal();
    cluster.on_source(&["SET binlog_row_image = MINIMAL", "DELETE FROM {}.t"]);
    cluster.await_error("PEER1508");
    until("the page has the alert", || {
        (cluster.try_cli(&["status"]).ok()?["alerts"][0]["rule"] == "failed").then_some(())
    });
}

#[test]
#[ignore = "needs Kafka"]
fn peer_copy_writes_a_schema_to_kafka_and_can_be_repeated() {
    let cluster = TestCluster::builder("copied").kafka(Broker::shared()).build();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a'), (2, 'b')"]);
    let source = cluster.expand(&format!("mysql://root@127.0.0.1:{}/{{}}", cluster.source.port));
    for (change, expected) in [("DO 0", 2), ("UPDATE {}.t SET v = 'c' WHERE id = 1", 3)] {
        cluster.on_source(&[change]);
        let mut command = cluster
            .peers
            .any()
            .command(&["copy", &source, &format!("kafka://{}", cluster.broker().address())]);
        let output = command
            .env("XDG_CONFIG_HOME", cluster.peers.any().data_dir())
            .stdin(std::process::Stdio::null())
            .output()
            .unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        crate::support::wait::until("the rows are published", || {
            (cluster.read_topic("{}.{}.t").len() == expected).then_some(())
        });
    }
}
