//! Sends the open dead letters of a job again, or discards them. Each transaction also stores how far the redrive is, so that no record is sent
//! twice. A round ends early when the target refuses a record, and the job forwards between two rounds.

mod later_keys;
mod letters;

use std::collections::BTreeMap;

use admin_client::{
    record_headers::{self, ROUTING},
    wire::TopicInfo,
};
use proto::admin::v1 as pb;
use rdkafka::{Message, message::BorrowedMessage};

use self::{
    later_keys::{Destination, LaterKeys},
    letters::{Letter, Letters, Unreadable},
};
use super::{
    batch::BatchLimit,
    cause::Cause,
    dead_letter::{self, ADDED},
    failure::{Failure, THROTTLED},
    ledger::Ledger,
    routing::{self, Route, Routing},
    source,
    target::{Outgoing, Target},
    worker::Worker,
};
use crate::job::request::{Outcome, Redrive, Verdict};

/// The state of the search for a dead letter that the target refuses. It outlasts a session, because a refusal can end one.
#[derive(Debug, Default)]
pub(super) struct Refused {
    /// How many dead letters the next transaction may have.
    limit: BatchLimit,
    /// The request, partition and offset of the dead letter that the target has refused alone, and the cause.
    letter: Option<((i64, i32, i64), String)>,
}

/// Where the record of a dead letter goes.
struct Planned<'r> {
    record: &'r BorrowedMessage<'r>,
    topic: String,
    partition: Option<i32>,
    key: Option<&'r [u8]>,
}

/// The work on some dead letters.
struct Round<'w, 'a, 't> {
    worker: &'w mut Worker<'a>,
    target: &'w mut Target<'t>,
    request: &'w pb::JobRequest,
    topics: &'w BTreeMap<String, TopicInfo>,
    dead_letter_topic: &'a str,
}

/// Continues a redrive. Stores its outcome when no dead letter is left. No transaction may be open.
pub(super) fn next_round(
    worker: &mut Worker<'_>,
    target: &mut Target<'_>,
    request: &pb::JobRequest,
    topics: &BTreeMap<String, TopicInfo>,
) -> Result<(), Failure> {
    let mut round = Round {
        dead_letter_topic: (worker.settings.dead_letter_topic.as_deref()).unwrap_or_default(),
        worker,
        target,
        request,
        topics,
    };
    match round.run() {
        Ok(()) => Ok(()),
        Err(Unreadable::Failed(failure)) => Err(failure),
        Err(Unreadable::Denied(why)) => round.give_up(why),
    }
}

