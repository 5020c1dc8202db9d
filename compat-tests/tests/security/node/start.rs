//! Starts nodes with wrong files, kills them, and connects with the wrong protocol.

use std::{io::Write, net::TcpStream};

use compat_tests::cluster::Broker;

use super::{Files, PASSWORD, PROTECTED, logs};

#[test]
fn a_wrong_file_is_named_and_nothing_is_changed() {
    let files = Files::new("SASL_SSL", &[]);
    let (file, data) = (files.path("file"), files.folder.path().join("data"));
    let keystore = format!("ssl.keystore.location={}", files.path("node.pem"));
    let typo = b"[[acl]]\nprincipal = 'User:app'\noperations = ['wirte']\ntopic = 'orders'\n";
    for (setting, content, why) in [
        (
            "ssl.keystore.location",
            &b"\xfe\xed\xfe\xed\0\0\0\x02"[..],
            "keytool -importkeystore",
        ),
        (
            "listener.name.grpc.ssl.keystore.location",
            b"",
            "no section -----BEGIN PRIVATE KEY",
        ),
        (
            "bootstrap.acls.file",
            typo,
            r#"line 1: "wirte" is not one of"#,
        ),
    ] {
        std::fs::write(&file, content).unwrap();
        let setting = format!("{setting}={file}");
        let settings = [
            &PROTECTED[..],
            &["listeners=SASL_SSL://127.0.0.1:0", &keystore, &setting],
        ]
        .concat();
        let error = Broker::start_with_data(&data, &settings)
            .unwrap_err()
            .to_string();
        assert!(error.contains(&setting) && error.contains(why), "{error}");
        assert!(!data.exists(), "{setting}");
    }
}

#[tokio::test]
async fn users_acls_and_quotas_survive_a_crash_and_the_operator_can_add_a_user() {
    let files = Files::new("SASL_SSL", &[]);
    let mut node = files.start();
    files
        .run(
            &node,
            "admin",
            "acl add --user app --operation read --topic orders",
        )
        .unwrap();
    files
        .run(
            &node,
            "admin",
            "quota set --user app producer_byte_rate=1234",
        )
        .unwrap();
    logs(
        &node,
        "created the ACL Allow User:app from * Read on Topic:Literal:orders",
    )
    .await;
    node.kill().unwrap();

    let elsewhere = files
        .add_user(&node.data_dir().join("typo"), &["rescue"])
        .unwrap_err();
    assert!(
        elsewhere.to_string().contains("there is no data folder"),
        "{elsewhere}"
    );
    files
        .add_user(&node.data_dir(), &["rescue", "--super"])
        .unwrap();
    node.restart().unwrap();
    assert!(
        files
            .run(&node, "rescue", "acl list")
            .unwrap()
            .contains("orders")
    );
    assert!(
        files
            .run(&node, "rescue", "quota list")
            .unwrap()
            .contains("1234")
    );

    // The first user does not return while there is another one.
    files.run(&node, "rescue", "user delete admin").unwrap();
    node.kill().unwrap();
    node.restart().unwrap();
    files.run(&node, "admin", "acl list").unwrap_err();
    logs(&node, "there is no such user").await;

    let bundle = files.path("bundle.tar.gz");
    files
        .run(&node, "rescue", &format!("debug bundle {bundle}"))
        .unwrap();
    let mut tar = std::process::Command::new("tar");
    let content = compat_tests::tool::run(tar.args(["-xzOf", &bundle])).unwrap();
    assert!(
        content.contains("rescue")
            && !content.contains("stored_key")
            && !content.contains(PASSWORD)
    );
}

#[tokio::test]
async fn the_log_names_a_client_with_the_wrong_protocol() {
    const TLS_HELLO: &[u8] = &[0x16, 3, 1, 2, 0];
    const METADATA: &[u8] = &[0, 0, 0, 14, 0, 3, 0, 0, 0, 0, 0, 1, 0xff, 0xff, 0, 0, 0, 0];
    for (protocol, bytes, line) in [
        (
            "SASL_PLAINTEXT",
            TLS_HELLO,
            "this looks like TLS on a plain port",
        ),
        (
            "SASL_PLAINTEXT",
            METADATA,
            "the client has not logged in: set security.protocol=SASL_PLAINTEXT",
        ),
        (
            "SASL_SSL",
            METADATA,
            "this looks like plain text on a TLS port: set security.protocol=SASL_SSL",
        ),
    ] {
        let node = Files::new(protocol, &[]).start();
        let mut connection = TcpStream::connect(&node.kafka).unwrap();
        connection.write_all(bytes).unwrap();
        logs(&node, line).await;
    }
}

#[test]
fn metrics_need_a_permission_and_health_checks_do_not() {
    let files = Files::new("SASL_SSL", &[]);
    let mut node = files.start();
    files.add_user(&node.data_dir(), &["prometheus"]).unwrap();
    node.stop().unwrap();
    node.restart().unwrap();
    for path in ["/healthz", "/readyz", "/version"] {
        assert_eq!(files.get(&node, None, path).0, 200, "{path}");
    }
    for (user, status) in [
        (None, 401),
        (Some("stranger"), 401),
        (Some("prometheus"), 403),
    ] {
        assert_eq!(files.get(&node, user, "/metrics").0, status, "{user:?}");
    }
    files
        .run(
            &node,
            "admin",
            "acl add --user prometheus --operation describe --cluster",
        )
        .unwrap();
    let (status, metrics) = files.get(&node, Some("prometheus"), "/metrics");
    assert_eq!(status, 200);
    for line in [
        r#"chronos_tls_certificate_expiry_seconds{listener="SASL_SSL"} 315"#,
        r#"chronos_logins_total{listener="HTTP",result="failed"} 1"#,
        r#"chronos_authorization_denied_total{resource_type="Cluster"} 1"#,
    ] {
        assert!(metrics.contains(line), "{line}");
    }
}
