//! `chronosdb recover`: continues a cluster from the disk of one node.

use std::os::unix::fs::MetadataExt;

use anyhow::{Context, bail, ensure};
use clap::Args;
use cluster::{Recovery, SurvivingPartitions};
use common::units::NodeId;
use data_plane::auth::OpenListeners;
use output::{confirm, first_of};
use settings::Config;
use storage::data_dir::DataDir;

use crate::node::transport;

/// The options of `recover`.
#[derive(Clone, Copy, Debug, Args)]
pub struct RecoverArgs {
    /// Carry out the recovery; without this option, the command only says what may be lost
    #[arg(long)]
    pub force: bool,
    /// Do not ask for a confirmation
    #[arg(short, long, requires = "force")]
    pub yes: bool,
}

/// Says what may be lost, asks, and changes the folder of the stopped node.
pub fn run(config: &Config, args: RecoverArgs) -> anyhow::Result<()> {
    let (node, give) = (
        config.node_id,
        "give the settings with which the node starts",
    );
    let folder = config.data_dir.join(node.to_string());
    let found = folder.metadata();
    let found =
        found.with_context(|| format!("there is no data folder {}; {give}", folder.display()))?;
    ensure!(
        found.uid() == rustix::process::geteuid().as_raw(),
        "{} belongs to another user, who could not open the new files; run this as the user of the node",
        folder.display()
    );
    let locked = DataDir::open(&config.data_dir, node).context("the node must be stopped")?;
    let Some(recovery) = Recovery::read(locked.path(), node)? else {
        output::text(&format!(
            "node {node} needs no other node to start, so there is nothing to recover. After a recovery, start it, and then the other nodes with empty data folders"
        ));
        return Ok(());
    };
    let cluster = config.cluster.as_ref();
    let cluster = cluster.with_context(|| format!("cluster.seeds is not set; {give}"))?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let check_alone = || {
        let transport = transport(config, cluster, &OpenListeners::open(config)?)?;
        runtime.block_on(recovery.check_alone(cluster, transport))
    };
    check_alone()?;
    let others: Vec<String> = recovery
        .other_nodes()
        .iter()
        .map(NodeId::to_string)
        .collect();
    let others = others.join(", ");
    output::text(&describe(
        node,
        &others,
        &recovery.surviving_partitions(&locked),
    ));
    if !args.force {
        output::text(
            "nothing was changed; copy the folder, so that you can undo a recovery, and add --force to recover",
        );
        return Ok(());
    }
    if !args.yes {
        if !confirm::is_possible() {
            bail!("nothing was changed, because nobody can be asked; add --yes to recover");
        }
        confirm::or_stop(&format!("Are the disks of nodes {others} lost for good?"))?;
        // A node may have returned while the question was open.
        check_alone()?;
    }
    recovery.apply(&locked)?;
    output::text(&format!(
        "node {node} is recovered. Next:\n\
         1. Start it.\n\
         2. Start nodes {others} with this release and empty data folders. Their cluster.seeds must include node {node}, or they form a new cluster.\n\
         3. Wait until chronosctl cluster health shows no replica that is not in sync. Until then, clients wait, and records seem to be missing.\n\
         4. If records were lost, check groups (group seek), open transactions (txn find-hanging) and held records (schedule list).\n\
         5. Run chronosctl cluster resume-deliveries."
    ));
    Ok(())
}

fn describe(node: NodeId, others: &str, surviving: &SurvivingPartitions) -> String {
    let SurvivingPartitions {
        in_sync,
        behind,
        damaged,
        absent,
    } = surviving;
    let mut lines = vec![
        format!(
            "a recovery keeps what node {node} has, and refuses the data of nodes {others} from then on:"
        ),
        format!(
            "- partitions that were in sync: {in_sync}. If node {node} had stopped or was cut off before the others, they lack the later records, and may deliver held records again"
        ),
    ];
    if !behind.is_empty() {
        lines.push(format!(
            "- partitions that were not in sync: {}. They lack their newest records, and may deliver held records again: {}",
            behind.len(),
            first_of(behind)
        ));
    }
    if !damaged.is_empty() {
        lines.push(format!(
            "- partitions whose files are damaged, missing or too short: {}. Damaged records cannot be read. If a partition has lost its end, it stays offline until its topic allows unclean elections; forbid these again when it has a leader: {}",
            damaged.len(),
            first_of(damaged)
        ));
    }
    if !absent.is_empty() {
        lines.push(format!(
            "- partitions without a replica here: {}. They begin empty: {}",
            absent.len(),
            first_of(absent)
        ));
    }
    lines.push(format!(
        "- topics, users, ACLs and settings: as node {node} has last known them"
    ));
    lines.join("\n")
}
