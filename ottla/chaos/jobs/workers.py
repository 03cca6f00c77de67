"""The clients of a job queue: a publisher, and workers that use Pull or Consume and run their jobs concurrently."""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

from ottla.chaos.clients.messaging import CALL_TIMEOUT_S, KEEPALIVE_MS, LEASE_S, RETRY_S, SILENCE_S, MessagingClient
from ottla.chaos.clients.ports import ClientSetup
from ottla.chaos.jobs.controls import Span
from ottla.chaos.jobs.tracker import Job, JobTracker
from ottla.client.errors import ClientError
from ottla.v1 import messaging_pb2 as pb
from ottla.v1.log_pb2 import Record

WINDOW = 1000
"""A worker takes so many jobs at once that it is always idle."""


class JobPublisher(MessagingClient):
    """Repeats each request until it is stored, so that the jobs of a key are in order."""

    async def publish_jobs(self, partition: int, jobs: Sequence[Job]) -> None:
        """Publish jobs together."""
        records = [Record(key_text=job.key, value_text=str(job.number)) for job in jobs]
        request = pb.PublishRequest(
            topic=self._setup.topic, partition=partition, records=records, request_id=str(jobs[0])
        )
        while True:
            with suppress(ClientError):
                await self._call_with_retries("Publish", request)
                return


class JobWorker(MessagingClient):
    """Runs jobs until it is cancelled.

    Args:
        duration_s: Returns how long a job takes.
        nack_delay_s: Returns the delay for a job that fails because of an outage, and 0 while there is none.
        postpones: Whether it postpones such a job, instead of counting the delivery.
    """

    def __init__(
        self,
        setup: ClientSetup,
        tracker: JobTracker,
        duration_s: Callable[[Job], float],
        nack_delay_s: Callable[[], float],
        *,
        postpones: bool,
    ) -> None:
        super().__init__(setup)
        self._tracker = tracker
        self._duration_s = duration_s
        self._nack_delay_s = nack_delay_s
        self._postpones = postpones
        self._now_s = asyncio.get_running_loop().time

    async def run_jobs(self) -> None:
        """Work at one node after the other."""
        while True:
            with suppress(ClientError):
                await (self._pull() if self._setup.kind == "pull" else self._consume())
            await asyncio.sleep(RETRY_S)

    async def _pull(self) -> None:
        request = pb.PullRequest(
            group=self._setup.group,
            topics=[self._setup.topic],
            text=True,
            max_records=WINDOW,
            max_wait_ms=1000,
            ack_deadline_ms=round(1000 * LEASE_S),
        )

        async def work(duration_s: float, jobs: dict[str, Job]) -> None:
            received_s = self._now_s()
            await asyncio.sleep(duration_s)
            (acks, nacks), sent_s = self._results(jobs), self._now_s()
            # After an error, the leases end, and the jobs return.
            with suppress(ClientError):
                # Unlike an acknowledgement, an extension proves that the lease has lasted.
                proofs = acks if duration_s and self._tracker.controls.limits is not None else ()
                settle = pb.AcknowledgeRequest(group=self._setup.group, ack=acks, nack=nacks, extend=proofs)
                lost = set((await self._call_with_retries("Acknowledge", settle)).ack_lost)
                for ack_id in acks:
                    if ack_id not in lost:
                        self._tracker.on_confirm(jobs[ack_id], sent_s, self._now_s())
                        if proofs:
                            self._tracker.controls.on_lease(Span(received_s, sent_s))

        async with asyncio.TaskGroup() as tasks:
            while True:
                asked_s = self._now_s()
                try:
                    response = await self._call_with_retries("Pull", request)
                except ClientError:
                    continue
                for duration_s, jobs in self._receive(response.records, asked_s).items():
                    tasks.create_task(work(duration_s, jobs))

    async def _consume(self) -> None:
        subscription = pb.Subscription(
            group=self._setup.group,
            topics=[self._setup.topic],
            text=True,
            keepalive_ms=KEEPALIVE_MS,
            max_outstanding_records=WINDOW,
        )
        running: list[tuple[float, dict[str, Job]]] = []
        sent: dict[str, tuple[Job, float]] = {}
        async with self._node() as stub:
            stream, opened_s = stub.Consume(), self._now_s()
            try:
                async with asyncio.timeout(CALL_TIMEOUT_S):
                    await stream.write(pb.ConsumeRequest(subscribe=subscription))
                while True:
                    # A slow job ends with the next response, which a keepalive guarantees.
                    async with asyncio.timeout(SILENCE_S):
                        await self._settle_finished(stream, running, sent)
                        response = await stream.read()
                    if not isinstance(response, pb.ConsumeResponse):
                        raise EOFError
                    for ack_id in response.acked:
                        self._tracker.on_confirm(*sent.pop(ack_id), self._now_s())
                    received = self._receive(response.records, opened_s)
                    running += ((self._now_s() + duration_s, jobs) for duration_s, jobs in received.items())
            finally:
                stream.cancel()

    async def _settle_finished(
        self, stream: Any, running: list[tuple[float, dict[str, Job]]], sent: dict[str, tuple[Job, float]]
    ) -> None:
        now_s = self._now_s()
        finished = {ack_id: job for ends_s, jobs in running if ends_s <= now_s for ack_id, job in jobs.items()}
        running[:] = [each for each in running if each[0] > now_s]
        if finished:
            acks, nacks = self._results(finished)
            sent.update((ack_id, (finished[ack_id], now_s)) for ack_id in acks)
            await stream.write(pb.ConsumeRequest(ack=acks, nack=nacks))

    def _receive(self, records: Sequence[pb.ReceivedRecord], asked_s: float) -> dict[float, dict[str, Job]]:
        """Return the jobs by their duration and their ack id."""
        by_duration: dict[float, dict[str, Job]] = {}
        for received in records:
            job = Job(received.record.key_text, int(received.record.value_text))
            self._tracker.on_receive(job, asked_s, self._now_s())
            by_duration.setdefault(self._duration_s(job), {})[received.ack_id] = job
        return by_duration

    def _results(self, jobs: dict[str, Job]) -> tuple[list[str], list[pb.Nack]]:
        if delay_s := self._nack_delay_s():
            for job in jobs.values():
                self._tracker.on_nack(job, self._now_s() + delay_s)
            return [], [
                pb.Nack(ack_id=ack_id, delay_ms=round(1000 * delay_s), postpone=self._postpones) for ack_id in jobs
            ]
        for job in jobs.values():
            self._tracker.on_acknowledge(job)
        return list(jobs), []
