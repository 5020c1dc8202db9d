//! Metrics of share groups. Their lag is with that of consumer groups.

use prometheus::{IntCounter, IntGauge, IntGaugeVec};

use crate::register::Register;

/// Metrics of share groups. A counter is of the partitions that this node leads, and a gauge of the groups whose progress it stores.
#[derive(Debug)]
pub struct ShareMetrics {
    /// Records that members have accepted.
    pub accepted: IntCounter,
    /// Tries that have failed.
    pub failed_tries: IntCounter,
    /// Records that were given up.
    pub given_up: IntCounter,
    /// Records that were removed before their next try.
    pub removed: IntCounter,
    /// Dead letters that were appended.
    pub dead_letters: IntCounter,
    /// Records that wait for another try.
    pub waiting: IntGauge,
    /// Dead letters that are not written yet.
    pub unsent: IntGauge,
    /// Partitions whose dead letters cannot be written.
    pub problems: IntGauge,
    /// Partitions that have too many parked records.
    pub full: IntGauge,
    /// The age of the oldest unfinished record, by group.
    pub oldest_age: IntGaugeVec,
}

impl ShareMetrics {
    pub(super) fn new(r: &Register<'_>) -> Result<Self, prometheus::Error> {
        Ok(Self {
            accepted: r.counter("chronos_share_accepted_records_total", "Records that members of share groups have accepted.")?,
            failed_tries: r.counter("chronos_share_failed_tries_total", "Tries that ended with a release, an expired lock or a lost connection.")?,
            given_up: r.counter("chronos_share_given_up_records_total", "Records that share groups have given up, with or without a dead letter.")?,
            removed: r.counter("chronos_share_removed_records_total", "Records that were given up because they were removed from their topic before their next try.")?,
            dead_letters: r.counter("chronos_share_dead_letters_total", "Records that share groups have appended to dead-letter topics.")?,
            waiting: r.gauge("chronos_share_waiting_records", "Records that wait for another try, or behind an earlier record of their key, of the share groups that this node stores.")?,
            unsent: r.gauge("chronos_share_unsent_dead_letters", "Records that are given up and not in their dead-letter topic yet, of the share groups that this node stores.")?,
            problems: r.gauge("chronos_share_dead_letter_problems", "Partitions of share groups whose dead letters cannot be written. chronosctl group describe says why.")?,
            oldest_age: r.gauges("chronos_share_oldest_unfinished_age_seconds", "Seconds since the oldest unfinished record of a share group was appended, for the 100 groups of this node with the oldest. A group without one is left out.", &["group"])?,
            full: r.gauge("chronos_share_full_partitions", "Partitions of share groups that hand out no new records, because they have reached chronos.share.parked.max.")?,
        })
    }
}
