//! The metrics catalogue: every series this process exports, and the text of `/metrics`.
//!
//! The pipeline stages record values through the constants in this file, and `api::http` serves them. Names have the form
//! `peer_<stage>_<noun>_<unit>[_total]`. No label has an unbounded set of values. Get a metric's handle once per task, not once
//! per row. docs/reference/metrics.md is generated from this file.

use std::sync::OnceLock;

use metrics::{Counter, Gauge, Label, counter, describe_counter, describe_gauge, gauge};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle, PrometheusRecorder};
use thiserror::Error;

/// The definition of a counter, which has one time series per value of its label.
#[derive(Clone, Copy, Debug)]
pub struct CounterSeries {
    /// Its name, ending in `_total`.
    pub name: &'static str,
    pub label: &'static str,
    /// The help text: when the value changes, what it excludes, and which metric to compare it with.
    pub help: &'static str,
}

/// The definition of a gauge, which has one time series per value of its label.
#[derive(Clone, Copy, Debug)]
pub struct GaugeSeries {
    pub name: &'static str,
    pub label: &'static str,
    /// The help text: when the value changes, what it excludes, and which metric to compare it with.
    pub help: &'static str,
}

/// A gauge that is recomputed for each scrape, so that it has no stale samples for jobs or states that no longer exist.
#[derive(Clone, Copy, Debug)]
pub struct ScrapeSeries {
    pub name: &'static str,
    pub labels: &'static [&'static str],
    pub help: &'static str,
}

/// Collects the samples of one scrape.
pub struct ScrapeSamples(PrometheusRecorder);

impl Default for ScrapeSamples {
    fn default() -> Self {
        let samples = Self(PrometheusBuilder::new().build_recorder());
        metrics::with_local_recorder(&samples.0, || {
            for series in SCRAPE_GAUGES {
                describe_gauge!(series.name, series.help);
            }
        });
        samples
    }
}

impl ScrapeSamples {
    /// `values` has one value for each label of the series.
    pub fn add(&self, series: &ScrapeSeries, values: &[&str], sample: f64) {
        let pairs = series.labels.iter().zip(values);
        let labels: Vec<_> = pairs.map(|(name, value)| Label::new(*name, (*value).to_owned())).collect();
        metrics::with_local_recorder(&self.0, || gauge!(series.name, labels).set(sample));
    }

    pub fn render(&self) -> String {
        self.0.handle().render()
    }
}

/// The only series with a table as a label. It is served apart from the others, at `/metrics/tables`.
pub const TABLE_CHANGES: ScrapeSeries = ScrapeSeries {
    name: "peer_applier_table_changes_total",
    labels: &["replication", "table", "operation"],
    help: "Row changes of one source table that were applied, by operation (insert, update, delete). Excludes copied rows. Served \
           only at /metrics/tables, for the 100 busiest tables of each job and at most 2,000 tables per peer.",
};

/// Renders [`TABLE_CHANGES`] from its label values and counts.
pub fn render_table_changes(samples: impl IntoIterator<Item = ([String; 3], u64)>) -> String {
    let recorder = PrometheusBuilder::new().build_recorder();
    metrics::with_local_recorder(&recorder, || {
        describe_counter!(TABLE_CHANGES.name, TABLE_CHANGES.help);
        for (values, count) in samples {
            let pairs = TABLE_CHANGES.labels.iter().zip(values);
            // The exporter leaves two backslashes as they are, which would give two tables the same label.
            let labels: Vec<_> = pairs
                .map(|(name, value)| Label::new(*name, value.replace('\\', "\\\\")))
                .collect();
            counter!(TABLE_CHANGES.name, labels).absolute(count);
        }
    });
    recorder.handle().render()
}

impl CounterSeries {
    pub fn with_label(&self, value: &str) -> Counter {
        counter!(self.name, self.label => value.to_owned())
    }
}

