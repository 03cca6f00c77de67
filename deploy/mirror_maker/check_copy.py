"""Checks the copy that MirrorMaker 2 makes with mm2.properties. docs/kafka/migration.md shows how to use it.

Offsets cannot show whether a copy is complete, because markers, aborted records and compacted records have offsets but
are not copied. So this script reads records. It exits with 1 if it finds a problem.
"""

import argparse
import hashlib
import json
import re
import sys
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import closing
from pathlib import Path
from typing import Any, NamedTuple

from confluent_kafka import (
    Consumer,
    ConsumerGroupTopicPartitions,
    IsolationLevel,
    KafkaError,
    KafkaException,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, ConfigResource, OffsetSpec, ResourceType  # type: ignore[attr-defined]

from ottla.client.security.client_settings import security_properties
from ottla.common.properties import parse_properties

TIMEOUT_S = 120
EARLIEST, LATEST = OffsetSpec.earliest(), OffsetSpec.latest()  # type: ignore[no-untyped-call]
PROGRESS_TOPIC = "mm2-offsets.old.internal"
SUCCESSES = {"start": "MirrorMaker may start", "lag": "the lag is 0", "compare": "the copy is complete"}
LIBRDKAFKA_KEYS = {
    "ssl.truststore.location": ("ssl.ca.location",),
    "ssl.keystore.location": ("ssl.key.location", "ssl.certificate.location"),
    "ssl.truststore.type": (),
    "ssl.keystore.type": (),
}
"""The keys of librdkafka for those of Java's client, where they differ. All files are PEM."""


class Partition(NamedTuple):
    topic: str
    number: int

    def __str__(self) -> str:
        return f"{self.topic}-{self.number}"


class Record(NamedTuple):
    offset: int
    key: bytes | None
    is_tombstone: bool
    digest: bytes
    """A hash of the key, the value, the headers and the timestamp."""


class Translation(NamedTuple):
    """Offsets in the copy for a group's offset in the original. Between them are only records that Kafka lacks."""

    after_read: int
    """After the copy of the last record that the group has read, or the copy's start if the original has none."""
    next_unread: int | None
    """The copy of the next record that the group would read. None if it has read all."""


class Comparison(NamedTuple):
    """How the copy of a partition differs from the original."""

    problem: str
    extra_records: int
    translations: Mapping[int, Translation]
    """For the offsets of groups in the original."""


def compare_in_order(
    originals: Iterable[Record], copies: Iterable[Record], offsets: Collection[int], copy_offsets: range
) -> Comparison:
    """Check that the copy has every original record, in the same order. It may have more."""
    unread_copies = iter(copies)
    untranslated = sorted(offsets, reverse=True)
    translations, after_read, extra_records = {}, copy_offsets.start, 0
    for original in originals:
        for copy in unread_copies:
            if copy.digest == original.digest:
                break
            extra_records += 1
        else:
            return Comparison(f"the record at offset {original.offset} is missing or differs", 0, {})
        while untranslated and untranslated[-1] <= original.offset:
            translations[untranslated.pop()] = Translation(after_read, copy.offset)
        after_read = copy.offset + 1
    translations |= dict.fromkeys(untranslated, Translation(after_read, None))
    return Comparison("", extra_records + sum(1 for _ in unread_copies), translations)


def compare_by_key(
    originals: Iterable[Record],
    copies: Iterable[Record],
    offsets: Collection[int],
    copy_offsets: range,
    *,
    expires: bool,
) -> Comparison:
    """Check the last record of each key, because the clusters compact at different times.

    `expires`: the topic also deletes old records, so the copy may have keys that the original has lost.
    """
    last_originals, last_copies = ({record.key: record for record in records} for records in (originals, copies))
    for key, original in last_originals.items():
        if last_copies[key].digest != original.digest if key in last_copies else not original.is_tombstone:
            return Comparison(f"the record at offset {original.offset} is missing or differs", 0, {})
    extra_keys = [key for key, copy in last_copies.items() if key not in last_originals and not copy.is_tombstone]
    if extra_keys and not expires:
        return Comparison(f"only the new cluster has the key {extra_keys[0]!r}", 0, {})
    # A group continues after the last record that it has read. It then also gets values that are overwritten later.
    pairs = [(record.offset, last_copies[key].offset) for key, record in last_originals.items() if key in last_copies]
    after_read = {
        offset: max((copy + 1 for original, copy in pairs if original < offset), default=copy_offsets.start)
        for offset in offsets
    }
    return Comparison("", len(extra_keys), {offset: Translation(copy, copy) for offset, copy in after_read.items()})


class Cluster:
    """Reads one of the clusters of mm2.properties. Its methods raise KafkaException."""

    def __init__(self, alias: str, properties: Mapping[str, str]) -> None:
        own = {key.removeprefix(f"{alias}."): value for key, value in properties.items() if key.startswith(f"{alias}.")}
        if "bootstrap.servers" not in own:
            sys.exit(f"the file has no {alias}.bootstrap.servers: append the addresses of the {alias} cluster")
        settings: dict[str, Any] = {"bootstrap.servers": own["bootstrap.servers"]}
        for key, value in security_properties(own).items():
            settings |= dict.fromkeys(LIBRDKAFKA_KEYS.get(key, (key,)), value)
        self._admin = AdminClient(settings)
        self._consumer = Consumer(
            {
                **settings,
                "group.id": "check-copy",
                "enable.auto.commit": False,
                "auto.offset.reset": "earliest",
                "isolation.level": "read_committed",
                "enable.partition.eof": True,
                "fetch.wait.max.ms": 10,
                "fetch.queue.backoff.ms": 10,
            }
        )

    def close(self) -> None:
        self._consumer.close()

    def partitions(self) -> list[Partition]:
        topics = self._admin.list_topics(timeout=TIMEOUT_S).topics
        for topic in topics.values():
            if topic.error is not None:
                raise KafkaException(topic.error)
        return sorted(Partition(name, number) for name, topic in topics.items() for number in topic.partitions)

    def cleanup_policy(self, topic: str) -> str:
        (settings,) = self._admin.describe_configs([ConfigResource(ResourceType.TOPIC, topic)]).values()
        return str(settings.result(TIMEOUT_S)["cleanup.policy"].value)

    def stable_offsets(self, partition: Partition) -> range:
        """Return the offsets from the start of a partition up to its first open transaction, or to its end."""
        return range(*(self._offset(partition, spec, IsolationLevel.READ_COMMITTED) for spec in (EARLIEST, LATEST)))

    def end(self, partition: Partition) -> int:
        """Return the end of a partition, after the records of open transactions."""
        return self._offset(partition, LATEST, IsolationLevel.READ_UNCOMMITTED)

    def _offset(self, partition: Partition, spec: Any, isolation_level: IsolationLevel) -> int:
        (result,) = self._admin.list_offsets(
            {TopicPartition(*partition): spec}, isolation_level=isolation_level
        ).values()
        offset: int = result.result(TIMEOUT_S).offset
        if offset < 0:
            raise KafkaException(f"the leader of {partition} does not respond")
        return offset

    def messages(self, partition: Partition, offsets: range) -> Iterator[Any]:
        """Read committed records. A new call ends the previous one."""
        if not offsets:
            return
        self._consumer.assign([TopicPartition(*partition, offsets.start)])
        while True:
            message: Any = self._consumer.poll(TIMEOUT_S)
            if message is None:
                raise KafkaException(f"{partition} has delivered nothing for {TIMEOUT_S} s")
            if message.error() and message.error().code() != KafkaError._PARTITION_EOF:  # noqa: SLF001 - it is public
                raise KafkaException(message.error())
            if message.offset() >= offsets.stop:
                return
            if not message.error():
                yield message

    def records(self, partition: Partition, offsets: range) -> Iterator[Record]:
        for message in self.messages(partition, offsets):
            content = repr((message.key(), message.value(), message.headers() or [], message.timestamp()[1]))
            digest = hashlib.sha256(content.encode()).digest()
            yield Record(message.offset(), message.key(), message.value() is None, digest)

    def group_offsets(self) -> dict[Partition, dict[str, int]]:
        """Return the committed offsets of all consumer groups, by partition."""
        listing = self._admin.list_consumer_groups().result(TIMEOUT_S)
        if listing.errors:
            raise KafkaException(listing.errors[0])
        offsets: dict[Partition, dict[str, int]] = defaultdict(dict)
        for group in listing.valid:
            (result,) = self._admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group.group_id)]).values()
            for entry in _checked_partitions(result):
                if entry.offset >= 0:
                    offsets[Partition(entry.topic, entry.partition)][group.group_id] = entry.offset
        return offsets

    def has_members(self, group: str) -> bool:
        (description,) = self._admin.describe_consumer_groups([group]).values()
        return bool(description.result(TIMEOUT_S).members)

    def commit(self, group: str, partition: Partition, offset: int) -> None:
        request = ConsumerGroupTopicPartitions(group, [TopicPartition(*partition, offset)])
        (result,) = self._admin.alter_consumer_group_offsets([request]).values()
        _checked_partitions(result)


