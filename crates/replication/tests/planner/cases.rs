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
fn statement_that_rewrites_values_cannot_be_skipped() {
    for (column, change) in [
        ("c INT", "c INT AUTO_INCREMENT, ADD KEY k (c)"),
        ("c INT AS (id * 2) STORED", "c INT AS (id * 3) STORED"),
    ] {
        let mut world = World::new(Crashes::Never);
        assert!(world.on_source(&ddl(&format!("CREATE TABLE t (id INT NOT NULL, {column}, PRIMARY KEY (id))"))));
        world.submit(&Setup {
            on_ddl: "{ alter-table = \"skip\" }",
            ..Setup::all().remove(0)
        });
        assert!(world.settle(true).is_none());
        assert!(world.on_source(&ddl(&format!("ALTER TABLE t MODIFY {change}"))));
        let stop = world.settle(true).expect(change);
        assert!(stop.text.contains("changes the table's rows"), "{}", stop.text);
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

/// Lets the source exchange row 2 of `t` into `x`. On the target, `t` has an INT column of its own, and `x` has one of this type.
fn exchanging(is_two_way: bool, own_type: &str) -> World {
    let setup = Setup {
        is_two_way,
        ..Setup::all().remove(0)
    };
    let mut world = partitioned(&setup, "(id INT NOT NULL, PRIMARY KEY (id))", "x");
    assert!(world.on_target(&ddl("ALTER TABLE t ADD c INT")));
    assert!(world.on_target(&ddl(&format!("ALTER TABLE x ADD c {own_type}"))));
    assert!(world.on_source(&exchange_with("x")));
    world
}

/// Starts a job with row 2 in the partitioned table `t`. The table `plain` has the same columns.
fn partitioned(setup: &Setup, columns: &str, plain: &str) -> World {
    let mut world = World::new(Crashes::AfterEachStep);
    let partitions = "PARTITION BY LIST (id MOD 2) (PARTITION even VALUES IN (0), PARTITION odd VALUES IN (1))";
    assert!(world.on_source(&ddl(&format!("CREATE TABLE t {columns} {partitions}"))));
    assert!(world.on_source(&ddl(&format!("CREATE TABLE {plain} {columns}"))));
    assert!(world.on_source(&Statement::Insert("t".into(), Row::from([("id".into(), 2)]))));
    world.submit(setup);
    assert!(world.settle(true).is_none());
    world
}

fn exchange_with(plain: &str) -> Statement {
    ddl(&format!("ALTER TABLE t EXCHANGE PARTITION even WITH TABLE {plain}"))
}

/// Writes a value into the target's own column, expects a stop that names it, and approves. Returns the stop's text.
fn approve_loss_of_c(world: &mut World) -> String {
    assert!(world.on_target(&set_c("t", 2, 7)));
    let stop = world.settle(true).unwrap_or_else(|| panic!("{}", world.history()));
    assert!(stop.text.contains("column `c`"), "{}", stop.text);
    assert_eq!(world.target_tables()["t"].rows[0]["c"], 7);
    world.follow(&stop);
    assert!(world.settle(true).is_none());
    stop.text
}

#[test]
fn another_checksum_does_not_prove_an_exchange_if_others_write_to_the_table() {
    let mut world = exchanging(false, "INT");
    let stop = world.settle(true).unwrap_or_else(|| panic!("{}", world.history()));
    assert!(stop.text.contains("only if they have not moved"), "{}", stop.text);
    world.follow(&stop);
    assert!(world.settle(true).is_none());
    assert_eq!(world.target_tables()["x"].rows.len(), 1);
}

#[test]
fn resync_in_place_of_an_exchange_asks_before_it_loses_the_values_of_a_foreign_column() {
    let mut world = exchanging(false, "BIGINT");
    approve_loss_of_c(&mut world);
    assert_eq!(world.target_tables()["t"].rows, []);
}

#[test]
fn exchange_asks_about_a_foreign_column_wherever_the_other_table_is_and_whatever_the_default() {
    for (plain, own_type) in [("elsewhere.x", "INT"), ("x", "DATETIME DEFAULT CURRENT_TIMESTAMP")] {
        let mut world = partitioned(&Setup::all()[0], "(id INT NOT NULL, PRIMARY KEY (id))", plain);
        assert!(world.on_target(&ddl(&format!("ALTER TABLE t ADD c {own_type}"))));
        assert!(world.on_source(&exchange_with(plain)));
        approve_loss_of_c(&mut world);
        assert_eq!(world.target_tables()["t"].rows, []);
    }
}

#[test]
fn stop_names_every_loss_that_its_approval_covers() {
    let archive = Setup {
        deletes: Deletes::Skipped,
        ..Setup::all().remove(0)
    };
    let mut world = partitioned(&archive, "(id INT NOT NULL)", "x");
    assert!(world.on_target(&ddl("ALTER TABLE t ADD c INT")));
    assert!(world.on_source(&exchange_with("x")));
    let text = approve_loss_of_c(&mut world);
    assert!(text.contains("the identity of changed rows"), "{text}");
}

#[test]
fn begun_exchange_does_not_approve_a_resync_that_has_become_necessary() {
    let mut world = exchanging(false, "INT");
    world.run_until_crash();
    assert!(world.on_target(&ddl("ALTER TABLE x ADD KEY own (c)")));
    approve_loss_of_c(&mut world);
}

#[test]
fn crash_does_not_approve_the_resync_that_replaces_a_refused_exchange() {
    let mut world = exchanging(true, "BIGINT");
    let stop = world.settle(true).unwrap_or_else(|| panic!("{}", world.history()));
    assert_eq!(stop.remedy, Some(Remedy::Approve));
    assert_eq!(world.target_tables()["x"].rows, []);
    world.follow(&stop);
    assert!(world.settle(true).is_none());
    assert_eq!(world.target_tables()["x"].rows.len(), 1);
}

/// The names of the new and the old table in a swap. The job takes the second pair for those of an online schema change.
const SWAP_NAMES: [[&str; 2]; 2] = [["fresh", "stale"], ["_t_new", "_t_old"]];

/// Lets the source replace row 1 of `t` with row `id`, by a swap. On the target, row 1 has a value in a column of its own.
fn swapping(on_ddl: &'static str, [new, old]: [&str; 2], id: i64) -> World {
    let insert = |table: &str, id| Statement::Insert(table.into(), Row::from([("id".into(), id)]));
    let mut world = World::new(Crashes::AfterEachStep);
    assert!(world.on_source(&ddl("CREATE TABLE t (id INT NOT NULL, PRIMARY KEY (id))")) && world.on_source(&insert("t", 1)));
    world.submit(&Setup {
        on_ddl,
        ..Setup::all().remove(0)
    });
    assert!(world.settle(true).is_none());
    assert!(world.on_target(&ddl("ALTER TABLE t ADD c INT")) && world.on_target(&set_c("t", 1, 7)));
    assert!(world.on_source(&ddl(&format!("CREATE TABLE {new} LIKE t"))) && world.on_source(&insert(new, id)));
    assert!(world.on_source(&ddl(&format!("RENAME TABLE t TO {old}, {new} TO t"))));
    world
}

#[test]
fn swap_asks_before_it_deletes_a_row_with_a_foreign_column() {
    for names in SWAP_NAMES {
        let mut world = swapping("\"apply\"", names, 2);
        let stop = world.settle(true).unwrap_or_else(|| panic!("{}", world.history()));
        assert_eq!(stop.remedy, Some(Remedy::ResyncTable));
        assert!(stop.text.contains("`c`"), "{}", stop.text);
        assert_eq!(world.target_tables()["t"].rows[0]["c"], 7);
        world.follow(&stop);
        assert!(world.settle(true).is_none());
        assert_eq!(values_after(&mut world, &[]), [None]);
    }
}

#[test]
fn swap_does_not_ask_if_all_rows_stay_or_on_ddl_approves_it() {
    for names in SWAP_NAMES {
        for (on_ddl, id, value) in [("\"apply\"", 1, Some(7)), ("{ rename-table = \"apply\" }", 2, None)] {
            let mut world = swapping(on_ddl, names, id);
            assert!(world.settle(true).is_none(), "{}", world.history());
            assert_eq!(values_after(&mut world, &[]), [value]);
        }
    }
}

#[test]
fn resync_over_a_missed_swap_asks_before_it_deletes_a_row_with_a_foreign_column() {
    let mut world = swapping("\"apply\"", SWAP_NAMES[0], 2);
    world.purge_log();
    let stop = world.settle(true).unwrap();
    assert_eq!(stop.remedy, Some(Remedy::Resync));
    world.follow(&stop);
    assert!(world.settle(true).is_some(), "{}", world.history());
    // The fix of another table's stop may be to resynchronize all tables.
    world.request_resync();
    let stop = world.settle(true).unwrap_or_else(|| panic!("{}", world.history()));
    assert!(stop.text.contains("`c`"), "{}", stop.text);
    assert_eq!(world.target_tables()["t"].rows[0]["c"], 7);
    world.follow(&stop);
    assert_eq!(values_after(&mut world, &[ddl("DROP TABLE stale")]), [None]);
}

#[test]
fn first_foreign_row_survives_a_swap_although_the_search_has_missed_it() {
    let row = |id| Row::from([("id".into(), id)]);
    let mut world = World::new(Crashes::AfterEachStep);
    assert!(world.on_source(&ddl("CREATE TABLE t (id INT NOT NULL, PRIMARY KEY (id))")));
    assert!(world.on_source(&Statement::Insert("t".into(), row(1))));
    world.submit(&Setup {
        ownership: Ownership::Condition,
        ..Setup::all().remove(0)
    });
    assert!(world.settle(true).is_none());
    world.write_late(Statement::Insert("t".into(), row(200)));
    assert!(world.on_source(&ddl("CREATE TABLE fresh (id SMALLINT NOT NULL, PRIMARY KEY (id))")));
    assert!(world.on_source(&ddl("RENAME TABLE t TO stale, fresh TO t")));
    let stop = world.settle(true).unwrap_or_else(|| panic!("{}", world.history()));
    // A later row must not land in a table that the job may drop.
    assert!(world.on_target(&Statement::Insert("t".into(), row(201))));
    assert_eq!(world.target_tables()["t"].rows, [row(201)]);
    world.follow(&stop);
    assert!(world.settle(true).is_none(), "{}", world.history());
    let tables = world.target_tables();
    assert_eq!(tables["t"].rows, [row(201)]);
    assert_eq!(tables["_before_peer.t"].rows, [row(1), row(200)]);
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
    let mut world = archive();
    assert!(world.on_source(&shift));
    while let Some(stop) = world.settle(true) {
        assert!(stop.text.contains("only if they have not moved"), "{}", stop.text);
        assert!(world.settle(true).is_some(), "the job continues without an approval");
        if !world.target_tables()["t"].rows[0].contains_key("c") {
            assert!(world.on_target(&shift));
        }
        world.follow(&stop);
    }
    assert_eq!(values_after(&mut world, &[]), [Some(5)]);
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
