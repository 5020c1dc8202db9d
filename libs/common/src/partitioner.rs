//! The partitions that the stock clients choose for a record key, and the partitioners that a topic allows (ADR 37).

use std::{fmt, ops::BitAnd};

use serde::{Deserialize, Serialize};

/// The topic setting for [`PartitionerSetting`].
pub const PARTITIONER_SETTING: &str = "chronos.schedule.partitioner";
/// The topic setting that shows the partitioners which agree with all schedule keys so far.
pub const LEARNED_SETTING: &str = "chronos.schedule.partitioner.learned";
/// The topic setting that keeps more partitions from breaking schedule keys and message ids.
pub const PARTITION_CHECK: &str = "chronos.schedule.partition.check";

/// The default partitioner of a family of clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Partitioner {
    /// Kafka's `BuiltInPartitioner`, which is `murmur2_random` in librdkafka.
    Java,
    /// librdkafka's `consistent_random`.
    Librdkafka,
    /// sarama's `NewHashPartitioner`, and `Hash` of kafka-go.
    Sarama,
}

impl Partitioner {
    /// All partitioners.
    pub const ALL: [Self; 3] = [Self::Java, Self::Librdkafka, Self::Sarama];

    /// Returns the name in options and messages.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Java => "java",
            Self::Librdkafka => "librdkafka",
            Self::Sarama => "sarama",
        }
    }

    /// Returns the partitioner with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.name() == name.trim())
    }

    /// Returns the hash of a key.
    pub fn hash(self, key: &[u8]) -> u32 {
        match self {
            Self::Java => murmur2(key) & 0x7fff_ffff,
            Self::Librdkafka => crc32fast::hash(key),
            Self::Sarama => fnv1a(key).cast_signed().unsigned_abs(),
        }
    }

    /// Returns the partition of a key, of `count` partitions.
    pub fn partition(self, key: &[u8], count: usize) -> usize {
        self.hash(key) as usize % count.max(1)
    }
}

/// A set of partitioners. **This is a disk format**: the metadata has one bit for each of [`Partitioner::ALL`], the lowest for the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Partitioners(u8);

impl Partitioners {
    /// No partitioner.
    pub const NONE: Self = Self(0);
    /// All partitioners.
    pub const ALL: Self = Self(0b111);

    /// Returns the partitioners that send a record key to partition `index` of `count`.
    pub fn agreeing(key: &[u8], index: usize, count: usize) -> Self {
        if count < 2 {
            return Self::ALL;
        }
        let all = Partitioner::ALL.into_iter();
        all.filter(|it| it.partition(key, count) == index).collect()
    }

    /// Returns the partitioners of a list with commas, or all if it names none.
    pub fn listed(names: &str) -> Self {
        let listed: Self = names.split(',').filter_map(Partitioner::named).collect();
        listed.non_empty().unwrap_or(Self::ALL)
    }

    /// Returns the set, unless it is empty.
    pub fn non_empty(self) -> Option<Self> {
        (self != Self::NONE).then_some(self)
    }

    /// Returns whether the set has a partitioner.
    pub fn contains(self, partitioner: Partitioner) -> bool {
        self & partitioner.into() != Self::NONE
    }

    /// Returns the partitioners in the order of [`Partitioner::ALL`].
    pub fn iter(self) -> impl Iterator<Item = Partitioner> {
        (Partitioner::ALL.into_iter()).filter(move |it| self.contains(*it))
    }

    /// Returns the first partitioner; Java's for the empty set.
    pub fn first(self) -> Partitioner {
        self.iter().next().unwrap_or(Partitioner::Java)
    }

    /// Returns the names with a separator between them.
    pub fn join(self, separator: &str) -> String {
        let names: Vec<_> = self.iter().map(Partitioner::name).collect();
        names.join(separator)
    }
}

impl From<Partitioner> for Partitioners {
    fn from(partitioner: Partitioner) -> Self {
        Self(1 << partitioner as u8)
    }
}

impl FromIterator<Partitioner> for Partitioners {
    fn from_iter<I: IntoIterator<Item = Partitioner>>(partitioners: I) -> Self {
        let bits = partitioners.into_iter().map(|it| Self::from(it).0);
        Self(bits.fold(0, |set, bit| set | bit))
    }
}

