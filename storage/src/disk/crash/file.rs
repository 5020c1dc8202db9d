//! An open file of the simulated disk.

use std::{
    fs::File,
    io::{self, IoSlice},
};

use super::{CrashDisk, Hook, content::SECTOR_BYTES, fails_now, index};
use crate::disk::{DiskFile, DiskSpace};

#[derive(Debug)]
pub(super) struct CrashFile {
    pub(super) disk: CrashDisk,
    pub(super) file: usize,
    pub(super) writable: bool,
}

impl DiskFile for CrashFile {
    fn read_exact_at(&self, buf: &mut [u8], position: u64) -> io::Result<()> {
        let mut state = self.disk.0.lock();
        state.counters.reads += 1;
        state.counters.bytes_read += buf.len() as u64;
        if fails_now(&mut state.read_to_fail) {
            return Err(io::ErrorKind::TimedOut.into());
        }
        let from = index(position)?;
        let live = &state.file_mut(self.file)?.live;
        match live.get(from..from.saturating_add(buf.len())) {
            Some(bytes) => buf.copy_from_slice(bytes),
            None => return Err(io::ErrorKind::UnexpectedEof.into()),
        }
        Ok(())
    }

    fn write_all_at(&self, slices: &mut [IoSlice<'_>], position: u64) -> io::Result<()> {
        self.check_writable()?;
        let mut bytes = Vec::new();
        for slice in &*slices {
            bytes.extend_from_slice(slice);
        }
        let from = index(position)?;
        let mut state = self.disk.0.lock();
        let was_gone = state.gone;
        if let Err(gone) = state.change() {
            let content = state.file_mut(self.file)?;
            let end = from + bytes.len();
            let is_in_a_sector = end <= content.live.len()
                && from / SECTOR_BYTES == end.saturating_sub(1) / SECTOR_BYTES;
            if !was_gone && !is_in_a_sector {
                let (half, _) = bytes.split_at(bytes.len() / 2);
                content.write(half, from);
            }
            return Err(gone);
        }
        let room = state.room();
        let content = state.file_mut(self.file)?;
        let growth = (from + bytes.len()).saturating_sub(content.taken());
        let missing = growth.saturating_sub(room);
        let (fits, _) = bytes.split_at(bytes.len().saturating_sub(missing));
        content.write(fits, from);
        if missing > 0 {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        let hook = self.disk.0.lock().before_sync.clone();
        if let Some(Hook(wait)) = hook {
            wait();
        }
        let mut state = self.disk.0.lock();
        state.change()?;
        state.counters.syncs += 1;
        if fails_now(&mut state.sync_to_fail) {
            // Like Linux, marks the pages as written although they were not, so that a later sync does not write them.
            state.file_mut(self.file)?.dirty = None;
            return Err(io::Error::other("EIO"));
        }
        state.file_mut(self.file)?.sync();
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.check_writable()?;
        let len = index(len)?;
        let mut state = self.disk.0.lock();
        state.change()?;
        let room = state.room();
        let content = state.file_mut(self.file)?;
        if len.saturating_sub(content.taken()) > room {
            return Err(io::ErrorKind::StorageFull.into());
        }
        content.set_len(len);
        Ok(())
    }

    /// If the free space is too small, allocates all of it and fails, like ext4.
    fn allocate(&self, position: u64, len: u64) -> io::Result<()> {
        self.check_writable()?;
        let end = index(position + len)?;
        let mut state = self.disk.0.lock();
        state.change()?;
        let room = state.room();
        let content = state.file_mut(self.file)?;
        let missing = end.saturating_sub(content.taken());
        content.allocated = content.taken() + missing.min(room);
        if missing > room {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    fn disk_space(&self) -> Option<DiskSpace> {
        let state = self.disk.0.lock();
        let total = state.capacity_bytes?;
        let free = total.saturating_sub(state.used_bytes());
        Some(DiskSpace { total, free })
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.disk.0.lock().file_mut(self.file)?.live.len() as u64)
    }

    fn as_std(&self) -> Option<&File> {
        None
    }
}

impl CrashFile {
    fn check_writable(&self) -> io::Result<()> {
        if self.writable {
            Ok(())
        } else {
            Err(io::ErrorKind::PermissionDenied.into())
        }
    }
}
