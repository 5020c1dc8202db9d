//! Opens the metadata of a node that belongs to a cluster, forms one, or joins one.

pub(crate) mod address;
pub(crate) mod admission;
pub(crate) mod awaited_nodes;
pub(crate) mod bootstrap;
pub(crate) mod member_file;
pub(crate) mod moved_nodes;
mod names;
mod new_cluster;
pub(crate) mod outdated;
pub(crate) mod recovery;
pub(crate) mod refused_starts;
mod registration;
mod seeds;
pub(crate) mod unjoined_nodes;
pub(crate) mod waiting;

use std::{
    collections::HashMap,
    io,
    path::Path,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use anyhow::{Context, ensure};
use common::units::NodeId;
use metadata::{Image, MemberOptions, Metadata, RaftNode};
use peers::{CallError, ClusterName, Kind, Peer, Purpose, json, level::Level};
use serde::{Deserialize, Serialize};
use storage::data_dir::DataDir;
use tracing::{info, warn};

use self::{
    bootstrap::{SeedAnswer, Step, next_step, why_member_waits},
    member_file::{MemberFile, RegisteredStart},
    registration::is_old_copy,
    seeds::ask_seeds,
    waiting::StartupWait,
};
use crate::member::ClusterMember;

/// The advice for a member whose own files cannot be opened.
const JOIN_AGAIN: &str = "the metadata of this node cannot be opened; if it is damaged and the other nodes work, start this one with an empty data folder, and keep the old one, which has the only copy of topics with one replica";
/// The log message of a node that cannot take part in a cluster yet.
const WAITING: &str = "waiting for the other nodes";
/// The folders and files of a node that has no data of users.
const OWN_STATE: [&str; 8] = [
    "kv",
    "kv.initialised",
    "raft",
    "index",
    "message-ids.initialised",
    "journal",
    "partitions",
    "topics",
];

/// A node that wants to join.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct JoinRequest {
    pub(super) node_id: NodeId,
    pub(super) address: String,
}

/// The place of a node in its cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Joined {
    pub(super) cluster: ClusterName,
    pub(super) raft_id: u64,
}

/// Returns whether somebody would miss the data of this node: a topic that a user has made, a setting that a client has changed, or users, ACLs and quotas.
pub(super) fn has_data(image: &Image) -> bool {
    image.topics.values().any(|topic| !topic.internal)
        || !image.broker_configs.is_empty()
        || !image.group_configs.is_empty()
        || !image.client_metrics_configs.is_empty()
        || !image.replay_jobs.is_empty()
        || !image.bridge_jobs.is_empty()
        || !image.access.is_unused()
}

/// Returns the cluster id of a node that has run alone, if it has data.
async fn own_data(dir: &Path, node_id: NodeId) -> anyhow::Result<Option<ClusterName>> {
    if !dir.join("kv").exists() && !dir.join("raft").exists() {
        return Ok(None);
    }
    let image = Metadata::read_alone(dir, node_id).await?;
    Ok(has_data(&image).then(|| image.cluster_name(0)))
}

/// Opens the metadata. Waits until the node belongs to a cluster.
pub(super) async fn open(
    member: &ClusterMember,
    folder: &DataDir,
) -> anyhow::Result<(Metadata, MemberFile)> {
    let dir = folder.path();
    if let Some(mut file) = MemberFile::open(dir).context(JOIN_AGAIN)? {
        member.awaited_nodes.load(dir)?;
        let metadata = continue_membership(member, folder, &mut file).await?;
        return Ok((metadata, file));
    }
    let cluster = own_data(dir, member.node_id).await?;
    member.set_cluster(cluster);
    let mut waiting = StartupWait::new(&member.waits_for, WAITING);
    loop {
        let seeds = ask_seeds(member, "").await;
        member.seen_nodes.observe(&seeds);
        let waits_for = match next_step(&member.status(), &seeds) {
            Step::Bootstrap {
                awaited_nodes: Some(nodes),
            } if let Some(why) = why_cluster_may_exist(member, nodes, waiting.elapsed()) => why,
            Step::Bootstrap { awaited_nodes } => {
                for error in seeds.iter().filter_map(|seed| seed.status.as_ref().err()) {
                    warn!(%error, "the cluster is formed without this seed; start its node, or correct cluster.seeds");
                }
                member.awaited_nodes.store(dir, awaited_nodes)?;
                return found(member, dir).await;
            }
            Step::Join {
                addresses,
                awaited_nodes,
            } => match join(member, &addresses).await {
                Ok(Joined { cluster, raft_id }) => {
                    member.awaited_nodes.store(dir, awaited_nodes)?;
                    let mut file = MemberFile::create(dir, cluster, raft_id, true)?;
                    let metadata = continue_membership(member, folder, &mut file).await?;
                    info!(cluster = file.content.cluster.id, "joined the cluster");
                    return Ok((metadata, file));
                }
                Err(error) => error.to_string(),
            },
            Step::Wait(why) => why,
        };
        waiting.report(waits_for);
        waiting.pause().await;
    }
}

