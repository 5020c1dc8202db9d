//! The listeners for Kafka clients, gRPC and HTTP. Off loopback, each must require a login.

use std::{collections::BTreeMap, net::SocketAddr};

use security::{
    Protocol,
    sasl::Mechanism,
    tls::{ClientAuth, TlsOptions},
};

use crate::{
    ConfigError, Loaded, address,
    protection::{Protection, Scope},
};

/// The name of a listener that has none.
pub const PLAINTEXT: &str = Protocol::Plaintext.name();
/// The names of the other ports in settings and logs.
const GRPC: &str = "GRPC";
const HTTP: &str = "HTTP";
const CLUSTER: &str = "CLUSTER";

/// A listener.
#[derive(Clone, Debug)]
pub struct ListenerConfig {
    /// The name, in upper case.
    pub name: String,
    /// The address that the node listens on.
    pub listen: SocketAddr,
    /// The address that Kafka clients get; `None` for that of `listen`.
    pub advertised: Option<(String, u16)>,
    /// TLS and logins.
    pub protection: Protection,
}

/// All listeners.
#[derive(Clone, Debug)]
pub struct Listeners {
    /// `listeners`; there is at least one.
    pub kafka: Vec<ListenerConfig>,
    /// `grpc.listen`
    pub grpc: ListenerConfig,
    /// `http.listen`
    pub http: ListenerConfig,
    /// The TLS between nodes; `None` if this node has none.
    pub cluster_tls: Option<TlsOptions>,
    /// Whether nodes without TLS are refused.
    pub requires_cluster_tls: bool,
}

impl Listeners {
    pub(super) fn read(l: &Loaded) -> Result<Self, ConfigError> {
        let kafka = kafka_listeners(l)?;
        check_prefixes(l, &kafka)?;
        let with_login = kafka
            .iter()
            .find(|listener| listener.protection.requires_login);
        let model = with_login
            .or(kafka.first())
            .ok_or_else(|| l.invalid("listeners", "name at least one listener"))?;
        let grpc = admin_listener(l, GRPC, "h2", model)?;
        let http = admin_listener(l, HTTP, "http/1.1", model)?;
        if !l.flag(crate::shared_names::LISTEN_ANYWHERE)? {
            let ports = kafka
                .iter()
                .map(|listener| ("listeners", listener))
                .chain([("grpc.listen", &grpc)]);
            // Metrics name topics and groups. They are public only on a node whose clients do not log in.
            for (key, listener) in ports.chain(with_login.map(|_| ("http.listen", &http))) {
                check_exposure(l, key, listener)?;
            }
        }
        let requires_cluster_tls = l.text("cluster.tls") == "required";
        Ok(Self {
            cluster_tls: cluster_tls(l, &kafka, requires_cluster_tls)?,
            requires_cluster_tls,
            kafka,
            grpc,
            http,
        })
    }

    /// Returns the listeners for Kafka clients, gRPC and HTTP.
    pub fn all(&self) -> impl Iterator<Item = &ListenerConfig> {
        self.kafka.iter().chain([&self.grpc, &self.http])
    }
}

