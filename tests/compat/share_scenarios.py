"""Responses to right and wrong requests of share consumers and of their administrators (KIP-932)."""

from collections.abc import Callable
from contextlib import closing
from functools import partial
from typing import Any
from uuid import uuid4

from ottla.wire.messages.list_groups import ListGroupsRequest
from tests.compat.admin_scenarios import SET, alter
from tests.compat.operator_scenarios import GROUP, shown
from tests.compat.share import ACCEPT, GAP, REJECT, RELEASE, RENEW, Acknowledgement, ShareGroup, ShareSession
from tests.compat.target import Target, code
from tests.compat.transaction import Producer

RECORD_LIMIT = 1
NO_LIMITS = {"min_bytes": 0, "max_bytes": 0, "max_records": 0, "batch_size": 0}
SETTINGS = {
    "share.auto.offset.reset": ("earliest", "none", "by_duration:PT1H", "by_duration:1h", "by_duration:-PT1H"),
    "share.delivery.count.limit": ("1", "2", "10", "11"),
    "share.heartbeat.interval.ms": ("4999", "5000", "15000", "15001"),
    "share.isolation.level": ("read_committed", "committed"),
    "share.partition.max.record.locks": ("99", "100", "4000", "4001"),
    "share.record.lock.duration.ms": ("14999", "15000", "60000", "60001"),
    "share.renew.acknowledge.enable": ("false", "no"),
    "share.session.timeout.ms": ("44999", "45000", "60000", "60001"),
}


def heartbeats(target: Target) -> Any:
    group = ShareGroup(target)
    return {
        "an unknown group": group.beat(epoch=1),
        "leave an unknown group": group.beat(epoch=-1),
        "no member id": group.beat(""),
        "a long member id": group.beat("m" * 37),
        "no subscription": group.beat(subscribed_topic_names=None),
        "an empty subscription": group.beat(subscribed_topic_names=()),
        "an empty rack": group.beat(rack_id=""),
        "epoch -2": group.beat(epoch=-2),
        "nothing was created": group.described(),
        "join": group.joined(),
        "no change": group.beat(),
        "an unknown member": group.beat("b", 1),
        "an unknown member leaves": group.beat("b", -1),
        "a future epoch": group.beat(epoch=1000),
        "join again": group.beat(epoch=0, rack_id="r"),
        "described": group.described(),
        "leave": group.beat(epoch=-1),
        "described when empty": group.described(),
        "an unknown topic": group.beat(subscribed_topic_names=(target.name(),)),
    }


def acknowledgements(target: Target, version: int) -> Any:
    group = ShareGroup(target, 2).started()
    session = ShareSession(group, version)
    return {
        "first": session.receive(),
        "lock duration": session.response.acquisition_lock_timeout_ms,
        "all are locked": ShareSession(group, version).fetch(max_wait_ms=50),
        "each type": session.acknowledge((0, 3, ACCEPT, RELEASE, REJECT, GAP)),
        "lock duration of an acknowledgement": session.response.acquisition_lock_timeout_ms,
        # The start offset is not compared, because Kafka stores it one write late.
        "lag": group.lag(),
        "released": session.receive(),
        "with a fetch": session.fetch((1, 1, ACCEPT), (4, 5, ACCEPT)),
        "lag at the end": group.lag(),
        "again": session.acknowledge((0, 2, ACCEPT)),
    }


def wrong_acknowledgements(target: Target, version: int) -> Any:
    group = ShareGroup(target, 2).started()
    session, other = ShareSession(group, version), ShareSession(group, version)
    session.receive()
    other.fetch()
    assert session.acknowledge((4, 4, ACCEPT)) == ["NONE", "NONE"]
    wrong: dict[str, list[Acknowledgement]] = {
        "accepted before": [(4, 4, ACCEPT)],
        "partly accepted before": [(3, 5, ACCEPT)],
        "past the acquired": [(5, 6, ACCEPT)],
        "not acquired": [(10, 11, ACCEPT)],
        "first after last": [(2, 1, ACCEPT)],
        "overlapping": [(0, 2, ACCEPT), (1, 3, ACCEPT)],
        "descending": [(2, 2, ACCEPT), (0, 0, ACCEPT)],
        "no types": [(0, 2)],
        "too few types": [(0, 2, ACCEPT, ACCEPT)],
        "type -1": [(0, 0, -1)],
        "type 5": [(0, 0, 5)],
        "renew without the flag": [(0, 0, RENEW)],
    }
    return {
        **{name: [session.acknowledge(*batches), session.fetch(*batches)] for name, batches in wrong.items()},
        "another member": [other.acknowledge((0, 0, ACCEPT)), other.fetch((0, 0, ACCEPT))],
        "nothing has changed": session.acknowledge((0, 3, RELEASE), (5, 5, RELEASE)),
        "released before": session.acknowledge((0, 0, ACCEPT)),
        "delivered again": other.receive(),
    }


