"""Every reader survives whatever a node accepts: a record is delivered, or becomes a dead letter with its bytes."""

import asyncio
import base64
import json
import random
import time
import uuid
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from http import HTTPStatus
from typing import Any, Literal, NamedTuple
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import grpc
import pytest
from google.protobuf.json_format import MessageToDict, ParseDict
from hypothesis import Phase, given, settings
from hypothesis import strategies as st
from typer.testing import CliRunner

import ottla
from ottla.cli.main.program import app as program
from ottla.client.claim_checks.claim_check import has_claim_check
from ottla.client.stray_logs import StrayLogCopy, restore_stray_logs
from ottla.common.clock import wall_ms
from ottla.dead_letters.errors import DeadLetterNotFoundError
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.records.batch import iter_headers
from ottla.records.record import Record
from ottla.records.stream import decode_batches
from ottla.retries.core.expiry import expires_at_ms
from ottla.storage.log_config import HOUR_MS
from ottla.test_cluster.waiting import ConditionWait
from ottla.v1 import admin_pb2, log_pb2, log_pb2_grpc, messaging_pb2_grpc
from ottla.v1 import messaging_pb2 as pb
from tests.integration.messaging.grpc_consumer import Stream
from tests.integration.node_logs import COMPLAINTS
from tests.storage.any_batches import BATCHES, KNOWN_CASES, MAX, RawBatch
from tests.support.seeds import scaled
from tests.support.timeouts import LIMIT_S, LONG_LEASE

FETCH_BYTES = 2 << 20
SETTINGS = {**LONG_LEASE, "offsets.topic.num.partitions": "1", "group.initial.rebalance.delay.ms": "0"}


class Topic(NamedTuple):
    """What a node has accepted. undecodable: the bytes of these batches, by their last offsets."""

    name: str
    records: list[Record]
    undecodable: dict[int, bytes]

    @property
    def expired(self) -> list[Record]:
        now_ms = wall_ms()
        expiries = ((record, expires_at_ms(record.headers)) for record in self.records)
        return [record for record, expiry_ms in expiries if expiry_ms is not None and expiry_ms <= now_ms]


class Node:
    """One node, and its clients that need no SDK."""

    def __init__(self, cluster: LocalCluster, channel: grpc.Channel) -> None:
        self.bootstrap, self._http = cluster.bootstrap, cluster.nodes[0].http
        self.log: Any = log_pb2_grpc.LogServiceStub(channel)
        self.messaging: Any = messaging_pb2_grpc.MessagingServiceStub(channel)

    def http(self, path: str, body: object = None) -> str:
        data = None if body is None else json.dumps(body).encode()
        request = Request(f"http://{self._http}{path}", data, {"Content-Type": "application/json"})
        with urlopen(request, timeout=LIMIT_S) as response:
            return str(response.read().decode())

    def page(self, path: str) -> str:
        """Return a response of the console about a new topic, which it knows only after its list of topics expires."""
        wait = ConditionWait(f"the console has {path}", LIMIT_S)
        while True:
            try:
                return self.http(path)
            except HTTPError as error:
                with error:
                    if error.code != HTTPStatus.NOT_FOUND:
                        raise
                    wait.record_obstacle(error.read().decode())
            time.sleep(wait.pause_s)

    def command(self, line: str, *, fails: bool = False) -> tuple[bytes, str]:
        result = CliRunner().invoke(program, line.split(), env={"OTTLA_BOOTSTRAP": self.bootstrap})
        assert result.exit_code == fails, (line, result.exception, result.stderr)
        return result.stdout_bytes, result.stderr

    def fetch(self, topic: str) -> bytes:
        wanted = log_pb2.FetchPartition(topic=topic, max_bytes=FETCH_BYTES)
        response = self.log.Fetch(log_pb2.FetchRequest(partitions=[wanted], max_bytes=FETCH_BYTES), timeout=LIMIT_S)
        return bytes(response.partitions[0].batches)

    def fill(self, batches: Sequence[RawBatch]) -> Topic:
        """Create a topic with those of the batches that the node accepts, and an ordinary one after them."""
        topic, accepted = Topic(f"t{uuid.uuid4().hex}", [], {}), dict[int, RawBatch]()
        self.command(f"topics create {topic.name} --partitions 1")
        for batch in (*batches, RawBatch()):
            request = log_pb2.ProduceRequest(
                partitions=[log_pb2.PartitionProduce(topic=topic.name, batches=batch.encode())]
            )
            (result,) = self.log.Produce(request, timeout=LIMIT_S).partitions
            if not result.HasField("error"):
                accepted.setdefault(result.base_offset, batch)
            assert batch not in KNOWN_CASES or not result.HasField("error"), result
        data = self.fetch(topic.name)
        for batch, (position, header) in zip(accepted.values(), iter_headers(data), strict=True):
            stored = data[position : position + header.size]
            records, is_whole = batch.expected(stored)
            topic.records.extend(records)
            if not is_whole:
                topic.undecodable[header.last_offset] = stored
        return topic


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    port = free_base_port(1, random.Random())
    cluster = LocalCluster.init(tmp_path_factory.mktemp("node"), nodes=1, base_port=port, settings=SETTINGS)
    try:
        asyncio.run(cluster.up())
        with grpc.insecure_channel(cluster.bootstrap) as channel:
            yield Node(cluster, channel)
    finally:
        cluster.down()
    assert not COMPLAINTS.search(cluster.nodes[0].log.read_text())


