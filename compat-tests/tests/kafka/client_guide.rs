//! Runs the program on each page of the client guide (`docs/clients`), and compares its output with the page.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod reminder;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use compat_tests::{
    cluster::{Broker, binary, build_folder},
    tool,
};

fn docs() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/clients")
}

/// The heading of the section with a second program, which is a test.
const IN_TESTS: &str = "\n## In tests\n";

/// Returns the path of a program under test.
fn built(name: &str) -> PathBuf {
    binary().unwrap().with_file_name(name)
}

/// Returns the code blocks of a page's first program.
fn blocks(page: &str, language: &str) -> String {
    let text = fs::read_to_string(docs().join(page)).unwrap();
    blocks_in(text.split(IN_TESTS).next().unwrap(), language)
}

/// Returns all code blocks of a text in one language, joined into one text.
fn blocks_in(text: &str, language: &str) -> String {
    let opens = format!("```{language}");
    let mut program = String::new();
    let mut inside = false;
    for line in text.lines() {
        match line {
            "```" => inside = false,
            line if line == opens => inside = true,
            line if inside => {
                program.push_str(line);
                program.push('\n');
            }
            _ => {}
        }
    }
    assert!(!program.is_empty(), "there is no {language} in {text}");
    program
}

/// Returns Rust code without its layout. The formatter may break lines in other places than a page.
fn without_layout(code: &str) -> String {
    let words: String = code.split_whitespace().collect();
    let words = words.replace(",)", ")").replace(",]", "]");
    words.replace(",}", "}")
}

/// Runs a program on a topic with six partitions. It must print the guide's output, and leave no record held.
fn prints_what_the_guide_says(make: impl FnOnce(&Path) -> Command) {
    let broker = Broker::start(&["num.partitions=6"]).unwrap();
    let chronosctl = |words: &[&str]| {
        let mut command = Command::new(built("chronosctl"));
        command.args(["-b", &broker.kafka, "--admin", &broker.grpc]);
        tool::run(command.args(words)).unwrap()
    };
    chronosctl(&["topic", "create", "guide"]);
    let mut command = make(broker.scratch());
    let said = tool::run(command.args([&broker.kafka, "guide"])).unwrap();
    assert_eq!(said, blocks("README.md", "text"), "{}", broker.log());
    let held = chronosctl(&["-o", "json", "schedule", "list", "-t", "guide"]);
    assert_eq!(held, "", "the cancel or the replacement has missed");
}

#[test]
fn python() {
    let Some(python) = tool::or_skip(tool::python()) else {
        return;
    };
    prints_what_the_guide_says(|folder| {
        let program = folder.join("guide.py");
        fs::write(&program, blocks("python.md", "python")).unwrap();
        let mut command = Command::new(python);
        command.arg(program);
        command
    });
}

// pytest: slow
#[test]
fn node() {
    let Some(modules) = tool::or_skip(tool::clients("node/node_modules")) else {
        return;
    };
    prints_what_the_guide_says(|folder| {
        let program = folder.join("guide.js");
        fs::write(&program, blocks("node.md", "js")).unwrap();
        let mut command = Command::new("node");
        command
            .arg(program)
            .env("NODE_PATH", modules)
            .env("KAFKAJS_NO_PARTITIONER_WARNING", "1");
        command
    });
}

// pytest: slow
#[test]
fn java() {
    let Some(jars) = tool::or_skip(tool::clients("java/deps")) else {
        return;
    };
    prints_what_the_guide_says(|folder| {
        let program = folder.join("Guide.java");
        fs::write(&program, blocks("java.md", "java")).unwrap();
        let mut command = Command::new("java");
        // Java compiles and runs a source file in one step.
        command
            .arg("-cp")
            .arg(format!("{}/*", jars.display()))
            .arg(program);
        command
    });
}

