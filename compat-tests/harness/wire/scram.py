"""The client's side of SCRAM (RFC 5802), and the password that all users of the cases have."""

from __future__ import annotations

import base64
import functools
import hashlib
import hmac
from typing import Any

SHA_256, SHA_512 = "SCRAM-SHA-256", "SCRAM-SHA-512"
HASHES = {SHA_256: "sha256", SHA_512: "sha512"}
NUMBERS = {SHA_256: 1, SHA_512: 2}
PASSWORD, SALT, ITERATIONS, NONCE = "secret", b"salt of the oracle", 4096, "clientnonce"


@functools.cache
def salted(mechanism: str, password: str = PASSWORD, salt: bytes = SALT, iterations: int = ITERATIONS) -> bytes:
    """Returns the salted password."""
    return hashlib.pbkdf2_hmac(HASHES[mechanism], password.encode(), salt, iterations)


def upsertion(user: str, mechanism: str = SHA_256, password: str = PASSWORD, **more: Any) -> dict[str, Any]:
    """Returns the part of AlterUserScramCredentials that sets a password."""
    return {"Name": user, "Mechanism": NUMBERS[mechanism], "Iterations": ITERATIONS, "Salt": SALT,
            "SaltedPassword": salted(mechanism, password), **more}


class Client:
    """The messages of one login."""

    def __init__(self, user: str, mechanism: str = SHA_256, password: str = PASSWORD, header: str = "n,,", extensions: str = "") -> None:
        self.mechanism, self.password, self.header = mechanism, password, header
        self.bare = f"n={user.replace('=', '=3D').replace(',', '=2C')},r={NONCE}{extensions}"
        self.server_final = b""  # known after `final`

    def first(self) -> bytes:
        """Returns the first message."""
        return (self.header + self.bare).encode()

    def final(self, server_first: bytes, nonce: str | None = None) -> bytes:
        """Returns the second message, with the server's nonce unless another is given."""
        fields = dict(part.split("=", 1) for part in server_first.decode().split(","))
        name = HASHES[self.mechanism]
        key = salted(self.mechanism, self.password, base64.b64decode(fields["s"]), int(fields["i"]))
        start = f"c={base64.b64encode(self.header.encode()).decode()},r={nonce or fields['r']}".encode()
        signed = b",".join((self.bare.encode(), server_first, start))
        client_key = hmac.digest(key, b"Client Key", name)
        signature = hmac.digest(hashlib.new(name, client_key).digest(), signed, name)
        self.server_final = b"v=" + base64.b64encode(hmac.digest(hmac.digest(key, b"Server Key", name), signed, name))
        return start + b",p=" + base64.b64encode(bytes(a ^ b for a, b in zip(client_key, signature)))
