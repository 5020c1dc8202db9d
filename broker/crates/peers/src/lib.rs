//! Connections between the nodes of a cluster.
//!
//! ```text
//! Peer::call ──▶ connection ──▶ listener ──▶ Handler::handle
//!                 handshake      handshake
//! ```
//! A node calls another one, and gets one response for each call, or several for a fetch with pushes. The responses to different calls can arrive in any order. Raft, the control of the cluster and the
//! replication of partitions and replay jobs each have a connection of their own, so that a long response of one does not delay the others. Calls of the gRPC API have
//! one, too, which carries HTTP/2 after the handshake.
//!
//! [`handshake`] proves that both nodes know `cluster.secret` and belong to the same cluster. A node without a cluster may only ask to join one.

mod connection;
mod handshake;
pub mod level;
mod levels;
mod listener;
mod message;
mod moved;
mod peer;
mod resolver;
mod transport;

pub use connection::RECEIVED_BYTES_MAX;
pub use handshake::{
    ClusterName, Identity, OUTDATED_MESSAGE, Restore, different_data, outdated_node,
};
pub use levels::Levels;
pub use listener::{
    Caller, Handler, QUEUED_LARGE_BYTES_MAX, QUEUED_SMALL_BYTES_MAX, Responder, SMALL_BYTES_MAX,
    serve,
};
pub use message::{Kind, Payload, json, split_head, with_head};
pub use moved::MovedNodes;
pub use peer::{CallError, Peer, Peers, Purpose, Responses};
pub use transport::Transport;

#[cfg(test)]
mod tests;
