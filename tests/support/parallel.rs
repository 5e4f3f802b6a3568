//! Runs the independent cases of one test side by side, because a case mostly waits for its peers.

use std::sync::Mutex;

/// The usual number of workers.
pub const WORKERS: u64 = 3;

/// Returns the results in no particular order. If a case panics, so does this function, after all threads have ended.
pub fn in_parallel<C, R: Send>(cases: impl IntoIterator<Item = C, IntoIter: Send>, run: impl Fn(C) -> R + Sync) -> Vec<R> {
    on_workers(WORKERS, |_| (), cases, |(), case| run(case))
}

/// Like `in_parallel`, but each of `count` workers keeps a state, which `start` makes from its number before its first case.
pub fn on_workers<S, C, R: Send>(
    count: u64,
    start: impl Fn(u64) -> S + Sync,
    cases: impl IntoIterator<Item = C, IntoIter: Send>,
    run: impl Fn(&mut S, C) -> R + Sync,
) -> Vec<R> {
    let queue = Mutex::new(cases.into_iter());
    let next = || queue.lock().unwrap().next();
    let work = |number| {
        let mut state = None;
        let results = std::iter::from_fn(next).map(|case| run(state.get_or_insert_with(|| start(number)), case));
        results.collect::<Vec<R>>()
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..count).map(|number| scope.spawn(move || work(number))).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    })
}
