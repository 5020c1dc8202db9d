//! Finds the held records of an action: one by its id, chosen rows, or all that match a filter.

use std::sync::Arc;

use maud::{Markup, html};
use proto::{admin::v1 as pb, time::millis};

use super::new_time::NewTime;
use crate::{
    Error, Result, Visit,
    command::Command,
    decoding,
    held_search::{self, HeldSearch},
    link::POSITIONS,
    pages::held_record,
    selections::{Selected, Selection, len},
    times::utc,
    view::{
        choice::CHOSEN,
        numbers::{count, counted},
        parts::{table, topic_link},
        payload::{name, preview},
    },
    visit::ROWS,
};

/// The parameter with which a confirmation names its selection.
pub(super) const SELECTION: &str = "selection";
/// The number of a filter's records that a review lists.
const EXAMPLES_MAX: usize = 10;

/// The records of an action.
#[derive(Default)]
pub(super) struct Reviewed {
    pub(super) selection: Arc<Selection>,
    /// The value of [`SELECTION`].
    pub(super) name: String,
    /// The records that the review lists.
    pub(super) shown: Vec<pb::ScheduledMessage>,
    pub(super) filter: pb::ScheduleFilter,
    /// The number of schedules that match the filter, and of records that are set aside or listed without their content. These need a decision each.
    schedules: usize,
    set_aside: usize,
    /// The number of chosen rows that are not held any more.
    settled: usize,
}

impl Reviewed {
    /// Returns the records of the review if this is its confirmation, and else up to `most` that the parameters select now.
    pub(super) async fn of(visit: &Visit, most: usize) -> Result<Self> {
        let (params, topic) = (&visit.params, visit.params.required("topic")?);
        let mut found = Self {
            filter: held_search::filter(visit)?,
            name: params.word(SELECTION),
            ..Self::default()
        };
        if !found.name.is_empty() {
            found.selection = visit
                .selections
                .find(&found.name)
                .ok_or_else(|| Error::invalid("the review is too old; review the action again"))?;
            return Ok(found);
        }
        if params.has("id") {
            found.add(held_record::find(visit).await??, 1);
        } else if params.has(CHOSEN) || params.has(POSITIONS) {
            for record in held_search::still_held(visit, &topic, POSITIONS).await? {
                found.add(record, ROWS);
            }
            found.settled = visit
                .rows(POSITIONS)?
                .len()
                .saturating_sub(len(&found.selection));
            if found.settled > 0 && found.selection.is_empty() {
                return Err(Error::invalid(
                    "the chosen records are delivered or cancelled by now",
                ));
            }
        } else {
            found.add_matches(visit, most).await?;
        }
        if found.selection.is_empty() {
            return Err(Error::invalid(
                "no held record is selected; schedules and records that are set aside must be chosen in their rows",
            ));
        }
        for record in &mut found.shown {
            // The review shows the bytes instead.
            let _ = decoding::preview(visit, record).await;
        }
        for records in Arc::make_mut(&mut found.selection).values_mut() {
            records.sort_unstable();
        }
        found.name = visit.selections.keep(Arc::clone(&found.selection));
        Ok(found)
    }

    fn add(&mut self, record: pb::ScheduledMessage, shown_max: usize) {
        let selected = Selected {
            id: record.schedule_id,
            due: millis(record.deliver_time.as_ref()),
        };
        Arc::make_mut(&mut self.selection)
            .entry(record.partition)
            .or_default()
            .push(selected);
        if self.shown.len() < shown_max {
            self.shown.push(record);
        }
    }

    async fn add_matches(&mut self, visit: &Visit, most: usize) -> Result<()> {
        let filter = self.filter.clone();
        let mut search = HeldSearch::new(visit, &filter, String::new(), false).await?;
        while search.next.is_some() {
            for record in search
                .read(usize::MAX, self.shown.len() < EXAMPLES_MAX)
                .await?
            {
                if held_record::repeats(&record) {
                    self.schedules += 1;
                } else if record.set_aside_reason.is_empty() && !record.headers.is_empty() {
                    self.add(record, EXAMPLES_MAX);
                } else {
                    self.set_aside += 1;
                }
            }
            decoding::check_complete(search.problem.as_deref())?;
            if len(&self.selection) > most {
                return Err(Error::invalid(format!(
                    "more than {} records match; select fewer, or use chronosctl schedule",
                    count(most)
                )));
            }
        }
        Ok(())
    }

    /// Returns the number of records with its noun.
    pub(super) fn counted(&self) -> String {
        counted(len(&self.selection), "record")
    }

