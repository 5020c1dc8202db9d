//! Gives the groups of the old topic their places in the new one.

use std::collections::BTreeMap;

use admin_client::{grpc::Channel, kafka::TIMEOUT, wire::Cluster};
use anyhow::Context;
use common::Retry;

use super::{
    Restore,
    records::{Contents, GroupPosition},
};
use crate::commands::{
    group::places::{self, GroupOffsets},
    topic_reader::{Isolation, TopicReader},
};

/// Groups by id.
pub(super) type Groups = BTreeMap<String, GroupOffsets>;

/// Reads the groups, and waits while their coordinators load them.
pub(super) async fn read_groups(admin: &Channel, topic: &str) -> anyhow::Result<Groups> {
    let mut retry = Retry::doubling(TIMEOUT / 100, TIMEOUT / 10).within(6 * TIMEOUT);
    loop {
        match places::read(admin, topic).await {
            Err(_) if retry.pause().await => {}
            result => return result.context("cannot read the groups"),
        }
    }
}

impl Restore<'_> {
    /// Returns the groups that had a place in a partition, and those places. `now` has the groups of the cluster.
    pub(super) fn places_in(
        &self,
        partition: i32,
        now: &Groups,
    ) -> (Vec<&String>, Vec<GroupPosition>) {
        let found = self.groups.iter().filter_map(|(id, places)| {
            let now = now
                .get(id)
                .and_then(|places| places.offsets.get(&partition));
            let place = GroupPosition {
                in_backup: *places.offsets.get(&partition)?,
                now: now.copied().unwrap_or(0),
                unread: None,
            };
            Some((id, place))
        });
        found.unzip()
    }

    /// Moves each group to its first unread record. No group moves back, and none passes a record that is no copy of a finished one.
    pub(super) async fn place_groups(&self) -> anyhow::Result<()> {
        if self.groups.is_empty() {
            return Ok(());
        }
        let name = &self.args.name;
        let now = read_groups(&self.admin, name).await?;
        let topic = TopicReader::open(&self.bootstrap, name, Isolation::Uncommitted).await?;
        let mut moved = Groups::new();
        for partition in self.partitions() {
            let (ids, mut places) = self.places_in(partition, &now);
            let contents =
                Contents::read(&topic, partition, &self.source.topic.topic_id, &mut places).await?;
            for (id, place) in ids.into_iter().zip(places) {
                let offset = place.unread.unwrap_or(contents.end).max(place.now);
                let has_place = now
                    .get(id)
                    .is_some_and(|places| places.offsets.contains_key(&partition));
                // A share group forgets its finished records in a partition whose place is set.
                if !has_place || offset > place.now {
                    moved
                        .entry(id.clone())
                        .or_default()
                        .offsets
                        .insert(partition, offset);
                }
            }
        }
        let mut cluster = Cluster::connect(&self.bootstrap).await?;
        for (id, mut places) in moved {
            places.is_share_group = self.groups.get(&id).is_some_and(|old| old.is_share_group);
            places::set(&mut cluster, &id, name, &places).await?;
        }
        Ok(())
    }
}
