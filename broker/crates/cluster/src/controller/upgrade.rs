//! Raises the level of the cluster: when it is formed, when it is migrated from an old release, and when an operator finishes an upgrade.

use common::units::NodeId;
use metadata::{Command, Image};
use peers::level::Level;
use settings::SettingValues;
use tokio::time::Instant;

use super::Controller;
use crate::{
    control::{ControlResponse, RegisterNode},
    join::bootstrap::registered,
    layout::REPLICAS,
    upgrade::migration::mixed_releases,
};

impl Controller {
    /// Gives a cluster that this node has just formed this node's settings, and a level: that of this node if it has run alone, else that of the earliest
    /// release among its seeds. If the cluster begins with fewer than three nodes, its topics get their replicas later.
    ///
    /// No node is admitted before the founder has registered, and the founder calls this before each registration. So a kill cannot skip the step, and no
    /// node opens a partition before the metadata has the founder's settings.
    pub(crate) async fn choose_first_level(
        &self,
        format: Level,
        settings: SettingValues,
        seeds: usize,
    ) -> Result<(), String> {
        let image = self.metadata.image();
        let is_alone = self.metadata.is_leader() && self.metadata.members().voters.len() == 1;
        // A node that has run alone has used all formats of its release. Its folder has that `format`, unless an earlier release has written it.
        let has_data = image.topics.values().any(|topic| !topic.internal);
        let level = if has_data {
            Level::LATEST
        } else {
            self.identity.levels.of_all_releases().max(format)
        };
        if !is_alone || image.has_members() {
            return Ok(());
        }
        if image.level < level {
            self.raise_level(level, settings).await?;
        }
        let begins_small = has_data || seeds < REPLICAS && level == Level::LATEST;
        if begins_small && !image.awaits_replicas {
            let noted = self
                .metadata
                .propose(Command::AwaitReplicas { awaits: true })
                .await;
            noted.map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    /// Migrates a cluster below [`Level::FLOOR`] before `node` registers. Fails with the response for the node as long as that is not possible.
    pub(super) async fn migrate(&self, node: &RegisterNode) -> Result<(), ControlResponse> {
        if self.metadata.image().level >= Level::FLOOR {
            return Ok(());
        }
        let _deciding = self.deciding.lock().await;
        // After a start, the image may lack the entry that has raised the level.
        let caught_up = self.metadata.catch_up().await;
        caught_up.map_err(|_| ControlResponse::NotController)?;
        let image = self.metadata.image();
        if image.level >= Level::FLOOR {
            return Ok(());
        }
        let id = node.registration.node;
        let Some(migrating) = &node.migration else {
            let why = mixed_releases(&format!("node {id}"));
            return Err(ControlResponse::NotAgreed(why));
        };
        let checked = {
            let earlier = self.identity.levels.nodes_below(Level::LATEST);
            let mut migration = self.migration.lock();
            let now = Instant::now();
            migration.on_request(id, migrating.clone(), now);
            migration.check(&image, &earlier, now)
        };
        let settings = checked.map_err(ControlResponse::NotMigrated)?;
        let raised = self.raise_level(Level::FLOOR, settings).await;
        raised.map_err(ControlResponse::NotAgreed)
    }

    /// Raises the level, if the nodes are still in the starts that `checked` has. The caller has checked their releases and their `settings`.
    pub(crate) async fn finish_upgrade(
        &self,
        checked: &Image,
        settings: SettingValues,
    ) -> Result<(), String> {
        // No node registers while this is held.
        let _deciding = self.deciding.lock().await;
        if self.metadata.catch_up().await.is_err() {
            return Err("the controller has changed; try again".into());
        }
        let earlier = self.identity.levels.nodes_below(Level::LATEST);
        if has_restarted(checked, &self.metadata.image(), &earlier) {
            return Err("a node has started or joined during the check; try again".into());
        }
        self.raise_level(Level::LATEST, settings).await
    }

    async fn raise_level(&self, level: Level, settings: SettingValues) -> Result<(), String> {
        let raised = self.metadata.raise_level(level, settings).await;
        raised.map_err(|error| error.to_string())?;
        self.identity.levels.raise_cluster(level);
        Ok(())
    }
}

/// Returns whether a node has started since the check. One that has gone back to an `earlier` release shows in its handshake before it registers.
///
/// A node that has joined and never registered does not count: it has no replica and no vote, and is refused later if its release is too early.
fn has_restarted(checked: &Image, now: &Image, earlier: &[NodeId]) -> bool {
    registered(checked) != registered(now)
        || earlier.iter().any(|node| now.brokers.contains_key(node))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_is_outdated_after_any_start_of_a_registered_node() {
        let checked = Image::of_three_nodes(&[]);
        assert!(!has_restarted(&checked, &checked, &[]));
        assert!(has_restarted(&checked, &checked, &[NodeId(2)]));
        assert!(!has_restarted(&checked, &checked, &[NodeId(4)]));
        let mut now = checked.clone();
        let broker = now.brokers.get_mut(&NodeId(2)).unwrap();
        broker.member.as_mut().unwrap().broker_epoch = 9;
        assert!(has_restarted(&checked, &now, &[]));
        let mut grown = checked.clone();
        grown
            .brokers
            .insert(NodeId(4), checked.brokers[&NodeId(1)].clone());
        assert!(has_restarted(&checked, &grown, &[]));
    }
}
