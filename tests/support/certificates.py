"""Certificates and client contexts for tests."""

import ssl
from datetime import datetime
from pathlib import Path

from ottla.certificates.certificate_folder import CertificateFolder


def new_certificates(folder: Path, cluster: str = "", now: datetime | None = None) -> CertificateFolder:
    """Create CAs, and certificates for the nodes 1 to 3 and the client anna."""
    made = CertificateFolder(folder, now=now)
    made.create_authorities(cluster)
    for node_id in (1, 2, 3):
        made.create_node(node_id)
    made.create_client("anna")
    return made


def client_context(ca: Path, own: Path | None = None) -> ssl.SSLContext:
    """Trust a CA, with all of Python's default checks, and present the certificate in `own`."""
    context = ssl.create_default_context(cafile=ca)
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    if own is not None:
        context.load_cert_chain(own)
    return context


def certificate_in(file: Path) -> bytes:
    """Return the certificate after the key, as DER."""
    text = file.read_text(encoding="ascii")
    return ssl.PEM_cert_to_DER_cert(text[text.index(ssl.PEM_HEADER) :])
