"""A folder with the CAs and certificates of one cluster, for users without a certificate authority.

ca.pem, ca.key            the CA for client listeners and clients
peer-ca.pem, peer-ca.key  the CA for connections between nodes
node1.pem                 key and certificate of the client listeners of node 1
peer1.pem                 key and certificate of node 1 towards other nodes
client-anna.pem           key and certificate of a client

A key and its certificate share a file, so that one rename renews both.
"""

import ipaddress
import os
import re
import secrets
import sys
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

from cryptography import x509

from ottla.certificates.authority import CLIENT, SERVER, CertificateAuthority, Validity
from ottla.certificates.errors import CertificateError
from ottla.certificates.key_material import (
    alternative_names,
    parse_certificates,
    parse_key,
    pem_of_certificates,
    pem_of_key,
)
from ottla.certificates.peer_names import CLUSTER_NAME, PeerName
from ottla.certificates.pem_sources import PemText
from ottla.certificates.secret_files import OWNER_ONLY, PUBLIC, keep_out_of_git, replace_file
from ottla.common.node_ids import host_node_ids
from ottla.common.secret import Secret

DAYS = 365
CA_DAYS = 3650
DEFAULT_CLUSTER = "ottla"
LOOPBACK = ("localhost", "127.0.0.1", "::1")
MAPPING_RULES = "RULE:^CN=([^,]*)$/$1/,DEFAULT"
"""Makes the client `anna` the principal `User:anna`."""
_CLIENT_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.@-]{0,63}")
_HOST_NAME = re.compile(r"(\*\.)?[a-z0-9_]([a-z0-9_.-]{0,251}[a-z0-9])?")
_ISSUED = re.compile(r"(node)\d+\.pem|(peer)\d+\.pem|(client)-.+\.pem")
_USAGES = {"node": SERVER, "peer": SERVER + CLIENT, "client": CLIENT}


class CertificateSummary(NamedTuple):
    """Describes one certificate of a file."""

    file: Path
    subject: str
    names: list[str]
    """The subject alternative names."""
    expires: datetime


