//! Keeps a subscription in its group, so that it is listed and the group cannot be reset. It takes records of all partitions.

use std::{sync::Arc, time::Duration};

use common::units::{PartitionKey, TopicId};
use coordinators::group::{Refused, STREAM_MEMBER_PREFIX, ShareHeartbeat};
use kafka_compat::protocol::error::ResponseError as Kafka;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use crate::{context::DeliveryContext, partitions::SharePartitions};

/// After this time without its coordinator, a client should try another node.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(15);
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// A client that wants records.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Subscriber {
    /// The id of the group.
    pub group: String,
    /// The id of the topic.
    pub topic: TopicId,
    /// The name of the topic.
    pub topic_name: String,
    /// The address of the client.
    pub host: String,
}

/// A heartbeat, which joins if necessary.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Heartbeat {
    pub(super) subscriber: Subscriber,
    member: u64,
    leaves: bool,
}

#[derive(Debug)]
pub(super) struct Member {
    pub(super) shares: Arc<SharePartitions>,
    pub(super) subscriber: Subscriber,
    /// Identifies the member and its locks.
    pub(super) number: u64,
}

impl Member {
    pub(super) async fn join(
        shares: Arc<SharePartitions>,
        subscriber: Subscriber,
    ) -> Result<Self, Refused> {
        let member = Self {
            shares,
            subscriber,
            number: Uuid::new_v4().as_u64_pair().1,
        };
        member.renew(None).await?;
        Ok(member)
    }

    /// Sends heartbeats until one fails.
    pub(super) async fn stay(&self) -> Refused {
        let (mut initialized, mut renewed_at) = (None, Instant::now());
        loop {
            let config = self.shares.context.config_of(&self.subscriber.group);
            let millis = |ms: i32| Duration::from_millis(ms.unsigned_abs().into());
            sleep(millis(config.heartbeat_interval_ms)).await;
            match self.renew(initialized).await {
                Ok(now) => {
                    // A group that has lost its members can be deleted, and reach the same epoch again.
                    let has_expired = renewed_at.elapsed() >= millis(config.session_timeout_ms);
                    initialized = (!has_expired).then_some(now);
                    renewed_at = Instant::now();
                }
                Err(refused) => return refused,
            }
        }
    }

    pub(super) async fn leave(&self) {
        // After an error, the session of the member expires.
        let _ = timeout(LEAVE_TIMEOUT, self.heartbeat(true)).await;
    }

    async fn heartbeat(&self, leaves: bool) -> Result<i32, Refused> {
        self.shares.heartbeat(self.request(leaves)).await
    }

    fn request(&self, leaves: bool) -> Heartbeat {
        Heartbeat {
            subscriber: self.subscriber.clone(),
            member: self.number,
            leaves,
        }
    }

    /// Sends a heartbeat, and lets the group fetch from all partitions. Returns the member's epoch and their number.
    async fn renew(&self, initialized: Option<(i32, usize)>) -> Result<(i32, usize), Refused> {
        let (store, topic) = (&self.shares.context.store, self.subscriber.topic);
        let attempt = || async {
            let epoch = self.heartbeat(false).await?;
            let count = store
                .metadata
                .image()
                .topic_by_id(topic)
                .map_or(0, |topic| topic.partitions.len());
            if initialized != Some((epoch, count)) {
                let keys = (0..).take(count).map(|index| PartitionKey { topic, index });
                store
                    .initialize(&self.subscriber.group, keys.collect())
                    .await?;
            }
            Ok::<_, Refused>((epoch, count))
        };
        let attempts = async {
            loop {
                match attempt().await {
                    Err(refused) if refused.code.is_retriable() => sleep(RETRY_AFTER).await,
                    decided => return decided,
                }
            }
        };
        timeout(HEARTBEAT_TIMEOUT, attempts)
            .await
            .map_err(|_| Kafka::CoordinatorNotAvailable)?
    }
}

impl Drop for Member {
    /// Leaves the group, because a join can fail or be canceled halfway. Leaving twice changes nothing.
    fn drop(&mut self) {
        let (shares, request) = (Arc::clone(&self.shares), self.request(true));
        self.shares
            .runtime
            .spawn(async move { timeout(LEAVE_TIMEOUT, shares.heartbeat(request)).await });
    }
}

impl Heartbeat {
    /// Lets this node handle the heartbeat. Returns the epoch of the member.
    pub(super) async fn handle(self, context: &DeliveryContext) -> Result<i32, Refused> {
        let heartbeat = ShareHeartbeat {
            group: self.subscriber.group,
            member: format!("{STREAM_MEMBER_PREFIX}{:x}", self.member),
            epoch: -i32::from(self.leaves),
            rack: None,
            topics: Some([self.subscriber.topic_name].into()),
            client_id: "grpc".into(),
            client_host: self.subscriber.host,
        };
        Ok(context.groups.share_heartbeat(&heartbeat).await?.epoch)
    }
}
