"""Parses and checks keys and certificates, and hands them to OpenSSL. Import it only when TLS is configured."""

import ctypes
import ipaddress
import os
import re
import ssl
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import NamedTuple

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from ottla.certificates.errors import CertificateError
from ottla.certificates.pem_sources import KEY_PASSWORD, PemText, PemTexts
from ottla.common.secret import Secret

PrivateKey = rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey
RSA_BITS_MIN = 2048
CURVES = ("secp256r1", "secp384r1")
"""The curves that both OpenSSL and gRPC's BoringSSL offer by default."""
MFD_CLOEXEC = 1
_BLOCK = re.compile(rb"-----BEGIN ([A-Z0-9 ]+)-----(.*?)-----END \1-----", re.DOTALL)
_CONVERT = "convert a JKS or PKCS12 store with `openssl pkcs12`"


class Validity(NamedTuple):
    """When a certificate is valid, in seconds since the epoch."""

    begin_s: float
    end_s: float

    def check(self, origin: str, now_s: float) -> None:
        """Raise CertificateError unless it is valid now."""
        begin, end = (f"{datetime.fromtimestamp(0, UTC) + timedelta(seconds=each):%Y-%m-%d %H:%M} UTC" for each in self)
        if now_s > self.end_s:
            raise CertificateError(f"the certificate in {origin} expired on {end}: renew it")
        if now_s < self.begin_s:
            raise CertificateError(
                f"the certificate in {origin} is not valid before {begin}: check this machine's clock"
            )


class KeyMaterial:
    """A checked key with its certificate chain, and the trusted CAs. Each of the two parts may be absent."""

    def __init__(self, texts: PemTexts, now_s: float) -> None:
        """`now_s` is in seconds since the epoch. Raises CertificateError, which names the setting and its file."""
        self.chain: list[x509.Certificate] = []
        self.trusted_pem: bytes | None = None
        self.trusted: list[Validity] = []
        """Those of the trusted certificates that are CAs."""
        self.key_pem: bytes | None = None
        """The key without encryption."""
        if texts.key is not None and texts.chain is not None:
            key = parse_key(texts.key, texts.password)
            self.chain = parse_certificates(texts.chain)
            if self.chain[0].public_key() != key.public_key():
                raise CertificateError(
                    f"the key in {texts.key.origin} does not belong to the first certificate in {texts.chain.origin}"
                )
            Validity(self.chain[0].not_valid_before_utc.timestamp(), expiry_s(self.chain[0])).check(
                texts.chain.origin, now_s
            )
            self.key_pem = pem_of_key(key)
        if texts.trust is not None:
            self.trusted_pem = b"".join(_certificate_blocks(texts.trust))
            self.trusted = _checked_cas(self.trusted_pem, texts.trust.origin, now_s)
        self.chain_pem = pem_of_certificates(self.chain) or None

    def load_into(self, context: ssl.SSLContext) -> None:
        """Give a new context the key, the chain and the CAs. Raises CertificateError."""
        if self.trusted_pem is not None:
            context.load_verify_locations(cadata=self.trusted_pem.decode())
        self.load_key_into(context)

    def load_key_into(self, context: ssl.SSLContext) -> None:
        """Give a new context the key and the chain. Raises CertificateError."""
        try:
            if self.key_pem is not None and self.chain_pem is not None:
                with _private_file(self.key_pem + self.chain_pem) as path:
                    context.load_cert_chain(path)
        except OSError as error:
            raise CertificateError(f"OpenSSL refuses the key or a certificate: {error}") from None


