//! Runs a node until a signal stops it.

use std::{io::Write, os::unix::process::CommandExt, process::Command, sync::Arc, time::Duration};

use anyhow::Context;
use cluster::WaitReason;
use data_plane::{capacity, for_tests::ForTests};
use housekeeping::unused_memory::return_unused_memory;
use rustix::process::{Resource, getrlimit, setrlimit};
use security::Protocol;
use settings::{Config, LiveConfig, join_address};
use telemetry::Loggers;
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    time::Instant,
};

use super::service_manager;
use crate::node::Node;

/// How long threads may take to end what they do when the node has stopped.
const SHUTDOWN_MAX: Duration = Duration::from_secs(10);

/// How long a node that stops waits for the acknowledgements of share groups.
const WORKERS_TIMEOUT: Duration = Duration::from_secs(5);

/// The exit code after a second signal.
const EXIT_INTERRUPTED: i32 = 130;

/// A program that stops a node can send several signals at once. Only a later one ends the process.
const SIGNALS_TOGETHER: Duration = Duration::from_secs(1);

/// The step after a stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    Exit,
    Restart,
}

/// Starts the node, and returns when it has stopped.
pub fn run(config: &LiveConfig) -> anyhow::Result<()> {
    let for_tests = ForTests::prepare(config)?;
    let ended = run_node(config, for_tests.as_ref());
    let cleaned = for_tests.map_or(Ok(()), |for_tests| for_tests.clean_up());
    match ended? {
        Next::Exit => cleaned,
        Next::Restart => restart().context("cannot restart the node; start it again"),
    }
}

/// Replaces the process by a new run of its command. It keeps its id, so no service manager is needed. Returns only if that fails.
fn restart() -> std::io::Result<()> {
    // An upgrade may have replaced the file. The link still leads to this release, but would give the process another name.
    let program = std::env::current_exe().ok().filter(|path| path.exists());
    let mut command = Command::new(program.unwrap_or_else(|| "/proc/self/exe".into()));
    Err(command.args(std::env::args_os().skip(1)).exec())
}

fn run_node(config: &LiveConfig, for_tests: Option<&Arc<ForTests>>) -> anyhow::Result<Next> {
    let is_json = config.get().text("log.format").0 == "json";
    let loggers = Loggers::start(is_json, for_tests.is_some());
    let for_workers = for_tests.map_or(WORKERS_TIMEOUT, |_| Duration::ZERO);
    config.get().effective().warn_of_earlier();
    settings::warn_of_unknown_variables();
    for warning in config.get().effective().warnings() {
        tracing::warn!("{warning}");
    }
    raise_file_limit();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .max_blocking_threads(capacity::blocking_threads())
        .on_thread_park(return_unused_memory)
        .build()?;
    let ended = runtime.block_on(async {
        // Signals are handled before the node reports that it is ready. So it always stops properly, even if it is
        // stopped at once.
        let mut terminate = signal(SignalKind::terminate()).context("cannot receive SIGTERM")?;
        let mut interrupt = signal(SignalKind::interrupt()).context("cannot receive SIGINT")?;
        let mut hangup = signal(SignalKind::hangup()).context("cannot receive SIGHUP")?;
        // A node of a cluster can wait for the others for long.
        let waits_for = WaitReason::default();
        tokio::spawn(service_manager::report_status(waits_for.subscribe()));
        let node = tokio::select! {
            node = Node::start(config.clone(), loggers.clone(), waits_for, for_tests.cloned()) => node?,
            () = first(&mut terminate, &mut interrupt), if config.get().cluster.is_some() => {
                tracing::info!("stopped while starting; the next start continues");
                return Ok(Next::Exit);
            }
        };
        tokio::select! {
            biased;
            () = node.wait_for_cluster() => {}
            () = first(&mut terminate, &mut interrupt) => {
                node.stop(for_workers).await;
                return Ok(Next::Exit);
            }
        }
        match for_tests {
            Some(for_tests) => announce_as_json(&node, for_tests),
            None => announce(&node, &config.get()),
        }
        let parent_ended = async || match for_tests {
            Some(for_tests) => for_tests.parent_ended().await,
            None => std::future::pending().await,
        };
        service_manager::notify(service_manager::READY);
        loop {
            tokio::select! {
                _ = terminate.recv() => break,
                _ = interrupt.recv() => break,
                () = parent_ended() => break,
                () = node.damaged_index(), if for_tests.is_none() => {
                    return Ok(stop_for_restart(node, [&mut terminate, &mut interrupt]).await);
                }
                _ = hangup.recv() => {
                    let config = config.clone();
                    let reload = tokio::task::spawn_blocking(move || config.reload(false));
                    if let Ok(Err(error)) = reload.await {
                        tracing::error!(%error, "cannot reload the settings; nothing was changed");
                    }
                }
            }
        }
        service_manager::notify(service_manager::STOPPING);
        let began = Instant::now();
        let again = async {
            while began.elapsed() < SIGNALS_TOGETHER {
                first(&mut terminate, &mut interrupt).await;
            }
        };
        tokio::select! {
            () = node.stop(for_workers) => {}
            () = again => {
                tracing::warn!("a second signal ends the process at once; the next start recovers the logs");
                std::process::exit(EXIT_INTERRUPTED);
            }
        }
        Ok(Next::Exit)
    });
    // Threads that still use the key-value store would crash when the process ends. A start that was interrupted may read logs for long.
    runtime.shutdown_timeout(SHUTDOWN_MAX);
    loggers.flush();
    ended
}

