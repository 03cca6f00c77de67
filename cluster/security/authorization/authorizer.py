"""The interface through which listeners and services ask for a caller's rights."""

from typing import Protocol

from ottla.cluster.security.caller import Caller
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.acls import Operation, ResourceKind

_CODES = {
    ResourceKind.TOPIC: ErrorCode.TOPIC_AUTHORIZATION_FAILED,
    ResourceKind.GROUP: ErrorCode.GROUP_AUTHORIZATION_FAILED,
    ResourceKind.CLUSTER: ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
    ResourceKind.TRANSACTIONAL_ID: ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
}
SHOWN_CHARS = 300


class AuthorizationError(OttlaError):
    """The caller is not authorized for the operation. Retrying does not help."""

    def __init__(self, kind: ResourceKind, message: str) -> None:
        super().__init__(message)
        self.code = _CODES[kind]

    @classmethod
    def of_operation(cls, caller: Caller, operation: Operation, kind: ResourceKind, name: str) -> AuthorizationError:
        """Return the error for a resource that the caller has named. It does not show whether the resource exists."""
        resource = "the cluster" if kind is ResourceKind.CLUSTER else f"{kind.name.lower()} {name[:SHOWN_CHARS]!r}"
        return cls(
            kind,
            f"{caller.principal} from {caller.host} may not {operation.name} {resource}: ask an administrator for an "
            "ACL that allows it",
        )

    @classmethod
    def of_group_topic(cls, caller: Caller, group: str) -> AuthorizationError:
        """Return the error for a topic of a group. It does not name the topic, which the caller may not know."""
        return cls(
            ResourceKind.TOPIC,
            f"{caller.principal} from {caller.host} lacks a right for a topic of group {group[:SHOWN_CHARS]!r}: ask an "
            "administrator for an ACL that allows it",
        )


class Authorizer(Protocol):
    """Decides whether a caller has the right that a request needs for a resource.

    `request` names a row of the table of required rights. All questions raise NotCaughtUpError, which is retriable,
    until this node has the cluster's ACLs.
    """

    @property
    def enabled(self) -> bool:
        """Whether anything can be denied."""
        ...

    @property
    def revision(self) -> object:
        """An object that stays the same for as long as all answers do."""
        ...

    def mark_loaded(self) -> None:
        """Begin to answer: this node has caught up with the metadata log."""
        ...

    def authorize(self, caller: Caller, request: str, kind: ResourceKind, name: str) -> None:
        """Raise AuthorizationError, and report the denial, if the caller lacks the right."""
        ...

    def allows(self, caller: Caller, request: str, kind: ResourceKind, name: str) -> bool:
        """Return whether the caller has the right, for filtering a list. Nothing is reported."""
        ...

    def allows_any(self, caller: Caller, request: str, kind: ResourceKind) -> bool:
        """Return whether the caller has the right for at least one possible resource of a type."""
        ...

    def permitted_operations(self, caller: Caller, kind: ResourceKind, name: str, operations: int) -> int:
        """Return those of the operations that the caller may perform. Bit n stands for the operation n (KIP-430)."""
        ...


class AllowAll:
    """Allows every request: `authorizer.class.name` is empty."""

    enabled = False
    revision = None

    def mark_loaded(self) -> None:
        """Do nothing: no answer depends on the metadata."""

    def authorize(self, caller: Caller, request: str, kind: ResourceKind, name: str) -> None:
        """Allow the request."""

    def allows(self, caller: Caller, request: str, kind: ResourceKind, name: str) -> bool:  # noqa: ARG002
        return True

    def allows_any(self, caller: Caller, request: str, kind: ResourceKind) -> bool:  # noqa: ARG002
        return True

    def permitted_operations(self, caller: Caller, kind: ResourceKind, name: str, operations: int) -> int:  # noqa: ARG002
        return operations
