//! The Debian package on a booted Debian: installation, upgrade, removal, and mistakes.
//!
//! Booted Debians share their control groups. After a crash of its node, one systemd would wait for the node of another, so each test runs alone.
// pytestmark: long(target="test-packages"), alone

use std::{env::consts::ARCH, process::Command};

use compat_tests::tool;
use tempfile::TempDir;

use crate::packages::{booted::Debian, can_run, package, try_delay};

/// Installs a package as `apt-get install ./chronosdb.deb` does when nobody can answer questions.
const INSTALL: &str = "dpkg --force-confold --install";
const READ: &str = "chronosctl consume t1 --from-beginning --limit 2 -o json";
const WAIT_UNTIL_READY: &str =
    "timeout 60 sh -c 'until chronosctl cluster info 2> /dev/null; do sleep 0.2; done' ||
    { systemctl status --lines=30 chronosdb; false; }";

/// Boots a Debian. The folder `/packages` has the package and a later version of it.
async fn boot() -> Option<(Debian, TempDir)> {
    if !can_run(&["systemd-nspawn", "nsenter", "dpkg-deb"]) {
        return None;
    }
    let folder = TempDir::new().unwrap();
    let script = r#"dpkg-deb -R "$1" "$2/x" && sed -i 's/^Version: .*/Version: 99/' "$2/x/DEBIAN/control" &&
        dpkg-deb -Znone --root-owner-group -b "$2/x" "$2/later.deb" && cp "$1" "$2/chronosdb.deb" && rm -r "$2/x""#;
    let mut repack = Command::new("sh");
    repack.args(["-c", script, "sh"]);
    tool::run(repack.arg(package(".deb")).arg(folder.path())).unwrap();
    let mut unpack = Command::new("tar");
    unpack.args(["--strip-components=1", "--one-top-level=archive", "-xzf"]);
    unpack.arg(package(&format!("linux-{ARCH}.tar.gz")));
    tool::run(unpack.current_dir(folder.path())).unwrap();
    match Debian::boot(folder.path()).await {
        Ok(debian) => Some((debian, folder)),
        Err(error) => {
            tool::skip(&format!("systemd does not boot here: {error:#}"));
            None
        }
    }
}

#[tokio::test]
async fn data_and_settings_survive_upgrade_and_removal_and_data_survives_a_purge() {
    let Some((debian, _packages)) = boot().await else {
        return;
    };
    debian.sh(&format!("{INSTALL} /packages/chronosdb.deb"));
    // The service runs as soon as the package is installed, and clients can connect.
    try_delay(&debian.in_network(), "127.0.0.1:9092");
    let written = debian.sh(READ);
    assert_eq!(
        debian.sh("stat -c %U /var/lib/chronosdb/1").trim(),
        "chronos"
    );

    debian.sh("echo 'num.partitions = 3' >> /etc/chronos/chronos.toml");
    let before = debian.sh("systemctl show -P MainPID chronosdb");
    debian.sh(&format!("{INSTALL} /packages/later.deb"));
    let after = debian.sh("systemctl show -P MainPID chronosdb");
    assert_ne!(before, after, "the new program runs");
    assert_eq!(debian.sh(READ), written);
    assert!(
        debian
            .sh("chronosctl config get num.partitions")
            .contains('3')
    );

    debian.sh("dpkg --remove chronosdb");
    assert!(!debian.try_sh("pidof chronosdb").0, "the node has stopped");
    debian.sh(&format!("{INSTALL} /packages/chronosdb.deb"));
    assert_eq!(debian.sh(READ), written);
    assert!(
        debian
            .sh("chronosctl config get num.partitions")
            .contains('3')
    );

    let said = debian.sh("dpkg --purge chronosdb 2>&1");
    assert!(!debian.try_sh("ls -d /etc/chronos").0);
    debian.sh("ls /var/lib/chronosdb/1");
    let delete = said.lines().find_map(|line| line.split("run: ").nth(1));
    debian.sh(delete.unwrap());
    assert!(!debian.try_sh("ls -d /var/lib/chronosdb").0);
}

