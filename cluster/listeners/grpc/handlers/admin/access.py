"""Translates the ACLs and users of AdminService from and to protobuf."""

from ottla.cluster.grpc_server.errors import to_proto
from ottla.cluster.security.authorization.acl_rules import AccessQuestion
from ottla.cluster.services.scram_users import DescribedUser
from ottla.kraft.metadata.acls import ANY, WILDCARD, Acl, AclFields, PatternType, Permission
from ottla.v1 import admin_pb2 as pb


def acl_filter(message: pb.Acl) -> AclFields:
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


def checked_filter(message: pb.Acl) -> AclFields:
    """Return a filter. Raises InvalidRequestError."""
    fields = acl_filter(message)
    fields.check_filter()
    return fields


def new_acl(message: pb.Acl) -> Acl:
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


def question(request: pb.ExplainAccessRequest) -> AccessQuestion:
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


def acl_message(acl: Acl) -> pb.Acl:
    """Return the message of an ACL."""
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


def user_message(user: DescribedUser) -> pb.ScramUser:
    """Return the message of a user."""
    return pb.ScramUser(
        name=user.name,
        error=None if user.error is None else to_proto(user.error),
        credentials=[
            pb.ScramCredentialInfo(mechanism=pb.ScramMechanism.ValueType(mechanism), iterations=iterations)
            for mechanism, iterations in user.iterations.items()
        ],
    )
