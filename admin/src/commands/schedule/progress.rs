//! Shows the progress of a long command in one line of a terminal.

use std::{
    io::{IsTerminal, Write, stderr},
    time::Duration,
};

use proto::admin::v1 as pb;
use tokio::time::Instant;

use super::client::Client;

/// The exit status of a shell for a command that SIGINT has ended.
pub(super) const INTERRUPTED: u8 = 130;
/// The time until the line appears, so that short commands show none.
const SHOWN_AFTER: Duration = Duration::from_secs(1);

/// A line on standard error, which is erased when this value is dropped.
pub(super) struct Progress {
    began: Instant,
    is_shown: bool,
}

impl Progress {
    pub(super) fn begin() -> Self {
        Self {
            began: Instant::now(),
            is_shown: false,
        }
    }

    pub(super) fn show(&mut self, text: &str) {
        let elapsed = self.began.elapsed();
        if elapsed >= SHOWN_AFTER && stderr().is_terminal() {
            self.is_shown = true;
            let _ = write!(stderr(), "\r\x1b[K{} s: {text}", elapsed.as_secs());
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_shown {
            let _ = write!(stderr(), "\r\x1b[K");
        }
    }
}

/// Waits for `work`, and meanwhile shows the number of held records in the partitions of a filter. The work does not depend on that, so errors are ignored.
pub(super) async fn with_held_count<T>(
    (mut client, filter): (Client, pb::ScheduleFilter),
    work: impl Future<Output = T>,
) -> T {
    let request = pb::WatchScheduleRequest {
        topic: filter.topic,
        partitions: filter.partitions,
        ..Default::default()
    };
    let mut progress = Progress::begin();
    let show = async {
        loop {
            // Short work opens no stream, and a stream that has failed is not opened again at once.
            tokio::time::sleep(SHOWN_AFTER).await;
            progress.show("waiting for the node");
            if let Ok(mut counts) = client.watch_schedule(request.clone()).await {
                while let Ok(Some(count)) = counts.get_mut().message().await {
                    progress.show(&format!(
                        "{} records are held; Ctrl-C stops, and undoes nothing",
                        count.pending
                    ));
                }
            }
        }
    };
    tokio::select! {
        result = work => result,
        never = show => never,
    }
}
