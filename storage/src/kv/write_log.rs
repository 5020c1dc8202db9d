//! Repairs RocksDB's write-ahead log after a power loss.
//!
//! A power loss may tear the last record. That record was never acked, so it is cut off. RocksDB distinguishes a torn record from a damaged
//! one by the file's length alone: it refuses a record that ends in zeros, and skips good records behind some kinds of damage.
//!
//! A store with lazy writes ([`super::Kv::write_lazily`]) may have lost any of its unsynced pages. They read as zeros, and whole records
//! may follow them. Such a log is cut at the first lost page.
//!
//! ```text
//! block of 32 KiB: fragments, none across its end; the rest of less than 7 bytes is zeros
//! fragment: masked CRC32C of type and payload u32 | payload length u16 | type u8 | payload   (little-endian)
//! type: 1 a whole record, 2 its first fragment, 3 one in the middle, 4 the last one; others are RocksDB's own
//! ```

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use super::KvError;

const BLOCK_LEN: usize = 32 << 10;
const HEADER_LEN: usize = 7;
const CRC_MASK: u32 = 0xa282_ead8;
const FIRST: u8 = 2;
const MIDDLE: u8 = 3;
const LAST: u8 = 4;
/// A device writes a sector completely or not at all.
const SECTOR_LEN: usize = 512;

/// When the records of a store become durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Durability {
    /// Each record is synced before the next one is written.
    EachWrite,
    /// Several records may be unsynced at once.
    Lazy,
}

/// The state of a log's end.
#[derive(Debug, PartialEq, Eq)]
enum End {
    Whole,
    /// No record begins behind this position.
    Torn(usize),
    /// The record at `at` is damaged, and another one begins at `next`.
    Damaged {
        at: usize,
        next: usize,
    },
}

/// Cuts torn records off the logs of the store in `folder`.
///
/// # Errors
/// [`KvError::DamagedLog`]: a record is damaged, and others follow it. That log was not changed.
pub(super) fn cut_torn_end(folder: &Path, durability: Durability) -> Result<(), KvError> {
    let logs = logs(folder).map_err(|source| KvError::Io {
        path: folder.to_path_buf(),
        source,
    })?;
    let first = match durability {
        // RocksDB begins a new log after all records of the old one were synced.
        Durability::EachWrite => logs.len().saturating_sub(1),
        Durability::Lazy => 0,
    };
    logs.into_iter()
        .skip(first)
        .try_for_each(|log| cut_log(log, durability))
}

fn cut_log(log: PathBuf, durability: Durability) -> Result<(), KvError> {
    let failed = |source| KvError::Io {
        path: log.clone(),
        source,
    };
    let bytes = fs::read(&log).map_err(failed)?;
    let at = match end_of(&bytes) {
        End::Whole => return Ok(()),
        End::Torn(at) => at,
        End::Damaged { at, next }
            if durability == Durability::Lazy && has_lost_sector(&bytes, at, next) =>
        {
            at
        }
        End::Damaged { at, .. } => return Err(KvError::DamagedLog { log, at }),
    };
    let file = File::options().write(true).open(&log).map_err(failed)?;
    file.set_len(at as u64).map_err(failed)?;
    file.sync_all().map_err(failed)?;
    tracing::warn!(
        log = %log.display(), at, bytes = bytes.len() - at,
        "the last writes are torn or damaged; they are cut off"
    );
    Ok(())
}

/// Returns the logs that are not empty, oldest first.
fn logs(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut logs = Vec::new();
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name();
        let number = name.to_str().and_then(|name| name.strip_suffix(".log"));
        let Some(number) = number.and_then(|number| number.parse::<u64>().ok()) else {
            continue;
        };
        if entry.metadata()?.len() > 0 {
            logs.push((number, entry.path()));
        }
    }
    logs.sort_unstable();
    Ok(logs.into_iter().map(|(_, path)| path).collect())
}

fn end_of(log: &[u8]) -> End {
    let mut at = 0;
    // Positions of the record whose fragments are being read, and of the first damaged record.
    let (mut begun, mut damaged) = (None, None);
    while at < log.len() {
        let block_end = log.len().min((at / BLOCK_LEN + 1) * BLOCK_LEN);
        let rest = log.get(at..block_end).unwrap_or_default();
        if rest.len() < HEADER_LEN && block_end.is_multiple_of(BLOCK_LEN) {
            at = block_end;
            continue;
        }
        let Some((kind, len)) = fragment(rest) else {
            damaged = damaged.or(begun.take()).or(Some(at));
            // The damage may be in the length: the next good fragment may begin anywhere.
            at += 1;
            continue;
        };
        match (kind, damaged) {
            // Behind damage, these fragments belong to the damaged record.
            (MIDDLE, _) => {}
            (LAST, _) => begun = None,
            (_, Some(damaged)) => {
                return End::Damaged {
                    at: damaged,
                    next: at,
                };
            }
            (FIRST, None) => begun = Some(at),
            (_, None) => begun = None,
        }
        at += len;
    }
    damaged.or(begun).map_or(End::Whole, End::Torn)
}

/// Returns whether a whole sector of `log[from..to]` is zeros: it never reached the disk.
fn has_lost_sector(log: &[u8], from: usize, to: usize) -> bool {
    let sectors = log.get(from.next_multiple_of(SECTOR_LEN)..to);
    let (sectors, _) = sectors.unwrap_or_default().as_chunks::<SECTOR_LEN>();
    sectors.contains(&[0; SECTOR_LEN])
}

