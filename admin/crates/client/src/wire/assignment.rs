//! Decodes the assignment of a member of a classic group. Any client may have written the bytes, so this module does not use the codec of
//! `kafka-protocol`, which allocates as much memory as a count in the bytes says. Source: Apache Kafka, `ConsumerProtocolAssignment`; later
//! versions only append fields.

use std::collections::BTreeSet;

use crate::wire::TopicPartition;

/// Returns the partitions of an assignment, or `None` if the bytes are not a consumer's assignment.
pub fn assigned_partitions(bytes: &[u8]) -> Option<BTreeSet<TopicPartition>> {
    if bytes.is_empty() {
        return Some(BTreeSet::new());
    }
    let mut left = bytes;
    let _version = number::<2>(&mut left)?;
    let topics = number::<4>(&mut left)?;
    let mut partitions = BTreeSet::new();
    for _ in 0..topics {
        let length = usize::try_from(number::<2>(&mut left)?).ok()?;
        let (name, after) = left.split_at_checked(length)?;
        left = after;
        let topic = std::str::from_utf8(name).ok()?;
        for _ in 0..number::<4>(&mut left)? {
            let partition = i32::try_from(number::<4>(&mut left)?).ok()?;
            let topic = topic.to_owned();
            partitions.insert(TopicPartition { topic, partition });
        }
    }
    Some(partitions)
}

/// Reads a signed number of `N` bytes, at most four.
fn number<const N: usize>(left: &mut &[u8]) -> Option<i64> {
    let (bytes, after) = left.split_first_chunk::<N>()?;
    *left = after;
    let value = bytes.iter().fold(0i64, |n, byte| n << 8 | i64::from(*byte));
    let bits = 64 - 8 * u32::try_from(N).ok()?;
    Some(value << bits >> bits)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assigned() -> Vec<u8> {
        let mut bytes = vec![0, 1, 0, 0, 0, 2];
        for topic in ["a", "bb"] {
            bytes.extend([0, u8::try_from(topic.len()).unwrap()]);
            bytes.extend(topic.as_bytes());
            bytes.extend([0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 1, 2]);
        }
        // No user data.
        bytes.extend([255; 4]);
        bytes
    }

    #[test]
    fn an_assignment_is_read_and_what_is_none_is_told_apart() {
        let partitions = assigned_partitions(&assigned()).unwrap();
        let shown: Vec<_> = partitions.iter().map(ToString::to_string).collect();
        assert_eq!(shown, ["a-0", "a-258", "bb-0", "bb-258"]);
        assert_eq!(assigned_partitions(&[]), Some(BTreeSet::new()));
    }

    /// Tests each prefix of an assignment, and counts that are larger than the rest of the bytes.
    #[test]
    fn damage_is_no_assignment() {
        let whole = assigned();
        for length in 1..whole.len() - 4 {
            assert_eq!(assigned_partitions(&whole[..length]), None, "{length}");
        }
        assert_eq!(assigned_partitions(&[0, 1, 127, 255, 255, 255]), None);
        assert_eq!(assigned_partitions(&[0, 1, 0, 0, 0, 1, 255, 255]), None);
    }
}
