//! The settings of TLS, logins, ACLs and quotas.

use super::key::{Key, key};
use crate::kind::{I32, I64, Kind};

/// The settings of the whole node.
pub(super) const KEYS: [Key; 13] = [
    key(
        "listener.security.protocol.map",
        Kind::Text,
        "",
        "Protocol of each listener: NAME:PROTOCOL, separated by commas. The protocols are PLAINTEXT, SSL, SASL_PLAINTEXT and SASL_SSL; a listener with such a name needs no entry.",
    ),
    key(
        "grpc.security.protocol",
        Kind::Text,
        "",
        "Protocol of the gRPC API. If empty, that of the first listener that requires a login, or else of the first listener.",
    ),
    key(
        "http.security.protocol",
        Kind::Text,
        "",
        "Protocol of the HTTP server. If empty, as for grpc.security.protocol.",
    ),
    key(
        "cluster.tls",
        Kind::OneOf(&["auto", "required", "off"]),
        "auto",
        "TLS between nodes. With auto, two nodes use it if both have a certificate; required refuses nodes without one.",
    ),
    key(
        "authorizer.class.name",
        Kind::Text,
        "",
        "Set it to StandardAuthorizer, or Kafka's full name of that class, to turn on ACLs. If empty, every client may do everything.",
    ),
    key(
        "super.users",
        Kind::Text,
        "",
        "Users that may do everything: User:NAME, separated by semicolons.",
    ),
    key(
        "allow.everyone.if.no.acl.found",
        Kind::Bool,
        "false",
        "Allow every user to use resources that have no ACL at all.",
    ),
    key(
        "bootstrap.user",
        Kind::Text,
        "",
        "First user. It is created while there is no user, and it is a super user until it is deleted.",
    ),
    key(
        "bootstrap.password",
        Kind::Secret,
        "",
        "Password of bootstrap.user.",
    ),
    key(
        "bootstrap.password.file",
        Kind::Text,
        "",
        "File with the password of bootstrap.user, instead of bootstrap.password.",
    ),
    key(
        "bootstrap.acls.file",
        Kind::Text,
        "",
        "TOML file with the first ACLs. They are created while there is no ACL.",
    ),
    key(
        "quota.window.num",
        Kind::Int(1, I32),
        "11",
        "Number of windows over which the rate of a client is measured.",
    ),
    key(
        "quota.window.size.seconds",
        Kind::Int(1, I32),
        "1",
        "Length of a window of quota.window.num, in seconds.",
    ),
];

/// The settings that each listener can have for itself, too.
pub(super) static OF_LISTENERS: [Key; 26] = [
    key(
        "ssl.keystore.location",
        Kind::Text,
        "",
        "PEM file with the private key and the certificates of the node. It is read again when it changes.",
    ),
    key(
        "ssl.keystore.key",
        Kind::Secret,
        "",
        "Private key of the node, instead of ssl.keystore.location: PEM text, or the path of a PEM file.",
    ),
    key(
        "ssl.keystore.certificate.chain",
        Kind::Text,
        "",
        "Certificates for ssl.keystore.key: PEM text, or the path of a PEM file.",
    ),
    key(
        "ssl.keystore.type",
        Kind::Text,
        "PEM",
        "Not used: the format is that of the file. Only PEM is supported.",
    ),
    key(
        "ssl.keystore.password",
        Kind::Secret,
        "",
        "Not used: PEM files must not be encrypted.",
    ),
    key(
        "ssl.key.password",
        Kind::Secret,
        "",
        "Not used: PEM files must not be encrypted.",
    ),
    key(
        "ssl.truststore.location",
        Kind::Text,
        "",
        "PEM file with the authorities that sign certificates of clients.",
    ),
    key(
        "ssl.truststore.certificates",
        Kind::Text,
        "",
        "PEM text, instead of ssl.truststore.location.",
    ),
    key(
        "ssl.truststore.type",
        Kind::Text,
        "PEM",
        "Not used: the format is that of the file. Only PEM is supported.",
    ),
    key(
        "ssl.truststore.password",
        Kind::Secret,
        "",
        "Not used: PEM files must not be encrypted.",
    ),
    key(
        "ssl.crl.location",
        Kind::Text,
        "",
        "PEM file with the lists of revoked client certificates.",
    ),
    key(
        "ssl.client.auth",
        Kind::OneOf(&["required", "requested", "none"]),
        "none",
        "Whether clients need a certificate. For a SASL_SSL listener, it counts only with the prefix of the listener.",
    ),
    key(
        "ssl.enabled.protocols",
        Kind::ListOf(&["TLSv1.2", "TLSv1.3"]),
        "TLSv1.2,TLSv1.3",
        "Versions of TLS that clients may use.",
    ),
    key(
        "ssl.principal.mapping.rules",
        Kind::Text,
        "DEFAULT",
        "Rules that turn the subject of a client's certificate into a user: DEFAULT, or RULE:pattern/replacement/ with an optional L or U, separated by commas.",
    ),
    key(
        "sasl.enabled.mechanisms",
        Kind::Text,
        "SCRAM-SHA-256,SCRAM-SHA-512",
        "Mechanisms with which clients log in: some of PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 and OAUTHBEARER, separated by commas.",
    ),
    key(
        "sasl.server.max.receive.size",
        Kind::Int(1024, I32),
        "524288",
        "Largest request before a login, in bytes.",
    ),
    key(
        "connections.max.reauth.ms",
        Kind::Long(0, I64),
        "0",
        "Time after which a client must log in again (KIP-368), in milliseconds. 0 sets no limit.",
    ),
    key(
        "connection.failed.authentication.delay.ms",
        Kind::Int(0, I32),
        "100",
        "Time after which a failed login is answered, in milliseconds.",
    ),
    key(
        "sasl.oauthbearer.jwks.endpoint.url",
        Kind::Text,
        "",
        "Public keys that sign tokens (JWKS): file:PATH, or an address with http or https.",
    ),
    key(
        "sasl.oauthbearer.jwks.endpoint.refresh.ms",
        Kind::Long(1000, I64),
        "3600000",
        "Interval at which the keys are read again, in milliseconds. A token with an unknown key also makes the node read them.",
    ),
    key(
        "sasl.oauthbearer.expected.audience",
        Kind::Text,
        "",
        "A token must be for one of these audiences, separated by commas.",
    ),
    key(
        "sasl.oauthbearer.expected.issuer",
        Kind::Text,
        "",
        "A token must be from this issuer.",
    ),
    key(
        "sasl.oauthbearer.allow.unverified.audience",
        Kind::Bool,
        "false",
        "Allow an empty sasl.oauthbearer.expected.audience. Tokens for other services can then log in.",
    ),
    key(
        "sasl.oauthbearer.allow.unverified.issuer",
        Kind::Bool,
        "false",
        "Allow an empty sasl.oauthbearer.expected.issuer.",
    ),
    key(
        "sasl.oauthbearer.sub.claim.name",
        Kind::Text,
        "sub",
        "Claim of a token that names the user.",
    ),
    key(
        "sasl.oauthbearer.clock.skew.seconds",
        Kind::Int(0, I32),
        "30",
        "Time by which the clock of the issuer may differ, in seconds.",
    ),
];
