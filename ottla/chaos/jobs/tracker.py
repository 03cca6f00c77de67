"""Follows the jobs of a queue, and says what the queue has done wrong. Pure."""

import math
from typing import NamedTuple

from ottla.chaos.jobs.controls import ControlTracker, Span

JOB_WAIT_S, ACK_WAIT_S = 2.0, 1.0
"""In a calm cluster, an idle worker gets a job that it may have this soon, and its acknowledgement is answered."""


class Job(NamedTuple):
    """The jobs of each key are numbered from 0."""

    key: str
    number: int

    def __str__(self) -> str:
        return f"job {self.number} of the key {self.key!r}"


class JobTracker:
    """Gets the events of all clients of one queue. The first of `mistakes` and of `stalls` is the one to report."""

    def __init__(self, controls: ControlTracker) -> None:
        self.controls = controls
        self.calm_from_s = math.inf
        """Only waits that begin after this time are limited."""
        self.mistakes: list[str] = []
        self.stalls: list[str] = []
        self.revivals: list[str] = []
        """Deliveries of purged jobs. They are mistakes unless a log may have lost records, which voids a purge."""
        self._sent_s: dict[Job, float] = {}
        self._published: dict[Job, float] = {}  # When each was known to be stored.
        self._received: set[Job] = set()
        self._acknowledged: set[Job] = set()  # The acknowledgement was sent, so they may be finished.
        self._confirmed_s: dict[Job, float] = {}
        self._ready_s: dict[Job, float] = {}  # When a worker may have a job, if that is certain.

    @property
    def unfinished(self) -> set[Job]:
        """The jobs that are stored, that no worker has acknowledged, and that no purge may have finished."""
        return {job for job in self._published.keys() - self._acknowledged if not self._may_be_purged(job)}

    def _may_be_purged(self, job: Job) -> bool:
        return self.controls.may_be_purged(self._sent_s[job])

    def on_send(self, job: Job, now_s: float) -> None:
        """Record that a job is about to be published."""
        self._sent_s[job] = now_s

    def on_publish(self, job: Job, now_s: float) -> None:
        """Record that a job is stored."""
        self._published[job] = now_s
        if not job.number and job not in self._received:
            self._ready_s[job] = now_s

    def on_receive(self, job: Job, asked_s: float, now_s: float) -> None:
        """Record a delivery in a call that began at `asked_s`."""
        self._received.add(job)
        if self._confirmed_s.get(job, math.inf) < asked_s:
            self.mistakes.append(f"{job} was delivered again after its acknowledgement was confirmed")
        handed_out = Span(max(asked_s, self._sent_s[job]), now_s)
        self.controls.on_delivery(handed_out)
        if self.controls.is_paused(handed_out):
            self.mistakes.append(f"{job} was handed out while the group was paused")
        if self.controls.is_purged(self._published.get(job, math.inf), handed_out):
            self.revivals.append(f"{job} was handed out after it was purged")
        before = job._replace(number=job.number - 1)
        if job.number and before not in self._acknowledged and not self._may_be_purged(before):
            self.mistakes.append(f"{job} was delivered before the one before it was acknowledged")
        self._check_wait(f"an idle worker got {job}", self._ready_s.pop(job, -math.inf), now_s, JOB_WAIT_S)

    def on_nack(self, job: Job, due_s: float) -> None:
        """Record that a job is about to be nacked."""
        self._ready_s[job] = due_s

    def on_acknowledge(self, job: Job) -> None:
        """Record that an acknowledgement is about to be sent."""
        self._acknowledged.add(job)

    def on_confirm(self, job: Job, sent_s: float, now_s: float) -> None:
        """Record that the cluster has confirmed an acknowledgement."""
        self._confirmed_s.setdefault(job, now_s)
        self._check_wait(f"the acknowledgement of {job} was answered", sent_s, now_s, ACK_WAIT_S)
        if (successor := job._replace(number=job.number + 1)) in self._published and successor not in self._received:
            self._ready_s.setdefault(successor, now_s)

    def check_waiting_jobs(self, now_s: float) -> None:
        """Check the jobs that no worker has got yet."""
        for job, ready_s in self._ready_s.items():
            if not self._may_be_purged(job):
                self._check_wait(f"no idle worker has got {job}", ready_s, now_s, JOB_WAIT_S)

    def _check_wait(self, what: str, began_s: float, now_s: float, limit_s: float) -> None:
        if began_s >= self.calm_from_s and now_s - began_s > limit_s:
            self.stalls.append(f"in a calm cluster, {what} after {now_s - began_s:.1f} s")
