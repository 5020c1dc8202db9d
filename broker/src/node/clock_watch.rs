//! Logs steps of the machine's clock, because held records are delivered by wall time.

use std::time::Duration;

use cluster::single_clock::{Reading, STEP_MS_MAX};
use tokio_util::sync::CancellationToken;
use tracing::warn;

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A smaller difference within a second is no step: time services adjust the clock's speed.
const STEP_MS: i64 = 500;
/// The two clocks are read one after the other. If that takes longer, they are not compared.
const READ_MS_MAX: i64 = 50;

/// Runs until the node stops.
pub(super) async fn run(stopped: CancellationToken) {
    let mut difference = ClockDifference::default();
    loop {
        let now = Reading::now();
        if Reading::now().boot_ms - now.boot_ms <= READ_MS_MAX
            && let Some(step_ms) = difference.step(now.wall_ms, now.boot_ms)
        {
            report(step_ms);
        }
        tokio::select! {
            () = stopped.cancelled() => return,
            () = tokio::time::sleep(LOOK_EVERY) => {}
        }
    }
}

fn report(step_ms: i64) {
    if step_ms.abs() > STEP_MS_MAX {
        warn!(
            step_ms,
            "the clock was set by over an hour: the node believes the new time only if other nodes confirm it, or if it is the only node and the time lasts for five minutes"
        );
    } else if step_ms > 0 {
        warn!(
            step_ms,
            "the clock was set forward: held records that are due now are delivered"
        );
    } else {
        warn!(
            step_ms,
            "the clock was set back: held records wait until it reaches their times"
        );
    }
}

/// The last difference between wall time and the time since the machine's boot.
#[derive(Debug, Default)]
struct ClockDifference(Option<i64>);

impl ClockDifference {
    /// Returns by how much the clock was set since the last call; `None` if it was not.
    fn step(&mut self, wall_ms: i64, boot_ms: i64) -> Option<i64> {
        let difference = wall_ms - boot_ms;
        let step = difference - self.0.replace(difference)?;
        (step.abs() >= STEP_MS).then_some(step)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_is_distinguished_from_passing_time() {
        let mut difference = ClockDifference::default();
        let looks = [
            (1_000_000, 10, None),
            (1_001_000, 1_010, None),
            // Slowed down, suspended for a day, set forward, set back.
            (1_001_920, 2_010, None),
            (87_401_920, 86_402_010, None),
            (91_002_920, 86_403_010, Some(3_600_000)),
            (87_403_920, 86_404_010, Some(-3_600_000)),
            (87_404_920, 86_405_010, None),
        ];
        for (wall, boot, step) in looks {
            assert_eq!(difference.step(wall, boot), step, "{wall}");
        }
    }
}
