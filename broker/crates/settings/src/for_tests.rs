//! The settings of a node that is started with `--for-tests`.

use std::path::Path;

use crate::{ConfigError, Layer, Loaded};

/// The values of the settings that no source gives.
const DEFAULTS: [(&str, &str); 11] = [
    ("listeners", "127.0.0.1:0"),
    ("http.listen", "127.0.0.1:0"),
    ("grpc.listen", "127.0.0.1:0"),
    ("flush.policy", "os"),
    // A step of a month must not delete the records that became due in its first week.
    ("log.retention.hours", "-1"),
    // A producer may send a batch again after a step.
    ("producer.id.expiration.ms", "2147483647"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("group.consumer.assignment.interval.ms", "0"),
    ("offsets.topic.num.partitions", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
];

/// Completes the settings. `folder` is the data folder, unless they name another one.
pub(super) fn complete(mut loaded: Loaded, folder: &Path) -> Result<Loaded, ConfigError> {
    if loaded.given("cluster.seeds").is_some() {
        let why = "a node of a cluster cannot run with --for-tests, because the nodes share their time; remove one of the two";
        return Err(loaded.invalid("cluster.seeds", why));
    }
    let path = folder.to_str().filter(|path| !path.contains(','));
    if path.is_none() && loaded.get("log.dirs").1 == Layer::Default {
        let why =
            "the path of a data folder must be UTF-8 without a comma; set TMPDIR to another folder";
        let (path, why) = (folder.to_path_buf(), why.to_owned());
        return Err(ConfigError::File { path, why });
    }
    let folder = path.unwrap_or_default();
    for (key, value) in DEFAULTS.into_iter().chain([("log.dirs", folder)]) {
        loaded.put_unless_given(key, value)?;
    }
    Ok(loaded)
}
