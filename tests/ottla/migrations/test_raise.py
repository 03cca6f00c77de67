"""What the raise to the lowest level changes in the metadata, and in the directory of each node."""

import asyncio
import hashlib
import re
from itertools import count
from random import Random
from uuid import UUID

import msgspec
import pytest

from ottla.cluster.membership.join_decision import NodeIntroduction
from ottla.kraft.metadata import records as r
from ottla.kraft.metadata.acls import Acl, AclEntry, Operation, PatternType, Permission, ResourceKind, ResourcePattern
from ottla.kraft.metadata.cluster_state import update_metadata_level
from ottla.kraft.metadata.delta import MetadataDelta
from ottla.kraft.metadata.draft import Draft
from ottla.kraft.metadata.effective_config import topic_resource
from ottla.kraft.metadata.errors import InvalidConfigError
from ottla.kraft.metadata.image import EMPTY_IMAGE
from ottla.kraft.metadata.remote_changes import check_store_is_unused
from ottla.kraft.metadata.remote_log import ObjectChain, RemoteLog, entry_without_object
from ottla.kraft.metadata.requests import UpdateMetadataLevel
from ottla.migrations.findings import Findings, merged
from ottla.migrations.lowest_level import LOWEST_LEVEL
from ottla.migrations.old_directory import FINDINGS_WAIT_S, OldDirectory
from ottla.records.record import BatchBuilder
from ottla.retries import topic_names
from ottla.retries.topic_names import dead_letters, retry_log
from ottla.simulator.disk import SimDisk
from ottla.storage import checkpoint
from ottla.storage.log_config import LogConfig
from ottla.storage.log_directory import LogDirectory, LogIdentity

OF_GROUP = {"retention.ms": "-1", "retention.bytes": "-1", "cleanup.policy": "delete"}


def topic_records(topics):
    for number, (name, configs) in enumerate(topics.items(), 1):
        yield r.Topic(name=name, topic_id=UUID(int=number))
        yield r.PartitionRecord(topic_id=UUID(int=number), partition=0, replicas=(1, 2), isr=(2,), leader=2)
        yield from (r.Config(resource_type=r.ResourceType.TOPIC, name=name, key=k, value=v) for k, v in configs.items())


def raised(level, topics, *more, **findings):
    """Return the images before and after the raise."""
    delta = MetadataDelta(EMPTY_IMAGE)
    delta.replay_all([r.FeatureLevel(metadata_level=level), *topic_records(topics), *more])
    draft = Draft(delta.apply(1, 1), Random(1), {}, 2)
    request = UpdateMetadataLevel(level=r.MIN_METADATA_LEVEL, findings=Findings(**findings).encode())
    result = update_metadata_level(draft, request)
    delta = MetadataDelta(draft.image)
    delta.replay_all(r.decode(r.encode(result.records)))
    return draft.image, delta.apply(2, 1)


def hashed(text, name):
    return f"{name}-{hashlib.sha256(text.encode()).hexdigest()[:8]}"


def test_migrations_lead_to_the_lowest_level():
    assert LOWEST_LEVEL == r.MIN_METADATA_LEVEL


@pytest.mark.parametrize(
    ("level", "sources", "names"),
    [
        (3, ["t"], {"g.t.parked": "g.t.retry-log", "g.dead-letters": "g.dead-letters"}),
        (3, [], {"g.deleted.parked": "g.deleted.retry-log"}),
        (3, ["t"], {"a--b.t.parked": retry_log("a--b", "t"), "a--b.dead-letters": dead_letters("a--b")}),
        (2, ["t"], {"a.b.t.retry-log": "a--b.t.retry-log", "a.b.dead-letters": "a--b.dead-letters"}),
        (2, ["t"], {"a.b.t.retry-log": "a--b.t.retry-log"}),
        (2, [], {"a.b.deleted.retry-log": "a--b.deleted.retry-log", "a.b.dead-letters": "a--b.dead-letters"}),
        (2, ["b.t"], {"a.b.t.retry-log": "a.b.t.retry-log"}),
        (2, ["t", "b.t"], {"a.b.t.retry-log": "a.b.t.retry-log", "a.dead-letters": "a.dead-letters"}),
        (2, ["t", "b.t"], {"a.b.t.retry-log": "a--b.t.retry-log", "a.b.dead-letters": "a--b.dead-letters"}),
        (2, ["t"], {"a--b.t.retry-log": "a--b.t.retry-log", "a--b.dead-letters": "a--b.dead-letters"}),
        (2, ["t"], {"g.t.parked": "g.t.parked", "g.t.retry-log": "g.t.retry-log"}),
        (2, ["t-20240101"], {"a.b.t-20240101.retry-log": "a--b.t-20240101.retry-log"}),
        (1, ["t"], {"a.b.t.retry-log": "a--b.t.retry-log"}),
    ],
)
def test_the_topics_of_a_group_get_todays_names_and_keep_all_else(level, sources, names):
    old, new = raised(level, {name: {} for name in sources} | dict.fromkeys(names, OF_GROUP | {"segment.ms": "5"}))
    assert new.topics_by_name.keys() == {*sources, *names.values()}
    for before, after in names.items():
        assert new.topics_by_name[after] == msgspec.structs.replace(old.topics_by_name[before], name=after)
        assert new.config(topic_resource(after)) == old.config(topic_resource(before))


