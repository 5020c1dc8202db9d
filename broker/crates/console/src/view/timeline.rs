//! Draws held records by due time. Each bar is a link to its records, and the script lets users drag over several.

use std::{cmp::Reverse, ops::Range};

use maud::{Markup, html};
use proto::admin::v1 as pb;

use super::{
    numbers::{counted, float, short},
    payload::name,
};
use crate::{Link, Times};

const SECOND: i64 = 1_000;
const MINUTE: i64 = 60 * SECOND;
pub(crate) const HOUR: i64 = 60 * MINUTE;
pub(crate) const DAY: i64 = 24 * HOUR;
/// The widths of bars, and the distances between the times on the axis.
const STEPS: [i64; 19] = [
    SECOND,
    5 * SECOND,
    10 * SECOND,
    30 * SECOND,
    MINUTE,
    5 * MINUTE,
    10 * MINUTE,
    20 * MINUTE,
    HOUR,
    3 * HOUR,
    6 * HOUR,
    12 * HOUR,
    DAY,
    2 * DAY,
    7 * DAY,
    14 * DAY,
    56 * DAY,
    364 * DAY,
    3_640 * DAY,
];
const BARS_MAX: i64 = 75;
const TICKS_MAX: i64 = 9;
/// The number of topics with a color of their own.
const COLORS: usize = 4;
/// The top and the bottom of the bars, in pixels.
const TOP: f64 = 26.0;
const BOTTOM: f64 = 206.0;
/// A bar with any record is at least so high.
const HEIGHT_MIN: f64 = 2.5;

/// The times that a timeline shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Window {
    pub(crate) start: i64,
    /// The span of each bar.
    pub(crate) width: i64,
    pub(crate) bars: i32,
}

/// Returns the shortest step of which at most `most` fill a span.
fn step(span: i64, most: i64) -> i64 {
    let fitting = STEPS.into_iter().find(|step| step * most >= span);
    fitting.unwrap_or(3_640 * DAY)
}

/// Rounds a time down to a multiple of `step` on the local clock.
fn round_down(ms: i64, step: i64, times: &Times) -> i64 {
    ms - (ms + times.offset_ms(ms)).rem_euclid(step)
}

impl Window {
    /// Returns a window that covers a span from a time on, with bars at round times.
    pub(crate) fn new(from: i64, span: i64, times: &Times) -> Self {
        let (from, span) = (
            from.clamp(0, 3_000_000 * DAY),
            span.clamp(SECOND, 36_500 * DAY),
        );
        let width = step(span, BARS_MAX);
        let start = round_down(from, width, times).max(0);
        let bars = (from + span - start + width - 1) / width;
        Self {
            start,
            width,
            bars: i32::try_from(bars).unwrap_or(1),
        }
    }

    fn span(self) -> i64 {
        self.width * i64::from(self.bars)
    }

    /// Returns the request for the counts of a topic, or of all if it is empty.
    pub(crate) fn request(self, topic: &str) -> pb::GetScheduleStatsRequest {
        pb::GetScheduleStatsRequest {
            topic: topic.to_owned(),
            buckets: self.bars,
            bucket_width: Some(prost_types::Duration {
                seconds: self.width / SECOND,
                nanos: 0,
            }),
            start_time: Some(proto::time::timestamp(self.start)),
            by_topic: true,
            ..Default::default()
        }
    }

    /// Returns the place of a time from the left edge.
    fn percent(self, ms: i64) -> f64 {
        (float(ms.saturating_sub(self.start)) * 100.0 / float(self.span())).clamp(0.0, 100.0)
    }
}

/// Leaves out the counts before and behind the window.
pub(crate) fn within<T>(counts: &[T]) -> &[T] {
    counts
        .get(1..counts.len().saturating_sub(1))
        .unwrap_or_default()
}

/// Returns the top of the axis: a round number whose half is whole.
fn axis_top(most: i64) -> i64 {
    let tens = (0..18).map(|power| 10_i64.pow(power));
    let mut round = tens.flat_map(|ten| [2, 4, 6, 8, 10, 12, 16].map(|factor| factor * ten));
    round.find(|top| *top >= most).unwrap_or(most)
}

/// A timeline.
#[derive(Debug)]
pub(crate) struct Timeline<'a> {
    pub(crate) window: Window,
    pub(crate) stats: &'a pb::GetScheduleStatsResponse,
    /// The list of records, without its parameters `from` and `to`.
    pub(crate) list: Link,
    pub(crate) selection: Option<Range<i64>>,
    pub(crate) times: &'a Times,
}

