//! Reads the node: its topics, and their records.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    time::Duration,
};

use admin_client::{
    endpoint::Endpoint,
    kafka::{self, Reader},
    wire::{self, Cluster, TopicInfo, TopicPartition},
};
use anyhow::{Context, ensure};
use rdkafka::{ClientConfig, Offset, TopicPartitionList, consumer::Consumer};
use tokio::{runtime::Handle, time::timeout};

use super::continuation::Bounds;

/// A node that hangs does not close its connections. After this time, the others do not list it anymore.
const OLD_CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns a consumer of committed records.
pub(super) fn reader(bootstrap: &Endpoint) -> anyhow::Result<Reader> {
    Reader::new(&reader_config(bootstrap), bootstrap)
}

/// Returns such a consumer for scans.
pub(super) fn scanner(bootstrap: &Endpoint) -> anyhow::Result<Reader> {
    let mut config = reader_config(bootstrap);
    config
        .set("enable.partition.eof", "true")
        .set("fetch.wait.max.ms", "10");
    Reader::new(&config, bootstrap)
}

fn reader_config(bootstrap: &Endpoint) -> ClientConfig {
    let mut config = kafka::config(bootstrap);
    config
        .set("group.id", "chronosctl-forward")
        .set("enable.auto.commit", "false")
        .set("isolation.level", "read_committed")
        // The worker decides where to continue if the log does not have the next offset.
        .set("auto.offset.reset", "error")
        .set("check.crcs", "true")
        .set("reconnect.backoff.max.ms", "1000");
    config
}

/// Makes the consumer read these partitions, and nothing that it has fetched before.
pub(super) fn assign<'a>(
    reader: &Reader,
    positions: impl Iterator<Item = (&'a TopicPartition, i64)>,
) -> anyhow::Result<()> {
    let mut assigned = TopicPartitionList::new();
    for (place, next) in positions {
        assigned.add_partition_offset(&place.topic, place.partition, Offset::Offset(next))?;
    }
    Ok(reader.assign(&assigned)?)
}

/// Asks the node for topics and offsets, over a connection that is opened again when it fails.
#[derive(Debug)]
pub(super) struct Catalog {
    bootstrap: Endpoint,
    cluster_id: String,
    topics: BTreeSet<String>,
    connection: Option<Cluster>,
    runtime: Handle,
}

impl Catalog {
    pub(super) fn new(bootstrap: &Endpoint, cluster_id: &str, runtime: Handle) -> Self {
        Self {
            bootstrap: bootstrap.clone(),
            cluster_id: cluster_id.to_owned(),
            topics: BTreeSet::new(),
            connection: None,
            runtime,
        }
    }

    /// Sets the topics to ask for.
    pub(super) fn set_topics(&mut self, topics: BTreeSet<String>) {
        self.topics = topics;
    }

    /// Returns the topics of the job that exist.
    pub(super) fn topics(&mut self) -> anyhow::Result<BTreeMap<String, TopicInfo>> {
        let topics = self.topics.clone();
        self.ask(&async |cluster| cluster.topics(&topics).await)
    }

    /// Returns whether a topic is compacted, or the worker may not read its settings.
    pub(super) fn may_be_compacted(&mut self, topic: &str) -> anyhow::Result<bool> {
        let request = wire::settings_request(wire::TOPIC, topic, Some("cleanup.policy"));
        let answer =
            self.ask(&async |cluster| Ok(cluster.controller().await?.ask(&request).await?))?;
        let mut settings = answer.results.iter().flat_map(|result| &result.configs);
        Ok(!settings.any(|setting| setting.value.as_deref() == Some("delete")))
    }

    /// Returns the offsets of partitions at a timestamp of ListOffsets, in their order. Fails unless all leaders answer.
    pub(super) fn offsets<'p>(
        &mut self,
        places: impl Iterator<Item = &'p TopicPartition>,
        time: i64,
    ) -> anyhow::Result<Vec<i64>> {
        let asked: Vec<_> = places.map(|place| (place.clone(), time)).collect();
        let found = self.ask(&async |cluster| cluster.offsets(&asked).await)?;
        let offsets = asked.iter().map(|(place, _)| {
            let offset = found.get(place).and_then(|offset| offset.ok());
            offset.with_context(|| format!("{place} has no leader"))
        });
        offsets.collect()
    }

    /// Returns the bounds of logs, and where the given leader epochs end in them. Leaves out partitions whose offsets are not known yet.
    pub(super) fn bounds(
        &mut self,
        epochs: &HashMap<TopicPartition, i32>,
    ) -> anyhow::Result<Vec<(TopicPartition, Bounds)>> {
        let ask_for = |at: i64| -> Vec<(TopicPartition, i64)> {
            epochs.keys().map(|place| (place.clone(), at)).collect()
        };
        let (earliest, latest) = (ask_for(wire::EARLIEST), ask_for(wire::LATEST));
        // If the leader changes in between, the epoch of its first record causes another check.
        let (epoch_ends, first, end) = self.ask(&async |cluster| {
            Ok((
                cluster.epoch_ends(epochs).await?,
                cluster.offsets(&earliest).await?,
                cluster.offsets(&latest).await?,
            ))
        })?;
        let known = epoch_ends.into_iter().filter_map(|(place, epoch_end)| {
            let first = *first.get(&place)?.as_ref().ok()?;
            let end = *end.get(&place)?.as_ref().ok()?;
            Some((
                place,
                Bounds {
                    first,
                    end,
                    epoch_end,
                },
            ))
        });
        Ok(known.collect())
    }

    fn ask<T>(
        &mut self,
        question: &impl AsyncFn(&mut Cluster) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let Self {
            bootstrap,
            cluster_id,
            connection,
            runtime,
            ..
        } = self;
        runtime.block_on(async {
            // The node closes a connection that was idle while the target was away.
            if let Some(mut cluster) = connection.take()
                && let Ok(Ok(answer)) = timeout(OLD_CONNECTION_TIMEOUT, question(&mut cluster)).await
            {
                *connection = Some(cluster);
                return Ok(answer);
            }
            let mut cluster = Cluster::connect(bootstrap).await?;
            ensure!(
                cluster.id() == cluster_id,
                "the node at {bootstrap} belongs to another cluster than at the start; start the worker again"
            );
            let answer = question(&mut cluster).await?;
            *connection = Some(cluster);
            Ok(answer)
        })
    }
}
