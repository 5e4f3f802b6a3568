//! Global values of session variables that break a client which inherits them. The test's own sessions keep the original values.

use std::collections::BTreeMap;
use std::sync::Mutex;

use mysql_async::prelude::Queryable;

use super::servers::Server;

const VALUES: &[(&str, &[&str])] = &[
    ("alter_algorithm", &["'INSTANT'", "'COPY'"]),
    ("auto_increment_increment", &["7"]),
    ("auto_increment_offset", &["3"]),
    ("autocommit", &["0"]),
    ("big_tables", &["1"]),
    ("binlog_alter_two_phase", &["1"]),
    ("block_encryption_mode", &["'aes-256-cbc'"]),
    ("check_constraint_checks", &["0"]),
    ("collation_server", &["'latin2_czech_cs'", "'utf8mb4_bin'"]),
    ("completion_type", &["'CHAIN'", "'RELEASE'"]),
    ("cte_max_recursion_depth", &["0"]),
    ("default_collation_for_utf8mb4", &["'utf8mb4_general_ci'"]),
    ("default_regex_flags", &["'EXTENDED,UNGREEDY'"]),
    ("default_storage_engine", &["'MyISAM'", "'MEMORY'"]),
    ("default_tmp_storage_engine", &["'MEMORY'"]),
    ("default_week_format", &["3"]),
    ("div_precision_increment", &["0", "30"]),
    ("eq_range_index_dive_limit", &["1"]),
    ("explain_format", &["'JSON'"]),
    ("foreign_key_checks", &["0"]),
    ("group_concat_max_len", &["4"]),
    ("idle_readonly_transaction_timeout", &["1"]),
    ("idle_transaction_timeout", &["1"]),
    ("idle_write_transaction_timeout", &["1"]),
    ("in_predicate_conversion_threshold", &["2"]),
    ("information_schema_stats_expiry", &["31536000"]),
    ("innodb_lock_wait_timeout", &["1"]),
    ("innodb_strict_mode", &["0"]),
    ("innodb_table_locks", &["0"]),
    ("join_buffer_size", &["128"]),
    ("lc_messages", &["'de_DE'", "'ja_JP'"]),
    ("lc_time_names", &["'fr_FR'"]),
    ("lock_wait_timeout", &["1"]),
    ("low_priority_updates", &["1"]),
    ("max_error_count", &["0", "1"]),
    ("max_execution_time", &["1"]),
    ("max_heap_table_size", &["16384"]),
    ("max_join_size", &["1"]),
    ("max_recursive_iterations", &["0"]),
    ("max_seeks_for_key", &["1"]),
    ("max_sort_length", &["64"]),
    ("max_statement_time", &["0.2"]),
    ("net_read_timeout", &["2"]),
    ("net_write_timeout", &["2"]),
    ("note_verbosity", &["'all'"]),
    ("old_alter_table", &["1"]),
    ("old_mode", &["''", "'ZERO_DATE_TIME_CAST,NO_DUP_KEY_WARNINGS_WITH_IGNORE'"]),
    ("optimizer_search_depth", &["1"]),
    (
        "optimizer_switch",
        &["'derived_merge=off,semijoin=off,index_condition_pushdown=off'"],
    ),
    ("print_identified_with_as_hex", &["1"]),
    ("range_optimizer_max_mem_size", &["1"]),
    ("session_track_state_change", &["1"]),
    ("session_track_transaction_info", &["'CHARACTERISTICS'"]),
    ("show_create_table_verbosity", &["1"]),
    ("show_gipk_in_create_table_and_information_schema", &["0"]),
    ("sort_buffer_size", &["32768"]),
    ("sql_auto_is_null", &["1"]),
    ("sql_buffer_result", &["1"]),
    ("sql_if_exists", &["1"]),
    (
        "sql_mode",
        &[
            "'ANSI,NO_BACKSLASH_ESCAPES,PAD_CHAR_TO_FULL_LENGTH'",
            "'TRADITIONAL,HIGH_NOT_PRECEDENCE'",
            "''",
        ],
    ),
    ("sql_notes", &["0"]),
    ("sql_quote_show_create", &["0"]),
    ("sql_safe_updates", &["1"]),
    ("sql_select_limit", &["1", "3"]),
    ("sql_warnings", &["1"]),
    ("terminology_use_previous", &["'BEFORE_8_0_26'"]),
    ("time_zone", &["'+13:00'", "'-09:30'"]),
    ("tmp_table_size", &["16384"]),
    ("transaction_isolation", &["'SERIALIZABLE'", "'READ-UNCOMMITTED'"]),
    ("transaction_read_only", &["1"]),
    ("unique_checks", &["0"]),
    ("wait_timeout", &["3"]),
];

/// For each port, the original values of the variables in `VALUES` that the server has, as SQL.
static ORIGINALS: Mutex<BTreeMap<u16, BTreeMap<String, String>>> = Mutex::new(BTreeMap::new());

/// Sets the global variables of a private server, and returns the hostile assignments. `choose` gets the number of a variable's hostile
/// values, and returns the index of one, or `None` for the original value.
pub async fn apply(server: Server, mut choose: impl FnMut(usize) -> Option<usize>) -> Vec<String> {
    let mut conn = server.conn().await;
    let mut globals: Vec<(String, String)> = conn.query("SHOW GLOBAL VARIABLES").await.unwrap();
    globals.retain(|(name, _)| VALUES.iter().any(|(known, _)| known == name));
    let literals = globals.into_iter().map(|(name, value)| match value.parse::<f64>() {
        Ok(_) => (name, value),
        Err(_) if value.is_empty() && name.ends_with("_engine") => (name, "NULL".to_owned()),
        Err(_) => (name, format!("'{value}'")),
    });
    let originals = ORIGINALS
        .lock()
        .unwrap()
        .entry(server.port)
        .or_insert_with(|| literals.collect())
        .clone();
    let mut hostile = Vec::new();
    for (name, values) in VALUES {
        let chosen = choose(values.len()).map(|at| values[at]);
        let Some(original) = originals.get(*name) else { continue };
        let assignment = format!("{name} = {}", chosen.unwrap_or(original));
        conn.query_drop(format!("SET GLOBAL {assignment}")).await.expect(&assignment);
        if chosen.is_some() {
            hostile.push(assignment);
        }
    }
    conn.disconnect().await.unwrap();
    hostile
}

/// Returns the statement that gives a session the original values; `None` if `apply` has not changed the server.
pub(super) fn session_reset(server: Server) -> Option<String> {
    let originals = ORIGINALS.lock().unwrap();
    let assignments: Vec<String> = originals
        .get(&server.port)?
        .iter()
        .map(|(name, value)| format!("{name} = {value}"))
        .collect();
    Some(format!("SET SESSION {}", assignments.join(", ")))
}

/// Replaces each `variable = DEFAULT` in a statement with the variable's original value.
pub fn with_original_defaults(server: Server, mut sql: String) -> String {
    for (name, value) in ORIGINALS.lock().unwrap().get(&server.port).into_iter().flatten() {
        sql = sql.replace(&format!("{name} = DEFAULT"), &format!("{name} = {value}"));
    }
    sql
}
