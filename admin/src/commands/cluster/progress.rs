//! Waits for moves, and shows their progress.

use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    io::{IsTerminal, stdout},
    time::Duration,
};

use admin_client::{grpc, wire::TopicPartition};
use anyhow::{Context, ensure};
use output::{Format, size, time::spoken};
use proto::admin::v1 as pb;
use tokio::time::Instant;

use super::{client::Client, leaders, moves::ids};

/// The interval at which the progress is read.
const POLL: Duration = Duration::from_millis(500);

/// How long the command stays when all replicas wait for something, such as a lost node.
const WAITING_MAX: Duration = Duration::from_secs(10);

/// The rate of the copies is that of this last span.
const RATE_SPAN: Duration = Duration::from_secs(10);

fn place(moved: &pb::Reassignment) -> TopicPartition {
    TopicPartition {
        topic: moved.topic.clone(),
        partition: moved.partition,
    }
}

/// Waits until no replica of these partitions is copied any more, and shows the progress.
pub(super) async fn follow(
    client: &mut Client,
    format: Format,
    begun: &[pb::Reassignment],
    wait: bool,
) -> anyhow::Result<()> {
    if !wait || begun.is_empty() {
        return Ok(());
    }
    let places: BTreeSet<TopicPartition> = begun.iter().map(place).collect();
    let replaces_line = format.is_for_people() && stdout().is_terminal();
    let mut last = String::new();
    let (mut copied_at, mut estimate) = (Instant::now(), Estimate::default());
    loop {
        let response = client
            .list_reassignments(pb::ListReassignmentsRequest {})
            .await;
        let response = response
            .map_err(grpc::to_error)
            .context("the copies continue; run the command again to see their progress")?;
        let pb::ListReassignmentsResponse {
            reassignments,
            total,
        } = response.into_inner();
        let lists_all = usize::try_from(total).is_ok_and(|total| total <= reassignments.len());
        let moving = reassignments.into_iter();
        let left: Vec<_> = moving.filter(|m| places.contains(&place(m))).collect();
        let is_done = left.is_empty() && lists_all;
        if is_done {
            check_result(client, begun).await?;
        }
        let bytes = left.iter().map(|moved| moved.bytes_to_copy).sum();
        let text = if lists_all {
            progress(places.len(), &left, &estimate.update(bytes, Instant::now()))
        } else {
            format!("{total} partitions of the cluster are moving")
        };
        if replaces_line {
            output::replace_line(&text);
        } else if text != last {
            output::note(format, &text);
        }
        last = text;
        if is_done {
            if replaces_line {
                output::bytes(b"\n");
            }
            return Ok(());
        }
        let waits = |moved: &pb::Reassignment| {
            let mut copies = moved.copies.iter();
            !moved.copies.is_empty() && copies.all(|copy| !copy.waits_for.is_empty())
        };
        if left.is_empty() || !left.iter().all(waits) {
            copied_at = Instant::now();
        }
        ensure!(
            copied_at.elapsed() < WAITING_MAX,
            "{}; the copies are made as soon as that changes",
            last.trim_end()
        );
        tokio::time::sleep(POLL).await;
    }
}

/// Returns how many partitions are done, and the `estimate` for the others, or else what one of them lacks or waits for.
fn progress(all: usize, left: &[pb::Reassignment], estimate: &str) -> String {
    let done = format!(
        "{} of {all} partitions are in sync",
        all - left.len().min(all)
    );
    let copies = left
        .iter()
        .flat_map(|moved| moved.copies.iter().map(move |copy| (moved, copy)));
    let Some((moved, copy)) = copies.min_by_key(|(_, copy)| copy.waits_for.is_empty()) else {
        return done;
    };
    let place = format!(
        "{}-{} on node {}",
        moved.topic, moved.partition, copy.node_id
    );
    match copy.records_behind {
        _ if !copy.waits_for.is_empty() => format!("{done}; {place} waits: {}", copy.waits_for),
        _ if !estimate.is_empty() => done + estimate,
        Some(0) => {
            format!("{done}; {place} has the records, and copies message ids if it lacks any")
        }
        Some(records) => format!("{done}; {place} lacks {records} records"),
        None => format!("{done}; {place} is not in sync yet"),
    }
}

