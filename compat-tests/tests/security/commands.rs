//! Uses `chronosctl` with nodes that have TLS, logins and ACLs.

use std::{
    fs,
    io::Write,
    path::PathBuf,
    process::{Child, Command, Output, Stdio},
    time::Duration,
};

use anyhow::{Context, ensure};
use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use compat_tests::{
    client,
    cluster::{Broker, binary},
    tool::{self, eventually},
};
use serde_json::{Value, json};
use tempfile::TempDir;

/// The password of all users. No output may have it.
const PASSWORD: &str = "hunter2 =,ä";
const TIMEOUT: Duration = Duration::from_mins(1);

/// Certificates and settings files.
struct Files(TempDir);

impl Files {
    fn new() -> anyhow::Result<Self> {
        let folder = TempDir::new()?;
        tool::make_certificates(folder.path(), &[])?;
        Ok(Self(folder))
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    fn write(&self, name: &str, text: &str) -> anyhow::Result<String> {
        fs::write(self.path(name), text)?;
        Ok(self.path(name))
    }

    /// Starts a node with ACLs and the super user `admin`.
    fn start(&self, protocol: &str, more: &[&str]) -> anyhow::Result<Broker> {
        let settings = [
            format!("listeners={protocol}://127.0.0.1:0"),
            format!("ssl.keystore.location={}", self.path("node.pem")),
            format!("ssl.truststore.location={}", self.path("ca.pem")),
            "authorizer.class.name=StandardAuthorizer".into(),
            "bootstrap.user=admin".into(),
            format!(
                "bootstrap.password.file={}",
                self.write("password", PASSWORD)?
            ),
        ];
        let settings = settings.iter().map(String::as_str);
        Broker::start(&settings.chain(more.iter().copied()).collect::<Vec<_>>())
    }

    /// Returns `chronosctl` with a file of these settings.
    fn ctl<'a>(&self, node: &'a Broker, settings: &str) -> anyhow::Result<Ctl<'a>> {
        let name = format!("{}.properties", uuid::Uuid::new_v4());
        let config = Some(self.write(&name, settings)?.into());
        Ok(Ctl { node, config })
    }
}

/// Returns the settings of a user for `SASL_SSL`, with librdkafka's names. Later lines replace these.
fn login(user: &str, more: &str) -> String {
    format!(
        "security.protocol=SASL_SSL\nssl.ca.location=ca.pem\nsasl.mechanism=SCRAM-SHA-512\nsasl.username={user}\nsasl.password={PASSWORD}\n{more}"
    )
}

/// `chronosctl` with a node and a settings file.
struct Ctl<'a> {
    node: &'a Broker,
    config: Option<PathBuf>,
}

impl Ctl<'_> {
    fn spawn(&self, line: &str) -> anyhow::Result<Child> {
        let mut command = Command::new(binary()?.with_file_name("chronosctl"));
        command
            .args(["--bootstrap", &self.node.kafka, "--admin", &self.node.grpc])
            .env("CHRONOS_HTTP", &self.node.http)
            .env(
                "CHRONOS_COMMAND_CONFIG",
                self.config.clone().unwrap_or_default(),
            )
            .args(line.split_whitespace())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        Ok(command.spawn()?)
    }

    /// Returns the output of a command that must succeed.
    fn text(&self, line: &str) -> anyhow::Result<String> {
        finish(self.spawn(line)?, 0).with_context(|| line.to_owned())
    }

    fn rows(&self, line: &str) -> anyhow::Result<Vec<Value>> {
        let text = self.text(&format!("{line} -o json"))?;
        text.lines()
            .map(|row| Ok(serde_json::from_str(row)?))
            .collect()
    }

    /// Checks that a command fails, and that its message has this text.
    fn fails(&self, line: &str, expected: &str) -> anyhow::Result<()> {
        let why = finish(self.spawn(line)?, 1).with_context(|| line.to_owned())?;
        ensure!(why.contains(expected), "{line}: no '{expected}' in: {why}");
        Ok(())
    }

    /// Checks that the Kafka listener, gRPC and HTTP all fail with this text.
    fn fails_everywhere(&self, expected: &str) -> anyhow::Result<()> {
        let lines = ["topic list", "cluster info", "top -n 1"];
        lines
            .into_iter()
            .try_for_each(|line| self.fails(line, expected))
    }

    /// Uses each kind of client: the own Kafka client, librdkafka's producer and consumer, gRPC and HTTP.
    fn works_everywhere(&self, topic: &str) -> anyhow::Result<()> {
        self.text(&format!("topic create {topic}"))?;
        self.text(&format!("produce {topic} -v a"))?;
        for line in ["consume", "replay stream"] {
            let rows = self.rows(&format!("{line} {topic}"))?;
            ensure!(rows.iter().map(|row| &row["value"]).eq(["a"]), "{rows:?}");
        }
        let described = self.text(&format!("topic describe {topic}"))?;
        ensure!(described.contains("retention.ms"), "{described}");
        let top = self.text("top -n 1 -i 100ms")?;
        ensure!(top.contains(&self.node.http), "{top}");
        self.text(&format!("bench produce -t {topic} -n 10"))?;
        self.text(&format!("bench consume -t {topic}"))?;
        Ok(())
    }
}

