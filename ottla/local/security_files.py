"""The files and settings that make a new cluster secure: TLS, SCRAM, an admin and ACLs. Such nodes keep an audit log.

DIR/certs/            the CAs and certificates, as `ottla certs` writes them
DIR/admin.password    the first password of the user `admin`
DIR/clients/admin.*   the admin's configurations for the SDK, Java and librdkafka
"""

import secrets
from collections.abc import Iterable, Sequence
from pathlib import Path

from ottla.certificates.secret_files import keep_out_of_git, write_private
from ottla.client.security.user_login import UserLogin
from ottla.common.commands import command_line
from ottla.common.secret import Secret
from ottla.common.text_files import read_secret

ADMIN = "admin"


class SecurityFiles:
    """Creates the secrets of a cluster in a folder, and returns the settings that use them."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder.absolute()
        self.certs = self.folder / "certs"
        self.ca = self.certs / "ca.pem"
        self.password_file = self.folder / f"{ADMIN}.password"
        self.clients = self.folder / "clients"
        self.admin_file = self.clients / f"{ADMIN}.toml"

    def create_secrets(self, node_ids: Iterable[int], hosts: Sequence[str] = ()) -> None:
        """Create the certificates and the password that do not exist yet. Raises CertificateError, OSError.

        Args:
            hosts: The names of a node besides loopback, with {node} for its id.
        """
        # A cluster without security does not load the cryptography library.
        from ottla.certificates.certificate_folder import CertificateFolder

        self.folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        self.hide_from_git()
        certs = CertificateFolder(self.certs)
        certs.create_authorities()
        for node_id in node_ids:
            certs.create_node(node_id, [host.replace("{node}", str(node_id)) for host in hosts])
        if not self.password_file.exists():
            write_private(self.password_file, random_password().reveal())

    def hide_from_git(self) -> None:
        """Have Git ignore the secrets, and the nodes' settings and data, which have some, too. Raises OSError."""
        names = [f"{self.certs.name}/", f"{self.clients.name}/", self.password_file.name]
        keep_out_of_git(self.folder, [*names, "node[0-9]*", "backup/"])

    def node_settings(self, node_id: int, listeners: Iterable[str]) -> dict[str, str]:
        """Return the security settings of a node.

        Args:
            listeners: The names of all its listeners.
        """
        from ottla.certificates.certificate_folder import CertificateFolder

        protocols = (f"{name}:{'SSL' if name == 'PEER' else 'SASL_SSL'}" for name in listeners)
        return {
            "listener.security.protocol.map": ",".join(protocols),
            **CertificateFolder(self.certs).node_settings(node_id),
            "authorizer.class.name": "standard",
            "super.users": f"User:{ADMIN}",
            "first.admin.password.location": str(self.password_file),
        }

    def admin_login(self, grpc: str, kafka: str) -> UserLogin:
        """Return the admin's login with the first password. Raises OSError."""
        return UserLogin(ADMIN, Secret(read_secret(self.password_file, f"user {ADMIN}")), self.ca, grpc, kafka)


def random_password() -> Secret:
    """Return a password of 192 bits that needs no quoting in a shell, a URL or a configuration file."""
    return Secret(secrets.token_hex(24))


def connection_hints(clients: Path, kafka: str) -> list[str]:
    """Return the commands that connect as the admin.

    Args:
        clients: The folder with the admin's files.
    """
    toml, java, librdkafka = (clients / f"{ADMIN}.{ending}" for ending in ("toml", "properties", "librdkafka.conf"))
    return [
        f"  export OTTLA_CLIENT_CONFIG={command_line('{}', toml)}    # for all ottla commands and the SDK",
        "  " + command_line("kafka-topics.sh --bootstrap-server {} --command-config {} --list", kafka, java),
        "  " + command_line("kcat -F {} -L", librdkafka),
    ]
