//! Finds the held record that a produced one replaces by its schedule key, and compares the two.

use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::Bytes;
use common::{
    headers::{CANCEL, DELIVER_AFTER, DELIVER_AT, REPEAT, REPEAT_STATE, REPEAT_ZONE, SCHEDULE_KEY},
    record_defaults::{
        ImpliedAction, KEY_SETTING, OwnRequest, RecordDefaults, RecordFacts, TOMBSTONES_SETTING,
    },
};
use maud::{Markup, html};
use proto::{admin::v1 as pb, time::millis};

use crate::{
    Error, Result, Visit, decoding,
    pages::{held_record::last_header, schedules},
    view::{
        comparison::Comparison,
        numbers::count,
        parts::sentence,
        payload::{name, preview},
    },
};

/// The parameter with which a confirmation names the record of its review.
pub(super) const REPLACED: &str = "replaced";
/// The most headers that a review compares. Those that change come first.
const HEADERS_MAX: usize = 40;

/// The state of a schedule key before a record is produced.
#[derive(Default)]
pub(super) struct Replaced {
    key: Bytes,
    /// Whether the new record only cancels.
    cancels: bool,
    /// The record in the partition of the new one.
    found: Option<pb::Schedule>,
    other_partition: Option<i32>,
    /// Why the key could not be looked up.
    problem: Option<String>,
}

/// The record that takes the key.
pub(super) struct Successor<'a> {
    pub(super) request: &'a pb::ProduceRecordRequest,
    /// Whether it is a schedule that has a further time.
    pub(super) repeats: bool,
    /// The time until which it is held.
    pub(super) due: Option<i64>,
}

impl Replaced {
    pub(super) async fn find(
        visit: &Visit,
        topic: &pb::Topic,
        new: &pb::ProduceRecordRequest,
        partition: i32,
    ) -> Self {
        let Some((key, cancels)) = key_of(topic, new) else {
            return Self::default();
        };
        let mut replaced = Self {
            key: key.clone(),
            cancels,
            ..Self::default()
        };
        let get = async |partitions| {
            let request = pb::GetScheduleRequest {
                topic: new.topic.clone(),
                schedule_key: key.clone(),
                partitions,
                include_ended: true,
                ..Default::default()
            };
            let found = visit.api.schedule().get_schedule(request).await;
            found.map(|found| found.into_inner().schedules)
        };
        // Another partition can be offline.
        let mut found = get(Vec::new()).await;
        if (found.as_ref()).is_err_and(|status| status.code() != tonic::Code::PermissionDenied) {
            found = get(vec![partition]).await;
        }
        replaced.problem = found.as_ref().err().map(|status| status.message().into());
        for one in found.unwrap_or_default() {
            match one.message.as_ref().map(|held| held.partition) {
                Some(own) if own == partition => replaced.found = Some(one),
                other if !one.ended => replaced.other_partition = other,
                _ => {}
            }
        }
        replaced
    }

    /// Returns the replaced record, unless it is a schedule that has ended.
    fn active(&self) -> Option<(&pb::Schedule, &pb::ScheduledMessage)> {
        let found = self.found.as_ref().filter(|found| !found.ended)?;
        Some((found, found.message.as_ref()?))
    }

    pub(super) const fn cancels(&self) -> bool {
        self.cancels
    }

    pub(super) fn is_held(&self) -> bool {
        self.active().is_some()
    }

    pub(super) fn is_schedule(&self) -> bool {
        self.active()
            .is_some_and(|(found, _)| found.recurrence.is_some())
    }

    /// Returns the value of [`REPLACED`]. Fails if the key has another record than in the review.
    pub(super) fn reviewed(&self, visit: &Visit) -> Result<String> {
        let hash = self.hash().map_or("none".into(), |hash| hash.to_string());
        if visit.params.has(REPLACED) && visit.params.text(REPLACED) != hash {
            return Err(Error::invalid(
                "the schedule key has got another record since the review, or has lost its record; review the action again",
            ));
        }
        Ok(hash)
    }

    fn hash(&self) -> Option<u64> {
        let (found, held) = self.active()?;
        // The node that has made a review gets its confirmation, so the hash need not be stable. Each occurrence has another id and state.
        let mut hasher = DefaultHasher::new();
        let one_time =
            (found.recurrence.is_none()).then_some((held.schedule_id, held.deliver_time));
        (one_time, &held.key, &held.value).hash(&mut hasher);
        for header in held.headers.iter().filter(|it| it.key != REPEAT_STATE) {
            (&header.key, &header.value).hash(&mut hasher);
        }
        Some(hasher.finish())
    }

