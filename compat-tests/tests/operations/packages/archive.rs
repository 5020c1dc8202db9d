//! The archive: unpacked in an empty folder, it runs without an installation.
// pytestmark: long(target="test-packages")

use std::{
    env::consts::ARCH,
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use compat_tests::tool;
use tempfile::TempDir;

use crate::packages::{package, try_delay};

/// The archive in a temporary folder.
struct Unpacked {
    _folder: TempDir,
    top: PathBuf,
}

fn unpack() -> Unpacked {
    let folder = TempDir::new().unwrap();
    let archive = package(&format!("linux-{ARCH}.tar.gz"));
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(archive).current_dir(folder.path());
    tool::run(&mut tar).unwrap();
    let top = std::fs::read_dir(folder.path()).unwrap().next().unwrap();
    let top = top.unwrap().path();
    Unpacked {
        _folder: folder,
        top,
    }
}

#[test]
fn the_node_runs_from_the_folder_of_the_archive() {
    let unpacked = unpack();
    let mut node = Command::new("bin/chronosdb")
        .current_dir(&unpacked.top)
        .args(["--data-dir", "./data", "--listen", "127.0.0.1:0"])
        .args(["--http-listen", "127.0.0.1:0"])
        .args(["--grpc-listen", "127.0.0.1:0"])
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut ready = String::new();
    BufReader::new(node.stdout.take().unwrap())
        .read_line(&mut ready)
        .unwrap();
    let address = |name: &str| {
        let mut words = ready.split_whitespace();
        words.find_map(|word| word.strip_prefix(name)).unwrap()
    };
    try_delay(&[], address("kafka="));
    let mut info = Command::new(unpacked.top.join("bin/chronosctl"));
    info.args(["--admin", address("grpc="), "cluster", "info"]);
    tool::run(&mut info).unwrap();
    node.kill().unwrap();
    node.wait().unwrap();
}

#[test]
fn the_programs_run_with_glibc_2_34() {
    let unpacked = unpack();
    for program in ["bin/chronosdb", "bin/chronosctl"] {
        let mut objdump = Command::new("objdump");
        let symbols = tool::run(objdump.arg("-T").arg(unpacked.top.join(program))).unwrap();
        let versions = symbols.split("(GLIBC_2.").skip(1);
        let versions = versions.map(|rest| rest.split([')', '.']).next().unwrap());
        let newest: u32 = versions.map(|minor| minor.parse().unwrap()).max().unwrap();
        assert!(newest <= 34, "{program} needs glibc 2.{newest}");
        assert!(!symbols.contains("GLIBCXX"), "{program} needs libstdc++.so");
    }
}

#[test]
fn the_archive_has_manuals_completions_licenses_and_a_unit() {
    let unpacked = unpack();
    let file = |path: &str| std::fs::read_to_string(unpacked.top.join(path)).unwrap();
    for (path, text) in [
        ("share/man/man1/chronosdb.1", "chronosdb \\-"),
        (
            "share/man/man1/chronosctl-topic-create.1",
            "\\-\\-partitions",
        ),
        (
            "share/bash-completion/completions/chronosctl",
            "--deliver-after",
        ),
        ("share/zsh/vendor-completions/_chronosdb", "--data-dir"),
        (
            "share/fish/vendor_completions.d/chronosctl.fish",
            "deliver-after",
        ),
        ("share/doc/chronosdb/LICENSE", "Apache License"),
        (
            "share/doc/chronosdb/third-party-licenses.txt",
            "rocksdb/LICENSE",
        ),
        (
            "lib/systemd/system/chronosdb.service",
            "/usr/local/bin/chronosdb",
        ),
        ("lib/sysusers.d/chronosdb.conf", "u chronos"),
    ] {
        assert!(file(path).contains(text), "{path} without {text}");
    }
}

#[test]
fn the_sample_settings_are_the_defaults() {
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/chronos.toml");
    let sample = std::fs::read_to_string(sample).unwrap();
    let print = |config: &Path| {
        let mut command = Command::new(compat_tests::cluster::binary().unwrap());
        command.args(["config", "print", "--config"]).arg(config);
        let printed = tool::run(&mut command).unwrap();
        let values = printed
            .lines()
            .map(|line| line.split("  # ").next().unwrap());
        values.map(str::to_owned).collect::<Vec<_>>()
    };
    let folder = TempDir::new().unwrap();
    let (empty, all) = (folder.path().join("empty"), folder.path().join("all"));
    std::fs::write(&empty, "").unwrap();
    // The address of clients and the forward job are examples.
    let settings = sample.lines().filter_map(|line| line.strip_prefix('#'));
    let is_example = |line: &&str| line.starts_with("advertised") || line.starts_with("forward");
    let settings = settings.filter(|line| line.contains(" = ") && !is_example(line));
    let settings: Vec<&str> = settings.filter(|line| !line.starts_with(' ')).collect();
    assert!(settings.len() > 5, "{settings:?}");
    std::fs::write(&all, settings.join("\n")).unwrap();
    assert_eq!(print(&all), print(&empty));
}
