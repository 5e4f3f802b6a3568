//! Tables that are made empty on the target before there is a job: beside each other, interrupted, and as the job makes them later.

use peer_mysql::connector::Connector;
use peer_mysql::preflight::check_source;
use peer_mysql::sink::preflight::check_target;
use peer_replication::check::{CheckPart, CheckReport, CheckRequest, SourceFacts};
use peer_replication::diagnostic::{Diagnostic, Severity};
use peer_replication::job::JobSpec;

use super::fixture::{CheckFixture, now_us};
use crate::support::cluster::TestCluster;
use crate::support::servers::{servers, use_pair};
use crate::support::wait::{Pending, until, until_async, until_ready};

async fn facts(spec: &JobSpec) -> SourceFacts {
    let report = check_source(
        &Connector::for_command(),
        &CheckRequest::new(CheckPart::Source, spec),
        &now_us,
    )
    .await
    .unwrap();
    report.source.unwrap()
}

async fn inspect(spec: &JobSpec, source: SourceFacts) -> CheckReport {
    let question = CheckRequest {
        source: Some(source),
        ..CheckRequest::new(CheckPart::Target, spec)
    };
    check_target(&Connector::for_command(), spec.sink.as_mysql().unwrap(), &question, &now_us)
        .await
        .unwrap()
}

fn findings_with_code<'a>(findings: &'a [Diagnostic], id: &str) -> Vec<&'a Diagnostic> {
    findings.iter().filter(|finding| finding.code == id).collect()
}

/// A job of so many tables, each with a foreign key to the one before, and a check.
async fn family(word: &str, tables: usize) -> CheckFixture {
    let mut fixture = CheckFixture::new(word).await;
    let schema = &fixture.schema.base;
    let mut statements = vec![format!("CREATE TABLE {schema}.t0 (id INT PRIMARY KEY)")];
    statements.extend((1..tables).map(|at| {
        format!(
            "CREATE TABLE {schema}.t{at} (id INT PRIMARY KEY, p INT, CHECK (p < {at}), CONSTRAINT up{at} FOREIGN KEY (p) REFERENCES t{} (id))",
            at - 1
        )
    }));
    let statements: Vec<&str> = statements.iter().map(String::as_str).collect();
    servers().source.run(&statements).await;
    let one = fixture.spec.tables[0].clone();
    fixture.spec.tables = (0..tables)
        .map(|at| {
            let mut table = one.clone();
            table.table = format!("t{at}");
            table
        })
        .collect();
    fixture
}

