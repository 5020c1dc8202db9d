//! The sum of a generation's points.

use std::collections::BTreeMap;

use futures::{StreamExt, stream};
use storage::units::{Offset, PartitionKey, TimestampMs};

use crate::{
    bucket::Bucket,
    format::{Chain, GenerationName, Pack, Point, StoredMetadata},
};

/// So many points are read at a time.
const READS_AT_ONCE: usize = 32;
/// A round checks so many points: those of a week within a day.
const CHECKED_PER_ROUND: usize = 8;

/// The parts of a point that later ones do not replace.
#[derive(Debug)]
pub(crate) struct PointEntry {
    pub(crate) time: TimestampMs,
    pub(crate) problem: Option<String>,
    pub(crate) packs: Vec<Pack>,
}

/// A generation, up to one of its points.
#[derive(Debug)]
pub struct Generation {
    /// Its name.
    pub name: GenerationName,
    /// The size of its objects.
    pub bytes: u64,
    pub(crate) points: Vec<PointEntry>,
    pub(crate) metadata: StoredMetadata,
    pub(crate) chains: BTreeMap<PartitionKey, Chain>,
    /// The highest end of each log in any point, also of deleted topics.
    pub(crate) highest_ends: BTreeMap<PartitionKey, Offset>,
    /// Why the next point cannot be read.
    pub(crate) damage: Option<String>,
    /// The point with which the next search for losses begins.
    next_checked: usize,
}

/// Returns the generations of a cluster, the oldest first.
pub(crate) async fn names(bucket: &Bucket, cluster: &str) -> anyhow::Result<Vec<GenerationName>> {
    let folders = bucket.list(cluster).await?;
    let mut names: Vec<_> = folders
        .iter()
        .filter_map(|folder| GenerationName::parse(cluster, folder))
        .collect();
    names.sort();
    Ok(names)
}

/// Returns one more than the highest number that names an object in a folder.
pub(crate) async fn next_number(bucket: &Bucket, folder: &str) -> anyhow::Result<usize> {
    let names = bucket.list(folder).await?;
    Ok(names
        .iter()
        .filter_map(|name| name.parse::<usize>().ok()?.checked_add(1))
        .max()
        .unwrap_or(0))
}

/// Returns a point and its size, or why it is lost.
pub(crate) async fn read_point(
    bucket: &Bucket,
    name: String,
) -> anyhow::Result<Result<(Point, usize), String>> {
    Ok(bucket
        .read(&name)
        .await?
        .and_then(|bytes| Ok((Point::read(&name, &bytes)?, bytes.len()))))
}

impl Generation {
    pub(crate) fn new(name: GenerationName) -> Self {
        Self {
            name,
            bytes: 0,
            points: Vec::new(),
            metadata: StoredMetadata::default(),
            chains: BTreeMap::new(),
            highest_ends: BTreeMap::new(),
            damage: None,
            // Controllers can change before one has checked all points.
            next_checked: uuid::Uuid::new_v4().as_fields().1.into(),
        }
    }

    /// Reads all points.
    pub(crate) async fn read(bucket: &Bucket, name: GenerationName) -> anyhow::Result<Self> {
        let count = next_number(bucket, &name.points()).await?;
        Self::read_first(bucket, name, count).await
    }

    /// Reads so many points, or up to a damaged one.
    pub(crate) async fn read_first(
        bucket: &Bucket,
        name: GenerationName,
        count: usize,
    ) -> anyhow::Result<Self> {
        let mut generation = Self::new(name.clone());
        let names = stream::iter(0..count).map(|number| name.point(number));
        let mut points = names
            .map(|name| read_point(bucket, name))
            .buffered(READS_AT_ONCE);
        while generation.damage.is_none()
            && let Some(read) = points.next().await
        {
            match read? {
                Ok((point, bytes)) => generation.add(point, bytes),
                Err(why) => generation.damage = Some(why),
            }
        }
        Ok(generation)
    }

    /// Reads a few points in turn, and looks for their packs. Returns why one of these is lost.
    pub(crate) async fn find_loss(&mut self, bucket: &Bucket) -> anyhow::Result<Option<String>> {
        let count = self.points.len();
        for number in (0..count)
            .cycle()
            .skip(self.next_checked)
            .take(CHECKED_PER_ROUND.min(count))
        {
            let packs = match read_point(bucket, self.name.point(number)).await? {
                Ok((point, _)) => point.packs,
                Err(why) => return Ok(Some(why)),
            };
            for name in packs.iter().map(|pack| self.name.pack(pack)) {
                if !bucket.has(&name).await? {
                    return Ok(Some(format!("{name} is missing")));
                }
            }
            self.next_checked = number + 1;
        }
        Ok(None)
    }

    /// Adds the next point, whose object has this size.
    pub(crate) fn add(&mut self, point: Point, bytes: usize) {
        let Point {
            time,
            problem,
            metadata,
            chains,
            packs,
            ..
        } = point;
        if let Some(metadata) = metadata {
            let image = metadata.image.restored();
            self.chains
                .retain(|key, _| image.topic_by_id(key.topic).is_some());
            self.metadata = StoredMetadata { image, ..metadata };
        }
        for (key, chain) in chains {
            let highest = self.highest_ends.entry(key).or_default();
            *highest = chain.log_end.max(*highest);
            self.chains.insert(key, chain);
        }
        self.bytes += bytes as u64 + packs.iter().map(|pack| pack.bytes).sum::<u64>();
        self.points.push(PointEntry {
            time,
            problem,
            packs,
        });
    }

    /// Returns the times of the complete points.
    pub fn complete_points(&self) -> impl DoubleEndedIterator<Item = TimestampMs> {
        self.points
            .iter()
            .filter(|point| point.problem.is_none())
            .map(|point| point.time)
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.complete_points().next().is_some()
    }

    /// Returns the time of the last point, or that of the start if there is none.
    pub(crate) fn last_time(&self) -> TimestampMs {
        self.points
            .last()
            .map_or(self.name.began, |point| point.time)
    }

    /// Returns the size of the leaders' logs.
    pub(crate) fn log_bytes(&self) -> u64 {
        self.chains.values().map(|chain| chain.log_bytes).sum()
    }

    /// Returns why the last point is unreadable or partial.
    pub fn problem(&self) -> Option<&String> {
        self.damage
            .as_ref()
            .or_else(|| self.points.last()?.problem.as_ref())
    }
}
