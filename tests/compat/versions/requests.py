"""Builds a valid request of any API and version from its schema, and variants of it that differ in one field."""

from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple
from uuid import UUID

from ottla.wire.api_keys import ApiKey
from ottla.wire.schema import Field, KafkaMessage
from tests.compat.group import SUBSCRIPTION
from tests.compat.produce_scenarios import batch
from tests.compat.share import ACCEPT

TIMEOUT_MS = 60_000
TOPIC_RESOURCE, LITERAL, READ, ALLOW = 2, 3, 3, 3


class Names(NamedTuple):
    """What a request refers to. unused: a name that no topic, group or user has. member: one of `group`, or "".
    producer_id: that of the transactional id `unused`, for requests that need a transaction.
    """

    topic: str
    topic_id: UUID
    group: str
    member: str
    unused: str
    producer_id: int = -1


class RawString(str):
    """A string that is sent as Latin-1, so that it need not be UTF-8."""

    __slots__ = ()

    def encode(self, *_args: Any, **_options: Any) -> bytes:
        return super().encode("latin-1")


def strings(unused: str) -> dict[str, str]:
    """Return the odd values of a string field. All but the empty one are new, so that requests do not interact."""
    return {
        "empty": "",
        "odd": f"{unused} /\0\n\u00e4\U0001f600",
        "not UTF-8": RawString(f"{unused}\xff\xc3"),
        "longest": unused.ljust(32_767, "x"),
    }


def _values(key: int, names: Names) -> dict[str, Any]:
    """Return the values of a valid request, by a field's name or by `list.name`. Other fields keep their defaults."""
    values: dict[str, Any] = {
        **dict.fromkeys(("name", "topic", "topic_name", "topic_names", "resource_name"), names.topic),
        **dict.fromkeys(("group_id", "group_ids", "groups", "groups_names", "key", "coordinator_keys"), names.group),
        **dict.fromkeys(("timeout_ms", "rebalance_timeout_ms", "session_timeout_ms"), TIMEOUT_MS),
        **dict.fromkeys(("partitions", "partition_indexes"), 0),
        **dict.fromkeys(("resource_type", "resource_type_filter", "resource_types"), TOPIC_RESOURCE),
        **dict.fromkeys(("principal", "principal_filter"), f"User:{names.unused}"),
        **dict.fromkeys(("transactional_id", "group_instance_id", "instance_id", "cursor", "replica_state"), None),
        "topic_id": names.topic_id,
        "member_id": names.member,
        "generation_id": 1,
        "protocol_type": "consumer",
        "protocol_name": "range",
        "configs.name": "retention.ms",
        "configs.value": "3600000",
        "configuration_keys": "retention.ms",
        "host": "*",
        "operation": READ,
        "permission_type": ALLOW,
        "entity_type": "client-id",
    }
    return values | _values_by_api(names).get(key, {})


