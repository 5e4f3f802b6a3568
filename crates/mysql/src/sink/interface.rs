//! The [`Sink`] interface of a MySQL target.

use std::convert::Infallible;

use async_trait::async_trait;
use peer_flow::error::FlowError;
use peer_flow::sink::{ApplyJob, ItemReceiver, Sink, SinkMeter, SinkReporter, StreamEnd};
use peer_replication::diagnostic::Diagnostic;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::ids::{Epoch, JobId, NodeId, SourceEpoch};
use peer_replication::job::JobSpec;
use peer_replication::ownership::AcquireRequest;
use peer_replication::stream::Progress;
use peer_schema::sql::name::TableName;
use tokio_util::sync::CancellationToken;

use crate::error::Error;
use crate::session::Session;
use crate::sink::applier::Applier;
use crate::sink::ddl::pending_indexes::relax_unique_keys;
use crate::sink::ownership::store::Ownership;
use crate::sink::start_over::{StartOver, StreamHalt, WriteHalt};
use crate::sink::tables::doubtful_checks;
use crate::sink::target::Target;
use crate::sink::target_server::TargetSpec;
use crate::sink::{lock_waits, preflight, primary_watch};

#[async_trait]
impl Sink for Target {
    type Spec = TargetSpec;
    type Ownership = Ownership;

    fn ownership(spec: &TargetSpec) -> Ownership {
        spec.ownership()
    }

    async fn precheck(spec: &TargetSpec, job: &JobSpec) -> Result<Vec<Diagnostic>, FlowError> {
        let mut session = Session::connect(spec.database()).await?;
        let findings = preflight::precheck_target(&mut session, job, spec.sink()).await;
        session.close().await;
        Ok(findings?)
    }

    async fn unreachable(spec: &TargetSpec, meter: &SinkMeter) -> FlowError {
        primary_watch::lost(spec, meter).await.into()
    }

    async fn diagnose(spec: &TargetSpec, job: &JobId, meter: &SinkMeter) -> Infallible {
        lock_waits::watch(spec, job, meter).await
    }

    async fn acquire(spec: &TargetSpec, request: AcquireRequest) -> Result<Self, FlowError> {
        Ok(Self::acquire(spec, request).await?)
    }

    fn epoch(&self) -> Epoch {
        self.committer_ref().owner_ref().epoch()
    }

    fn server_id(&self) -> &str {
        self.committer_ref().owner_ref().server_uuid()
    }

    fn progress(&self) -> &Progress {
        self.committer_ref().committed().get()
    }

    fn conflicts(&self) -> u64 {
        self.committer_ref().committed().conflicts().last
    }

    fn previous_crashes(&self) -> u32 {
        self.committer_ref().owner_ref().previous_crashes()
    }

    fn inherited_at(&self) -> Option<Epoch> {
        self.committer_ref().owner_ref().inherited_at()
    }

    async fn record_source(&mut self, source: &NodeId) -> Result<SourceEpoch, FlowError> {
        Ok(self.committer().owner().record_source(source).await?)
    }

    async fn apply(
        &mut self,
        job: &ApplyJob,
        items: ItemReceiver,
        report: &SinkReporter,
        stop: &CancellationToken,
    ) -> Result<StreamEnd, FlowError> {
        let were_needed = self.tables().needs_full_images();
        let ended = Applier::new(self, job, report).run(items, stop).await;
        let halt = ended.as_ref().err();
        let error = halt.and_then(WriteHalt::error).and_then(FlowError::database_error);
        self.conflict_state().forget_tables();
        if error.is_some_and(Error::is_read_only) {
            self.committer().owner().require_primary().await?;
        }
        if let Some(WriteHalt::StartOver(StartOver::UniqueKeysBlock { table, keys })) = halt {
            self.large().abort().await?;
            report.meter().set_large_transaction(None);
            relax_unique_keys(*table, keys, self.committer()).await?;
            return Ok(StreamEnd::SchemaChanged);
        }
        if let Some((table, reason)) = halt.and_then(failed_rebuild) {
            self.large().abort().await?;
            if self.online_changes().give_up(table, &reason).await? {
                report.meter().set_large_transaction(None);
                return Ok(StreamEnd::SchemaChanged);
            }
        }
        if let Some(check) = error.and_then(|error| doubtful_checks::doubtful_check(error, &self.progress().tables)) {
            doubtful_checks::disable(self.committer().owner(), &check).await?;
            report.meter().set_large_transaction(None);
            return Ok(StreamEnd::SchemaChanged);
        }
        match ended.map_err(FlowError::from) {
            Err(error) if self.tables().needs_full_images() && !were_needed => {
                report.meter().set_large_transaction(None);
                Ok(StreamEnd::FullImagesNeeded(error))
            }
            ended => ended,
        }
    }

    /// Does the work that continues while the job has no source and nothing is in flight. Pending indexes are still built,
    /// because users may need the target if the source is down.
    async fn idle(&mut self, meter: &SinkMeter) -> Result<(), FlowError> {
        if let Some(row) = self.build_pending_indexes().await? {
            meter.copied(&row);
        }
        let maintained = self.maintain(true).await;
        if maintained
            .as_ref()
            .err()
            .and_then(WriteHalt::error)
            .is_some_and(Error::is_read_only)
        {
            self.committer().owner().require_primary().await?;
        }
        Ok(maintained?)
    }

    async fn release(self) -> Result<(), FlowError> {
        Ok(self.release_fence().await?)
    }

    async fn close(self) {
        self.disconnect().await;
    }
}

/// Returns the target table whose rebuild, if it has one, may be the cause of `halt`, and the reason.
fn failed_rebuild(halt: &StreamHalt) -> Option<(&TableName, Redactable)> {
    match halt {
        WriteHalt::StartOver(reason @ StartOver::RebuildFailed(table)) => Some((table, reason.diagnostic().one_line())),
        WriteHalt::StartOver(_) => None,
        WriteHalt::Failed(error) => match error.database_error()? {
            error @ Error::Server { table, .. } if error.is_out_of_space() => Some((table.as_deref()?, error.message())),
            _ => None,
        },
    }
}
