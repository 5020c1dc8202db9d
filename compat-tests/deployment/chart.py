#!/usr/bin/env python3
"""Tests the Helm chart and the compose files. `make test-chart` runs it.

    chart.py [CASE...]

The image is made from CHRONOSDB_BIN and the chronosctl beside it. The test needs root, and runs in namespaces of its own, without a network.
"""

import itertools
import json
import os
import re
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from commands import REPOSITORY, check, check_start, eventually, fails_with, prepare_namespaces, run, run_in_namespaces, server
from control_plane import HOST, ZONE_LABEL, Object, control_plane, create_namespace, define_monitoring_kind, get
from operations import disasters, earlier_chart, extract_earlier_chart, upgrades
from pods import podman, secret
from release import CHART, IMAGE, PODS, Release, check_external_client, check_nodes, check_records, chronosctl, helm, installed, passed

TOOLS = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "chronosdb/chart"
BINARIES = Path(os.environ.get("CHRONOSDB_BIN", REPOSITORY / "target/release/chronosdb")).resolve().parent
ALL_OPTIONS: Object = {
    "image": {"tag": "1.2.3", "pullPolicy": "Always"},
    "imagePullSecrets": [{"name": "registry"}],
    "replicas": 5,
    "existingSecrets": {"cluster": "a", "admin": "b", "tls": "c", "backup": "d", "external": "e"},
    "external": {"domain": "kafka.test", "annotations": {"hostname": "$(POD_NAME).kafka.test"}, "sourceRanges": ["10.0.0.0/8"]},
    "rackLabel": ZONE_LABEL,
    "minReadySeconds": 10,
    "settings": {"log.retention.ms": 604800000, "auto.create.topics.enable": False, "super.users": "User:a;User:b"},
    "storage": {"size": "1Ti", "className": "fast"},
    "resources": {"limits": {"memory": "8Gi"}},
    "antiAffinity": "preferred",
    "nodeSelector": {"disk": "ssd"},
    "tolerations": [{"key": "brokers", "operator": "Exists"}],
    "topologySpreadConstraints": [{
        "maxSkew": 1, "topologyKey": "topology.kubernetes.io/zone", "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"app.kubernetes.io/name": "chronosdb"}},
    }],
    "priorityClassName": "high",
    "podAnnotations": {"team": "orders"},
    "extraEnv": [{"name": "CHRONOS_LOG_FORMAT", "value": "json"}],
    "extraVolumes": [{"name": "acls", "configMap": {"name": "acls"}}],
    "extraVolumeMounts": [{"name": "acls", "mountPath": "/acls"}],
    "serviceMonitor": {"enabled": True, "labels": {"release": "prometheus"}, "userSecret": "monitoring"},
    "prometheusRule": {"enabled": True, "labels": {"release": "prometheus"}},
    "clusterDomain": "example.internal",
}


def check_cluster(containers: list[str], ids: list[int], restart: Callable[[], None]) -> None:
    """Checks that the containers form a cluster, which keeps a record and a held record while all of them are replaced."""
    first, second, third = containers
    check_nodes(first, ids)
    chronosctl(first, "topic", "create", "orders", "--replication-factor=3")
    chronosctl(first, "produce", "orders", "--value=now")
    chronosctl(second, "produce", "orders", "--value=tomorrow", "--deliver-after=24h")
    chronosctl(second, "produce", "orders", "--value=soon", "--deliver-after=2s")
    check_records(third, "now", "soon")
    passed("three nodes form a cluster, and deliver a record and a held record")
    restart()
    check_nodes(third, ids)
    check_records(first, "now", "soon")
    # The schedule id is the offset that the second record got.
    eventually(lambda: chronosctl(second, "schedule", "fire", "--topic=orders", "1"))
    check_records(third, "now", "soon", "tomorrow")
    passed("the records and a held record survive the replacement of all containers")


def check_pods(release: Release) -> None:
    """Waits for the three pods, and checks their cluster with a restart at new addresses."""

    def restart() -> None:
        release.kubectl("delete", "pod", *PODS)
        release.wait_until_ready()

    release.wait_until_ready()
    check_cluster(PODS, [0, 1, 2], restart)


def check_login_is_required(*properties: str) -> None:
    """Checks that a node refuses a wrong password."""
    login = ["sasl.mechanism=SCRAM-SHA-512", "sasl.username=admin", "sasl.password=wrong"]
    with fails_with("invalid credentials"):
        chronosctl(PODS[0], "--command-config=/dev/stdin", "topic", "list", stdin="\n".join([*properties, *login]))
    passed("a wrong password is refused")


