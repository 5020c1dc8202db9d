//! The objects of a backup. Names of fields must not change, because later releases restore them.
//!
//! ```text
//! <cluster id>/<generation>/points/<number>   a sealed Point: the changes since the point before
//! <cluster id>/<generation>/points/<number>.copy  the same bytes, because all later points need them
//! <cluster id>/<generation>/points/loss       says why the generation is not continued
//! <cluster id>/<generation>/packs/<random>    units of many partitions, then a JSON list of their Pieces
//! <cluster id>/restores/<number>              claims a range of offsets and epochs for a restore
//! ```

use std::{collections::BTreeSet, fmt};

use bytes::Bytes;
use common::units::{LeaderEpoch, Offset, PartitionKey, TimestampMs, TopicId};
use metadata::Image;
use serde::{Deserialize, Serialize};
use settings::SettingValues;
use storage::{
    log::{AppendMark, LogDescription, UnitId},
    sealed,
};
use uuid::Uuid;

pub(crate) const VERSION: u32 = 1;
/// The name of a point's copy has this end. Release 0.3.0 writes no copies.
pub(crate) const COPY: &str = ".copy";

/// Names a generation: a full copy, and the points that continue it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GenerationName {
    pub(crate) cluster: String,
    pub(crate) began: TimestampMs,
    /// 0, or the number that the cluster's last restore has drawn.
    pub(crate) life: u32,
}

impl GenerationName {
    pub(crate) fn parse(cluster: &str, folder: &str) -> Option<Self> {
        let (began, life) = folder.split_once('-')?;
        let name = Self {
            cluster: cluster.into(),
            began: TimestampMs(began.parse().ok()?),
            life: u32::from_str_radix(life, 16).ok()?,
        };
        (name.to_string() == format!("{cluster}/{folder}")).then_some(name)
    }

    pub(crate) fn points(&self) -> String {
        format!("{self}/points")
    }

    pub(crate) fn point(&self, number: usize) -> String {
        format!("{}/{number:08}", self.points())
    }

    pub(crate) fn loss_note(&self) -> String {
        format!("{}/loss", self.points())
    }

    pub(crate) fn packs(&self) -> String {
        format!("{self}/packs")
    }

    pub(crate) fn pack(&self, pack: &Pack) -> String {
        format!("{}/{}", self.packs(), pack.id)
    }
}

impl fmt::Display for GenerationName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}-{:08x}", self.cluster, self.began, self.life)
    }
}

/// The result of a round.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Point {
    pub(crate) version: u32,
    /// The name of the object.
    pub(crate) name: String,
    /// The time at which the last log was cut.
    pub(crate) time: TimestampMs,
    /// Why the point is partial.
    pub(crate) problem: Option<String>,
    /// `None` if the point before has the same.
    pub(crate) metadata: Option<StoredMetadata>,
    /// The chains that have changed.
    pub(crate) chains: Vec<(PartitionKey, Chain)>,
    pub(crate) packs: Vec<Pack>,
}

impl Point {
    /// Reads the object with this name. An error is a message for the operator.
    pub(crate) fn read(name: &str, bytes: &[u8]) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Versioned {
            version: u32,
        }

        let point = sealed::unseal::<Self>(bytes).filter(|point| point.version == VERSION);
        match point {
            Some(point) if point.name == name => Ok(point),
            Some(_) => Err(format!("{name} is a copy of another point")),
            None => Err(match sealed::unseal::<Versioned>(bytes) {
                Some(Versioned { version }) => {
                    format!("{name} (version {version}) needs a later release")
                }
                None => format!("{name} is damaged"),
            }),
        }
    }
}

/// The metadata of the cluster, without plain secrets.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct StoredMetadata {
    pub(crate) image: Image,
    /// The defaults of topics that were in force.
    pub(crate) defaults: SettingValues,
    /// The settings of the controller's file that decide what clients may do.
    pub(crate) of_node: SettingValues,
}

