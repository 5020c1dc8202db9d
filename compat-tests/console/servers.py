"""The servers around a console: nginx with the settings of the manual, and a stand-in for a schema registry."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from harness.environment import COMPAT_TESTS, INSTALLED
from harness.needs import need_programs
from harness.waiting import WAIT_S, wait_until

AVRO, PROTOBUF, JSON = (bytes(1) + number.to_bytes(4) for number in (1, 2, 3))
CUSTOMER = {"type": "record", "name": "Customer", "fields": [{"name": "id", "type": "string"}]}
REMINDER = {"type": "record", "name": "Reminder", "fields": [{"name": "customer", "type": "Customer"}, {"name": "text", "type": ["null", "string"]}]}
RESPONSES = {
    "/schemas/ids/1": {"schema": json.dumps(REMINDER), "references": [{"name": "Customer", "subject": "customer", "version": 1}]},
    "/subjects/customer/versions/1?deleted=true": {"schema": json.dumps(CUSTOMER)},
    "/schemas/ids/2": {"schemaType": "PROTOBUF", "schema": 'syntax = "proto3"; message Note { string text = 1; }'},
    "/schemas/ids/3": {"schemaType": "JSON", "schema": "{}"},
}


def reminder(customer: str, text: str) -> bytes:
    """Returns a record in Avro. Its texts must have fewer than 64 bytes."""
    return AVRO + bytes([2 * len(customer)]) + customer.encode() + bytes([2, 2 * len(text)]) + text.encode()


@contextmanager
def schema_registry(port: int = 0) -> Iterator[tuple[str, list[str]]]:
    """Yields its address, and the paths of its requests."""
    paths: list[str] = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200 if self.path in RESPONSES else 404)
            self.end_headers()
            self.wfile.write(json.dumps(RESPONSES.get(self.path)).encode())

        def log_message(self, *_: object) -> None:
            paths.append(self.path)

    with HTTPServer(("127.0.0.1", port), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}", paths
        finally:
            server.shutdown()


@contextmanager
def nginx(folder: Path, port: int, node: str) -> Iterator[None]:
    """Serves the console of a node with TLS at /chronos/."""
    need_programs(program := shutil.which("nginx") or str(INSTALLED / "nginx"))
    subprocess.run([COMPAT_TESTS.parent / "scripts/make-certificates.sh", folder], check=True)
    [location] = re.findall(r"```nginx\n(.*?)```", (COMPAT_TESTS.parent / "docs/operating/console.md").read_text(), re.DOTALL)
    folders = " ".join(f"{kind}_temp_path {folder};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    (folder / "conf").write_text(f"""
        daemon off; master_process off; pid pid; events {{}}
        http {{ access_log off; {folders}
            server {{ listen 127.0.0.1:{port} ssl; ssl_certificate node.pem; ssl_certificate_key node.pem; {location.replace("127.0.0.1:9644", node)} }}
        }}""")
    with subprocess.Popen([program, "-e", "stderr", "-p", folder, "-c", "conf"]) as process:
        try:
            wait_until("nginx listens", (folder / "pid").exists, WAIT_S)
            yield
        finally:
            process.kill()
