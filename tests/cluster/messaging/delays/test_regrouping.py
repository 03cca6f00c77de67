"""Stored batches of a topic that has since gained partitions."""

from uuid import UUID

from ottla.cluster.messaging.delays.records import DelayKey, DelayTarget, DelayValue
from ottla.cluster.messaging.delays.regrouping import has_moved_keys, regrouped
from ottla.records.batch import parse_header
from ottla.records.key_partition import partition_for_key
from ottla.records.record import BatchBuilder
from ottla.records.stream import decode_batches

REQUEST = 2**62 + 5
KEYS = [None, b"a", b"b", b"c", b"d", b"a"]


def kept(keys: list[bytes | None]) -> DelayValue:
    builder = BatchBuilder()
    for number, key in enumerate(keys):
        builder.append(7 + number, key, b"%d" % number, [("h", None)])
    batch = builder.build(producer_id=REQUEST, producer_epoch=0, base_sequence=0)
    return DelayValue(100, UUID(int=1), 1, batch)


def test_keys_move_to_their_current_partition_and_the_rest_stays() -> None:
    parts = regrouped(3, DelayKey(DelayTarget("t", 0), REQUEST), kept(KEYS))
    found = []
    for name, part in parts:
        assert (part.due_ms, part.partitions) == (100, 3)
        header = parse_header(part.batch)
        assert (header.producer_id, header.base_sequence) == (name.request, 0)
        for record in decode_batches(part.batch):
            wanted = 0 if record.key is None else partition_for_key(record.key, 3)
            assert name.target == ("t", wanted)
            found.append((record.value, record.timestamp_ms, record.headers))
    assert sorted(found) == [(b"%d" % each, 7 + each, (("h", None),)) for each in range(6)]


def test_a_batch_that_need_not_move_is_unchanged() -> None:
    assert not has_moved_keys(3, DelayKey(DelayTarget("t", 0), REQUEST), kept([None]))
