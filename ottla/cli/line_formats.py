"""Makes records from the lines of `ottla produce`. Pure."""

import os
from collections.abc import Callable
from typing import NamedTuple

from ottla.client.errors import ClientError
from ottla.client.json_records import JsonRecord, decode
from ottla.records.record import Header

ToProtobuf = Callable[[bytes], bytes]
"""Converts JSON. Raises ClientError."""


def unescaped(separator: str) -> bytes:
    """Interpret escape sequences in a separator."""
    return os.fsencode(separator.replace("\\t", "\t").replace("\\n", "\n"))


class PlainLines(NamedTuple):
    """Each line is a value, or with a separator a key and a value."""

    key_separator: bytes
    partition: int | None
    headers: tuple[Header, ...]
    has_tombstones: bool
    to_protobuf: ToProtobuf | None = None

    def parse(self, line: bytes) -> JsonRecord | None:
        """Raises ClientError."""
        separator, partition, headers, has_tombstones, to_protobuf = self
        if to_protobuf and not has_tombstones and not line.strip():
            return None
        key, value = None, line
        if separator:
            key, found, value = line.partition(separator)
            if not found:
                raise ClientError(
                    f"{line[:60].decode(errors='replace')!r} has no key separator {os.fsdecode(separator)!r}: omit "
                    "--key-separator to send records without keys"
                )
        if has_tombstones and not value:
            return JsonRecord("", None, key, partition, None, headers)
        return JsonRecord("", to_protobuf(value) if to_protobuf else value, key, partition, None, headers)


class RecordLines(NamedTuple):
    """Each line that is not blank is a record, as `ottla consume --json` prints it, with the line's partition."""

    topic: str
    keeps_partitions: bool
    """Whether each line needs a partition."""
    to_protobuf: ToProtobuf | None = None

    def parse(self, line: bytes) -> JsonRecord | None:
        """Raises ClientError."""
        if not line or line.isspace():
            return None
        record = decode(line, self.topic, self.to_protobuf)
        if self.keeps_partitions and record.partition is None:
            raise ClientError("it has no partition: add one, or omit --keep-partitions")
        return record
