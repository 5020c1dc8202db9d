//! Measures how late the kernel wakes a sleeping thread. Held records cannot be delivered more precisely, so only lateness beyond that is caused by
//! the broker or the client.

use std::{
    ops::Range,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use super::{clock::Clock, numbers::Latencies};

/// The interval gives enough samples for a p99 after some seconds, and costs little CPU.
const TICK: Duration = Duration::from_millis(5);

/// Measures while `running` is set. Only wake-ups within `span` of the clock count.
pub(super) fn measure(
    clock: Clock,
    span: &Range<Duration>,
    running: &AtomicBool,
) -> anyhow::Result<Latencies> {
    let mut late = Latencies::new()?;
    // The schedule of wake-ups is fixed. If the machine stalls, each missed wake-up counts as late, as a record would.
    let mut due = clock.elapsed();
    while running.load(Ordering::Relaxed) {
        due += TICK;
        #[expect(clippy::disallowed_methods, reason = "a thread that only sleeps")]
        thread::sleep(due.saturating_sub(clock.elapsed()));
        if span.contains(&due) {
            let by = clock.elapsed().saturating_sub(due);
            late.record_us(u64::try_from(by.as_micros()).unwrap_or(u64::MAX));
        }
    }
    Ok(late)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_within_its_span_until_it_is_over() {
        let running = AtomicBool::new(true);
        let span = Duration::ZERO..Duration::from_hours(1);
        let nothing = Duration::ZERO..Duration::ZERO;
        let clock = Clock::start();
        let samples = |late: anyhow::Result<Latencies>| late.unwrap().quantiles().latency_samples;
        thread::scope(|scope| {
            let some = scope.spawn(|| samples(measure(clock, &span, &running)));
            let none = scope.spawn(|| samples(measure(clock, &nothing, &running)));
            while clock.elapsed() < TICK * 4 {
                thread::yield_now();
            }
            running.store(false, Ordering::Relaxed);
            assert!(some.join().unwrap() > 0);
            assert_eq!(none.join().unwrap(), 0);
        });
    }
}
