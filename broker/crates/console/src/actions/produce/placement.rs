//! Chooses the partition of a produced record, and says why.

use common::partitioner::Partitioner;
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
pub(super) fn explain(request: &pb::ProduceRecordRequest, partition: i32, count: i32) -> Markup {
    let partition = partition.unsigned_abs() as usize;
    let count = count.unsigned_abs() as usize;
    let key = request.key.as_ref().filter(|_| count > 1);
    let by_key = key
        .map(|key| [Partitioner::Java, Partitioner::Librdkafka].map(|it| it.partition(key, count)));
    html! {
        @if let Some([of_java, of_librdkafka]) = by_key { p.notice.warning[of_java != partition || of_librdkafka != partition] {
            "By default, Java's clients put this key into partition " (of_java) ", and librdkafka into partition " (of_librdkafka)
            ". Records of a key keep their order only within one partition."
        } }
    }
}
