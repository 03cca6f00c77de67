"""Writes a topic file. Equal content gives equal text, so that version control shows only real changes. Pure."""

import re
import textwrap
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from ottla.kraft.metadata.acls import WILDCARD, Acl, ResourcePattern
from ottla.kraft.metadata.config_definitions import TOPIC_KEYS
from ottla.kraft.metadata.config_engine import as_text
from ottla.topic_files import syntax
from ottla.topic_files.model import PARTITIONS, REPLICAS, Quotas, TopicFile

HEADER = "# Topics, ACLs and quotas. `ottla apply FILE` makes a cluster match this file."
COMMENT_WIDTH = 120
_UNPRINTABLE = re.compile(r"[^ -~]")
"""All but ASCII is escaped: a Windows shell that redirects the output would change it, and with it a DENY."""

Table = dict[str, Any]


def to_tables(file: TopicFile) -> dict[str, list[Table]]:
    """Return the tables of each section, sorted, with typed values."""
    return {
        "topics": [_topic_table(name, values) for name, values in sorted(file.topics.items())],
        "acls": list(_acl_tables(file.acls)),
        "quotas": sorted(_quota_tables(file.quotas), key=repr),
    }


def to_toml(file: TopicFile, notes: Sequence[str] = ()) -> str:
    """Return the text of a file, which begins with the notes as comments."""
    comments = (
        textwrap.fill(
            _escaped(note), COMMENT_WIDTH, initial_indent="# ", subsequent_indent="#   ", break_on_hyphens=False
        )
        for note in notes
    )
    paragraphs = ["\n".join([HEADER, *comments])]
    paragraphs += (
        "\n".join([f"[[{section}]]", *(f"{key} = {_toml(value)}" for key, value in table.items())])
        for section, tables in to_tables(file).items()
        for table in tables
    )
    return "\n\n".join(paragraphs) + "\n"


def plain_rate(rate: float) -> float:
    """Return a quota's limit without a fraction if it has none."""
    return int(rate) if rate.is_integer() else rate


def _topic_table(name: str, values: Mapping[str, str]) -> Table:
    table: Table = {"name": name} | {key: int(values[key]) for key in (PARTITIONS, REPLICAS) if key in values}
    return table | {key: _typed(key, values[key]) for key in sorted(values.keys() - table.keys())}


def _typed(key: str, value: str) -> object:
    """Return a setting as the type of its default; as text if it is not valid."""
    kind = type(TOPIC_KEYS[key].default)
    if kind is bool:
        return {"true": True, "false": False}.get(value, value)
    try:
        return kind(value)
    except ValueError:
        return value


def _acl_tables(acls: Sequence[Acl]) -> Iterator[Table]:
    operations: dict[tuple[str, ResourcePattern, str], dict[str, list[str]]] = defaultdict(lambda: defaultdict(list))
    for pattern, entry in sorted(acls):
        by_permission = operations[entry.principal, pattern, entry.host]
        by_permission[syntax.word(entry.permission)].append(syntax.word(entry.operation))
    for (principal, pattern, host), by_permission in sorted(operations.items()):
        key = syntax.resource_key(pattern.kind, pattern.pattern_type)
        table: Table = {"principal": principal, key: True if key == syntax.CLUSTER_KEY else pattern.name}
        yield table | ({} if host == WILDCARD else {"host": host}) | dict(sorted(by_permission.items()))


def _quota_tables(quotas: Quotas) -> Iterator[Table]:
    for entity, rates in quotas.items():
        table: Table = {}
        for kind, name in reversed(entity):
            table |= {syntax.default_key(kind): True} if name is None else {kind: name}
        yield table | {key: plain_rate(rate) for key, rate in sorted(rates.items())}


def _toml(value: object) -> str:
    if isinstance(value, list):
        return f"[{', '.join(map(_toml, value))}]"
    if isinstance(value, str):
        return '"' + _escaped(value.replace("\\", "\\\\").replace('"', '\\"')) + '"'
    return as_text(value)


def _escaped(text: str) -> str:
    def escape(match: re.Match[str]) -> str:
        code = ord(match[0])
        return f"\\u{code:04x}" if code <= 0xFFFF else f"\\U{code:08x}"

    return _UNPRINTABLE.sub(escape, text)
