//! Reads a source partition for a job, on the node that leads it.

use std::sync::Arc;

use partition::Partition;
use storage::{
    blocking::run_in_place,
    units::{Offset, PartitionKey},
};

use super::{
    super::{cursor::Cursor, memory::Share},
    calls::{ReadRequest, Response},
    error::JobError,
    partitions::Partitions,
};
use crate::replay::{
    error::ReplayError,
    plan::{Plan, Span},
    replayed::Replayed,
};

/// The most bytes that one read of the log returns.
const READ_BYTES: usize = 1 << 20;
/// A response comes after this many reads, even if the filter has matched nothing.
const READS_MAX: usize = 4;

impl Partitions {
    pub(super) async fn read_here(
        &self,
        key: PartitionKey,
        request: ReadRequest,
    ) -> Result<(Response, Vec<Replayed>), JobError> {
        let partition = self.led(key)?;
        // A new leader learns only after a moment what is committed. The log may be shorter than the range if a crash has cut it off.
        let end = partition.offsets().log_end.min(Offset(request.end));
        self.committed(&partition, partition.in_epoch(end)).await?;
        let read = run_in_place(|| read(Arc::clone(&partition), request));
        if partition.offsets().closed {
            // The metadata knows whether the topic was deleted, or its replica was moved to another node.
            let why = format!("{} was closed", self.name(key));
            return Err(JobError::Passing(why));
        }
        Ok(read?)
    }
}

/// Reads the next records that match.
fn read(
    partition: Arc<Partition>,
    request: ReadRequest,
) -> Result<(Response, Vec<Replayed>), ReplayError> {
    let plan = Plan {
        wanted: request.wanted,
        ..Plan::default()
    };
    let span = Span {
        start: Offset(request.start),
        end: Some(Offset(request.end)),
    };
    let mut cursor = Cursor::resume(partition, span);
    let (mut reads, mut is_over) = (0, false);
    while reads < READS_MAX && cursor.first().is_none() && !is_over {
        is_over = cursor.read(READ_BYTES, &plan, &mut Share::default())? == 0;
        reads += 1;
    }
    let records: Vec<_> = std::iter::from_fn(|| cursor.take()).collect();
    let next = cursor.place().start.0;
    Ok((Response::Read { next, is_over }, records))
}
