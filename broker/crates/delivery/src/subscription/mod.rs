//! A member that a node runs for a gRPC client. It has the credits, and polls each leader of its topic. See ADR 20.
//!
//! ```text
//! Subscription ─┬─ member ──> coordinator of the group
//!               └─ polls ───> leader: reports the locks, waits for news, acquires       answers ──> leader, from any node
//! ```

mod calls;
mod credits;
mod in_flight;
mod leader;
mod member;

use std::{
    collections::BTreeSet,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use common::units::NodeId;
use coordinators::group::Refused;
use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use kafka_compat::protocol::error::ResponseError as Kafka;
use tokio::{
    sync::{OwnedSemaphorePermit, mpsc},
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};

use self::{
    credits::Credits,
    leader::{Offer, Poll, Polled},
    member::Member,
};
pub use self::{
    in_flight::InFlight,
    leader::{Answer, Locked},
    member::Subscriber,
};
use crate::{partitions::SharePartitions, window::Holder};

/// The pause after a leader has not responded.
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// After this time without a response of a leader, a client should try another node.
const LEADER_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a last try runs alone. A record that crashes its worker does so early, and a slow one must not stop the stream.
const LAST_TRY_ISOLATION: Duration = Duration::from_secs(5);
/// How long a join waits for the leaders to load the windows.
const LOAD_TIMEOUT: Duration = Duration::from_secs(3);

/// Why a subscription has ended.
#[derive(Debug)]
pub enum Ended {
    /// The client has all records that it wants, or is gone.
    Done,
    /// As many locks in a row have expired as the client has credits.
    NotAnswered,
    /// The node stops.
    Stopping,
    /// The group or the topic cannot be used any more.
    Refused(Refused),
}

/// A member that has joined its group.
#[derive(Debug)]
pub struct Subscription {
    member: Member,
    credits: Credits,
    /// The deliveries that the client still wants.
    wanted: AtomicUsize,
    /// The locks that have expired since the last answer.
    unanswered: AtomicUsize,
}

impl Subscription {
    /// Joins a group, to get `wanted` deliveries with at most `credits` locks at once.
    pub async fn join(
        shares: &Arc<SharePartitions>,
        subscriber: Subscriber,
        credits: usize,
        wanted: usize,
    ) -> Result<Self, Refused> {
        Ok(Self {
            member: Member::join(Arc::clone(shares), subscriber).await?,
            credits: Credits::new(credits),
            wanted: wanted.into(),
            unanswered: 0.into(),
        })
    }

    /// Lets the leaders load their windows, so that a group which begins at the end gets the records that are produced from now on.
    pub async fn load(&self) {
        let leaders = self.leaders().unwrap_or_default();
        let loads = join_all(leaders.into_iter().map(|node| self.load_at(node)));
        let _loaded = timeout(LOAD_TIMEOUT, loads).await;
    }

    async fn load_at(&self, node: NodeId) {
        let shares = &self.member.shares;
        while shares.poll(node, self.first_poll()).await.is_none() {
            sleep(RETRY_AFTER).await;
        }
    }

    fn first_poll(&self) -> Poll {
        Poll {
            group: self.member.subscriber.group.clone(),
            topic: self.member.subscriber.topic,
            holder: Holder {
                member: self.member.number,
                attempt: 0,
            },
            known: None,
            acquire: 0,
            is_busy: true,
        }
    }

    /// Acquires records, and passes them through `wrap`. Nothing is acquired until the last [`InFlight`] is dropped.
    pub fn start<T: Send + 'static>(
        self,
        wrap: impl Fn(Vec<Locked>, InFlight) -> T + Send + Sync + 'static,
    ) -> (mpsc::Receiver<T>, JoinHandle<Ended>) {
        let ((sender, receiver), runtime) = (mpsc::channel(1), self.member.shares.runtime.clone());
        let task = runtime.spawn(async move {
            let ended = Box::pin(self.run(&sender, &wrap)).await;
            self.member.leave().await;
            ended
        });
        (receiver, task)
    }

    async fn run<T>(
        &self,
        sender: &mpsc::Sender<T>,
        wrap: &impl Fn(Vec<Locked>, InFlight) -> T,
    ) -> Ended {
        let context = &self.member.shares.context;
        let (mut images, mut heartbeats) =
            (context.store.metadata.watch(), pin!(self.member.stay()));
        let (mut nodes, mut polls) = (BTreeSet::new(), FuturesUnordered::new());
        loop {
            let Some(leaders) = self.leaders() else {
                return Ended::Refused(Refused::new(
                    Kafka::UnknownTopicOrPartition,
                    "the topic was deleted".into(),
                ));
            };
            let new = leaders.into_iter().filter(|node| nodes.insert(*node));
            polls
                .extend(new.map(|node| async move { (node, self.poll(node, sender, wrap).await) }));
            tokio::select! {
                () = sender.closed() => return Ended::Done,
                () = context.stopped.cancelled() => return Ended::Stopping,
                refused = &mut heartbeats => return Ended::Refused(refused),
                Ok(()) = images.changed() => {}
                Some((node, ended)) = polls.next() => {
                    if let Some(ended) = ended {
                        return ended;
                    }
                    nodes.remove(&node);
                }
            }
        }
    }

    fn leaders(&self) -> Option<BTreeSet<NodeId>> {
        let image = self.member.shares.context.store.metadata.image();
        let partitions = &image.topic_by_id(self.member.subscriber.topic)?.partitions;
        Some(
            partitions
                .iter()
                .map(metadata::PartitionState::leader_id)
                .filter(|node| *node != NodeId::NONE)
                .collect(),
        )
    }

    /// Polls a node, and has a credit for each lock there. Returns `None` when the node leads no partition of the topic.
    async fn poll<T>(
        &self,
        node: NodeId,
        sender: &mpsc::Sender<T>,
        wrap: &impl Fn(Vec<Locked>, InFlight) -> T,
    ) -> Option<Ended> {
        let (shares, mut poll) = (&self.member.shares, self.first_poll());
        let mut credits = self.credits.none()?;
        let (mut turn, mut last_try, mut responded_at) = (None, None, Instant::now());
        loop {
            let known = poll.known.unwrap_or_default();
            let (polled, in_flight) = tokio::select! {
                biased;
                Some((free, turn)) = self.credits.reserve(poll.is_for_last_try(), &mut turn), if known.offer != Offer::Nothing => {
                    let count = free.num_permits();
                    credits.merge(free);
                    let (polled, in_flight) = self.acquire(node, &poll, count, turn).await?;
                    (polled, Some(in_flight))
                }
                polled = shares.poll(node, poll.clone()) => (polled, None),
            };
            let Some(Polled { status, records }) =
                polled.filter(|polled| !polled.records.is_empty() || self.is_leader(node))
            else {
                drop((
                    in_flight,
                    turn.take(),
                    credits.split(credits.num_permits().saturating_sub(known.locks)),
                ));
                // A node that stops leading loses its locks.
                self.is_leader(node).then_some(())?;
                if responded_at.elapsed() > LEADER_TIMEOUT {
                    let why = format!("node {node} does not respond; subscribe at another node");
                    return Some(Ended::Refused(Refused::new(Kafka::RequestTimedOut, why)));
                }
                poll.known = poll.known.map(leader::Status::without_records);
                sleep(RETRY_AFTER).await;
                continue;
            };
            (poll.known, responded_at) = (Some(status), Instant::now());
            turn.take_if(|_| status.offer == Offer::Nothing);
            if let Some(sent) = in_flight.as_ref().filter(|_| status.has_last_try) {
                let config = shares.context.config_of(&poll.group);
                let is_last = records.iter().any(|locked| locked.has_last_try(&config));
                last_try = is_last.then(|| (Arc::clone(&sent.turn), responded_at));
            }
            last_try
                .take_if(|(_, began)| !status.has_last_try || began.elapsed() > LAST_TRY_ISOLATION);
            drop(credits.split(credits.num_permits().saturating_sub(status.locks)));
            let acquired = records.iter().map(Locked::count).sum::<usize>();
            if let Some(mut in_flight) = in_flight {
                in_flight.on_locked(&records);
                // The channel is empty, because each message has the turn.
                if acquired > 0 && sender.try_send(wrap(records, in_flight)).is_err() {
                    return Some(Ended::Done);
                }
            }
            if self.wanted.fetch_sub(acquired, Relaxed) == acquired {
                return Some(Ended::Done);
            }
            let expired = status.expired.saturating_sub(known.expired);
            if known.locks + acquired > status.locks + expired {
                self.unanswered.store(0, Relaxed);
            } else if self.unanswered.fetch_add(expired, Relaxed) + expired >= self.credits.total {
                return Some(Ended::NotAnswered);
            }
        }
    }

    /// Acquires records for `free` credits. The call outlasts the stream, so that a release cannot overtake it.
    async fn acquire(
        &self,
        node: NodeId,
        last: &Poll,
        free: usize,
        turn: OwnedSemaphorePermit,
    ) -> Option<(Option<Polled>, InFlight)> {
        let in_flight = InFlight::new(&self.member, node, turn);
        let poll = Poll {
            holder: in_flight.holder(),
            acquire: free.min(self.wanted.load(Relaxed)),
            is_busy: free < self.credits.total && !last.is_for_last_try(),
            ..last.clone()
        };
        let shares = Arc::clone(&self.member.shares);
        let call = async move { (shares.poll(node, poll).await, in_flight) };
        self.member.shares.runtime.spawn(call).await.ok()
    }

    fn is_leader(&self, node: NodeId) -> bool {
        self.leaders()
            .is_some_and(|leaders| leaders.contains(&node))
    }
}
