//! Decides where a partition continues, by comparing the job's progress with the log that the partition has now.

use admin_client::wire::EpochEnd;

use super::progress::Progress;

/// The offsets that the log of a partition has.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    pub(super) first: i64,
    pub(super) end: i64,
    /// Where the epoch of the last forwarded record ends.
    pub(super) epoch_end: EpochEnd,
}

/// How the log of a partition fits the progress. `start` is the offset from which the partition is forwarded instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Continuation {
    /// The log continues the forwarded records.
    AtProgress,
    /// A later leader has other records from `differs_from` on, after an unclean election or a restore.
    Diverged { differs_from: i64, start: i64 },
    /// The log ends before the progress, because an older copy of it was restored.
    Shorter { start: i64 },
    /// The next records were deleted before they were forwarded.
    Deleted { start: i64 },
    /// The target has no progress in this partition. The log begins later, or the node knows the progress from a backup.
    Unstarted { start: i64 },
}

impl Continuation {
    /// Compares a log with the progress that the target has. `of_node` is the progress that the node knows. The topic `is_replaced` if
    /// the target has the progress of another topic with its name.
    pub(super) fn decide(
        progress: Progress,
        of_node: Option<Progress>,
        is_replaced: bool,
        log: Bounds,
    ) -> Self {
        let within_log = |offset: i64| offset.min(log.end).max(log.first);
        if let Some(differs_from) = first_difference(progress, of_node, log.epoch_end) {
            let start = within_log(differs_from);
            return Self::Diverged {
                differs_from,
                start,
            };
        }

        let next = progress.next_offset;
        // A restored node has its progress of that time, and may have delivered records since its start.
        let of_node = of_node.map(|known| known.next_offset);
        let start = within_log(if next > log.end {
            // Without that progress, any record of the log can be new.
            of_node.unwrap_or(log.first)
        } else if next == 0 && is_replaced {
            // The topic may have been deleted and created again after the backup.
            of_node.unwrap_or(0)
        } else {
            next
        });
        if start == next {
            Self::AtProgress
        } else if next > log.end {
            Self::Shorter { start }
        } else if next > 0 {
            Self::Deleted { start }
        } else {
            Self::Unstarted { start }
        }
    }
}

/// Returns the offset from which a later leader lacks forwarded records; `None` if it has them all.
fn first_difference(
    progress: Progress,
    of_node: Option<Progress>,
    epoch_end: EpochEnd,
) -> Option<i64> {
    let epoch = progress.leader_epoch?;
    if epoch >= epoch_end.current_epoch {
        return None;
    }
    let mut differs_from = epoch_end.offset?;
    let lacks_whole_epoch = epoch > epoch_end.epoch;
    if lacks_whole_epoch && let Some(epoch_start) = progress.epoch_start {
        differs_from = differs_from.min(epoch_start);
    }
    if differs_from >= progress.next_offset {
        return None;
    }
    // A restored cluster below level 3 uses the epochs after its backup again. Their ends do not show where the log differs.
    if let Some(of_backup) = of_node.filter(|known| known.leader_epoch < Some(epoch)) {
        differs_from = differs_from.min(of_backup.next_offset);
    }
    Some(differs_from)
}
