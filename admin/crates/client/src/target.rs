//! Finds the node that a command talks to.
//!
//! The command line wins over the environment, and both win over `context use`. In each of them, an address wins over a context. If only one
//! of the two addresses is given, the other one is the default port on the same host: a command never changes the node of a context that the
//! address replaces. Another node can use the default port, so that a command first checks that both addresses belong to one cluster.
//!
//! The file of `--command-config` is chosen in the same order. The file of the current context is not used for another address, so that its
//! password does not go to another cluster.

use std::{
    io::{
        self,
        ErrorKind::{ConnectionReset, UnexpectedEof},
    },
    path::PathBuf,
    sync::{Arc, OnceLock},
};

use anyhow::ensure;
use proto::admin::v1::{GetClusterRequest, cluster_service_client::ClusterServiceClient};

use crate::{
    address::{self, ADMIN_PORT, KAFKA_PORT},
    command_config::{Api, CommandConfig},
    contexts::{self, Contexts, Node},
    endpoint::Endpoint,
    grpc,
    kafka::TIMEOUT,
    wire::Cluster,
};

const LOCAL: &str = "127.0.0.1";

/// The options that name a node, from one source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Named {
    /// `--bootstrap`, `--admin` and `--command-config`, or their environment variables.
    pub node: Node,
    /// `--context`, or `CHRONOS_CONTEXT`.
    pub context: Option<String>,
}

/// The node that a command talks to. The file of contexts is read only for an address that depends on it.
#[derive(Clone, Debug, Default)]
pub struct Target {
    /// From the command line.
    typed: Named,
    /// From environment variables.
    environment: Named,
    /// The content of the file of `--command-config`. The file is read only once, because it can be a pipe.
    config: OnceLock<Arc<CommandConfig>>,
}

#[derive(Clone, Copy)]
enum Side {
    Kafka,
    Admin,
}

/// An address of a node.
struct NodeAddress {
    address: String,
    /// The given address of the other side, if this one is the default port on its host.
    derived_from: Option<String>,
}

impl Target {
    /// Creates a target from the options of the command line and from environment variables.
    pub fn new(typed: Named, environment: Named) -> Self {
        Self {
            typed,
            environment,
            config: OnceLock::new(),
        }
    }

    /// Returns the same target, which reads the file of `--command-config` again.
    #[must_use]
    pub fn unread(&self) -> Self {
        Self::new(self.typed.clone(), self.environment.clone())
    }

    /// Returns whether the command line names a node or a context.
    pub fn is_typed(&self) -> bool {
        let Named { node, context } = &self.typed;
        node.bootstrap.is_some() || node.admin.is_some() || context.is_some()
    }

    /// Returns the addresses of the Kafka listeners, comma-separated.
    pub async fn bootstrap(&self) -> anyhow::Result<Endpoint> {
        self.checked(Side::Kafka, "").await
    }

    /// Returns the address of the admin API. Of several, it is the first that answers.
    pub async fn admin(&self) -> anyhow::Result<Endpoint> {
        self.next_admin_address("").await
    }

    /// Returns the address of the admin API. Of several, those behind `last` are tried first.
    pub async fn next_admin_address(&self, last: &str) -> anyhow::Result<Endpoint> {
        self.checked(Side::Admin, last).await
    }

    /// Returns the options that were given without a context, for `context set`.
    pub fn given(&self) -> Node {
        let typed = self.typed.node.clone();
        let environment = self.environment.node.clone();
        Node {
            bootstrap: typed.bootstrap.or(environment.bootstrap),
            admin: typed.admin.or(environment.admin),
            command_config: typed.command_config.or(environment.command_config),
        }
    }

    /// Returns an address. Fails if it is derived from the other one and belongs to another cluster.
    async fn checked(&self, side: Side, last: &str) -> anyhow::Result<Endpoint> {
        let NodeAddress {
            address,
            derived_from,
        } = self.find(side, read_contexts)?;
        let mut endpoint = Endpoint::new(side.api(), &address, self.config()?);
        if let Side::Admin = side {
            let mut all: Vec<_> = address.split(',').collect();
            let first = all
                .iter()
                .position(|one| *one == last)
                .map_or(0, |index| index + 1);
            all.rotate_left(first);
            endpoint = grpc::choose(&endpoint.at(&all.join(","))).await?;
        }
        if let Some(given) = derived_from {
            let option = side.option();
            let expected = side
                .other()
                .cluster_id(&endpoint.with_api(side.other().api(), &given))
                .await;
            let expected = expected.map_err(|error| match (side, error.root_cause().downcast_ref::<io::Error>()) {
                (Side::Admin, Some(cause)) if matches!(cause.kind(), UnexpectedEof | ConnectionReset) => error.context(
                    "a node that reaches no majority closes the connections of Kafka clients; ask it with --admin HOST",
                ),
                _ => error,
            })?;
            let found = side.cluster_id(&endpoint).await;
            let found = found.map_err(|error| {
                // The default is right if only its protocol differs.
                if error.is::<crate::endpoint::OwnProtocolDiffers>() {
                    return error;
                }
                error.context(format!("give {option}, because its default does not work"))
            })?;
            ensure!(
                found == expected,
                "{endpoint} and {given} are different nodes: give the right address with {option}"
            );
        }
        Ok(endpoint)
    }