impl GaugeSeries {
    /// Returns the gauge for this label value. It is set to NaN (unknown) when the guard is dropped, so a task that moves to
    /// another peer leaves no stale value.
    #[must_use]
    pub fn with_label(&self, value: &str) -> GaugeGuard {
        GaugeGuard(gauge!(self.name, self.label => value.to_owned()))
    }
}

pub struct GaugeGuard(Gauge);

impl GaugeGuard {
    pub fn set(&self, value: f64) {
        self.0.set(value);
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.0.set(f64::NAN);
    }
}

/// A counter of elapsed seconds. Counters are integers, so fractions are carried over until they add up to a full second.
pub(crate) struct SecondsCounter {
    counter: Counter,
    counted_s: u64,
}

impl From<Counter> for SecondsCounter {
    fn from(counter: Counter) -> Self {
        Self { counter, counted_s: 0 }
    }
}

impl SecondsCounter {
    /// Increments the counter by the growth of `total_ms` since the last call, in whole seconds.
    pub(crate) fn update(&mut self, total_ms: u64) {
        let new_s = (total_ms / 1000).saturating_sub(self.counted_s);
        self.counter.increment(new_s);
        self.counted_s += new_s;
    }
}

/// Defines a constant for each series, and a list of them all, so that no series can be left out of the list.
macro_rules! catalogue {
    ($list:ident: [$series:ident]; $($(#[$doc:meta])* $constant:ident($name:literal, $key:ident = $labels:expr): $help:literal;)+) => {
        $($(#[$doc])* pub const $constant: $series = $series { name: $name, $key: $labels, help: $help };)+

        pub const $list: &[$series] = &[$($constant),+];
    };
}

catalogue! {
    COUNTERS: [CounterSeries];

    /// Transactions that the source task read from the binlog.
    READER_TRANSACTIONS("peer_reader_transactions_total", label = "task"):
        "Transactions read from the source's binary log, including those whose changes are all filtered out. Excludes the \
        initial copy. Related metric: peer_applier_transactions_total.";

    /// Rows that the source task read from the binlog.
    READER_ROWS("peer_reader_rows_total", label = "task"):
        "Row changes read from the binary log for the job's tables. An update counts as one change. Excludes the initial copy. \
        Related metric: peer_applier_rows_total.";

    /// Bytes that the source task read from the binlog.
    READER_BYTES("peer_reader_bytes_total", label = "task"):
        "Uncompressed bytes of the row changes read from the binary log for the job's tables. An update counts with both its \
        before and after images. Excludes the initial copy and all other binary log content. Related metric: \
        peer_sender_raw_bytes_total.";

    /// Chunks that the source task read for the copy.
    COPY_CHUNKS("peer_copy_chunks_total", label = "task"):
        "Chunks of the initial copy that were passed on for sending to the sink. Chunks that are resent after a restart are \
        counted again. Related metric: peer_copy_rows_total.";

    /// Rows the source task read for the copy.
    COPY_ROWS("peer_copy_rows_total", label = "task"):
        "Rows of the initial copy that were passed on for sending to the sink. Rows are counted after concurrent changes have \
        been merged into their chunk. Rows that are resent after a restart are counted again. Related metric: \
        peer_applier_rows_total.";

    /// Batches that the source task sent to the sink.
    SENDER_BATCHES("peer_sender_batches_total", label = "task"):
        "Batches sent to the sink. Excludes the empty batches that keep a slow link alive. Related metric: \
        peer_sender_bytes_total.";

    /// Bytes that the source task sent to the sink, before compression.
    SENDER_RAW_BYTES("peer_sender_raw_bytes_total", label = "task"):
        "Bytes of batches sent to the sink, before compression. Related metric: peer_sender_bytes_total.";

    /// Bytes that the source task sent to the sink, after compression.
    SENDER_BYTES("peer_sender_bytes_total", label = "task"):
        "Bytes of batches sent to the sink, after compression. Excludes frame headers, heartbeats, and QUIC and UDP overhead. \
        Related metric: peer_receiver_bytes_total.";

    /// Time that the sender waited for flow-control credit from the sink.
    SENDER_CREDIT_WAIT("peer_sender_credit_wait_seconds_total", label = "task"):
        "Seconds that batches spent waiting for flow-control credit from the sink. Increases when the target is slow or the \
        flow-control window is too small for the link. Related metric: peer_applier_target_wait_seconds_total.";

    /// Time that the sender waited because of a rate limit.
    SENDER_RATE_WAIT("peer_sender_rate_wait_seconds_total", label = "task"):
        "Seconds that batches spent waiting because of a rate limit, either the job's limit or the limit between the sites. \
        Related metric: peer_sender_bytes_total.";

    /// Time that the sender waited for the connection to accept more data.
    SENDER_LINK_WAIT("peer_sender_link_wait_seconds_total", label = "task"):
        "Seconds during which the connection to the sink could not accept more data. Increases when the network is slow or the \
        sink's queue is full. Related metric: peer_applier_target_wait_seconds_total.";

    /// Bytes that the sink task received from the source task.
    RECEIVER_BYTES("peer_receiver_bytes_total", label = "task"):
        "Bytes of batches received from the source task, before decompression. Related metric: peer_sender_bytes_total.";

    /// Time that changes waited for the target.
    APPLIER_TARGET_WAIT("peer_applier_target_wait_seconds_total", label = "task"):
        "Seconds during which changes were queued for the target, or the target was taking a long time to apply a single change. \
        Sampled four times per second. Related metric: peer_applier_queue_bytes.";

    /// Transactions the sink task committed.
    APPLIER_TRANSACTIONS("peer_applier_transactions_total", label = "task"):
        "Source transactions that have been applied to the target. Incremented after the target commits. Related metric: \
        peer_reader_transactions_total.";

    /// Transactions that the sink task committed on the target. Each may contain several source transactions.
    APPLIER_GROUPS("peer_applier_groups_total", label = "task"):
        "Transactions committed on the target. Each contains either a group of source transactions or a part of the initial \
        copy. Related metric: peer_applier_transactions_total.";

    /// Rows the sink task committed.
    APPLIER_ROWS("peer_applier_rows_total", label = "task"):
        "Rows written and committed on the target, including the initial copy. Changes to the same row that were merged into one \
        write count once. Related metric: peer_copy_rows_total.";

    /// Row changes that the sink task applied individually.
    APPLIER_ROWS_ONE_BY_ONE("peer_applier_rows_one_by_one_total", label = "task"):
        "Row changes that were applied individually, one statement per row. `peer status` shows the reason for each table. \
        Related metric: peer_applier_rows_total.";

    /// Changed rows that continuous verification compared.
    VERIFY_CHANGED_ROWS("peer_verify_changed_rows_total", label = "task"):
        "Changed rows that continuous verification compared a few seconds after they changed. Excludes rows skipped because of \
        the verification rate limit, and rows read by full comparisons. Related metric: peer_applier_rows_total.";

    /// Rows that caused a conflict on the target.
    APPLIER_CONFLICTS("peer_applier_conflicts_total", label = "task"):
        "Rows on the target that conflicted with a change from the source, regardless of how the conflict was resolved. If a \
        conflict pauses the job, the row is counted again on each retry. Related metric: peer_applier_rows_total.";

    TASK_RESTARTS("peer_task_restarts_total", label = "reason"):
        "Task restarts on this peer, labeled with the class of the task's most recent error. Excludes moves to another peer.";

    COMPONENT_FAILURES("peer_component_failures_total", label = "component"):
        "Number of times that a background component of this peer panicked or ended unexpectedly. Absent until the first \
        failure.";
}

catalogue! {
    GAUGES: [GaugeSeries];

    /// Bytes queued for the sender.
    SENDER_QUEUE("peer_sender_queue_bytes", label = "task"):
        "Uncompressed bytes waiting to be sent to the sink, including the initial copy. Updated every second. Related metric: \
        peer_applier_queue_bytes.";

    /// Bytes queued to be applied to the target.
    APPLIER_QUEUE("peer_applier_queue_bytes", label = "task"):
        "Uncompressed bytes that were received and are waiting to be applied to the target, including the initial copy. Related \
        metric: peer_sender_queue_bytes.";

    /// Replication lag of the target.
    APPLIER_LAG("peer_applier_lag_seconds", label = "task"):
        "Age of the oldest source change that is not yet committed on the target. The value is 0 when the job is idle, grows \
        while the job is stalled, and is NaN when unknown. Updated every second by the peer that runs the sink.";

    /// Rows that verification currently knows to differ between source and target.
    VERIFY_DIFFERENCES("peer_verify_differing_rows", label = "task"):
        "Rows that differ between source and target, according to continuous verification (the [verify] section of the job \
        file). NaN if continuous verification is off. Related metric: peer_verify_pass_ended_seconds.";

    /// When the last full comparison ended.
    VERIFY_PASS_ENDED("peer_verify_pass_ended_seconds", label = "task"):
        "Unix time at which the last full comparison ended. Subtract it from time() to get the age of that comparison. NaN until \
        the first full comparison ends. Related metric: peer_verify_differing_rows.";

    /// Tables that the last full comparison failed to compare.
    VERIFY_FAILED_TABLES("peer_verify_failed_tables", label = "task"):
        "Tables that the last full comparison could not compare completely; `peer status` shows the reason. NaN until the first \
        full comparison ends. Related metric: peer_verify_differing_rows.";

    COPY_APPLIED_ROWS("peer_copy_applied_rows", label = "task"):
        "Rows of the initial copy that are committed on the target, including rows committed before a restart. NaN if the job \
        copies no tables. Related metric: peer_copy_estimated_rows.";

    COPY_ESTIMATED_ROWS("peer_copy_estimated_rows", label = "task"):
        "Total rows to copy: the source's estimate for unfinished tables, and the actual count for finished tables. NaN if an \
        estimate is missing. Related metric: peer_copy_applied_rows.";

    COPY_PENDING_TABLES("peer_copy_pending_tables", label = "task"):
        "Tables that are waiting, being copied or being indexed; 0 when the copy is complete. NaN if the job copies no tables.";

    BINLOG_TIME_LEFT("peer_binlog_time_left_seconds", label = "task"):
        "Estimated time until the source purges binary logs that the job still needs; 0 if they are already purged. Measured \
        once per minute while the job lags or is not running. Infinite if no purge threatens the job, and NaN if unknown.";
}

catalogue! {
    SCRAPE_GAUGES: [ScrapeSeries];

    JOB_STATE("peer_job_state", labels = &["replication", "state"]):
        "Always 1, with the job's current state as a label: unplaced, starting, copying, streaming, stalled, paused, stopped, \
        held, failed or done.";

    JOB_VERSION("peer_job_version", labels = &["replication"]):
        "The version of the job's definition, as in `peer history`.";

    /// Number of peers in each membership state.
    MEMBERSHIP_PEERS("peer_membership_peers_count", labels = &["state"]):
        "Number of peers known to this peer, including itself, by state (alive, suspect, dead, left, draining). Computed at each \
        scrape.";

    /// Jobs by state.
    JOB_TABLE_JOBS("peer_table_jobs_count", labels = &["state"]):
        "Number of jobs in the cluster by state, as seen by this peer. Excludes purged jobs. Computed at each scrape.";

    HEALTH_JOBS("peer_health_jobs_count", labels = &["health"]):
        "Number of jobs in the cluster by health, as in `peer jobs`: act (needs an operator), watch or ok. Computed at each \
        scrape.";

    BUILD_INFO("peer_build_info", labels = &["version"]):
        "Always 1, with the version of this peer's binary as a label.";
}

/// A different metrics recorder is already installed in this process, so `/metrics` would stay empty.
#[derive(Debug, Error)]
#[error("another metrics recorder is installed in this process")]
pub struct MetricsError;

/// A handle that renders the recorded metrics. Cheap to clone.
#[derive(Clone)]
pub struct Metrics(PrometheusHandle);

impl Metrics {
    /// Installs the process-wide metrics recorder. Later calls return a handle to the same recorder.
    ///
    /// # Errors
    /// A different recorder is already installed. Nothing was changed.
    pub fn install() -> Result<Self, MetricsError> {
        static INSTALLED: OnceLock<Option<PrometheusHandle>> = OnceLock::new();
        let handle = INSTALLED.get_or_init(|| {
            let (recorder, Self(handle)) = Self::detached();
            metrics::set_global_recorder(recorder).ok()?;
            describe();
            Some(handle)
        });
        handle.clone().map(Self).ok_or(MetricsError)
    }

    /// Creates a recorder without installing it globally, for tests that use `metrics::with_local_recorder`.
    pub fn detached() -> (PrometheusRecorder, Self) {
        let recorder = PrometheusBuilder::new().build_recorder();
        let handle = recorder.handle();
        (recorder, Self(handle))
    }

    /// The text of `/metrics`.
    pub fn render(&self) -> String {
        self.0.run_upkeep();
        self.0.render()
    }
}

/// Registers the help text of every series.
pub(crate) fn describe() {
    for series in COUNTERS {
        describe_counter!(series.name, series.help);
    }
    for series in GAUGES {
        describe_gauge!(series.name, series.help);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backslashes_in_table_names_are_escaped() {
        let sample = |table: &str| (["j".to_owned(), table.to_owned(), "insert".to_owned()], 1);
        let text = render_table_changes([r"q\", r"q\\", r#"q\""#].map(sample));
        for label in [r#""q\\""#, r#""q\\\\""#, r#""q\\\"""#] {
            assert!(text.contains(&format!("table={label},")), "{label}: {text}");
        }
    }

    #[test]
    fn metrics_follow_naming_rules_and_have_help() {
        let counters = COUNTERS.iter().map(|s| (s.name, s.help));
        let scraped = SCRAPE_GAUGES.iter().map(|s| (s.name, s.help));
        let gauges = GAUGES.iter().map(|s| (s.name, s.help)).chain(scraped);
        let all: Vec<_> = counters.chain(gauges).collect();
        for (name, help) in &all {
            assert!(name.starts_with("peer_") && name.split('_').count() >= 3, "{name}");
            assert!(help.ends_with('.'), "{name}");
        }
        assert!(COUNTERS.iter().all(|s| s.name.ends_with("_total")));
        assert!(GAUGES.iter().all(|s| !s.name.ends_with("_total")));
        let mut names: Vec<_> = all.iter().map(|(name, _)| name).collect();
        names.sort();
        names.dedup();
        assert_eq!(names.len(), all.len(), "a name stands for one series");
    }

    #[test]
    fn renders_counters_and_unsets_dropped_gauge() {
        let (recorder, rendered) = Metrics::detached();
        metrics::with_local_recorder(&recorder, || {
            describe();
            APPLIER_ROWS.with_label("orders").increment(3);
            let lag = APPLIER_LAG.with_label("orders");
            lag.set(1.5);
            assert!(rendered.render().contains("peer_applier_lag_seconds{task=\"orders\"} 1.5"));
        });
        let text = rendered.render();
        assert!(text.contains("peer_applier_rows_total{task=\"orders\"} 3"), "{text}");
        assert!(text.contains("peer_applier_lag_seconds{task=\"orders\"} NaN"), "{text}");
        assert!(text.contains("# HELP peer_applier_rows_total Rows written"), "{text}");
    }
}
