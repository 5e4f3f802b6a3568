//! The helper tables that gh-ost and pt-online-schema-change create next to the table that they alter.
//!
//! A table with such a name is a working table only while its base table exists. A pattern then skips it, and the job handles the change
//! when the tool performs its final rename.

use peer_schema::sql::name::{TableName, helper_stem};
use peer_schema::table::target_table::is_own_helper_table;

/// The longest table name, in characters. The tools shorten the base table's name to fit.
const NAME_CHARS_MAX: usize = 64;

/// Whether the name is that of a trigger with which pt-online-schema-change copies writes into its new table.
pub fn is_tool_trigger(trigger: &str) -> bool {
    trigger.starts_with("pt_osc_")
}

/// Returns the tables that a ghost table with this name may replace, most likely first. Empty if it is not a ghost table name.
pub(crate) fn originals(ghost: &str) -> impl Iterator<Item = &str> {
    let prefixed = ghost.strip_suffix("_gho").or_else(|| ghost.strip_suffix("_new"));
    std::iter::successors(prefixed, |name| name.strip_prefix('_')).skip(1)
}

/// Returns the tables for which a tool may have created a working table with this name. Empty if the name does not tell.
pub fn base_tables(name: &TableName) -> Vec<TableName> {
    let is_telling = !is_own_helper_table(&name.table) && name.table.chars().count() < NAME_CHARS_MAX;
    let Some(stem) = helper_stem(&name.table).filter(|_| is_telling) else {
        return Vec::new();
    };
    // gh-ost's `--timestamp-old-table` appends YYYYMMDDhhmmss.
    let is_time = |text: &str| text.len() == 14 && text.bytes().all(|digit| digit.is_ascii_digit());
    let untimed = stem.rsplit_once('_').filter(|(_, time)| is_time(time)).map(|(base, _)| base);
    let bases = std::iter::successors(Some(stem), |stem| stem.strip_prefix('_')).chain(untimed);
    bases.map(|base| TableName::new(&name.schema, base)).collect()
}

/// Whether this is a working table of a tool, or of another job that writes to the server.
pub fn is_working_table(name: &TableName, exists: impl Fn(&TableName) -> bool) -> bool {
    is_own_helper_table(&name.table) || base_tables(name).iter().any(exists)
}

#[cfg(test)]
mod tests {
    use peer_schema::table::target_table::staging_name;

    use super::*;

    #[test]
    fn working_table_needs_its_base_table() {
        let orders = TableName::new("s", "orders");
        let is_working = |table: &str| is_working_table(&TableName::new("s", table), |base| *base == orders);
        for table in ["_orders_old", "__orders_new", "_orders_20270105093000_del"] {
            assert!(is_working(table), "{table}");
        }
        for table in ["_items_old", "orders_old", "_orders_2027_del"] {
            assert!(!is_working(table), "{table}");
        }
        assert!(is_working_table(&staging_name(&orders), |_| false));
    }
}