fn kafka_listeners(l: &Loaded) -> Result<Vec<ListenerConfig>, ConfigError> {
    let invalid = |why: &str| l.invalid("listeners", why);
    let protocols = protocol_map(l)?;
    let mut listeners: Vec<ListenerConfig> = Vec::new();
    for item in items(l, "listeners") {
        let (name, listen) = address::split_name(item);
        let name = match (name, replaced_name(l)) {
            (Some(name), _) => name,
            (None, None) => PLAINTEXT.into(),
            (None, Some(replaced)) => {
                return Err(invalid(&format!(
                    "an address without a name has no TLS and no login, and this one replaces the listener {replaced}; write {replaced}://{listen}, or PLAINTEXT://{listen}"
                )));
            }
        };
        let listen = address::listen(listen).ok_or_else(|| invalid("expected PLAINTEXT://ADDRESS:PORT, with an IP address or localhost; other listeners have other names, and are separated by commas"))?;
        if name.is_empty()
            || !name
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || c == '_' || c == '-')
        {
            return Err(invalid(
                "the name of a listener has letters, digits, _ and -",
            ));
        }
        let has_port = |other: &ListenerConfig| {
            listen.port() != 0
                && other.listen.port() == listen.port()
                && other.listen.is_ipv4() == listen.is_ipv4()
        };
        if listeners
            .iter()
            .any(|other| other.name == name || has_port(other))
        {
            return Err(invalid("each listener needs a name and a port of its own"));
        }
        let protocol = protocols.get(&name).copied().or_else(|| name.parse().ok());
        let protocol = protocol.ok_or_else(|| invalid(&format!("the listener {name} has no protocol; add {name}:PLAINTEXT, or SSL, SASL_PLAINTEXT or SASL_SSL, to listener.security.protocol.map")))?;
        let protection = Protection::read(&Scope::new(l, &[&name]), protocol)?;
        listeners.push(ListenerConfig {
            name,
            listen,
            advertised: None,
            protection,
        });
    }
    advertise(l, &mut listeners)?;
    Ok(listeners)
}

/// Returns the name of a listener, other than `PLAINTEXT`, that a source with a higher priority has replaced.
fn replaced_name(l: &Loaded) -> Option<String> {
    let replaced = l
        .layers("listeners")
        .skip(1)
        .flat_map(|(value, _)| value.split(','));
    replaced
        .filter_map(|item| address::split_name(item.trim()).0)
        .find(|name| name != PLAINTEXT)
}

fn items<'a>(l: &'a Loaded, key: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    l.text(key)
        .split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
}

fn protocol_map(l: &Loaded) -> Result<BTreeMap<String, Protocol>, ConfigError> {
    let key = "listener.security.protocol.map";
    let mut protocols = BTreeMap::new();
    for item in items(l, key) {
        let (name, protocol) = item
            .split_once(':')
            .ok_or_else(|| l.invalid(key, "expected NAME:PROTOCOL, separated by commas"))?;
        let protocol = protocol.parse().map_err(|why| l.invalid(key, why))?;
        if protocols
            .insert(name.trim().to_ascii_uppercase(), protocol)
            .is_some()
        {
            return Err(l.invalid(key, &format!("{name} is named twice")));
        }
    }
    Ok(protocols)
}

/// Gives the listeners their addresses of `advertised.listeners`. An address without a name is for the first listener.
fn advertise(l: &Loaded, listeners: &mut [ListenerConfig]) -> Result<(), ConfigError> {
    let invalid = |why: &str| l.invalid("advertised.listeners", why);
    for item in items(l, "advertised.listeners") {
        let (name, address) = address::split_name(item);
        let address = address::advertised(address).map_err(invalid)?;
        let listener = listeners
            .iter_mut()
            .find(|listener| name.as_ref().is_none_or(|name| *name == listener.name));
        let listener = listener.ok_or_else(|| {
            invalid(&format!(
                "{} is not one of listeners; add it there",
                name.unwrap_or_default()
            ))
        })?;
        if listener.advertised.replace(address).is_some() {
            return Err(invalid(&format!(
                "{} has two addresses; each listener has one",
                listener.name
            )));
        }
    }
    match listeners
        .iter()
        .find(|listener| listener.listen.ip().is_unspecified() && listener.advertised.is_none())
    {
        Some(ListenerConfig { name, .. }) => Err(invalid(&format!(
            "listeners accepts connections on all addresses; name the one that clients can reach: {name}://HOST:PORT"
        ))),
        None => Ok(()),
    }
}