    /// Says what becomes of the record that has the key.
    pub(super) async fn explain(&self, visit: &Visit, new: &Successor<'_>) -> Markup {
        if self.key.is_empty() {
            return html! {};
        }
        let key = preview(Some(&self.key));
        let cancels = self.cancels;
        html! {
            @if let Some((found, held)) = self.active() {
                @let link = html! { a href=(schedules::address("schedule", &held.topic, &self.key)) { (key) } };
                @if found.recurrence.is_none() { p.notice.warning {
                    "The held record with the schedule key " (link) " is " @if cancels { "cancelled." } @else { "replaced. That cannot be undone." }
                } } @else if new.repeats { p {
                    "It changes the schedule " (link) ", which keeps its pause, and possibly its next time. Its count of deliveries is " (count(found.delivered))
                    ". New times restart it only together with a new " code { "chronos-repeat-count" } ", or in a topic that forgets ended schedules."
                } } @else { p.notice.bad {
                    "It ends the schedule " (link) "." @if !cancels { " That cannot be undone." }
                } }
                @if !cancels { (compare(visit, found, held, new).await.table()) }
            } @else if let Some(why) = &self.problem { p.notice.warning {
                "It replaces any held record or schedule with the key " (key) " in this partition. The review cannot show that: " (sentence(why)) "."
            } } @else if self.found.is_some() && new.repeats { p.notice.warning {
                "The schedule " (key) " has ended. It starts again only with other times, or with a higher count."
            } } @else { p { "This partition holds no record with the schedule key " (key) ", so nothing is " @if cancels { "cancelled." } @else { "replaced." } } }
            @if let Some(other) = self.other_partition { p.notice.warning { "Partition " (other) " has this schedule key already, and keeps it, so both records are delivered. To replace that one, edit it on its page." } }
            @if self.key.trim_ascii() != self.key { p.notice.warning { "The schedule key begins or ends with a space, which is part of it." } }
        }
    }
}

/// Returns the schedule key on which a record acts, and whether it only cancels. The topic can take the record key for it.
fn key_of(topic: &pb::Topic, record: &pb::ProduceRecordRequest) -> Option<(Bytes, bool)> {
    let header = |name| last_header(&record.headers, name);
    let has_time = [DELIVER_AT, DELIVER_AFTER, REPEAT]
        .map(header)
        .iter()
        .any(Option::is_some);
    let request = match header(CANCEL) {
        Some(what) if what.trim_ascii().eq_ignore_ascii_case(b"key") => OwnRequest::CancelByKey,
        Some(_) => return None,
        None if has_time => OwnRequest::Time,
        None => OwnRequest::None,
    };
    let setting = topic.setting(KEY_SETTING);
    let defaults = RecordDefaults {
        key_is_schedule_key: setting.is_some_and(|it| it.eq_ignore_ascii_case("true")),
        ..RecordDefaults::default()
    };
    let implied = defaults.implied(RecordFacts {
        key: record.key.as_deref(),
        is_tombstone: record.value.is_none(),
        has_schedule_key: header(SCHEDULE_KEY).is_some(),
        request,
    });
    let key = header(SCHEDULE_KEY).or(implied.schedule_key.as_deref())?;
    let cancels = request == OwnRequest::CancelByKey
        || implied.action == ImpliedAction::Cancel
            && topic.setting(TOMBSTONES_SETTING) != Some("store");
    Some((Bytes::copy_from_slice(key), cancels))
}

async fn compare(
    visit: &Visit,
    found: &pb::Schedule,
    held: &pb::ScheduledMessage,
    new: &Successor<'_>,
) -> Comparison {
    let mut records = [
        held.clone(),
        pb::ScheduledMessage {
            key: new.request.key.clone(),
            value: new.request.value.clone(),
            headers: new.request.headers.clone(),
            ..Default::default()
        },
    ];
    for record in &mut records {
        // The review shows the bytes instead.
        let _ = decoding::decode(visit, record).await;
    }
    let [before, after] = &records;
    let mut comparison = Comparison::default();
    if found.recurrence.is_some() || new.repeats {
        let [before, after] = [before, after].map(|record| rule(&record.headers));
        comparison.row("Repeats", before, after);
    }
    let is_kept = new.repeats && found.recurrence.is_some();
    if !is_kept {
        let due = |ms| visit.times.show_relative(ms);
        let before = if found.paused {
            html! { "paused" }
        } else {
            due(millis(held.deliver_time.as_ref()))
        };
        comparison.row(
            "Next delivery",
            before,
            new.due.map_or(html! { "not held" }, due),
        );
    }
    comparison.bytes("Key", [before.key.as_deref(), after.key.as_deref()]);
    comparison.bytes("Value", [before.value.as_deref(), after.value.as_deref()]);
    // The rows above have these.
    let mut shown = vec![REPEAT, REPEAT_ZONE, REPEAT_STATE, SCHEDULE_KEY];
    shown.extend((!is_kept).then_some(DELIVER_AT));
    comparison.headers([&before.headers, &after.headers], &shown, HEADERS_MAX);
    comparison
}

fn rule(headers: &[pb::Header]) -> Markup {
    let zone = last_header(headers, REPEAT_ZONE).map(String::from_utf8_lossy);
    html! { @match last_header(headers, REPEAT) {
        Some(rule) => { (preview(Some(rule))) " " span.muted { (name(&zone.unwrap_or_default())) } },
        None => "no",
    } }
}