impl Timeline<'_> {
    pub(crate) fn draw(&self) -> Markup {
        let Self { window, stats, .. } = *self;
        let mut topics: Vec<_> = stats
            .topics
            .iter()
            .map(|topic| (within(&topic.counts).iter().sum::<i64>(), topic))
            .collect();
        topics.retain(|(count, _)| *count > 0);
        topics.sort_by_key(|(count, _)| Reverse(*count));
        let others = topics.split_off(COLORS.min(topics.len()));
        // The colors stay when the order of the counts changes.
        topics.sort_by_key(|(_, topic)| &topic.topic);
        // A topic has the color of its name on each page, unless another one has taken it.
        let mut colored = [None; COLORS];
        for topic in topics {
            let wanted = topic.1.topic.bytes().map(usize::from).sum::<usize>() % COLORS;
            let (before, from) = colored.split_at_mut(wanted);
            if let Some(free) = from.iter_mut().chain(before).find(|color| color.is_none()) {
                *free = Some(topic);
            }
        }
        let totals: Vec<_> = within(&stats.buckets)
            .iter()
            .map(|bucket| bucket.count)
            .collect();
        let top = axis_top(totals.iter().copied().max().unwrap_or(0));
        html! {
            div.timeline {
                svg role="group" aria-label="Held records by due time" data-start=(window.start) data-width=(window.width) data-bars=(window.bars) data-list=(self.list) {
                    (self.axes(top))
                    @let selection = self.selection.clone().map_or(0.0..0.0, |range| window.percent(range.start)..window.percent(range.end));
                    rect.selection x=(percent(selection.start)) width=(percent(selection.end - selection.start)) y=(TOP) height=(BOTTOM - TOP) {}
                    @for (bar, total) in totals.iter().enumerate().filter(|(_, total)| **total > 0) {
                        @let parts = colored.iter().map(|topic| topic.and_then(|(_, topic)| topic.counts.get(bar + 1)).copied().unwrap_or(0));
                        (self.bar(bar, *total, parts.collect(), top))
                    }
                    (self.now())
                }
                @if totals.iter().all(|total| *total == 0) { p.nothing.muted { "Nothing is due in this time." } }
            }
            ul.legend {
                @for (color, (count, topic)) in (0..).zip(colored).filter_map(|(color, topic)| Some((color, topic?))) {
                    li { i class={ "c" (color) } {} a href=(self.list.clone().with("topic", &topic.topic)) { (name(&topic.topic)) } span.muted { (short(float(count))) } }
                }
                @if !others.is_empty() { li { i.c4 {} (counted(others.len(), "other topic")) } }
            }
        }
    }

    fn axes(&self, top: i64) -> Markup {
        let window = self.window;
        let every = step(window.span(), TICKS_MAX);
        let first = round_down(window.start, every, self.times);
        let ticks = (1..=TICKS_MAX).map(|tick| (tick, first + tick * every));
        let label = |ms: i64| {
            let is_midnight = round_down(ms, DAY, self.times) == ms;
            self.times.format(
                ms,
                match every {
                    ..MINUTE => "%H:%M:%S",
                    ..DAY if !is_midnight => "%H:%M",
                    _ if every < 56 * DAY => "%b %-d",
                    _ => "%b %Y",
                },
            )
        };
        html! {
            g.axes aria-hidden="true" {
                @for (y, count) in [(TOP, top), (TOP.midpoint(BOTTOM), top / 2), (BOTTOM, 0)] {
                    line x1="0" x2="100%" y1=(y) y2=(y) {}
                    text.count x="-8" y=(y + 4.0) { (short(float(count))) }
                }
                @for (tick, ms) in ticks.filter(|(_, ms)| window.percent(*ms) < 98.0) {
                    @let x = percent(window.percent(ms));
                    line x1=(x) x2=(x) y1=(BOTTOM) y2=(BOTTOM + 5.0) {}
                    text.minor[tick % 2 == 0] x=(x) y=(BOTTOM + 20.0) { (label(ms)) }
                }
            }
        }
    }

    /// Draws the bar of a span. `parts` has the counts of the topics with a color.
    fn bar(&self, bar: usize, total: i64, mut parts: Vec<i64>, top: i64) -> Markup {
        let window = self.window;
        let from = window.start + window.width * i64::try_from(bar).unwrap_or(0);
        let link = self
            .list
            .clone()
            .with_number("from", from)
            .with_number("to", from + window.width);
        let (left, slot) = (window.percent(from), 100.0 / f64::from(window.bars));
        let height = (float(total) / float(top) * (BOTTOM - TOP)).max(HEIGHT_MIN);
        parts.resize(COLORS, 0);
        parts.push(total - parts.iter().sum::<i64>());
        let stacked = parts
            .into_iter()
            .enumerate()
            .filter(|(_, count)| *count > 0)
            .scan(BOTTOM, |y, (color, count)| {
                let part = height * float(count) / float(total);
                *y -= part;
                Some((color, format!("{y:.1}"), format!("{part:.1}")))
            });
        html! {
            a href=(link) {
                title { (self.times.text(from)) ": " (counted(total, "record")) }
                svg x=(percent(left)) width=(percent(slot)) {
                    rect.slot y=(TOP) width="100%" height=(BOTTOM - TOP) {}
                    @for (color, y, height) in stacked { rect class={ "c" (color) } x="10%" width="80%" y=(y) height=(height) {} }
                }
            }
        }
    }

    fn now(&self) -> Markup {
        let (window, now) = (self.window, self.times.now);
        let x = percent(window.percent(now));
        html! {
            @if (window.start..window.start + window.span()).contains(&now) {
                g.now aria-hidden="true" { line x1=(x) x2=(x) y1=(TOP - 8.0) y2=(BOTTOM) {} text x=(x) y=(TOP - 13.0) { "now" } }
            }
        }
    }
}

fn percent(number: f64) -> String {
    format!("{number:.2}%")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_covers_its_span_with_bars_at_round_local_times() {
        let now = 1_800_000_123_456;
        let times = Times::new(Some("Asia/Kathmandu"), now);
        for span in [1, MINUTE, HOUR, DAY, 7 * DAY, 365 * DAY, i64::MAX] {
            let window = Window::new(now, span, &times);
            assert!(
                window.start <= now && now + span.min(36_500 * DAY) <= window.start + window.span(),
                "{span}"
            );
            assert!((1..=100).contains(&window.bars), "{span}");
        }
        assert_eq!(
            times.text(Window::new(now, 7 * DAY, &times).start),
            "Jan 15, 12:00:00"
        );
    }
}
