//! A map from a group's topics and partitions to values.

use std::collections::{BTreeMap, HashMap};

type OfGroup<T> = BTreeMap<String, BTreeMap<i32, T>>;

/// Values by group, topic and partition. A lookup copies no names.
#[derive(Debug)]
pub(super) struct ByPartition<T>(HashMap<String, OfGroup<T>>);

impl<T> Default for ByPartition<T> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<T> ByPartition<T> {
    pub(super) fn get(&self, group: &str, topic: &str, partition: i32) -> Option<&T> {
        self.0.get(group)?.get(topic)?.get(&partition)
    }

    pub(super) fn get_mut(&mut self, group: &str, topic: &str, partition: i32) -> Option<&mut T> {
        self.0.get_mut(group)?.get_mut(topic)?.get_mut(&partition)
    }

    pub(super) fn insert(&mut self, group: &str, topic: String, partition: i32, value: T) {
        let of_group = match self.0.get_mut(group) {
            Some(of_group) => of_group,
            None => self.0.entry(group.to_owned()).or_default(),
        };
        of_group.entry(topic).or_default().insert(partition, value);
    }

    pub(super) fn remove(&mut self, group: &str, topic: &str, partition: i32) -> Option<T> {
        let of_group = self.0.get_mut(group)?;
        let of_topic = of_group.get_mut(topic)?;
        let removed = of_topic.remove(&partition);
        if of_topic.is_empty() {
            of_group.remove(topic);
        }
        if of_group.is_empty() {
            self.0.remove(group);
        }
        removed
    }

    /// Returns whether a group has any value.
    pub(super) fn has_group(&self, group: &str) -> bool {
        self.0.contains_key(group)
    }

    /// Returns the values of a group, by topic.
    pub(super) fn of(&self, group: &str) -> impl Iterator<Item = (&String, &BTreeMap<i32, T>)> {
        self.0.get(group).into_iter().flatten()
    }

    /// Returns the partitions that a group has a value for.
    pub(super) fn partitions(&self, group: &str) -> impl Iterator<Item = (String, i32)> {
        self.of(group).flat_map(|(topic, of_topic)| {
            let partitions = of_topic.keys();
            partitions.map(move |partition| (topic.clone(), *partition))
        })
    }
}