async def until(what: str, condition: Callable[[], object]) -> None:
    wait = ConditionWait(what, LIMIT_S)
    while not condition():
        wait.record_obstacle("not yet")
        await asyncio.sleep(wait.pause_s)


async def assert_dead_letters(node: Node, group: str, topic: Topic, records: Iterable[Record]) -> None:
    """Wait until these records and the undecodable batches are the group's waiting dead letters."""
    expected = {record.offset: record for record in records}
    wait = ConditionWait(f"the dead letters of {group}", LIMIT_S)
    async with ottla.DeadLetters(group, bootstrap=node.bootstrap) as dead_letters:
        while True:
            entries = []
            with suppress(DeadLetterNotFoundError):
                entries = await dead_letters.find()
            offsets = sorted(entry.source.offset for entry in entries)
            if offsets == sorted([*expected, *topic.undecodable]):
                break
            wait.record_obstacle(f"they have the offsets {offsets}")
            await asyncio.sleep(wait.pause_s)
        for entry in entries:
            offset, (_, letter) = entry.source.offset, await dead_letters.dead_letter(entry.number)
            if offset in topic.undecodable:
                assert letter.value == topic.undecodable[offset]
            else:
                assert Record(offset, letter.timestamp_ms, letter.key, letter.value, letter.headers) == expected[offset]


def check_consumer(node: Node, topic: Topic) -> None:
    records, last_offsets = list[Record](), list[int]()
    with ottla.sync.Consumer(node.bootstrap, resolve_claim_checks=False) as consumer:
        consumer.assign([(topic.name, 0)])
        while len(records) < len(topic.records):
            try:
                polled = consumer.poll(LIMIT_S)
                assert polled
                records += [Record(*record[2:7]) for record in polled]
            except ottla.UnreadableRecordsError as error:
                last_offsets.append(error.next_offset - 1)
                consumer.seek((topic.name, 0), error.next_offset)
    assert (records, last_offsets) == (topic.records, list(topic.undecodable))


def as_record(message: ottla.Message) -> Record:
    return Record(message.offset, message.timestamp_ms, message.key, message.value, message.headers)


