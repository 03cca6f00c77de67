"""The old names of a group's retry logs and dead letters. Pure.

Up to level 2 they were `GROUP.TOPIC.retry-log` and `GROUP.dead-letters`, with the group's name as it is. Before formats
had versions, a retry log ended in `.parked`. Such a topic is renamed, and keeps its id and its offsets, to which its
records refer.
"""

import hashlib
import itertools
import re
import string
from collections.abc import Iterator
from typing import Protocol

from ottla.migrations.old_metadata import TOPIC_CONFIG, OldMetadata

_CREATED_WITH = {"retention.ms": "-1", "retention.bytes": "-1", "cleanup.policy": "delete"}
_HASHED = re.compile(r"(.*)-([0-9a-f]{8})")
_GUESSES_MAX = 20_000


class TopicNames(Protocol):
    """Today's names."""

    def retry_log(self, group: str, topic: str) -> str:
        """Return the name of a retry log."""
        ...

    def dead_letters(self, group: str) -> str:
        """Return the name of the topic of dead letters."""
        ...


def new_topic_names(old: OldMetadata, names: TopicNames) -> dict[str, str]:
    """Return today's names by the old ones. A user's own topic keeps its name, as does one whose new name is taken."""
    if old.level > 2 and not old.is_unversioned:
        return {}
    renamed: dict[str, str] = {}
    for group, name, new in _group_topics(old, names):
        # Late commits of level 2 had today's names, in which two hyphens stand for a dot.
        is_todays = old.level == 2 and "--" in group
        if not is_todays and new not in old.topic_ids and new not in renamed.values():
            renamed[name] = new
    return renamed


def _group_topics(old: OldMetadata, names: TopicNames) -> Iterator[tuple[str, str, str]]:
    """Yield the group, the name and today's name of each retry log and each topic of dead letters."""
    dead_letters = {_unhashed(stem): name for stem, name in _ending_with(old, "dead-letters")}
    groups = {group for group, name in dead_letters.items() if _has_group_settings(old, name)}
    for stem, name in (*_ending_with(old, "retry-log"), *_ending_with(old, "parked")):
        text = _unhashed(stem)
        # The group and the topic may both have dots, so the other topics say where the group's name ends.
        splits = [(text[: dot.start()], text[dot.end() :]) for dot in re.finditer(r"\.", text)]
        group, topic = max(splits, key=lambda s: (s[1] in old.topic_ids, s[0] in dead_letters), default=("", ""))
        if group and (_has_group_settings(old, name) or (topic in old.topic_ids and group in groups)):
            groups.add(group)
            yield group, name, names.retry_log(group, topic)
    yield from ((group, name, names.dead_letters(group)) for group, name in dead_letters.items() if group in groups)


def _ending_with(old: OldMetadata, ending: str) -> list[tuple[str, str]]:
    return [(name.removesuffix(f".{ending}"), name) for name in old.topic_ids if name.endswith(f".{ending}")]


def _has_group_settings(old: OldMetadata, name: str) -> bool:
    return old.configs[TOPIC_CONFIG, name].items() >= _CREATED_WITH.items()


def _unhashed(stem: str) -> str:
    """Return the text in which hyphens have replaced what a topic's name may not have, such as `team/mail`.

    Only a hash of it was stored, so this tries spaces and punctuation, in the fewest places first.
    """
    if not (match := _HASHED.fullmatch(stem)):
        return stem
    for text in itertools.islice(_spellings(match[1]), _GUESSES_MAX):
        if hashlib.sha256(text.encode()).hexdigest().startswith(match[2]):
            return text
    return stem


def _spellings(name: str) -> Iterator[str]:
    hyphens = [hyphen.start() for hyphen in re.finditer("-", name)]
    for count in range(1, len(hyphens) + 1):
        for places, sign in itertools.product(itertools.combinations(hyphens, count), f" {string.punctuation}"):
            yield "".join(sign if place in places else letter for place, letter in enumerate(name))
