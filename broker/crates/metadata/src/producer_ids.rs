//! Allocates producer ids. The node reserves them in blocks in the metadata log.

use tokio::sync::Mutex;

use crate::{Command, Image, Metadata, MetadataError, Outcome};

/// The number of ids in a block. When the node stops, the rest of its block is never used, as in Kafka (KIP-730).
const BLOCK: i64 = 1_000;

/// A recovery skips so many ids. The lost nodes may have given out blocks that the survivor does not know.
const RECOVERY_STEP: i64 = 1 << 32;

impl Image {
    /// Continues the producer ids above those that lost nodes may have given out.
    pub fn skip_producer_ids(&mut self) {
        self.next_producer_id += RECOVERY_STEP;
    }

    /// Returns an id that is above those from before the last recovery, and not above any later one; 0 if there was no recovery.
    pub fn first_producer_id_since_recovery(&self) -> i64 {
        self.next_producer_id / RECOVERY_STEP * RECOVERY_STEP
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
                .propose(Command::AllocateProducerIds { count: BLOCK })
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
