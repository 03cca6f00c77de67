"""Sets and removes SCRAM credentials in the metadata log (KIP-554). Pure: callers pass the source of randomness."""

import random
from collections.abc import Sequence

from msgspec import structs

from ottla.kraft.metadata.draft import ControllerResult, Draft
from ottla.kraft.metadata.errors import (
    DuplicateResourceError,
    MetadataError,
    PolicyViolationError,
    Refusal,
    ResourceNotFoundError,
    UnacceptableCredentialError,
)
from ottla.kraft.metadata.records import DecoyKey, RemoveUserScramCredential, UserScramCredential
from ottla.kraft.metadata.replies import AlteredUser, ScramCredentialsAltered
from ottla.kraft.metadata.requests import AlterUserScramCredentials, ScramChange
from ottla.kraft.metadata.scram import ITERATIONS_MAX, ITERATIONS_MIN, ScramCredential

CHANGES_PER_REQUEST = 1000
USERS_MAX = 50_000
USER_NAME_MAX = 255
SALT_BYTES_MAX = 1024
DECOY_KEY_BYTES = 32


def alter_credentials(draft: Draft, request: AlterUserScramCredentials, secrets: random.Random) -> ControllerResult:
    """Change credentials; the changes of each user succeed or fail together.

    The cluster's first credential comes with the decoy key, which `secrets` provides. Raises PolicyViolationError.
    """
    if len(request.changes) > CHANGES_PER_REQUEST:
        raise PolicyViolationError(
            f"a request with {len(request.changes)} credentials; the maximum is {CHANGES_PER_REQUEST}: split it"
        )
    if request.only_first and draft.image.decoy_key:
        return draft.result(ScramCredentialsAltered(users=()))
    by_user: dict[str, list[ScramChange]] = {}
    for change in request.changes:
        by_user.setdefault(change.user, []).append(change)
    users = []
    for user, changes in by_user.items():
        try:
            _check_user(draft, user, changes)
        except MetadataError as error:
            users.append(AlteredUser(user=user, refusal=Refusal.of(error)))
            continue
        for change in changes:
            _change(draft, change)
        users.append(AlteredUser(user=user))
    if draft.records and not draft.image.decoy_key:
        draft.emit(DecoyKey(key=secrets.randbytes(DECOY_KEY_BYTES)))
    return draft.result(ScramCredentialsAltered(users=tuple(users)))


def _change(draft: Draft, change: ScramChange) -> None:
    if change.credential is None:
        draft.emit(RemoveUserScramCredential(user=change.user, mechanism=change.mechanism))
        return
    credential, old = change.credential, draft.image.scram_credentials.get(change.user, {}).get(change.mechanism)
    if old is not None and not credential.sessions_id:
        credential = structs.replace(credential, sessions_id=old.sessions_id)
    draft.emit(UserScramCredential(user=change.user, mechanism=change.mechanism, credential=credential))


def _check_user(draft: Draft, user: str, changes: Sequence[ScramChange]) -> None:
    if not 0 < len(user) <= USER_NAME_MAX:
        raise UnacceptableCredentialError(f"a user name needs 1 to {USER_NAME_MAX} characters, this has {len(user)}")
    deletes = {change.credential is None for change in changes}
    if len(deletes) > 1 or len({change.mechanism for change in changes}) < len(changes):
        raise DuplicateResourceError(f"the request changes the credentials of {user!r} twice: send two requests")
    known = draft.image.scram_credentials
    for change in changes:
        if change.credential is not None:
            _check_credential(user, change.credential)
        elif change.mechanism not in known.get(user, {}):
            raise ResourceNotFoundError(f"user {user!r} has no credential for {change.mechanism.sasl_name}")
    if user not in known and len(known) + len(draft.delta.changed_users) >= USERS_MAX:
        raise PolicyViolationError(f"the cluster has {USERS_MAX} users, the maximum: delete some before {user!r}")


def _check_credential(user: str, credential: ScramCredential) -> None:
    if not ITERATIONS_MIN <= credential.iterations <= ITERATIONS_MAX:
        raise UnacceptableCredentialError(
            f"the credential of {user!r} has {credential.iterations} iterations: use {ITERATIONS_MIN} to "
            f"{ITERATIONS_MAX}"
        )
    if not 0 < len(credential.salt) <= SALT_BYTES_MAX:
        raise UnacceptableCredentialError(
            f"the salt of {user!r} has {len(credential.salt)} bytes: use 16 to {SALT_BYTES_MAX} random bytes"
        )
