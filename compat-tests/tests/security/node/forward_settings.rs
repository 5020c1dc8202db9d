//! Changes the settings that define a forward job, with and without the permission to control such jobs.

use compat_tests::cluster::Broker;
use rdkafka::{
    ClientConfig,
    admin::{AdminClient, AdminOptions, AlterConfig, ResourceSpecifier},
};

use super::{Files, PASSWORD};

/// Replaces all settings that clients have given the node. Returns whether the settings have changed: this client drops the error codes.
async fn replace(files: &Files, node: &Broker, user: &str, settings: &[(&str, &str)]) -> bool {
    let current = || files.run(node, "admin", "config get --changed").unwrap();
    let before = current();
    let admin: AdminClient<_> = ClientConfig::new()
        .set("bootstrap.servers", &node.kafka)
        .set("security.protocol", "SASL_PLAINTEXT")
        .set("sasl.mechanism", "SCRAM-SHA-256")
        .set("sasl.username", user)
        .set("sasl.password", PASSWORD)
        .create()
        .unwrap();
    let mut change = AlterConfig::new(ResourceSpecifier::Broker(1));
    change.entries.extend(settings.iter().copied());
    let results = admin.alter_configs([&change], &AdminOptions::new()).await;
    results.unwrap();
    current() != before
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_define_a_forward_job_only_with_the_permission_to_alter_the_cluster() {
    let files = Files::new("SASL_PLAINTEXT", &[]);
    let mut node = files.start();
    node.stop().unwrap();
    files.add_user(&node.data_dir(), &["tuner"]).unwrap();
    node.restart().unwrap();
    let allow = |operation: &str| {
        let command = format!("acl add --user tuner --operation {operation} --cluster");
        files.run(&node, "admin", &command).unwrap();
    };
    allow("alter-configs");
    let (prefix, tuned) = (
        ("forward.topic.prefix", "a-"),
        ("forward.retention.ms", "5"),
    );
    assert!(replace(&files, &node, "admin", &[prefix]).await);

    let target = ("forward.bootstrap.servers", node.kafka.as_str());
    for (what, settings) in [
        ("a job", &[prefix, target, ("forward.topics", "*")][..]),
        ("a client setting", &[prefix, ("forward.client", "acks=1")]),
        ("another value", &[("forward.topic.prefix", "b-")]),
        ("a setting that is left out", &[tuned]),
    ] {
        assert!(!replace(&files, &node, "tuner", settings).await, "{what}");
    }
    assert!(replace(&files, &node, "tuner", &[prefix, tuned]).await);

    allow("alter");
    assert!(replace(&files, &node, "tuner", &[tuned]).await);
}
