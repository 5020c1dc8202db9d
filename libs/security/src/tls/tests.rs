//! Checks files as people have them, and handshakes over loopback.

use std::{path::Path, sync::Arc};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer,
    DistinguishedName, DnType, IsCa, KeyIdMethod, KeyPair, RevokedCertParams, SerialNumber,
    date_time_ymd,
};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::{Listener, Session};

fn authority() -> CertifiedIssuer<'static, KeyPair> {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

fn serial_number(last_year: i32) -> SerialNumber {
    u64::try_from(last_year).unwrap().into()
}

/// Returns a list that revokes the certificates with this last year, as PEM text.
fn revoke(authority: &CertifiedIssuer<'_, KeyPair>, last_year: i32) -> String {
    let params = CertificateRevocationListParams {
        this_update: date_time_ymd(2000, 1, 1),
        next_update: date_time_ymd(2999, 1, 1),
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: vec![RevokedCertParams {
            serial_number: serial_number(last_year),
            revocation_time: date_time_ymd(2000, 1, 1),
            reason_code: None,
            invalidity_date: None,
        }],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    params.signed_by(authority).unwrap().pem().unwrap()
}

/// Returns a key and its certificate as PEM text.
fn issue(authority: &CertifiedIssuer<'_, KeyPair>, last_year: i32) -> String {
    let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.not_after = date_time_ymd(last_year, 1, 1);
    params.serial_number = Some(serial_number(last_year));
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CountryName, "DE");
    params
        .distinguished_name
        .push(DnType::OrganizationName, " a, b");
    params
        .distinguished_name
        .push(DnType::CustomDnType(vec![2, 5, 4, 5]), "7");
    params.distinguished_name.push(DnType::CommonName, "app");
    let key = KeyPair::generate().unwrap();
    key.serialize_pem() + &params.signed_by(&key, authority).unwrap().pem()
}

fn identity(value: &str) -> Identity {
    let source = PemSource::new("ssl.keystore.location", value);
    Identity {
        key: source.clone(),
        chain: source,
    }
}

fn open(file: &Path, client_auth: ClientAuth) -> Result<ServerTls, String> {
    ServerTls::open(options(file, client_auth))
}

fn options(file: &Path, client_auth: ClientAuth) -> TlsOptions {
    TlsOptions {
        identity: identity(file.to_str().unwrap()),
        client_auth,
        revoked: None,
        tls12: true,
        tls13: true,
        principal_rules: PrincipalRules::default(),
        application_protocol: None,
    }
}

#[test]
fn files_are_read_as_people_save_them_and_others_are_refused_with_a_remedy() {
    let (authority, file) = (authority(), tempfile::NamedTempFile::new().unwrap());
    let read = |content: &[u8]| {
        std::fs::write(&file, content).unwrap();
        open(file.path(), ClientAuth::None)
    };
    let good = issue(&authority, 2999);
    for text in [
        format!("\u{feff}{good}"),
        good.replace('\n', "\r\n"),
        good.replace('\n', " "),
        format!("Bag Attributes\n{good}"),
    ] {
        read(text.as_bytes()).unwrap();
    }
    let other_key = KeyPair::generate().unwrap().serialize_pem() + &good;
    for (content, remedy) in [
        (
            &b"\xfe\xed\xfe\xed\0\0\0\x02"[..],
            "keytool -importkeystore",
        ),
        (b"\x30\x82\x0a\x00\x02\x01\x03\x30", "openssl pkcs12"),
        (authority.der(), "-inform DER"),
        (
            authority.pem().as_bytes(),
            "no section -----BEGIN PRIVATE KEY",
        ),
        (
            good.replace("PRIVATE KEY", "ENCRYPTED PRIVATE KEY")
                .as_bytes(),
            "openssl pkey",
        ),
        (&good.as_bytes()[..good.len() - 60], "cut off"),
        (other_key.as_bytes(), "does not belong"),
        (
            issue(&authority, 2001).as_bytes(),
            "has expired on Jan  1 00:00:00 2001",
        ),
    ] {
        let why = read(content).unwrap_err();
        assert!(
            why.starts_with("ssl.keystore.location=") && why.contains(remedy),
            "{why}"
        );
    }
}

