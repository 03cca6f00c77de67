"""Responses to right and wrong requests of transactional producers, and what readers and operators then see."""

from collections.abc import Callable, Iterable
from functools import partial
from typing import Any

from ottla.records.batch import iter_headers
from ottla.records.record import decode_batch
from ottla.wire.messages.describe_producers import DescribeProducersRequest, TopicRequest
from ottla.wire.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from ottla.wire.messages.find_coordinator import FindCoordinatorRequest
from ottla.wire.messages.list_transactions import ListTransactionsRequest
from ottla.wire.messages.write_txn_markers import WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest
from tests.compat.bridge_scenarios import NEW, Mixed
from tests.compat.group import Group
from tests.compat.produce_scenarios import NOW_MS, batch, send
from tests.compat.read_scenarios import offsets
from tests.compat.target import Target, code
from tests.compat.transaction import TRANSACTION_KEY, Producer

UNCOMMITTED, COMMITTED = 0, 1


def _topic(target: Target) -> str:
    """A marker is much younger than the records, and would begin a new segment, at which Kafka ends a fetch."""
    return target.topic(segment_ms=str(2**62), retention_ms="-1")


def _fetch(target: Target, topic: str, isolation: int, offset: int = 0, **options: Any) -> Any:
    partition = FetchPartition(fetch_offset=offset, partition_max_bytes=1 << 20)
    request = FetchRequest(isolation_level=isolation, topics=(FetchTopic(topic=topic, partitions=(partition,)),))
    node = options.get("node") or target.leader(topic)
    return target.call(request, options.get("version", 12), node).responses[0].partitions[0]


def read(target: Target, topic: str, isolation: int = COMMITTED, offset: int = 0, **options: Any) -> Any:
    """[error, high watermark, last stable offset, the offsets that a client delivers, its next position].

    A broker may send aborted batches and list their transactions, or leave them out. A client must see the same.
    """
    response = _fetch(target, topic, isolation, offset, **options)
    starts = {(aborted.first_offset, aborted.producer_id) for aborted in response.aborted_transactions or ()}
    aborting, delivered = set[int](), []
    for position, header in iter_headers(response.records or b""):
        begun = {start for start in starts if start[0] < header.next_offset}
        aborting |= {producer_id for _, producer_id in begun}
        starts -= begun
        if header.is_control:
            aborting.discard(header.producer_id)
        elif header.producer_id not in aborting:
            delivered += [record.offset for record in decode_batch(response.records, position)]
        offset = header.next_offset
    return [code(response.error_code), response.high_watermark, response.last_stable_offset, delivered, offset]


def markers(target: Target, topic: str) -> Any:
    """[offset, attributes, epoch, sequence, key, length of the value] of each marker in partition 0."""
    batches = _fetch(target, topic, UNCOMMITTED).records or b""
    return [
        [
            *(record.offset, header.attributes, header.producer_epoch, header.base_sequence),
            *((record.key or b"").hex(), len(record.value or b"")),
        ]
        for position, header in iter_headers(batches)
        if header.is_control
        for record in decode_batch(batches, position)
    ]


def producers(target: Target, topic: str) -> Any:
    """[epoch, last sequence, whether it has a coordinator epoch, start of its transaction] of each producer."""
    request = DescribeProducersRequest(topics=(TopicRequest(name=topic, partition_indexes=(0,)),))
    return [
        [state.producer_epoch, state.last_sequence, state.coordinator_epoch >= 0, state.current_txn_start_offset]
        for state in target.call(request, 0, target.leader(topic)).topics[0].partitions[0].active_producers
    ]


def _at_epoch_2(target: Target) -> Producer:
    producer = Producer(target)
    producer.init()
    producer.init()
    return producer


def _with_wrong_identities(producer: Producer, ask: Callable[..., Any]) -> dict[str, Any]:
    return {name: ask(**fields) for name, fields in producer.wrong_identities().items()}


def find_coordinator(target: Target, version: int) -> Any:
    producer = Producer(target)
    request = FindCoordinatorRequest(key=producer.name, coordinator_keys=(producer.name,), key_type=TRANSACTION_KEY)
    response = target.call(request, version)
    coordinator = response.coordinators[0] if version >= 4 else response
    return [code(coordinator.error_code), (coordinator.host, coordinator.port) == producer.node]


