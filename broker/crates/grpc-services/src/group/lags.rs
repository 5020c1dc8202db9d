//! `ListGroupLags`: the lags of the groups whose state this node has.

use std::{collections::HashSet, sync::Arc};

use data_plane::{Broker, auth::Caller};
use diagnostics::report;
use proto::admin::v1 as pb;
use security::acl::{Operation, Resource};
use telemetry::Census;
use tonic::Status;

use crate::{errors::invalid, run_blocking};

pub(super) async fn list(
    broker: &Arc<Broker>,
    caller: &Caller,
    request: pb::ListGroupLagsRequest,
) -> Result<pb::ListGroupLagsResponse, Status> {
    let groups: HashSet<_> = request.group_ids.into_iter().collect();
    let topics: HashSet<_> = request.topics.into_iter().collect();
    if groups.is_empty() && topics.is_empty() {
        return Err(invalid("group_ids", "name groups or topics"));
    }
    let is_wanted = |topic: &str| topics.is_empty() || topics.contains(topic);
    let ends = report::visible_ends_of(broker, is_wanted).await;
    let (of, census) = (Arc::clone(broker), Census::with_lags_of(groups));
    let census = run_blocking(move || report::census(&of, census, &ends)).await?;
    let lags = census.lags.into_iter().filter(|((group, topic), _)| {
        caller.sees_topic(topic) && caller.may(Operation::Describe, Resource::group(group))
    });
    let lags = lags.map(|((group_id, topic), lag)| pb::GroupLag {
        group_id,
        topic,
        lag,
    });
    Ok(pb::ListGroupLagsResponse {
        lags: lags.collect(),
        incomplete: census.left_out > 0 || census.lacks_groups,
    })
}
