//! Decides which pod of a StatefulSet is replaced next.

use serde_json::Value;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// The pod does not exist, or is being deleted.
    Absent,
    /// Its container waits, for example after a crash, or the pod has no machine.
    NotRunning,
    NotReady,
    Ready,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Pod {
    pub(super) state: State,
    pub(super) is_outdated: bool,
}

/// The next step, with the index of its pod.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Done,
    WaitFor(usize),
    /// The pod serves nobody, so it needs no permission.
    Delete(usize),
    /// The pod is replaced if `can-stop` and the disruption budget agree.
    Evict(usize),
}

impl Pod {
    /// Reads an object of the API server; `Null` if there is none.
    pub(super) fn of(object: &Value, revision: Option<&Value>) -> Self {
        let list = |path| {
            object
                .pointer(path)
                .and_then(Value::as_array)
                .into_iter()
                .flatten()
        };
        let state = if object.is_null() || object.pointer("/metadata/deletionTimestamp").is_some() {
            State::Absent
        } else if list("/status/conditions")
            .any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
        {
            State::Ready
        } else if list("/status/containerStatuses").any(|container| {
            container["name"] == "chronosdb" && container.pointer("/state/running").is_some()
        }) {
            State::NotReady
        } else {
            State::NotRunning
        };
        Self {
            state,
            is_outdated: state != State::Absent
                && object.pointer("/metadata/labels/controller-revision-hash") != revision,
        }
    }
}

/// Returns the next step. A pod that runs is replaced only while all others are ready.
pub(super) fn next_step(pods: &[Pod]) -> Step {
    if let Some(index) = pods
        .iter()
        .rposition(|pod| pod.is_outdated && pod.state == State::NotRunning)
    {
        return Step::Delete(index);
    }
    let mut not_ready = pods
        .iter()
        .enumerate()
        .filter(|(_, pod)| pod.state != State::Ready);
    match (not_ready.next(), not_ready.next()) {
        (None, _) => pods
            .iter()
            .rposition(|pod| pod.is_outdated)
            .map_or(Step::Done, Step::Evict),
        (Some((index, pod)), None) if pod.is_outdated => Step::Evict(index),
        (Some((index, _)), _) => Step::WaitFor(index),
    }
}

#[cfg(test)]
mod tests {
    use super::{State::*, *};

    #[test]
    fn no_step_stops_a_node_while_another_is_not_ready() {
        let kinds = [
            (Absent, false),
            (NotRunning, false),
            (NotRunning, true),
            (NotReady, false),
            (NotReady, true),
            (Ready, false),
            (Ready, true),
        ];
        let kinds = kinds.map(|(state, is_outdated)| Pod { state, is_outdated });
        for case in 0..7 * 7 * 7 {
            let pods = [case / 49, case / 7 % 7, case % 7].map(|kind| kinds[kind]);
            let is_right = match next_step(&pods) {
                Step::Done => pods
                    .iter()
                    .all(|pod| pod.state == Ready && !pod.is_outdated),
                Step::WaitFor(index) => pods[index].state != Ready,
                Step::Delete(index) => pods[index].is_outdated && pods[index].state == NotRunning,
                Step::Evict(index) => {
                    pods[index].is_outdated
                        && (0..3).all(|other| other == index || pods[other].state == Ready)
                }
            };
            assert!(is_right, "{pods:?}");
        }
    }
}
