//! Reads the log of a coordinator's partition.

use common::units::Offset;
use storage::{
    batch::BatchView,
    log::{Log, ReadUpTo},
};
use tokio_util::sync::CancellationToken;

/// Bytes that are read at once.
const LOAD_BYTES: usize = 1 << 20;

/// How much of a log was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Read {
    /// All batches.
    All,
    /// A part, because the node stops.
    Stopped,
}

/// Calls `each` with all visible batches of a log. It stops at the first error. Blocks on the disk.
pub(super) fn for_each_batch(
    log: &Log,
    stopped: &CancellationToken,
    each: &mut dyn FnMut(&BatchView) -> Result<(), String>,
) -> Result<Read, String> {
    let mut from = log.offsets().log_start;
    loop {
        // Groups can take many seconds to load, and the node's stop waits for this thread.
        if stopped.is_cancelled() {
            return Ok(Read::Stopped);
        }
        let read = log
            .read(from, LOAD_BYTES, ReadUpTo::Visible, true)
            .map_err(|e| e.to_string())?;
        if read.bytes == 0 {
            return Ok(Read::All);
        }
        for batch in read.batches().map_err(|e| e.to_string())? {
            let batch = batch.map_err(|e| e.to_string())?;
            let header = batch.header;
            each(&batch).map_err(|why| {
                format!("the batch at {} cannot be read: {why}", header.base_offset)
            })?;
            from = Offset(header.last_offset() + 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use common::units::{LeaderEpoch, TopicId};
    use storage::{
        disk::crash::CrashDisk,
        log::{FlushPolicy, LogConfig, LogOptions, Syncer, SyncerOptions, Unit},
    };

    use super::{super::batch::encode, *};
    use crate::KeyValue;

    #[test]
    fn reading_ends_when_the_node_stops() {
        let (log, _) = Log::open(LogOptions {
            dir: "/t-0".into(),
            topic_id: TopicId::from_u128(1),
            partition: 0,
            config: LogConfig {
                flush_policy: FlushPolicy::Os,
                ..LogConfig::default()
            },
            disk: Arc::new(CrashDisk::new()),
            syncer: Syncer::start(SyncerOptions::default()).unwrap(),
            now_ms: 0,
        })
        .unwrap();
        let record = KeyValue {
            key: vec![0; LOAD_BYTES].into(),
            value: None,
        };
        for _ in 0..3 {
            let frames = vec![encode(std::slice::from_ref(&record), None, 0)];
            log.append(Unit { frames }, LeaderEpoch(0), 0).unwrap();
        }
        let stopped = CancellationToken::new();
        let mut batches = 0;
        let all = for_each_batch(&log, &stopped, &mut |_| {
            batches += 1;
            Ok(())
        });
        assert_eq!((all, batches), (Ok(Read::All), 3));
        batches = 0;
        let part = for_each_batch(&log, &stopped, &mut |_| {
            batches += 1;
            stopped.cancel();
            Ok(())
        });
        assert_eq!((part, batches), (Ok(Read::Stopped), 1));
    }
}
