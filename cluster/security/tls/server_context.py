"""Creates the OpenSSL context of a listener from its versions, cipher suites and client authentication."""

import ssl

from ottla.certificates.errors import CertificateError
from ottla.cluster.security.tls.tls_settings import TlsSettings

TLS_1_2_SUITES = {
    f"TLS_ECDHE_{signature}_WITH_{iana}": f"ECDHE-{signature}-{openssl}"
    for iana, openssl in (
        ("AES_128_GCM_SHA256", "AES128-GCM-SHA256"),
        ("AES_256_GCM_SHA384", "AES256-GCM-SHA384"),
        ("CHACHA20_POLY1305_SHA256", "CHACHA20-POLY1305"),
    )
    for signature in ("ECDSA", "RSA")
}
"""OpenSSL's names of the supported suites, by IANA name."""
TLS_1_3_SUITES = ("TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256")
VERSIONS = {"TLSv1.2": ssl.TLSVersion.TLSv1_2, "TLSv1.3": ssl.TLSVersion.TLSv1_3}
_VERIFY_MODES = {"none": ssl.CERT_NONE, "requested": ssl.CERT_OPTIONAL, "required": ssl.CERT_REQUIRED}


def server_context(settings: TlsSettings) -> ssl.SSLContext:
    """Return a context without certificates. Raises CertificateError."""
    old_suites, has_new_suites = _suites(settings.ssl_cipher_suites)
    usable = {"TLSv1.2": bool(old_suites), "TLSv1.3": has_new_suites}
    versions = [
        version for name, version in VERSIONS.items() if name in settings.ssl_enabled_protocols and usable[name]
    ]
    if not versions:
        raise CertificateError(f"ssl.cipher.suites has no suite for {settings.ssl_enabled_protocols}")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version, context.maximum_version = min(versions), max(versions)
    if old_suites:
        context.set_ciphers(":".join(old_suites))
    context.verify_mode = _VERIFY_MODES[settings.ssl_client_auth]
    # A resumed session would skip the check of the client's certificate.
    context.options |= ssl.OP_NO_TICKET | ssl.OP_NO_RENEGOTIATION
    context.num_tickets = 0
    return context


def _suites(text: str) -> tuple[list[str], bool]:
    """Return OpenSSL's names of the suites for TLS 1.2, and whether those of TLS 1.3 are enabled."""
    known = [*TLS_1_3_SUITES, *TLS_1_2_SUITES]
    names = text.replace(",", " ").split() or known
    for name in names:
        if name not in known:
            raise CertificateError(f"ssl.cipher.suites: {name} is not supported; choose from {', '.join(known)}")
    new = set(names) & set(TLS_1_3_SUITES)
    if 0 < len(new) < len(TLS_1_3_SUITES):
        raise CertificateError(
            f"ssl.cipher.suites: the suites of TLS 1.3 cannot be chosen singly; name all or none of "
            f"{', '.join(TLS_1_3_SUITES)}"
        )
    return [TLS_1_2_SUITES[name] for name in names if name in TLS_1_2_SUITES], bool(new)
