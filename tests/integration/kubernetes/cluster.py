"""A Kubernetes cluster of the real control plane and the stand-ins, in which tests follow the page on Kubernetes."""

import os
import re
import shutil
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import yaml

from ottla.cluster.settings.sources import environment_name
from tests.integration.kubernetes.cluster_dns import ClusterDns
from tests.integration.kubernetes.control_plane import KubernetesApi, control_plane
from tests.integration.kubernetes.kubelet import Kubelet
from tests.integration.kubernetes.sandbox import GATEWAY, set_up_pod_network
from tests.integration.kubernetes.volumes import Volumes
from tests.integration.node_logs import assert_quiet
from tests.integration.own_network import in_own_network
from tests.needs import find_program
from tests.support.examples import examples
from tests.support.timeouts import LIMIT_S, LONG_LEASE
from tests.support.tracked import ROOT

MANIFESTS = "deploy/kubernetes"
YAML_KEY = re.compile(r"\w+:\s")
SYNC_PAUSE_S = 0.25
# The stand-in has no streaming server, so `kubectl exec POD -- COMMAND` uses the pod's launcher.
SHELL_PRELUDE = """
kubectl() {
  if test "$1" != exec; then "$KUBECTL" "$@"; return; fi
  if test "$2" = -i; then shift; fi
  sh "$PODS/$("$KUBECTL" get pod "$2" --output 'jsonpath={.metadata.uid}')/launch" "${@:4}"
}
"""

in_own_namespaces = partial(in_own_network, namespaces=("--pid", "--kill-child", "--mount-proc"), limit_s=850)
"""Runs a test with its own network, mounts and process ids, so that nothing outlives it."""


class KubernetesCluster:
    """Runs an operator's commands in a folder that has a copy of the manifests."""

    def __init__(self, folder: Path, api: KubernetesApi, kubelet: Kubelet, dns: ClusterDns) -> None:
        self.folder = folder
        self.api = api
        self.kubelet = kubelet
        self.dns = dns
        shutil.copytree(ROOT / MANIFESTS, folder / MANIFESTS)
        # All machines share this host. Its stalls would fence a second node while one is stopped.
        base = folder / MANIFESTS / "base/kustomization.yaml"
        kustomization = yaml.safe_load(base.read_text())
        settings = [f"{environment_name(key)}={value}" for key, value in LONG_LEASE.items()]
        kustomization["configMapGenerator"][0]["literals"] += settings
        base.write_text(yaml.safe_dump(kustomization))

    def follow(self, procedure: str, replacements: Mapping[str, str] | None = None) -> str:
        """Run a procedure's commands, and put its YAML blocks into kustomization.yaml. Returns the output."""
        output = ""
        for text in examples(f"kubernetes/{procedure}/"):
            for old, new in (replacements or {}).items():
                text = text.replace(old, new)
            if not YAML_KEY.match(text):
                output += self.run(text)
            else:
                path = self.folder / MANIFESTS / "kustomization.yaml"
                path.write_text(yaml.safe_dump(yaml.safe_load(path.read_text()) | yaml.safe_load(text)))
        return output

    def run(self, script: str) -> str:
        """Run shell commands that must all succeed, and return their output."""
        environment = {
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "HOME": str(self.folder),
            "KUBECONFIG": str(self.folder / "kubeconfig"),
            "KUBECTL": find_program("kubectl") or "kubectl",
            "PODS": str(self.folder / "pods"),
        }
        # `timeout` also ends the shell's children, which would keep the output open.
        command = ["timeout", str(2 * LIMIT_S), "bash", "-euo", "pipefail", "-c", SHELL_PRELUDE + script]
        result = subprocess.run(
            command,
            cwd=self.folder,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        print(f"{script}\n{result.stdout}")
        assert result.returncode == 0, f"exit code {result.returncode} of\n{script}\n{result.stdout}"
        return result.stdout


@contextmanager
def kubernetes_cluster(folder: Path) -> Iterator[KubernetesCluster]:
    """Run a cluster with five machines. Afterwards, check the nodes' logs. Use it only in `in_own_namespaces`."""
    set_up_pod_network(folder)
    stopping = threading.Event()
    tasks: list[Future[None]] = []
    with (
        control_plane(folder, GATEWAY) as api,
        socket.socket(type=socket.SOCK_DGRAM) as listener,
        ThreadPoolExecutor(max_workers=20) as threads,
    ):

        def repeat(pause_s: float, *steps: Callable[[], None]) -> None:
            while not stopping.wait(pause_s):
                for step in steps:
                    step()

        listener.bind((GATEWAY, 53))
        listener.settimeout(SYNC_PAUSE_S)
        dns, volumes = ClusterDns(api, listener), Volumes(api, folder / "volumes")
        kubelet = Kubelet(api, volumes, folder / "pods", lambda work: tasks.append(threads.submit(work)))
        syncing = threads.submit(repeat, SYNC_PAUSE_S, volumes.serve_claims, kubelet.sync_pods, dns.update_names)
        tasks += [syncing, threads.submit(repeat, 0, dns.answer_query)]
        try:
            yield KubernetesCluster(folder, api, kubelet, dns)
        finally:
            stopping.set()
            syncing.exception()
            for worker in kubelet.workers.values():
                worker.power_off.set()
            for task in tasks:
                task.result()
            shutil.rmtree(folder / "volumes", ignore_errors=True)
            assert_quiet(worker.log for worker in kubelet.workers.values())
