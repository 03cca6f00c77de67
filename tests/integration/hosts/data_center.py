"""Three hosts and an operator's machine on one network, made of Linux namespaces.

Each host has its own file system, processes, systemd and firewall. Nothing changes this machine's network.
"""

import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from tests.needs import find_cgroup_root
from tests.support.timeouts import LIMIT_S
from tests.support.tracked import ROOT, copy_tracked

NODE_IDS = (1, 2, 3)
SUBNET = "10.214.0"
COMMAND_S = 600
HOSTS_FILE = "127.0.0.1 localhost\n" + "".join(f"{SUBNET}.{node} node{node}.example.org\n" for node in NODE_IDS)
FIREWALL = """
table inet firewall {{
  chain arriving {{
    type filter hook input priority 0; policy drop;
    iif lo accept
    ct state established,related accept
    tcp dport {{ {clients} }} accept
    ip saddr {subnet}.1-{subnet}.3 tcp dport {{ {nodes} }} accept
  }}
}}
"""
STAND_INS = {
    "ssh": """init=$(cat "$(dirname "$0")/${1#root@}.pid"); shift
path=/usr/local/bin:/usr/local/python/bin:/usr/sbin:/usr/bin
exec nsenter --target $init --all env -i -C /home HOME=/home PATH=$path bash -c "$*"
""",
    "scp": """target=${!#}; path=${target#*:}; [[ $path == /* ]] || path=/home/$path
exec cp "${@:1:$#-1}" "/proc/$(cat "$(dirname "$0")/$(echo "${target%%:*}" | cut -d@ -f2).pid")/root$path"
""",
}
# Debian 12 has only the older program `docker-compose`.
DOCKER = """cat > /usr/local/bin/docker <<'END'
#!/bin/bash
if [[ $1 == compose ]] && ! /usr/bin/docker compose version &>/dev/null; then exec docker-compose "${@:2}"; fi
exec /usr/bin/docker "$@"
END
chmod +x /usr/local/bin/docker
systemd-run --unit docker dockerd --bridge none --iptables=false --ip-forward=false \
  --exec-opt native.cgroupdriver=cgroupfs
"""


def until(condition: Callable[[], object], what: str) -> None:
    """Poll until the condition is true."""
    deadline_s = time.monotonic() + LIMIT_S
    while not condition():
        assert time.monotonic() < deadline_s, f"waited in vain for {what}"
        time.sleep(0.2)


