//! Moves a job to a time of its inbox, at the request of an operator.

use admin_client::{time::now_ms, wire::LATEST};
use proto::admin::v1 as pb;

use super::{
    inbox::{Description, Inbox},
    state::State,
};
use crate::job::request::{Outcome, removed_before};

/// A worker that runs begins a request within this time.
const LATE_MS: i64 = 5_000;

/// Returns the timestamp of ListOffsets for a seek. A worker that is late must not skip the records since the request. One that is in time takes
/// the end of the inbox, whose timestamps can be of any time.
fn seek_time(request: &pb::JobRequest, now_ms: i64) -> i64 {
    match request.time {
        LATEST if now_ms - request.request_id > LATE_MS => request.request_id,
        time => time,
    }
}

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
    let starts = inbox.starts(described, time)?;
    let bounds = inbox.bounds(&described.led)?;
    let mut skipped = 0;
    let mut to_pull = 0;
    let mut removed = 0;
    let mut goes_back = false;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_seek_to_the_end_goes_to_the_time_of_its_request() {
        let request = |time| pb::JobRequest {
            request_id: 1_000,
            time,
            ..Default::default()
        };
        assert_eq!(seek_time(&request(LATEST), 2_000), LATEST);
        assert_eq!(seek_time(&request(LATEST), 60_000), 1_000);
        assert_eq!(seek_time(&request(7), 60_000), 7);
    }
}
