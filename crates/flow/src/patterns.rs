//! Compiles the name patterns of a job on a blocking thread, because a large pattern would stall the runtime.

use peer_replication::diagnostic::{Diagnostic, ErrorCode};
use peer_replication::scope::selection::Selection;

/// Compiles the patterns once; all clones of `selection` share the result.
///
/// # Errors
/// The first pattern that does not compile.
pub async fn compile_patterns(selection: &Selection) -> Result<(), Diagnostic> {
    let selection = selection.clone();
    let compiled = tokio::task::spawn_blocking(move || selection.compile()).await;
    let faults = compiled.expect("compiling does not panic, and nobody cancels it").err();
    match faults.and_then(|faults| faults.0.into_iter().next()) {
        Some(fault) => Err(Diagnostic {
            code: ErrorCode::Unsuitable,
            ..fault
        }),
        None => Ok(()),
    }
}
