//! Reports topics in which a cancel or a replacement can reach another partition than the record of its schedule key.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use common::units::{TimestampMs, TopicId};
use data_plane::{
    Broker,
    key_placements::{KeyCounts, MissedCancel, TopicPlacements, is_checked, partitioners},
};
use metadata::{Image, Topic};
use partition::Partition;
use serde::{Deserialize, Serialize};
use settings::topic_config::PARTITIONER;

use super::{Problem, Reason, problem};
use crate::report::Reports;

/// What a node has noticed in the partitions that it leads.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct MisplacedKeys {
    placements: Vec<TopicPlacements>,
    /// The topics that hold keyed records from before their last partitions were added.
    grown: BTreeSet<TopicId>,
}

impl MisplacedKeys {
    /// Returns the notes of this node. Blocks on the disk.
    pub fn of(broker: &Broker, partitions: &[Arc<Partition>]) -> Self {
        let image = broker.metadata.image();
        let mut grown = BTreeSet::new();
        for partition in partitions {
            let topic = partition.key.topic;
            // Requests for the records report errors of the disk.
            if let Some(grown_ms) = image.topic_by_id(topic).and_then(|topic| topic.grown_ms)
                && !grown.contains(&topic)
                && matches!(
                    partition.holds_key_from_before(TimestampMs(grown_ms)),
                    Ok(true)
                )
            {
                grown.insert(topic);
            }
        }
        Self {
            placements: broker.key_placements.all(&image),
            grown,
        }
    }
}

/// The notes of all nodes about a topic.
#[derive(Default)]
struct Findings<'a> {
    clients: BTreeMap<&'a str, KeyCounts>,
    missed: Vec<&'a MissedCancel>,
    has_grown: bool,
}

impl Findings<'_> {
    fn messages(&self, image: &Image, topic: &Topic) -> impl Iterator<Item = String> {
        let name = &topic.name;
        let search =
            format!("chronosctl schedule cancel -t {name} -s KEY, which searches all partitions");
        let of_producers = if is_checked(image, topic) {
            // Producers get an error for each misplaced key, so only later cancels count.
            let missed = self.missed.iter().find(|missed| missed.was_checked);
            missed.map(|missed| format!(
                "{}; the record has another record key, or is older than {PARTITIONER}=java; cancel such records with {search}",
                describe(missed)
            ))
        } else {
            let cause = (self.disagreement(topic.partitions.len()))
                .or_else(|| self.missed.first().copied().map(describe));
            // The setting does not act in a pulled topic.
            let check = if image.is_pulled(name) {
                String::new()
            } else {
                format!(", and run chronosctl topic alter {name} -c {PARTITIONER}=java")
            };
            cause.map(|cause| format!(
                "{cause}; give all producers the same record key and Java's partitioner (librdkafka: partitioner=murmur2_random){check}; cancel the records that are already held with {search}"
            ))
        };
        let of_growth = self.has_grown.then(|| format!(
            "partitions were added while records with schedule keys were held, so their cancels and replacements can reach other partitions; until these records are gone, cancel with {search}"
        ));
        of_producers.into_iter().chain(of_growth)
    }

    fn disagreement(&self, partitions: usize) -> Option<String> {
        let mut users = BTreeMap::<_, Vec<_>>::new();
        for (client, counts) in &self.clients {
            for partitioner in partitioners(counts, partitions) {
                users
                    .entry(partitioner)
                    .or_default()
                    .push(format!("'{}'", client.escape_debug()));
            }
        }
        let uses = users.iter().map(|(partitioner, clients)| {
            format!(
                "{} by {}",
                partitioner.name(),
                telemetry::first_few(clients.iter().cloned())
            )
        });
        (users.len() > 1).then(|| {
            let uses = uses.collect::<Vec<_>>().join("; ");
            format!("producers use different partitioners ({uses}), so cancels and replacements miss their records")
        })
    }
}

fn describe(missed: &MissedCancel) -> String {
    format!(
        "a cancel by '{}' has found nothing in partition {}, and partition {} still holds its key",
        missed.client_id.escape_debug(),
        missed.sent_to,
        missed.held_in
    )
}

/// Returns the problems of all topics.
pub(super) fn problems(image: &Image, reports: &Reports) -> Vec<Problem> {
    let mut topics = BTreeMap::<TopicId, Findings<'_>>::new();
    for of_node in reports
        .values()
        .flatten()
        .map(|report| &report.misplaced_keys)
    {
        for topic in &of_node.grown {
            topics.entry(*topic).or_default().has_grown = true;
        }
        for placements in &of_node.placements {
            let findings = topics.entry(placements.topic).or_default();
            findings.missed.extend(&placements.missed);
            for (client, counts) in &placements.clients {
                let sums = findings.clients.entry(client).or_default();
                for (sum, count) in sums.iter_mut().zip(counts) {
                    *sum += count;
                }
            }
        }
    }
    let mut found = Vec::new();
    for (id, findings) in &topics {
        if let Some(topic) = image.topic_by_id(*id) {
            let messages = findings.messages(image, topic);
            found.extend(messages.map(|why| problem(Reason::KeysMisplaced, &topic.name, why)));
        }
    }
    found
}
