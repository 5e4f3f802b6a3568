//! The target of a comparison, which is a MySQL server or a job's Kafka topics.

use std::sync::Arc;

use peer_flow::error::FlowError;
use peer_mysql::sink::ownership::{Ownership, ReportKind};
use peer_mysql::verify::comparison::{self, VerifyArgs};
use peer_replication::ids::{Epoch, JobId};
use peer_replication::job::{JobSpec, SinkSpec};
use peer_replication::scope::JobScope;
use peer_replication::stream::CopyRow;
use peer_replication::verify::VerifyReport;
use peer_schema::sql::name::TableName;
use peer_schema::table::SourceTable;
use tracing::warn;

use crate::actors::handle::PeerHandle;
use crate::actors::verify::topics::TopicComparison;

#[derive(Clone)]
pub(super) enum ComparedTarget {
    Mysql(Box<Ownership>),
    Kafka(Arc<TopicComparison>),
}

impl ComparedTarget {
    pub(super) fn new(peer: &PeerHandle, spec: &JobSpec) -> Self {
        match &spec.sink.kind {
            SinkSpec::Mysql(sink) => Self::Mysql(Box::new(Ownership::new(peer.me().connector(), sink))),
            SinkSpec::Kafka(sink) => Self::Kafka(Arc::new(TopicComparison::new(peer, spec, sink))),
        }
    }

    pub(super) async fn tables(&self, job: &JobId) -> Result<(Vec<SourceTable>, Vec<CopyRow>), FlowError> {
        match self {
            Self::Mysql(target) => Ok(target.tables(job).await?),
            Self::Kafka(topics) => topics.progress().await.map(|progress| (progress.tables, progress.copy)),
        }
    }

    pub(super) async fn scope(&self, job: &JobId) -> Result<Option<JobScope>, FlowError> {
        match self {
            Self::Mysql(target) => Ok(target.scope(job).await?),
            Self::Kafka(topics) => Ok(topics.progress().await?.scope.map(|scope| *scope)),
        }
    }

    pub(super) async fn copy_of(&self, job: &JobId, table: &TableName) -> Result<Option<CopyRow>, FlowError> {
        match self {
            Self::Mysql(target) => Ok(target.copy_of(job, table).await?),
            Self::Kafka(topics) => Ok(topics.progress().await?.copy.into_iter().find(|row| row.table == *table)),
        }
    }

    /// Compares the tables of `args` on the target's current primary, and records the results in its report.
    pub(super) async fn compare(&self, job: &JobId, args: VerifyArgs) -> Result<(), FlowError> {
        match self {
            Self::Mysql(ownership) => {
                let target = ownership.primary(&job.name).confirm().await?;
                comparison::run(VerifyArgs { target, ..args }).await
            }
            Self::Kafka(topics) => Box::pin(topics.run(&args)).await,
        }
    }

    /// Records that the rows which the target inherited in the epoch `at` have been found equal to the source's.
    pub(super) async fn confirm_inherited(&self, peer: &PeerHandle, job: &JobId, at: Epoch) -> Result<(), FlowError> {
        let Self::Mysql(target) = self else { return Ok(()) };
        target.confirm_inherited(job, at).await?;
        if let Some(feed) = peer.me().verify_feeds().get(job) {
            feed.confirm_inherited(at);
        }
        Ok(())
    }

    /// Saves the report on the target, and returns whether that succeeded. Only the job's owner can write to a meta topic, so the
    /// report of a Kafka job stays in the memory of the peer that made it.
    pub(super) async fn store_report(&self, job: &JobId, report: &VerifyReport) -> bool {
        let Self::Mysql(target) = self else { return false };
        let text = serde_json::to_string(report).expect("a report has only text keys");
        let kept = target.save_report(job, ReportKind::Asked, &text).await;
        if let Err(error) = &kept {
            warn!(job = %job, %error, "cannot save the comparison report on the target");
        }
        kept.unwrap_or(false)
    }

    pub(super) async fn read_report(&self, job: &JobId) -> Result<Option<VerifyReport>, FlowError> {
        let Self::Mysql(target) = self else { return Ok(None) };
        let text = target.report(job, ReportKind::Asked).await?;
        // A report that cannot be parsed, such as one from another program version, is treated as missing.
        Ok(text.and_then(|text| serde_json::from_str(&text).ok()))
    }
}
