"""The old names of a group's topics. Pure.

Up to level 2 they were `GROUP.TOPIC.retry-log` and `GROUP.dead-letters`, with the group's name as it is, or with a hash
if a topic could not have that name. Before formats had versions, a retry log ended in `.parked`. Such a topic is
renamed, and keeps its id and its offsets, to which its records refer.

Most names tell their group. For the others, the nodes look for the group in their logs (`findings`).

The topic of a scheduled function keeps its name, to which the group's offsets and dead letters refer. Replies are only
read by the process that has asked for them, so their topic starts anew.
"""

import hashlib
import re
from collections.abc import Collection, Iterator
from typing import Protocol

from ottla.errors import ErrorCode, OttlaError
from ottla.migrations.old_metadata import TOPIC_CONFIG, OldMetadata

_CREATED_WITH = {"retention.ms": "-1", "retention.bytes": "-1", "cleanup.policy": "delete"}
_HASHED = re.compile(r".*-[0-9a-f]{8}\.(dead-letters|retry-log|parked)")
_WITH_HYPHENS = re.compile(r"[^.]*--.*\.(dead-letters|retry-log)")
"""Late commits of level 2 had today's names, in which two hyphens stand for a dot."""
_NAME_MAX = 249


class TopicNames(Protocol):
    """Today's names."""

    def group_prefix(self, group: str) -> str:
        """Return how the names of a group's topics begin."""
        ...

    def retry_log(self, group: str, topic: str) -> str:
        """Return the name of a retry log."""
        ...

    def dead_letters(self, group: str) -> str:
        """Return the name of the topic of dead letters."""
        ...

    def schedule(self, group: str, function: str) -> str:
        """Return the name of the topic of a scheduled function."""
        ...


class _Logs(Protocol):
    async def topic_id(self, topic: str, /) -> str: ...
    async def end(self, topic: str, partition: int, /) -> int: ...


def old_name(subject: str, ending: str) -> str:
    """Return a name as it was built up to level 2."""
    name = _replaced(subject)
    if name != subject or len(name) + len(ending) + 1 > _NAME_MAX:
        name = f"{name[: _NAME_MAX - len(ending) - 10]}-{hashlib.sha256(subject.encode()).hexdigest()[:8]}"
    return f"{name}.{ending}"


def _replaced(text: str) -> str:
    return re.sub(r"[^a-zA-Z0-9._-]", "-", text)


async def schedule_topic(group: str, function: str, names: TopicNames, logs: _Logs) -> str:
    """Return the topic of a function's runs: the old one, if the group has used a retry log only for that.

    The old name alone proves nothing, because today it can be another group's. Raises what `logs` raises in an outage.
    """
    old, todays = old_name(f"{group}.{function}", "schedule"), names.schedule(group, function)

    async def is_used(topic: str) -> bool:
        retry_log = names.retry_log(group, topic)
        try:
            return bool(await logs.topic_id(retry_log) and await logs.end(retry_log, 0))
        except OttlaError as error:
            if error.code not in (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.TOPIC_AUTHORIZATION_FAILED):
                raise
            return False

    return old if old != todays and await is_used(old) and not await is_used(todays) else todays


def unclear_topics(old: OldMetadata) -> list[str]:
    """Return the topics whose names may not tell their group."""
    if old.level > 2 and not old.is_unversioned:
        return []
    unclear = [] if old.is_unversioned else list(filter(_WITH_HYPHENS.fullmatch, old.topic_ids))
    # The name of a source may end like a hash.
    sources = tuple(f".{topic}" for topic in old.topic_ids)
    hashed = (
        name for name in filter(_HASHED.fullmatch, old.topic_ids) if not name.rpartition(".")[0].endswith(sources)
    )
    return sorted({*unclear, *hashed})


def name_in_group(old: OldMetadata, names: TopicNames, name: str, group: str) -> str | None:
    """Return today's name of a topic if it belongs to this group."""
    stem, _, ending = name.rpartition(".")
    if ending == "dead-letters" and name == old_name(group, ending):
        return names.dead_letters(group)
    if ending != "dead-letters" and stem.startswith(_replaced(f"{group}.")[:200]):
        # The source may be deleted, and a long name is cut off.
        rest = stem[len(group) + 1 :]
        for topic in (rest, rest[:-9], *old.topic_ids):
            if name == old_name(f"{group}.{topic}", ending):
                return names.retry_log(group, topic)
    return name if name.startswith(names.group_prefix(group)) else None


def new_topic_names(old: OldMetadata, names: TopicNames, groups: Collection[str]) -> dict[str, str]:
    """Return today's names by the old ones, in the order in which to rename, given the groups that were found.

    A user's own topic keeps its name, as does one whose new name is taken.
    """
    if old.level > 2 and not old.is_unversioned:
        return {}
    found = [(name, name_in_group(old, names, name, group)) for name in unclear_topics(old) for group in sorted(groups)]
    renamed: dict[str, str] = {}
    for name, new in (*found, *_by_their_names(old, names)):
        is_free = (new not in old.topic_ids or new in renamed) and new not in renamed.values()
        if new and is_free and name not in renamed:
            renamed[name] = new
    return renamed


def _by_their_names(old: OldMetadata, names: TopicNames) -> Iterator[tuple[str, str]]:
    """Yield the name and today's name of each retry log and each topic of dead letters that tells its group."""
    unclear, dead_letters = set(unclear_topics(old)), dict(_ending_with(old, "dead-letters"))
    groups = {group for group, name in dead_letters.items() if _has_group_settings(old, name) and name not in unclear}
    for stem, name in (*_ending_with(old, "retry-log"), *_ending_with(old, "parked")):
        # The group and the topic may both have dots, so the other topics say where the group's name ends.
        splits = [(stem[: dot.start()], stem[dot.end() :]) for dot in re.finditer(r"\.", stem)]
        group, topic = max(splits, key=lambda s: (s[1] in old.topic_ids, s[0] in dead_letters), default=("", ""))
        is_of_group = _has_group_settings(old, name) or (topic in old.topic_ids and group in groups)
        if group and is_of_group and name not in unclear:
            groups.add(group)
            yield name, names.retry_log(group, topic)
    yield from ((name, names.dead_letters(group)) for group, name in dead_letters.items() if group in groups)


def _ending_with(old: OldMetadata, ending: str) -> list[tuple[str, str]]:
    return [(name.removesuffix(f".{ending}"), name) for name in old.topic_ids if name.endswith(f".{ending}")]


def _has_group_settings(old: OldMetadata, name: str) -> bool:
    return old.configs[TOPIC_CONFIG, name].items() >= _CREATED_WITH.items()
