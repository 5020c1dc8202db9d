//! Takes the steps that the rules require for one batch.

use common::{effect::Effect, key_use::KeyUse, units::PartitionKey};
use kafka_compat::records::{BatchReport, Cancel, Refusal};
use metadata::{Image, MetadataError, Topic};
use tokio::time::Instant;

use super::{
    fault::{Fault, client},
    leaders::{self, Sought},
    notes,
    rules::{self, Progress, Rules, Sender, Step},
};
use crate::Broker;

/// The way of one batch into its partition.
#[derive(Debug)]
pub(crate) struct Admission<'a> {
    broker: &'a Broker,
    sender: Sender<'a>,
    partition: PartitionKey,
    progress: Progress,
}

/// Returns whether a batch has no schedule key, cancel or message id.
fn is_plain(report: &BatchReport) -> bool {
    report.placements.is_empty() && report.cancels.is_empty() && report.foreign_cancel.is_none()
}

impl<'a> Admission<'a> {
    pub(crate) fn new(broker: &'a Broker, sender: Sender<'a>, partition: PartitionKey) -> Self {
        Self {
            broker,
            sender,
            partition,
            progress: Progress::default(),
        }
    }

    /// Returns the current rules; `None` if none concerns the batch, or the topic is deleted.
    fn rules(&self, report: &BatchReport) -> Option<Rules> {
        if is_plain(report) {
            return None;
        }
        let image = self.broker.metadata.image();
        Some(self.rules_of(&image, image.topic_by_id(self.partition.topic)?))
    }

    fn rules_of(&self, image: &Image, topic: &Topic) -> Rules {
        let partition = (topic, self.partition.index);
        Rules::of(image, partition, self.sender, self.broker.now())
    }

    /// Returns whether a batch may be appended now. Its report was made for a topic with so many `partitions`.
    pub(crate) fn admits(&self, report: &BatchReport, partitions: usize) -> bool {
        self.rules(report).is_none_or(|rules| {
            rules.partitions == partitions && rules.next_step(report, self.progress) == Step::Append
        })
    }

    /// Returns the refusal that a batch gets without any search.
    pub(crate) fn check(&self, report: &BatchReport) -> Result<(), Refusal> {
        match self
            .rules(report)
            .map(|rules| rules.next_step(report, self.progress))
        {
            Some(Step::Refuse(record, fault)) => Err(self.refusal(record, fault)),
            _ => Ok(()),
        }
    }

    /// Takes the next step for a batch that was not admitted. Unless that is a refusal, the caller checks the batch anew.
    pub(crate) async fn advance(
        &mut self,
        (report, partitions): (&BatchReport, usize),
        deadline: Instant,
    ) -> Result<(), Refusal> {
        let Some(rules) = self.rules(report).filter(|it| it.partitions == partitions) else {
            return Ok(());
        };
        match rules.next_step(report, self.progress) {
            Step::Append => Ok(()),
            Step::Refuse(record, fault) => Err(self.refusal(record, fault)),
            Step::Search => self.search(rules.sought(report).collect()).await,
            Step::Note(used) => self.note(&rules, used, report, deadline).await,
        }
    }

    fn refusal(&self, record: i32, fault: Fault) -> Refusal {
        let why = fault.refusal(self.sender.client_id, self.partition.index);
        Refusal::invalid_record(record, why)
    }

    /// Fails if another partition holds the record of one of these cancels.
    async fn search(&mut self, cancels: Vec<&Cancel>) -> Result<(), Refusal> {
        let sought = cancels
            .into_iter()
            .filter_map(|it| Some((it, Sought::of(it)?)));
        let (cancels, sought): (Vec<_>, Vec<_>) = sought.unzip();
        let found = leaders::find_cancelled(
            self.broker,
            (self.partition.topic, Some(self.partition.index)),
            &sought,
        )
        .await;
        self.progress.has_searched = true;
        let found = found.iter().min_by_key(|found| found.place);
        match found.and_then(|found| Some((cancels.get(found.place)?, found.partition))) {
            Some((cancel, held_in)) => {
                Err(self.refusal(cancel.offset_delta, Fault::HeldElsewhere(held_in)))
            }
            None => Ok(()),
        }
    }

    /// Adds the facts of a batch to the metadata, or lets the batch go without that.
    async fn note(
        &mut self,
        rules: &Rules,
        used: KeyUse,
        report: &BatchReport,
        deadline: Instant,
    ) -> Result<(), Refusal> {
        let topic = (self.partition.topic, rules.partitions);
        let is_noted = if rules.refuses && rules.partitions > 1 {
            match notes::require(self.broker, topic, used, deadline).await {
                Ok(()) => true,
                // Cancels free space, so they pass on a full disk.
                Err(Some(MetadataError::StorageFull)) if report.count(Effect::Held) == 0 => false,
                Err(error) => {
                    let why = error.map_or("the controller does not respond".into(), |it| {
                        it.to_string()
                    });
                    return Err(Refusal::retriable(format!(
                        "cannot note the partitioner of the topic: {why}"
                    )));
                }
            }
        } else {
            notes::attempt(self.broker, topic, used).await
        };
        self.progress.goes_unnoted = !is_noted;
        Ok(())
    }

    /// Keeps the faults of an appended batch for the health check. `checks_partition` is the setting `chronos.schedule.partition.check`.
    pub(crate) fn report(&self, report: &BatchReport, checks_partition: bool) {
        if is_plain(report) {
            return;
        }
        let image = self.broker.metadata.image();
        let Some(topic) = image.topic_by_id(self.partition.topic) else {
            return;
        };
        let rules = self.rules_of(&image, topic);
        let findings = &self.broker.key_findings;
        // A pull job can turn the check off by itself, and does not know the producers of its inbox.
        let is_pulled = image.is_pulled(&topic.name);
        let sender = || {
            if is_pulled {
                "a producer".to_owned()
            } else {
                client(self.sender.client_id)
            }
        };
        let misplaced = (rules.misplaced(report)).filter(|_| checks_partition || is_pulled);
        if let Some((_, fault)) = misplaced.or_else(|| rules::foreign(report)) {
            findings.add(topic, fault.describe(&sender(), self.partition.index));
        }
        // Even a complete search can overtake the record of its cancel.
        if rules.learns && rules.partitions > 1 {
            findings.add_unfound(self.partition, sender, &report.cancels);
        }
    }
}