/// Refuses settings for listeners that do not exist. A misspelled name would silently leave a listener without its protection.
fn check_prefixes(l: &Loaded, kafka: &[ListenerConfig]) -> Result<(), ConfigError> {
    let names: Vec<&str> = kafka
        .iter()
        .map(|listener| listener.name.as_str())
        .chain([GRPC, HTTP, CLUSTER])
        .collect();
    for (key, scope) in l.of_listeners() {
        let (listener, mechanism) = scope
            .split_once('.')
            .map_or((scope, None), |(listener, mechanism)| {
                (listener, Some(mechanism))
            });
        if !names.iter().any(|name| name.eq_ignore_ascii_case(listener)) {
            let names = names.join(", ").to_ascii_lowercase();
            return Err(l.invalid(
                key,
                &format!("there is no listener {listener}; the names are {names}"),
            ));
        }
        let is_of_mechanism =
            key.contains(".sasl.oauthbearer.") || key.ends_with("connections.max.reauth.ms");
        if let Some(mechanism) =
            mechanism.filter(|name| Mechanism::of(name).is_none() || !is_of_mechanism)
        {
            return Err(l.invalid(
                key,
                &format!("{mechanism} is not a SASL mechanism that can have this setting"),
            ));
        }
    }
    Ok(())
}

/// Returns the listener for gRPC or HTTP. It has the protocol and the settings of `model`, unless it has its own.
fn admin_listener(
    l: &Loaded,
    name: &str,
    application: &'static str,
    model: &ListenerConfig,
) -> Result<ListenerConfig, ConfigError> {
    let prefix = name.to_ascii_lowercase();
    let key = format!("{prefix}.security.protocol");
    let protocol = match l.given(&key) {
        Some(text) => text.parse().map_err(|why| l.invalid(&key, why))?,
        None => model.protection.protocol,
    };
    let mut protection = Protection::read(&Scope::new(l, &[name, &model.name]), protocol)?;
    if let Some(tls) = &mut protection.tls {
        tls.application_protocol = Some(application);
        // Health checks have no certificate. All other requests are refused without one.
        if let (Protocol::Ssl, ClientAuth::Required(authorities)) = (protocol, &tls.client_auth) {
            tls.client_auth = ClientAuth::Requested(authorities.clone());
        }
    }
    // Passwords are sent as text here, whatever mechanisms Kafka clients use.
    protection.exposes_secrets = protocol == Protocol::SaslPlaintext;
    Ok(ListenerConfig {
        name: name.into(),
        listen: l.address(&format!("{prefix}.listen"))?,
        advertised: None,
        protection,
    })
}

fn check_exposure(l: &Loaded, key: &str, listener: &ListenerConfig) -> Result<(), ConfigError> {
    const OTHERWISE: &str = "in a network that you trust, set insecure.listen.anywhere=true (or CHRONOS_INSECURE_LISTEN_ANYWHERE=true in the environment)";
    let ListenerConfig {
        name,
        listen,
        protection,
        ..
    } = listener;
    let why = if listen.ip().is_loopback() {
        return Ok(());
    } else if !protection.requires_login {
        "clients are not authenticated"
    } else if protection.exposes_secrets {
        "passwords or tokens would be sent without TLS"
    } else {
        return Ok(());
    };
    let why = format!(
        "expected a loopback address, because {why}; give {name} the protocol SASL_SSL, or SSL with ssl.client.auth=required; or, {OTHERWISE}"
    );
    Err(l.invalid(key, &why))
}

/// Returns the TLS between nodes: with the files of the first listener that has TLS, unless the cluster has its own.
fn cluster_tls(
    l: &Loaded,
    kafka: &[ListenerConfig],
    is_required: bool,
) -> Result<Option<TlsOptions>, ConfigError> {
    let model = kafka
        .iter()
        .find(|listener| listener.protection.tls.is_some());
    let names: Vec<&str> = [CLUSTER]
        .into_iter()
        .chain(model.map(|model| model.name.as_str()))
        .collect();
    if l.text("cluster.tls") == "off" || l.given("cluster.seeds").is_none() {
        return Ok(None);
    }
    match Scope::new(l, &names).identity()? {
        None if is_required => Err(l.invalid(
            "cluster.tls",
            "the node has no certificate; set ssl.keystore.location",
        )),
        identity => Ok(identity.map(TlsOptions::between_nodes)),
    }
}

#[cfg(test)]
mod tests;
