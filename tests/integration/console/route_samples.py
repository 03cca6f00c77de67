"""Makes a valid request for any operation of the console's API from its annotations."""

from collections.abc import Mapping
from typing import Any
from urllib.parse import urlencode

import msgspec

from ottla.cluster.console.routes import PREFIX, ApiRoute

CHOICES: Mapping[str, Mapping[str, object]] = {
    "plan_reassignment": {"replication_factor": 1},
    "truncate_topic": {"everything": True},
    "add_partitions": {"total": 2},
    "change_topic_settings": {"set": {"retention.ms": "1"}},
    "start_reassignment": {"moves": [{"partition": 0, "replicas": [1]}]},
    "cancel_scheduled": {"everything": True},
    "trace_key": {"key": "later"},
    "show_retry": {"offset": 1},
    "edit_dead_letter": {"value": "{}"},
}
"""The fields that a request needs beyond its types, or without which it would change nothing. By operation."""


def sample_request(route: ApiRoute, names: Mapping[str, str]) -> tuple[str, dict[str, Any] | None]:
    """Return the path with its query, and the body. names: the topic and the group."""
    fields = _sample_value(msgspec.inspect.type_info(route.request), "", names) | dict(CHOICES.get(route.name, {}))
    path = PREFIX + route.pattern.format(**fields)
    return (f"{path}?{urlencode(fields, doseq=True)}", None) if route.method == "GET" else (path, fields)


def _sample_value(kind: msgspec.inspect.Type, field: str, names: Mapping[str, str]) -> Any:
    match kind:
        case msgspec.inspect.Metadata():
            return _sample_value(kind.type, field, names)
        case msgspec.inspect.StructType():
            return {it.encode_name: _sample_value(it.type, it.name, names) for it in kind.fields if it.required}
        case msgspec.inspect.LiteralType():
            return kind.values[0]
        case msgspec.inspect.EnumType():
            return next(iter(kind.cls)).value
        case msgspec.inspect.IntType() | msgspec.inspect.FloatType():
            return kind.ge or int(field == "node_id")
        case msgspec.inspect.ListType():
            return [_sample_value(kind.item_type, field, names)]
        case _:
            return names.get(field, "text")
