//! The settings of held records and message ids.

use super::key::{Key, dynamic, key};
use crate::kind::{I32, I64, Kind};

pub(super) const KEYS: [Key; 6] = [
    key(
        "dedup.index.interval.ms",
        Kind::Int(1, I32),
        "10000",
        "Longest time that message ids stay in memory before they are written to their index, in milliseconds. After a crash, the node reads newer ones from the logs.",
    ),
    key(
        "dedup.window.ms",
        Kind::Long(0, I64),
        "604800000",
        "How long a message id is remembered, in milliseconds (7 days). A record whose chronos-message-id is remembered is a duplicate and is not appended. 0 turns this off.",
    ),
    dynamic(
        crate::DELIVERIES_PAUSED,
        Kind::Bool,
        "false",
        "Deliver no held record of any topic. The records stay held. chronosctl cluster pause-deliveries and a recovery set it for all nodes.",
    ),
    key(
        "schedule.max.delay.ms",
        Kind::Long(0, I64),
        "315619200000",
        "Longest delay of a held record, in milliseconds (ten years).",
    ),
    key(
        "schedule.header.aliases",
        Kind::Text,
        "",
        "Headers of other schedulers that set a due time as well: a comma-separated list of NAME:UNIT. Units are s and ms (since 1970), after-s and after-ms (from now).",
    ),
    key(
        "schedule.zoneinfo.dir",
        Kind::Text,
        "",
        "Folder with time zone data for schedules, for example /usr/share/zoneinfo. Without one, the node uses the data of its release.",
    ),
];
