//! `bench groups join`: measures the time until a group is stable that all members join at once.

use std::{
    collections::HashMap,
    process::ExitCode,
    sync::{Arc, Mutex},
    time::Duration,
};

use admin_client::{endpoint::Endpoint, time, wire::CoordinatorKind};
use anyhow::Context;
use output::Format;
use serde::Serialize;
use tokio::{sync::watch, task::JoinSet, time::timeout};

use super::{Cost, JoinArgs, JoinProtocol, Watch, classic, consumer};
use crate::{
    clock::Clock,
    numbers::{Latencies, Quantiles, round},
    report,
};

/// The pause between two requests while a coordinator is not ready.
pub(super) const AGAIN_AFTER: Duration = Duration::from_millis(5);
/// The benchmark fails if a group is not stable after this time.
const TIMEOUT: Duration = Duration::from_mins(2);

#[derive(Serialize)]
struct Outcome<'a> {
    bench: &'static str,
    #[serde(flatten)]
    args: &'a JoinArgs,
    #[serde(flatten)]
    cost: Cost,
    /// The time until the group was stable, for each round.
    stable_ms: Vec<f64>,
    #[serde(flatten)]
    quantiles: Quantiles,
}

/// The group that a member joins.
#[derive(Clone, Debug)]
pub(super) struct Group {
    pub(super) id: String,
    pub(super) topic: String,
    pub(super) heartbeat: Duration,
    pub(super) board: Arc<Board>,
}

/// The assignments that members have received.
#[derive(Debug)]
pub(super) struct Board {
    members: usize,
    partitions: usize,
    view: Mutex<HashMap<u32, MemberView>>,
    stable: watch::Sender<bool>,
}

/// A member's view of its group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct MemberView {
    /// The generation of a classic group; not used by the consumer protocol.
    pub(super) generation: Option<i32>,
    pub(super) assigned: Vec<i32>,
}

impl Board {
    fn new(members: usize, partitions: usize) -> Arc<Self> {
        Arc::new(Self {
            members,
            partitions,
            view: Mutex::default(),
            stable: watch::Sender::new(false),
        })
    }

    pub(super) fn partitions(&self) -> usize {
        self.partitions
    }

    /// Records a new assignment of a member, or that it has none.
    pub(super) fn tell(&self, member: u32, view: Option<MemberView>) {
        let Ok(mut board) = self.view.lock() else {
            return;
        };
        match view {
            Some(view) => board.insert(member, view),
            None => board.remove(&member),
        };
        if is_stable(&board, self.members, self.partitions) {
            self.stable.send_replace(true);
        }
    }

    /// Returns a receiver whose value becomes true when the group is stable.
    pub(super) fn stable(&self) -> watch::Receiver<bool> {
        self.stable.subscribe()
    }
}

/// Returns whether all members have the same generation, and each partition belongs to exactly one of them.
fn is_stable(board: &HashMap<u32, MemberView>, members: usize, partitions: usize) -> bool {
    if board.len() < members {
        return false;
    }
    let first = board.values().next().and_then(|view| view.generation);
    if board.values().any(|view| view.generation != first) {
        return false;
    }
    let mut assigned: Vec<i32> = board.values().flat_map(|t| t.assigned.clone()).collect();
    let count = assigned.len();
    assigned.sort_unstable();
    assigned.dedup();
    count == partitions && assigned.len() == partitions
}

pub(super) async fn run(
    bootstrap: &Endpoint,
    format: Format,
    args: &JoinArgs,
) -> anyhow::Result<ExitCode> {
    let partitions = super::setup::make_topic(bootstrap, &args.subject).await?;
    let (mut stable_ms, mut latencies) = (Vec::new(), Latencies::new()?);
    let watch = Watch::start(args.subject.broker_pid)?;
    for round_number in 0..args.rounds {
        let id = format!("bench-join-{}-{round_number}", time::now_ms());
        let took = once(bootstrap, args, usize::try_from(partitions)?, &id).await?;
        latencies.record_us(u64::try_from(took.as_micros())?);
        stable_ms.push(round(took.as_secs_f64() * 1e3));
    }
    let joins = u64::from(args.rounds) * u64::from(args.members);
    let outcome = Outcome {
        bench: "groups join",
        args,
        cost: watch.end(joins)?,
        stable_ms,
        quantiles: latencies.quantiles(),
    };
    report::print(format, &outcome)?;
    Ok(ExitCode::SUCCESS)
}

/// Runs a round with a new group, and returns the time until the group is stable.
async fn once(
    bootstrap: &Endpoint,
    args: &JoinArgs,
    partitions: usize,
    id: &str,
) -> anyhow::Result<Duration> {
    let address = super::setup::coordinator(bootstrap, CoordinatorKind::Group, id).await?;
    let connections = super::setup::connections(&address, args.members).await?;
    let group = Group {
        id: id.to_owned(),
        topic: args.subject.topic.clone(),
        heartbeat: Duration::from_millis(args.heartbeat_ms),
        board: Board::new(usize::try_from(args.members)?, partitions),
    };
    let mut stable = group.board.stable();
    let clock = Clock::start();
    let mut members = JoinSet::new();
    for (number, connection) in (0..).zip(connections) {
        let group = group.clone();
        match args.protocol {
            JoinProtocol::Classic => members.spawn(classic::member(connection, group, number)),
            JoinProtocol::Consumer => {
                let topic_id = consumer::topic_id(bootstrap, &group.topic).await?;
                members.spawn(consumer::member(connection, group, (number, topic_id)))
            }
        };
    }
    let done = async {
        loop {
            tokio::select! {
                view = stable.wait_for(|stable| *stable) => {
                    view?;
                    return anyhow::Ok(clock.elapsed());
                }
                // A member that ends before the group is stable has failed.
                Some(ended) = members.join_next() => ended??,
            }
        }
    };
    let took = timeout(TIMEOUT, done)
        .await
        .ok()
        .with_context(|| format!("group {id} is not stable after {TIMEOUT:?}"))??;
    // Waits until all members have left the group.
    while let Some(ended) = members.join_next().await {
        ended??;
    }
    Ok(took)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_stable_when_each_partition_has_one_reader_of_one_generation() {
        let view = |generation, assigned: &[i32]| MemberView {
            generation: Some(generation),
            assigned: assigned.to_vec(),
        };
        let board = |a: MemberView, b: MemberView| HashMap::from([(0, a), (1, b)]);
        let stable = |board: &HashMap<u32, MemberView>| is_stable(board, 2, 3);
        assert!(stable(&board(view(2, &[0, 2]), view(2, &[1]))));
        assert!(!stable(&board(view(1, &[0, 2]), view(2, &[1]))));
        assert!(!stable(&board(view(2, &[0, 1]), view(2, &[1]))));
        assert!(!stable(&board(view(2, &[0]), view(2, &[1]))));
        assert!(!is_stable(&HashMap::from([(0, view(1, &[0, 1, 2]))]), 2, 3));
    }
}
