//! Lists the segment files of a log, and verifies their headers when it is opened.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use common::units::Offset;

use super::{SEGMENT_HEADER_LEN, SegmentHeader, first_offset_of, is_half_made, open::Segment};
use crate::{
    disk::{Disk, DiskFile, OpenMode},
    log::{
        error::{OpenError, io_at},
        log::LogOptions,
    },
};

/// A segment file with a valid header.
pub(crate) struct SegmentFile {
    pub(crate) header: SegmentHeader,
    pub(crate) path: PathBuf,
    pub(crate) file: Arc<dyn DiskFile>,
    pub(crate) len: u64,
}

pub(crate) fn segment_file(segment: &Segment) -> SegmentFile {
    SegmentFile {
        header: SegmentHeader {
            first_offset: segment.first_offset,
            created_ms: segment.created_ms,
            topic_id: uuid::Uuid::nil(),
            partition: 0,
            rewritten: segment.rewritten,
        },
        path: segment.path.clone(),
        file: Arc::clone(&segment.file),
        len: SEGMENT_HEADER_LEN as u64,
    }
}

/// The segment files, and the path and first offset of a last one whose creation a crash interrupted. It has no batch.
pub(super) type Files = (Vec<SegmentFile>, Option<(PathBuf, Offset)>);

/// Returns the first offset and the path of each segment in a folder, in order.
pub(crate) fn list(disk: &dyn Disk, folder: &Path) -> io::Result<Vec<(Offset, PathBuf)>> {
    let names = disk.list(folder)?.into_iter();
    let segments = names.filter_map(|(name, _)| Some((first_offset_of(&name)?, folder.join(name))));
    Ok(segments.collect())
}

pub(crate) fn open_files(options: &LogOptions) -> Result<Files, OpenError> {
    let disk = &*options.disk;
    let folder = options.dir.join("segments");
    let segments = list(disk, &folder).map_err(io_at(&folder))?;
    let count = segments.len();
    let mut files = Vec::with_capacity(count);
    for (i, (first, path)) in segments.into_iter().enumerate() {
        let file = disk
            .open(&path, OpenMode::ReadWrite)
            .map_err(io_at(&path))?;
        let len = file.len().map_err(io_at(&path))?;
        let last = i + 1 == count;
        if last && is_half_made(&*file, len).map_err(io_at(&path))? {
            return Ok((files, Some((path, first))));
        }
        if len < SEGMENT_HEADER_LEN as u64 {
            return Err(OpenError::UnknownFormat {
                segment: path,
                why: "the header is cut off".into(),
            });
        }
        let mut bytes = [0; SEGMENT_HEADER_LEN];
        file.read_exact_at(&mut bytes, 0).map_err(io_at(&path))?;
        let header = SegmentHeader::parse(&bytes).map_err(|why| OpenError::UnknownFormat {
            segment: path.clone(),
            why,
        })?;
        if header.topic_id != options.topic_id || header.partition != options.partition {
            return Err(OpenError::WrongTopicId {
                segment: path,
                topic_id: header.topic_id,
                partition: header.partition,
            });
        }
        if header.first_offset != first {
            let why = format!("it says that it starts at offset {}", header.first_offset);
            return Err(OpenError::UnknownFormat { segment: path, why });
        }
        files.push(SegmentFile {
            header,
            path,
            file,
            len,
        });
    }
    Ok((files, None))
}
