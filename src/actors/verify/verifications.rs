//! The state that the comparisons on one peer share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use peer_mysql::verify::DigesterPool;
use peer_mysql::verify::export::ExportReader;
use peer_replication::ids::JobId;
use peer_replication::verify::VerifyReport;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// The running or most recent comparison of each job on this peer. Clones share the same state.
#[derive(Clone, Default)]
pub struct Verifications {
    reports: Arc<Mutex<BTreeMap<JobId, Comparison>>>,
    /// Locked while a comparison is being started, so that concurrent requests start only one.
    starting: Arc<tokio::sync::Mutex<()>>,
    findings: Arc<tokio::sync::Mutex<()>>,
    digesters: DigesterPool,
}

struct Comparison {
    report: watch::Receiver<VerifyReport>,
    stop: CancellationToken,
    export: Option<ExportReader>,
}

impl Comparison {
    fn is_running(&self) -> bool {
        let report = self.report.borrow();
        !report.is_done && report.reason.is_none() && self.report.has_changed().is_ok()
    }

    /// Returns the full report if the comparison has ended, and otherwise only its progress.
    fn current_report(&self) -> VerifyReport {
        let so_far = self.report.borrow().clone();
        if self.is_running() {
            return so_far.progress_only();
        }
        self.report.borrow().clone()
    }
}

impl Verifications {
    pub(super) fn insert(
        &self,
        job: JobId,
        report: watch::Receiver<VerifyReport>,
        stop: CancellationToken,
        export: Option<ExportReader>,
    ) {
        self.reports.lock().insert(job, Comparison { report, stop, export });
    }

    /// Removes and returns the buffered text of the job's export with this id.
    pub(super) fn take_exported(&self, job: &JobId, id: Option<u32>) -> Option<String> {
        let mut reports = self.reports.lock();
        let comparison = reports
            .get_mut(job)
            .filter(|known| known.report.borrow().order.export == id)?;
        comparison.export.as_mut().map(ExportReader::take)
    }

    /// Forgets the comparison with this report, unless a newer one has replaced it.
    pub(super) fn remove(&self, report: &watch::Receiver<VerifyReport>) {
        self.reports
            .lock()
            .retain(|_, comparison| !comparison.report.same_channel(report));
    }

    /// Returns the progress of the job's running comparison, or the report of one that has ended but is not saved on the target.
    pub(super) fn latest(&self, job: &JobId) -> Option<VerifyReport> {
        self.reports.lock().get(job).map(Comparison::current_report)
    }

    /// Returns the full report so far of the job's running comparison, and the token that stops it.
    pub(super) fn running_comparison(&self, job: &JobId) -> Option<(VerifyReport, CancellationToken)> {
        let reports = self.reports.lock();
        let running = reports.get(job).filter(|known| known.is_running());
        running.map(|known| (known.report.borrow().clone(), known.stop.clone()))
    }

    pub(super) async fn lock_start(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.starting.lock().await
    }

    /// Waits until the job's comparison has ended. If it runs on another peer, waits only until that peer may be asked again.
    pub(super) async fn await_progress(&self, job: &JobId) {
        let running = self
            .reports
            .lock()
            .get(job)
            .filter(|known| known.is_running())
            .map(|known| known.report.clone());
        match running {
            Some(mut report) => drop(report.wait_for(|report| report.is_done || report.reason.is_some()).await),
            None => sleep(POLL_INTERVAL).await,
        }
    }

    /// Returns the progress of the comparison that is running on this peer, if any.
    pub(crate) fn running(&self, job: &JobId) -> Option<VerifyReport> {
        let reports = self.reports.lock();
        reports
            .get(job)
            .filter(|known| known.is_running())
            .map(Comparison::current_report)
    }

    /// Serializes the changes of `findings`, so that none is lost.
    pub(super) async fn lock_findings(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.findings.lock().await
    }

    pub(super) fn digesters(&self) -> DigesterPool {
        self.digesters.clone()
    }
}
