//! A group commit without threads, for simulations and tests: the caller does its work step by step, with a clock of its own. With a simulated
//! disk, equal steps have equal results.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use super::{
    clock::{Clock, ManualClock},
    journal_writer::{JournalWriter, RoundsEnd},
    journaling::{self, JournalOptions, State},
    syncer::{Queue, Syncer},
};
use crate::journal::Journal;

/// A group commit whose work is done by its caller.
pub struct ManualSyncer {
    syncer: Syncer,
    queue: Arc<Queue>,
    journal: ManualJournal,
}

/// The state of the journal.
enum ManualJournal {
    Off,
    /// There is none yet.
    Wanted(JournalOptions),
    On(JournalWriter),
}

impl ManualJournal {
    fn on(queue: &Arc<Queue>, journal: Journal, options: &JournalOptions) -> Self {
        let writer = JournalWriter::new(Arc::clone(queue), journal, options.bytes_max / 2);
        Self::On(writer)
    }
}

impl std::fmt::Debug for ManualSyncer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.syncer.fmt(f)
    }
}

impl ManualSyncer {
    /// Makes a group commit that uses this clock.
    pub fn new(clock: ManualClock, journal: Option<JournalOptions>) -> Self {
        let queue = Arc::new(Queue {
            clock: Clock::Manual(clock),
            ..Queue::default()
        });
        let journal = journal.map_or(ManualJournal::Off, |mut options| {
            if let Some(journal) = options.journal.take() {
                return ManualJournal::on(&queue, journal, &options);
            }
            queue.waiting.lock().journal.state = State::Counted(0);
            ManualJournal::Wanted(options)
        });
        Self {
            syncer: Syncer::without_threads(Arc::clone(&queue)),
            queue,
            journal,
        }
    }

    /// Returns the group commit for [`LogOptions`](crate::log::LogOptions).
    pub fn syncer(&self) -> Syncer {
        self.syncer.clone()
    }

    /// Does the next work that is due for the threads that sync files. Returns false if there is none.
    pub fn sync_files(&self) -> bool {
        let work = self.queue.take_due(&mut self.queue.waiting.lock());
        work.map(|work| work.run(&self.queue)).is_some()
    }

    /// Does the next work that is due for the journal's thread: creates the journal, writes a round, or ends the journal. Returns false if there
    /// is none.
    pub fn write_journal(&mut self) -> bool {
        match std::mem::replace(&mut self.journal, ManualJournal::Off) {
            ManualJournal::Off => false,
            ManualJournal::Wanted(options) => {
                let is_wanted = self.queue.waiting.lock().journal.is_wanted();
                let created = is_wanted.then(|| journaling::create(&self.queue, &options));
                self.journal = match created.flatten() {
                    Some(journal) => ManualJournal::on(&self.queue, journal, &options),
                    None => ManualJournal::Wanted(options),
                };
                is_wanted
            }
            ManualJournal::On(writer) => self.write_round(writer),
        }
    }

    fn write_round(&mut self, mut writer: JournalWriter) -> bool {
        let due = writer.take_due(&mut self.queue.waiting.lock());
        let written = match due {
            Ok(None) => {
                self.journal = ManualJournal::On(writer);
                return false;
            }
            Ok(Some(requests)) => writer.try_round(requests),
            Err(ended) => Err(ended),
        };
        match written {
            Ok(()) => self.journal = ManualJournal::On(writer),
            Err(ended) => {
                // A journal that is closed waits for the logs of its full file.
                while matches!(ended, RoundsEnd::Stopped) && self.sync_files() {}
                writer.end(&ended);
            }
        }
        true
    }

    /// Empties the journal after all logs were closed, as [`Syncer::close_journal`] does.
    pub fn close_journal(&mut self) {
        self.syncer.close_journal();
        self.write_journal();
    }

    /// Returns how long the clock has to move until there is more work; `None` if only an append can make some. Work that is due already has to be
    /// done first.
    pub fn next_in(&self) -> Option<Duration> {
        let waiting = self.queue.waiting.lock();
        let later = waiting.later.iter().map(|(at, _)| *at);
        let next: Option<Instant> = later.chain(waiting.journal.round_at).min();
        next.map(|at| at.saturating_duration_since(self.queue.clock.now()))
    }
}