async def check_retries_and_redrive(node: Node, topic: Topic) -> None:
    """Each record waits in the retry log, becomes a dead letter, and succeeds after the redrive."""
    app, is_repaired = ottla.App(f"{topic.name}-app", bootstrap=node.bootstrap), False
    calls, handled = defaultdict[int, list[Record]](list), list[Record]()

    @app.listen(topic.name, retry=ottla.Retry(in_memory=1), dead_letter_expired=True)
    async def handle(message: ottla.Message) -> None:
        calls[message.offset].append(as_record(message))
        if not is_repaired:
            raise ottla.RetryLater("10ms") if message.attempt < 3 else ottla.DeadLetter
        handled.append(as_record(message))

    claim_checks = [record for record in topic.records if has_claim_check(record)]
    deliverable = [record for record in topic.records if record not in claim_checks]
    async with app, ottla.DeadLetters(app.group, bootstrap=node.bootstrap) as dead_letters:
        await assert_dead_letters(node, app.group, topic, topic.records)
        await asyncio.to_thread(check_dead_letter_views, node, app.group)
        is_repaired = True
        await dead_letters.redrive(await dead_letters.find())
        await until("the redriven records are handled", lambda: len(handled) == len(deliverable))
        await assert_dead_letters(node, app.group, topic, claim_checks)
    expired = topic.expired
    assert calls == {record.offset: [record] * (1 if record in expired else 4) for record in deliverable}


async def check_batch_handler_and_retry_topics(node: Node, topic: Topic) -> None:
    batch_app, topics_app = (ottla.App(f"{topic.name}-{name}", bootstrap=node.bootstrap) for name in "bt")
    handled, retried = list[Record](), list[ottla.Message]()

    @batch_app.listen(topic.name, batch=10, dead_letter_expired=True)
    async def handle_batch(messages: list[ottla.Message]) -> None:
        handled.extend(map(as_record, messages))

    @topics_app.listen(topic.name, retry=ottla.RetryTopics(2, "10ms"), dead_letter_expired=True)
    async def fail_once(message: ottla.Message) -> None:
        if message.attempt == 1:
            raise ottla.RetryLater("0s")
        retried.append(message)

    withheld = {*topic.expired, *filter(has_claim_check, topic.records)}
    deliverable = [record for record in topic.records if record not in withheld]
    async with batch_app, topics_app:
        await assert_dead_letters(node, batch_app.group, topic, withheld)
        await until("the batches are handled", lambda: len(handled) >= len(deliverable))
        await until("the retries are handled", lambda: len(retried) >= len(deliverable))
    assert sorted(handled) == deliverable
    assert Counter((message.key, message.value) for message in retried) == Counter(
        record[2:4] for record in deliverable
    )


def received_record(received: pb.ReceivedRecord) -> Record:
    record = received.record

    def field(name: Literal["key", "value"]) -> bytes | None:
        return getattr(record, name) if record.HasField(name) else getattr(record, f"{name}_text").encode() or None

    headers = tuple((header.key, header.value if header.HasField("value") else None) for header in record.headers)
    return Record(record.offset, record.timestamp_ms, field("key"), field("value"), headers)


def check_messaging(node: Node, topic: Topic, group: str, exchange: Callable[[pb.AcknowledgeRequest], Any]) -> None:
    """Each record is delivered twice, and then rejected. exchange: settles records, and returns the next ones."""
    expired, deliveries = topic.expired, list[Record]()
    expected = [record for record in topic.records if record not in expired for _ in range(2)]
    wait, nacks = ConditionWait(f"the deliveries to {group}", LIMIT_S), list[pb.Nack]()
    while nacks or len(deliveries) < len(expected):
        received = exchange(pb.AcknowledgeRequest(group=group, nack=nacks))
        deliveries += map(received_record, received)
        nacks = [pb.Nack(ack_id=record.ack_id, delay_ms=1, reject=record.delivery > 1) for record in received]
        wait.record_obstacle(f"there were {len(deliveries)} of {len(expected)}")
    assert sorted(deliveries, key=lambda record: record.offset) == expected
    asyncio.run(assert_dead_letters(node, group, topic, topic.records))


