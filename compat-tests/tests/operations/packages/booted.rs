//! A Debian that systemd-nspawn boots. Its own network has only the loopback address, and its files are gone when it stops.

use std::{
    path::Path,
    process::{Child, Command, Stdio},
    time::Duration,
};

use anyhow::{Context, ensure};
use compat_tests::tool;

/// A running Debian. It is stopped when dropped.
pub(crate) struct Debian {
    nspawn: Child,
    /// The process id of its systemd.
    init: String,
}

impl Debian {
    /// Boots a Debian that `scripts/clients.sh` has installed. The folder `packages` is at `/packages` in it.
    pub(crate) async fn boot(packages: &Path) -> anyhow::Result<Self> {
        let nspawn = Command::new("systemd-nspawn")
            .args(["--quiet", "--boot", "--volatile=overlay", "--directory"])
            .arg(tool::clients("debian/root")?)
            .args(["--register=no", "--keep-unit", "--private-network"])
            .arg(format!("--bind-ro={}:/packages", packages.display()))
            .arg("--console=pipe")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()?;
        let children = format!("/proc/{0}/task/{0}/children", nspawn.id());
        let mut debian = Self {
            nspawn,
            init: String::new(),
        };
        tool::eventually(Duration::from_mins(1), || {
            let child = std::fs::read_to_string(&children).context("it has ended")?;
            child.trim().clone_into(&mut debian.init);
            ensure!(!debian.init.is_empty(), "it has no process");
            let state = debian.try_sh("systemctl is-system-running");
            // Without the services of a whole machine, the state may also be "degraded".
            ensure!(
                state.1.contains("running") || state.1.contains("degraded"),
                "state {}",
                state.1
            );
            Ok(())
        })
        .await?;
        Ok(debian)
    }

    /// Returns the command line that runs a program of this machine in the network of the Debian.
    pub(crate) fn in_network(&self) -> [&str; 4] {
        ["nsenter", "--net", "--target", &self.init]
    }

    /// Runs a script and returns whether it succeeded, and both of its outputs.
    pub(crate) fn try_sh(&self, script: &str) -> (bool, String) {
        let done = Command::new("nsenter")
            .args(["--all", "--target", &self.init, "sh", "-c"])
            .arg(format!("exec 2>&1; {script}"))
            .env("PATH", "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
            .env("DEBIAN_FRONTEND", "noninteractive")
            .stdin(Stdio::null())
            .output()
            .unwrap();
        let output = String::from_utf8_lossy(&done.stdout).into_owned();
        (done.status.success(), output)
    }

    /// Runs a script, which must succeed, and returns both of its outputs.
    pub(crate) fn sh(&self, script: &str) -> String {
        let (succeeded, output) = self.try_sh(script);
        assert!(succeeded, "{script}\n{output}");
        output
    }
}

impl Drop for Debian {
    fn drop(&mut self) {
        // SIGTERM makes systemd-nspawn stop the Debian.
        let pid = self.nspawn.id().to_string();
        let _ = Command::new("kill").arg(pid).status();
        let _ = self.nspawn.wait();
    }
}
