//! The form of a table's records: the properties that decide whether two definitions, or two sets of options, give a row the same
//! key and the same bytes.

use peer_schema::table::ColumnKind;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TableForm {
    /// Equal for two forms if they give each row the same record key. `None` if that key does not identify a row.
    pub key: Option<String>,
    /// The columns of the record key, and their fields.
    pub key_columns: Vec<String>,
    pub key_fields: Vec<String>,
    /// The columns that `partition_columns` names.
    pub partition_columns: Vec<String>,
    pub columns: Vec<ColumnForm>,
}

impl TableForm {
    pub(crate) fn column(&self, name: &str) -> Option<&ColumnForm> {
        self.columns.iter().find(|column| column.name == name)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ColumnForm {
    /// The column's name on the target.
    pub name: String,
    /// Equal for two columns if they write the usual values alike.
    pub shape: String,
    /// The options that change only unusual values, such as zero dates.
    pub options: String,
    /// How consumers must read a value that the record does not describe.
    pub unit: Option<Unit>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    /// A JSON number that counts this, such as `days`.
    Number(&'static str),
    /// A decimal in base64 with this scale.
    Unscaled(u8),
}

impl ColumnForm {
    /// Returns the form that a column has in every format.
    pub(super) fn new(name: &str, kind: &ColumnKind) -> Self {
        let shape = match kind {
            ColumnKind::Int { .. } => "integer".to_owned(),
            ColumnKind::Decimal { scale, .. } => format!("decimal {scale}"),
            ColumnKind::Char { .. } | ColumnKind::VarChar { .. } | ColumnKind::Text { .. } => "text".to_owned(),
            ColumnKind::VarBinary { .. } | ColumnKind::Blob { .. } => "bytes".to_owned(),
            ColumnKind::Enum { .. } => "enum".to_owned(),
            ColumnKind::Set { .. } => "set".to_owned(),
            other => format!("{other:?}"),
        };
        Self {
            name: name.to_owned(),
            shape,
            options: String::new(),
            unit: None,
        }
    }

    /// Adds a property on which every value depends.
    #[must_use]
    pub(super) fn written_as(mut self, mode: &str) -> Self {
        self.shape = format!("{} as {mode}", self.shape);
        self
    }

    /// Returns the setting that avoids it if a consumer would misread this column after it has become `new`.
    pub(crate) fn misreading(&self, new: &Self) -> Option<&'static str> {
        match (self.unit?, new.unit?) {
            (Unit::Number(old), Unit::Number(new)) if old != new => Some("time = \"string\""),
            (Unit::Unscaled(old), Unit::Unscaled(new)) if old != new => Some("decimal = \"string\""),
            _ => None,
        }
    }
}
