"""Reads the nodes' counts of writes with acks below all. `checkers/acks.py` judges them."""

from collections.abc import Sequence

from ottla.chaos.history import AcksCounted
from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.targets.ports import ChaosTarget
from ottla.client.errors import ClientError
from ottla.common.concurrency import run_to_their_ends


async def record_acks_counts(target: ChaosTarget, topics: Sequence[str], recorder: HistoryRecorder) -> None:
    """Record the count of every node for each topic, or why it was not read."""

    async def record(node: int, topic: str) -> None:
        try:
            count, reason = await target.admin.produces_below_acks_all(node, topic), ""
        except ClientError as error:
            count, reason = None, str(error)
        recorder.record(AcksCounted(recorder.now(), node, topic, count, reason))

    await run_to_their_ends(record(node, topic) for node in target.ids for topic in topics)