/// Stops a node whose index is damaged. It stays down if a signal has arrived meanwhile.
async fn stop_for_restart(node: Node, [terminate, interrupt]: [&mut Signal; 2]) -> Next {
    tracing::warn!("the node restarts to build a damaged index again");
    node.stop(WORKERS_TIMEOUT).await;
    tokio::select! {
        biased;
        () = first(terminate, interrupt) => Next::Exit,
        () = std::future::ready(()) => Next::Restart,
    }
}

/// Waits until one of two signals arrives.
async fn first(one: &mut Signal, other: &mut Signal) {
    tokio::select! {
        _ = one.recv() => {}
        _ = other.recv() => {}
    }
}

/// Raises the soft limit of open files to the hard limit, because each connection and each segment needs an open file.
/// The soft limit is low only for programs that use `select`.
pub(crate) fn raise_file_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        limit.current = limit.maximum;
        if let Err(error) = setrlimit(Resource::Nofile, limit) {
            tracing::warn!(%error, "cannot raise the limit of open files; raise it for the service if the node runs out of them");
        }
    }
}

/// Prints the addresses of a node for tests.
fn announce_as_json(node: &Node, for_tests: &ForTests) {
    let addresses = serde_json::json!({
        "kafka": node.kafka.first(),
        "grpc": node.grpc,
        "http": node.http,
        "data_dir": for_tests.path().to_string_lossy(),
    });
    print(&format!("{addresses}\n"));
}

/// Prints the addresses of the node, and first steps.
fn announce(node: &Node, config: &Config) {
    let (http, grpc) = (node.http, node.grpc);
    let listeners: Vec<_> = config.listeners.kafka.iter().zip(&node.kafka).collect();
    let Some(&(first, kafka)) = listeners.first() else {
        return;
    };
    let all = listeners
        .iter()
        .map(|(listener, address)| format!("{}://{address}", listener.name));
    let all = match listeners.len() {
        1 => String::new(),
        _ => format!(" listeners={}", all.collect::<Vec<_>>().join(",")),
    };
    let clients = first.advertised.as_ref().map_or_else(
        || kafka.to_string(),
        |(host, port)| join_address(host, *port),
    );
    let first_steps = match first.protection.protocol {
        Protocol::Plaintext => format!(
            "  write:        echo hello | kcat -P -b {clients} -t t1
  read:         kcat -C -b {clients} -t t1 -o beginning -e -q
  write later:  echo later | kcat -P -b {clients} -t t1 -H chronos-deliver-after=5s"
        ),
        protocol => format!("  clients connect to {clients} with security.protocol={protocol}"),
    };
    let console = config.console.as_ref().map(|_| {
        let has_tls = config.listeners.http.protection.tls.is_some();
        let scheme = if has_tls { "https" } else { "http" };
        if http.ip().is_unspecified() {
            format!("  console:      {scheme}://localhost:{}/ui/\n", http.port())
        } else {
            format!("  console:      {scheme}://{http}/ui/\n")
        }
    });
    let console = console.unwrap_or_default();
    let version = env!("CARGO_PKG_VERSION");
    let text = format!(
        "ready kafka={kafka} http={http} grpc={grpc} version={version}{all}\n{console}{first_steps}\n"
    );
    print(&text);
}

/// Prints a text with one write. A script may close the standard output after the first line; the node must not stop because of that.
fn print(text: &str) {
    let mut stdout = std::io::stdout().lock();
    if let Err(error) = stdout
        .write_all(text.as_bytes())
        .and_then(|()| stdout.flush())
    {
        tracing::warn!(%error, "cannot write to standard output; the node keeps running");
    }
}