def manifests(folder: Path) -> None:
    """The API server accepts what the chart renders, and the chart refuses wrong values."""
    run("helm", "lint", "--strict", CHART, IMAGE)
    passed("helm lint")
    create_namespace("dry")
    run("kubectl", "create", "priorityclass", ALL_OPTIONS["priorityClassName"], "--value=1000")
    for kind in ("ServiceMonitor", "PrometheusRule"):
        define_monitoring_kind(kind)

    def dry_run(values: Object, release: str) -> dict[str, Object]:
        apply = ["kubectl", "apply", "--dry-run=server", "--validate=strict", "--warnings-as-errors", "-o", "json", "-f", "-"]
        return {item["kind"]: item for item in json.loads(run(*apply, stdin=helm("dry", "template", values, release=release)))["items"]}

    dry_run({}, "chronosdb")
    dry_run({"protocol": "SASL_PLAINTEXT", "external": {"domain": "kafka.test"}}, "a" * 53)
    dry_run(ALL_OPTIONS | {"protocol": "PLAINTEXT", "external": {}, "maintenance": True}, "open")
    objects = dry_run(ALL_OPTIONS, "orders")
    check("Secret" not in objects, "a Secret is generated although all exist")
    [container] = objects["StatefulSet"]["spec"]["template"]["spec"]["containers"]
    check("--set=log.retention.ms=604800000" in container["args"], container["args"])
    passed("a strict dry run on the API server with four sets of values")
    alerts = [rule["alert"] for group in objects["PrometheusRule"]["spec"]["groups"] for rule in group["rules"]]
    check(alerts == re.findall(r"- alert: (\w+)", (REPOSITORY / "deploy/alerts.yml").read_text()), alerts)
    passed(f"the PrometheusRule has the {len(alerts)} alerts of deploy/alerts.yml")

    wrong: dict[str, Object] = {
        "/replicas": {"replicas": 2},
        "/protocol": {"protocol": "SSL"},
        "'replicaCount' not allowed": {"replicaCount": 3},
        "external.domain needs logins": {"protocol": "PLAINTEXT", "external": {"domain": "kafka.test"}},
        "/external/firstNodePort": {"external": {"firstNodePort": 30001}},
        "up to 10 nodes": {"replicas": 11, "external": {"domain": "kafka.test", "firstNodePort": 30090}},
        "no effect on node ports": {"external": ALL_OPTIONS["external"] | {"firstNodePort": 30090}},
        "serviceMonitor.userSecret is missing": {"serviceMonitor": {"enabled": True}},
    }
    for error, values in wrong.items():
        with fails_with(error):
            helm("dry", "template", values)
    with fails_with("image.repository is missing"):
        run("helm", "template", CHART)
    passed("wrong and missing values are refused")

    # Helm 3 has only the client-side apply.
    for name, flag in (("chronosdb-server", "--server-side=true"), ("chronosdb-client", "--server-side=false")):
        helm("dry", "install", {}, flag, release=name, chart=extract_earlier_chart(folder))
        # No kubelet would run the pod that checks the settings.
        helm("dry", "upgrade", {}, flag, "--reuse-values", "--no-hooks", release=name)
        check((strategy := get("dry", "statefulset", name)["spec"]["updateStrategy"]) == {"type": "OnDelete"}, strategy)
    passed("the objects of the chart of 0.2.0 are upgraded, with server-side and with client-side apply")


def check_metrics(release: Release) -> None:
    chronosctl(PODS[0], "user", "add", "monitoring", stdin="monitoring-password\n")
    service = f"chronosdb.{release.namespace}.svc.cluster.local:9644"
    authority = release.kubelet.folder / "ca.crt"
    authority.write_text(secret(release.namespace, "chronosdb-tls")["ca.crt"])
    scrape = ["curl", "-sSf", "--noproxy", "*", "--cacert", str(authority), "--resolve", f"{service}:{release.kubelet.workers[PODS[0]].address}", f"https://{service}/metrics"]
    with fails_with("error: 401"):
        run(*scrape)
    scrape += ["--user", "monitoring:monitoring-password"]
    with fails_with("error: 403"):
        run(*scrape)
    chronosctl(PODS[0], "acl", "add", "--user", "monitoring", "--operation", "describe", "--cluster")
    eventually(lambda: run(*scrape))
    passed("metrics need a login and an ACL, and the certificate has the name of the client service")


