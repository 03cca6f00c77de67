"""Mutual TLS between nodes. Both ends check that the other's certificate names this cluster and the expected node."""

import ssl
from contextlib import suppress

import msgspec
from cryptography import x509

from ottla.certificates.errors import CertificateError
from ottla.certificates.key_material import KeyMaterial, alternative_names
from ottla.certificates.peer_names import PeerName, peer_names_in
from ottla.certificates.pem_sources import PemTexts
from ottla.cluster.security.tls.listener_tls import ListenerTls, LoadedTls
from ottla.cluster.security.tls.tls_settings import TlsSettings

HANDSHAKE_ROUNDS = 3


class PeerTls(ListenerTls):
    """The certificate with which a node accepts and opens connections between nodes."""

    def __init__(self, node_id: int, settings: TlsSettings, *, listens: bool = True, migrates: bool = False) -> None:
        """Raises ConfigurationError."""
        self.listens = listens
        """Whether this node's own peer listener uses TLS."""
        self.migrates = migrates
        """Whether this node also connects to peers whose listeners do not use TLS."""
        self._node_id = node_id
        self._cluster = ""
        super().__init__("PEER", _mutual(settings), is_grpc=True)

    def name_of(self, node_id: int) -> str:
        """Return the name that the certificate of a node must have."""
        return str(PeerName(self._cluster, node_id))

    def check_claim(self, principal: str, node_id: int) -> str | None:
        """Return the reason to refuse a caller that claims this id, or None.

        `principal` lists the nodes that the caller's certificate names.
        """
        if self.name_of(node_id) in principal.split():
            return None
        return f"the caller claims to be node {node_id}, but its certificate is for {principal}"

    @property
    def key_material(self) -> KeyMaterial:
        """The current key and certificates."""
        return self._loaded.material

    async def renew_certificates(self, settings: TlsSettings | None = None) -> None:
        """Use changed files, or these new settings, for new connections. If they are invalid, nothing changes."""
        await super().renew_certificates(settings and _mutual(settings))

    def _identify(self, certificate: x509.Certificate) -> str:
        peers = peer_names_in(alternative_names(certificate))
        if not peers:
            raise CertificateError(
                "this is a peer listener, and the certificate names no node; clients use another port"
            )
        if peers[0].cluster != self._cluster:
            raise CertificateError(f"the certificate is for {peers[0]}, but this is the cluster {self._cluster}")
        return " ".join(map(str, peers))

    def _load(self, settings: TlsSettings, texts: PemTexts) -> LoadedTls:
        loaded = super()._load(settings, texts)
        if loaded.context.maximum_version < ssl.TLSVersion.TLSv1_3:
            raise CertificateError(
                "nodes connect to each other with TLS 1.3: allow it in listener.name.peer.ssl.enabled.protocols and "
                "listener.name.peer.ssl.cipher.suites, or remove these keys"
            )
        assert texts.chain is not None
        names = alternative_names(loaded.material.chain[0])
        own = next((peer for peer in peer_names_in(names) if peer.node_id == self._node_id), None)
        if own is None or self._cluster not in ("", own.cluster):
            expected = PeerName(self._cluster or "<cluster>", self._node_id)
            raise CertificateError(
                f"the certificate in {texts.chain.origin} must have the subject alternative name {expected} and that "
                f"of no node of another host; it has {', '.join(names) or 'none'}. For a host with several nodes, "
                f"`ottla certs create --nodes-per-host` adds the names"
            )
        try:
            _connect_in_memory(_client_context(loaded.material), loaded.context, str(own))
        except ssl.SSLError as error:
            raise CertificateError(
                f"peers would refuse the certificate in {texts.chain.origin} ({error}): a CA in the peer listener's "
                f"truststore must have signed it, for both serverAuth and clientAuth"
            ) from None
        return loaded

    def _use_certificates(self, loaded: LoadedTls) -> None:
        self._cluster = peer_names_in(alternative_names(loaded.material.chain[0]))[0].cluster
        self.client_context = _client_context(loaded.material)
        """The context for the next connection to a peer."""
        super()._use_certificates(loaded)


def _mutual(settings: TlsSettings) -> TlsSettings:
    return msgspec.structs.replace(settings, ssl_client_auth="required")


def _client_context(material: KeyMaterial) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.hostname_checks_common_name = False
    context.set_alpn_protocols(["h2"])
    material.load_into(context)
    return context


def _connect_in_memory(client: ssl.SSLContext, server: ssl.SSLContext, name: str) -> None:
    """Run a handshake of the node with itself. Raises SSLError."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = (
        client.wrap_bio(to_client, to_server, server_hostname=name),
        server.wrap_bio(to_server, to_client, server_side=True),
    )
    for end in ends * HANDSHAKE_ROUNDS:
        with suppress(ssl.SSLWantReadError):
            end.do_handshake()