def _checked_partitions(future: Any) -> list[Any]:
    entries: list[Any] = future.result(TIMEOUT_S).topic_partitions
    for entry in entries:
        if entry.error is not None:
            raise KafkaException(entry.error)
    return entries


def last_copied_offsets(new: Cluster) -> dict[Partition, int]:
    """Return MirrorMaker's progress, as offsets of the old cluster."""
    offsets = {}
    for partition in (partition for partition in new.partitions() if partition.topic == PROGRESS_TOPIC):
        for message in new.messages(partition, new.stable_offsets(partition)):
            connector, source = json.loads(message.key())
            if connector == "MirrorSourceConnector":
                offset = json.loads(message.value())["offset"] if message.value() else -1
                offsets[Partition(source["topic"], source["partition"])] = offset
    return offsets


def start_problems(new: Cluster, partitions: Iterable[Partition]) -> Iterator[str]:
    """Find partitions in which MirrorMaker would repeat or leave out records."""
    last_copied = last_copied_offsets(new)
    for partition in partitions:
        has_records, was_copied = new.end(partition) > 0, last_copied.get(partition, -1) >= 0
        if has_records and not was_copied:
            yield f"{partition}: the new cluster already has records: check its address, or use an empty cluster"
        if was_copied and not has_records:
            yield f"{partition}: MirrorMaker would leave out the records of an earlier copy: use an empty cluster"


