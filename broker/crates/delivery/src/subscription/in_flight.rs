//! Releases the records of an acquisition that never leave the node of their subscription, so that they lose no try.
//!
//! That happens if the response of the leader is lost, if the node has no memory for them, or if the stream ends.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use common::units::{NodeId, TopicId};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::OwnedSemaphorePermit,
    time::{sleep, timeout},
};
use uuid::Uuid;

use super::{Locked, RETRY_AFTER, member::Member};
use crate::{
    partitions::SharePartitions,
    window::{ALL, Holder},
};

/// The records of an acquisition that the client has not got.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Unsent {
    group: String,
    topic: TopicId,
    holder: Holder,
    /// Their offsets by partition; `None` until the leader has responded.
    spans: Option<BTreeMap<i32, Range<i64>>>,
}

/// An acquisition, from before its poll until its records are sent. Dropping it releases the unsent records.
#[derive(Debug)]
pub struct InFlight {
    shares: Arc<SharePartitions>,
    leader: NodeId,
    unsent: Unsent,
    /// Delays the next acquisition.
    pub(super) turn: Arc<OwnedSemaphorePermit>,
}

impl InFlight {
    pub(super) fn new(member: &Member, leader: NodeId, turn: OwnedSemaphorePermit) -> Self {
        // The second half of a UUID is never 0.
        let holder = Holder {
            member: member.number,
            attempt: Uuid::new_v4().as_u64_pair().1,
        };
        Self {
            shares: Arc::clone(&member.shares),
            leader,
            unsent: Unsent {
                group: member.subscriber.group.clone(),
                topic: member.subscriber.topic,
                holder,
                spans: None,
            },
            turn: Arc::new(turn),
        }
    }

    /// Returns the holder of the locks.
    pub fn holder(&self) -> Holder {
        self.unsent.holder
    }

    /// Notes the response of the leader.
    pub(super) fn on_locked(&mut self, records: &[Locked]) {
        let spans = records.iter().filter_map(|locked| {
            let ranges = &locked.acquired.ranges;
            let span = ranges.first()?.0.start..ranges.last()?.0.end;
            Some((locked.partition, span))
        });
        self.unsent.spans = Some(spans.collect());
    }

    /// Lets the tries of the records of a partition count, up to and including `offset`.
    pub fn count_tries(&mut self, partition: i32, offset: i64) {
        let spans = self.unsent.spans.as_mut();
        if let Some(span) = spans.and_then(|spans| spans.get_mut(&partition)) {
            span.start = offset + 1;
        }
    }
}

impl Drop for InFlight {
    /// Calls the leader until it responds, or the locks have expired.
    fn drop(&mut self) {
        let spans = self.unsent.spans.as_ref();
        if spans.is_some_and(|spans| spans.values().all(Range::is_empty)) {
            return;
        }
        let (shares, leader, unsent) = (Arc::clone(&self.shares), self.leader, self.unsent.clone());
        let lock = shares.context.config_of(&unsent.group).lock_duration();
        let calls = async move {
            while shares.release_unsent(leader, &unsent).await.is_none() {
                sleep(RETRY_AFTER).await;
            }
        };
        let runtime = &self.shares.runtime;
        runtime.spawn(async move { timeout(lock, calls).await });
    }
}

impl Unsent {
    /// Releases the records on their leader.
    pub(super) fn release(&self, shares: &SharePartitions) {
        for share in shares.of_group(&self.group) {
            let span = match &self.spans {
                Some(spans) => spans.get(&share.key.index).cloned(),
                None => Some(ALL),
            };
            if let Some(span) = span.filter(|_| share.key.topic == self.topic) {
                share.with_window(share.config(), |window, rules| {
                    window.release(span, self.holder, false, rules);
                });
            }
        }
    }
}
