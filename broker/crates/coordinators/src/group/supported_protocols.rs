//! The protocols that all members of a group support. Source: Apache Kafka, `ClassicGroup.supportedProtocols`.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;

/// Counts the members that support each protocol. A request may name half a million protocols, so members are not compared with each
/// other.
#[derive(Clone, Debug, Default)]
pub(super) struct SupportedProtocols {
    members: HashMap<String, usize>,
}

impl SupportedProtocols {
    /// Counts a member.
    pub(super) fn add(&mut self, protocols: &[(String, Bytes)]) {
        for name in distinct(protocols) {
            match self.members.get_mut(name) {
                Some(count) => *count += 1,
                None => drop(self.members.insert(name.to_owned(), 1)),
            }
        }
    }

    /// Forgets a member that was counted with these protocols.
    pub(super) fn remove(&mut self, protocols: &[(String, Bytes)]) {
        for name in distinct(protocols) {
            if let Some(count) = self.members.get_mut(name) {
                *count -= 1;
                if *count == 0 {
                    self.members.remove(name);
                }
            }
        }
    }

    /// Returns whether all members support a protocol; `members` is their number.
    pub(super) fn is_common(&self, name: &str, members: usize) -> bool {
        self.members.get(name).copied().unwrap_or(0) == members
    }
}

/// Returns the names without repetitions, so that a member counts once for each.
fn distinct(protocols: &[(String, Bytes)]) -> HashSet<&str> {
    protocols.iter().map(|(name, _)| name.as_str()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_protocol_is_common_when_every_member_supports_it() {
        let named = |names: &[&str]| -> Vec<(String, Bytes)> {
            let names = names.iter();
            names.map(|n| ((*n).to_owned(), Bytes::new())).collect()
        };
        let (first, second) = (named(&["a", "b", "b"]), named(&["b", "c"]));
        let mut supported = SupportedProtocols::default();
        assert!(supported.is_common("a", 0));
        supported.add(&first);
        supported.add(&second);
        assert!(supported.is_common("b", 2) && !supported.is_common("a", 2));
        supported.remove(&first);
        assert!(supported.is_common("c", 1) && !supported.is_common("a", 1));
        supported.remove(&second);
        assert!(supported.members.is_empty());
    }
}
