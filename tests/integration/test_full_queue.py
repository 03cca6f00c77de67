"""Jobs fill the disks of a real cluster, and the runbook frees them without losing an unfinished job."""

import asyncio
import random
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from itertools import count
from pathlib import Path

import grpc
import pytest

from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.sync import Admin
from ottla.v1 import messaging_pb2 as pb
from ottla.v1 import messaging_pb2_grpc
from tests.support.examples import example
from tests.support.timeouts import LIMIT_S

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("loop-devices"), pytest.mark.timeout(900)]

DISK_BYTES, JOB_BYTES, JOBS_PER_REQUEST = 64 << 20, 10_000, 40


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    """Three nodes with default settings, each with a small ext4 disk of its own."""
    cluster = LocalCluster.init(tmp_path / "cluster", base_port=free_base_port(3, random.Random()))
    with ExitStack() as cleanup:
        for node in cluster.nodes:
            disk, image = cluster.folder / f"node{node.node_id}", tmp_path / f"disk{node.node_id}"
            subprocess.run(["mkfs.ext4", "-q", "-b4096", "-m0", image, f"{DISK_BYTES >> 10}k"], check=True)
            subprocess.run(["mount", "--mkdir", "-o", "loop", image, disk], check=True)
            cleanup.callback(subprocess.run, ["umount", "--lazy", disk], check=True)
        cleanup.callback(cluster.down)
        asyncio.run(cluster.up())
        yield cluster


class Jobs:
    """Publishes numbered jobs, and works on them. Every hundredth fails once."""

    def __init__(self, channel: grpc.Channel) -> None:
        self._stub = messaging_pb2_grpc.MessagingServiceStub(channel)
        self._numbers = count(step=JOBS_PER_REQUEST)
        self.unfinished: set[int] = set()

    def publish(self) -> None:
        first = next(self._numbers)
        numbers = range(first, first + JOBS_PER_REQUEST)
        records = [{"key_text": str(number), "value": bytes(JOB_BYTES)} for number in numbers]
        self._stub.Publish(pb.PublishRequest(topic="jobs", request_id=str(first), records=records), timeout=10)
        self.unfinished.update(numbers)

    def publish_until_full(self) -> None:
        for _ in range(2 * DISK_BYTES // (JOB_BYTES * JOBS_PER_REQUEST)):
            try:
                self.publish()
            except grpc.RpcError as error:
                if "the disk is full on node" in error.details():
                    return
        pytest.fail("no error has named a full disk")

    def work_until(self, unfinished: int) -> None:
        while len(self.unfinished) > unfinished:
            request = pb.PullRequest(group="workers", topics=["jobs"], max_records=50, max_wait_ms=50_000, text=False)
            jobs = self._stub.Pull(request, timeout=LIMIT_S).records
            assert jobs, f"{len(self.unfinished)} jobs are not delivered"
            failed = [job for job in jobs if job.delivery == 1 and int(job.record.key) % 100 == 0]
            done = [job for job in jobs if job not in failed]
            nacks = [pb.Nack(ack_id=job.ack_id, delay_ms=100) for job in failed]
            answer = pb.AcknowledgeRequest(group="workers", ack=[job.ack_id for job in done], nack=nacks)
            lost = self._stub.Acknowledge(answer, timeout=LIMIT_S).ack_lost
            self.unfinished -= {int(job.record.key) for job in done if job.ack_id not in lost}


def test_a_full_cluster_is_worked_off_and_trimmed(cluster: LocalCluster) -> None:
    with Admin(cluster.bootstrap) as admin:
        admin.create_topic("jobs", partitions=3)
    with grpc.insecure_channel(cluster.nodes[0].grpc) as channel:
        jobs = Jobs(channel)
        jobs.publish_until_full()
        jobs.work_until(len(jobs.unfinished) // 3)

        for line in example("runbook/full-disk").splitlines():
            command = [sys.executable, "-m", *line.split(), "--bootstrap", cluster.bootstrap]
            done = subprocess.run(command, check=False, capture_output=True, text=True)
            assert not done.returncode, done.stdout + done.stderr
        assert all(shutil.disk_usage(cluster.folder / f"node{node.node_id}").free > 25 << 20 for node in cluster.nodes)
        jobs.publish()

    cluster.down()
    asyncio.run(cluster.up())
    with grpc.insecure_channel(cluster.nodes[0].grpc) as channel:
        restarted = Jobs(channel)
        restarted.unfinished = jobs.unfinished
        restarted.work_until(0)
