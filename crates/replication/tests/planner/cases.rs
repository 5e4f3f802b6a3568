//! Situations that the random sequences do not reach, because they need an unusual statement or change by an operator.

use peer_replication::diagnostic::Remedy;

use crate::model::{Crashes, World};
use crate::scenario::{Deletes, Ownership, Row, Setup, Shard, Statement, Testbed};

fn ddl(sql: &str) -> Statement {
    Statement::Ddl(sql.into())
}

fn set_c(table: &str, id: i64, value: i64) -> Statement {
    Statement::Update {
        table: table.into(),
        id,
        column: "c".into(),
        value,
    }
}

/// Starts jobs that skip `ALTER TABLE`. Table `t` has row 1, and its shard `s` has row 100.
fn skipping_jobs(ownership: Ownership, shard: Shard) -> World {
    let mut world = World::new(Crashes::AfterEachStep);
    for (table, id) in [("t", 1), ("s", 100)] {
        assert!(world.on_source(&ddl(&format!("CREATE TABLE {table} (id INT NOT NULL, PRIMARY KEY (id))"))));
        assert!(world.on_source(&Statement::Insert(table.into(), Row::from([("id".into(), id)]))));
    }
    world.submit(&Setup {
        ownership,
        shard,
        on_ddl: "{ alter-table = \"skip\" }",
        ..Setup::all().remove(0)
    });
    assert!(world.settle(true).is_none());
    world
}

/// Returns the values of column `c` on the target, once the jobs have applied these statements of the source.
fn values_after(world: &mut World, statements: &[Statement]) -> Vec<Option<i64>> {
    for statement in statements {
        assert!(world.on_source(statement));
        assert!(world.settle(true).is_none(), "{}", world.history());
    }
    let rows = world.target_tables().remove("t").unwrap().rows;
    rows.iter().map(|row| row.get("c").copied()).collect()
}

#[test]
fn required_column_is_adopted_only_without_values_of_its_own() {
    for (own, expected) in [(0, 5), (7, 7)] {
        let mut world = skipping_jobs(Ownership::All, Shard::None);
        let addition = ddl("ALTER TABLE t ADD c INT NOT NULL");
        assert!(world.on_target(&addition) && world.on_target(&set_c("t", 1, own)));
        assert_eq!(values_after(&mut world, &[addition, set_c("t", 1, 5)]), [Some(expected)]);
    }
}

#[test]
fn later_shard_adopts_a_column_that_an_earlier_one_has_filled() {
    for shard in [Shard::SameJob, Shard::OtherJob] {
        let mut world = skipping_jobs(Ownership::Merge, shard);
        assert!(world.on_target(&ddl("ALTER TABLE t ADD c INT")));
        let statements = [
            ddl("ALTER TABLE t ADD c INT"),
            set_c("t", 1, 1),
            ddl("ALTER TABLE s ADD c INT"),
            set_c("s", 100, 2),
        ];
        assert_eq!(values_after(&mut world, &statements), [Some(1), Some(2)]);
    }
}

#[test]
fn crash_does_not_approve_the_resync_that_replaces_a_refused_exchange() {
    let mut world = World::new(Crashes::AfterEachStep);
    let columns = "(id INT NOT NULL, PRIMARY KEY (id))";
    let partitions = "PARTITION BY LIST (id MOD 2) (PARTITION even VALUES IN (0), PARTITION odd VALUES IN (1))";
    assert!(world.on_source(&ddl(&format!("CREATE TABLE t {columns} {partitions}"))));
    assert!(world.on_source(&ddl(&format!("CREATE TABLE x {columns}"))));
    assert!(world.on_source(&Statement::Insert("t".into(), Row::from([("id".into(), 2)]))));
    world.submit(&Setup {
        is_two_way: true,
        ..Setup::all().remove(0)
    });
    assert!(world.settle(true).is_none());
    assert!(world.on_target(&ddl("ALTER TABLE t ADD c INT")) && world.on_target(&ddl("ALTER TABLE x ADD c BIGINT")));
    assert!(world.on_source(&ddl("ALTER TABLE t EXCHANGE PARTITION even WITH TABLE x")));

    let stop = world.settle(true).unwrap_or_else(|| panic!("{}", world.history()));
    assert_eq!(stop.remedy, Some(Remedy::Approve));
    assert_eq!(world.target_tables()["x"].rows, []);
    world.follow(&stop);
    assert!(world.settle(true).is_none());
    assert_eq!(world.target_tables()["x"].rows.len(), 1);
}

/// Starts an archive, and deletes its row 1, in which `b` is 5 and `c` is NULL.
fn archive() -> World {
    let mut world = World::new(Crashes::AfterEachStep);
    assert!(world.on_source(&ddl("CREATE TABLE t (id INT NOT NULL, b INT, c INT, PRIMARY KEY (id))")));
    let row = Row::from([("id".into(), 1), ("b".into(), 5)]);
    assert!(world.on_source(&Statement::Insert("t".into(), row)));
    world.submit(&Setup {
        deletes: Deletes::Skipped,
        ..Setup::all().remove(0)
    });
    assert!(world.settle(true).is_none());
    assert!(world.on_source(&Statement::Delete {
        table: "t".into(),
        id: 1
    }));
    world
}

#[test]
fn statement_that_moves_values_within_the_same_definition_runs_once() {
    let shift = ddl("ALTER TABLE t DROP c, CHANGE b c INT, ADD b INT AFTER id");
    assert_eq!(values_after(&mut archive(), &[shift]), [Some(5)]);
}

#[test]
fn archived_rows_are_not_numbered() {
    for clauses in [
        "MODIFY c INT AUTO_INCREMENT, ADD KEY k (c)",
        "DROP c; ADD c INT AUTO_INCREMENT, ADD KEY k (c)",
    ] {
        let statements: Vec<_> = clauses
            .split("; ")
            .map(|clause| ddl(&format!("ALTER TABLE t {clause}")))
            .collect();
        assert_eq!(values_after(&mut archive(), &statements), [None], "{clauses}");
    }
}
