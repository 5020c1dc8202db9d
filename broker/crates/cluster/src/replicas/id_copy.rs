//! Copies the message ids of a leader to a replica that lacks those of removed records (ADR 26). The replica is in sync meanwhile.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use anyhow::Context;
use common::{blocking::run_in_place, units::PartitionKey};
use partition::{
    Replica,
    message_ids::{IdPage, PageRequest},
};
use peers::{CallError, Kind, Payload, Purpose, json, split_head, with_head};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{debug, info, warn};

use super::{
    LeaderEpochOf, ReplicaManager,
    following::{ASK_AGAIN_EVERY, FETCH_TIMEOUT, REPORT_EVERY, REPORTED_AFTER},
    manager::leader_address,
    throttle::Rates,
};

/// The pause after a round in which a copy has failed.
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// How often a copy that has begun asks again for a page, so that a broken connection does not waste it.
const PAGE_RETRIES: u32 = 2;

/// Asks a leader for a page of message ids.
#[derive(Debug, Serialize, Deserialize)]
struct IdCall {
    of: LeaderEpochOf,
    page: PageRequest,
}

impl ReplicaManager {
    /// Copies the ids that replicas of this node lack, one partition at a time. Runs until it is dropped.
    pub(crate) async fn copy_ids(self: Arc<Self>) {
        let mut reconciled = self.registry.watch();
        let mut failing = HashMap::new();
        loop {
            failing = self.copy_round(&failing).await;
            if !failing.is_empty() {
                sleep(RETRY_AFTER).await;
            } else if reconciled.changed().await.is_err() {
                return;
            }
        }
    }

    /// Tries each copy once. Takes and returns the partitions whose copy has failed, each with the time of its next warning.
    async fn copy_round(
        &self,
        failed: &HashMap<PartitionKey, Instant>,
    ) -> HashMap<PartitionKey, Instant> {
        let (mut failing, mut silent) = (HashMap::new(), BTreeSet::new());
        for replica in self.registry.replicas_awaiting_ids(&self.metadata.image()) {
            if replica.preparation.has_copied_ids() || silent.contains(&replica.leader) {
                continue;
            }
            let topic = &*replica.topic;
            let partition = replica.key.index;
            let leader = replica.leader.map(|node| node.0);
            let error = match self.copy_ids_of(&replica).await {
                Ok(ids) => {
                    info!(
                        topic,
                        partition,
                        leader,
                        ids,
                        why = "the replica lacked those of removed records",
                        "copied the message ids of the leader"
                    );
                    continue;
                }
                Err(error) => error,
            };
            run_in_place(|| self.registry.discard_id_copy());
            if !matches!(error.downcast_ref(), None | Some(CallError::Failed(_))) {
                silent.insert(replica.leader);
            }
            let (now, problem) = (Instant::now(), format!("{error:#}"));
            let mut warn_at = failed
                .get(&replica.key)
                .copied()
                .unwrap_or(now + REPORTED_AFTER);
            if now >= warn_at {
                warn!(
                    topic,
                    partition, leader, problem, "this replica gets no message ids from its leader"
                );
                warn_at = now + REPORT_EVERY;
            } else {
                debug!(
                    topic,
                    partition, leader, problem, "cannot copy message ids now"
                );
            }
            failing.insert(replica.key, warn_at);
        }
        failing
    }

    /// Replaces the ids of a replica by those of its leader. Returns their number.
    async fn copy_ids_of(&self, replica: &Replica) -> anyhow::Result<usize> {
        let image = self.metadata.image();
        let leader = leader_address(&image, replica).context("the partition has no leader")?;
        let peer = self.peers.get(leader, Purpose::CatchUp);
        let of = LeaderEpochOf {
            topic: replica.key.topic,
            partition: replica.key.index,
            epoch: replica.epoch.0,
        };
        let mut copy = run_in_place(|| self.registry.begin_id_copy(replica));
        let (mut from, mut retries) = (None, 0);
        let current_rates = || {
            let image = self.metadata.image();
            // Clients wait until another replica can take over from a damaged leader.
            let is_urgent = image
                .partition((of.topic, of.partition))
                .is_some_and(|p| p.damaged.contains(&p.leader_id()));
            if is_urgent {
                Rates::default()
            } else {
                self.received.rates(&image, replica.key)
            }
        };
        loop {
            let rates = current_rates();
            let page = PageRequest {
                from,
                bytes_max: self.received.response_bytes(rates),
            };
            let call = json(&IdCall { of, page }).map_err(anyhow::Error::msg)?;
            let response = peer.call(Kind::MessageIds, call, FETCH_TIMEOUT).await;
            if response.is_err() && retries > 0 {
                retries -= 1;
                sleep(RETRY_AFTER).await;
                continue;
            }
            retries = PAGE_RETRIES;
            let (page, entries): (Option<IdPage>, _) =
                split_head(response?).map_err(anyhow::Error::msg)?;
            let resume_at = Instant::now() + self.received.take(rates, entries.len());
            if let Some(page) = page {
                run_in_place(|| copy.add(page, &entries))?;
            }
            from = page.and_then(|page| page.next);
            let pause = async {
                while Instant::now() < resume_at && current_rates() == rates {
                    sleep_until(resume_at.min(Instant::now() + ASK_AGAIN_EVERY)).await;
                }
            };
            if from.is_none() {
                let copied = run_in_place(|| copy.finish());
                // The next partition shares the throttle.
                pause.await;
                return copied;
            }
            pause.await;
        }
    }

    /// Answers the call of a replica for a page of message ids.
    pub(crate) async fn handle_id_call(&self, payload: &[u8]) -> Result<Payload, String> {
        let IdCall { of, page } =
            serde_json::from_slice(payload).map_err(|error| error.to_string())?;
        let key = PartitionKey {
            topic: of.topic,
            index: of.partition,
        };
        let led = self.led(key).filter(|led| led.epoch.0 == of.epoch);
        let led = led.ok_or("this node does not lead the partition in that epoch")?;
        let read = move || {
            let (page, entries) = led
                .partition
                .id_page(page)
                .map_err(|error| format!("{error:#}"))?
                .unzip();
            // A follower may remove or replace its ids.
            if !led.is_current() {
                return Err("this node does not lead the partition any more".to_owned());
            }
            with_head(&page, entries.unwrap_or_default().into())
        };
        tokio::task::spawn_blocking(read)
            .await
            .map_err(|error| error.to_string())?
    }
}
