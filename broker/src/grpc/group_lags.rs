//! `ListGroupLags`: the lags of the groups whose state this node has.

use std::{collections::HashSet, sync::Arc};

use proto::admin::v1 as pb;
use security::acl::{Operation, Resource};
use tonic::Status;

use super::{errors::invalid, run_blocking};
use crate::{Broker, auth::Caller, diagnostics::report};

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
    let (ends, of) = (report::visible_ends(broker).await, Arc::clone(broker));
    let census = run_blocking(move || report::census(&of, &ends)).await?;
    let fits = |wanted: &HashSet<String>, name: &str| wanted.is_empty() || wanted.contains(name);
    let lags = census.lags.into_iter().filter(|((group, topic), _)| {
        fits(&groups, group)
            && fits(&topics, topic)
            && caller.sees_topic(topic)
            && caller.may(Operation::Describe, Resource::group(group))
    });
    let lags = lags.map(|((group_id, topic), lag)| pb::GroupLag {
        group_id,
        topic,
        lag,
    });
    Ok(pb::ListGroupLagsResponse {
        lags: lags.collect(),
        incomplete: census.left_out > 0,
    })
}