def check_scaling(release: Release) -> None:
    added = "chronosdb-3"
    release.take_deleted()
    release.upgrade({"replicas": 4}, wait=True)
    check_nodes(added, [0, 1, 2, 3])
    chronosctl(PODS[0], "cluster", "rebalance")
    chronosctl(PODS[0], "cluster", "remove", "3")
    release.upgrade({"replicas": 3})
    eventually(lambda: check(added not in release.kubelet.pods(), f"{added} still exists"))
    eventually(lambda: chronosctl(PODS[0], "cluster", "remove", "3"))
    check_nodes(PODS[0], [0, 1, 2])
    check((deleted := release.take_deleted()) == [added], deleted)
    passed("a fourth node joins, and is removed; no other pod restarts")


def check_pull_job(release: Release) -> None:
    """Adds a pull job with `OnDelete`. A single node takes the place of Kafka."""
    source, folder = f"{HOST}:19092", release.kubelet.folder
    settings = {"pull.bootstrap.servers": source, "pull.inbox": "inbox", "pull.topic": "orders", "pull.start": "earliest", "pull.overdue": "deliver"}
    with server(folder / "source.log", BINARIES / "chronosdb", f"--data-dir={folder}/source", f"--listen={source}", "--set=insecure.listen.anywhere=true"):
        eventually(lambda: run(BINARIES / "chronosctl", f"--bootstrap={source}", "topic", "create", "inbox"))
        run(BINARIES / "chronosctl", f"--bootstrap={source}", "produce", "inbox", "--value=pulled")
        release.upgrade({"updateStrategy": "OnDelete"})
        eventually(lambda: check(list(release.kubelet.pods()) == PODS, "the updater still runs"))
        release.upgrade({"settings": settings | {"forward.worker.config": "/etc/chronos/secrets/client.properties"}})
        for node, pod in enumerate(PODS):
            eventually(lambda: chronosctl(pod, "cluster", "can-stop", str(node)))
            release.kubectl("delete", "pod", pod)
            release.wait_until_ready()
        check_records(PODS[0], "now", "soon", "tomorrow", "pulled")
        check("inbox" in (status := chronosctl(PODS[0], "pull", "status")), status)
    passed("an upgrade with OnDelete adds a pull job, which pulls a record")


def defaults(folder: Path) -> None:
    """The default values: TLS and logins with generated Secrets."""
    namespace = folder.name

    def secrets() -> list[dict[str, str]]:
        return [secret(namespace, f"chronosdb-{kind}") for kind in ("cluster", "admin", "tls")]

    with installed(folder, {}) as release:
        generated = secrets()
        check_pods(release)
        check_login_is_required("security.protocol=SASL_SSL", "ssl.ca.location=/etc/chronos/secrets/ca.crt")
        check_metrics(release)
        check_scaling(release)
        check_pull_job(release)
    with fails_with("an upgrade cannot change it"):
        helm(namespace, "upgrade", {"protocol": "PLAINTEXT"})
    passed("an upgrade to another protocol is refused")

    run("helm", "-n", namespace, "rollback", "chronosdb", "1")
    run("helm", "-n", namespace, "uninstall", "chronosdb")
    helm(namespace, "install", {})
    check(secrets() == generated, "a generated Secret has changed")
    run("kubectl", "-n", namespace, "delete", "secret", "chronosdb-cluster")
    with fails_with("the Secret chronosdb-cluster is missing"):
        helm(namespace, "upgrade", {})
    passed("upgrades, a rollback and a new installation keep the Secrets; a lost one is not generated again")


def existing_secrets(folder: Path) -> None:
    """Logins without TLS, with Secrets of the user, and node ports."""
    values = {"protocol": "SASL_PLAINTEXT", "existingSecrets": {"cluster": "nodes", "admin": "first-user"}, "external": {"domain": "kafka.test", "firstNodePort": 30010}}
    with installed(folder, values) as release:
        create = ["create", "secret", "generic"]
        release.kubectl(*create, "nodes", "--from-literal=secret=new-secret", "--from-literal=accepted-secret=old-secret")
        properties = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\nsasl.username=root\nsasl.password=first-password\n"
        release.kubectl(*create, "first-user", "--from-literal=username=root", "--from-literal=password=first-password", f"--from-literal=client.properties={properties}")
        check_pods(release)
        check_login_is_required("security.protocol=SASL_PLAINTEXT")
        check("CHRONOS_CLUSTER_ACCEPTED_SECRET=old-secret" in run("podman", "inspect", "--format={{.Config.Env}}", PODS[0]), "the accepted secret is not passed")
        passed("the accepted secret reaches the container")
        check_external_client(release, "kafka.test", "first-user")


