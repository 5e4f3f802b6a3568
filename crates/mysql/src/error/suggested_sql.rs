//! The SQL statements that `peer` suggests in findings and error messages. Users run them unchanged on production servers.
//!
//! A suggestion must therefore not break applications or later suggestions. `peer` never runs these statements itself.

use peer_schema::quote;
use peer_schema::sql::name::TableName;
use peer_schema::table::Column;

/// The SQL comment that is appended to the statement from [`add_key`]. `INVISIBLE` is deliberately not wrapped in a versioned
/// comment. An older server would then silently add a visible column, and every `INSERT` without a column list would fail. A
/// syntax error is safer, because it changes nothing.
pub(crate) const ADD_KEY_NOTE: &str =
    "Before MySQL 8.0.23, omit INVISIBLE, but first check that no application uses SELECT * or INSERT without a column list.";

/// Returns SQL that adds an invisible primary key, so that `INSERT INTO t VALUES (…)` and `SELECT *` keep working. The new
/// column's name differs from all of `columns`.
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

/// Returns advice on ending prepared XA transactions. It deliberately contains no ready-to-run statement, because choosing
/// wrongly between commit and rollback breaks a distributed transaction.
pub(crate) fn end_prepared(xids: &[String]) -> String {
    format!(
        "ask the transaction manager for the outcome of each transaction, then run XA COMMIT or XA ROLLBACK with its XID: {}",
        xids.join(" and ")
    )
}

#[cfg(test)]
mod tests {
    use peer_schema::fixtures::table_of;
    use peer_schema::table::ColumnKind;

    use super::*;

    #[test]
    fn suggested_key_is_invisible_with_unused_name() {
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
    fn xa_advice_only_lists_transactions() {
        let advice = end_prepared(&["X'61',X'',1".into(), "X'62',X'',1".into()]);
        assert!(advice.ends_with("X'61',X'',1 and X'62',X'',1"), "{advice}");
        assert!(!advice.contains("ROLLBACK X'") && !advice.contains("COMMIT X'"), "{advice}");
    }

    #[test]
    fn backup_schema_name_fits_limit() {
        let sql = peer_replication::diagnostic::Action::rename_to_backup(&TableName::new("s".repeat(64), "t"));
        assert!(
            sql.sentence().contains(&format!("`{}_before_peer`.`t`", "s".repeat(52))),
            "{sql}"
        );
    }
}
