//! Follows what changes in the source during a session: topics, partitions, leaders, and errors of the consumer.

use std::collections::BTreeMap;

use admin_client::wire::{TopicInfo, TopicPartition};
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use tokio::time::Instant;

use super::{Catalog, Failure, Session};
use crate::forward::redrive;

impl Session<'_, '_> {
    /// Looks for new topics and partitions, stores the progress of skipped records, and continues a redrive.
    pub(super) fn refresh(&mut self) -> Result<(), Failure> {
        self.refreshed_at = Some(Instant::now());
        self.commit()?;
        self.worker.unreadable.end_after_silence();
        self.must_assign |= std::mem::take(&mut self.reads_waiting);
        self.must_assign |= self.worker.adopt_assignment();
        for place in self.worker.refused.take_due(Instant::now()) {
            self.partitions.resume(&place);
        }
        if let Some(topics) = self.ask(Catalog::topics) {
            self.update(topics);
            if let Some(request) = self.worker.redrive() {
                self.worker
                    .attempt(&mut self.target, &request, |worker, target| {
                        redrive::next_round(worker, target, &request, &self.topics)
                    })?;
                self.refreshed_at = Some(Instant::now());
            }
        }
        Ok(())
    }

    /// Asks the node. Returns nothing while it is not available.
    pub(super) fn ask<T>(
        &mut self,
        ask: impl FnOnce(&mut Catalog) -> anyhow::Result<T>,
    ) -> Option<T> {
        let answer = ask(&mut self.worker.catalog);
        match &answer {
            Ok(_) => self.worker.source_outage.end(),
            Err(error) => self.worker.source_outage.begin(&format!("{error:#}")),
        }
        answer.ok()
    }

    /// Applies the topics that the node has now, and checks where partitions continue.
    pub(super) fn update(&mut self, topics: BTreeMap<String, TopicInfo>) {
        for topic in &self.worker.settings.topics {
            let missing = &mut self.worker.missing;
            match topics.get(topic) {
                None if missing.insert(topic.clone()) => output::warn(&format!(
                    "the node has no topic {topic}; waiting until it exists"
                )),
                Some(_) if missing.remove(topic) => {
                    output::warn(&format!("the topic {topic} exists; forwarding it"));
                }
                _ => {}
            }
        }
        for (name, topic) in &topics {
            // A new leader can have other records below the next offset, and none behind it.
            if self
                .topics
                .get(name)
                .is_some_and(|old| old.elections != topic.elections)
            {
                self.partitions.revalidate_start_offsets();
            }
            if self.topics.get(name).is_some_and(|old| old.id != topic.id) {
                self.worker.refused.forget_topic(name);
                output::warn(&format!(
                    "the topic {name} was deleted and created again; forwarding it from its beginning"
                ));
            }
        }
        if self.partitions.update(&topics) {
            // Partitions are mostly added to both topics.
            self.target.forget_partition_counts();
            self.must_assign = true;
            let is_forwarded = |place: &TopicPartition| self.partitions.committed(place).is_some();
            self.worker.status().retain(is_forwarded);
        }
        let is_gone = |(name, old): (&String, &TopicInfo)| {
            topics.get(name).is_none_or(|topic| topic.id != old.id)
        };
        self.must_renew |= self.topics.iter().any(is_gone);
        self.topics = topics;
        let unchecked = self.partitions.unchecked();
        if unchecked.is_empty() {
            return;
        }
        let bounds = self.ask(|catalog| catalog.bounds(&unchecked));
        let reported: BTreeMap<_, _> = self.worker.status().progress().into_iter().collect();
        for (place, bounds) in bounds.into_iter().flatten() {
            let id = self.topics.get(&place.topic).map(|topic| topic.id);
            let of_node = reported
                .get(&place)
                .filter(|known| Some(known.topic_id) == id);
            if let Some(problem) = self.partitions.start(&place, bounds, of_node.copied()) {
                output::warn(&format!("{place}: {problem}"));
                self.worker.refused.forget(&place);
                self.worker.status().set_partition_problem(&place, "");
            }
            self.report_progress(&place);
            self.must_assign = true;
        }
        self.note_accepted();
    }

    /// Lets the next report have the progress of a partition, if it is confirmed.
    pub(super) fn report_progress(&self, place: &TopicPartition) {
        if let Some(progress) = self.partitions.confirmed(place) {
            self.worker
                .status()
                .set_progress(&[(place.clone(), progress)]);
        }
    }

    /// Logs which partitions continue behind a record that the target refused.
    pub(super) fn note_accepted(&mut self) {
        let committed =
            |place: &TopicPartition| Some(self.partitions.committed(place)?.next_offset);
        for place in self.worker.refused.take_committed(committed) {
            output::warn(&format!("{place} is forwarded again"));
            self.worker.status().set_partition_problem(&place, "");
        }
    }

    /// Handles an error of the consumer.
    pub(super) fn note(&mut self, error: &KafkaError) {
        match error.rdkafka_error_code() {
            // The client connects again by itself, and `ask` reports the outage.
            Some(
                Code::AllBrokersDown
                | Code::BrokerTransportFailure
                | Code::Resolve
                | Code::OperationTimedOut,
            ) => {}
            // A new consumer gets the password that the file has now.
            Some(Code::Authentication | Code::SaslAuthenticationFailed) => self.must_renew = true,
            // The log does not have the next offset, or the topic is gone: `update` finds out.
            Some(
                Code::AutoOffsetReset
                | Code::OffsetOutOfRange
                | Code::UnknownTopicOrPartition
                | Code::UnknownTopic
                | Code::UnknownPartition,
            ) => self.partitions.revalidate_start_offsets(),
            code => {
                let why = match code {
                    Some(Code::TopicAuthorizationFailed) => "permission denied: the user of --command-config needs an ACL that allows Read on each topic of the job".into(),
                    _ => error.to_string(),
                };
                self.worker.unreadable.begin(&why);
                self.partitions.skip_comparisons();
                self.partitions.revalidate_start_offsets();
            }
        }
    }
}