/// Returns the type of the fragment at the beginning of `rest`, and its length with the header; `None` where its checksum does not fit.
fn fragment(rest: &[u8]) -> Option<(u8, usize)> {
    let &[c0, c1, c2, c3, l0, l1, kind, ..] = rest else {
        return None;
    };
    let len = HEADER_LEN + usize::from(u16::from_le_bytes([l0, l1]));
    let crc = crc32c::crc32c(rest.get(HEADER_LEN - 1..len)?);
    let masked = crc.rotate_right(15).wrapping_add(CRC_MASK);
    (masked == u32::from_le_bytes([c0, c1, c2, c3])).then_some((kind, len))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::{Kv, KvError, Writes};

    /// Makes a store with three records, the second one longer than a block. Returns its log, and where each record begins.
    fn store() -> (tempfile::TempDir, PathBuf, Vec<u8>, [usize; 3]) {
        let dir = tempfile::tempdir().unwrap();
        let kv = Kv::open(&dir.path().join("kv")).unwrap();
        let mut begins = [0; 3];
        let log = || logs(&dir.path().join("kv")).unwrap().pop();
        for (begin, (key, len)) in begins.iter_mut().zip([("a", 9), ("b", 70_000), ("c", 99)]) {
            *begin = log().map_or(0, |log| fs::read(log).unwrap().len());
            let mut writes = Writes::default();
            writes.put(key.as_bytes(), &vec![7; len]);
            kv.write(&writes).unwrap();
        }
        drop(kv);
        let log = log().unwrap();
        let bytes = fs::read(&log).unwrap();
        (dir, log, bytes, begins)
    }

    #[test]
    fn a_record_that_was_torn_in_a_power_loss_does_not_stop_the_start() {
        let (dir, log, bytes, _) = store();
        let mut torn = bytes.clone();
        torn[bytes.len() - 40..].fill(0);
        fs::write(&log, &torn).unwrap();
        let kv = Kv::open(&dir.path().join("kv")).unwrap();
        assert_eq!(kv.get(b"b").unwrap().unwrap().len(), 70_000);
        assert_eq!(kv.get(b"c").unwrap(), None);
    }

    #[test]
    fn a_last_record_is_torn_wherever_its_end_is_missing_or_zeros() {
        let (_dir, _log, bytes, [_, second, third]) = store();
        assert_eq!(end_of(&bytes), End::Whole);
        for (begin, end, step) in [(second, third, 997), (third, bytes.len(), 1)] {
            for at in (begin + 1..end).step_by(step) {
                assert_eq!(end_of(&bytes[..at]), End::Torn(begin), "cut at {at}");
                let mut zeros = bytes[..end].to_vec();
                zeros[at..].fill(0);
                assert_eq!(end_of(&zeros), End::Torn(begin), "zeros from {at}");
            }
        }
    }

    #[test]
    fn a_damaged_record_with_a_good_one_behind_it_stops_the_start() {
        let (dir, log, bytes, begins) = store();
        // The checksum, the length, the type, the payload; then a lost page of the long record.
        for at in [0, 4, 5, 6, 12, begins[1] + 5, begins[1] + 40_000] {
            let mut damaged = bytes.clone();
            damaged[at] ^= 0x41;
            fs::write(&log, &damaged).unwrap();
            let refused = Kv::open(&dir.path().join("kv")).unwrap_err();
            let begin = if at < begins[1] { 0 } else { begins[1] };
            assert!(
                matches!(&refused, KvError::DamagedLog { at, .. } if *at == begin),
                "{at}: {refused}"
            );
            assert_eq!(fs::read(&log).unwrap(), damaged, "nothing was changed");
        }
    }

    /// The damaged record was acked, since the next one was begun.
    #[test]
    fn a_damaged_record_before_a_torn_one_is_not_cut_off() {
        let (_dir, _log, mut bytes, [_, second, _]) = store();
        bytes[12] ^= 0x41;
        bytes.truncate(second + 50_000);
        let expected = End::Damaged {
            at: 0,
            next: second,
        };
        assert_eq!(end_of(&bytes), expected);
    }

    /// A power loss takes any of the pages that were not synced.
    #[test]
    fn a_store_with_lazy_writes_opens_without_the_records_behind_a_lost_page() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("kv");
        let kv = Kv::open_lazy(&path).unwrap();
        for i in 0..200u8 {
            let mut writes = Writes::default();
            writes.put(&[i], &[7; 100]);
            kv.write_lazily(writes).unwrap();
        }
        kv.sync().unwrap();
        drop(kv);
        let log = logs(&path).unwrap().pop().unwrap();
        let mut bytes = fs::read(&log).unwrap();
        let page = 8 << 10..12 << 10;
        assert!(bytes.len() > page.end + 1000);
        bytes[page].fill(0);
        fs::write(&log, &bytes).unwrap();
        assert!(matches!(Kv::open(&path), Err(KvError::DamagedLog { .. })));
        let kv = Kv::open_lazy(&path).unwrap();
        let found: Vec<u8> = (0..200)
            .filter(|i| kv.get(&[*i]).unwrap().is_some())
            .collect();
        let count = u8::try_from(found.len()).unwrap();
        assert!((40..100).contains(&count), "{count}");
        assert_eq!(found, (0..count).collect::<Vec<_>>());
    }

    #[test]
    fn a_flipped_bit_stops_the_start_of_a_store_with_lazy_writes() {
        let (dir, log, mut bytes, _) = store();
        bytes[12] ^= 0x41;
        fs::write(&log, &bytes).unwrap();
        let refused = Kv::open_lazy(&dir.path().join("kv"));
        assert!(matches!(refused, Err(KvError::DamagedLog { .. })));
    }
}
