"""Defines what `test_clients.py` asks of a client's program.

The program reads cases from its standard input, one in each line, and runs all of them at the same time. In a case, it sends the
held record "held" and then the records "0", "1", … to the topic. Meanwhile it consumes the topic in the group of the same name until
it has seen all values, and commits. Then it prints one line, with tabs between the three parts:

    TOPIC  consumed  VALUE@OFFSET VALUE@OFFSET …
    TOPIC  refused   the client's authentication error
    TOPIC  failed    any other error
"""

import time
from collections.abc import Iterator
from dataclasses import asdict, dataclass, fields


@dataclass(frozen=True)
class Case:
    """Empty texts stand for options that are not set."""

    address: str
    protocol: str
    topic: str = ""
    # The files with the CA, and with the client's key and certificate.
    ca: str = ""
    certificate: str = ""
    mechanism: str = ""
    user: str = ""
    # With OAUTHBEARER this is the token, or the client's secret if there is a token endpoint.
    password: str = ""
    token_endpoint: str = ""
    # The header `chronos-deliver-after` of the held record.
    hold: str = "200"
    # The numbered records: how many, the time from one to the next, and the length to which spaces fill their values.
    count: int = 3
    pause_ms: int = 0
    size: int = 1
    patience_s: int = 60

    def to_line(self) -> str:
        return "\t".join(f"{name}={value}" for name, value in asdict(self).items())

    @classmethod
    def from_line(cls, line: str) -> Case:
        texts = dict(field.split("=", 1) for field in line.split("\t"))
        return cls(**{field.name: field.type(texts[field.name]) for field in fields(cls)})

    def records(self) -> Iterator[tuple[bytes, list[tuple[str, bytes]]]]:
        """Yields the value and the headers of each record at its time."""
        yield b"held", [("chronos-deliver-after", self.hold.encode())]
        began = time.monotonic()
        for number in range(self.count):
            time.sleep(max(0, began + number * self.pause_ms / 1000 - time.monotonic()))
            yield str(number).ljust(self.size).encode(), []

    def librdkafka_settings(self) -> dict[str, str]:
        settings = {"bootstrap.servers": self.address, "security.protocol": self.protocol, "sasl.mechanism": self.mechanism}
        settings |= {"ssl.ca.location": self.ca, "ssl.certificate.location": self.certificate, "ssl.key.location": self.certificate}
        if self.token_endpoint:
            oidc = {"method": "oidc", "token.endpoint.url": self.token_endpoint, "client.id": self.user, "client.secret": self.password}
            settings |= {f"sasl.oauthbearer.{name}": value for name, value in oidc.items()}
        elif self.mechanism != "OAUTHBEARER":
            settings |= {"sasl.username": self.user, "sasl.password": self.password}
        return {name: value for name, value in settings.items() if value}
