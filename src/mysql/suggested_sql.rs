//! SQL that checks and errors suggest to people, who run it as it is on a server that is in use.
//!
//! So it must break neither the applications beside the job nor what is suggested next. Used by preflight and the flow's errors; nothing of it
//! is run by peer.

use crate::core::table::schema::{Column, TableName};
use crate::mysql::quote;

const NAME_CHARS_MAX: usize = 64;
/// Behind the name of a schema into which tables are moved.
const ASIDE: &str = "_before_peer";

/// Gives a table a primary key that applications do not see: `INSERT INTO t VALUES (…)` and `SELECT *` go on as they are. The name of the new
/// column is none of `columns`.
pub(crate) fn add_key(table: &TableName, columns: &[Column]) -> String {
    let is_free = |name: &String| !columns.iter().any(|column| column.name.eq_ignore_ascii_case(name));
    let mut names = std::iter::once("row_id".to_owned()).chain((2..).map(|n| format!("row_id_{n}")));
    let name = names.find(is_free).expect("a table has fewer columns than there are numbers");
    format!(
        "ALTER TABLE {} ADD COLUMN {} BIGINT UNSIGNED NOT NULL AUTO_INCREMENT INVISIBLE PRIMARY KEY",
        quote::table(table),
        quote::identifier(&name)
    )
}

/// Moves a table out of the way and keeps its rows. It goes into a schema of its own: names of constraints count in a whole schema, and beside the
/// new table they would be taken.
pub(crate) fn move_aside(table: &TableName) -> String {
    let kept: String = table.schema.chars().take(NAME_CHARS_MAX - ASIDE.len()).collect();
    let schema = format!("{kept}{ASIDE}");
    format!(
        "CREATE SCHEMA IF NOT EXISTS {}; RENAME TABLE {} TO {}",
        quote::identifier(&schema),
        quote::table(table),
        quote::qualified(&schema, &table.table)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::row::layout::tests::table_of;
    use crate::core::table::schema::ColumnKind;

    #[test]
    fn a_new_key_is_invisible_and_its_name_is_free() {
        let mut columns = table_of(vec![ColumnKind::Year, ColumnKind::Year], 1).columns;
        let name = TableName::new("s", "t");
        assert_eq!(
            add_key(&name, &columns),
            "ALTER TABLE `s`.`t` ADD COLUMN `row_id` BIGINT UNSIGNED NOT NULL AUTO_INCREMENT INVISIBLE PRIMARY KEY"
        );
        columns[0].name = "Row_ID".into();
        columns[1].name = "row_id_2".into();
        assert!(add_key(&name, &columns).contains("`row_id_3`"));
    }

    #[test]
    fn a_table_is_moved_into_a_schema_whose_name_fits() {
        let sql = move_aside(&TableName::new("s".repeat(64), "t"));
        assert!(sql.contains(&format!("`{}_before_peer`.`t`", "s".repeat(52))), "{sql}");
    }
}
