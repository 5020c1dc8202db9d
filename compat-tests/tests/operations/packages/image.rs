//! The container image in podman.
// pytestmark: long(target="test-packages")

use std::{env::consts::ARCH, fs, path::Path, process::Command, time::Duration};

use compat_tests::tool;
use tempfile::TempDir;

use crate::packages::{can_run, package, try_delay};

const START_TIMEOUT: Duration = Duration::from_mins(1);
const BUNDLE: &str = "/etc/ssl/certs/ca-certificates.crt";

/// Podman with its own storage. Its containers are removed when dropped.
struct Podman {
    folder: TempDir,
}

impl Podman {
    /// Loads the image. Returns `None` if containers cannot run on this machine.
    fn start() -> Option<Self> {
        if !can_run(&["podman", "runc", "nsenter"]) {
            return None;
        }
        let folder = TempDir::new().unwrap();
        // Podman limits itself to 32,768 processes, and some machines do not let it raise the limit for a container.
        let settings = "[containers]\ndefault_ulimits = [\"nofile=4096:4096\", \"nproc=4096:4096\"]\n\
                        [engine]\ncgroup_manager = \"cgroupfs\"\nruntime = \"runc\"\n";
        fs::write(folder.path().join("containers.conf"), settings).unwrap();
        let podman = Self { folder };
        podman.run(&[
            "load",
            "--input",
            &package(&format!("image-{ARCH}.tar")).to_string_lossy(),
        ]);
        let (_, version) =
            podman.try_run(&["run", "--rm", "--network=none", "chronosdb", "--version"]);
        if version.contains("chronosdb 0") {
            return Some(podman);
        }
        tool::skip(&format!("containers do not run here: {version}"));
        None
    }

    /// Runs a command. Returns its exit code and both of its outputs.
    fn try_run(&self, args: &[&str]) -> (i32, String) {
        let done = Command::new("podman")
            .args(["--storage-driver=vfs", "--root"])
            .arg(self.folder.path().join("root"))
            .arg("--runroot")
            .arg(self.folder.path().join("run"))
            .args(args)
            .env(
                "CONTAINERS_CONF",
                self.folder.path().join("containers.conf"),
            )
            .env("PODMAN_IGNORE_CGROUPSV1_WARNING", "1")
            .output()
            .unwrap();
        let output = [done.stdout, done.stderr].concat();
        let output = String::from_utf8_lossy(&output).into_owned();
        (done.status.code().unwrap_or(-1), output)
    }

    /// Runs a command, which must succeed, and returns both of its outputs.
    fn run(&self, args: &[&str]) -> String {
        let (code, output) = self.try_run(args);
        assert_eq!(code, 0, "{args:?}\n{output}");
        output
    }

    /// Returns the process id of a container.
    fn pid(&self, container: &str) -> String {
        let pid = self.run(&["inspect", "--format={{.State.Pid}}", container]);
        pid.lines().next().unwrap().to_owned()
    }
}

impl Drop for Podman {
    fn drop(&mut self) {
        self.try_run(&["rm", "--all", "--force", "--volumes"]);
        self.try_run(&["rmi", "--all", "--force"]);
    }
}

#[tokio::test]
async fn the_image_runs_read_only_and_keeps_its_data_in_a_volume() {
    let Some(podman) = Podman::start() else {
        return;
    };
    let allow = "--env=CHRONOS_INSECURE_LISTEN_ANYWHERE=true";
    let run = ["run", "--detach", "--read-only", "--network=none", allow];
    podman.run(
        &[
            &run[..],
            &["--name=n1", "--volume=data:/var/lib/chronosdb", "chronosdb"],
        ]
        .concat(),
    );
    let healthy = || {
        let (code, output) = podman.try_run(&["healthcheck", "run", "n1"]);
        anyhow::ensure!(code == 0, "{output}");
        Ok(())
    };
    tool::eventually(START_TIMEOUT, healthy).await.unwrap();
    try_delay(
        &["nsenter", "--net", "--target", &podman.pid("n1")],
        "127.0.0.1:9092",
    );
    podman.run(&["stop", "n1"]);
    podman.run(&["start", "n1"]);
    tool::eventually(START_TIMEOUT, healthy).await.unwrap();
    let consume = ["consume", "t1", "--from-beginning", "--limit=1"];
    let read = podman.run(&[&["exec", "n1", "chronosctl"], &consume[..]].concat());
    assert!(read.contains("hello"), "{read}");
}

