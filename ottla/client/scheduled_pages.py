"""Fills a page of scheduled records. A node may answer with few records, or none, although more follow."""

from ottla.client.administration import scheduled
from ottla.client.cluster_view import ClusterView
from ottla.v1 import messaging_pb2 as pb

CALLS_MAX = 10
"""A response can have 2 MB, and a rare key may be in none of them."""


async def filled_page(
    view: ClusterView, topic: str, key: bytes | None, size: int, token: str = ""
) -> pb.ListScheduledResponse:
    """Return up to `size` records. Only an empty `next_page_token` says that no more follow."""
    records = list[pb.ScheduledRecord]()
    for _ in range(CALLS_MAX):
        request = pb.ListScheduledRequest(topic=topic, key=key, page_size=size - len(records), page_token=token)
        page = await scheduled.ask(view, lambda stub: stub.ListScheduled, request)
        records += page.records
        if not (token := page.next_page_token) or len(records) >= size:
            break
    return pb.ListScheduledResponse(records=records, next_page_token=token)
