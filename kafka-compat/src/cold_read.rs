//! Reads of segment files that may have to wait for the disk.
//!
//! Responses are sent on tokio's threads, and one of these threads polls all sockets. If it waited for the disk, all
//! clients would wait.

use common::blocking;
use storage::disk::DiskFile;

/// For longer ranges, both ends are looked up in the page cache. The kernel has mostly read ahead what lies between
/// them.
const ONE_END_BYTES: usize = 16 * 1024;

/// Runs `read`, which reads `len` bytes at `position`. If they are not in the page cache, tokio first moves the other
/// tasks of this thread to another thread.
pub(crate) fn read<T>(
    file: &dyn DiskFile,
    position: u64,
    len: usize,
    read: impl FnOnce() -> T,
) -> T {
    let last = position + (len as u64).saturating_sub(1);
    let is_cached = file.is_cached(last) && (len <= ONE_END_BYTES || file.is_cached(position));
    if is_cached {
        read()
    } else {
        blocking::run_in_place(read)
    }
}

#[cfg(test)]
mod tests {
    use std::{
        fs::File,
        io::{self, IoSlice},
        sync::{
            Arc, Mutex,
            mpsc::{Receiver, SyncSender, sync_channel},
        },
        time::Duration,
    };

    use storage::log::FileSlice;
    use tokio::runtime::Builder;

    use super::*;

    /// A file whose reads wait for a signal of the test.
    #[derive(Debug)]
    struct SlowFile {
        begun: SyncSender<()>,
        go_on: Mutex<Receiver<()>>,
    }

    impl DiskFile for SlowFile {
        fn read_exact_at(&self, buf: &mut [u8], _position: u64) -> io::Result<()> {
            self.begun.send(()).map_err(io::Error::other)?;
            let go_on = self.go_on.lock().unwrap();
            go_on
                .recv_timeout(Duration::from_secs(30))
                .map_err(io::Error::other)?;
            buf.fill(7);
            Ok(())
        }
        fn is_cached(&self, _position: u64) -> bool {
            false
        }
        fn write_all_at(&self, _slices: &mut [IoSlice<'_>], _position: u64) -> io::Result<()> {
            Ok(())
        }
        fn sync_data(&self) -> io::Result<()> {
            Ok(())
        }
        fn set_len(&self, _len: u64) -> io::Result<()> {
            Ok(())
        }
        fn len(&self) -> io::Result<u64> {
            Ok(1 << 20)
        }
        fn as_std(&self) -> Option<&File> {
            None
        }
    }

    /// The runtime has one worker thread, and the read ends only if another task runs at the same time.
    #[test]
    fn other_tasks_go_on_while_a_response_waits_for_the_disk() {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let (begun, begins) = sync_channel(9);
        let (goes_on, go_on) = sync_channel(9);
        let file: Arc<dyn DiskFile> = Arc::new(SlowFile {
            begun,
            go_on: Mutex::new(go_on),
        });
        for len in [100, 100_000] {
            let slice = FileSlice {
                file: Arc::clone(&file),
                position: 0,
                len,
            };
            let sends = runtime.spawn(crate::response_writer::tests::sent(slice));
            begins.recv_timeout(Duration::from_secs(30)).unwrap();
            let goes_on = goes_on.clone();
            runtime.spawn(async move { goes_on.send(()) });
            let sent = runtime.block_on(sends).unwrap().unwrap();
            assert_eq!(sent, vec![7; len]);
        }
    }
}
