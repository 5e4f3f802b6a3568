//! How long one `ALTER TABLE` holds up the other tables, in a job of 30 tables and in one of 5,000. The ratio must be at most three.

use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable;
use tokio::task::block_in_place;

use crate::support::guard;
use crate::support::job::JobFile;
use crate::support::peers::PeerGroup;
use crate::support::schema::TestSchema;
use crate::support::servers::servers;
use crate::support::wait::until;

const JOB: &str = "tables";
const ROUNDS: usize = 21;

pub async fn run() {
    let (few, many) = (median_delay(30).await, median_delay(5_000).await);
    let ratio = many.as_secs_f64() / few.as_secs_f64();
    println!(
        "ALTER TABLE holds other tables for {} ms with 30 tables, {} ms with 5,000: ratio {ratio:.1}",
        few.as_millis(),
        many.as_millis()
    );
    assert!(ratio <= 3.0, "the time of a schema change depends on the number of tables");
}

/// Returns the time from the end of an `ALTER TABLE` on the source until the next row of another table is on the target.
async fn median_delay(tables: usize) -> Duration {
    let schema = TestSchema::new(JOB).await;
    let (base, mut source, mut target) = (&schema.base, servers().source.conn().await, servers().target.conn().await);
    for number in 0..tables {
        let sql = format!(
            "CREATE TABLE {base}.t{number} (id INT PRIMARY KEY, name VARCHAR(40), total DECIMAL(9,2), at DATETIME, KEY (name))"
        );
        source.query_drop(sql).await.unwrap();
    }
    let mut cluster = PeerGroup::new(JOB);
    block_in_place(|| cluster.add("one", "dc1", &[]));
    let job = JobFile {
        source_site: None,
        sink_site: None,
        start: "now",
        ..JobFile::new(JOB)
    };
    let file = guard::folder().join("tables.toml");
    std::fs::write(&file, job.text(&schema, &["/t[0-9]+/"])).unwrap();
    block_in_place(|| {
        cluster.any().json(&["submit", file.to_str().unwrap()]).unwrap();
        let is_running = || cluster.any().status(JOB).ok().filter(|status| status["caught_up"] == true);
        until("the job is up to date", is_running);
    });
    let mut delays = Vec::new();
    for round in 0..ROUNDS {
        source
            .query_drop(format!("ALTER TABLE {base}.t1 ADD c{round} INT"))
            .await
            .unwrap();
        let start = Instant::now();
        source
            .query_drop(format!("INSERT INTO {base}.t0 (id) VALUES ({round})"))
            .await
            .unwrap();
        while target
            .query_first::<u32, _>(format!("SELECT 1 FROM {base}.t0 WHERE id = {round}"))
            .await
            .unwrap()
            .is_none()
        {
            assert!(start.elapsed() < Duration::from_secs(60), "the row does not arrive");
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        delays.push(start.elapsed());
    }
    delays.sort();
    delays[ROUNDS / 2]
}
