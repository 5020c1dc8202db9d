//! `chronosctl cluster`: shows a cluster, and moves its leaders and replicas.

mod client;
mod doctor;
mod health;
mod leaders;
mod moves;
mod nodes;
mod ping;
mod progress;
mod replicas;
mod settings;
mod stop;
mod upgrade;

use std::process::ExitCode;

use admin_client::{grpc, target::Target, wire::TopicPartition};
use anyhow::ensure;
use clap::Subcommand;
use output::Format;
use proto::admin::v1::{self as pb, cluster_service_client::ClusterServiceClient};
use serde::Serialize;

pub(super) use self::leaders::led_without_ids;
use self::{client::TIMEOUT, replicas::MoveOptions};

/// A command about the cluster.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Show the cluster id, the controller, the feature level, and the number of nodes, topics and partitions
    Info,
    /// List the nodes
    Nodes,
    /// Show a node with its disk and memory usage
    Node {
        /// The node's id [default: the node that answers]
        id: Option<i32>,
    },
    /// List the leader of each partition
    Leaders {
        /// The topic [default: all]
        #[arg(short, long)]
        topic: Option<String>,
    },
    /// Show problems of the cluster; the exit code is 1 if there are any
    Health,
    /// Say whether a node responds, with or without TLS; needs no login and no certificate
    Ping {
        /// The address of the node's http.listen
        #[arg(
            value_name = "HOST:PORT",
            env = "CHRONOS_HTTP_LISTEN",
            default_value = "127.0.0.1:9644"
        )]
        http: String,
    },
    /// Show the state of the metadata log
    Raft,
    /// Give topics three replicas, and wait until they are in sync
    Replicate {
        /// The topics [default: all that have fewer replicas than they can have]
        topics: Vec<String>,
        /// Whether to move and to wait.
        #[command(flatten)]
        options: MoveOptions,
    },
    /// Say whether everything works while a node is stopped; the exit code is 1 if not
    CanStop {
        /// The node's id
        node: i32,
    },
    /// Move the leadership of a node's partitions to other nodes, until the node is restarted
    Drain {
        /// The node's id
        node: i32,
        /// Let the node lead its partitions again
        #[arg(long)]
        undo: bool,
    },
    /// Move a partition to other nodes, and wait until they have it
    Move {
        /// The partition, such as orders-3
        #[arg(value_name = "TOPIC-PARTITION", value_parser = replicas::partition)]
        partition: TopicPartition,
        /// The ids of the nodes; the first one leads
        #[arg(long, value_name = "NODES", value_delimiter = ',', required = true, value_parser = replicas::node)]
        to: Vec<i32>,
        /// Allow fewer nodes than have a replica now; the other replicas are deleted
        #[arg(long)]
        fewer_replicas: bool,
        /// Whether to move and to wait.
        #[command(flatten)]
        options: MoveOptions,
    },
    /// List the moves under way
    Moves,
    /// Let a partition return to the replicas that it had before its move
    CancelMove {
        /// The partition, such as orders-3
        #[arg(value_name = "TOPIC-PARTITION", value_parser = replicas::partition, required_unless_present = "all")]
        partition: Option<TopicPartition>,
        /// Cancel all moves
        #[arg(long, conflicts_with = "partition")]
        all: bool,
    },
    /// Limit the rate at which replicas that are not in sync catch up, as after a move, an outage or the loss of a disk
    Throttle {
        /// Bytes per second to and from each node, such as 50MB, or off [default: show the limit]
        #[arg(value_parser = settings::rate)]
        rate: Option<i64>,
    },
    /// Deliver no held record of any topic, until resume-deliveries
    PauseDeliveries,
    /// Deliver held records again, after pause-deliveries or a recovery
    ResumeDeliveries {
        /// After a restore, do not wait until the pull jobs have read the cancels in their inboxes
        #[arg(long)]
        force: bool,
    },
    /// Continue from the disk of one stopped node, after most nodes have lost theirs (runs the chronosdb binary)
    #[command(disable_help_flag = true)]
    Recover {
        /// The arguments; see `chronosdb recover --help`
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Spread replicas over racks, and leaders and replicas evenly over the nodes
    Rebalance {
        /// Whether to move and to wait.
        #[command(flatten)]
        options: MoveOptions,
    },
    /// Move the replicas of a node to other nodes; once it is stopped, remove it from the cluster
    Remove {
        /// The node's id
        node: i32,
        /// Whether to move and to wait.
        #[command(flatten)]
        options: MoveOptions,
    },
    /// Turn on the features of the new release after all nodes were upgraded; then no node can go back to the earlier release
    FinishUpgrade,
    /// Connect to each node as a client does; if that fails, name the setting to change
    Doctor,
}

