//! Stores the topic that a partition's folder belongs to. If a topic is deleted and created again, the new one has the same name, but must
//! not use the old folders.

use std::{
    io,
    path::{Path, PathBuf},
};

use common::units::{PartitionKey, TopicId};
use metadata::{Image, Topic};
use serde::{Deserialize, Serialize};
use storage::{
    checkpoint,
    disk::{Disk, OpenMode},
    log::{SEGMENT_HEADER_LEN, SegmentHeader},
};

/// `meta/partition.json` in the folder.
#[derive(Debug, Serialize, Deserialize)]
struct FolderOwner {
    version: u32,
    topic: String,
    topic_id: TopicId,
    partition: i32,
}

/// Writes the owner into a partition's folder, unless the folder has one.
pub(super) fn claim(disk: &dyn Disk, dir: &Path, topic: &Topic, index: i32) -> io::Result<()> {
    let path = owner_path(dir);
    if disk.exists(&path) {
        return Ok(());
    }
    let owner = FolderOwner {
        version: 1,
        topic: topic.name.clone(),
        topic_id: topic.id,
        partition: index,
    };
    let json = serde_json::to_vec_pretty(&owner).map_err(io::Error::other)?;
    checkpoint::replace(disk, &path, &json)
}

/// Returns the partition that a folder belongs to; `None` if the folder does not say it. Callers delete folders, so the header of a segment
/// counts first: it has a checksum.
pub(super) fn owner(disk: &dyn Disk, dir: &Path) -> Option<PartitionKey> {
    if let FirstSegment::Of(key) = first_segment(disk, dir).ok()? {
        return Some(key);
    }
    let json = std::fs::read(owner_path(dir)).ok()?;
    let owner: FolderOwner = serde_json::from_slice(&json).ok()?;
    Some(PartitionKey {
        topic: owner.topic_id,
        index: owner.partition,
    })
}

/// Returns whether a partition's folder belongs to this topic. It does not if it belongs to another topic with the same name, or if it has
/// data but no owner can be found.
pub(super) fn belongs_to(disk: &dyn Disk, dir: &Path, topic: TopicId) -> io::Result<bool> {
    let path = owner_path(dir);
    if disk.exists(&path)
        && let Ok(owner) = serde_json::from_slice::<FolderOwner>(&std::fs::read(&path)?)
    {
        return Ok(owner.topic_id == topic);
    }
    // The file is damaged, or the node has stopped between creating the folder and writing its owner.
    Ok(match first_segment(disk, dir)? {
        FirstSegment::Missing => true,
        FirstSegment::Damaged => false,
        FirstSegment::Of(key) => key.topic == topic,
    })
}

/// The header of a folder's first segment.
enum FirstSegment {
    /// The folder has no records.
    Missing,
    Damaged,
    Of(PartitionKey),
}

fn first_segment(disk: &dyn Disk, dir: &Path) -> io::Result<FirstSegment> {
    let segments = dir.join("segments");
    let names = if disk.exists(&segments) {
        disk.list(&segments)?
    } else {
        Vec::new()
    };
    let Some((first, _)) = names.first() else {
        return Ok(FirstSegment::Missing);
    };
    let file = disk.open(&segments.join(first), OpenMode::Read)?;
    if file.len()? < SEGMENT_HEADER_LEN as u64 {
        return Ok(if names.len() == 1 {
            FirstSegment::Missing
        } else {
            FirstSegment::Damaged
        });
    }
    let mut header = [0; SEGMENT_HEADER_LEN];
    file.read_exact_at(&mut header, 0)?;
    Ok(
        SegmentHeader::parse(&header).map_or(FirstSegment::Damaged, |header| {
            FirstSegment::Of(PartitionKey {
                topic: header.topic_id,
                index: header.partition,
            })
        }),
    )
}

/// Returns whether a partition's folder belongs to a topic, or to a deleted topic whose folders are being removed.
pub(super) fn has_owner(image: &Image, folder: &str) -> bool {
    let Some((topic, index)) = folder.rsplit_once('-') else {
        return false;
    };
    let deleted = image.deleting.values().filter(|t| t.name == topic);
    let mut owners = image.topics.get(topic).into_iter().chain(deleted);
    let index = index.parse::<usize>();
    index.is_ok_and(|index| owners.any(|owner| index < owner.partitions.len()))
}

fn owner_path(dir: &Path) -> PathBuf {
    dir.join("meta").join("partition.json")
}

#[cfg(test)]
mod tests {
    use common::units::NodeId;

    use std::{collections::BTreeMap, sync::Arc};

    use metadata::PartitionState;
    use serde_json::json;
    use storage::stored_form::assert_stored_form;

    use super::*;

    #[test]
    fn a_folder_of_a_deleted_topic_has_an_owner_until_it_is_removed() {
        let partition = PartitionState {
            leader: Some(NodeId(1)),
            leader_epoch: 0,
            replicas: vec![NodeId(1)],
            isr: vec![NodeId(1)],
            ..PartitionState::default()
        };
        let topic = |name: &str, partitions: usize| {
            Arc::new(Topic {
                forgot_ended: None,
                grown_ms: None,
                key_placement: metadata::KeyPlacement::default(),
                header_version: metadata::HeaderVersion::FIRST,
                name: name.into(),
                id: TopicId::from_u128(partitions as u128),
                partitions: vec![partition.clone(); partitions],
                configs: BTreeMap::new(),
                internal: false,
            })
        };
        let (there, deleted) = (topic("a-b", 1), topic("c", 2));
        let mut image = Image::default();
        image.topics.insert(there.name.clone(), there);
        image.deleting.insert(deleted.id, deleted);
        for (folder, expected) in [
            ("a-b-0", true),
            ("a-b-1", false),
            ("c-1", true),
            ("d-0", false),
        ] {
            assert_eq!(has_owner(&image, folder), expected, "{folder}");
        }
    }

    #[test]
    fn stored_names_do_not_change() {
        assert_stored_form::<FolderOwner>(
            &json!({"version": 1, "topic": "t", "topic_id": "00000000-0000-0000-0000-000000000001", "partition": 3}),
        );
    }
}