/// The copy of a log: the pieces of its partition from the point `since` on. They have no gaps.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Chain {
    pub(crate) since: usize,
    /// A restore needs no piece that ends here or before.
    pub(crate) first: Offset,
    pub(crate) end: Offset,
    pub(crate) last: Option<UnitId>,
    /// The leader epoch of the last upload.
    pub(crate) epoch: LeaderEpoch,
    pub(crate) log: LogDescription,
    /// The end of the leader's log; above `end` if the upload is behind.
    pub(crate) log_end: Offset,
    /// The size of the leader's log.
    pub(crate) log_bytes: u64,
    /// The size of its compacted segments.
    pub(crate) compacted_bytes: u64,
}

/// Describes a pack.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Pack {
    id: Uuid,
    pub(crate) bytes: u64,
    crc: u32,
    /// The position of the list of pieces.
    pieces_at: usize,
    /// The checksum of that list. Release 0.3.0 does not write it.
    #[serde(default)]
    pieces_crc: Option<u32>,
    pub(crate) topics: BTreeSet<TopicId>,
}

/// Describes consecutive units of a partition.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Piece {
    pub(crate) partition: PartitionKey,
    pub(crate) first: Offset,
    pub(crate) end: Offset,
    pub(crate) bytes: usize,
    pub(crate) append_times: Vec<AppendMark>,
    pub(crate) begins_segment: bool,
    /// The checksum of the units. Release 0.3.0 does not write it.
    #[serde(default)]
    pub(crate) crc: Option<u32>,
}

/// The content of a pack.
#[derive(Debug, Default)]
pub(crate) struct Pieces {
    /// The pieces without damage, with their units.
    pub(crate) intact: Vec<(Piece, Bytes)>,
    /// Why others are lost.
    pub(crate) loss: Option<String>,
}

impl Pack {
    /// Returns a new pack, and its content.
    pub(crate) fn of(mut units: Vec<u8>, pieces: &[Piece]) -> anyhow::Result<(Self, Bytes)> {
        let pieces_at = units.len();
        serde_json::to_writer(&mut units, pieces)?;
        let topics = pieces.iter().map(|piece| piece.partition.topic).collect();
        Ok((
            Self {
                id: Uuid::new_v4(),
                bytes: units.len() as u64,
                crc: crc32c::crc32c(&units),
                pieces_at,
                pieces_crc: units.get(pieces_at..).map(crc32c::crc32c),
                topics,
            },
            units.into(),
        ))
    }

    /// Verifies the content of the pack with this name. Damage costs only the pieces that it touches, unless it is in their list.
    pub(crate) fn split(&self, name: &str, mut content: Bytes) -> Pieces {
        let why = if content.len() as u64 != self.bytes {
            Some(format!(
                "it has {} bytes instead of {}",
                content.len(),
                self.bytes
            ))
        } else if crc32c::crc32c(&content) != self.crc {
            Some("its checksum is wrong".to_owned())
        } else {
            None
        };
        let is_intact = |bytes: &[u8], crc| why.is_none() || crc == Some(crc32c::crc32c(bytes));
        let list = content.get(self.pieces_at..);
        let list = list.filter(|list| is_intact(list, self.pieces_crc));
        let pieces: Option<Vec<Piece>> = list.and_then(|list| serde_json::from_slice(list).ok());
        let pieces = pieces.filter(|pieces| {
            let bytes = |sum: usize, piece: &Piece| sum.checked_add(piece.bytes);
            pieces.iter().try_fold(0, bytes) == Some(self.pieces_at)
        });
        let no_list = pieces
            .is_none()
            .then(|| "its list of pieces is invalid".into());
        let intact = pieces.into_iter().flatten().filter_map(|piece| {
            let units = content.split_to(piece.bytes);
            is_intact(&units, piece.crc).then_some((piece, units))
        });
        Pieces {
            intact: intact.collect(),
            loss: why
                .or(no_list)
                .map(|why| format!("{name} is damaged: {why}")),
        }
    }
}
