"""The features in ApiVersions responses (KIP-584). Tools show them and check `group.version`."""

from typing import NamedTuple

from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.records import LATEST_METADATA_LEVEL, MIN_METADATA_LEVEL
from ottla.wire.messages.api_versions import FinalizedFeatureKey, SupportedFeatureKey

GROUP_VERSION = 1
"""The level with KIP-848 groups."""
TRANSACTION_VERSION = 2
"""The level with KIP-890 transactions."""
SHARE_VERSION = 1
"""The level with share groups, but without their dead-letter queues."""
LEVEL_ZERO_FROM_VERSION = 4
"""Java clients 3.3 to 3.7 reject a response with a supported feature that begins at level 0. Like Kafka, Ottla omits
such features from the versions of ApiVersions that these clients send (KAFKA-17492)."""


class Features(NamedTuple):
    """The features of an ApiVersions response (KIP-584)."""

    supported: tuple[SupportedFeatureKey, ...]
    epoch: int
    """The offset of the metadata, which increases with every change."""
    finalized: tuple[FinalizedFeatureKey, ...]


def features(image: MetadataImage, api_version: int) -> Features:
    """Return the features of this broker and the finalized ones of the cluster. `metadata.version` is Ottla's metadata
    level, not Kafka's.
    """
    level = image.metadata_level
    supported: tuple[SupportedFeatureKey, ...] = (
        SupportedFeatureKey(name="group.version", max_version=GROUP_VERSION),
        SupportedFeatureKey(name="metadata.version", min_version=MIN_METADATA_LEVEL, max_version=LATEST_METADATA_LEVEL),
        SupportedFeatureKey(name="share.version", max_version=SHARE_VERSION),
        SupportedFeatureKey(name="transaction.version", max_version=TRANSACTION_VERSION),
    )
    if api_version < LEVEL_ZERO_FROM_VERSION:
        supported = tuple(feature for feature in supported if feature.min_version > 0)
    if not level:
        # There is no metadata from a controller yet.
        return Features(supported, -1, ())
    levels = {
        "group.version": GROUP_VERSION,
        "metadata.version": level,
        "transaction.version": TRANSACTION_VERSION,
        "share.version": SHARE_VERSION,
    }
    finalized = tuple(
        FinalizedFeatureKey(name=name, max_version_level=version, min_version_level=version)
        for name, version in levels.items()
    )
    return Features(supported, image.offset, finalized)
