"""Reads the text of a topic file, and makes all checks that need no cluster. Pure."""

import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, NamedTuple

from ottla.common.text_files import parse_toml
from ottla.errors import OttlaError
from ottla.kraft.metadata import client_quotas
from ottla.kraft.metadata.acls import CLUSTER_NAME, WILDCARD, Acl, AclFields
from ottla.kraft.metadata.config_engine import INT32_MAX, as_text, nearest
from ottla.kraft.metadata.configs import normalised
from ottla.kraft.metadata.effective_config import topic_resource
from ottla.kraft.metadata.records import QuotaEntity
from ottla.kraft.metadata.topic_names import RESERVED_TOPICS, check_collision, check_new_name, collision_keys
from ottla.topic_files import syntax
from ottla.topic_files.model import PARTITIONS, REPLICAS, Subject, TopicFile, TopicFileError, effective_acl

REPLICAS_MAX = 2**15 - 1
_SECTIONS = ("topics", "acls", "quotas")
_HEADER = re.compile(r"\s*\[\[\s*[\"']?(\w+)[\"']?\s*\]\]")
_KEY = re.compile(r"\s*([\w\"'.-][\w\"'. -]*)=")
_YAML = re.compile(r'^[ {-]{0,8}"?(apiVersion|kind|meta|spec|topics)"?:', re.MULTILINE)
_NOT_YAML = (
    "is not TOML, but seems to be a file of Strimzi, topicctl or a similar tool. To get a topic file, export the Kafka "
    "cluster that it describes: `ottla export --bootstrap-server HOST:9092 --output topics.toml`"
)
_TYPE_NAMES: Mapping[type, str] = {str: "text in quotes", list: 'a list, such as ["read"]'}


class _Table(NamedTuple):
    """One `[[topics]]`, `[[acls]]` or `[[quotas]]`."""

    values: Mapping[str, Any]
    """By dotted keys."""
    places: Mapping[str, str]
    """The place of each key, and of the header under the key ""."""

    def get[T](self, key: str, kind: type[T]) -> T:
        if key not in self.values:
            raise TopicFileError([f"the key {key} is missing"])
        if not isinstance(value := self.values[key], kind):
            raise TopicFileError([f"{key}={value!r}: must be {_TYPE_NAMES[kind]}"])
        return value

    def check_true(self, key: str) -> None:
        if self.values[key] is not True:
            raise TopicFileError([f"{key}={self.values[key]!r}: write {key} = true, or leave the key out"])


def parse(text: str, file_name: str) -> TopicFile:
    """Return the content of a file. Raises TopicFileError with all errors and their lines."""
    try:
        document = parse_toml(text)
    except ValueError as error:
        if _YAML.search(text, 0, 1 << 16):
            raise TopicFileError([f"{file_name} {_NOT_YAML}"]) from None
        raise TopicFileError([f"{file_name} is not valid TOML: {error}"]) from None
    return _Parser(file_name, text).parse(document)