class DataCenter:
    """Runs the operator's commands, which reach the hosts with `ssh` and `scp`. Use `data_center`."""

    def __init__(self, folder: Path, open_ports: Mapping[str, Sequence[str]]) -> None:
        """open_ports: the ports that the firewalls allow from `clients` and from `nodes`."""
        self.home = folder / "home"
        """The operator's folder, with a clone in `ottla`."""
        self.wheels = folder / "wheels"
        """The only source of packages for pip."""
        self._folder = folder
        self._programs = folder / "bin"
        self._firewall = FIREWALL.format(subnet=SUBNET, **{key: ",".join(ports) for key, ports in open_ports.items()})
        self._cgroup = Path(find_cgroup_root()) / f"ottla-test-{os.getpid()}"
        self._hosts: list[subprocess.Popen[bytes]] = []
        copy_tracked(self.home / "ottla")
        self.wheels.mkdir()
        self._programs.mkdir()
        for name, script in STAND_INS.items():
            (self._programs / name).write_text(f"#!/bin/bash\n{script}")
            (self._programs / name).chmod(0o755)
        (folder / "hosts").write_text(HOSTS_FILE)
        holder = f"mount --bind {folder}/hosts /etc/hosts && echo ready && exec cat"
        self._operator = subprocess.Popen(
            ["unshare", "--net", "--mount", "bash", "-c", holder], stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )

    def create_network(self) -> None:
        """Give the operator's machine a bridge for the hosts."""
        assert self._operator.stdout is not None
        assert self._operator.stdout.readline() == b"ready\n"
        self.run(f"""ip link set lo up; ip link add bridge up type bridge forward_delay 0
            ip addr add {SUBNET}.254/24 dev bridge""")

    def download_wheels(self) -> None:
        """Get Ottla's dependencies for the hosts, which have this Python."""
        pip = [sys.executable, "-m", "pip", "download", "-q", f"--dest={self.wheels}"]
        wanted = [f"--constraint={ROOT}/constraints.txt", "setuptools", f"{self.home}/ottla[console]"]
        subprocess.run([*pip, *wanted], check=True, timeout=COMMAND_S)

    def run(self, script: str, *, check: bool = True) -> str:
        """Run a script on the operator's machine, in `home`. Returns its output. check: every command must succeed."""
        environment = {key: value for key, value in os.environ.items() if not key.startswith(("OTTLA_", "PIP_"))}
        environment["PATH"] = f"{self._programs}:{Path(sys.executable).parent}:{os.environ['PATH']}:/usr/sbin"
        environment |= {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(self.wheels), "no_proxy": "*"}
        enter = ["nsenter", "--target", str(self._operator.pid), "--net", "--mount"]
        done = subprocess.run(
            [*enter, "bash", "-eo", "pipefail", "-c", f"cd {self.home}\n{script}"],
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=COMMAND_S,
            check=False,
        )
        assert done.returncode == 0 or not check, f"{script}\n{done.stdout}"
        return done.stdout

    def run_on(self, node_id: int, script: str, *, check: bool = True) -> str:
        """Run a script on a host. Returns its output."""
        return self.run(f"ssh root@node{node_id}.example.org bash -e <<'SCRIPT'\n{script}\nSCRIPT", check=check)

    def boot_hosts(self, *, with_docker: bool) -> None:
        """Boot three empty hosts."""
        for node_id in NODE_IDS:
            self._boot(node_id)
            if with_docker:
                self.run_on(node_id, DOCKER)
                self._until_succeeds(node_id, "docker info")

    def _until_succeeds(self, node_id: int, command: str) -> None:
        until(lambda: self.run_on(node_id, f"{command} && echo done", check=False).endswith("done\n"), command)

    def _boot(self, node_id: int) -> None:
        folder, cgroup = self._folder / "disks" / f"host{node_id}", self._cgroup / f"host{node_id}"
        folder.mkdir(parents=True)
        cgroup.mkdir(parents=True)
        (folder / "hosts").write_text(HOSTS_FILE)
        # The host ends with this process, even if that is killed.
        until_exit = ["setpriv", "--pdeathsig", "KILL"]
        namespaces = ["unshare", "--net", "--mount", "--uts", "--ipc", "--pid", "--kill-child"]
        boot = [Path(__file__).with_name("boot_host"), folder, cgroup, self.wheels, sys.base_prefix]
        host = subprocess.Popen([*until_exit, *namespaces, *boot], stdin=subprocess.DEVNULL)
        self._hosts.append(host)
        until(lambda: host.poll() is not None or _init_of(host), "systemd")
        assert host.poll() is None
        (self._programs / f"node{node_id}.example.org.pid").write_text(_init_of(host))
        self._until_succeeds(node_id, "systemctl is-active multi-user.target")
        self.run(f"ip link add to{host.pid} up master bridge type veth peer name eth0 netns {host.pid}")
        # The host's own name differs from the name in its certificate, as on most real hosts.
        self.run_on(
            node_id,
            f"""hostname host{node_id}; ip addr add {SUBNET}.{node_id}/24 dev eth0
            ip link set eth0 address 02:00:00:00:00:0{node_id} up; nft '{self._firewall}'""",
        )

    def destroy_hosts(self) -> None:
        """Cut the power of all hosts, and delete their disks."""
        for host in self._hosts:
            host.kill()
            host.wait()
        self._hosts.clear()
        if self._cgroup.exists():
            until(lambda: "populated 0" in (self._cgroup / "cgroup.events").read_text(), "the end of all processes")
            for path, _, _ in os.walk(self._cgroup, topdown=False):
                Path(path).rmdir()
        shutil.rmtree(self._folder / "disks", ignore_errors=True)

    def close_data_center(self) -> None:
        """End all processes, which also removes the namespaces."""
        self._operator.communicate()
        self.destroy_hosts()


def _init_of(host: subprocess.Popen[bytes]) -> str:
    """Return the process id of a host's systemd; "" until it runs."""
    children = subprocess.run(["ps", "--ppid", str(host.pid), "-o", "pid=,comm="], capture_output=True, check=False)
    match = re.search(r"(\d+) systemd", children.stdout.decode())
    return match[1] if match else ""


@contextmanager
def data_center(folder: Path, open_ports: Mapping[str, Sequence[str]]) -> Iterator[DataCenter]:
    """Yield a network without hosts."""
    center = DataCenter(folder, open_ports)
    try:
        center.create_network()
        yield center
    finally:
        center.close_data_center()
