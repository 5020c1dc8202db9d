//! What the parts of a simulated cluster send to each other.

use std::rc::Rc;

use common::units::NodeId;

use crate::{
    BrokerEpoch, LeaderEpoch, Millis, Offset,
    election::CandidateLog,
    fetch::{Ack, FetchRequest, FetchResponse},
    isr_change::{IsrProposal, IsrRefusal},
    partition::{ConfiguredPartition, Nodes},
    push::Position,
    registration::Registration,
    repair::Report,
};

/// The address of the controller.
pub(super) const CONTROLLER: NodeId = NodeId(0);
/// The address of all clients.
pub(super) const CLIENTS: NodeId = NodeId(-1);

/// The metadata at one moment.
#[derive(Clone, Debug)]
pub(super) struct Image {
    /// Counts the changes.
    pub version: u64,
    /// The nodes.
    pub nodes: Nodes,
    /// The only partition.
    pub partition: ConfiguredPartition,
}

/// What a client asks for.
#[derive(Clone, Debug)]
pub(super) enum Request {
    /// Appends a record, or a held one, or both as one unit.
    Produce {
        /// Identifies the record, also when it is sent again.
        message: u64,
        /// When to deliver it, if it is held.
        due: Option<Millis>,
        /// Whether an ordinary record follows in the same unit.
        and_data: bool,
        /// Whether the answer waits for the ISR.
        acks_all: bool,
    },
    /// Cancels a held record.
    Cancel {
        /// Its schedule id.
        schedule: Offset,
    },
    /// Asks for the offset after the last readable record.
    Latest,
}

/// The answer to a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// The record is at this offset, and stays there.
    Stored(Offset),
    /// The record is appended; nothing more is promised (acks=1).
    Appended,
    /// The held record will not be delivered.
    Cancelled,
    /// The held record was delivered or cancelled before.
    Settled,
    /// The offset after the last readable record.
    Latest(Offset),
    /// Try again, perhaps at another node. Whether the request had an effect is not known.
    Retry,
}

/// Identifies one attempt of a client's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Attempt {
    /// The request.
    pub request: u64,
    /// Counts its attempts.
    pub number: u32,
}

/// An answer, with the request that it belongs to.
#[derive(Clone, Debug)]
pub(super) struct Ticket {
    /// The attempt.
    pub attempt: Attempt,
    /// The request.
    pub request: Request,
    /// The answer.
    pub answer: Answer,
}

/// The losses that a node notices at its start.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct KnownLoss {
    /// Its log is missing, or ends before its checkpoint.
    pub log: bool,
    /// A power loss may have taken records that it had acked without a sync.
    pub unsynced: bool,
}

/// What a node reports of itself to the controller.
#[derive(Clone, Debug)]
pub(super) struct Heartbeat {
    /// The node.
    pub node: NodeId,
    /// This start of the node.
    pub broker_epoch: BrokerEpoch,
    /// The metadata that the node has applied.
    pub version: u64,
    /// The end of the node's log.
    pub log: Option<CandidateLog>,
    /// The leader epoch that the node follows or leads.
    pub leader_epoch: LeaderEpoch,
    /// The report of a damaged or replaced log.
    pub repair: Option<Report>,
    /// Whether its log cannot continue.
    pub log_failed: bool,
    /// Whether its clock is too far off for a leader.
    pub clock_is_off: bool,
}

/// A message. `S` is a slice of a log.
#[derive(Clone, Debug)]
pub(super) enum Message<S> {
    /// A node has started, and says what it knows to have lost.
    Register(Registration, KnownLoss),
    /// The controller refuses a start: this disk must not be used.
    RestoredCopy(u64),
    /// A heartbeat.
    Heartbeat(Heartbeat),
    /// The sender saw that a node refuses connections.
    Refused(NodeId, BrokerEpoch),
    /// A leader proposes an ISR.
    ProposeIsr(IsrProposal),
    /// The controller refuses it.
    IsrRefused(IsrProposal, IsrRefusal),
    /// The newest metadata.
    Metadata(Rc<Image>),
    /// The sender's wall clock.
    Clock(Millis),
    /// A follower fetches.
    Fetch(FetchRequest),
    /// A follower has synced more.
    Ack(Ack),
    /// The leader's response with units.
    Response(FetchResponse, Position, Option<S>),
    /// The leader refuses the fetch with this number.
    FetchRefused(u64),
    /// A client's request.
    Request(Attempt, Request),
    /// Its answer.
    Answer(Ticket),
}
