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
