//! Logs an outage with one line when it begins and one when it ends, and records that cannot be read.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use super::status::Status;

/// The outages of a cluster.
#[derive(Debug)]
pub(crate) struct Outage {
    /// The cluster, as messages name it.
    name: String,
    since: Option<Instant>,
    status: Arc<Status>,
}

impl Outage {
    pub(crate) fn new(name: String, status: Arc<Status>) -> Self {
        Self {
            name,
            since: None,
            status,
        }
    }

    /// Reports the cause of an outage. Logs it if the outage begins.
    pub(crate) fn begin(&mut self, cause: &str) {
        let problem = format!("{} is not available: {cause}", self.name);
        if self.since.is_none() {
            self.since = Some(Instant::now());
            output::warn(&format!("{problem}; trying again until it is"));
        }
        self.status.set_problem(&self.name, Some(problem));
    }

    /// Logs that the outage ends, if one has begun.
    pub(crate) fn end(&mut self) {
        if let Some(since) = self.since.take() {
            self.status.set_problem(&self.name, None);
            output::warn(&format!(
                "{} is available again after {} s",
                self.name,
                since.elapsed().as_secs()
            ));
        }
    }
}

/// After this time without a further error, all records can be read again.
const SILENCE: Duration = Duration::from_secs(10);

/// Records of the node that cannot be read. The client tries again and again, and reports each failure.
#[derive(Debug)]
pub(crate) struct Unreadable {
    last: Option<Instant>,
    status: Arc<Status>,
}

impl Unreadable {
    const NAME: &str = "reading";

    pub(crate) fn new(status: Arc<Status>) -> Self {
        Self { last: None, status }
    }

    /// Reports that records cannot be read. Logs it the first time.
    pub(crate) fn begin(&mut self, cause: &str) {
        let problem = format!(
            "cannot read records of the node: {cause}; other partitions continue. `chronosdb wal verify` finds damaged records"
        );
        if self.last.is_none() {
            output::warn(&problem);
        }
        self.last = Some(Instant::now());
        self.status.set_problem(Self::NAME, Some(problem));
    }

    /// Ends the problem if there was no failure for a while.
    pub(crate) fn end_after_silence(&mut self) {
        if self.last.take_if(|last| last.elapsed() > SILENCE).is_some() {
            self.status.set_problem(Self::NAME, None);
        }
    }
}
