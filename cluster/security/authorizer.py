"""Operations, resources and the authorizer. The numbers are Kafka's (AclOperation, ResourceType)."""

from enum import IntEnum
from typing import NamedTuple, Protocol

from ottla.cluster.security.caller import Caller
from ottla.errors import ErrorCode, OttlaError


class Operation(IntEnum):
    """An operation that a client can be authorized for."""

    READ = 3
    WRITE = 4
    CREATE = 5
    DELETE = 6
    ALTER = 7
    DESCRIBE = 8
    DESCRIBE_CONFIGS = 10
    ALTER_CONFIGS = 11
    IDEMPOTENT_WRITE = 12


class ResourceKind(IntEnum):
    """The types of resources with access rights."""

    TOPIC = 2
    GROUP = 3
    CLUSTER = 4


class Resource(NamedTuple):
    """A resource with access rights."""

    kind: ResourceKind
    name: str


CLUSTER = Resource(ResourceKind.CLUSTER, "kafka-cluster")


class AuthorizationError(OttlaError):
    """The caller is not authorized for the operation. Retrying does not help."""

    def __init__(self, caller: Caller, operation: Operation, resource: Resource) -> None:
        super().__init__(
            f"{caller.principal} from {caller.host} may not {operation.name} "
            f"{resource.kind.name.lower()} {resource.name!r}"
        )
        self.code = _REFUSALS[resource.kind]


_REFUSALS = {
    ResourceKind.TOPIC: ErrorCode.TOPIC_AUTHORIZATION_FAILED,
    ResourceKind.GROUP: ErrorCode.GROUP_AUTHORIZATION_FAILED,
    ResourceKind.CLUSTER: ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
}


class Authorizer(Protocol):
    """Decides which operations a caller may perform."""

    def authorize(self, caller: Caller, operation: Operation, resource: Resource) -> None:
        """Raise AuthorizationError if the caller may not perform the operation."""
        ...


class AllowAll:
    """Allows every operation: there are no accounts."""

    def authorize(self, caller: Caller, operation: Operation, resource: Resource) -> None:
        """Allow the operation."""