def _values_by_api(names: Names) -> dict[int, dict[str, Any]]:
    transaction = {"transactional_id": names.unused, "producer_id": names.producer_id}
    acknowledgement = {"share_session_epoch": 1, "acknowledge_types": ACCEPT}
    return {
        **dict.fromkeys((ApiKey.ADD_OFFSETS_TO_TXN, ApiKey.END_TXN, ApiKey.TXN_OFFSET_COMMIT), transaction),
        ApiKey.ADD_PARTITIONS_TO_TXN: {f"v3_and_below_{name}": value for name, value in transaction.items()},
        ApiKey.INIT_PRODUCER_ID: {"transaction_timeout_ms": TIMEOUT_MS},
        ApiKey.PRODUCE: {"acks": -1, "records": batch()},
        ApiKey.FETCH: {"partition_max_bytes": 1000, "forgotten_topics_data": ()},
        ApiKey.LIST_OFFSETS: {"replica_id": -1, "timestamp": -1},
        ApiKey.METADATA: {"topic_id": None},
        ApiKey.OFFSET_FETCH: {"member_id": None},
        ApiKey.JOIN_GROUP: {"protocols.name": "range", "metadata": SUBSCRIPTION},
        ApiKey.LIST_GROUPS: {"states_filter": "Empty", "types_filter": "classic"},
        ApiKey.SASL_HANDSHAKE: {"mechanism": "PLAIN"},
        ApiKey.API_VERSIONS: {"client_software_name": "oracle", "client_software_version": "1.0"},
        ApiKey.CREATE_TOPICS: {"name": names.unused, "num_partitions": -1, "replication_factor": -1, "broker_ids": 1},
        ApiKey.DELETE_TOPICS: {"topic_id": None},
        ApiKey.DESCRIBE_ACLS: {"resource_name_filter": names.topic, "host_filter": "*"},
        ApiKey.DELETE_ACLS: {"resource_name_filter": names.topic, "host_filter": "*"},
        ApiKey.CREATE_PARTITIONS: {"count": 2, "broker_ids": 1},
        ApiKey.ALTER_PARTITION_REASSIGNMENTS: {"replicas": 1},
        ApiKey.DESCRIBE_CLIENT_QUOTAS: {"match": names.unused},
        ApiKey.ALTER_CLIENT_QUOTAS: {"entity_name": names.unused, "key": "producer_byte_rate", "value": 1e6},
        ApiKey.DESCRIBE_USER_SCRAM_CREDENTIALS: {"name": names.unused},
        ApiKey.ALTER_USER_SCRAM_CREDENTIALS: {
            "deletions.name": f"{names.unused}-deleted",
            "name": names.unused,
            "mechanism": 1,
            "iterations": 4096,
            "salt": b"s" * 16,
            "salted_password": b"p" * 32,
        },
        ApiKey.DESCRIBE_QUORUM: {"topic_name": "__cluster_metadata"},
        ApiKey.UNREGISTER_BROKER: {"broker_id": 77},
        ApiKey.DESCRIBE_TRANSACTIONS: {"transactional_ids": names.unused},
        ApiKey.LIST_TRANSACTIONS: {"state_filters": "PrepareEpochFence", "producer_id_filters": 10**9},
        ApiKey.CONSUMER_GROUP_HEARTBEAT: {
            "member_id": names.unused,
            "subscribed_topic_names": names.topic,
            "topic_partitions": (),
        },
        ApiKey.SHARE_GROUP_HEARTBEAT: {"member_id": names.unused, "subscribed_topic_names": names.topic},
        ApiKey.SHARE_FETCH: acknowledgement | {"max_records": 1, "batch_size": 1, "forgotten_topics_data": ()},
        ApiKey.SHARE_ACKNOWLEDGE: acknowledgement,
    }


def _fields(kind: type[KafkaMessage], version: int) -> Iterator[Field]:
    return (field for field in kind.FIELDS if field.since <= version <= field.until)


def variants(kind: type[KafkaMessage], version: int, prefix: str = "") -> Iterator[tuple[str, str]]:
    """Yield the path of each list, string and flag, with the name of each value that it gets in turn."""
    for field in _fields(kind, version):
        path = prefix + field.name
        if version >= field.nullable_since and (field.array or field.kind == "string"):
            yield path, "null"
        # Which settings have synonyms is no matter of the protocol.
        if field.kind == "bool" and field.name != "include_synonyms":
            yield path, "opposite"
        if field.array:
            yield path, "no items"
            yield path, "twice"
        if field.kind == "string":
            yield from ((path, name) for name in strings(""))
        elif field.item is not None and field.array:
            yield from variants(field.item, version, f"{path}.")


def build(kind: type[KafkaMessage], key: int, version: int, names: Names, path: str = "", variant: str = "") -> Any:
    """Return a valid request in which each list has one item, except that the field at `path` has a variant."""
    return _message(kind, version, _values(key, names), "", (path, variant), strings(names.unused))


def _message(
    kind: type[KafkaMessage],
    version: int,
    values: Mapping[str, Any],
    prefix: str,
    change: tuple[str, str],
    odd: Mapping[str, str],
) -> KafkaMessage:
    message = kind()
    for field in _fields(kind, version):
        path = prefix + field.name
        value = values.get(".".join(path.split(".")[-2:]), values.get(field.name, getattr(message, field.name)))
        is_left_out = field.name in values and values[field.name] in (None, ())
        if field.item is not None:
            if not field.array:
                continue
            is_changed = change[0].startswith(f"{path}.")
            value = (_message(field.item, version, values, f"{path}.", change, odd),)
            value = () if is_left_out and not is_changed else value
        elif field.array:
            value = (value,)
        if path == change[0]:
            value = _variant(field, value, change[1], odd)
        setattr(message, field.name, value)
    return message


def _variant(field: Field, value: Any, variant: str, odd: Mapping[str, str]) -> Any:
    if variant in odd:
        return (odd[variant],) if field.array else odd[variant]
    if variant == "opposite":
        return not value
    return value * 2 if variant == "twice" else {"null": None, "no items": ()}[variant]