/// Gives a command the password as its input, and checks its exit code. Returns the output after a success, and else the message.
fn finish(mut child: Child, code: i32) -> anyhow::Result<String> {
    let mut input = child.stdin.take().context("no input")?;
    // Most commands do not read their input, and may have ended.
    let _ = write!(input, "{PASSWORD}\r\n");
    drop(input);
    let Output {
        status,
        stdout,
        stderr,
    } = child.wait_with_output()?;
    let (stdout, stderr) = (String::from_utf8(stdout)?, String::from_utf8(stderr)?);
    let both = format!("{stdout}{stderr}");
    ensure!(status.code() == Some(code), "{status}: {both}");
    ensure!(!both.contains("hunter2"), "{both}");
    Ok(if code == 0 { stdout } else { stderr })
}

// pytest: slow
#[test]
fn a_user_may_do_what_its_acls_allow() -> anyhow::Result<()> {
    let files = Files::new()?;
    let node = files.start("SASL_SSL", &[])?;
    let admin = files.ctl(&node, &login("admin", ""))?;
    let app = files.ctl(&node, &login("app", "sasl.mechanism=SCRAM-SHA-256"))?;
    admin.text("topic create orders")?;
    admin.text("group seek billing --to earliest --topic orders")?;
    assert_eq!(admin.text("user add app")?, "created user app\n");
    assert_eq!(admin.text("user add app")?, "updated user app\n");
    let mechanisms = ["SCRAM-SHA-256", "SCRAM-SHA-512"];
    let users = ["admin", "app"].map(|user| json!({"user": user, "mechanisms": mechanisms}));
    assert_eq!(admin.rows("user list")?, users);

    assert!(app.rows("topic list")?.is_empty());
    assert!(app.rows("group list")?.is_empty());
    for (line, needed) in [
        ("produce orders -v a", "Write on Topic:orders"),
        ("consume orders --follow", "Describe on Topic:orders"),
        ("topic describe orders", "Describe on Topic:orders"),
        ("topic create other", "Create on Topic:other"),
        ("topic delete orders", "Delete on Topic:orders"),
        ("group describe billing", "Describe on Group:billing"),
        ("group delete billing", "Describe on Group:billing"),
        ("txn describe x", "Describe on TransactionalId:x"),
        ("bench produce -t orders -n 1", "Describe on Topic:orders"),
        ("schedule list -t orders", "TOPIC_AUTHORIZATION_FAILED"),
        ("replay stream orders", "TOPIC_AUTHORIZATION_FAILED"),
        ("top -n 1", "Describe on the cluster"),
        ("user add other", "Alter on the cluster"),
        ("acl list", "Describe on the cluster"),
        (
            "acl add --user app --cluster --operation all",
            "Alter on the cluster",
        ),
        (
            "quota set --user app producer_byte_rate=1",
            "AlterConfigs on the cluster",
        ),
    ] {
        app.fails(line, needed)?;
    }
    admin.text("acl add --user app --cluster --operation describe")?;
    let listed = &app.rows("group list")?[0];
    assert_eq!(listed["group"], "billing");
    assert!(listed["members"].is_null() && listed["lag"].is_null());
    admin.text("acl delete --user app --cluster --operation describe")?;
    admin.text("acl add --user app --topic orders --operation describe")?;
    app.fails("produce orders -v a", "Write on Topic:orders")?;
    app.fails("consume orders --follow", "Read on Topic:orders")?;

    admin.text("acl add --user app --producer --consumer --topic ord --group bill --prefixed")?;
    app.text("produce orders -v a")?;
    app.text("produce orders -v b --deliver-after 1h")?;
    for (line, value) in [
        ("consume orders", "a"),
        ("replay stream orders", "a"),
        ("schedule list -t orders", "b"),
    ] {
        assert_eq!(app.rows(line)?[0]["value"], value, "{line}");
    }
    app.text("group seek billing --to latest --topic orders")?;
    assert_eq!(app.rows("group list")?[0]["lag"], 0);
    app.fails("group delete billing", "permission denied")?;

    let deny = "--user app --topic orders --operation write --deny";
    let denial = json!({
        "principal": "User:app", "permission": "Deny", "operation": "Write",
        "resource_type": "Topic", "name": "orders", "pattern": "Literal", "host": "*",
    });
    assert_eq!(
        admin.rows(&format!("acl add {deny}"))?,
        std::slice::from_ref(&denial)
    );
    app.fails("produce orders -v c", "Write on Topic:orders")?;
    assert_eq!(admin.rows("acl list --topic orders")?.len(), 6);
    assert_eq!(admin.rows(&format!("acl delete {deny}"))?, [denial]);
    admin.fails(&format!("acl delete {deny}"), "no ACL matches")?;
    assert_eq!(admin.rows("acl delete --user app --dry-run")?.len(), 6);
    app.text("produce orders -v c")?;
    assert_eq!(admin.rows("acl delete --user app")?.len(), 6);
    assert!(admin.rows("acl list")?.is_empty());

    assert_eq!(admin.text("user delete app")?, "deleted user app\n");
    admin.fails("user delete app", "there is no such user")?;
    app.fails_everywhere("refuses the login of app")
}

