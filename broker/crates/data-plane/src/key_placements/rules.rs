//! Decides what must happen before a batch is appended. These functions change nothing.

use common::{
    key_use::KeyUse,
    partitioner::{Partitioner, PartitionerSetting, Partitioners},
    units::TimestampMs,
};
use kafka_compat::records::{BatchReport, Cancel};
use metadata::{HeaderVersion, Image, KeyPlacement, Topic};
use storage::frame::CancelTarget;

use super::fault::Fault;

/// Returns whether a topic refuses misplaced records. A pulled topic never does: the producers of its inbox would get no error, and their records would become
/// dead letters.
pub fn refuses(image: &Image, topic: &Topic) -> bool {
    topic.partitioner_setting() != PartitionerSetting::Any && !image.is_pulled(&topic.name)
}

/// The client that has sent a batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sender<'a> {
    pub(crate) client_id: &'a str,
    /// Whether it is `chronosctl` or the gRPC API, which always have current metadata.
    pub(crate) is_own_writer: bool,
    /// Whether it reads responses. With `acks=0`, a refused record would be lost without a word.
    pub(crate) gets_errors: bool,
}

/// The rules of a topic for one sender, at one moment.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(super) struct Rules {
    pub(super) partitions: usize,
    pub(super) refuses: bool,
    /// Whether a cancel by schedule id for the record of another key is refused even in a pulled topic, because its sender is no pull job.
    refuses_foreign: bool,
    /// Whether an earlier release has accepted message ids without record keys from the producers of this topic.
    has_keyless_ids: bool,
    /// Whether the cluster has the level for notes and searches.
    pub(super) learns: bool,
    partitioners: Partitioners,
    placement: KeyPlacement,
    has_just_grown: bool,
    /// Whether a producer with old metadata may have chosen the partition.
    may_be_outdated: bool,
}

/// The steps that are not taken again for a batch.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Progress {
    pub(super) has_searched: bool,
    pub(super) goes_unnoted: bool,
}

/// The next step for a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Append,
    /// Refuse the batch for the record with this offset delta.
    Refuse(i32, Fault),
    /// Ask the other partitions for the records of the [sought](Rules::sought) cancels.
    Search,
    /// Add these facts to the metadata.
    Note(KeyUse),
}

impl Rules {
    /// Returns the rules of a partition.
    pub(super) fn of(
        image: &Image,
        (topic, index): (&Topic, i32),
        sender: Sender<'_>,
        now: TimestampMs,
    ) -> Self {
        let has_just_grown = topic.has_just_grown(now);
        let is_earlier = (index.unsigned_abs() as usize) < topic.key_placement.earlier_partitions;
        Self {
            has_keyless_ids: topic.header_version <= HeaderVersion::OF_LEVEL_3
                && topic.partitioner_setting() == PartitionerSetting::Named(Partitioner::Java),
            partitions: topic.partitions.len(),
            refuses: sender.gets_errors && refuses(image, topic),
            refuses_foreign: sender.is_own_writer
                && topic.partitioner_setting() != PartitionerSetting::Any,
            learns: image.learns_partitioners(),
            partitioners: topic.partitioners(),
            placement: topic.key_placement,
            has_just_grown,
            may_be_outdated: has_just_grown && is_earlier && !sender.is_own_writer,
        }
    }

    /// Returns the next step. A batch that is refused teaches the topic nothing.
    pub(super) fn next_step(&self, report: &BatchReport, progress: Progress) -> Step {
        if self.refuses {
            let misplaced = self.misplaced(report);
            let misplaced = misplaced
                .filter(|(_, fault)| !(self.has_keyless_ids && *fault == Fault::KeylessId));
            if let Some((record, fault)) = misplaced
                .or_else(|| foreign(report))
                .or_else(|| self.misleading(report))
            {
                return Step::Refuse(record, fault);
            }
            if !progress.has_searched && self.sought(report).next().is_some() {
                return Step::Search;
            }
        } else if let Some((record, fault)) = foreign(report).filter(|_| self.refuses_foreign) {
            return Step::Refuse(record, fault);
        }
        match self.facts(report) {
            Some(used) if self.learns && !progress.goes_unnoted && !self.placement.covers(used) => {
                Step::Note(used)
            }
            _ => Step::Append,
        }
    }

