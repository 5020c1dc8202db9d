//! Handles the requests of Kafka's transaction APIs. It finds the shard of a transactional id, gets new producer ids,
//! and writes the markers at the end of a transaction.

use std::{collections::HashSet, sync::Arc, time::Duration};

use common::units::Producer;
use kafka_compat::protocol::error::ResponseError as Kafka;
use metadata::{Metadata, MetadataError, ProducerIds};
use parking_lot::Mutex;
use partition::{Registry, firing::fire_loop::FireHandle};
use settings::{LiveConfig, TransactionConfig};
use storage::control::{Marker, MarkerKind};
use tokio::{sync::mpsc, time::timeout};
use tokio_util::sync::CancellationToken;
use tracing::{error, warn};

use super::{
    Listed, Partitions, Transaction, TransactionShard,
    end_waiters::EndWaiters,
    ending::EndRequest,
    markers::{self, Failed},
    shard::{Decision, Ending, MayNeedId},
    state::InitRequest,
};
use crate::{Coordinator, CoordinatorError, CoordinatorOptions, Now, group::Groups, partition_of};

/// The response to EndTxn waits this long for the markers. A client that gets it earlier begins its next transaction too early, and then
/// waits longer than the markers take.
const END_TIMEOUT: Duration = Duration::from_millis(500);
/// How long to wait before a marker that could not be written is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The interval at which a pause of commits looks for missing markers.
const MARKERS_CHECK_EVERY: Duration = Duration::from_millis(2);

/// The parts of the node that transactions use.
#[derive(Clone, Debug)]
pub struct TransactionContext {
    /// The metadata.
    pub metadata: Metadata,
    /// The open partitions.
    pub registry: Arc<Registry>,
    /// The groups, whose offsets can be part of transactions.
    pub groups: Groups,
    /// Fires held records whose transaction is committed.
    pub fire: FireHandle,
    /// Allocates producer ids.
    pub producer_ids: Arc<ProducerIds>,
    /// The settings of the node.
    pub config: LiveConfig,
}

/// The transactions of this node. All clones share the same state.
#[derive(Clone, Debug)]
pub struct Transactions(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    coordinator: Arc<Coordinator<TransactionShard>>,
    context: TransactionContext,
    /// Clients that wait for the end of a transaction.
    waiting: EndWaiters,
    endings: Mutex<Option<mpsc::UnboundedReceiver<Ending>>>,
}

