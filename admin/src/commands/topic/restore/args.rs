//! Defines the options of `chronosctl topic restore`, and derives those of `chronosdb restore`.

use std::path::PathBuf;

use admin_client::{
    grpc::{self, Channel},
    time::When,
};
use clap::Args;
use proto::admin::v1::{
    self as pb, cluster_service_client::ClusterServiceClient,
    maintenance_service_client::MaintenanceServiceClient,
};

use crate::commands::schedule::Overdue;

/// The options of `chronosctl topic restore`.
#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// The topic
    pub(super) name: String,
    /// A settings file of the nodes, from which the access keys of the bucket are read [default: /etc/chronos/chronos.toml, if it exists]
    #[arg(long, value_name = "FILE")]
    node_config: Option<String>,
    /// The bucket or the folder [default: backup.url of --node-config, else that of the cluster]
    #[arg(long, value_name = "URL")]
    backup: Option<String>,
    /// Use the backup's last restore point at or before this time, such as 2027-01-31T14:02:00+01:00 or -10m [default: the last point before the deletion]
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    at: Option<When>,
    /// Use a restore point of this generation or cluster id, as `chronosdb backup list` names it [default: the id of the cluster]
    #[arg(long, value_name = "NAME", allow_hyphen_values = true)]
    from: Option<String>,
    /// Also accept a restore point in which some partitions are behind, and partitions whose backup is damaged
    #[arg(long)]
    allow_partial: bool,
    /// How long to wait for a bucket that is unreachable, overloaded or failing [default: 15m]
    #[arg(long, value_name = "DURATION")]
    wait: Option<String>,
    /// Add the records to the topic if it already exists, for example because a client or an interrupted restore has created it
    #[arg(long)]
    pub(super) merge: bool,
    /// Restore only the held records; delivered records are left out, even if a group had not finished them
    #[arg(long)]
    pub(super) held_only: bool,
    /// Action for held records whose due time has passed
    #[arg(long, value_name = "ACTION", default_value = "deliver")]
    pub(super) overdue: Overdue,
    /// A folder with space for the topic and the state of the groups [default: the folder for temporary files]
    #[arg(long, value_name = "FOLDER")]
    work_dir: Option<PathBuf>,
}

impl RestoreArgs {
    pub(super) fn work_dir(&self) -> PathBuf {
        self.work_dir.clone().unwrap_or_else(std::env::temp_dir)
    }

    /// Returns the options of `chronosdb restore`. `existing` is the cluster's topic of that name.
    pub(super) async fn options_of_restore(
        &self,
        admin: &Channel,
        existing: Option<&pb::Topic>,
    ) -> anyhow::Result<Vec<String>> {
        let from = if let Some(from) = &self.from {
            from.clone()
        } else {
            let cluster = ClusterServiceClient::new(admin.clone())
                .get_cluster(pb::GetClusterRequest {})
                .await;
            cluster.map_err(grpc::to_error)?.into_inner().cluster_id
        };
        let mut url = self.backup.clone();
        if url.is_none() && self.node_config.is_none() {
            // If the cluster names none, chronosdb looks into its own settings, or says what is missing.
            let found = MaintenanceServiceClient::new(admin.clone())
                .get_backup(pb::GetBackupRequest {})
                .await;
            url = found
                .ok()
                .and_then(|found| Some(found.into_inner().backup?.url));
        }
        let named = [
            ("topic", Some(self.name.clone())),
            ("from", Some(from)),
            ("except-id", existing.map(|topic| topic.topic_id.clone())),
            ("config", self.node_config.clone()),
            ("at", self.at.map(|at| at.ms().to_string())),
            ("wait", self.wait.clone()),
        ];
        let named = named
            .into_iter()
            .filter_map(|(name, value)| Some(format!("--{name}={}", value?)));
        let flags = self.allow_partial.then(|| "--allow-partial".into());
        Ok(named.chain(flags).chain(["--".into()]).chain(url).collect())
    }
}
