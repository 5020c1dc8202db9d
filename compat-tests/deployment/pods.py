"""Runs the pods of the API server with podman, in place of a kubelet. A hosts file takes the place of the cluster's DNS."""

import base64
import itertools
import os
import re
import shutil
import ssl
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from commands import check, eventually, run
from control_plane import Object, get

NETWORK = "pods"
ADDRESSES = (f"10.200.0.{number}" for number in itertools.count(10))


@contextmanager
def podman(folder: Path, image: Path, tools: Path) -> Iterator[None]:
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
    (folder / "storage.conf").write_text(f'[storage]\ndriver = "vfs"\ngraphroot = "{folder}/root"\nrunroot = "{folder}/run"\n')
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
    return {key: base64.b64decode(value).decode() for key, value in get(namespace, "secret", name)["data"].items()}


def expand(text: str, variables: dict[str, str]) -> str:
    """Replaces $(NAME) as Kubernetes does."""
    return re.sub(r"\$\((\w+)\)", lambda match: variables.get(match[1], match[0]), text)


class Kubelet:
    """Runs the pods of one namespace. Each start gives a pod a new address."""

    def __init__(self, folder: Path, namespace: str) -> None:
        self.folder = folder / namespace
        self.folder.mkdir()
        self.namespace = namespace
        self.pods: dict[str, Object] = {}
        self.addresses: dict[str, str] = {}

    def start(self, *names: str) -> None:
        """Starts the pods and waits until they are ready. Their names resolve only after the start, as in Kubernetes."""
        for name in names:
            self.pods[name] = eventually(lambda: get(self.namespace, "pod", name))
        self.publish_names()
        addresses = {name: next(ADDRESSES) for name in names}
        for name, address in addresses.items():
            run("podman", "run", "--detach", f"--ip={address}", *self.options(self.pods[name]))
        self.addresses |= addresses
        self.publish_names()
        for name in names:
            for probe in ("startupProbe", "livenessProbe", "readinessProbe"):
                eventually(lambda: self.probe(name, probe))

    def delete(self, *names: str) -> None:
        """Stops the pods, which must end cleanly, and deletes them. The StatefulSet creates them again."""
        grace_s = self.pods[names[0]]["spec"]["terminationGracePeriodSeconds"]
        run("podman", "stop", f"--time={grace_s}", *names)
        codes = run("podman", "inspect", "--format={{.State.ExitCode}}", *names).split()
        check(set(codes) == {"0"}, f"the exit codes of {names} are {codes}")
        run("podman", "rm", *names)
        run("kubectl", "-n", self.namespace, "delete", "pod", *names)
        for name in names:
            del self.addresses[name]

    def publish_names(self) -> None:
        """Writes the names that the headless services give to pods that are not ready."""
        lines = ["127.0.0.1 localhost"]
        for service in get(self.namespace, "services")["items"]:
            name, spec = service["metadata"]["name"], service["spec"]
            if spec["clusterIP"] != "None" or not spec.get("publishNotReadyAddresses"):
                continue
            for pod_name, address in self.addresses.items():
                pod = self.pods[pod_name]
                if pod["spec"]["subdomain"] == name and spec["selector"].items() <= pod["metadata"]["labels"].items():
                    lines.append(f"{address} {pod['spec']['hostname']}.{name}.{self.namespace}.svc.cluster.local")
        # The containers have mounted this file, so it must not be replaced.
        (self.folder / "hosts").write_text("\n".join(lines) + "\n")
        (self.folder / "hosts").chmod(0o644)

    def probe(self, name: str, probe: str) -> None:
        """Sends the request of a probe. Like a kubelet, it does not check the certificate."""
        [container] = self.pods[name]["spec"]["containers"]
        request = container[probe]["httpGet"]
        [port] = [port["containerPort"] for port in container["ports"] if port["name"] == request["port"]]
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))
        opener.open(f"{request['scheme'].lower()}://{self.addresses[name]}:{port}{request['path']}", timeout=container[probe]["timeoutSeconds"]).close()

    def options(self, pod: Object) -> list[str]:
        """Returns the arguments of `podman run` for a pod."""
        spec = pod["spec"]
        [container] = spec["containers"]
        security = spec["securityContext"] | container["securityContext"]
        variables = self.environment(pod, container)
        options = [
            f"--name={pod['metadata']['name']}", f"--hostname={spec['hostname']}", f"--network={NETWORK}", "--pull=never", "--no-healthcheck",
            "--no-hosts", f"--volume={self.folder}/hosts:/etc/hosts:ro", "--dns=127.0.0.1",
            f"--user={security['runAsUser']}:{security['runAsGroup']}", f"--group-add={security['fsGroup']}",
            f"--read-only={security['readOnlyRootFilesystem']}", "--read-only-tmpfs=false",
            *(f"--cap-drop={capability}" for capability in security["capabilities"]["drop"]),
            *([] if security["allowPrivilegeEscalation"] else ["--security-opt=no-new-privileges"]),
            *(f"--env={name}={value}" for name, value in variables.items()),
        ]
        volumes = {volume["name"]: volume for volume in spec["volumes"]}
        for mount in container["volumeMounts"]:
            folder = self.volume(pod, volumes[mount["name"]], security["fsGroup"])
            options.append(f"--volume={folder}:{mount['mountPath']}:{'ro' if mount.get('readOnly') else 'rw'}")
        check("command" not in container, "the test supports only the entry point of the image")
        return [*options, container["image"], *(expand(argument, variables) for argument in container.get("args", []))]

    def environment(self, pod: Object, container: Object) -> dict[str, str]:
        """Returns the variables of a container, with the values of fields and Secrets."""
        fields = {f"metadata.labels['{key}']": value for key, value in pod["metadata"]["labels"].items()} | {"metadata.name": pod["metadata"]["name"]}
        variables: dict[str, str] = {}
        for variable in container["env"]:
            source = variable.get("valueFrom")
            if source is None:
                variables[variable["name"]] = expand(variable["value"], variables)
            elif "fieldRef" in source:
                variables[variable["name"]] = fields[source["fieldRef"]["fieldPath"]]
            else:
                reference = source["secretKeyRef"]
                content = secret(self.namespace, reference["name"])
                if reference["key"] in content or not reference.get("optional"):
                    variables[variable["name"]] = content[reference["key"]]
        return variables

    def volume(self, pod: Object, volume: Object, group: int) -> Path:
        """Returns the folder of a volume. As in Kubernetes, it belongs to root and to the pod's `fsGroup`."""
        if "persistentVolumeClaim" in volume:
            folder = self.folder / volume["persistentVolumeClaim"]["claimName"]
            (folder / "lost+found").mkdir(0o700, parents=True, exist_ok=True)
        else:
            folder = self.folder / f"{pod['metadata']['name']}-{volume['name']}"
            shutil.rmtree(folder, ignore_errors=True)
            folder.mkdir()
            for source in volume["projected"]["sources"]:
                for key, value in secret(self.namespace, source["secret"]["name"]).items():
                    (folder / key).write_text(value)
                    (folder / key).chmod(volume["projected"]["defaultMode"])
                    os.chown(folder / key, 0, group)
        os.chown(folder, 0, group)
        folder.chmod(0o2775)
        return folder
