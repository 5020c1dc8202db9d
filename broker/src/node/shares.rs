//! Connects share groups to the other parts of the node.

use std::sync::Arc;

use cluster::ClusterMember;
use coordinators::{CoordinatorOptions, transaction::TransactionContext};
use data_plane::auth::{Auth, Caller};
use delivery::{DeliveryContext, Host, SharePartitions, StateStore};
use futures::future::BoxFuture;
use metadata::{Metadata, SHARE_GROUP_STATE};
use parking_lot::Mutex;
use scheduler::Clock;
use security::{
    Session,
    acl::{Operation, Resource},
};
use telemetry::Metrics;
use tokio_util::sync::CancellationToken;

use super::tasks::Tasks;

/// The clocks, the ACLs and the cluster of this node.
#[derive(Debug)]
pub(super) struct ShareHost {
    clock: Arc<dyn Clock>,
    auth: Arc<Auth>,
    metadata: Metadata,
    member: Option<Arc<ClusterMember>>,
}

impl ShareHost {
    pub(super) fn new(
        clock: &Arc<dyn Clock>,
        auth: &Arc<Auth>,
        metadata: &Metadata,
        member: Option<&Arc<ClusterMember>>,
    ) -> Self {
        Self {
            member: member.cloned(),
            clock: Arc::clone(clock),
            auth: Arc::clone(auth),
            metadata: metadata.clone(),
        }
    }

    /// Starts to store the progress of share groups, and to send their dead letters.
    pub(super) fn start(
        self,
        context: &TransactionContext,
        metrics: &Arc<Metrics>,
        tasks: &mut Tasks,
        stopped: &CancellationToken,
    ) -> Arc<SharePartitions> {
        let store = StateStore::new(CoordinatorOptions {
            topic: SHARE_GROUP_STATE,
            metadata: context.metadata.clone(),
            registry: Arc::clone(&context.registry),
            clock: Arc::clone(&self.clock),
        });
        tasks.spawn("storing share groups", store.clone().run(stopped.clone()));
        let partitions = SharePartitions::new(DeliveryContext {
            store,
            groups: context.groups.clone(),
            config: context.config.clone(),
            host: Box::new(self),
            producer_ids: Arc::clone(&context.producer_ids),
            metrics: Arc::clone(metrics),
            dead_letter_lock: Mutex::default(),
            known_starts: Mutex::default(),
            given_up: Mutex::default(),
            stopped: stopped.clone(),
        });
        tasks.spawn(
            "finding unsent dead letters",
            Arc::clone(&partitions).resume_dead_letters(),
        );
        tasks.spawn(
            "measuring the age of work queues",
            Arc::clone(&partitions.context).measure_ages(),
        );
        partitions
    }
}

impl Host for ShareHost {
    fn clock(&self) -> &dyn Clock {
        &*self.clock
    }

    fn allows(&self, user: &Session, operation: Operation, topic: &str) -> bool {
        let caller =
            Caller::of_session(&self.auth, &self.metadata.image().access, user.clone(), "");
        caller.may(operation, Resource::topic(topic))
    }

    fn catch_up(&self) -> BoxFuture<'_, ()> {
        Box::pin(data_plane::broker::catch_up(self.member.as_deref()))
    }
}
