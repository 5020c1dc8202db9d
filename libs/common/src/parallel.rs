//! Handles many partitions or files in parallel. Their work mostly waits for the disk, and parallel syncs share their commits.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

/// Calls `work` for each item on up to `threads` threads; returns when all calls are done.
pub fn for_each_parallel<T: Sync>(threads: usize, items: &[T], work: impl Fn(&T) + Sync) {
    let next = AtomicUsize::new(0);
    let work_on = || {
        while let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed)) {
            work(item);
        }
    };
    thread::scope(|scope| {
        for _ in 1..threads.min(items.len()) {
            scope.spawn(work_on);
        }
        work_on();
    });
}

#[cfg(test)]
mod tests {
    use std::sync::{Barrier, atomic::AtomicU32};

    use super::*;

    /// Each call waits until four calls run.
    #[test]
    fn all_items_are_handled_four_at_a_time() {
        let (barrier, done) = (Barrier::new(4), AtomicU32::new(0));
        let items: Vec<u32> = (0..12).collect();
        for_each_parallel(4, &items, |item| {
            barrier.wait();
            done.fetch_add(*item, Ordering::Relaxed);
        });
        assert_eq!(done.into_inner(), 66);
        for_each_parallel(4, &[], |_: &u32| unreachable!("there is nothing"));
    }
}
