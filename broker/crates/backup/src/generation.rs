//! Reads and writes the points of a generation, and adds them up.

use std::{collections::BTreeMap, sync::Arc};

use anyhow::{Context, ensure};
use bytes::Bytes;
use common::units::{Offset, PartitionKey, TimestampMs, TopicId};
use futures::{StreamExt, stream};
use storage::sealed;
use tracing::warn;

use crate::{
    bucket::Bucket,
    format::{COPY, Chain, GenerationName, Pack, Pieces, Point, StoredMetadata},
};

/// So many points are read at a time.
const READS_AT_ONCE: usize = 32;

/// The parts of a point that later ones do not replace.
#[derive(Debug, Default)]
pub(crate) struct PointEntry {
    pub(crate) time: TimestampMs,
    pub(crate) problem: Option<String>,
    pub(crate) packs: Vec<Pack>,
    /// The size of its object.
    pub(crate) bytes: u64,
    /// The ids of its topics. Points with the same topics share them.
    pub(crate) topics: Arc<BTreeMap<String, TopicId>>,
}

/// A point as it was read.
#[derive(Debug)]
pub(crate) struct ReadPoint {
    pub(crate) point: Point,
    bytes: usize,
    /// Why its copy was read instead.
    pub(crate) loss: Option<String>,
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
    /// Why an object is lost that does not keep points from being added: a point that has its copy, or a pack.
    pub(crate) loss: Option<String>,
}

/// Returns the generations of a cluster, the oldest first.
pub(crate) async fn names(bucket: &Bucket, cluster: &str) -> anyhow::Result<Vec<GenerationName>> {
    let folders = bucket.folders(cluster).await?;
    let mut names: Vec<_> = folders
        .iter()
        .filter_map(|folder| GenerationName::parse(cluster, folder))
        .collect();
    names.sort();
    Ok(names)
}

/// Returns one more than the highest number that names an object in a folder.
pub(crate) async fn next_number(bucket: &Bucket, folder: &str) -> anyhow::Result<usize> {
    let names = bucket.objects(folder, usize::MAX).await?;
    Ok(names
        .iter()
        .filter_map(|name| {
            name.trim_end_matches(COPY)
                .parse::<usize>()
                .ok()?
                .checked_add(1)
        })
        .max()
        .unwrap_or(0))
}

/// Returns a point, or why both it and its copy are lost.
pub(crate) async fn read_point(
    bucket: &Bucket,
    name: String,
) -> anyhow::Result<Result<ReadPoint, String>> {
    let parse = |bytes: Bytes, loss| {
        Ok(ReadPoint {
            point: Point::read(&name, &bytes)?,
            bytes: bytes.len(),
            loss,
        })
    };
    let copy = format!("{name}{COPY}");
    let read = match bucket.read(&name).await {
        Ok(read) => read,
        // A server can fail for one object. That is no loss, but a restore need not wait for its end.
        Err(error) => {
            let point = bucket
                .try_read(&copy)
                .await
                .and_then(|bytes| parse(bytes, None).ok());
            return point.map(Ok).ok_or(error);
        }
    };
    let why = match read.and_then(|bytes| parse(bytes, None)) {
        Ok(point) => return Ok(Ok(point)),
        Err(why) => why,
    };
    let copy = bucket.read(&copy).await?;
    Ok(copy
        .and_then(|bytes| parse(bytes, Some(why.clone())))
        .or(Err(why)))
}

/// Returns the content of a pack. Fails if the bucket does.
pub(crate) async fn read_pack(
    bucket: &Bucket,
    generation: &GenerationName,
    pack: &Pack,
) -> anyhow::Result<Pieces> {
    let name = generation.pack(pack);
    Ok(match bucket.read(&name).await? {
        Ok(content) => pack.split(&name, content),
        Err(why) => Pieces {
            loss: Some(why),
            ..Pieces::default()
        },
    })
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
            loss: None,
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
                Ok(ReadPoint { point, bytes, loss }) => {
                    generation.add(point, bytes);
                    generation.loss = generation.loss.or(loss);
                }
                Err(why) => generation.damage = Some(why),
            }
        }
        Ok(generation)
    }

    /// Writes the next point, and adds it. After an error, the bucket may have it.
    pub(crate) async fn write(&mut self, bucket: &Bucket, point: Point) -> anyhow::Result<()> {
        let content = Bytes::from(sealed::seal(&point).context("cannot encode a point")?);
        let name = &point.name;
        let bytes = content.len();
        ensure!(
            bucket.create(name, content.clone()).await?,
            "another controller has written {name}"
        );
        // The point can be restored without it.
        if let Err(error) = bucket.put(&format!("{name}{COPY}"), content).await {
            warn!(
                point = name,
                why = format!("{error:#}"),
                "a point of the backup has no copy"
            );
        }
        self.add(point, bytes);
        Ok(())
    }

    /// Adds the next point, whose object has this size.
    fn add(&mut self, point: Point, bytes: usize) {
        let Point {
            time,
            problem,
            metadata,
            chains,
            packs,
            ..
        } = point;
        let mut topics =
            (self.points.last()).map_or_else(Arc::default, |last| Arc::clone(&last.topics));
        if let Some(metadata) = metadata {
            let image = metadata.image.restored();
            let ids = image
                .topics
                .values()
                .map(|topic| (topic.name.clone(), topic.id));
            topics = Some(Arc::new(ids.collect()))
                .filter(|ids| *ids != topics)
                .unwrap_or(topics);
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
            bytes: bytes as u64,
            topics,
        });
    }

    /// Returns the times of the complete points.
    pub fn complete_points(&self) -> impl DoubleEndedIterator<Item = TimestampMs> {
        self.points
            .iter()
            .filter(|point| point.problem.is_none())
            .map(|point| point.time)
    }

    /// Returns the time of the last point, if it is partial.
    pub fn last_partial_point(&self) -> Option<TimestampMs> {
        let last = self.points.last()?;
        last.problem.is_some().then_some(last.time)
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
