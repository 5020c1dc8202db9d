//! Remembers when the members of recently closed sessions have last answered a record. A member closes its sessions on all nodes at once.

use std::{collections::VecDeque, sync::Arc};

use parking_lot::Mutex;
use tokio::time::Instant;

const SESSIONS_MAX: usize = 2_000;

/// The ids of a group and of its member.
pub(crate) type MemberKey = (Arc<str>, Arc<str>);

/// The latest are first.
#[derive(Debug, Default)]
pub(crate) struct ClosedSessions(Mutex<VecDeque<(MemberKey, Instant)>>);

impl ClosedSessions {
    pub(crate) fn add(&self, member: MemberKey, answered_at: Instant) {
        let mut sessions = self.0.lock();
        sessions.push_front((member, answered_at));
        sessions.truncate(SESSIONS_MAX);
    }

    pub(crate) fn answered_at(&self, group: &str, member: &str) -> Option<Instant> {
        let sessions = self.0.lock();
        sessions
            .iter()
            .find(|(key, _)| (&*key.0, &*key.1) == (group, member))
            .map(|(_, at)| *at)
    }
}
