//! The assignor `range`: each member gets consecutive partitions of a topic. The order of members is the same for all topics, so a member
//! gets the same partitions of topics with equally many. Static members come first, sorted by instance id, so that they keep their
//! partitions when others join or leave. Source: Apache Kafka, `RangeAssignor`.

use std::collections::{BTreeMap, HashMap};

use super::{Group, Spec};
use crate::group::consumer::member::Target;

/// The division of a topic into ranges.
struct Cut {
    partitions: i32,
    readers: i32,
    /// The number of members that have their range.
    served: i32,
    next: i32,
}

impl Cut {
    /// Returns the next range. The first members get one partition more if the division leaves a rest.
    fn take(&mut self) -> std::ops::Range<i32> {
        let more = i32::from(self.served < self.partitions % self.readers);
        let start = self.next;
        self.next = (start + self.partitions / self.readers + more).min(self.partitions);
        self.served += 1;
        start..self.next
    }
}

pub(super) fn assign(group: &Group) -> BTreeMap<String, Target> {
    let mut members: Vec<(&String, &Spec)> = group.members.iter().collect();
    // The sort is stable, and members are already sorted by id.
    members.sort_by_key(|(_, spec)| (spec.instance.is_none(), spec.instance.clone()));
    let mut cuts = HashMap::new();
    for topic in members.iter().flat_map(|(_, spec)| &spec.topics) {
        let cut = cuts.entry(*topic).or_insert_with(|| Cut {
            partitions: group.partitions(*topic),
            readers: 0,
            served: 0,
            next: 0,
        });
        cut.readers += 1;
    }
    let mut targets = BTreeMap::new();
    for (id, spec) in members {
        let mut target = Target::new();
        for topic in &spec.topics {
            let range = cuts.get_mut(topic).map_or_default(Cut::take);
            if !range.is_empty() {
                target.insert(*topic, range.collect());
            }
        }
        targets.insert(id.clone(), target);
    }
    targets
}
