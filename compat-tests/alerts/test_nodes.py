"""Faults of whole nodes, of their links and of their certificates."""

import shutil
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from harness import probes
from harness.clients import producer
from harness.cluster import ALL_PURPOSES, Cluster
from harness.node import Node
from harness.waiting import WAIT_S, wait_until

from .prometheus import Prometheus
from .steps import VICTIM, ctl, damage, restart, send

pytestmark = pytest.mark.long(target="test-alerts")


def test_lost_nodes(prometheus: Prometheus, cluster: Cluster) -> None:
    first, second, third = cluster.nodes
    prometheus.watch(*cluster.nodes)
    ctl(first, "topic create strict -c min.insync.replicas=3")
    with prometheus.fault("a topic has one replica", "Degraded/ONE_REPLICA"):
        ctl(first, "topic create single -r 1", "cluster move single-0 --to 3")
    ctl(first, f"group seek {probes.group_of(first)} --topic single --to earliest")
    with prometheus.fault("a node is killed, and is no target any more", "NodeLost", "UnderReplicated", "UnderMinIsr", "PartitionLeaderless", "GroupLagUnknown"):
        third.kill()
        prometheus.watch(first, second)
    with prometheus.fault("a second of three nodes is killed", "NodeDown", "RaftNoLeader"):
        second.kill()
    with prometheus.advice("start the node", "NodeDown", "RaftNoLeader"):
        second.start()
    with prometheus.advice("start the node", "NodeLost", "UnderReplicated", "UnderMinIsr", "PartitionLeaderless", "GroupLagUnknown"):
        third.start()
        prometheus.watch(*cluster.nodes)
    with prometheus.advice("`cluster replicate`", "Degraded/ONE_REPLICA"):
        ctl(first, "cluster replicate single")


@pytest.mark.cluster(cuttable=True)
def test_replicas_and_links(prometheus: Prometheus, cluster: Cluster) -> None:
    first, second, third = cluster.nodes
    ctl(first, "topic create t")
    send(producer(cluster.bootstrap), "t", 400, VICTIM * 500)
    cluster.in_sync()
    prometheus.watch(first, second)
    with prometheus.fault("a flipped bit is repaired before the first scrape of its node", "ReplicaRepaired"):
        damage(third, "t")
        restart(third)
        wait_until("the repair has ended", lambda: third.metric("chronos_cluster_replica_repairs_total") > third.metric("chronos_cluster_replicas_repairing"), WAIT_S, 0.5)
        prometheus.watch(*cluster.nodes)
    ctl(first, "cluster throttle 1kB")
    with prometheus.fault("a node gets an empty disk under a throttle of 1 kB/s", "RefillThrottled"):
        third.kill()
        shutil.rmtree(third.data)
        third.start()
    with prometheus.advice("`cluster throttle off`", "RefillThrottled"):
        ctl(first, "cluster throttle off")
    caller, target = cluster.others(cluster.controller())
    with prometheus.fault("the calls of one node to another are dropped", "Degraded/LINK_BLOCKED"):
        cluster.cut(*((caller.number, target.number, purpose) for purpose in ALL_PURPOSES))
    with prometheus.advice("open the link", "Degraded/LINK_BLOCKED"):
        cluster.cut()


def test_restarts_and_no_targets(prometheus: Prometheus, watched: Node) -> None:
    with prometheus.fault("the job loses all targets", "NoNodes"):
        prometheus.watch()
    with prometheus.advice("add the targets", "NoNodes"):
        prometheus.watch(watched)
    with prometheus.fault("a node is killed and started three times", "NodeRestarts"):
        for count in range(1, 4):
            prometheus.wait_for("chronos_uptime_seconds > 5")
            watched.kill()
            watched.start()
            prometheus.wait_for(f"resets(chronos_uptime_seconds[1h]) == {count}")


def write_certificate(path: Path, hours_left: int) -> None:
    """Writes a key, and a certificate with a lifetime of one day."""
    key, name = ec.generate_private_key(ec.SECP256R1()), x509.Name.from_rfc4514_string("CN=localhost")
    end = datetime.now(UTC) + timedelta(hours=hours_left)
    builder = x509.CertificateBuilder().subject_name(name).issuer_name(name).public_key(key.public_key()).serial_number(x509.random_serial_number())
    certificate = builder.not_valid_before(end - timedelta(days=1)).not_valid_after(end).sign(key, hashes.SHA256())
    path.write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()) + certificate.public_bytes(Encoding.PEM))


def test_certificates(prometheus: Prometheus, watched: Node, scratch: Path) -> None:
    keystore = scratch / "node.pem"
    write_certificate(keystore, 8)
    restart(watched, f"ssl.keystore.location={keystore}", "grpc.security.protocol=SSL")
    with prometheus.fault("a certificate has 2 of 24 hours left; quiet with 8", "CertificateExpires"):
        write_certificate(keystore, 2)
    with prometheus.fault("the file of the certificate is cut short", "CertificateNotLoaded"):
        keystore.write_bytes(keystore.read_bytes()[:300])
    with prometheus.advice("replace the file", "CertificateExpires", "CertificateNotLoaded"):
        write_certificate(keystore, 23)
