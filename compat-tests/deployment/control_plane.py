"""A Kubernetes control plane on loopback. It stores objects and creates the pods of StatefulSets, but runs no pod."""

import json
import os
import secrets
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from commands import eventually, run, server

Object = dict[str, Any]
ETCD = "http://127.0.0.1:2379"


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
def control_plane(folder: Path) -> Iterator[None]:
    """Runs etcd, the API server and the controller of StatefulSets. Points kubectl and helm to them."""
    folder.mkdir()
    token, key, config = secrets.token_hex(), folder / "accounts.key", folder / "kubeconfig"
    (folder / "tokens.csv").write_text(f"{token},test,test,system:masters\n")
    run("openssl", "genrsa", "-out", key, "2048")
    config.touch(0o600)
    config.write_text(json.dumps({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "test", "cluster": {"server": "https://127.0.0.1:6443", "certificate-authority": str(folder / "apiserver.crt")}}],
        "users": [{"name": "test", "user": {"token": token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "current-context": "test",
    }))
    os.environ.update(KUBECONFIG=str(config), KUBECACHEDIR=str(folder / "cache"))
    with ExitStack() as stack:
        stack.enter_context(server(folder / "etcd.log", "etcd", f"--data-dir={folder}/etcd", f"--listen-client-urls={ETCD}", f"--advertise-client-urls={ETCD}"))
        stack.enter_context(server(
            folder / "apiserver.log", "kube-apiserver", f"--etcd-servers={ETCD}", f"--cert-dir={folder}", f"--token-auth-file={folder}/tokens.csv",
            "--bind-address=127.0.0.1", "--advertise-address=192.0.2.1", "--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.96.0.0/24",
            "--service-account-issuer=test", f"--service-account-key-file={key}", f"--service-account-signing-key-file={key}",
        ))
        eventually(lambda: run("kubectl", "get", "--raw=/readyz"))
        stack.enter_context(server(
            folder / "controllers.log", "kube-controller-manager", f"--kubeconfig={config}", "--controllers=statefulset", "--leader-elect=false", "--secure-port=0",
        ))
        yield
