//! Chooses the partition of a produced record, and says why.

use maud::{Markup, html};
use proto::admin::v1 as pb;

use crate::{
    Error, Result, Visit,
    pages::{record, schedules},
    view::payload::preview,
};

/// Keeps a copy in the partition of its key. Refuses an edit that would leave the edited schedule as it is, and add another.
pub(super) async fn follow_source(
    visit: &Visit,
    request: &mut pb::ProduceRecordRequest,
) -> Result<()> {
    // The address names the source, and the form has the changes.
    let source = Visit {
        params: visit.link.params.clone(),
        ..visit.clone()
    };
    let is_same_topic = source.params.word("topic") == request.topic;
    match source.params.word("source").as_str() {
        "schedule" => {
            let held = schedules::find(&source)
                .await?
                .into_iter()
                .find_map(|one| one.message)
                .unwrap_or_default();
            let partition = *request.partition.get_or_insert(held.partition);
            if !is_same_topic
                || partition != held.partition
                || source.params.bytes("schedule-key") != visit.params.bytes("schedule-key")
            {
                return Err(Error::invalid(
                    "an edit keeps the topic, the partition and the schedule key; to change one, create a new schedule, and cancel this one",
                ));
            }
        }
        "record" if is_same_topic && request.partition.is_none() => {
            let record = record::find(&source).await?;
            request.partition = (record.key == request.key).then_some(record.partition);
        }
        _ => {}
    }
    Ok(())
}

/// Says where producers put the key of a record, and what its schedule key replaces.
pub(super) async fn explain(
    visit: &Visit,
    request: &pb::ProduceRecordRequest,
    partition: i32,
) -> Result<Markup> {
    let count = visit.topic(&request.topic).await?.partition_count;
    let mut by_key = None;
    if let Some(key) = request.key.as_ref().filter(|_| count > 1) {
        let plain = pb::ProduceRecordRequest {
            partition: None,
            headers: Vec::new(),
            dry_run: true,
            ..request.clone()
        };
        let mut crc = flate2::Crc::new();
        crc.update(key);
        // The other partition can be offline.
        let of_java = visit
            .api
            .topics()
            .produce_record(plain)
            .await
            .ok()
            .map(|found| found.get_ref().partition);
        by_key = of_java.map(|of_java| [of_java, (crc.sum() % count.unsigned_abs()).cast_signed()]);
    }
    let elsewhere = other_partition_of_key(visit, partition).await;
    Ok(html! {
        @if let Some([of_java, of_librdkafka]) = by_key { p.notice.warning[of_java != partition || of_librdkafka != partition] {
            "By default, Java's clients and this form put this key into partition " (of_java) ", and librdkafka into partition " (of_librdkafka)
            ". Records of a key keep their order only within one partition."
        } }
        @if let Some(key) = visit.params.optional("schedule-key") {
            p { "It replaces the held record with the schedule key " (preview(Some(&key))) ", if this partition has one." }
            @if let Some(other) = elsewhere { p.notice.warning { "Partition " (other) " has this schedule key already, and keeps it, so both records are delivered. To replace that one, edit it on its page." } }
            @if key.trim_ascii() != key { p.notice.warning { "The schedule key begins or ends with a space, which is part of it." } }
        }
    })
}

/// Returns another partition that holds the schedule key of the form. A user who may not read the topic learns of none.
async fn other_partition_of_key(visit: &Visit, partition: i32) -> Option<i32> {
    let request = pb::GetScheduleRequest {
        topic: visit.params.word("topic"),
        schedule_key: visit.params.optional("schedule-key")?,
        ..Default::default()
    };
    let found = visit.api.schedule().get_schedule(request).await.ok()?;
    let held = found.into_inner().schedules.into_iter();
    held.filter_map(|one| Some(one.message?.partition))
        .find(|other| *other != partition)
}
