//! The clock of a node that has no other node to compare it with. It compares the machine's clock with its own past instead (ADR 39).

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::OnceLock,
};

use common::units::TimestampMs;
use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use scheduler::{Agreement, Clock, SystemClock, TimeBounds};
use serde::{Deserialize, Serialize};
use storage::{checkpoint, disk::RealDisk};
use tracing::warn;

/// The file with the steps of the last day. It exists only after such a step.
const FILE: &str = "clock-steps.json";
/// A step of up to an hour is believed at once. The second allows for the time between the reads of the two clocks.
pub const STEP_MS_MAX: i64 = 3_600_000 + 1_000;
/// The times before and after a larger step are disputed for this long.
const DISPUTE_MS: i64 = 5 * 60_000;
/// A step ahead that has outlasted its dispute does not count for expiry for this long.
const DOUBT_MS: i64 = 86_400_000;

/// The two clocks of the machine at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Reading {
    /// The time in UTC.
    pub wall_ms: i64,
    /// The time since the machine's boot. This clock cannot be set, and it includes suspended time, so a laptop that wakes up sees no step.
    pub boot_ms: i64,
}

impl Reading {
    /// Reads both clocks.
    pub fn now() -> Self {
        let boot = clock_gettime(ClockId::Boottime);
        Self {
            wall_ms: SystemClock.wall().0,
            boot_ms: boot.tv_sec * 1_000 + boot.tv_nsec / 1_000_000,
        }
    }

    /// Returns the time of the boot by the wall clock. Only a step changes it by much.
    pub fn booted_at_ms(self) -> i64 {
        self.wall_ms - self.boot_ms
    }
}

/// A step of the machine's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Step {
    ahead_ms: i64,
    /// The time since the boot at which the step was first seen.
    seen_ms: i64,
}

/// The time that follows from a reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Time {
    believed: TimestampMs,
    bounds: TimeBounds,
    expiry: Option<TimestampMs>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Steps {
    /// See [`Reading::booted_at_ms`]; of the last reading that was believed.
    booted_at_ms: i64,
    /// The step from that reading to the present ones.
    disputed: Option<Step>,
    /// The steps of the last day that have outlasted their disputes.
    recent: Vec<Step>,
}

impl Steps {
    fn new(first: Reading) -> Self {
        Self {
            booted_at_ms: first.booted_at_ms(),
            disputed: None,
            recent: Vec::new(),
        }
    }

    /// Continues the steps of an earlier run of the node, perhaps of an earlier boot. Returns `None` unless the clock shows the day after the last one.
    fn resumed(mut self, now: Reading) -> Option<Self> {
        let disputed_ms = self.disputed.map_or(0, |step| step.ahead_ms);
        let shift_ms =
            (now.booted_at_ms()).checked_sub(self.booted_at_ms.checked_add(disputed_ms)?)?;
        for step in self.recent.iter_mut().chain(&mut self.disputed) {
            step.seen_ms = step.seen_ms.checked_sub(shift_ms)?;
        }
        self.booted_at_ms = now.booted_at_ms() - disputed_ms;
        let last = self.disputed.or(self.recent.last().copied())?;
        // The two clocks are not read at the same moment.
        let is_recent = (-1_000..DOUBT_MS).contains(&now.boot_ms.checked_sub(last.seen_ms)?);
        is_recent.then_some(self)
    }

    fn observe(&mut self, now: Reading) -> Time {
        let new = Step {
            ahead_ms: now.booted_at_ms() - self.booted_at_ms,
            seen_ms: now.boot_ms,
        };
        let same =
            (self.disputed).filter(|known| (known.ahead_ms - new.ahead_ms).abs() <= STEP_MS_MAX);
        self.disputed = (new.ahead_ms.abs() > STEP_MS_MAX).then(|| same.unwrap_or(new));
        let outlasted = (self.disputed).take_if(|step| now.boot_ms - step.seen_ms >= DISPUTE_MS);
        self.recent.extend(outlasted);
        self.recent
            .retain(|step| now.boot_ms - step.seen_ms < DOUBT_MS);
        if self.disputed.is_none() {
            self.booted_at_ms = now.booted_at_ms();
        }
        self.time(now)
    }

    fn time(&self, now: Reading) -> Time {
        let believed = TimestampMs(self.booted_at_ms + now.boot_ms);
        let shown = TimestampMs(now.wall_ms);
        // The slowest of the times that the clock would show without its last steps.
        let doubted = self.recent.iter().rev().scan(0, |sum, step| {
            *sum += step.ahead_ms;
            Some(*sum)
        });
        let expiry = TimestampMs(believed.0 - doubted.fold(0, i64::max));
        Time {
            believed,
            bounds: TimeBounds {
                earliest: believed.min(shown),
                latest: believed.max(shown),
                agreement: self
                    .disputed
                    .map_or(Agreement::Agreed, |_| Agreement::Disputed),
            },
            expiry: self.disputed.is_none().then_some(expiry),
        }
    }
}

/// The clock of the machine, whose large steps count only when they last.
#[derive(Debug)]
pub struct SingleClock {
    steps: Mutex<Steps>,
    file: OnceLock<PathBuf>,
}

impl Default for SingleClock {
    fn default() -> Self {
        Self {
            steps: Mutex::new(Steps::new(Reading::now())),
            file: OnceLock::new(),
        }
    }
}

