//! The client of one request: what it may do, and how much.

use std::{borrow::Cow, net::Ipv4Addr, sync::Arc};

use bytes::Bytes;
use coordinators::group::Subscriber;
use kafka_compat::{origin::Origin, protocol::messages::ApiKey, request::Request};
use metadata::Access;
use security::{
    Session,
    acl::{Decision, Operation, Resource, ResourceType, Rule},
    sasl::Mechanism,
};

use super::{Auth, Throttle, audit};
use crate::api::error_code::Kafka;

/// The client of a request. It has the ACLs and quotas of the moment when the request arrived.
#[derive(Clone, Debug)]
pub struct Caller {
    origin: Arc<Origin>,
    client_id: Bytes,
    api: Api,
    /// `None` if the client may do everything, and nothing is audited.
    checks: Option<Checks>,
    /// `None` if the client has no quota.
    throttle: Option<Arc<Throttle>>,
}

#[derive(Clone, Debug)]
enum Api {
    Kafka(ApiKey),
    /// A gRPC method or an HTTP path.
    Other(Arc<str>),
}

#[derive(Clone, Debug)]
struct Checks {
    auth: Arc<Auth>,
    access: Arc<Access>,
    is_super: bool,
}

/// Returns whether a client has logged in with a password. A certificate or a token with the name of the first user is not enough.
fn has_password(session: &Session) -> bool {
    Mechanism::of(&session.mechanism).is_some_and(|mechanism| mechanism != Mechanism::OauthBearer)
}

impl Checks {
    fn of(auth: &Arc<Auth>, access: &Arc<Access>, session: &Session) -> Option<Self> {
        auth.is_protected.then(|| Self {
            is_super: auth.config.super_users.contains(&session.principal)
                || (access.super_users.contains(session.user()) && has_password(session)),
            auth: Arc::clone(auth),
            access: Arc::clone(access),
        })
    }

    fn decide(
        &self,
        session: &Session,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Decision<'_> {
        let config = &self.auth.config;
        if self.is_super {
            Decision {
                allowed: true,
                rule: Rule::SuperUser,
            }
        } else if config.has_authorizer {
            self.access
                .acls
                .decide(session, operation, resource, config.allow_if_no_acl)
        } else {
            Decision {
                allowed: true,
                rule: Rule::NoAcl,
            }
        }
    }
}

impl Caller {
    /// Returns the client of a Kafka request.
    pub(crate) fn of_request(auth: &Arc<Auth>, access: &Arc<Access>, request: &Request) -> Self {
        Self {
            origin: Arc::clone(&request.origin),
            client_id: request.header.client_id.clone(),
            api: Api::Kafka(request.api),
            checks: Checks::of(auth, access, &request.origin.session),
            throttle: Throttle::of(auth, &access.quotas, request),
        }
    }

    /// Returns the client of a gRPC method or an HTTP path. It has no quotas.
    pub fn of_session(auth: &Arc<Auth>, access: &Arc<Access>, session: Session, api: &str) -> Self {
        Self {
            checks: Checks::of(auth, access, &session),
            origin: Arc::new(Origin::new(session)),
            client_id: Bytes::new(),
            api: Api::Other(api.into()),
            throttle: None,
        }
    }

    /// Returns the node itself, which may do everything. gRPC services use it after their call was authorized.
    pub fn node() -> Self {
        Self {
            origin: Arc::new(Origin::new(Session::anonymous(
                &Arc::default(),
                Ipv4Addr::LOCALHOST.into(),
            ))),
            client_id: Bytes::new(),
            api: Api::Other(Arc::default()),
            checks: None,
            throttle: None,
        }
    }

    /// Returns the identity of the client.
    pub fn session(&self) -> &Session {
        &self.origin.session
    }

    /// Returns when the login ends unless it is renewed; `None` if it has no limit.
    pub(crate) fn expires(&self) -> Option<tokio::time::Instant> {
        self.origin.expires()
    }

    /// Returns a token that is cancelled when the connection of a Kafka client ends.
    pub(crate) fn closed(&self) -> &tokio_util::sync::CancellationToken {
        &self.origin.closed
    }