// pytest: slow
#[test]
fn go() {
    if tool::or_skip(tool::clients("go/suite")).is_none() {
        return;
    }
    prints_what_the_guide_says(|folder| {
        // The program is built in a module with the dependencies of the Go suite, which are already downloaded.
        let suite = Path::new(env!("CARGO_MANIFEST_DIR")).join("suites/go");
        for file in ["go.mod", "go.sum"] {
            fs::copy(suite.join(file), folder.join(file)).unwrap();
        }
        fs::write(folder.join("main.go"), blocks("go.md", "go")).unwrap();
        let program = folder.join("guide");
        let mut build = Command::new("go");
        let path = std::env::var("PATH").unwrap_or_default();
        build
            .args(["build", "-mod=mod", "-o"])
            .arg(&program)
            .arg(".")
            .current_dir(folder)
            .env("PATH", format!("{path}:/usr/local/go/bin"));
        tool::run(&mut build).unwrap();
        Command::new(program)
    });
}

#[test]
fn kcat() {
    if !tool::is_there("kcat") {
        tool::skip("there is no kcat");
        return;
    }
    prints_what_the_guide_says(|folder| {
        let program = folder.join("guide.sh");
        fs::write(&program, blocks("kcat.md", "sh")).unwrap();
        let mut command = Command::new("bash");
        command.arg("-eu").arg(program);
        command
    });
}

/// The program on the page must equal the example that cargo builds.
#[test]
fn rust() {
    let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/client_guide.rs");
    let example = fs::read_to_string(example).unwrap();
    let (_, program) = example.split_once("\n\n").unwrap();
    assert_eq!(
        without_layout(program),
        without_layout(&blocks("rust.md", "rust"))
    );
    let built = build_folder().unwrap().join("examples/client_guide");
    prints_what_the_guide_says(|_| Command::new(built));
}

/// Builds the program with the librdkafka of the Rust client's crate, and with the libraries that it needs.
#[test]
fn c() {
    let build = build_folder().unwrap().join("build");
    let made = |package: &str, file: &str| {
        let folders = fs::read_dir(build.join(package)).unwrap().flatten();
        let mut files = folders.map(|entry| entry.path().join("out").join(file));
        files
            .find(|path| path.exists())
            .unwrap_or_else(|| unreachable!("{file} was not built"))
    };
    let header = made("rdkafka-sys", "src/rdkafka.h");
    let library = made("rdkafka-sys", "src/librdkafka.a");
    let needed = [
        made("curl-sys", "build/libcurl.a"),
        made("zstd-sys", "libzstd.a"),
    ];
    prints_what_the_guide_says(|folder| {
        let include = folder.join("librdkafka");
        fs::create_dir_all(&include).unwrap();
        fs::copy(header, include.join("rdkafka.h")).unwrap();
        let program = folder.join("guide");
        fs::write(folder.join("guide.c"), blocks("c.md", "c")).unwrap();
        let mut compile = Command::new("cc");
        compile
            .args(["-Wall", "-Wextra", "-Werror", "-isystem"])
            .arg(folder)
            .arg(folder.join("guide.c"))
            .arg(library)
            .args(needed)
            .arg("-o")
            .arg(&program)
            .args(["-lssl", "-lcrypto", "-lpthread", "-lm", "-ldl", "-lz"]);
        tool::run(&mut compile).unwrap();
        Command::new(program)
    });
}

#[test]
fn the_rust_page_has_the_test_that_is_run() {
    let page = fs::read_to_string(docs().join("rust.md")).unwrap();
    let on_page = blocks_in(page.split_once(IN_TESTS).unwrap().1, "rust");
    let (_, test) = include_str!("client_guide/reminder.rs")
        .split_once("\n\n")
        .unwrap();
    let test = test.replace("super::built(\"chronosdb\")", "\"chronosdb\"");
    let test = test.replace("super::built(\"chronosctl\")", "\"chronosctl\"");
    assert_eq!(without_layout(&test), without_layout(&on_page));
}
