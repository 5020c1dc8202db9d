//! Changes users, ACLs and quotas.

use std::sync::Arc;

use data_plane::{
    Broker,
    api::error_code::{self, Kafka},
    auth::Caller,
};
use diagnostics::report;
use metadata::{AccessCommand, Command};

/// Proposes a change, and writes it to the audit log. An error has Kafka's code and a message.
pub async fn change_access(
    broker: &Arc<Broker>,
    caller: &Caller,
    command: AccessCommand,
) -> Result<(), (Kafka, String)> {
    let image = broker.metadata.image();
    // A node of an earlier release cannot read the command, and would stop.
    if broker.member.is_some() && image.access.is_unused() {
        let reports = report::of_nodes(broker, &image, None).await;
        let is_old = |report: &report::NodeReport| !report.knows_access;
        if let Some((node, _)) = reports
            .iter()
            .find(|(_, report)| report.as_ref().is_ok_and(is_old))
        {
            let why = format!(
                "node {node} runs a release without users, ACLs and quotas; upgrade all nodes first"
            );
            return Err((Kafka::UnsupportedVersion, why));
        }
    }
    let changes = command.describe(&image.access);
    let proposed = broker.metadata.propose(Command::Access(command)).await;
    proposed.map_err(|error| (error_code::of_metadata(&error), error.to_string()))?;
    for change in changes {
        caller.audit(&change);
    }
    Ok(())
}
