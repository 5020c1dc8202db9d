//! The ids by which an undo finds the cancels of a command.

use admin_client::time::now_ms;

/// Returns an id for a request that cancels. It has the time, which shows whether retention may have removed the cancels.
pub(super) fn new_request_id() -> String {
    format!(
        "cancel-{}-{:08x}",
        now_ms(),
        uuid::Uuid::new_v4().as_fields().0
    )
}

/// Returns the sentence with the command that undoes the cancels of a request.
pub(super) fn undo_hint(what: &str, topic: &str, request_id: &str) -> String {
    format!("to undo {what}: chronosctl schedule copy -t {topic} --request {request_id}")
}

pub(super) fn time_of_request(id: &str) -> Option<i64> {
    id.strip_prefix("cancel-")?.split_once('-')?.0.parse().ok()
}
