//! DescribeLogDirs (key 35): versions 1 to 5. The node has one log directory. Sizes include hidden frames.
//!
//! From v4 on the response has the size of the file system, from v5 on whether the directory is cordoned, which it never is.

use std::collections::{BTreeMap, HashSet};

use data_plane::{Broker, auth::Caller};
use kafka_compat::protocol::{
    messages::{
        DescribeLogDirsRequest, DescribeLogDirsResponse, TopicName,
        describe_log_dirs_response::{
            DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
        },
    },
    protocol::StrBytes,
};
use security::acl::{Operation, Resource};
use storage::log::Log;

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: &DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    if let Err(code) = caller.check(Operation::Describe, Resource::CLUSTER) {
        return DescribeLogDirsResponse::default().with_error_code(code.code());
    }
    let asked: Option<HashSet<(&str, i32)>> = request.topics.as_ref().map(|topics| {
        let partitions = topics.iter().flat_map(|t| {
            let name = t.topic.0.as_str();
            t.partitions.iter().map(move |index| (name, *index))
        });
        partitions.collect()
    });
    let wanted = |topic: &str, index: i32| {
        let asked = asked.as_ref();
        asked.is_none_or(|asked| asked.contains(&(topic, index)))
    };
    let mut sizes: BTreeMap<String, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
    let mut add = |topic: &str, index: i32, log: &Log| {
        if wanted(topic, index) {
            let size = i64::try_from(log.size_bytes()).unwrap_or(i64::MAX);
            sizes.entry(topic.to_owned()).or_default().push(
                DescribeLogDirsPartition::default()
                    .with_partition_index(index)
                    .with_partition_size(size),
            );
        }
    };
    for partition in broker.registry.online() {
        add(&partition.topic, partition.key.index, partition.log());
    }
    for replica in broker.registry.following() {
        add(&replica.topic, replica.key.index, &replica.log);
    }
    let topics = sizes.into_iter().map(|(name, mut partitions)| {
        partitions.sort_by_key(|p| p.partition_index);
        DescribeLogDirsTopic::default()
            .with_name(TopicName(StrBytes::from_string(name)))
            .with_partitions(partitions)
    });
    let (total, usable) = broker.registry.disk_bytes().unwrap_or((-1, -1));
    let result = DescribeLogDirsResult::default()
        .with_log_dir(StrBytes::from_string(broker.log_dir.clone()))
        .with_topics(topics.collect())
        .with_total_bytes(total)
        .with_usable_bytes(usable);
    DescribeLogDirsResponse::default().with_results(vec![result])
}

impl super::ErrorCodes for DescribeLogDirsResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        self.results.iter().map(|r| r.error_code)
    }
}
