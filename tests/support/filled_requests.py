"""Fills the fields of requests."""

from collections.abc import Mapping
from typing import Any

from ottla.cluster.security.authorization.requirements import TRANSACTIONAL_ID
from ottla.kraft.metadata.acls import ResourceKind
from ottla.v1 import admin_pb2, log_pb2
from tests.cluster.security.authorization.secured import CLUSTER, GROUP, TOPIC

GROUP_FIELDS = ("group_id", "group", "key", "groups", "groups_names", "group_ids", "coordinator_keys")
TOPIC_FIELDS = ("name", "names", "topic", "topics", "topic_name", "topic_names", "subscribed_topic_names")


def text_for(field: str, names: Mapping[ResourceKind, str], kind: ResourceKind) -> str | None:
    if field == "resource_name":
        return "1" if kind is CLUSTER else names[kind]
    if field == "transactional_ids":
        return names[TRANSACTIONAL_ID]
    return names[GROUP] if field in GROUP_FIELDS else names[TOPIC] if field in TOPIC_FIELDS else None


def fill(message: Any, names: Mapping[ResourceKind, str], kind: ResourceKind) -> Any:
    """Give a gRPC request one item in each list."""
    if isinstance(message, admin_pb2.DescribeTransactionRequest | admin_pb2.AbortTransactionRequest):
        message.transactional_id = names[TRANSACTIONAL_ID]
    if isinstance(message, admin_pb2.ConfigResource):
        message.name = text_for("resource_name", names, kind) or ""
        message.type = admin_pb2.ResourceType.Value(f"RESOURCE_TYPE_{'BROKER' if kind is CLUSTER else kind.name}")
        return message
    if isinstance(message, log_pb2.EndTransactionRequest):
        message.producer.transactional_id = names[TRANSACTIONAL_ID]
    for field in message.DESCRIPTOR.fields:
        if field.name == "producer" or field.full_name == "ottla.v1.FindCoordinatorRequest.transactional_ids":
            continue
        value = getattr(message, field.name)
        if field.name in ("nack", "deliver_at", "sequence", "headers", "unsubscribe", "assignments"):
            continue
        if field.message_type is not None:
            if not field.message_type.GetOptions().map_entry:
                fill(value.add() if field.is_repeated else value, names, kind)
        elif field.type == field.TYPE_STRING and (text := text_for(field.name, names, kind)):
            value.append(text) if field.is_repeated else setattr(message, field.name, text)
        elif field.name in ("credit_bytes", "max_wait_ms"):
            setattr(message, field.name, 100)
    return message
