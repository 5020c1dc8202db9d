"""Cases that follow docs/operating/kubernetes.md: upgrades, and the loss of volumes."""

import json
import re
import secrets
import time
from pathlib import Path

from commands import REPOSITORY, TIMEOUT_S, check, eventually, fails_with, run
from control_plane import ZONE_LABEL, api
from kubelet import logs
from release import PODS, Release, check_external_client, check_nodes, check_records, chronosctl, installed, passed

RELEASE_0_2_0 = "bb844d0c"
ROLLOUT_STATUS = ["rollout", "status", "deployment/chronosdb-updater"]
# The updater decides three times within this time.
OBSERVE_S = 6


def create_orders(release: Release) -> None:
    """Waits for the cluster, and writes a record and a held record."""
    release.wait_until_ready()
    chronosctl(PODS[0], "topic", "create", "orders", "--replication-factor=3")
    chronosctl(PODS[0], "produce", "orders", "--value=now")
    chronosctl(PODS[0], "produce", "orders", "--value=tomorrow", "--deliver-after=24h")


def check_orders() -> None:
    """Delivers the held record of `create_orders`, and checks both records."""
    check_records(PODS[0], "now")
    eventually(lambda: chronosctl(PODS[1], "schedule", "fire", "--topic=orders", "1"))
    check_records(PODS[2], "now", "tomorrow")


def evict(release: Release, pod: str) -> None:
    """Sends the request of `kubectl drain`."""
    api("POST", f"{release.kubelet.path}/pods/{pod}/eviction", {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}})


def delete_volumes(release: Release, *pods: str) -> None:
    release.kubectl("delete", "pvc", "--wait=false", *(f"data-{pod}" for pod in pods))
    release.kubectl("delete", "pod", *pods)


def check_upgrade_waits(release: Release, pod: str) -> None:
    """Checks that neither the updater nor an eviction stops another pod than this one."""
    release.wait_for_updater(f"{pod} is not ready")
    with fails_with("timed out"):
        release.kubectl(*ROLLOUT_STATUS, f"--timeout={OBSERVE_S}s")
    others = [other for other in PODS if other != pod]
    for other in others:
        with fails_with("disruption budget"):
            evict(release, other)
    chronosctl(others[0], "produce", "bulk", "--value=meanwhile")
    check(set(deleted := release.take_deleted()) == {pod}, deleted)


def check_upgrade_ends(release: Release, *replaced: str) -> None:
    release.kubectl(*ROLLOUT_STATUS, f"--timeout={TIMEOUT_S}s")
    release.check_updated()
    check((deleted := release.take_deleted()) == list(replaced), deleted)


def upgrades(folder: Path) -> None:
    """An upgrade while a pod is down, and one while a pod refills a new volume."""
    with installed(folder, {}) as release:
        create_orders(release)
        chronosctl(PODS[0], "topic", "create", "bulk")
        chronosctl(PODS[0], "produce", "bulk", stdin="\n".join(secrets.token_hex(50_000) for _ in range(100)))

        release.kubelet.unschedulable.add(PODS[0])
        eventually(lambda: evict(release, PODS[0]))
        release.upgrade({"settings": {"max.connections": 2000000}})
        eventually(lambda: check("2000000" in str(release.kubelet.pods().get(PODS[0])), "the pod without a machine is outdated"))
        check_upgrade_waits(release, PODS[0])
        release.kubelet.unschedulable.clear()
        check_upgrade_ends(release, PODS[2], PODS[1])
        passed("while a pod is down, an upgrade stops no other pod and evictions are refused; the upgrade ends when the pod is back")

        chronosctl(PODS[0], "cluster", "throttle", "10KB")
        delete_volumes(release, PODS[1])

        def check_refills(setting: str) -> None:
            worker = release.kubelet.workers[PODS[1]]
            is_serving = worker.passes({"httpGet": {"scheme": "HTTPS", "port": "http", "path": "/readyz"}, "timeoutSeconds": 5})
            check(is_serving and setting in str(worker.container["args"]), f"the node does not run with {setting}")

        eventually(lambda: check_refills("2000000"))
        release.upgrade({"settings": {"max.connections": 3000000}})
        eventually(lambda: check_refills("3000000"))
        check_upgrade_waits(release, PODS[1])
        chronosctl(PODS[0], "cluster", "throttle", "off")
        check_upgrade_ends(release, PODS[2], PODS[0])
        check_orders()
        passed("while a pod refills a new volume, an upgrade stops no other pod and evictions are refused; the upgrade ends when the pod is in sync")

        release.kubectl("rollout", "restart", "statefulset/chronosdb")
        [updater] = [name for name in release.kubelet.pods() if "updater" in name]
        chronosctl(updater, "kubernetes", "check", "chronosdb", "--wait")
        check((deleted := release.take_deleted()) == list(reversed(PODS)), deleted)
        passed("a script waits for the end of a rolling restart")