    fn config(&self) -> anyhow::Result<Arc<CommandConfig>> {
        if let Some(config) = self.config.get() {
            return Ok(Arc::clone(config));
        }
        let path = self.find_config(read_contexts)?;
        let config = path
            .as_deref()
            .map(CommandConfig::read)
            .transpose()?
            .unwrap_or_default();
        if let Some(warning) = config.warning() {
            output::warn(&warning);
        }
        Ok(Arc::clone(self.config.get_or_init(|| Arc::new(config))))
    }

    /// Returns the path of the file with the settings for TLS and the login.
    fn find_config(
        &self,
        contexts: impl Fn() -> anyhow::Result<Contexts>,
    ) -> anyhow::Result<Option<PathBuf>> {
        let Self {
            typed, environment, ..
        } = self;
        let of_environment = environment.node.command_config.clone();
        if typed.node.command_config.is_some() {
            return Ok(typed.node.command_config.clone());
        }
        if let Some(name) = &typed.context {
            return Ok(contexts()?
                .find(Some(name))?
                .command_config
                .or(of_environment));
        }
        let context = environment.context.as_deref();
        let is_replaced =
            typed.node.has_address() || (context.is_none() && environment.node.has_address());
        if of_environment.is_some() || is_replaced {
            return Ok(of_environment);
        }
        Ok(contexts()?.find(context)?.command_config)
    }

    fn find(
        &self,
        side: Side,
        contexts: impl Fn() -> anyhow::Result<Contexts>,
    ) -> anyhow::Result<NodeAddress> {
        let Self {
            typed, environment, ..
        } = self;
        // Looks up a typed context even if a typed address wins, so that a misspelled name is an error.
        let typed_context = match &typed.context {
            Some(name) => Some(contexts()?.find(Some(name))?),
            None => None,
        };
        if let Some(address) = side.address(&typed.node) {
            return side.given(address);
        }
        if let Some(node) = typed_context {
            return side.of(&node);
        }
        if let Some(address) = side.address(&environment.node) {
            return side.given(address);
        }
        if typed.node.has_address() {
            return side.of(&typed.node);
        }
        let context = environment.context.as_deref();
        if context.is_none() && environment.node.has_address() {
            return side.of(&environment.node);
        }
        side.of(&contexts()?.find(context)?)
    }
}

/// Reads the file of contexts. Without a configuration folder there are none.
fn read_contexts() -> anyhow::Result<Contexts> {
    contexts::path().map_or_else(|_| Ok(Contexts::default()), |path| Contexts::read(&path))
}

impl Side {
    fn address(self, node: &Node) -> Option<&str> {
        match self {
            Self::Kafka => node.bootstrap.as_deref(),
            Self::Admin => node.admin.as_deref(),
        }
    }

    const fn port(self) -> u16 {
        match self {
            Self::Kafka => KAFKA_PORT,
            Self::Admin => ADMIN_PORT,
        }
    }

    fn complete(self, address: &str) -> anyhow::Result<String> {
        address::complete_list(address, self.port())
    }

    fn given(self, address: &str) -> anyhow::Result<NodeAddress> {
        Ok(NodeAddress {
            address: self.complete(address)?,
            derived_from: None,
        })
    }

    fn api(self) -> Api {
        match self {
            Self::Kafka => Api::Kafka,
            Self::Admin => Api::Grpc,
        }
    }

    fn other(self) -> Self {
        match self {
            Self::Kafka => Self::Admin,
            Self::Admin => Self::Kafka,
        }
    }

