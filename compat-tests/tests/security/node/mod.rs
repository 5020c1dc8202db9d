//! Checks nodes with logins and ACLs: their start, gRPC and HTTP, and a cluster. `security/test_clients.py` checks Kafka's clients.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test that cannot go on has failed"
)]

mod cluster;
mod forward_settings;
mod grpc;
mod secrets;
mod start;

use std::{
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use compat_tests::{cluster::Broker, ctl, tool};
use tempfile::TempDir;

const TIMEOUT: Duration = Duration::from_secs(30);
/// The password of all users.
const PASSWORD: &str = "correct horse";
/// The settings of a node with ACLs and the user `admin`.
const PROTECTED: [&str; 3] = [
    "authorizer.class.name=StandardAuthorizer",
    "bootstrap.user=admin",
    "bootstrap.password=correct horse",
];

/// Certificates and the properties of clients.
struct Files {
    folder: TempDir,
    protocol: &'static str,
}

impl Files {
    /// Makes a certificate for localhost and `hosts`.
    fn new(protocol: &'static str, hosts: &[String]) -> Self {
        let folder = TempDir::new().unwrap();
        tool::make_certificates(folder.path(), hosts).unwrap();
        Self { folder, protocol }
    }

    fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    /// Starts a node with the user `admin`.
    fn start(&self) -> Broker {
        let listener = format!("listeners={}://127.0.0.1:0", self.protocol);
        let keystore = format!("ssl.keystore.location={}", self.path("node.pem"));
        Broker::start(&[&PROTECTED[..], &[&listener, &keystore]].concat()).unwrap()
    }

    /// Returns the file with the properties of a user.
    fn properties(&self, user: &str) -> String {
        let (path, protocol, authority) = (self.path(user), self.protocol, self.path("ca.pem"));
        let text = format!(
            "security.protocol={protocol}\nssl.ca.location={authority}\nsasl.mechanism=SCRAM-SHA-256\nsasl.username={user}\nsasl.password={PASSWORD}\n"
        );
        std::fs::write(&path, text).unwrap();
        path
    }

    /// Runs `chronosctl` as a user. The arguments are separated by blanks.
    fn run(&self, node: &Broker, user: &str, arguments: &str) -> anyhow::Result<String> {
        let file = self.properties(user);
        let all: Vec<&str> = ["--command-config", &file]
            .into_iter()
            .chain(arguments.split(' '))
            .collect();
        ctl::text(node, &all)
    }

    /// Runs `chronosdb user add` for the folder of a node.
    fn add_user(&self, data: &Path, arguments: &[&str]) -> anyhow::Result<String> {
        let password = PathBuf::from(self.path("password"));
        std::fs::write(&password, format!("{PASSWORD}\r\n"))?;
        let mut command = Command::new(compat_tests::cluster::binary()?);
        command
            .arg("--data-dir")
            .arg(data)
            .args(["user", "add"])
            .args(arguments);
        let done = command.stdin(std::fs::File::open(password)?).output()?;
        anyhow::ensure!(
            done.status.success(),
            "{}",
            String::from_utf8_lossy(&done.stderr)
        );
        Ok(String::from_utf8(done.stdout)?)
    }

    /// Returns the status and the body of an HTTP request as a user; without one, it has no login.
    fn get(&self, node: &Broker, user: Option<&str>, path: &str) -> (u16, String) {
        let scheme = if self.protocol.ends_with("SSL") {
            "https"
        } else {
            "http"
        };
        let mut curl = Command::new("curl");
        curl.args([
            "--silent",
            "--noproxy",
            "*",
            "--write-out",
            "\n%{http_code}",
            "--cacert",
            &self.path("ca.pem"),
        ]);
        curl.args(
            user.into_iter()
                .flat_map(|user| ["--user".to_owned(), format!("{user}:{PASSWORD}")]),
        );
        let page = tool::run(curl.arg(format!("{scheme}://{}{path}", node.http))).unwrap();
        let (body, status) = page.trim_end().rsplit_once('\n').unwrap();
        (status.parse().unwrap(), body.into())
    }
}

/// Waits until the log of a node has a text.
async fn logs(node: &Broker, text: &str) {
    let found = tool::eventually(TIMEOUT, || {
        anyhow::ensure!(node.log().contains(text), "the log lacks {text:?}");
        Ok(())
    });
    found
        .await
        .unwrap_or_else(|error| panic!("{error}\n{}", node.log()));
}
