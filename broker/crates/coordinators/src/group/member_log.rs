//! Logs the changes of the members of groups, with the same lines for all protocols.

use tracing::info;

/// The reasons for which a member is removed.
pub(super) const LEAVES: &str = "it has asked to leave";
pub(super) const SILENT: &str = "it has sent no heartbeat within its session timeout";
pub(super) const NO_JOIN: &str = "it has not joined again within the rebalance timeout";
pub(super) const NO_SYNC: &str = "it has not asked for its assignment within the rebalance timeout";
pub(super) const NOT_REVOKED: &str = "it has not revoked partitions within the rebalance timeout";
pub(super) const REPLACED: &str = "a member with the same group.instance.id has joined";

pub(super) fn joined(group: &str, member: &str, client_id: &str, host: &str) {
    info!(group, member, client_id, host, "member joined");
}

pub(super) fn removed(group: &str, member: &str, why: &str) {
    info!(group, member, why, "member removed");
}

/// Logs a rebalance of the classic protocol that no member has caused by joining or leaving.
pub(super) fn rebalances(group: &str, member: Option<&str>, why: &str) {
    info!(group, member, why, "group rebalances");
}

/// Logs the end of a rebalance of the classic protocol.
pub(super) fn rebalanced(group: &str, generation: i32, members: usize) {
    info!(group, generation, members, "group rebalanced");
}
