//! Keeps the nodes of a new, empty cluster from serving clients until enough of them have joined. Its first topics would otherwise get too few replicas.
//!
//! The founder decides how many nodes are awaited, and the others learn the number from its status. Each node stores it before it becomes a member, and
//! removes it when the nodes have registered.

use metadata::{Image, Metadata};

use super::{has_data, waiting::StartupWait};
use crate::member::ClusterMember;

/// Returns why a cluster that awaits this number of nodes does not serve clients yet.
fn why_it_waits(image: &Image, awaited: usize) -> Option<String> {
    let joined = image.brokers.len();
    // A cluster with data has served clients while this node was away.
    (joined < awaited && !has_data(image)).then(|| {
        format!(
            "the new cluster serves clients when {awaited} nodes have joined, and has {joined}; start the other nodes, or see in their logs why they wait"
        )
    })
}

impl ClusterMember {
    /// Waits until the awaited nodes have registered. The metadata must be current.
    pub(super) async fn wait_for_first_nodes(&self, metadata: &Metadata) -> anyhow::Result<()> {
        let Some(awaited) = self.awaited_nodes.count() else {
            return Ok(());
        };
        let mut waiting = StartupWait::new(&self.waits_for, "waiting for the other nodes");
        let mut images = metadata.watch();
        loop {
            let image = images.borrow_and_update().clone();
            let Some(why) = why_it_waits(&image, awaited) else {
                return self.awaited_nodes.clear();
            };
            waiting.report(why);
            tokio::select! {
                Ok(()) = images.changed() => {}
                () = waiting.pause() => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::join::awaited_nodes::AwaitedNodes;

    #[test]
    fn the_number_survives_restarts_until_it_is_cleared() {
        let dir = tempfile::tempdir().unwrap();
        let restart = || {
            let awaited = AwaitedNodes::default();
            awaited.load(dir.path()).unwrap();
            awaited
        };
        assert_eq!(restart().count(), None);
        restart().store(dir.path(), Some(3)).unwrap();
        assert_eq!(restart().count(), Some(3));
        restart().clear().unwrap();
        assert_eq!(restart().count(), None);
        // A node that was killed before it became a member may join an established cluster next.
        restart().store(dir.path(), Some(3)).unwrap();
        restart().store(dir.path(), None).unwrap();
        assert_eq!(restart().count(), None);
    }

    #[test]
    fn a_cluster_with_data_awaits_no_nodes() {
        let mut image = Image::default();
        assert!(why_it_waits(&image, 3).is_some());
        let changed = [("num.partitions".to_owned(), "2".to_owned())];
        image.broker_configs.insert(String::new(), changed.into());
        assert_eq!(why_it_waits(&image, 3), None);
    }
}