#[test]
fn a_bad_file_does_not_replace_a_good_one() {
    let (authority, file) = (authority(), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&file, issue(&authority, 2998)).unwrap();
    let tls = open(file.path(), ClientAuth::None).unwrap();
    let first = tls.expires_at();
    assert_eq!(tls.reload(), Ok(false));
    std::fs::write(&file, "").unwrap();
    assert!(tls.reload().is_err());
    assert_eq!(tls.expires_at(), first);
    std::fs::write(&file, issue(&authority, 2999)).unwrap();
    assert_eq!(tls.reload(), Ok(true));
    assert!(tls.expires_at() > first);
}

#[tokio::test]
async fn a_client_is_the_subject_of_a_valid_certificate() {
    let (trusted, file) = (authority(), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&file, issue(&trusted, 2999)).unwrap();
    let authorities = PemSource::new("ssl.truststore.certificates", &trusted.pem());
    let options = TlsOptions {
        revoked: Some(PemSource::new("ssl.crl.location", &revoke(&trusted, 2998))),
        ..options(file.path(), ClientAuth::Required(authorities.clone()))
    };
    let listener = Listener {
        tls: Some(Arc::new(ServerTls::open(options).unwrap())),
        ..Listener::plaintext("SSL")
    };
    let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let connect = async |certificate: Option<String>| -> Result<Session, HandshakeError> {
        let client = ClientTls::open(&ClientTlsOptions {
            other_host: None,
            authorities: Some(authorities.clone()),
            identity: certificate.as_deref().map(identity),
            checks_host: true,
            application_protocol: None,
        });
        let socket = TcpStream::connect(port.local_addr().unwrap())
            .await
            .unwrap();
        let (accepted, peer) = port.accept().await.unwrap();
        let client = client.unwrap();
        let (client, server) = tokio::join!(
            client.connect("localhost", socket),
            listener.accept(accepted, peer)
        );
        let (server, session) = server?;
        assert_eq!(
            client.unwrap().channel_binding().unwrap(),
            server.channel_binding().unwrap()
        );
        Ok(session)
    };
    let session = connect(Some(issue(&trusted, 2999))).await.unwrap();
    assert_eq!(
        session.principal,
        r"User:CN=app,2.5.4.5=#0c0137,O=\ a\, b,C=DE"
    );
    for (certificate, why) in [
        (None, "has no certificate"),
        (Some(issue(&trusted, 2001)), "has expired"),
        (Some(issue(&trusted, 2998)), "is revoked"),
        (
            Some(issue(&authority(), 2999)),
            "not signed by a trusted authority",
        ),
    ] {
        let refused = connect(certificate).await.unwrap_err().to_string();
        assert!(refused.contains(why), "{refused}");
    }
}

#[tokio::test]
async fn a_self_signed_certificate_works_for_its_name_while_it_is_valid() {
    let self_signed = |names: &[&str], first_year| {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_before = date_time_ymd(first_year, 1, 1);
        let key = KeyPair::generate().unwrap();
        key.serialize_pem() + &params.self_signed(&key).unwrap().pem()
    };
    let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let refusal = async |own: &str, trusted: &str, host: &str, other_host: Option<&str>| {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, own).unwrap();
        let server = open(file.path(), ClientAuth::None).unwrap();
        let client = ClientTls::open(&ClientTlsOptions {
            authorities: Some(PemSource::new("ssl.ca.pem", trusted)),
            identity: None,
            checks_host: true,
            other_host: other_host.map(Into::into),
            application_protocol: None,
        });
        let socket = TcpStream::connect(port.local_addr().unwrap())
            .await
            .unwrap();
        let (client, (accepted, _)) = (client.unwrap(), port.accept().await.unwrap());
        let (connected, _) = tokio::join!(client.connect(host, socket), server.accept(accepted));
        connected.err().map(|error| error.to_string())
    };
    let own = self_signed(&["node"], 2000);
    assert_eq!(refusal(&own, &own, "node", None).await, None);
    assert_eq!(refusal(&own, &own, "127.0.0.1", Some("node")).await, None);
    let (early, nameless) = (self_signed(&["node"], 2999), self_signed(&[], 2000));
    for (own, trusted, host, why) in [
        (&own, &own, "other", "not valid for name"),
        (&own, &nameless, "node", "basicConstraints=CA:FALSE"),
        (&early, &early, "node", "NotValidYet"),
        (&nameless, &nameless, "node", "-addext subjectAltName"),
    ] {
        let refused = refusal(own, trusted, host, Some("third")).await.unwrap();
        assert!(refused.contains(why), "{why}: {refused}");
    }
}