#[test]
fn quotas_are_set_listed_and_deleted() -> anyhow::Result<()> {
    let files = Files::new()?;
    let node = files.start("SASL_SSL", &[])?;
    let admin = files.ctl(&node, &login("admin", ""))?;
    admin.text("quota set --user app producer_byte_rate=1000000 request_percentage=12.5")?;
    admin.text("quota set --default-user --client-id batch consumer_byte_rate=5000")?;
    assert_eq!(admin.rows("quota list")?.len(), 3);
    let of_batch = json!({
        "user": "<default>", "client_id": "batch", "ip": null, "quota": "consumer_byte_rate", "value": 5000,
    });
    assert_eq!(admin.rows("quota list --client-id batch")?, [of_batch]);
    admin.fails(
        "quota set --user app connection_creation_rate=1",
        "connection_creation_rate",
    )?;
    admin.text("quota delete --user app producer_byte_rate")?;
    assert_eq!(admin.rows("quota list --user app")?[0]["value"], 12.5);
    admin.text("quota delete --user app")?;
    admin.fails("quota delete --user app", "has no such quota")?;
    assert_eq!(admin.rows("quota list")?.len(), 1);
    Ok(())
}

#[test]
fn a_file_of_a_java_client_works_and_is_kept_in_a_context() -> anyhow::Result<()> {
    let files = Files::new()?;
    let node = files.start("SASL_SSL", &["sasl.enabled.mechanisms=PLAIN"])?;
    let authority = fs::read_to_string(files.path("ca.pem"))?
        .trim()
        .replace('\n', " \\\r\n  ");
    let settings = format!(
        "\u{feff}# Saved on Windows\r\nsecurity.protocol = SASL_SSL\r\nsasl.mechanism = PLAIN\r\n\
         sasl.jaas.config = org.apache.kafka.common.security.plain.PlainLoginModule required \\\r\n  \
         username=\"admin\" password=\"{PASSWORD}\";\r\n\
         ssl.truststore.type = PEM\r\nssl.truststore.certificates = {authority}\r\n"
    );
    files.ctl(&node, &settings)?.works_everywhere("orders")?;

    files.write("java.properties", &settings)?;
    let ctl = || -> anyhow::Result<Command> {
        let mut command = Command::new(binary()?.with_file_name("chronosctl"));
        command.env_clear().env("XDG_CONFIG_HOME", files.0.path());
        Ok(command)
    };
    let set = [
        "context",
        "set",
        "prod",
        "--command-config",
        "java.properties",
    ];
    let addresses = ["--bootstrap", &node.kafka, "--admin", &node.grpc];
    tool::run(ctl()?.current_dir(files.0.path()).args(set).args(addresses))?;
    tool::run(ctl()?.args(["context", "use", "prod"]))?;
    let topics = tool::run(ctl()?.args(["topic", "list"]))?;
    ensure!(topics.contains("orders"), "{topics}");
    Ok(())
}

