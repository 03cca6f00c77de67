"""Answers SASL requests on a listener without authentication, as a Kafka broker does."""

from ottla.cluster.listeners.kafka.request import Client
from ottla.errors import ErrorCode
from ottla.wire.messages.sasl_authenticate import SaslAuthenticateRequest, SaslAuthenticateResponse
from ottla.wire.messages.sasl_handshake import SaslHandshakeRequest, SaslHandshakeResponse

NO_SASL = "this listener has no authentication: connect with security.protocol=PLAINTEXT"


async def sasl_handshake(_client: Client, _request: SaslHandshakeRequest) -> SaslHandshakeResponse:
    """Answer SaslHandshake with ILLEGAL_SASL_STATE."""
    return SaslHandshakeResponse(error_code=ErrorCode.ILLEGAL_SASL_STATE)


async def sasl_authenticate(_client: Client, _request: SaslAuthenticateRequest) -> SaslAuthenticateResponse:
    """Answer SaslAuthenticate with ILLEGAL_SASL_STATE."""
    return SaslAuthenticateResponse(error_code=ErrorCode.ILLEGAL_SASL_STATE, error_message=NO_SASL)
