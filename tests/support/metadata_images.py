"""Builds metadata images from records."""

from ottla.kraft.metadata import records as r
from ottla.kraft.metadata.delta import MetadataDelta
from ottla.kraft.metadata.image import EMPTY_IMAGE, MetadataImage


def image_of(*batch: r.Record, base: MetadataImage = EMPTY_IMAGE) -> MetadataImage:
    delta = MetadataDelta(base)
    delta.replay_all(batch)
    return delta.apply(base.offset + 1, 1)
