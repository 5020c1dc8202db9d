//! A count of all groups, for metrics.
//!
//! The lag of a group is the visible end of a partition minus the offset that the group committed. It counts offsets, not records
//! (`docs/using/groups.md`). The leaders of the partitions count the records among them: see [`Census::count_records`].

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    ops::Range,
    sync::Arc,
};

use common::units::Offset;

/// The most committed offsets that lag is computed for. That takes some tens of milliseconds.
const LOOKED_AT_MAX: usize = 100_000;

/// A partition, and its offsets that a group has not reached.
type Unread = (i32, Range<i64>);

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
    /// The offsets in `lags` that are known to have no record, by group and topic.
    pub gaps: BTreeMap<(String, String), i64>,
    /// The offsets that groups have not reached, by group and topic.
    unread: BTreeMap<(String, String), Vec<Unread>>,
    /// The number of committed offsets that `lags` lacks, because there are too many, or their leader has not answered.
    pub left_out: usize,
    /// Whether groups may be missing, because the node cannot read one of its shards now.
    pub lacks_groups: bool,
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
        let reached = committed.map(|(partition, offset)| (partition, offset, 0));
        self.lag(group, topic, reached, ends);
    }

    /// Adds the lag of a group that has reached these offsets in the partitions of a topic. Each item is a partition, the offset, and the
    /// number of unfinished records below that offset.
    pub fn lag(
        &mut self,
        group: &str,
        topic: &str,
        reached: impl ExactSizeIterator<Item = (i32, i64, i64)>,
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
        let (mut lag, mut unknown, mut unread) = (0i64, 0, Vec::new());
        for (partition, offset, unfinished) in reached {
            match ends.get(&partition) {
                Some(Some(end)) => {
                    // An offset beyond the end was committed for an earlier topic with the same name.
                    lag = lag.saturating_add(end.0.saturating_sub(offset - unfinished).max(0));
                    unread.extend((offset < end.0).then_some((partition, offset..end.0)));
                }
                Some(None) => unknown += 1,
                None => {}
            }
        }
        self.left_out += unknown;
        if unknown == count {
            return;
        }
        let key = (group.to_owned(), topic.to_owned());
        if !unread.is_empty() {
            self.unread.entry(key.clone()).or_default().extend(unread);
        }
        let sum = self.lags.entry(key).or_default();
        *sum = sum.saturating_add(lag);
    }

    /// Returns the topic, the partition and the offset of each group that is behind a visible end.
    pub fn unread(&self) -> impl Iterator<Item = (&str, i32, i64)> {
        self.unread.iter().flat_map(|((_, topic), unread)| {
            let unread = unread.iter();
            unread.map(|(partition, offsets)| (topic.as_str(), *partition, offsets.start))
        })
    }

    /// Sets [`Self::gaps`]. `records_left` returns the number of records for an item of [`Self::unread`]. If that is not known, each offset
    /// is taken for a record: too low a number would stop consumers that scale by it.
    pub fn count_records(&mut self, records_left: impl Fn(&str, i32, i64) -> Option<i64>) {
        let gaps = self.unread.iter().map(|(pair, unread)| {
            let gaps = unread.iter().filter_map(|(partition, offsets)| {
                let records = records_left(&pair.1, *partition, offsets.start)?;
                Some((offsets.end.saturating_sub(offsets.start) - records).max(0))
            });
            (pair.clone(), gaps.fold(0, i64::saturating_add))
        });
        self.gaps = gaps.collect();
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
    fn only_offsets_that_a_leader_has_counted_are_gaps() {
        let ends = ends(&[("t", &[1_002, 20, 7])]);
        let mut census = Census::default();
        census.topic("g", "t", [(0, 1), (1, 15), (2, 7)].into_iter(), &ends);
        census.lag("share", "t", [(0, 1, 1)].into_iter(), &ends);
        let unread: Vec<_> = census.unread().collect();
        assert_eq!(unread, [("t", 0, 1), ("t", 1, 15), ("t", 0, 1)]);
        census.count_records(|_, partition, _| (partition == 0).then_some(1));
        assert!(census.lags.values().eq(&[1_006, 1_002]));
        assert!(census.gaps.values().eq(&[1_000, 1_000]));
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
