//! Finds repeated items of a request in one pass, since a request may have a million items.

use std::{collections::HashSet, hash::Hash};

/// Returns the items that occur more than once.
pub(super) fn repeated<T: Copy + Eq + Hash>(items: impl Iterator<Item = T>) -> HashSet<T> {
    let mut seen = HashSet::new();
    items.filter(|item| !seen.insert(*item)).collect()
}

/// Returns the items without repetitions. Without this, a request of some kilobytes could name one resource thousands of times and get a
/// response of gigabytes.
pub(super) fn unique<T: Copy + Eq + Hash>(
    items: impl Iterator<Item = T>,
) -> impl Iterator<Item = T> {
    let mut seen = HashSet::new();
    items.filter(move |item| seen.insert(*item))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_item_is_returned_once_in_the_order_of_the_first() {
        let items: Vec<i32> = unique([3, 1, 3, 2, 1].into_iter()).collect();
        assert_eq!(items, [3, 1, 2]);
    }

    #[test]
    fn only_what_occurs_twice_or_more_is_named() {
        let found = repeated(["a", "b", "a", "c", "c", "c"].into_iter());
        assert_eq!(found, HashSet::from(["a", "c"]));
    }
}
