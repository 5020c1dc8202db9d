//! `chronosctl kubernetes`: the commands that pods of the Helm chart run (ADR 34).

mod api;
mod rollout;

use std::{process::ExitCode, time::Duration};

use admin_client::{grpc, target::Target};
use anyhow::{Context, bail, ensure};
use clap::Subcommand;
use proto::admin::v1::{self as pb, cluster_service_client::ClusterServiceClient};
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};
use ureq::http::Method;

use self::rollout::{Pod, State, Step};

const POLL_EVERY: Duration = Duration::from_secs(2);
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);

/// A command of the Helm chart.
#[derive(Debug, Subcommand)]
pub enum KubernetesCommand {
    /// Keep replacing outdated pods, one at a time, when the others are ready and can-stop agrees
    Update {
        /// The name of the StatefulSet
        stateful_set: String,
    },
    /// Exit with 1 unless all pods are up to date and ready
    Check {
        /// The name of the StatefulSet
        stateful_set: String,
        /// Wait until they are, for example after kubectl rollout restart
        #[arg(long)]
        wait: bool,
    },
    /// Print a label of a machine
    Label {
        /// The name of its Node object
        machine: String,
        /// The name of the label, such as topology.kubernetes.io/zone
        label: String,
    },
}

/// Runs a command.
pub(super) async fn run(target: &Target, command: KubernetesCommand) -> anyhow::Result<ExitCode> {
    match command {
        KubernetesCommand::Update { stateful_set } => {
            // The first process of a container has no default handlers.
            let mut terminate = signal(SignalKind::terminate())?;
            let (namespace, mut logged) = (api::namespace()?, String::new());
            loop {
                // The password in the file of the settings can change.
                let line = take_step(&target.unread(), &namespace, &stateful_set)
                    .await
                    .unwrap_or_else(|why| format!("waiting: {why:#}"));
                log_change(&mut logged, line);
                if tokio::time::timeout(POLL_EVERY, terminate.recv())
                    .await
                    .is_ok()
                {
                    break;
                }
            }
        }
        KubernetesCommand::Check { stateful_set, wait } => {
            let (namespace, mut logged) = (api::namespace()?, String::new());
            while let Err(why) = check_updated(&namespace, &stateful_set) {
                ensure!(wait, why);
                log_change(&mut logged, format!("waiting: {why:#}"));
                tokio::time::sleep(POLL_EVERY).await;
            }
        }
        KubernetesCommand::Label { machine, label } => {
            let object = api::get(&format!("/api/v1/nodes/{machine}"))?;
            let value = object
                .pointer("/metadata/labels")
                .and_then(|labels| labels.get(&label)?.as_str());
            output::text(value.with_context(|| format!("the machine {machine} has no label {label}; add it, or choose another in the values of the chart"))?);
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints a line unless it was the last one.
fn log_change(logged: &mut String, line: String) {
    if line != *logged {
        output::warn(&line);
        *logged = line;
    }
}

/// Fails unless all pods are up to date and ready.
fn check_updated(namespace: &str, set: &str) -> anyhow::Result<()> {
    let (pods, _) = read_pods(namespace, set)?;
    ensure!(
        rollout::next_step(&pods) == Step::Done,
        "a pod is outdated or not ready; the log of the updater says more"
    );
    Ok(())
}

/// Returns the pods that a StatefulSet should have, and their objects.
fn read_pods(namespace: &str, name: &str) -> anyhow::Result<(Vec<Pod>, Vec<Value>)> {
    let set = api::get(&format!(
        "/apis/apps/v1/namespaces/{namespace}/statefulsets/{name}"
    ))?;
    ensure!(
        set.pointer("/status/observedGeneration") == set.pointer("/metadata/generation"),
        "Kubernetes has not seen the last change of {name}"
    );
    let list = api::get(&format!(
        "/api/v1/namespaces/{namespace}/pods?labelSelector=app.kubernetes.io/name%3Dchronosdb"
    ))?;
    let replicas = set
        .pointer("/spec/replicas")
        .and_then(Value::as_u64)
        .unwrap_or_default();
    let pods = (0..replicas).map(|index| {
        let (name, mut all) = (
            json!(format!("{name}-{index}")),
            list.get("items")
                .and_then(Value::as_array)
                .into_iter()
                .flatten(),
        );
        let object = all
            .find(|pod| pod.pointer("/metadata/name") == Some(&name))
            .cloned()
            .unwrap_or_default();
        (
            Pod::of(&object, set.pointer("/status/updateRevision")),
            object,
        )
    });
    Ok(pods.unzip())
}

/// Replaces the next pod. Returns a line for the log, or fails with the reason to wait.
async fn take_step(target: &Target, namespace: &str, set: &str) -> anyhow::Result<String> {
    let (pods, objects) = read_pods(namespace, set)?;
    let path = |index| format!("/api/v1/namespaces/{namespace}/pods/{set}-{index}");
    // The request fails if this field of the pod has changed since the decision.
    let unchanged = |index: usize, field: &str| json!({"preconditions": {field: objects.get(index).and_then(|pod| pod.get("metadata")?.get(field))}});
    match rollout::next_step(&pods) {
        Step::Done => Ok("all pods are up to date".into()),
        Step::WaitFor(index) => bail!("{set}-{index} is not ready"),
        Step::Delete(index) => {
            api::call(
                Method::DELETE,
                &path(index),
                Some(&unchanged(index, "resourceVersion")),
            )?;
            Ok(format!("replacing {set}-{index}, which does not run"))
        }
        Step::Evict(index) => {
            let (name, is_ready) = (
                format!("{set}-{index}"),
                pods.iter().all(|pod| pod.state == State::Ready),
            );
            check_stop(target, index.try_into()?, is_ready)
                .await
                .with_context(|| format!("{name} cannot stop"))?;
            // Unlike a deletion, an eviction cannot succeed together with that of a drain. One that fails for its version would still use up the budget.
            let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}, "deleteOptions": unchanged(index, "uid")});
            api::call(
                Method::POST,
                &format!("{}/eviction", path(index)),
                Some(&eviction),
            )?;
            Ok(format!("replacing {name}, which can stop"))
        }
    }
}

async fn check_stop(target: &Target, node_id: i32, is_ready: bool) -> anyhow::Result<()> {
    let mut client = ClusterServiceClient::new(
        grpc::connect(&target.admin().await?, Some(CHECK_TIMEOUT)).await?,
    );
    let response = match client.check_stop(pb::CheckStopRequest { node_id }).await {
        // The node has never joined.
        Err(status) if status.code() == tonic::Code::NotFound && !is_ready => return Ok(()),
        response => response.map_err(grpc::to_error)?.into_inner(),
    };
    match response.obstacles.first() {
        None => Ok(()),
        Some(first) if first.subject.is_empty() => bail!("{}", first.message),
        Some(first) => bail!("{}: {}", first.subject, first.message),
    }
}
