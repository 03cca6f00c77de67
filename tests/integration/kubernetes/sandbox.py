"""Gives a pod what a container runtime would: an IP address, a firewall, a root directory, volumes and a user.

The checkout and its Python take the place of the image. The pod's user can write only to the pod's volume.
"""

import os
import shlex
import shutil
import subprocess
import sys
from collections.abc import Collection, Mapping
from pathlib import Path

from tests.integration.kubernetes.control_plane import NAMESPACE
from tests.integration.kubernetes.pod_spec import Resource
from tests.integration.own_network import INSIDE, SUBNET
from tests.support.tracked import ROOT

GATEWAY = f"{SUBNET}.254"
"""The address of the test, the kubelet and the DNS server."""
RESOLV_CONF = f"""\
nameserver {GATEWAY}
search {NAMESPACE}.svc.cluster.local svc.cluster.local cluster.local
options ndots:5
"""
IMAGE_FOLDERS = ("/usr", "/bin", "/lib", "/lib64", "/dev", "/proc", "/sys", sys.base_prefix, sys.prefix, str(ROOT))


def set_up_pod_network(folder: Path) -> None:
    """Create the bridge for the pods, and let this process resolve names as they do."""
    assert os.environ.get(INSIDE), "this would change the machine's own network and mounts"
    (folder / "resolv.conf").write_text(RESOLV_CONF)
    _run_script(f"""
        mount --bind {folder}/resolv.conf /etc/resolv.conf
        mount --mkdir --types tmpfs tmpfs /run/netns
        ip link set lo up
        ip link add bridge type bridge forward_delay 0
        ip link set bridge address 02:00:00:00:00:01 up
        ip address add {GATEWAY}/24 dev bridge
    """)


class PodSandbox:
    """The namespaces of one pod. launcher: a script that runs its arguments as a command in the pod."""

    def __init__(self, folder: Path, number: int) -> None:
        """number: from 1 to 253, and new for each pod, so that a replaced pod gets another IP address."""
        self.address = f"{SUBNET}.{number}"
        self.launcher = folder / "launch"
        self._root = folder / "root"
        self._name = f"pod{number}"

    def connect(self) -> None:
        """Attach the pod to the bridge."""
        _run_script(f"""
            ip netns add {self._name}
            ip link add {self._name} type veth peer name eth0 netns {self._name}
            ip link set {self._name} master bridge up
            ip -netns {self._name} address add {self.address}/24 dev eth0
            ip -netns {self._name} link set eth0 up
            ip -netns {self._name} link set lo up
        """)

    def allow_only(self, ports: Collection[int]) -> None:
        """Drop new connections to all other ports. No ports: drop none, as in a pod without a NetworkPolicy."""
        rule = f"iifname eth0 tcp flags & (syn | ack) == syn tcp dport != {{ {','.join(map(str, ports))} }} drop"
        table = f"table inet firewall {{ chain arriving {{ type filter hook input priority 0; {rule}; }}; }}"
        _run_script(f"ip netns exec {self._name} nft 'flush ruleset; {table if ports else ''}'")

    def disconnect(self) -> None:
        """Remove the pod from the network. Its peers get no further packet from it."""
        _run_script(f"ip link delete {self._name}; ip netns delete {self._name}")

    def write_launcher(self, pod: Resource, environment: Mapping[str, str], mounts: Mapping[str, Path]) -> None:
        """Create the root directory and the launcher. mounts: the folder for each path in the container."""
        (self._root / "etc").mkdir(parents=True)
        (self._root / "etc/resolv.conf").write_text(RESOLV_CONF)
        (self._root / "etc/hosts").write_text(f"127.0.0.1 localhost\n{self.address} {pod['metadata']['name']}\n")
        folders = {**{path: Path(path) for path in IMAGE_FOLDERS if Path(path).exists()}, **mounts}
        context = pod["spec"]["securityContext"]
        user = [f"--userspec={context['runAsUser']}:{context['runAsGroup']}", f"--groups={context['fsGroup']}"]
        variables = {"PATH": f"{Path(sys.executable).parent}:/usr/bin", "PYTHONUNBUFFERED": "1", **environment}
        commands = [
            ["hostname", pod["metadata"]["name"]],
            *(["mount", "--mkdir", "--rbind", str(source), f"{self._root}{path}"] for path, source in folders.items()),
            ["exec", shutil.which("chroot") or "chroot", *user, str(self._root), "env", "-i"],
        ]
        commands[-1] += [f"{name}={value}" for name, value in variables.items()]
        script = "\n".join(map(shlex.join, commands)) + ' "$@"'
        # Each program replaces the one before it, so that signals for the launcher reach the command.
        enter = ["exec", "ip", "netns", "exec", self._name, "unshare", "--mount", "--uts", "sh", "-ec", script, "sh"]
        self.launcher.write_text(f'{shlex.join(enter)} "$@"\n')


def _run_script(script: str) -> None:
    result = subprocess.run(["sh", "-ec", script], capture_output=True, text=True, check=False)
    assert result.returncode == 0, script + result.stderr
