//! The folders and files of the simulated disk: finds and copies them, and counts their changes and bytes.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
};

use super::{Content, Folder, Node, ROOT, State, Survivors, names, not_found, text};

impl State {
    /// Counts a change. Fails if the process has stopped.
    pub(super) fn change(&mut self) -> io::Result<()> {
        self.gone |= self.budget == Some(0);
        if self.gone {
            return Err(io::Error::other("the process is gone"));
        }
        self.budget = self.budget.map(|left| left.saturating_sub(1));
        self.is_full = self.full_after == Some(0);
        self.full_after = self.full_after.map(|left| left.saturating_sub(1));
        self.counters.changes += 1;
        Ok(())
    }

    /// Fails if the disk is full.
    pub(super) fn check_not_full(&self) -> io::Result<()> {
        if self.is_full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    pub(super) fn room(&self) -> usize {
        if self.is_full {
            return 0;
        }
        let limits = [self.capacity_bytes, self.quota_bytes];
        let limit = limits.into_iter().flatten().min();
        limit.map_or(usize::MAX, |limit| {
            usize::try_from(limit.saturating_sub(self.used_bytes())).unwrap_or(usize::MAX)
        })
    }

    pub(super) fn used_bytes(&self) -> u64 {
        let nodes = self.folders.iter().flat_map(|f| f.live.values());
        let files = nodes.filter_map(|node| match node {
            Node::File(file) => self.files.get(*file),
            Node::Folder(_) => None,
        });
        files.map(|f| f.taken() as u64).sum()
    }

    pub(super) fn find(&self, path: &Path) -> Option<Node> {
        names(path).try_fold(Node::Folder(ROOT), |at, name| match at {
            Node::Folder(folder) => self.folders.get(folder)?.live.get(name.to_str()?).copied(),
            Node::File(_) => None,
        })
    }

    /// Returns the folder of a path, and the last name of the path.
    pub(super) fn place(&self, path: &Path) -> io::Result<(usize, String)> {
        let name = path.file_name().ok_or(io::ErrorKind::InvalidInput)?;
        match path.parent().and_then(|parent| self.find(parent)) {
            Some(Node::Folder(folder)) => Ok((folder, text(name)?)),
            _ => not_found(),
        }
    }

    pub(super) fn folder_mut(&mut self, folder: usize) -> io::Result<&mut Folder> {
        self.folders.get_mut(folder).map_or_else(not_found, Ok)
    }

    pub(super) fn file_mut(&mut self, file: usize) -> io::Result<&mut Content> {
        self.files.get_mut(file).map_or_else(not_found, Ok)
    }

    pub(super) fn collect(
        &self,
        folder: usize,
        path: &Path,
        files: &mut BTreeMap<PathBuf, Vec<u8>>,
    ) {
        for (name, node) in self.folders.get(folder).into_iter().flat_map(|f| &f.live) {
            let path = path.join(name);
            match node {
                Node::Folder(folder) => self.collect(*folder, &path, files),
                Node::File(file) => {
                    let bytes = self.files.get(*file).map(|f| f.live.clone());
                    files.insert(path, bytes.unwrap_or_default());
                }
            }
        }
    }

    /// Copies the surviving part of a folder to a new disk, where all of it is durable. Returns the folder's index there.
    pub(super) fn copy_folder(
        &self,
        folder: usize,
        to: &mut State,
        survivors: &mut Survivors<'_>,
    ) -> usize {
        let place = to.folders.len();
        to.folders.push(Folder::default());
        let empty = Folder::default();
        let from = self.folders.get(folder).unwrap_or(&empty);
        let names: BTreeSet<_> = from.live.keys().chain(from.durable.keys()).collect();
        for name in names {
            let Some(node) = survivors.name(from.live.get(name), from.durable.get(name)) else {
                continue;
            };
            let copy = match node {
                Node::Folder(folder) => Node::Folder(self.copy_folder(folder, to, survivors)),
                Node::File(file) => {
                    let content = self.files.get(file).cloned().unwrap_or_default();
                    let bytes = survivors.bytes(&content);
                    to.files.push(Content {
                        allocated: content.allocated,
                        ..Content::synced(bytes)
                    });
                    Node::File(to.files.len() - 1)
                }
            };
            if let Some(folder) = to.folders.get_mut(place) {
                folder.live.insert(name.clone(), copy);
                folder.durable.insert(name.clone(), copy);
            }
        }
        place
    }
}
