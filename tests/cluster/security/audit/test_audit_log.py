"""The audit log: its bounds, its files, and the events for changes."""

import asyncio
import json
import stat
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from ottla.cluster.errors import InternalTopicError
from ottla.cluster.security.audit.audit_log import FREQUENT_MAX, AuditLog
from ottla.cluster.security.audit.changes import change_events
from ottla.cluster.security.audit.events import AuditEvent, AuditKind
from ottla.cluster.security.audit.file_sink import AuditFile
from ottla.cluster.security.authentication.passwords import password_changes
from ottla.cluster.security.authorization.authorizer import AllowAll
from ottla.cluster.security.caller import THIS_BROKER
from ottla.cluster.services.admin import AdminService
from ottla.cluster.services.internal_topic_guard import AUDIT_WRITER, check_not_internal
from ottla.errors import ErrorCode
from ottla.kraft.metadata.errors import Refusal
from ottla.kraft.metadata.records import ConfigResource, ResourceType
from ottla.kraft.metadata.replies import AlteredConfig, AlteredUser, ConfigsAltered, ScramCredentialsAltered
from ottla.kraft.metadata.requests import AlterConfigs, AlterUserScramCredentials, ConfigChange
from ottla.kraft.metadata.topic_names import AUDIT_TOPIC, OFFSETS_TOPIC
from ottla.simulator.loop import simulate
from tests.cluster.security.authentication.logins_lab import LinesInMemory
from tests.support.callers import ANYBODY
from tests.support.clocks import SetClock
from tests.support.dispatchers import NO_QUOTAS

pytestmark = pytest.mark.virtual_time

ORDERS = ConfigResource(ResourceType.TOPIC, "orders")
REFUSED = Refusal(ErrorCode.INVALID_CONFIG, "no", retriable=False)


def denied(name: str) -> AuditEvent:
    return AuditEvent.of_caller(AuditKind.DENIED, ANYBODY, resource=name)


async def test_a_flood_while_the_sink_fails_is_counted_and_displaces_no_change() -> None:
    sink = LinesInMemory()
    sink.error = OSError("the disk is full")
    audit = AuditLog(7, SetClock(wall=0), sink)
    async with asyncio.TaskGroup() as tasks:
        writing = tasks.create_task(audit.run())
        for number in range(FREQUENT_MAX + 50):
            audit.record_event(denied(str(number)))
        await asyncio.sleep(5)
        audit.record_event(AuditEvent(AuditKind.ACL_DELETED))
        audit.record_event(denied("late"))
        sink.error = None
        await asyncio.sleep(5)
        writing.cancel()
    kinds = [each["event"] for each in sink.lines]
    assert (kinds.count("denied"), kinds.count("acl_deleted")) == (FREQUENT_MAX, 1)
    assert sum(each["count"] for each in sink.lines if each["event"] == "dropped") == audit.counters.dropped == 51
    assert audit.counters.events["denied"] == FREQUENT_MAX + 51
    assert (sink.lines[0]["time"], sink.lines[0]["node"]) == ("1970-01-01T00:00:00.000+00:00", 7)


async def test_events_go_to_the_fallback_while_the_sink_fails_and_at_the_end() -> None:
    topic, file = LinesInMemory(), LinesInMemory()
    audit = AuditLog(1, SetClock(), topic, file)
    for name, error in (("before", None), ("during", InternalTopicError("no leader")), ("after", None)):
        topic.error = error
        audit.record_event(denied(name))
        await audit.flush_events()
    audit.record_event(denied("last"))
    await audit.flush_to_fallback()
    assert [line["resource"] for line in topic.lines] == ["before", "after"]
    assert [line["resource"] for line in file.lines] == ["during", "last"]


async def test_repetitions_become_one_line_and_long_names_are_cut() -> None:
    sink = LinesInMemory()
    audit = AuditLog(1, SetClock(), sink)
    for times in (3, 1):
        for _ in range(times):
            audit.record_event(denied("x" * 30_000))
        await audit.flush_events()
    assert [(len(each["resource"]), each.get("count")) for each in sink.lines] == [(303, 3), (303, None)]


