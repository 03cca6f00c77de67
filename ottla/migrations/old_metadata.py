"""The metadata of an old cluster, as far as migrations need it. Pure."""

from collections import defaultdict
from collections.abc import Iterable
from typing import Any

import msgspec

PlainRecord = dict[str, Any]
TOPIC_CONFIG = 1
"""The resource type of a topic's setting."""


def level_of(batch: bytes) -> int:
    """Return the level at which a batch was written, without decoding its records. Raises msgspec.MsgspecError."""
    return msgspec.msgpack.decode(batch, type=tuple[int, msgspec.Raw])[0]


class OldMetadata:
    """The result of a snapshot and of the batches after it."""

    def __init__(self, batches: Iterable[bytes]) -> None:
        """Raises msgspec.MsgspecError."""
        self.level = 0
        self.topic_ids: dict[str, str] = {}
        """By name."""
        self.configs: defaultdict[tuple[int, str], dict[str, str]] = defaultdict(dict)
        """By the type and the name of their resource."""
        self._records: defaultdict[tuple[str, str], list[PlainRecord]] = defaultdict(list)
        for batch in batches:
            self.level, records = msgspec.msgpack.decode(batch, type=tuple[int, list[PlainRecord]])
            for record in records:
                self._replay(record)

    @property
    def is_unversioned(self) -> bool:
        """Whether it is from before formats had versions. That release was at level 3, and the next began again at 1.

        At the later level 3, brokers count their starts.
        """
        return self.level == 3 and not any("directory_starts" in each for each in self.records("register_broker"))

    def records(self, kind: str, topic: str | None = None) -> list[PlainRecord]:
        """Return a topic's or the cluster's records of a kind. Only in a snapshot are all of them still valid."""
        return self._records[kind, "" if topic is None else self.topic_ids[topic]]

    def _replay(self, record: PlainRecord) -> None:
        self._records[record["kind"], record.get("topic_id", "")].append(record)
        match record:
            case {"kind": "topic", "name": name, "topic_id": topic_id}:
                self.topic_ids[name] = topic_id
            case {"kind": "remove_topic", "topic_id": topic_id}:
                (topic,) = self._records["topic", topic_id]
                del self.topic_ids[topic["name"]]
                self.configs.pop((TOPIC_CONFIG, topic["name"]), None)
            case {"kind": "config", "resource_type": kind, "name": name, "key": key, "value": str(value)}:
                self.configs[kind, name][key] = value
            case {"kind": "config", "resource_type": kind, "name": name, "key": key}:
                self.configs[kind, name].pop(key, None)
