//! The data folder of a node for tests. Its file `for-tests` keeps it apart from real data, and has the milliseconds by which the clock is ahead.

use std::{
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::{DirBuilderExt, FileExt},
    path::{Path, PathBuf},
};

use anyhow::{Context, bail, ensure};

const MARK: &str = "for-tests";
/// The start of the name of each temporary folder.
const PREFIX: &str = "chronosdb-temporary-";

/// Returns a new path for a temporary folder.
pub fn temporary_path() -> PathBuf {
    std::env::temp_dir().join(format!("{PREFIX}{}", uuid::Uuid::new_v4().simple()))
}

fn has_temporary_name(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str());
    let id = name.and_then(|name| name.strip_prefix(PREFIX));
    id.is_some_and(|id| uuid::Uuid::try_parse(id).is_ok())
}

/// Fails if a node for tests has used the folder.
pub fn check_ordinary(path: &Path) -> anyhow::Result<()> {
    ensure!(
        !path.join(MARK).is_file(),
        "log.dirs: {} has the data of tests, whose clock may have been moved; add --for-tests, or name another folder",
        path.display()
    );
    Ok(())
}

/// A data folder that is marked and locked.
#[derive(Debug)]
pub(super) struct TestFolder {
    path: PathBuf,
    is_temporary: bool,
    mark: File,
    _lock: File,
}

impl TestFolder {
    /// Opens a folder that is new, empty or marked. Returns it, and by how many milliseconds the clock is ahead.
    pub(super) fn open(path: &Path, is_temporary: bool) -> anyhow::Result<(Self, i64)> {
        let (shown, mark) = (path.display(), path.join(MARK));
        let unusable = || format!("cannot use {shown} for the data");
        if is_temporary {
            remove_abandoned();
        } else if has_temporary_name(path) {
            bail!("log.dirs: other nodes remove {shown} because of its name; rename it");
        }
        let mut builder = DirBuilder::new();
        let created = builder.recursive(true).mode(0o700).create(path);
        let lock = created
            .and_then(|()| File::open(path))
            .with_context(unusable)?;
        ensure!(
            lock.try_lock().is_ok(),
            "data folder {shown} is in use by another process"
        );
        if !mark.is_file() {
            let mut entries = fs::read_dir(path).with_context(unusable)?.flatten();
            if entries.any(|entry| entry.file_name() != "lost+found") {
                bail!(
                    "log.dirs: {shown} is not empty, and may have real data; with --for-tests, name an empty folder or none"
                );
            }
            File::create(&mark).with_context(unusable)?;
        }
        let text = fs::read_to_string(&mark).with_context(unusable)?;
        let why = || format!("{} is damaged; delete the folder", mark.display());
        // The mark is empty until the first step.
        let ahead_ms = format!("0{}", text.trim()).parse().with_context(why)?;
        let folder = Self {
            path: std::path::absolute(path)?,
            is_temporary,
            mark: (File::options().write(true).open(&mark)).with_context(unusable)?,
            _lock: lock,
        };
        Ok((folder, ahead_ms))
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Stores by how many milliseconds the clock is ahead, for the next start.
    pub(super) fn store_clock(&self, ahead_ms: i64) -> io::Result<()> {
        self.mark
            .write_all_at(format!("{ahead_ms:20}").as_bytes(), 0)
    }

    pub(super) fn remove_if_temporary(&self) -> anyhow::Result<()> {
        if self.is_temporary {
            let removed = fs::remove_dir_all(&self.path);
            removed.with_context(|| format!("cannot remove {}", self.path.display()))?;
        }
        Ok(())
    }
}

/// Removes the temporary folders of nodes that were killed. A node locks its folder before it marks it.
fn remove_abandoned() {
    let entries = std::env::temp_dir().read_dir().into_iter().flatten();
    for entry in entries.flatten() {
        let path = entry.path();
        if has_temporary_name(&path)
            && path.join(MARK).is_file()
            && let Ok(folder) = File::open(&path)
            && folder.try_lock().is_ok()
        {
            // It may belong to another user.
            let _ = fs::remove_dir_all(&path);
        }
    }
}
