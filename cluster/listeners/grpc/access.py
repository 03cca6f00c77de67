"""AdminService: ACLs and the SCRAM credentials of users."""

from ottla.cluster.event_loop.yield_budget import YieldBudget, map_in_pieces
from ottla.cluster.listeners.grpc.configs import Context, GrpcConfigs
from ottla.cluster.listeners.grpc.errors import abort, of_refusal, or_abort, to_proto
from ottla.cluster.security.authorization.acl_rules import AccessQuestion
from ottla.cluster.services.acls import AclService
from ottla.cluster.services.admin import AdminService
from ottla.cluster.services.client_quotas import ClientQuotaService
from ottla.cluster.services.scram_users import DescribedUser, RequestedCredential, ScramUserService
from ottla.errors import OttlaError
from ottla.kraft.metadata.acls import ANY, WILDCARD, Acl, AclFields, PatternType, Permission
from ottla.v1 import admin_pb2 as pb


class GrpcAccess(GrpcConfigs):
    """The methods of `GrpcAdmin` for ACLs and users."""

    def __init__(
        self, listener: str, admin: AdminService, quotas: ClientQuotaService, acls: AclService, users: ScramUserService
    ) -> None:
        super().__init__(listener, admin, quotas)
        self._acls = acls
        self._users = users

    async def DescribeAcls(self, request: pb.DescribeAclsRequest, context: Context) -> pb.DescribeAclsResponse:
        """List the ACLs that match a filter."""
        response, yield_budget = pb.DescribeAclsResponse(), YieldBudget()
        for acl in await or_abort(self._acls.describe_acls(_filter(request.filter)), context):
            await yield_budget.pause()
            response.acls.append(_message(acl))
        return response

    async def CreateAcls(self, request: pb.CreateAclsRequest, context: Context) -> pb.CreateAclsResponse:
        """Create ACLs; none if one of them is invalid."""
        try:
            self._acls.require_authorizer()
            acls = await map_in_pieces(request.acls, _acl)
            await self._acls.create_acls(self._caller(context), acls, context.time_remaining())
        except OttlaError as error:
            await abort(context, error)
        return pb.CreateAclsResponse()

    async def DeleteAcls(self, request: pb.DeleteAclsRequest, context: Context) -> pb.DeleteAclsResponse:
        """Delete the ACLs that match any of the filters; none if one of these is invalid."""
        try:
            filters = await map_in_pieces(request.filters, _checked_filter)
            found = await self._acls.delete_acls(self._caller(context), filters, context.time_remaining())
        except OttlaError as error:
            await abort(context, error)
        response, yield_budget = pb.DeleteAclsResponse(), YieldBudget()
        for acl in dict.fromkeys(acl for each in found for acl in each):
            await yield_budget.pause()
            response.acls.append(_message(acl))
        return response

    async def ExplainAccess(self, request: pb.ExplainAccessRequest, context: Context) -> pb.ExplainAccessResponse:
        """Return whether this node allows an operation, and why."""
        try:
            self._acls.require_authorizer()
            decision, related = await self._acls.explain_access(_question(request))
        except OttlaError as error:
            await abort(context, error)
        return pb.ExplainAccessResponse(
            allowed=decision.allowed,
            reason=decision.reason,
            acl=None if decision.acl is None else _message(decision.acl),
            related=map(_message, related),
        )

    async def DescribeUserScramCredentials(
        self, request: pb.DescribeUserScramCredentialsRequest, context: Context
    ) -> pb.DescribeUserScramCredentialsResponse:
        """List users with their mechanisms."""
        found = await or_abort(self._users.describe_users(request.users), context)
        return pb.DescribeUserScramCredentialsResponse(users=await map_in_pieces(found, _user))

    async def AlterUserScramCredentials(
        self, request: pb.AlterUserScramCredentialsRequest, context: Context
    ) -> pb.AlterUserScramCredentialsResponse:
        """Set and delete credentials, with a separate result for each user."""
        wanted = [RequestedCredential(each.user, each.mechanism) for each in request.deletions]
        wanted += await map_in_pieces(
            request.upsertions,
            lambda each: RequestedCredential(
                each.user, each.mechanism, each.iterations, each.salt, each.salted_password
            ),
        )
        work = self._users.alter_users(self._caller(context), wanted, context.time_remaining())
        outcomes = await or_abort(work, context)
        return pb.AlterUserScramCredentialsResponse(
            users=[pb.AlteredScramUser(name=name, error=of_refusal(refusal)) for name, refusal in outcomes.items()]
        )


def _filter(wanted: pb.Acl) -> AclFields:
    return AclFields(
        wanted.resource_type or ANY,
        wanted.pattern_type or ANY,
        wanted.resource_name or None,
        wanted.principal or None,
        wanted.host or None,
        wanted.operation or ANY,
        wanted.permission or ANY,
    )


def _checked_filter(wanted: pb.Acl) -> AclFields:
    found = _filter(wanted)
    found.check_filter()
    return found


def _acl(wanted: pb.Acl) -> Acl:
    return AclFields(
        wanted.resource_type,
        wanted.pattern_type or PatternType.LITERAL,
        wanted.resource_name,
        wanted.principal,
        wanted.host or WILDCARD,
        wanted.operation,
        wanted.permission,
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


def _message(acl: Acl) -> pb.Acl:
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


def _user(found: DescribedUser) -> pb.ScramUser:
    return pb.ScramUser(
        name=found.name,
        error=None if found.error is None else to_proto(found.error),
        credentials=[
            pb.ScramCredentialInfo(mechanism=pb.ScramMechanism.ValueType(mechanism), iterations=iterations)
            for mechanism, iterations in found.iterations.items()
        ],
    )
