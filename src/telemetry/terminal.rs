//! Terminal output other than the log: data goes to stdout, and messages for the user go to stderr.
//!
//! If stdout is closed (`peer status orders | head`), the command exits silently, like other Unix tools. If stderr cannot be
//! written, the message is dropped and the command continues. The rest of the crate prints through this module, because
//! `println!` and `eprintln!` panic on a closed pipe or a full disk.

use std::io::{self, ErrorKind, IsTerminal, Write};
use std::process;

use peer_schema::printable::printable;

const EXIT_FAILED: i32 = 1;
/// The exit status that a shell reports for a process killed by a broken pipe: 128 + SIGPIPE.
const EXIT_PIPE: i32 = 141;

/// Prints text to stdout, without control characters that could affect the terminal.
pub(crate) fn print(text: &str) {
    let mut stdout = io::stdout().lock();
    if let Err(error) = stdout.write_all(printable(text).as_bytes()).and_then(|()| stdout.flush()) {
        if error.kind() == ErrorKind::BrokenPipe {
            process::exit(EXIT_PIPE);
        }
        eprint(&format!("cannot write to standard output: {error}\n"));
        process::exit(EXIT_FAILED);
    }
}

pub(crate) fn print_line(text: &str) {
    print(&format!("{text}\n"));
}

/// A block of text on the terminal that is redrawn in place.
pub(crate) struct LiveScreen {
    /// Number of lines in the previously drawn text.
    lines: usize,
}

impl LiveScreen {
    /// Creates a live screen below the existing output. Returns `None` if stdout is not a terminal.
    pub(crate) fn stdout() -> Option<Self> {
        io::stdout().is_terminal().then_some(Self { lines: 0 })
    }

    /// Replaces the previously drawn text. The lines must fit the terminal without wrapping.
    pub(crate) fn show(&mut self, text: &str) {
        let text = printable(text);
        // Move the cursor up to the first line of the previous text, and erase from there to the end of the screen.
        let up = if self.lines > 0 {
            format!("\x1b[{}A", self.lines)
        } else {
            String::new()
        };
        self.lines = text.lines().count();
        let mut stdout = io::stdout().lock();
        // If the write fails, the terminal is gone and no user is watching, so exit.
        let drawn = write!(stdout, "{up}\r\x1b[J{text}").and_then(|()| stdout.flush());
        if drawn.is_err() {
            process::exit(EXIT_PIPE);
        }
    }
}

/// Writes text to stderr, and ignores write errors.
pub(crate) fn eprint(text: &str) {
    let mut stderr = io::stderr().lock();
    let _ = stderr.write_all(printable(text).as_bytes()).and_then(|()| stderr.flush());
}

pub(crate) fn eprint_line(text: &str) {
    eprint(&format!("{text}\n"));
}
