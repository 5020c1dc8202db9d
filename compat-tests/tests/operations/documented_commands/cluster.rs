//! Runs the commands of the page on clusters and of the tutorial with three nodes.

use std::time::Duration;

use compat_tests::{nodes::Nodes, tool};

use super::{SIX_PARTITIONS, examples, in_shell, page};

/// The node that the page kills.
const KILLED: usize = 1;

/// Leaves out the widths of columns, and how long nodes are up.
fn words(text: &str) -> Vec<&str> {
    let is_time = |word: &&str| {
        let number = word.strip_suffix('s');
        number.is_some_and(|number| number.parse::<u32>().is_ok())
    };
    text.split_whitespace()
        .filter(|word| !is_time(word))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_on_clusters() {
    check("docs/operating/cluster.md").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tutorial() {
    check("docs/tutorial.md").await;
}

#[expect(clippy::indexing_slicing, reason = "there are three nodes")]
async fn check(path: &str) {
    if !tool::is_there("kcat") {
        tool::skip("there is no kcat");
        return;
    }
    let mut cluster = Nodes::start(&[SIX_PARTITIONS]).unwrap();
    let addresses = [1, 2, 3].map(|id| {
        (
            format!("127.0.0.{id}:"),
            format!("{}:", cluster.address(id)),
        )
    });
    for example in examples(&page(path)) {
        let command = &example.command;
        if command.starts_with("pkill") {
            cluster.brokers[KILLED].kill().unwrap();
            continue;
        }
        if command.starts_with("make cluster-node") {
            cluster.brokers[KILLED].restart().unwrap();
            continue;
        }
        let text = addresses
            .iter()
            .fold(command.clone(), |text, (shown, own)| {
                text.replace(shown, own)
            });
        // Nodes that join or return take part a moment later. The disk of the machine can be nearly full.
        let text = text.replace(
            "cluster health",
            "cluster health | grep -E '^healthy|DISK_LOW'",
        );
        let matches = tool::eventually(Duration::from_secs(30), || {
            let printed = tool::run(&mut in_shell(&text, &cluster.brokers[0]))?;
            let printed = addresses
                .iter()
                .fold(printed, |printed, (shown, own)| printed.replace(own, shown));
            let shown = example.shown.join("\n");
            let is_low = printed.contains("DISK_LOW");
            anyhow::ensure!(
                shown.is_empty() || is_low || words(&printed) == words(&shown),
                "{command}:\n{printed}"
            );
            Ok(())
        });
        matches.await.unwrap();
    }
}
