//! Moves a job to a time of its inbox, at the request of an operator.

use proto::admin::v1 as pb;

use super::{
    inbox::{Description, Inbox},
    state::State,
};
use crate::{
    job::request::{Outcome, removed_before, seek_time},
    time::now_ms,
};

/// Changes the progress, and notes the outcome. In an inbox that the job `has_pulled` from, it only skips: an old record that is pulled again
/// could bring back one that was cancelled or replaced.
pub(super) fn run(
    request: &pb::JobRequest,
    (inbox, described): (&Inbox, &Description),
    state: &mut State,
    has_pulled: bool,
) -> anyhow::Result<()> {
    let now = now_ms();
    let time = seek_time(request, now);
    let (starts, bounds) = (
        inbox.starts(described, time)?,
        inbox.bounds(&described.led)?,
    );
    let (mut skipped, mut to_pull, mut removed, mut goes_back) = (0, 0, 0, false);
    for ((partition, (next, epoch)), bounds) in
        (state.partitions.iter_mut().zip(starts)).zip(bounds.values())
    {
        let before = if has_pulled {
            partition.mark.next
        } else {
            bounds.start
        };
        goes_back |= next < before;
        if next > before || !has_pulled {
            partition.move_to(next, epoch, now);
            skipped += next - before;
        }
        to_pull += bounds.end - partition.mark.next;
        removed += usize::from(next == bounds.start && next > 0);
    }
    let result = if goes_back && skipped == 0 {
        Err("the job stays where it is: it is past that time, and old records could bring back cancelled ones; to read the inbox again, pull it into a new topic".to_owned())
    } else {
        Ok(format!(
            "the job skips {skipped} offsets of the inbox, and has {to_pull} to pull{}",
            removed_before(time, removed)
        ))
    };
    state.outcome = Some(Outcome::new(request.request_id, result));
    Ok(())
}
