//! Turns the metadata of a point into that of a single node.

use std::sync::Arc;

use common::units::LeaderEpoch;
use metadata::{Command, Endpoints, Image, JobState, PartitionState};
use peers::{Restore, level::Level};
use settings::{
    Config, DEFAULT_REPLICAS, DELIVERIES_PAUSED, MIN_INSYNC, RESTORE_PENDING, SettingValues,
    find_key,
};

use crate::generation::Generation;

/// Returns the image, and the settings that differ from `config` and that the metadata cannot have.
pub(super) fn of_single_node(
    generation: &Generation,
    config: &Config,
    restore: Restore,
    epoch: LeaderEpoch,
) -> (Image, SettingValues) {
    let stored = &generation.metadata;
    let (mut image, node) = (stored.image.clone(), config.node_id);
    image.restore = Some(restore);
    image.backup.restore(generation.last_time().0);
    if restore == Restore::Drill {
        image.cluster_id = metadata::random_uuid();
    }
    image.brokers.clear();
    // A cluster accepts the logs of a node that has run alone. The first start sets its addresses.
    image.apply(Command::RegisterBroker {
        id: node,
        host: String::new(),
        port: 0,
        rack: None,
        listeners: Endpoints::default(),
    });
    image.deleting.clear();
    image.level = Level::FIRST;
    image.shared_settings = Arc::default();
    image.skip_producer_ids();
    let alone = PartitionState {
        leader: Some(node),
        leader_epoch: epoch.0,
        replicas: vec![node],
        isr: vec![node],
        ..PartitionState::default()
    };
    for topic in image.topics.values_mut() {
        Arc::make_mut(topic).partitions.fill(alone.clone());
    }
    for job in image.bridge_jobs.values_mut() {
        // A pull job must read the cancels since the point before anything is delivered.
        Arc::make_mut(job).is_paused |= restore == Restore::Drill || job.options.pull.is_none();
    }
    for job in image
        .replay_jobs
        .values_mut()
        .filter(|job| job.state.is_open())
    {
        Arc::make_mut(job).state = JobState::Paused;
    }
    image.set_for_all_nodes(DELIVERIES_PAUSED, "true");
    image.set_for_all_nodes(RESTORE_PENDING, "true");
    // A shorter retention in the file of the new node would delete data.
    let (own, mut differing) = (config.shared_values(), stored.defaults.clone());
    differing.retain(|name, value| {
        own.get(name).is_some_and(|own| own != value)
            && name != DEFAULT_REPLICAS
            && !(name == MIN_INSYNC && value.is_empty())
    });
    for (name, value) in
        differing.extract_if(.., |name, _| find_key(name).is_some_and(|key| key.dynamic))
    {
        image.set_for_all_nodes(&name, &value);
    }
    let own = config.own_values();
    let lacking = stored
        .of_node
        .iter()
        .filter(|(name, value)| own.get(*name) != Some(value));
    differing.extend(lacking.map(|(name, value)| (name.clone(), value.clone())));
    // The node would remove the job.
    let defined = image.bridge_jobs.values().filter(|job| job.in_settings);
    differing.extend(defined.filter_map(|job| {
        match &job.options.pull {
            Some(pull) => config
                .pull_job
                .is_none()
                .then(|| ("pull.inbox".into(), pull.inbox.clone())),
            None => config
                .forward
                .job
                .is_none()
                .then(|| ("forward.topics".into(), job.options.topics.join(","))),
        }
    }));
    (image.restored(), differing)
}
