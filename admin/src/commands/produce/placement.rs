//! Chooses the record key and the partitioner of produced records, from the options and the settings of the topic (ADR 37).

use std::{collections::HashMap, ffi::OsString, os::unix::ffi::OsStringExt};

use admin_client::record_headers::{CANCEL, REPEAT, SCHEDULE_KEY};
use anyhow::ensure;
use common::{
    partitioner::{
        LEARNED_SETTING, PARTITIONER_SETTING, Partitioner, PartitionerSetting, Partitioners,
    },
    record_defaults::KEY_SETTING,
};

use super::{ProduceArgs, last_header};

/// The way in which the records of one command are placed.
pub(super) struct Placement {
    /// The record key.
    pub(super) key: Option<OsString>,
    pub(super) partitioner: Partitioner,
    /// Whether the topic learns this partitioner from the records, although the user has not chosen it.
    teaches: bool,
}

impl Placement {
    /// Places the records in a topic with so many `partitions`. `has_key_option` says whether the header with the schedule key stands for `--schedule-key`.
    pub(super) fn choose(
        args: &ProduceArgs,
        has_key_option: bool,
        settings: &HashMap<String, String>,
        partitions: usize,
    ) -> anyhow::Result<Self> {
        let setting = |name: &str| settings.get(name).map_or("", |value| value.trim());
        let mode = PartitionerSetting::of(setting(PARTITIONER_SETTING));
        let learned = Partitioners::listed(setting(LEARNED_SETTING));
        let cancel = last_header(args, CANCEL);
        let cancels_by_key = cancel.is_some_and(|what| what.eq_ignore_ascii_case(b"key"));
        let is_named = has_key_option
            || cancels_by_key
            || last_header(args, REPEAT).is_some()
            || setting(KEY_SETTING).eq_ignore_ascii_case("true");
        let schedule_key = last_header(args, SCHEDULE_KEY);
        let learns = mode == PartitionerSetting::Auto && (is_named || schedule_key.is_some());
        let usual = if is_named || learns {
            Partitioner::Java
        } else {
            Partitioner::Librdkafka
        };
        // A record without any key is placed by its message id, in the same way whatever the topic learns.
        let has_key = args.key.is_some() || schedule_key.is_some();
        let of_topic = mode.of_own_writer(if has_key { learned } else { Partitioners::ALL }, usual);
        let key = args.key.clone().or_else(|| {
            let key = schedule_key.filter(|_| is_named || args.partitioner.is_some())?;
            Some(OsString::from_vec(key.to_vec()))
        });
        let is_by_key = partitions > 1 && args.partition.is_none();
        if is_by_key && cancel.is_some() && !cancels_by_key {
            // A topic with `any` would not refuse the cancel in the wrong partition, where the id names another record.
            let is_safe = args.partitioner.is_some() || mode != PartitionerSetting::Any;
            ensure!(
                key.is_some() && is_safe,
                "each partition of {} has its own schedule ids; name that of the record with --partition",
                args.topic
            );
        }
        Ok(Self {
            key,
            partitioner: args.partitioner.unwrap_or(of_topic),
            teaches: learns
                && is_by_key
                && args.partitioner.is_none()
                && learned != of_topic.into(),
        })
    }

    /// Returns a warning for records that were acked, if the topic can refuse other producers because of them.
    pub(super) fn warning(&self) -> Option<String> {
        self.teaches.then(|| {
            format!(
                "the topic learns the partitioner {} from this key, and then refuses others; if your producers have another one, set {PARTITIONER_SETTING}",
                self.partitioner.name()
            )
        })
    }
}
