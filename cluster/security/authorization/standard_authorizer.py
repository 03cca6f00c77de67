"""The authorizer for `authorizer.class.name=standard`: super users, then the ACLs of this node's newest image. Pure."""

from collections.abc import Collection
from itertools import islice
from typing import NamedTuple

from ottla.cluster.errors import NotCaughtUpError
from ottla.cluster.security.authorization.acl_rules import AccessDecision, AccessQuestion, AclRules
from ottla.cluster.security.authorization.authorizer import AuthorizationError
from ottla.cluster.security.authorization.requirements import REQUIRED
from ottla.cluster.security.caller import THIS_BROKER, Caller
from ottla.common.callbacks import Callbacks
from ottla.common.clock import Clock
from ottla.kraft.metadata.acls import CLUSTER_NAME, EVERY_USER, Acl, Operation, ResourceKind
from ottla.kraft.metadata.topic_names import DELAYS_TOPIC
from ottla.kraft.metadata_cache import Metadata

CACHED_MAX = 50_000
"""The number of answers in the cache, which is emptied when it is full and when the ACLs change."""
CACHED_NAME_MAX = 255
"""Answers for longer names are not cached, because a client chooses the name."""
REPEATED_S = 1.0
"""A denial that repeats the last one is not reported for this time: one request may name thousands of partitions."""
RELATED_MAX = 100

SUPER_USER = AccessDecision(True, "the principal is in super.users")
ONLY_SUPER_USERS = AccessDecision(False, "only a super user may change a super user")
NEEDS_CLUSTER_RIGHT = AccessDecision(False, f"{DELAYS_TOPIC} has records of all topics, and needs ALTER on the cluster")


class Denial(NamedTuple):
    """A denied request, for the audit log."""

    caller: Caller
    request: str
    """The request's row in the table of required rights."""
    question: AccessQuestion
    decision: AccessDecision


class AccessExplanation(NamedTuple):
    """A decision, explained for an administrator."""

    decision: AccessDecision
    related: tuple[Acl, ...]
    """The principal's other ACLs for the resource."""


def is_broker(caller: Caller) -> bool:
    """Return whether a node acts for itself. A client may have the same principal, but it always has a listener."""
    return not caller.listener and caller.principal == THIS_BROKER.principal


def _decide(rules: AclRules, question: AccessQuestion) -> AccessDecision:
    """Apply the ACLs. Only a principal that may change them, and so could read any topic, reads delayed records."""
    decision = rules.decide_access(question)
    principal, host, operation, kind, name = question
    if decision.allowed and (name, operation, kind) == (DELAYS_TOPIC, Operation.READ, ResourceKind.TOPIC):
        alter = AccessQuestion(principal, host, Operation.ALTER, ResourceKind.CLUSTER, CLUSTER_NAME)
        return decision if rules.decide_access(alter).allowed else NEEDS_CLUSTER_RIGHT
    return decision


