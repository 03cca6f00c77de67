"""Compares the figures of a calm cluster's queues with what their workers have done.

The clients keep working, so each figure has bounds: from their ledger before the call, and after it.
"""

import asyncio
from collections.abc import Mapping

from ottla.chaos.clients.job_ledger import JobLedger
from ottla.client.admin import Admin
from ottla.client.errors import ClientError
from ottla.client.group_survey import bounds
from ottla.client.records import TopicPartition

SAMPLES = 3
"""So many samples in a row must agree. Earlier ones may not: a worker learns late that its lease is lost."""
SAMPLE_EVERY_S = 0.3


async def queue_disagreement(
    bootstrap: str, partitions: list[TopicPartition], ledgers: Mapping[str, JobLedger], timeout_s: float
) -> str:
    """Return "" when the figures of each group agree with its ledger, or how one still differs after `timeout_s`."""
    now_s = asyncio.get_running_loop().time
    deadline_s = now_s() + timeout_s
    async with Admin(bootstrap) as admin:
        for group, ledger in ledgers.items():
            agreeing = 0
            while agreeing < SAMPLES:
                await asyncio.sleep(SAMPLE_EVERY_S)
                try:
                    difference = await _difference(admin, partitions, group, ledger)
                except ClientError as error:
                    difference = str(error)
                agreeing = 0 if difference else agreeing + 1
                if difference and now_s() > deadline_s:
                    return f"the figures of group {group} disagree with its clients: {difference}"
    return ""


async def _difference(admin: Admin, partitions: list[TopicPartition], group: str, ledger: JobLedger) -> str:
    now_s = asyncio.get_running_loop().time
    published_before, before = sum((await bounds(admin, partitions))[1].values()), ledger.state(now_s())
    queue = await admin.describe_queue(group)
    after, (starts, ends) = ledger.state(now_s()), await bounds(admin, partitions)
    figures = queue.figures
    # The age may stay unknown, because no figure is worth a download of a tiered record.
    is_known = figures.HasField("ready") and figures.HasField("in_progress") and figures.HasField("retries")
    if not (is_known and queue.HasField("dead_letters")):
        return "a count is unknown"
    if any(starts.values()):
        # Retention has deleted records, and no client knows which of them were finished.
        return ""
    most = sum(ends.values()) - before.confirmed
    unfinished = figures.ready + figures.in_progress + figures.retries
    for name, count, low, high in (
        ("unfinished jobs", unfinished, published_before - after.acknowledged, most),
        (
            "jobs in progress",
            figures.in_progress,
            len(before.held & after.held),
            most - min(before.returned, after.returned),
        ),
        # The clients ask for no delay, so a job that has come back is ready at once.
        ("jobs that wait for a retry", figures.retries, 0, 0),
        ("dead letters", queue.dead_letters, 0, 0),
    ):
        if not low <= count <= high:
            return f"it has {count} {name}, and they know of {low} to {high}"
    return ""
