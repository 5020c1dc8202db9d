"""SaslHandshake 0-1, SaslAuthenticate 0-2: logins, wrong logins, requests out of order, and re-authentication (KIP-368)."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

from harness.wire import scram
from harness.wire.scram import SHA_256, SHA_512
from oracle import mask
from oracle.broker import EXPIRING, SASL
from oracle.cases import add, case, simple, spoiled
from oracle.cases.security_helpers import DESCRIBE, TOPIC, acl, add_user, settle, succeed, user
from oracle.talk import Stop, Talk

HANDSHAKE, AUTHENTICATE = "SaslHandshake", "SaslAuthenticate"
PLAIN = "PLAIN"
PLAIN_USER = "plain"  # Kafka has this user in its settings
PLAIN_LOGIN = f"\0{PLAIN_USER}\0{scram.PASSWORD}".encode()
LIFETIME = 2.0  # of a login on the listener EXPIRING
REAUTH_PAUSE = 1.0  # the least time between two re-authentications

simple(HANDSHAKE, "without-sasl", lambda _: {"Mechanism": PLAIN})
simple(AUTHENTICATE, "without-sasl", lambda _: {"AuthBytes": PLAIN_LOGIN})
spoiled(HANDSHAKE, lambda _: {"Mechanism": PLAIN})
spoiled(AUTHENTICATE, lambda _: {"AuthBytes": PLAIN_LOGIN})


def probe(c: Talk, *topics: str) -> None:
    """Compares whether the connection serves requests."""
    c.ask({"Topics": [{"Name": name} for name in topics], "AllowAutoTopicCreation": False}, "Metadata", label=f"probe {len(c.steps) + 1}")


def shake(c: Talk, mechanism: str = SHA_256) -> None:
    """Compares a handshake."""
    c.ask({"Mechanism": mechanism}, HANDSHAKE)


def send(c: Talk, message: bytes) -> bytes | None:
    """Compares the response to a SASL message, which is bare after a handshake v0. Returns the server's message, or None after an error."""
    if (c.api, c.version) == (HANDSHAKE, 0):
        came = c.token(message)
        c.note(f"{len(c.steps) + 1}", came if isinstance(came, str) else mask.sasl_message(came))
        return None if isinstance(came, str) else came
    answer = c.ask({"AuthBytes": message}, AUTHENTICATE)
    return answer["AuthBytes"] if answer and not answer["ErrorCode"] else None


def log_in(c: Talk, client: scram.Client, final: Callable[[scram.Client, bytes], bytes] = scram.Client.final) -> None:
    """Compares a SCRAM login, and checks the server's signature."""
    shake(c, client.mechanism)
    challenge = send(c, client.first())
    signature = challenge and send(c, final(client, challenge))
    if signature and signature != client.server_final:
        raise Stop("the server's signature is wrong")


def plain_user(t: Talk) -> None:
    """Creates the SCRAM user that ChronosDB checks PLAIN against."""
    t.shared("plain", lambda u, _: add_user(u, PLAIN_USER) and ())


def login_case(name: str, run: Callable[[Talk, Talk], Any], both: bool = False) -> None:
    """Registers a case that gets a connection that is not logged in, and probes it afterwards. With `both`, it also runs in each version
    of the handshake."""
    def whole(t: Talk) -> None:
        c = t.client(SASL)
        run(t, c)
        probe(c)
    for api in (AUTHENTICATE, HANDSHAKE)[:1 + both]:
        add(api, name, whole, secure=True, ends_only=not both)


for mechanism in (SHA_256, SHA_512):
    for label, password in {"good": scram.PASSWORD, "wrong-password": "wrong"}.items():
        login_case(f"{mechanism.lower()}-{label}",
                   lambda t, c, m=mechanism, p=password: log_in(c, scram.Client(add_user(t, t.name("u"), m), m, p)), both=True)


def must_fail(c: Talk, client: scram.Client) -> None:
    """Compares at which message a login fails, and the error: the brokers may differ in the first, but not in the second."""
    c.setup(HANDSHAKE, {"Mechanism": client.mechanism})
    answer, failed_at = c.setup(AUTHENTICATE, {"AuthBytes": client.first()}, c.version), 1
    if not answer["ErrorCode"]:
        answer, failed_at = c.setup(AUTHENTICATE, {"AuthBytes": client.final(answer["AuthBytes"])}, c.version), 2
    c.note("failed-at", failed_at)
    c.note("error", [answer["ErrorCode"], answer["ErrorMessage"]])


