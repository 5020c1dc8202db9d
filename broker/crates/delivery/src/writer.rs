//! The task of a share partition: it loads the window, stores its changes with one write at a time, and ends expired locks.

use std::time::Duration;

use kafka_compat::protocol::error::ResponseError as Kafka;
use settings::share_groups::ShareGroupConfig;
use storage::blocking;
use tokio::time::{Instant, sleep, timeout_at};

use crate::{
    reader::Reader,
    share_partition::SharePartition,
    state::{LogHistory, Operation, Progress, Snapshot, StateStore},
    window::Window,
};

/// The first pause before a call is repeated. Each further one is twice as long.
const RETRY_AFTER: Duration = Duration::from_millis(50);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(1);
/// After this time without a write, the writer checks whether the window is still used, and whether a user has reset it.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct Writer<'a> {
    pub(crate) share: &'a SharePartition,
    pub(crate) store: &'a StateStore,
    /// Returns the current settings of the group.
    pub(crate) config: &'a (dyn Fn() -> ShareGroupConfig + Sync),
    /// Returns whether a session fetches from the partition.
    pub(crate) is_used: &'a (dyn Fn() -> bool + Sync),
}

impl Writer<'_> {
    /// Runs until the window is not used any more. Fails if it cannot be loaded, or is fenced.
    pub(crate) async fn run(&self) -> Result<(), Kafka> {
        let share = self.share;
        let mut snapshot = self.load().await?;
        *share.window.lock() = snapshot.progress.clone().map(Window::new);
        share.stored.send_modify(|_| {});
        let mut check_at = Instant::now() + CHECK_INTERVAL;
        while let Some((changes, expiry)) = share.with_window((self.config)(), |window, _| {
            (window.uncommitted(), window.next_expiry())
        }) {
            if let Some((version, progress)) = changes {
                // The shard only checks a write whose number it has.
                snapshot.number += i64::from(snapshot.progress.as_ref() != Some(&progress));
                snapshot.progress = Some(progress);
                self.write(&snapshot).await?;
                share.with_window((self.config)(), |window, _| window.on_commit(version));
                share.stored.send_modify(|stored| stored.version = version);
            } else if Instant::now() < check_at {
                let expiry =
                    expiry.map(|ms| share.created + Duration::from_millis(ms.unsigned_abs()));
                let _woken = timeout_at(
                    expiry.unwrap_or(check_at).min(check_at),
                    share.changed.notified(),
                )
                .await;
                continue;
            } else if share.source().is_some() && (expiry.is_some() || (self.is_used)()) {
                self.write(&snapshot).await?;
            } else {
                break;
            }
            check_at = Instant::now() + CHECK_INTERVAL;
        }
        Ok(())
    }

    /// Fences earlier leaders, fits the progress to this log, and commits it. No record is handed out before.
    async fn load(&self) -> Result<Snapshot, Kafka> {
        let source = self.share.source().ok_or(Kafka::NotLeaderOrFollower)?;
        let began_at = source.began_at();
        source
            .committed(source.in_epoch(began_at))
            .await
            .map_err(|_| Kafka::NotLeaderOrFollower)?;
        // Records that arrive during the load are behind the start of a group that begins at the latest.
        let config = (self.config)();
        let reader = Reader::new(&source, &config);
        let loaded = self
            .call(&Operation::Load(self.share.key, self.share.epoch.0))
            .await?;
        let mut snapshot = loaded.ok_or(Kafka::UnknownTopicOrPartition)?;
        let history = LogHistory::of(&source);
        if let Some(progress) = &mut snapshot.progress {
            // A user can set an offset behind the end.
            let end = snapshot.history.diverges_at(&history, began_at.0);
            progress.truncate(end.unwrap_or(source.offsets().visible_end.0));
        } else {
            let now = self.store.registry.now();
            snapshot.progress = Some(Progress::at(blocking::run_in_place(|| {
                reader.first_offset(config.offset_reset, now)
            })?));
        }
        // The log of a leader that is deposed must not shorten the progress.
        source
            .confirmed(source.request_confirmation())
            .await
            .map_err(|_| Kafka::NotLeaderOrFollower)?;
        self.share.source().ok_or(Kafka::NotLeaderOrFollower)?;
        snapshot.history = history.latest();
        snapshot.number += 1;
        self.write(&snapshot).await?;
        Ok(snapshot)
    }

    async fn write(&self, snapshot: &Snapshot) -> Result<(), Kafka> {
        self.call(&Operation::Write(self.share.key, snapshot.clone()))
            .await
            .map(drop)
    }

    /// Repeats a call until the shard has decided, or another node leads the partition.
    async fn call(&self, operation: &Operation) -> Result<Option<Snapshot>, Kafka> {
        let mut pause = RETRY_AFTER;
        loop {
            match self.store.call(&self.share.group, operation).await {
                Ok(mut states) => return Ok(states.remove(&self.share.key)),
                Err(Kafka::CoordinatorLoadInProgress | Kafka::CoordinatorNotAvailable) => {
                    sleep(pause).await;
                    pause = RETRY_AFTER_MAX.min(pause * 2);
                }
                Err(code) => return Err(code),
            }
            let is_needed = matches!(operation, Operation::Write(..)) || (self.is_used)();
            self.share
                .source()
                .filter(|_| is_needed)
                .ok_or(Kafka::NotLeaderOrFollower)?;
        }
    }
}
