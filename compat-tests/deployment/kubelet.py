"""Runs the pods of the API server with podman, in place of a scheduler and a kubelet. A hosts file takes the place of the cluster's DNS."""

import itertools
import ssl
import time
import traceback
from collections.abc import Callable
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path
from threading import Event, Thread

from commands import Failure, check, eventually, run
from control_plane import Object, api
from pods import options

ADDRESSES = itertools.cycle([f"10.200.0.{number}" for number in range(10, 250)])
POLL_S = 0.5
RESTART_S = 10


def logs(container: str) -> str:
    return run("sh", "-c", 'podman logs "$0" 2>&1', container)


class Kubelet:
    """Runs the pods of one namespace until its block ends. Each container has the name of its pod, and each pod gets a new address."""

    def __init__(self, folder: Path, namespace: str) -> None:
        self.folder = folder
        self.path = f"namespaces/{namespace}"
        # Pods with these names get no machine.
        self.unschedulable: set[str] = set()
        # The names of the pods that were deleted after they got a machine, in that order.
        self.deleted: list[str] = []
        self.workers: dict[str, PodWorker] = {}
        self.errors: list[str] = []
        self.ended = Event()
        self.threads: list[Thread] = []

    def __enter__(self) -> Kubelet:
        (self.folder / "hosts").touch()
        (self.folder / "hosts").chmod(0o644)
        self.spawn(self.follow)
        return self

    def __exit__(self, error: object, *_: object) -> None:
        self.ended.set()
        for thread in self.threads:
            thread.join()
        check(not self.errors, "\n".join(self.errors))
        # After an error, the containers stay for their logs.
        if error is None:
            run("podman", "rm", "--all", "--force", "--time=0")

    def spawn(self, work: Callable[[], None]) -> None:
        """Starts a thread whose error fails the test."""

        def guarded() -> None:
            try:
                work()
            except Exception:
                self.errors.append(traceback.format_exc())
                raise

        self.threads.append(Thread(target=guarded))
        self.threads[-1].start()

    def pods(self) -> dict[str, Object]:
        return {pod["metadata"]["name"]: pod for pod in api("GET", f"{self.path}/pods")["items"]}

    def follow(self) -> None:
        """Gives each new pod a machine and a worker, and notifies the workers of deleted pods."""
        while not self.ended.wait(POLL_S):
            for name, pod in self.pods().items():
                metadata = pod["metadata"]
                if "nodeName" not in pod["spec"]:
                    self.schedule(pod)
                elif name not in self.workers or self.workers[name].uid != metadata["uid"]:
                    self.workers[name] = PodWorker(self, pod)
                    self.spawn(self.workers[name].run)
                elif "deletionTimestamp" in metadata and not self.workers[name].stopping.is_set():
                    self.deleted.append(name)
                    self.workers[name].stopping.set()
            self.publish_names()

    def schedule(self, pod: Object) -> None:
        """Binds a pod to a machine, if the pod and its claims still exist."""
        name, index = pod["metadata"]["name"], int(pod["metadata"]["labels"].get("apps.kubernetes.io/pod-index", 0))
        claims = {claim["metadata"]["name"] for claim in api("GET", f"{self.path}/persistentvolumeclaims")["items"] if "deletionTimestamp" not in claim["metadata"]}
        needed = {volume["persistentVolumeClaim"]["claimName"] for volume in pod["spec"].get("volumes", []) if "persistentVolumeClaim" in volume}
        if name not in self.unschedulable and needed <= claims:
            with suppress(Failure):
                api("POST", f"{self.path}/pods/{name}/binding", {"metadata": {"name": name}, "target": {"name": f"machine-{index % 3}"}})

    def endpoints(self, service: Object) -> list[PodWorker]:
        """Returns the pods behind a service that publishes pods that are not ready."""
        spec = service["spec"]
        started = [worker for worker in list(self.workers.values()) if worker.has_started and spec.get("publishNotReadyAddresses")]
        return [worker for worker in started if spec["selector"].items() <= worker.pod["metadata"]["labels"].items()]

    def publish_names(self) -> None:
        """Writes the names that the headless services give to pods. A name resolves only after the start, as in Kubernetes."""
        lines = ["127.0.0.1 localhost"]
        for service in api("GET", f"{self.path}/services")["items"]:
            name, namespace = service["metadata"]["name"], service["metadata"]["namespace"]
            for worker in self.endpoints(service):
                if service["spec"]["clusterIP"] == "None" and worker.pod["spec"]["subdomain"] == name:
                    lines.append(f"{worker.address} {worker.name}.{name}.{namespace}.svc.cluster.local")
        # The containers have mounted this file, so it must be neither replaced nor empty for a moment.
        with (self.folder / "hosts").open("r+") as hosts:
            hosts.write("\n".join(lines).ljust(1024, "\n"))


