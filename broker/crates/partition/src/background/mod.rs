//! Work on the disk that runs beside requests, and the means to pace it.
pub mod block_on;
pub mod compaction;
pub mod message_ids;
pub mod pace;
pub mod scrub;
pub mod zones;
