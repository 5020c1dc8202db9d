//! Completes the addresses that users type, and opens connections whose errors name the address.

use std::{collections::BTreeSet, io, net::Ipv6Addr, time::Duration};

use anyhow::{Context, anyhow, ensure};
use tokio::{
    net::{TcpStream, lookup_host},
    time::timeout,
};

/// The Kafka port of an address that names none.
pub const KAFKA_PORT: u16 = 9092;
/// The admin API's port of an address that names none.
pub const ADMIN_PORT: u16 = 9095;
/// The HTTP port of an address that names none.
pub const HTTP_PORT: u16 = 9644;

/// The longest time that a connection may take, including the lookup of the host name.
const TIMEOUT: Duration = Duration::from_secs(5);
/// URL schemes without TLS. They are accepted and ignored.
const PLAIN_SCHEMES: [&str; 5] = ["http", "grpc", "kafka", "plaintext", "tcp"];

/// Completes an address such as `localhost`, `db1:9092`, `::1`, `[::1]:9092` or `http://db1:9095/` to `HOST:PORT`.
pub fn complete(text: &str, default_port: u16) -> anyhow::Result<String> {
    let wrong = || format!("'{text}' is not an address: write HOST:PORT");
    let trimmed = text.trim();
    ensure!(!trimmed.is_empty(), "the address is empty: write HOST:PORT");
    ensure!(
        !text.contains('@'),
        "an address cannot have a user or a password: write HOST:PORT"
    );
    let (scheme, rest) = trimmed.split_once("://").unwrap_or(("tcp", trimmed));
    ensure!(
        PLAIN_SCHEMES.contains(&scheme.to_ascii_lowercase().as_str()),
        "'{text}' is not supported: write HOST:PORT, and choose TLS or a login with security.protocol in the file of --command-config"
    );
    let rest = rest.strip_suffix('/').unwrap_or(rest);
    if rest.parse::<Ipv6Addr>().is_ok() {
        return Ok(format!("[{rest}]:{default_port}"));
    }
    let (host, port) = match rest.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, port.parse().ok()),
        _ => (rest, Some(default_port)),
    };
    let port = port.with_context(wrong)?;
    let is_host = |c: char| c.is_alphanumeric() || "._-%".contains(c);
    let is_ipv6 = host.starts_with('[') && host.ends_with(']');
    ensure!(is_ipv6 || host.chars().all(is_host), wrong());
    let host = if host.is_empty() { "localhost" } else { host };
    Ok(format!("{host}:{port}"))
}

/// Completes each address of a comma-separated list.
pub fn complete_list(text: &str, default_port: u16) -> anyhow::Result<String> {
    let addresses = text.split(',').filter(|part| !part.trim().is_empty());
    let addresses: Vec<String> = addresses
        .map(|address| complete(address, default_port))
        .collect::<anyhow::Result<_>>()?;
    ensure!(
        !addresses.is_empty(),
        "the list of addresses is empty: write HOST:PORT"
    );
    Ok(addresses.join(","))
}

/// Returns `HOST:PORT`, with brackets around an IPv6 address.
pub fn join(host: &str, port: i32) -> String {
    if host.parse::<Ipv6Addr>().is_ok() {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

/// Returns the host of `HOST:PORT`, without the brackets of an IPv6 address.
pub fn host(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_matches(['[', ']'])
}

/// Returns the hosts of a comma-separated list with another port, each once.
pub fn with_port(list: &str, port: u16) -> String {
    let mut known = BTreeSet::new();
    let hosts = list
        .split(',')
        .map(|one| one.rsplit_once(':').map_or(one, |(host, _)| host));
    let addresses = hosts
        .filter(|host| known.insert(*host))
        .map(|host| format!("{host}:{port}"));
    addresses.collect::<Vec<_>>().join(",")
}

/// Opens a connection to `HOST:PORT`. The error is one sentence that names the address.
pub async fn connect(address: &str) -> anyhow::Result<TcpStream> {
    let connecting = async {
        let found = lookup_host(address).await;
        let found: Vec<_> = found
            .map_err(|error| unresolved(address, &error))?
            .collect();
        let connected = TcpStream::connect(found.as_slice()).await;
        connected.map_err(|error| refused(address, &error))
    };
    let connected = timeout(TIMEOUT, connecting).await;
    connected.unwrap_or_else(|_| Err(no_answer(address, TIMEOUT)))
}

/// Returns the error for a server that accepts a connection and does not answer.
pub fn no_answer(address: &str, patience: Duration) -> anyhow::Error {
    anyhow!("{address} did not answer within {patience:?}; is it the right address?")
}

fn unresolved(address: &str, error: &io::Error) -> anyhow::Error {
    let why = error.to_string();
    let why = why.rsplit(": ").next().unwrap_or_default();
    anyhow!("the host name of {address} cannot be resolved ({why}); is it the right address?")
}

fn refused(address: &str, error: &io::Error) -> anyhow::Error {
    if error.kind() == io::ErrorKind::ConnectionRefused {
        anyhow!("nothing listens on {address}; is the node running?")
    } else {
        anyhow!("cannot connect to {address} ({error}); is it the right address?")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_completed_or_refused() {
        for (typed, complete_address) in [
            ("db1:19092", "db1:19092"),
            ("localhost", "localhost:9092"),
            (" 10.0.0.1 ", "10.0.0.1:9092"),
            (":9093", "localhost:9093"),
            ("http://db1:9095/", "db1:9095"),
            ("PLAINTEXT://db1", "db1:9092"),
            ("::1", "[::1]:9092"),
            ("[::1]", "[::1]:9092"),
            ("[::1]:7", "[::1]:7"),
        ] {
            assert_eq!(complete(typed, KAFKA_PORT).unwrap(), complete_address);
        }
        for wrong in ["db1:x", "db1:99999", "https://db1", "db1/a", "a b", "db1:"] {
            let why = complete(wrong, KAFKA_PORT).unwrap_err().to_string();
            assert!(why.contains(wrong) && why.contains("HOST:PORT"), "{why}");
        }
        let list = complete_list("a, b:7,", KAFKA_PORT).unwrap();
        assert_eq!(list, "a:9092,b:7");
        assert!(complete_list(" , ", KAFKA_PORT).is_err());
        assert!(complete("", KAFKA_PORT).is_err());
        assert_eq!(with_port("[::1]:7,b:7,b:6", 8), "[::1]:8,b:8");
        assert_eq!([join("::1", 7), join("b", 7)], ["[::1]:7", "b:7"]);
    }

    #[tokio::test]
    async fn a_closed_port_and_an_unknown_name_have_different_errors() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let closed = listener.local_addr().unwrap().to_string();
        drop(listener);
        let why = connect(&closed).await.unwrap_err().to_string();
        assert_eq!(
            why,
            format!("nothing listens on {closed}; is the node running?")
        );
        // A label of more than 63 characters is invalid, so that the test needs no resolver.
        let name = format!("{}:9092", "a".repeat(64));
        let why = connect(&name).await.unwrap_err().to_string();
        assert!(why.contains("cannot be resolved"), "{why}");
    }
}
