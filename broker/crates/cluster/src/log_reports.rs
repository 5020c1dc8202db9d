//! Tells the controller which logs of this node cannot continue, are damaged or lack message ids, and how long those are whose partition has no leader.

use std::{
    cell::LazyCell,
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use metadata::{Image, Metadata};
use partition::Registry;
use replication::{
    election::CandidateLog,
    repair::{self, Condition},
};
use tokio_util::sync::CancellationToken;

use crate::{
    control::{ControlRequest, ControlResponse, ReportedLog},
    member::ClusterMember,
};

/// The interval at which the logs are searched.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest interval. A change of the partitions is reported this soon, since an election or a repair may wait for it.
const MIN_SCAN_INTERVAL: Duration = Duration::from_millis(50);

/// Reports until the node stops. If the controller does not take a report, the next round sends it again.
pub(super) async fn run(
    member: &ClusterMember,
    metadata: &Metadata,
    registry: &Arc<Registry>,
    stopped: CancellationToken,
) {
    let mut reconciled = registry.watch();
    reconciled.mark_changed();
    loop {
        let next_round = async {
            tokio::time::sleep(MIN_SCAN_INTERVAL).await;
            let _ = tokio::time::timeout(SCAN_INTERVAL, reconciled.changed()).await;
        };
        tokio::select! {
            biased;
            () = stopped.cancelled() => return,
            () = next_round => {}
        }
        let image = metadata.image();
        report_lost_ids(member, &image, registry).await;
        let requests = [
            failed_logs(&image, registry),
            damage(&image, registry),
            lacking_ids(&image, registry),
            copied_ids(&image, registry),
            ends(member, &image, registry),
        ];
        for request in requests.into_iter().flatten() {
            member.control(request).await;
        }
    }
}

/// Returns a request for the partitions whose log cannot continue here, or can again. Other nodes lead them then.
pub(super) fn failed_logs(image: &Image, registry: &Registry) -> Option<ControlRequest> {
    let node = registry.node_id();
    let failed = registry.failed_logs();
    let mut partitions = Vec::new();
    for topic in image.topics.values() {
        for (index, partition) in (0i32..).zip(&topic.partitions) {
            let has_failed = failed.contains(&(topic.id, index));
            let is_here = partition.replicas.contains(&node);
            if is_here && has_failed != partition.offline.contains(&node) {
                partitions.push(((topic.id, index), has_failed));
            }
        }
    }
    (!partitions.is_empty()).then_some(ControlRequest::SetOffline { node, partitions })
}

/// Returns a request for the replicas whose mark of damage must be set or removed.
fn damage(image: &Image, registry: &Registry) -> Option<ControlRequest> {
    let node = registry.node_id();
    let scrubbed = registry.online().into_iter();
    let scrubbed = scrubbed.filter(|partition| partition.log().is_scrubbed());
    let mut conditions: BTreeMap<_, _> = scrubbed.map(|p| (p.key, Condition::Scrubbed)).collect();
    conditions.extend(registry.conditions());
    let reports = conditions.into_iter().filter_map(|(key, condition)| {
        let id = (key.topic, key.index);
        Some((
            id,
            repair::next_report(image.partition(id)?, node, condition)?,
        ))
    });
    let reports: Vec<_> = reports.collect();
    (!reports.is_empty()).then_some(ControlRequest::ReportDamage { node, reports })
}

/// Returns a request for the replicas that are about to lack message ids, and for those whose lacking ids have expired.
fn lacking_ids(image: &Image, registry: &Registry) -> Option<ControlRequest> {
    let node = registry.node_id();
    let (mut lacking, expired) = (Vec::new(), registry.expired_ids(image));
    for replica in registry.following() {
        // The replica sets it again until the metadata has it.
        let at = replica.lacks_ids_to.swap(0, Relaxed);
        lacking.extend((at > 0).then_some(((replica.key.topic, replica.key.index), at)));
    }
    let has_news = !lacking.is_empty() || !expired.is_empty();
    has_news.then_some(ControlRequest::SetLackingIds {
        node,
        lacking,
        expired,
    })
}

/// Reports the replicas whose message ids were lost with the index. Returns false if the controller must still learn of them.
pub(super) async fn report_lost_ids(
    member: &ClusterMember,
    image: &Image,
    registry: &Registry,
) -> bool {
    let Some(lacking) = registry.lost_ids(image) else {
        return true;
    };
    let request = ControlRequest::SetLackingIds {
        node: registry.node_id(),
        lacking,
        expired: Vec::new(),
    };
    let is_reported = matches!(member.control(request).await, ControlResponse::Done { .. });
    if is_reported {
        registry.forget_loss_of_index();
    }
    is_reported
}

/// Returns a request for the replicas that are marked, and have copied the message ids of their leader.
fn copied_ids(image: &Image, registry: &Registry) -> Option<ControlRequest> {
    let copied = registry.replicas_awaiting_ids(image).into_iter();
    let copied = copied.filter(|replica| replica.preparation.has_copied_ids());
    let with_epochs = copied.filter_map(|replica| {
        let id = (replica.key.topic, replica.key.index);
        Some((id, image.partition(id)?.partition_epoch))
    });
    let (node, partitions) = (registry.node_id(), with_epochs.collect::<Vec<_>>());
    (!partitions.is_empty()).then_some(ControlRequest::ReportCopiedIds { node, partitions })
}

/// Returns a request with the ends of the logs whose partition has no leader. The controller compares them.
fn ends(member: &ClusterMember, image: &Image, registry: &Registry) -> Option<ControlRequest> {
    let node = registry.node_id();
    let broker = image.brokers.get(&node)?;
    let broker_epoch = broker.member.as_ref()?.broker_epoch;
    let mut logs = Vec::new();
    let losses = LazyCell::new(|| {
        (
            member.lost_unsynced(image, registry),
            registry.has_lost_journal(),
        )
    });
    for replica in registry.following() {
        let state = image.partition((replica.key.topic, replica.key.index));
        let is_current = |epoch: i32| epoch == replica.epoch.0;
        if state.is_some_and(|state| state.leader.is_none() && is_current(state.leader_epoch))
            && !replica.log.offsets().poisoned
        {
            let last_epoch = replica.log.leader_epochs().last().map_or(-1, |(e, _)| e.0);
            let (lost_unsynced, has_lost_journal) = &*losses;
            logs.push(ReportedLog {
                partition: (replica.key.topic, replica.key.index),
                leader_epoch: replica.epoch.0,
                log: CandidateLog {
                    node,
                    last_epoch,
                    log_end: replica.log.offsets().log_end.0,
                    high_watermark: replica.log.offsets().high_watermark.0,
                    damage_end: replica.log.damage_end().0,
                    is_cut: *has_lost_journal || replica.log.ends_at_cut(),
                    lost_unsynced: lost_unsynced.contains(&(replica.key.topic, replica.key.index)),
                },
            });
        }
    }
    (!logs.is_empty()).then_some(ControlRequest::ReportLogs { broker_epoch, logs })
}
