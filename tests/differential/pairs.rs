//! Fixed pairs of servers: the recorded cases in `cases/pairs`, and a few seeds across families.

use crate::differential::{Variant, cases_folder, run_cases, run_seeds, session};

fn run_cases_of(source: &'static str, target: &'static str) {
    session::use_pair(source, target);
    let pair = format!("{source} {target}");
    run_cases(&cases_folder().join("pairs"), |script| script.pairs.contains(&pair));
}

fn run_seeds_on(source: &'static str, target: &'static str) {
    session::use_pair(source, target);
    run_seeds(Variant::Plain, 2);
}

#[test]
#[ignore = "needs MySQL"]
fn p11_recorded_cases_from_mysql_5_7_to_mysql_8_4() {
    run_cases_of("5.7", "8.4");
}

#[test]
#[ignore = "needs MySQL"]
fn p11_recorded_cases_from_mysql_8_4_to_mysql_5_7() {
    run_cases_of("8.4", "5.7");
}

#[test]
#[ignore = "needs MariaDB"]
fn p11_recorded_cases_from_mariadb_10_11_to_mysql_8_4() {
    run_cases_of("mariadb-10.11", "8.4");
}

#[test]
#[ignore = "needs MariaDB"]
fn p11_recorded_cases_from_mariadb_11_to_mysql_8_4() {
    run_cases_of("mariadb-11", "8.4");
}

#[test]
#[ignore = "needs MariaDB"]
fn p11_recorded_cases_from_mysql_8_4_to_mariadb_11() {
    run_cases_of("8.4", "mariadb-11");
}

#[test]
#[ignore = "needs MariaDB"]
fn p11_recorded_cases_from_mariadb_11_to_mariadb_11() {
    run_cases_of("mariadb-11", "mariadb-11");
}

#[test]
#[ignore = "needs MySQL"]
fn p11_recorded_cases_from_mysql_8_0_to_mysql_9_7() {
    run_cases_of("8.0", "9.7");
}

#[test]
#[ignore = "needs MySQL"]
fn p11_random_migrations_from_mysql_5_7_to_mysql_8_4() {
    run_seeds_on("5.7", "8.4");
}

#[test]
#[ignore = "needs MariaDB"]
fn p11_random_migrations_from_mariadb_11_to_mysql_8_4() {
    run_seeds_on("mariadb-11", "8.4");
}

#[test]
#[ignore = "needs MariaDB"]
fn p11_random_migrations_from_mysql_8_4_to_mariadb_11() {
    run_seeds_on("8.4", "mariadb-11");
}
