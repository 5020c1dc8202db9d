//! The parts of the node that share groups use.

use std::{fmt::Debug, sync::Arc};

use coordinators::group::Groups;
use futures::future::BoxFuture;
use metadata::ProducerIds;
use parking_lot::Mutex;
use scheduler::Clock;
use security::{Session, acl::Operation};
use settings::{
    LiveConfig,
    share_groups::{ShareConfig, ShareGroupConfig},
};
use telemetry::Metrics;
use tokio_util::sync::CancellationToken;

use crate::{GivenUpCounts, KnownStarts, state::StateStore};

/// The clock, the ACLs and the cluster of the node.
pub trait Host: Debug + Send + Sync {
    /// Returns the clock of the node.
    fn clock(&self) -> &dyn Clock;
    /// Returns whether a user may do something with a topic.
    fn allows(&self, user: &Session, operation: Operation, topic: &str) -> bool;
    /// Gets the latest metadata from the controller, if one responds.
    fn catch_up(&self) -> BoxFuture<'_, ()>;
}

/// The parts of the node that share groups use.
#[derive(Debug)]
pub struct DeliveryContext {
    /// The stored progress.
    pub store: StateStore,
    /// The members of the groups.
    pub groups: Groups,
    /// The settings of the node.
    pub config: LiveConfig,
    /// The clock and the ACLs.
    pub host: Box<dyn Host>,
    /// Allocates the producer ids of dead letters.
    pub producer_ids: Arc<ProducerIds>,
    /// The metrics of the node.
    pub metrics: Arc<Metrics>,
    /// Held from the search for a batch of dead letters until its append.
    pub dead_letter_lock: Mutex<()>,
    /// The last known progress of the protected groups.
    pub known_starts: Mutex<KnownStarts>,
    /// The records that were given up without dead letters.
    pub given_up: Mutex<GivenUpCounts>,
    /// Cancelled when the node stops.
    pub stopped: CancellationToken,
}

impl DeliveryContext {
    /// Returns the current settings of a group.
    pub(crate) fn config_of(&self, group: &str) -> ShareGroupConfig {
        self.config
            .get()
            .groups
            .share
            .of_group(self.store.metadata.image().group_configs.get(group))
    }
}

/// The settings of one group, with the version of the metadata and the node's settings from which they were parsed.
#[derive(Debug, Default)]
pub(crate) struct CachedConfig(Mutex<Option<((u64, ShareConfig), ShareGroupConfig)>>);

impl CachedConfig {
    /// Returns the current settings.
    pub(crate) fn get(&self, context: &DeliveryContext, group: &str) -> ShareGroupConfig {
        let source = (
            context.store.metadata.image().version,
            context.config.get().groups.share,
        );
        let mut cached = self.0.lock();
        cached.take_if(|(known, _)| *known != source);
        cached
            .get_or_insert_with(|| (source, context.config_of(group)))
            .1
    }
}