#[test]
fn a_container_that_cannot_work_says_what_to_do() {
    let Some(podman) = Podman::start() else {
        return;
    };
    let run = ["run", "--rm", "--network=none"];
    let (code, output) = podman.try_run(&[&run[..], &["chronosdb"]].concat());
    assert_eq!(code, 2, "{output}");
    assert!(
        output.contains("CHRONOS_INSECURE_LISTEN_ANYWHERE=true"),
        "{output}"
    );

    let data = TempDir::new().unwrap();
    let volume = format!("--volume={}:/var/lib/chronosdb", data.path().display());
    let allow = "--env=CHRONOS_INSECURE_LISTEN_ANYWHERE=true";
    let (code, output) = podman.try_run(&[&run[..], &[allow, &volume, "chronosdb"]].concat());
    assert_eq!(code, 1, "{output}");
    assert!(
        output.contains("run: chown -R 10001 /var/lib/chronosdb"),
        "{output}"
    );
    assert_eq!(fs::read_dir(data.path()).unwrap().count(), 0);
}

/// Serves the files of a folder by HTTPS, in a network namespace of its own. It ends when it is dropped.
async fn https_server(folder: &Path) -> tokio::process::Child {
    let serve = "ip link set lo up && exec openssl s_server -WWW -accept 127.0.0.1:8443 -cert node.pem > server.log 2>&1";
    let server = tokio::process::Command::new("unshare")
        .args(["--net", "sh", "-c", serve])
        .current_dir(folder)
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let listens = || {
        anyhow::ensure!(fs::read_to_string(folder.join("server.log"))?.contains("ACCEPT"));
        Ok(())
    };
    tool::eventually(START_TIMEOUT, listens).await.unwrap();
    server
}

#[tokio::test]
async fn the_image_has_certificate_authorities_and_is_healthy_with_tls() {
    let Some(podman) = Podman::start().filter(|_| can_run(&["unshare", "ip"])) else {
        return;
    };
    let folder = TempDir::new().unwrap();
    let path = |name: &str| folder.path().join(name);
    tool::make_certificates(folder.path(), &[]).unwrap();
    let key = serde_json::json!({"kty": "OKP", "crv": "Ed25519", "x": "A".repeat(43)});
    fs::write(path("keys.json"), format!(r#"{{"keys": [{key}]}}"#)).unwrap();
    let server = https_server(folder.path()).await;
    let pem = fs::read_to_string(path("node.pem")).unwrap();
    let options = [
        &format!("--network=ns:/proc/{}/ns/net", server.id().unwrap()),
        "--env=CHRONOS_LISTENERS=SASL_SSL://0.0.0.0:9092",
        "--env=CHRONOS_ADVERTISED_LISTENERS=SASL_SSL://localhost:9092",
        "--env=CHRONOS_BOOTSTRAP_USER=admin",
        "--env=CHRONOS_BOOTSTRAP_PASSWORD=password",
        "--env=CHRONOS_SASL_ENABLED_MECHANISMS=SCRAM-SHA-256,OAUTHBEARER",
        "--env=CHRONOS_SASL_OAUTHBEARER_JWKS_ENDPOINT_URL=https://127.0.0.1:8443/keys.json",
        "--env=CHRONOS_SASL_OAUTHBEARER_EXPECTED_ISSUER=tests",
        "--env=CHRONOS_SASL_OAUTHBEARER_EXPECTED_AUDIENCE=chronos",
        &format!("--env=CHRONOS_SSL_KEYSTORE_KEY={pem}"),
        &format!("--env=CHRONOS_SSL_KEYSTORE_CERTIFICATE_CHAIN={pem}"),
        "chronosdb",
    ];
    // A node reads the keys of the issuer at its start.
    podman.run(&[&["run", "--detach", "--name=n1"], &options[..]].concat());
    let distrusts = || {
        let log = podman.run(&["logs", "n1"]);
        anyhow::ensure!(log.contains("UnknownIssuer"), "{log}");
        Ok(())
    };
    tool::eventually(START_TIMEOUT, distrusts).await.unwrap();
    podman.run(&["stop", "n1"]);

    let copy = path("bundle.crt").display().to_string();
    podman.run(&["cp", &format!("n1:{BUNDLE}"), &copy]);
    let bundle = fs::read_to_string(&copy).unwrap();
    assert!(bundle.matches("BEGIN CERTIFICATE").count() > 50);
    fs::write(&copy, bundle + &fs::read_to_string(path("ca.pem")).unwrap()).unwrap();
    let volume = format!("--volume={copy}:{BUNDLE}:ro");
    podman.run(&[&["run", "--detach", "--name=n2", &volume], &options[..]].concat());
    let healthy = || {
        let (code, output) = podman.try_run(&["healthcheck", "run", "n2"]);
        let log = podman.run(&["logs", "n2"]);
        anyhow::ensure!(code == 0, "{output}{log}");
        let served = fs::read_to_string(path("server.log"))?;
        anyhow::ensure!(served.contains("FILE:keys.json"), "{served}{log}");
        anyhow::ensure!(!log.contains("cannot read the keys"), "{log}");
        Ok(())
    };
    tool::eventually(START_TIMEOUT, healthy).await.unwrap();
}