impl Transactions {
    /// Returns transactions whose topic may not exist yet.
    pub fn new(options: CoordinatorOptions, context: TransactionContext) -> Self {
        #[expect(
            clippy::disallowed_methods,
            reason = "sent to under a lock, and at most once per transactional id at a time"
        )]
        let (sender, endings) = mpsc::unbounded_channel();
        let config = context.config.clone();
        let make = move || TransactionShard::new(config.clone(), sender.clone());
        Self(Arc::new(Inner {
            coordinator: Coordinator::new(options, make),
            context,
            waiting: EndWaiters::default(),
            endings: Mutex::new(Some(endings)),
        }))
    }

    /// Loads all transactions, finishes those that are already decided, and aborts those that time out, until the node
    /// stops.
    pub async fn run(self, stopped: CancellationToken) {
        let Some(mut endings) = self.0.endings.lock().take() else {
            return;
        };
        let coordinator = Arc::clone(&self.0.coordinator).run(stopped.clone());
        let end_all = async {
            loop {
                let ending = tokio::select! {
                    biased;
                    () = stopped.cancelled() => return,
                    Some(ending) = endings.recv() => ending,
                };
                // When the node stops, the next start finishes the remaining ones.
                tokio::spawn(self.clone().finish(ending, stopped.clone()));
            }
        };
        tokio::join!(coordinator, end_all);
    }

    /// Waits for the first load of the shards; see [`Coordinator::first_load`].
    pub async fn first_load(&self) {
        self.0.coordinator.first_load().await;
    }

    fn shard(&self, id: &str) -> Result<i32, Kafka> {
        let partitions = self.0.coordinator.partitions();
        let partitions = partitions.ok_or(Kafka::NotCoordinator)?;
        Ok(partition_of(id, partitions))
    }

    fn config(&self) -> TransactionConfig {
        self.0.context.config.get().transactions
    }

    async fn fresh_id(&self) -> Result<i64, Kafka> {
        let context = &self.0.context;
        let id = context.producer_ids.next(&context.metadata).await;
        id.map_err(|e| producer_id_error(&e))
    }

    /// Assigns a transactional id to a producer. `expected` is its previous id and epoch if it continues after an
    /// error.
    pub async fn init(
        &self,
        id: &str,
        timeout_ms: i32,
        expected: Option<Producer>,
    ) -> Result<Producer, Kafka> {
        if id.is_empty() {
            return Err(Kafka::InvalidRequest);
        }
        if !(1..=self.config().max_timeout_ms).contains(&timeout_ms) {
            return Err(Kafka::InvalidTransactionTimeout);
        }
        let shard = self.shard(id)?;
        let first_id_since_recovery = self
            .0
            .context
            .metadata
            .image()
            .first_producer_id_since_recovery();
        let init = |s: &mut TransactionShard, fresh_id, now| {
            let request = InitRequest {
                timeout_ms,
                expected,
                fresh_id,
                first_id_since_recovery,
            };
            s.init(id, request, now)
        };
        self.write_with_fresh_id(shard, init).await
    }

    /// Writes the result of `decide`. If `decide` needs a new producer id, it is called again with one.
    async fn write_with_fresh_id(
        &self,
        shard: i32,
        decide: impl Fn(
            &mut TransactionShard,
            Option<i64>,
            Now,
        ) -> Decision<Result<MayNeedId<Producer>, Kafka>>,
    ) -> Result<Producer, Kafka> {
        let mut fresh_id = None;
        loop {
            let decide = |s: &mut TransactionShard, now| decide(s, fresh_id, now);
            let writing = self.0.coordinator.write(shard, decide);
            match writing.await.map_err(|e| e.code())?? {
                MayNeedId::Done(producer) => return Ok(producer),
                MayNeedId::ProducerId => fresh_id = Some(self.fresh_id().await?),
            }
        }
    }

    /// Adds partitions to the transaction of a producer. The first ones begin the transaction.
    pub async fn add(
        &self,
        id: &str,
        producer: Producer,
        partitions: &Partitions,
        version: i16,
    ) -> Result<(), Kafka> {
        if id.is_empty() {
            return Err(Kafka::InvalidRequest);
        }
        let shard = self.shard(id)?;
        let adding = self.0.coordinator.write(shard, |s, now| {
            s.add(id, producer, partitions, version, now)
        });
        adding.await.map_err(|e| e.code())?
    }

    /// Checks for each partition whether it takes part in the transaction.
    pub fn verify(
        &self,
        id: &str,
        producer: Producer,
        partitions: &[(String, i32)],
    ) -> Result<Vec<Result<(), Kafka>>, Kafka> {
        if id.is_empty() {
            return Err(Kafka::InvalidRequest);
        }
        let shard = self.shard(id)?;
        let look = |s: &TransactionShard| {
            let known = s.get(id).ok_or(Kafka::InvalidProducerIdMapping)?;
            let partitions = partitions.iter();
            Ok(partitions
                .map(|(topic, index)| known.verify(producer, topic, *index))
                .collect())
        };
        self.0.coordinator.read(shard, look).map_err(|e| e.code())?
    }

    /// Returns the setting `transaction.partition.verification.enable`.
    pub fn verifies(&self) -> bool {
        self.config().verifies
    }

    /// Ends the transaction of a producer. Returns the producer id and epoch for its next transaction.
    pub async fn end(
        &self,
        id: &str,
        producer: Producer,
        kind: MarkerKind,
        version: i16,
    ) -> Result<Producer, Kafka> {
        if id.is_empty() {
            return Err(Kafka::InvalidRequest);
        }
        let shard = self.shard(id)?;
        let end = |s: &mut TransactionShard, fresh_id, now| {
            let request = EndRequest {
                producer,
                kind,
                version,
                fresh_id,
            };
            s.end(id, request, now)
        };
        let permit = match kind {
            MarkerKind::Commit => Some(self.0.context.registry.cut_lock.read().await),
            MarkerKind::Abort => None,
        };
        let next = self.write_with_fresh_id(shard, end).await?;
        drop(permit);
        self.wait_for_end(shard, id).await;
        Ok(next)
    }

    /// Returns the ids of the producers whose commits these shards have decided, and that may lack markers. Fails unless this node has all the shards.
    pub fn committing(&self, shards: &[i32]) -> Result<Vec<i64>, CoordinatorError> {
        let coordinator = &self.0.coordinator;
        let mut producers = Vec::new();
        for shard in shards {
            let commits = coordinator.read(*shard, TransactionShard::committing)?;
            producers.extend(commits.iter().map(|(producer, _)| producer.id));
        }
        Ok(producers)
    }

    /// Waits until the commits that this node has decided so far have all their markers.
    pub async fn finish_commits(&self) -> Result<(), CoordinatorError> {
        let committing = || self.0.coordinator.read_all(TransactionShard::committing);
        let decided: HashSet<_> = committing()?.into_iter().flatten().collect();
        while committing()?
            .iter()
            .flatten()
            .any(|commit| decided.contains(commit))
        {
            tokio::time::sleep(MARKERS_CHECK_EVERY).await;
        }
        Ok(())
    }

    /// Waits until the markers of an id's transaction are written, but at most for [`END_TIMEOUT`]. The response is
    /// the same in both cases, because the end is already decided.
    async fn wait_for_end(&self, shard: i32, id: &str) {
        let ended = self.0.waiting.add(id);
        // The client must be added before this check. If the transaction is still ending here, the client is notified.
        let is_ending = |s: &TransactionShard| s.get(id).is_some_and(|t| t.ending().is_some());
        if self.0.coordinator.read(shard, is_ending).unwrap_or(false) {
            let _ = timeout(END_TIMEOUT, ended).await.is_ok();
        } else {
            drop(ended);
        }
        self.0.waiting.remove_closed(id);
    }

    /// Writes the markers of an ended transaction, and then that it is complete. Repeats both until they succeed, or until another leader epoch
    /// of the shard begins, whose leader finishes the transaction.
    async fn finish(self, ending: Ending, stopped: CancellationToken) {
        let _watched = common::tasks::watch("ending a transaction");
        let Ok(shard) = self.shard(&ending.id) else {
            return;
        };
        let Ok(epoch) = self.0.coordinator.leader_epoch(shard) else {
            return;
        };
        let mut left = ending.partitions.clone();
        let is_current = || self.0.coordinator.leader_epoch(shard).ok() == Some(epoch);
        while is_current() {
            let marker = Marker {
                kind: ending.kind,
                coordinator_epoch: epoch,
                transaction_version: ending.version,
            };
            left = self.write_markers(&ending, left, marker).await;
            // In a later epoch, the producer may already be ending its next transaction.
            if left.is_empty() && is_current() {
                let complete = |s: &mut TransactionShard, now| s.complete(&ending, now);
                match self.0.coordinator.write(shard, complete).await {
                    Ok(()) => break,
                    // The node has no lease, or is handing the partition over. Both can end in this epoch.
                    Err(CoordinatorError::NotHere) => {}
                    // The next leader of the partition ends the transaction.
                    Err(_) if !is_current() => {}
                    Err(error) => {
                        error!(transactional_id = ending.id, %error, "a transaction's end could not be written");
                    }
                }
            }
            tokio::select! {
                biased;
                () = stopped.cancelled() => return,
                () = tokio::time::sleep(RETRY_AFTER) => {}
            }
        }
        self.0.waiting.notify(&ending.id);
    }

    /// Writes markers. Returns the partitions in which they could not be written yet.
    async fn write_markers(
        &self,
        ending: &Ending,
        partitions: Partitions,
        marker: Marker,
    ) -> Partitions {
        let flat = partitions
            .into_iter()
            .flat_map(|(topic, indexes)| indexes.into_iter().map(move |i| (topic.clone(), i)));
        let context = &self.0.context;
        let node = markers::Node {
            metadata: &context.metadata,
            registry: &context.registry,
            groups: &context.groups,
            fire: &context.fire,
        };
        let written = markers::write_all(&node, ending.producer, marker, flat.collect());
        let mut left = Partitions::new();
        for ((topic, index), result) in written.await {
            let why = match result {
                // A deleted topic needs no marker.
                Ok(()) | Err(Failed::NoSuchPartition) => continue,
                Err(Failed::Epoch(why) | Failed::Fenced(why)) => {
                    warn!(
                        transactional_id = ending.id,
                        topic,
                        partition = index,
                        why,
                        "a partition takes no marker any more"
                    );
                    continue;
                }
                Err(Failed::NotNow(why)) => why,
            };
            warn!(
                transactional_id = ending.id,
                topic,
                partition = index,
                why,
                "a marker could not be written; it is tried again"
            );
            left.entry(topic).or_default().insert(index);
        }
        left
    }

    /// Returns the state of a transactional id.
    pub fn describe(&self, id: &str) -> Result<Option<Transaction>, Kafka> {
        let shard = self.shard(id)?;
        let look = |s: &TransactionShard| s.get(id).cloned();
        self.0.coordinator.read(shard, look).map_err(|e| e.code())
    }

    /// Returns all transactional ids. Fails if some of them are not loaded yet.
    pub fn list(&self) -> Result<Vec<Listed>, Kafka> {
        let look = |s: &TransactionShard| s.list().collect::<Vec<_>>();
        let all = self.0.coordinator.read_all(look).map_err(|e| e.code())?;
        Ok(all.into_iter().flatten().collect())
    }
}

/// Returns the error code for a producer id that cannot be allocated now. Java producers up to 3.3.1 retry after no other code
/// (KAFKA-14417).
pub fn producer_id_error(error: &MetadataError) -> Kafka {
    tracing::warn!(%error, "cannot allocate producer ids");
    Kafka::CoordinatorLoadInProgress
}
