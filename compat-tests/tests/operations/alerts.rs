//! Tests the alert rules in `deploy/` with Prometheus' own tool. Each alert must have a case in which it fires, a case
//! in which it is silent, and a description of what to do. The test `metrics.rs` checks that the broker has all metrics
//! that the rules and the dashboard use.
#![expect(clippy::print_stdout, reason = "promtool says what it has checked")]

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    process::Command,
};

use compat_tests::tool;

const CASE_FILES: [&str; 2] = ["alerts_test.yml", "alerts_test_daily.yml"];

fn deploy() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy")
}

fn read(file: &str) -> anyhow::Result<String> {
    Ok(std::fs::read_to_string(deploy().join(file))?)
}

/// Runs promtool in `deploy/`. If it is missing, the test fails in CI and is skipped elsewhere.
fn promtool(args: &[&str]) -> anyhow::Result<()> {
    let found = if tool::is_there("promtool") {
        Ok(PathBuf::from("promtool"))
    } else {
        // `scripts/packages.sh tests` installs it there.
        tool::clients("promtool")
    };
    let Ok(promtool) = found else {
        tool::skip("promtool is missing: run scripts/packages.sh tests");
        return Ok(());
    };
    let mut command = Command::new(promtool);
    command.args(args).current_dir(deploy());
    println!("{}", tool::run(&mut command)?);
    Ok(())
}

// pytest: slow
#[test]
fn prometheus_accepts_the_rules() {
    promtool(&["check", "rules", "--lint=all", "--lint-fatal", "alerts.yml"]).unwrap();
}

// pytest: slow
#[test]
fn each_alert_fires_and_stays_silent_as_expected() {
    for file in CASE_FILES {
        promtool(&["test", "rules", file]).unwrap();
    }
}

#[test]
fn each_alert_has_two_cases() {
    let rules = read("alerts.yml").unwrap();
    let is_copied = read("helm/chronosdb/alerts.yml").unwrap() == rules;
    assert!(
        is_copied,
        "run: cp deploy/alerts.yml deploy/helm/chronosdb/"
    );
    let names = rules.lines().map(str::trim);
    let all: BTreeSet<&str> = names.filter_map(|l| l.strip_prefix("- alert: ")).collect();
    assert!(all.len() > 20, "{all:?}");
    let cases = CASE_FILES.map(|file| read(file).unwrap()).concat();
    let lines: Vec<&str> = cases.lines().map(str::trim).collect();
    let (mut fires, mut silent) = (BTreeSet::new(), BTreeSet::new());
    for (line, next) in lines.iter().zip(lines.iter().skip(1)) {
        let Some(alert) = line.strip_prefix("alertname: ") else {
            continue;
        };
        match *next {
            "exp_alerts:" => fires.insert(alert),
            "exp_alerts: []" => silent.insert(alert),
            other => panic!("{alert}: exp_alerts is to follow, not {other}"),
        };
    }
    assert_eq!(fires, all);
    assert_eq!(silent, all);
}

#[test]
fn each_alert_has_a_severity_and_says_what_to_do() {
    let rules = read("alerts.yml").unwrap();
    for alert in rules.split("- alert: ").skip(1) {
        let (name, rule) = alert.split_once('\n').unwrap();
        let severity = ["page", "warn"].map(|s| format!("labels: {{ severity: {s} }}"));
        assert!(severity.iter().any(|s| rule.contains(s)), "{name}");
        let more = format!(" docs/troubleshooting.md#{}\"", name.to_lowercase());
        for part in [" summary: \"", " description: \"", more.as_str()] {
            assert!(rule.contains(part), "{name} has no {part}");
        }
    }
}
