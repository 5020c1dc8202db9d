//! Installs what `make dist` builds, as its users do: the archive in an empty folder, the Debian package on a booted
//! Debian, the image in podman. Each must then deliver a held record to kcat. The files are built from the binaries
//! under test.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]
#![expect(clippy::print_stdout, reason = "the script says what it has built")]

mod archive;
mod booted;
mod debian;
mod image;

use std::{
    fs::File,
    path::{Path, PathBuf},
    process::Command,
};

use compat_tests::{cluster, tool};

/// Returns the folder with the packages. Builds them if the binaries or the files in `deploy` are newer.
fn packages() -> PathBuf {
    let top = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let binaries = cluster::binary().unwrap().parent().unwrap().to_owned();
    let folder = binaries.join("dist");
    std::fs::create_dir_all(&folder).unwrap();
    // All tests use the same packages. The first one builds them.
    let lock = File::create(binaries.join("dist.lock")).unwrap();
    lock.lock().unwrap();
    let script = top.join("scripts/dist.sh");
    let is_current = Command::new("find")
        .args([binaries.join("chronosdb"), binaries.join("chronosctl")])
        .args([&script, &top.join("deploy")])
        .arg("-newer")
        .arg(folder.join("SHA256SUMS"))
        .output()
        .is_ok_and(|found| found.status.success() && found.stdout.is_empty());
    if !is_current {
        let mut command = Command::new(script);
        command.args(["archive", "debian", "image"]);
        // The default level takes minutes for programs without optimization.
        command.env("DPKG_DEB_COMPRESSOR_LEVEL", "0");
        command.env("BINARIES", &binaries).env("DIST", &folder);
        println!("{}", tool::run(&mut command).unwrap());
    }
    folder
}

/// Returns the path of the package whose name has this ending.
fn package(ending: &str) -> PathBuf {
    let files = std::fs::read_dir(packages()).unwrap();
    let mut files = files.map(|file| file.unwrap().path());
    let named = |path: &PathBuf| path.to_string_lossy().ends_with(ending);
    files.find(named).unwrap()
}

/// Sends a record and a held one with kcat, and reads both. The node must have no topics yet.
fn try_delay(wrapper: &[&str], address: &str) {
    let write = &format!("echo hello | kcat -P -b {address} -t t1");
    let write_later =
        &format!("echo later | kcat -P -b {address} -t t1 -H chronos-deliver-after=5s");
    let read = format!("kcat -C -q -b {address} -t t1 -o beginning -f '%o %s\\n'");
    let shell = |script: &str| {
        let words = [wrapper, &["sh", "-c", script]].concat();
        let mut command = Command::new(words.first().unwrap());
        command.args(words.iter().skip(1));
        command
    };
    tool::run(&mut shell(write)).unwrap();
    tool::run(&mut shell(write_later)).unwrap();
    // Without a count, this command waits for more records until it is interrupted.
    let lines = tool::run(&mut shell(&format!("{read} -c 2"))).unwrap();
    assert_eq!(lines, "0 hello\n2 later\n");
}

/// Returns whether all programs are installed and the user is root. Otherwise the test says what is missing. In CI it
/// fails then.
fn can_run(programs: &[&str]) -> bool {
    let missing: Vec<&&str> = programs.iter().filter(|p| !tool::is_there(p)).collect();
    let why = if !missing.is_empty() {
        format!("{missing:?} missing: run scripts/packages.sh package-tests")
    } else if !tool::is_root() {
        "it needs root".to_owned()
    } else {
        return true;
    };
    tool::skip(&why);
    false
}
