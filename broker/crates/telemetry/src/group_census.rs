//! A count of all groups, for metrics.
//!
//! The lag of a group is the visible end of a partition minus the offset that the group committed. It counts offsets, not records
//! (`docs/groups.md`).

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
};

use storage::units::Offset;

/// The most committed offsets that lag is computed for. That takes some tens of milliseconds.
const LOOKED_AT_MAX: usize = 100_000;

/// A count of all groups of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Census {
    /// The number of groups by Kafka's name of their state.
    pub states: BTreeMap<&'static str, usize>,
    /// The number of members of all groups.
    pub members: usize,
    /// The number of committed offsets.
    pub offsets: usize,
    /// The lag by group and topic, summed over all partitions.
    pub lags: BTreeMap<(String, String), i64>,
    /// The number of committed offsets that `lags` lacks, because there are too many, or their leader has not answered.
    pub left_out: usize,
    /// The number of offsets whose lag was asked for.
    looked_at: usize,
    /// The groups whose lag is computed; all if it is empty.
    wanted: HashSet<String>,
}

impl Census {
    /// Begins a count that has the lags of these groups only.
    pub fn with_lags_of(wanted: HashSet<String>) -> Self {
        Self {
            wanted,
            ..Self::default()
        }
    }

    /// Counts a group.
    pub fn group(&mut self, state: &'static str, members: usize) {
        *self.states.entry(state).or_default() += 1;
        self.members += members;
    }

    /// Counts the offsets that a group committed for the partitions of a topic.
    pub fn topic(
        &mut self,
        group: &str,
        topic: &str,
        committed: impl ExactSizeIterator<Item = (i32, i64)>,
        ends: &VisibleEnds,
    ) {
        self.offsets += committed.len();
        self.lag(group, topic, committed, ends);
    }

    /// Adds the lag of a group that has reached these offsets in the partitions of a topic.
    pub fn lag(
        &mut self,
        group: &str,
        topic: &str,
        reached: impl ExactSizeIterator<Item = (i32, i64)>,
        ends: &VisibleEnds,
    ) {
        let is_wanted = self.wanted.is_empty() || self.wanted.contains(group);
        let Some(ends) = ends.0.get(topic).filter(|_| is_wanted) else {
            return;
        };
        let count = reached.len();
        self.looked_at += count;
        if self.looked_at > LOOKED_AT_MAX {
            self.left_out += count;
            return;
        }
        let (mut lag, mut unknown) = (0i64, 0);
        for (partition, offset) in reached {
            match ends.get(&partition) {
                // An offset beyond the end was committed for an earlier topic with the same name.
                Some(Some(end)) => lag = lag.saturating_add(end.0.saturating_sub(offset).max(0)),
                Some(None) => unknown += 1,
                None => {}
            }
        }
        self.left_out += unknown;
        if unknown == count {
            return;
        }
        let key = (group.to_owned(), topic.to_owned());
        let sum = self.lags.entry(key).or_default();
        *sum = sum.saturating_add(lag);
    }
}

/// The visible ends of partitions, by topic and partition; `None` if the end is not known.
#[derive(Debug, Default)]
pub struct VisibleEnds(HashMap<Arc<str>, HashMap<i32, Option<Offset>>>);

impl<E: Into<Option<Offset>>> FromIterator<(Arc<str>, i32, E)> for VisibleEnds {
    fn from_iter<I: IntoIterator<Item = (Arc<str>, i32, E)>>(partitions: I) -> Self {
        let mut ends = Self::default();
        for (topic, partition, end) in partitions {
            ends.0
                .entry(topic)
                .or_default()
                .insert(partition, end.into());
        }
        ends
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ends(of: &[(&str, &[i64])]) -> VisibleEnds {
        let partitions = of.iter().flat_map(|(topic, ends)| {
            let ends = (0..).zip(ends.iter().copied());
            ends.map(|(partition, end)| (Arc::from(*topic), partition, Offset(end)))
        });
        partitions.collect()
    }

    #[test]
    fn other_groups_and_topics_do_not_use_up_the_limit() {
        let ends = ends(&[("t", &[10])]);
        let mut census = Census::with_lags_of(["g".to_owned()].into());
        let many = || std::iter::repeat_n((0, 0), LOOKED_AT_MAX);
        census.topic("other", "t", many(), &ends);
        census.topic("g", "other", many(), &ends);
        census.topic("g", "t", [(0, 4)].into_iter(), &ends);
        assert_eq!(census.lags, [(("g".into(), "t".into()), 6)].into());
        assert_eq!(census.left_out, 0);
    }

    #[test]
    fn lag_is_the_visible_end_minus_what_was_committed() {
        let ends = ends(&[("t", &[10, 20]), ("u", &[5])]);
        let mut census = Census::default();
        census.topic("g", "t", [(0, 4), (1, 25)].into_iter(), &ends);
        census.topic("g", "u", [(0, 5), (7, 1)].into_iter(), &ends);
        census.topic("g", "gone", [(0, 1)].into_iter(), &ends);
        let lag = |topic: &str| census.lags.get(&("g".to_owned(), topic.to_owned()));
        assert_eq!(
            (lag("t"), lag("u"), lag("gone")),
            (Some(&6), Some(&0), None)
        );
        assert_eq!((census.offsets, census.left_out), (5, 0));
    }

    #[test]
    fn an_offset_whose_leader_has_not_answered_is_left_out() {
        let ends =
            [(0, Some(Offset(10))), (1, None)].map(|(index, end)| (Arc::from("t"), index, end));
        let mut census = Census::default();
        census.topic(
            "g",
            "t",
            [(0, 4), (1, 0)].into_iter(),
            &ends.into_iter().collect(),
        );
        assert_eq!((census.lags.values().sum::<i64>(), census.left_out), (6, 1));
    }

    #[test]
    fn too_many_offsets_are_counted_and_left_out() {
        let ends = ends(&[("t", &[10])]);
        let mut census = Census::default();
        let many = vec![(0, 9); LOOKED_AT_MAX];
        census.topic("a", "t", many.into_iter(), &ends);
        census.topic("b", "t", [(0, 1)].into_iter(), &ends);
        assert_eq!((census.lags.len(), census.left_out), (1, 1));
        assert_eq!(census.offsets, LOOKED_AT_MAX + 1);
    }
}
