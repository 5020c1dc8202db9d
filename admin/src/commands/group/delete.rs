//! `chronosctl group delete`.

use std::process::ExitCode;

use admin_client::wire::{self, Cluster, Code, CoordinatorKind};
use kafka_protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse};
use output::{Format, escape};

use super::described;
use crate::commands::outcome::{Outcome, report};

/// Deletes the groups one by one. A failure does not stop the others, nor hide which groups are deleted.
pub(super) async fn run(
    cluster: &mut Cluster,
    format: Format,
    groups: &[String],
) -> anyhow::Result<ExitCode> {
    let mut outcomes = Vec::new();
    for group in groups {
        // The deletion needs no permission to describe the group, so an error is ignored.
        let found = described::one(cluster, group).await.ok().flatten();
        let request = DeleteGroupsRequest::default().with_groups_names(vec![wire::group(group)]);
        let code = |answer: &DeleteGroupsResponse| {
            Code(answer.results.first().map_or(0, |result| result.error_code))
        };
        let key = (CoordinatorKind::Group, group.as_str());
        let answer = cluster.ask_coordinator(key, (&request, i16::MAX), code);
        let done = answer.await.and_then(|answer| code(&answer).ok());
        let done = done.map_err(|error| format!("{error:#}"));
        if done.is_ok() && found.is_some_and(|found| found.is_share_group()) {
            output::warn(&format!(
                "{}: discarded the next tries, unsent dead letters and redriven records of the group; chronosctl dlq redrive --again repeats a redrive",
                escape::line(group)
            ));
        }
        outcomes.push(Outcome::new(group, done));
    }
    report(format, ("delete", "group"), &outcomes)
}
