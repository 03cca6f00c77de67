"""The active controller's view of degraded brokers: it consults the judge, logs changes, and steps aside if slow."""

from collections.abc import Callable, Collection, Mapping

from ottla.common.clock import Clock
from ottla.common.node_log import get_logger
from ottla.kraft.driver import RaftDriver
from ottla.kraft.metadata.degradation import HEALTHY, Health, Reason
from ottla.kraft.metadata.effective_config import broker_value, config_layers
from ottla.kraft.metadata.image import EMPTY_IMAGE, MetadataImage
from ottla.kraft.metadata.requests import BrokerHeartbeat
from ottla.kraft.metadata.soft_state.health_judge import HealthJudge

log = get_logger("controller")

JUDGE_EVERY_MS = 100
"""A judgement compares all pairs of brokers, so not every heartbeat of a large cluster gets one."""
TRANSFER_EVERY_MS = 5000
"""The controller can change nothing while it tries to transfer its leadership."""


class HealthWatch:
    """Keeps `health` up to date on the active controller. `static` is this node's static configuration."""

    def __init__(
        self,
        driver: RaftDriver,
        clock: Clock,
        static: Mapping[str, str],
        heartbeat_interval_ms: int,
        last_announced: Callable[[], Health],
    ) -> None:
        self.health = HEALTHY
        self.last_announced = last_announced
        """Returns what this node's broker has last heard from a controller."""
        self._driver = driver
        self._now_ms = clock.now_ms
        self._static = static
        self._judge = HealthJudge(fresh_ms=2 * heartbeat_interval_ms + JUDGE_EVERY_MS)
        self._informed: set[int] = set()
        """The brokers that were sent the present degradations."""
        self._next_judgement_ms = self._next_transfer_ms = 0
        self._moved_for = HEALTHY, EMPTY_IMAGE  # The inputs of the last `must_move_leaders`.

    def take_over(self) -> None:
        """Start with what the previous controller knew, so that no leadership returns to a degraded broker."""
        self.health = self.last_announced()
        self._judge.take_over(self.health, self._now_ms())
        self._informed.clear()
        self._moved_for = HEALTHY, EMPTY_IMAGE

    def record_heartbeat(self, heartbeat: BrokerHeartbeat, image: MetadataImage, stopping: Collection[int]) -> bool:
        """Update `health` for the reply. Returns whether the degradations have changed.

        `stopping` has the brokers that have asked to stop.
        """
        now_ms, old = self._now_ms(), self.health
        live = frozenset(node_id for node_id, broker in image.brokers.items() if not broker.fenced)
        self._judge.record(heartbeat, now_ms)
        if now_ms >= self._next_judgement_ms:
            self._next_judgement_ms = now_ms + JUDGE_EVERY_MS
            is_enabled = broker_value(config_layers(image, static=self._static), "slow.broker.detection.enable")
            self._judge.judge(live, now_ms, detects_slowness=is_enabled)
        degradations = tuple(fault for fault in self._judge.degradations(live) if fault.node_id in image.brokers)
        self.health = Health(
            degradations=degradations,
            waiting=tuple(filter(self._judge.is_waiting, degradations)),
            stopping=tuple(sorted(stopping)) if degradations else (),
            damaged=self._judge.damaged(live),
            compares_syncs=self._judge.compares_syncs,
        )
        has_changed = (degradations, self.health.waiting) != (old.degradations, old.waiting)
        if has_changed:
            self._informed.clear()
            self._log_changes(old, live)
        if degradations:
            self._step_aside_if_slow(live, now_ms)
        self._informed.add(heartbeat.node_id)
        return has_changed

    def suspects(self, image: MetadataImage) -> frozenset[int]:
        """Return the brokers that are degraded, or that the last heartbeats may still make so."""
        return self._judge.suspects([node_id for node_id, broker in image.brokers.items() if not broker.fenced])

    def must_move_leaders(self, image: MetadataImage) -> bool:
        """Return whether a degraded broker may have got a leadership or a successor since the last call."""
        (old_health, old), self._moved_for = self._moved_for, (self.health, image)
        is_same = (
            old.topics_by_id is image.topics_by_id and old.brokers is image.brokers and old.configs is image.configs
        )
        return bool(self.health.degradations) and not (is_same and old_health == self.health)

    def _log_changes(self, old: Health, live: frozenset[int]) -> None:
        for fault in self.health.degradations:
            if fault not in old.degradations:
                log.warning(
                    "broker is degraded", broker=fault.node_id, reason=fault.reason.value, detail=fault.description
                )
        for fault in old.degradations:
            if fault not in self.health.degradations and (
                live.issuperset(fault.nodes) or fault.reason is Reason.DISK_FULL
            ):
                log.info("broker has recovered", broker=fault.node_id, reason=fault.reason.value)

    def _step_aside_if_slow(self, live: frozenset[int], now_ms: int) -> None:
        """Transfer the quorum's leadership to a better voter, once all such voters know why."""
        if now_ms < self._next_transfer_ms:
            return
        voters = self._driver.node.membership.voters
        successors = self.health.present().better_controllers(self._driver.node_id, voters, live)
        if successors and successors <= self._informed:
            self._next_transfer_ms = now_ms + TRANSFER_EVERY_MS
            log.warning("transferring the quorum's leadership: this node or its links are slow")
            self._driver.avoid_as_leaders(voters - successors)
            self._driver.give_up_leadership()