def old_topics(group, source, ending="retry-log"):
    """Return today's names by those of the earliest releases."""

    def old(text, ending):
        name = re.sub(r"[^a-zA-Z0-9._-]", "-", text)
        return f"{name if name == text and len(name) < 230 else hashed(text, name[: 239 - len(ending)])}.{ending}"

    return {old(f"{group}.{source}", ending): retry_log(group, source), old(group, "dead-letters"): dead_letters(group)}


UNCLEAR_GROUPS = ["a--b", "a.b", "c.d--e", "магазин", "бухучёт", "a:b/c", "a/b:c", "team/mail.eu", "long." * 60]


@pytest.mark.parametrize(("level", "ending"), [(3, "parked"), (2, "retry-log")])
@pytest.mark.parametrize("sources", [["t.1"], []], ids=["", "deleted"])
def test_the_topics_of_any_group_that_was_found_get_todays_names(level, ending, sources):
    groups = UNCLEAR_GROUPS if sources else UNCLEAR_GROUPS[:-1]
    names = {old: new for group in groups for old, new in old_topics(group, "t.1", ending).items()}
    topics = {name: {} for name in sources} | {name: OF_GROUP | {"segment.ms": str(n)} for n, name in enumerate(names)}
    old, new = raised(level, topics, groups={*groups, "a", "other"})
    assert new.topics_by_name.keys() == {*sources, *names.values()}
    for before, after in names.items():
        assert new.topics_by_name[after].topic_id == old.topics_by_name[before].topic_id
        assert new.config(topic_resource(after)) == old.config(topic_resource(before))


def test_todays_names_and_those_of_an_unknown_group_stay():
    todays = [name for group in UNCLEAR_GROUPS for name in old_topics(group, "t").values()]
    topics = dict.fromkeys(["t", *todays, *old_topics("ü", "t")], OF_GROUP)
    old, new = raised(2, topics, groups=set(UNCLEAR_GROUPS))
    assert new.topics_by_name == old.topics_by_name


@pytest.mark.parametrize("level", [3, 4, 6])
def test_a_later_cluster_keeps_all_names(level):
    broker = r.RegisterBroker(node_id=1, broker_epoch=1, incarnation=UUID(int=1), listeners={}, directory_starts=1)
    old, new = raised(
        level, dict.fromkeys(["t", "a.b.t.retry-log", "a.b.dead-letters", "g.t.parked"], OF_GROUP), broker
    )
    assert new.topics_by_name == old.topics_by_name


def test_a_users_topics_keep_their_names():
    old, new = raised(3, {"cars": {}, "city.cars.parked": {}, "a.b.dead-letters": {}, "cars.parked": OF_GROUP})
    assert new.topics_by_name == old.topics_by_name


def test_dead_letters_with_a_retention_are_known_by_their_retry_log():
    _, new = raised(2, {"t": {}, "a.b.t.retry-log": OF_GROUP, "a.b.dead-letters": {"retention.ms": "5"}})
    assert "a--b.dead-letters" in new.topics_by_name


def test_acls_follow_a_renamed_topic():
    def acl(pattern_type, name, user, permission=Permission.ALLOW):
        entry = AclEntry(f"User:{user}", "*", Operation.READ, permission)
        return Acl(ResourcePattern(ResourceKind.TOPIC, pattern_type, name), entry)

    followed = [
        acl(PatternType.LITERAL, "a.b.dead-letters", "x"),
        acl(PatternType.PREFIXED, "a.", "y", Permission.DENY),
    ]
    others = [
        acl(PatternType.PREFIXED, "a.b", "x"),
        acl(PatternType.PREFIXED, "a", "z"),
        acl(PatternType.LITERAL, "a.b", "z"),
    ]
    old, new = raised(
        2, {"a.b.dead-letters": OF_GROUP}, *(r.AccessControlEntry(acl=each) for each in followed + others)
    )
    pattern = ResourcePattern(ResourceKind.TOPIC, PatternType.LITERAL, "a--b.dead-letters")
    replies = {pattern._replace(name="a--b.replies"): dict.fromkeys(each.entry for each in followed)}
    assert new.acls == {**old.acls, pattern: dict.fromkeys(each.entry for each in followed), **replies}


