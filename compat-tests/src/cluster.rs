//! Runs a `chronosdb` process. It can be killed and started again with the same ports and folder, and is killed when
//! dropped. A panic in its log then fails the test.

use std::{
    fs::File,
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
};

use anyhow::{Context, bail};
use tempfile::TempDir;
use tokio::net::TcpSocket;

use crate::tool;

/// A node of a test.
#[derive(Debug)]
pub struct Broker {
    child: Option<Child>,
    dir: TempDir,
    data: PathBuf,
    settings: Vec<String>,
    wrapper: Vec<String>,
    /// Keep other tests from getting the ports of the node while it is stopped.
    reserved_ports: Vec<TcpSocket>,
    /// The address for Kafka clients.
    pub kafka: String,
    /// The address for metrics and health checks.
    pub http: String,
    /// The address of the gRPC admin API.
    pub grpc: String,
}

const CONFIG: &str = "chronos.toml";
/// How many lines of a log are shown from a panic on.
const PANIC_LINES: usize = 20;

/// Returns the path of the binary under test: `CHRONOSDB_BIN`, or the one that cargo has built.
pub fn binary() -> anyhow::Result<PathBuf> {
    if let Some(path) = std::env::var_os("CHRONOSDB_BIN") {
        return Ok(path.into());
    }
    Ok(build_folder()?.join("chronosdb"))
}

/// Returns the folder in which cargo has built this test and the programs, such as `target/debug`.
pub fn build_folder() -> anyhow::Result<PathBuf> {
    let me = std::env::current_exe()?;
    me.ancestors()
        .find(|folder| folder.join("chronosdb").is_file())
        .map(Path::to_owned)
        .context("no folder above the test has chronosdb: build the workspace")
}

fn read_log(path: &Path) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
}

/// Fails the test if the log of a node reports a panic. If the test has failed already, only prints the panic.
#[expect(
    clippy::print_stderr,
    reason = "a second panic would abort the process"
)]
pub fn assert_no_panic(log: &Path) {
    let log = read_log(log);
    let from_panic = log.lines().skip_while(|line| !line.contains("panicked"));
    let report = from_panic.take(PANIC_LINES).collect::<Vec<_>>().join("\n");
    if !std::thread::panicking() {
        assert!(report.is_empty(), "a node has panicked:\n{report}");
    } else if !report.is_empty() {
        eprintln!("a node has panicked:\n{report}");
    }
}

impl Broker {
    /// Starts a node with a new folder.
    pub fn start(settings: &[&str]) -> anyhow::Result<Self> {
        let dir = TempDir::new()?;
        let data = dir.path().join("data");
        Self::start_at(dir, data, settings, &[])
    }

    /// Starts a node with a wrapper program such as `env NAME=VALUE`, which must replace itself with the node.
    pub fn start_by(wrapper: &[&str]) -> anyhow::Result<Self> {
        let dir = TempDir::new()?;
        let data = dir.path().join("data");
        Self::start_at(dir, data, &[], wrapper)
    }

    /// Starts a node with this data folder.
    pub fn start_with_data(data: &Path, settings: &[&str]) -> anyhow::Result<Self> {
        Self::start_at(TempDir::new()?, data.to_path_buf(), settings, &[])
    }

    /// Starts a node with a settings file, which tests can change later.
    pub fn start_with_config(text: &str) -> anyhow::Result<Self> {
        let dir = TempDir::new()?;
        std::fs::write(dir.path().join(CONFIG), text)?;
        let data = dir.path().join("data");
        Self::start_at(dir, data, &[], &[])
    }

    /// Starts a node that listens at this address of the machine.
    pub fn start_on(address: &str, data: &Path, settings: &[&str]) -> anyhow::Result<Self> {
        let mut broker = Self::at(address, data, settings)?;
        broker.restart()?;
        Ok(broker)
    }

    fn at(address: &str, data: &Path, settings: &[&str]) -> anyhow::Result<Self> {
        let mut broker = Self::new(TempDir::new()?, data.to_path_buf(), settings, &[]);
        broker.kafka = format!("{address}:9092");
        broker.http = format!("{address}:9644");
        broker.grpc = format!("{address}:9094");
        Ok(broker)
    }

    /// Returns the path of the settings file.
    pub fn config_path(&self) -> PathBuf {
        self.dir.path().join(CONFIG)
    }

    fn start_at(
        dir: TempDir,
        data: PathBuf,
        settings: &[&str],
        wrapper: &[&str],
    ) -> anyhow::Result<Self> {
        let mut broker = Self::new(dir, data, settings, wrapper);
        for address in [&mut broker.kafka, &mut broker.http, &mut broker.grpc] {
            // A socket that is bound and does not listen leaves its port to the node.
            let socket = TcpSocket::new_v4()?;
            socket.set_reuseaddr(true)?;
            socket.bind(address.parse()?)?;
            *address = socket.local_addr()?.to_string();
            broker.reserved_ports.push(socket);
        }
        broker.restart()?;
        Ok(broker)
    }

    fn new(dir: TempDir, data: PathBuf, settings: &[&str], wrapper: &[&str]) -> Self {
        let owned = |words: &[&str]| words.iter().map(|s| (*s).to_owned()).collect();
        Self {
            child: None,
            dir,
            data,
            settings: owned(settings),
            wrapper: owned(wrapper),
            reserved_ports: Vec::new(),
            kafka: "127.0.0.1:0".into(),
            http: "127.0.0.1:0".into(),
            grpc: "127.0.0.1:0".into(),
        }
    }