    /// Returns the facts of an accepted batch for the metadata. A [misleading](Self::misleading) one rules no partitioner out.
    fn facts(&self, report: &BatchReport) -> Option<KeyUse> {
        let mut used = report.placements.key_use()?;
        if self.misleading(report).is_some() {
            used.partitioners = Partitioners::ALL;
            used.keys_differ = true;
        }
        Some(used)
    }

    /// Returns a record that the partitioners of the topic would not always send to this partition.
    pub(super) fn misplaced(&self, report: &BatchReport) -> Option<(i32, Fault)> {
        let placements = &report.placements;
        let mut remaining = self.partitioners;
        for placement in &placements.keyed {
            let Some(agreeing) = placement.agreeing else {
                return Some((placement.offset_delta, Fault::KeylessName));
            };
            remaining = remaining & agreeing;
            if remaining == Partitioners::NONE {
                let fault = Fault::OtherPartitioner {
                    of_client: placements.key_use()?.partitioners,
                    of_topic: self.partitioners,
                    has_just_grown: self.has_just_grown,
                };
                return Some((placement.offset_delta, fault));
            }
        }
        let keyless = placements.keyless_id.map(|at| (at, Fault::KeylessId));
        keyless.or(placements.outdated_id.map(|at| (at, Fault::OutdatedId)))
    }

    /// Returns a record that could teach the topic a wrong partitioner, because its producer may count the partitions of before a growth.
    fn misleading(&self, report: &BatchReport) -> Option<(i32, Fault)> {
        let keyed = &report.placements.keyed;
        if !self.may_be_outdated || report.placements.is_convincing() {
            return None;
        }
        let narrows = |set: Partitioners| set & self.partitioners != self.partitioners;
        let first = keyed.iter().find(|it| it.agreeing.is_some_and(narrows))?;
        Some((first.offset_delta, Fault::JustGrown))
    }

    /// Returns those cancels without a record in their partition that wait for a search in the others.
    pub(super) fn sought<'a>(&self, report: &'a BatchReport) -> impl Iterator<Item = &'a Cancel> {
        let can_search = self.learns && self.partitions > 1;
        let is_scattered = self.placement.is_scattered;
        report.cancels.iter().filter(move |cancel| {
            can_search
                && match cancel.target {
                    CancelTarget::Id(_) => cancel.record_key.is_some(),
                    CancelTarget::Key(_) => {
                        !cancel.is_tombstone && (cancel.keys_differ || is_scattered)
                    }
                }
        })
    }
}

/// Returns a cancel by schedule id whose record has another record key.
pub(super) fn foreign(report: &BatchReport) -> Option<(i32, Fault)> {
    Some((report.foreign_cancel?, Fault::ForeignCancel))
}

#[cfg(test)]
mod tests {
    use common::units::ScheduleId;
    use kafka_compat::records::Placement;

    use super::*;

    fn topic(learned: &str) -> Rules {
        let learned = Partitioners::listed(learned);
        Rules {
            partitions: 6,
            refuses: true,
            refuses_foreign: false,
            has_keyless_ids: false,
            learns: true,
            partitioners: learned,
            placement: KeyPlacement {
                learned,
                is_scattered: false,
                has_message_ids: false,
                earlier_partitions: 0,
                seal: None,
            },
            has_just_grown: false,
            may_be_outdated: false,
        }
    }

    /// Returns the report of records that agree with these partitioners; `None` stands for one without a record key.
    fn batch(records: &[Option<&str>]) -> BatchReport {
        let mut report = BatchReport::default();
        let placements = (0..).zip(records).map(|(offset_delta, names)| Placement {
            offset_delta,
            key: "k".into(),
            agreeing: names.map(Partitioners::listed),
        });
        report.placements.keyed = placements.collect();
        report
    }

    fn step(rules: &Rules, report: &BatchReport) -> Step {
        rules.next_step(report, Progress::default())
    }

