"""Lists, counts and cancels the records that wait for their time."""

from collections.abc import Sequence
from typing import Annotated

from msgspec import Meta, Struct

from ottla.client.admin import Admin
from ottla.client.cluster_view import ClusterView
from ottla.client.records import ConsumerRecord
from ottla.client.scheduled_pages import filled_page
from ottla.cluster.console.routes import route
from ottla.cluster.security.caller import Caller
from ottla.console_worker.administration.requests import NamedTopic
from ottla.console_worker.messages.record_viewer import PREVIEW, PayloadView, RecordViewer
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.v1 import messaging_pb2 as pb

PAGE_SIZE = 50
_Text = Annotated[str, Meta(max_length=4096)]


class ScheduledPageRequest(NamedTopic, frozen=True):
    """key: only records with exactly this key. page: the `next_page` of the previous page."""

    key: _Text | None = None
    page: _Text = ""


class ScheduledView(Struct, frozen=True):
    """A record that waits. key, value: None if it is too large to be listed. held_because: why it is overdue."""

    id: str
    name: str
    deliver_at_ms: int
    cron: str
    time_zone: str
    held_because: str
    key: PayloadView | None
    value: PayloadView | None


class ScheduledPage(Struct, frozen=True):
    """Records that wait, the earliest first. Unless `next_page` is empty, more may follow, even after no record."""

    records: list[ScheduledView]
    next_page: str


class ScheduledCountView(Struct, frozen=True):
    """How many records wait, and how many of them are held back. held_because: the reason of one."""

    records: int
    held: int
    held_because: str


class ScheduledCancellation(NamedTopic, frozen=True):
    """The record with an `id` from the list, or `everything` that waits for the topic."""

    id: _Text = ""
    everything: bool = False


class CancellationResult(Struct, frozen=True):
    """cancelled: the records that never appear. too_late: those that still do. If both are 0, nothing has waited."""

    cancelled: int
    too_late: int


class ScheduledOperations:
    """The operations on a topic's scheduled records, with the caller's rights."""

    def __init__(self, bootstrap: Sequence[str], viewer: RecordViewer) -> None:
        self._bootstrap = bootstrap
        self._viewer = viewer

    @route("GET", "/topics/{topic}/messages/scheduled")
    async def list_scheduled(self, _caller: Caller, request: ScheduledPageRequest) -> ScheduledPage:
        """Return a page of the records that wait for a topic."""
        # Keys are never masked, so the filter tells nothing that the list does not show.
        view, key = ClusterView(self._bootstrap), None if request.key is None else request.key.encode()
        try:
            page = await filled_page(view, request.topic, key, PAGE_SIZE, request.page)
        finally:
            await view.close()
        records = [await view_scheduled(self._viewer, request.topic, each) for each in page.records]
        return ScheduledPage(records, page.next_page_token)

    @route("GET", "/topics/{topic}/scheduled-count")
    async def count_scheduled(self, _caller: Caller, request: NamedTopic) -> ScheduledCountView:
        """Count the records that wait for a topic. It fails unless all coordinators answer."""
        async with Admin(self._bootstrap) as admin:
            (count,) = await admin.count_scheduled([request.topic]) or [pb.ScheduledCount()]
        return ScheduledCountView(count.records, count.held, count.held_because)

    @route("DELETE", "/topics/{topic}/scheduled")
    async def cancel_scheduled(self, _caller: Caller, request: ScheduledCancellation) -> CancellationResult:
        """Cancel one scheduled record, or all of a topic. After an error, some may be cancelled."""
        if bool(request.id) == request.everything:
            raise InvalidRequestError(f"to cancel records of {request.topic}, give exactly one of id and everything")
        async with Admin(self._bootstrap) as admin:
            answer = await admin.cancel_scheduled(request.topic, id_=request.id, all_=request.everything)
        return CancellationResult(answer.cancelled, answer.too_late)


async def view_scheduled(viewer: RecordViewer, topic: str, scheduled: pb.ScheduledRecord) -> ScheduledView:
    """Return a row, masked as the record will be once it is in the topic."""
    shown, record = None, scheduled.record
    if scheduled.HasField("record"):
        key = record.key if record.HasField("key") else None
        value = record.value if record.HasField("value") else None
        # The headers can name another topic whose rules apply, and the Protobuf message.
        headers = tuple((each.key, each.value if each.HasField("value") else None) for each in record.headers)
        shown = await viewer.view_record(ConsumerRecord(topic, 0, 0, 0, key, value, headers), PREVIEW)
    return ScheduledView(
        id=scheduled.id,
        name=scheduled.name,
        deliver_at_ms=scheduled.deliver_at.ToMilliseconds(),
        cron=scheduled.cron,
        time_zone=scheduled.time_zone,
        held_because=scheduled.held_because,
        key=None if shown is None else shown.key,
        value=None if shown is None else shown.value,
    )
