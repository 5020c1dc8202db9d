//! The task of a share partition: it loads the window, stores its changes with one write at a time, and ends locks and waits.

use std::time::Duration;

use common::{Retry, blocking, units::TimestampMs};
use kafka_compat::protocol::error::ResponseError as Kafka;
use tokio::time::{Instant, timeout_at};

use crate::{
    reader::Reader,
    share_partition::SharePartition,
    state::{LetterPosition, LogHistory, Operation, Pages, Progress, Response, Snapshot},
    window::Window,
};

/// The pauses before a call is repeated.
pub(crate) const RETRY: Retry = Retry::doubling(Duration::from_millis(50), Duration::from_secs(1));
/// After this time without a write, the writer checks whether the window is still used, and whether a user has reset it.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct Writer<'a> {
    pub(crate) share: &'a SharePartition,
    /// Returns whether a session fetches from the partition.
    pub(crate) is_used: &'a (dyn Fn() -> bool + Sync),
}

impl Writer<'_> {
    /// Runs until the window is not used any more. Fails if it cannot be loaded, or is fenced.
    pub(crate) async fn run(&self) -> Result<(), Kafka> {
        let share = self.share;
        let (mut snapshot, window) = self.load().await?;
        *share.window.lock() = Some(window);
        share.stored.send_modify(|stored| stored.version = 1);
        let mut check_at = Instant::now() + CHECK_INTERVAL;
        while let Some((changes, deadline, is_busy)) =
            share.with_window(share.config(), |window, rules| {
                (
                    window
                        .uncommitted()
                        .map(|changes| (changes, window.uncommitted_letters())),
                    window.next_deadline(rules),
                    window.has_locks()
                        || window.has_dead_letters()
                        || window.has_lone_records()
                        || window.has_unanswered(),
                )
            })
        {
            if let Some(((version, progress, pages), letters)) = changes {
                if pages.is_empty()
                    && letters.is_empty()
                    && snapshot.progress.as_ref() == Some(&progress)
                {
                    self.check(&snapshot).await?;
                } else {
                    snapshot.number += 1;
                    snapshot.progress = Some(progress);
                    self.write(&snapshot, pages, letters).await?;
                }
                share.with_window(share.config(), |window, _| self.on_commit(window, version));
                share.stored.send_modify(|stored| stored.version = version);
            } else if Instant::now() < check_at {
                let wake_after =
                    Duration::from_millis(deadline.unsigned_abs()).min(check_at - share.created);
                let _woken = timeout_at(share.created + wake_after, share.changed.notified()).await;
                continue;
            } else if share.source().is_some() && (is_busy || (self.is_used)()) {
                self.check(&snapshot).await?;
            } else {
                break;
            }
            check_at = Instant::now() + CHECK_INTERVAL;
        }
        Ok(())
    }

    fn on_commit(&self, window: &mut Window, version: u64) {
        window.on_commit(version);
        let (counts, metrics) = (
            std::mem::take(&mut window.counts),
            self.share.context.metrics.shares(),
        );
        metrics.accepted.inc_by(counts.accepted);
        metrics.failed_tries.inc_by(counts.failed_tries);
        metrics.given_up.inc_by(counts.given_up);
        if counts.without_letters > 0 {
            let mut given_up = self.share.context.given_up.lock();
            given_up.add(
                &self.share.group,
                self.share.key.topic,
                counts.without_letters,
            );
        }
    }

    /// Fences earlier leaders, fits the progress to this log, and commits it. No record is handed out before.
    async fn load(&self) -> Result<(Snapshot, Window), Kafka> {
        let source = self.share.source().ok_or(Kafka::NotLeaderOrFollower)?;
        let began_at = source.began_at();
        source
            .committed(source.in_epoch(began_at))
            .await
            .map_err(|_| Kafka::NotLeaderOrFollower)?;
        // Records that arrive during the load are behind the start of a group that begins at the latest.
        let mut config = self.share.config();
        let mut reader = Reader::new(&source, &config);
        let mut loaded = self
            .call(&Operation::Load(self.share.key, self.share.epoch.0))
            .await?;
        let mut snapshot = loaded
            .states
            .remove(&self.share.key)
            .ok_or(Kafka::UnknownTopicOrPartition)?;
        let history = LogHistory::of(&source);
        let progress = if let Some(mut progress) = snapshot.progress.take() {
            // A user can set an offset behind the end.
            let end = snapshot.history.diverges_at(&history, began_at.0);
            let log = source.offsets();
            // A log forgets the epochs below its start. Parked records there still get dead letters.
            progress.truncate(end.unwrap_or(log.visible_end.0).max(log.log_start.0));
            if config.key_limit == 0 && progress.parked.names_key() {
                progress.parked.problem = None;
            }
            progress
        } else {
            let context = &self.share.context;
            // Another node may have stored the settings of a new group a moment ago. Without them, the group would skip all records.
            if !(context.store.metadata.image().group_configs).contains_key(&*self.share.group) {
                context.host.catch_up().await;
            }
            if self.share.config() != config {
                config = self.share.config();
                reader = Reader::new(&source, &config);
            }
            let registry = &context.store.registry;
            let now = TimestampMs(registry.now().0 - registry.moved_ms());
            Progress::at(blocking::run_in_place(|| {
                reader.first_offset(config.offset_reset, now)
            })?)
        };
        let pages = if progress.parked.first.is_some() {
            self.read_pages().await?
        } else {
            Pages::new()
        };
        let mut window =
            blocking::run_in_place(|| Window::new(progress, pages)).ok_or(Kafka::CorruptMessage)?;
        // The log of a leader that is deposed must not shorten the progress.
        source
            .confirmed(source.request_confirmation())
            .await
            .map_err(|_| Kafka::NotLeaderOrFollower)?;
        self.share.source().ok_or(Kafka::NotLeaderOrFollower)?;
        snapshot.history = history.latest();
        snapshot.number += 1;
        if let Some((version, progress, pages)) = window.uncommitted() {
            snapshot.progress = Some(progress);
            self.write(&snapshot, pages, Vec::new()).await?;
            window.on_commit(version);
        }
        Ok((snapshot, window))
    }

    /// Reads all pages. If they change meanwhile, the next write is fenced.
    async fn read_pages(&self) -> Result<Pages, Kafka> {
        let mut pages = Pages::new();
        while let Some(from) = pages
            .last_key_value()
            .map_or(Some(0), |(last, _)| last.checked_add(1))
        {
            let part = self
                .call(&Operation::ReadPages(self.share.key, from))
                .await?
                .pages;
            if part.is_empty() {
                break;
            }
            pages.extend(part);
        }
        Ok(pages)
    }

    /// Fails if this writer is fenced. The shard never stores a write with the number 0.
    async fn check(&self, snapshot: &Snapshot) -> Result<(), Kafka> {
        let empty = Snapshot {
            writer: snapshot.writer,
            ..Snapshot::default()
        };
        self.write(&empty, Pages::new(), Vec::new()).await
    }

    async fn write(
        &self,
        snapshot: &Snapshot,
        pages: Pages,
        letters: Vec<LetterPosition>,
    ) -> Result<(), Kafka> {
        let (key, snapshot) = (self.share.key, snapshot.clone().into());
        let write = if letters.is_empty() {
            Operation::Write(key, snapshot, pages)
        } else {
            Operation::WriteRedrive(key, snapshot, pages, letters)
        };
        *self.share.writing_since.lock() = Some(Instant::now());
        self.call(&write).await?;
        *self.share.writing_since.lock() = None;
        Ok(())
    }

    /// Repeats a call until the shard has decided, or another node leads the partition.
    async fn call(&self, operation: &Operation) -> Result<Response, Kafka> {
        let mut retry = RETRY;
        loop {
            match self
                .share
                .context
                .store
                .call(&self.share.group, operation)
                .await
            {
                Err(Kafka::CoordinatorLoadInProgress | Kafka::CoordinatorNotAvailable) => {
                    retry.pause().await;
                }
                decided => return decided,
            }
            let is_needed = matches!(
                operation,
                Operation::Write(..) | Operation::WriteRedrive(..)
            ) || (self.is_used)();
            self.share
                .source()
                .filter(|_| is_needed)
                .ok_or(Kafka::NotLeaderOrFollower)?;
        }
    }
}
