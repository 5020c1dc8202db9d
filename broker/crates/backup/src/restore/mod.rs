//! Builds the folder of a single node from a point: [`pieces`] reads its data, [`folder`] makes it appear at once, [`image`] has its metadata, and
//! [`logs`] its partitions.

mod folder;
mod image;
mod logs;
mod pieces;

use std::collections::BTreeMap;

use anyhow::{Context, bail, ensure};
use common::units::{LeaderEpoch, Offset, PartitionKey, TimestampMs};
use metadata::{StoppedMetadata, leader_epochs};
use peers::Restore;
use settings::{Config, SettingValues};
use uuid::Uuid;

pub use self::pieces::Damage;
use self::{folder::NewFolder, logs::Logs};
use crate::{
    bucket::{self, Bucket},
    catalog::{Catalog, Choice},
    generation::{self, Generation},
};

/// Each restore of a cluster skips this many more offsets than the one before: a partition may have got so many records after its last point.
const OFFSET_STEP: i64 = 1 << 30;
/// The highest number of a restore. Each two of them add a segment to each log.
const RESTORES_MAX: i32 = 1_000;

/// The use of a restored node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// It runs beside the original.
    Drill,
    /// It replaces the original.
    Production {
        /// The number of the restore, if the operator gives it. The bucket may then be read-only.
        number: Option<i32>,
    },
}

/// The result of a restore.
#[derive(Debug)]
pub struct Restored {
    /// The data that is left out.
    pub damage: Damage,
    /// The settings of the original that only the node's file can have, and that the node's settings lack.
    pub differing: SettingValues,
    /// The number of the restore, if the bucket has refused to note it.
    pub unclaimed: Option<i32>,
}

/// A restore that has not written anything yet.
#[derive(Debug)]
pub struct Plan {
    bucket: Bucket,
    catalog: Catalog,
    choice: Choice,
    /// The newer data that the point lacks, and the points whose copies were read.
    pub warnings: Vec<String>,
    /// It ends with the point, and has only the topics to restore.
    generation: Generation,
    /// The highest ends in all points of the cluster.
    highest_ends: BTreeMap<PartitionKey, Offset>,
    /// The highest leader epoch in them.
    highest_epoch: LeaderEpoch,
}

impl Plan {
    /// Finds the point.
    pub async fn new(bucket: Bucket, choice: Choice) -> anyhow::Result<Self> {
        let catalog = Catalog::read(&bucket).await?;
        let (chosen, mut warnings) = catalog.choose(&choice)?;
        let whole = chosen.generation;
        let mut generation =
            Generation::read_first(&bucket, whole.name.clone(), chosen.number + 1).await?;
        if let Some(why) = generation.damage {
            bail!(why);
        }
        let by_copy = generation.loss.iter();
        warnings.extend(by_copy.map(|why| format!("{why}; its copy is intact")));
        let image = &mut generation.metadata.image;
        if let Some(topic) = &choice.topic {
            // The internal topics have the places of the groups.
            image
                .topics
                .retain(|name, found| name == topic || found.internal);
            image.bridge_jobs.clear();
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
            catalog,
            choice,
            warnings,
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

    /// Reads all data. `progress` gets the bytes that are done.
    pub async fn verify(&self, progress: impl FnMut(u64)) -> anyhow::Result<Damage> {
        let damage = self.read(false, progress, |_, _, _| Ok(())).await?;
        self.accept(damage)
    }

    /// Fails unless the damage costs nothing, or the restore may be partial.
    fn accept(&self, mut damage: Damage) -> anyhow::Result<Damage> {
        if damage.ended.is_empty() {
            return Ok(damage);
        }
        let without = |number| {
            self.catalog
                .options_without(&self.choice, &self.generation.name, number)
        };
        damage.earlier = damage.first_point.and_then(without);
        ensure!(
            self.choice.allows_partial,
            "{}\nto restore all that is intact, add --allow-partial",
            damage.lines().join("\n")
        );
        Ok(damage)
    }

    /// Returns the folder in which restores claim their numbers.
    fn claims(&self) -> String {
        format!("{}/restores", self.generation.name.cluster)
    }

    /// Fails unless a restore could claim its number, and the restored node could back up. Leaves no object behind.
    pub async fn check_writes(&self) -> anyhow::Result<()> {
        self.bucket.check_writes(&self.claims()).await
    }

    /// Returns the number of this restore, from 1, and whether the bucket has refused to note it. No later restore gets a noted number.
    async fn claim_number(
        &self,
        restore: Restore,
        given: Option<i32>,
    ) -> anyhow::Result<(i32, bool)> {
        let folder = self.claims();
        let free = generation::next_number(&self.bucket, &folder).await?.max(1);
        let free = i32::try_from(free)
            .ok()
            .filter(|free| *free <= RESTORES_MAX);
        let free =
            free.with_context(|| format!("{folder} counts more than {RESTORES_MAX} restores"))?;
        let number = given.unwrap_or(free);
        ensure!(
            (free..=RESTORES_MAX).contains(&number),
            "--restore-number must be from {free} to {RESTORES_MAX}; lower ones may have been used"
        );
        let Restore::Life(life) = restore else {
            return Ok((number, false));
        };
        let name = format!("{folder}/{number}");
        let content = format!("{life:08x}\n");
        match self.bucket.create(&name, content.into()).await {
            Ok(true) => Ok((number, false)),
            Ok(false) => bail!("another restore of this cluster has just begun"),
            Err(error) if !bucket::is_refusal(&error) => Err(error),
            Err(_) if given.is_some() => Ok((number, true)),
            Err(error) => bail!(
                "{error:#}\nA restore notes its number in the bucket, so that no other one uses its offsets. If the bucket is read-only, add --restore-number {free}, or a higher number if that one was given before"
            ),
        }
    }

    /// Builds the folder. Blocks on the disk.
    pub async fn restore(
        &self,
        config: &Config,
        purpose: Purpose,
        now: TimestampMs,
        progress: impl FnMut(u64),
    ) -> anyhow::Result<Restored> {
        let folder = NewFolder::create(config, self.generation.log_bytes())?;
        let (restore, given) = match purpose {
            Purpose::Drill => (Restore::Drill, None),
            Purpose::Production { number } => {
                (Restore::Life(Uuid::new_v4().as_fields().0.max(1)), number)
            }
        };
        let (number, is_refused) = self.claim_number(restore, given).await?;
        let epoch = LeaderEpoch(
            leader_epochs::of_time(now)
                .max(self.highest_epoch.0)
                .saturating_add(number * leader_epochs::RECOVERY_STEP),
        );
        let (image, differing) = image::of_single_node(&self.generation, config, restore, epoch);
        StoppedMetadata::create(folder.dir.path(), config.node_id, image.clone()).await?;
        let mut logs = Logs::new(&folder.dir, &image, epoch, now)?;
        let append = |chain: &_, piece, units| logs.append(chain, piece, units);
        let stops_at_gap = !self.choice.allows_partial;
        let damage = self.accept(self.read(stops_at_gap, progress, append).await?)?;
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
        Ok(Restored {
            damage,
            differing,
            unclaimed: is_refused.then_some(number),
        })
    }
}