class PodWorker:
    """Runs the containers of one pod, and reports its status."""

    def __init__(self, kubelet: Kubelet, pod: Object) -> None:
        self.kubelet, self.pod = kubelet, pod
        self.name, self.uid = pod["metadata"]["name"], pod["metadata"]["uid"]
        [self.container] = pod["spec"]["containers"]
        self.path = f"{kubelet.path}/pods/{self.name}"
        self.address = next(ADDRESSES)
        self.has_started = False
        self.stopping = Event()

    def wait(self, seconds: float) -> bool:
        """Waits, and returns whether the pod is to keep running."""
        return not (self.kubelet.ended.is_set() or self.stopping.wait(seconds))

    def start(self, container: Object, *flags: str) -> None:
        run("podman", "run", *flags, f"--ip={self.address}", *eventually(lambda: options(self.kubelet.folder, self.pod, container)))

    def run(self) -> None:
        """Runs the pod until it is deleted. A container that ends is started again."""
        if self.pod["spec"]["restartPolicy"] == "Never":
            self.run_once()
            return
        for container in self.pod["spec"].get("initContainers", []):
            self.start(container, "--rm")
        pid_file = self.kubelet.folder / f"{self.uid}.pid"
        while self.wait(RESTART_S if self.has_started else 0):
            self.start(self.container, "--detach", "--replace", f"--pidfile={pid_file}")
            self.has_started = True
            self.supervise(Path("/proc", pid_file.read_text().strip()))
        if self.stopping.is_set():
            run("podman", "rm", "--force", "--ignore", self.name)
            self.has_started = False
            api("DELETE", self.path, {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}})

    def run_once(self) -> None:
        """Runs the pod of a hook to its end. Its log stays until the pod is deleted."""
        self.start(self.container, "--detach", "--replace")
        phase = "Succeeded" if run("podman", "wait", self.name).strip() == "0" else "Failed"
        api("PATCH", f"{self.path}/status", {"status": {"phase": phase}})

    def supervise(self, process: Path) -> None:
        """Probes the container until it ends. Stops it if the pod is deleted; it must end cleanly then."""
        probe = self.container["readinessProbe"]
        probes = [self.container[name] for name in ("startupProbe", "livenessProbe", "readinessProbe") if name in self.container]
        due, failures, is_ready = time.monotonic() + probe.get("initialDelaySeconds", 0), probe["failureThreshold"], False
        self.report("running", is_ready)
        while self.wait(POLL_S) and process.exists():
            if time.monotonic() >= due:
                failures = 0 if all(map(self.passes, probes)) else failures + 1
                if is_ready != (failures < probe["failureThreshold"]):
                    is_ready = not is_ready
                    self.report("running", is_ready)
                # A node is seen as ready at the earliest moment, which is the worst case for an upgrade.
                due = time.monotonic() + (probe["periodSeconds"] if is_ready or "exec" in probe else 0)
        if self.stopping.is_set() and process.exists():
            run("podman", "stop", f"--time={self.pod['spec']['terminationGracePeriodSeconds']}", self.name)
            if (code := run("podman", "inspect", "--format={{.State.ExitCode}}", self.name).strip()) != "0":
                self.kubelet.errors.append(f"{self.name} has stopped with exit code {code}:\n{logs(self.name)[-2000:]}")
        self.report("waiting", False)

    def report(self, state: str, is_ready: bool) -> None:
        container = {"name": self.container["name"], "ready": is_ready, "state": {state: {}}}
        api("PATCH", f"{self.path}/status", {"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": str(is_ready)}], "containerStatuses": [container]}})

    def passes(self, probe: Object) -> bool:
        """Runs a probe. Like a kubelet, it does not check the certificate."""
        with suppress(Failure, OSError, HTTPException):
            if "exec" in probe:
                run("podman", "exec", self.name, *probe["exec"]["command"])
                return True
            request, timeout = probe["httpGet"], probe["timeoutSeconds"]
            [address] = [f"{self.address}:{port['containerPort']}" for port in self.container["ports"] if port["name"] == request["port"]]
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            connection = HTTPSConnection(address, timeout=timeout, context=context) if request["scheme"] == "HTTPS" else HTTPConnection(address, timeout=timeout)
            with closing(connection):
                connection.request("GET", request["path"])
                return connection.getresponse().status == 200
        return False
