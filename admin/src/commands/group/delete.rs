//! `chronosctl group delete`.

use std::process::ExitCode;

use admin_client::wire::{self, Cluster, Code, CoordinatorKind};
use kafka_protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse};
use output::Format;

use crate::commands::outcome::{Outcome, report};

/// Deletes the groups one by one. A failure does not stop the others, nor hide which groups are deleted.
pub(super) async fn run(
    cluster: &mut Cluster,
    format: Format,
    groups: &[String],
) -> anyhow::Result<ExitCode> {
    let mut outcomes = Vec::new();
    for group in groups {
        let request = DeleteGroupsRequest::default().with_groups_names(vec![wire::group(group)]);
        let code = |answer: &DeleteGroupsResponse| {
            Code(answer.results.first().map_or(0, |result| result.error_code))
        };
        let key = (CoordinatorKind::Group, group.as_str());
        let answer = cluster.ask_coordinator(key, (&request, i16::MAX), code);
        let done = answer.await.and_then(|answer| code(&answer).ok());
        let done = done.map_err(|error| format!("{error:#}"));
        outcomes.push(Outcome::new(group, done));
    }
    report(format, ("delete", "group"), &outcomes)
}
