//! The gRPC API: generated from `chronos/**/*.proto`, which say what everything means.

pub mod codec;
pub mod schedule_event;
pub mod time;
mod unary;

/// Managing a node.
pub mod admin {
    /// Version 1.
    pub mod v1 {
        tonic::include_proto!("chronos.admin.v1");

        impl GetDeadLetterTopicResponse {
            /// Returns whether a dead letter is redriven.
            pub fn is_redriven(&self, partition: i32, offset: i64) -> bool {
                let bit = || {
                    let behind = self.redriven.partition_point(|block| {
                        (block.partition, block.first_offset) <= (partition, offset)
                    });
                    let block = self
                        .redriven
                        .get(behind.checked_sub(1)?)
                        .filter(|block| block.partition == partition)?;
                    let index = usize::try_from(offset - block.first_offset).ok()?;
                    Some((block.bits.get(index / 8)? >> (index % 8)) & 1)
                };
                bit() == Some(1)
            }
        }

        impl RedriveRecordsRequest {
            /// Returns the records for the next request, out of records that are sorted by offset. The dead letters of one record stay together, so
            /// that it runs once.
            pub fn next_records(sorted: &[RecordPosition]) -> &[RecordPosition] {
                const RECORDS_MAX: usize = 1_000;
                let Some(next) = sorted.get(RECORDS_MAX) else {
                    return sorted;
                };
                let len = sorted.partition_point(|record| record.offset < next.offset);
                sorted.split_at(if len == 0 { RECORDS_MAX } else { len }).0
            }
        }

        impl Topic {
            /// Returns the value of a setting, whatever its source is.
            pub fn setting(&self, name: &str) -> Option<&str> {
                let setting = self.settings.iter().find(|setting| setting.name == name)?;
                setting.value.as_deref().map(str::trim)
            }
        }

        impl std::ops::Add for Rates {
            type Output = Self;

            fn add(self, other: Self) -> Self {
                Self {
                    produced_records: self.produced_records + other.produced_records,
                    produced_bytes: self.produced_bytes + other.produced_bytes,
                    consumed_bytes: self.consumed_bytes + other.consumed_bytes,
                    delivered_records: self.delivered_records + other.delivered_records,
                }
            }
        }
    }
}

/// The descriptors of all files, for reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// The header with which a tool for people names itself. All its changes are audited.
pub const TOOL_HEADER: &str = "chronos-tool";

#[cfg(test)]
mod tests {
    use super::admin::v1::{RecordPosition, RedriveRecordsRequest};

    #[test]
    fn the_dead_letters_of_one_record_are_redriven_together() {
        for (letters_per_record, len) in [(1, 1_000), (3, 999), (2_000, 1_000)] {
            let letters: Vec<_> = (0..1_500)
                .map(|letter| RecordPosition {
                    offset: letter / letters_per_record,
                    ..Default::default()
                })
                .collect();
            assert_eq!(RedriveRecordsRequest::next_records(&letters).len(), len);
        }
    }
}
