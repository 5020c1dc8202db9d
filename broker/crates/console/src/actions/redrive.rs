//! Redrives chosen dead letters, or all that are open.

use std::collections::BTreeMap;

use maud::html;
use proto::admin::v1::{self as pb, RedriveResult};
use tonic::Code;

use super::plan::{Done, Plan};
use crate::{
    Api, Error, Result, Visit, browse,
    command::Command,
    letters,
    link::{POSITIONS, positions},
    pages::records,
    view::{
        numbers::counted,
        parts::{group_link, topic_link},
    },
    visit::ROWS,
};

/// The most dead letters of one action.
pub const LETTERS_MAX: usize = 10_000;

/// The values that the dead letters of one call share.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Source {
    group: String,
    topic: String,
    topic_id: String,
    partition: i32,
    letter_partition: i32,
}

#[derive(Default)]
struct Letters {
    by_source: BTreeMap<Source, Vec<pb::RecordPosition>>,
    len: usize,
    /// The offset behind the last one of each partition.
    ends: BTreeMap<i32, i64>,
    /// Whether an open transaction hides further ones.
    is_cut: bool,
}

impl Letters {
    /// Adds a record; `None` if it is not a dead letter that ChronosDB has written.
    fn add(&mut self, record: &pb::ReplayRecord) -> Option<()> {
        let letter = browse::dead_letter(&record.headers)?;
        let position = pb::RecordPosition {
            offset: letter.source_offset,
            leader_epoch: letter.leader_epoch?,
            dead_letter_offset: record.offset,
        };
        let source = Source {
            group: letter.group,
            topic: letter.source_topic,
            topic_id: letter.topic_id?,
            partition: letter.source_partition,
            letter_partition: record.partition,
        };
        self.by_source.entry(source).or_default().push(position);
        self.ends.insert(record.partition, record.offset + 1);
        self.len += 1;
        Some(())
    }

    /// Returns the first open ones. A confirmation ends where its review has ended.
    async fn open(
        visit: &Visit,
        topic: &str,
        states: &pb::GetDeadLetterTopicResponse,
    ) -> Result<Self> {
        let readable = records::readable(visit, topic, None).await?;
        let mut found = Self {
            is_cut: readable.undecided > 0,
            ..Self::default()
        };
        let mut offsets = readable.all_online()?;
        if visit.params.has("ends") {
            let ends = visit.params.positions("ends")?.into_iter();
            offsets = ends
                .filter_map(|(partition, end)| {
                    Some((partition, offsets.get(&partition)?.start..end))
                })
                .filter(|(_, range)| !range.is_empty())
                .collect();
        }
        if offsets.is_empty() {
            return Ok(found);
        }
        let request = browse::request(
            topic,
            &offsets,
            Some(letters::of_group(&visit.params.text("group"))),
        );
        let mut responses = visit.api.stream_replay(request).await?;
        while found.len < LETTERS_MAX
            && let Some(response) = responses.message().await?
        {
            for record in response.records {
                if found.len < LETTERS_MAX && !states.is_redriven(record.partition, record.offset) {
                    found.add(&record);
                }
            }
        }
        Ok(found)
    }
}

pub(super) async fn plan(visit: &Visit) -> Result<Plan> {
    let topic = visit.params.required("topic")?;
    let (mut letters, mut command) = (
        Letters::default(),
        Command::new("dlq redrive").argument(&topic),
    );
    let states = browse::letter_states(&visit.api, &topic).await?;
    for (partition, offset) in visit.rows(POSITIONS)? {
        if states.is_redriven(partition, offset) {
            return Err(Error::invalid(format!(
                "the dead letter {partition}:{offset} is already redriven, so nothing was done; choose the others again. chronosctl dlq redrive --again repeats it"
            )));
        }
        let added = letters.add(&browse::record(&visit.api, &topic, partition, offset).await?);
        added.ok_or_else(|| {
            Error::invalid(format!(
                "the record {partition}:{offset} is not a dead letter that ChronosDB has written"
            ))
        })?;
        command = command.argument(format!("{partition}:{offset}"));
    }
    if letters.len == 0 && visit.params.has("all") {
        letters = Letters::open(visit, &topic, &states).await?;
        command = command
            .flag("all")
            .options("group", visit.params.optional("group"));
    }
    if letters.len == 0 {
        return Err(Error::invalid("no open dead letter is selected"));
    }
    let all = counted(letters.len, "record");
    let summary = html! {
        p { "This delivers " strong { (all) } " again, each only to the group that gave it up, and with all its tries. The dead letters are marked as redriven." }
        ul {
            @for (source, records) in letters.by_source.iter().take(ROWS) {
                li { (counted(records.len(), "record")) " of " (topic_link(&source.topic)) ", partition " (source.partition) ", to " (group_link(&source.group)) }
            }
            @if letters.by_source.len() > ROWS { li { "and those of further partitions" } }
        }
        @if letters.is_cut { p.notice.warning { "Dead letters behind an open transaction are left out. Repeat this when it has ended." } }
        @if letters.len == LETTERS_MAX { p.notice.warning { "One action takes no more. Repeat it for the others, or use the command, which takes all." } }
    };
    let run = redrive(visit.api.clone(), topic, letters.by_source);
    Ok(Plan::new(summary, command, &format!("Redrive {all}"), run)
        .pin("ends", positions(letters.ends)))
}

async fn redrive(
    api: Api,
    topic: String,
    letters: BTreeMap<Source, Vec<pb::RecordPosition>>,
) -> Result<Done> {
    let (mut results, mut failure) = (Vec::new(), None);
    for (source, mut records) in letters {
        // Records of one key keep their order.
        records.sort_by_key(|record| record.offset);
        while !records.is_empty() {
            let len = pb::RedriveRecordsRequest::next_records(&records).len();
            let request = pb::RedriveRecordsRequest {
                group_id: source.group.clone(),
                topic: source.topic.clone(),
                topic_id: source.topic_id.clone(),
                partition: source.partition,
                dead_letter_topic: topic.clone(),
                dead_letter_partition: source.letter_partition,
                again: false,
                records: records.drain(..len).collect(),
            };
            match api.groups().redrive_records(request).await {
                Ok(response) => {
                    let response = response.into_inner();
                    results.extend(response.results());
                    // Later records must not overtake those that stay open.
                    if response
                        .results()
                        .any(|result| result == RedriveResult::TooMany)
                    {
                        results.extend(records.drain(..).map(|_| RedriveResult::TooMany));
                    }
                }
                Err(status) => {
                    // An unknown result matters most.
                    if failure.is_none() || status.code() == Code::Unavailable {
                        failure = Some(Error::from(status));
                    }
                    break;
                }
            }
        }
    }
    let number = |kind| results.iter().filter(|result| **result == kind).count();
    let others = Done::counts([
        ("Redriven before", number(RedriveResult::AlreadyRedriven)),
        ("Still with their group", number(RedriveResult::Unfinished)),
        ("Gone from their topic", number(RedriveResult::Removed)),
        (
            "Still open, because too many are parked",
            number(RedriveResult::TooMany),
        ),
    ]);
    let done = format!(
        "Redriven: {}.",
        counted(number(RedriveResult::Redriven), "record")
    );
    match failure {
        None => Ok(Done::new(done).except(&others)),
        Some(error) => Err(Error::new(
            error.status,
            format!("{done}{others} For the others: {}", error.message),
        )),
    }
}
