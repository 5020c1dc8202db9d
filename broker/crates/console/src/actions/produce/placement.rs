//! Chooses the partition of a produced record, and says why.

use maud::{Markup, html};
use proto::admin::v1 as pb;

use super::source::Source;
use crate::{Error, Result, Visit};

/// Keeps a copy in the partition of its key. Refuses an edit that would leave the edited schedule as it is, and add another.
pub(super) fn follow_source(
    visit: &Visit,
    source: &Source,
    request: &mut pb::ProduceRecordRequest,
) -> Result<()> {
    let is_same_topic = source.topic == request.topic;
    if source.is_schedule {
        let partition = *request.partition.get_or_insert(source.partition);
        if !is_same_topic
            || partition != source.partition
            || visit.link.params.bytes("schedule-key") != visit.params.bytes("schedule-key")
        {
            return Err(Error::invalid(
                "an edit keeps the topic, the partition and the schedule key; to change one, create a new schedule, and cancel this one",
            ));
        }
    } else if is_same_topic && request.partition.is_none() {
        request.partition = (source.key == request.key).then_some(source.partition);
    }
    Ok(())
}

/// Says where producers put the key of a record, in a topic with `count` partitions.
pub(super) async fn explain(
    visit: &Visit,
    request: &pb::ProduceRecordRequest,
    partition: i32,
    count: i32,
) -> Markup {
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
    html! {
        @if let Some([of_java, of_librdkafka]) = by_key { p.notice.warning[of_java != partition || of_librdkafka != partition] {
            "By default, Java's clients and this form put this key into partition " (of_java) ", and librdkafka into partition " (of_librdkafka)
            ". Records of a key keep their order only within one partition."
        } }
    }
}