    /// Returns the object of a sentence that says what happens.
    pub(super) fn described(&self, visit: &Visit) -> Markup {
        let (filter, params) = (&self.filter, &visit.params);
        let [from, to] = held_search::times_of(filter);
        html! {
            strong { (self.counted()) } " of " (topic_link(&filter.topic))
            @for (parameter, what) in [("key", "key"), ("header", "header"), ("contains", "text"), ("field", "field")] {
                @if params.has(parameter) { " with the " (what) " " (preview(Some(params.bytes(parameter)))) }
            }
            @if let Some(from) = from { ", due from " (visit.times.show(from)) }
            @if let Some(to) = to { @if from.is_some() { " until" } @else { ", due" } " before " (visit.times.show(to)) }
        }
    }

    /// Lists the records with their new times, and says which ones stay. Cancelled records have no new time.
    pub(super) fn details(&self, visit: &Visit, new: Option<NewTime>) -> Markup {
        let has_keys = self
            .shown
            .iter()
            .any(|it| held_record::schedule_key(it).is_some());
        let mut columns = vec![
            "Schedule id",
            "Schedule key",
            "Due",
            "Afterwards",
            "Key",
            "Value",
        ];
        columns.retain(|column| {
            (has_keys || *column != "Schedule key") && (new.is_some() || *column != "Afterwards")
        });
        let rows = html! { @for record in &self.shown { tr {
            td.nowrap { (record.partition) ":" (record.schedule_id) }
            @if has_keys { td.cut.key { @if let Some(key) = held_record::schedule_key(record) { (preview(Some(key))) } } }
            @let due = millis(record.deliver_time.as_ref());
            td.nowrap { @if record.set_aside_reason.is_empty() { (visit.times.show(due)) } @else { (name(&record.set_aside_reason)) } }
            @if let Some(new) = new { td.nowrap { strong { @if let Some(at) = new.of(due) { (visit.times.show(at)) } @else { "now" } } } }
            td.cut.key { (preview(record.key.as_deref())) }
            td.cut { (preview(record.value.as_deref())) }
        } } };
        let more = len(&self.selection) - self.shown.len();
        html! {
            (table("Records of the action", &columns, &rows))
            p.muted { @if more > 0 { "And " (counted(more, "more record")) ". " } "Records that arrive after this review stay as they are." }
            @if self.settled > 0 { p.notice.warning { "Chosen, but delivered or cancelled by now: " (counted(self.settled, "record")) "." } }
            @if self.schedules > 0 { p { "It keeps " (counted(self.schedules, "schedule")) ". Change those on their own pages." } }
            @if self.set_aside > 0 { p { "It keeps " (counted(self.set_aside, "record")) " set aside, damaged or too large to show." } }
        }
    }

    /// Returns a line that runs a command for each record, with the new time as its last argument unless that is now. For many records, it evaluates the filter again.
    pub(super) fn command(&self, visit: &Visit, name: &'static str, new: NewTime) -> String {
        let (filter, each) = (
            &self.filter,
            Command::new(name).option("topic", &self.filter.topic),
        );
        if len(&self.selection) <= ROWS {
            let records = self.selection.iter().flat_map(|(partition, records)| {
                records.iter().map(move |record| (partition, record))
            });
            let commands = records.map(|(partition, record)| {
                let command = each
                    .clone()
                    .argument(record.id.to_string())
                    .option("partition", partition.to_string());
                new.of(record.due)
                    .map(utc)
                    .into_iter()
                    .fold(command, Command::argument)
                    .to_string()
            });
            return commands.collect::<Vec<_>>().join("\n");
        }
        let [from, to] = held_search::times_of(filter).map(|time| time.map(utc));
        let takes_filter = name == "schedule cancel" && matches!(visit.matcher(), Ok(None));
        let list = Command::new(if takes_filter { name } else { "schedule list" })
            .option("topic", &filter.topic)
            .options("after", from)
            .options("before", to);
        let list = crate::visit::CONTENT.iter().fold(list, |list, name| {
            list.options(name, visit.params.optional(name))
        });
        if takes_filter {
            let is_whole_topic = list.to_string() == each.to_string();
            return if is_whole_topic {
                list.flag("all")
            } else {
                list
            }
            .into();
        }
        let (field, variable, last) = match new {
            NewTime::Now => (String::new(), "", String::new()),
            NewTime::At(at) => (String::new(), "", utc(at)),
            NewTime::By(ms) => (format!(r" \(.due_ms + {ms})"), " at", r#""$at""#.into()),
        };
        format!(
            r#"{list} --limit 1000000 --output json | jq -r 'select(.recurring or .set_aside | not) | "\(.partition) \(.schedule_id){field}"' | while read -r p id{variable}; do {each} --partition "$p" "$id" {last}; done"#
        )
    }
}
