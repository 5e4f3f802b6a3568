//! Lines of the log on their way to stderr, which may be closed, full or not read.
//!
//! Fed by the subscriber of `telemetry::log`, one write for each line. A thread of its own does the writing, so that a reader who stops
//! reading (`peer start 2>&1 | less`) or has gone (`| head`) and a full disk cost lines of the log and nothing else.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

use tracing_subscriber::fmt::MakeWriter;

use crate::telemetry::log_format::LogFormat;

/// Lines that may wait for a slow reader; more are counted and dropped. Trades memory (about 2 MB) for lines of a busy second; a guess.
const LINES_MAX: usize = 10_000;
/// How long the end of the process waits for the last lines.
const FLUSH_MAX: Duration = Duration::from_secs(1);

enum Message {
    Line(String),
    /// Answered when every line before it was written or given up.
    Flush(SyncSender<()>),
}

/// Where the subscriber writes; never fails and never waits.
#[derive(Clone)]
pub(crate) struct LogOutput {
    messages: SyncSender<Message>,
    lost: Arc<AtomicU64>,
}

impl LogOutput {
    /// Starts the thread that writes to `to`.
    ///
    /// # Errors
    /// The system gives no thread.
    pub(crate) fn start(to: impl Write + Send + 'static, format: LogFormat) -> io::Result<Self> {
        let (messages, queue) = sync_channel(LINES_MAX);
        let lost = Arc::new(AtomicU64::new(0));
        let counted = Arc::clone(&lost);
        thread::Builder::new()
            .name("log".to_owned())
            .spawn(move || write_lines(to, format, &queue, &counted))?;
        Ok(Self { messages, lost })
    }

    /// Waits until the lines so far are written, for a second at most.
    pub(crate) fn flush(&self) {
        let (done, is_done) = sync_channel(1);
        // A full queue means that nobody reads: there is nothing to wait for.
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
                // A line feed inside of a line came from outside, and would begin a line that nobody wrote.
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
    /// Takes a whole line: the subscriber hands each one over in one piece.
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

    /// A disk that is full for the first writes.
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
    fn lines_that_could_not_be_written_are_counted_and_the_log_goes_on() {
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
            "3 lines of the log are missing here: they could not be written\nfour\\nfive\n"
        );
    }
}
