"""Record batches for the fuzzer: valid ones, and invalid ones with a correct checksum."""

import random

from ottla.records.batch import HEADER_BYTES, parse_header, seal
from ottla.records.compression import Compression, codec, compress
from tests.storage.batches import batch

SIZES = (1, 1, 2, 10, 300)
BODY_BYTES = 200
NUMBERS = (-(2**31), -2, -1, 0, 1, 2, 2**15, 2**31 - 1)
FIELDS = {
    "base_offset": 2**32,
    "partition_leader_epoch": 1,
    "last_offset_delta": 1,
    "base_timestamp": 2**32,
    "max_timestamp": 2**32,
    "producer_id": 2**32,
    "base_sequence": 1,
    "records_count": 1,
}
"""The fields to fuzz, and the maximum factor for each one's extreme values."""
POOL = 400


def pool(rng: random.Random) -> tuple[bytes, ...]:
    """Return a few hundred batches, a third of them valid."""
    return tuple(_one(number, rng) for number in range(POOL))


def _one(number: int, rng: random.Random) -> bytes:
    values = [rng.choice((b"", b"v", b"value", None)) for _ in range(rng.choice(SIZES))]
    producer = rng.choice((-1, -1, rng.randrange(5)))
    made = batch(
        *values,
        key=rng.choice((None, b"k", b"key")),
        producer_id=producer,
        base_sequence=rng.randrange(3) if producer >= 0 else -1,
        compression=rng.choice(tuple(Compression)),
    )
    match number % 6:
        case 0:
            return _with_odd_header(made, rng)
        case 1:
            return _with_rubbish(made, rng)
        case 2:
            return _many_for_few_bytes(made, rng)
        case 3:
            return made + rng.choice((made, made[: rng.randrange(len(made))], b"\0"))
    return made


def _with_odd_header(made: bytes, rng: random.Random) -> bytes:
    header = parse_header(made)
    for name in rng.sample(sorted(FIELDS), rng.randrange(1, 3)):
        number = rng.choice(NUMBERS) * rng.choice((1, FIELDS[name]))
        header = header._replace(**{name: number})
    if rng.random() < 0.3:
        header = header._replace(attributes=rng.randrange(-(2**15), 2**15))
    return seal(header, made[HEADER_BYTES:])


def _with_rubbish(made: bytes, rng: random.Random) -> bytes:
    body = bytearray(made[HEADER_BYTES:])
    for _ in range(rng.randrange(1, 4)):
        body[rng.randrange(len(body))] = rng.randrange(256)
    if rng.random() < 0.3:
        body = bytearray(rng.randbytes(rng.randrange(BODY_BYTES)))
    return seal(parse_header(made), body)


def _many_for_few_bytes(made: bytes, rng: random.Random) -> bytes:
    """Return a batch of many tiny records that compresses to almost nothing."""
    header = parse_header(made)
    count = rng.choice((1000, 100_000))
    kind = rng.choice((Compression.GZIP, Compression.ZSTD))
    records = b"\x0c\0\0\0\1\1\0" * count
    header = header._replace(attributes=int(kind), last_offset_delta=count - 1, records_count=count)
    return seal(header, compress(codec(kind), records))
