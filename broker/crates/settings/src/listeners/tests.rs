//! Reads settings of listeners, with and without mistakes.

use super::*;
use crate::load;

/// Reads settings that are separated by blanks.
fn read(settings: &str) -> Result<Listeners, String> {
    let env = [(
        "CHRONOS_SSL_KEYSTORE_LOCATION".to_owned(),
        "node.pem".to_owned(),
    )];
    let set: Vec<String> = settings.split(' ').map(Into::into).collect();
    load(None, &env, &set)
        .and_then(|loaded| Listeners::read(&loaded))
        .map_err(|error| error.to_string())
}

#[test]
fn off_loopback_every_port_needs_a_login() {
    let clear = "passwords or tokens would be sent without TLS";
    for (settings, refused) in [
        (
            "listeners=SASL_SSL://10.0.0.1:1 grpc.listen=:2 http.listen=:3",
            None,
        ),
        ("listeners=SASL_PLAINTEXT://10.0.0.1:1", None),
        (
            "listeners=SSL://10.0.0.1:1 ssl.client.auth=required ssl.truststore.location=ca.pem grpc.listen=:2",
            None,
        ),
        ("http.listen=:3", None),
        (
            "listeners=SSL://10.0.0.1:1 insecure.listen.anywhere=true",
            None,
        ),
        ("listeners=SSL://10.0.0.1:1", Some("not authenticated")),
        (
            "listeners=SSL://10.0.0.1:1 ssl.client.auth=requested ssl.truststore.location=ca.pem",
            Some("not authenticated"),
        ),
        (
            "listeners=SASL_SSL://10.0.0.1:1,PLAINTEXT://10.0.0.1:2",
            Some("not authenticated"),
        ),
        (
            "listeners=SASL_SSL://10.0.0.1:1 grpc.listen=:2 grpc.security.protocol=SSL",
            Some("not authenticated"),
        ),
        (
            "listeners=SASL_SSL://10.0.0.1:1 http.listen=:2 http.security.protocol=PLAINTEXT",
            Some("not authenticated"),
        ),
        (
            "listeners=SASL_PLAINTEXT://10.0.0.1:1 sasl.enabled.mechanisms=PLAIN",
            Some(clear),
        ),
        (
            "listeners=SASL_PLAINTEXT://10.0.0.1:1 grpc.listen=:2",
            Some(clear),
        ),
    ] {
        match (read(settings), refused) {
            (Ok(_), None) => {}
            (Err(error), Some(why)) if error.contains(why) => {}
            (read, _) => panic!("{settings}: {read:?}"),
        }
    }
}

#[test]
fn an_address_without_a_name_does_not_replace_a_protected_listener() {
    let env = [(
        "CHRONOS_LISTENERS".to_owned(),
        "SASL_PLAINTEXT://localhost:1".to_owned(),
    )];
    let loaded = load(None, &env, &["listeners=localhost:2".to_owned()]).unwrap();
    let error = Listeners::read(&loaded).unwrap_err().to_string();
    assert!(
        error.contains("write SASL_PLAINTEXT://localhost:2"),
        "{error}"
    );
}

#[test]
fn keys_and_passwords_in_other_settings_are_not_shown() {
    let set = [
        "listener.name.ssl.ssl.keystore.location=-----BEGIN PRIVATE KEY----- hunter2",
        "sasl.oauthbearer.jwks.endpoint.url=https://u:hunter2@a/",
    ];
    let loaded = load(None, &[], &set.map(Into::into)).unwrap();
    assert!(
        loaded
            .iter()
            .all(|(_, value, _)| !value.contains("hunter2"))
    );
}

#[test]
fn mistakes_are_named() {
    for (settings, why) in [
        ("listeners=CLIENT://localhost:1", "add CLIENT:PLAINTEXT"),
        (
            "listeners=SSL://localhost:1,ssl://localhost:2",
            "a name and a port of its own",
        ),
        (
            "listeners=SSL://localhost:1,SASL_SSL://localhost:1",
            "a name and a port of its own",
        ),
        (
            "listener.security.protocol.map=CLIENT:TLS",
            "the protocols are",
        ),
        (
            "advertised.listeners=SSL://a:1",
            "SSL is not one of listeners",
        ),
        (
            "listener.name.clinet.ssl.client.auth=required",
            "there is no listener clinet",
        ),
        (
            "listeners=SSL://localhost:1 ssl.client.auth=required",
            "set ssl.truststore.location",
        ),
        (
            "listeners=SSL://localhost:1 ssl.keystore.location=",
            "has TLS",
        ),
        (
            "listeners=SSL://localhost:1 ssl.principal.mapping.rules=RULE:(?!a)/b/",
            "'RULE:(?!a)/b/'",
        ),
        (
            "listeners=SASL_SSL://localhost:1 sasl.enabled.mechanisms=GSSAPI",
            "GSSAPI is not supported",
        ),
        (
            "listeners=SASL_SSL://localhost:1 sasl.enabled.mechanisms=OAUTHBEARER sasl.oauthbearer.jwks.endpoint.url=file:k",
            "expected.audience",
        ),
        (
            "listener.name.ssl.plain.sasl.jaas.config=secret",
            "=… (from --set): remove it",
        ),
    ] {
        let error = read(settings).unwrap_err();
        assert!(error.contains(why), "{settings}: {error}");
    }
}

#[test]
fn a_listener_has_settings_of_its_own_also_from_the_environment() {
    let env = [
        (
            "CHRONOS_LISTENERS",
            "PLAINTEXT://localhost:1,my_client://localhost:2",
        ),
        (
            "CHRONOS_LISTENER_SECURITY_PROTOCOL_MAP",
            "MY_CLIENT:sasl_plaintext",
        ),
        (
            "CHRONOS_LISTENER_NAME_MY_CLIENT_SCRAM_SHA_512_CONNECTIONS_MAX_REAUTH_MS",
            "7",
        ),
    ];
    let loaded = load(
        None,
        &env.map(|(name, value)| (name.to_owned(), value.to_owned())),
        &[],
    );
    let listeners = Listeners::read(&loaded.unwrap()).unwrap();
    let sasl = listeners.kafka[1].protection.sasl.as_ref().unwrap();
    let limits = sasl
        .mechanisms
        .iter()
        .map(|(_, limit)| limit.map(|limit| limit.as_millis()));
    assert_eq!(limits.collect::<Vec<_>>(), [None, Some(7)]);
    assert_eq!(listeners.grpc.protection.protocol, Protocol::SaslPlaintext);
}
