//! Allocates producer ids. The node reserves them in blocks in the metadata log.

use tokio::sync::Mutex;

use crate::{Command, Metadata, MetadataError, Outcome};

/// The number of ids in a block. When the node stops, the rest of its block is never used, as in Kafka (KIP-730).
const BLOCK: i64 = 1_000;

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