def test_files_are_private_bounded_and_have_whole_lines(tmp_path: Path) -> None:
    path = tmp_path / "audit" / "audit.log"
    sink = AuditFile(path, 100, 2)
    asyncio.run(sink.write_lines([b"%d" % number for number in range(1000, 1075)]))
    files = [Path(f"{path}{suffix}") for suffix in (".2", ".1", "")]
    assert sorted(path.parent.iterdir()) == sorted(files)
    assert [json.loads(line) for file in files for line in file.read_text().splitlines()] == list(range(1020, 1075))
    assert {(stat.S_IMODE(each.stat().st_mode), each.stat().st_size <= 100) for each in files} == {(0o600, True)}
    path.write_bytes(b'{"cut')
    asyncio.run(AuditFile(path, 100, 2).write_lines([b"1"]))
    assert path.read_bytes() == b'{"cut\n1\n'


def test_only_accepted_changes_are_logged() -> None:
    changes = (
        ConfigChange(resource=ORDERS, set={"retention.ms": "5"}, unset=("segment.ms",)),
        ConfigChange(resource=ORDERS, set={"ssl.key.password": "canary"}),
    )
    reply = ConfigsAltered(changes=(AlteredConfig(), AlteredConfig(refusal=REFUSED)))
    (event,) = change_events(ANYBODY, AlterConfigs(changes=changes), reply)
    assert (event.resource, event.detail) == ("topic:orders", "segment.ms removed, retention.ms=5")
    assert not list(change_events(ANYBODY, AlterConfigs(changes=changes, validate_only=True), reply))
    users = AlterUserScramCredentials(changes=(*password_changes("anna", "a"), *password_changes("bob", "b")))
    altered = ScramCredentialsAltered(users=(AlteredUser(user="anna"), AlteredUser(user="bob", refusal=REFUSED)))
    assert [(each.resource, each.detail) for each in change_events(ANYBODY, users, altered)] == [
        ("user:anna", "SCRAM-SHA-256"),
        ("user:anna", "SCRAM-SHA-512"),
    ]


async def test_a_cancelled_change_is_logged_without_its_values() -> None:
    nothing: Any = None
    admin = AdminService(
        1,
        Mock(call=lambda *_: asyncio.Event().wait()),
        nothing,
        {},
        nothing,
        nothing,
        NO_QUOTAS,
        authorizer=AllowAll(),
        check_store=AsyncMock(),
    )
    events: list[AuditEvent] = []
    admin.on_change.add(lambda *change: events.extend(change_events(*change)))
    request = AlterConfigs(changes=(ConfigChange(resource=ORDERS, set={"ssl.key.password": "canary"}),))
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(1):
            await admin.change(ANYBODY, request, None)
    assert [each.detail for each in events] == ["unconfirmed: ssl.key.password=?"]


def test_only_the_audit_writer_may_write_the_topic() -> None:
    check_not_internal(AUDIT_TOPIC, AUDIT_WRITER)
    for topic, writer in (
        (AUDIT_TOPIC, THIS_BROKER),
        (AUDIT_TOPIC, AUDIT_WRITER._replace(listener="KAFKA")),
        (OFFSETS_TOPIC, AUDIT_WRITER),
    ):
        with pytest.raises(InternalTopicError):
            check_not_internal(topic, writer)


async def test_a_flood_of_one_client_does_not_hide_another() -> None:
    sink = LinesInMemory()
    audit = AuditLog(1, SetClock(), sink)
    for number in range(3 * FREQUENT_MAX):
        audit.record_event(AuditEvent.of_caller(AuditKind.LOGIN, ANYBODY._replace(client_id=str(number))))
    audit.record_event(AuditEvent.of_caller(AuditKind.LOGIN, ANYBODY._replace(principal="User:admin")))
    await audit.flush_events()
    assert "User:admin" in [each.get("principal") for each in sink.lines]
    assert not audit._waiting_by_client


def test_a_name_cannot_control_the_terminal_of_a_reader() -> None:
    async def run() -> bytes:
        sink = Mock(write_lines=AsyncMock())
        audit = AuditLog(7, SetClock(wall=0), sink)
        async with asyncio.TaskGroup() as tasks:
            writing = tasks.create_task(audit.run())
            audit.record_event(denied("e\x9b31m\u202e\x7f"))
            await asyncio.sleep(5)
            writing.cancel()
        return b"".join(sink.write_lines.call_args.args[0])

    assert rb'"e\u009b31m\u202e\u007f"' in simulate(run())