def init(target: Target, version: int) -> Any:
    producer = Producer(target)
    ask = partial(producer.init, version)
    answers = {
        "new": producer.describe(),
        "again": ask(),
        "an empty id": ask(transactional_id=""),
        "timeouts": [ask(transaction_timeout_ms=timeout_ms) for timeout_ms in (-1, 0, 900_001, 900_000)],
    }
    if version >= 3:
        current = {"producer_id": producer.id, "producer_epoch": producer.epoch}
        answers |= {f"only {name}": ask(**{name: value}) for name, value in current.items()}
        answers |= _with_wrong_identities(producer, partial(ask, **current))
        answers |= {"the current epoch": ask(**current), "its retry": ask(**current)}
    return answers | {"then": producer.describe()}


def add_partitions(target: Target, version: int) -> Any:
    producer, topic = _at_epoch_2(target), _topic(target)
    ask = partial(producer.add, (topic, 0), version=version)
    return _with_wrong_identities(producer, ask) | {
        "an empty id": ask(transactional_id=""),
        "an unknown topic": ask((target.name(), 0)),
        "unknown partitions": ask((topic, 9), (topic, -1)),
        "nothing was added": producer.describe(),
        "one": ask(),
        "again, and another": ask((topic, 1)),
        "then": producer.describe(),
    }


def add_offsets(target: Target, version: int) -> Any:
    producer = _at_epoch_2(target)
    ask = partial(producer.add_offsets, Group(target), version)
    return _with_wrong_identities(producer, ask) | {
        "an empty id": ask(transactional_id=""),
        "nothing was added": producer.describe(),
        "twice": [ask(), ask()],
        "then": producer.describe(),
    }


def end(target: Target, version: int) -> Any:
    producer, topic = _at_epoch_2(target), _topic(target)
    ask = partial(producer.end, version)
    answers = {"commit nothing": ask(), "abort nothing": ask(commit=False)}
    for number, outcome in enumerate(("commit", "abort")):
        producer.begin(topic, 0 if version >= 5 else number)
        commit, epoch = outcome == "commit", producer.epoch
        answers |= {
            f"{outcome} wrongly": _with_wrong_identities(producer, partial(ask, commit=commit)),
            outcome: ask(commit=commit),
            f"retry of {outcome}": ask(commit=commit, producer_epoch=epoch),
            f"opposite of {outcome}": ask(commit=not commit, producer_epoch=epoch),
            f"after {outcome}": [producer.describe(), producers(target, topic)],
            f"commit and abort nothing after {outcome}": [ask(), ask(commit=False)],
        }
    return answers | {"markers": markers(target, topic), "read": read(target, topic)}


def produce(target: Target, version: int) -> Any:
    producer, topic = _at_epoch_2(target), _topic(target)
    ask = partial(producer.produce, topic, version=version)
    return _with_wrong_identities(producer, ask) | {
        "no transactional id": ask(transactional_id=None),
        "an unknown transactional id": ask(transactional_id=target.name()),
        "nothing was added": producer.describe(),
        "not added": ask(),
        "added": [producer.add((topic, 0)), ask()],
        "a duplicate": ask(),
        "a gap": ask(5),
        "the next": ask(1),
        "not transactional while open": ask(2, transactional=False),
        "an old epoch while open": ask(2, producer_epoch=0),
        "a future epoch while open": ask(producer_epoch=9),
        "producers": producers(target, topic),
        "commit": producer.end(5 if version >= 12 else 3),
        "late": ask(2, producer_epoch=2),
        "read": read(target, topic),
    }


def first_sequences(target: Target) -> Any:
    """With KIP-890, each transaction begins with sequence 0. Produce 12 also takes records without a transaction."""
    producer, topic = Producer(target), _topic(target)
    ask = partial(producer.produce, topic, version=12)
    return [ask(3), ask(), producer.end(5), ask(1), ask(), send(target, topic, batch(), version=12)]


