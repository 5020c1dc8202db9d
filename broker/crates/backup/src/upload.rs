//! Uploads the units that the chains of a node's partitions lack.

use std::{mem, time::Duration};

use common::{
    RateLimit,
    units::{Offset, PartitionKey},
};
use replication::{follower, log::Offsets};
use serde::{Deserialize, Serialize};
use storage::log::{Cut, LogDescription, ReadError};
use tokio::time::{Instant, sleep_until};
use tracing::debug;

use crate::{
    bucket::Bucket,
    format::{Chain, GenerationName, Pack, Piece},
};

/// A node reads no further units after this time, so that its cuts free their files.
pub(crate) const UPLOAD_TIME: Duration = Duration::from_secs(20);
/// The size of a pack, unless the rate of one second is less.
const PACK_BYTES: usize = 16 << 20;
/// The size of a piece, unless one unit is larger.
const PIECE_BYTES: usize = 1 << 20;

/// The log of a partition, and its chain in the point before.
#[derive(Debug)]
pub(crate) struct Source {
    pub(crate) key: PartitionKey,
    pub(crate) cut: Cut,
    pub(crate) chain: Option<Chain>,
}

/// The part of a point that one node has uploaded.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Uploaded {
    pub(crate) chains: Vec<(PartitionKey, Chain)>,
    pub(crate) packs: Vec<Pack>,
    /// Why a log could not be read.
    pub(crate) problem: Option<String>,
    /// Whether the time was too short.
    pub(crate) is_behind: bool,
}

/// Returns whether the units behind a chain give the log of the cut.
fn can_continue(chain: &Chain, cut: &Cut) -> Result<bool, ReadError> {
    if chain.end == cut.description.first_kept {
        // No piece so far is needed.
        return Ok(true);
    }
    let end = chain.end.0;
    let copy = Offsets {
        epoch: chain.epoch.0,
        first_kept: chain.first.0,
        high_watermark: end,
        synced_end: end,
        acked_end: end,
        log_end: end,
    };
    // Compaction waits for replicas, but not for backups.
    let is_unchanged = (chain.epoch, chain.compacted_bytes) == (cut.epoch, cut.compacted_bytes());
    let copied_at = is_unchanged.then_some(chain.log.compacted_to.0);
    let last = chain
        .last
        .filter(|_| follower::can_continue(&copy, cut.description.compacted_to.0, copied_at));
    last.map_or(Ok(false), |last| cut.has(last))
}

/// Returns the chain to which the point with this number adds.
fn chain_for(Source { key, cut, chain }: &Source, point: usize) -> Result<Chain, ReadError> {
    let first = cut.description.first_kept;
    let new = Chain {
        since: point,
        first,
        end: first,
        last: None,
        epoch: cut.epoch,
        // The stored form has no `first_kept`, and must compare as equal.
        log: LogDescription {
            first_kept: Offset(0),
            ..cut.description.clone()
        },
        compacted_bytes: cut.compacted_bytes(),
        log_end: cut.end,
        log_bytes: cut.bytes,
    };
    let Some(old) = chain else { return Ok(new) };
    if !can_continue(old, cut)? {
        debug!(topic_id = %key.topic, partition = key.index, end = old.end.0, "the log does not continue its backup, and is uploaded again");
        return Ok(new);
    }
    // A new leader can have segments that the last one had removed.
    Ok(Chain {
        since: old.since,
        first: first.max(old.first),
        end: old.end,
        last: old.last.filter(|_| old.end > first),
        ..new
    })
}

/// An upload under way.
#[derive(Debug)]
pub(crate) struct Upload {
    bucket: Bucket,
    generation: GenerationName,
    rate: RateLimit,
    pack_bytes: usize,
    until: Instant,
    /// The content of the next pack.
    units: Vec<u8>,
    pieces: Vec<Piece>,
    done: Uploaded,
}

impl Upload {
    pub(crate) fn new(bucket: Bucket, generation: GenerationName, bytes_per_second: u64) -> Self {
        let now = Instant::now();
        Self {
            bucket,
            generation,
            rate: RateLimit::new(bytes_per_second, Duration::from_secs(1), now.into_std()),
            pack_bytes: PACK_BYTES.min(bytes_per_second.try_into().unwrap_or(usize::MAX)),
            until: now + UPLOAD_TIME,
            units: Vec::new(),
            pieces: Vec::new(),
            done: Uploaded::default(),
        }
    }

    /// Uploads for the point with this number. Fails only if the bucket does. Blocks on the disk.
    pub(crate) async fn run(
        mut self,
        mut sources: Vec<Source>,
        point: usize,
    ) -> anyhow::Result<Uploaded> {
        // A large log must not keep the others out of partial points.
        sources.sort_by_key(|source| source.cut.bytes);
        for source in sources {
            match chain_for(&source, point) {
                Ok(mut chain) => {
                    self.extend(&mut chain, &source).await?;
                    if source.chain.as_ref() != Some(&chain) {
                        self.done.chains.push((source.key, chain));
                    }
                }
                Err(error) => self.note(error),
            }
        }
        if !self.pieces.is_empty() {
            self.write_pack().await?;
        }
        Ok(self.done)
    }

    fn note(&mut self, error: ReadError) {
        self.done.problem = Some(format!(
            "cannot read a log: {:#}",
            anyhow::Error::new(error)
        ));
    }

    async fn extend(
        &mut self,
        chain: &mut Chain,
        Source { key, cut, .. }: &Source,
    ) -> anyhow::Result<()> {
        while chain.end < cut.end {
            if Instant::now() >= self.until {
                self.done.is_behind = true;
                break;
            }
            let read = cut.read(chain.end, chain.last, PIECE_BYTES.min(self.pack_bytes));
            let Ok(read) = read.map_err(|error| self.note(error)) else {
                break;
            };
            self.units.extend_from_slice(&read.bytes);
            self.pieces.push(Piece {
                partition: *key,
                first: chain.end,
                end: read.end,
                bytes: read.bytes.len(),
                append_times: read.append_times,
                begins_segment: read.begins_segment,
                crc: Some(crc32c::crc32c(&read.bytes)),
            });
            (chain.end, chain.last) = (read.end, Some(read.last));
            if self.units.len() >= self.pack_bytes {
                self.write_pack().await?;
            }
        }
        Ok(())
    }

    async fn write_pack(&mut self) -> anyhow::Result<()> {
        let (pack, content) = Pack::of(mem::take(&mut self.units), &mem::take(&mut self.pieces))?;
        self.bucket
            .put(&self.generation.pack(&pack), content)
            .await?;
        let now = Instant::now();
        sleep_until(
            self.until
                .min(now + self.rate.take(pack.bytes, now.into_std())),
        )
        .await;
        self.done.packs.push(pack);
        Ok(())
    }
}
