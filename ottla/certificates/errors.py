"""The error for keys and certificates."""

from ottla.errors import ErrorCode, OttlaError


class CertificateError(OttlaError):
    """A key, a certificate or a TLS setting cannot be used."""

    code = ErrorCode.INVALID_CONFIG
