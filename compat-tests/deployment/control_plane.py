"""A Kubernetes control plane on loopback. It stores objects and runs the controllers that the chart needs, but no pod."""

import json
import os
import secrets
import ssl
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any

from commands import check, eventually, run, server

Object = dict[str, Any]
ETCD = "http://127.0.0.1:2379"
# Pods reach the test at this address of its loopback interface.
HOST = "192.0.2.1"
PORT = 6443
TOKEN = secrets.token_hex()
CONTROLLERS = "statefulset,deployment,replicaset,disruption,garbagecollector,pvc-protection,root-ca-cert-publisher"
ZONE_LABEL = "topology.kubernetes.io/zone"


def api(method: str, path: str, body: Object | None = None) -> Object:
    """Sends a request to the core API. This needs much less CPU time than kubectl."""
    context = ssl.create_default_context(cafile=Path(os.environ["KUBECONFIG"]).with_name("apiserver.crt"))
    headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/merge-patch+json" if method == "PATCH" else "application/json"}
    with closing(HTTPSConnection(HOST, PORT, context=context, timeout=60)) as connection:
        connection.request(method, f"/api/v1/{path}", body and json.dumps(body), headers)
        response = connection.getresponse()
        content = json.load(response)
    check(response.status < 300, f"{method} {path}: {content.get('message')}")
    return content


def get(namespace: str, *what: str) -> Object:
    """Returns an object, or a list of objects in `items`."""
    return json.loads(run("kubectl", "-n", namespace, "get", "-o", "json", *what))


def create_namespace(name: str) -> None:
    """Creates a namespace that admits only pods of the strictest security standard."""
    run("kubectl", "create", "namespace", name)
    run("kubectl", "label", "namespace", name, "pod-security.kubernetes.io/enforce=restricted")
    run("kubectl", "-n", name, "create", "serviceaccount", "default")


def define_monitoring_kind(kind: str) -> None:
    """Defines a kind of the Prometheus Operator without its schema, so any `spec` is accepted."""
    plural = f"{kind.lower()}s"
    schema = {"type": "object", "properties": {"spec": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}}
    definition = {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.monitoring.coreos.com"},
        "spec": {
            "group": "monitoring.coreos.com",
            "scope": "Namespaced",
            "names": {"kind": kind, "plural": plural},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}],
        },
    }
    run("kubectl", "create", "-f", "-", stdin=json.dumps(definition))
    eventually(lambda: get("default", plural))


@contextmanager
def control_plane(folder: Path, tools: Path) -> Iterator[None]:
    """Runs etcd, the API server and the controllers, with machines in three zones. Points kubectl and helm to them."""
    run("ip", "address", "replace", f"{HOST}/24", "dev", "lo")
    folder.mkdir()
    key, config = folder / "accounts.key", folder / "kubeconfig"
    (folder / "tokens.csv").write_text(f"{TOKEN},test,test,system:masters\n")
    run("openssl", "genrsa", "-out", key, "2048")
    config.touch(0o600)
    config.write_text(json.dumps({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "test", "cluster": {"server": f"https://{HOST}:{PORT}", "certificate-authority": str(folder / "apiserver.crt")}}],
        "users": [{"name": "test", "user": {"token": TOKEN}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "current-context": "test",
    }))
    os.environ.update(KUBECONFIG=str(config), KUBECACHEDIR=str(folder / "cache"))
    with ExitStack() as stack:
        stack.enter_context(server(folder / "etcd.log", "etcd", f"--data-dir={folder}/etcd", f"--listen-client-urls={ETCD}", f"--advertise-client-urls={ETCD}"))
        stack.enter_context(server(
            folder / "apiserver.log", tools / "bin/kube-apiserver", f"--etcd-servers={ETCD}", f"--cert-dir={folder}", f"--token-auth-file={folder}/tokens.csv",
            f"--bind-address={HOST}", f"--advertise-address={HOST}", "--authorization-mode=RBAC", "--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.96.0.0/24",
            "--service-account-issuer=test", f"--service-account-key-file={key}", f"--service-account-signing-key-file={key}",
        ))
        eventually(lambda: run("kubectl", "get", "--raw=/readyz"))
        stack.enter_context(server(
            folder / "controllers.log", tools / "bin/kube-controller-manager", f"--kubeconfig={config}", f"--controllers={CONTROLLERS}",
            f"--root-ca-file={folder}/apiserver.crt", "--leader-elect=false", "--secure-port=0",
        ))
        for index in range(3):
            api("POST", "nodes", {"metadata": {"name": f"machine-{index}", "labels": {ZONE_LABEL: f"zone-{index}"}}})
        yield
