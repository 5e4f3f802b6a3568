//! What an operator does with a job that writes to Kafka: topics, logins, rights, updates.

use crate::kafka::bed::{KafkaBed, LIMIT};
use crate::support::peers::TestCluster;
use crate::support::wait::until;

fn with_login(bed: &mut KafkaBed, login: &str) {
    let ca = std::fs::read_to_string(bed.broker.folder.join("ca.pem")).unwrap();
    bed.connection = format!(
        "brokers = [\"127.0.0.1:{}\"]\nca = \"\"\"{ca}\"\"\"\n{login}",
        bed.broker.port + 2
    );
}

fn refusal(bed: &KafkaBed, words: &[&str], code: &str) -> String {
    let text = bed.peer(words).unwrap_err();
    assert!(text.contains(code), "no {code} in {text}");
    text
}

#[test]
fn kf10_check_prints_the_rights_and_topics_with_which_a_job_runs() {
    let mut bed = KafkaBed::new("rights");
    let sink = "topics.create = false\ndebezium.schema_changes = false\ncompression = \"gzip\"";
    with_login(&mut bed, "user = \"limited\"\npassword = \"wrong\"");
    refusal(&bed, &["check", &bed.job_file(sink)], "PEER1502");
    with_login(&mut bed, "user = \"limited\"\npassword = \"secret\"");
    for code in ["PEER1503", "PEER1506"] {
        bed.run_printed(&refusal(&bed, &["check", &bed.job_file(sink)], code));
    }
    bed.fill(1, 3);
    bed.stream(sink);
    bed.peer(&["check", &bed.job_file(sink)]).unwrap();
    bed.fill(4, 5);
    bed.await_same_rows();
    assert_eq!(
        bed.cluster.any().log().matches("target acquired").count(),
        1,
        "the check has not fenced the job"
    );
}

#[test]
fn a_job_cannot_have_a_secret_sent_in_plain_to_brokers_of_its_choice() {
    let mut bed = KafkaBed::new("plain");
    with_login(&mut bed, "user = \"peer\"\nsasl = \"plain\"\npassword = \"secret\"");
    bed.peer(&["check", &bed.job_file("")]).unwrap();
    bed.cluster = TestCluster::new("plain");
    let endpoint = format!("127.0.0.1:{}", bed.broker.port + 2);
    bed.cluster.add_knowing(
        "one",
        "dc1",
        &[
            ("PEER_SECRET_KAFKA", "secret"),
            ("PEER_SECRET_KAFKA_FOR", &endpoint),
            ("PEER_SECRET_KAFKA_USES", "write"),
        ],
    );
    with_login(&mut bed, "user = \"peer\"\npassword = { secret = \"kafka\" }");
    refusal(&bed, &["check", &bed.job_file("sasl = \"plain\"")], "SASL PLAIN would send");
    bed.peer(&["check", &bed.job_file("sasl = \"scram-sha-256\"")]).unwrap();
}

#[test]
fn what_would_harm_consumers_or_needs_mysql_is_refused() {
    let bed = KafkaBed::new("refusals");
    bed.on_source(&["CREATE TABLE {}.bag (n INT)"]);
    refusal(
        &bed,
        &[
            "submit",
            &bed.job_file("topics.config = { \"cleanup.policy\" = \"compact\" }"),
        ],
        "records without a key",
    );
    bed.stream("");
    refusal(
        &bed,
        &["submit", "--update", &bed.job_file("debezium.schemas = true")],
        "sink.debezium.schemas",
    );
    for command in [
        &["verify", "{}"][..],
        &["switch", "{}"],
        &["set", "{}", "sink.on_conflict=source-wins"],
    ] {
        refusal(&bed, command, "PEER1111");
    }
    for verb in ["grants", "conflicts", "history"] {
        bed.act(verb);
    }
    bed.peer(&["plan", &bed.job_file("compression = \"zstd\"")]).unwrap();
}

#[test]
fn a_job_is_planned_moved_shown_and_alerted_of_like_any_other() {
    let mut bed = KafkaBed::new("usual");
    assert!(
        bed.peer(&["plan", &bed.job_file("")])
            .unwrap()
            .to_string()
            .contains(&bed.filled(r#""topic":"{}.{}.t""#))
    );
    bed.stream("");
    bed.cluster.add("two", "beijing", &[]);
    bed.cluster.await_members(2);
    bed.peer(&["move", "{}", "--sink", "two"]).unwrap();
    bed.fill(1, 3);
    bed.await_same_rows();
    bed.on_source(&["SET binlog_row_image = MINIMAL", "DELETE FROM {}.t"]);
    bed.await_failure("PEER1508");
    until("the page has the alert", LIMIT, || {
        (bed.peer(&["status"]).ok()?["alerts"][0]["rule"] == "failed").then_some(())
    });
}

#[test]
fn peer_copy_writes_a_schema_to_kafka_and_can_be_repeated() {
    let bed = KafkaBed::new("copied");
    bed.on_source(&["INSERT INTO {}.t VALUES (1, 'a'), (2, 'b')"]);
    let source = bed.filled(&format!("mysql://root@127.0.0.1:{}/{{}}", bed.source.port));
    for expected in [2, 4] {
        let mut command = bed
            .cluster
            .any()
            .command(&["copy", &source, &format!("kafka://{}", bed.broker.address())]);
        let output = command
            .env("XDG_CONFIG_HOME", bed.cluster.any().data_dir())
            .stdin(std::process::Stdio::null())
            .output()
            .unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        crate::support::wait::until("the rows are published", std::time::Duration::from_secs(20), || {
            (bed.read("{}.{}.t").len() == expected).then_some(())
        });
    }
}