def extract_earlier_chart(folder: Path) -> Path:
    run("git", "-C", REPOSITORY, "archive", f"--output={folder}/chart.tar", RELEASE_0_2_0, "deploy")
    run("tar", "-C", folder, "-xf", folder / "chart.tar")
    return folder / "deploy/helm/chronosdb"


def earlier_chart(folder: Path) -> None:
    """The chart of 0.2.0 with today's image is upgraded with --reuse-values, and then gets racks and external clients."""
    with installed(folder, {"image": {"tag": "latest"}}, extract_earlier_chart(folder)) as release:
        create_orders(release)
        chronosctl(PODS[0], "topic", "create", "single", "--partitions=3", "--replication-factor=1")
        release.upgrade({})
        release.wait_for_updater("run chronosctl cluster replicate single")
        check(not release.take_deleted(), "a pod has stopped although can-stop refuses")
        chronosctl(PODS[0], "cluster", "replicate")
        check_upgrade_ends(release, *reversed(PODS))
        passed("the upgrade to this chart waits while a topic has one replica, and then replaces each pod once")

        with fails_with("pre-upgrade hooks failed"):
            release.upgrade({"settings": {"max.connections": "many"}})
        check("max.connections=many" in (log := logs("chronosdb-check")), log)
        check("many" not in release.kubectl("get", "statefulset", "chronosdb", "-o", "json"), "the nodes have the wrong setting")
        passed("a wrong setting fails the upgrade before any pod has it")

        release.upgrade({"settings": {"max.connections": "many"}, "checkSettings": False})
        eventually(lambda: check("max.connections" in (log := logs(PODS[2])) and "many" in log, log))
        time.sleep(OBSERVE_S)
        check((deleted := release.take_deleted()) == [PODS[2]], deleted)
        release.upgrade({"settings": {"max.connections": 2000000}, "checkSettings": True, "rackLabel": ZONE_LABEL, "external": {"domain": "kafka.test"}}, wait=True)
        check_orders()
        passed("without that check, a wrong setting stops one pod, the next upgrade corrects it, and helm --wait returns at its end")

        nodes = chronosctl(PODS[0], "cluster", "nodes")
        check(re.findall(r"zone-\d", nodes) == ["zone-0", "zone-1", "zone-2"], nodes)
        run("podman", "exec", PODS[0], "sh", "-c", "test ! -e /var/run/secrets/kubernetes.io")
        passed("each node has the rack of its zone, and no token")
        check_external_client(release, "kafka.test", "chronosdb-admin")
        with fails_with("is for the domain kafka.test"):
            release.upgrade({"external": {"domain": "other.test"}})
        passed("a domain that the certificate lacks is refused")


def run_in_maintenance(pod: str, *arguments: str) -> None:
    eventually(lambda: run("podman", "exec", pod, "sh", "-c", "test -s /run/chronos/chronosdb"))
    run("podman", "exec", pod, "sh", "/run/chronos/chronosdb", *arguments)


def disasters(folder: Path) -> None:
    """The steps for the loss of most volumes, and of all."""
    values = {
        "settings": {"backup.url": "file:///backup"},
        "extraVolumes": [{"name": "backup", "persistentVolumeClaim": {"claimName": "backup"}}],
        "extraVolumeMounts": [{"name": "backup", "mountPath": "/backup"}],
    }
    with installed(folder, values) as release:
        claim = {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}
        release.kubectl("create", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "backup"}, "spec": claim}))
        create_orders(release)
        chronosctl(PODS[0], "backup", "now")

        release.upgrade({"maintenance": True})
        delete_volumes(release, *PODS)
        run_in_maintenance(PODS[0], "restore")
        release.upgrade({"maintenance": False}, wait=True)
        chronosctl(PODS[0], "cluster", "replicate")
        chronosctl(PODS[0], "cluster", "resume-deliveries")
        check_nodes(PODS[0], [0, 1, 2])
        check_records(PODS[1], "now")
        passed("a backup is restored to new volumes")

        delete_volumes(release, PODS[0], PODS[2])
        eventually(lambda: check(not release.is_ready(PODS[1]) and logs(PODS[0]) and logs(PODS[2]), "the cluster still works"))
        release.upgrade({"maintenance": True})
        release.kubectl("delete", "pod", *PODS)
        run_in_maintenance(PODS[1], "recover")
        run_in_maintenance(PODS[1], "recover", "--force", "--yes")
        delete_volumes(release, PODS[0], PODS[2])
        release.upgrade({"maintenance": False}, wait=True)
        chronosctl(PODS[0], "cluster", "resume-deliveries")
        check_nodes(PODS[0], [0, 1, 2])
        check_orders()
        passed("the cluster recovers from one volume, and the held record has survived both losses")
