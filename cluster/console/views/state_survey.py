"""Asks all nodes for their state, only when a view needs it, and at most about once a second."""

import asyncio
from typing import NamedTuple

from msgspec.structs import replace

from ottla.cluster.console.history.messages import GetNodeState, NodeState, StateQuery, StateReply
from ottla.cluster.console.history.node_observer import NodeObserver
from ottla.cluster.console.history.series import STEPS_S
from ottla.cluster.console.views.cluster_state import SurveyedCluster
from ottla.cluster.event_loop.recent_result import RecentResult
from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.metrics.positions import STUCK_S, CommittedPosition, with_hosted_work
from ottla.cluster.metrics.record_timestamps import NextRecordTimestamps
from ottla.cluster.metrics.reports import join_share_positions
from ottla.common.concurrency import wait_for_futures
from ottla.common.node_log import get_logger

log = get_logger("console")

WAIT_S = 0.3
"""How long a view waits for nodes that hold a lease. A later answer is used by the next view."""
FIRST_WAIT_S = 1.0
"""The first view has no earlier answers, so it waits longer, and WAIT_S for fenced nodes."""
TIMEOUT_S = 3.0
FRESH_S = 0.9
REPLICAS_PER_S = 3000
"""A larger cluster is asked less often, so that open pages take only a small share of the processor."""
TREND_S = STUCK_S


class _Answer(NamedTuple):
    at_s: float
    state: NodeState


class StateSurvey:
    """Provides the state of the cluster. A node that has not answered for TIMEOUT_S is missing from it."""

    def __init__(self, observer: NodeObserver, timestamps: NextRecordTimestamps) -> None:
        self.node = observer.node
        self._observer = observer
        self._timestamps = timestamps
        self._recent = RecentResult(self._refresh, FRESH_S)
        self._state: SurveyedCluster | None = None
        self._answers: dict[int, _Answer] = {}
        self._asking: set[int] = set()

    async def current_state(self) -> SurveyedCluster:
        """Return a state that is about a second old at most."""
        return await self._recent.get_recent()

    async def ask_nodes(self, query: StateQuery) -> tuple[dict[int, StateReply], list[int]]:
        """Ask the nodes that are not missing. Returns their replies, and the ids of all other nodes."""
        state = await self.current_state()
        node_ids, nodes = sorted(state.nodes), self._observer.nodes
        replies = await asyncio.gather(
            *(nodes.call_or_none(node_id, query, self._timeout_s(node_id)) for node_id in node_ids)
        )
        answered = {node_id: reply for node_id, reply in zip(node_ids, replies, strict=True) if reply is not None}
        return answered, sorted(state.image.brokers.keys() - answered.keys())

    def _timeout_s(self, node_id: int) -> float:
        """Return a short timeout for a node that still owes its state, because it may be paused."""
        return WAIT_S if node_id in self._asking else 3 * WAIT_S

    async def _refresh(self) -> SurveyedCluster:
        """Ask all nodes now."""
        state = self._state = await self._survey()
        replicas = sum(len(topic.replicas) for node in state.nodes.values() for topic in node.topics.values())
        self._recent.max_age_s = max(FRESH_S, replicas / REPLICAS_PER_S)
        return state

    async def _survey(self) -> SurveyedCluster:
        clock, own_id = self.node.clock, self.node.config.node_id
        step_s = STEPS_S[0] if self._state is None else self._state.step_s
        query = GetNodeState((clock.wall_ms() // 1000 - TREND_S) // step_s * step_s)
        brokers = self.node.metadata.image.brokers
        others = brokers.keys() - self._asking - {own_id}
        tasks = {
            node_id: task
            for node_id in others
            if (task := self._observer.start_request(self._ask_for_state(node_id, query)))
        }
        await self._ask_for_state(own_id, query)
        usable_s = TIMEOUT_S + self._recent.max_age_s
        is_first = self._state is None or clock.wall_ms() - self._state.at_ms > usable_s * 1000
        serving = [task for node_id, task in tasks.items() if not brokers[node_id].fenced]
        if is_first and tasks:
            await wait_for_futures(tasks.values(), timeout_s=WAIT_S)
        if serving:
            await wait_for_futures(serving, timeout_s=FIRST_WAIT_S - WAIT_S if is_first else WAIT_S)
        image = self.node.metadata.image
        known = {own_id, *image.brokers}
        oldest_s = clock.now_s() - usable_s
        self._answers = {
            key: answer for key, answer in sorted(self._answers.items()) if key in known and answer.at_s > oldest_s
        }
        nodes = {node_id: answer.state for node_id, answer in self._answers.items()}
        return await self._with_groups(SurveyedCluster(clock.wall_ms(), image, nodes))

    async def _ask_for_state(self, node_id: int, query: GetNodeState) -> None:
        self._asking.add(node_id)
        try:
            reply = await self._observer.nodes.call_or_none(node_id, query, TIMEOUT_S)
        except Exception:
            # The request is a task of the node, so its error would end the node.
            log.exception("the console cannot get the state of a node: this is a bug in Ottla", node=node_id)
            reply = None
        finally:
            self._asking.discard(node_id)
        if reply is None or reply.state is None:
            self._answers.pop(node_id, None)
            return
        self._answers[node_id] = _Answer(self.node.clock.now_s(), reply.state)

    async def _with_groups(self, state: SurveyedCluster) -> SurveyedCluster:
        # A node that was paused may still report groups that have moved, so the newest answer comes last.
        answers = sorted(self._answers.items(), key=lambda item: item[1].at_s)
        groups = {group.group: (node_id, group) for node_id, answer in answers for group in answer.state.groups}
        async for node_id, group in in_slices([entry for entry in groups.values() if entry[1].is_share]):
            stored = await join_share_positions(group.group, (answer.state.share_positions for _, answer in answers))
            groups[group.group] = node_id, replace(group, positions=list(stored.values()))
        hosted = [answer.state.hosted for _, answer in answers]
        async for name, (node_id, group) in in_slices(list(groups.items()) if any(hosted) else []):
            groups[name] = node_id, replace(group, positions=with_hosted_work(name, group.positions, hosted))
        behind: dict[CommittedPosition, int] = {}
        async for position in in_slices(position for _, group in groups.values() for position in group.positions):
            partition = state.image.partition(position.topic, position.partition)
            if partition is not None and partition.leader not in self._asking:
                leader = state.replica_on(partition.leader, position.topic, position.partition)
                if leader is not None:
                    behind |= dict.fromkeys(position.records_to_look_up(leader.high_watermark), leader.high_watermark)
        await self._timestamps.look_up(state.image, behind)
        return state._replace(groups=dict(sorted(groups.items())), next_records=self._timestamps.records)
