//! Runs the commands of the `console` blocks in the documentation, in order, and compares their output with the page.
#![expect(clippy::print_stdout, reason = "a test prints each command")]
#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod cluster;
mod security;

use std::{
    fs,
    io::{BufRead, BufReader},
    os::unix::process::CommandExt,
    path::Path,
    process::{Command, Stdio},
};

use compat_tests::{
    cluster::{Broker, binary},
    kafka_peer::KafkaPeer,
    tool,
};

/// The Kafka, HTTP and gRPC addresses in the pages. They are replaced by those of the test's node.
const ADDRESSES: [&str; 3] = ["127.0.0.1:9092", "127.0.0.1:9644", "127.0.0.1:9095"];
/// The examples must work with several partitions, where a topic refuses more records than with one.
const SIX_PARTITIONS: &str = "num.partitions=6";
/// Commands in the pages, and what runs instead: `make demo` would build a release, and `make test` would run this test again.
/// `cluster health` fails if the disk of the machine is nearly full.
const REPLACED: [(&str, &str); 3] = [
    ("make demo", "chronosctl demo"),
    ("make test", "true"),
    (
        "chronosctl cluster health",
        "chronosctl cluster health | grep -E '^healthy|DISK_LOW'",
    ),
];
/// Commands with one of these words run until they are killed.
const ENDLESS: [&str; 3] = ["kcat -C", "--follow", "--wait"];

/// A command and its output, as a page shows them.
#[derive(Debug, PartialEq, Eq)]
struct Example {
    command: String,
    shown: Vec<String>,
}

/// Finds the commands of a page. They begin with "$ "; after a backslash at the end, a command continues on the next line.
fn examples(page: &str) -> Vec<Example> {
    let mut examples: Vec<Example> = Vec::new();
    let mut is_inside = false;
    for line in page.lines() {
        if line.starts_with("```") {
            is_inside = line == "```console";
        } else if !is_inside || line.is_empty() {
        } else if let Some(command) = line.strip_prefix("$ ") {
            examples.push(Example {
                command: command.to_owned(),
                shown: Vec::new(),
            });
        } else {
            let last = examples.last_mut().unwrap();
            if last.command.ends_with('\\') {
                last.command = format!("{}\n{line}", last.command);
            } else {
                last.shown.push(line.to_owned());
            }
        }
    }
    examples
}

/// Replaces what differs from run to run: times in milliseconds (numbers of 13 digits), partitions as in `todo[0]`, and the release.
fn masked(text: &str) -> String {
    let mut masked = String::new();
    for part in text.split_inclusive(|c: char| !c.is_ascii_digit()) {
        let digits = part.trim_end_matches(|c: char| !c.is_ascii_digit());
        let shown = match digits.len() {
            13 => "TIME",
            1.. if part.ends_with(']') => "N",
            _ => digits,
        };
        masked.push_str(shown);
        masked.push_str(&part[digits.len()..]);
    }
    match masked.split_once("version=") {
        Some((before, _)) => format!("{before}version=RELEASE"),
        None => masked,
    }
}

/// Returns a shell command whose output is line-buffered, as in a terminal. `chronosctl` asks this node.
fn in_shell(text: &str, node: &Broker) -> Command {
    let programs = binary().unwrap();
    let programs = programs.parent().unwrap().display();
    let path = std::env::var("PATH").unwrap_or_default();
    let [buf, python] = [tool::buf(), tool::python()].map(|program| {
        let program = program.unwrap_or_default();
        program.with_file_name("").display().to_string()
    });
    let mut command = Command::new("stdbuf");
    command
        .args(["-oL", "bash", "-c", text])
        .current_dir(node.scratch())
        .env("PATH", format!("{programs}:{python}:{path}:{buf}"))
        .env("CHRONOS_BOOTSTRAP", &node.kafka)
        .env("CHRONOS_HTTP", &node.http)
        .env("CHRONOS_ADMIN", &node.grpc)
        .env("XDG_CONFIG_HOME", node.scratch());
    command
}

/// A node, and a folder in which commands run.
struct Shell {
    broker: Broker,
    /// The address of another cluster in the page, and the one of the test.
    other: Option<(&'static str, String)>,
}

impl Shell {
    fn start() -> Self {
        let broker = Broker::start(&[SIX_PARTITIONS]).unwrap();
        Self {
            broker,
            other: None,
        }
    }

    fn addresses(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let broker = &self.broker;
        let own = [&broker.kafka, &broker.http, &broker.grpc].map(String::as_str);
        let other = self.other.iter();
        let other = other.map(|(shown, own)| (*shown, own.as_str()));
        ADDRESSES.into_iter().zip(own).chain(other)
    }

    fn command(&self, text: &str) -> Command {
        let text = self
            .addresses()
            .fold(text.to_owned(), |text, (shown, own)| {
                text.replace(shown, own)
            });
        in_shell(&text, &self.broker)
    }

    /// Runs a command that must succeed, and returns its output.
    fn run(&self, text: &str) -> Vec<String> {
        let printed = tool::run(&mut self.command(text)).unwrap();
        printed.lines().map(ToOwned::to_owned).collect()
    }

    /// Returns the first lines of a command that runs until it is killed, and kills it.
    fn run_until(&self, text: &str, lines: usize) -> Vec<String> {
        let mut command = self.command(text);
        let mut child = command
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let stdout = BufReader::new(child.stdout.take().unwrap());
        let printed = stdout.lines().take(lines).map(Result::unwrap).collect();
        let group = format!("-{}", child.id());
        tool::run(Command::new("kill").args(["--", &group])).unwrap();
        child.wait().unwrap();
        printed
    }

