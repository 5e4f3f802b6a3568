//! Sets up the log on stderr, and changes its filter while the peer runs.
//!
//! Started once by the node. A filter has the form of `tracing-subscriber`: `info`, or `peer=debug,quinn=warn`.

use std::io::IsTerminal;
use std::sync::OnceLock;

use thiserror::Error;
use tracing::{Level, Metadata};
use tracing_subscriber::filter::{LevelFilter, filter_fn};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Registry, fmt, reload};

use crate::telemetry::log_format::LogFormat;
use crate::telemetry::log_output::LogOutput;

/// What is logged when nothing is said: our own states, and only the troubles of the crates below.
pub(crate) const FILTER_DEFAULT: &str = "warn,peer=info";

static LOG: OnceLock<Log> = OnceLock::new();

struct Log {
    output: LogOutput,
    filter: reload::Handle<EnvFilter, Registry>,
}

/// The log is as it was; the caller tells the operator.
#[derive(Debug, Error)]
pub(crate) enum LogError {
    #[error("`{found}` is not a filter such as `info` or `peer=debug,quinn=warn`: {reason}")]
    Filter { found: String, reason: String },
    /// The system gives no thread that writes it.
    #[error("the log has no thread of its own")]
    Thread(#[from] std::io::Error),
    #[error("a log is set up already in this process")]
    Twice,
    #[error("this process has no log")]
    Absent,
}

/// Starts logging to stderr.
///
/// # Errors
/// The filter does not parse, or a log is there already.
pub(crate) fn init(filter: Option<&str>, format: LogFormat) -> Result<(), LogError> {
    let (levels, filter) = reload::Layer::new(parse(filter.filter(|text| !text.is_empty()).unwrap_or(FILTER_DEFAULT))?);
    let output = LogOutput::start(std::io::stderr(), format)?;
    let filtered = Registry::default().with(levels).with(filter_fn(is_allowed));
    let lines = fmt::layer()
        .with_writer(output.clone())
        // It would tell of them on stderr, and panic where that is closed.
        .log_internal_errors(false)
        .with_target(false);
    let done = match format {
        LogFormat::Text => filtered.with(lines.with_ansi(std::io::stderr().is_terminal())).try_init(),
        LogFormat::Json => filtered.with(lines.json().flatten_event(true)).try_init(),
    };
    done.map_err(|_| LogError::Twice)?;
    LOG.get_or_init(|| Log { output, filter });
    Ok(())
}

/// Returns the filter that is in force.
///
/// # Errors
/// There is no log.
pub(crate) fn filter() -> Result<String, LogError> {
    LOG.get()
        .and_then(|log| log.filter.with_current(ToString::to_string).ok())
        .ok_or(LogError::Absent)
}

/// Replaces the filter.
///
/// # Errors
/// It does not parse, or there is no log.
pub(crate) fn set_filter(text: &str) -> Result<(), LogError> {
    let filter = parse(text)?;
    LOG.get()
        .and_then(|log| log.filter.reload(filter).ok())
        .ok_or(LogError::Absent)
}

/// Waits until the lines so far are written; called before the process ends.
pub(crate) fn flush() {
    if let Some(log) = LOG.get() {
        log.output.flush();
    }
}

/// Below `info` libraries print packets and gossiped values, so no filter turns that on.
fn is_allowed(event: &Metadata<'_>) -> bool {
    *event.level() <= Level::INFO || event.target().starts_with("peer::")
}

fn parse(text: &str) -> Result<EnvFilter, LogError> {
    let refused = |reason: String| LogError::Filter {
        found: text.to_owned(),
        reason,
    };
    // The library takes a mistyped level for the name of a module, which would turn the whole log off.
    let lacks_level = |part: &&str| part.is_empty() || (!part.contains('=') && part.parse::<LevelFilter>().is_err());
    if let Some(word) = text.split(',').find(lacks_level) {
        return Err(refused(format!("`{word}` is no level")));
    }
    // A pattern for the value of a field can take any time and memory to compile.
    EnvFilter::builder()
        .with_regex(false)
        .parse(text)
        .map_err(|error| refused(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_word_is_refused_with_what_it_was() {
        for filter in ["peer=loud", "debgu"] {
            let text = init(Some(filter), LogFormat::Text).expect_err("no such level").to_string();
            assert!(text.contains(filter), "{text}");
        }
    }
}
