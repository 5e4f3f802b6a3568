//! The source tables of a cell, and the statements that cause its event. Each event that removes rows removes row 4 of `t`.

use super::reference::TableEvent;
use crate::support::cluster::TestCluster;

const COLUMNS: &str = "id INT PRIMARY KEY, g INT NOT NULL DEFAULT 1, v VARCHAR(20), n INT";

/// Creates `t` with the rows 1 to 4, and the other shard `s` with the rows 11 and 12.
pub fn create_tables(cluster: &TestCluster, event: TableEvent) {
    let is_partitioned = matches!(event, TableEvent::DropPartition | TableEvent::ExchangePartition);
    let partitions = if is_partitioned {
        "PARTITION BY LIST (id % 2) (PARTITION even VALUES IN (0), PARTITION odd VALUES IN (1))"
    } else {
        ""
    };
    cluster.on_source(&[
        &format!("CREATE TABLE {{}}.t ({COLUMNS}) {partitions}"),
        "CREATE TABLE {}.s LIKE {}.t",
    ]);
    for id in [1, 2, 3, 4, 11, 12] {
        insert(cluster, if id < 10 { "t" } else { "s" }, id);
    }
    if matches!(event, TableEvent::ExchangePartition | TableEvent::Cascade) {
        cluster.on_source(&[
            &format!("CREATE TABLE {{}}.other ({COLUMNS})"),
            "INSERT INTO {}.other VALUES (2, 1, 'other', 0)",
        ]);
    }
    if event == TableEvent::Cascade {
        cluster.on_source(&[
            "INSERT INTO {}.other (id) VALUES (101), (102), (103), (104), (108)",
            "ALTER TABLE {}.t ADD FOREIGN KEY (n) REFERENCES {}.other (id) ON DELETE CASCADE",
        ]);
    }
}

pub fn insert(cluster: &TestCluster, table: &str, id: u32) {
    cluster.on_source(&[&format!("INSERT INTO {{}}.{table} VALUES ({id}, 1, 'v{id}', 100 + {id})")]);
}

/// Causes any event but `NarrowRule`. A change of the definition rolls over both shards, with a write in between.
pub fn cause(cluster: &TestCluster, event: TableEvent) {
    let roll = |alter: &dyn Fn(&str)| {
        alter("t");
        insert(cluster, "s", 13);
        alter("s");
    };
    let alter = |clause: &str| roll(&|table| cluster.on_source(&[&format!("ALTER TABLE {{}}.{table} {clause}")]));
    let miss = |sql: &str| {
        cluster.on_source(&["SET sql_log_bin = 0", sql]);
        let is_two_way = cluster.job.sink.contains("loop");
        let winner: &[&str] = if is_two_way { &["--wins", "source"] } else { &[] };
        cluster.cli(&[&["resync", &cluster.job.name, "--yes"], winner].concat());
    };
    match event {
        TableEvent::SafeChange => alter("ADD c INT NOT NULL AFTER id, ADD KEY (v)"),
        TableEvent::UnsafeChange => roll(&|table| alter_online(cluster, table, "CHANGE n m INT")),
        TableEvent::OnlineChange => roll(&|table| {
            begin_online_change(cluster, table, "MODIFY n BIGINT");
            if table == "t" {
                // A target that has never caught up with the tool has nothing to swap in.
                cluster.await_applied();
            }
            end_online_change(cluster, table);
        }),
        TableEvent::NarrowColumn => alter("MODIFY v VARCHAR(3) NOT NULL"),
        TableEvent::ConvertColumn => alter("MODIFY n VARCHAR(9)"),
        TableEvent::RenameColumn => alter("RENAME COLUMN n TO m"),
        TableEvent::DropColumn => alter("DROP n"),
        TableEvent::LoseColumn => miss("ALTER TABLE {}.t DROP n; ALTER TABLE {}.s DROP n"),
        TableEvent::RedefineKey => alter("DROP PRIMARY KEY, ADD PRIMARY KEY (id, g)"),
        TableEvent::RewriteKey => roll(&|table| alter_online(cluster, table, "MODIFY id SMALLINT")),
        TableEvent::DropPartition => cluster.on_source(&["ALTER TABLE {}.t DROP PARTITION even"]),
        TableEvent::ExchangePartition => cluster.on_source(&["ALTER TABLE {}.t EXCHANGE PARTITION even WITH TABLE {}.other"]),
        TableEvent::Truncate => cluster.on_source(&["TRUNCATE {}.t"]),
        TableEvent::DropTable => cluster.on_source(&["DROP TABLE {}.t"]),
        TableEvent::RenameTable => cluster.on_source(&["RENAME TABLE {}.t TO {}.t_x"]),
        TableEvent::Cascade => cluster.on_source(&["DELETE FROM {}.other WHERE id = 104"]),
        TableEvent::UpdateKey => cluster.on_source(&["UPDATE {}.t SET id = 6 WHERE id = 4"]),
        TableEvent::SurplusRow => miss("DELETE FROM {}.t WHERE id = 4"),
        TableEvent::NarrowRule => unreachable!("it changes the job, not the source"),
    }
}

/// Writes to the binary log what gh-ost does.
pub fn alter_online(cluster: &TestCluster, table: &str, clause: &str) {
    begin_online_change(cluster, table, clause);
    end_online_change(cluster, table);
}

fn begin_online_change(cluster: &TestCluster, table: &str, clause: &str) {
    cluster.on_source(&[
        "USE {}",
        &format!("create /* gh-ost */ table _{table}_gho like {table}"),
        &format!("alter /* gh-ost */ table _{table}_gho {clause}"),
    ]);
}

fn end_online_change(cluster: &TestCluster, table: &str) {
    cluster.on_source(&[
        "USE {}",
        &format!("insert /* gh-ost */ ignore into _{table}_gho select * from {table} order by id"),
        &format!("rename /* gh-ost */ table {table} to _{table}_del, _{table}_gho to {table}"),
        &format!("drop /* gh-ost */ table _{table}_del"),
    ]);
}