    /// Starts another node, and returns the line that it prints when it is ready, with the page's addresses.
    fn ready_line(&self) -> String {
        let free = "--listen 127.0.0.1:0 --http-listen 127.0.0.1:0 --grpc-listen 127.0.0.1:0";
        let printed = self.run_until(&format!("chronosdb --data-dir second {free}"), 1);
        let names = ["kafka=", "http=", "grpc="];
        let shown = |word: &str| {
            let mut fields = names.iter().zip(ADDRESSES);
            let field = fields.find(|(name, _)| word.starts_with(*name));
            field.map_or_else(|| word.to_owned(), |(name, shown)| format!("{name}{shown}"))
        };
        let words: Vec<String> = printed.concat().split(' ').map(shown).collect();
        words.join(" ")
    }

    fn check(&self, example: &Example) {
        let Example { command, shown } = example;
        println!("$ {command}");
        let is_endless = ENDLESS.iter().any(|word| command.contains(word));
        let printed = if command.starts_with("make run") {
            vec![self.ready_line()]
        } else if is_endless && shown.is_empty() {
            // Produces a record, so that the command prints a line to wait for.
            self.run("chronosctl produce orders --value '{\"id\":1}'");
            self.run_until(command, 1)
        } else if is_endless {
            self.run_until(command, shown.len())
        } else {
            let replaced = REPLACED
                .iter()
                .find(|(shown, _)| command.starts_with(shown));
            self.run(replaced.map_or(command, |(_, stands_for)| stands_for))
        };
        if shown.is_empty() {
            return;
        }
        let printed = self
            .addresses()
            .fold(printed.join("\n"), |text, (shown, own)| {
                text.replace(own, shown)
            });
        assert_eq!(masked(&printed), masked(&shown.join("\n")), "{command}");
    }
}

fn page(path: &str) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    fs::read_to_string(root.join(path)).unwrap()
}

fn check_examples(shell: &Shell, page: &str) {
    let examples = examples(page);
    assert!(!examples.is_empty(), "the page has no console blocks");
    for example in &examples {
        shell.check(example);
    }
}

/// Runs the commands of a page after `before`, which creates the topics and records that the page assumes.
fn check(path: &str, before: &[&str]) {
    if !tool::is_there("kcat") {
        tool::skip("there is no kcat");
        return;
    }
    let shell = Shell::start();
    for command in before {
        shell.run(command);
    }
    check_examples(&shell, &page(path));
}

#[test]
fn the_first_page() {
    if tool::or_skip(tool::python()).is_none() {
        return;
    }
    let readme = page("README.md");
    let (_, rest) = readme.split_once("```python\n").unwrap();
    let (program, _) = rest.split_once("```").unwrap();
    let save = format!("cat > reminders.py <<'END'\n{program}END");
    check("README.md", &[&save]);
}

#[test]
fn the_page_on_held_records() {
    check("docs/using/held-records.md", &[]);
}

#[test]
fn the_page_on_schedules() {
    check("docs/using/schedules.md", &[]);
}

#[test]
fn the_page_on_operations() {
    check("docs/operating/operations.md", &[]);
}

#[test]
fn the_page_on_replay() {
    let orders = [
        "chronosctl topic create orders",
        "seq 200 | kcat -P -b 127.0.0.1:9092 -t orders -p 0 -H colour=red",
    ];
    check("docs/using/replay.md", &orders);
}

#[test]
fn the_page_on_message_ids() {
    check("docs/using/message-ids.md", &[]);
}

#[test]
fn the_page_on_troubleshooting() {
    check(
        "docs/troubleshooting.md",
        &["chronosctl topic create orders"],
    );
}

// pytest: slow
#[tokio::test(flavor = "multi_thread")]
async fn the_page_on_forwarding() {
    let kafka = KafkaPeer::start(&[SIX_PARTITIONS]).await.unwrap();
    let mut shell = Shell::start();
    shell.other = Some(("localhost:19092", kafka.address()));
    check_examples(&shell, &page("docs/using/beside-kafka.md"));
}

// pytest: slow
#[test]
fn the_page_on_grpc() {
    if tool::or_skip(tool::buf()).is_none() {
        return;
    }
    let before = [
        "chronosctl produce orders --value paid",
        "chronosctl group seek billing --to earliest -t orders",
        r#"echo '{"group_id":"billing"}' > request.json"#,
    ];
    check("docs/using/grpc.md", &before);
}

#[test]
fn a_page_is_read_as_people_read_it() {
    let page = "$ no\n```console\n$ a \\\n    b  # c\n1 x\n\n$ d\n```\n$ no\n```sh\n$ no\n```\n";
    let example = |command: &str, shown: &[&str]| Example {
        command: command.to_owned(),
        shown: shown.iter().map(|line| (*line).to_owned()).collect(),
    };
    assert_eq!(
        examples(page),
        [example("a \\\n    b  # c", &["1 x"]), example("d", &[])]
    );
    assert_eq!(masked("7 a=1795571677983, 42"), "7 a=TIME, 42");
    assert_eq!(masked("todo[5] held, id 0 []"), "todo[N] held, id 0 []");
    assert_eq!(masked("ready version=0.1.0"), "ready version=RELEASE");
}
