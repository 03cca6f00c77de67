"""ShareFetch and ShareAcknowledge: authorizes them, keeps the share sessions, and answers once changes are stored."""

import asyncio
from collections.abc import Collection, Mapping, Sequence
from functools import partial
from typing import NamedTuple, Protocol

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError
from ottla.cluster.counters import TrafficCounters
from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.groups.settings_source import GroupSettingsSource
from ottla.cluster.groups.share.groups import check_member_ids
from ottla.cluster.limits.send_budget import Reservation
from ottla.cluster.security.authorization.authorizer import AuthorizationError, Authorizer
from ottla.cluster.security.authorization.requirements import GROUP, TOPIC
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.fetch import FetchService
from ottla.cluster.services.served_partitions import ServedPartitions
from ottla.cluster.shares.acquisition import Acquired, Acquisition, FetchLimits
from ottla.cluster.shares.core.acknowledgements import AcknowledgementBatch, checked_acknowledgements
from ottla.cluster.shares.core.errors import InvalidRecordStateError, InvalidShareRequestError
from ottla.cluster.shares.core.records import SharePartitionKey
from ottla.cluster.shares.core.sessions import FINAL_EPOCH, INITIAL_EPOCH, SessionPartition, ShareSession, ShareSessions
from ottla.cluster.shares.leader import WRITE_TIMEOUT_S, Outcome, SharePartitionLeader
from ottla.cluster.shares.leaders import SharePartitionLeaders
from ottla.common.concurrency import wait_for_futures
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import UnknownTopicIdError
from ottla.kraft.metadata_cache import Metadata


class MemberConnection(Protocol):
    """The connection on which a request has arrived."""

    @property
    def gone(self) -> bool:
        """Whether it is closed."""

    @property
    def session_expired(self) -> bool:
        """Whether the client's login has expired since the request began."""


class ShareRequest(NamedTuple):
    """What ShareFetch and ShareAcknowledge have in common."""

    group_id: str
    member_id: str
    session_epoch: int
    acknowledgements: Mapping[SessionPartition, Sequence[AcknowledgementBatch]]
    """Each partition that the request names. One without acknowledgements has an empty list."""
    may_renew: bool
    connection: MemberConnection | None


class ShareFetched(NamedTuple):
    """The result of a ShareFetch, by partition."""

    acknowledged: dict[SessionPartition, OttlaError | None]
    acquired: dict[SessionPartition, Acquired]
    errors: dict[SessionPartition, OttlaError]


