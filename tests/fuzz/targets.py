"""Fuzz targets for untrusted bytes. Each must respond, or reject the input with the intended error.

A target accepts any bytes; any exception is a bug. `seeds` are valid inputs to start from.
"""

import asyncio
import io
import random
from collections.abc import Callable, Iterator, Mapping
from functools import cache
from importlib import import_module
from types import SimpleNamespace
from typing import Any, NamedTuple

from kio.serial import entity_reader, entity_writer

from ottla.cluster.client_traffic import ClientTraffic
from ottla.cluster.counters import RequestDurations, TrafficCounters
from ottla.cluster.errors import UnknownTopicOrPartitionError
from ottla.cluster.groups.records.classic import GroupMetadataKey, GroupMetadataValue
from ottla.cluster.groups.records.group_record import (
    DamagedGroupRecordError,
    GroupRecord,
    OffsetCommitKey,
    OffsetCommitValue,
    decode_record,
    encode_key,
    encode_value,
)
from ottla.cluster.groups.records.share import SHARE_KINDS
from ottla.cluster.limits.quota_buckets import ClientQuotas
from ottla.cluster.limits.send_budget import SendBudget
from ottla.cluster.listeners.kafka.apis.dispatcher import ApiDispatcher
from ottla.cluster.listeners.kafka.apis.fetch import KafkaFetch
from ottla.cluster.listeners.kafka.apis.produce import KafkaProduce
from ottla.cluster.listeners.kafka.fetch_sessions import FetchSessions
from ottla.cluster.listeners.kafka.racks import Racks
from ottla.cluster.listeners.kafka.request import Client, api
from ottla.cluster.replication.partition import Partition
from ottla.cluster.services.fetch import FetchService
from ottla.cluster.services.produce import ProduceService
from ottla.common.formats import UnknownFormatError
from ottla.kraft.metadata_cache import MetadataCache
from ottla.wire.api_keys import ApiKey
from ottla.wire.codec import decode, encode
from ottla.wire.errors import WireError
from ottla.wire.frames import FrameAssembler
from ottla.wire.headers import RequestHeader
from ottla.wire.produce import decode_produce
from ottla.wire.schema import Request, Response
from tests.cluster.served import Served
from tests.fuzz import grpc_frames
from tests.ottla.wire.samples import kio_entity, messages, sample
from tests.support.callers import ANYBODY
from tests.support.clocks import SetClock

Target = Callable[[bytes], None]
FRAME_BYTES = 4096
SCRATCH = bytearray(512)
# These requests have their own code paths instead of an entry in the handler table.
BY_HAND = (ApiKey.PRODUCE, ApiKey.FETCH, ApiKey.API_VERSIONS)


@cache
def kinds() -> list[tuple[type[Request | Response], int]]:
    """Every message in every version."""
    return list(messages())


class _Read(NamedTuple):
    kind: type[Request | Response]
    version: int
    found: Request | Response

    def written(self) -> bytes:
        return bytes(encode(self.found, self.version, self.version >= self.kind.FLEXIBLE))


def _read(data: bytes) -> _Read | None:
    """Decode a message. The first two bytes select its type and version."""
    if len(data) < 2:
        return None
    kind, version = kinds()[int.from_bytes(data[:2]) % len(kinds())]
    try:
        found = decode(kind, version, version >= kind.FLEXIBLE, memoryview(data)[2:])
    except WireError:
        return None
    return _Read(kind, version, found)


def message(data: bytes) -> None:
    """A message that decodes must survive a round trip."""
    read = _read(data)
    if read is not None:
        again = _read(data[:2] + read.written())
        assert repr(again) == repr(read)


def oracle(data: bytes) -> None:
    """Like `message`, but also compares with kio: if kio can decode the input or our encoding, it must encode like us.

    kio accepts null where Kafka does not allow it. It rejects the error codes, dates, durations and tagged fields that
    it does not know.
    """
    read = _read(data)
    if read is not None:
        ours = read.written()
        for source in (data[2:], ours):
            theirs = _rewritten_by_kio(read.kind, read.version, source)
            assert theirs in (None, ours), f"{read.kind.__name__} v{read.version}: {theirs!r}, not {ours!r}"


def _rewritten_by_kio(kind: type[Request | Response], version: int, data: bytes) -> bytes | None:
    entity = kio_entity(kind, version)
    out = io.BytesIO()
    try:
        found, _ = entity_reader(entity)(data, 0)
        entity_writer(entity)(out, found)
    except Exception:  # noqa: BLE001 - whatever it stumbles over
        return None
    return out.getvalue()


def produce(data: bytes) -> None:
    """Decode a Produce request. The first byte selects the version."""
    if data:
        try:
            found = decode_produce(memoryview(data)[1:], 3 + data[0] % 9)
        except WireError:
            return
        assert sum(len(each.records or b"") for each in found.partitions) < len(data)


def frames(data: bytes) -> None:
    """Feed the bytes in chunks. Frames must come out whole, and the assembler may hold at most FRAME_BYTES."""
    assembler = FrameAssembler(SCRATCH, FRAME_BYTES)
    portion, position = 1 + (data[0] if data else 0), 1
    got = b""
    while position < len(data):
        room = assembler.buffer()
        part = data[position : position + min(portion, len(room))]
        room[: len(part)] = part
        position += len(part)
        try:
            for frame in assembler.received(len(part)):
                got += len(frame).to_bytes(4) + bytes(frame)
        except WireError:
            break
        assert assembler.held_bytes <= FRAME_BYTES
    else:
        rest = data[1 + len(got) :]
        assert len(rest) < 4 + int.from_bytes(rest[:4]), "a complete frame was not returned"
    assert data[1:].startswith(got), "a frame differs from the received bytes"


