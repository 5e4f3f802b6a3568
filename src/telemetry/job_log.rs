//! Copies the log events that concern a job into memory, where `peer logs` reads them.
//!
//! An event concerns a job if it has the field `job`, or occurs within [`span`]. Only this program's own events at `info` and above
//! are copied. Those format values from rows through `Redactable`, whereas a dependency or a `debug` event may print anything.

use std::fmt::{self, Write};
use std::sync::LazyLock;
use std::time::SystemTime;

use parking_lot::Mutex;
use peer_cluster::job_log::{JobLogs, LogExcerpt, LogLine, LogSeverity};
use peer_replication::ids::{Incarnation, JobId, JobName};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id};
use tracing::{Event, Level, Metadata, Span, Subscriber, error_span};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;
use tracing_subscriber::registry::LookupSpan;

/// Audit entries are logged too, but `peer cluster audit` decides who may read them.
const AUDIT_MODULE: &str = "peer::actors::access";

/// Like the log itself, it belongs to the process.
static LOGS: LazyLock<Mutex<JobLogs>> = LazyLock::new(Mutex::default);

/// Returns a span whose events belong to the job. Its level keeps it enabled whenever any event is.
pub(crate) fn span(job: &JobId) -> Span {
    error_span!(parent: None, "task", %job)
}

/// See [`JobLogs::read`].
pub(crate) fn read(job: &JobId, after_us: u64, count: usize) -> LogExcerpt {
    LOGS.lock().read(job, after_us, count)
}

pub(super) fn is_own(metadata: &Metadata<'_>) -> bool {
    metadata.target().starts_with("peer::") || metadata.target().starts_with("peer_")
}

pub(super) struct JobLogLayer;

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for JobLogLayer {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        if !is_own(attributes.metadata()) {
            return;
        }
        let mut fields = Fields::default();
        attributes.record(&mut fields);
        if let Some((job, span)) = fields.job.zip(context.span(id)) {
            span.extensions_mut().insert(job);
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let level = match *event.metadata().level() {
            _ if !is_own(event.metadata()) || event.metadata().target().starts_with(AUDIT_MODULE) => return,
            Level::ERROR => LogSeverity::Error,
            Level::WARN => LogSeverity::Warn,
            Level::INFO => LogSeverity::Info,
            _ => return,
        };
        let mut fields = Fields::default();
        event.record(&mut fields);
        let of_span = || context.event_scope(event)?.find_map(|span| span.extensions().get().cloned());
        let Some(LoggedJob { name, incarnation }) = fields.job.or_else(of_span).filter(|job| job.name.is_valid()) else {
            return;
        };
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let at_us = u64::try_from(now.as_micros()).unwrap_or_default();
        let line = LogLine::new(at_us, level, &(fields.message + &fields.others));
        LOGS.lock().push(&name, incarnation, line);
    }
}

#[derive(Clone)]
struct LoggedJob {
    name: JobName,
    incarnation: Option<Incarnation>,
}

impl LoggedJob {
    /// Parses `name` or `name#incarnation`.
    fn parse(text: &str) -> Self {
        let (name, number) = text.split_once('#').unwrap_or((text, ""));
        Self {
            name: JobName(name.to_owned()),
            incarnation: number.parse().ok().map(Incarnation),
        }
    }
}

#[derive(Default)]
struct Fields {
    job: Option<LoggedJob>,
    message: String,
    /// ` name=value` for each further field.
    others: String,
}

impl Visit for Fields {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.record_debug(field, &format_args!("{value}"));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        match field.name() {
            "message" => self.message = format!("{value:?}"),
            "job" => self.job = Some(LoggedJob::parse(&format!("{value:?}"))),
            name => drop(write!(self.others, " {name}={value:?}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use peer_replication::diagnostic::redactable::Redactable;
    use tracing::{debug, info, warn};
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[test]
    fn only_own_redacted_events_of_the_job_are_kept() {
        let job = JobId::new(JobName("captured".into()), Incarnation(3));
        tracing::subscriber::with_default(tracing_subscriber::registry().with(JobLogLayer), || {
            info!(job = "captured#3", epoch = 4, "named");
            info!("of no job");
            span(&job).in_scope(|| {
                warn!(error = %Redactable::sensitive("id = 7"), "inherited");
                info!(job = "other", "of another job");
                debug!("too detailed");
                warn!(target: "mysql_async", "of a dependency");
            });
        });
        let texts: Vec<String> = read(&job, 0, 10).lines.into_iter().map(|line| line.text).collect();
        assert_eq!(texts, ["named epoch=4", "inherited error=[redacted]"]);
    }
}