def commit_offsets(target: Target, version: int) -> Any:
    producer, topic, group = _at_epoch_2(target), _topic(target), Group(target)
    ask = partial(producer.commit_offset, group, topic, version=version)
    finish = partial(producer.end, version)
    fetch = partial(group.fetch, topic, 0, 1, stable=True)
    return _with_wrong_identities(producer, ask) | {
        "an unknown transactional id": ask(transactional_id=target.name()),
        "not added": ask(),
        "added": [producer.add_offsets(group), ask()],
        "an unknown topic": producer.commit_offset(group, target.name(), version=version),
        "an unknown partition": ask(partition=9),
        "long metadata": ask(note="x" * 5000),
        "pending": [fetch(), fetch(stable=False)],
        "pending, all topics": fetch(everything=True),
        "committed": [finish(), fetch()],
        "pending again": [producer.add_offsets(group), ask(7), fetch(everything=True), fetch(stable=False)],
        "aborted": [finish(commit=False), fetch()],
        "a later plain commit wins": [producer.add_offsets(group), ask(8), group.commit(topic, 6), finish(), fetch()],
    }


def members(target: Target, version: int) -> Any:
    """KIP-447: the group fences a producer whose consumer is no longer a member."""
    producer, classic, unknown, new = Producer(target), Group(target), Group(target), Mixed(target)
    member, generation = classic.settled("static")
    epoch = new.beat(0)[1]

    def ask(group: Group, member: str, generation: int, instance: str | None = None) -> Any:
        producer.add_offsets(group)
        fields: dict[str, Any] = {
            "member_id": member,
            "generation_id_or_member_epoch": generation,
            "group_instance_id": instance,
        }
        return producer.commit_offset(group, new.topic, version=version, **fields)

    return {
        "an unknown group": ask(unknown, member, generation),
        "a member": ask(classic, member, generation, "static"),
        "another generation": ask(classic, member, generation + 1),
        "an unknown member": ask(classic, "nobody", generation),
        "a replaced static member": ask(classic, "nobody", generation, "static"),
        "no member": ask(classic, "", -1),
        "KIP-848: a member": ask(new.group, NEW, epoch),
        "KIP-848: an old epoch": ask(new.group, NEW, epoch - 1),
        "KIP-848: a future epoch": ask(new.group, NEW, epoch + 1),
        "KIP-848: an unknown member": ask(new.group, "nobody", epoch),
        "KIP-848: no member": ask(new.group, "", -1),
    }


def _after_fencing(producer: Producer, topic: str) -> dict[str, Any]:
    return {
        "state": producer.describe(),
        "produce": producer.produce(topic, 1, producer_epoch=0),
        "add": producer.add((topic, 0), producer_epoch=0),
        "commit": producer.end(producer_epoch=0),
        "abort": producer.end(commit=False, producer_epoch=0),
        "markers": markers(producer.target, topic),
        "read": read(producer.target, topic),
        "init with the old epoch": producer.init(producer_id=producer.id, producer_epoch=0),
    }


def fenced(target: Target) -> Any:
    producer, topic = Producer(target), _topic(target)
    producer.begin(topic)
    return {"init": producer.init()} | _after_fencing(producer, topic)


def timed_out(target: Target) -> Any:
    """The transaction has no record, because a slow machine could not write one in time."""
    producer, topic = Producer(target, timeout_ms=1000), _topic(target)
    producer.add((topic, 0))
    target.until(lambda: producer.state().transaction_state == "CompleteAbort")
    return _after_fencing(producer, topic)


def wrong_coordinator(target: Target) -> Any:
    producer, topic, group = Producer(target), _topic(target), Group(target)
    producer.add_offsets(group)
    nodes = {(broker.host, broker.port) for broker in target.metadata().brokers}
    producer.node, group.node = min(nodes - {producer.node}), min(nodes - {group.node})
    return [
        *(producer.init(), producer.add((topic, 0)), producer.add_offsets(group)),
        *(producer.commit_offset(group, topic), producer.end(), producer.describe()[0]),
    ]


