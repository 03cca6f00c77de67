"""The topics as KIP-848 groups use them: by name, by regular expression, and as a hash. Pure."""

import hashlib
import struct
from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Any
from uuid import UUID

import re2

from ottla.cluster.groups.errors import InvalidRegularExpressionError
from ottla.kraft.metadata.image import TopicImage

REGEX_BYTES_MAX = 10_000
REGEX_MEMORY_MAX = 1 << 20
REGEXES_MAX = 256
"""The number of cached expressions: a member may send a new one in each heartbeat, and topics may never change."""
_PART = struct.Struct(">16sI")


class TopicsSnapshot:
    """The topics of the metadata image at one offset of the metadata log.

    There is a new snapshot whenever topics change, so groups only compare the identity of the object.
    """

    def __init__(self, by_name: Mapping[str, TopicImage], offset: int = 0) -> None:
        self.by_name = by_name
        self.offset = offset
        self._matched: dict[str, tuple[str, ...]] = {}
        self._names: dict[UUID, str] | None = None

    def topic_id(self, name: str) -> UUID | None:
        """Return the id of a topic, or None if it does not exist (yet)."""
        topic = self.by_name.get(name)
        return None if topic is None else topic.topic_id

    def name(self, topic_id: UUID) -> str | None:
        """Return the name of a topic, or None if it no longer exists."""
        if self._names is None:
            self._names = {topic.topic_id: name for name, topic in self.by_name.items()}
        return self._names.get(topic_id)

    def deleted_since(self, before: TopicsSnapshot) -> list[str]:
        """Return the names of topics deleted since `before`, even if new topics have the same names."""
        return [
            name
            for name, old in before.by_name.items()
            if (new := self.by_name.get(name)) is not old and (new is None or new.topic_id != old.topic_id)
        ]

    def partitions(self, names: Iterable[str]) -> dict[UUID, int]:
        """Return the numbers of partitions of those topics that exist."""
        topics = (self.by_name.get(name) for name in names)
        return {topic.topic_id: len(topic.partitions) for topic in topics if topic is not None}

    def matching(self, regex: str) -> tuple[str, ...]:
        """Return the names that fully match a regular expression, sorted. Raises InvalidRegularExpressionError."""
        matches = self._matched.get(regex)
        if matches is None:
            pattern = compiled(regex)
            matches = tuple(sorted(name for name in self.by_name if pattern.fullmatch(name)))
            if len(self._matched) >= REGEXES_MAX:
                del self._matched[next(iter(self._matched))]
            self._matched[regex] = matches
        return matches

    def metadata_hash(self, names: Iterable[str]) -> int:
        """Return a hash that changes when one of these topics is created, deleted, recreated or extended.

        It is 0 if none of them exists.
        """
        digest = hashlib.blake2b(digest_size=8)
        has_topics = False
        for name in sorted(set(names)):
            topic = self.by_name.get(name)
            if topic is not None:
                has_topics = True
                digest.update(_PART.pack(topic.topic_id.bytes, len(topic.partitions)))
        return int.from_bytes(digest.digest(), "big", signed=True) if has_topics else 0


@lru_cache(maxsize=REGEXES_MAX)
def compiled(regex: str) -> Any:
    """Compile an RE2 pattern, which matches in linear time for any input. Raises InvalidRegularExpressionError."""
    if len(regex.encode()) > REGEX_BYTES_MAX:
        raise InvalidRegularExpressionError(
            f"a regular expression of {len(regex)} characters; the limit is {REGEX_BYTES_MAX} bytes"
        )
    options = re2.Options()
    options.log_errors = False
    options.max_mem = REGEX_MEMORY_MAX
    try:
        return re2.compile(regex, options=options)
    except re2.error as error:
        raise InvalidRegularExpressionError(f"{regex!r} is not an RE2 regular expression: {error}") from None