def group_record(data: bytes) -> None:
    """Decode a group record. The first byte is the length of the key; the value follows the key."""
    if data:
        size = data[0]
        key, value = data[1 : 1 + size], data[1 + size :]
        try:
            found = decode_record(key, value or None)
        except DamagedGroupRecordError, UnknownFormatError:
            return
        if found is not None and found.value is not None:
            encode_value(found.value)


class _Slot:
    """Receives a response."""

    def answer(self, pieces: Any) -> None:
        for each in pieces:
            bytes(each)


def _nothing_here(topic: str, index: int) -> Partition:
    raise UnknownTopicOrPartitionError(f"there is no {topic}-{index}")


@cache
def _dispatcher() -> ApiDispatcher:
    apis = {}
    for kind, _ in kinds():
        if not issubclass(kind, Request) or kind.API_KEY in BY_HAND:
            continue
        response = getattr(import_module(kind.__module__), kind.__name__[:-7] + "Response")

        async def answer(client: Client, _request: Request, made: Any = response) -> Response:
            found = sample(made, client.api_version, random.Random(1))
            assert isinstance(found, Response)
            return found

        key, entry = api(kind, answer)
        apis[key] = entry
    handler = ProduceService(Served(_nothing_here), SetClock(), TrafficCounters())
    quotas = ClientQuotas(MetadataCache(), SetClock())
    fetch = KafkaFetch(
        FetchService(Served(_nothing_here), TrafficCounters()),
        FetchSessions(random.Random(1), SetClock()),
        MetadataCache(),
        Racks(1, MetadataCache(), {}),
        quotas,
        SendBudget(1 << 20),
    )
    nobody: Any = SimpleNamespace(connection_lost=None, transaction=lambda *_, **__: None)
    produce_api = KafkaProduce(handler, MetadataCache(), quotas, nobody, RequestDurations())
    return ApiDispatcher(produce_api, fetch, apis, MetadataCache(), nobody, lambda: 0, ClientTraffic())


@cache
def _loop() -> asyncio.AbstractEventLoop:
    return asyncio.new_event_loop()


async def _served(dispatcher: ApiDispatcher, client: Client, header: RequestHeader, frame: memoryview) -> Any:
    try:
        async with asyncio.timeout(0):
            return await dispatcher.serve(client, header, frame, lambda _: None)
    except TimeoutError:
        # The request is waiting, like a Fetch that finds no records. The fuzzer does not wait for it.
        return ()


def dispatch(data: bytes) -> None:
    """Dispatch a whole request on an empty broker."""
    dispatcher = _dispatcher()
    frame = memoryview(data)
    try:
        header = dispatcher.header(frame)
        client = Client(ANYBODY._replace(client_id=header.client_id), header.api_version)
        if header.api_key == ApiKey.PRODUCE:
            slot: Any = _Slot()
            dispatcher.produce.handle_produce(client, header, frame, slot, lambda: None)
            return
        if header.api_key == ApiKey.API_VERSIONS:
            dispatcher.api_versions(header, frame)
            return
        _Slot().answer(_loop().run_until_complete(_served(dispatcher, client, header, frame)))
    except WireError:
        return


TARGETS: Mapping[str, Target] = {
    "message": message,
    "oracle": oracle,
    "produce": produce,
    "frames": frames,
    "group_record": group_record,
    "dispatch": dispatch,
    "grpc_transport": grpc_frames.serve,
}


def seeds(name: str, rng: random.Random) -> Iterator[bytes]:
    """Yield valid inputs for a target."""
    if name == "grpc_transport":
        yield from grpc_frames.seeds(rng)
        return
    if name == "group_record":
        for record in (
            GroupRecord(OffsetCommitKey(group="g", topic="t", partition=3), OffsetCommitValue(offset=7)),
            GroupRecord(GroupMetadataKey(group="g"), GroupMetadataValue(protocol="range", leader="a")),
            *(GroupRecord(key(group="g"), value()) for key, value in SHARE_KINDS),
        ):
            head = encode_key(record.key)
            yield bytes([len(head)]) + head + (encode_value(record.value) or b"")
        return
    for number, (kind, version) in enumerate(kinds()):
        flexible = version >= kind.FLEXIBLE
        body = bytes(encode(sample(kind, version, rng), version, flexible))
        is_request = issubclass(kind, Request)
        header = kind.API_KEY.to_bytes(2) + version.to_bytes(2) + bytes(4) + b"\0\1c"
        request = header + (b"\0" if flexible else b"") + body
        if name in ("message", "oracle"):
            yield number.to_bytes(2) + body
        elif name == "dispatch" and is_request:
            yield request
        elif name == "frames" and is_request and version == kind.VERSIONS[0]:
            yield bytes([rng.randrange(256)]) + len(request).to_bytes(4) + request
        elif name == "produce" and is_request and kind.API_KEY == ApiKey.PRODUCE:
            yield bytes([version - 3]) + body


def mutated(data: bytes, rng: random.Random) -> bytes:
    """Return a valid input with a few random corruptions."""
    changed = bytearray(data)
    for _ in range(rng.randrange(1, 5)):
        place = rng.randrange(len(changed) + 1)
        match rng.randrange(5):
            case 0:
                del changed[place:]
            case 1:
                changed[place : place + rng.randrange(1, 5)] = b""
            case 2:
                changed[place:place] = rng.randbytes(rng.randrange(1, 5))
            case 3:
                size = rng.choice((1, 2, 4))
                changed[place : place + size] = rng.choice((b"\0", b"\xff", b"\x7f", b"\x80")) * size
            case _:
                if place < len(changed):
                    changed[place] ^= 1 << rng.randrange(8)
    return bytes(changed)
