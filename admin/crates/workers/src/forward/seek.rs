//! Moves a job to a time, at the request of an operator.

use admin_client::wire::{EARLIEST, LATEST, TopicPartition};
use proto::admin::v1 as pb;
use uuid::Uuid;

use super::{
    failure::Failure,
    progress::{Progress, Stored},
    source::Catalog,
    target::Target,
    worker::Worker,
};
use crate::job::request::{Outcome, removed_before};

/// Where a partition is to continue.
struct Goal {
    place: TopicPartition,
    topic_id: Uuid,
    next: i64,
    /// The start and the end of the log.
    first: i64,
    end: i64,
    /// Whether `next` is the first record that remains, and earlier ones are deleted.
    is_behind_deleted: bool,
}

/// Changes the progress, and stores it together with the outcome.
pub(super) fn run(
    worker: &mut Worker<'_>,
    target: &mut Target<'_>,
    request: &pb::JobRequest,
    stored: &mut Stored,
) -> Result<(), Failure> {
    // The end is that of the time of the request, since a paused job can begin much later.
    let is_to_end = request.time == LATEST;
    let time = if is_to_end {
        request.request_id
    } else {
        request.time
    };
    let mut goals =
        find(&mut worker.catalog, time).map_err(|error| Failure::Source(format!("{error:#}")))?;
    let mut back = 0;
    let mut forward = 0;
    for goal in &mut goals {
        let old = (stored.partitions.get(&goal.place)).filter(|old| old.topic_id == goal.topic_id);
        let before = old.map_or(goal.first, |old| old.next_offset.max(goal.first));
        if is_to_end {
            // An old record can have a timestamp in the future.
            goal.next = goal.next.max(before.min(goal.end));
        }
        let distance = goal.next - before;
        back += (-distance).max(0);
        forward += distance.max(0);
    }
    let open = worker.ledger.open_dead_letters;
    if back > 0 && open > 0 {
        let why = format!(
            "the job stays where it is: it has {open} open dead letters, whose records could arrive twice; first run chronosctl forward redrive {}, with --discard if the seek is to send them",
            worker.settings.job
        );
        return worker.give_up(target, Outcome::new(request.request_id, Err(why)));
    }
    let removed = goals.iter().filter(|goal| goal.is_behind_deleted);
    let message = format!(
        "the job forwards {back} offsets again, and skips {forward}{}",
        removed_before(request.time, removed.count())
    );
    let progress: Vec<_> = goals.into_iter().map(Goal::into_progress).collect();
    let mut ledger = worker.ledger.next();
    ledger.has_moved = true;
    ledger.outcome = Some(Outcome::new(request.request_id, Ok(message)));
    target.begin()?;
    worker.commit(target, &progress, Some(ledger))?;
    stored.partitions.extend(progress);
    Ok(())
}

/// Returns the offsets of all partitions at a time.
fn find(catalog: &mut Catalog, time: i64) -> anyhow::Result<Vec<Goal>> {
    let mut places = Vec::new();
    for (topic, info) in catalog.topics()? {
        let partitions = (0..).take(info.partitions);
        places.extend(partitions.map(|partition| {
            let topic = topic.clone();
            (TopicPartition { topic, partition }, info.id)
        }));
    }
    let mut offsets = |time| catalog.offsets(places.iter().map(|(place, _)| place), time);
    // The ends come first, so that a record which is appended between the calls is not skipped.
    let ends = offsets(LATEST)?;
    let found = offsets(time)?;
    let firsts = offsets(EARLIEST)?;
    // The log can begin with offsets that have no visible record.
    let first_records = offsets(0)?;
    let all = places
        .into_iter()
        .zip(firsts.into_iter().zip(first_records))
        .zip(found.into_iter().zip(ends));
    let goals = all.map(
        |(((place, topic_id), (first, first_record)), (found, end))| Goal {
            place,
            topic_id,
            next: if found < 0 { end } else { found },
            first,
            end,
            is_behind_deleted: first > 0 && found == first_record,
        },
    );
    Ok(goals.collect())
}

impl Goal {
    fn into_progress(self) -> (TopicPartition, Progress) {
        let progress = Progress {
            next_offset: self.next,
            topic_id: self.topic_id,
            leader_epoch: None,
            epoch_start: None,
            last_timestamp: None,
        };
        (self.place, progress)
    }
}
