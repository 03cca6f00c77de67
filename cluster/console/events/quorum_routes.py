"""The console's operations for the metadata quorum."""

import asyncio
from typing import Annotated

from msgspec import Meta, Struct

from ottla.cluster.console.events.event_exchange import EventExchange
from ottla.cluster.console.events.quorum_states import QuorumStates
from ottla.cluster.console.events.quorum_view import QuorumView, describe_quorum
from ottla.cluster.console.events.record_texts import RecordTexts
from ottla.cluster.console.routes import NoParameters, route
from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.requirements import CLUSTER
from ottla.cluster.security.caller import Caller
from ottla.kraft.driver import RaftDriver
from ottla.kraft.metadata import records
from ottla.kraft.metadata.acls import CLUSTER_NAME
from ottla.kraft.metadata_cache import Metadata
from ottla.kraft.raft.membership import Membership
from ottla.kraft.raft.messages import Entry, EntryKind

RECORDS_SHOWN = 4
DECODED_BYTES_MAX = 256 << 10
"""Decoding this much takes about two milliseconds."""


class MetadataLogRequest(Struct, frozen=True):
    """Selects the end of the metadata log. limit: the number of entries."""

    limit: Annotated[int, Meta(ge=1, le=100)] = 15


class MetadataRecordView(Struct, frozen=True):
    """A decoded record."""

    kind: str
    text: str


class MetadataEntryView(Struct, frozen=True):
    """An entry of the metadata log with its first records. more: the number of its other records."""

    offset: int
    term: int
    records: list[MetadataRecordView]
    more: int = 0


class MetadataLogView(Struct, frozen=True):
    """The latest entries that the serving node has applied, newest first."""

    entries: list[MetadataEntryView]


class QuorumRoutes:
    """Shows the voters, the elections and the end of the metadata log."""

    def __init__(
        self,
        states: QuorumStates,
        exchange: EventExchange,
        driver: RaftDriver,
        metadata: Metadata,
        authorizer: Authorizer,
    ) -> None:
        self._states = states
        self._exchange = exchange
        self._driver = driver
        self._metadata = metadata
        self._authorizer = authorizer

    @route("GET", "/quorum")
    async def show_quorum(self, caller: Caller, _request: NoParameters) -> QuorumView:
        """Show the term, the leader, the progress of each member and the latest elections, also without a leader."""
        self._authorizer.authorize(caller, "DescribeQuorum", CLUSTER, CLUSTER_NAME)
        states, _ = await asyncio.gather(self._states.ask_members(), self._exchange.refresh_buffer())
        return describe_quorum(self._driver.node_id, states, self._exchange.buffer.events_by_time(["quorum_role"]))

    @route("GET", "/quorum/log")
    async def show_metadata_log(self, caller: Caller, request: MetadataLogRequest) -> MetadataLogView:
        """Show the latest entries of the metadata log, decoded."""
        self._authorizer.authorize(caller, "DescribeQuorum", CLUSTER, CLUSTER_NAME)
        node, texts = self._driver.node, RecordTexts(self._metadata.image, self._authorizer, caller)
        offsets = range(node.applied_index, node.first_index - 1, -1)[: request.limit]
        entries = [node.entry_at(offset) for offset in offsets]
        return MetadataLogView([_entry_view(entry, texts) async for entry in in_slices(entries)])


def _entry_view(entry: Entry, texts: RecordTexts) -> MetadataEntryView:
    if entry.kind is EntryKind.NOOP:
        only = MetadataRecordView("NewTerm", f"a leader begins term {entry.term}")
    elif entry.kind is EntryKind.MEMBERSHIP:
        members = Membership.decode(entry.data).members
        text = ", ".join(f"{'voter' if member.voter else 'observer'} {member.node_id}" for member in members)
        only = MetadataRecordView("Membership", text)
    elif len(entry.data) > DECODED_BYTES_MAX:
        only = MetadataRecordView("Records", f"{len(entry.data):,} bytes, too many to decode here")
    else:
        decoded = records.decode(entry.data)
        first = [
            MetadataRecordView(type(record).__name__, texts.describe_record(record))
            for record in decoded[:RECORDS_SHOWN]
        ]
        return MetadataEntryView(entry.index, entry.term, first, len(decoded) - len(first))
    return MetadataEntryView(entry.index, entry.term, [only])
