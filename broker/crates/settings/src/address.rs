//! Parses addresses in settings: `ADDRESS:PORT`, and Kafka's form `NAME://HOST:PORT`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// Parses the address of a listener: an IP address or `localhost`, and a port. Without a host, it is all addresses, as in Kafka.
pub(super) fn listen(text: &str) -> Option<SocketAddr> {
    let named = || {
        let (host, port) = text.rsplit_once(':')?;
        let ip = match host {
            "" => Ipv4Addr::UNSPECIFIED,
            _ if host.eq_ignore_ascii_case("localhost") => Ipv4Addr::LOCALHOST,
            _ => return None,
        };
        Some((ip, port.parse().ok()?).into())
    };
    text.parse().ok().or_else(named)
}

/// Parses an advertised address. Returns a host that clients can resolve, without the brackets of an IPv6 address, and a port.
pub(super) fn advertised(text: &str) -> Result<(String, u16), &'static str> {
    let (host, port) = host_and_port(text).ok_or(
        "expected PLAINTEXT://HOST:PORT, or the name of another listener instead of PLAINTEXT",
    )?;
    let ip: Option<IpAddr> = host.parse().ok();
    if ip.is_some_and(|ip| ip.is_unspecified()) {
        return Err("clients cannot connect to this address; name one that they can reach");
    }
    Ok((host.to_owned(), port))
}

/// Splits `NAME://ADDRESS`. Returns the name in upper case, if there is one.
pub(super) fn split_name(text: &str) -> (Option<String>, &str) {
    match text.split_once("://") {
        Some((name, address)) => (Some(name.to_ascii_uppercase()), address),
        None => (None, text),
    }
}

/// Splits `HOST:PORT`. Returns the host without the brackets of an IPv6 address.
pub(super) fn host_and_port(text: &str) -> Option<(&str, u16)> {
    let (host, port) = text.rsplit_once(':')?;
    let in_brackets = host.strip_prefix('[').and_then(|h| h.strip_suffix(']'));
    let host = in_brackets.unwrap_or(host);
    let is_ipv6 = || host.parse::<Ipv6Addr>().is_ok();
    let is_name = || {
        let allowed = |c: char| c.is_alphanumeric() || "-._".contains(c);
        in_brackets.is_none() && !host.is_empty() && host.chars().all(allowed)
    };
    (is_ipv6() || is_name()).then_some((host, port.parse().ok()?))
}

/// Returns `HOST:PORT`, with brackets around an IPv6 address.
pub fn join_address(host: &str, port: u16) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn where_to_listen_is_an_address_or_localhost() {
        for (text, expected) in [
            ("127.0.0.1:9644", Some("127.0.0.1:9644")),
            ("localhost:9644", Some("127.0.0.1:9644")),
            (":9644", Some("0.0.0.0:9644")),
            ("[::1]:9644", Some("[::1]:9644")),
            ("localhost", None),
            ("localhostess:1", None),
            ("example.com:1", None),
        ] {
            let read = listen(text).map(|address| address.to_string());
            assert_eq!(read.as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn clients_get_a_host_that_they_can_look_up() {
        for (text, host) in [
            ("PLAINTEXT://kafka:9092", "kafka"),
            ("kafka_1.example.com:9092", "kafka_1.example.com"),
            ("PLAINTEXT://[2001:db8::1]:9092", "2001:db8::1"),
            ("PLAINTEXT://::1:9092", "::1"),
        ] {
            assert_eq!(
                advertised(split_name(text).1),
                Ok((host.to_owned(), 9092)),
                "{text}"
            );
        }
        for (text, why) in [
            ("PLAINTEXT://PLAINTEXT://kafka:9092", "expected PLAINTEXT"),
            ("PLAINTEXT://kafka", "expected PLAINTEXT"),
            ("PLAINTEXT://:9092", "expected PLAINTEXT"),
            ("[kafka]:9092", "expected PLAINTEXT"),
            ("0.0.0.0:9092", "clients cannot connect"),
            ("[::]:9092", "clients cannot connect"),
        ] {
            assert!(
                advertised(split_name(text).1).unwrap_err().starts_with(why),
                "{text}"
            );
        }
    }
}
