//! Names the waiting work that a deletion of records or of a topic discards.

use std::{collections::BTreeSet, sync::Arc};

use common::units::Offset;
use data_plane::{Broker, auth::Caller, waiting_work};
use metadata::Topic;
use partition::{Partition, Protector};
use security::acl::{Operation, Resource};

/// Returns the work in the records of a partition below `end`.
pub(super) async fn of_trim(
    broker: &Broker,
    caller: &Caller,
    partition: Arc<Partition>,
    end: Offset,
) -> Vec<String> {
    let end = end.min(partition.offsets().visible_end);
    describe(
        caller,
        waiting_work::protectors_below(broker, vec![(partition, end)]).await,
    )
}

/// Returns the work in a topic, besides its held records.
pub(super) async fn of_topic(broker: &Broker, caller: &Caller, topic: &Topic) -> Vec<String> {
    let image = broker.metadata.image();
    let protectors = waiting_work::protectors(broker, topic).await;
    let pulling = image
        .bridge_jobs
        .values()
        .filter(|job| (job.options.pull.as_ref()).is_some_and(|pull| pull.topic == topic.name));
    let pulled = pulling.map(|job| match job.id.as_str() {
        id if sees_jobs(caller) => {
            format!("records that the pull job {id} has pulled, and does not pull again")
        }
        _ => "records that a pull job has pulled, and does not pull again".to_owned(),
    });
    describe(caller, protectors)
        .into_iter()
        .chain(pulled)
        .collect()
}

fn sees_jobs(caller: &Caller) -> bool {
    caller.may(Operation::Describe, Resource::CLUSTER)
}

/// Describes the records of each reader, without the names that the client may not see.
fn describe(caller: &Caller, protectors: BTreeSet<Protector>) -> Vec<String> {
    let shown = protectors.into_iter().map(|protector| match protector {
        Protector::ForwardJob(_) if !sees_jobs(caller) => Protector::ForwardJob(String::new()),
        Protector::ShareGroup(id) if !caller.may(Operation::Describe, Resource::group(&id)) => {
            Protector::ShareGroup(String::new())
        }
        other => other,
    });
    let shown: BTreeSet<_> = shown.collect();
    shown.iter().map(ToString::to_string).collect()
}
