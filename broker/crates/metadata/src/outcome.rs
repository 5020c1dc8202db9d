//! The results of commands.

use serde::{Deserialize, Serialize};

/// The result of applying a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The change took effect.
    Done,
    /// A topic with this name exists. Nothing changed.
    TopicExists,
    /// There is no topic with this id. Nothing changed.
    NoSuchTopic,
    /// The topic does not have the number of partitions that the command expects. Nothing changed.
    OtherPartitions,
    /// The topic does not have the seal that the command expects. Nothing changed.
    Unsealed,
    /// A job with this id exists. Nothing changed.
    JobExists,
    /// There is no job with this id. Nothing changed.
    NoSuchJob,
    /// The state of the replay job does not allow this change. Nothing changed.
    WrongState,
    /// A block of producer ids was reserved.
    ProducerIds {
        /// The first id.
        first: i64,
        /// The number of ids.
        count: i64,
    },
}
