//! Refuses copies that the retention of their target would delete at once.

use common::units::PartitionKey;
use metadata::JobSpec;
use partition::TopicConfig;

use super::{calls::ReadRequest, error::JobError, partitions::Partitions};
use crate::replay::replayed::Replayed;

impl Partitions {
    /// Returns the oldest timestamp of a record whose copy the target keeps; `None` if it keeps all copies of the job.
    fn oldest_kept_ms(&self, spec: &JobSpec) -> Option<i64> {
        let image = self.context.metadata.image();
        let clock = &self.context.clock;
        let target = image.topic_by_id(spec.target_id)?;
        let config = TopicConfig::resolve(&target.configs, &self.context.config.get());
        // After a step of a test's clock, retention counts from the append.
        let counts_from_append = spec.new_timestamps
            || spec.deliver.is_some()
            || config.log_append_time
            || clock.moved_ms() > 0;
        let retention_ms = config
            .retention
            .retention_ms
            .filter(|_| !counts_from_append)?;
        Some(clock.earliest().0.saturating_sub(retention_ms))
    }

    /// Fails if the copy of one of these records would be expired.
    pub(super) fn check_ages(&self, spec: &JobSpec, records: &[Replayed]) -> Result<(), JobError> {
        let Some(oldest_kept) = self.oldest_kept_ms(spec) else {
            return Ok(());
        };
        // A negative timestamp stands for none.
        let expired = records
            .iter()
            .find(|record| (0..oldest_kept).contains(&record.timestamp));
        expired.map_or(Ok(()), |record| {
            Err(JobError::Expired {
                partition: record.partition,
                offset: record.offset.0,
            })
        })
    }

    /// Checks the first records of each source of a new job. The job checks the others when it reads them.
    pub(super) async fn check_first_ages(&self, spec: &JobSpec) -> Result<(), JobError> {
        // The range has no older records than its start.
        if self.oldest_kept_ms(spec) <= spec.start_ms {
            return Ok(());
        }
        for span in spec.spans.iter().filter(|span| span.start < span.end) {
            let key = PartitionKey {
                topic: spec.source_id,
                index: span.partition,
            };
            let request = ReadRequest {
                start: span.start,
                end: span.end,
                wanted: super::wanted(spec),
            };
            // The job waits for a source that cannot be read now, or reports the error.
            if let Ok((records, ..)) = self.read(key, request).await {
                self.check_ages(spec, &records)?;
            }
        }
        Ok(())
    }
}