    /// Returns the token that is cancelled if the client closes its connection while this request waits.
    pub(crate) fn hung_up(&self) -> &tokio_util::sync::CancellationToken {
        &self.origin.hung_up
    }

    /// Returns the name of the listener that the client is connected to.
    pub fn listener(&self) -> &str {
        &self.session().listener
    }

    /// Returns the name that the client gave itself.
    pub fn client_id(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.client_id)
    }

    /// Returns the address of the client as Kafka writes it.
    pub fn host(&self) -> String {
        format!("/{}", self.session().address)
    }

    pub(super) fn api_name(&self) -> String {
        match &self.api {
            Api::Kafka(key) => format!("{key:?}"),
            Api::Other(name) => name.to_string(),
        }
    }

    /// Returns the quotas of the client; `None` if it has none.
    pub(crate) fn throttle(&self) -> Option<&Arc<Throttle>> {
        self.throttle.as_ref()
    }

    /// Returns the same client without the memory of its request, so that it can be kept.
    #[must_use]
    pub(crate) fn detached(&self) -> Self {
        Self {
            client_id: Bytes::copy_from_slice(&self.client_id),
            ..self.clone()
        }
    }

    /// Returns whether an operation is allowed, without a line in the audit log. Lists use it to leave out what the client may not see.
    pub fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.checks
            .as_ref()
            .is_none_or(|checks| checks.decide(self.session(), operation, resource).allowed)
    }

    /// Returns whether the client may describe a topic, without a line in the audit log.
    pub fn sees_topic(&self, name: &str) -> bool {
        self.may(Operation::Describe, Resource::topic(name))
    }

    /// Checks an operation, and writes the audit log. An error is Kafka's code for the kind of the resource.
    pub fn check(&self, operation: Operation, resource: Resource<'_>) -> Result<(), Kafka> {
        let Some(checks) = &self.checks else {
            return Ok(());
        };
        let decision = checks.decide(self.session(), operation, resource);
        checks
            .auth
            .audit
            .decision(self, operation, resource, decision);
        match resource.kind {
            _ if decision.allowed => Ok(()),
            ResourceType::Topic => Err(Kafka::TopicAuthorizationFailed),
            ResourceType::Group => Err(Kafka::GroupAuthorizationFailed),
            ResourceType::TransactionalId => Err(Kafka::TransactionalIdAuthorizationFailed),
            _ => Err(Kafka::ClusterAuthorizationFailed),
        }
    }

    /// Checks an operation that is allowed on the resource, or on the cluster for all such resources.
    pub fn check_or_cluster(
        &self,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), Kafka> {
        let on_cluster = !self.may(operation, resource) && self.may(operation, Resource::CLUSTER);
        self.check(
            operation,
            if on_cluster {
                Resource::CLUSTER
            } else {
                resource
            },
        )
    }

    /// Checks whether the client may get a producer id without a transactional id.
    pub fn check_idempotent_write(&self) -> Result<(), Kafka> {
        let writes_any = |Checks { auth, access, .. }: &Checks| {
            access.acls.allows_any(
                self.session(),
                Operation::Write,
                ResourceType::Topic,
                auth.config.allow_if_no_acl,
            )
        };
        if self.checks.as_ref().is_some_and(writes_any) {
            return Ok(());
        }
        self.check(Operation::IdempotentWrite, Resource::CLUSTER)
    }

    /// Counts partitions that are created or deleted. With `may_refuse`, fails if the client has exceeded its quota (KIP-599).
    pub fn mutate_partitions(&self, count: usize, may_refuse: bool) -> Result<(), Kafka> {
        let is_allowed = self
            .throttle
            .as_ref()
            .is_none_or(|throttle| throttle.mutate(count, may_refuse));
        is_allowed
            .then_some(())
            .ok_or(Kafka::ThrottlingQuotaExceeded)
    }

    /// Writes a change to the audit log, if the node has logins or ACLs. `change` must not have secrets.
    pub fn audit(&self, change: &str) {
        if self.checks.is_some() {
            audit::change(self, change);
        }
    }
}

impl Subscriber for Caller {
    fn sees_topic(&self, name: &str) -> bool {
        Self::sees_topic(self, name)
    }

    fn to_boxed(&self) -> Box<dyn Subscriber> {
        Box::new(self.detached())
    }
}
