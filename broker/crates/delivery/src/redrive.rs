//! Delivers finished records to one group again. The same write marks their dead letters as redriven (ADR 28).

use std::{collections::HashSet, sync::Arc};

use common::{blocking::run_in_place, units::PartitionKey};
use kafka_compat::protocol::error::ResponseError as Kafka;
use partition::Partition;
use storage::batch::{BatchHeader, BatchView};
use tracing::info;

use crate::{
    dead_letters::{Letter, LetterRequest, Wanted, copy_of},
    partitions::SharePartitions,
    reader::Reader,
    window::{RedriveOutcome, Source},
};

/// Retention learns within this time that a record is needed again.
const RETENTION_MARGIN_MS: i64 = 600_000;

/// Records of one partition that a group is to get again.
#[derive(Debug)]
pub struct Redrive {
    /// The records.
    pub records: Vec<RedriveRecord>,
    /// The partition of their dead letters. Without it, none is read or marked.
    pub letters: Option<PartitionKey>,
    /// Whether dead letters count that are already redriven.
    pub repeats: bool,
}

/// A record that a group is to get again.
#[derive(Clone, Copy, Debug)]
pub struct RedriveRecord {
    /// Its offset.
    pub offset: i64,
    /// The leader epoch of its batch.
    pub leader_epoch: i32,
    /// The offset of its dead letter.
    pub letter: i64,
}

impl SharePartitions {
    /// Parks records again, due now and with all tries. Returns after the commit.
    pub async fn redrive(
        self: &Arc<Self>,
        group: &str,
        source: &Arc<Partition>,
        redrive: Redrive,
    ) -> Result<Vec<RedriveOutcome>, Kafka> {
        let store = &self.context.store;
        let share = self.load(group, source).await?;
        let _one = share.redriving.lock().await;
        // The shard must have the marks of an earlier call that was canceled.
        share
            .verify()
            .ok_or(Kafka::NotLeaderOrFollower)?
            .wait()
            .await?;
        let kept_ms = self.context.config.get().groups.share.retention_ms;
        let mut sources = run_in_place(|| {
            redrive.find(
                source,
                store.registry.now().0,
                kept_ms,
                share.config().copy_bytes_max,
            )
        })?;
        self.read_letters(group, source.key, &redrive, &mut sources)
            .await?;
        let applied = share.with_window(share.config(), |window, rules| {
            let (mut is_full, mut done) = (false, HashSet::new());
            let results = redrive
                .records
                .iter()
                .zip(sources)
                .map(|(record, mut source)| {
                    if done.contains(&record.offset) {
                        // A second dead letter of a record needs no space. If it stayed open, the record would run twice.
                        if matches!(source, Source::Refused(RedriveOutcome::TooMany)) {
                            source = Source::Log;
                        }
                    } else if is_full {
                        // A smaller record must not pass an earlier one of its key.
                        return RedriveOutcome::TooMany;
                    }
                    let result = window.redrive(
                        record.offset,
                        source,
                        redrive.letters.map(|key| (key, record.letter)),
                        rules,
                    );
                    is_full |= result == RedriveOutcome::TooMany;
                    done.extend((result == RedriveOutcome::Done).then_some(record.offset));
                    result
                });
            (results.collect::<Vec<_>>(), window.raise_version())
        });
        let (results, version) = applied.ok_or(Kafka::NotLeaderOrFollower)?;
        share.commit_of(version).wait().await?;
        let count = results
            .iter()
            .filter(|result| **result == RedriveOutcome::Done)
            .count();
        if count > 0 {
            info!(
                group,
                topic = &*share.topic,
                partition = share.key.index,
                count,
                "records are redriven"
            );
        }
        Ok(results)
    }

    /// Refuses the records whose dead letters are missing or redriven, and takes the removed ones from their dead letters.
    async fn read_letters(
        &self,
        group: &str,
        source: PartitionKey,
        redrive: &Redrive,
        sources: &mut [Source],
    ) -> Result<(), Kafka> {
        let (store, Some(partition)) = (&self.context.store, redrive.letters) else {
            return Ok(());
        };
        let (redriven, mut wanted) = (store.redriven(Some(partition.topic)).await?, Vec::new());
        for (record, source) in redrive.records.iter().zip(&mut *sources) {
            if !redrive.repeats && redriven.contains((partition, record.letter)) {
                *source = Source::Refused(RedriveOutcome::Before);
            }
            let needs_copy = matches!(source, Source::Refused(RedriveOutcome::Removed));
            wanted.push(Wanted {
                offset: record.letter,
                source_offset: record.offset,
                needs_copy,
            });
        }
        let request = LetterRequest {
            partition,
            group: group.to_owned(),
            source,
            wanted,
            bytes_max: self.context.config_of(group).copy_bytes_max,
        };
        let letters = store
            .letters(request)
            .await
            .ok_or(Kafka::LeaderNotAvailable)?;
        for (letter, source) in letters.into_iter().zip(sources) {
            *source = match letter {
                Letter::WithoutCopy => continue,
                Letter::Missing => Source::Refused(RedriveOutcome::Removed),
                Letter::Postponed => Source::Refused(RedriveOutcome::TooMany),
                Letter::Copy(batch) => stored(batch),
            };
        }
        Ok(())
    }
}

fn stored(copy: Vec<u8>) -> Source {
    BatchView::parse(copy.into()).map_or(Source::Refused(RedriveOutcome::Removed), |copy| {
        Source::Copy(Arc::new(copy))
    })
}

impl Redrive {
    /// Looks the records up in their log. Copies those that it may lose soon: their dead letters can be purged at once. The log keeps
    /// unfinished records up to an age of `kept_ms`. Blocks on the disk.
    fn find(
        &self,
        source: &Partition,
        now: i64,
        kept_ms: Option<i64>,
        bytes_max: usize,
    ) -> Result<Vec<Source>, Kafka> {
        let (config, size) = (source.config(), source.log().size_bytes());
        let may_be_removed = |batch: &BatchHeader| {
            config.compaction.is_some()
                || config
                    .retention
                    .retention_bytes
                    .is_some_and(|max| size > max / 2)
                || config.retention.retention_ms.is_some_and(|ms| {
                    batch.max_timestamp.saturating_add(ms) < now + RETENTION_MARGIN_MS
                        || kept_ms.is_some_and(|kept| {
                            batch.max_timestamp.saturating_add(kept.max(ms) / 2) < now
                        })
                })
        };
        let mut bytes = 0;
        let found = Reader::of_visible_records(source).pick(
            &self.records,
            |wanted| wanted.offset,
            |wanted, batch, record| {
                (batch.leader_epoch == wanted.leader_epoch).then_some(())?;
                let position = (wanted.offset, wanted.leader_epoch);
                let copy = (self.letters.is_some() && may_be_removed(batch))
                    .then(|| copy_of((batch, record), position, record.encoded_headers()));
                Some(
                    copy.filter(|copy| copy.len() <= bytes_max)
                        .map_or(Source::Log, |copy| {
                            bytes += copy.len();
                            if bytes > bytes_max {
                                Source::Refused(RedriveOutcome::TooMany)
                            } else {
                                stored(copy)
                            }
                        }),
                )
            },
        )?;
        Ok(found
            .into_iter()
            .map(|source| {
                source
                    .flatten()
                    .unwrap_or(Source::Refused(RedriveOutcome::Removed))
            })
            .collect())
    }
}