class ShareFetchService:
    """Serves share consumers on the leaders of their partitions.

    Methods raise AuthorizationError, CoordinatorError and the errors of share sessions, and return those of partitions.
    """

    def __init__(
        self,
        leaders: SharePartitionLeaders,
        fetch: FetchService,
        partitions: ServedPartitions,
        metadata: Metadata,
        authorizer: Authorizer,
        settings: GroupSettingsSource,
        traffic: TrafficCounters,
    ) -> None:
        self.sessions = ShareSessions()
        self._leaders = leaders
        self._fetch = fetch
        self._partitions = partitions
        self._metadata = metadata
        self._authorizer = authorizer
        self._settings = settings
        self._traffic = traffic
        self.sessions.on_lost.add(self._session_lost)

    def lock_duration_ms(self, group_id: str) -> int:
        """Return how long the members of a group hold a lock."""
        return self._settings.current().share_settings(group_id).lock_duration_ms

    async def acknowledge(self, caller: Caller, request: ShareRequest) -> dict[SessionPartition, OttlaError | None]:
        """Apply acknowledgements, and return when they are stored. The final epoch then closes the session."""
        self._authorizer.authorize(caller, "ShareAcknowledge", GROUP, request.group_id)
        check_member_ids(request.group_id, request.member_id)
        session = self.sessions.find(request.group_id, request.member_id, request.session_epoch)
        self.sessions.advance(session, (), ())
        self._bind(session, request)
        outcomes = await self._acknowledge(caller, request, request.acknowledgements)
        await _wait_for([*outcomes.values(), *self._close_if_final(session, request)])
        return {partition: _error_of(outcome) for partition, outcome in outcomes.items()}

    async def fetch(
        self,
        caller: Caller,
        request: ShareRequest,
        forgotten: Collection[SessionPartition],
        limits: FetchLimits,
        reservation: Reservation,
    ) -> ShareFetched:
        """Apply acknowledgements, acquire records, and return when both are stored, usually with one write."""
        self._authorizer.authorize(caller, "ShareFetch", GROUP, request.group_id)
        check_member_ids(request.group_id, request.member_id)
        acknowledging = [partition for partition, batches in request.acknowledgements.items() if batches]
        if request.session_epoch == INITIAL_EPOCH:
            if acknowledging:
                raise InvalidShareRequestError("the first ShareFetch of a session must not have acknowledgements")
            session = ShareSession(request.group_id, request.member_id, caller.principal, request.connection)
            self.sessions.open(session, request.acknowledgements, self._settings.current().share_max_sessions)
        else:
            session = self.sessions.find(request.group_id, request.member_id, request.session_epoch)
            self.sessions.advance(session, request.acknowledgements, forgotten)
        self._bind(session, request)
        outcomes = await self._acknowledge(caller, request, acknowledging)
        writes = [*outcomes.values(), *self._close_if_final(session, request)]
        connection = request.connection
        acquisition = Acquisition(
            self._fetch,
            partial(self._open_leader, caller, request.group_id),
            caller,
            session,
            limits,
            reservation,
            lambda: connection is None or not connection.session_expired,
        )
        if session.is_open:
            await acquisition.acquire()
        await _wait_for([*writes, *(acquired.write for acquired in acquisition.acquired.values())])
        for partition, acquired in tuple(acquisition.acquired.items()):
            if (error := self._confirm(acquired)) is not None:
                del acquisition.acquired[partition]
                acquisition.errors[partition] = error
        acknowledged = {partition: _error_of(outcome) for partition, outcome in outcomes.items()}
        return ShareFetched(acknowledged, acquisition.acquired, acquisition.errors)

    def _bind(self, session: ShareSession, request: ShareRequest) -> None:
        session.connection = request.connection
        if request.connection is not None and request.connection.gone:
            self.sessions.connection_lost(request.connection)

    def _open_leader(self, caller: Caller, group_id: str, partition: SessionPartition) -> SharePartitionLeader:
        topic_id, index = partition
        topic = self._metadata.image.topics_by_id.get(topic_id)
        if topic is None:
            raise UnknownTopicIdError(f"no topic has the id {topic_id}")
        try:
            replica = self._partitions.find(caller, "ShareFetch", topic.name, index)
        except AuthorizationError:
            # The caller may have no right to know the name.
            raise AuthorizationError(
                TOPIC, f"{caller.principal} may not READ the topic with the id {topic_id}"
            ) from None
        return self._leaders.open(SharePartitionKey(group_id, topic_id, index), replica)

    async def _acknowledge(
        self, caller: Caller, request: ShareRequest, partitions: Collection[SessionPartition]
    ) -> dict[SessionPartition, Outcome]:
        outcomes, yield_budget = {}, YieldBudget()
        for partition in partitions:
            await yield_budget.pause()
            try:
                leader = self._open_leader(caller, request.group_id, partition)
                batches = request.acknowledgements[partition]
                acknowledgements = checked_acknowledgements(batches, may_renew=request.may_renew)
                if (records := leader.records()) is None:
                    raise InvalidRecordStateError(f"{leader.partition.name} has a new leader, which has no locks yet")
                records.acknowledge(request.member_id, acknowledgements, leader.used_ms)
                outcomes[partition] = leader.store()
            except OttlaError as error:
                outcomes[partition] = asyncio.get_running_loop().create_future()
                outcomes[partition].set_result(error)
        return outcomes

    def _close_if_final(self, session: ShareSession, request: ShareRequest) -> list[Outcome]:
        if request.session_epoch != FINAL_EPOCH or not session.is_open:
            return []
        self.sessions.close(session)
        # The delivery counts: an application that fails on a record also closes its consumer in order (KAFKA-19972).
        return self._release_locks(session)

    def _session_lost(self, session: ShareSession) -> None:
        self._release_locks(session)

    def _release_locks(self, session: ShareSession) -> list[Outcome]:
        writes = []
        for leader in self._leaders.all_leaders(session.group_id):
            if (records := leader.records()) is not None:
                records.release_member(session.member_id, leader.used_ms)
                if records.has_changes:
                    writes.append(leader.store())
        return writes

    def _confirm(self, acquired: Acquired) -> OttlaError | None:
        """Count records that may be sent. Release them if they may not, and return the reason."""
        leader, error = acquired.leader, _error_of(acquired.write)
        if error is None:
            counters = self._traffic.served(leader.partition.topic)
            counters.fetches += 1
            counters.records_out += sum(locked.end_offset - locked.first_offset for locked in acquired.ranges)
            counters.bytes_out += len(acquired.batches)
        elif (records := leader.records()) is not None:
            records.undo_acquire(acquired.ranges)
            leader.store()
        return error


async def _wait_for(outcomes: Sequence[Outcome]) -> None:
    if pending := [outcome for outcome in outcomes if not outcome.done()]:
        await wait_for_futures(pending, timeout_s=WRITE_TIMEOUT_S)


def _error_of(outcome: Outcome) -> OttlaError | None:
    if outcome.done():
        return outcome.result()
    return CoordinatorNotAvailableError(
        f"the share coordinator has not stored the change within {WRITE_TIMEOUT_S:g} s; it may still do so"
    )
