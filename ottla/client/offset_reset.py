"""Plans offset resets, with the scenarios of kafka-consumer-groups --reset-offsets. Pure."""

import csv
import io
import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from enum import Enum
from typing import NamedTuple

from ottla.client.errors import ClientError
from ottla.client.records import TopicPartition
from ottla.common.spreadsheets import as_cell, from_cell
from ottla.common.wording import counted
from ottla.errors import ErrorCode
from ottla.retries.core import resets

_DURATION = re.compile(
    r"P(?:(?P<days>\d+)D)?(?:T(?:(?P<hours>\d+)H)?(?:(?P<minutes>\d+)M)?(?:(?P<seconds>\d+(?:\.\d+)?)S)?)?"
)
_BEFORE_OFFSET = re.compile(r'([,;\t])[ "]*+[0-9]++[ ",;\t]*+$', re.MULTILINE)


class OffsetResetError(ClientError):
    """The offsets cannot be reset as requested."""

    code = ErrorCode.INVALID_REQUEST


class Scenario(Enum):
    """The target of a reset."""

    EARLIEST = "to-earliest"
    LATEST = "to-latest"
    CURRENT = "to-current"
    OFFSET = "to-offset"
    SHIFT = "shift-by"
    TIME = "to-datetime"
    FILE = "from-file"


class Move(NamedTuple):
    """The reset of one partition."""

    group_id: str
    topic_partition: TopicPartition
    before: int
    """The committed offset; -1 if there is none."""
    after: int
    note: str = ""
    """Why the result differs from the request, or ""."""
    metadata: str = ""
    """It is committed with `after`. A queue without it runs all jobs from there on, also the finished ones."""
    effect: resets.ResetEffect | None = None
    """Only in a queue."""


class Known(NamedTuple):
    """The offsets of a partition."""

    committed: int
    """It is -1 if the group has none."""
    start: int
    end: int
    by_time: int = -1
    """The first offset at or after the requested time; -1 if there is none."""
    metadata: str = ""
    is_queue: bool = False
    retries: Sequence[int] | None = ()
    """The offsets of the jobs in the retry log; None if it cannot be read."""
    acknowledged: int = 0
    """In a share group, the finished records after `committed`."""


def planned(
    group_id: str,
    scenario: Scenario,
    known: Mapping[TopicPartition, Known],
    *,
    number: int = 0,
    offsets: Mapping[TopicPartition, int] | None = None,
    replayed: Collection[TopicPartition] = (),
) -> list[Move]:
    """Plan a reset. Raises ClientError if a partition has no offset to shift.

    Args:
        number: The offset, or the shift.
        offsets: Those of the file.
        replayed: The partitions in which a queue repeats its finished jobs even if the offset does not go back.
    """
    moves = []
    for topic_partition in sorted(known):
        position = known[topic_partition]
        match scenario:
            case Scenario.EARLIEST:
                after = position.start
            case Scenario.LATEST:
                after = position.end
            case Scenario.CURRENT:
                after = position.committed if position.committed >= 0 else position.end
            case Scenario.OFFSET:
                after = number
            case Scenario.SHIFT:
                if position.committed < 0:
                    raise OffsetResetError(
                        f"{topic_partition.topic}-{topic_partition.partition} has no committed offset to shift: use "
                        "another option, or select only other partitions"
                    )
                after = position.committed + number
            case Scenario.TIME:
                after = position.by_time if position.by_time >= 0 else position.end
            case Scenario.FILE:
                assert offsets is not None
                after = offsets[topic_partition]
        move = _clamp_to_log(Move(group_id, topic_partition, position.committed, after), position)
        # Whoever names the very place where a queue is wants its jobs from there on again.
        names_its_place = move.after == move.before and scenario in (Scenario.OFFSET, Scenario.TIME)
        replays = names_its_place or scenario is Scenario.EARLIEST or topic_partition in replayed
        moves.append(_with_effect(move, position, replays=replays or min(after, move.after) < move.before))
    return moves


def _with_effect(move: Move, known: Known, *, replays: bool) -> Move:
    if known.acknowledged and move.after < known.end:
        again = f"up to {counted(known.acknowledged, 'record')} acknowledged after the old offset will run again"
        return _with_note(move, again)
    if not known.is_queue or known.committed < 0:
        return move
    committed = known.committed, known.metadata
    after, metadata = (move.after, "") if replays else resets.skip_to(committed, move.after)
    if after > move.after:
        move = _with_note(move, f"the jobs from {move.after} on are finished; using {after}")
    effect = resets.effect(committed, (after, metadata), range(known.start, known.end), known.retries)
    return move._replace(after=after, metadata=metadata, effect=effect)


def _with_note(move: Move, note: str) -> Move:
    return move._replace(note=f"{move.note}; {note}" if move.note else note)


