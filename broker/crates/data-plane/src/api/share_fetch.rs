//! ShareFetch (key 78) and ShareAcknowledge (key 79): versions 1 and 2 (KIP-932). Both acknowledge records; ShareFetch then acquires others.
//!
//! v2 renews locks (KIP-1222), and can limit the number of records strictly (KIP-1206).

use std::{collections::HashSet, sync::Arc, time::Duration};

use common::units::PartitionKey;
use coordinators::group::{Refused, is_share_member_id};
use delivery::{Budget, PendingCommit, RESPONSE_BYTES_MAX, Session, Unconfirmed};
use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use kafka_compat::{
    protocol::messages::{ApiKey, TopicName},
    service::Reply,
    share_request::{FetchSizes, ShareRequest},
    share_response::{PartitionResult, ShareResponse},
};
use metadata::SHARE_GROUP_STATE;
use partition::Partition;
use security::acl::{Operation, Resource};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{error_code::Kafka, fetch, lookup};
use crate::{Broker, auth::Caller};

/// The most partitions of a session that do not exist. Some are new, and not in the metadata of this node yet.
const UNKNOWN_PARTITIONS_MAX: usize = 1_000;
const BATCH_OPTIMIZED: i8 = 0;
const RECORD_LIMIT: i8 = 1;

/// A request whose acknowledgements are applied.
struct Accepted {
    session: Arc<Session>,
    acknowledged: Vec<(PartitionKey, Result<PendingCommit, Refused>)>,
    /// The partitions to fetch from.
    keys: Vec<PartitionKey>,
}

/// A request, and its response so far.
struct Exchange {
    broker: Arc<Broker>,
    caller: Caller,
    deadline: Instant,
    response: ShareResponse,
}

/// Applies the acknowledgements before it returns, so that they count even if the client closes its connection at once.
pub(super) fn handle(
    broker: Arc<Broker>,
    caller: &Caller,
    (api, version): (ApiKey, i16),
    request: &ShareRequest,
) -> Reply {
    let sizes = request.fetch;
    let wait_ms = sizes.and_then(|sizes| sizes.max_wait_ms.try_into().ok());
    let deadline = Instant::now() + Duration::from_millis(wait_ms.unwrap_or(0));
    let mut exchange = Exchange {
        broker,
        caller: caller.detached(),
        deadline: caller.expires().map_or(deadline, |end| end.min(deadline)),
        response: ShareResponse::default(),
    };
    let accepted = exchange.accept(request);
    let response = async move {
        match accepted {
            Ok(accepted) => exchange.complete(accepted, sizes).await,
            Err(code) => exchange.refuse(code).await,
        }
        exchange.response.encode(api, version)
    };
    Reply::Later(response.boxed())
}

/// Returns whether a request has several lists of acknowledgements for one partition. Each could take a pass over the whole window.
fn repeats_partition(request: &ShareRequest) -> bool {
    let mut seen = HashSet::new();
    request
        .partitions
        .iter()
        .any(|(key, acks)| !acks.is_empty() && !seen.insert(*key))
}

impl Exchange {
    fn accept(&mut self, request: &ShareRequest) -> Result<Accepted, Kafka> {
        let session = self.session(request)?;
        let mut keys = Vec::new();
        if request.fetch.is_some() && !request.closes() {
            keys = session.update(request);
            let image = self.broker.metadata.image();
            let unknown = keys
                .iter()
                .filter(|key| image.partition((key.topic, key.index)).is_none());
            if unknown.count() > UNKNOWN_PARTITIONS_MAX {
                session.close();
                return Err(Kafka::ShareSessionNotFound);
            }
        }
        let mut acknowledged = Vec::new();
        for (key, batches) in &request.partitions {
            if !batches.is_empty() {
                let led = self.partition(*key).map_err(Refused::from);
                acknowledged.push((
                    *key,
                    led.and_then(|_| session.acknowledge(*key, batches, request)),
                ));
            } else if request.opens() || request.fetch.is_none() {
                self.result(*key);
            }
        }
        if request.closes() {
            session.close();
        }
        Ok(Accepted {
            session,
            acknowledged,
            keys,
        })
    }

    /// Checks a request, and returns its session.
    fn session(&self, request: &ShareRequest) -> Result<Arc<Session>, Kafka> {
        if request.group.is_empty() {
            return Err(Kafka::InvalidRequest);
        }
        self.caller
            .check(Operation::Read, Resource::group(&request.group))?;
        let has_valid_sizes = request.fetch.is_none_or(|sizes| {
            let fetches = [
                sizes.max_wait_ms,
                sizes.min_bytes,
                sizes.max_bytes,
                sizes.max_records,
            ] != [0; 4];
            matches!(sizes.acquire_mode, BATCH_OPTIMIZED | RECORD_LIMIT)
                && !(request.renews && fetches)
        });
        let sessions = &self.broker.share_sessions;
        if !has_valid_sizes || !is_share_member_id(&request.member) || repeats_partition(request) {
            Err(Kafka::InvalidRequest)
        } else if !request.opens() {
            sessions.resume(request)
        } else if request.fetch.is_none() {
            Err(Kafka::InvalidShareSessionEpoch)
        } else if request.partitions.iter().any(|(_, acks)| !acks.is_empty()) {
            Err(Kafka::InvalidRequest)
        } else {
            let login = self.caller.session();
            let client = match login.user() {
                security::ANONYMOUS => login.address.to_string(),
                _ => login.principal.clone(),
            };
            sessions.open(
                request,
                client,
                self.caller.closed(),
                self.broker.config.get().groups.share.max_sessions,
            )
        }
    }

