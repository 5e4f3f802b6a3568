//! How the records of one source table are recognized in a topic that other tables may share.

use peer_replication::job::kafka::{RecordFormat, RecordSpec};
use peer_schema::sql::name::TableName;
use peer_schema::table::{ColumnRole, SourceTable};
use serde::{Deserialize, Serialize};

use crate::format::debezium::table::adjusted;

/// Identifies the records of one source table within their topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RowOwner {
    pub topic: String,
    /// The name that the records have.
    pub table: TableName,
    /// The field and the value of each origin column.
    pub origin: Vec<(String, String)>,
    /// The fields that hold a commit time, which is never compared.
    pub commit_times: Vec<String>,
}

impl RowOwner {
    pub(crate) fn new(spec: &RecordSpec, table: &SourceTable) -> Self {
        let field = |name: &str| match spec.format {
            RecordFormat::DebeziumJson => adjusted(name, &spec.debezium),
            RecordFormat::CanalJson | RecordFormat::MaxwellJson => name.to_owned(),
        };
        let transforms = table.transforms();
        let times = transforms
            .added_columns()
            .filter(|(_, role, _)| *role == ColumnRole::CommitTime);
        Self {
            topic: spec.topic.render(&spec.topic_prefix, table.target_name()),
            table: table.target_name().clone(),
            origin: transforms
                .origin()
                .map(|(name, value)| (field(name), value.to_string()))
                .collect(),
            commit_times: times.map(|(name, ..)| field(name)).collect(),
        }
    }

    pub(crate) fn has_same_rows(&self, other: &Self) -> bool {
        (&self.topic, &self.table, &self.origin) == (&other.topic, &other.table, &other.origin)
    }
}
