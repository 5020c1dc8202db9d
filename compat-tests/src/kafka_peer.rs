//! Runs a real Apache Kafka. It can be killed and started again with the same port and folder, and is killed when dropped.

use std::{
    fs::File,
    net::TcpListener,
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU16, Ordering},
    time::Duration,
};

use anyhow::{Context, ensure};
use rdkafka::{
    ClientConfig,
    consumer::{BaseConsumer, Consumer},
};
use tempfile::TempDir;

/// The number of ports that Kafka may get, in pairs.
const PORT_PAIRS: u16 = 6_000;
const START_TIMEOUT: Duration = Duration::from_mins(2);
const VALUES_TIMEOUT: Duration = Duration::from_secs(30);
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// A Kafka of a test.
#[derive(Debug)]
pub struct KafkaPeer {
    child: Option<Child>,
    folder: TempDir,
    port: u16,
    settings: Vec<String>,
}

impl KafkaPeer {
    /// Starts Kafka with a new folder and these settings, `KEY=VALUE`.
    pub async fn start(settings: &[&str]) -> anyhow::Result<Self> {
        let mut kafka = Self {
            child: None,
            folder: TempDir::new()?,
            port: free_ports()?,
            settings: settings.iter().map(|&setting| setting.to_owned()).collect(),
        };
        kafka.restart().await?;
        Ok(kafka)
    }

    /// Returns the address for clients.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Starts Kafka again, and waits until it answers.
    pub async fn restart(&mut self) -> anyhow::Result<()> {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.folder.path().join("log"))?;
        let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/peers/kafka-peer"));
        command
            .arg("start")
            .arg(self.folder.path().join("kafka"))
            .args([&self.port.to_string(), "512m"])
            .args(&self.settings)
            // The compiler that starts quickly.
            .env("JAVA_TOOL_OPTIONS", "-XX:TieredStopAtLevel=1")
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        self.child = Some(command.spawn().context("starting kafka-peer")?);
        let client: BaseConsumer = ClientConfig::new()
            .set("bootstrap.servers", self.address())
            .set("reconnect.backoff.max.ms", "200")
            .create()?;
        crate::tool::eventually(START_TIMEOUT, || {
            let metadata = client.fetch_metadata(None, Duration::from_secs(1))?;
            ensure!(!metadata.brokers().is_empty(), "no broker");
            Ok(())
        })
        .await
        .with_context(|| format!("Kafka did not start:\n{}", self.log()))
    }

    /// Waits until partition 0 of a topic has these values.
    pub async fn has_values(&self, topic: &str, values: &[&str]) -> anyhow::Result<()> {
        let found = crate::tool::eventually(VALUES_TIMEOUT, || {
            let found = crate::client::read_all(&self.address(), topic, READ_TIMEOUT)?;
            let found: Vec<&str> = found.iter().map(|found| found.value.as_str()).collect();
            ensure!(found == values, "{topic} has {found:?}");
            Ok(())
        });
        found.await
    }

    /// Kills Kafka with SIGKILL.
    pub fn kill(&mut self) -> anyhow::Result<()> {
        if let Some(mut child) = self.child.take() {
            child.kill()?;
            child.wait()?;
        }
        Ok(())
    }

    /// Returns everything that Kafka has logged.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.folder.path().join("log")).unwrap_or_default()
    }
}

impl Drop for KafkaPeer {
    fn drop(&mut self) {
        // A failed test already has an error of its own.
        let _ = self.kill();
    }
}

/// Returns a port that is free together with the next one, which Kafka's controller uses. The system does not give ports below 32768 to others
/// before Kafka binds them.
fn free_ports() -> anyhow::Result<u16> {
    /// The attempts of all tests of this process, which may run at the same time.
    static ATTEMPTS: AtomicU16 = AtomicU16::new(0);
    let start = u16::try_from(std::process::id() % u32::from(PORT_PAIRS))?;
    let is_free = |port: u16| TcpListener::bind(("127.0.0.1", port)).is_ok();
    (0..PORT_PAIRS)
        .map(|_| ATTEMPTS.fetch_add(1, Ordering::Relaxed) % PORT_PAIRS)
        .map(|attempt| 20_002 + (start + attempt) % PORT_PAIRS * 2)
        .find(|port| is_free(*port) && is_free(port + 1))
        .context("no free ports")
}