    fn partition(&self, key: PartitionKey) -> Result<Arc<Partition>, Kafka> {
        let image = self.broker.metadata.image();
        let topic = lookup::topic(
            &image,
            (&self.caller, Operation::Read),
            &TopicName::default(),
            key.topic,
            true,
        )?;
        // No group has an assignment before this topic exists, and a load would be repeated until the session ends.
        let state = image.topics.get(SHARE_GROUP_STATE);
        if state.is_none_or(|state| !state.internal) {
            return Err(Kafka::UnknownTopicOrPartition);
        }
        lookup::partition(&self.broker, topic, key.index, lookup::NO_EPOCH)
    }

    fn result(&mut self, key: PartitionKey) -> &mut PartitionResult {
        self.response.partitions.entry(key).or_default()
    }

    async fn refuse(&mut self, code: Kafka) {
        // Clients would try again at once.
        if code == Kafka::ShareSessionLimitReached {
            sleep_until(self.deadline).await;
        }
        self.response.error = Some(code);
    }

    async fn complete(&mut self, accepted: Accepted, sizes: Option<FetchSizes>) {
        self.response.lock_ms = accepted.session.config().lock_ms;
        for (key, applied) in accepted.acknowledged {
            let committed = async { Ok(applied?.wait().await?) }.await;
            let result = self.result(key);
            if let Err(Refused { code, why }) = committed {
                (result.ack_error, result.ack_message) = (Some(code), why);
            }
        }
        if let Some(sizes) =
            sizes.filter(|sizes| sizes.max_records > 0 && !accepted.keys.is_empty())
        {
            self.fetch(&accepted.session, accepted.keys, sizes).await;
        }
        self.name_leaders();
    }

    /// Waits for records, and acquires them.
    async fn fetch(&mut self, session: &Session, mut keys: Vec<PartitionKey>, sizes: FetchSizes) {
        let size = |bytes: i32| usize::try_from(bytes).unwrap_or(0).min(RESPONSE_BYTES_MAX);
        session.rotate(&mut keys);
        let mut acquired = Vec::new();
        while !session.ended.is_cancelled() {
            let mut is_last = Instant::now() >= self.deadline;
            let has_enough =
                is_last || sizes.min_bytes <= 1 || session.has_bytes(size(sizes.min_bytes));
            let wanted = Budget {
                records: if has_enough {
                    sizes.max_records.into()
                } else {
                    0
                },
                is_strict: sizes.acquire_mode == RECORD_LIMIT,
                bytes: size(sizes.max_bytes),
                range_len: sizes.batch_size.into(),
                ..Budget::default()
            };
            let (mut budget, config) = session.plan(&keys, wanted).await;
            // A claim can begin or end during the fetches.
            let (next_plan, mut news) = (session.next_plan(), FuturesUnordered::new());
            keys.retain(|key| {
                let fetched = self.partition(*key).and_then(|source| {
                    let fetched = session.fetch(&source, &mut budget, config)?;
                    news.push(fetched.news);
                    acquired.extend(fetched.records);
                    Ok(())
                });
                if let Err(code) = fetched {
                    self.result(*key).fetch_error = Some(code);
                    // The client cannot fix other errors by asking again at once.
                    is_last |= code == Kafka::NotLeaderOrFollower;
                }
                fetched.is_ok()
            });
            if is_last || budget.is_used {
                break;
            }
            news.push(session.ended.clone().cancelled_owned().boxed());
            let sooner =
                |time: Option<Instant>, end: Instant| time.map_or(end, |time| time.min(end));
            self.deadline = sooner(session.early_deadline(&config), self.deadline);
            let _woken = timeout_at(
                sooner(next_plan.or(session.next_plan()), self.deadline),
                news.next(),
            )
            .await;
        }
        self.confirm(acquired).await;
    }

    /// Adds the acquired records to the response when they may be sent.
    async fn confirm(&mut self, acquired: Vec<Unconfirmed>) {
        for (key, confirmed) in Unconfirmed::confirm(acquired).await {
            let result = self.response.partitions.entry(key).or_default();
            match confirmed {
                Ok(sent) => (result.records, result.acquired) = (sent.batches, sent.ranges),
                Err(code) => result.fetch_error = Some(code),
            }
            if let Some(throttle) = self.caller.throttle() {
                throttle.share_fetch(result.records.len());
            }
        }
    }

    /// Adds the leaders of the partitions for which the client has asked the wrong node (KIP-951).
    fn name_leaders(&mut self) {
        let image = self.broker.metadata.image();
        for (key, result) in &mut self.response.partitions {
            let errors = [result.fetch_error, result.ack_error];
            if errors.iter().any(|error| {
                matches!(
                    error,
                    Some(Kafka::NotLeaderOrFollower | Kafka::FencedLeaderEpoch)
                )
            }) {
                let state = image.partition((key.topic, key.index));
                result.leader =
                    Some(state.map_or((-1, -1), |state| (state.leader_id().0, state.leader_epoch)));
                if self.response.nodes.is_empty() {
                    self.response.nodes = fetch::nodes(&image, self.caller.listener());
                }
            }
        }
    }
}
