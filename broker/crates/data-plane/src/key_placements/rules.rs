//! Decides what must happen before a batch is appended. These functions change nothing.

use common::{
    key_use::KeyUse,
    partitioner::{PartitionerSetting, Partitioners},
    units::TimestampMs,
};
use kafka_compat::records::{BatchReport, Cancel};
use metadata::{Image, KeyPlacement, Topic};
use storage::frame::CancelTarget;

use super::fault::Fault;

/// Clients learn of added partitions within this time (`metadata.max.age.ms` of sarama).
const METADATA_AGE_MS_MAX: i64 = 600_000;

/// Returns whether a topic refuses misplaced records. A pulled topic never does: the producers of its inbox would get no error, and their records would become
/// dead letters.
pub fn refuses(image: &Image, topic: &Topic) -> bool {
    topic.partitioner_setting() != PartitionerSetting::Any && !image.is_pulled(&topic.name)
}

/// The rules of a topic at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rules {
    pub(super) partitions: usize,
    pub(super) refuses: bool,
    /// Whether the cluster has the level for notes and searches.
    learns: bool,
    partitioners: Partitioners,
    placement: KeyPlacement,
    has_just_grown: bool,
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
    pub(super) fn of(image: &Image, topic: &Topic, now: TimestampMs) -> Self {
        Self {
            partitions: topic.partitions.len(),
            refuses: refuses(image, topic),
            learns: image.learns_partitioners(),
            partitioners: topic.partitioners(),
            placement: topic.key_placement,
            has_just_grown: (topic.grown_ms).is_some_and(|at| now.0 - at < METADATA_AGE_MS_MAX),
        }
    }

    /// Returns the next step. A batch that is refused teaches the topic nothing.
    pub(super) fn next_step(&self, report: &BatchReport, progress: Progress) -> Step {
        if self.refuses {
            if let Some((record, fault)) = self.misplaced(report).or_else(|| foreign(report)) {
                return Step::Refuse(record, fault);
            }
            if !progress.has_searched && self.sought(report).next().is_some() {
                return Step::Search;
            }
        }
        match report.placements.key_use() {
            Some(used) if self.learns && !progress.goes_unnoted && !self.placement.covers(used) => {
                Step::Note(used)
            }
            _ => Step::Append,
        }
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
        Some((placements.keyless_id?, Fault::KeylessId))
    }

    /// Returns those cancels without a record in their partition whose records another one may hold.
    pub(super) fn sought<'a>(&self, report: &'a BatchReport) -> impl Iterator<Item = &'a Cancel> {
        let (can_search, is_scattered) = (
            self.learns && self.partitions > 1,
            self.placement.is_scattered,
        );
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
            learns: true,
            partitioners: learned,
            placement: KeyPlacement {
                learned,
                is_scattered: false,
                has_message_ids: false,
                seal: None,
            },
            has_just_grown: false,
        }
    }

    /// Returns the report of records that agree with these partitioners; `None` stands for one without a record key.
    fn batch(records: &[Option<&str>]) -> BatchReport {
        let mut report = BatchReport::default();
        let placements = (0..).zip(records).map(|(offset_delta, names)| Placement {
            offset_delta,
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
