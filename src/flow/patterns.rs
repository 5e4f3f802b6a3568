//! Compiles the name patterns of a job on a blocking thread, because a large pattern would stall the runtime.

use crate::core::error_code::ErrorCode;
use crate::core::fault::Fault;
use crate::core::scope::selection::Selection;

/// Compiles the patterns once; all clones of `selection` share the result.
///
/// # Errors
/// The first pattern that does not compile.
pub(crate) async fn compile_patterns(selection: &Selection) -> Result<(), Fault> {
    let selection = selection.clone();
    let compiled = tokio::task::spawn_blocking(move || selection.compile()).await;
    let faults = compiled.expect("compiling does not panic, and nobody cancels it").err();
    match faults.and_then(|faults| faults.0.into_iter().next()) {
        Some(fault) => Err(Fault {
            code: ErrorCode::Unsuitable,
            ..fault
        }),
        None => Ok(()),
    }
}
