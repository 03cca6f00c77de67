"""What the raise to the lowest level changes in the metadata, and in the directory of each node."""

import hashlib
from functools import partial
from itertools import count
from random import Random
from uuid import UUID

import msgspec
import pytest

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
from ottla.migrations.data_directory import rename_logs
from ottla.migrations.lowest_level import LOWEST_LEVEL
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


def raised(level, topics, *more):
    """Return the images before and after the raise."""
    delta = MetadataDelta(EMPTY_IMAGE)
    delta.replay_all([r.FeatureLevel(metadata_level=level), *topic_records(topics), *more])
    draft = Draft(delta.apply(1, 1), Random(1), {}, 2)
    result = update_metadata_level(draft, UpdateMetadataLevel(level=r.MIN_METADATA_LEVEL))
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
        (
            2,
            ["t-1"],
            {
                hashed("a/b-c.t-1", "a-b-c.t-1") + ".retry-log": retry_log("a/b-c", "t-1"),
                hashed("a/b-c", "a-b-c") + ".dead-letters": dead_letters("a/b-c"),
            },
        ),
        (1, ["t"], {"a.b.t.retry-log": "a--b.t.retry-log"}),
    ],
)
def test_the_topics_of_a_group_get_todays_names_and_keep_all_else(level, sources, names):
    old, new = raised(level, {name: {} for name in sources} | dict.fromkeys(names, OF_GROUP | {"segment.ms": "5"}))
    assert new.topics_by_name.keys() == {*sources, *names.values()}
    for before, after in names.items():
        assert new.topics_by_name[after] == msgspec.structs.replace(old.topics_by_name[before], name=after)
        assert new.config(topic_resource(after)) == old.config(topic_resource(before))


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
    assert new.acls == {**old.acls, pattern: dict.fromkeys(each.entry for each in followed)}


@pytest.mark.parametrize(
    ("level", "configs", "restored_ms", "is_needed"),
    [
        (3, {"remote.storage.enable": "true"}, 0, True),
        (3, {"remote.storage.enable": "false"}, 0, True),
        (3, {"local.retention.ms": "5"}, 0, True),
        (3, {}, 5, True),
        (3, {}, 0, False),
        (4, {"remote.storage.enable": "true"}, 0, False),
    ],
)
def test_the_store_stays_needed_for_records_that_may_have_left_the_disks(level, configs, restored_ms, is_needed):
    entry = entry_without_object(range(10))
    log = RemoteLog(chains=(ObjectChain("url", "folder", 0, 10, entry, entry),), restored_ms=restored_ms)
    _, new = raised(level, {"t": configs}, r.RemoteLogRecord(topic_id=UUID(int=1), partition=0, log=log))
    assert new.remote_log(UUID(int=1), 0).has_only_copy == is_needed
    if is_needed:
        with pytest.raises(InvalidConfigError, match="t-0 before offset 10"):
            check_store_is_unused(new)


def test_the_last_restore_point_of_level_3_is_complete():
    _, new = raised(3, {}, r.LastRestorePoint(url="url", time_ms=1700))
    assert new.last_restore_point == r.LastRestorePoint(url="url", time_ms=1700, complete_ms=1700)


class CrashError(Exception):
    pass


@pytest.mark.virtual_time
@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize("steps", range(6))
async def test_the_next_start_completes_the_renaming_of_logs(seed, steps):
    topics = {"t": {}, "a.b.t.parked": OF_GROUP, "a.b.dead-letters": OF_GROUP}
    disk, batches = SimDisk(Random(seed)), [r.encode([record], 3) for record in topic_records(topics)]
    directory = await LogDirectory.open(disk, node_id=1)
    logs = [(LogIdentity(name, str(UUID(int=number)), 0), LogConfig()) for number, name in enumerate(topics, 1)]
    await directory.create_logs(logs, now_ms=0)
    await directory.close()
    calls = count()

    def crashing(function):
        def call(*arguments):
            if next(calls) == steps:
                raise CrashError
            return function(*arguments)

        return call

    read, write = partial(checkpoint.read, disk), partial(checkpoint.write, disk)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(disk, "rename", crashing(disk.rename))
        patch.setattr(disk, "sync_folder", crashing(disk.sync_folder))
        try:
            await rename_logs(disk, batches, topic_names, read, crashing(write))
        except CrashError:
            assert steps < 5
    disk.crash()
    await rename_logs(disk, batches, topic_names, read, write)

    directory = await LogDirectory.open(disk, node_id=1)
    await directory.load(lambda _: LogConfig(), now_ms=0)
    found = {
        UUID(key.topic_id).int: (log.folder, directory.identities[key].folder) for key, log in directory.logs.items()
    }
    assert found == {1: ("t-0",) * 2, 2: ("a--b.t.retry-log-0",) * 2, 3: ("a--b.dead-letters-0",) * 2}
    await directory.close()