def sessions(target: Target, version: int) -> Any:
    group = ShareGroup(target, 1).started()
    session = ShareSession(group, version)
    return {
        "no session": [session.fetch(share_session_epoch=1), session.acknowledge(share_session_epoch=1)],
        "close no session": [session.fetch(share_session_epoch=-1), session.acknowledge(share_session_epoch=-1)],
        "open with ShareAcknowledge": session.acknowledge((0, 0, ACCEPT)),
        "open with acknowledgements": session.fetch((0, 0, ACCEPT)),
        "open": session.receive(),
        "a wrong epoch": [session.fetch(share_session_epoch=1000), session.acknowledge(share_session_epoch=1000)],
        "epoch -2": [session.fetch(share_session_epoch=-2), session.acknowledge(share_session_epoch=-2)],
        "open again": session.fetch(share_session_epoch=0),
        "the locks stay": session.acknowledge((0, 0, ACCEPT)),
        "close": session.acknowledge((1, 1, ACCEPT), share_session_epoch=-1),
        "closed": session.fetch(share_session_epoch=1),
        "the delivery counts": session.receive(),
        "close with ShareFetch": session.fetch(share_session_epoch=-1),
        "so does this one": ShareSession(group, version).receive(),
    }


def disconnect(target: Target) -> Any:
    group = ShareGroup(target, 1).started()
    answers = []
    for _ in range(3):
        with closing(Target(target.bootstrap, "")) as connections:
            answers.append(ShareSession(group, target=connections).receive())
    return answers


def acquire_modes(target: Target) -> Any:
    group = ShareGroup(target, 5).started()
    session = ShareSession(group)
    return {
        "part of a batch": session.receive(max_records=2),
        "more than a batch": session.receive(max_records=4),
        "record limit": session.receive(max_records=2, share_acquire_mode=RECORD_LIMIT),
        "record limit across batches": session.receive(max_records=2, share_acquire_mode=RECORD_LIMIT),
        "the rest of a batch": session.receive(max_bytes=1),
        "an unknown mode": session.fetch(share_acquire_mode=2),
    }


def renew(target: Target) -> Any:
    group = ShareGroup(target, 1).started()
    session = ShareSession(group)
    session.receive()
    answers = {
        "ShareAcknowledge": session.acknowledge((0, 2, RENEW, ACCEPT, RENEW), is_renew_ack=True),
        "ShareFetch": session.fetch((0, 0, RENEW), is_renew_ack=True, **NO_LIMITS),
        "accepted before": session.acknowledge((1, 1, RENEW), is_renew_ack=True),
        "release": session.acknowledge((0, 0, RELEASE)),
        "it was no delivery": session.receive(),
    }
    group.configure("share.renew.acknowledge.enable", "false")
    answers["disabled"] = session.acknowledge((2, 2, RENEW), is_renew_ack=True)
    for limit in ("max_wait_ms", "min_bytes", "max_bytes", "max_records"):
        answers[f"with {limit}"] = ShareSession(group).fetch(is_renew_ack=True, **NO_LIMITS | {limit: 1})
    return answers


def delivery_limit(target: Target) -> Any:
    group = ShareGroup(target)
    group.configure("share.delivery.count.limit", "2")
    group.configure("share.record.lock.duration.ms", "20000")
    group.produce(b"job")
    session = ShareSession(group.started())
    answers = [[session.receive(), session.acknowledge((0, 0, RELEASE))] for _ in range(2)]
    group.produce(b"job")
    return [*answers, session.receive(), session.response.acquisition_lock_timeout_ms]


def start_positions(target: Target) -> Any:
    topic, answers = ShareGroup(target, 1).topic, {}
    for position in ("earliest", "by_duration:P10000D"):
        group = ShareGroup(target, topic=topic)
        group.configure("share.auto.offset.reset", position)
        group.joined()
        answers[position] = ShareSession(group).receive()
    return answers


def latest(target: Target) -> Any:
    group = ShareGroup(target, 1)
    group.joined()
    return group.offsets(0)


def transactions(target: Target, isolation: str) -> Any:
    group, producer = ShareGroup(target), Producer(target)
    group.configure("share.isolation.level", isolation)
    for sequence, committed in enumerate((False, True)):
        producer.begin(group.topic, sequence)
        assert producer.end(commit=committed) == ["NONE"]
    producer.begin(group.topic, 2)
    session, deliveries = ShareSession(group.started()), dict[int, int]()
    # Kafka locks the markers 1 and 3 too, and its clients skip them.
    while max(deliveries, default=0) < (2 if isolation == "read_committed" else 4):
        deliveries |= session.receive()
    return [sorted(deliveries.keys() - {1, 3}), session.fetch(max_wait_ms=50)]


