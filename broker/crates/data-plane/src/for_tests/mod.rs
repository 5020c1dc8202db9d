//! A node that is started with `--for-tests`: its [`folder`] is temporary, and tests move its clock.

pub mod folder;

use std::{io, path::Path, sync::Arc, time::Duration};

use rustix::process::{Pid, getppid};
use scheduler::ShiftedClock;
use settings::LiveConfig;

use self::folder::TestFolder;

/// How often the node checks whether its parent has ended. The kernel's signal for that also comes when only a thread of the parent ends.
const PARENT_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The state that `--for-tests` adds to a node: its movable clock, its locked data folder, and its parent process.
#[derive(Debug)]
pub struct ForTests {
    /// The clock that tests move.
    pub clock: Arc<ShiftedClock>,
    folder: TestFolder,
    parent: Option<Pid>,
    /// The clock makes one step at a time.
    pub stepping: tokio::sync::Mutex<()>,
}

impl ForTests {
    /// Prepares the process and the data folder. Returns `None` for an ordinary node, and fails if the folder is of the other kind.
    pub fn prepare(live: &LiveConfig) -> anyhow::Result<Option<Arc<Self>>> {
        let (parent, config) = (getppid(), live.get());
        let Some(temporary) = &live.sources().test_folder else {
            return folder::check_ordinary(&config.data_dir).map(|()| None);
        };
        storage::disk::syncs::skip_all();
        let (folder, ahead_ms) = TestFolder::open(&config.data_dir, *temporary == config.data_dir)?;
        let clock = Arc::new(ShiftedClock::default());
        clock.shift_to(ahead_ms);
        Ok(Some(Arc::new(Self {
            clock,
            folder,
            parent,
            stepping: tokio::sync::Mutex::default(),
        })))
    }

    /// Returns the data folder.
    pub fn path(&self) -> &Path {
        self.folder.path()
    }

    /// Moves the clock to `ahead_ms` after the machine's, and stores that for the next start.
    pub fn shift_clock_to(&self, ahead_ms: i64) -> io::Result<()> {
        self.folder.store_clock(ahead_ms)?;
        self.clock.shift_to(ahead_ms);
        Ok(())
    }

    /// Waits until the process that has started the node ends.
    pub async fn parent_ended(&self) {
        while getppid() == self.parent {
            tokio::time::sleep(PARENT_CHECK_INTERVAL).await;
        }
    }

    /// Removes the data folder if it is temporary. The node must have stopped.
    pub fn clean_up(&self) -> anyhow::Result<()> {
        self.folder.remove_if_temporary()
    }
}
