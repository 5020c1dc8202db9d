//! The tile with the number of occurrences that a schedule has missed. Only the log has that number.

use std::time::Duration;

use maud::{Markup, html};
use proto::{admin::v1 as pb, time::millis};
use tokio::time::timeout;

use crate::{Visit, view::numbers::count};

/// The page does not wait longer for a large log.
pub const HISTORY_TIMEOUT: Duration = Duration::from_secs(2);
/// The most events of a history that are read.
pub const EVENTS_MAX: i32 = 1_000;

/// Returns the tile. The script keeps it as it is, so that an open page does not read the log again and again.
pub(super) async fn tile(visit: &Visit, schedule: &pb::Schedule, policy: &str) -> Markup {
    let missed = read(visit, schedule).await.map(|history| sum(&history));
    html! { div.tile #missed data-once { dt { "Missed occurrences" } dd {
        strong { @if let Some((missed, _)) = missed { (count(missed)) } @else { "–" } }
        span.muted {
            @match missed {
                Some((_, Some(since))) => { "since " (visit.times.text(since)) "; " },
                Some(_) => {},
                None => "see History; ",
            }
            "policy: " (policy)
        }
    } } }
}

async fn read(visit: &Visit, schedule: &pb::Schedule) -> Option<pb::GetScheduleHistoryResponse> {
    let held = schedule.message.as_ref().filter(|_| !visit.is_refresh)?;
    let request = pb::GetScheduleHistoryRequest {
        topic: held.topic.clone(),
        schedule_key: schedule.schedule_key.clone(),
        partitions: vec![held.partition],
        schedule_id: None,
        limit: EVENTS_MAX,
    };
    let mut client = visit.api.schedule();
    let history = timeout(HISTORY_TIMEOUT, client.get_schedule_history(request)).await;
    Some(history.ok()?.ok()?.into_inner())
}

/// Returns the number of missed occurrences, and the time from which it counts unless it has all. An earlier schedule of the key does not count.
fn sum(history: &pb::GetScheduleHistoryResponse) -> (i64, Option<i64>) {
    use pb::ScheduleEventKind::{Cancelled, Ended};
    let mut schedules = (history.events).rsplit(|event| matches!(event.kind(), Cancelled | Ended));
    let own = schedules.next().unwrap_or_default();
    let first = own.first().and_then(|event| event.time);
    let is_cut = history.omitted > 0 && own.len() == history.events.len();
    let since = [first.filter(|_| is_cut), history.known_since_time];
    let since = since.iter().flatten().map(|time| millis(Some(time))).max();
    let missed = own.iter().map(|event| event.missed);
    (missed.fold(0, i64::saturating_add), since)
}

#[cfg(test)]
mod tests {
    use pb::ScheduleEventKind::{Cancelled, Held, Missed};

    use super::*;

    #[test]
    fn only_the_present_schedule_counts_and_a_cut_history_says_so() {
        let events = [
            (Missed, 9),
            (Cancelled, 0),
            (Held, 0),
            (Missed, 3),
            (Missed, 1),
        ];
        let events = events
            .into_iter()
            .zip(0..)
            .map(|((kind, missed), ms)| pb::ScheduleEvent {
                kind: kind.into(),
                missed,
                time: Some(proto::time::timestamp(ms)),
                ..Default::default()
            });
        let mut history = pb::GetScheduleHistoryResponse {
            events: events.collect(),
            omitted: 1,
            ..Default::default()
        };
        assert_eq!(sum(&history), (4, None));
        history.events.drain(..3);
        assert_eq!(sum(&history), (4, Some(3)));
    }
}
