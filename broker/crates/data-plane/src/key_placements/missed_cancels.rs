//! Looks for the keys of cancels that have found nothing in the other partitions of their topic. It cancels nothing there.
//!
//! Some programs send a cancel to each partition. So a cancel counts as missed only if the same record is still held one round later.

use std::{sync::Arc, time::Duration};

use common::units::TopicId;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{MissedCancel, Unfound};
use crate::{
    Broker,
    schedule_calls::{self, HeldKey},
};

const ROUND_EVERY: Duration = Duration::from_secs(3);

/// A cancel whose key another partition held in the last round.
struct Suspect {
    cancel: Unfound,
    held: HeldKey,
}

/// Runs until the node stops.
pub async fn search(broker: Arc<Broker>, stopped: CancellationToken) {
    let rounds = async {
        let mut suspects = Vec::new();
        loop {
            sleep(ROUND_EVERY).await;
            for (topic, of_topic) in std::mem::take(&mut suspects) {
                note_still_held(&broker, topic, of_topic).await;
            }
            for (topic, cancels) in broker.key_placements.take_unfound(&broker.metadata.image()) {
                suspects.push((topic, suspects_among(&broker, topic, cancels).await));
            }
        }
    };
    stopped.run_until_cancelled(rounds).await;
}

async fn suspects_among(broker: &Broker, topic: TopicId, cancels: Vec<Unfound>) -> Vec<Suspect> {
    let keys: Vec<_> = cancels.iter().map(|cancel| cancel.key.clone()).collect();
    let found = schedule_calls::find_held(broker, topic, &keys).await;
    let suspects = cancels.into_iter().filter_map(|cancel| {
        let held = (found.iter())
            .find(|held| held.key == cancel.key && held.partition != cancel.partition);
        Some(Suspect {
            held: held?.clone(),
            cancel,
        })
    });
    suspects.collect()
}

/// Notes the cancels as missed whose records are still held.
async fn note_still_held(broker: &Broker, topic: TopicId, suspects: Vec<Suspect>) {
    if suspects.is_empty() {
        return;
    }
    let keys: Vec<_> = suspects
        .iter()
        .map(|suspect| suspect.held.key.clone())
        .collect();
    let found = schedule_calls::find_held(broker, topic, &keys).await;
    for Suspect { cancel, held } in suspects {
        if found.contains(&held) {
            let missed = MissedCancel {
                client_id: cancel.client_id,
                sent_to: cancel.partition,
                held_in: held.partition,
                was_checked: cancel.was_checked,
            };
            broker.key_placements.note_missed(topic, missed);
        }
    }
}
