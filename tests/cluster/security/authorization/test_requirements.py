"""The table of rights has exactly the requests that are served, with Kafka's rights. Anything else is not served."""

from typing import Any

import pytest

from ottla.cluster.listeners.grpc.registration import rpc_handlers
from ottla.cluster.listeners.http.guards import guarded_pages
from ottla.cluster.listeners.kafka.guards import table
from ottla.cluster.listeners.kafka.guards.table import guarded_apis, request_name
from ottla.cluster.listeners.kafka.request import KafkaApi
from ottla.cluster.security.authorization.authorizer import AllowAll
from ottla.cluster.security.authorization.requirements import INTERNAL_CHANGE, REQUIRED, STORE_CHANGE
from ottla.wire.api_keys import ApiKey
from tests.cluster.security.authorization.secured import METHODS

KAFKA = {
    "TOPIC WRITE": (0, 22, 24),
    "TOPIC READ": (1, 8, 28, 47, 61, 78, 79, 91, 92),
    "TOPIC DESCRIBE": (2, 3, 9, 23, 65, 68, 69, 75, 76, 77, 90),
    "TOPIC CREATE": (19,),
    "TOPIC DELETE": (20, 21),
    "TOPIC ALTER": (37,),
    "TOPIC DESCRIBE_CONFIGS": (32,),
    "TOPIC ALTER_CONFIGS": (33, 44),
    "GROUP READ": (8, 11, 12, 13, 14, 25, 28, 68, 76, 78, 79, 91),
    "GROUP DESCRIBE": (9, 10, 15, 16, 69, 77, 90),
    "GROUP DELETE": (42, 47, 92),
    "GROUP DESCRIBE_CONFIGS": (32,),
    "GROUP ALTER_CONFIGS": (33, 44),
    "TRANSACTIONAL_ID WRITE": (0, 22, 24, 25, 26, 28),
    "TRANSACTIONAL_ID DESCRIBE": (10, 65, 66),
    "CLUSTER CREATE": (19,),
    "CLUSTER IDEMPOTENT_WRITE": (22,),
    "CLUSTER DESCRIBE": (16, 29, 35, 46, 50, 55),
    "CLUSTER ALTER": (27, 30, 31, 43, 45, 51, 64),
    "CLUSTER DESCRIBE_CONFIGS": (32, 48, 74),
    "CLUSTER ALTER_CONFIGS": (33, 44, 49),
}
"""The rights that Apache Kafka checks, with the keys of their APIs."""


def test_each_request_of_both_protocols_has_a_row() -> None:
    assert {*map(request_name, ApiKey), *METHODS, INTERNAL_CHANGE, STORE_CHANGE} == {
        name for name in REQUIRED if not name.startswith("/")
    }


def test_kafka_apis_need_the_same_rights_as_in_kafka() -> None:
    """CVE-2026-41115 was a difference between the code and the documents."""
    found = {
        (f"{kind.name} {operation.name}", int(key))
        for key in ApiKey
        for kind, operation in REQUIRED[request_name(key)].rights.items()
    }
    assert found == {(right, key) for right, keys in KAFKA.items() for key in keys}


def test_only_these_requests_are_free() -> None:
    free = {name for name, row in REQUIRED.items() if not row.rights}
    assert free == {
        "ApiVersions",
        "SaslHandshake",
        "SaslAuthenticate",
        "DescribeCluster",
        "/livez",
        "/readyz",
        "/startupz",
    }


def test_a_request_without_a_row_or_a_guard_is_not_served(monkeypatch: pytest.MonkeyPatch) -> None:
    class Service:
        async def DropEverything(self) -> None:  # noqa: N802
            pass

    nothing: Any = None
    with pytest.raises(KeyError, match="DropEverything"):
        rpc_handlers([Service()], nothing, nothing)
    with pytest.raises(KeyError, match="/debug"):
        guarded_pages({"/debug": nothing}, AllowAll())
    monkeypatch.setattr(table, "GUARDS", {})
    with pytest.raises(KeyError, match="DeleteGroups"):
        guarded_apis({ApiKey.DELETE_GROUPS: KafkaApi(nothing, nothing)}, AllowAll(), nothing)
