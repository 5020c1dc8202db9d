//! The kinds of problems, and their severity.

use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};

/// The severity of a problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Gravity {
    /// The node works, but somebody should check it.
    Degraded,
    /// A part of the node does not work.
    Unhealthy,
}

/// The kind of a problem. A node drops a whole report that has a kind which it does not know, so a new kind needs a level, unless only the check of the whole cluster finds it.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    IntoStaticStr,
    VariantArray,
)]
#[strum(serialize_all = "SCREAMING_SNAKE_CASE")]
pub enum Reason {
    /// A partition is offline.
    PartitionOffline,
    /// The metadata log has no leader.
    NoLeader,
    /// A background task of the node failed.
    TaskFailed,
    /// A log is damaged, or is copied again because it was.
    Damaged,
    /// The disk is nearly full.
    DiskLow,
    /// Held records are late.
    Overdue,
    /// A replay job cannot go on.
    ReplayJobFailed,
    /// A forward job or one of its partitions waits.
    ForwardJobWaits,
    /// A pull job or one of its partitions waits.
    PullJobWaits,
    /// Records of a forward job or a pull job have just become dead letters.
    JobDeadLetters,
    /// A node does not take part in the cluster.
    NodeLost,
    /// Fewer replicas of a partition are in sync than `min.insync.replicas`.
    UnderMinIsr,
    /// A replica lacks records.
    NotInSync,
    /// A topic is on one node only.
    OneReplica,
    /// The clock of a node is too far from those of the others.
    ClockDiffers,
    /// Calls between two running nodes do not arrive.
    LinkBlocked,
    /// A link or a disk is too slow for the timeouts of the cluster.
    TooSlow,
    /// A topic has two replicas, and could have three.
    TwoReplicas,
    /// Nodes have different values of a setting that must be the same.
    SettingsDiffer,
    /// All nodes run a release above the level of the cluster.
    UpgradeNotFinished,
    /// A schedule key is held in two partitions.
    HeldTwice,
    /// Cancels and replacements can reach other partitions than their records.
    KeysMisplaced,
    /// Partitions have two replicas in one rack, and none in another.
    SameRack,
    /// Two nodes give clients the same address.
    SameAddress,
    /// An operator or a recovery has paused all deliveries.
    DeliveriesPaused,
    /// Records with invalid headers wait for an operator.
    SetAside,
    /// A topic of an earlier release drops records because of copied headers.
    CopiesDropped,
    /// No replica has the message ids of removed records, so records with ids are refused.
    IdsLost,
    /// Dead letters of a share group cannot be written.
    DeadLettersWait,
    /// So many records wait for their key that a share group gets no new ones.
    ShareGroupFull,
    /// The backup has no recent complete point.
    BackupLate,
    /// A certificate of a node expires soon, or has expired.
    CertificateExpires,
    /// A node cannot read the files of a certificate, and uses their earlier content.
    CertificateNotLoaded,
    /// A throttle keeps replicas from getting in sync for a long time.
    RefillThrottled,
    /// Retention keeps expired records for a share group, a forward job or open dead letters.
    RetentionHeldBack,
    /// A share group without a dead-letter topic has given records up.
    RecordsGivenUp,
}

impl Reason {
    /// Returns the name of the kind for programs.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Returns the severity of the kind.
    pub const fn gravity(self) -> Gravity {
        match self {
            Self::PartitionOffline
            | Self::NoLeader
            | Self::TaskFailed
            | Self::UnderMinIsr
            | Self::IdsLost => Gravity::Unhealthy,
            Self::Damaged
            | Self::DiskLow
            | Self::Overdue
            | Self::ReplayJobFailed
            | Self::ForwardJobWaits
            | Self::PullJobWaits
            | Self::JobDeadLetters
            | Self::NodeLost
            | Self::NotInSync
            | Self::OneReplica
            | Self::LinkBlocked
            | Self::TooSlow
            | Self::TwoReplicas
            | Self::SettingsDiffer
            | Self::UpgradeNotFinished
            | Self::HeldTwice
            | Self::KeysMisplaced
            | Self::SameRack
            | Self::SameAddress
            | Self::DeliveriesPaused
            | Self::SetAside
            | Self::CopiesDropped
            | Self::DeadLettersWait
            | Self::ShareGroupFull
            | Self::BackupLate
            | Self::CertificateExpires
            | Self::CertificateNotLoaded
            | Self::RefillThrottled
            | Self::RetentionHeldBack
            | Self::RecordsGivenUp
            | Self::ClockDiffers => Gravity::Degraded,
        }
    }
}
