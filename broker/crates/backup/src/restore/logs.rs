//! Writes the logs of a restored node, as a follower would.

use std::{collections::HashMap, sync::Arc};

use anyhow::Context;
use bytes::Bytes;
use common::units::{LeaderEpoch, Offset, PartitionKey, Producer, TimestampMs};
use metadata::Image;
use storage::{
    control::{Marker, MarkerKind},
    data_dir::DataDir,
    disk::RealDisk,
    log::{
        FlushPolicy, Log, LogConfig, LogDescription, LogOptions, Noted, Origin, Role, Syncer,
        SyncerOptions, Unit,
    },
};

use crate::format::{Chain, Piece};

/// The logs that are being written.
pub(super) struct Logs<'a> {
    dir: &'a DataDir,
    image: &'a Image,
    syncer: Syncer,
    /// The leader epoch of the restored node.
    epoch: LeaderEpoch,
    now_ms: i64,
    open: HashMap<PartitionKey, Arc<Log>>,
}

impl<'a> Logs<'a> {
    pub(super) fn new(
        dir: &'a DataDir,
        image: &'a Image,
        epoch: LeaderEpoch,
        now: TimestampMs,
    ) -> anyhow::Result<Self> {
        let syncer = Syncer::start(SyncerOptions {
            threads: 1,
            ..SyncerOptions::default()
        })?;
        Ok(Self {
            dir,
            image,
            syncer,
            epoch,
            now_ms: now.0,
            open: HashMap::new(),
        })
    }

    fn options(&self, key: PartitionKey) -> anyhow::Result<LogOptions> {
        let topic = self
            .image
            .topic_by_id(key.topic)
            .context("a chain has no topic")?;
        Ok(LogOptions {
            dir: self.dir.partition_dir(&topic.name, key.index),
            topic_id: key.topic,
            partition: key.index,
            // The pieces say where segments begin.
            config: LogConfig {
                flush_policy: FlushPolicy::Os,
                segment_bytes: u32::MAX / 2,
                ..LogConfig::default()
            },
            disk: Arc::new(RealDisk),
            syncer: self.syncer.clone(),
            now_ms: self.now_ms,
        })
    }

    /// Returns the log of a chain. A new one begins at this offset and time.
    fn log_of(
        &mut self,
        key: PartitionKey,
        chain: &Chain,
        (first_kept, now_ms): (Offset, i64),
    ) -> anyhow::Result<Arc<Log>> {
        if let Some(log) = self.open.get(&key) {
            return Ok(Arc::clone(log));
        }
        let epoch_before = chain.log.epoch_before.filter(|_| first_kept == chain.first);
        let start = LogDescription {
            first_kept,
            epoch_before,
            ..chain.log.clone()
        };
        let (mut log, _) = Log::open_replica(
            LogOptions {
                now_ms,
                ..self.options(key)?
            },
            Offset(0),
        )?;
        if first_kept > Offset(0) {
            log = log.start_anew(&start, now_ms)?;
        }
        log.begin_epoch(self.epoch, Role::Follower)?;
        log.limit_commit(self.epoch, Offset(i64::MAX));
        log.follow_compaction(&start)?;
        if start.message_ids {
            log.has_message_ids();
        }
        self.open.insert(key, Arc::clone(&log));
        Ok(log)
    }

    pub(super) fn append(
        &mut self,
        chain: &Chain,
        piece: Piece,
        units: Bytes,
    ) -> anyhow::Result<()> {
        // Records count as appended after their segment was created. A mark stands for the appends of a second.
        let created_ms = piece
            .append_times
            .first()
            .map_or(self.now_ms, |mark| mark.ms + 1_000);
        let log = self.log_of(piece.partition, chain, (piece.first, created_ms))?;
        if piece.begins_segment {
            log.begin_segment(created_ms)?;
        }
        let described = LogDescription {
            append_times: piece.append_times,
            begins_segment: Some(false),
            ..LogDescription::default()
        };
        log.append_copied(units, &described, self.epoch, self.now_ms)
            .context("cannot write a log")?;
        Ok(())
    }

    /// Lets a log continue at `end`, aborts its open transactions, and closes it. A partial point can lack its chain.
    pub(super) fn finish(
        &mut self,
        key: PartitionKey,
        chain: Option<&Chain>,
        end: Offset,
    ) -> anyhow::Result<()> {
        if let Some(chain) = chain {
            let log = self.log_of(key, chain, (chain.first, self.now_ms))?;
            self.open.remove(&key);
            log.follow_deletion(&LogDescription {
                first_kept: chain.first,
                ..chain.log.clone()
            })?;
            if !chain.log.message_ids {
                log.has_no_message_ids();
            }
            log.close(self.now_ms)?;
        }
        let (log, _) = Log::open(self.options(key)?)?;
        while let missing @ 1.. = end.0 - log.offsets().log_end.0 {
            log.append(Unit::gap(missing, self.now_ms), self.epoch, self.now_ms)?;
        }
        for open in log
            .producers()
            .iter()
            .filter(|producer| producer.transaction_start.is_some())
        {
            let marker = Marker {
                kind: MarkerKind::Abort,
                coordinator_epoch: open.coordinator_epoch,
                transaction_version: 0,
            };
            let unit = log.marker_unit(
                marker,
                Producer {
                    id: open.id,
                    epoch: open.epoch,
                },
                self.now_ms,
            );
            log.append_produced(
                unit,
                Noted::default(),
                self.epoch,
                self.now_ms,
                Origin::Marker(marker),
            )?;
        }
        Ok(log.close(self.now_ms)?)
    }
}