impl Round<'_, '_, '_> {
    fn store(&mut self, ledger: Ledger) -> Result<(), Failure> {
        self.worker.store(self.target, ledger)
    }

    /// Returns the redrive of the request. The first round stores where it ends.
    fn begin(&mut self, topic: &Letters<'_>) -> Result<Redrive, Unreadable> {
        let mut ledger = self.worker.ledger.next();
        let request_id = self.request.request_id;
        if let Some(begun) = (ledger.redrive.take()).filter(|begun| begun.request_id == request_id)
        {
            return Ok(begun);
        }
        let redrive = Redrive::new(request_id, topic.ends()?, ledger.dead_letters);
        ledger.redrive = Some(redrive.clone());
        self.store(ledger)?;
        self.target.forget_partition_counts();
        Ok(redrive)
    }

    fn run(&mut self) -> Result<(), Unreadable> {
        let connection = self.worker.connection();
        let topic = Letters::new(connection, self.dead_letter_topic)?;
        let redrive = self.begin(&topic)?;
        let Some(letters) = topic.next(&redrive, &self.worker.ledger, self.topics)? else {
            // An open transaction hides some of them.
            return Ok(());
        };
        if letters.is_empty() {
            return Ok(self.end(redrive)?);
        }
        if self.request.action() == pb::JobAction::Discard {
            let plans = letters.iter().map(|_| Err(Verdict::Discarded));
            return Ok(self.send_all(&letters, &plans.collect::<Vec<_>>())?);
        }
        let scanner = source::scanner(&self.worker.settings.bootstrap);
        let scanner = scanner.map_err(|error| Failure::Source(format!("{error:#}")))?;
        let mut later = LaterKeys::new(&scanner, connection, self.topics);
        let mut originals = Vec::new();
        for letter in &letters {
            let lacks_record = dead_letter::lacks_record(&letter.message);
            originals.push(
                lacks_record
                    .then(|| later.original(&letter.source))
                    .transpose()?,
            );
        }
        let mut plans = Vec::new();
        for (letter, original) in letters.iter().zip(&originals) {
            plans.push(match original {
                None => self.plan(letter, &letter.message)?,
                Some(Some(original)) => self.plan(letter, original)?,
                Some(None) => Err(Verdict::Open(
                    "it has only the position of its record, which the node has deleted".into(),
                )),
            });
        }
        let keys = letters.iter().zip(&plans).map(|(letter, plan)| {
            let planned = plan.as_ref().ok()?;
            Some(Destination {
                source: &letter.source,
                topic: &planned.topic,
                key: planned.key?,
            })
        });
        let objections = later.check(&keys.collect::<Vec<_>>(), &self.worker.settings.routing)?;
        for (plan, objection) in plans.iter_mut().zip(objections) {
            if let Some(verdict) = objection {
                *plan = Err(verdict);
            }
        }
        Ok(self.send_all(&letters, &plans)?)
    }

    /// Stores the outcome. Dead letters that the redrive has not found stay open, unless the request discards them.
    fn end(&mut self, mut redrive: Redrive) -> Result<(), Failure> {
        let mut ledger = self.worker.ledger.next();
        let later = ledger.dead_letters - redrive.dead_letters;
        let missing = (ledger.open_dead_letters).saturating_sub(redrive.open + later);
        let verdict = match self.dead_letter_topic {
            _ if self.request.action() == pb::JobAction::Discard => Verdict::Discarded,
            "" => Verdict::Open("the job has no --dead-letter-topic now".to_owned()),
            topic => Verdict::Open(format!(
                "the topic {topic} does not have it: it was deleted, or is in an earlier topic or cluster of the job; give such dead letters up with --discard, after which forward seek can send their records again"
            )),
        };
        (0..missing).for_each(|_| redrive.count(&verdict));
        ledger.open_dead_letters = redrive.open + later;
        ledger.redrive = None;
        ledger.outcome = Some(redrive.outcome());
        self.store(ledger)
    }

    /// Returns the routing for dead letters, which can have lost their delivery times.
    fn routing(&self) -> Routing {
        Routing {
            all_records: true,
            ..self.worker.settings.routing.clone()
        }
    }

    /// Decides where the record of a dead letter goes. The error is the verdict for one that is not sent.
    fn plan<'r>(
        &mut self,
        letter: &Letter<'_>,
        record: &'r BorrowedMessage<'r>,
    ) -> Result<Result<Planned<'r>, Verdict>, Failure> {
        let open = |why| Ok(Err(Verdict::Open(why)));
        if let Some((at, cause)) = &self.worker.refused_letters.letter
            && *at == self.position(letter)
        {
            return open(cause.clone());
        }
        let routing = self.routing();
        let place = &letter.source.place;
        let default = routing.topic(&place.topic);
        let headers = || record_headers::of(record).into_iter().flatten();
        let topic = match routing.route(&default, headers()) {
            Route::To(topic, _) => topic.to_owned(),
            Route::Refuse(why) => return open(why),
            Route::Skip => return Ok(Err(Verdict::Discarded)),
        };
        if routing::was_pulled_from(headers(), self.target.cluster_id.as_deref(), &topic) {
            return open(routing::circle_cause(&topic));
        }
        let count = match (self.target).partition_count(&topic, &mut self.worker.target_outage) {
            Err(Failure::Refused(cause)) => return open(cause.in_topic(&topic).text),
            count => count?,
        };
        let key = record_headers::value(record, record_headers::SCHEDULER_TARGET_KEY);
        let source_count = (self.topics.get(&place.topic)).map_or(0, |topic| topic.partitions);
        let partition = routing.partition(place.partition, source_count, count);
        Ok(Ok(Planned {
            record,
            topic,
            partition: partition.filter(|_| key.is_none()),
            key: key.or(record.key()),
        }))
    }

    fn position(&self, letter: &Letter<'_>) -> (i64, i32, i64) {
        let message = &letter.message;
        (
            self.request.request_id,
            message.partition(),
            message.offset(),
        )
    }

    /// Commits the plans in transactions, up to the first one that the target refuses.
    fn send_all(
        &mut self,
        mut letters: &[Letter<'_>],
        mut plans: &[Result<Planned<'_>, Verdict>],
    ) -> Result<(), Failure> {
        while let Some(first) = letters.first() {
            let limit = self.worker.refused_letters.limit;
            let count = limit.records().min(letters.len());
            let ((some, later), (their_plans, later_plans)) =
                (letters.split_at(count), plans.split_at(count));
            // If the target ends this transaction because it takes too long, the next one is much smaller.
            self.worker.refused_letters.limit = BatchLimit::after_refusal(count / 4);
            let sent = self
                .send(some, their_plans)
                .map_err(|failure| match failure {
                    Failure::Throttled => Failure::Refused(Cause::other(THROTTLED)),
                    other => other,
                });
            match sent {
                Ok(()) => self.worker.refused_letters.limit = limit.after_commit(),
                Err(Failure::Refused(cause)) => {
                    let is_known = matches!(their_plans, [Err(_)]);
                    self.worker.refused_letters = Refused {
                        // Dead letters are mostly refused again for the same reason, so the search begins with the first.
                        limit: BatchLimit::after_refusal(1),
                        letter: (count == 1).then(|| (self.position(first), cause.text.clone())),
                    };
                    self.target.abort()?;
                    if is_known {
                        self.give_up(format!(
                            "cannot write to the topic {}: {cause}",
                            self.dead_letter_topic
                        ))?;
                    }
                    return Ok(());
                }
                Err(failure) => return Err(failure),
            }
            letters = later;
            plans = later_plans;
        }
        Ok(())
    }

    /// Ends a redrive that cannot continue. The remaining dead letters stay open.
    fn give_up(&mut self, why: String) -> Result<(), Failure> {
        self.worker
            .give_up(self.target, Outcome::new(self.request.request_id, Err(why)))
    }

    /// Commits one transaction.
    fn send(
        &mut self,
        letters: &[Letter<'_>],
        plans: &[Result<Planned<'_>, Verdict>],
    ) -> Result<(), Failure> {
        let mut ledger = self.worker.ledger.next();
        let mut sent = 0;
        self.target.begin()?;
        for (letter, plan) in letters.iter().zip(plans) {
            let verdict = plan.as_ref().map_or_else(Verdict::clone, |_| Verdict::Sent);
            if let Ok(planned) = plan {
                self.target.send(planned.outgoing())?;
                sent += 1;
            }
            if let Verdict::Open(cause) = &verdict {
                self.target.send(letter.again(
                    self.dead_letter_topic,
                    &self.worker.settings.job,
                    cause,
                ))?;
            } else {
                ledger.open_dead_letters = ledger.open_dead_letters.saturating_sub(1);
            }
            let place = (self.dead_letter_topic, letter.message.partition());
            ledger.pass(place, letter.position());
            if let Some(redrive) = &mut ledger.redrive {
                redrive.count(&verdict);
            }
        }
        self.worker.commit(self.target, &[], Some(ledger))?;
        self.worker.status().add_records(sent);
        Ok(())
    }
}

impl Planned<'_> {
    fn outgoing(&self) -> Outgoing<'_> {
        Outgoing {
            topic: &self.topic,
            partition: self.partition,
            key: self.key,
            value: self.record.payload(),
            timestamp: None,
            headers: record_headers::for_copy(self.record, &[&ADDED[..], &ROUTING].concat()),
        }
    }
}
