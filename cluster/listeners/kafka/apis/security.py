"""Answers requests about security. There is no authentication, and every client may do everything.

Some programs send these requests anyway and fail without an answer: AdminClient's `describeAcls` in many user
interfaces, and `kafka-configs --describe --entity-type users`. They get the answers of a Kafka broker without an
authorizer.
"""

from ottla.cluster.event_loop.yield_budget import collect_in_pieces
from ottla.cluster.listeners.kafka.request import Client
from ottla.errors import ErrorCode, shortened
from ottla.wire.messages.create_acls import AclCreationResult, CreateAclsRequest, CreateAclsResponse
from ottla.wire.messages.delete_acls import DeleteAclsFilterResult, DeleteAclsRequest, DeleteAclsResponse
from ottla.wire.messages.describe_acls import DescribeAclsRequest, DescribeAclsResponse
from ottla.wire.messages.describe_user_scram_credentials import (
    DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult,
)
from ottla.wire.messages.sasl_authenticate import SaslAuthenticateRequest, SaslAuthenticateResponse
from ottla.wire.messages.sasl_handshake import SaslHandshakeRequest, SaslHandshakeResponse

NO_ACLS = "this cluster has no access control lists: every client may do everything"
NO_SASL = "this listener has no authentication: connect with security.protocol=PLAINTEXT"


async def describe_acls(_client: Client, _request: DescribeAclsRequest) -> DescribeAclsResponse:
    """Answer DescribeAcls with SECURITY_DISABLED."""
    return DescribeAclsResponse(error_code=ErrorCode.SECURITY_DISABLED, error_message=NO_ACLS)


async def create_acls(_client: Client, request: CreateAclsRequest) -> CreateAclsResponse:
    """Answer CreateAcls with SECURITY_DISABLED."""
    refused = AclCreationResult(error_code=ErrorCode.SECURITY_DISABLED, error_message=NO_ACLS)
    return CreateAclsResponse(results=(refused,) * len(request.creations))


async def delete_acls(_client: Client, request: DeleteAclsRequest) -> DeleteAclsResponse:
    """Answer DeleteAcls with SECURITY_DISABLED."""
    refused = DeleteAclsFilterResult(error_code=ErrorCode.SECURITY_DISABLED, error_message=NO_ACLS)
    return DeleteAclsResponse(filter_results=(refused,) * len(request.filters))


async def sasl_handshake(_client: Client, _request: SaslHandshakeRequest) -> SaslHandshakeResponse:
    """Answer SaslHandshake with ILLEGAL_SASL_STATE."""
    return SaslHandshakeResponse(error_code=ErrorCode.ILLEGAL_SASL_STATE)


async def sasl_authenticate(_client: Client, _request: SaslAuthenticateRequest) -> SaslAuthenticateResponse:
    """Answer SaslAuthenticate with ILLEGAL_SASL_STATE."""
    return SaslAuthenticateResponse(error_code=ErrorCode.ILLEGAL_SASL_STATE, error_message=NO_SASL)


async def describe_credentials(
    _client: Client, request: DescribeUserScramCredentialsRequest
) -> DescribeUserScramCredentialsResponse:
    """Answer DescribeUserScramCredentials (KIP-554): there are no users, and each one in the request is unknown."""
    return DescribeUserScramCredentialsResponse(
        results=await collect_in_pieces(
            DescribeUserScramCredentialsResult(
                user=each.name,
                error_code=ErrorCode.RESOURCE_NOT_FOUND,
                error_message=shortened(f"user {each.name!r} has no SCRAM credentials: this cluster has no users"),
            )
            for each in request.users or ()
        )
    )
