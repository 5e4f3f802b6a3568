//! What the program prints beside its log: data on stdout, talk on stderr.
//!
//! A reader of data that went away (`peer status orders | head`) ends the command quietly, as tools do. Talk that nobody can read is dropped,
//! and the command goes on. Everything else in the crate prints through here: `println!` and `eprintln!` panic when the other end is closed
//! or the disk is full.

use std::io::{self, ErrorKind, IsTerminal, Write};
use std::process;

use crate::core::printable::printable;

const EXIT_FAILED: i32 = 1;
/// What a shell reports of a tool whose reader went away: 128 + SIGPIPE.
const EXIT_PIPE: i32 = 141;

/// Prints text; what would act on the terminal is left out.
pub(crate) fn put(text: &str) {
    let mut stdout = io::stdout().lock();
    if let Err(error) = stdout.write_all(printable(text).as_bytes()).and_then(|()| stdout.flush()) {
        if error.kind() == ErrorKind::BrokenPipe {
            process::exit(EXIT_PIPE);
        }
        talk(&format!("stdout cannot be written: {error}\n"));
        process::exit(EXIT_FAILED);
    }
}

pub(crate) fn line(text: &str) {
    put(&format!("{text}\n"));
}

/// A text on the terminal that is drawn anew in its own place.
pub(crate) struct LiveScreen {
    /// Lines that were drawn last.
    lines: usize,
}

impl LiveScreen {
    /// A screen below what was printed so far; `None` if stdout is no terminal.
    pub(crate) fn of_stdout() -> Option<Self> {
        io::stdout().is_terminal().then_some(Self { lines: 0 })
    }

    /// Draws a text in the place of the last one. Its lines must fit the terminal.
    pub(crate) fn show(&mut self, text: &str) {
        let text = printable(text);
        // Up to the first line of the last text, and everything below goes.
        let up = if self.lines > 0 {
            format!("\x1b[{}A", self.lines)
        } else {
            String::new()
        };
        self.lines = text.lines().count();
        let mut stdout = io::stdout().lock();
        // A terminal that is gone takes whoever looks along.
        let drawn = write!(stdout, "{up}\r\x1b[J{text}").and_then(|()| stdout.flush());
        if drawn.is_err() {
            process::exit(EXIT_PIPE);
        }
    }
}

/// Writes something to stderr, if it can be written.
pub(crate) fn talk(text: &str) {
    let mut stderr = io::stderr().lock();
    let _ = stderr.write_all(printable(text).as_bytes()).and_then(|()| stderr.flush());
}

pub(crate) fn talk_line(text: &str) {
    talk(&format!("{text}\n"));
}
