//! Runs the first section of the page on security against the node of `make secure`.
// pytestmark: slow

use std::{
    fs,
    io::{BufRead, BufReader},
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use compat_tests::{
    cluster::{assert_no_panic, binary},
    tool,
};
use tempfile::TempDir;

use super::{ADDRESSES, Example, examples, page};

/// The languages of the page's programs, and the files that its commands run.
const PROGRAMS: [(&str, &str); 4] = [
    ("java", "Produce.java"),
    ("python", "produce.py"),
    ("go", "produce.go"),
    ("js", "produce.js"),
];

/// The node that `scripts/secure.sh` starts. It is killed when dropped.
struct SecureNode {
    child: Child,
    folder: PathBuf,
    ready_line: String,
}

impl SecureNode {
    fn start(folder: &Path) -> Self {
        let log = folder.join("chronosdb.log");
        let child = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/secure.sh"))
            .args(["--listen", "SASL_SSL://127.0.0.1:0"])
            .args(["--http-listen", "127.0.0.1:0"])
            .args(["--grpc-listen", "127.0.0.1:0"])
            .current_dir(folder)
            .env("CHRONOSDB_BIN", binary().unwrap())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(fs::File::create(&log).unwrap())
            .spawn()
            .unwrap();
        let mut node = Self {
            child,
            folder: folder.to_owned(),
            ready_line: String::new(),
        };
        let mut stdout = BufReader::new(node.child.stdout.as_mut().unwrap());
        stdout.read_line(&mut node.ready_line).unwrap();
        let log = fs::read_to_string(log).unwrap();
        assert!(node.ready_line.starts_with("ready "), "{log}");
        node
    }

    /// Returns an address of the ready line.
    fn address(&self, field: &str) -> &str {
        let mut words = self.ready_line.split_whitespace();
        words.find_map(|word| word.strip_prefix(field)).unwrap()
    }

    fn with_own_address(&self, text: &str) -> String {
        text.replace(ADDRESSES[0], self.address("kafka="))
    }

    /// Runs a command after the page's `export` commands so far. Only a command whose output is shown may fail.
    fn check(&self, exports: &str, Example { command, shown }: &Example) {
        println!("$ {command}");
        let (programs, python) = (binary().unwrap(), tool::python().unwrap());
        let path = format!(
            "{}:{}:{}:/usr/local/go/bin",
            programs.parent().unwrap().display(),
            python.parent().unwrap().display(),
            std::env::var("PATH").unwrap_or_default()
        );
        let text = format!("{exports}{}", self.with_own_address(command));
        let output = Command::new("bash")
            .args(["-o", "pipefail", "-c", &text])
            .current_dir(&self.folder)
            .env("PATH", path)
            .env("NODE_PATH", tool::clients("node/node_modules").unwrap())
            .env("CHRONOS_BOOTSTRAP", self.address("kafka="))
            .env("CHRONOS_HTTP", self.address("http="))
            .env("CHRONOS_ADMIN", self.address("grpc="))
            .env("XDG_CONFIG_HOME", &self.folder)
            .stdin(Stdio::null())
            .output()
            .unwrap();
        let printed = [output.stdout, output.stderr].concat();
        let printed = String::from_utf8_lossy(&printed);
        if shown.is_empty() {
            assert!(output.status.success(), "{command}\n{printed}");
        } else {
            assert_eq!(printed.lines().collect::<Vec<_>>(), *shown, "{command}");
        }
    }
}

impl Drop for SecureNode {
    fn drop(&mut self) {
        // A failed test already has an error of its own.
        let _ = self.child.kill();
        let _ = self.child.wait();
        assert_no_panic(&self.folder.join("chronosdb.log"));
    }
}

/// Writes the page's programs to the node's folder, beside the libraries of the client suites.
fn write_programs(node: &SecureNode, page: &str) {
    for (language, file) in PROGRAMS {
        let (_, rest) = page.split_once(&format!("```{language}\n")).unwrap();
        let (program, _) = rest.split_once("```").unwrap();
        fs::write(node.folder.join(file), node.with_own_address(program)).unwrap();
    }
    let jars = tool::clients("java/deps").unwrap();
    symlink(jars, node.folder.join("jars")).unwrap();
    let suite = Path::new(env!("CARGO_MANIFEST_DIR")).join("suites/go");
    for file in ["go.mod", "go.sum"] {
        fs::copy(suite.join(file), node.folder.join(file)).unwrap();
    }
}

#[test]
fn the_page_on_security() {
    let is_prepared = |client| tool::clients(client).is_ok();
    if !tool::is_there("kcat")
        || !["python", "java", "go", "node"]
            .into_iter()
            .all(is_prepared)
    {
        tool::skip("a client is missing: run scripts/clients.sh");
        return;
    }
    let page = page("docs/operating/security.md");
    let (page, _reference) = page.split_once("\n## Listeners\n").unwrap();
    let folder = TempDir::new().unwrap();
    let node = SecureNode::start(folder.path());
    write_programs(&node, page);
    let mut exports = String::new();
    for example in examples(page) {
        if example.command.starts_with("export ") {
            exports = format!("{exports}{}\n", example.command);
        } else {
            node.check(&exports, &example);
        }
    }

    // After a restart, the logins and ACLs still hold, and each of the five producers has written one record.
    drop(node);
    let node = SecureNode::start(folder.path());
    let read = "```console\n\
        $ chronosctl acl add --user app --operation read --topic orders\n\
        $ echo again | kcat -P -b 127.0.0.1:9092 -t orders\n\
        $ kcat -C -q -e -b 127.0.0.1:9092 -t orders | sort | uniq -c | xargs\n\
        1 again 5 hello\n";
    for example in examples(read) {
        node.check(&exports, &example);
    }
}
