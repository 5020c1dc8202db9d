//! Reads the keys that a window needs for their order. Batches are read and decompressed outside the lock of the window.

use std::{
    convert::Infallible,
    hash::{BuildHasher, RandomState},
    time::Duration,
};

use common::blocking::{run_briefly, run_in_place};
use kafka_compat::protocol::error::ResponseError as Kafka;
use tokio::{
    task::yield_now,
    time::{Instant, sleep, timeout},
};
use tracing::warn;

use crate::{
    reader::{Found, Reader},
    share_partition::SharePartition,
    state::FULL_OF_KEY,
    window::{Backlog, BatchKeys, RecordKey},
};

/// How often the settings and the key with the most blocked records are looked at, and a failed read is repeated.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A round ends after so many records. The writer, which shares the task, then stores the blocked ones.
const ROUND_RECORDS: usize = 4096;
/// So many bytes of a key are shown.
const SHOWN_BYTES: usize = 100;

pub(crate) struct KeyReader<'a> {
    share: &'a SharePartition,
    /// Has a secret seed, so that a producer cannot block the keys of others.
    hasher: RandomState,
    /// The last batch of the log. The window may take its records in many steps.
    last: BatchKeys,
}

impl<'a> KeyReader<'a> {
    pub(crate) fn new(share: &'a SharePartition) -> Self {
        Self {
            share,
            hasher: RandomState::new(),
            last: BatchKeys::default(),
        }
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(mut self) -> Infallible {
        let (mut images, mut checked_at) =
            (self.share.context.store.metadata.watch(), Instant::now());
        loop {
            if self.share.config().key_limit == 0 {
                self.share.recent.clear();
                if images.changed().await.is_ok() {
                    continue;
                }
            }
            let error = self.round().await.err();
            *self.share.key_error.lock() = error;
            if error.is_some() {
                sleep(CHECK_INTERVAL).await;
            }
            if checked_at.elapsed() >= CHECK_INTERVAL && !self.wants_keys() {
                checked_at = Instant::now();
                // Only partitions at work take memory for batches.
                self.share.recent.clear();
                self.name_longest_backlog();
            }
        }
    }

    fn wants_keys(&self) -> bool {
        let (share, config) = (self.share, self.share.config());
        let next = share.with_window(config, |window, rules| window.next_unread(rules));
        next.flatten()
            .zip(share.source())
            .is_some_and(|(from, source)| from < Reader::new(&source, &config).end())
    }

    /// Reads some keys, or waits for news.
    async fn round(&mut self) -> Result<(), Kafka> {
        let share = self.share;
        let source = share.source().ok_or(Kafka::NotLeaderOrFollower)?;
        let mut reader = Reader::new(&source, &share.config());
        let news = share.news(&reader);
        if !self.wants_keys() {
            let _woken = timeout(CHECK_INTERVAL, news).await;
            return Ok(());
        }
        let read = run_briefly(|| self.read(&mut reader));
        // This wakes the fetches that wait.
        share.stored.send_modify(|_| {});
        // A write must fit a segment, so it must not collect the pages of many rounds.
        if let Some(Some(version)) = share.with_window(share.config(), |window, _| {
            window.version_with_more_than(ROUND_RECORDS)
        }) {
            while share.commit_of(version).wait().await == Err(Kafka::RequestTimedOut) {}
        }
        yield_now().await;
        read
    }

    fn read(&mut self, reader: &mut Reader<'_>) -> Result<(), Kafka> {
        let (share, config) = (self.share, self.share.config());
        let (mut count, mut read_to) = (0, 0);
        while count < ROUND_RECORDS
            && let Some(Some((from, copy))) = share.with_window(config, |window, rules| {
                window
                    .next_unread(rules)
                    .map(|from| (from, window.copy_of(from)))
            })
        {
            let copy = copy
                .map(|copy| self.hash(reader, from, &Found::of_copy(&copy)))
                .transpose()?;
            if copy.is_none() && !self.last.span.contains(&from) {
                // A reader cannot go back.
                let Some(found) = (from >= read_to)
                    .then(|| reader.next(from))
                    .transpose()?
                    .flatten()
                else {
                    break;
                };
                (self.last, read_to) = (self.hash(reader, from, &found)?, found.offsets.end);
                share.recent.add(found);
            }
            let batch = copy.as_ref().unwrap_or(&self.last);
            share.with_window(config, |window, rules| {
                window.learn(batch, copy.is_some(), rules);
            });
            count += batch.records.len().max(1);
        }
        Ok(())
    }

    fn hash(&self, reader: &Reader<'_>, from: i64, found: &Found) -> Result<BatchKeys, Kafka> {
        let mut records = Vec::new();
        reader.open(found, |offset, _, record| {
            let key = record.key().map(|key| self.hasher.hash_one(key));
            records.push(RecordKey { offset, key });
        })?;
        Ok(BatchKeys {
            span: from..found.offsets.end,
            records,
        })
    }

    fn name_longest_backlog(&self) {
        let (share, config) = (self.share, self.share.config());
        let longest = share
            .with_window(config, |window, rules| window.longest_backlog(rules))
            .flatten();
        let text = longest.map(|Backlog { records, last_offset }| {
            let key = run_in_place(|| self.key_at(last_offset)).unwrap_or_else(|| format!("of offset {last_offset}"));
            format!("{FULL_OF_KEY}, so no new records are handed out; the key {key} has the most blocked records ({records}). Let its jobs finish, or raise the setting")
        });
        if share.with_window(config, |window, _| window.set_full_of_key(text)) == Some(true) {
            warn!(
                group = &*share.group,
                topic = &*share.topic,
                partition = share.key.index,
                "too many records wait for their key; see chronosctl group describe"
            );
        }
    }

    fn key_at(&self, offset: i64) -> Option<String> {
        let shown = Reader::of_visible_records(&*self.share.source()?).pick(
            &[offset],
            |offset| *offset,
            |_, _, record| {
                let key = record.key().unwrap_or_default();
                format!(
                    "{:?}",
                    String::from_utf8_lossy(key.get(..SHOWN_BYTES).unwrap_or(key))
                )
            },
        );
        shown.ok()?.pop()?
    }
}
