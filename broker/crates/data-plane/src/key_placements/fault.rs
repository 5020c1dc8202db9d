//! Says why a record could miss the record that it names, and what the user can do.

use common::partitioner::{LEARNED_SETTING, PARTITIONER_SETTING, Partitioner, Partitioners};

/// The most bytes of a client id in a message.
const CLIENT_ID_LEN_MAX: usize = 100;

/// The reason why a record does not belong into its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The partitioners that fit the batch are not those of the topic.
    OtherPartitioner {
        of_client: Partitioners,
        of_topic: Partitioners,
        /// Whether the client may still know the earlier number of partitions.
        has_just_grown: bool,
    },
    /// The topic has just grown, and cannot tell whether the client knows that.
    JustGrown,
    /// A copy or an undo has kept the partitions of records that do not fit the partitioners of the topic.
    KeptPartition(Partitioners),
    /// A record with a schedule key has no record key.
    KeylessName,
    /// A record with a message id has no record key.
    KeylessId,
    /// The topic has just grown, and no stock partitioner fits the records with message ids.
    OutdatedId,
    /// A cancel by schedule id names a record with another record key.
    ForeignCancel,
    /// A cancel has found nothing, and this partition holds its record.
    HeldElsewhere(i32),
}

/// Returns how a message names a client.
pub(super) fn client(id: &str) -> String {
    let (shown, _) = id.split_at(id.floor_char_boundary(CLIENT_ID_LEN_MAX));
    format!("client '{}'", shown.escape_debug())
}

impl Fault {
    /// Returns the cause and the fix.
    pub(super) fn describe(self, sender: &str, partition: i32) -> String {
        let sent = format!("{sender} has sent");
        match self {
            Self::OtherPartitioner {
                of_client,
                of_topic,
                has_just_grown,
            } => {
                let fits = match of_client.non_empty() {
                    Some(set) => format!("the partitioner {set}"),
                    None => "no stock partitioner".to_owned(),
                };
                let growth = if has_just_grown {
                    " (restart the client if it is older than the added partitions)"
                } else {
                    ""
                };
                format!(
                    "{sent} a schedule key to partition {partition}, which fits {fits}{growth}, but the topic has the partitioner {of_topic}; give all producers that one ({}), or reset {LEARNED_SETTING} while the topic holds no key",
                    how_to_get(of_topic.first())
                )
            }
            Self::JustGrown => format!(
                "{sent} a schedule key to partition {partition}, and may not know yet that the topic has more partitions; name the partitioner of its producers in {PARTITIONER_SETTING}, or try again in ten minutes"
            ),
            Self::KeptPartition(of_topic) => format!(
                "{sent} schedule keys to partition {partition}, where the partitioner {of_topic} of the topic does not find them; cancel these records, and send them again"
            ),
            Self::KeylessName => format!(
                "{sent} a schedule key without a record key, so its partition is random; give the record a record key"
            ),
            Self::KeylessId => format!(
                "{sent} a message id without a record key, so a resend could reach another partition; give the record a record key"
            ),
            Self::OutdatedId => format!(
                "{sent} a message id to partition {partition}, and may not know yet that the topic has more partitions, so a resend could reach another one; restart the client"
            ),
            Self::ForeignCancel => format!(
                "{sent} a cancel to partition {partition}, where its schedule id names a record with another record key; send the cancel with the record key and to the partition of its record"
            ),
            Self::HeldElsewhere(held_in) => format!(
                "{sent} a cancel to partition {partition}, but partition {held_in} holds its record; give the cancel the record key and the partitioner of that record"
            ),
        }
    }

    /// Returns the error for the producer.
    pub(super) fn refusal(self, client_id: &str, partition: i32) -> String {
        let described = self.describe(&client(client_id), partition);
        format!(
            "{described}, or set {PARTITIONER_SETTING}=any if producers choose partitions themselves"
        )
    }
}

fn how_to_get(partitioner: Partitioner) -> &'static str {
    match partitioner {
        Partitioner::Java => "the default of Java; in librdkafka, partitioner=murmur2_random",
        Partitioner::Librdkafka => {
            "the default of librdkafka; in other clients, the CRC-32 of the key modulo the number of partitions"
        }
        Partitioner::Sarama => "the default of sarama; in kafka-go, the balancer Hash",
    }
}