    #[test]
    fn a_batch_narrows_the_set_first_and_is_refused_outside_it() {
        let of_python = batch(&[Some("java,librdkafka"), Some("librdkafka")]);
        let used = KeyUse {
            partitioners: Partitioners::listed("librdkafka"),
            ..KeyUse::NEUTRAL
        };
        assert_eq!(step(&topic(""), &of_python), Step::Note(used));
        assert_eq!(step(&topic("librdkafka"), &of_python), Step::Append);
        let Step::Refuse(1, fault) = step(&topic("java"), &of_python) else {
            panic!("the second record passes");
        };
        let why = fault.refusal("billing", 3);
        for part in [
            "'billing'",
            "fits the partitioner librdkafka",
            "has the partitioner java",
            "murmur2_random",
            "=any",
        ] {
            assert!(why.contains(part), "{why}");
        }
        let round_robin = batch(&[Some("java"), Some("sarama")]);
        assert!(matches!(step(&topic(""), &round_robin), Step::Refuse(1, _)));
        assert_eq!(
            step(&topic(""), &batch(&[None])),
            Step::Refuse(0, Fault::KeylessName)
        );
    }

    #[test]
    fn after_a_growth_a_few_keys_in_an_earlier_partition_teach_nothing() {
        let after_growth = |learned| Rules {
            may_be_outdated: true,
            ..topic(learned)
        };
        let one = batch(&[Some("sarama")]);
        assert_eq!(
            step(&after_growth(""), &one),
            Step::Refuse(0, Fault::JustGrown)
        );
        assert_eq!(step(&after_growth("sarama"), &one), Step::Append);
        let pulled = Rules {
            refuses: false,
            ..after_growth("")
        };
        let scattered = KeyUse {
            keys_differ: true,
            ..KeyUse::NEUTRAL
        };
        assert_eq!(step(&pulled, &one), Step::Note(scattered));
    }

    #[test]
    fn a_pulled_topic_refuses_a_foreign_cancel_only_of_our_own_writers() {
        let report = BatchReport {
            foreign_cancel: Some(0),
            ..BatchReport::default()
        };
        let steps = [false, true].map(|refuses_foreign| {
            let rules = Rules {
                refuses: false,
                refuses_foreign,
                ..topic("")
            };
            step(&rules, &report)
        });
        assert_eq!(steps, [Step::Append, Step::Refuse(0, Fault::ForeignCancel)]);
    }

    #[test]
    fn a_topic_that_cannot_refuse_notes_that_its_keys_are_scattered() {
        let mut rules = Rules {
            refuses: false,
            ..topic("java")
        };
        let report = batch(&[Some("sarama")]);
        assert!(rules.misplaced(&report).is_some());
        assert!(matches!(step(&rules, &report), Step::Note(_)));
        rules.placement.is_scattered = true;
        assert_eq!(step(&rules, &report), Step::Append);
    }

    #[test]
    fn only_a_cancel_whose_record_may_be_elsewhere_asks() {
        let by_key = Cancel {
            offset_delta: 0,
            target: CancelTarget::Key("k".into()),
            record_key: None,
            keys_differ: false,
            is_tombstone: false,
        };
        let by_id = Cancel {
            target: CancelTarget::Id(ScheduleId(7)),
            ..by_key.clone()
        };
        for (cancel, expected) in [
            (by_key.clone(), [false, true]),
            (
                Cancel {
                    keys_differ: true,
                    ..by_key.clone()
                },
                [true, true],
            ),
            (
                Cancel {
                    is_tombstone: true,
                    ..by_key
                },
                [false, false],
            ),
            (by_id.clone(), [false, false]),
            (
                Cancel {
                    record_key: Some("k".into()),
                    ..by_id
                },
                [true, true],
            ),
        ] {
            let report = BatchReport {
                cancels: vec![cancel],
                ..BatchReport::default()
            };
            let asks = [false, true].map(|is_scattered| {
                let mut rules = topic("java");
                rules.placement.is_scattered = is_scattered;
                step(&rules, &report) == Step::Search
            });
            assert_eq!(asks, expected, "{report:?}");
        }
    }
}
