//! A set of rows of a target table, which is printed as an SQL condition only when a statement needs it.

use itertools::Itertools;
use peer_schema::filter::RowFilter;
use peer_schema::quote;
use peer_schema::sql::name::TableName;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RowSet {
    All,
    Empty,
    /// The rows that match a row filter. `text` is the filter as a job file has it.
    Filter {
        text: String,
        sql: String,
    },
    IsNull(String),
    /// The rows that still have the value that adding this column gave them.
    Unwritten {
        column: String,
        filler: Filler,
    },
    /// Includes the rows for which the other condition is NULL.
    Complement(Box<Self>),
    Intersection(Vec<Self>),
    Union(Vec<Self>),
}

/// The value that existing rows get when a column is added.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Filler {
    Null,
    Default,
    /// The empty text, which a collation may equate with spaces.
    EmptyText,
    /// The SQL for the value that another data type has in a required column without a default.
    Implicit(String),
    /// The definition does not show it, but all of these rows have got the same.
    Common {
        table: TableName,
        rows: Box<RowSet>,
    },
}

impl RowSet {
    pub(crate) fn matching(text: &str, filter: &RowFilter) -> Self {
        Self::Filter {
            text: text.to_owned(),
            sql: filter.sql(),
        }
    }

    pub(crate) fn complement(self) -> Self {
        Self::Complement(Box::new(self))
    }

    pub(crate) fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::All, only) | (only, Self::All) => only,
            (one, other) => Self::Intersection(vec![one, other]),
        }
    }

    /// Returns the rows that will be in this set once `columns` have been set in the rows `marked`.
    pub(crate) fn before_marking(self, marked: &Self, columns: &[String]) -> Self {
        let each = |sets: Vec<Self>| sets.into_iter().map(|set| set.before_marking(marked, columns)).collect();
        match self {
            Self::IsNull(ref column) if columns.contains(column) => self.and(marked.clone().complement()),
            Self::Complement(set) => set.before_marking(marked, columns).complement(),
            Self::Intersection(sets) => Self::Intersection(each(sets)),
            Self::Union(sets) => Self::Union(each(sets)),
            other => other,
        }
    }

    /// Returns a condition that needs no parentheses as an operand.
    pub fn sql(&self) -> String {
        let join = |sets: &[Self], operator: &str| format!("({})", sets.iter().map(Self::sql).join(operator));
        match self {
            Self::All => "TRUE".to_owned(),
            Self::Empty => "FALSE".to_owned(),
            Self::Filter { sql, .. } => format!("({sql})"),
            Self::IsNull(column) => format!("({} IS NULL)", quote::identifier(column)),
            Self::Unwritten { column, filler } => {
                let column = quote::identifier(column);
                let value = match filler {
                    Filler::Null => "NULL".to_owned(),
                    // The collation may regard another text as equal to the default.
                    Filler::Default => return format!("(CAST({column} AS BINARY) <=> CAST(DEFAULT({column}) AS BINARY))"),
                    Filler::EmptyText => return format!("(LENGTH({column}) = 0)"),
                    Filler::Implicit(sql) => sql.clone(),
                    Filler::Common { table, rows } => {
                        format!(
                            "(SELECT {column} FROM {} WHERE {} LIMIT 1)",
                            quote::base_table(table),
                            rows.sql()
                        )
                    }
                };
                format!("({column} <=> {value})")
            }
            Self::Complement(rows) => format!("({} IS NOT TRUE)", rows.sql()),
            Self::Intersection(sets) => join(sets, " AND "),
            Self::Union(sets) => join(sets, " OR "),
        }
    }
}
