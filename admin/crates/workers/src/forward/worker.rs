//! Runs one session after the other. A session ends when the outcome of a transaction is unknown; the next one asks the target how far the job
//! is.

use std::{
    cmp::max_by_key,
    collections::{BTreeSet, HashMap},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use admin_client::{endpoint::Endpoint, wire::TopicPartition};
use anyhow::bail;
use proto::admin::v1 as pb;
use tokio::runtime::Handle;
use uuid::Uuid;

use super::{
    batch::BatchLimit,
    cause::Cause,
    failure::{Failure, Fault, THROTTLED},
    ledger::Ledger,
    partitions::Refusals,
    progress::{Job, Progress, Stored, TOPIC},
    redrive::Refused,
    refused::RefusedRecords,
    routing::{self, Routing},
    seek,
    session::Session,
    source::Catalog,
    target::{Claim, Connection, Target},
    timestamps::Timestamps,
};
use crate::job::{
    Control,
    assignment::Assignment,
    client_settings::ClientSettings,
    outage::{Outage, Unreadable},
    request::{Attempts, Outcome},
    status::Status,
    stop::Stop,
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
        throttling: Fault::default(),
        topic_faults: HashMap::new(),
        timestamps: Timestamps::default(),
        ledger: Ledger::of(&control.status.summary()),
        refused_letters: Refused::default(),
        attempts: Attempts::default(),
        limit: BatchLimit::default(),
        has_committed: false,
    };
    let mut started = Some(started);
    loop {
        let failure = match worker.session(&mut started) {
            Ok(()) if stop.is_requested() => return Ok(()),
            Ok(()) => continue,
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
            Failure::Login(why) if started.is_some() => bail!(why),
            Failure::Source(why) => {
                worker.source_outage.begin(&why);
                stop.wait(PAUSE);
            }
            // A new session mostly helps at once. It reports the outage if the target does not answer.
            Failure::Refused(_) | Failure::Interrupted(_) if worker.has_committed => {}
            Failure::Refused(Cause { text: why, .. })
            | Failure::Interrupted(why)
            | Failure::Login(why) => {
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
    pub(super) throttling: Fault,
    /// The job's own topics that are missing in the target, or that the worker may not write.
    pub(super) topic_faults: HashMap<String, Fault>,
    pub(super) timestamps: Timestamps,
    /// The last ledger that is known to be committed.
    pub(super) ledger: Ledger,
    pub(super) refused_letters: Refused,
    attempts: Attempts,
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
        let Assignment {
            topics, is_paused, ..
        } = self.control.assignment.borrow().clone();
        self.catalog.set_topics(topics);
        let is_changed = self.is_paused != is_paused;
        if is_changed {
            let change = if is_paused { "paused" } else { "resumed" };
            output::warn(&format!("the job {} is {change}", self.settings.job));
        }
        self.is_paused = is_paused;
        is_changed
    }

    fn request(&self) -> Option<pb::JobRequest> {
        let assignment = self.control.assignment.borrow();
        assignment.open_request(self.ledger.outcome.as_ref())
    }

    /// Returns the request for a seek that is not done.
    pub(super) fn seek(&self) -> Option<pb::JobRequest> {
        self.request()
            .filter(|request| request.action() == pb::JobAction::Seek)
    }

    /// Returns the request about dead letters that is not done.
    pub(super) fn redrive(&self) -> Option<pb::JobRequest> {
        self.request()
            .filter(|request| request.action() != pb::JobAction::Seek)
    }

    /// Commits the open transaction with a progress, and with a ledger that has changed. Lets the node know both.
    pub(super) fn commit(
        &mut self,
        target: &mut Target<'_>,
        progress: &[(TopicPartition, Progress)],
        ledger: Option<Ledger>,
    ) -> Result<(), Failure> {
        target.commit(progress, ledger.as_ref(), &mut self.target_outage)?;
        self.target_outage.end();
        self.has_committed = true;
        self.status().set_progress(progress);
        if let Some(ledger) = ledger {
            self.adopt_ledger(ledger);
        }
        Ok(())
    }

    /// Commits a ledger in a transaction of its own.
    pub(super) fn store(&mut self, target: &mut Target<'_>, ledger: Ledger) -> Result<(), Failure> {
        target.begin()?;
        self.commit(target, &[], Some(ledger))
    }

    /// Ends a request that cannot be done.
    pub(super) fn give_up(
        &mut self,
        target: &mut Target<'_>,
        outcome: Outcome,
    ) -> Result<(), Failure> {
        let ledger = Ledger {
            redrive: None,
            outcome: Some(outcome),
            ..self.ledger.next()
        };
        self.store(target, ledger)
    }

    /// Works on a redrive, unless that has failed too often.
    pub(super) fn attempt(
        &mut self,
        target: &mut Target<'a>,
        request: &pb::JobRequest,
        work: impl FnOnce(&mut Self, &mut Target<'a>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        if let Some(outcome) = self.attempts.exhausted(request) {
            return self.give_up(target, outcome);
        }
        let done = work(self, target);
        self.attempts.note(
            request,
            done.as_ref()
                .err()
                .map(|failure| failure.cause().to_owned()),
        );
        done
    }

    fn adopt_ledger(&mut self, ledger: Ledger) {
        self.status().set_summary(ledger.summary());
        self.ledger = ledger;
    }

    pub(super) fn connection(&self) -> Connection<'a> {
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
        self.merge(&mut target, &mut stored)?;
        if let Some(started) = started.take() {
            self.target_outage.end();
            started();
        }
        self.adopt_assignment();
        if let Some(request) = self.seek() {
            // A seek is never given up: the job would forward what it was to skip.
            seek::run(self, &mut target, &request, &mut stored)?;
            (self.refused, self.refusals) = Default::default();
        }
        Session::new(self, target, stored).run()
    }

    /// Adds what the node knows to what is stored.
    fn merge(&mut self, target: &mut Target<'_>, stored: &mut Stored) -> Result<(), Failure> {
        let later = max_by_key(&stored.ledger, &self.ledger, |ledger| ledger.version);
        self.adopt_ledger(later.clone());
        let known = self.status().progress();
        let cluster = target.cluster_id.as_deref();
        let is_exact = self.settings.guarantee == Guarantee::ExactlyOnce;
        let ledger = self.ledger.for_session(cluster, is_exact);
        let is_in_target = is_exact && !self.ledger.is_ahead_of(cluster);
        let lacking = if self.ledger.has_moved && !is_in_target {
            stored.partitions.extend(known.clone());
            known
        } else {
            stored.complete(known, is_in_target)
        };
        if ledger.is_none() && (lacking.is_empty() || !is_exact) {
            return Ok(());
        }
        if is_exact && !lacking.is_empty() {
            output::warn(&format!(
                "the topic {TOPIC} of the target lacks the progress of {} partitions; they continue where the node knows them to be",
                lacking.len()
            ));
        }
        // The node forgets its progress when the job is stopped.
        target.begin()?;
        self.commit(target, &lacking, ledger)
    }
}
