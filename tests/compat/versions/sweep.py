"""Sends every advertised version of every API to one broker, with odd lists and strings. kafka.json has the outcomes
with Apache Kafka.

    python -m tests.compat.versions.sweep record 127.0.0.1:29091    ask a new Apache Kafka that has SETTINGS
    python -m tests.compat.versions.sweep compare 127.0.0.1:9092    ask any broker and print the differences

An outcome lists the error codes of a response with their places, and its null and empty lists. It has no other
values, because the scenarios of `oracle.py` compare those.
"""

import json
import sys
import time
from collections.abc import Iterator, Mapping
from itertools import groupby
from pathlib import Path
from typing import NamedTuple
from uuid import UUID

from ottla.wire.api_keys import ApiKey
from ottla.wire.api_versions import ADVERTISED
from ottla.wire.messages.create_topics import CreatableTopic, CreateTopicsRequest
from ottla.wire.messages.list_offsets import ListOffsetsRequest
from ottla.wire.schema import KafkaMessage, Request
from tests.compat.group import Group
from tests.compat.share import ShareGroup, ShareSession
from tests.compat.target import CLOSED, ClosedError, Target, code
from tests.compat.transaction import Producer
from tests.compat.versions.requests import Names, build, strings, variants
from tests.ottla.wire.samples import messages
from tests.support.timeouts import LIMIT_S

RECORDED = Path(__file__).with_name("kafka.json")
SETTINGS = {
    "auto.create.topics.enable": "false",
    "group.initial.rebalance.delay.ms": "0",
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
    "share.coordinator.state.topic.num.partitions": "1",
    "super.users": "User:ANONYMOUS",
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
}
REQUESTS = {kind.API_KEY: kind for kind, _ in messages() if issubclass(kind, Request)}
NEED_A_MEMBER = (ApiKey.HEARTBEAT, ApiKey.LEAVE_GROUP, ApiKey.SYNC_GROUP)
NEED_AN_OFFSET = (
    *(ApiKey.OFFSET_FETCH, ApiKey.OFFSET_DELETE),
    *(ApiKey.DESCRIBE_GROUPS, ApiKey.DELETE_GROUPS, ApiKey.CONSUMER_GROUP_DESCRIBE),
)
NEED_A_TRANSACTION = (
    *(ApiKey.ADD_PARTITIONS_TO_TXN, ApiKey.ADD_OFFSETS_TO_TXN, ApiKey.TXN_OFFSET_COMMIT),
    *(ApiKey.END_TXN, ApiKey.DESCRIBE_TRANSACTIONS),
)
NEED_A_SHARE_GROUP = (
    ApiKey.SHARE_GROUP_DESCRIBE,
    ApiKey.DESCRIBE_SHARE_GROUP_OFFSETS,
    ApiKey.DELETE_SHARE_GROUP_OFFSETS,
)
NEED_A_LOCK = (ApiKey.SHARE_FETCH, ApiKey.SHARE_ACKNOWLEDGE)
CLIENT_ID = "client_id"
NO_RESPONSE = "no response"
KAFKA_TIMEOUT_S = 8.0
"""Kafka never answers some requests."""


class Case(NamedTuple):
    """One request. path, variant: its odd field and the name of that field's value; empty for a valid request."""

    key: ApiKey
    path: str
    variant: str
    version: int

    @property
    def name(self) -> str:
        """The name that all versions share."""
        return f"{self.key.name} {self.path}: {self.variant}" if self.path else f"{self.key.name} valid"


def cases() -> Iterator[Case]:
    """Yield all requests."""
    for key, (first, last) in ADVERTISED.items():
        for version in range(first, last + 1):
            yield Case(ApiKey(key), "", "", version)
            yield from (Case(ApiKey(key), CLIENT_ID, variant, version) for variant in ("null", "not UTF-8"))
            yield from (Case(ApiKey(key), *variant, version) for variant in variants(REQUESTS[key], version))


def ask(bootstrap: str, only: str = "", timeout_s: float = LIMIT_S) -> dict[Case, str]:
    """Return the outcome of each case whose name contains `only`."""
    target = Target(bootstrap, format(time.time_ns(), "x"), timeout_s)
    try:
        target.coordinator(target.name())
        Producer(target)
        topic = _new_topic(target)
        return {case: _ask_case(target, case, *topic) for case in cases() if only in case.name}
    finally:
        target.close()


