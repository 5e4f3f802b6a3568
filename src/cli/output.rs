//! Prints a view on stdout, as text or as JSON.

use serde::Serialize;

use crate::commands::ResponseText;
use crate::commands::text::WIDTH_DEFAULT;
use crate::telemetry::terminal;

/// Prints a view with the fields that this version knows.
pub(crate) fn print_view(view: &(impl ResponseText + Serialize), is_json: bool) {
    if is_json {
        terminal::print_line(&serde_json::to_string(view).expect("strings always serialize"));
    } else {
        terminal::print(&view.text(WIDTH_DEFAULT));
    }
}

/// Asks a question on the terminal, and returns whether the answer is yes.
pub(super) fn is_confirmed(question: &str) -> bool {
    terminal::eprint(&format!("{question} [y/N] "));
    let mut line = String::new();
    std::io::stdin().read_line(&mut line).is_ok() && matches!(line.trim(), "y" | "Y" | "yes")
}
