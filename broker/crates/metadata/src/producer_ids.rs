//! Allocates producer ids. The node reserves them in blocks in the metadata log.
//!
//! A block begins at the current time in microseconds, or above it. So restored metadata gives out no id that a running producer has (ADR 30).

use std::time::{SystemTime, UNIX_EPOCH};

use tokio::sync::Mutex;

use crate::{Command, Image, Metadata, MetadataError, Outcome};

/// The number of ids in a block. When the node stops, the rest of its block is never used, as in Kafka (KIP-730).
const BLOCK: i64 = 1_000;

/// A recovery of release 0.2.0 has skipped so many ids.
const EARLIER_RECOVERY_STEP: i64 = 1 << 32;
/// A recovery skips at least so many ids, in case the clock is behind.
const RECOVERY_STEP: i64 = 1_000 * BLOCK;
/// Programs that read numbers as doubles cannot tell higher ids apart. Only a wrong clock gets there.
const TIMED_ID_MAX: i64 = 1 << 52;

#[expect(
    clippy::disallowed_methods,
    reason = "the clock of a test can be years ahead"
)]
fn id_of_now() -> i64 {
    let micros = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_micros();
    i64::try_from(micros).unwrap_or(i64::MAX).min(TIMED_ID_MAX)
}

impl Image {
    pub(super) fn allocate_producer_ids(&mut self, count: i64, not_below: Option<i64>) -> Outcome {
        if not_below.is_some() {
            self.recovered_at_producer_id = Some(self.first_producer_id_since_recovery());
        }
        let first = self.next_producer_id.max(not_below.unwrap_or(0));
        self.next_producer_id = first + count;
        Outcome::ProducerIds { first, count }
    }

    /// Continues the producer ids above those that lost nodes may have given out.
    pub fn skip_producer_ids(&mut self) {
        self.next_producer_id = id_of_now().max(self.next_producer_id) + RECOVERY_STEP;
        self.recovered_at_producer_id = Some(self.next_producer_id);
    }

    /// Returns an id that is above those from before the last recovery, and not above any later one; 0 if there was no recovery.
    pub fn first_producer_id_since_recovery(&self) -> i64 {
        self.recovered_at_producer_id
            .unwrap_or(self.next_producer_id / EARLIER_RECOVERY_STEP * EARLIER_RECOVERY_STEP)
    }
}

/// The current block of producer ids.
#[derive(Debug, Default)]
pub struct ProducerIds(Mutex<Block>);

#[derive(Debug, Default)]
struct Block {
    next: i64,
    end: i64,
}

impl ProducerIds {
    /// Returns an id that no producer of this cluster has had.
    pub async fn next(&self, metadata: &Metadata) -> Result<i64, MetadataError> {
        let mut block = self.0.lock().await;
        if block.next == block.end {
            match metadata
                .propose(Command::AllocateProducerIds {
                    count: BLOCK,
                    not_below: Some(id_of_now()),
                })
                .await?
            {
                Outcome::ProducerIds { first, count } => {
                    *block = Block {
                        next: first,
                        end: first + count,
                    };
                }
                other => return Err(MetadataError::unexpected(&other)),
            }
        }
        let id = block.next;
        block.next += 1;
        Ok(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_follows_the_clock_only_forward_and_is_no_recovery() {
        for recovered in [0, EARLIER_RECOVERY_STEP] {
            let (mut image, now) = (Image::default(), 1 << 50);
            image.next_producer_id = recovered + 5;
            for (clock, first) in [
                (None, recovered + 5),
                (Some(now), now),
                (Some(7), now + 10),
                (None, now + 20),
            ] {
                assert_eq!(
                    image.allocate_producer_ids(10, clock),
                    Outcome::ProducerIds { first, count: 10 }
                );
                assert_eq!(image.first_producer_id_since_recovery(), recovered);
            }
        }
    }
}
