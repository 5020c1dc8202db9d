"""Installs the chart, and checks its cluster."""

import json
import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from commands import REPOSITORY, TIMEOUT_S, check, eventually, fails_with, run
from control_plane import Object, create_namespace, get
from kubelet import Kubelet, logs
from pods import secret

CHART = REPOSITORY / "deploy/helm/chronosdb"
IMAGE = "--set=image.repository=localhost/chronosdb"
PODS = ["chronosdb-0", "chronosdb-1", "chronosdb-2"]


def passed(text: str) -> None:
    print(f"  ok: {text}", flush=True)


def helm(namespace: str, command: str, values: Object, *flags: str, release: str = "chronosdb", chart: Path = CHART) -> str:
    """Runs `helm install`, `upgrade` or `template` with the chart."""
    return run("helm", "-n", namespace, command, release, chart, IMAGE, *flags, "--values=-", stdin=json.dumps(values))


def chronosctl(container: str, *arguments: str, stdin: str = "") -> str:
    """Runs chronosctl in a container, as `kubectl exec` would."""
    return run("podman", "exec", "--interactive", container, "chronosctl", *arguments, stdin=stdin)


def check_nodes(container: str, ids: list[int]) -> None:
    """Waits until exactly these nodes are alive."""

    def attempt() -> None:
        nodes = chronosctl(container, "cluster", "nodes")
        check(re.findall(r"^ *(\d+) +(\w+)", nodes, re.MULTILINE) == [(str(node), "alive") for node in ids], nodes)

    eventually(attempt)


def check_records(container: str, *values: str) -> None:
    """Waits until the topic has exactly these records."""

    def attempt() -> None:
        records = chronosctl(container, "consume", "orders", "-o", "json")
        check([json.loads(line)["value"] for line in records.splitlines()] == list(values), records)

    eventually(attempt)


@dataclass
class Release:
    """An installation of the chart."""

    namespace: str
    kubelet: Kubelet

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        return run("kubectl", "-n", self.namespace, *arguments, stdin=stdin)

    def upgrade(self, values: Object, wait: bool = False) -> None:
        """Changes some values. With `wait`, checks that Helm waits for all pods."""
        helm(self.namespace, "upgrade", values, "--reuse-values", *(["--wait", f"--timeout={TIMEOUT_S}s"] if wait else []))
        if wait:
            self.check_updated()

    def is_ready(self, name: str) -> bool:
        conditions = self.kubelet.pods().get(name, {}).get("status", {}).get("conditions", [])
        return any((condition["type"], condition["status"]) == ("Ready", "True") for condition in conditions)

    def wait_until_ready(self) -> None:
        eventually(lambda: check(all(map(self.is_ready, PODS)), "a pod is not ready"))

    def check_updated(self) -> None:
        """Checks that all pods are up to date and ready now."""
        nodes = get(self.namespace, "statefulset", "chronosdb")
        status = nodes["status"]
        check(status["observedGeneration"] == nodes["metadata"]["generation"], status)
        check(status.get("updatedReplicas") == status.get("readyReplicas") == nodes["spec"]["replicas"], status)

    def wait_for_updater(self, text: str) -> None:
        """Waits until the last line of the updater's log has this text."""

        def attempt() -> None:
            log = "".join(logs(name) for name in self.kubelet.pods() if "updater" in name)
            check(text in log.strip().rpartition("\n")[2], f"expected {text!r} in: {log}")

        eventually(attempt)

    def take_deleted(self) -> list[str]:
        """Returns the pods of nodes that were deleted since the last call."""
        deleted, self.kubelet.deleted = self.kubelet.deleted, []
        return [name for name in deleted if name.rpartition("-")[2].isdigit() and "updater" not in name]


@contextmanager
def installed(folder: Path, values: Object, chart: Path = CHART) -> Iterator[Release]:
    """Installs a chart in a new namespace with the name of the folder, and runs its pods. Does not wait for them."""
    create_namespace(folder.name)
    with Kubelet(folder, folder.name) as kubelet:
        helm(folder.name, "install", values, chart=chart)
        yield Release(folder.name, kubelet)


def check_external_client(release: Release, domain: str, admin_secret: str) -> None:
    """Writes to each node from a client that knows only the external names. NAT rules take the place of load balancers and node ports."""
    rules, hosts = [], []
    for index, pod in enumerate(PODS):
        service = get(release.namespace, "service", pod)
        [ports], [worker] = service["spec"]["ports"], release.kubelet.endpoints(service)
        address, port = f"192.0.2.{10 + index}", ports["nodePort" if service["spec"]["type"] == "NodePort" else "port"]
        rules.append(f"ip daddr {address} tcp dport {port} dnat to {worker.address}:{ports['targetPort']};")
        hosts.append(f"--add-host={pod}.{domain}:{address}")
    run("nft", "-f", "-", stdin=f"table ip services {{ chain output {{ type nat hook output priority -100; {' '.join(rules)} }}; }}\n")
    authority, user = release.kubelet.folder / "external.crt", secret(release.namespace, admin_secret)
    authority.write_text(secret(release.namespace, "chronosdb-external")["ca.crt"])
    authority.chmod(0o644)
    client = ["podman", "run", "--rm", "--interactive", "--network=host", *hosts, f"--volume={authority}:/ca.crt:ro", "--entrypoint=chronosctl", worker.container["image"]]
    client += [f"--bootstrap={pod}.{domain}:{port}", "--command-config=/dev/stdin"]
    login = f"security.protocol=SASL_SSL\nssl.ca.location=/ca.crt\nsasl.mechanism=SCRAM-SHA-512\nsasl.username={user['username']}\nsasl.password="
    chronosctl(PODS[0], "topic", "create", "outside", "--partitions=3")
    for node in range(3):
        chronosctl(PODS[0], "cluster", "move", f"outside-{node}", f"--to={node},{(node + 1) % 3},{(node + 2) % 3}")
        run(*client, "produce", "outside", f"--partition={node}", "--value=hello", stdin=login + user["password"])
    check(run(*client, "consume", "outside", stdin=login + user["password"]).count("hello") == 3, "the external client lacks a record")
    with fails_with("invalid credentials"):
        run(*client, "topic", "list", stdin=login + "wrong")
    run("nft", "delete", "table", "ip", "services")
    passed(f"an external client writes to each node and reads, through services of the type {service['spec']['type']}")
