"""Puts a guard in front of each handler of the Kafka listener. A request without a guard is not served."""

from collections.abc import Mapping
from functools import partial

from ottla.cluster.listeners.kafka.guards import cluster, groups, offsets, topics
from ottla.cluster.listeners.kafka.guards.guarded_request import GuardedRequest, KafkaGuard
from ottla.cluster.listeners.kafka.request import Client, KafkaApi
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.request_access import RequestAccess
from ottla.cluster.security.authorization.requirements import REQUIRED
from ottla.kraft.metadata_cache import Metadata
from ottla.wire.api_keys import ApiKey
from ottla.wire.schema import Request, Response

GUARDS: Mapping[str, KafkaGuard] = {**cluster.GUARDS, **groups.GUARDS, **offsets.GUARDS, **topics.GUARDS}

CHECKED_PER_PARTITION = ("ListOffsets", "OffsetForLeaderEpoch", "DescribeProducers", "DeleteRecords")
"""`ServedPartitions` checks these requests, and Produce and Fetch, each time that it looks up a partition."""
CHECKED_BY_HANDLER = ("Metadata", "DescribeTopicPartitions")
"""The handlers filter these lists themselves, because they encode topics in advance or return them in pages."""
CHECKED_BY_SERVICE = (
    "AddPartitionsToTxn",
    "AddOffsetsToTxn",
    "TxnOffsetCommit",
    "EndTxn",
    "WriteTxnMarkers",
    "DescribeTransactions",
    "ListTransactions",
    "ShareGroupHeartbeat",
    "ShareGroupDescribe",
    "ShareFetch",
    "ShareAcknowledge",
    "DescribeShareGroupOffsets",
    "AlterShareGroupOffsets",
    "DeleteShareGroupOffsets",
)
"""The services check these requests, once for all listeners."""


def request_name(api_key: int) -> str:
    """Return the row of an API in the table of required rights."""
    return ApiKey(api_key).name.title().replace("_", "")


def guarded_apis(apis: Mapping[int, KafkaApi], authorizer: Authorizer, metadata: Metadata) -> Mapping[int, KafkaApi]:
    """Return the handlers behind their guards. Raises KeyError for an API without a row or a guard, even if there is
    no authorizer.
    """
    guarded = dict(apis)
    for key, api in apis.items():
        name = request_name(key)
        if REQUIRED[name].rights and name not in (*CHECKED_PER_PARTITION, *CHECKED_BY_HANDLER, *CHECKED_BY_SERVICE):
            guarded[key] = KafkaApi(api.request, partial(_guard, GUARDS[name], name, api, authorizer, metadata))
    return guarded if authorizer.enabled else apis


async def _guard(
    guard: KafkaGuard,
    name: str,
    api: KafkaApi,
    authorizer: Authorizer,
    metadata: Metadata,
    client: Client,
    request: Request,
) -> Response:
    access = RequestAccess(authorizer, client.caller, name)
    return await guard(GuardedRequest(access, client, metadata, api), request)
