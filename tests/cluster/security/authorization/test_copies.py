"""A DENY of READ follows a topic's records into retry logs and dead letters."""

import grpc.aio
import pytest

import ottla
from ottla.cli.security.lost_rights import lost_rights, report_lines
from ottla.cluster.security.caller import ANONYMOUS
from ottla.kraft.metadata.acls import EVERY_USER, Acl, Operation, PatternType
from ottla.kraft.metadata_cache import MetadataCache
from ottla.retries.topic_names import retry_log
from ottla.v1 import messaging_pb2 as pb
from tests.cluster.security.authorization.secured import BOOTSTRAP, EVERYTHING, TOPIC, allow, deny, secured_node
from tests.support.authorizers import image_of, loaded
from tests.support.callers import ANYBODY

READ, DEAD = Operation.READ, "hr.dead-letters"
ALL_TOPICS, NO_PAYROLL = allow(READ, TOPIC, "*"), deny(READ, TOPIC, "payroll")
LONG = "p" * 248


def prefixed(acl):
    return Acl(acl.pattern._replace(pattern_type=PatternType.PREFIXED), acl.entry)


def from_host(acl, host):
    return Acl(acl.pattern, acl.entry._replace(host=host))


@pytest.mark.parametrize(
    ("acls", "topic", "is_allowed"),
    [
        ([NO_PAYROLL], "hr.payroll.retry-log", False),
        ([NO_PAYROLL, allow(READ, TOPIC, "hr.payroll.retry-log")], "hr.payroll.retry-log", False),
        ([NO_PAYROLL], retry_log("hr.eu west", "payroll"), False),
        ([NO_PAYROLL], retry_log("ops", "hr.payroll.retry-log"), False),
        ([NO_PAYROLL], "hr.orders.retry-log", True),
        ([NO_PAYROLL], "hr.eu.payroll.retry-log", True),
        ([NO_PAYROLL], "payroll.orders.retry-log", True),
        ([prefixed(deny(Operation.ALL, TOPIC, "pay"))], "hr.payroll.eu.retry-log", False),
        ([deny(READ, TOPIC, LONG + "a")], retry_log("hr", LONG + "a"), False),
        ([deny(READ, TOPIC, LONG + "a")], retry_log("hr", LONG + "b"), True),
        ([prefixed(deny(READ, TOPIC, LONG))], retry_log("hr", LONG + "a"), False),
        ([prefixed(deny(READ, TOPIC, "p"))], retry_log("hr", LONG), False),
        ([prefixed(deny(READ, TOPIC, "q"))], retry_log("hr", LONG), True),
        ([], DEAD, True),
        ([NO_PAYROLL], DEAD, False),
        ([NO_PAYROLL], retry_log("ops", DEAD), False),
        ([deny(READ, TOPIC, "payroll", EVERY_USER)], DEAD, False),
        ([NO_PAYROLL, allow(READ, TOPIC, DEAD)], DEAD, True),
        ([NO_PAYROLL, prefixed(allow(Operation.ALL, TOPIC, "hr."))], DEAD, True),
        ([NO_PAYROLL, allow(Operation.WRITE, TOPIC, DEAD)], DEAD, False),
        ([deny(Operation.WRITE, TOPIC, "payroll")], DEAD, True),
        ([deny(READ, TOPIC, "payroll", "User:other")], DEAD, True),
        ([from_host(NO_PAYROLL, "10.9.9.9")], DEAD, True),
        ([from_host(NO_PAYROLL, ANYBODY.host)], DEAD, False),
    ],
    ids=lambda value: str(value)[:30],
)
def test_copies_are_denied_from_level_9_on(acls, topic, is_allowed):
    metadata = MetadataCache(image_of([ALL_TOPICS, *acls], level=8))
    authorizer = loaded(metadata)
    assert authorizer.allows(ANYBODY, "Fetch", TOPIC, topic)
    metadata.image = image_of([ALL_TOPICS, *acls])
    assert authorizer.allows(ANYBODY, "Fetch", TOPIC, topic) == is_allowed
    assert authorizer.allows(ANYBODY, "Metadata", TOPIC, topic)


@pytest.mark.parametrize("topic", [DEAD, "hr.payroll.retry-log"])
def test_an_open_default_does_not_cover_copies(topic):
    assert not loaded(MetadataCache(image_of([NO_PAYROLL])), is_open=True).allows(ANYBODY, "Fetch", TOPIC, topic)


@pytest.mark.virtual_time
async def test_a_raise_ends_the_reads_of_those_that_were_listed():
    async with secured_node(initial_metadata_level=8) as node, ottla.Admin(BOOTSTRAP) as admin:
        for topic in (DEAD, "hr.payroll.retry-log", "hr.orders.retry-log"):
            await node.create(topic)
        await node.add_acls(*EVERYTHING, NO_PAYROLL)
        for user in ("User:root", "User:exact", "User:eve"):
            await node.add_acls(deny(READ, TOPIC, "secrets", user))
        await node.add_acls(allow(READ, TOPIC, "*", "User:root"), allow(READ, TOPIC, DEAD, "User:exact"))
        await node.add_acls(from_host(allow(READ, TOPIC, "*", "User:eve"), "10.0.0.7"))
        lost = await lost_rights(admin, 9)
        assert lost == [(ANONYMOUS, [DEAD, "hr.payroll.retry-log"], True), ("User:eve", [DEAD], True)]
        assert f"  User:eve: {DEAD}, the dead letters of new groups" in report_lines(lost)
        assert await lost_rights(admin, 8) == []

        call = node.open_call("Read", pb.ReadRequest(topic=DEAD, keepalive_ms=1000))
        await call.read()
        await admin.update_metadata_level(9)
        with pytest.raises(grpc.aio.AioRpcError, match="may not READ"):
            _ = [await call.read() for _ in range(5)]
        assert await lost_rights(admin, 9) == []