def plaintext(folder: Path) -> None:
    """No TLS and no logins."""
    with installed(folder, {"protocol": "PLAINTEXT"}) as release:
        check_pods(release)
        release.take_deleted()
        release.kubectl("rollout", "restart", "statefulset/chronosdb")
        eventually(release.check_updated)
        check((deleted := release.take_deleted()) == PODS[::-1], deleted)
        passed("kubectl rollout restart replaces each pod once")


def compose(folder: Path) -> None:
    """deploy/compose-cluster.yml, with Docker Compose on the API of podman."""
    socket = f"unix://{folder}/podman.sock"
    command = ["env", f"DOCKER_HOST={socket}", f"DOCKER_CONFIG={folder}/docker", "docker-compose", "--file", str(REPOSITORY / "deploy/compose-cluster.yml")]

    def restart() -> None:
        run(*command, "down")
        # Podman sometimes keeps the rules of a removed container, which would send its published ports to its old address.
        run("nft", "delete", "table", "inet", "netavark")
        run(*command, "up", "--detach")

    with server(folder / "podman.log", "podman", "system", "service", "--time=0", socket):
        eventually(lambda: run(*command, "ps"))
        run(*command, "up", "--detach")
        check_cluster([f"chronosdb-cluster-node-{node}-1" for node in (1, 2, 3)], [1, 2, 3], restart)
        run(BINARIES / "chronosctl", "cluster", "doctor")
        check("tomorrow" in run(BINARIES / "chronosctl", "consume", "orders"), "a client outside of the containers lacks a record")
        passed("a client outside of the containers reaches each node")
        run(*command, "down", "--volumes")
    run(*command[:-1], REPOSITORY / "deploy/compose-kafka.yml", "config")
    passed("deploy/compose-kafka.yml is valid")


CASES = {case.__name__: case for case in (manifests, defaults, existing_secrets, plaintext, upgrades, earlier_chart, disasters, compose)}
# These cases run on the oldest release of Kubernetes that docs/operating/kubernetes.md names.
CASES |= {"manifests_oldest": manifests, "upgrades_oldest": upgrades}


def run_cases(folder: Path, names: list[str]) -> None:
    """Runs the cases. This process has its own network, mounts and process ids."""
    prepare_namespaces()
    [image] = folder.glob("*-image-*.tar")
    # The driver vfs works on each file system, but copies the image for each container.
    driver = "overlay" if run("stat", "--file-system", "--format=%T", folder).strip() in ("ext2/ext3", "xfs") else "vfs"
    with podman(folder / "podman", image, TOOLS, driver):
        for index, (is_oldest, group) in enumerate(itertools.groupby(names, lambda name: name.endswith("_oldest"))):
            tools = TOOLS.with_name("chart-oldest") if is_oldest else TOOLS
            print(run(tools / "bin/kube-apiserver", "--version"), end="")
            with control_plane(folder / f"kubernetes-{index}", tools):
                for name in group:
                    print(f"{name}: {CASES[name].__doc__}", flush=True)
                    started, case_folder = time.monotonic(), folder / name.replace("_", "-")
                    case_folder.mkdir()
                    CASES[name](case_folder)
                    print(f"  {time.monotonic() - started:.0f} s", flush=True)
    print(f"{len(names)} cases passed")


def main(names: list[str]) -> None:
    """Makes the image, and starts this script again in new namespaces. The kernel ends all of their processes and mounts with it."""
    if folder := os.environ.get("CHRONOS_CHART_FOLDER"):
        run_cases(Path(folder), names or list(CASES))
        return
    check_start(names, CASES)
    with tempfile.TemporaryDirectory(prefix="chart-") as folder:
        run("env", f"BINARIES={BINARIES}", f"DIST={folder}", REPOSITORY / "scripts/dist.sh", "image")
        # The settings of the user's own clusters must not reach the tools.
        variables = {name: value for name, value in os.environ.items() if not name.startswith(("CHRONOS_", "HELM_", "DOCKER_", "COMPOSE_", "CONTAINER_"))}
        variables |= {"CHRONOS_CHART_FOLDER": folder, "XDG_CONFIG_HOME": folder, "PATH": f"{TOOLS}/bin:{os.environ['PATH']}:/usr/sbin"}
        sys.exit(run_in_namespaces([sys.executable, "-B", __file__, *names], variables))


if __name__ == "__main__":
    main(sys.argv[1:])
