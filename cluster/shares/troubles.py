"""What the share groups on this broker have given up or hold back, for `ottla cluster check` and the metrics."""

from collections.abc import Iterable
from itertools import islice

from ottla.cluster.coordination.runtime import CoordinatorRuntime
from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.shares.core.coordinator import ShareCoordinator
from ottla.cluster.shares.leaders import SharePartitionLeaders
from ottla.common.clock import Clock
from ottla.common.commands import command_line
from ottla.kraft.metadata.config_definitions import DAY_MS

WARNED_MS = DAY_MS
"""For how long a record that was given up is reported."""
GROUPS_MAX = 100
WARNINGS_MAX = 5
"""The most warnings of each kind."""


class ShareTroubles:
    """Reads the stored states, so that a restart or a failover forgets no record that was given up."""

    def __init__(
        self, coordinators: CoordinatorRuntime[ShareCoordinator], leaders: SharePartitionLeaders, clock: Clock
    ) -> None:
        self._coordinators = coordinators
        self._leaders = leaders
        self._clock = clock

    async def given_up_ages_ms(self) -> dict[str, int]:
        """Return how long ago groups have last given up a record, if that is recent. The latest come first."""
        ages_ms, wall_ms = dict[str, int](), self._clock.wall_ms()
        for shard in self._coordinators.served():
            async for key, snapshot in in_slices(list(shard.machine.snapshots.items())):
                if (age_ms := max(0, wall_ms - snapshot.given_up_wall_ms)) < ages_ms.get(key.group_id, WARNED_MS):
                    ages_ms[key.group_id] = age_ms
        return dict(sorted(ages_ms.items(), key=lambda item: item[1])[:GROUPS_MAX])

    async def warnings(self) -> list[str]:
        """Return sentences about some groups. Other nodes may return the same ones."""
        full = {leader.key.group_id async for leader in in_slices(self._leaders.all_leaders()) if leader.is_full}
        return [
            *_about(
                await self.given_up_ages_ms(),
                "has given up jobs in the last day, at its delivery limit: `{}` lists the latest",
            ),
            *_about(
                sorted(full),
                "gets no new jobs from a partition until its workers finish some of the released ones: see `{}`",
            ),
        ]


def _about(group_ids: Iterable[str], text: str) -> list[str]:
    return [
        f"the share group {group_id!r} {text.format(command_line('ottla groups describe {}', group_id))}"
        for group_id in islice(group_ids, WARNINGS_MAX)
    ]
