//! The session variables that `peer` sets, so that nothing depends on a server's global values or on its `init_connect`
//! (docs/reference/servers.md#session-settings).
//!
//! Every `Session` starts with the same baseline, and a [`SessionPurpose`] lists what one kind of session changes. All other session
//! variables are in `tests/environment/harmless_variables.txt`, with the reason why they are inherited. Never assign `DEFAULT` to a
//! variable that has a global value, because that assigns the global value.

use std::collections::BTreeMap;

/// A variable and its value, as `SHOW VARIABLES` prints them.
pub(crate) type SessionSetting = (&'static str, &'static str);

const UNLIMITED: &str = "18446744073709551615";
/// No value is changed silently. Zero dates, dates such as `2020-02-31` and a 0 in an `AUTO_INCREMENT` column are stored as they are.
const STRICT_MODE: &str = "NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES,ALLOW_INVALID_DATES,NO_ENGINE_SUBSTITUTION";
/// Accepts every stored date as a literal. Without it, `2020-02-31` would be NULL in a row filter, and an error in a key range.
const READ_MODE: &str = "ALLOW_INVALID_DATES";

/// The part of the baseline that is set first, because the answer to any query depends on it. Every server has these variables.
const BEFORE_FIRST_QUERY: &[SessionSetting] = &[
    ("autocommit", "ON"),
    ("character_set_client", "utf8mb4"),
    ("character_set_results", "utf8mb4"),
    ("collation_connection", "utf8mb4_general_ci"),
    ("max_join_size", UNLIMITED),
    ("sql_big_selects", "ON"),
    ("sql_buffer_result", "OFF"),
    ("sql_mode", STRICT_MODE),
    ("sql_select_limit", UNLIMITED),
];

/// Each of these is set if the server has it.
pub(crate) const BASELINE: &[SessionSetting] = &[
    // Transactions
    ("completion_type", "NO_CHAIN"),
    ("innodb_snapshot_isolation", "OFF"),
    ("transaction_isolation", "REPEATABLE-READ"),
    ("transaction_read_only", "OFF"),
    ("tx_isolation", "REPEATABLE-READ"),
    ("tx_read_only", "OFF"),
    // Timeouts
    ("idle_readonly_transaction_timeout", "0"),
    ("idle_transaction_timeout", "0"),
    ("idle_write_transaction_timeout", "0"),
    ("innodb_lock_wait_timeout", "50"),
    ("lock_wait_timeout", "50"),
    ("net_read_timeout", "30"),
    ("net_write_timeout", "60"),
    ("wait_timeout", "28800"),
    // Results
    ("cte_max_recursion_depth", "1000"),
    ("default_regex_flags", ""),
    ("group_concat_max_len", "1073741824"),
    ("information_schema_stats_expiry", "0"),
    ("lc_time_names", "en_US"),
    ("max_recursive_iterations", "1000"),
    ("max_sort_length", "1024"),
    ("new", "OFF"),
    ("old", "OFF"),
    ("old_mode", "UTF8_IS_UTF8MB3"),
    ("query_cache_type", "OFF"),
    ("sql_auto_is_null", "OFF"),
    ("time_zone", "+00:00"),
    ("use_secondary_engine", "OFF"),
    ("wsrep_dirty_reads", "OFF"),
    // Execution. A statement with thousands of keys must still use the index, and a query of information_schema must not take minutes.
    ("big_tables", "OFF"),
    ("in_predicate_conversion_threshold", "1000"),
    ("join_buffer_size", "262144"),
    ("optimizer_search_depth", "62"),
    ("range_optimizer_max_mem_size", "0"),
    ("sort_buffer_size", "2097152"),
    // Writes
    ("check_constraint_checks", "ON"),
    ("foreign_key_checks", "ON"),
    ("rbr_exec_mode", "STRICT"),
    ("sql_safe_updates", "OFF"),
    ("unique_checks", "ON"),
    // Definitions and accounts
    ("alter_algorithm", "DEFAULT"),
    ("binlog_alter_two_phase", "OFF"),
    ("default_storage_engine", "InnoDB"),
    ("default_tmp_storage_engine", "InnoDB"),
    ("old_alter_table", "OFF"),
    ("old_passwords", "0"),
    ("sql_if_exists", "OFF"),
    ("wsrep_osu_method", "TOI"),
    // Text that peer parses
    ("explain_format", "TRADITIONAL"),
    ("lc_messages", "en_US"),
    ("note_verbosity", "basic,explain"),
    ("print_identified_with_as_hex", "OFF"),
    ("show_create_table_skip_secondary_engine", "OFF"),
    ("show_create_table_verbosity", "OFF"),
    ("show_gipk_in_create_table_and_information_schema", "ON"),
    ("sql_notes", "ON"),
    ("sql_quote_show_create", "ON"),
    ("terminology_use_previous", "NONE"),
    // See `NEED_PRIVILEGE`.
    ("binlog_format", "ROW"),
    ("default_collation_for_utf8mb4", "utf8mb4_0900_ai_ci"),
    ("max_error_count", "64"),
    ("show_old_temporals", "OFF"),
];

