//! The task that makes fired records visible when they are due (ADR 12), for all partitions of the node.
//!
//! It never writes: a write takes as long as the disk stalls, and records of other partitions must not wait for it.

use std::{convert::Infallible, sync::Arc, time::Duration};

use common::units::TimestampMs;
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use replication::takeover::FIRE_AHEAD_MS_MAX;
use scheduler::Clock;
use storage::log::Shown;
use tokio::sync::{Notify, mpsc};

use super::{
    fire_loop::FireHandle,
    fired_ahead::{FiredAhead, FiredFrame},
    lead_time::LeadTime,
    wall_timer::WallTimer,
};

/// How long the loop waits for the lock of a log. An append takes less, unless the disk stalls.
const TIMEOUT: Duration = Duration::from_micros(200);
/// The longest sleep: records are withheld no longer, whatever happens to the wall clock and its timer.
const SLEEP_MAX: Duration = Duration::from_millis(FIRE_AHEAD_MS_MAX.unsigned_abs());

/// The state that fire loops and the show loop share.
#[derive(Debug, Default)]
struct Shared {
    fired: Mutex<FiredAhead>,
    lead_time: Mutex<LeadTime>,
    /// Notified when the next frame is another one.
    next_changed: Notify,
}

/// Passes FIRE frames from the fire loops to the show loop.
#[derive(Clone, Debug)]
pub(super) struct ShowHandle {
    shared: Arc<Shared>,
    /// Nothing is sent. When the last sender is dropped, all fire loops have ended.
    _fire_loop: mpsc::Sender<Infallible>,
}

impl ShowHandle {
    /// Makes a frame visible when its last record is due.
    pub(super) fn show(&self, frame: FiredFrame) {
        if self.shared.fired.lock().push(frame) {
            self.shared.next_changed.notify_one();
        }
    }

    /// Returns how long before their due times records are fired.
    pub(super) fn lead_time(&self) -> MutexGuard<'_, LeadTime> {
        self.shared.lead_time.lock()
    }
}

/// The show loop.
#[derive(Debug)]
pub struct ShowLoop {
    shared: Arc<Shared>,
    fire_loops: mpsc::Receiver<Infallible>,
    fire: FireHandle,
    clock: Arc<dyn Clock>,
}

impl ShowLoop {
    pub(super) fn new(fire: FireHandle, clock: Arc<dyn Clock>) -> (ShowHandle, Self) {
        let (sender, fire_loops) = mpsc::channel(1);
        let show_loop = Self {
            shared: Arc::default(),
            fire_loops,
            fire,
            clock,
        };
        let handle = ShowHandle {
            shared: Arc::clone(&show_loop.shared),
            _fire_loop: sender,
        };
        (handle, show_loop)
    }

    /// Runs until the fire loops have ended and all frames are visible: producers of records behind them wait for their acks.
    pub fn run(mut self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut timer = WallTimer::disarmed();
            let mut have_ended = false;
            loop {
                let next = self.shared.fired.lock().next();
                if next.is_none() && have_ended {
                    return;
                }
                let wake_at = TimestampMs(next.unwrap_or(i64::MAX));
                tokio::select! {
                    biased;
                    () = self.shared.next_changed.notified() => {}
                    _ = self.fire_loops.recv(), if !have_ended => have_ended = true,
                    () = timer.sleep_until(wake_at, &*self.clock), if next.is_some() => {}
                    () = tokio::time::sleep(SLEEP_MAX), if next.is_some() => {}
                }
                self.turn();
            }
        })
    }

    /// Makes frames visible whose records are due. If a frame is not durable yet, its fire loop waits for it.
    pub(crate) fn turn(&mut self) {
        let now = self.clock.earliest();
        let mut busy: Vec<FiredFrame> = Vec::new();
        while let Some(frame) = self.take_due(now) {
            let partition = &frame.partition;
            if busy
                .iter()
                .any(|other| other.partition.key == partition.key)
            {
                busy.push(frame);
                continue;
            }
            match partition.log().show(frame.end.offset, TIMEOUT) {
                Shown::Now => {
                    let is_shared = partition.is_shared(now);
                    self.shared.lead_time.lock().was_on_time(is_shared);
                    frame.count_fired(now);
                }
                Shown::Later => self.fire.was_not_durable(frame),
                Shown::Busy => busy.push(frame),
            }
        }
        let mut fired = self.shared.fired.lock();
        for frame in busy {
            fired.insert(now.0 + 1, frame);
        }
        drop(fired);
        self.shared.lead_time.lock().learn();
    }

    fn take_due(&self, now: TimestampMs) -> Option<FiredFrame> {
        self.shared.fired.lock().take_due(now)
    }
}
