"""The helper containers of deploy/compose/secure.yml: `python -m ottla.local.compose_secrets create|renew|users`.

They run as root, and give each other container only its own secrets. The folders below /secrets are volumes:

authority/    the keys of the CAs and the first passwords
node1/ ...    the certificates of one node, and the admin's login for commands in its container
prometheus/   the CA and the password of the user `prometheus`
clients/      a folder of the host, with the CA and the admin's configurations
owner         a file of the host, whose owner gets the files in clients/
"""

import argparse
import asyncio
import os
import pwd
from pathlib import Path

from ottla.certificates.certificate_folder import CertificateFolder
from ottla.certificates.secret_files import keep_out_of_git, write_private
from ottla.client.admin import Admin
from ottla.client.security.acl_roles import CLUSTER_NAME, allowing_acls
from ottla.client.security.client_config import ClientConfig
from ottla.client.security.user_login import toml_text
from ottla.errors import OttlaError
from ottla.local.security_files import ADMIN, SecurityFiles, connection_hints, random_password
from ottla.v1.admin_pb2 import ACL_RESOURCE_TYPE_CLUSTER

NODE_IDS = range(1, 6)
FIRST_NODES = NODE_IDS[:3]
GRPC_PORTS, KAFKA_PORTS, HTTP_PORTS = 19090, 19290, 19390
"""The host reaches a node at these ports plus its id."""
INTERNAL_BOOTSTRAP = ",".join(f"node{node_id}:9090" for node_id in FIRST_NODES)
ALIAS = "ottla"
"""The name of all nodes in the compose network."""
PROMETHEUS = "prometheus"
NOBODY = (65534, 65534)
"""The user and group of Prometheus' image."""

Owner = tuple[int, int]


class ComposeSecrets:
    """Creates the secrets of the compose cluster, and copies them to those who need them."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._files = SecurityFiles(root / "authority")
        self._certs = CertificateFolder(self._files.certs)
        self._prometheus_password = self._files.folder / f"{PROMETHEUS}.password"

    def distribute_secrets(self, host: str, clients_on_host: Path, *, renew: bool = False) -> None:
        """Create what is missing.

        Args:
            host: The address of the published ports.
            renew: Replace all certificates.
        """
        self._files.create_secrets(NODE_IDS, ["node{node}", ALIAS, host])
        if renew:
            self._certs.renew_all()
        if not self._prometheus_password.exists():
            write_private(self._prometheus_password, random_password().reveal())
        user = pwd.getpwnam("ottla")
        for node_id in NODE_IDS:
            _deliver(self._root / f"node{node_id}", self._node_files(node_id), (user.pw_uid, user.pw_gid))
        login = {"ca.pem": _text(self._files.ca), "password": _text(self._prometheus_password)}
        _deliver(self._root / PROMETHEUS, login, NOBODY)
        self._write_client_files(host, clients_on_host)

    async def create_prometheus_user(self) -> None:
        """Let Prometheus read metrics. This happens once, so that an admin can take the right away."""
        done = self._files.folder / f"{PROMETHEUS}.created"
        if done.exists():
            return
        async with Admin(ClientConfig(self._files.admin_login(INTERNAL_BOOTSTRAP, "").sdk_settings())) as admin:
            await admin.set_password(PROMETHEUS, _text(self._prometheus_password), keep_sessions=True)
            principal = f"User:{PROMETHEUS}"
            await admin.create_acls(allowing_acls(principal, ["describe"], ACL_RESOURCE_TYPE_CLUSTER, CLUSTER_NAME))
        done.touch()

    def _node_files(self, node_id: int) -> dict[str, str]:
        login = self._files.admin_login(INTERNAL_BOOTSTRAP, "")._replace(ca=Path("ca.pem"))
        return {
            "ca.pem": _text(self._certs.ca),
            "peer-ca.pem": _text(self._certs.peer_ca),
            "node.pem": _text(self._certs.node_file(node_id)),
            "peer.pem": _text(self._certs.peer_file(node_id)),
            self._files.password_file.name: login.password.reveal(),
            self._files.admin_file.name: toml_text(login.sdk_settings()),
        }

    def _write_client_files(self, host: str, on_host: Path) -> None:
        """Keep the files of this cluster, because the admin may have put a new password into them."""
        folder, written = self._root / "clients", self._files.folder / "clients.written"
        owner = (self._root / "owner").stat()
        texts = {"ca.pem": _text(self._files.ca)}
        if not (written.exists() and (folder / self._files.admin_file.name).exists()):
            grpc, kafka = (
                ",".join(f"{host}:{first + node_id}" for node_id in FIRST_NODES) for first in (GRPC_PORTS, KAFKA_PORTS)
            )
            login = self._files.admin_login(grpc, kafka)
            login._replace(ca=on_host / "ca.pem").write_client_files(self._files.clients)
            texts |= {path.name: _text(path) for path in self._files.clients.iterdir()}
            # Only in this file does a path start at the file's own folder.
            texts[self._files.admin_file.name] = toml_text(login._replace(ca=Path("ca.pem")).sdk_settings())
        _deliver(folder, texts, (owner.st_uid, owner.st_gid))
        ignored = folder / ".gitignore"
        was_missing = not ignored.exists()
        # This runs as root in a folder of the host, so it follows no link.
        if not ignored.is_symlink():
            keep_out_of_git(folder, [f"{ADMIN}.*"])
            if was_missing:
                os.chown(ignored, owner.st_uid, owner.st_gid, follow_symlinks=False)
        written.touch()


def _text(path: Path) -> str:
    return path.read_text(encoding="utf-8")


def _deliver(folder: Path, texts: dict[str, str], owner: Owner) -> None:
    """Write files that only their new owner can read. Unchanged ones stay, so that nodes do not load them again."""
    # Docker creates a missing folder as root. A folder that the host already uses keeps its owner.
    if not any(folder.iterdir()):
        os.chown(folder, *owner)
    for name, text in texts.items():
        path = folder / name
        if not path.exists() or _text(path) != text:
            write_private(path, text)
        os.chown(path, *owner, follow_symlinks=False)


def main() -> None:
    """Run one step. Errors end the container with one line."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("step", choices=("create", "renew", "users"))
    step = parser.parse_args().step
    secrets, clients = ComposeSecrets(Path("/secrets")), Path(os.environ["CLIENTS"])
    try:
        if step == "users":
            asyncio.run(secrets.create_prometheus_user())
        else:
            secrets.distribute_secrets(os.environ["PUBLISHED_HOST"], clients, renew=step == "renew")
    except (OttlaError, OSError) as error:
        raise SystemExit(f"ottla: {error}") from None
    if step == "users":
        print(f"The cluster is up. Connect as {ADMIN}:")
        print("\n".join(connection_hints(clients, f"{os.environ['PUBLISHED_HOST']}:{KAFKA_PORTS + 1}")))
        url = f"https://{os.environ['PUBLISHED_HOST']}:{HTTP_PORTS + 1}"
        print(f"Console: {url} (the password of {ADMIN} is in {clients / f'{ADMIN}.toml'})")


if __name__ == "__main__":
    main()
