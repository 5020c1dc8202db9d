//! `index/manifest.json`: a list of the segments for operators. It is derived: a missing or old one is written again.

use serde::{Deserialize, Serialize};

/// The content of the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) version: u32,
    pub(crate) high_watermark: i64,
    pub(crate) segments: Vec<SegmentEntry>,
}

/// A segment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SegmentEntry {
    pub(crate) first_offset: i64,
    pub(crate) next_offset: i64,
    pub(crate) visible_end: i64,
    pub(crate) size_bytes: u64,
    pub(crate) min_timestamp: i64,
    pub(crate) max_timestamp: i64,
    pub(crate) hidden_and_fire_frames: usize,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::stored_form::assert_stored_form;

    #[test]
    fn stored_names_do_not_change() {
        assert_stored_form::<Manifest>(
            &json!({"version": 1, "high_watermark": 9, "segments": [{"first_offset": 0, "next_offset": 9, "visible_end": 8, "size_bytes": 700, "min_timestamp": 1, "max_timestamp": 2, "hidden_and_fire_frames": 3}]}),
        );
    }
}