class CertificateFolder:
    """Creates, renews and lists the files of a folder. The `create_` methods keep what exists, so they can be repeated.

    All methods raise CertificateError, and OSError if a file cannot be read or written.
    """

    def __init__(self, folder: Path, days: int = DAYS, now: datetime | None = None) -> None:
        """New certificates are issued at the time `now`, and are valid for `days`."""
        self.folder = folder.absolute()
        self.ca = self.folder / "ca.pem"
        self.peer_ca = self.folder / "peer-ca.pem"
        self.written: list[Path] = []
        """The files that this object has created or replaced."""
        self._validity = Validity(now or datetime.now(UTC), days)
        self._ca_validity = self._validity._replace(days=max(CA_DAYS, 2 * days))

    def create_authorities(self, cluster: str = "") -> None:
        """Create the folder and both CAs. Peer certificates name the `cluster`, by default `ottla` in a new folder."""
        if cluster and not CLUSTER_NAME.fullmatch(cluster):
            raise CertificateError(
                f"the cluster name {cluster!r} must consist of up to 63 of a-z, 0-9 and inner hyphens"
            )
        self.folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        keep_out_of_git(self.folder, ["ca.key", "peer-ca.key", "node[0-9]*.pem", "peer[0-9]*.pem", "client-*.pem"])
        for path, purpose in ((self.ca, "client"), (self.peer_ca, "peer")):
            if not path.exists():
                name = f"Ottla {purpose} CA {secrets.token_hex(4)}"
                authority = CertificateAuthority.generate(name, cluster or DEFAULT_CLUSTER, self._ca_validity)
                self._write(path.with_suffix(".key"), pem_of_key(authority.key), OWNER_ONLY)
                self._write(path, pem_of_certificates([authority.certificate]), PUBLIC)
        existing = self._authority(self.peer_ca).organization
        if cluster not in ("", existing):
            raise CertificateError(
                f"{self.folder} belongs to the cluster {existing}, not {cluster}: use another folder"
            )

    def create_node(self, node_id: int, hosts: Iterable[str] = (), nodes_per_host: int = 1) -> None:
        """Create both certificates of a node. A certificate that lacks a name is replaced.

        Clients reach the node by the names and addresses in `hosts`, besides loopback. `nodes_per_host` nodes share the
        certificates.
        """
        node, peer = self.node_file(node_id), self.peer_file(node_id)
        present = alternative_names(_certificates(node)[0]) if node.exists() else []
        names = list(dict.fromkeys([*present, *map(_checked_host, hosts), *LOOPBACK]))
        if names != present:
            self._issue(node, "node", f"node{node_id}", names)
        node_ids = host_node_ids(node_id, nodes_per_host)
        for peer_file in map(self.peer_file, node_ids[1:]):
            if peer_file.exists():
                raise CertificateError(
                    f"the host of node {node_id} would get the identity in {peer_file}: run fewer nodes on it, or "
                    f"delete that file if its node no longer exists"
                )
        if not peer.exists() or len(alternative_names(_certificates(peer)[0])) < nodes_per_host:
            cluster = self._authority(self.peer_ca).organization
            self._issue(peer, "peer", f"peer{node_id}", [str(PeerName(cluster, member)) for member in node_ids])

    def create_client(self, name: str) -> Path:
        """Create the certificate of a client, with the subject `CN=<name>`. Returns its file."""
        if not _CLIENT_NAME.fullmatch(name):
            raise CertificateError(f"the client name {name!r} must consist of up to 64 letters, digits and _.@-")
        path = self.folder / f"client-{name}.pem"
        if not path.exists():
            self._issue(path, "client", name, [])
        return path

    def node_file(self, node_id: int) -> Path:
        """Return the file for the client listeners of a node."""
        return self.folder / f"node{node_id}.pem"

    def peer_file(self, node_id: int) -> Path:
        """Return the file for the peer listener of a node."""
        return self.folder / f"peer{node_id}.pem"

    def node_settings(self, node_id: int) -> dict[str, str]:
        """Return the settings with which a node finds its files. They do not turn TLS on."""
        return {
            "ssl.keystore.location": str(self.node_file(node_id)),
            "ssl.truststore.location": str(self.ca),
            "ssl.principal.mapping.rules": MAPPING_RULES,
            "listener.name.peer.ssl.keystore.location": str(self.peer_file(node_id)),
            "listener.name.peer.ssl.truststore.location": str(self.peer_ca),
        }

    def renew_all(self, *, authorities: bool = False) -> None:
        """Replace every key and certificate of nodes and clients, expired or not. A CA is extended, with its old key,
        if it would expire before them or if `authorities` is set.
        """
        for path in (self.ca, self.peer_ca):
            authority = self._authority(path)
            if authorities or authority.certificate.not_valid_after_utc < self._validity.end:
                others = [certificate for certificate in _certificates(path) if certificate != authority.certificate]
                authority.extend_validity(self._ca_validity)
                self._write(path, pem_of_certificates([authority.certificate, *others]), PUBLIC)
        for path in sorted(self.folder.iterdir()):
            if match := _ISSUED.fullmatch(path.name):
                kind = match[1] or match[2] or match[3]
                self._issue(path, kind, path.stem.removeprefix("client-"), alternative_names(_certificates(path)[0]))

    def _issue(self, path: Path, kind: str, name: str, hosts: Sequence[str]) -> None:
        authority = self._authority(self.peer_ca if kind == "peer" else self.ca)
        self._write(path, authority.issue(name, hosts, _USAGES[kind], self._validity), OWNER_ONLY)

    def _authority(self, path: Path) -> CertificateAuthority:
        """Load a CA. Its file may also hold other CAs that the nodes trust."""
        key_path = path.with_suffix(".key")
        for needed in (path, key_path):
            if not needed.exists():
                raise CertificateError(f"{needed} does not exist: select the folder that has the CA and its key")
        key = parse_key(PemText(str(key_path), key_path.read_bytes()), Secret())
        for certificate in _certificates(path):
            if certificate.public_key() == key.public_key():
                return CertificateAuthority(key, certificate)
        raise CertificateError(f"{key_path} is not the key of a certificate in {path}")

    def _write(self, path: Path, data: bytes, mode: int) -> None:
        """Replace a file in one step. It keeps its owner and permissions, so that the node can still read it."""
        owner = None
        if path.exists():
            before = path.stat()
            mode = before.st_mode & 0o777
            if sys.platform != "win32" and os.geteuid() == 0:
                owner = before.st_uid, before.st_gid
        replace_file(path, data, mode, owner)
        self.written.append(path)


def summarize_certificates(path: Path) -> list[CertificateSummary]:
    """Describe the certificates of a PEM file, or of all `.pem` files in a folder. Raises CertificateError, OSError."""
    files = sorted(path.glob("*.pem")) if path.is_dir() else [path]
    if not files:
        raise CertificateError(f"{path} has no .pem files")
    return [
        CertificateSummary(
            file, certificate.subject.rfc4514_string(), alternative_names(certificate), certificate.not_valid_after_utc
        )
        for file in files
        for certificate in _certificates(file)
    ]


def _certificates(path: Path) -> list[x509.Certificate]:
    return parse_certificates(PemText(str(path), path.read_bytes()))


def _checked_host(host: str) -> str:
    try:
        return str(ipaddress.ip_address(host.strip("[]")))
    except ValueError:
        if _HOST_NAME.fullmatch(host.lower()):
            return host.lower()
        raise CertificateError(f"{host!r} is neither a host name nor an IP address; give it without a port") from None