def _clamp_to_log(move: Move, known: Known) -> Move:
    """Limit an offset to the log's range."""
    if move.after < known.start:
        note = f"{move.after} is before the start; using {known.start}"
        return move._replace(after=known.start, note=note)
    if move.after > known.end:
        return move._replace(after=known.end, note=f"{move.after} is beyond the end; using {known.end}")
    return move


def duration_ms(text: str) -> int:
    """Parse an ISO 8601 duration such as P1DT2H3M4S. Raises ValueError."""
    match = _DURATION.fullmatch(text)
    if match is None or not any(match.groups()):
        raise ValueError(f"{text!r} is not a duration such as P7D, PT1H30M or P1DT12H (ISO 8601)")
    parts = {name: float(value) for name, value in match.groupdict().items() if value}
    return int(timedelta(**parts).total_seconds() * 1000)


def datetime_ms(text: str) -> int:
    """Parse an ISO 8601 time, in UTC unless it has a time zone, like Kafka's tool. Raises ValueError."""
    try:
        parsed = datetime.fromisoformat(text)
    except ValueError:
        raise ValueError(f"{text!r} is not a time such as 2026-11-23T12:00:00 (ISO 8601)") from None
    if parsed.tzinfo is None:
        parsed = parsed.replace(tzinfo=UTC)
    return int(parsed.timestamp() * 1000)


def exported(moves: Iterable[Move], *, with_group: bool, for_spreadsheets: bool = False) -> str:
    """Format a plan as CSV without headings, like Kafka's tool: [group,]topic,partition,offset."""
    out = io.StringIO()
    for move in moves:
        topic, partition = move.topic_partition
        names = [move.group_id, topic] if with_group else [topic]
        # In many countries, spreadsheet programs begin a new cell at a semicolon.
        needs_quotes = for_spreadsheets and re.search("[;\t]|^ ", names[0])
        writer = csv.writer(
            out, lineterminator="\n", quoting=csv.QUOTE_NONNUMERIC if needs_quotes else csv.QUOTE_MINIMAL
        )
        writer.writerow([*(map(as_cell, names) if for_spreadsheets else names), partition, move.after])
    return out.getvalue()


def imported(text: str, group_ids: list[str]) -> dict[str, dict[TopicPartition, int]]:
    """Parse the output of `exported` or Kafka's tool. Without a group column, `group_ids` must have one entry.

    Raises ClientError for an invalid line.
    """
    offsets: dict[str, dict[TopicPartition, int]] = {}
    known, width = set(group_ids), 0
    for number, row in _rows(text):
        # Otherwise the offset 1,234 would turn its line into one of another group.
        width = width or len(row)
        try:
            name, topic, partition, offset = [*group_ids, *row] if width == 3 and len(group_ids) == 1 else row
            topic_partition, after = TopicPartition(from_cell(topic.strip()), int(partition)), int(offset)
            is_valid = len(row) == width and bool(topic_partition.topic)
        except ValueError:
            is_valid = False
        if not is_valid:
            raise OffsetResetError(
                f"line {number}, {','.join(row)[:200]!r}, is not topic,partition,offset of one group or "
                f"group,topic,partition,offset; all lines need the same form, with plain digits and no headings"
            )
        spellings = (name,) if width == 3 else (from_cell(name), name)
        group_id = next((each for each in spellings if each in known), from_cell(name.strip()))
        if (earlier := offsets.setdefault(group_id, {}).setdefault(topic_partition, after)) != after:
            raise OffsetResetError(
                f"line {number} gives {topic}-{partition} the offset {after}, and an earlier line {earlier}: remove one"
            )
    return offsets


def _rows(text: str) -> Iterator[tuple[int, list[str]]]:
    """Yield the rows that are not empty, with the numbers of their lines."""
    # Spreadsheet programs save with the separator of their country, and keep empty columns.
    before_offset = _BEFORE_OFFSET.search(text, 0, 4096)
    reader = csv.reader(io.StringIO(text), delimiter=before_offset[1] if before_offset else ",", skipinitialspace=True)
    try:
        for row in reader:
            while row and not row[-1].strip():
                row.pop()
            if row:
                yield reader.line_num, row
    except csv.Error as error:
        raise OffsetResetError(f"line {reader.line_num} is not CSV: {error}") from None


def chosen(text: str) -> tuple[str, list[int] | None]:
    """Parse `topic` or `topic:0,1,2`. Raises ValueError."""
    topic, colon, numbers = text.rpartition(":")
    if not colon:
        return text, None
    try:
        return topic, [int(number) for number in numbers.split(",")]
    except ValueError:
        raise ValueError(f"{text!r} is invalid; write orders or orders:0,1,2") from None