def lag_problems(old: Cluster, new: Cluster, partitions: Iterable[Partition]) -> Iterator[str]:
    """Find committed records after the last one that MirrorMaker has copied."""
    last_copied = last_copied_offsets(new)
    for partition in partitions:
        offsets = old.stable_offsets(partition)
        rest = range(max(offsets.start, last_copied.get(partition, -1) + 1), offsets.stop)
        if record := next(old.records(partition, rest), None):
            yield f"{partition}: the lag is {offsets.stop - record.offset}"


def copy_problems(
    old: Cluster, new: Cluster, partitions: Iterable[Partition], *, correct_groups: bool
) -> Iterator[str]:
    """Find missing records, and groups that would skip or repeat records in the new cluster."""
    old_groups, new_groups = old.group_offsets(), new.group_offsets()
    for partition in partitions:
        copy_offsets = new.stable_offsets(partition)
        originals, copies = old.records(partition, old.stable_offsets(partition)), new.records(partition, copy_offsets)
        offsets, policy = set(old_groups[partition].values()), old.cleanup_policy(partition.topic)
        if "compact" in policy:
            comparison = compare_by_key(originals, copies, offsets, copy_offsets, expires="delete" in policy)
        else:
            comparison = compare_in_order(originals, copies, offsets, copy_offsets)
        if comparison.problem:
            yield f"{partition}: {comparison.problem}"
            continue
        if comparison.extra_records:
            print(f"{partition}: extra records in the new cluster: {comparison.extra_records}")
        for group, old_offset in sorted(old_groups[partition].items()):
            offset, (after_read, next_unread) = new_groups[partition].get(group), comparison.translations[old_offset]
            if offset is None or offset > (copy_offsets.stop if next_unread is None else next_unread):
                if correct_groups:
                    # Never the copy's end, because producers may have written to the new cluster already.
                    _correct(new, group, partition, after_read if next_unread is None else next_unread)
                else:
                    yield f"{partition}: group {group} could skip records: add --correct-groups"
            elif (repeated := after_read - max(offset, copy_offsets.start)) > 0:
                if correct_groups and not (old.has_members(group) or new.has_members(group)):
                    _correct(new, group, partition, after_read)
                else:
                    advice = "stop its members in both clusters" if correct_groups else "add --correct-groups"
                    print(f"{partition}: group {group} would repeat up to {repeated} records: {advice}")


