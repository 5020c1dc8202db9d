//! Member ids that clients got and have not joined with yet.

use std::hash::{DefaultHasher, Hash, Hasher};

use scheduler::TimingWheel;

/// Member ids, each with the time until which it may join. A client that sends only JoinGroup requests without an id adds one each time, so
/// only hashes are stored: the ids end in random numbers.
#[derive(Debug, Default)]
pub(super) struct PendingJoins {
    until: TimingWheel<u64>,
}

impl PendingJoins {
    pub(super) fn add(&mut self, id: &str, until: i64) {
        self.until.set(hash(id), until);
    }

    pub(super) fn remove(&mut self, id: &str) {
        self.until.cancel(&hash(id));
    }

    pub(super) fn contains(&self, id: &str) -> bool {
        self.until.is_set(&hash(id))
    }

    pub(super) fn len(&self) -> usize {
        self.until.count()
    }

    /// Removes expired ids. Returns whether there were any.
    pub(super) fn expire(&mut self, now: i64) -> bool {
        let before = self.len();
        while self.until.pop(now).is_some() {}
        self.len() < before
    }

    /// Returns a time before which no id expires.
    pub(super) fn next(&self) -> Option<i64> {
        self.until.next()
    }
}

fn hash(id: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    id.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_may_join_until_its_time_is_over() {
        let mut pending = PendingJoins::default();
        for (id, until) in [("a", 30), ("b", 10), ("c", 20)] {
            pending.add(id, until);
        }
        assert!(pending.contains("a") && !pending.contains("d"));
        pending.remove("c");
        assert_eq!((pending.len(), pending.next()), (2, Some(10)));
        assert!(!pending.expire(9) && pending.expire(10) && !pending.expire(29));
        assert!(!pending.contains("b") && pending.contains("a"));
        assert!(pending.expire(30));
        assert_eq!((pending.len(), pending.next()), (0, None));
    }
}
