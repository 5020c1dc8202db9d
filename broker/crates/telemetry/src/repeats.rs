//! Keeps one statement from filling the log: with thousands of partitions, an error in a loop, or a client that misbehaves.
//!
//! A statement writes at most [`LINES_MAX`] lines in a second, and no warning or error that has just occurred. Lines that are left out are
//! counted. The count follows, with the last of them, when the statement is quiet, or after a minute. The audit log has limits of its own, and
//! the debug level has none.

use std::{
    collections::HashMap,
    fmt::{Debug, Write},
    hash::{BuildHasher, RandomState},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::{Event, Level, Subscriber, callsite::Identifier, error, field::Field, info, warn};
use tracing_subscriber::{Layer, layer::Context};

/// The logger of the audit log. Its level changes only if it is named.
pub const AUDIT: &str = "audit";

const LINES_MAX: u32 = 20;
const WINDOW: Duration = Duration::from_secs(1);
/// A line that occurs again within this time is a repetition. A statement without a line for this time is quiet.
const QUIET_AFTER: Duration = Duration::from_secs(2);
const REPORT_EVERY: Duration = Duration::from_mins(1);
/// The most lines of a statement whose repetitions are recognized.
const REMEMBERED_MAX: usize = 1_000;
/// The most items that [`first_few`] names.
const NAMED_MAX: usize = 10;

/// Returns the first items of a list for a log line: "a, b, …".
pub fn first_few(items: impl IntoIterator<Item = String>) -> String {
    let mut named: Vec<_> = items.into_iter().take(NAMED_MAX + 1).collect();
    if let Some(more) = named.get_mut(NAMED_MAX) {
        "…".clone_into(more);
    }
    named.join(", ")
}

/// The lines of a statement that were left out since the last report.
#[derive(Debug, PartialEq, Eq)]
struct LeftOut {
    level: Level,
    count: u64,
    last_line: String,
    first_at: Instant,
    last_at: Instant,
}

/// The recent lines of a statement.
#[derive(Debug, Default)]
struct Statement {
    /// When the current second began, and the lines that were written in it.
    window: Option<(Instant, u32)>,
    hasher: RandomState,
    /// When each warning or error that was written has last occurred, by its hash.
    occurred: HashMap<u64, Instant>,
    left_out: Option<LeftOut>,
}

impl Statement {
    /// Returns whether a line is written. If not, it is counted.
    fn admit(&mut self, level: Level, line: String, now: Instant) -> bool {
        if self.window.is_some_and(|(since, _)| now >= since + WINDOW) {
            self.window = None;
            self.occurred.retain(|_, at| now < *at + QUIET_AFTER);
        }
        let (_, lines) = self.window.get_or_insert((now, 0));
        let hash = self.hasher.hash_one(&line);
        if let Some(at) = self.occurred.get_mut(&hash) {
            *at = now;
        } else if *lines < LINES_MAX {
            *lines += 1;
            if level <= Level::WARN && self.occurred.len() < REMEMBERED_MAX {
                self.occurred.insert(hash, now);
            }
            return true;
        }
        let earlier = self.left_out.take();
        let (count, first_at) = earlier.map_or((0, now), |left| (left.count, left.first_at));
        self.left_out = Some(LeftOut {
            level,
            count: count + 1,
            last_line: line,
            first_at,
            last_at: now,
        });
        false
    }

    /// Takes the count if it is time to report it.
    fn take_due(&mut self, now: Instant) -> Option<LeftOut> {
        self.left_out.take_if(|left| {
            now >= left.last_at + QUIET_AFTER || now >= left.first_at + REPORT_EVERY
        })
    }
}

#[derive(Debug, Default)]
struct State {
    statements: HashMap<Identifier, Statement>,
    /// Whether a thread waits to report counts. An idle node has none.
    has_reporter: bool,
}

/// The layer that leaves lines out. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct Repeats(Arc<Mutex<State>>);

impl Repeats {
    /// Reports the counts that are due at `now`. Returns whether others are left.
    fn report(&self, now: Instant) -> bool {
        let mut state = self.0.lock();
        let statements = state.statements.values_mut();
        let due: Vec<_> = statements.filter_map(|one| one.take_due(now)).collect();
        let has_more = state.statements.values().any(|one| one.left_out.is_some());
        state.has_reporter = has_more;
        drop(state);
        for left in due {
            const MESSAGE: &str = "similar lines were left out";
            let (count, last) = (left.count, left.last_line);
            match left.level {
                Level::ERROR => error!(count, %last, "{MESSAGE}"),
                Level::WARN => warn!(count, %last, "{MESSAGE}"),
                _ => info!(count, %last, "{MESSAGE}"),
            }
        }
        has_more
    }

    /// Reports all counts, before the process ends.
    pub(super) fn flush(&self) {
        self.report(Instant::now() + REPORT_EVERY);
    }

    #[expect(clippy::disallowed_methods, reason = "the thread has no other work")]
    fn start_reporter(&self) -> std::io::Result<()> {
        let repeats = self.clone();
        let thread = std::thread::Builder::new().name("log-counts".into());
        thread.spawn(move || {
            while repeats.report(Instant::now()) {
                std::thread::sleep(WINDOW);
            }
        })?;
        Ok(())
    }
}

impl<S: Subscriber> Layer<S> for Repeats {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let statement = event.metadata();
        let level = *statement.level();
        if level > Level::INFO || [AUDIT, module_path!()].contains(&statement.target()) {
            return true;
        }
        let mut line = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            // Only a broken `Debug` fails.
            let _ = match field.name() {
                "message" => write!(line, "{value:?}"),
                name => write!(line, " {name}={value:?}"),
            };
        });
        let mut state = self.0.lock();
        let recent = state.statements.entry(statement.callsite()).or_default();
        let is_written = recent.admit(level, line, Instant::now());
        if !is_written && !state.has_reporter {
            state.has_reporter = self.start_reporter().is_ok();
        }
        is_written
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;
    use crate::recent_lines::RecentLines;

    #[test]
    fn an_error_in_a_loop_is_written_once_and_counted_each_minute() {
        let (mut statement, start) = (Statement::default(), Instant::now());
        let (mut written, mut counts) = (0, Vec::new());
        for tick in 0..1_500 {
            let now = start + Duration::from_millis(100) * tick;
            counts.extend(statement.take_due(now).map(|left| left.count));
            written += u32::from(statement.admit(Level::ERROR, "no space".into(), now));
        }
        let later = start + Duration::from_secs(150) + QUIET_AFTER;
        counts.extend(statement.take_due(later).map(|left| left.count));
        assert_eq!((written, counts), (1, vec![600, 600, 299]));
        assert!(statement.admit(Level::ERROR, "no space".into(), later));
    }

    #[test]
    fn an_event_that_occurs_twice_is_written_twice() {
        let (mut statement, now) = (Statement::default(), Instant::now());
        assert!((0..2).all(|_| statement.admit(Level::INFO, "joined".into(), now)));
    }

    #[tokio::test(start_paused = true)]
    async fn thousands_of_lines_are_summed_up_but_not_those_of_the_audit_log() {
        let (repeats, lines) = (Repeats::default(), RecentLines::default());
        // The thread would see the time of the machine.
        repeats.0.lock().has_reporter = true;
        let writer = tracing_subscriber::fmt::layer().with_writer(lines.clone());
        let layers = tracing_subscriber::registry().with(repeats.clone());
        tracing::subscriber::with_default(layers.with(writer.with_ansi(false)), || {
            for partition in 0..3_000 {
                info!(target: "storage", partition, "log truncated");
            }
            for _ in 0..30 {
                warn!(target: AUDIT, "denied");
            }
            repeats.flush();
        });
        let text = String::from_utf8(lines.text()).unwrap();
        let count = |part: &str| text.matches(part).count();
        assert_eq!((count("storage: log truncated"), count("denied")), (20, 30));
        let sum = "similar lines were left out count=2980 last=log truncated partition=2999";
        assert_eq!(count(sum), 1, "{text}");
    }

    #[test]
    fn a_long_list_is_cut() {
        let numbers = |count: u32| first_few((0..count).map(|number| number.to_string()));
        assert_eq!(numbers(10), "0, 1, 2, 3, 4, 5, 6, 7, 8, 9");
        assert_eq!(numbers(3_000), "0, 1, 2, 3, 4, 5, 6, 7, 8, 9, …");
    }
}
