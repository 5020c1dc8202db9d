//! Connects a worker to the target, and makes it the only one of its job.

use std::path::Path;

use rdkafka::{
    ClientConfig,
    producer::{BaseProducer, Producer},
};
use security::client_settings::PARTITIONER;
use tokio::runtime::Handle;
use uuid::Uuid;

use super::{ATTEMPT, Storage, Target};
use crate::{
    forward::{
        failure::Failure,
        progress::{Job, Owner, Stored, TOPIC},
        progress_file::ProgressFile,
        progress_topic,
    },
    job::{client_settings::ClientSettings, events::Events, outage::Outage, stop::Stop},
};

/// After this time, the target aborts a transaction whose worker is gone. Until then, consumers wait for it.
const TRANSACTION_TIMEOUT_MS: &str = "30000";

/// The settings that the target's clients share.
#[derive(Clone, Copy, Debug)]
pub(in crate::forward) struct Connection<'a> {
    pub(in crate::forward) bootstrap: &'a str,
    pub(in crate::forward) client: &'a ClientSettings,
    pub(in crate::forward) job: &'a Job,
    pub(in crate::forward) stop: &'a Stop,
    pub(in crate::forward) runtime: &'a Handle,
}

/// A worker's claim to be the only one of its job.
#[derive(Debug)]
pub(in crate::forward) struct Claim {
    pub(in crate::forward) worker: Uuid,
    /// Whether the target has stored the worker as the job's owner. From then on, any other owner has started later.
    pub(in crate::forward) is_stored: bool,
}

impl<'a> Connection<'a> {
    fn config(&self) -> ClientConfig {
        let mut config = self.client.config(self.bootstrap);
        config.set("acks", "all");
        for (key, value) in [
            (PARTITIONER, "murmur2_random"),
            // The limit is that of the target's topic. But above `socket.request.max.bytes`, Kafka closes the connection without an answer.
            ("message.max.bytes", "100000000"),
            // Larger batches could exceed the max.message.bytes of a topic although each record fits.
            ("batch.size", "16384"),
            ("linger.ms", "1"),
        ] {
            if config.get(key).is_none() {
                config.set(key, value);
            }
        }
        config
    }

    fn producer(&self, config: &ClientConfig) -> Result<BaseProducer<Events>, Failure> {
        let made = config.create_with_context(Events::default());
        made.map_err(|error| Failure::Final(self.client.explain(&error)))
    }

    /// Fails if another worker has replaced this one.
    fn check_owner(&self, worker: Uuid) -> Result<(), Failure> {
        let config = self.client.config(self.bootstrap);
        match progress_topic::read_owner(&config, self.job, self.stop)? {
            Some(owner) if owner != worker => Err(Failure::Final(format!(
                "another worker has taken over the job {}; to run two workers, give them different names with --job",
                self.job
            ))),
            _ => Ok(()),
        }
    }

    /// Connects for exactly-once delivery. This ends the last transaction of the job, and fences the worker that began it.
    pub(in crate::forward) fn open_transactions(
        self,
        claim: &mut Claim,
        outage: &mut Outage,
    ) -> Result<(Target<'a>, Stored), Failure> {
        let mut config = self.config();
        config
            .set("transactional.id", self.job.transactional_id())
            .set("transaction.timeout.ms", TRANSACTION_TIMEOUT_MS);
        let producer = self.producer(&config)?;
        let mut target = Target::new(self, producer, Storage::Transactions);
        // A worker that was replaced must not fence its successor, whichever error has ended its last session.
        if claim.is_stored {
            target.wait_for_answer(outage)?;
            self.check_owner(claim.worker)?;
        }
        target.wait_until(0, outage, |producer| producer.init_transactions(ATTEMPT))?;
        target.check_cluster()?;
        let config = self.client.config(self.bootstrap);
        progress_topic::create(&config, self.runtime)?;
        // Tells the worker that was fenced that it has a successor. This also checks that the topic can be written.
        target.begin()?;
        let worker = claim.worker;
        target.store(&self.job.owner_key(), &Owner { worker })?;
        match target.end_transaction(outage) {
            Err(Failure::Refused(why)) => {
                return Err(Failure::Final(format!(
                    "cannot write to the topic {TOPIC}: {why}, or forward with --at-least-once"
                )));
            }
            ended => ended?,
        }
        claim.is_stored = true;
        let stored = progress_topic::read(&config, self.job, self.stop)?;
        Ok((target, stored))
    }

    /// Connects for at-least-once delivery.
    pub(in crate::forward) fn open_with_file(
        self,
        path: &Path,
        outage: &mut Outage,
    ) -> Result<(Target<'a>, Stored), Failure> {
        let mut config = self.config();
        // Keeps the order of records when one is sent again, also where producers cannot be idempotent.
        config.set("max.in.flight.requests.per.connection", "1");
        let producer = self.producer(&config)?;
        let file = ProgressFile::open(path).map_err(|e| Failure::Final(format!("{e:#}")))?;
        let stored = file.stored(self.job);
        let mut target = Target::new(self, producer, Storage::File(file));
        target.wait_for_answer(outage)?;
        target.check_cluster()?;
        Ok((target, stored))
    }
}