class StandardAuthorizer:
    """Implements `Authorizer` with the rules of Kafka's class of this name. `on_denial` runs for denied requests."""

    enabled = True

    def __init__(
        self, metadata: Metadata, clock: Clock, super_users: Collection[str], *, allow_if_no_acl: bool = False
    ) -> None:
        self.on_denial: Callbacks[Denial] = Callbacks()
        self._metadata = metadata
        self._now_s = clock.now_s
        self._super_users = frozenset(super_users)
        self._allow_if_no_acl = allow_if_no_acl
        self._loaded = False
        self._rules = AclRules(metadata.image.acls, metadata.image.metadata_level, allow_if_no_acl=allow_if_no_acl)
        self._cache: dict[tuple[str, str, Operation, ResourceKind, str | None], bool] = {}
        self._reported: AccessQuestion | None = None
        self._reported_s = 0.0

    @property
    def revision(self) -> object:
        """The rules of the newest image."""
        return self._follow_image()

    def mark_loaded(self) -> None:
        """Begin to answer. Until now the image may have had ACLs that were deleted while this node was down."""
        self._loaded = True

    def may_act_as(self, caller: Caller, request: str, principal: str) -> bool:
        """Return whether a caller may control a principal's login: only super users may do so for a super user.

        A denial is reported.
        """
        if principal not in self._super_users or caller.principal in self._super_users or is_broker(caller):
            return True
        question = AccessQuestion(caller.principal, caller.host, Operation.ALTER, ResourceKind.USER, principal)
        self.on_denial.run(Denial(caller, request, question, ONLY_SUPER_USERS))
        return False

    def authorize(self, caller: Caller, request: str, kind: ResourceKind, name: str) -> None:
        """Raise AuthorizationError, and report the denial, if the caller lacks the right."""
        operation = REQUIRED[request].rights[kind]
        if not self._is_allowed(caller, operation, kind, name):
            self._report(caller, request, AccessQuestion(caller.principal, caller.host, operation, kind, name))
            raise AuthorizationError.of_operation(caller, operation, kind, name)

    def allows(self, caller: Caller, request: str, kind: ResourceKind, name: str) -> bool:
        """Return whether the caller has the right. Nothing is reported."""
        return self._is_allowed(caller, REQUIRED[request].rights[kind], kind, name)

    def allows_any(self, caller: Caller, request: str, kind: ResourceKind) -> bool:
        """Return whether the caller has the right for at least one possible resource of a type."""
        return self._is_allowed(caller, REQUIRED[request].rights[kind], kind, None)

    def permitted_operations(self, caller: Caller, kind: ResourceKind, name: str, operations: int) -> int:
        """Return those of the operations that the caller may perform, as bits."""
        requested = (operation for operation in Operation if operations >> operation & 1)
        return sum(1 << operation for operation in requested if self._is_allowed(caller, operation, kind, name))

    def explain_access(self, question: AccessQuestion) -> AccessExplanation:
        """Return a decision with its reason. Raises NotCaughtUpError."""
        if question.principal in self._super_users:
            return AccessExplanation(SUPER_USER, ())
        rules = self._newest_rules()
        decision = _decide(rules, question)
        related = (
            Acl(pattern, entry)
            for pattern in rules.patterns_for(question.kind, question.name)
            for entry in rules.acls[pattern]
            if entry.principal in (question.principal, EVERY_USER) and Acl(pattern, entry) != decision.acl
        )
        return AccessExplanation(decision, tuple(islice(related, RELATED_MAX)))

    def _is_allowed(self, caller: Caller, operation: Operation, kind: ResourceKind, name: str | None) -> bool:
        """Answer from the cache if possible. Without a name, one allowed resource of the type is enough."""
        principal = caller.principal
        if principal in self._super_users or (not caller.listener and is_broker(caller)):
            return True
        key = (principal, caller.host, operation, kind, name)
        self._follow_image()
        if (allowed := self._cache.get(key)) is not None:
            return allowed
        rules = self._newest_rules()
        question = AccessQuestion(principal, caller.host, operation, kind, name or "")
        allowed = rules.allows_some_name(question) if name is None else _decide(rules, question).allowed
        if len(question.name) <= CACHED_NAME_MAX:
            if len(self._cache) >= CACHED_MAX:
                self._cache.clear()
            self._cache[key] = allowed
        return allowed

    def _newest_rules(self) -> AclRules:
        if not self._loaded:
            raise NotCaughtUpError("this node has just started and does not know the ACLs yet: try again")
        return self._follow_image()

    def _follow_image(self) -> AclRules:
        image = self._metadata.image
        if self._rules.acls is not image.acls or self._rules.metadata_level != image.metadata_level:
            self._rules = AclRules(image.acls, image.metadata_level, allow_if_no_acl=self._allow_if_no_acl)
            self._cache.clear()
        return self._rules

    def _report(self, caller: Caller, request: str, question: AccessQuestion) -> None:
        now_s = self._now_s()
        if question == self._reported and now_s - self._reported_s < REPEATED_S:
            return
        self._reported, self._reported_s = question, now_s
        self.on_denial.run(Denial(caller, request, question, _decide(self._rules, question)))
