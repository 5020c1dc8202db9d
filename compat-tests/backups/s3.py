"""An S3 server on loopback whose requests can fail."""

from __future__ import annotations

import logging
import threading
import urllib.request
import uuid
from collections.abc import Callable, Iterable
from typing import Any

from moto.server import create_backend_app
from werkzeug.serving import make_server

Request = dict[str, Any]


class S3:
    """`before` and `after` get each request around its effect. If one returns a status, the client gets that."""

    def __init__(self) -> None:
        logging.getLogger("werkzeug").setLevel(logging.ERROR)
        self.before: Callable[[Request], str | None] = lambda _: None
        self.after = self.before
        self.app, self.lock = create_backend_app("s3"), threading.Lock()
        self.server = make_server("127.0.0.1", 0, self.respond, threaded=True)
        threading.Thread(target=self.server.serve_forever, daemon=True).start()
        endpoint, bucket = f"http://127.0.0.1:{self.server.port}", f"b-{uuid.uuid4()}"
        urllib.request.urlopen(urllib.request.Request(f"{endpoint}/{bucket}", method="PUT"), timeout=60).close()
        self.settings = [f"backup.url=s3://{bucket}/a/prefix", f"backup.s3.endpoint={endpoint}", "backup.s3.access.key=name", "backup.s3.secret.key=sesame"]

    def respond(self, request: Request, start: Callable[..., object]) -> Iterable[bytes]:
        head: list[object] = []
        if not (status := self.before(request)):
            with self.lock:
                body = list(self.app(request, lambda *parts: head.extend(parts)))
            if not (status := self.after(request)):
                start(*head)
                return body
        start(status, [("Content-Length", "0")])
        return []

    def close(self) -> None:
        self.server.shutdown()


def writes(request: Request, folder: str) -> bool:
    return request["REQUEST_METHOD"] == "PUT" and f"/{folder}/" in request["PATH_INFO"]