def _checked_cas(pem: bytes, origin: str, now_s: float) -> list[Validity]:
    """Raise CertificateError if a truststore is damaged, or has only expired certificates.

    OpenSSL reads it, as it does for connections. `cryptography` warns that it will refuse a serial number that is not
    positive, which several public roots have.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        context.load_verify_locations(cadata=pem.decode("ascii"))
        cas = [
            Validity(*(ssl.cert_time_to_seconds(str(ca[name])) for name in ("notBefore", "notAfter")))
            for ca in context.get_ca_certs()
        ]
    except OSError, ValueError:
        raise CertificateError(f"{origin} has a damaged certificate") from None
    # A server's own certificate may be trusted, too. OpenSSL does not tell its dates.
    if len(cas) == context.cert_store_stats()["x509"]:
        max(cas, key=lambda ca: ca.end_s).check(origin, now_s)
    return cas


def _certificate_blocks(text: PemText) -> list[bytes]:
    blocks = _blocks(text, b"CERTIFICATE")
    if not blocks:
        raise CertificateError(f"{text.origin} has no certificate in PEM format; {_CONVERT}")
    if len(blocks) != text.data.count(b"BEGIN CERTIFICATE-"):
        raise CertificateError(f"{text.origin} has an incomplete certificate")
    return blocks


def parse_certificates(text: PemText) -> list[x509.Certificate]:
    """Return all certificates of a text, and at least one. Raises CertificateError."""
    blocks = _certificate_blocks(text)
    try:
        certificates = [x509.load_pem_x509_certificate(block) for block in blocks]
        certificates[0].public_key()
    except ValueError, UnsupportedAlgorithm, x509.InvalidVersion:
        raise CertificateError(f"{text.origin} has a damaged certificate") from None
    return certificates


def parse_key(text: PemText, password: Secret) -> PrivateKey:
    """Return the one private key of a text. A password for a key without encryption is ignored. Raises
    CertificateError.
    """
    blocks = _blocks(text, b"PRIVATE KEY")
    if len(blocks) != 1:
        raise CertificateError(f"{text.origin} must have one private key in PEM format, not {len(blocks)}; {_CONVERT}")
    encrypted = b"ENCRYPTED" in blocks[0]
    if encrypted and not password:
        raise CertificateError(f"the key in {text.origin} is encrypted: set {KEY_PASSWORD}")
    try:
        # The key is the operator's own, and checking an RSA key would block the interpreter for 50 ms or more.
        key = serialization.load_pem_private_key(
            blocks[0], password.reveal().encode() if encrypted else None, unsafe_skip_rsa_key_validation=True
        )
    except ValueError, TypeError, UnsupportedAlgorithm:
        reason = f"{KEY_PASSWORD} is wrong, or the key is damaged" if encrypted else "it is damaged"
        raise CertificateError(f"the key in {text.origin} cannot be read: {reason}") from None
    if isinstance(key, rsa.RSAPrivateKey) and key.key_size >= RSA_BITS_MIN:
        return key
    if isinstance(key, ec.EllipticCurvePrivateKey) and key.curve.name in CURVES:
        return key
    raise CertificateError(
        f"the key in {text.origin} must be RSA with at least {RSA_BITS_MIN} bits, or ECDSA with P-256 or P-384"
    )


def pem_of_key(key: PrivateKey) -> bytes:
    """Return a key as PKCS #8 without encryption."""
    encoding, layout = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8
    return key.private_bytes(encoding, layout, serialization.NoEncryption())


def pem_of_certificates(certificates: Sequence[x509.Certificate]) -> bytes:
    """Return the certificates, one after the other."""
    return b"".join(certificate.public_bytes(serialization.Encoding.PEM) for certificate in certificates)


def expiry_s(certificate: x509.Certificate) -> float:
    """Return when a certificate expires, in seconds since the epoch."""
    return certificate.not_valid_after_utc.timestamp()


def alternative_names(certificate: x509.Certificate) -> list[str]:
    """Return the host names and IP addresses in the certificate's subject alternative names."""
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound, x509.DuplicateExtension, x509.UnsupportedGeneralNameType, ValueError:
        return []
    return [*names.get_values_for_type(x509.DNSName), *map(str, names.get_values_for_type(x509.IPAddress))]


def is_valid_for(certificate: x509.Certificate, host: str) -> bool:
    """Return whether a client accepts the certificate for a host name or IP address (RFC 9525)."""
    try:
        matching = {str(ipaddress.ip_address(host.strip("[]")))}
    except ValueError:
        matching = {host.lower(), f"*.{host.lower().partition('.')[2]}"}
    return not matching.isdisjoint(name.lower() for name in alternative_names(certificate))


def _blocks(text: PemText, kind: bytes) -> list[bytes]:
    """Return the PEM blocks of one kind. Inline values often have spaces or `\\n` instead of line breaks."""
    blocks = []
    for block in _BLOCK.finditer(text.data):
        label, body = block.groups()
        if label.endswith(kind):
            if b"Proc-Type:" not in body:
                compact = b"".join(body.replace(b"\\n", b" ").split())
                body = b"".join(b"\n" + compact[at : at + 64] for at in range(0, len(compact), 64)) + b"\n"
            blocks.append(b"-----BEGIN %s-----%s-----END %s-----\n" % (label, body, label))
    return blocks


@contextmanager
def _private_file(data: bytes) -> Iterator[str]:
    """Yield the name of a file with this content: Python's `ssl` reads keys only from files. On Linux the file exists
    only in memory.
    """
    # Some builds of Python, such as conda-forge's, lack `os.memfd_create`.
    libc = ctypes.CDLL(None, use_errno=True) if sys.platform == "linux" else None
    if libc is not None and hasattr(libc, "memfd_create") and Path("/proc/self/fd").is_dir():
        if (fd := libc.memfd_create(b"key", MFD_CLOEXEC)) < 0:
            raise OSError(ctypes.get_errno(), f"memfd_create has failed: {os.strerror(ctypes.get_errno())}")
        with os.fdopen(fd, "wb") as memory:
            memory.write(data)
            memory.flush()
            yield f"/proc/self/fd/{memory.fileno()}"
    else:
        # The file is closed first, because Windows does not let OpenSSL open it twice.
        with tempfile.TemporaryDirectory() as private_folder:
            path = Path(private_folder, "key.pem")
            path.write_bytes(data)
            yield str(path)