impl SingleClock {
    /// Lets large steps outlast a restart, by a file in the node's folder. Without a readable file, the clock is believed. Blocks on the disk.
    pub fn keep_steps_in(&self, folder: &Path) {
        let file = self.file.get_or_init(|| folder.join(FILE));
        let stored = fs::read(file).unwrap_or_default();
        let stored = serde_json::from_slice::<Steps>(&stored).ok();
        if let Some(steps) = stored.and_then(|steps| steps.resumed(Reading::now())) {
            *self.steps.lock() = steps;
        }
    }

    fn time_at(&self, now: Reading) -> Time {
        let mut steps = self.steps.lock();
        let disputed = steps.disputed;
        let time = steps.observe(now);
        if steps.disputed != disputed
            && let Some(file) = self.file.get()
            && let Err(error) = save(&steps, file)
        {
            warn!(file = %file.display(), %error, "cannot note a step of the clock; after a restart, the node believes the clock at once");
        }
        time
    }

    fn time(&self) -> Time {
        self.time_at(Reading::now())
    }
}

fn save(steps: &Steps, file: &Path) -> io::Result<()> {
    checkpoint::replace(&RealDisk, file, &serde_json::to_vec(steps)?)
}

impl Clock for SingleClock {
    fn wall(&self) -> TimestampMs {
        self.time().believed
    }

    fn bounds(&self) -> TimeBounds {
        self.time().bounds
    }

    fn expiry_time(&self) -> Option<TimestampMs> {
        self.time().expiry
    }

    fn behind_machine_ms(&self) -> i64 {
        let now = Reading::now();
        now.wall_ms - self.time_at(now).bounds.earliest.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: i64 = 1_800_000_000_000;
    const YEAR_MS: i64 = 365 * DOUBT_MS;

    /// Returns how far the bounds and the time of expiry are ahead of the true time, when the clock is so far ahead.
    fn ahead(steps: &mut Steps, boot_ms: i64, clock_ahead_ms: i64) -> (i64, i64, Option<i64>) {
        let wall_ms = START_MS + boot_ms + clock_ahead_ms;
        let time = steps.observe(Reading { wall_ms, boot_ms });
        let of = |time: TimestampMs| time.0 - START_MS - boot_ms;
        (
            of(time.bounds.earliest),
            of(time.bounds.latest),
            time.expiry.map(of),
        )
    }

    fn started() -> Steps {
        Steps::new(Reading {
            wall_ms: START_MS,
            boot_ms: 0,
        })
    }

    #[test]
    fn a_short_jump_in_either_direction_changes_nothing() {
        let mut steps = started();
        assert_eq!(ahead(&mut steps, 1_000, YEAR_MS), (0, YEAR_MS, None));
        assert_eq!(ahead(&mut steps, DISPUTE_MS, -YEAR_MS), (-YEAR_MS, 0, None));
        assert_eq!(ahead(&mut steps, DISPUTE_MS + 5_000, 0), (0, 0, Some(0)));
    }

    #[test]
    fn a_step_that_lasts_delivers_after_five_minutes_and_deletes_after_a_day() {
        let mut steps = started();
        ahead(&mut steps, 0, YEAR_MS);
        assert_eq!(
            ahead(&mut steps, DISPUTE_MS - 1, YEAR_MS),
            (0, YEAR_MS, None)
        );
        assert_eq!(
            ahead(&mut steps, DISPUTE_MS, YEAR_MS),
            (YEAR_MS, YEAR_MS, Some(0))
        );
        assert_eq!(ahead(&mut steps, DOUBT_MS - 1, YEAR_MS).2, Some(0));
        assert_eq!(ahead(&mut steps, DOUBT_MS, YEAR_MS).2, Some(YEAR_MS));
    }

    #[test]
    fn a_clock_that_is_corrected_within_the_day_has_deleted_nothing() {
        let mut steps = started();
        for (boot_ms, clock_ahead_ms) in [(0, YEAR_MS), (DISPUTE_MS, YEAR_MS), (2 * DISPUTE_MS, 0)]
        {
            assert!(ahead(&mut steps, boot_ms, clock_ahead_ms).2 <= Some(0));
        }
        assert_eq!(ahead(&mut steps, 3 * DISPUTE_MS, 0), (0, 0, Some(0)));
    }

    #[test]
    fn a_reboot_forgets_a_step_only_if_the_clock_is_right_again() {
        let rebooted = |clock_ahead_ms| {
            let mut steps = started();
            ahead(&mut steps, 5_000, YEAR_MS);
            let now = Reading {
                wall_ms: START_MS + clock_ahead_ms + 60_000,
                boot_ms: 100,
            };
            Some(steps.resumed(now)?.observe(now).bounds.earliest.0 - START_MS)
        };
        assert_eq!(rebooted(YEAR_MS), Some(60_000));
        assert_eq!(rebooted(0), None);
    }

    #[test]
    fn a_suspended_machine_and_a_step_of_an_hour_are_believed_at_once() {
        let mut steps = started();
        assert_eq!(ahead(&mut steps, YEAR_MS, 0), (0, 0, Some(0)));
        assert_eq!(
            ahead(&mut steps, YEAR_MS, 3_600_000),
            (3_600_000, 3_600_000, Some(3_600_000))
        );
    }
}
