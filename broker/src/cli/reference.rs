//! Implements `chronosdb docs FOLDER`: writes the reference pages of settings, metrics, file formats and sizes from the code.

mod formats;
mod sizes;

use std::{fmt::Write, fs, path::Path};

use anyhow::Context;
use settings::{Kind, topic_config};
use telemetry::Metrics;

/// The first line of each generated page.
const MADE: &str = "<!-- Made by `make docs`: change what it describes, not this page. -->\n\n";

/// Writes all pages.
pub fn write(folder: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(folder)?;
    for (name, text) in [
        ("configuration.md", settings()),
        ("topic-settings.md", topic_settings()),
        ("metrics.md", metrics()?),
        ("formats.md", formats::page()?),
        ("sizes.md", sizes::page()?),
    ] {
        let path = folder.join(name);
        fs::write(&path, text).with_context(|| format!("writing {}", path.display()))?;
    }
    Ok(())
}

fn settings() -> String {
    let mut page = format!(
        "{MADE}# Settings of a node\n\nA value comes from the last of these that has one: the default, the TOML file, the environment variable \
         (`CHRONOS_` and the name in capitals, with `_` for `.`), the command line (`--set name=value`), changes by clients for all \
         nodes, changes by clients for this node. A setting that Kafka has, too, has Kafka's name. *Dynamic* settings can be changed \
         while the node runs: by Kafka's clients, by SIGHUP and by `chronosctl config reload`.\n\n\
         | setting | default | allowed | |\n|---|---|---|---|\n"
    );
    let mut keys: Vec<_> = settings::keys().collect();
    keys.sort_by_key(|key| key.name);
    for key in keys {
        let dynamic = if key.dynamic { " *Dynamic.*" } else { "" };
        let _ = writeln!(
            page,
            "| `{}` | {} | {} | {}{dynamic}{} |",
            key.name,
            shown(key.default),
            allowed(key.kind),
            cell(key.doc),
            fixed(key.fixed)
        );
    }
    page
}

fn topic_settings() -> String {
    let mut page = format!(
        "{MADE}# Settings of a topic\n\nIf a topic has no value of its own, the node's value applies. A setting that Kafka has, too, \
         has Kafka's name, unit and limits. All of them can be changed while the topic is in use.\n\n| setting | default | allowed | |\n|---|---|---|---|\n"
    );
    for key in topic_config::table() {
        let _ = writeln!(
            page,
            "| `{}` | {} | {} | {}{} |",
            key.name,
            key.default,
            allowed(key.kind),
            cell(&key.doc),
            fixed(key.fixed)
        );
    }
    page
}

fn metrics() -> anyhow::Result<String> {
    let mut page = format!(
        "{MADE}# Metrics\n\n`GET /metrics` on `http.listen` returns them in Prometheus' text format. The number of label values is limited: \
         200 topics (all others share `_other`), 500 pairs of group and topic, 1,000 replay jobs. No label has a partition, a key, a \
         client or a message id. There are alerts in `deploy/alerts.yml` and a dashboard in `deploy/grafana`.\n\n| metric | kind | labels | |\n|---|---|---|---|\n"
    );
    for metric in Metrics::new()?.described() {
        let labels: Vec<_> = metric
            .labels
            .iter()
            .map(|label| format!("`{label}`"))
            .collect();
        let _ = writeln!(
            page,
            "| `{}` | {} | {} | {} |",
            metric.name,
            metric.kind,
            labels.join(", "),
            cell(&metric.help)
        );
    }
    Ok(page)
}

const fn fixed(is: bool) -> &'static str {
    if is {
        " *Only the default is supported.*"
    } else {
        ""
    }
}

fn shown(value: &str) -> String {
    if value.is_empty() {
        "none".into()
    } else {
        format!("`{value}`")
    }
}

fn allowed(kind: Kind) -> String {
    let range = |min: String, max: String, top: bool| {
        if top {
            format!("{min} and more")
        } else {
            format!("{min} to {max}")
        }
    };
    let words = |words: &[&str]| {
        let words: Vec<_> = words.iter().map(|word| format!("`{word}`")).collect();
        words.join(", ")
    };
    match kind {
        Kind::Bool => "`true`, `false`".into(),
        Kind::Int(min, max) => range(min.to_string(), max.to_string(), max == i64::from(i32::MAX)),
        Kind::IntOrMinusOne(min, max) => format!("{min} to {max}, or -1"),
        Kind::Long(min, max) => range(min.to_string(), max.to_string(), max == i64::MAX),
        Kind::LongOrUnset(min, max) => {
            let range = range(min.to_string(), max.to_string(), max == i64::MAX);
            format!("{range}, or none")
        }
        Kind::Double(min, max) => range(min.to_string(), max.to_string(), max >= f64::MAX),
        Kind::OneOf(of) => words(of),
        Kind::ListOf([]) => "a list".into(),
        Kind::ListOf(of) => format!("some of {}", words(of)),
        Kind::Text | Kind::Secret => "text".into(),
    }
}

fn cell(text: &str) -> String {
    text.replace('|', "\\|").replace('\n', " ")
}
