//! Writes log lines to stderr without blocking the caller, even if stderr is closed, full or not being read.
//!
//! The subscriber in `telemetry::log` submits each line in one write, and a dedicated thread writes it out. With a stalled reader
//! (`peer start 2>&1 | less`), a closed pipe (`| head`) or a full disk, log lines are lost but the peer keeps running.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

use tracing_subscriber::fmt::MakeWriter;

use crate::telemetry::log_format::LogFormat;

/// Maximum number of lines queued for a slow reader (about 2 MB). Further lines are counted and dropped. Estimated to cover one
/// busy second.
const LINES_MAX: usize = 10_000;
/// How long the process waits at exit for the remaining lines to be written.
const FLUSH_MAX: Duration = Duration::from_secs(1);

enum Message {
    Line(String),
    /// Acknowledged once all earlier lines have been written or dropped.
    Flush(SyncSender<()>),
}

/// The writer for the log subscriber. It never fails and never blocks.
#[derive(Clone)]
pub(crate) struct LogOutput {
    messages: SyncSender<Message>,
    lost: Arc<AtomicU64>,
}

impl LogOutput {
    /// Starts the thread that writes to `to`.
    ///
    /// # Errors
    /// The thread could not be spawned.
    pub(crate) fn start(to: impl Write + Send + 'static, format: LogFormat) -> io::Result<Self> {
        let (messages, queue) = sync_channel(LINES_MAX);
        let lost = Arc::new(AtomicU64::new(0));
        let counted = Arc::clone(&lost);
        thread::Builder::new()
            .name("log".to_owned())
            .spawn(move || write_lines(to, format, &queue, &counted))?;
        Ok(Self { messages, lost })
    }

    /// Waits up to a second until all queued lines are written.
    pub(crate) fn flush(&self) {
        let (done, is_done) = sync_channel(1);
        // A full queue means that stderr is not being read, so waiting is pointless.
        if self.messages.try_send(Message::Flush(done)).is_ok() {
            let _ = is_done.recv_timeout(FLUSH_MAX);
        }
    }
}

fn write_lines(mut to: impl Write, format: LogFormat, queue: &Receiver<Message>, lost: &AtomicU64) {
    while let Ok(message) = queue.recv() {
        match message {
            Message::Line(line) => {
                let missing = lost.swap(0, Ordering::Relaxed);
                // Escape embedded line feeds. They come from external input, and could forge a log line.
                let line = format.normalize(line.trim_end_matches('\n')).replace('\n', "\\n") + "\n";
                let is_written = (missing == 0 || to.write_all(format.gap(missing).as_bytes()).is_ok())
                    && to.write_all(line.as_bytes()).is_ok();
                if !is_written {
                    lost.fetch_add(missing + 1, Ordering::Relaxed);
                }
            }
            Message::Flush(done) => {
                let _ = to.flush();
                let _ = done.try_send(());
            }
        }
    }
}

impl Write for LogOutput {
    /// Queues one complete line. The subscriber always writes a line in a single call.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let whole = String::from_utf8_lossy(line).into_owned();
        if self.messages.try_send(Message::Line(whole)).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for LogOutput {
    type Writer = Self;

    fn make_writer(&'a self) -> Self {
        self.clone()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    /// A writer that simulates a full disk for its first few writes.
    struct Full {
        refused: usize,
        written: Arc<Mutex<String>>,
    }

    impl Write for Full {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            if self.refused > 0 {
                self.refused -= 1;
                return Err(io::ErrorKind::StorageFull.into());
            }
            self.written
                .lock()
                .expect("no panic")
                .push_str(&String::from_utf8_lossy(bytes));
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn write_failures_are_counted_and_logging_continues() {
        let written = Arc::new(Mutex::new(String::new()));
        let mut output = LogOutput::start(
            Full {
                refused: 3,
                written: Arc::clone(&written),
            },
            LogFormat::Text,
        )
        .expect("a thread");
        for line in ["one\n", "two\n", "three\n", "four\nfive\n"] {
            output.write_all(line.as_bytes()).expect("never fails");
        }
        output.flush();
        let text = written.lock().expect("no panic").clone();
        assert_eq!(
            text,
            "3 log lines are missing here because they could not be written\nfour\\nfive\n"
        );
    }
}
