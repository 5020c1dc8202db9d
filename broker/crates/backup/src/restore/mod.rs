//! Builds the folder of a single node from a point: [`folder`] makes it appear at once, [`image`] has its metadata, and [`logs`] its partitions.

mod folder;
mod image;
mod logs;

use std::collections::BTreeMap;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use futures::{StreamExt, stream};
use metadata::{StoppedMetadata, leader_epochs};
use peers::Restore;
use settings::{Config, SettingValues};
use storage::units::{LeaderEpoch, Offset, PartitionKey, TimestampMs};
use uuid::Uuid;

use self::{folder::NewFolder, logs::Logs};
use crate::{
    bucket::Bucket,
    catalog::{Catalog, Choice},
    format::{Chain, Pack, Piece},
    generation::{self, Generation},
};

/// Each restore of a cluster skips this many more offsets than the one before: a partition may have got so many records after its last point.
const OFFSET_STEP: i64 = 1 << 30;
/// The highest number of a restore. Each two of them add a segment to each log.
const RESTORES_MAX: i32 = 1_000;
/// So many packs are read at a time.
const READS_AT_ONCE: usize = 3;

/// A restore that has not written anything yet.
#[derive(Debug)]
pub struct Plan {
    bucket: Bucket,
    /// It ends with the point, and has only the topics to restore.
    generation: Generation,
    /// The highest ends in all points of the cluster.
    highest_ends: BTreeMap<PartitionKey, Offset>,
    /// The highest leader epoch in them.
    highest_epoch: LeaderEpoch,
}

impl Plan {
    /// Finds the point.
    pub async fn new(bucket: Bucket, choice: &Choice, topic: Option<&str>) -> anyhow::Result<Self> {
        let catalog = Catalog::read(&bucket).await?;
        let (whole, number) = catalog.choose(choice)?;
        let mut generation =
            Generation::read_first(&bucket, whole.name.clone(), number + 1).await?;
        if let Some(why) = generation.damage {
            bail!(why);
        }
        let image = &mut generation.metadata.image;
        if let Some(topic) = topic {
            image.topics.retain(|name, _| name == topic);
            ensure!(
                !image.topics.is_empty(),
                "the point has no topic {topic:?}; if it was deleted, name an earlier time with --at"
            );
            image.forward_jobs.clear();
            image.replay_jobs.clear();
        }
        // The names become those of folders.
        ensure!(
            image
                .topics
                .values()
                .all(|topic| topic.name.chars().all(common::is_name_char)),
            "the point has an invalid name of a topic"
        );
        generation
            .chains
            .retain(|key, _| image.topic_by_id(key.topic).is_some());
        let (mut highest_ends, mut highest_epoch) = (BTreeMap::<_, Offset>::new(), LeaderEpoch(0));
        for other in catalog
            .generations()
            .iter()
            .filter(|other| other.name.cluster == whole.name.cluster)
            .chain([&generation])
        {
            for (key, end) in &other.highest_ends {
                let highest = highest_ends.entry(*key).or_default();
                *highest = (*end).max(*highest);
            }
            highest_epoch = other
                .chains
                .values()
                .map(|chain| chain.epoch)
                .fold(highest_epoch, Ord::max);
        }
        Ok(Self {
            bucket,
            generation,
            highest_ends,
            highest_epoch,
        })
    }

    /// Returns the generation, up to the point.
    pub fn generation(&self) -> &Generation {
        &self.generation
    }

    /// Returns the time of the point.
    pub fn time(&self) -> TimestampMs {
        self.generation.last_time()
    }

    /// Returns the number of bytes to read.
    pub fn bytes(&self) -> u64 {
        self.packs().map(|(_, pack)| pack.bytes).sum()
    }

    /// Returns the packs with topics to restore, each with the number of its point.
    fn packs(&self) -> impl Iterator<Item = (usize, &Pack)> {
        let Generation {
            points, metadata, ..
        } = &self.generation;
        let all = points
            .iter()
            .enumerate()
            .flat_map(|(number, point)| point.packs.iter().map(move |pack| (number, pack)));
        all.filter(|(_, pack)| {
            pack.topics
                .iter()
                .any(|id| metadata.image.topic_by_id(*id).is_some())
        })
    }

    /// Returns the pieces of a pack of this point, or why they are lost.
    async fn read_pack(
        &self,
        number: usize,
        pack: &Pack,
    ) -> anyhow::Result<Result<Vec<(Piece, Bytes)>, String>> {
        let Generation { name, points, .. } = &self.generation;
        let name = name.pack(pack);
        let pieces = self.bucket.read(&name).await?.and_then(|content| {
            pack.split(content)
                .map_err(|why| format!("{name} is damaged: {why}"))
        });
        let before = points.get(number).map_or(0, |point| point.time.0 - 1);
        Ok(pieces.map_err(|why| format!("{why}; to restore an earlier point, add --at {before}")))
    }

