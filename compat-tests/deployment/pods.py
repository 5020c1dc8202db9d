"""Turns the containers of a pod into arguments of podman."""

import base64
import json
import os
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from commands import check, run
from control_plane import HOST, PORT, Object, api

NETWORK = "pods"


@contextmanager
def podman(folder: Path, image: Path, tools: Path, driver: str = "vfs") -> Iterator[None]:
    """Gives podman its own storage with the image, and a network for pods. Removes all containers at the end."""
    folder.mkdir()
    # Podman limits itself to 32,768 processes, and some machines do not let it raise the limit for a container.
    (folder / "containers.conf").write_text(f"""
        [containers]
        default_ulimits = ["nofile=4096:4096", "nproc=4096:4096"]
        log_driver = "k8s-file"
        [engine]
        cgroup_manager = "cgroupfs"
        runtime = "runc"
        events_logger = "file"
        helper_binaries_dir = ["{tools}/lib/podman", "{tools}/bin"]
        [network]
        network_backend = "netavark"
        network_config_dir = "{folder}/networks"
    """)
    (folder / "storage.conf").write_text(f'[storage]\ndriver = "{driver}"\ngraphroot = "{folder}/root"\nrunroot = "{folder}/run"\n')
    os.environ.update(
        CONTAINERS_CONF=str(folder / "containers.conf"), CONTAINERS_STORAGE_CONF=str(folder / "storage.conf"),
        NETAVARK_FW="nftables", PODMAN_IGNORE_CGROUPSV1_WARNING="1",
    )
    run("podman", "load", "--input", image)
    run("podman", "network", "create", "--disable-dns", "--subnet=10.200.0.0/24", NETWORK)
    try:
        yield
    except Exception:
        for name in run("podman", "ps", "--all", "--format={{.Names}}").split():
            print(f"--- the log of {name}\n" + run("sh", "-c", 'podman logs --tail=30 "$0" 2>&1', name))
        raise
    finally:
        run("podman", "rm", "--all", "--force", "--time=0", "--volumes")


def secret(namespace: str, name: str) -> dict[str, str]:
    """Returns the content of a Secret."""
    return {key: base64.b64decode(value).decode() for key, value in api("GET", f"namespaces/{namespace}/secrets/{name}")["data"].items()}


def expand(text: str, variables: dict[str, str]) -> str:
    """Replaces $(NAME) as Kubernetes does."""
    return re.sub(r"\$\((\w+)\)", lambda match: variables.get(match[1], match[0]), text)


def options(folder: Path, pod: Object, container: Object) -> list[str]:
    """Returns the arguments of `podman run` for a container. The folder has the hosts file and the volumes."""
    spec, name = pod["spec"], pod["metadata"]["name"]
    security = spec["securityContext"] | container["securityContext"]
    variables = environment(pod, container)
    result = [
        f"--name={name}", f"--hostname={name}", f"--network={NETWORK}", "--pull=never", "--no-healthcheck", "--image-volume=ignore",
        "--no-hosts", f"--volume={folder}/hosts:/etc/hosts:ro", "--dns=127.0.0.1", "--http-proxy=false",
        f"--user={security['runAsUser']}:{security['runAsGroup']}", f"--group-add={security['fsGroup']}",
        f"--read-only={security['readOnlyRootFilesystem']}", "--read-only-tmpfs=false",
        *(f"--cap-drop={capability}" for capability in security["capabilities"]["drop"]),
        *([] if security["allowPrivilegeEscalation"] else ["--security-opt=no-new-privileges"]),
        *(f"--env={name}={value}" for name, value in variables.items()),
    ]
    volumes = {volume["name"]: volume for volume in spec.get("volumes", [])}
    for mount in container.get("volumeMounts", []):
        result.append(f"--volume={prepare_volume(folder, pod, volumes[mount['name']])}:{mount['mountPath']}:{'ro' if mount.get('readOnly') else 'rw'}")
    if "command" in container:
        result.append(f"--entrypoint={json.dumps([expand(word, variables) for word in container['command']])}")
    return [*result, container["image"], *(expand(argument, variables) for argument in container.get("args", []))]


def field(pod: Object, source: Object) -> str:
    """Returns the field of a pod that a `fieldRef` names."""
    part, name = source["fieldRef"]["fieldPath"].split(".", 1)
    return pod[part]["labels"][name.split("'")[1]] if name.startswith("labels[") else pod[part][name]


def environment(pod: Object, container: Object) -> dict[str, str]:
    """Returns the variables of a container, with the values of fields and Secrets."""
    variables = {"KUBERNETES_SERVICE_HOST": HOST, "KUBERNETES_SERVICE_PORT": str(PORT)}
    for variable in container["env"]:
        source = variable.get("valueFrom")
        if source is None:
            variables[variable["name"]] = expand(variable["value"], variables)
        elif "fieldRef" in source:
            variables[variable["name"]] = field(pod, source)
        else:
            reference = source["secretKeyRef"]
            content = secret(pod["metadata"]["namespace"], reference["name"])
            if reference["key"] in content or not reference.get("optional"):
                variables[variable["name"]] = content[reference["key"]]
    return variables


def projected_files(pod: Object, source: Object) -> dict[str, str]:
    """Returns the files of one source of a projected volume."""
    namespace = pod["metadata"]["namespace"]
    [(kind, spec)] = source.items()
    if kind == "serviceAccountToken":
        return {spec["path"]: api("POST", f"namespaces/{namespace}/serviceaccounts/{pod['spec']['serviceAccountName']}/token", {"spec": {}})["status"]["token"]}
    if kind == "downwardAPI":
        return {item["path"]: field(pod, item) for item in spec["items"]}
    content = secret(namespace, spec["name"]) if kind == "secret" else api("GET", f"namespaces/{namespace}/configmaps/{spec['name']}")["data"]
    return {item["path"]: content[item["key"]] for item in spec["items"]} if "items" in spec else content


def prepare_volume(parent: Path, pod: Object, volume: Object) -> Path:
    """Returns the folder of a volume. As in Kubernetes, it belongs to root and to the pod's `fsGroup`, and a new claim is empty."""
    group = pod["spec"]["securityContext"]["fsGroup"]
    if "persistentVolumeClaim" in volume:
        claim = api("GET", f"namespaces/{pod['metadata']['namespace']}/persistentvolumeclaims/{volume['persistentVolumeClaim']['claimName']}")["metadata"]
        check("deletionTimestamp" not in claim, f"{claim['name']} is being deleted")
        folder = parent / claim["uid"]
        (folder / "lost+found").mkdir(0o700, parents=True, exist_ok=True)
    else:
        folder = parent / f"{pod['metadata']['uid']}-{volume['name']}"
        folder.mkdir(exist_ok=True)
        for source in [] if "emptyDir" in volume else volume["projected"]["sources"]:
            for key, value in projected_files(pod, source).items():
                (folder / key).write_text(value)
                (folder / key).chmod(volume["projected"]["defaultMode"])
                os.chown(folder / key, 0, group)
    os.chown(folder, 0, group)
    folder.chmod(0o2775)
    return folder
