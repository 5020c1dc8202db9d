//! Prints the warnings of a worker on a thread of their own. If nobody reads the error output, locks must still be extended.

use std::{
    sync::{
        LazyLock,
        mpsc::{SyncSender, sync_channel},
    },
    thread,
    time::Duration,
};

use tokio::{sync::oneshot, time::timeout};

/// Further warnings are dropped while so many wait.
const WAITING_MAX: usize = 10_000;
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

enum Entry {
    Warning(String),
    Flush(oneshot::Sender<()>),
}

static QUEUE: LazyLock<SyncSender<Entry>> = LazyLock::new(|| {
    let (sender, entries) = sync_channel(WAITING_MAX);
    thread::spawn(move || {
        for entry in entries {
            match entry {
                Entry::Warning(text) => output::warn(&text),
                Entry::Flush(waiting) => drop(waiting),
            }
        }
    });
    sender
});

pub(super) fn warn(text: &str) {
    let _dropped = QUEUE.try_send(Entry::Warning(text.to_owned()));
}

/// Waits until the warnings are printed.
pub(super) async fn flush() {
    let (sender, printed) = oneshot::channel();
    if QUEUE.try_send(Entry::Flush(sender)).is_ok() {
        let _ended = timeout(FLUSH_TIMEOUT, printed).await;
    }
}
