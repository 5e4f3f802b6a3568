//! Sets up the log on stderr, and changes its filter while the peer runs.
//!
//! `node` initializes the log once. Filters use the `tracing-subscriber` syntax, such as `info` or `peer=debug,quinn=warn`.

use std::io::IsTerminal;
use std::sync::OnceLock;

use thiserror::Error;
use tracing::{Level, Metadata};
use tracing_subscriber::filter::{LevelFilter, filter_fn};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, Registry, fmt, reload};

use crate::telemetry::job_log::{JobLogLayer, is_own};
use crate::telemetry::log_format::LogFormat;
use crate::telemetry::log_output::LogOutput;

/// The default filter: `info` for this crate, and only warnings and errors for its dependencies.
pub(crate) const FILTER_DEFAULT: &str = "warn,peer=info";

static LOG: OnceLock<Log> = OnceLock::new();

struct Log {
    output: LogOutput,
    filter: reload::Handle<EnvFilter, Registry>,
}

/// An error in setting up or changing the log. The log is unchanged, and the caller reports the error to the operator.
#[derive(Debug, Error)]
pub(crate) enum LogError {
    #[error("`{found}` is not a valid log filter (such as `info` or `peer=debug,quinn=warn`): {reason}")]
    Filter { found: String, reason: String },
    /// The writer thread could not be spawned.
    #[error("cannot start the thread that writes the log")]
    Thread(#[from] std::io::Error),
    #[error("logging is already initialized in this process")]
    Twice,
    #[error("logging is not initialized in this process")]
    Absent,
}

/// Starts logging to stderr.
///
/// # Errors
/// The filter is invalid, or logging is already initialized.
pub(crate) fn init(filter: Option<&str>, format: LogFormat) -> Result<(), LogError> {
    let (levels, filter) = reload::Layer::new(parse(filter.filter(|text| !text.is_empty()).unwrap_or(FILTER_DEFAULT))?);
    let output = LogOutput::start(std::io::stderr(), format)?;
    let filtered = Registry::default().with(levels).with(filter_fn(is_allowed)).with(JobLogLayer);
    let lines = fmt::layer()
        .with_writer(output.clone())
        // Otherwise the library would report its internal errors on stderr, and panic if stderr is closed.
        .log_internal_errors(false)
        .with_target(false);
    // Spans only assign events to jobs, and are not printed.
    let events_only = filter_fn(|metadata| metadata.is_event());
    let done = match format {
        LogFormat::Text => filtered
            .with(lines.with_ansi(std::io::stderr().is_terminal()).with_filter(events_only))
            .try_init(),
        LogFormat::Json => filtered
            .with(lines.json().flatten_event(true).with_filter(events_only))
            .try_init(),
    };
    done.map_err(|_| LogError::Twice)?;
    LOG.get_or_init(|| Log { output, filter });
    Ok(())
}

/// Returns the current filter.
///
/// # Errors
/// Logging is not initialized.
pub(crate) fn filter() -> Result<String, LogError> {
    LOG.get()
        .and_then(|log| log.filter.with_current(ToString::to_string).ok())
        .ok_or(LogError::Absent)
}

/// Replaces the filter.
///
/// # Errors
/// The filter is invalid, or logging is not initialized.
pub(crate) fn set_filter(text: &str) -> Result<(), LogError> {
    let filter = parse(text)?;
    LOG.get()
        .and_then(|log| log.filter.reload(filter).ok())
        .ok_or(LogError::Absent)
}

/// Waits until all queued lines are written. Called before the process exits.
pub(crate) fn flush() {
    if let Some(log) = LOG.get() {
        log.output.flush();
    }
}

/// Suppresses the `debug` and `trace` events of dependencies regardless of the filter, because they contain packets and gossiped
/// values.
fn is_allowed(event: &Metadata<'_>) -> bool {
    is_own(event) || *event.level() <= Level::INFO
}

fn parse(text: &str) -> Result<EnvFilter, LogError> {
    let refused = |reason: String| LogError::Filter {
        found: text.to_owned(),
        reason,
    };
    // The library treats a mistyped level as a module name, which would silence the whole log.
    let lacks_level = |part: &&str| part.is_empty() || (!part.contains('=') && part.parse::<LevelFilter>().is_err());
    if let Some(word) = text.split(',').find(lacks_level) {
        return Err(refused(format!("`{word}` is not a log level")));
    }
    // Disable regular expressions for field values, because compiling one can take unbounded time and memory.
    EnvFilter::builder()
        .with_regex(false)
        .parse(text)
        .map_err(|error| refused(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_filter_is_quoted_in_error() {
        for filter in ["peer=loud", "debgu"] {
            let text = init(Some(filter), LogFormat::Text).expect_err("no such level").to_string();
            assert!(text.contains(filter), "{text}");
        }
    }
}