    /// Passes on the pieces of all chains in order, and fails if one is missing.
    async fn read(
        &self,
        mut progress: impl FnMut(u64),
        mut take: impl FnMut(&Chain, Piece, Bytes) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let chains = &self.generation.chains;
        // A lost pack matters only if the point needs one of its pieces.
        let mut gap = "the pieces of a partition have a gap".to_owned();
        let read =
            |(number, pack)| async move { (number, pack, self.read_pack(number, pack).await) };
        let mut packs = stream::iter(self.packs()).map(read).buffered(READS_AT_ONCE);
        let (mut ends, mut done) = (BTreeMap::new(), 0);
        while let Some((number, pack, pieces)) = packs.next().await {
            for (piece, units) in pieces?.map_err(|why| gap = why).unwrap_or_default() {
                let is_needed = |chain: &&Chain| number >= chain.since && piece.end > chain.first;
                let Some(chain) = chains.get(&piece.partition).filter(is_needed) else {
                    continue;
                };
                // The segments of another leader can begin within a piece.
                let end = ends
                    .entry(piece.partition)
                    .or_insert(piece.first.min(chain.first));
                ensure!(piece.first == *end, gap);
                *end = piece.end;
                take(chain, piece, units)?;
            }
            done += pack.bytes;
            progress(done);
        }
        for (key, chain) in chains {
            let end = ends.get(key).unwrap_or(&chain.first);
            ensure!(*end == chain.end, gap);
        }
        Ok(())
    }

    /// Reads all data. `progress` gets the bytes that are done.
    pub async fn verify(&self, progress: impl FnMut(u64)) -> anyhow::Result<()> {
        self.read(progress, |_, _, _| Ok(())).await
    }

    /// Returns the number of this restore, from 1. Unless it is a drill, no later one gets it.
    async fn claim_number(&self, restore: Restore) -> anyhow::Result<i32> {
        let folder = format!("{}/restores", self.generation.name.cluster);
        let number = generation::next_number(&self.bucket, &folder).await?.max(1);
        let number = i32::try_from(number)
            .ok()
            .filter(|number| *number <= RESTORES_MAX);
        let number =
            number.with_context(|| format!("{folder} counts more than {RESTORES_MAX} restores"))?;
        if let Restore::Life(life) = restore {
            let is_claimed = self
                .bucket
                .create(
                    &format!("{folder}/{number}"),
                    format!("{life:08x}\n").into(),
                )
                .await?;
            ensure!(is_claimed, "another restore of this cluster has just begun");
        }
        Ok(number)
    }

    /// Builds the folder. Returns the settings of the original that only the node's file can have, and that `config` lacks. Blocks on the disk.
    pub async fn restore(
        &self,
        config: &Config,
        is_drill: bool,
        now: TimestampMs,
        progress: impl FnMut(u64),
    ) -> anyhow::Result<SettingValues> {
        let folder = NewFolder::create(config, self.generation.log_bytes())?;
        let restore = if is_drill {
            Restore::Drill
        } else {
            Restore::Life(Uuid::new_v4().as_fields().0.max(1))
        };
        let number = self.claim_number(restore).await?;
        let epoch = LeaderEpoch(
            leader_epochs::of_time(now)
                .max(self.highest_epoch.0)
                .saturating_add(number * leader_epochs::RECOVERY_STEP),
        );
        let (image, differing) =
            image::of_single_node(&self.generation.metadata, config, restore, epoch);
        StoppedMetadata::create(folder.dir.path(), config.node_id, image.clone()).await?;
        let mut logs = Logs::new(&folder.dir, &image, epoch, now)?;
        self.read(progress, |chain, piece, units| {
            logs.append(chain, piece, units)
        })
        .await?;
        for topic in image.topics.values() {
            for index in (0..).take(topic.partitions.len()) {
                let key = PartitionKey {
                    topic: topic.id,
                    index,
                };
                let end = self
                    .highest_ends
                    .get(&key)
                    .copied()
                    .unwrap_or_default()
                    .plus(i64::from(number) * OFFSET_STEP);
                logs.finish(key, self.generation.chains.get(&key), end)
                    .with_context(|| format!("cannot write {}-{index}", topic.name))?;
            }
        }
        folder.publish()?;
        Ok(differing)
    }
}
