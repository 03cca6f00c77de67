"""AdminService's methods for ACLs and users."""

from ottla.cluster.event_loop.yield_budget import YieldBudget, map_in_pieces
from ottla.cluster.listeners.grpc.calls import Call
from ottla.cluster.listeners.grpc.errors import of_refusal, to_proto
from ottla.cluster.security.authorization.acl_rules import AccessQuestion
from ottla.cluster.services.acls import AclService
from ottla.cluster.services.scram_users import DescribedUser, RequestedCredential, ScramUserService
from ottla.kraft.metadata.acls import ANY, WILDCARD, Acl, AclFields, PatternType, Permission
from ottla.v1 import admin_pb2 as pb


class GrpcAccess:
    """Describes and changes who may log in, and what they may do."""

    def __init__(self, acls: AclService, users: ScramUserService) -> None:
        self._acls = acls
        self._users = users

    async def DescribeAcls(self, request: pb.DescribeAclsRequest, _call: Call) -> pb.DescribeAclsResponse:
        """List the ACLs that match a filter."""
        response, yield_budget = pb.DescribeAclsResponse(), YieldBudget()
        for acl in await self._acls.describe_acls(_acl_filter(request.filter)):
            await yield_budget.pause()
            response.acls.append(_acl_message(acl))
        return response

    async def CreateAcls(self, request: pb.CreateAclsRequest, call: Call) -> pb.CreateAclsResponse:
        """Create ACLs; none if one of them is invalid."""
        self._acls.require_authorizer()
        acls = await map_in_pieces(request.acls, _new_acl)
        await self._acls.create_acls(call.caller, acls, call.time_remaining())
        return pb.CreateAclsResponse()

    async def DeleteAcls(self, request: pb.DeleteAclsRequest, call: Call) -> pb.DeleteAclsResponse:
        """Delete the ACLs that match any of the filters; none if one of these is invalid."""
        filters = await map_in_pieces(request.filters, _checked_filter)
        deleted = await self._acls.delete_acls(call.caller, filters, call.time_remaining())
        response, yield_budget = pb.DeleteAclsResponse(), YieldBudget()
        for acl in dict.fromkeys(acl for acls in deleted for acl in acls):
            await yield_budget.pause()
            response.acls.append(_acl_message(acl))
        return response

    async def ExplainAccess(self, request: pb.ExplainAccessRequest, _call: Call) -> pb.ExplainAccessResponse:
        """Return whether this node allows an operation, and why."""
        self._acls.require_authorizer()
        decision, related = await self._acls.explain_access(_question(request))
        return pb.ExplainAccessResponse(
            allowed=decision.allowed,
            reason=decision.reason,
            acl=None if decision.acl is None else _acl_message(decision.acl),
            related=map(_acl_message, related),
        )

    async def DescribeUserScramCredentials(
        self, request: pb.DescribeUserScramCredentialsRequest, _call: Call
    ) -> pb.DescribeUserScramCredentialsResponse:
        """List users with their mechanisms."""
        users = await self._users.describe_users(request.users)
        return pb.DescribeUserScramCredentialsResponse(users=await map_in_pieces(users, _user_message))

    async def AlterUserScramCredentials(
        self, request: pb.AlterUserScramCredentialsRequest, call: Call
    ) -> pb.AlterUserScramCredentialsResponse:
        """Set and delete credentials, with a separate result for each user."""
        credentials = [RequestedCredential(deletion.user, deletion.mechanism) for deletion in request.deletions]
        credentials += await map_in_pieces(
            request.upsertions,
            lambda upsertion: RequestedCredential(
                upsertion.user,
                upsertion.mechanism,
                upsertion.iterations,
                upsertion.salt,
                upsertion.salted_password,
                ends_sessions=not request.keep_sessions,
            ),
        )
        outcomes = await self._users.alter_users(call.caller, credentials, call.time_remaining())
        return pb.AlterUserScramCredentialsResponse(
            users=[pb.AlteredScramUser(name=name, error=of_refusal(refusal)) for name, refusal in outcomes.items()]
        )


def _acl_filter(message: pb.Acl) -> AclFields:
    """Return a filter in which an unset field matches everything."""
    return AclFields(
        message.resource_type or ANY,
        message.pattern_type or ANY,
        message.resource_name or None,
        message.principal or None,
        message.host or None,
        message.operation or ANY,
        message.permission or ANY,
    )


def _checked_filter(message: pb.Acl) -> AclFields:
    """Return a filter. Raises InvalidRequestError."""
    fields = _acl_filter(message)
    fields.check_filter()
    return fields


def _new_acl(message: pb.Acl) -> Acl:
    """Return the ACL of a message. Raises InvalidRequestError."""
    return AclFields(
        message.resource_type,
        message.pattern_type or PatternType.LITERAL,
        message.resource_name,
        message.principal,
        message.host or WILDCARD,
        message.operation,
        message.permission,
    ).to_acl()


def _question(request: pb.ExplainAccessRequest) -> AccessQuestion:
    """Return the question. It has the fields of an ACL, and follows the same rules. Raises InvalidRequestError."""
    pattern, entry = AclFields(
        request.resource_type,
        PatternType.LITERAL,
        request.resource_name,
        request.principal,
        request.host or WILDCARD,
        request.operation,
        Permission.ALLOW,
    ).to_acl()
    return AccessQuestion(entry.principal, entry.host, entry.operation, pattern.kind, pattern.name)


def _acl_message(acl: Acl) -> pb.Acl:
    pattern, entry = acl
    return pb.Acl(
        resource_type=pb.AclResourceType.ValueType(pattern.kind),
        resource_name=pattern.name,
        pattern_type=pb.AclPatternType.ValueType(pattern.pattern_type),
        principal=entry.principal,
        host=entry.host,
        operation=pb.AclOperation.ValueType(entry.operation),
        permission=pb.AclPermission.ValueType(entry.permission),
    )


def _user_message(user: DescribedUser) -> pb.ScramUser:
    return pb.ScramUser(
        name=user.name,
        error=None if user.error is None else to_proto(user.error),
        credentials=[
            pb.ScramCredentialInfo(mechanism=pb.ScramMechanism.ValueType(mechanism), iterations=iterations)
            for mechanism, iterations in user.iterations.items()
        ],
    )