    /// Returns the option that sets this side's address.
    fn option(self) -> &'static str {
        match self {
            Self::Kafka => "--bootstrap",
            Self::Admin => "--admin",
        }
    }

    /// Returns this side's address of a node. If the node has only the other side's address, this side is on the same host.
    fn of(self, node: &Node) -> anyhow::Result<NodeAddress> {
        if let Some(address) = self.address(node) {
            return self.given(address);
        }
        let Some(other) = self.other().address(node) else {
            return self.given(LOCAL);
        };
        let other = self.other().complete(other)?;
        Ok(NodeAddress {
            address: address::with_port(&other, self.port()),
            derived_from: Some(other),
        })
    }

    /// Asks a node for the id of its cluster.
    async fn cluster_id(self, endpoint: &Endpoint) -> anyhow::Result<String> {
        if let Self::Kafka = self {
            return Ok(Cluster::connect(endpoint).await?.id().to_owned());
        }
        let channel = grpc::connect(&grpc::choose(endpoint).await?, Some(TIMEOUT)).await?;
        let mut client = ClusterServiceClient::new(channel);
        let answer = client.get_cluster(GetClusterRequest {}).await;
        Ok(answer.map_err(grpc::to_error)?.into_inner().cluster_id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(bootstrap: &str, admin: &str) -> Node {
        let some = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        Node {
            bootstrap: some(bootstrap),
            admin: some(admin),
            command_config: None,
        }
    }

    fn contexts(current: Option<&str>) -> Contexts {
        let named = [
            ("prod", node("prod:1", "prod:2")),
            ("test", node("test:1", "test:2")),
            ("half", node("half:1", "")),
        ];
        Contexts {
            current: current.map(str::to_owned),
            contexts: named.map(|(name, node)| (name.to_owned(), node)).into(),
        }
    }

    fn named(bootstrap: &str, admin: &str, context: &str) -> Named {
        Named {
            node: node(bootstrap, admin),
            context: (!context.is_empty()).then(|| context.to_owned()),
        }
    }

    fn found(typed: Named, environment: Named, current: Option<&str>) -> (String, String) {
        let target = Target::new(typed, environment);
        let find = |side| target.find(side, || Ok(contexts(current)));
        let said = |side| find(side).map_or_else(|error| error.to_string(), |found| found.address);
        (said(Side::Kafka), said(Side::Admin))
    }

    #[test]
    fn what_is_typed_wins_over_the_environment_and_that_over_the_current_context() {
        let none = Named::default;
        let environment = || named("env:1", "env:2", "prod");
        let pair = |kafka: &str, admin: &str| (kafka.to_owned(), admin.to_owned());
        for (typed, environment, current, expected) in [
            (
                named("a:1", "a:2", "test"),
                environment(),
                None,
                pair("a:1", "a:2"),
            ),
            (
                named("", "", "test"),
                environment(),
                None,
                pair("test:1", "test:2"),
            ),
            (
                named("a:1", "", "test"),
                environment(),
                None,
                pair("a:1", "test:2"),
            ),
            (
                named("a:1", "", ""),
                environment(),
                None,
                pair("a:1", "env:2"),
            ),
            (none(), environment(), Some("test"), pair("env:1", "env:2")),
            (
                none(),
                named("", "", "prod"),
                Some("test"),
                pair("prod:1", "prod:2"),
            ),
            (none(), none(), Some("test"), pair("test:1", "test:2")),
            (
                none(),
                none(),
                None,
                pair("127.0.0.1:9092", "127.0.0.1:9095"),
            ),
            (
                named("a:1", "", ""),
                named("", "", "prod"),
                Some("test"),
                pair("a:1", "a:9095"),
            ),
            (
                none(),
                named("", "env:2", ""),
                Some("test"),
                pair("env:9092", "env:2"),
            ),
            (
                none(),
                named("env:1", "", "prod"),
                None,
                pair("env:1", "prod:2"),
            ),
            (
                named("", "", "half"),
                environment(),
                None,
                pair("half:1", "half:9095"),
            ),
        ] {
            let case = format!("{typed:?} {environment:?} {current:?}");
            assert_eq!(found(typed, environment, current), expected, "{case}");
        }
    }

    #[test]
    fn the_login_of_a_context_does_not_go_to_another_address() {
        let none = Named::default;
        let with_file = |path: &str| {
            let mut named = none();
            named.node.command_config = Some(path.into());
            named
        };
        let read = || {
            let mut all = contexts(Some("prod"));
            all.contexts.get_mut("prod").unwrap().command_config = Some("prod".into());
            Ok(all)
        };
        for (typed, environment, expected) in [
            (none(), none(), Some("prod")),
            (named("a:1", "", ""), none(), None),
            (named("a:1", "", ""), named("", "", "prod"), None),
            (none(), named("", "env:2", ""), None),
            (named("", "", "test"), none(), None),
            (named("a:1", "", "prod"), with_file("env"), Some("prod")),
            (named("a:1", "", ""), with_file("env"), Some("env")),
            (with_file("typed"), with_file("env"), Some("typed")),
        ] {
            let target = Target::new(typed, environment);
            assert_eq!(
                target.find_config(read).unwrap(),
                expected.map(PathBuf::from),
                "{target:?}"
            );
        }
    }

    #[test]
    fn an_unknown_context_is_an_error() {
        for (typed, environment) in [
            (named("a:1", "a:2", "nope"), Named::default()),
            (named("", "", "nope"), named("env:1", "env:2", "")),
            (Named::default(), named("", "", "nope")),
        ] {
            let (kafka, admin) = found(typed, environment, Some("prod"));
            for said in [kafka, admin] {
                assert!(said.starts_with("there is no context 'nope'"), "{said}");
            }
        }
    }

    #[test]
    fn contexts_are_not_read_where_addresses_are_typed() {
        let target = Target::new(named("a:1", "a:2", ""), named("", "", "prod"));
        for side in [Side::Kafka, Side::Admin] {
            let found = target.find(side, || anyhow::bail!("the file is broken"));
            assert!(found.is_ok_and(|found| found.derived_from.is_none()));
        }
        assert_eq!(target.given(), node("a:1", "a:2"));
    }
}
