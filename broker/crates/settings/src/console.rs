//! The settings of the web console. A port for metrics must not become a way to write, unless the operator asks for it.

use security::tls::{ClientAuth, PemSource};

use crate::{ConfigError, ListenerConfig, Listeners, Loaded, list_items};

/// `console.*`
#[derive(Clone, Debug)]
pub struct ConsoleConfig {
    /// `console.read.only`
    pub is_read_only: bool,
    /// `console.hosts`, and the hosts of `advertised.listeners`.
    pub hosts: Vec<String>,
    /// The scheme, the host and the port of `console.public.url`.
    pub public_origin: Option<String>,
}

impl ConsoleConfig {
    /// Returns `None` if the console is turned off.
    pub(super) fn read(l: &Loaded, listeners: &Listeners) -> Result<Option<Self>, ConfigError> {
        let Listeners { http, grpc, .. } = listeners;
        let is_on = match (l.text("console.enable").trim(), skipped_login(http, grpc)) {
            ("true", Some(why)) => return Err(l.invalid("console.enable", why)),
            ("true", None) => true,
            ("false", _) | (_, Some(_)) => false,
            _ => http.listen.ip().is_loopback() || have_same_login(http, grpc),
        };
        let own = list_items(l.text("console.hosts"));
        let is_name = |host: &&str| {
            host.bytes()
                .all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b))
        };
        if !own.iter().all(is_name) {
            let why =
                "expected host names without a scheme and a port, such as chronos.example.com";
            return Err(l.invalid("console.hosts", why));
        }
        let advertised = listeners.kafka.iter().flat_map(|kafka| &kafka.advertised);
        let hosts = advertised.map(|(host, _)| host.as_str()).chain(own);
        let config = Self {
            public_origin: origin(l, "console.public.url")?,
            is_read_only: l.flag("console.read.only")?,
            hosts: hosts.map(str::to_owned).collect(),
        };
        Ok(is_on.then_some(config))
    }
}

/// Checks a setting with an address of HTTP, and returns its origin as browsers write it.
pub(super) fn origin(l: &Loaded, name: &'static str) -> Result<Option<String>, ConfigError> {
    let Some(url) = l.given(name).map(str::to_ascii_lowercase) else {
        return Ok(None);
    };
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    let host = rest.split('/').next().unwrap_or_default();
    if !["http", "https"].contains(&scheme)
        || host.is_empty()
        || host
            .rsplit_once(':')
            .is_some_and(|(_, port)| !port.ends_with(']') && port.parse::<u16>().is_err())
        || url.contains(['@', ',', ' ', '?', '#'])
    {
        return Err(l.invalid_hidden(
            name,
            "write one address without a login, such as https://HOST:PORT/PATH",
        ));
    }
    Ok(Some(format!(
        "{scheme}://{}",
        host.trim_end_matches(if scheme == "https" { ":443" } else { ":80" })
    )))
}

/// Returns why the console would pass by a login. It has the logins of the gRPC API, but gets its certificates from the HTTP port.
fn skipped_login(http: &ListenerConfig, grpc: &ListenerConfig) -> Option<&'static str> {
    if http.protection.requires_login && !grpc.protection.requires_login {
        return Some(
            "the console has the logins of the gRPC API, which needs none, although the HTTP port does; set grpc.security.protocol",
        );
    }
    let [http, grpc] = [http, grpc].map(certificates);
    let matter = http.is_some() || matches!(grpc, Some((ClientAuth::Required(_), ..)));
    (matter && http != grpc).then_some("the console has the logins of the gRPC API, so the HTTP port must check client certificates with the same ssl settings")
}

/// Returns how a listener checks client certificates, and turns them into users; `None` if it asks for none.
fn certificates(listener: &ListenerConfig) -> Option<(&ClientAuth, Option<&PemSource>, &str)> {
    let protection = &listener.protection;
    let tls = protection
        .tls
        .as_ref()
        .filter(|tls| tls.client_auth != ClientAuth::None)?;
    Some((
        &tls.client_auth,
        tls.revoked.as_ref(),
        &protection.principal_rules,
    ))
}

fn have_same_login(http: &ListenerConfig, grpc: &ListenerConfig) -> bool {
    let (http, grpc) = (&http.protection, &grpc.protection);
    grpc.requires_login && http.requires_login && http.protocol == grpc.protocol
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load;

    fn is_on(settings: &str) -> Result<bool, ConfigError> {
        let mut set: Vec<_> = settings.split_whitespace().map(str::to_owned).collect();
        set.push("ssl.keystore.location=node.pem".into());
        let loaded = load(None, &[], &set)?;
        Ok(ConsoleConfig::read(&loaded, &Listeners::read(&loaded)?)?.is_some())
    }

    #[test]
    fn off_loopback_the_console_needs_the_login_of_the_api_or_the_setting() {
        let logins = "listeners=SASL_SSL://10.0.0.1:1 http.listen=:2";
        let open_http = "insecure.listen.anywhere=true http.security.protocol=PLAINTEXT";
        let no_certificates =
            "ssl.truststore.location=ca.pem listener.name.grpc.ssl.client.auth=required";
        let certificates = "listeners=SSL://10.0.0.1:1 http.listen=:2 ssl.truststore.location=ca.pem ssl.client.auth=required";
        for (settings, expected) in [
            ("", true),
            ("console.enable=false", false),
            ("http.listen=:2", false),
            (
                "http.listen=:2 grpc.listen=:3 insecure.listen.anywhere=true",
                false,
            ),
            ("http.listen=:2 console.enable=true", true),
            (logins, true),
            (&format!("{logins} {open_http}"), false),
            (&format!("{logins} {no_certificates}"), false),
            ("http.security.protocol=SASL_SSL", false),
            (
                &format!("grpc.security.protocol=SASL_SSL {no_certificates}"),
                false,
            ),
            (certificates, true),
            (
                &format!(
                    "{certificates} listener.name.http.ssl.principal.mapping.rules=RULE:^CN=(.*)$/$1/"
                ),
                false,
            ),
        ] {
            assert_eq!(is_on(settings).unwrap(), expected, "{settings}");
        }
        assert!(is_on("http.security.protocol=SASL_SSL console.enable=true").is_err());
        assert!(is_on("console.hosts=https://example.com").is_err());
    }
}
