//! Reads files as people save them.

use super::*;

const SCRAM: &str = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n";

fn parse(bytes: impl AsRef<[u8]>) -> anyhow::Result<CommandConfig> {
    File::parse(Path::new("client.properties"), bytes.as_ref()).and_then(CommandConfig::of)
}

fn password(bytes: impl AsRef<[u8]>) -> String {
    match parse(bytes).unwrap().login {
        Some(Login::Password { user, password, .. }) if user == "app" => {
            password.current().expose().to_owned()
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_file_from_windows_is_read() {
    let text = "\u{feff}# A comment\r\n! Another\r\n\r\n  security.protocol = sasl_plaintext \r\nsasl.mechanisms: plain\r\nacks=all\r\nsasl.username=app\r\nsasl.password=pä#s=s\r\n";
    assert_eq!(password(text), "pä#s=s");
    assert_eq!(parse(text).unwrap().warning(), None);
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(password(utf16), "pä#s=s");
}

#[test]
fn backslashes_are_read_as_by_the_client_that_has_the_setting() {
    let of_kcat = format!("{SCRAM}sasl.password=a\\nb\\\nsasl.username=app");
    assert_eq!(password(of_kcat), "a\\nb\\");
    let of_java = r#"sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
        username=app \
        password = "a\\"; username=\\\\ \u00e4";"#;
    assert_eq!(password(format!("{SCRAM}{of_java}")), "a\"; username=\\ ä");
}

#[test]
fn mistakes_are_named_without_secrets() {
    for (text, expected) in [
        ("hunter2".into(), "line 1 is not NAME=VALUE"),
        ("sasl.password=hunter2".into(), "without security.protocol"),
        ("security.protocol=hunter2".into(), "the protocols are"),
        (
            "security.protocol=SASL_PLAINTEXT".into(),
            "sasl.mechanism is missing",
        ),
        (format!("{SCRAM}sasl.mechanism=hunter2"), "not supported"),
        (format!("{SCRAM}sasl.password=hunter2"), "set sasl.username"),
        (
            format!("{SCRAM}sasl.jaas.config=M required password=\"hunter2;"),
            "malformed",
        ),
        (
            format!("{SCRAM}sasl.password=hunter2\0"),
            "line 3 has a zero byte",
        ),
        (
            format!("{SCRAM}sasl.mechanism=OAUTHBEARER"),
            "set sasl.oauthbearer.token.file",
        ),
        (
            format!("{SCRAM}sasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.file=eyJhunter2"),
            "takes the path",
        ),
        (
            "security.protocol=SSL\nssl.keystore.key=hunter2".into(),
            "takes PEM text",
        ),
        (
            "security.protocol=SSL\nssl.key.location=k.pem".into(),
            "needs ssl.certificate.location",
        ),
        (
            "security.protocol=SSL\nssl.ca.location=/nowhere".into(),
            "ssl.ca.location=/nowhere",
        ),
    ] {
        let why = format!("{:#}", parse(text).unwrap_err());
        assert!(why.contains(expected) && !why.contains("hunter2"), "{why}");
    }
    let text = format!("{SCRAM}sasl.username=app\nsasl.password=hunter2\nsasl.pasword=hunter2");
    let config = parse(text).unwrap();
    let warning = "client.properties: chronosctl ignores sasl.pasword";
    assert_eq!(config.warning().unwrap(), warning);
    assert!(!format!("{config:?}").contains("hunter2"));
}

#[test]
fn a_login_goes_only_to_interfaces_that_have_one() {
    let text =
        format!("{SCRAM}sasl.username=a\nsasl.password=b\nadmin.security.protocol=PLAINTEXT");
    let config = parse(text).unwrap();
    assert!(config.login(Api::Kafka).is_some());
    assert!(config.login(Api::Grpc).is_none() && config.login(Api::Http).is_none());
}

#[test]
fn a_token_beside_the_file_is_read_for_each_login() {
    let folder = tempfile::tempdir().unwrap();
    let [path, token] = ["client.properties", "app.jwt"].map(|name| folder.path().join(name));
    let text = format!("{SCRAM}sasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.file=app.jwt");
    fs::write(&path, text).unwrap();
    fs::write(&token, "a.b.c\r\n").unwrap();
    let config = CommandConfig::read(&path).unwrap();
    let header = || config.login(Api::Http).unwrap().authorization();
    assert_eq!(header().unwrap(), "Bearer a.b.c");
    fs::write(&token, "d.e.f").unwrap();
    assert_eq!(header().unwrap(), "Bearer d.e.f");
    fs::write(&token, "{\"access_token\": \"hunter2\"}").unwrap();
    let why = header().unwrap_err().to_string();
    assert!(
        why.contains("one token") && !why.contains("hunter2"),
        "{why}"
    );
}
