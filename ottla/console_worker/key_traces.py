"""The operation that shows the latest records of a key, and their state in each group."""

from collections.abc import Sequence
from typing import Annotated

from msgspec import Meta, Struct

from ottla.client.admin import Admin
from ottla.client.key_trace.results import JobState, JobStatus
from ottla.client.records import ConsumerRecord
from ottla.cluster.console.routes import route
from ottla.cluster.security.caller import Caller
from ottla.console_worker.administration.requests import Int32, Int64, NamedTopic
from ottla.console_worker.failures.failure_logs import MESSAGE_CHARACTERS_MAX
from ottla.console_worker.messages.record_operations import read_record
from ottla.console_worker.messages.record_viewer import PREVIEW, PayloadView, RecordView, RecordViewer
from ottla.console_worker.messages.requests import MessageAddress
from ottla.console_worker.scheduled_records import ScheduledView, view_scheduled
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.retries import topic_names
from ottla.retries.core.dead_letter_records import READ_FROM


class TraceRequest(NamedTopic, frozen=True):
    """Names a key as text, or by the partition and offset of a record that has it, which works for any bytes.

    up_to_record: search only that record's partition, and leave out its later records.
    """

    key: Annotated[str, Meta(max_length=4096)] | None = None
    partition: Int32 | None = None
    offset: Int64 | None = None
    up_to_record: bool = False


class GroupStatusView(Struct, frozen=True):
    """A record in one group. exception, message: the last failure; in the state behind, that of the earlier record."""

    group: str
    state: JobState
    detail: str
    exception: str
    message: str


class TracedRecordView(Struct, frozen=True):
    """A record with its state in each group that reads the topic."""

    record: RecordView
    groups: list[GroupStatusView]


class TraceView(Struct, frozen=True):
    """The latest records of a key, the oldest first. notes: what they leave out. is_partial: there may be more.

    scheduled: its first records that wait for their time; None is unknown. more_scheduled: more may wait.
    """

    key: PayloadView
    records: list[TracedRecordView]
    notes: list[str]
    is_partial: bool
    scheduled: list[ScheduledView] | None
    more_scheduled: bool


class TraceOperations:
    """Traces keys with the caller's rights."""

    def __init__(self, bootstrap: Sequence[str], viewer: RecordViewer) -> None:
        self._bootstrap = bootstrap
        self._viewer = viewer

    @route("GET", "/topics/{topic}/messages/trace")
    async def trace_key(self, _caller: Caller, request: TraceRequest) -> TraceView:
        """Return the latest records of a key, their state in each group, and its scheduled records."""
        topic, key = request.topic, await self._key(request)
        last_offset = request.offset if request.up_to_record else None
        async with Admin(self._bootstrap) as admin:
            if last_offset is None:
                traced = await admin.trace_key(topic, key)
            else:
                traced = await admin.trace_key(topic, key, partition=request.partition, before_offset=last_offset + 1)
        only_key = await self._viewer.view_record(ConsumerRecord(topic, 0, 0, 0, key, None, ()), PREVIEW)
        records = [
            TracedRecordView(
                await self._viewer.view_record(record, PREVIEW),
                [self._view_status(record, group, status) for group, status in groups.items()],
            )
            for record, groups in traced.records
        ]
        scheduled = [await view_scheduled(self._viewer, topic, each) for each in traced.scheduled or ()]
        return TraceView(
            only_key.key,
            records,
            traced.notes(),
            is_partial=bool(traced.unsearched),
            scheduled=None if traced.scheduled is None else scheduled,
            more_scheduled=traced.more_scheduled,
        )

    async def _key(self, request: TraceRequest) -> bytes:
        topic, key, partition, offset = request.topic, request.key, request.partition, request.offset
        if key is not None and partition is None and offset is None and not request.up_to_record:
            return key.encode()
        if key is not None or partition is None or offset is None:
            raise InvalidRequestError(f"a trace in {topic} takes either only a key, or a record's partition and offset")
        record = await read_record(self._bootstrap, MessageAddress(topic, partition, offset))
        if record.key is None:
            raise InvalidRequestError(f"offset {offset} of {topic}-{partition} has no key: choose a record with one")
        return record.key

    def _view_status(self, record: ConsumerRecord, group: str, status: JobStatus) -> GroupStatusView:
        # A failure may quote the value, and comes from one of the group's two logs, which can have rules of their own.
        message, headers = status.failure_message, (*record.headers, (READ_FROM, record.topic.encode()))
        for log in (topic_names.retry_log(group, record.topic), topic_names.dead_letters(group)):
            message = self._viewer.mask_failure_text(log, message, headers)
        return GroupStatusView(
            group, status.state, status.detail, status.failure_name, message[:MESSAGE_CHARACTERS_MAX]
        )