    fn config_arg(&self) -> String {
        format!("--config={}", self.config_path().display())
    }

    /// Starts a node at this address of the machine that may wait for others. Does not wait until it is ready.
    pub fn begin_on(address: &str, data: &Path, settings: &[&str]) -> anyhow::Result<Self> {
        Self::begin_by(&[], address, data, settings)
    }

    /// Starts a node as [`Self::begin_on`] does, with a wrapper program as in [`Self::start_by`].
    pub fn begin_by(
        wrapper: &[&str],
        address: &str,
        data: &Path,
        settings: &[&str],
    ) -> anyhow::Result<Self> {
        let mut broker = Self::at(address, data, settings)?;
        broker.wrapper = wrapper.iter().map(|word| (*word).to_owned()).collect();
        broker.child = Some(broker.spawn()?);
        Ok(broker)
    }

    /// Starts the node again, with the same ports and folder.
    pub fn restart(&mut self) -> anyhow::Result<()> {
        let mut child = self.spawn()?;
        let stdout = child.stdout.take().context("no standard output")?;
        let mut ready = String::new();
        BufReader::new(stdout).read_line(&mut ready)?;
        let field = |name: &str| ready.split_whitespace().find_map(|w| w.strip_prefix(name));
        let addresses = (field("kafka="), field("http="), field("grpc="));
        let (Some(kafka), Some(http), Some(grpc)) = addresses else {
            let status = child.wait()?;
            bail!("chronosdb did not start: {status}\n{}", self.log());
        };
        let owned = (kafka.to_owned(), http.to_owned(), grpc.to_owned());
        (self.kafka, self.http, self.grpc) = owned;
        self.child = Some(child);
        Ok(())
    }

    fn spawn(&self) -> anyhow::Result<Child> {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.log_path())?;
        let mut command = match self.wrapper.split_first() {
            None => Command::new(binary()?),
            Some((program, arguments)) => {
                let mut command = Command::new(program);
                command.args(arguments).arg(binary()?);
                command
            }
        };
        command
            .args(["--data-dir", &self.data_dir().to_string_lossy()])
            .args(["--listen", &self.kafka, "--http-listen", &self.http])
            .args(["--grpc-listen", &self.grpc])
            .args(self.config_path().exists().then(|| self.config_arg()))
            .args(self.settings.iter().flat_map(|s| ["--set", s]))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(log);
        command.spawn().context("starting chronosdb")
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&mut self) -> anyhow::Result<()> {
        if let Some(mut child) = self.child.take() {
            child.kill()?;
            child.wait()?;
        }
        Ok(())
    }

    /// Stops the process with SIGTERM. Returns its exit status.
    pub fn stop(&mut self) -> anyhow::Result<ExitStatus> {
        let mut child = self.child.take().context("not running")?;
        Command::new("kill").arg(child.id().to_string()).status()?;
        Ok(child.wait()?)
    }

    /// Returns the process id while the node runs.
    pub fn pid(&self) -> u32 {
        self.child.as_ref().map_or(0, Child::id)
    }

    /// Sends a signal to the node, for example `-STOP`.
    pub fn signal(&self, name: &str) -> anyhow::Result<()> {
        tool::run(Command::new("kill").args([name, &self.pid().to_string()])).map(drop)
    }

    /// Returns the data folder.
    pub fn data_dir(&self) -> PathBuf {
        self.data.clone()
    }

    /// Returns a folder for other files of the test, outside of the data folder.
    pub fn scratch(&self) -> &Path {
        self.dir.path()
    }

    /// Returns everything that the node has logged.
    pub fn log(&self) -> String {
        read_log(&self.log_path())
    }

    /// Returns the resident memory in bytes.
    pub fn resident_bytes(&self) -> u64 {
        let statm =
            std::fs::read_to_string(format!("/proc/{}/statm", self.pid())).unwrap_or_default();
        statm
            .split_whitespace()
            .nth(1)
            .and_then(|p| p.parse::<u64>().ok())
            .unwrap_or(0)
            * 4096
    }

    /// Returns the highest resident memory so far, in bytes.
    pub fn peak_bytes(&self) -> u64 {
        let status =
            std::fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap_or_default();
        let line = status
            .lines()
            .find_map(|line| line.strip_prefix("VmHWM:"))
            .unwrap_or_default();
        let kib = line.split_whitespace().next();
        kib.and_then(|n| n.parse::<u64>().ok()).unwrap_or(0) * 1024
    }

    /// Returns the user and system time so far, in seconds.
    pub fn cpu_seconds(&self) -> f64 {
        let stat =
            std::fs::read_to_string(format!("/proc/{}/stat", self.pid())).unwrap_or_default();
        let fields: Vec<f64> = stat
            .rsplit_once(')')
            .map_or("", |(_, rest)| rest)
            .split_whitespace()
            .map(|f| f.parse().unwrap_or(0.0))
            .collect();
        (fields.get(11).unwrap_or(&0.0) + fields.get(12).unwrap_or(&0.0)) / 100.0
    }

    fn log_path(&self) -> PathBuf {
        self.dir.path().join("chronosdb.log")
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        // A failed test already has an error of its own.
        let _ = self.kill();
        assert_no_panic(&self.log_path());
    }
}
