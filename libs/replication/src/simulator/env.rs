//! What all parts of a simulated cluster share: the time, messages, the checker and the trace.

use std::collections::BTreeMap;

use common::units::NodeId;

use super::checker::Checker;
use super::message::Message;
use crate::Millis;

/// Counts what happened in histories.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stats(pub BTreeMap<&'static str, u64>);

impl Stats {
    /// Counts one more of `name`.
    pub fn count(&mut self, name: &'static str) {
        *self.0.entry(name).or_default() += 1;
    }

    /// Adds other counts.
    pub fn add(&mut self, other: &Self) {
        for (name, count) in &other.0 {
            *self.0.entry(name).or_default() += count;
        }
    }
}

/// The surroundings of each step.
#[derive(Debug)]
pub(super) struct Env<S> {
    pub(super) now: Millis,
    /// Messages that the step sends: from, to, message.
    pub(super) outbox: Vec<(NodeId, NodeId, Message<S>)>,
    pub(super) checker: Checker,
    pub(super) stats: Stats,
    /// What happened, if somebody reads it.
    pub(super) trace: Option<Vec<String>>,
}

impl<S> Env<S> {
    pub(super) fn send(&mut self, from: NodeId, to: NodeId, message: Message<S>) {
        self.outbox.push((from, to, message));
    }

    pub(super) fn note(&mut self, line: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push(format!("{:>6} ms  {}", self.now, line()));
        }
    }
}
