"""Signs tokens with an RSA and an EC key, and serves them and the JWKS on loopback as an OIDC provider does."""

import json
import subprocess
import threading
import time
from base64 import b64encode, urlsafe_b64encode
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

AUDIENCE, ISSUER = "chronosdb", "test-issuer"
# The only client that the token endpoint knows.
CLIENT_ID, CLIENT_SECRET = "service", "service-secret"
KEY_OPTIONS = {"RSA": "rsa_keygen_bits:2048", "EC": "ec_paramgen_curve:P-256"}


def openssl(*arguments: str | Path, stdin: bytes = b"") -> bytes:
    return subprocess.run(["openssl", *arguments], input=stdin, check=True, capture_output=True).stdout


def encode(data: bytes) -> str:
    return urlsafe_b64encode(data).decode().rstrip("=")


def raw_signature(der: bytes) -> bytes:
    """Converts an ECDSA signature from a sequence of two DER integers to the 64 bytes of ES256."""
    end_of_first = 4 + der[3]
    return b"".join(int.from_bytes(number, "big").to_bytes(32, "big") for number in (der[4:end_of_first], der[end_of_first + 2 :]))


class IdentityProvider:
    def __init__(self, folder: Path) -> None:
        self.keys = {kind: folder / f"{kind}.key" for kind in KEY_OPTIONS}
        for kind, option in KEY_OPTIONS.items():
            openssl("genpkey", "-algorithm", kind, "-pkeyopt", option, "-out", self.keys[kind])
        modulus = bytes.fromhex(openssl("rsa", "-in", self.keys["RSA"], "-noout", "-modulus").decode().partition("=")[2])
        point = openssl("pkey", "-in", self.keys["EC"], "-pubout", "-outform", "DER")[-64:]
        rsa = {"kid": "RSA", "kty": "RSA", "use": "sig", "alg": "RS256", "n": encode(modulus), "e": "AQAB"}
        ec = {"kid": "EC", "kty": "EC", "use": "sig", "alg": "ES256", "crv": "P-256", "x": encode(point[:32]), "y": encode(point[32:])}
        self.jwks = folder / "jwks.json"
        self.jwks.write_text(json.dumps({"keys": [rsa, ec]}))
        self.url = self.serve()

    def token(self, kind: str, audience: str = AUDIENCE) -> str:
        now = int(time.time())
        header = {"typ": "JWT", "kid": kind, "alg": {"RSA": "RS256", "EC": "ES256"}[kind]}
        claims = {"sub": CLIENT_ID, "aud": audience, "iss": ISSUER, "iat": now, "exp": now + 3600}
        signed = ".".join(encode(json.dumps(part).encode()) for part in (header, claims))
        signature = openssl("dgst", "-sha256", "-sign", self.keys[kind], stdin=signed.encode())
        return f"{signed}.{encode(raw_signature(signature) if kind == 'EC' else signature)}"

    def serve(self) -> str:
        """Answers GET with the JWKS and POST with a token until the program ends. Returns the URL."""
        provider = self

        class Handler(BaseHTTPRequestHandler):
            def respond(self, status: int, body: str) -> None:
                self.send_response(status)
                self.send_header("Content-Type", "application/json")
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body.encode())

            def do_GET(self) -> None:
                self.respond(200, provider.jwks.read_text())

            def do_POST(self) -> None:
                self.rfile.read(int(self.headers["Content-Length"]))
                if self.headers["Authorization"] == "Basic " + b64encode(f"{CLIENT_ID}:{CLIENT_SECRET}".encode()).decode():
                    self.respond(200, json.dumps({"access_token": provider.token("RSA"), "token_type": "Bearer", "expires_in": 3600}))
                else:
                    self.respond(401, json.dumps({"error": "invalid_client"}))

            def log_message(self, *_: object) -> None:
                pass

        server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        return f"http://127.0.0.1:{server.server_port}"