def _new_topic(target: Target) -> tuple[str, UUID]:
    topic = CreatableTopic(name=target.name(), num_partitions=1, replication_factor=1)
    topic_id = target.call(CreateTopicsRequest(topics=(topic,)), 7).topics[0].topic_id
    request = build(ListOffsetsRequest, ApiKey.LIST_OFFSETS, 1, Names(topic.name, topic_id, "", "", ""))
    target.until(lambda: not target.call(request, 1).topics[0].partitions[0].error_code)
    return topic.name, topic_id


def _ask_case(target: Target, case: Case, topic: str, topic_id: UUID) -> str:
    if case.key in (ApiKey.DELETE_TOPICS, ApiKey.CREATE_PARTITIONS, *NEED_A_LOCK):
        topic, topic_id = _new_topic(target)
    names = Names(topic, topic_id, target.name(), "", target.name())
    if case.key in NEED_A_MEMBER:
        joined = target.call(build(REQUESTS[ApiKey.JOIN_GROUP], ApiKey.JOIN_GROUP, 3, names), 3)
        names = names._replace(member=joined.member_id)
    elif case.key in NEED_AN_OFFSET:
        target.call(build(REQUESTS[ApiKey.OFFSET_COMMIT], ApiKey.OFFSET_COMMIT, 8, names), 8)
    elif case.key in NEED_A_TRANSACTION:
        producer = Producer(target)
        producer.add_offsets(Group(target, names.group))
        names = names._replace(unused=producer.name, producer_id=producer.id)
    elif case.key in NEED_A_SHARE_GROUP:
        names = names._replace(group=ShareGroup(target, topic=topic).started().name)
    elif case.key in NEED_A_LOCK:
        session = ShareSession(ShareGroup(target, 1, topic).started())
        session.receive()
        # The first request of a session keeps the locks, and makes 1 the next epoch.
        session.fetch(share_session_epoch=0)
        names = names._replace(group=session.group.name, member=session.member_id)
    request = build(REQUESTS[case.key], case.key, case.version, names, case.path, case.variant)
    client_id: bytes | None = b"oracle"
    if case.path == CLIENT_ID:
        client_id = None if case.variant == "null" else strings("oracle")[case.variant].encode()
    try:
        return " ".join(sorted(set(_marks(target.call(request, case.version, client_id=client_id), case.version))))
    except ClosedError:
        return CLOSED
    except TimeoutError:
        target.close()
        return NO_RESPONSE


def _marks(message: KafkaMessage, version: int, prefix: str = "") -> Iterator[str]:
    for field in message.FIELDS:
        value = getattr(message, field.name)
        if not field.since <= version <= field.until:
            continue
        if field.name.endswith("error_code"):
            yield prefix + code(value)
        elif field.array and not value:
            yield f"{prefix}{field.name}={'null' if value is None else '[]'}"
        elif field.array and field.item is not None:
            for item in value:
                yield from _marks(item, version, f"{prefix}{field.name}.")


def by_name(outcomes: Mapping[Case, str]) -> dict[str, dict[str, str]]:
    """Return the outcomes by name and range of versions, such as `3-7`."""
    merged: dict[str, dict[str, str]] = {}
    for (name, outcome), run in groupby(sorted(outcomes), lambda case: (case.name, outcomes[case])):
        versions = [case.version for case in run]
        merged.setdefault(name, {})[f"{versions[0]}-{versions[-1]}"] = outcome
    return merged


def recorded() -> dict[Case, str]:
    """Return the outcomes with Apache Kafka. A case that was not recorded is missing."""
    ranges = json.loads(RECORDED.read_text(encoding="utf-8"))
    return {
        case: outcome
        for case in cases()
        for versions, outcome in ranges.get(case.name, {}).items()
        if int(versions.split("-")[0]) <= case.version <= int(versions.split("-")[1])
    }


def main() -> int:
    """Return 1 if an outcome differs."""
    verb, bootstrap, *only = sys.argv[1:]
    outcomes = ask(bootstrap, "".join(only), KAFKA_TIMEOUT_S)
    if verb == "record":
        merged = by_name((recorded() if only else {}) | outcomes)
        lines = (f"{json.dumps(name)}: {json.dumps(ranges)}" for name, ranges in merged.items())
        RECORDED.write_text("{\n" + ",\n".join(lines) + "\n}\n", encoding="utf-8")
        return 0
    kafka = recorded()
    different = {
        case: f"{kafka.get(case)} -> {outcome}" for case, outcome in outcomes.items() if outcome != kafka.get(case)
    }
    for name, ranges in by_name(different).items():
        print(name, ranges)
    print(f"{len(outcomes) - len(different)} of {len(outcomes)} are the same")
    return bool(different)


if __name__ == "__main__":
    sys.exit(main())
