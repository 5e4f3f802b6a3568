//! The helper tables that gh-ost and pt-online-schema-change create next to the table that they alter.
//!
//! Used by `scope::selection`: a rule with a pattern does not select these tables. The job handles the change when the
//! tool performs its final rename.

/// Whether the name is that of a trigger with which pt-online-schema-change copies writes into its new table.
pub fn is_tool_trigger(trigger: &str) -> bool {
    trigger.starts_with("pt_osc_")
}

/// Returns the tables that a ghost table with this name may replace, most likely first. Empty if it is not a ghost table name.
pub(crate) fn originals(ghost: &str) -> impl Iterator<Item = &str> {
    let prefixed = ghost.strip_suffix("_gho").or_else(|| ghost.strip_suffix("_new"));
    std::iter::successors(prefixed, |name| name.strip_prefix('_')).skip(1)
}

#[cfg(test)]
mod tests {
    use peer_schema::sql::name::is_helper_table;

    use super::*;

    #[test]
    fn helper_tables_match_by_prefix_and_suffix() {
        for name in [
            "_t_gho",
            "_t_ghc",
            "_t_ghk",
            "_t_del",
            "_t_20261121093000_del",
            "_t_new",
            "__t_new",
            "_t_old",
        ] {
            assert!(is_helper_table(name), "{name}");
        }
        for name in ["t_gho", "t_old", "_t", "_old", "__old", "_t_gho_", "_t_older", "what_is_new"] {
            assert!(!is_helper_table(name), "{name}");
        }
    }
}
