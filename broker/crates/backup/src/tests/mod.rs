//! Runs the controller and restores on a [`store`] in memory. The cluster has the topics `a` and `b`, and each gets one unit for each round.

mod generations;
mod restores;
mod store;

use std::{collections::BTreeMap, sync::Arc};

use common::units::{LeaderEpoch, NodeId, Offset, PartitionKey, TimestampMs, TopicId};
use metadata::{Command, Image, KnownGeneration};
use object_store::memory::InMemory;
use parking_lot::Mutex;
use storage::log::LogDescription;

use self::store::FaultyStore;
use crate::{
    Bucket, Choice, Damage, Generation, Plan,
    controller::{Cluster, Controller, Facts},
    format::{Chain, Pack, Piece, Point, StoredMetadata, VERSION},
};

const TOPICS: [(&str, u128); 2] = [("a", 1), ("b", 2)];
/// The time between two rounds.
const ROUND_MS: i64 = 60_000;

struct TestCluster {
    store: FaultyStore,
    url: String,
    facts: Mutex<Facts>,
    /// The number of units in each log.
    units: Mutex<i64>,
    unit_bytes: usize,
    /// Whether the second topic is offline.
    is_offline: Mutex<bool>,
}

impl TestCluster {
    fn new() -> Self {
        Self {
            store: FaultyStore::default(),
            url: "s3://bucket".into(),
            facts: Mutex::new(Facts {
                cluster_id: metadata::random_uuid(),
                life: 0,
                now: TimestampMs(0),
                known: None,
                full_interval_ms: i64::MAX,
                retention_ms: 0,
                bytes_per_second: 50_000_000,
            }),
            units: Mutex::new(0),
            unit_bytes: 8,
            is_offline: Mutex::new(false),
        }
    }

    fn bucket(&self) -> Bucket {
        Bucket::of(Arc::new(self.store.clone()), &self.url)
    }

    fn unit(&self, topic: TopicId, offset: i64) -> Vec<u8> {
        let mut unit = format!("{}/{offset}", topic.as_u128()).into_bytes();
        unit.resize(self.unit_bytes, b'.');
        unit
    }

    fn now(&self) -> TimestampMs {
        self.facts.lock().now
    }

    /// Appends to the logs, and runs a round. Returns whether it has given a complete point.
    async fn round(&self, controller: &mut Controller) -> bool {
        self.facts.lock().now.0 += ROUND_MS;
        *self.units.lock() += 1;
        controller.back_up(self).await;
        controller.failure.is_none()
    }

    /// Returns a controller that has run so many rounds.
    async fn with_rounds(&self, count: usize) -> Controller {
        let mut controller = Controller::default();
        for _ in 0..count {
            assert!(
                self.round(&mut controller).await,
                "{:?}",
                controller.failure
            );
        }
        controller
    }

    /// Returns the number of units that a plan gives to each topic, and checks their content.
    async fn units_of(&self, plan: &Plan) -> anyhow::Result<([i64; 2], Damage)> {
        let mut counts = BTreeMap::new();
        let take = |_: &Chain, piece: Piece, units: bytes::Bytes| {
            let count: &mut i64 = counts.entry(piece.partition.topic.as_u128()).or_default();
            assert_eq!(units, self.unit(piece.partition.topic, *count));
            *count += 1;
            Ok(())
        };
        let damage = plan.read(false, |_| {}, take).await?;
        Ok((
            TOPICS.map(|(_, id)| counts.get(&id).copied().unwrap_or(0)),
            damage,
        ))
    }

    /// Returns the units that a restore gives to each topic, whatever the faults of the store are.
    async fn restorable(&self) -> [i64; 2] {
        let bucket = Bucket::of(Arc::<InMemory>::clone(&self.store.objects), &self.url);
        let plan = Plan::new(bucket, Choice::default()).await.unwrap();
        let (units, damage) = self.units_of(&plan).await.unwrap();
        assert!(
            damage.packs.is_empty() && damage.ended.is_empty(),
            "{damage:?}"
        );
        units
    }
}

fn image() -> Image {
    let mut image = Image::default();
    for (name, id) in TOPICS {
        image.apply(Command::CreateTopic {
            name: name.into(),
            topic_id: TopicId::from_u128(id),
            assignments: vec![vec![NodeId(1)]],
            configs: BTreeMap::new(),
            header_version: metadata::HeaderVersion::FIRST,
        });
    }
    image
}

impl Cluster for TestCluster {
    fn prepare(&self) -> impl Future<Output = anyhow::Result<(Facts, Bucket)>> {
        std::future::ready(Ok((self.facts.lock().clone(), self.bucket())))
    }

    async fn add_point(
        &self,
        bucket: &Bucket,
        generation: &mut Generation,
    ) -> anyhow::Result<bool> {
        let (end, is_offline) = (Offset(*self.units.lock()), *self.is_offline.lock());
        let (mut units, mut pieces, mut chains) = (Vec::new(), Vec::new(), Vec::new());
        for (_, id) in TOPICS.iter().take(if is_offline { 1 } else { 2 }) {
            let partition = PartitionKey {
                topic: TopicId::from_u128(*id),
                index: 0,
            };
            let before = generation.chains.get(&partition);
            for offset in before.map_or(0, |chain| chain.end.0)..end.0 {
                let unit = self.unit(partition.topic, offset);
                pieces.push(Piece {
                    partition,
                    first: Offset(offset),
                    end: Offset(offset + 1),
                    bytes: unit.len(),
                    append_times: Vec::new(),
                    begins_segment: false,
                    crc: Some(crc32c::crc32c(&unit)),
                });
                units.extend(unit);
            }
            let chain = Chain {
                since: 0,
                first: Offset(0),
                end,
                last: None,
                epoch: LeaderEpoch(0),
                log: LogDescription::default(),
                log_end: end,
                log_bytes: end.0.unsigned_abs() * self.unit_bytes as u64,
                compacted_bytes: 0,
            };
            chains.push((partition, chain));
        }
        let (pack, content) = Pack::of(units, &pieces)?;
        bucket.put(&generation.name.pack(&pack), content).await?;
        let point = Point {
            version: VERSION,
            name: generation.name.point(generation.points.len()),
            time: self.now(),
            problem: is_offline.then(|| "partition b-0 is offline".into()),
            metadata: generation.points.is_empty().then(|| StoredMetadata {
                image: image(),
                ..StoredMetadata::default()
            }),
            chains,
            packs: vec![pack],
        };
        generation.write(bucket, point).await.map(|()| false)
    }

    fn note(&self, known: KnownGeneration) -> impl Future<Output = anyhow::Result<()>> {
        self.facts.lock().known = Some(known);
        std::future::ready(Ok(()))
    }
}
