//! The counters of a sink task for `/metrics`.
//!
//! `sink::meter` passes in each status that it publishes, and the difference from the previous status is added. This is the
//! counterpart of `source::series`.

use peer_replication::ids::{Epoch, JobName};
use peer_replication::job::{SinkStatus, TableCopyState, TableProgress, TaskTotals};

use crate::metrics::{
    APPLIER_CONFLICTS, APPLIER_GROUPS, APPLIER_LAG, APPLIER_QUEUE, APPLIER_ROWS, APPLIER_ROWS_ONE_BY_ONE, APPLIER_TARGET_WAIT,
    APPLIER_TRANSACTIONS, COPY_APPLIED_ROWS, COPY_ESTIMATED_ROWS, COPY_PENDING_TABLES, GaugeGuard, RECEIVER_BYTES,
    SecondsCounter, VERIFY_CHANGED_ROWS, VERIFY_DIFFERENCES, VERIFY_FAILED_TABLES, VERIFY_PASS_ENDED,
};

pub fn task_label(job: &JobName) -> String {
    format!("{job}/sink")
}

pub(crate) struct SinkSeries {
    bytes: metrics::Counter,
    transactions: metrics::Counter,
    groups: metrics::Counter,
    rows: metrics::Counter,
    one_by_one: metrics::Counter,
    conflicts: metrics::Counter,
    lag: GaugeGuard,
    queue: GaugeGuard,
    target_wait: SecondsCounter,
    compared: metrics::Counter,
    differing: GaugeGuard,
    pass_ended: GaugeGuard,
    failed_tables: GaugeGuard,
    copied_rows: GaugeGuard,
    estimated_rows: GaugeGuard,
    pending_tables: GaugeGuard,
    last_compared: u64,
    last: TaskTotals,
    last_one_by_one: u64,
    epoch: Epoch,
}

impl SinkSeries {
    pub(crate) fn new(task: &str) -> Self {
        Self {
            bytes: RECEIVER_BYTES.with_label(task),
            transactions: APPLIER_TRANSACTIONS.with_label(task),
            groups: APPLIER_GROUPS.with_label(task),
            rows: APPLIER_ROWS.with_label(task),
            one_by_one: APPLIER_ROWS_ONE_BY_ONE.with_label(task),
            conflicts: APPLIER_CONFLICTS.with_label(task),
            lag: APPLIER_LAG.with_label(task),
            queue: APPLIER_QUEUE.with_label(task),
            target_wait: APPLIER_TARGET_WAIT.with_label(task).into(),
            compared: VERIFY_CHANGED_ROWS.with_label(task),
            differing: VERIFY_DIFFERENCES.with_label(task),
            pass_ended: VERIFY_PASS_ENDED.with_label(task),
            failed_tables: VERIFY_FAILED_TABLES.with_label(task),
            copied_rows: COPY_APPLIED_ROWS.with_label(task),
            estimated_rows: COPY_ESTIMATED_ROWS.with_label(task),
            pending_tables: COPY_PENDING_TABLES.with_label(task),
            last_compared: 0,
            last: TaskTotals::default(),
            last_one_by_one: 0,
            epoch: Epoch::default(),
        }
    }

    /// Adds the increase since the last call to the counters.
    pub(crate) fn update(&mut self, status: &SinkStatus) {
        let totals = status.totals;
        self.bytes.increment(totals.bytes_wire - self.last.bytes_wire);
        self.transactions.increment(totals.transactions - self.last.transactions);
        self.groups.increment(totals.groups - self.last.groups);
        self.rows.increment(totals.rows - self.last.rows);
        let one_by_one = status.details.row_by_row.iter().map(|table| table.rows).sum::<u64>();
        self.one_by_one.increment(one_by_one - self.last_one_by_one);
        self.last_one_by_one = one_by_one;
        if status.epoch == self.epoch {
            // Conflicts from before this task acquired the fence are not counted.
            let new = totals.conflicts.saturating_sub(self.last.conflicts);
            self.conflicts.increment(new);
        }
        self.epoch = status.epoch;
        self.lag.set(status.lag_ms.map_or(f64::NAN, |lag_ms| lag_ms as f64 / 1000.0));
        self.queue.set(status.queue_bytes as f64);
        self.target_wait.update(status.target_wait.total_ms);
        let report = status.details.verification.as_ref();
        let compared = report.map_or(0, |report| report.changed.compared);
        self.compared.increment(compared.saturating_sub(self.last_compared));
        self.last_compared = compared;
        self.differing
            .set(report.map_or(f64::NAN, |report| report.differences() as f64));
        let last_pass = report.and_then(|report| report.last_pass.as_ref());
        self.pass_ended
            .set(last_pass.map_or(f64::NAN, |last| last.ended_ms as f64 / 1000.0));
        self.failed_tables
            .set(last_pass.and(report).map_or(f64::NAN, |report| report.failed_tables() as f64));
        self.update_copy(&status.tables);
        self.last = totals;
    }

    fn update_copy(&self, tables: &[TableProgress]) {
        let total = |of_table: fn(&TableProgress) -> Option<u64>| {
            let sum: Option<u64> = tables.iter().map(of_table).sum();
            sum.filter(|_| !tables.is_empty()).map_or(f64::NAN, |sum| sum as f64)
        };
        self.copied_rows.set(total(|table| Some(table.rows)));
        self.estimated_rows.set(total(TableProgress::expected_rows));
        self.pending_tables
            .set(total(|table| Some(u64::from(table.state != TableCopyState::Done))));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Metrics;

    #[test]
    fn copy_progress_sums_the_tables() {
        let table = |state: TableCopyState, rows| TableProgress {
            resync: None,
            schema: "shop".into(),
            table: state.as_str().into(),
            state,
            rows,
            rows_estimate: Some(100),
        };
        let (recorder, rendered) = Metrics::detached();
        let series = metrics::with_local_recorder(&recorder, || SinkSeries::new("a/sink"));
        let assert_sample = |name: &str, value: &str| {
            let text = rendered.render();
            let sample = format!("{name}{{task=\"a/sink\"}} {value}\n");
            assert!(text.contains(&sample), "no {sample} in {text}");
        };
        series.update_copy(&[
            table(TableCopyState::Done, 70),
            table(TableCopyState::Copying, 20),
            table(TableCopyState::Waiting, 0),
        ]);
        assert_sample(COPY_APPLIED_ROWS.name, "90");
        assert_sample(COPY_ESTIMATED_ROWS.name, "270");
        assert_sample(COPY_PENDING_TABLES.name, "2");
        series.update_copy(&[]);
        assert_sample(COPY_PENDING_TABLES.name, "NaN");
    }
}
