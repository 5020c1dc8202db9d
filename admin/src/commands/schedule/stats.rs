//! `chronosctl schedule stats`: shows how many held records are due when, with a bar for each time span.

use std::{process::ExitCode, time::Duration};

use admin_client::{
    grpc,
    time::{millis, spoken},
};
use output::Format;
use proto::admin::v1 as pb;
use serde::Serialize;

use super::Client;
use crate::commands::unknown;

/// The length of the longest bar in characters.
const BAR: usize = 40;
/// Characters for zero to seven eighths of a full block.
const BLOCKS: [char; 8] = [' ', '▏', '▎', '▍', '▌', '▋', '▊', '▉'];
const FULL: char = '█';

#[derive(Serialize)]
struct Span {
    due_from: Option<String>,
    due_before: Option<String>,
    count: i64,
}

pub(super) async fn run(
    mut client: Client,
    format: Format,
    topic: Option<String>,
    width: Option<Duration>,
    buckets: i32,
) -> anyhow::Result<ExitCode> {
    let request = pb::GetScheduleStatsRequest {
        topic: topic.unwrap_or_default(),
        buckets: if width.is_some() { buckets } else { 0 },
        bucket_width: width.and_then(|span| prost_types::Duration::try_from(span).ok()),
        ..pb::GetScheduleStatsRequest::default()
    };
    let mut retry = unknown::retry();
    let stats = loop {
        let answer = client.get_schedule_stats(request.clone()).await;
        let stats = answer.map_err(grpc::to_error)?.into_inner();
        if stats.unavailable_partitions == 0 || !retry.pause().await {
            break stats;
        }
    };
    let lacking = unknown::not_counted(stats.unavailable_partitions);
    if !format.is_for_people() {
        let spans = stats.buckets.iter().map(|bucket| Span {
            due_from: bucket
                .start_time
                .as_ref()
                .map(|at| output::local_time(millis(Some(at)))),
            due_before: bucket
                .end_time
                .as_ref()
                .map(|at| output::local_time(millis(Some(at)))),
            count: bucket.count,
        });
        output::rows(format, &spans.collect::<Vec<_>>())?;
        return unknown::report(lacking);
    }
    output::note(
        format,
        &format!("held {}  overdue {}", stats.pending, stats.overdue),
    );
    if stats.limited > 0 {
        let limited = stats.limited;
        let line = format!(
            "{limited} due records wait for the delivery limit of their topic, or for chronosctl cluster resume-deliveries"
        );
        output::note(format, &line);
    }
    if let (Some(half), Some(most)) = (&stats.lateness_p50, &stats.lateness_p99) {
        let ms =
            |late: &prost_types::Duration| late.seconds * 1_000 + i64::from(late.nanos / 1_000_000);
        let line = format!(
            "delivered late by at most {} ms (p50), {} ms (p99)",
            ms(half),
            ms(most)
        );
        output::note(format, &line);
    }
    let now = millis(stats.buckets.first().and_then(|b| b.end_time.as_ref()));
    let most = stats
        .buckets
        .iter()
        .map(|bucket| bucket.count)
        .max()
        .unwrap_or(0);
    for bucket in &stats.buckets {
        let until = match bucket.end_time.as_ref() {
            Some(_) if bucket.start_time.is_none() => "due".to_owned(),
            // Counts from the node's current time, at which the first span ends.
            Some(end) => format!("within {}", spoken(millis(Some(end)).saturating_sub(now))),
            None => "later".to_owned(),
        };
        let line = format!(
            "{until:>16} {:>12} {}",
            bucket.count,
            bar(bucket.count, most)
        );
        output::note(format, line.trim_end());
    }
    unknown::report(lacking)
}

/// Returns a bar whose length is proportional to `count`, in steps of an eighth of a character. Any count above 0 is visible.
fn bar(count: i64, most: i64) -> String {
    let (Ok(count), Ok(most)) = (u128::try_from(count), u128::try_from(most.max(1))) else {
        return String::new();
    };
    let eighths = (count * (BAR as u128) * 8).div_ceil(most);
    let eighths = usize::try_from(eighths).unwrap_or(0);
    let mut bar: String = std::iter::repeat_n(FULL, eighths / 8).collect();
    if let Some(part) = BLOCKS.get(eighths % 8).filter(|_| eighths % 8 > 0) {
        bar.push(*part);
    }
    bar
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_are_in_proportion_and_nothing_is_hidden() {
        assert_eq!(bar(100, 100).chars().count(), BAR);
        assert_eq!(bar(50, 100).chars().count(), BAR / 2);
        assert_eq!(bar(0, 100), "");
        assert_eq!(bar(1, 1_000_000), "▏");
    }
}
