"""Stands in for the kubelets of all machines: it runs a real node for each pod, asks its probes, and stops it."""

import signal
import subprocess
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import httpx

from tests.integration.kubernetes.control_plane import CORE, NAMESPACE, KubernetesApi
from tests.integration.kubernetes.pod_spec import (
    Resource,
    allowed_ports,
    arguments_of,
    container_of,
    environment_of,
    ports_of,
)
from tests.integration.kubernetes.sandbox import PodSandbox
from tests.integration.kubernetes.volumes import Volumes

MACHINES = [f"machine-{number}" for number in range(1, 6)]
BROKEN_TAG = "broken"
"""The container of an image with this tag exits at once. Every other image runs the checkout."""
RESTART_PAUSE_S = 2
UPDATE_S = 5
"""How often a pod gets the current Secrets and NetworkPolicies."""
POLICIES = f"/apis/networking.k8s.io/v1/namespaces/{NAMESPACE}/networkpolicies"


class Probe:
    """An HTTP probe of one container. has_passed: its verdict, which changes as its thresholds say."""

    def __init__(self, pod: Resource, kind: str, address: str) -> None:
        self._spec = container_of(pod)[kind]
        request = self._spec["httpGet"]
        self._url = f"{request['scheme'].lower()}://{address}:{ports_of(pod)[request['port']]}{request['path']}"
        self._due_s = 0.0
        self._failures = 0
        self.has_passed = False

    @property
    def has_failed(self) -> bool:
        """Whether the failures in a row have reached the threshold."""
        return bool(self._failures >= self._spec["failureThreshold"])

    def ask_if_due(self) -> None:
        """Send the request once in each period. Like the kubelet, it checks no certificate."""
        if time.monotonic() < self._due_s:
            return
        self._due_s = time.monotonic() + self._spec["periodSeconds"]
        self._failures += 1
        with suppress(httpx.TransportError):
            if httpx.get(self._url, verify=False, timeout=self._spec["timeoutSeconds"]).is_success:
                self._failures = 0
        self.has_passed = not self._failures or (self.has_passed and not self.has_failed)


class PodWorker:
    """Runs one pod from its scheduling to its deletion."""

    def __init__(self, api: KubernetesApi, volumes: Volumes, pod: Resource, folder: Path, number: int) -> None:
        self.pod = pod
        """The latest version of the pod."""
        self.name: str = pod["metadata"]["name"]
        self.machine: str = pod["spec"]["nodeName"]
        self.log = folder / f"{number}-{self.name}.log"
        self.sandbox = PodSandbox(folder / pod["metadata"]["uid"], number)
        self.restarts = 0
        self.is_ready = False
        self.exit_code: int | None = None
        """Set when the pod has ended after its deletion; negative for a signal."""
        self.power_off = threading.Event()
        """Ends the pod as the loss of its machine would: neither its peers nor the API server are told."""
        self._api = api
        self._volumes = volumes
        self._status: Resource = {}

    @property
    def is_terminating(self) -> bool:
        """Whether the pod's deletion was requested."""
        return "deletionTimestamp" in self.pod["metadata"]

    def run_pod(self) -> None:
        """Start the container, again whenever it exits, until the pod is deleted."""
        secrets = self._api.items(f"{CORE}/secrets")
        environment = environment_of(self.pod, lambda name: self._api.get(f"{CORE}/configmaps/{name}"), secrets)
        self.sandbox.write_launcher(self.pod, environment, self._volumes.prepare_mounts(self.pod))
        self.sandbox.connect()
        self._report(is_started=False, is_ready=False)
        program = "false" if container_of(self.pod)["image"].endswith(f":{BROKEN_TAG}") else "ottla"
        command = ["sh", str(self.sandbox.launcher), program, *arguments_of(self.pod, environment)]
        while True:
            with self.log.open("ab") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
                try:
                    self._supervise(process)
                    if self.power_off.is_set():
                        self.sandbox.disconnect()
                        return
                finally:
                    process.kill()
            if self.is_terminating:
                break
            self.restarts += 1
            self._report(is_started=False, is_ready=False)
            self.power_off.wait(RESTART_PAUSE_S)
        self.sandbox.disconnect()
        self.is_ready, self.exit_code = False, process.returncode
        self._api.remove_pod(self.name, self.pod["metadata"]["uid"])

    def _supervise(self, process: subprocess.Popen[bytes]) -> None:
        """Return when the container has exited or must be killed."""
        startup, readiness, liveness = (
            Probe(self.pod, kind, self.sandbox.address) for kind in ("startupProbe", "readinessProbe", "livenessProbe")
        )
        terminated_s, update_due_s = None, 0.0
        while process.poll() is None and not self.power_off.wait(0.05):
            now_s = time.monotonic()
            if self.is_terminating:
                if terminated_s is None:
                    terminated_s = now_s
                    process.send_signal(signal.SIGTERM)
                if now_s - terminated_s >= self.pod["metadata"]["deletionGracePeriodSeconds"]:
                    return
            else:
                (liveness if startup.has_passed else startup).ask_if_due()
                assert not startup.has_failed, f"the startup probe of {self.name} has failed"
                assert not liveness.has_failed, f"the liveness probe of {self.name} has failed"
                if now_s >= update_due_s:
                    update_due_s = now_s + UPDATE_S
                    self._volumes.prepare_mounts(self.pod)
                    self.sandbox.allow_only(allowed_ports(self._api.items(POLICIES)))
            if startup.has_passed:
                readiness.ask_if_due()
            self._report(is_started=startup.has_passed, is_ready=readiness.has_passed)

    def _report(self, *, is_started: bool, is_ready: bool) -> None:
        container = {key: container_of(self.pod)[key] for key in ("name", "image")}
        container |= {"started": is_started, "ready": is_ready, "restartCount": self.restarts}
        status = {
            "phase": "Running",
            "podIP": self.sandbox.address,
            "conditions": [{"type": "Ready", "status": str(is_ready)}],
            "containerStatuses": [container],
        }
        if status != self._status:
            self._status, self.is_ready = status, is_ready
            self._api.set_status(f"{CORE}/pods/{self.name}", self.pod["metadata"]["uid"], status)


class Kubelet:
    """Registers the machines, and gives each scheduled pod a worker. workers: by uid, the oldest first."""

    def __init__(
        self, api: KubernetesApi, volumes: Volumes, folder: Path, in_thread: Callable[[Callable[[], None]], None]
    ) -> None:
        self.workers: dict[str, PodWorker] = {}
        self._api = api
        self._volumes = volumes
        self._folder = folder
        self._in_thread = in_thread
        capacity = {"cpu": "4", "memory": "16Gi", "pods": "10"}
        status = {"capacity": capacity, "conditions": [{"type": "Ready", "status": "True"}]}
        for name in MACHINES:
            metadata = {"name": name, "labels": {"kubernetes.io/hostname": name}}
            api.create("/api/v1/nodes", {"metadata": metadata, "status": status})

    def sync_pods(self) -> None:
        """Start new pods, and tell the workers about changes."""
        for pod in self._api.items(f"{CORE}/pods"):
            uid = pod["metadata"]["uid"]
            if uid in self.workers:
                self.workers[uid].pod = pod
            elif "nodeName" in pod["spec"]:
                worker = PodWorker(self._api, self._volumes, pod, self._folder, len(self.workers) + 1)
                self.workers = {**self.workers, uid: worker}
                self._in_thread(worker.run_pod)

    def latest_worker(self, name: str) -> PodWorker:
        """Return the worker of the newest scheduled pod with this name."""
        return [worker for worker in self.workers.values() if worker.name == name][-1]
