#!/usr/bin/env python3
"""Writes a container image to an archive for `docker load` and `podman load`.

    container_image.py ROOT VERSION ARCHIVE

The image has the files of the folder ROOT in one layer and no base image. No container engine is needed, and the same files give the same image.
"""

import gzip
import hashlib
import io
import json
import os
import platform
import sys
import tarfile
from datetime import UTC, datetime
from pathlib import Path

# The user of the node. It owns the data folder.
USER = 10001
DATA = "var/lib/chronosdb"
SECOND = 1_000_000_000

CONFIG = {
    "User": f"{USER}:{USER}",
    # A container has its own loopback address, which no client can reach. So the listeners are open to all addresses,
    # and the node starts only if CHRONOS_INSECURE_LISTEN_ANYWHERE=true allows it.
    "Env": [
        "PATH=/usr/bin",
        f"CHRONOS_LOG_DIRS=/{DATA}",
        "CHRONOS_LISTENERS=PLAINTEXT://0.0.0.0:9092",
        "CHRONOS_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9092",
        "CHRONOS_GRPC_LISTEN=0.0.0.0:9095",
        "CHRONOS_HTTP_LISTEN=0.0.0.0:9644",
    ],
    "Entrypoint": ["/usr/bin/entrypoint"],
    "ExposedPorts": {"9092/tcp": {}, "9095/tcp": {}, "9644/tcp": {}},
    "Volumes": {f"/{DATA}": {}},
    "Healthcheck": {
        # Some container engines replace an unhealthy container. A restart does not help against a full disk or late
        # records, which `cluster health` reports. So the check only asks whether the node responds.
        "Test": ["CMD", "/usr/bin/chronosctl", "cluster", "ping"],
        "Interval": 10 * SECOND,
        "Timeout": 5 * SECOND,
        # After a crash, a start can have much to recover.
        "StartPeriod": 600 * SECOND,
    },
}


def layer(root: Path, time: int) -> bytes:
    """Returns a tar file of the folder. All files belong to root, except the data folder. Everybody can read them."""

    def owned(entry: tarfile.TarInfo) -> tarfile.TarInfo:
        entry.uid = entry.gid = USER if entry.name == DATA else 0
        entry.uname = entry.gname = ""
        entry.mtime = time
        if entry.name != "tmp":
            entry.mode = 0o755 if entry.mode & 0o100 else 0o644
        return entry

    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.PAX_FORMAT) as tar:
        for path in sorted(root.rglob("*")):
            tar.add(path, str(path.relative_to(root)), recursive=False, filter=owned)
    return buffer.getvalue()


def main(root: Path, version: str, archive: Path) -> None:
    """Writes the archive. Its layer is compressed, the archive itself is not: some versions of podman expect it like this."""
    time = int(os.environ.get("SOURCE_DATE_EPOCH", "0"))
    created = datetime.fromtimestamp(time, UTC).isoformat()
    files = layer(root, time)
    labels = {"title": "ChronosDB", "version": version, "licenses": "Apache-2.0"}
    config = {
        "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()],
        "os": "linux",
        "created": created,
        "config": CONFIG | {"Labels": {f"org.opencontainers.image.{name}": value for name, value in labels.items()}},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(files).hexdigest()}"]},
        "history": [{"created": created, "created_by": "make dist"}],
    }
    compressed = gzip.compress(files, 6, mtime=0)
    encoded = json.dumps(config).encode()
    config_name = f"{hashlib.sha256(encoded).hexdigest()}.json"
    layer_name = f"{hashlib.sha256(compressed).hexdigest()}.tar.gz"
    manifest = [{"Config": config_name, "RepoTags": [f"chronosdb:{version}", "chronosdb:latest"], "Layers": [layer_name]}]
    with tarfile.open(archive, "w") as tar:
        for name, content in ((layer_name, compressed), (config_name, encoded), ("manifest.json", json.dumps(manifest).encode())):
            entry = tarfile.TarInfo(name)
            entry.size, entry.mtime, entry.mode = len(content), time, 0o644
            tar.addfile(entry, io.BytesIO(content))


if __name__ == "__main__":
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    main(Path(sys.argv[1]), sys.argv[2], Path(sys.argv[3]))
