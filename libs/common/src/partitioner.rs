//! The partitions that the stock clients choose for a record key.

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