#[tokio::test]
async fn the_service_is_hardened_and_starts_again_after_a_crash() {
    let Some((debian, _packages)) = boot().await else {
        return;
    };
    debian.sh(&format!("{INSTALL} /packages/chronosdb.deb"));
    let security = debian.sh("systemd-analyze security chronosdb | tail -n 1");
    let threads =
        "cat /proc/$(systemctl show -P MainPID chronosdb)/task/*/stat | grep -F '(admin)'";
    let priorities = debian.sh(&format!("{threads} | cut -d' ' -f19 | sort -u"));
    assert_eq!(priorities.trim(), "19", "the admin API has a low priority");
    let level = security
        .split_whitespace()
        .find_map(|word| word.parse::<f32>().ok());
    assert!(level.unwrap() <= 2.0, "{security}");

    // The node may start the worker of a forward job, and the worker may connect.
    let refused = "chronosctl topic create t && chronosctl forward start t --to 127.0.0.1:1";
    let printed = debian.try_sh(refused).1;
    assert!(printed.contains("Connection refused"), "{printed}");
    debian.sh("chronosctl forward stop --force");
    debian.sh("kill -9 $(systemctl show -P MainPID chronosdb)");
    debian.sh(WAIT_UNTIL_READY);

    // If root starts the node by hand, some files belong to root. The log has the command that repairs this.
    debian.sh("systemctl stop chronosdb");
    let start = "chronosdb --data-dir /var/lib/chronosdb > /dev/null 2>&1 & node=$!";
    debian.sh(&format!(
        "{start}; {WAIT_UNTIL_READY}; kill $node; wait $node"
    ));
    assert!(!debian.try_sh("systemctl start chronosdb").0);
    let log = debian.sh("journalctl --output=cat --unit=chronosdb --grep=chown --lines=1");
    debian.sh(log.split("run: ").nth(1).unwrap());
    debian.sh(WAIT_UNTIL_READY);

    // A wrong setting is named in the log. A reload changes nothing, and a restart does not try again and again.
    debian.sh("echo 'num.partitons = 3' >> /etc/chronos/chronos.toml; systemctl reload chronosdb");
    let refusal = "unknown setting num.partitons (from file); did you mean num.partitions?";
    debian.sh(&format!(
        "timeout 60 sh -c 'until journalctl -u chronosdb | grep -F \"{refusal}\"; do sleep 0.2; done'"
    ));
    debian.sh("chronosctl cluster info");
    assert!(!debian.try_sh("systemctl restart chronosdb").0);
    assert_eq!(
        debian.sh("systemctl show -P SubState chronosdb").trim(),
        "failed"
    );
}

#[tokio::test]
async fn the_service_waits_for_a_port_that_another_program_uses() {
    let Some((debian, _packages)) = boot().await else {
        return;
    };
    let other = "/packages/archive/bin/chronosdb --data-dir /tmp --grpc-listen 127.0.0.1:0 --http-listen 127.0.0.1:0";
    debian.sh(&format!(
        "systemd-run --unit=other --property=Type=notify {other}"
    ));
    let said = debian.sh(&format!("{INSTALL} /packages/chronosdb.deb"));
    assert!(said.contains("the service does not run"), "{said}");
    assert!(said.contains("cannot bind 127.0.0.1:9092"), "{said}");
    debian.sh("systemctl stop other");
    debian.sh(WAIT_UNTIL_READY);
}

#[tokio::test]
async fn an_installation_by_hand_keeps_running_and_is_named() {
    let Some((debian, _packages)) = boot().await else {
        return;
    };
    // The commands of INSTALL.md.
    let manual = debian.sh("cat /packages/archive/share/doc/chronosdb/INSTALL.md");
    let commands = manual.split("```sh\n").nth(2).unwrap();
    let commands = commands.split("```").next().unwrap();
    let install_by_hand = format!("set -e; umask 077; cd /packages/archive; {commands}");
    debian.sh(&install_by_hand);
    try_delay(&debian.in_network(), "127.0.0.1:9092");
    let written = debian.sh(READ);

    debian.sh("cp /usr/local/lib/systemd/system/chronosdb.service /etc/systemd/system/");
    debian.sh("echo 'num.partitions = 3' >> /etc/chronos/chronos.toml");
    let said = debian.sh(&format!("{INSTALL} /packages/chronosdb.deb"));
    let program = "readlink /proc/$(systemctl show -P MainPID chronosdb)/exe";
    assert_eq!(debian.sh(program).trim(), "/usr/local/bin/chronosdb");
    assert_eq!(debian.sh(READ), written);

    let mut lines = said.lines();
    let replace = lines.find_map(|line| line.split("To use this package's: ").nth(1));
    debian.sh(replace.unwrap());
    assert_eq!(debian.sh(program).trim(), "/usr/bin/chronosdb");
    assert_eq!(debian.sh(READ), written);

    debian.sh(&install_by_hand);
    debian.sh("grep 'num.partitions = 3' /etc/chronos/chronos.toml");
    debian.sh("dpkg --purge chronosdb");
    debian.sh("ls /var/lib/chronosdb/1");
}
