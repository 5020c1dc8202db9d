//! The rule for commands that list or describe: a part that is not known yet is never shown as none or as 0. The command waits a few seconds
//! for it. Then it prints the rest, names the part, and fails.

use std::{process::ExitCode, time::Duration};

use admin_client::grpc;
use anyhow::ensure;
use common::Retry;
use tonic::Status;

/// How long a command waits for new leaders and coordinators. An election takes about a second.
const TIMEOUT: Duration = Duration::from_secs(5);
const ASK_EVERY: Duration = Duration::from_millis(100);

/// Begins the wait of a command.
pub(super) fn retry() -> Retry {
    Retry::every(ASK_EVERY).within(TIMEOUT)
}

/// Repeats a call while it is refused for a partition without a leader, which may be elected in a moment.
pub(super) async fn until_led<T>(
    mut call: impl AsyncFnMut() -> Result<T, Status>,
) -> Result<T, Status> {
    let is_offline = |status: &Status| grpc::reason(status).as_deref() == Some("PARTITION_OFFLINE");
    let mut retry = retry();
    loop {
        match call().await {
            Err(status) if is_offline(&status) && retry.pause().await => {}
            result => return result,
        }
    }
}

/// Ends a command that has printed what it knows. Fails with a sentence for each part that it does not know.
pub(super) fn report(parts: impl IntoIterator<Item = String>) -> anyhow::Result<ExitCode> {
    let parts: Vec<_> = parts
        .into_iter()
        .map(|part| output::escape::line(&part).into_owned())
        .collect();
    ensure!(
        parts.is_empty(),
        "{}\nthe output is incomplete; see chronosctl cluster health, and try again",
        parts.join("\n")
    );
    Ok(ExitCode::SUCCESS)
}

/// Returns the sentence for the partitions that a count lacks, if there are any.
pub(super) fn not_counted(partitions: i32) -> Option<String> {
    (partitions > 0).then(|| format!("{partitions} partitions are offline and not counted"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_succeeds_only_if_it_knows_each_part() {
        assert_eq!(report(not_counted(0)).unwrap(), ExitCode::SUCCESS);
        let why = report(not_counted(2)).unwrap_err().to_string();
        assert!(
            why.starts_with("2 partitions are offline and not counted\nthe output is incomplete"),
            "{why}"
        );
    }
}
