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
            response.acls.append(_acl_message(acl))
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
            deleted = await self._acls.delete_acls(self._caller(context), filters, context.time_remaining())
        except OttlaError as error:
            await abort(context, error)
        response, yield_budget = pb.DeleteAclsResponse(), YieldBudget()
        for acl in dict.fromkeys(acl for acls in deleted for acl in acls):
            await yield_budget.pause()
            response.acls.append(_acl_message(acl))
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
            acl=None if decision.acl is None else _acl_message(decision.acl),
            related=map(_acl_message, related),
        )

    async def DescribeUserScramCredentials(
        self, request: pb.DescribeUserScramCredentialsRequest, context: Context
    ) -> pb.DescribeUserScramCredentialsResponse:
        """List users with their mechanisms."""
        users = await or_abort(self._users.describe_users(request.users), context)
        return pb.DescribeUserScramCredentialsResponse(users=await map_in_pieces(users, _user))

    async def AlterUserScramCredentials(
        self, request: pb.AlterUserScramCredentialsRequest, context: Context
    ) -> pb.AlterUserScramCredentialsResponse:
        """Set and delete credentials, with a separate result for each user."""
        credentials = [RequestedCredential(deletion.user, deletion.mechanism) for deletion in request.deletions]
        credentials += await map_in_pieces(
            request.upsertions,
            lambda upsertion: RequestedCredential(
                upsertion.user, upsertion.mechanism, upsertion.iterations, upsertion.salt, upsertion.salted_password
            ),
        )
        altering = self._users.alter_users(self._caller(context), credentials, context.time_remaining())
        outcomes = await or_abort(altering, context)
        return pb.AlterUserScramCredentialsResponse(
            users=[pb.AlteredScramUser(name=name, error=of_refusal(refusal)) for name, refusal in outcomes.items()]
        )


def _filter(message: pb.Acl) -> AclFields:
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
    fields = _filter(message)
    fields.check_filter()
    return fields


def _acl(message: pb.Acl) -> Acl:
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


def _user(user: DescribedUser) -> pb.ScramUser:
    return pb.ScramUser(
        name=user.name,
        error=None if user.error is None else to_proto(user.error),
        credentials=[
            pb.ScramCredentialInfo(mechanism=pb.ScramMechanism.ValueType(mechanism), iterations=iterations)
            for mechanism, iterations in user.iterations.items()
        ],
    )