login_case("scram-unknown-user", lambda t, c: must_fail(c, scram.Client(t.name("u"))))
login_case("scram-unknown-user-of-this-mechanism", lambda t, c: must_fail(c, scram.Client(add_user(t, t.name("u")), SHA_512)))
login_case("scram-name-with-escapes", lambda t, c: log_in(c, scram.Client(add_user(t, t.name("a=b,c")))))
login_case("scram-password-not-ascii", lambda t, c: log_in(c, scram.Client(add_user(t, t.name("u"), password="pä ß\u00a0"), password="pä ß\u00a0")))
login_case("scram-authorization-id-same", lambda t, c: log_in(c, scram.Client(add_user(t, t.name("u")), header=f"n,a={t.name('u')},")))
login_case("scram-extension-unknown", lambda t, c: log_in(c, scram.Client(add_user(t, t.name("u")), extensions=",some=thing")))
for label, more in {"authorization-id-other": {"header": "n,a=other,"}, "channel-binding": {"header": "p=tls-unique,,"},
                    "delegation-token": {"extensions": ",tokenauth=true"}}.items():
    login_case(f"malformed-scram-{label}", lambda t, c, m=more: log_in(c, scram.Client(add_user(t, t.name("u")), **m)))
for label, final in {"other-nonce": lambda client, challenge: client.final(challenge, "other"), "empty": lambda *_: b"",
                     "no-proof": lambda client, challenge: client.final(challenge).split(b",p=")[0],
                     "short-proof": lambda client, challenge: client.final(challenge).split(b",p=")[0] + b",p=AAAA",
                     "first-again": lambda client, _: client.first()}.items():
    login_case(f"scram-final-{label}", lambda t, c, f=final: log_in(c, scram.Client(add_user(t, t.name("u"))), f))
for label, message in {"empty": b"", "text": b"hello", "not-utf8": b"n,,n=\xff,r=a", "no-nonce": b"n,,n=a", "bad-escape": b"n,,n=a=b,r=a"}.items():
    login_case(f"malformed-scram-{label}", lambda _, c, m=message: (shake(c), send(c, m)))

for label, message in {
    "plain-good": PLAIN_LOGIN, "plain-wrong-password": b"\0plain\0wrong", "plain-unknown-user": b"\0nobody\0secret",
    "plain-authorization-id-same": b"plain" + PLAIN_LOGIN, "malformed-plain-authorization-id-other": b"other" + PLAIN_LOGIN,
    "malformed-plain-empty": b"", "malformed-plain-no-user": b"\0\0secret", "malformed-plain-no-password": b"\0plain\0",
    "malformed-plain-two-parts": b"plain\0secret", "malformed-plain-four-parts": PLAIN_LOGIN + b"\0more",
}.items():
    login_case(label, lambda t, c, m=message: (plain_user(t), shake(c, PLAIN), send(c, m)), both=label in ("plain-good", "plain-wrong-password"))
login_case("plain-with-a-scram-user", lambda t, c: (shake(c, PLAIN), send(c, f"\0{add_user(t, t.name('u'))}\0{scram.PASSWORD}".encode())))
login_case("message-too-large", lambda _, c: (shake(c, PLAIN), send(c, b"\0plain\0" + b"x" * 524_288)))

for label, mechanism in {"unknown": "NONE", "not-enabled": "OAUTHBEARER", "empty": "", "lower-case": "plain"}.items():
    add(HANDSHAKE, f"mechanism-{label}", lambda t, m=mechanism: (shake(c := t.client(SASL), m), probe(c)) and None, secure=True)


def versions(c: Talk, version: int = 3, **more: Any) -> None:
    """Compares the error code of ApiVersions; other cases compare the list."""
    answer = c.ask({"ClientSoftwareName": "oracle", "ClientSoftwareVersion": "1", **more}, "ApiVersions", version)
    if answer:
        c.steps[-1].outcome = {"ErrorCode": answer["ErrorCode"]}


def unknown_versions(c: Talk) -> None:
    """Compares the error code of an ApiVersions request whose version is too high."""
    came = c.token(b"\0\x12\0\x63\0\0\0\x07\xff\xff\0")
    c.note("version 99", came if isinstance(came, str) else came[4:6].hex())


def plain_login(t: Talk, c: Talk) -> None:
    """Compares a login that succeeds."""
    plain_user(t)
    shake(c, PLAIN)
    send(c, PLAIN_LOGIN)