/// The bytes that were left to copy at the last polls.
#[derive(Debug, Default)]
struct Estimate(VecDeque<(Instant, i64)>);

impl Estimate {
    /// Notes the bytes that are left. Returns them as text, with the rate and the time left if they have fallen.
    fn update(&mut self, bytes: i64, now: Instant) -> String {
        // Leaders report new replicas only after their first fetch, so the bytes rise at first.
        self.0
            .retain(|(at, earlier)| now - *at <= RATE_SPAN && *earlier >= bytes);
        self.0.push_back((now, bytes));
        if bytes == 0 {
            return String::new();
        }
        let left = format!("; {} to copy", size::bytes(bytes));
        let rate = self.0.front().and_then(|(at, earlier)| {
            let ms = i64::try_from((now - *at).as_millis()).ok()?;
            ((earlier - bytes).saturating_mul(1_000))
                .checked_div(ms)
                .filter(|rate| *rate > 0)
        });
        match rate {
            Some(rate) => format!(
                "{left} at {}/s, {} left",
                size::bytes(rate),
                spoken((bytes / rate + 1).saturating_mul(1_000))
            ),
            None => left,
        }
    }
}

/// Fails if a partition has other replicas than those of its move, because somebody has cancelled or replaced the move. Also fails if one is not
/// in sync: a new order of the same replicas takes effect at once.
async fn check_result(client: &mut Client, begun: &[pb::Reassignment]) -> anyhow::Result<()> {
    let wanted: HashMap<_, _> = begun
        .iter()
        .map(|m| ((m.topic.as_str(), m.partition), &m.replicas))
        .collect();
    let topic = if let [only] = begun {
        only.topic.as_str()
    } else {
        ""
    };
    let partitions = match leaders::list(client, topic.to_owned()).await {
        Err(error) if grpc::has_reason(&error, "TOPIC_NOT_FOUND") => return Err(error),
        // A user who may move replicas need not be allowed to list them.
        listed => listed.unwrap_or_default(),
    };
    for partition in partitions {
        let Some(to) = wanted.get(&(partition.topic.as_str(), partition.partition)) else {
            continue;
        };
        let (name, replicas) = (leaders::name(&partition), ids(&partition.replicas));
        ensure!(
            BTreeSet::from_iter(*to) == BTreeSet::from_iter(&partition.replicas),
            "the move of {name} was cancelled or replaced; its replicas are {replicas}"
        );
        ensure!(
            partition.in_sync_replicas.len() == to.len(),
            "{name} has its replicas on {replicas}, but only {} in sync; chronosctl cluster health says why",
            ids(&partition.in_sync_replicas)
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_follows_from_the_fall_of_the_bytes() {
        let (began, mut estimate) = (Instant::now(), Estimate::default());
        let mut at = |seconds, bytes| estimate.update(bytes, began + Duration::from_secs(seconds));
        assert_eq!(at(0, 0), "");
        assert_eq!(at(1, 2_000_000_000), "; 2 GB to copy");
        assert_eq!(
            at(3, 1_960_000_000),
            "; 2 GB to copy at 20 MB/s, 1m 39s left"
        );
        assert_eq!(at(20, 1_960_000_000), "; 2 GB to copy");
    }

    #[test]
    fn the_progress_names_what_a_replica_lacks_or_waits_for() {
        let moved = |copy| pb::Reassignment {
            topic: "t".into(),
            copies: vec![copy],
            ..pb::Reassignment::default()
        };
        let copy = pb::ReplicaCopy {
            node_id: 2,
            records_behind: Some(7),
            waits_for: String::new(),
        };
        let lacks = progress(3, &[moved(copy.clone())], "");
        assert_eq!(
            lacks,
            "2 of 3 partitions are in sync; t-0 on node 2 lacks 7 records"
        );
        let waits = pb::ReplicaCopy {
            waits_for: "node 2 is lost".into(),
            ..copy
        };
        let waits = progress(3, &[moved(waits)], "; 1 B to copy");
        assert!(waits.ends_with("waits: node 2 is lost"), "{waits}");
        assert_eq!(progress(3, &[], ""), "3 of 3 partitions are in sync");
    }
}