def wrong_partitions(target: Target, version: int) -> Any:
    group, other = ShareGroup(target, 1).started(), ShareGroup(target, 1)

    def ask(group: ShareGroup, node: tuple[str, int] | None = None, **fields: Any) -> Any:
        session = ShareSession(group, version)
        session.node = node or session.node
        fetched = session.receive(**fields)
        leaders = [entry.current_leader.leader_id for topic in session.response.responses for entry in topic.partitions]
        names_leader = [leaders == [endpoint.node_id] for endpoint in session.response.node_endpoints]
        return [fetched, names_leader, session.acknowledge((0, 0, ACCEPT), **fields)]

    return {
        "an unknown topic": ask(group, topic_id=uuid4()),
        "an unknown partition": ask(group, partition=9),
        "a follower": ask(group, target.follower(group.topic)),
        "an unknown group": ask(ShareGroup(target, topic=group.topic)),
        "a topic that the group does not have": ask(group, other.leader, topic_id=other.topic_id),
    }


def administration(target: Target) -> Any:
    group, unknown = ShareGroup(target, 2).started(), target.name()
    session = ShareSession(group)
    answers = {
        "created by a reset": group.described(),
        "offsets": [group.offsets(0, version=version) for version in (0, 1)],
        # Kafka never answers for an unknown partition of a known topic.
        "offsets of an unknown topic": group.offsets(0, topic=unknown),
        "reset unknown partitions": [group.reset(0, 9), group.reset(0, topic=unknown)],
        "delete unknown offsets": [group.delete_offsets(topic=topic) for topic in (unknown, target.topic())],
        "reset": [group.reset(4), group.reset(0, 1), group.offsets()],
        "deliveries": [session.receive(), session.acknowledge((4, 5, ACCEPT), share_session_epoch=-1)],
        "join": group.joined(),
        "not empty": [group.reset(0), group.delete_offsets(), group.delete(), group.lag()],
    }
    listed = target.call(ListGroupsRequest(types_filter=("share",)), 5, group.node).groups
    return answers | {
        "listed": [
            [row.protocol_type, row.group_state, row.group_type] for row in listed if row.group_id == group.name
        ],
        "leave": group.beat(epoch=-1),
        "delete offsets": [group.delete_offsets(), group.offsets(), group.offsets(0)],
        "delete": [group.delete(), group.described()],
    }


def _requests(group: ShareGroup, **options: Any) -> Any:
    return {
        "describe": group.described(**options),
        "offsets": group.offsets(0, **options),
        "all offsets": group.offsets(**options),
        "delete offsets": group.delete_offsets(**options),
        "reset": group.reset(0, **options),
        "heartbeat": group.beat(**options)[0],
    }


def unknown_group(target: Target) -> Any:
    return _requests(ShareGroup(target))


def wrong_coordinator(target: Target) -> Any:
    group = ShareGroup(target).started()
    nodes = ((broker.host, broker.port) for broker in target.metadata().brokers)
    return _requests(group, node=next(node for node in nodes if node != group.node))


def other_kinds(target: Target) -> Any:
    share = ShareGroup(target).started()
    classic, with_offsets = ShareGroup(target, topic=share.topic), ShareGroup(target, topic=share.topic)
    classic.settled()
    assert with_offsets.commit(share.topic) == ["NONE"]
    return {
        "a classic group": _requests(classic),
        "a group with offsets": _requests(with_offsets),
        "JoinGroup": code(share.join().error_code),
        "DescribeGroups": [share.describe(version) for version in (5, 6)],
        "OffsetCommit": [share.commit(share.topic, version=version) for version in (8, 9)],
        "OffsetFetch": share.fetch(share.topic, 0),
    }


def settings(target: Target) -> Any:
    return {
        key: [
            [entry[:5] for entry in shown(target, GROUP, target.name(), key)[1]],
            *(alter(target, GROUP, target.name(), (key, SET, value))[0] for value in values),
        ]
        for key, values in SETTINGS.items()
    }


SCENARIOS: dict[str, Callable[[Target], Any]] = {
    **{
        f"share groups: {name} {version}": partial(scenario, version=version)
        for name, scenario in (
            ("acknowledgements", acknowledgements),
            ("wrong acknowledgements", wrong_acknowledgements),
            ("sessions", sessions),
            ("wrong partitions", wrong_partitions),
        )
        for version in (1, 2)
    },
    **{
        f"share groups: {isolation}": partial(transactions, isolation=isolation)
        for isolation in ("read_committed", "read_uncommitted")
    },
    "share groups: heartbeats": heartbeats,
    "share groups: disconnects": disconnect,
    "share groups: acquire modes": acquire_modes,
    "share groups: renew": renew,
    "share groups: the delivery limit": delivery_limit,
    "share groups: start positions": start_positions,
    "share groups: the latest offset": latest,
    "share groups: administration": administration,
    "share groups: an unknown group": unknown_group,
    "share groups: the wrong coordinator": wrong_coordinator,
    "share groups: other kinds of groups": other_kinds,
    "share groups: settings": settings,
}
