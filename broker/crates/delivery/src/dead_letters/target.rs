//! Appends dead letters on the leader of their partition. A batch can arrive late, and from two leaders of its source.

use std::{fmt::Display, ops::ControlFlow, time::Duration};

use common::{
    blocking::run_in_place,
    units::{Offset, PartitionKey},
};
use kafka_compat::records::{self, RecordRules};
use partition::{Partition, held::accept::accept};
use peers::{Kind, Payload};
use serde::{Deserialize, Serialize};
use storage::{
    batch::{BatchHeader, build_batch},
    log::Origin,
};
use tokio::time::timeout;

use super::{letters::Letters, topic::topic_for};
use crate::{
    context::DeliveryContext,
    state::{Plan, encode},
};

const COMMIT_TIMEOUT: Duration = Duration::from_secs(8);

/// A call to the leader of a partition of a dead-letter topic. Its response is a committed offset there.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Request {
    pub(super) group: String,
    /// The name of the source topic.
    pub(super) source: String,
    /// The source partition, and the leader epoch of the sender.
    pub(super) sender: (PartitionKey, i32),
    pub(super) target: PartitionKey,
    pub(super) batch: Option<(Plan, Letters)>,
}

/// Why a batch is not known to be committed.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Failure {
    /// The partition may have the batch.
    Unknown(String),
    /// The partition does not have the batch, and may not get it.
    Refused(String),
    /// The batch does not fit a segment.
    TooLarge,
}

fn unknown(why: impl Display) -> Failure {
    Failure::Unknown(why.to_string())
}

impl DeliveryContext {
    /// Calls the leader of the target, on this node or on another.
    pub(super) async fn call_target(&self, request: &Request) -> Result<i64, Failure> {
        let node = self.store.metadata.image().leader_of(request.target);
        let node = node.ok_or_else(|| unknown("it has no leader"))?;
        if node == self.store.registry.node_id() {
            return self.call_target_here(request).await;
        }
        let response = self.store.call_node(node, Kind::DeadLetters, request).await;
        response.ok_or_else(|| unknown(format_args!("node {node} does not respond")))?
    }

    /// Answers another node's call with dead letters.
    pub async fn answer_dead_letters(&self, payload: &[u8]) -> Result<Payload, String> {
        let request = postcard::from_bytes(payload).map_err(|e| e.to_string())?;
        encode(&self.call_target_here(&request).await)
    }

    async fn call_target_here(&self, request: &Request) -> Result<i64, Failure> {
        let partition = self
            .store
            .led(request.target)
            .ok_or_else(|| unknown("it is offline, or gets a new leader"))?;
        let Some((plan, letters)) = &request.batch else {
            return Ok(partition.offsets().high_watermark.0);
        };
        // A backup must not have the batch without its plan.
        let uncut = self.store.registry.cut_lock.read().await;
        let appended = run_in_place(|| {
            let _locked = self.dead_letter_lock.lock();
            if !has_batch(&partition, plan)? {
                let topic =
                    topic_for(self, &request.group, &request.source).map_err(Failure::Refused)?;
                if topic.is_none_or(|topic| topic.id != plan.target.topic) {
                    return Err(Failure::Refused(
                        "the dead-letter topic of the group has changed".into(),
                    ));
                }
                self.check_sender(request.sender)?;
                self.append(&partition, plan, letters)?;
            }
            Ok(partition.in_epoch(partition.offsets().log_end))
        });
        drop(uncut);
        let decided = async {
            match &appended {
                Ok(end) => partition.committed(*end).await,
                // The sender can drop a refused plan. A later leader may have its batch.
                Err(Failure::Refused(_)) => {
                    partition.confirmed(partition.request_confirmation()).await
                }
                Err(_) => Ok(()),
            }
        };
        timeout(COMMIT_TIMEOUT, decided)
            .await
            .map_err(|_| unknown("its replicas do not respond"))?
            .map_err(unknown)?;
        appended.map(|end| end.offset.0)
    }

    /// Fails if the source has a later leader. That one may have dropped the plan, while the group named another topic.
    fn check_sender(&self, (source, epoch): (PartitionKey, i32)) -> Result<(), Failure> {
        let image = self.store.metadata.image();
        match image.partition((source.topic, source.index)) {
            Some(state) if state.leader_epoch > epoch => {
                Err(unknown("its source has a new leader"))
            }
            _ => Ok(()),
        }
    }

    fn append(&self, partition: &Partition, plan: &Plan, letters: &Letters) -> Result<(), Failure> {
        let now = self.host.clock().bounds().latest;
        if !partition.has_enough_replicas() {
            return Err(unknown("too few replicas are in sync"));
        }
        if self.store.registry.lacks_space(self.store.registry.now()) {
            return Err(unknown("the disk is nearly full"));
        }
        let header = BatchHeader {
            producer_id: plan.producer_id,
            producer_epoch: 0,
            base_sequence: plan.sequence,
            ..BatchHeader::plain(letters.count.into(), now.0)
        };
        let batch = build_batch(header.with_compression(letters.codec), &letters.records);
        let rules = RecordRules {
            max_message_bytes: usize::MAX,
            inspect: false,
            keys_of: None,
            ..partition
                .config()
                .record_rules(&partition.topic, partition.key.index, (now.0, 0), 0)
        };
        // Only the size can break these rules.
        let checked = records::check_produce(Some(batch), &rules).map_err(|_| Failure::TooLarge)?;
        let bytes = checked.batch.bytes.len();
        partition
            .append(
                accept(checked),
                Origin::Coordinator { guard: None },
                None,
                now,
            )
            .map_err(unknown)?;
        partition.metrics.produced(letters.count.into(), bytes, 0);
        self.metrics
            .shares()
            .dead_letters
            .inc_by(letters.count.into());
        Ok(())
    }
}

/// Returns whether a log has the batch of a plan, committed or not. Blocks on the disk.
fn has_batch(partition: &Partition, plan: &Plan) -> Result<bool, Failure> {
    let log = partition.log();
    if let Some(known) = log
        .producers()
        .iter()
        .find(|known| known.id == plan.producer_id && known.last_sequence >= 0)
    {
        return Ok(known.last_sequence >= plan.sequence);
    }
    let mut is_found = false;
    let walked = log.walk_to_end(Offset(plan.from), i64::MIN, &mut |unit, _| {
        let mut headers = unit.frames.iter().map(|frame| frame.header);
        is_found |= headers.any(|header| {
            header.producer_id == plan.producer_id && header.base_sequence >= plan.sequence
        });
        if is_found {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    });
    walked.map(|()| is_found).map_err(unknown)
}