class _Parser:
    """Collects the content and the errors of one file."""

    def __init__(self, file_name: str, text: str) -> None:
        self._file_name = file_name
        self._places_by_section = _places_by_section(file_name, text)
        self._topics: dict[str, dict[str, str]] = {}
        self._collision_keys: dict[str, str] = {}
        self._acls: dict[Acl, None] = {}
        self._quotas: dict[QuotaEntity, dict[str, float]] = {}
        self._places: dict[tuple[Subject, str], str] = {}
        self._errors: list[str] = []

    def parse(self, document: Mapping[str, Any]) -> TopicFile:
        readers = dict(zip(_SECTIONS, (self._read_topic, self._read_acls, self._read_quota), strict=True))
        for section, tables in document.items():
            if section not in readers:
                self._errors.append(f"{self._file_name}: unknown section {section!r}{nearest(section, _SECTIONS)}")
            elif not (isinstance(tables, list) and all(isinstance(table, dict) for table in tables)):
                self._errors.append(f"{self._file_name}: begin each of the {section} with a line [[{section}]]")
            else:
                for table in self._tables(section, tables):
                    with self._at(table):
                        readers[section](table)
        if self._errors:
            raise TopicFileError(list(dict.fromkeys(self._errors)))
        return TopicFile(self._topics, list(self._acls), self._quotas, self._places)

    def _tables(self, section: str, tables: list[dict[str, Any]]) -> Iterator[_Table]:
        places = self._places_by_section.get(section, [])
        if len(places) != len(tables):
            # Inline tables have no headers.
            places = [{"": f"{self._file_name}: table {number + 1} of {section}"} for number in range(len(tables))]
        for table, table_places in zip(tables, places, strict=True):
            values: dict[str, Any] = {}
            flat = _Table(values, table_places)
            for key, value in _flattened(table):
                if key in values:
                    self._add_error(flat, key, f"{key} is given twice: remove one")
                values[key] = value
            yield flat

    @contextmanager
    def _at(self, table: _Table, key: str = "") -> Iterator[None]:
        """Record an error of the block with its place, and go on after the block."""
        try:
            yield
        except OttlaError as error:
            self._add_error(table, key, str(error))

    def _add_error(self, table: _Table, key: str, error: str) -> None:
        place = table.places.get(key) or table.places.get(key.partition(".")[0], table.places[""])
        self._errors.append(f"{place}: {error}")

    def _remember_places(self, subject: Subject, table: _Table) -> None:
        self._places.update({(subject, key): place for key, place in table.places.items()})

    def _read_topic(self, table: _Table) -> None:
        name = ""
        with self._at(table, "name"):
            name = table.get("name", str)
            check_new_name(name)
            if name in RESERVED_TOPICS:
                raise TopicFileError([f"topic {name!r} is internal, and the nodes create it: remove it from the file"])
            if name in self._topics:
                raise TopicFileError([f"topic {name!r} is also at {self._places[name, '']}: merge the two tables"])
            check_collision(name, self._collision_keys)
        self._collision_keys |= collision_keys([name])
        self._remember_places(name, table)
        values = self._topics[name] = {}
        for key, value in table.values.items():
            if key != "name":
                with self._at(table, key):
                    values |= _topic_value(name, key, value)

    def _read_acls(self, table: _Table) -> None:
        known = ("principal", "host", *syntax.PERMISSION_KEYS, *syntax.RESOURCE_KEYS)
        for key in table.values:
            if key not in known:
                self._add_error(table, key, f"unknown key {key!r} of an ACL{nearest(key, known)}")
        resource_keys = [key for key in table.values if key in syntax.RESOURCE_KEYS]
        if len(resource_keys) != 1:
            raise TopicFileError(['an ACL needs exactly one resource, such as topic = "orders" or cluster = true'])
        if not any(table.values.get(key) for key in syntax.PERMISSION_KEYS):
            raise TopicFileError(['an ACL needs operations, such as allow = ["read"] or deny = ["all"]'])
        (resource_key,) = resource_keys
        if resource_key == syntax.CLUSTER_KEY:
            table.check_true(resource_key)
        name = CLUSTER_NAME if resource_key == syntax.CLUSTER_KEY else table.get(resource_key, str)
        host = table.get("host", str) if "host" in table.values else WILDCARD
        fields = AclFields(*syntax.RESOURCE_KEYS[resource_key], name, table.get("principal", str), host)
        for key, permission in syntax.PERMISSION_KEYS.items():
            for operation in map(str, table.get(key, list) if key in table.values else ()):
                if operation not in syntax.OPERATIONS:
                    self._add_error(
                        table, key, f"unknown operation {operation!r}{nearest(operation, syntax.OPERATIONS)}"
                    )
                    continue
                acl = effective_acl(fields._replace(operation=syntax.OPERATIONS[operation], permission=permission))
                self._acls[acl] = None
                self._places.setdefault((acl, ""), table.places[""])

    def _read_quota(self, table: _Table) -> None:
        parts: dict[str, str | None] = {}
        rates = dict(table.values)
        for kind in syntax.ENTITY_KINDS:
            default_key = syntax.default_key(kind)
            if kind in rates and default_key in rates:
                raise TopicFileError([f"a quota has both {kind} and {default_key}: write a table for each"])
            if rates.pop(kind, None) is not None:
                parts[kind] = table.get(kind, str)
            elif rates.pop(default_key, None) is not None:
                table.check_true(default_key)
                parts[kind] = None
        entity = client_quotas.entity(parts)
        client_quotas.check_entity(entity)
        if entity in self._quotas:
            place = self._places[entity, ""]
            raise TopicFileError([f"{client_quotas.shown(entity)} is also at {place}: merge the two tables"])
        if not rates:
            raise TopicFileError(["a quota needs a limit, such as producer_byte_rate = 1048576"])
        self._remember_places(entity, table)
        self._quotas[entity] = {}
        for key, rate in rates.items():
            with self._at(table, key):
                if type(rate) not in (int, float):
                    client_quotas.check_rate(entity, key, None)
                    raise TopicFileError([f"{key}={rate!r}: must be a number"])
                client_quotas.check_rate(entity, key, rate)
                self._quotas[entity][key] = float(rate)


def _topic_value(topic: str, key: str, value: object) -> dict[str, str]:
    """Return a topic's key with the value that the cluster would store. Raises OttlaError."""
    if key in (PARTITIONS, REPLICAS):
        limit = INT32_MAX if key == PARTITIONS else REPLICAS_MAX
        if not (type(value) is int and 1 <= value <= limit):
            raise TopicFileError([f"{key}={value!r}: must be a whole number from 1 to {limit}"])
        return {key: str(value)}
    for meant in (PARTITIONS, REPLICAS):
        if key.startswith(meant[:-1]):
            raise TopicFileError([f"unknown key {key!r} of a topic: write {meant}"])
    if key.startswith(("config.", "configs.", "settings.")):
        raise TopicFileError([f"unknown key {key!r}: write {key.partition('.')[2]} directly in the topic's table"])
    if not isinstance(value, str | int | float):
        raise TopicFileError([f'{key}={value!r}: must be a number, true, false, or text such as "compact,delete"'])
    return normalised(topic_resource(topic), {key: as_text(value)})


def _flattened(table: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    """Yield dotted keys with their values. TOML reads `retention.ms = 1` as a table `retention` with a key `ms`."""
    for key, value in table.items():
        if isinstance(value, dict) and value:
            yield from _flattened(value, f"{prefix}{key}.")
        else:
            yield prefix + key, value


def _places_by_section(file_name: str, text: str) -> dict[str, list[dict[str, str]]]:
    """Return the places of the keys in each table of each section. `tomllib` does not report lines."""
    sections: dict[str, list[dict[str, str]]] = {}
    places: dict[str, str] = {}
    for number, line in enumerate(text.split("\n"), start=1):
        if header := _HEADER.match(line):
            places = {"": f"{file_name}:{number}"}
            sections.setdefault(header[1], []).append(places)
        elif key := _KEY.match(line):
            places.setdefault(re.sub("[\"' ]", "", key[1]), f"{file_name}:{number}")
    return sections
