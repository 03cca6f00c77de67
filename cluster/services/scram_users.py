"""Describes and changes the SCRAM credentials of users (KIP-554). All listeners use it."""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from ottla.cluster.event_loop.yield_budget import map_in_pieces, sort_in_pieces
from ottla.cluster.security.authorization.authorizer import AuthorizationError, Authorizer
from ottla.cluster.security.authorization.requirements import CLUSTER
from ottla.cluster.security.authorization.standard_authorizer import StandardAuthorizer
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.admin import AdminService
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.errors import (
    DuplicateResourceError,
    PolicyViolationError,
    Refusal,
    ResourceNotFoundError,
    UnacceptableCredentialError,
)
from ottla.kraft.metadata.replies import ScramCredentialsAltered
from ottla.kraft.metadata.requests import AlterUserScramCredentials, ScramChange
from ottla.kraft.metadata.scram import ScramCredential, ScramMechanism
from ottla.kraft.metadata.scram_changes import CHANGES_PER_REQUEST, SALT_BYTES_MAX, USER_NAME_MAX


class UnknownScramMechanismError(OttlaError):
    """A request names a SCRAM mechanism that does not exist."""

    code = ErrorCode.UNSUPPORTED_SASL_MECHANISM


class RequestedCredential(NamedTuple):
    """A change as a client sends it. Without a salted password it deletes the credential."""

    user: str
    mechanism: int
    iterations: int = 0
    salt: bytes = b""
    salted_password: bytes | None = None

    def __repr__(self) -> str:
        return f"RequestedCredential(user={self.user!r}, mechanism={self.mechanism})"


class DescribedUser(NamedTuple):
    """The part of a user's credentials that is not secret: the number of iterations for each mechanism."""

    name: str
    iterations: Mapping[ScramMechanism, int]
    error: OttlaError | None = None


class ScramUserService:
    """Reads users from this node's metadata image and sends changes to the controller."""

    def __init__(self, admin: AdminService, authorizer: Authorizer) -> None:
        self._admin = admin
        self._authorizer = authorizer

    async def describe_users(self, names: Sequence[str]) -> list[DescribedUser]:
        """Return the named users, or all by name. Raises NotCaughtUpError."""
        await self._admin.catch_up()
        known = self._admin.current_image().scram_credentials
        times = Counter(names)

        def described(name: str) -> DescribedUser:
            if times[name] > 1:
                return DescribedUser(name, {}, DuplicateResourceError(f"the request names user {name!r} twice"))
            if name not in known:
                return DescribedUser(name, {}, ResourceNotFoundError(f"user {name!r} has no SCRAM credentials"))
            return DescribedUser(name, {mechanism: each.iterations for mechanism, each in sorted(known[name].items())})

        return await map_in_pieces(times or await sort_in_pieces(known), described)

    async def alter_users(
        self, caller: Caller, wanted: Sequence[RequestedCredential], time_left_s: float | None
    ) -> dict[str, Refusal | None]:
        """Change credentials, and return the refusal or None for each user. Raises the errors of the controller."""
        if len(wanted) > CHANGES_PER_REQUEST:
            raise PolicyViolationError(
                f"a request with {len(wanted)} credentials; the maximum is {CHANGES_PER_REQUEST}: split it"
            )
        outcomes: dict[str, Refusal | None] = dict.fromkeys(each.user for each in wanted)
        changes = []
        for each in wanted:
            try:
                self._check_super_user(caller, each.user)
                changes.append(_change(each))
            except OttlaError as error:
                outcomes[each.user] = Refusal.of(error)
        valid = tuple(each for each in changes if outcomes[each.user] is None)
        if valid:
            reply = await self._admin.change(caller, AlterUserScramCredentials(changes=valid), time_left_s)
            assert isinstance(reply, ScramCredentialsAltered), reply
            outcomes |= {each.user: each.refusal for each in reply.users}
        return outcomes

    def _check_super_user(self, caller: Caller, user: str) -> None:
        """Raise AuthorizationError if the change would let a caller log in as a super user, or lock one out."""
        if isinstance(self._authorizer, StandardAuthorizer) and not self._authorizer.may_act_as(
            caller, "AlterUserScramCredentials", f"User:{user}"
        ):
            raise AuthorizationError(
                CLUSTER, f"{caller.principal} may not change the credentials of {user!r}: only a super user may"
            )


def _change(wanted: RequestedCredential) -> ScramChange:
    """Derive the keys here, so that the salted password does not travel to the controller."""
    if len(wanted.user) > USER_NAME_MAX or len(wanted.salt) > SALT_BYTES_MAX:
        raise UnacceptableCredentialError(
            f"a user name may have {USER_NAME_MAX} characters and a salt {SALT_BYTES_MAX} bytes; this credential has "
            f"{len(wanted.user)} and {len(wanted.salt)}"
        )
    try:
        mechanism = ScramMechanism(wanted.mechanism)
    except ValueError:
        raise UnknownScramMechanismError(
            f"there is no SCRAM mechanism {wanted.mechanism}: SCRAM-SHA-256 is 1, SCRAM-SHA-512 is 2"
        ) from None
    if wanted.salted_password is None:
        return ScramChange(user=wanted.user, mechanism=mechanism)
    if not wanted.salted_password:
        raise UnacceptableCredentialError(f"the salted password of {wanted.user!r} is empty: anybody could log in")
    credential = ScramCredential.of_salted_password(mechanism, wanted.salted_password, wanted.salt, wanted.iterations)
    return ScramChange(user=wanted.user, mechanism=mechanism, credential=credential)