/// Makes a server accept any table definition unchanged, because the source has already accepted it. Strict mode would refuse
/// duplicate ENUM labels and some defaults.
pub(crate) const ACCEPT_ANY_DEFINITION: &[SessionSetting] = &[
    ("innodb_strict_mode", "OFF"),
    ("restrict_fk_on_non_standard_key", "OFF"),
    ("sql_generate_invisible_primary_key", "OFF"),
    ("sql_mode", "NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES,NO_ENGINE_SUBSTITUTION"),
    ("sql_require_primary_key", "OFF"),
];

/// Variables that stay unchanged if the account may not set them. Only a statement that depends on one of them then fails.
const NEED_PRIVILEGE: [&str; 8] = [
    "binlog_format",
    "default_collation_for_utf8mb4",
    "innodb_strict_mode",
    "max_error_count",
    "restrict_fk_on_non_standard_key",
    "show_old_temporals",
    "sql_generate_invisible_primary_key",
    "sql_require_primary_key",
];

/// Variables that keep a value above the baseline.
const MINIMUMS: [&str; 3] = ["join_buffer_size", "max_error_count", "sort_buffer_size"];

/// The rest of the first statement. It lifts the time limit of statements, turns on the optimizations that the views of
/// information_schema need, and turns off one with which MySQL 8.0.33 can crash on a union of constants. MariaDB ignores comments for
/// MySQL 5.7 and later.
const BY_VERSION: &str = "/*!50708 , max_execution_time = 0 */ /*M! , max_statement_time = 0 */ \
    , optimizer_switch = 'derived_merge=on,semijoin=on' /*!80022 ',derived_condition_pushdown=off' */";

/// A kind of session that departs from the baseline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::VariantArray)]
pub enum SessionPurpose {
    /// Any session on a source. It stops waiting for a table lock after a second, and so does the server if a frozen peer does not
    /// read its result.
    Source,
    /// Selects values as they are stored, each in its column's character set, and evaluates row filters.
    ReadRows,
    /// Writes rows, which are committed only together with the job's progress. The server releases its locks after 5 s if the peer is
    /// frozen. CHECK constraints are off where possible, because a source may hold rows that violate them.
    WriteRows,
    /// Works on the meta tables. It holds no lock between two statements, so it may idle for as long as the largest group takes.
    Control,
    /// Changes tables. It also resets every variable that a schema change takes over from the source's session.
    SchemaChange,
    /// Applications queue behind this session, so it neither waits long for a lock nor keeps one for a frozen peer.
    Cutover,
    /// The server releases the queue's lock if a candidate freezes.
    Election,
}

