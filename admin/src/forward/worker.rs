//! Runs one session after the other. A session ends when the outcome of a transaction is unknown; the next one asks the target how far the job
//! is.

use std::{collections::BTreeSet, path::PathBuf, sync::Arc, time::Duration};

use anyhow::bail;
use tokio::runtime::Handle;
use uuid::Uuid;

use super::{
    batch::BatchLimit,
    failure::{Failure, THROTTLED, Throttling},
    partitions::Refusals,
    progress::{Job, TOPIC},
    refused::RefusedRecords,
    routing::{self, Routing},
    session::Session,
    source::Catalog,
    target::{Claim, Connection},
};
use crate::{
    endpoint::Endpoint,
    job::{
        Control,
        assignment::Assignment,
        client_settings::ClientSettings,
        outage::{Outage, Unreadable},
        status::Status,
        stop::Stop,
    },
};

/// The pause before a new session.
const PAUSE: Duration = Duration::from_secs(1);
/// How long a new worker may take to write that it has replaced this one.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(3);

/// The options of a worker.
#[derive(Debug)]
pub struct Settings {
    /// The addresses of the node.
    pub bootstrap: Endpoint,
    /// The source topics that the user named. The topics of the assignment are forwarded.
    pub topics: Vec<String>,
    /// The addresses of the target.
    pub to: String,
    /// The job.
    pub job: Job,
    /// The id of the source cluster.
    pub cluster_id: String,
    /// Where records go.
    pub routing: Routing,
    /// Settings for the clients of the target.
    pub client: ClientSettings,
    /// The topic for records that the target refuses.
    pub dead_letter_topic: Option<String>,
    /// How often a record can be in the target.
    pub guarantee: Guarantee,
}

impl Settings {
    /// Fails if a topic of the target has a name that cannot work.
    pub fn check(&self) -> anyhow::Result<()> {
        let dead_letter_topic = self.dead_letter_topic.as_deref();
        routing::check_names(&self.topics, &self.routing.prefix, dead_letter_topic)
    }
}

/// How often a record can be in the target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Guarantee {
    /// Once. The progress is in the target, in the same transactions as the records.
    ExactlyOnce,
    /// At least once. The progress is in this file.
    AtLeastOnce(PathBuf),
}

/// Forwards records until a stop is requested. `started` is called when the target has answered for the first time.
pub fn run(
    settings: &Settings,
    control: &Control,
    runtime: &Handle,
    started: impl FnOnce(),
) -> anyhow::Result<()> {
    let bootstrap = &settings.bootstrap;
    let stop = &control.stop;
    let outage = |name| Outage::new(name, Arc::clone(&control.status));
    let mut worker = Worker {
        settings,
        stop,
        control,
        runtime,
        claim: Claim {
            worker: Uuid::new_v4(),
            is_stored: false,
        },
        catalog: Catalog::new(bootstrap, &settings.cluster_id, runtime.clone()),
        source_outage: outage(format!("the node {bootstrap}")),
        target_outage: outage(format!("the target {}", settings.to)),
        missing: BTreeSet::new(),
        is_paused: false,
        refused: RefusedRecords::default(),
        refusals: Refusals::new(),
        unreadable: Unreadable::new(Arc::clone(&control.status)),
        throttling: Throttling::default(),
        limit: BatchLimit::default(),
        has_committed: false,
    };
    let mut started = Some(started);
    loop {
        let failure = match worker.session(&mut started) {
            Ok(()) => return Ok(()),
            Err(failure) => failure,
        };
        if stop.is_requested() {
            if started.is_none() {
                output::warn(
                    "the last transaction is not committed; the next start forwards its records",
                );
            }
            return Ok(());
        }
        match failure {
            Failure::Final(why) => bail!(why),
            // A new session mostly helps at once. It reports the outage if the target does not answer.
            Failure::Refused(_) | Failure::Interrupted(_) if worker.has_committed => {}
            Failure::Refused(why) | Failure::Interrupted(why) => {
                worker.target_outage.begin(&why);
                stop.wait(PAUSE);
            }
            Failure::Throttled => {
                worker.target_outage.begin(THROTTLED);
                stop.wait(PAUSE);
            }
            Failure::Fenced => {
                stop.wait(SUCCESSOR_TIMEOUT);
            }
        }
        worker.has_committed = false;
    }
}

/// The state that all sessions share.
pub(super) struct Worker<'a> {
    pub(super) settings: &'a Settings,
    pub(super) stop: &'a Stop,
    control: &'a Control,
    runtime: &'a Handle,
    claim: Claim,
    pub(super) catalog: Catalog,
    pub(super) source_outage: Outage,
    pub(super) target_outage: Outage,
    /// The topics that do not exist.
    pub(super) missing: BTreeSet<String>,
    pub(super) is_paused: bool,
    pub(super) refused: RefusedRecords,
    /// A refused record leaves a gap in the producer's sequence numbers, so its dead letter can need a new session.
    pub(super) refusals: Refusals,
    /// Records of the node that cannot be read.
    pub(super) unreadable: Unreadable,
    pub(super) throttling: Throttling,
    /// How many records a transaction may have.
    pub(super) limit: BatchLimit,
    /// Whether the session has committed a transaction.
    pub(super) has_committed: bool,
}

impl<'a> Worker<'a> {
    pub(super) fn status(&self) -> &'a Status {
        &self.control.status
    }

    /// Adopts what is assigned to the worker. Returns whether the job was paused or resumed.
    pub(super) fn adopt_assignment(&mut self) -> bool {
        let Assignment { topics, is_paused } = self.control.assignment.borrow().clone();
        self.catalog.set_topics(topics);
        let is_changed = self.is_paused != is_paused;
        if is_changed {
            let change = if is_paused { "paused" } else { "resumed" };
            output::warn(&format!("the job {} is {change}", self.settings.job));
        }
        self.is_paused = is_paused;
        is_changed
    }

    fn connection(&self) -> Connection<'a> {
        Connection {
            bootstrap: &self.settings.to,
            client: &self.settings.client,
            job: &self.settings.job,
            stop: self.stop,
            runtime: self.runtime,
        }
    }

    fn session(&mut self, started: &mut Option<impl FnOnce()>) -> Result<(), Failure> {
        let connection = self.connection();
        let (mut target, mut stored) = match &self.settings.guarantee {
            Guarantee::ExactlyOnce => {
                connection.open_transactions(&mut self.claim, &mut self.target_outage)?
            }
            Guarantee::AtLeastOnce(path) => {
                connection.open_with_file(path, &mut self.target_outage)?
            }
        };
        let is_exact = self.settings.guarantee == Guarantee::ExactlyOnce;
        let lacking = stored.complete(self.status().progress(), is_exact);
        if is_exact && !lacking.is_empty() {
            output::warn(&format!(
                "the topic {TOPIC} of the target lacks the progress of {} partitions; they continue where the node knows them to be",
                lacking.len()
            ));
            // The node forgets its progress when the job is stopped.
            target.begin()?;
            target.commit(&lacking, &mut self.target_outage)?;
        }
        if let Some(started) = started.take() {
            self.target_outage.end();
            started();
        }
        Session::new(self, target, stored).run()
    }
}