@pytest.mark.parametrize(
    ("level", "configs", "restored_ms", "starts", "is_needed"),
    [
        (3, {"remote.storage.enable": "true"}, 0, {"t-0": 0}, True),
        (3, {"remote.storage.enable": "false"}, 0, {"t-0": 0}, True),
        (3, {"local.retention.ms": "5"}, 0, {"t-0": 0}, True),
        (3, {}, 5, {"t-0": 0}, True),
        (3, {}, 0, {"t-0": 0}, False),
        (3, {}, 0, {"t-0": 10}, True),
        (3, {}, 0, {}, True),
        (4, {"remote.storage.enable": "true"}, 0, {}, False),
    ],
)
def test_the_store_stays_needed_for_records_that_may_be_on_no_disk(level, configs, restored_ms, starts, is_needed):
    entry = entry_without_object(range(10))
    log = RemoteLog(chains=(ObjectChain("url", "folder", 0, 10, entry, entry),), restored_ms=restored_ms)
    _, new = raised(
        level, {"t": configs}, r.RemoteLogRecord(topic_id=UUID(int=1), partition=0, log=log), local_starts=starts
    )
    assert new.remote_log(UUID(int=1), 0).has_only_copy == is_needed
    if is_needed:
        with pytest.raises(InvalidConfigError, match="t-0 before offset 10"):
            check_store_is_unused(new)


def test_the_last_restore_point_of_level_3_is_complete():
    _, new = raised(3, {}, r.LastRestorePoint(url="url", time_ms=1700))
    assert new.last_restore_point == r.LastRestorePoint(url="url", time_ms=1700, complete_ms=1700)


async def with_logs(topics, level, *, seed=1, offsets=(), dead=()):
    """Return a disk with these logs, and their metadata. The logs have records of some groups."""
    disk = SimDisk(Random(seed))
    directory = await LogDirectory.open(disk, node_id=1)
    logs = [(LogIdentity(name, str(UUID(int=number)), 0), LogConfig()) for number, name in enumerate(topics, 1)]
    await directory.create_logs(logs, now_ms=0)
    await directory.close()
    records = [("__consumer_offsets", b"\0\1\0" + bytes([len(each.encode())]) + each.encode(), []) for each in offsets]
    for group in dead:
        *_, topic = old_topics(group, "t")
        records.append((topic, None, [("kafka_dlt-original-consumer-group", group.encode())]))
    for topic, key, headers in records:
        builder = BatchBuilder()
        builder.append(0, key, b"", headers)
        (segment,) = (name for name in disk.list(f"{topic}-0") if name.endswith(".log"))
        disk.open(f"{topic}-0/{segment}").append(builder.build())
        await disk.sync([disk.open(f"{topic}-0/{segment}")])
    return disk, [r.encode([record], level) for record in topic_records(topics)]


@pytest.mark.virtual_time
@pytest.mark.parametrize("arrives_s", [0, 60, 1000])
async def test_a_node_waits_for_the_one_whose_logs_name_a_group(arrives_s):
    topics = dict.fromkeys(["__consumer_offsets", "t", *old_topics("ü", "t"), *old_topics("я", "t")], OF_GROUP)
    own, batches = await with_logs(topics, 2, offsets=["plain"], dead=["ü"])
    other, _ = await with_logs(topics, 2, offsets=["plain", "я"])
    directory, now_s = OldDirectory(own, 1, batches, topic_names), asyncio.get_running_loop().time
    findings, began_s = OldDirectory(other, 2, batches, topic_names).findings, now_s()

    async def ask():
        answer = NodeIntroduction(2, b"", "", False, (), min_metadata_level=LOWEST_LEVEL, findings=findings)
        return {2: answer} if now_s() >= began_s + arrives_s else {}

    await directory.wait_for_others([1], [2, 3], ask)
    assert now_s() - began_s == pytest.approx(min(arrives_s, FINDINGS_WAIT_S), abs=1)
    assert merged([directory.findings]).groups == ({"ü", "я"} if arrives_s < FINDINGS_WAIT_S else {"ü"})


class CrashError(Exception):
    pass


@pytest.mark.virtual_time
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("steps", range(13))
async def test_the_next_start_completes_the_renaming_of_logs(seed, steps):
    names = {"__consumer_offsets": "__consumer_offsets", "t": "t"} | old_topics("a.b", "t") | old_topics("a--b", "t")
    disk, batches = await with_logs(dict.fromkeys(names, OF_GROUP), 2, seed=seed, offsets=["a--b"])
    calls = count()

    def crashing(function):
        def call(*arguments):
            if next(calls) == steps:
                raise CrashError
            return function(*arguments)

        return call

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(disk, "rename", crashing(disk.rename))
        patch.setattr(disk, "sync_folder", crashing(disk.sync_folder))
        patch.setattr(checkpoint, "write", crashing(checkpoint.write))
        try:
            await OldDirectory(disk, 1, batches, topic_names).rename_logs()
        except CrashError:
            assert steps < 12
    disk.crash()
    await OldDirectory(disk, 1, batches, topic_names).rename_logs()

    directory = await LogDirectory.open(disk, node_id=1)
    await directory.load(lambda _: LogConfig(), now_ms=0)
    found = {
        UUID(key.topic_id).int: (log.folder, directory.identities[key].folder) for key, log in directory.logs.items()
    }
    assert found == {number: (f"{name}-0",) * 2 for number, name in enumerate(names.values(), 1)}
    await directory.close()
