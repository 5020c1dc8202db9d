//! Changes users, ACLs and quotas.

use std::sync::Arc;

use data_plane::{
    Broker,
    api::error_code::{self, Kafka},
    auth::Caller,
};
use metadata::{AccessCommand, Command};

/// Proposes a change, and writes it to the audit log. An error has Kafka's code and a message.
pub async fn change_access(
    broker: &Arc<Broker>,
    caller: &Caller,
    command: AccessCommand,
) -> Result<(), (Kafka, String)> {
    let changes = command.describe(&broker.metadata.image().access);
    let proposed = broker.metadata.propose(Command::Access(command)).await;
    proposed.map_err(|error| (error_code::of_metadata(&error), error.to_string()))?;
    for change in changes {
        caller.audit(&change);
    }
    Ok(())
}