/// Schemas and tables of tries, of this fixture.
async fn leftover_tables(fixture: &CheckFixture) -> u64 {
    let sql = format!(
        "SELECT COUNT(*) FROM information_schema.tables WHERE table_schema IN ('{0}_shadow', '{1}')",
        fixture.schema.meta, fixture.schema.base
    );
    servers().target.number(&sql).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn concurrent_dry_runs_leave_no_tables_behind() {
    let fixture = family("beside", 12).await;
    let source = facts(&fixture.spec).await;
    let inspections = (0..4).map(|_| inspect(&fixture.spec, source.clone()));
    for report in futures_util::future::join_all(inspections).await {
        let tried = findings_with_code(&report.findings, "PEER2041");
        assert!(tried.len() == 1 && tried[0].severity == Severity::Ok, "{tried:#?}");
        // A machine with much else to do may not come to all of them.
        for left in findings_with_code(&report.findings, "PEER2042") {
            assert!(left.found.ends_with("too many for one check"), "{left:#?}");
        }
    }
    assert_eq!(leftover_tables(&fixture).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn next_check_drops_tables_left_by_a_crashed_peer() {
    let fixture = family("died", 60).await;
    let source = facts(&fixture.spec).await;
    let dying = tokio::spawn({
        let (spec, source) = (fixture.spec.clone(), source.clone());
        async move { inspect(&spec, source).await }
    });
    // The check drops its tables at the end, so this loop must not pause.
    until_ready("the check has created tables", async {
        while leftover_tables(&fixture).await < 10 {
            assert!(!dying.is_finished(), "it made no tables");
        }
    })
    .await;
    dying.abort();
    assert!(dying.await.unwrap_err().is_cancelled());
    // The server ends the session when it looks at the connection again.
    until_async("the tables are dropped", async || {
        let report = inspect(&fixture.spec, source.clone()).await;
        assert_eq!(
            findings_with_code(&report.findings, "PEER2041")[0].severity,
            Severity::Ok,
            "{report:#?}"
        );
        match leftover_tables(&fixture).await {
            0 => Ok(()),
            left => Err(Pending::seen(format!("{left} tables are left"))),
        }
    })
    .await;
}

#[test]
#[ignore = "needs MySQL"]
fn job_replicates_tables_that_passed_the_dry_run() {
    // MySQL 8.0 allows MD5() in a generated column, and 9.7 does not.
    use_pair("8.0", "9.7");
    let mut cluster = TestCluster::builder("passed").one_peer().build();
    cluster.on_source(&[
        "CREATE TABLE {}.t (id INT PRIMARY KEY, e VARCHAR(50), h CHAR(32) AS (MD5(e)) VIRTUAL, n INT AS (e) VIRTUAL, at TIMESTAMP NULL, \
         d DATE AS (DATE(at)) STORED, KEY (h), CONSTRAINT late CHECK (at >= '2020-01-01 00:00:00'))",
        // Midnight in the source's zone is the day before in UTC.
        "SET sql_mode = '', time_zone = '+08:00'; INSERT INTO {}.t (id, e, at) VALUES (1, 'abc', '2020-01-01 00:30:00')",
    ]);
    let rule = "[[tables]]\nschema = \"{}\"\ntable = \"t\"\n";
    cluster.job.extra = cluster.expand(rule);
    let refused = cluster.peers.any().cli(&["submit", &cluster.file()]);
    let talk = String::from_utf8_lossy(&refused.stderr).into_owned();
    println!("{talk}");
    for word in ["PEER2041", "disallowed function: `md5`", "plain_columns = [\"h\"]"] {
        assert!(talk.contains(word), "it does not say {word}: {talk}");
    }
    cluster.job.extra = cluster.expand(&format!("{rule}to = {{ plain_columns = [\"h\", \"n\", \"d\"] }}\n"));
    cluster.start_job();
    cluster.on_source(&[
        "SET sql_mode = '', time_zone = '+08:00'; INSERT INTO {}.t (id, e, at) VALUES (2, 'def', '2020-01-01 07:59:59'), (3, '7', NULL)",
        "SET sql_mode = ''; UPDATE {}.t SET e = 'ghi' WHERE id = 1",
        "ALTER TABLE {}.t ADD COLUMN more INT DEFAULT 5 AFTER e",
        "SET sql_mode = ''; UPDATE {}.t SET e = 'jkl', more = 6 WHERE id = 2",
        "DELETE FROM {}.t WHERE id = 3",
    ]);
    let rows = "SELECT GROUP_CONCAT(CONCAT_WS(' ', id, e, more, h, n, UNIX_TIMESTAMP(at), d) ORDER BY id) FROM {}.t";
    let expected = cluster.text(&cluster.source, rows);
    assert!(expected.contains("2020-01-01"), "{expected}");
    until("the target has the rows", || {
        let is_altered = cluster.target_number(
            "SELECT COUNT(*) FROM information_schema.columns WHERE table_schema = '{}' AND table_name = 't' AND column_name = 'more'",
        );
        let found = match is_altered {
            1 => cluster.text(&servers().target, rows),
            _ => "not altered".to_owned(),
        };
        cluster.expect_equal(&found, &expected)
    });
}

#[test]
#[ignore = "needs MySQL"]
fn rejected_row_error_names_the_table_and_a_fix() {
    let cluster = TestCluster::streaming("refusing", &["t"]);
    cluster.on_target(&["ALTER TABLE {}.t ADD CONSTRAINT few CHECK (id < 100)"]);
    cluster.on_source(&["INSERT INTO {}.t VALUES (100, 'x')"]);
    let failed = cluster.await_state("failed");
    let text = failed["errors"][0].to_string();
    println!("{text}");
    let fix = cluster.expand("ALTER TABLE `{}`.`t` ALTER CHECK `few` NOT ENFORCED");
    for word in [cluster.expand("table {}.t"), fix.clone()] {
        assert!(text.contains(&word), "it does not say {word}: {text}");
    }
    assert!(!text.contains("manual"), "{text}");
    cluster.on_target(&[&fix]);
    let job = failed["name"].as_str().unwrap();
    cluster.cli(&["restart", job]);
    cluster.await_status("the row arrives", |_| cluster.target_number("SELECT COUNT(*) FROM {}.t") > 0);
}
