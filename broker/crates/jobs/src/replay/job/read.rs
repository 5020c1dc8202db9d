//! Reads a source partition for a job, on the node that leads it.

use std::sync::Arc;

use common::{
    blocking::run_in_place,
    units::{Offset, PartitionKey},
};
use partition::Partition;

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
        // A new leader learns only after a moment what is committed.
        let end = required_commit(&partition, Offset(request.end));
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

/// Returns the offset up to which a log must be committed before all records below `end` can be read.
fn required_commit(partition: &Partition, end: Offset) -> Offset {
    let offsets = partition.offsets();
    // The log may be shorter than the range if a crash has cut it off.
    let end = offsets.log_end.min(end);
    if offsets.last_stable >= end {
        end
    } else {
        // An earlier leader has ended the transactions of the range, but their markers can be behind it.
        end.max(partition.began_at())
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

#[cfg(test)]
mod tests {
    use partition::testing::{T0, World};

    use super::*;

    #[test]
    fn a_range_that_is_not_stable_waits_for_the_log_of_the_last_leader() {
        let mut world = World::new();
        let records = [(Vec::new(), "v")];
        world.produce(&records).unwrap();
        world.produce_in_transaction(7, 0, &records).unwrap();
        world.produce(&records).unwrap();
        world.tick(T0);
        let world = world.restarted(T0);
        let required = |end| required_commit(&world.partition, Offset(end)).0;
        assert_eq!([1, 2, 9].map(required), [1, 3, 3]);
    }
}