#[derive(Serialize)]
struct ClusterRow {
    cluster: String,
    controller: i32,
    nodes: i32,
    topics: i32,
    partitions: i32,
    metadata_version: i64,
    level: i32,
}

#[derive(Serialize)]
struct RaftRow {
    leader: i32,
    term: i32,
    log_end: i64,
    applied: i64,
    voters: Vec<i32>,
}

/// Runs a command.
pub(super) async fn run(
    target: &Target,
    format: Format,
    command: ClusterCommand,
) -> anyhow::Result<ExitCode> {
    match &command {
        ClusterCommand::Doctor => return doctor::run(target, format).await,
        ClusterCommand::Ping { http } => return ping::run(target, format, http).await,
        ClusterCommand::Recover { args } => {
            ensure!(
                format.is_for_people(),
                "recover prints only text; leave out --output"
            );
            return super::wal::of_node(&["recover"], args);
        }
        _ => {}
    }
    let channel = grpc::connect(&target.admin().await?, Some(TIMEOUT)).await?;
    let client = &mut ClusterServiceClient::new(channel);
    match command {
        ClusterCommand::Info => {
            let answer = client.get_cluster(pb::GetClusterRequest {}).await;
            let response = answer.map_err(grpc::to_error)?.into_inner();
            let row = ClusterRow {
                cluster: response.cluster_id,
                controller: response.controller,
                nodes: response.node_count,
                topics: response.topic_count,
                partitions: response.partition_count,
                metadata_version: response.metadata_version,
                level: response.level,
            };
            output::rows(format, &[row])?;
        }
        ClusterCommand::Nodes => nodes::list(client, format).await?,
        ClusterCommand::Node { id } => nodes::show(client, format, id).await?,
        ClusterCommand::Leaders { topic } => leaders::show(client, format, topic).await?,
        ClusterCommand::Health => return health::run(client, format).await,
        ClusterCommand::Raft => {
            let answer = client.get_raft_status(pb::GetRaftStatusRequest {}).await;
            let response = answer.map_err(grpc::to_error)?.into_inner();
            let row = RaftRow {
                leader: response.leader,
                term: response.term,
                log_end: response.log_end,
                applied: response.applied,
                voters: response.voters,
            };
            output::rows(format, &[row])?;
        }
        ClusterCommand::Replicate { topics, options } => {
            replicas::replicate(client, format, topics, options).await?;
        }
        ClusterCommand::CanStop { node } => return stop::check(client, format, node).await,
        ClusterCommand::Drain { node, undo } => {
            return stop::drain(client, format, node, undo).await;
        }
        ClusterCommand::Move {
            partition,
            to,
            fewer_replicas,
            options,
        } => {
            replicas::move_partition(client, format, (partition, to), fewer_replicas, options)
                .await?;
        }
        ClusterCommand::Moves => moves::list(client, format).await?,
        ClusterCommand::CancelMove { partition, .. } => {
            moves::cancel(client, format, partition).await?;
        }
        ClusterCommand::Throttle { rate } => settings::throttle(client, format, rate).await?,
        ClusterCommand::PauseDeliveries => settings::pause(client, format, true, false).await?,
        ClusterCommand::ResumeDeliveries { force } => {
            settings::pause(client, format, false, force).await?;
        }
        ClusterCommand::Rebalance { options } => {
            replicas::rebalance(client, format, options).await?;
        }
        ClusterCommand::Remove { node, options } => {
            replicas::remove(client, format, node, options).await?;
        }
        ClusterCommand::FinishUpgrade => upgrade::finish(client, format).await?,
        ClusterCommand::Doctor | ClusterCommand::Ping { .. } | ClusterCommand::Recover { .. } => {}
    }
    Ok(ExitCode::SUCCESS)
}