impl BitAnd for Partitioners {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl fmt::Display for Partitioners {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.join(" or "))
    }
}

/// The value of [`PARTITIONER_SETTING`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartitionerSetting {
    /// The topic requires a partitioner that agrees with all its schedule keys so far.
    Auto,
    /// The topic requires this partitioner.
    Named(Partitioner),
    /// The topic takes a schedule key in any partition.
    Any,
}

impl PartitionerSetting {
    /// Reads a value that the node has accepted.
    pub fn of(value: &str) -> Self {
        match Partitioner::named(value) {
            Some(partitioner) => Self::Named(partitioner),
            None if value.trim() == "auto" => Self::Auto,
            None => Self::Any,
        }
    }

    /// Returns the partitioners of a topic that has `learned` these.
    pub fn partitioners(self, learned: Partitioners) -> Partitioners {
        match self {
            Self::Named(partitioner) => partitioner.into(),
            Self::Auto | Self::Any => learned,
        }
    }

    /// Returns the partitioner of one of our own writers: its `usual` one, until the topic rules that out.
    pub fn of_own_writer(self, learned: Partitioners, usual: Partitioner) -> Partitioner {
        match self {
            Self::Named(partitioner) => partitioner,
            Self::Auto if !learned.contains(usual) => learned.first(),
            Self::Auto | Self::Any => usual,
        }
    }
}

/// Computes the 32-bit FNV-1a hash.
fn fnv1a(bytes: &[u8]) -> u32 {
    let step = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
    bytes.iter().fold(0x811c_9dc5, step)
}

/// Computes Kafka's hash of a key. Source: Apache Kafka, `Utils.murmur2`; Austin Appleby's `MurmurHash2`.
fn murmur2(bytes: &[u8]) -> u32 {
    const SEED: u32 = 0x9747_b28c;
    const MIX: u32 = 0x5bd1_e995;
    let mut hash = SEED ^ u32::try_from(bytes.len()).unwrap_or(0);
    let (words, tail) = bytes.as_chunks::<4>();
    for word in words {
        let mut k = u32::from_le_bytes(*word).wrapping_mul(MIX);
        k ^= k >> 24;
        hash = hash.wrapping_mul(MIX) ^ k.wrapping_mul(MIX);
    }
    if !tail.is_empty() {
        let last = tail
            .iter()
            .rev()
            .fold(0, |last, byte| last << 8 | u32::from(*byte));
        hash = (hash ^ last).wrapping_mul(MIX);
    }
    hash ^= hash >> 13;
    hash = hash.wrapping_mul(MIX);
    hash ^ hash >> 15
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_other_hashes_have_their_published_check_values() {
        assert_eq!(Partitioner::Librdkafka.hash(b"123456789"), 0xcbf4_3926);
        assert_eq!(fnv1a(b"foobar"), 0xbf9c_f968);
        assert_eq!(Partitioner::Sarama.hash(b"foobar"), 0x4063_0698);
    }

    #[test]
    fn a_writer_keeps_its_partitioner_until_the_topic_rules_it_out() {
        let learned = Partitioners::listed("sarama, librdkafka");
        assert_eq!(learned.join(","), "librdkafka,sarama");
        for (setting, expected) in [
            ("auto", ["librdkafka", "librdkafka", "sarama"]),
            (" java", ["java", "java", "java"]),
            ("any", ["java", "librdkafka", "sarama"]),
        ] {
            let setting = PartitionerSetting::of(setting);
            let chosen = Partitioner::ALL.map(|usual| setting.of_own_writer(learned, usual).name());
            assert_eq!(chosen, expected);
        }
    }

    /// Source: Apache Kafka, `UtilsTest.testMurmur2`.
    #[test]
    fn keys_have_kafkas_hashes() {
        for (key, hash) in [
            ("21", -973_932_308),
            ("foobar", -790_332_482),
            ("a-little-bit-long-string", -985_981_536),
            ("a-little-bit-longer-string", -1_486_304_829),
            (
                "lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8",
                -58_897_971,
            ),
            ("abc", 479_470_107),
        ] {
            assert_eq!(murmur2(key.as_bytes()).cast_signed(), hash, "{key}");
        }
    }
}
