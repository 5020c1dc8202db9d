//! Looks for the records of accepted cancels that have found nothing in the other partitions of their topic. It cancels nothing there.
//!
//! Some programs send a cancel to each partition. So a cancel counts as missed only if the same record is still held one round later.

use std::{sync::Arc, time::Duration};

use common::units::TopicId;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{
    fault::Fault,
    findings::Unfound,
    leaders::{self, FoundRecord},
    notes,
};
use crate::Broker;

const ROUND_EVERY: Duration = Duration::from_secs(3);

/// The cancels of a topic, and the records that other partitions held for them in the last round.
struct Suspects {
    topic: TopicId,
    cancels: Vec<Unfound>,
    held: Vec<FoundRecord>,
}

/// Runs until the node stops. Each round also repeats the notes that batches have gone without.
pub async fn search(broker: Arc<Broker>, stopped: CancellationToken) {
    let rounds = async {
        let mut suspects = Vec::new();
        loop {
            sleep(ROUND_EVERY).await;
            notes::repeat_skipped(&broker).await;
            for of_topic in std::mem::take(&mut suspects) {
                report_still_held(&broker, of_topic).await;
            }
            for (topic, cancels) in broker.key_findings.take_unfound() {
                let held = held_elsewhere(&broker, topic, &cancels).await;
                if !held.is_empty() {
                    suspects.push(Suspects {
                        topic,
                        cancels,
                        held,
                    });
                }
            }
        }
    };
    stopped.run_until_cancelled(rounds).await;
}

async fn held_elsewhere(broker: &Broker, topic: TopicId, cancels: &[Unfound]) -> Vec<FoundRecord> {
    let sought: Vec<_> = cancels.iter().map(|cancel| cancel.sought.clone()).collect();
    let mut found = leaders::find_cancelled(broker, (topic, None), &sought).await;
    found.retain(|held| {
        cancels
            .get(held.place)
            .is_some_and(|it| it.partition != held.partition)
    });
    found
}

async fn report_still_held(broker: &Broker, suspects: Suspects) {
    let held = held_elsewhere(broker, suspects.topic, &suspects.cancels).await;
    let image = broker.metadata.image();
    if let Some(held) = held.iter().find(|held| suspects.held.contains(held))
        && let Some(cancel) = suspects.cancels.get(held.place)
        && let Some(topic) = image.topic_by_id(suspects.topic)
    {
        let fault = Fault::HeldElsewhere(held.partition);
        (broker.key_findings).add(topic, fault.describe(&cancel.sender, cancel.partition));
    }
}
