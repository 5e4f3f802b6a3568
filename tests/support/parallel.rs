//! Runs the independent cases of one test side by side, because a case mostly waits for its peers.

use std::sync::Mutex;

const THREADS: usize = 3;

/// Returns the results in no particular order. If a case panics, so does this function, after all threads have ended.
pub fn in_parallel<C, R: Send>(cases: impl IntoIterator<Item = C, IntoIter: Send>, run: impl Fn(C) -> R + Sync) -> Vec<R> {
    let queue = Mutex::new(cases.into_iter());
    let next = || queue.lock().unwrap().next();
    let work = || std::iter::from_fn(next).map(&run).collect::<Vec<R>>();
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..THREADS).map(|_| scope.spawn(work)).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    })
}
