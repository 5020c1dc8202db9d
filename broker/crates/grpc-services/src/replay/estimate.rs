//! `EstimateReplay`: estimates the number of records and bytes in a range.

use data_plane::Broker;
use jobs::replay::{
    estimate::{self, Estimated},
    plan::Plan,
};
use proto::admin::v1 as pb;
use tonic::Status;

use super::{
    range::{spans, wanted},
    status::replay_status,
};
use crate::{conversions::to_i64, errors::invalid, lookup};

pub(super) async fn estimate(
    broker: &Broker,
    request: pb::EstimateReplayRequest,
) -> Result<pb::EstimateReplayResponse, Status> {
    if request.topic.is_empty() {
        return Err(invalid("topic", "this field is required"));
    }
    let range = request.range;
    let plan = Plan {
        wanted: wanted(range.as_ref(), None)?,
        ..Plan::default()
    };
    let partitions = lookup::partitions_with_ends(broker, &request.topic, &request.partitions)?;
    let task = move || {
        let spans = spans(range.as_ref(), &partitions)?;
        let estimated = partitions.iter().zip(spans).map(|(partition, span)| {
            let estimated = estimate::estimate(partition, span, &plan);
            estimated.map_err(|error| replay_status(&error))
        });
        estimated.collect::<Result<Vec<_>, Status>>()
    };
    let estimated = crate::run_blocking(task).await??;
    Ok(to_proto(&estimated))
}

fn to_proto(estimated: &[Estimated]) -> pb::EstimateReplayResponse {
    let sizes = || estimated.iter().map(|estimated| estimated.size);
    let offsets = estimated.iter().map(|estimated| pb::OffsetRange {
        partition: estimated.partition,
        start_offset: estimated.start.0,
        end_offset: Some(estimated.end.0),
    });
    pb::EstimateReplayResponse {
        bytes: to_i64(sizes().map(|size| size.bytes).sum()),
        records: to_i64(sizes().map(|size| size.records).sum()),
        offsets: offsets.collect(),
    }
}
