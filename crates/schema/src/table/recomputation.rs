//! Which omitted generated values a MariaDB source can compute again (`peer_mysql::source::chunks::generated_values`).

use std::collections::BTreeSet;

use crate::definition::data_type::DataType as T;
use crate::table::SourceTable;

/// Whether this is a generated column that is ordinary on the target, and whose value the source can compute again.
pub fn is_computable(table: &SourceTable, at: usize) -> bool {
    let column = &table.columns[at];
    let is_wanted = table.definition.server.is_mariadb() && column.is_generated && table.is_plain(&column.name);
    let is_supported = |own: &T| {
        matches!(
            own,
            T::Int { .. } | T::Decimal { .. } | T::Char(_) | T::VarChar(_) | T::Text(_)
        )
    };
    is_wanted && is_supported(&table.definition.columns[at].data_type) && add_inputs(table, at, &mut BTreeSet::new())
}

/// Adds a column and all columns from which it is computed. Returns whether a local variable can replace each of them.
pub fn add_inputs(table: &SourceTable, at: usize, inputs: &mut BTreeSet<usize>) -> bool {
    let (definition, column) = (&table.definition, &table.definition.columns[at]);
    if matches!(
        column.data_type,
        T::Geometry(_) | T::Vector(_) | T::Uuid | T::Inet4 | T::Inet6
    ) {
        return false;
    }
    let is_new = inputs.insert(at);
    let Some(generated) = column.generated.as_ref().filter(|_| is_new) else {
        return true;
    };
    let ordinal = |name| table.columns.iter().position(|column| column.name == name);
    let mut operands = generated.expression.columns().map(ordinal);
    !definition.is_zoned(&generated.expression)
        && !generated.expression.reads_column_attributes()
        && operands.all(|at| at.is_some_and(|at| add_inputs(table, at, inputs)))
}
