//! A node that is started with `--for-tests`: its [`folder`] is temporary, and tests move its [`clock`].

pub(crate) mod clock;
pub mod folder;

use std::{path::Path, sync::Arc, time::Duration};

use rustix::process::{Pid, getppid};
use scheduler::ShiftedClock;
use settings::LiveConfig;

use self::folder::TestFolder;

/// How often the node checks whether its parent has ended. The kernel's signal for that also comes when only a thread of the parent ends.
const PARENT_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The state that `--for-tests` adds to a node: its movable clock, its locked data folder, and its parent process.
#[derive(Debug)]
pub struct ForTests {
    pub(crate) clock: Arc<ShiftedClock>,
    folder: TestFolder,
    parent: Option<Pid>,
    /// The clock makes one step at a time.
    stepping: tokio::sync::Mutex<()>,
}

impl ForTests {
    /// Prepares the process and the data folder. Returns `None` for an ordinary node, and fails if the folder is of the other kind.
    pub(crate) fn prepare(live: &LiveConfig) -> anyhow::Result<Option<Arc<Self>>> {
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
    pub(crate) fn path(&self) -> &Path {
        self.folder.path()
    }

    /// Waits until the process that has started the node ends.
    pub(crate) async fn parent_ended(&self) {
        while getppid() == self.parent {
            tokio::time::sleep(PARENT_CHECK_INTERVAL).await;
        }
    }

    /// Removes the data folder if it is temporary. The node must have stopped.
    pub(crate) fn clean_up(&self) -> anyhow::Result<()> {
        self.folder.remove_if_temporary()
    }
}
