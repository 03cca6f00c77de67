"""Answers DescribeQueue with the figures that the metrics have, collected anew for one group."""

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.messaging.consumers.hosted_queues import HostedQueues
from ottla.cluster.metrics.cluster_facts import ClusterCollector
from ottla.cluster.metrics.positions import group_figures
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.request_access import RequestAccess
from ottla.cluster.security.authorization.requirements import TOPIC
from ottla.cluster.security.caller import Caller
from ottla.retries import topic_names
from ottla.retries.core.queue_figures import QueueFigures
from ottla.v1 import groups_pb2 as pb


class GrpcQueues:
    """Shows a caller only the topics that it may describe, and only the keys that it may read."""

    def __init__(self, collector: ClusterCollector, hosted: HostedQueues, authorizer: Authorizer) -> None:
        self._collector = collector
        self._hosted = hosted
        self._authorizer = authorizer

    async def describe_queue(self, caller: Caller, group_id: str) -> pb.DescribeQueueResponse:
        """Describe a group. If no coordinator reports it, the response is empty: all figures are unknown."""
        queue = await self._collector.collect_queue(group_id)
        if queue is None:
            return pb.DescribeQueueResponse()
        access, group = RequestAccess(self._authorizer, caller, "DescribeQueue"), queue.group
        lags = await access.visible_items(group.lags, lambda lag: (TOPIC, lag.topic))
        uncommitted = await access.visible_items(group.uncommitted, lambda topic: (TOPIC, topic))
        response = pb.DescribeQueueResponse(
            figures=figures_message(group_figures([lag.queue for lag in lags], has_uncommitted=bool(uncommitted))),
            pull_member_leaves_in_ms=queue.pulls_end_in_ms,
        )
        if group.dead_letters is not None and access.has_right(TOPIC, topic_names.dead_letters(group_id)):
            response.dead_letters = group.dead_letters
            response.may_have_more_dead_letters = group.may_have_more_dead_letters
        async for lag in in_slices(lags):
            response.partitions.add(
                topic=lag.topic,
                partition=lag.partition,
                lag=lag.lag if lag.lag >= 0 else None,
                figures=figures_message(lag.queue),
                given_up_offsets=lag.given_up,
                stuck=lag.is_stuck,
                limit=lag.limit,
            )
        jobs = await access.visible_items(queue.jobs, lambda job: (TOPIC, job.topic))
        readable = await access.as_request("Read").visible_items(jobs, lambda job: (TOPIC, job.topic))
        keys = {job: keyed.key for job, keyed in zip(readable, await self._hosted.with_keys(readable), strict=True)}
        for job in jobs:
            response.jobs.add(
                topic=job.topic,
                partition=job.partition,
                offset=job.offset,
                key=keys.get(job),
                delivery=job.delivery,
                principal=job.principal,
                host=job.host,
                time_left_ms=job.left_ms,
            )
        return response


def figures_message(figures: QueueFigures | None) -> pb.QueueFigures | None:
    """Convert the figures of a queue to ottla.v1."""
    if figures is None:
        return None
    return pb.QueueFigures(
        ready=figures.ready,
        in_progress=figures.in_progress,
        retries=figures.retries,
        oldest_job_age_ms=None if figures.oldest_job_s is None else round(1000 * figures.oldest_job_s),
    )