def check_consume_and_pull(node: Node, topic: Topic) -> None:
    def pull_request(group: str) -> pb.PullRequest:
        return pb.PullRequest(
            group=group, topics=[topic.name], max_records=100, max_wait_ms=100, dead_letter_expired=True
        )

    def pull(settled: pb.AcknowledgeRequest) -> Any:
        if settled.nack:
            node.messaging.Acknowledge(settled, timeout=LIMIT_S)
        return node.messaging.Pull(pull_request(settled.group), timeout=LIMIT_S).records

    def pull_over_http(settled: pb.AcknowledgeRequest) -> Any:
        if settled.nack:
            node.http("/ottla.v1.MessagingService/Acknowledge", MessageToDict(settled))
        response = node.http("/ottla.v1.MessagingService/Pull", MessageToDict(pull_request(settled.group)))
        return ParseDict(json.loads(response), pb.PullResponse()).records

    def consume(settled: pb.AcknowledgeRequest) -> Any:
        stream.say(nack=settled.nack)
        left = 2 * (len(topic.records) - len(topic.expired)) - len(taken)
        records = stream.take(len(taken) + 1)[len(taken) :] if left else []
        taken.extend(records)
        return records

    check_messaging(node, topic, f"{topic.name}-pull", pull)
    check_messaging(node, topic, f"{topic.name}-http", pull_over_http)
    taken: list[pb.ReceivedRecord] = []
    stream = Stream(node.messaging, f"{topic.name}-consume", [topic.name], dead_letter_expired=True)
    try:
        check_messaging(node, topic, f"{topic.name}-consume", consume)
    finally:
        stream.cancel()


def check_commands(node: Node, topic: Topic) -> None:
    def as_bytes(field: Any) -> bytes | None:
        return base64.b64decode(field["base64"]) if isinstance(field, dict) else field and field.encode()

    for options in ("--exit", f"--group {topic.name}-command -n {len(topic.records)}"):
        fails = options == "--exit" and bool(topic.undecodable)
        lines, errors = node.command(f"consume {topic.name} --from-beginning --json {options}", fails=fails)
        printed = [json.loads(line) for line in lines.splitlines()]
        assert [(line["timestamp_ms"], as_bytes(line["value"]) or b"") for line in printed] == [
            (record.timestamp_ms, record.value or b"") for record in topic.records
        ]
        assert errors.count("skipped the offsets") == len(topic.undecodable)
    node.command(f"consume {topic.name} --from-beginning --exit --format %T%k%v%h", fails=bool(topic.undecodable))
    node.command(f"offsets {topic.name} --timestamp {wall_ms()}")


def check_console(node: Node, topic: Topic) -> None:
    path = f"/api/v1/topics/{topic.name}/messages"
    for query in ("order=oldest", "order=newest", "filter=size(headers)>=0%26%26timestamp_ms==timestamp_ms"):
        lines = node.http(f"{path}?limit=1000&{query}").split("\n")
        events = [json.loads(line.removeprefix("data:")) for line in lines if '"records"' in line]
        shown = sorted((record["offset"], record["timestamp_ms"]) for event in events for record in event["records"])
        assert shown == [record[:2] for record in topic.records]
        assert bool(events[-1]["problems"]["unreadable"]) == bool(topic.undecodable)
    for record in topic.records:
        assert json.loads(node.http(f"{path}/0/{record.offset}"))["header_count"] == len(record.headers)
        download = f"{path}/download?from_offset={record.offset}&to_offset={record.offset}"
        assert json.loads(node.http(download))["timestamp_ms"] == record.timestamp_ms
        assert str(record.timestamp_ms) in node.http(f"{download}&file_format=csv")