def _correct(new: Cluster, group: str, partition: Partition, offset: int) -> None:
    new.commit(group, partition, offset)
    print(f"{partition}: the offset of group {group} is now {offset}")


def problems(old: Cluster, new: Cluster, excluded_topics: re.Pattern[str], args: argparse.Namespace) -> Iterator[str]:
    """Run a command's own check, and those that the commands share."""

    def ends() -> dict[Partition, int]:
        partitions = old.partitions()
        return {
            partition: old.end(partition) for partition in partitions if not excluded_topics.fullmatch(partition.topic)
        }

    first_ends, existing = ends(), set(new.partitions())
    print(f"partitions in the old cluster: {len(first_ends)}", file=sys.stderr)
    for partition in sorted(first_ends.keys() - existing):
        yield f"{partition}: the new cluster lacks this partition: create it, and add its topic to `topics`"
    partitions = sorted(first_ends.keys() & existing)
    if args.command == "start":
        yield from start_problems(new, partitions)
        return
    for partition in partitions:
        if old.stable_offsets(partition).stop < first_ends[partition]:
            yield f"{partition}: a transaction is open: wait until it is committed or aborted"
    if args.command == "lag":
        yield from lag_problems(old, new, partitions)
    else:
        yield from copy_problems(old, new, partitions, correct_groups=args.correct_groups)
    for partition, _ in sorted(ends().items() - first_ends.items()):
        yield f"{partition}: records have arrived during this check: stop the producers"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    start = commands.add_parser("start", help="Check that MirrorMaker may start.")
    lag = commands.add_parser("lag", help="Show what MirrorMaker has not copied yet.")
    compare = commands.add_parser("compare", help="Compare all records, and the offsets of all groups.")
    compare.add_argument(
        "--correct-groups", action="store_true", help="Set offsets that are missing, too high or too low."
    )
    for command in (start, lag, compare):
        command.add_argument("file", type=Path, help="MirrorMaker's properties.")
    args = parser.parse_args()
    count = 0
    try:
        properties = parse_properties(args.file.read_text("utf-8"))
        excluded_topics = re.compile("|".join(map(str.strip, properties.get("topics.exclude", "").split(","))))
        with closing(Cluster("old", properties)) as old, closing(Cluster("new", properties)) as new:
            for problem in problems(old, new, excluded_topics, args):
                print(problem, flush=True)
                count += 1
    except (KafkaException, OSError) as error:
        sys.exit(f"the check could not finish: {error!r}")
    print(f"problems: {count}" if count else SUCCESSES[args.command])
    return int(count > 0)


if __name__ == "__main__":
    sys.exit(main())