login_case("order-request-first", lambda _, c: None)
login_case("order-authenticate-first", lambda _, c: send(c, PLAIN_LOGIN))
login_case("order-versions-first", lambda t, c: (versions(c), plain_login(t, c), versions(c)), both=True)
login_case("order-versions-twice", lambda _, c: (versions(c), versions(c)))
login_case("order-unknown-versions-first", lambda t, c: (unknown_versions(c), versions(c), plain_login(t, c)))
login_case("order-invalid-versions-first", lambda t, c: (versions(c, ClientSoftwareName="a b"), versions(c), plain_login(t, c)))
login_case("order-versions-after-handshake", lambda _, c: (shake(c), versions(c)))
login_case("order-handshake-twice", lambda _, c: (shake(c), shake(c)))
login_case("order-request-after-handshake", lambda _, c: (shake(c), c.ask({"GroupId": "g"}, "Heartbeat")))
login_case("order-request-after-challenge",
           lambda t, c: (shake(c), send(c, scram.Client(add_user(t, t.name("u"))).first()), c.ask({"GroupId": "g"}, "Heartbeat")))
login_case("order-authenticate-after-login", lambda t, c: (plain_login(t, c), send(c, PLAIN_LOGIN)))
login_case("order-bare-token-first", lambda _, c: c.note("came", c.token(PLAIN_LOGIN)))
login_case("order-bare-token-after-handshake-v1", lambda _, c: (shake(c, PLAIN), c.note("came", c.token(PLAIN_LOGIN))))


@case(AUTHENTICATE, secure=True, ends_only=True)
def password_changed_then_deleted(t: Talk) -> None:
    """Logs in after each change. A connection that is logged in stays."""
    old = user(t)
    probe(old)
    name = add_user(t, t.name("u"), password="new")
    log_in(t.client(SASL), scram.Client(name))
    log_in(t.client(SASL), scram.Client(name, password="new"))
    succeed(t, "AlterUserScramCredentials", {"Deletions": [{"Name": name, "Mechanism": 1}]})
    settle(t)
    probe(old)


def reauth_case(name: str, run: Callable[[Talk, Talk], Any], listener: str = EXPIRING, api: str = AUTHENTICATE, version: int = 2) -> None:
    """Registers a case that gets a connection that is logged in. The probe afterwards shows whether it has the user's rights."""
    def whole(t: Talk) -> None:
        user(t, acl(DESCRIBE, TOPIC, t.name()))
        c = t.client(listener)
        c.setup(HANDSHAKE, {"Mechanism": SHA_256})
        client = scram.Client(t.name("u"))
        c.ask({"AuthBytes": client.final(c.setup(AUTHENTICATE, {"AuthBytes": client.first()})["AuthBytes"])}, AUTHENTICATE)
        run(t, c)
        probe(c, t.name())
    add(api, name, whole, (version, version), secure=True)


def again(t: Talk, c: Talk) -> None:
    """Compares another login of the same user."""
    log_in(c, scram.Client(t.name("u")))


def other_mechanism(t: Talk, c: Talk) -> None:
    """Compares the last response of a login with another mechanism."""
    log_in(c, scram.Client(add_user(t, t.name("u"), SHA_512), SHA_512))
    last = c.steps[-1].outcome
    del c.steps[2:]
    c.note("last", last if isinstance(last, str) else last["ErrorCode"])


for version in (0, 1, 2):
    reauth_case(f"reauth-v{version}", again, version=version)
reauth_case("reauth-without-lifetime", lambda _, c: shake(c), SASL)
reauth_case("reauth-handshake-v0", again, api=HANDSHAKE, version=0)
reauth_case("reauth-twice-at-once", lambda t, c: (again(t, c), shake(c)))
reauth_case("reauth-twice-with-a-pause", lambda t, c: (again(t, c), time.sleep(REAUTH_PAUSE + 0.1), again(t, c)))
reauth_case("reauth-after-the-lifetime", lambda t, c: (time.sleep(LIFETIME + 0.1), again(t, c)))
reauth_case("reauth-missed", lambda *_: time.sleep(LIFETIME + 0.1))
reauth_case("reauth-wrong-password", lambda t, c: log_in(c, scram.Client(t.name("u"), password="wrong")))
reauth_case("reauth-other-user", lambda t, c: log_in(c, scram.Client(add_user(t, t.name("other")))))
reauth_case("reauth-other-mechanism", other_mechanism)
reauth_case("reauth-unknown-mechanism", lambda _, c: shake(c, "NONE"))
reauth_case("reauth-request-after-handshake", lambda _, c: (shake(c), c.ask({"GroupId": "g"}, "Heartbeat")))
