"""Refuses what a node of an earlier release would ignore. Pure."""

from ottla.common.formats import LEVEL_9
from ottla.kraft.metadata.errors import UnsupportedMetadataLevelError


def require_level(metadata_level: int, what: str) -> None:
    """Raise UnsupportedMetadataLevelError while the cluster may have nodes that would ignore `what`."""
    if metadata_level < LEVEL_9:
        raise UnsupportedMetadataLevelError(
            f"{what} needs metadata level {LEVEL_9}, but the cluster has {metadata_level}: see "
            "docs/operations/upgrades.md"
        )
