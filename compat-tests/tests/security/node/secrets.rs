//! Checks that no secret and no data of a client is printed.

use std::process::Command;

use compat_tests::{cluster, tool};

use crate::node::{Files, PASSWORD};

const MARKER: &str = "MARKER";

#[test]
fn no_output_has_a_secret_a_key_or_a_message_id() {
    let files = Files::new("SASL_SSL", &[]);
    let listener = "listeners=SASL_SSL://127.0.0.1:0";
    let pem = std::fs::read_to_string(files.path("node.pem")).unwrap();
    let (key, chain) = (
        format!("ssl.keystore.key={pem}"),
        format!("ssl.keystore.certificate.chain={pem}"),
    );
    let secrets = [
        "cluster.secret",
        "ssl.keystore.password",
        "ssl.key.password",
        "ssl.truststore.password",
    ];
    let secrets = secrets.map(|name| format!("{name}={MARKER}"));
    let mut settings = [&crate::node::PROTECTED[..], &[listener, &key, &chain]].concat();
    settings.extend(secrets.iter().map(String::as_str));
    let node = cluster::Broker::start(&settings).unwrap();
    let bundle = files.path("bundle.tar.gz");
    let mut printed = String::new();
    for command in [
        "topic create t".to_owned(),
        format!("replay start t --into t -k {MARKER} -H h={MARKER} --set-header h={MARKER}"),
        format!("schedule cancel -t t -k {MARKER} --dry-run"),
        format!("dedup forget t {MARKER}"),
        "forward start t --job j --to 127.0.0.1:1 --external-worker".to_owned(),
        "forward stop j".to_owned(),
    ] {
        files.run(&node, "admin", &command).unwrap();
    }
    let jaas = format!("forward start t --to 127.0.0.1:1 -c sasl.jaas.config=password={MARKER}");
    let refused = files.run(&node, "admin", &jaas).unwrap_err().to_string();
    // The error begins with the arguments.
    printed += refused.split_once("chronosctl: ").unwrap().1;
    for command in [
        "config get",
        "replay list",
        "cluster health",
        &format!("debug bundle {bundle}"),
    ] {
        printed += &files.run(&node, "admin", command).unwrap();
    }
    printed += &files.get(&node, Some("admin"), "/metrics").1;
    printed += &tool::run(Command::new("tar").args(["-xzOf", &bundle])).unwrap();
    let set = settings.iter().flat_map(|setting| ["--set", setting]);
    printed += &tool::run(
        Command::new(cluster::binary().unwrap())
            .args(set)
            .args(["config", "print"]),
    )
    .unwrap();
    assert!(
        printed.contains("requested ForgetMessageIdsRequest"),
        "the bundle has the audit log"
    );
    assert!(printed.contains("requested the forward job j of"));
    for secret in [MARKER, PASSWORD, pem.lines().nth(1).unwrap()] {
        let line = printed.lines().find(|line| line.contains(secret));
        assert_eq!(line, None);
    }
}

#[test]
fn a_user_who_cannot_read_learns_no_key_by_cancelling() {
    let files = Files::new("SASL_SSL", &[]);
    let mut node = files.start();
    node.stop().unwrap();
    files.add_user(&node.data_dir(), &["app"]).unwrap();
    node.restart().unwrap();
    let run = |user, command| files.run(&node, user, command);
    run("admin", "topic create t").unwrap();
    run("admin", "acl add --user app --operation write --topic t").unwrap();
    run("app", "schedule cancel -t t --all").unwrap();
    let filtered = ["schedule cancel -t t -k a", "schedule cancel -t t -H a=b"];
    for command in filtered {
        let refused = run("app", command).unwrap_err().to_string();
        assert!(refused.contains("Read"), "{refused}");
    }
    run("admin", "acl add --user app --operation read --topic t").unwrap();
    for command in filtered {
        run("app", command).unwrap();
    }
}