#[test]
fn a_client_certificate_is_a_login() -> anyhow::Result<()> {
    let (files, strange) = (Files::new()?, Files::new()?);
    let node = files.start(
        "SSL",
        &["ssl.client.auth=required", "super.users=User:CN=app"],
    )?;
    let ctl = |more: &str| {
        let settings = format!("security.protocol=SSL\nssl.truststore.location=ca.pem\n{more}");
        files.ctl(&node, &settings)
    };
    ctl("ssl.keystore.location=client.pem")?.works_everywhere("orders")?;
    ctl("ssl.certificate.location=client.pem\nssl.key.location=client.pem")?
        .text("consume orders")?;
    ctl("")?.fails_everywhere("requires a client certificate")?;
    let untrusted = format!("ssl.keystore.location={}", strange.path("client.pem"));
    ctl(&untrusted)?.fails_everywhere("refuses the client certificate")
}

/// Writes the key set of an issuer. Returns its path, and a token for `admin`.
fn issue_token(files: &Files) -> anyhow::Result<(String, String)> {
    let openssl = |line: &str| {
        let mut command = Command::new("openssl");
        tool::run(command.current_dir(files.0.path()).args(line.split(' ')))
    };
    openssl("genrsa -out issuer.key 2048")?;
    let modulus = openssl("rsa -in issuer.key -noout -modulus")?;
    let digits = modulus.trim().trim_start_matches("Modulus=").as_bytes();
    let modulus = digits
        .chunks(2)
        .map(|pair| Ok(u8::from_str_radix(str::from_utf8(pair)?, 16)?));
    let modulus = BASE64.encode(modulus.collect::<anyhow::Result<Vec<u8>>>()?);
    let key =
        json!({"kty": "RSA", "kid": "1", "alg": "RS256", "use": "sig", "n": modulus, "e": "AQAB"});
    let keys = files.write("keys.json", &json!({"keys": [key]}).to_string())?;
    let now = tool::now_ms() / 1000;
    let claims =
        json!({"sub": "admin", "iss": "tests", "aud": "chronos", "iat": now, "exp": now + 3600});
    let parts = [json!({"alg": "RS256", "kid": "1"}), claims];
    let signed = parts.map(|part| BASE64.encode(part.to_string())).join(".");
    files.write("signed", &signed)?;
    openssl("dgst -sha256 -sign issuer.key -out signature signed")?;
    let signature = BASE64.encode(fs::read(files.path("signature"))?);
    Ok((keys, format!("{signed}.{signature}")))
}

#[test]
fn a_token_in_a_file_is_a_login() -> anyhow::Result<()> {
    let files = Files::new()?;
    let (keys, token) = issue_token(&files)?;
    let settings = [
        "sasl.enabled.mechanisms=OAUTHBEARER",
        &format!("sasl.oauthbearer.jwks.endpoint.url=file:{keys}"),
        "sasl.oauthbearer.expected.issuer=tests",
        "sasl.oauthbearer.expected.audience=chronos",
        // The first user is a super user only with its password.
        "super.users=User:admin",
    ];
    let node = files.start("SASL_PLAINTEXT", &settings)?;
    let settings = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.file=token";
    let ctl = files.ctl(&node, settings)?;
    files.write("token", &format!("{token}\n"))?;
    ctl.works_everywhere("orders")?;
    files.write("token", "hunter2")?;
    ctl.fails_everywhere("refuses the token")
}

