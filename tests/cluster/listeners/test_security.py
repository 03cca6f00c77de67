"""Requests for authentication or ACLs get an error rather than a disconnect."""

from typing import Any

from ottla.cluster.listeners.kafka.apis.acls import KafkaAcls
from ottla.cluster.listeners.kafka.apis.security import sasl_authenticate, sasl_handshake
from ottla.cluster.listeners.kafka.request import Client
from ottla.cluster.security.authorization.authorizer import AllowAll
from ottla.cluster.services.acls import AclService
from ottla.errors import ErrorCode
from ottla.wire.messages.create_acls import AclCreation, CreateAclsRequest
from ottla.wire.messages.delete_acls import DeleteAclsFilter, DeleteAclsRequest
from ottla.wire.messages.describe_acls import DescribeAclsRequest
from ottla.wire.messages.sasl_authenticate import SaslAuthenticateRequest
from ottla.wire.messages.sasl_handshake import SaslHandshakeRequest
from tests.support.callers import ANYBODY

CLIENT = Client(ANYBODY, 0)


async def test_sasl_requests_on_a_listener_without_authentication_get_an_error() -> None:
    shaken = await sasl_handshake(CLIENT, SaslHandshakeRequest(mechanism="PLAIN"))
    told = await sasl_authenticate(CLIENT, SaslAuthenticateRequest())
    assert {shaken.error_code, told.error_code} == {ErrorCode.ILLEGAL_SASL_STATE}


async def test_acl_requests_report_that_security_is_disabled() -> None:
    """Admin UIs list the ACLs first, and report "broker too old" if they get no response."""

    nothing: Any = None
    acls, refused = KafkaAcls(AclService(nothing, AllowAll())), ErrorCode.SECURITY_DISABLED
    assert (await acls.describe_acls(CLIENT, DescribeAclsRequest())).error_code == refused
    made = await acls.create_acls(CLIENT, CreateAclsRequest(creations=(AclCreation(),) * 2))
    assert [each.error_code for each in made.results] == [refused] * 2
    gone = await acls.delete_acls(CLIENT, DeleteAclsRequest(filters=(DeleteAclsFilter(),)))
    assert [each.error_code for each in gone.filter_results] == [refused]
