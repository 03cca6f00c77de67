"""Runs the real etcd, API server, controller manager and scheduler. They need a network namespace of their own."""

import json
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

import httpx
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from tests.integration.kubernetes.pod_spec import Resource
from tests.needs import find_program
from tests.support.timeouts import LIMIT_S

SERVER = "https://127.0.0.1:6443"
TOKEN = "test"
NAMESPACE = "ottla"
CORE = f"/api/v1/namespaces/{NAMESPACE}"
# The node lifecycle controller is missing, because the machines send no heartbeats.
CONTROLLERS = (
    "statefulset,disruption,endpointslice,garbagecollector,podgc,serviceaccount,persistentvolume-binder,pvc-protection"
)


class KubernetesApi:
    """Calls the API server as an administrator. All methods raise httpx.HTTPError."""

    def __init__(self, client: httpx.Client) -> None:
        self._client = client
        self._lock = threading.Lock()

    def _request(self, method: str, path: str, **options: Any) -> httpx.Response:
        # The client's pool may close a connection as idle while another thread begins to use it.
        with self._lock:
            return self._client.request(method, path, **options)

    def get(self, path: str) -> Resource:
        """Return one object."""
        resource: Resource = self._request("GET", path).raise_for_status().json()
        return resource

    def items(self, path: str) -> list[Resource]:
        """Return the objects of a collection."""
        return list(self.get(path)["items"])

    def create(self, path: str, resource: Resource) -> None:
        """Add an object to a collection."""
        self._request("POST", path, json=resource).raise_for_status()

    def set_status(self, path: str, uid: str, status: Resource) -> None:
        """Change fields of an object's status, unless the object was deleted or replaced."""
        patch = {"metadata": {"uid": uid}, "status": status}
        headers = {"Content-Type": "application/strategic-merge-patch+json"}
        response = self._request("PATCH", f"{path}/status", json=patch, headers=headers)
        if response.status_code != httpx.codes.NOT_FOUND and "metadata.uid" not in response.text:
            response.raise_for_status()

    def remove_pod(self, name: str, uid: str) -> None:
        """Complete the deletion of a pod, unless it is gone or was replaced."""
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}}
        response = self._request("DELETE", f"{CORE}/pods/{name}", json=options)
        if response.status_code not in (httpx.codes.NOT_FOUND, httpx.codes.CONFLICT):
            response.raise_for_status()


def wait_until(condition: Callable[[], object], what: str) -> None:
    """Poll until the condition is true. what: names it in the failure."""
    deadline_s = time.monotonic() + LIMIT_S
    while not condition():
        assert time.monotonic() < deadline_s, f"waited in vain until {what}"
        time.sleep(0.2)


@contextmanager
def control_plane(folder: Path, address: str) -> Iterator[KubernetesApi]:
    """Run the programs, with their logs and the file `kubeconfig` in the folder. address: one of this machine."""
    key, tokens, kubeconfig = folder / "service-accounts.key", folder / "tokens.csv", folder / "kubeconfig"
    key.write_bytes(
        rsa.generate_private_key(65537, 2048).private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    )
    tokens.write_text(f"{TOKEN},admin,admin,system:masters\n")
    kubeconfig.write_text(json.dumps(_kubeconfig()))
    with ExitStack() as stack:

        def start(program: str, *options: str) -> None:
            log = stack.enter_context((folder / f"{program}.log").open("wb"))
            command = [find_program(program) or program, *options]
            stack.callback(stack.enter_context(subprocess.Popen(command, stdout=log, stderr=log)).kill)

        start("etcd", f"--data-dir={folder / 'etcd'}", "--unsafe-no-fsync", "--listen-client-urls=http://127.0.0.1:2379",
              "--advertise-client-urls=http://127.0.0.1:2379")  # fmt: skip
        start(
            "kube-apiserver",
            *("--etcd-servers=http://127.0.0.1:2379", f"--advertise-address={address}", f"--cert-dir={folder}"),
            *(f"--token-auth-file={tokens}", f"--service-account-issuer={SERVER}"),
            *(f"--service-account-key-file={key}", f"--service-account-signing-key-file={key}"),
            *("--service-cluster-ip-range=10.96.0.0/24", "--disable-admission-plugins=TaintNodesByCondition"),
        )
        headers = {"Authorization": f"Bearer {TOKEN}"}
        client = stack.enter_context(httpx.Client(base_url=SERVER, headers=headers, verify=False, timeout=LIMIT_S))
        wait_until(lambda: _is_ready(client), f"the API server is ready; its log is in {folder}")
        shared = (f"--kubeconfig={kubeconfig}", "--leader-elect=false", "--secure-port=0")
        start("kube-controller-manager", *shared, f"--controllers={CONTROLLERS}")
        start("kube-scheduler", *shared)
        yield KubernetesApi(client)


def _is_ready(client: httpx.Client) -> bool:
    with suppress(httpx.TransportError):
        return client.get("/readyz").is_success
    return False


def _kubeconfig() -> Resource:
    return {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "test", "cluster": {"server": SERVER, "insecure-skip-tls-verify": True}}],
        "users": [{"name": "admin", "user": {"token": TOKEN}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
        "current-context": "test",
    }
