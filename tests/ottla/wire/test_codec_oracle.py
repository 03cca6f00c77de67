"""kio, which is generated from Kafka's schemas, decodes our messages and encodes them to the same bytes."""

import io
import random

import pytest
from kio.serial import entity_reader, entity_writer

from ottla.wire.codec import encode, reader_of
from ottla.wire.schema import Request, Response
from tests.ottla.wire.samples import kio_entity, messages, sample

SAMPLES = 12


@pytest.mark.parametrize(
    ("message", "version"), list(messages()), ids=lambda value: getattr(value, "__name__", f"v{value}")
)
def test_every_version_of_every_message_has_the_same_bytes_as_in_kio(
    message: type[Request | Response], version: int
) -> None:
    entity = kio_entity(message, version)
    flexible = version >= message.FLEXIBLE
    assert flexible == entity.__flexible__
    rng = random.Random(f"{message.__name__} {version}")
    for _ in range(SAMPLES):
        value = sample(message, version, rng)
        ours = bytes(encode(value, version, flexible))
        theirs, size = entity_reader(entity)(ours, 0)
        assert size == len(ours)
        out = io.BytesIO()
        entity_writer(entity)(out, theirs)
        assert out.getvalue() == ours
        found, end = reader_of(message, version, flexible)(memoryview(ours), 0)
        assert (found, end) == (value, len(ours))
