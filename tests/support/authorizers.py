"""Authorizers with given ACLs."""

from collections.abc import Iterable

from ottla.cluster.security.authorization.standard_authorizer import StandardAuthorizer
from ottla.kraft.metadata.acls import Acl
from ottla.kraft.metadata.delta import MetadataDelta
from ottla.kraft.metadata.image import EMPTY_IMAGE, MetadataImage
from ottla.kraft.metadata.records import LATEST_METADATA_LEVEL, AccessControlEntry, FeatureLevel
from ottla.kraft.metadata_cache import MetadataCache
from tests.support.clocks import SetClock


def image_of(acls: Iterable[Acl], level: int = LATEST_METADATA_LEVEL) -> MetadataImage:
    delta = MetadataDelta(EMPTY_IMAGE)
    delta.replay(FeatureLevel(metadata_level=level))
    delta.replay_all(AccessControlEntry(acl=each) for each in acls)
    return delta.apply(1, 1)


def loaded(metadata: MetadataCache, clock: SetClock | None = None, *, is_open: bool = False) -> StandardAuthorizer:
    authorizer = StandardAuthorizer(metadata, clock or SetClock(), ["User:root"], allow_if_no_acl=is_open)
    authorizer.mark_loaded()
    return authorizer