/// Returns why an empty node does not form a cluster of so many seeds yet. If the seeds have lost their disks, only the heartbeats of other nodes show
/// that a cluster exists. One or two seeds can be a minority of it, so they listen for a while.
fn why_cluster_may_exist(member: &ClusterMember, seeds: usize, waited: Duration) -> Option<String> {
    let session = member.config.timeouts.session;
    match *member.foreign_heartbeat.lock() {
        // The nodes may be stopped for a moment, to change their seeds.
        Some(node) => Some(format!(
            "node {node} of an existing cluster calls this node; to join that cluster, add its nodes to cluster.seeds; to form a new one, stop them, and restart this node"
        )),
        None => (seeds < 3 && waited < session / 2)
            .then(|| "listening for nodes of an existing cluster".to_owned()),
    }
}

/// Returns the last start of a node, as each of the seeds knows it.
pub(super) fn known_starts(seeds: &[SeedAnswer], node_id: NodeId) -> Vec<RegisteredStart> {
    let statuses = seeds.iter().filter_map(|seed| seed.status.as_ref().ok());
    statuses
        .filter_map(|status| status.registered.get(&node_id).copied())
        .collect()
}

async fn join(member: &ClusterMember, addresses: &[String]) -> Result<Joined, CallError> {
    let request = JoinRequest {
        node_id: member.node_id,
        address: member.address.clone(),
    };
    let request = json(&request).map_err(CallError::Failed)?;
    // The leader checks that it leads, and writes two entries.
    let timeout = member.config.timeouts.request() * 3;
    let mut last = CallError::Failed("no node of the cluster responds".into());
    for address in addresses {
        // The connections of members are opened after this node knows its cluster.
        let peer = Arc::new(Peer::new(
            member.peers.identity(),
            address,
            Purpose::Control,
        ));
        match peer.call(Kind::Join, request.clone(), timeout).await {
            Ok(answer) => {
                return serde_json::from_slice(&answer)
                    .map_err(|error| CallError::Failed(error.to_string()));
            }
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Forms a cluster that has only this node, with the data that it has.
async fn found(member: &ClusterMember, dir: &Path) -> anyhow::Result<(Metadata, MemberFile)> {
    let raft_id = u64::from(member.node_id.0.unsigned_abs());
    let metadata = Metadata::found(dir, options(member, raft_id)).await?;
    let now = UNIX_EPOCH.elapsed().unwrap_or_default();
    let generation = u32::try_from(now.as_secs()).unwrap_or(u32::MAX);
    let cluster = metadata.image().cluster_name(generation);
    let file = MemberFile::create(dir, cluster.clone(), raft_id, false)?;
    info!(cluster = cluster.id, "formed the cluster");
    member.set_member(cluster, &metadata);
    Ok((metadata, file))
}

/// Opens the metadata of a member.
async fn continue_membership(
    member: &ClusterMember,
    folder: &DataDir,
    file: &mut MemberFile,
) -> anyhow::Result<Metadata> {
    let dir = folder.path();
    if file.content.is_joining {
        remove_own_state(folder).with_context(|| format!("cannot empty {}", dir.display()))?;
        file.content.is_joining = false;
        file.write()?;
    }
    // The metadata has the level only after a leader is elected.
    member.levels().raise_cluster(Level(folder.format()));
    let content = &file.content;
    // With an empty log under its old id, the node would vote for any other.
    ensure!(
        content.last_registered.is_none() || dir.join("kv").exists(),
        "{} has cluster.json, but no kv/: {JOIN_AGAIN}",
        dir.display()
    );
    member.set_cluster(Some(content.cluster.clone()));
    let mut waiting = StartupWait::new(&member.waits_for, WAITING);
    // A node that votes with an old copy of its metadata could undo what the cluster has decided.
    loop {
        let seeds = ask_seeds(member, "").await;
        if is_old_copy(content, &known_starts(&seeds, member.node_id)) {
            return Err(member.refuse_old_copy().await);
        }
        let Some(why) = why_member_waits(&member.status(), &seeds) else {
            break;
        };
        waiting.report(why);
        waiting.pause().await;
    }
    let opened = Metadata::open_member(dir, options(member, content.raft_id)).await;
    let metadata = opened.context(JOIN_AGAIN)?;
    member.set_member(content.cluster.clone(), &metadata);
    Ok(metadata)
}

fn options(member: &ClusterMember, raft_id: u64) -> MemberOptions {
    MemberOptions {
        raft_id,
        node: RaftNode {
            broker: Some(member.node_id),
            address: member.address.clone(),
        },
        peers: Arc::clone(&member.peers),
    }
}

/// Removes what a node without data has stored while it ran alone.
fn remove_own_state(folder: &DataDir) -> io::Result<()> {
    let dir = folder.path();
    for name in OWN_STATE {
        let path = dir.join(name);
        let removed = if path.is_dir() {
            std::fs::remove_dir_all(&path)
        } else {
            std::fs::remove_file(&path)
        };
        match removed {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    std::fs::create_dir_all(folder.partitions_dir())?;
    folder.reset_format()
}

/// Returns the addresses of the other members, by node.
pub(super) fn other_members(image: &Image, node_id: NodeId) -> HashMap<NodeId, (String, i64)> {
    let members = image.brokers.iter().filter(|(id, _)| **id != node_id);
    members
        .filter_map(|(id, broker)| {
            let member = broker.member.as_ref()?;
            Some((*id, (member.address.clone(), member.broker_epoch)))
        })
        .collect()
}