impl SessionPurpose {
    pub(crate) fn settings(self) -> &'static [SessionSetting] {
        match self {
            Self::Source => &[
                ("lock_wait_timeout", "1"),
                ("net_write_timeout", "1"),
                ("sql_mode", READ_MODE),
            ],
            Self::ReadRows => &[
                ("character_set_results", "NULL"),
                ("div_precision_increment", "4"),
                ("sql_mode", READ_MODE),
            ],
            Self::WriteRows => &[
                ("autocommit", "OFF"),
                ("character_set_connection", "utf8mb4"),
                ("check_constraint_checks", "OFF"),
                ("eq_range_index_dive_limit", "0"),
                ("explicit_defaults_for_timestamp", "ON"),
                ("foreign_key_checks", "OFF"),
                ("innodb_lock_wait_timeout", "2"),
                ("lock_wait_timeout", "10"),
                ("net_read_timeout", "5"),
                ("net_write_timeout", "5"),
                ("transaction_isolation", "READ-COMMITTED"),
                ("tx_isolation", "READ-COMMITTED"),
                ("wait_timeout", "5"),
            ],
            Self::Control => &[
                ("foreign_key_checks", "OFF"),
                ("innodb_lock_wait_timeout", "2"),
                ("lock_wait_timeout", "10"),
                ("transaction_isolation", "READ-COMMITTED"),
                ("tx_isolation", "READ-COMMITTED"),
                ("wait_timeout", "3600"),
            ],
            Self::SchemaChange => &[
                ("auto_increment_increment", "1"),
                ("auto_increment_offset", "1"),
                ("autocommit", "ON"),
                ("character_set_connection", "utf8mb4"),
                ("check_constraint_checks", "OFF"),
                ("explicit_defaults_for_timestamp", "ON"),
                ("foreign_key_checks", "OFF"),
                ("innodb_lock_wait_timeout", "10"),
                ("lc_time_names", "en_US"),
                ("lock_wait_timeout", "10"),
                ("time_zone", "+00:00"),
                ("timestamp", "0"),
                ("wait_timeout", "3600"),
            ],
            Self::Cutover => &[("lock_wait_timeout", "1"), ("wait_timeout", "5")],
            Self::Election => &[("innodb_lock_wait_timeout", "2"), ("wait_timeout", "2")],
        }
    }
}

/// Whether `peer` sets a session variable in the baseline, or for some purpose.
pub fn is_set(variable: &str) -> bool {
    let purposes = <SessionPurpose as strum::VariantArray>::VARIANTS
        .iter()
        .map(|purpose| purpose.settings());
    let mut settings = purposes
        .chain([BEFORE_FIRST_QUERY, BASELINE, ACCEPT_ANY_DEFINITION])
        .flatten();
    settings.any(|(name, _)| *name == variable) || BY_VERSION.split(' ').any(|word| word == variable)
}

/// Returns the first statement of every session, which is valid on all servers.
pub(crate) fn first_statement() -> String {
    let assignments: Vec<String> = BEFORE_FIRST_QUERY.iter().map(assignment).collect();
    format!("SET SESSION {} {BY_VERSION}", assignments.join(", "))
}

/// Returns the statement that restores the baseline's `sql_mode`.
pub(crate) fn strict_mode() -> String {
    format!("SET SESSION sql_mode = '{STRICT_MODE}'")
}

/// Returns `name = value`.
pub(crate) fn assignment((name, value): &SessionSetting) -> String {
    if value.parse::<u64>().is_ok() || *value == "NULL" {
        format!("{name} = {value}")
    } else {
        format!("{name} = '{value}'")
    }
}

/// The assignments that bring a session to the wanted settings.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct SettingChanges {
    pub required: Vec<String>,
    pub if_permitted: Vec<String>,
}

impl SettingChanges {
    /// `current` holds the session's values by name. A variable that it lacks is skipped.
    pub(crate) fn new(wanted: &[SessionSetting], current: &BTreeMap<String, String>) -> Self {
        let mut changes = Self::default();
        for setting @ (name, value) in wanted {
            let Some(actual) = current.get(*name) else { continue };
            let is_enough = MINIMUMS.contains(name) && actual.parse::<u64>().ok() > value.parse().ok();
            if actual == value || is_enough {
                continue;
            }
            if NEED_PRIVILEGE.contains(name) {
                changes.if_permitted.push(assignment(setting));
            } else {
                changes.required.push(assignment(setting));
            }
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_existing_variables_with_other_values_are_assigned() {
        let current = [
            ("completion_type", "CHAIN"),
            ("sql_notes", "ON"),
            ("wait_timeout", "1"),
            ("max_error_count", "0"),
        ];
        let current = BTreeMap::from(current.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let changes = SettingChanges::new(BASELINE, &current);
        assert_eq!(changes.required, ["completion_type = 'NO_CHAIN'", "wait_timeout = 28800"]);
        assert_eq!(changes.if_permitted, ["max_error_count = 64"]);
    }
}