def readers(target: Target) -> Any:
    """Two overlapping transactions abort in reverse order, a third commits, and a plain record is between them."""
    first, second, topic = Producer(target), Producer(target), _topic(target)

    def visible() -> Any:
        return {
            "committed": [read(target, topic, version=version) for version in (4, 12)],
            "from offset 2": read(target, topic, offset=2),
            "uncommitted": read(target, topic, UNCOMMITTED),
            "has a list": [_fetch(target, topic, level).aborted_transactions is not None for level in (0, 1)],
            "ends": [offsets(target, topic, -1, isolation_level=level)[:2] for level in (0, 1)],
            "by time": [offsets(target, topic, NOW_MS, isolation_level=level)[:2] for level in (0, 1)],
        }

    first.begin(topic)
    second.begin(topic)
    send(target, topic, batch())
    second.end(commit=False)
    answers = {"the first is open": visible()}
    first.end(commit=False)
    first.begin(topic, 1)
    answers["the third is open"] = visible()
    first.end()
    from_follower = partial(read, target, topic, node=target.follower(topic))
    target.until(lambda: from_follower()[2] == read(target, topic)[2])
    return answers | {"none is open": visible(), "a follower": from_follower()}


def write_markers(target: Target, version: int) -> Any:
    """What `kafka-transactions abort` sends."""
    producer, topic = _at_epoch_2(target), _topic(target)
    leader = target.leader(topic)

    def ask(name: str = topic, node: tuple[str, int] = leader, **fields: Any) -> str:
        fields = {"producer_id": producer.id, "producer_epoch": producer.epoch, "coordinator_epoch": 1000} | fields
        marker = WritableTxnMarker(topics=(WritableTxnMarkerTopic(name=name, partition_indexes=(0,)),), **fields)
        response = target.call(WriteTxnMarkersRequest(markers=(marker,)), version, node)
        return code(response.markers[0].topics[0].partitions[0].error_code)

    producer.begin(topic)
    answers = {
        "an unknown topic": ask(target.name()),
        "a follower": ask(node=target.follower(topic)),
        "an old epoch": ask(producer_epoch=0),
        "still open": read(target, topic),
        "abort": [ask(), read(target, topic), producers(target, topic)],
        "again": ask(),
    }
    producer.begin(topic, 1)
    return answers | {"an old coordinator": ask(coordinator_epoch=999), "commit": ask(transaction_result=True)}


def list_transactions(target: Target, version: int) -> Any:
    producer = Producer(target)

    def ask(**filters: Any) -> Any:
        response = target.call(ListTransactionsRequest(**filters), version, producer.node)
        states = [state.transaction_state for state in response.transaction_states if state.producer_id == producer.id]
        return [code(response.error_code), response.unknown_state_filters, states]

    target.until(lambda: ask()[0] == "NONE")
    answers = {"new": ask()}
    producer.add_offsets(Group(target))
    answers |= {
        "states": [ask(state_filters=states) for states in (("Ongoing", "Dead"), ("Empty",), ("ongoing",))],
        "producers": [ask(producer_id_filters=(producer.id + step,)) for step in (0, 1)],
    }
    if version >= 1:
        answers["older than an hour"] = ask(duration_filter=3_600_000)
    if version >= 2:
        answers["patterns"] = [ask(transactional_id_pattern=pattern) for pattern in ("oracle-.*", "oracle", "", "(")]
    return answers


def _by_version(name: str, scenario: Callable[..., Any], versions: Iterable[int]) -> dict[str, Callable[[Target], Any]]:
    return {f"transactions: {name} {version}": partial(scenario, version=version) for version in versions}


SCENARIOS: dict[str, Callable[[Target], Any]] = {
    **_by_version("FindCoordinator", find_coordinator, range(1, 7)),
    **_by_version("InitProducerId", init, range(6)),
    **_by_version("AddPartitionsToTxn", add_partitions, range(4)),
    **_by_version("AddOffsetsToTxn", add_offsets, range(5)),
    **_by_version("EndTxn", end, range(6)),
    **_by_version("Produce", produce, (3, 10, 11, 12)),
    **_by_version("TxnOffsetCommit", commit_offsets, range(6)),
    **_by_version("members in TxnOffsetCommit", members, range(3, 6)),
    **_by_version("WriteTxnMarkers", write_markers, (1, 2)),
    **_by_version("ListTransactions", list_transactions, range(3)),
    "transactions: first sequences": first_sequences,
    "transactions: fenced": fenced,
    "transactions: timed out": timed_out,
    "transactions: the wrong coordinator": wrong_coordinator,
    "transactions: readers": readers,
}
