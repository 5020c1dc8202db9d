//! Sleeps until a wall-clock time, or until the clock is set.

use std::{io, os::fd::OwnedFd, pin::pin, time::Duration};

use common::units::TimestampMs;
use rustix::{
    io::Errno,
    time::{
        Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
        timerfd_settime,
    },
};
use scheduler::Clock;
use tokio::io::unix::AsyncFd;
use tracing::warn;

/// A `timerfd` on the real-time clock, with the runtime's timer as a fallback.
///
/// The `timerfd` is precise, and `TFD_TIMER_CANCEL_ON_SET` ends the sleep when the clock is set (`timerfd_create(2)`). Some kernels lack that
/// flag (gVisor), and a `timerfd` does not follow a clock that only this process sees (`libfaketime`). The runtime's timer works everywhere.
#[derive(Debug)]
pub struct WallTimer(Option<AsyncFd<OwnedFd>>);

impl WallTimer {
    /// Makes a disarmed timer. Must be called inside the tokio runtime.
    pub fn disarmed() -> Self {
        Self(create().inspect_err(warn_of_fallback).ok())
    }

    /// Returns when `clock` shows `at` or a little later, or when the machine's clock was set: the caller must read the clock again.
    pub async fn sleep_until(&mut self, at: TimestampMs, clock: &dyn Clock) {
        let left_ms =
            at.0.saturating_sub(clock.earliest().0)
                .max(0)
                .unsigned_abs();
        let at = TimestampMs(at.0.saturating_add(clock.behind_machine_ms()));
        let mut sleep = pin!(tokio::time::sleep(Duration::from_millis(left_ms)));
        if let Some(fd) = &self.0 {
            let result = tokio::select! {
                result = wait(fd, at) => result,
                () = &mut sleep => Ok(()),
            };
            let Err(error) = result else {
                return;
            };
            warn_of_fallback(&error);
            self.0 = None;
        }
        sleep.await;
    }
}

fn warn_of_fallback(error: &io::Error) {
    warn!(
        %error,
        "this kernel has no timer that notices clock steps: held records follow a step within a second"
    );
}

fn create() -> io::Result<AsyncFd<OwnedFd>> {
    let fd = timerfd_create(
        TimerfdClockId::Realtime,
        TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC,
    )?;
    register(fd)
}

fn register(fd: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    #[expect(
        deprecated,
        reason = "its successor is unsafe; an OwnedFd keeps the promise that one asks for"
    )]
    AsyncFd::new(fd)
}

/// Arms the timer and waits for it.
async fn wait(timer: &AsyncFd<OwnedFd>, at: TimestampMs) -> io::Result<()> {
    let expiry = Timespec {
        tv_sec: at.0.div_euclid(1_000),
        // An all-zero value would disarm the timer.
        tv_nsec: (at.0.rem_euclid(1_000) * 1_000_000).max(1),
    };
    let once = Itimerspec {
        it_interval: Timespec {
            tv_sec: 0,
            tv_nsec: 0,
        },
        it_value: expiry,
    };
    let flags = TimerfdTimerFlags::ABSTIME | TimerfdTimerFlags::CANCEL_ON_SET;
    match timerfd_settime(timer.get_ref(), flags, &once) {
        Ok(_) => {}
        // The clock was set since the last sleep, which ended for another reason.
        Err(Errno::CANCELED) => return Ok(()),
        Err(error) => return Err(error.into()),
    }
    loop {
        let mut ready = timer.readable().await?;
        let read = ready.try_io(|fd| {
            let mut expirations = [0; 8];
            Ok(rustix::io::read(fd.get_ref(), &mut expirations)?)
        });
        match read {
            Ok(Ok(_)) => {
                // The timer expires once. The next wait need not try a read first.
                ready.clear_ready();
                return Ok(());
            }
            Ok(Err(e)) if e.raw_os_error() == Some(Errno::CANCELED.raw_os_error()) => {
                return Ok(());
            }
            Ok(Err(e)) => return Err(e),
            Err(_would_block) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use rustix::event::{EventfdFlags, eventfd};
    use scheduler::SystemClock;

    use super::*;

    #[tokio::test]
    async fn the_timer_ends_even_if_the_kernel_refuses_it() {
        // timerfd_settime(2) refuses any other file with EINVAL.
        let other = register(eventfd(0, EventfdFlags::NONBLOCK).unwrap()).unwrap();
        for mut timer in [
            WallTimer::disarmed(),
            WallTimer(Some(other)),
            WallTimer(None),
        ] {
            let at = TimestampMs(SystemClock.wall().0 + 20);
            timer.sleep_until(at, &SystemClock).await;
            assert!(SystemClock.wall() >= at);
        }
    }
}