def check_dead_letter_views(node: Node, group: str) -> None:
    node.command(f"dead-letters list {group}")
    node.page(f"/api/v1/groups/{group}/dead-letters")
    for entry in json.loads(node.command(f"dead-letters list {group} --json")[0]):
        node.command(f"dead-letters show {group} {entry['number']}")
        node.page(f"/api/v1/groups/{group}/dead-letters/{entry['number']}")


async def check_retry_views(node: Node, topic: Topic) -> None:
    app = ottla.App(f"{topic.name}-waiting", bootstrap=node.bootstrap)
    postponed: set[int] = set()

    @app.listen(topic.name, retry=ottla.Retry(in_memory=1))
    async def postpone(message: ottla.Message) -> None:
        postponed.add(message.offset)
        raise ottla.RetryLater("1h")

    async with app:
        await until("a record waits", lambda: postponed)
    await asyncio.to_thread(show_retries, node, topic, app.group)


def show_retries(node: Node, topic: Topic, group: str) -> None:
    node.command(f"retries list {group}")
    node.page(f"/api/v1/groups/{group}/retries")
    retries = json.loads(node.command(f"retries list {group} --json")[0])
    assert retries
    timestamps = {record.offset: record.timestamp_ms for record in topic.records}
    for offset in (retry["offset"] for retry in retries):
        node.command(f"retries show {group} {offset}")
        detail = node.page(f"/api/v1/groups/{group}/retries/{topic.name}/0/{offset}")
        assert f'"timestamp_ms":{timestamps[offset]},' in detail


def check_stray_log_restore(node: Node, topic: Topic) -> None:
    """The records are produced again, so a timestamp that the node refuses moves to a header."""
    data, target = node.fetch(topic.name), f"{topic.name}-restored"

    async def read_stray_log(_admin: object, _node_id: int, _folder: str, offset: int) -> bytes:
        return b"" if offset else data

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ottla.Admin, "read_stray_log", read_stray_log)
        copy = StrayLogCopy(1, admin_pb2.StrayLog(topic=topic.name))
        asyncio.run(restore_stray_logs(node.bootstrap, [copy], target, append=False))
    now_ms = wall_ms()
    expected = [
        (timestamp_ms if now_ms - MAX <= timestamp_ms <= now_ms + HOUR_MS else -1, key, value)
        for _, timestamp_ms, key, value, _ in topic.records
    ]
    restored = [record[1:4] for record in decode_batches(node.fetch(target))]
    assert len(restored) == len(expected) + len(topic.undecodable)
    assert [record for record in restored if record[2] not in topic.undecodable.values()] == expected
    timestamps = [
        int(dict(record.headers).get("ottla-original-timestamp") or record.timestamp_ms)
        for record in decode_batches(node.fetch(target))
        if record.value not in topic.undecodable.values()
    ]
    assert timestamps == [record[1] for record in topic.records]


def check_all_readers(node: Node, batches: Sequence[RawBatch]) -> None:
    topic = node.fill(batches)
    check_consumer(node, topic)
    check_commands(node, topic)
    check_console(node, topic)
    check_stray_log_restore(node, topic)
    check_consume_and_pull(node, topic)
    asyncio.run(check_retries_and_redrive(node, topic))
    asyncio.run(check_retry_views(node, topic))
    asyncio.run(check_batch_handler_and_retry_topics(node, topic))


@pytest.mark.level("ci")
def test_all_readers_survive_the_known_cases(node: Node) -> None:
    check_all_readers(node, KNOWN_CASES)


# An example takes seconds, which is too long for shrinking. The warning about its size would hide its failure.
@pytest.mark.filterwarnings("ignore:Generating overly large repr")
@pytest.mark.level("nightly")
@settings(max_examples=scaled(10), phases=[Phase.generate])
@given(batches=st.lists(BATCHES, min_size=10, max_size=20))
def test_all_readers_survive_any_batches(node: Node, batches: list[RawBatch]) -> None:
    check_all_readers(node, batches)
