"""Takes a cluster from any earlier metadata level to the lowest one at which this release runs.

No broker of this release registers below that level, so only Raft runs there. The level cannot be lowered again, and
releases before the previous one do not support it. So it is raised in one of two ways:

- If all registered brokers support it, as in a rolling upgrade from the previous release, any controller raises it. A
  node asks for that when its registration is refused.
- Otherwise the registrations say nothing about what runs now. A controller of this release then waits until no node of
  an older release answers, and until the leases of those that are only silent have ended. One that returns later is
  refused, because its registration does not support the level.

Opening a data directory may already write what older releases cannot read. So a node with an old directory first waits,
without any change, until the raise is possible. Until then, the operator can still return to the older release.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from typing import NamedTuple, Protocol

import msgspec

from ottla.common.node_log import get_logger
from ottla.common.wording import named_nodes
from ottla.errors import OttlaError
from ottla.migrations.old_metadata import level_of

log = get_logger("upgrade")

LOWEST_LEVEL = 8
PREVIOUS_MIN_LEVEL = 7
"""The previous release names this as its lowest level. All older ones name less."""
PAUSE_S, REPEAT_S = 0.2, 30.0


class Introduction(Protocol):
    """What a node says about itself."""

    @property
    def min_metadata_level(self) -> int:
        """The lowest level at which its release runs."""

    @property
    def leader_id(self) -> int:
        """-1 if it knows no leader."""

    @property
    def findings(self) -> bytes:
        """See `ottla.migrations.findings`."""


class Registration(Protocol):
    """What the metadata says about a broker."""

    @property
    def max_metadata_level(self) -> int:
        """The highest level that its release supports."""


AskMembers = Callable[[], Awaitable[Mapping[int, Introduction]]]


def with_directory_id(introduction: bytes) -> bytes:
    """Convert the introduction of a node from before formats had versions, so that it counts as one that answers.

    Raises msgspec.MsgspecError.
    """
    fields = msgspec.msgpack.decode(introduction, type=dict[str, object])
    return msgspec.msgpack.encode(fields | {"directory_id": fields["folder"]}) if "folder" in fields else introduction


def older_nodes_obstacle(answers: Mapping[int, Introduction]) -> str:
    """Name the nodes that could not run at the raised level, or return ""."""
    older = [node_id for node_id, answer in answers.items() if answer.min_metadata_level < PREVIOUS_MIN_LEVEL]
    if not older:
        return ""
    return (
        f"{named_nodes(older, 'runs', 'run')} a release before 0.6.0, from which no rolling upgrade is possible: stop "
        "all nodes, and then start them with this release"
    )


def opening_obstacle(node_id: int, voters: Collection[int], answers: Mapping[int, Introduction]) -> str:
    """Return why a node may not open its old data directory yet, or "". `voters` are those that the directory knows."""
    if obstacle := older_nodes_obstacle(answers):
        return obstacle
    missing = set(voters) - {node_id, *answers}
    # A leader has a majority, even if the voters have changed while this node was down.
    if 2 * len(missing) < len(voters) or any(answer.leader_id >= 0 for answer in answers.values()):
        return ""
    return f"a majority of the voters must run this release: start {named_nodes(missing)} with it"


def ends_at_old_level(batches: Sequence[bytes]) -> bool:
    """Return whether a metadata log ends below the lowest level. Damage is left to whoever opens the log."""
    try:
        return bool(batches) and 0 < level_of(batches[-1]) < LOWEST_LEVEL
    except msgspec.MsgspecError:
        return False


class WaitingService(NamedTuple):
    """Tells other nodes only that this one runs, and which release."""

    method: str
    introduction: bytes
    node_id: int
    refusal: type[OttlaError]

    async def call(self, _source: int, method: str, _request: bytes) -> bytes:
        """Answer the request for an introduction, and refuse all others."""
        if method != self.method:
            raise self.refusal(f"node {self.node_id} waits to upgrade its data directory")
        return self.introduction

    async def stream(self, _method: str, _stream: object) -> None:
        """End the stream at once."""


async def outlast_older_nodes(brokers: Iterable[Registration], ask_members: AskMembers, session_s: float) -> None:
    """Wait until a controller that was just elected may raise the level. It renews no lease meanwhile."""
    if all(broker.max_metadata_level >= LOWEST_LEVEL for broker in brokers):
        return

    async def obstacle() -> str:
        if answering := older_nodes_obstacle(await ask_members()):
            return answering
        await asyncio.sleep(session_s)
        return older_nodes_obstacle(await ask_members())

    await wait_without_obstacle("the metadata level cannot be raised yet", obstacle)


async def ask_for_lowest_level(read: Callable[[], Awaitable[int]], update: Callable[[int], Awaitable[object]]) -> None:
    """Have the cluster raised after it has refused this broker. The two calls ask the controller about its level."""

    async def obstacle() -> str:
        try:
            if (level := await read()) < LOWEST_LEVEL:
                await update(LOWEST_LEVEL)
                log.info("metadata level raised", previous_level=level, metadata_level=LOWEST_LEVEL)
        except OttlaError as error:
            return str(error)
        return ""

    await wait_without_obstacle(f"this release needs metadata level {LOWEST_LEVEL}", obstacle)


async def wait_without_obstacle(state: str, find_obstacle: Callable[[], Awaitable[str]]) -> None:
    """Wait until there is no obstacle. Log each new one, and repeat it periodically."""
    loop = asyncio.get_running_loop()
    logged, logged_s = "", 0.0
    while obstacle := await find_obstacle():
        if obstacle != logged or loop.time() > logged_s + REPEAT_S:
            log.warning(state, reason=obstacle)
            logged, logged_s = obstacle, loop.time()
        await asyncio.sleep(PAUSE_S)