#[test]
fn errors_name_the_setting_to_change() -> anyhow::Result<()> {
    let (files, strange) = (Files::new()?, Files::new()?);
    let node = files.start("SASL_SSL", &[])?;
    let with = |node, more: &str| files.ctl(node, &login("admin", more));
    let without_file = |node| Ctl { node, config: None };
    without_file(&node).fails_everywhere("requires TLS: give --command-config")?;
    let untrusted = format!("ssl.ca.location={}", strange.path("ca.pem"));
    for (more, expected) in [
        (
            "security.protocol=SASL_PLAINTEXT",
            "requires TLS: set security.protocol=SASL_SSL",
        ),
        (
            "security.protocol=SSL",
            "requires a login: set security.protocol=SASL_SSL",
        ),
        ("sasl.password=hunter2", "check the user and the password"),
        (&untrusted, "not signed by a trusted authority"),
    ] {
        with(&node, more)?.fails_everywhere(expected)?;
    }
    with(&node, "sasl.mechanism=PLAIN")?.fails("topic list", "set sasl.mechanism to SCRAM-SHA-")?;

    let clear = files.start("SASL_PLAINTEXT", &[])?;
    without_file(&clear).fails_everywhere(
        "requires a login: set security.protocol=SASL_PLAINTEXT in a file for --command-config",
    )?;
    with(&clear, "")?.fails_everywhere("if it has no TLS, set security.protocol=SASL_PLAINTEXT")?;

    let open = Broker::start(&[])?;
    with(&open, "security.protocol=SASL_PLAINTEXT")?.fails(
        "topic list",
        "does not offer a login: set security.protocol=PLAINTEXT",
    )?;
    without_file(&open).fails("acl list", "authorizer.class.name")
}

#[test]
fn grpc_and_http_can_have_another_protocol() -> anyhow::Result<()> {
    let files = Files::new()?;
    let encrypted = [
        "grpc.security.protocol=SASL_SSL",
        "http.security.protocol=SASL_SSL",
    ];
    let node = files.start("SASL_PLAINTEXT", &encrypted)?;
    let clear = login("admin", "security.protocol=SASL_PLAINTEXT\n");
    files
        .ctl(&node, &clear)?
        .fails("cluster info", "admin.security.protocol")?;
    let mixed = format!("{clear}admin.security.protocol=SASL_SSL");
    files.ctl(&node, &mixed)?.works_everywhere("orders")
}

// pytest: slow
#[tokio::test(flavor = "multi_thread")]
async fn a_worker_logs_in_and_commands_outlast_their_sessions() -> anyhow::Result<()> {
    const SESSION: Duration = Duration::from_secs(4);
    let files = Files::new()?;
    let worker = files.write("worker.properties", &login("worker", ""))?;
    let settings = [
        format!("forward.worker.config={worker}"),
        format!("connections.max.reauth.ms={}", SESSION.as_millis()),
    ];
    let node = files.start("SASL_SSL", &settings.each_ref().map(String::as_str))?;
    let target = Broker::start(&[])?;
    client::create_topic(&target.kafka, "orders", &[]).await?;
    let admin = files.ctl(&node, &login("admin", ""))?;
    admin.text("topic create orders")?;
    admin.text("user add worker")?;
    let run = format!("forward run orders --to {}", target.kafka);
    files
        .ctl(&node, &login("worker", ""))?
        .fails(&run, "Describe on Topic:orders")?;
    admin.text("acl add --user worker --topic orders --operation read")?;
    admin.text("acl add --user worker --cluster --operation describe,cluster-action")?;
    admin.text(&format!(
        "forward start orders --all-records --to {}",
        target.kafka
    ))?;
    let reports = |count: i64| {
        let admin = &admin;
        eventually(TIMEOUT, move || {
            let job = admin.rows("forward status")?.pop().context("no job")?;
            ensure!(job["records"] == count && job["problem"].is_null(), "{job}");
            Ok(())
        })
    };
    admin.text("produce orders -v a")?;
    reports(1).await?;

    // `user add` connects first, and then waits for the password.
    let waiting = admin.spawn("user add late")?;
    tokio::time::sleep(SESSION.mul_f64(1.5)).await;
    assert_eq!(finish(waiting, 0)?, "created user late\n");
    admin.text("produce orders -v b")?;
    reports(2).await?;
    let forwarded = client::read_all(&target.kafka, "orders", TIMEOUT)?;
    assert!(forwarded.iter().map(|record| &record.value).eq(["a", "b"]));
    Ok(())
}
