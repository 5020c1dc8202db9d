//! Runs other programs: clients from Debian, `PyPI` and Maven.

use std::{
    io::{Read, Write},
    net::TcpStream,
    path::PathBuf,
    process::{Command, Output, Stdio},
    time::Duration,
};

use anyhow::{Context, ensure};
use tokio::time::Instant;

/// Prints why the calling test is skipped. If `CI` is set, it fails the test instead.
#[track_caller]
#[expect(clippy::print_stdout, reason = "a test says why it is skipped")]
pub fn skip(why: &str) {
    let is_ci = std::env::var_os("CI").is_some_and(|value| !value.is_empty());
    assert!(!is_ci, "{why}; CI is set, so no test may be skipped");
    println!("skipped: {why}");
}

/// Returns what a test needs. If it is missing, calls [`skip`] and returns `None`.
#[track_caller]
pub fn or_skip<T>(needed: anyhow::Result<T>) -> Option<T> {
    if let Err(why) = &needed {
        skip(&format!("{why:#}"));
    }
    needed.ok()
}

/// Returns whether a program is installed.
pub fn is_there(program: &str) -> bool {
    Command::new(program)
        .arg("--version")
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok()
}

/// Runs a program to its end and returns its standard output. If it fails, the error has both of its outputs.
pub fn run(command: &mut Command) -> anyhow::Result<String> {
    let Output {
        status,
        stdout,
        stderr,
    } = command
        .stdin(Stdio::null())
        .output()
        .context("starting it")?;
    let stdout = String::from_utf8_lossy(&stdout).into_owned();
    ensure!(
        status.success(),
        "{command:?}: {status}\n{stdout}\n{}",
        String::from_utf8_lossy(&stderr)
    );
    Ok(stdout)
}

/// Returns a number from an environment variable. With it, the same test can run for a short or a long time.
pub fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name)
        .ok()
        .and_then(|value| value.parse().ok())
        .unwrap_or(default)
}

/// Returns the Python that `scripts/clients.sh` has installed.
pub fn python() -> anyhow::Result<PathBuf> {
    clients("python/bin/python")
}

/// Returns the program buf that `scripts/clients.sh` has installed.
pub fn buf() -> anyhow::Result<PathBuf> {
    clients("buf/node_modules/.bin/buf")
}

/// Returns the path of a file that `scripts/clients.sh` has installed.
pub fn clients(path: &str) -> anyhow::Result<PathBuf> {
    let cache = std::env::var_os("XDG_CACHE_HOME").map_or_else(
        || PathBuf::from(std::env::var_os("HOME").unwrap_or_default()).join(".cache"),
        PathBuf::from,
    );
    let found = cache.join("chronosdb/clients").join(path);
    ensure!(
        found.exists(),
        "{} is missing: run scripts/clients.sh",
        found.display()
    );
    Ok(found)
}

/// Sends a GET request. Returns the status and the body.
pub fn http_get(address: &str, path: &str) -> anyhow::Result<(u16, String)> {
    let mut stream = TcpStream::connect(address)?;
    write!(
        stream,
        "GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n"
    )?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let (head, body) = answer.split_once("\r\n\r\n").context("no HTTP answer")?;
    let status = head.split(' ').nth(1).context("no status")?.parse()?;
    Ok((status, body.to_owned()))
}

/// Repeats an attempt until it succeeds or `patience` is over. Returns the last error.
pub async fn eventually<T>(
    patience: Duration,
    mut attempt: impl FnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let deadline = Instant::now() + patience;
    loop {
        match attempt() {
            Ok(held) => return Ok(held),
            Err(error) if Instant::now() >= deadline => return Err(error),
            Err(_not_yet) => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    }
}

/// Returns whether the user is root. Some steps need this for mounting and tracing; otherwise they are skipped.
pub fn is_root() -> bool {
    std::fs::read_to_string("/proc/self/status").is_ok_and(|status| status.contains("\nUid:\t0\t"))
}

/// Returns the current time in milliseconds.
#[expect(
    clippy::disallowed_methods,
    reason = "a black-box test has no other clock than the machine's"
)]
pub fn now_ms() -> i64 {
    let since = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

/// Writes `ca.pem`, `node.pem` and `client.pem` into a folder. The node's certificate is for localhost and `hosts`.
pub fn make_certificates(folder: &std::path::Path, hosts: &[String]) -> anyhow::Result<()> {
    let script = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../scripts/make-certificates.sh"
    );
    run(Command::new(script).arg(folder).args(hosts)).map(drop)
}
