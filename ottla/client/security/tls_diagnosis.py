"""Finds out whether TLS is the reason why a connection fails. gRPC often reports only that the socket was closed."""

import asyncio
import ssl
from contextlib import suppress

from ottla.client.security.credentials import ClientCredentials

TIMEOUT_S = 2.0
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
"""The first bytes of an HTTP/2 client (RFC 9113, 3.4)."""
# OpenSSL's X509_V_ERR_CERT_NOT_YET_VALID and CERT_HAS_EXPIRED; HOSTNAME_MISMATCH and IP_ADDRESS_MISMATCH.
_WRONG_TIME, _WRONG_NAME = (9, 10), (62, 64)
_NOT_TLS = ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE", "PACKET_LENGTH_TOO_LONG")


def needs_tls(address: str) -> str:
    """Return the message for a client without TLS at a listener with TLS."""
    return (
        f"{address} expects TLS: give a client configuration with ssl.truststore.location, by --client-config, "
        f"OTTLA_CLIENT_CONFIG or ottla.ClientConfig"
    )


def refuses_certificate(address: str, credentials: ClientCredentials) -> str:
    """Return the message for a connection that the node has ended right after the handshake."""
    if credentials.tls is not None and credentials.tls.chain:
        return f"{address} refuses the client's certificate: a CA in the listener's truststore must have signed it"
    return f"{address} requires a client certificate: set ssl.keystore.location in the client's configuration"


def handshake_problem(address: str, error: OSError, credentials: ClientCredentials) -> str:
    """Return the cause of a failed handshake with its solution; empty if TLS is not known to be the cause."""
    if isinstance(error, ssl.SSLCertVerificationError):
        solution = "set ssl.truststore.location to the CA that has signed it"
        if error.verify_code in _WRONG_TIME:
            solution = "renew it, or check this machine's clock"
        elif error.verify_code in _WRONG_NAME:
            solution = "connect by a name that it has, or issue one with this name"
        return f"the certificate of {address} is refused ({error.verify_message.rstrip('.')}): {solution}"
    reason = str(getattr(error, "reason", ""))
    if reason in _NOT_TLS:
        return f"{address} does not use TLS: connect to a listener with TLS, or set security.protocol = PLAINTEXT"
    if "ALERT" in reason and ("CERTIFICATE" in reason or "UNKNOWN_CA" in reason):
        return refuses_certificate(address, credentials)
    return ""


async def grpc_tls_problem(address: str, credentials: ClientCredentials | None) -> str:
    """Connect to a gRPC listener, and return why its TLS and the client's do not fit; empty if nothing is found."""
    context = None if credentials is None else credentials.ssl_context()
    if credentials is None or context is None:
        # This handshake only shows whether the listener uses TLS. No CA is trusted, so it never completes.
        try:
            await _answers(address, ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
        except OSError as error:
            return needs_tls(address) if isinstance(error, ssl.SSLCertVerificationError) else ""
        return ""
    try:
        return "" if await _answers(address, context) else refuses_certificate(address, credentials)
    except OSError as error:
        return handshake_problem(address, error, credentials)


async def _answers(address: str, context: ssl.SSLContext) -> bool:
    """Return False if a gRPC listener closes the connection right after the handshake. Raises OSError."""
    host, _, port = address.rpartition(":")
    context.set_alpn_protocols(["h2"])
    async with asyncio.timeout(TIMEOUT_S):
        reader, writer = await asyncio.open_connection(host.strip("[]"), int(port), ssl=context)
        try:
            tls = writer.get_extra_info("ssl_object")
            if tls is None or tls.selected_alpn_protocol() != "h2":
                return True
            with suppress(ConnectionError):
                writer.write(PREFACE)
                return bool(await reader.read(1))
            return False
        finally:
            writer.transport.abort()
