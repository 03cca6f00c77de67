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
    ends_sessions: bool = False
    """Kafka's API never does."""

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
        credentials = self._admin.current_image().scram_credentials
        counts = Counter(names)

        def described(name: str) -> DescribedUser:
            if counts[name] > 1:
                return DescribedUser(name, {}, DuplicateResourceError(f"the request names user {name!r} twice"))
            if name not in credentials:
                return DescribedUser(name, {}, ResourceNotFoundError(f"user {name!r} has no SCRAM credentials"))
            return DescribedUser(
                name, {mechanism: credential.iterations for mechanism, credential in sorted(credentials[name].items())}
            )

        return await map_in_pieces(counts or await sort_in_pieces(credentials), described)

    async def alter_users(
        self, caller: Caller, credentials: Sequence[RequestedCredential], time_left_s: float | None
    ) -> dict[str, Refusal | None]:
        """Change credentials, and return the refusal or None for each user. Raises the errors of the controller."""
        if len(credentials) > CHANGES_PER_REQUEST:
            raise PolicyViolationError(
                f"a request with {len(credentials)} credentials; the maximum is {CHANGES_PER_REQUEST}: split it"
            )
        outcomes: dict[str, Refusal | None] = dict.fromkeys(credential.user for credential in credentials)
        changes = []
        for credential in credentials:
            try:
                self._check_super_user(caller, credential.user)
                changes.append(_change(credential))
            except OttlaError as error:
                outcomes[credential.user] = Refusal.of(error)
        valid = tuple(change for change in changes if outcomes[change.user] is None)
        if valid:
            reply = await self._admin.change(caller, AlterUserScramCredentials(changes=valid), time_left_s)
            assert isinstance(reply, ScramCredentialsAltered), reply
            outcomes |= {result.user: result.refusal for result in reply.users}
        return outcomes

    def _check_super_user(self, caller: Caller, user: str) -> None:
        """Raise AuthorizationError if the change would let a caller log in as a super user, or lock one out."""
        if isinstance(self._authorizer, StandardAuthorizer) and not self._authorizer.may_act_as(
            caller, "AlterUserScramCredentials", f"User:{user}"
        ):
            raise AuthorizationError(
                CLUSTER, f"{caller.principal} may not change the credentials of {user!r}: only a super user may"
            )


def _change(request: RequestedCredential) -> ScramChange:
    """Derive the keys here, so that the salted password does not travel to the controller."""
    if len(request.user) > USER_NAME_MAX or len(request.salt) > SALT_BYTES_MAX:
        raise UnacceptableCredentialError(
            f"a user name may have {USER_NAME_MAX} characters and a salt {SALT_BYTES_MAX} bytes; this credential has "
            f"{len(request.user)} and {len(request.salt)}"
        )
    try:
        mechanism = ScramMechanism(request.mechanism)
    except ValueError:
        raise UnknownScramMechanismError(
            f"there is no SCRAM mechanism {request.mechanism}: SCRAM-SHA-256 is 1, SCRAM-SHA-512 is 2"
        ) from None
    if request.salted_password is None:
        return ScramChange(user=request.user, mechanism=mechanism)
    if not request.salted_password:
        raise UnacceptableCredentialError(f"the salted password of {request.user!r} is empty: anybody could log in")
    credential = ScramCredential.of_salted_password(
        mechanism, request.salted_password, request.salt, request.iterations
    )
    if request.ends_sessions:
        credential = credential.ending_sessions()
    return ScramChange(user=request.user, mechanism=mechanism, credential=credential)
