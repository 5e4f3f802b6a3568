//! Bounds the processor time and memory that requests spend on job files and their patterns (P7).

use peer_cluster::access::{Caller, Role};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

/// Maximum number of job files of viewers in memory; a file's compiled patterns can take over 100 MB.
const VIEWER_FILES_MAX: usize = 2;

static VIEWER_FILES: Semaphore = Semaphore::const_new(VIEWER_FILES_MAX);
/// There are more threads than viewers can occupy, so that they cannot keep operators waiting.
static THREADS: Semaphore = Semaphore::const_new(2 * VIEWER_FILES_MAX);

/// Waits until the caller may have a job file parsed. Keep the result as long as the parsed job.
pub(crate) async fn admit_job_file(caller: &Caller) -> Option<SemaphorePermit<'static>> {
    if caller.has_role(Role::Operator) {
        return None;
    }
    VIEWER_FILES.acquire().await.ok()
}

/// Runs `work` on one of a few blocking threads. If this future is dropped, because the request timed out or its client
/// disconnected, `work` is not started or its token is cancelled. Its result is then discarded, so it may be incomplete.
pub(crate) async fn run<T: Send + 'static>(work: impl FnOnce(&CancellationToken) -> T + Send + 'static) -> T {
    let thread = THREADS.acquire().await;
    let cancel = CancellationToken::new();
    let _cancel_on_drop = cancel.clone().drop_guard();
    let done = spawn_blocking(move || {
        let _thread = thread;
        work(&cancel)
    });
    done.await.expect("the work does not panic")
}

#[cfg(test)]
mod tests {
    use tokio::runtime::Handle;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn work_ends_with_its_request() {
        let (started, has_started) = oneshot::channel();
        let (ended, has_ended) = oneshot::channel();
        let request = tokio::spawn(run(move |cancel| {
            started.send(()).expect("the test waits");
            Handle::current().block_on(cancel.cancelled());
            ended.send(()).expect("the test waits");
        }));
        has_started.await.expect("the work starts");
        request.abort();
        has_ended.await.expect("the work ends");
    }
}
